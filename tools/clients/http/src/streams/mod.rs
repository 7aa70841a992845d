//! Streams as server-sent events.

mod cursor;
mod event;
mod follower;
mod ring;
mod shared;
mod subscription;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, stream};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

pub use self::cursor::Cursor;
use self::follower::{Chunk, Follower};
pub use self::shared::SharedStreams;
use crate::call::Caller;
use crate::gateway::Gateway;
use crate::problem::{Kind, Problem};
use crate::token::TokenError;

/// How long the status waits for the cluster. After that it is 200, because `EventSource` gives up for
/// good at any other.
const STATUS_WAIT: Duration = Duration::from_secs(2);
/// Keeps proxies from closing a quiet stream.
const COMMENT_INTERVAL: Duration = Duration::from_secs(10);

pub async fn serve(
    gateway: Arc<Gateway>,
    caller: Caller,
    cursor: Cursor,
) -> Result<Response, Problem> {
    if caller.identity.config.outputs.is_empty() {
        let detail = "the gateway's client file has no `outputs`; set output.listen on the nodes";
        return Err(Kind::Unsupported.because(detail));
    }
    let quota = caller.identity.streams.try_take()?;
    let counted = gateway.metrics.streams.count();
    // A caller that reads slowly holds up only its own task.
    let (output, mut chunks) = mpsc::channel(1);
    tokio::spawn(deliver(gateway, caller, cursor, output));
    let first = timeout(STATUS_WAIT, chunks.recv()).await.ok().flatten();
    let first = first.transpose()?.unwrap_or(event::COMMENT);
    let rest = stream::unfold((chunks, quota, counted), async |mut state| {
        let text = match timeout(COMMENT_INTERVAL, state.0.recv()).await {
            Ok(chunk) => chunk?.unwrap_or_else(event::problem),
            Err(_) => event::COMMENT,
        };
        Some((text, state))
    });
    let body = stream::iter([event::OPENING, first]).chain(rest).map(Ok::<_, Infallible>);
    // The second header stops nginx from buffering.
    let headers = [("content-type", "text/event-stream"), ("x-accel-buffering", "no")];
    Ok((headers, Body::from_stream(body)).into_response())
}

/// Fills `output` until the stream must end.
async fn deliver(
    gateway: Arc<Gateway>,
    caller: Caller,
    cursor: Cursor,
    output: mpsc::Sender<Chunk>,
) {
    let identity = &*caller.identity;
    let follower =
        Follower { gateway: &gateway, identity, output: &output, cursor, has_started: false };
    let problem = tokio::select! {
        biased;
        () = output.closed() => return,
        () = gateway.stopping() => return,
        () = identity.withdrawn() => follower::withdrawn(),
        () = sleep(caller.grant.valid_for) => TokenError::Expired.into(),
        Err(problem) = follower.run() => problem,
    };
    // It fails only if the caller has gone.
    let _ = output.send(Err(problem)).await;
}

#[cfg(test)]
mod tests {
    use quorate_base::frame::lineage::Fingerprint;
    use quorate_base::frame::output::StreamName;
    use quorate_base::types::Generation;
    use quorate_subscription::position::StreamPosition;

    pub(super) fn position(number: u64) -> StreamPosition {
        StreamPosition {
            stream: StreamName::public("trades"),
            number,
            generation: Generation { counter: 1, random: 7 },
            fingerprint: Fingerprint::default(),
        }
    }
}
