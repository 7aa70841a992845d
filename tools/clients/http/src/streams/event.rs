//! The text of server-sent events.

use std::time::Duration;

use axum::body::Bytes;
use quorate_subscription::position::StreamPosition;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::taps::Received;
use crate::gateway::Gateway;
use crate::problem::Problem;
use crate::schemas::Recorded;

// No blank line follows these. Some readers would take it for an event without an id, and forget their position.
/// Makes a browser reconnect after one second.
pub(super) const OPENING: Bytes = Bytes::from_static(b"retry: 1000\n");
pub(super) const COMMENT: Bytes = Bytes::from_static(b": waiting\n");
/// A stream whose messages have no type asks for a newer schema no more often than this.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// A message as its callers get it.
#[derive(Clone)]
pub(super) struct Event {
    pub(super) position: StreamPosition,
    pub(super) text: Bytes,
}

impl Event {
    /// It has an id, so that a caller that reconnects before the first message loses none.
    pub(super) fn start(position: StreamPosition) -> Self {
        let next = (position.number + 1).to_string();
        let data = json!({ "position": position.to_string(), "next": next });
        Self { position, text: format!("event: start\nid: {position}\ndata: {data}\n\n").into() }
    }

    fn message(received: &Received, message: Option<Value>) -> Self {
        let position = received.position;
        let mut data = json!({ "number": position.number.to_string() });
        if let Some((sequence, time)) = received.stamp {
            data["sequence"] = sequence.0.to_string().into();
            data["time"] = time.0.to_string().into();
        }
        match message {
            Some(message) => data["message"] = message,
            None => data["bytes"] = hex::encode(&received.bytes).into(),
        }
        Self { position, text: format!("id: {position}\ndata: {data}\n\n").into() }
    }
}

pub(super) fn problem(problem: Problem, last: Option<StreamPosition>) -> Bytes {
    notice("problem", &problem.into_json(), last)
}

pub(super) fn heartbeat(last: Option<StreamPosition>) -> Bytes {
    notice("heartbeat", "{}", last)
}

/// An event that leaves the caller at its position.
fn notice(kind: &str, data: &str, last: Option<StreamPosition>) -> Bytes {
    let id = last.map(|position| format!("id: {position}\n")).unwrap_or_default();
    format!("event: {kind}\n{id}data: {data}\n\n").into()
}

/// Turns the messages of one subscription into events.
#[derive(Default)]
pub(super) struct Renderer {
    refreshed_at: Option<Instant>,
}

impl Renderer {
    pub(super) async fn render(&mut self, gateway: &Gateway, batch: &[Received]) -> Vec<Event> {
        let mut recorded = match gateway.schemas.current() {
            Some(recorded) => recorded,
            None => self.refresh(gateway).await,
        };
        let mut events = Vec::with_capacity(batch.len());
        for received in batch {
            let decode = |recorded: &Recorded| {
                recorded.decode(|it| it.stream(received.position.stream.as_str()), &received.bytes)
            };
            let mut message = decode(&recorded);
            // The service may have been upgraded.
            if message.is_none()
                && self.refreshed_at.is_none_or(|at| at.elapsed() > REFRESH_INTERVAL)
            {
                recorded = self.refresh(gateway).await;
                message = decode(&recorded);
            }
            events.push(Event::message(received, message));
        }
        events
    }

    /// Waits out an outage.
    async fn refresh(&mut self, gateway: &Gateway) -> std::sync::Arc<Recorded> {
        loop {
            let deadline = Instant::now() + gateway.options.timeout;
            if let Ok(recorded) = gateway.schemas.refresh(deadline).await {
                self.refreshed_at = Some(Instant::now());
                return recorded;
            }
        }
    }
}
