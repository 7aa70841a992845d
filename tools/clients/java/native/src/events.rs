//! Passes a session's events to Java's `SessionEvent`.

use quorate_host::client::events::{ClientEvent, ClientEvents};

use crate::delivery::Delivery;

/// Takes the next event, as the ordinal of its kind and its number. Returns false if there is none.
pub(crate) fn deliver(events: &ClientEvents, delivery: &mut Delivery) -> bool {
    let Some(event) = events.try_next() else { return false };
    let (kind, number) = match event {
        ClientEvent::Connected(session) => (0, session.0),
        ClientEvent::LeaderChanged(session) => (1, session.0),
        ClientEvent::Disconnected(session) => (2, session.0),
        ClientEvent::SessionExpired(session) => (3, session.0),
        ClientEvent::Replaced(session) => (4, session.0),
        ClientEvent::Overflowed(count) => (5, count),
        // An event that Java cannot express is reported as dropped.
        _ => (5, 1),
    };
    delivery.fields = [kind, number, 0, 0];
    true
}
