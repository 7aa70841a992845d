//! Passes a session's events to Java's `SessionEvent`.
//!
//! A loss has no kind of its own there, because a new constant would break every `switch` expression
//! without a default. It stays in the delivery, and becomes part of the next event.

use quorate_sdk::client::events::{ClientEvent, ClientEvents};
use quorate_sdk::client::stop::StopCause;

use crate::delivery::Delivery;

/// In place of a kind: the other fields hold a loss, which awaits the next event.
const WAITING: u64 = u64::MAX;
const LOST: u64 = 1;
const IN_DOUBT: u64 = 2;

/// Takes the next event. Returns false if there is none. The fields are the ordinal of its kind with
/// the kind of its loss in the upper half, its number, and the first and last command of the loss.
pub(crate) fn deliver(
    events: &ClientEvents,
    stop_cause: impl Fn() -> Option<StopCause>,
    delivery: &mut Delivery,
) -> bool {
    while let Some(event) = events.try_next() {
        let (kind, number) = match event {
            ClientEvent::Connected(session) => (0, session.0),
            ClientEvent::LeaderChanged(session) => (1, session.0),
            ClientEvent::Disconnected(session) => (2, session.0),
            ClientEvent::SessionExpired(session) => (3, session.0),
            ClientEvent::Replaced(session) => (4, session.0),
            ClientEvent::Overflowed(count) => (5, count),
            // No event follows this stop, so the loss cannot wait for one.
            ClientEvent::CommandsLost(range) if stop_cause() == Some(StopCause::CommandsLost) => {
                delivery.fields = [WAITING, LOST, range.first.0, range.last.0];
                (2, range.session.0)
            }
            ClientEvent::CommandsLost(range) => {
                delivery.fields = [WAITING, LOST, range.first.0, range.last.0];
                continue;
            }
            ClientEvent::CommandsInDoubt(range) => {
                delivery.fields = [WAITING, IN_DOUBT, range.first.0, range.last.0];
                continue;
            }
            // An event that Java cannot express is reported as dropped.
            _ => (5, 1),
        };
        delivery.fields = match delivery.fields {
            [WAITING, loss, first, last] => [kind | (loss << 32), number, first, last],
            _ => [kind, number, 0, 0],
        };
        return true;
    }
    false
}
