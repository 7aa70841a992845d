//! Streams as server-sent events.

mod cursor;
mod event;
mod follower;
mod ring;
mod shared;
mod subscription;
mod taps;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, stream};
use quorate_base::frame::output::{IdentityName, StreamName};
use quorate_subscription::history::Start;
use quorate_subscription::position::StreamPosition;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::{sleep, timeout};

pub use self::cursor::Cursor;
use self::follower::{Chunk, Follower};
pub use self::shared::SharedStreams;
pub use self::taps::Taps;
use crate::call::Caller;
use crate::gateway::Gateway;
use crate::identity::Identity;
use crate::problem::{Kind, Problem};
use crate::tokens::TokenError;

/// How long the status waits for the cluster. After that it is 200, because `EventSource` gives up for
/// good at any other.
const STATUS_WAIT: Duration = Duration::from_secs(2);
/// Keeps proxies from closing a quiet stream, and lets its reader notice a dead connection.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// The body of one response.
struct Outlet {
    chunks: mpsc::Receiver<Chunk>,
    /// The id of the last event.
    last: Option<StreamPosition>,
    has_heartbeat_events: bool,
}

impl Outlet {
    /// Returns `None` at the stream's end.
    async fn next(&mut self, patience: Duration) -> Option<Result<Bytes, Problem>> {
        Some(match timeout(patience, self.chunks.recv()).await {
            Ok(chunk) => chunk?.map(|event| {
                self.last = Some(event.position);
                event.text
            }),
            Err(_) if self.has_heartbeat_events => Ok(event::heartbeat(self.last)),
            Err(_) => Ok(event::COMMENT),
        })
    }
}

pub async fn serve(
    gateway: Arc<Gateway>,
    caller: Caller,
    cursor: Cursor,
    has_heartbeat_events: bool,
) -> Result<Response, Problem> {
    let held = (
        caller.identity.streams.try_take()?,
        gateway.streams.try_take()?,
        gateway.metrics.streams.count(),
    );
    // A caller that reads slowly holds up only its own task.
    let (output, chunks) = mpsc::channel(1);
    tokio::spawn(deliver(gateway, caller, cursor, output));
    let last = if let Cursor::After(position) = cursor { Some(position) } else { None };
    let mut outlet = Outlet { chunks, last, has_heartbeat_events };
    let first = outlet.next(STATUS_WAIT).await.transpose()?;
    let rest = stream::unfold((outlet, held), async |mut state| {
        let text = state.0.next(HEARTBEAT_INTERVAL).await?;
        Some((text.unwrap_or_else(|problem| event::problem(problem, state.0.last)), state))
    });
    let opening = std::iter::once(event::OPENING).chain(first);
    let body = stream::iter(opening).chain(rest).map(Ok::<_, Infallible>);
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
        // The caller reconnects, perhaps to a gateway that reaches the cluster.
        () = gateway.schemas.cut_off() => return,
        () = identity.withdrawn() => {
            Kind::Revoked.because("the credential was revoked or replaced, or its file was removed")
        }
        () = sleep(caller.grant.valid_for) => TokenError::Expired.into(),
        Err(problem) = follower.run() => problem,
    };
    // It fails only if the caller has gone.
    let _ = output.send(Err(problem)).await;
}

/// Follows an identity's private stream while it reads public ones under another's credential. The cluster ends
/// that subscription at a revocation, and it costs no session.
pub async fn watch(
    gateway: Arc<Gateway>,
    identity: Arc<Identity>,
    name: IdentityName,
    _turn: OwnedSemaphorePermit,
) {
    let (output, mut chunks) = mpsc::channel(1);
    let cursor = Cursor::Unfixed(StreamName::private(name), Start::New);
    let follower = Follower {
        gateway: &gateway,
        identity: &identity,
        output: &output,
        cursor,
        has_started: false,
    };
    let needed = async {
        while identity.shared_readers.get() > 0 {
            let _ = timeout(WATCH_INTERVAL, chunks.recv()).await;
        }
    };
    tokio::select! {
        () = needed => {}
        Err(problem) = follower.run() => if problem.kind == Kind::Revoked {
            identity.withdraw();
        }
    }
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
