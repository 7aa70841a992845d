//! Keeps a session's waiting commands from delaying its queries.
//!
//! A channel is read in order, so a query cannot pass a command that waits for the event handler. If the
//! channel moves too slowly, the leader therefore drops its commands, and answers the queries among them. The
//! client still has those commands, and is asked to send them again once they have room.

use quorate_base::types::{Nanos, Position};

/// A channel is slow if a request stays in it for this long, ns.
const SLOW_NS: u64 = 20 * Nanos::MILLISECOND;
/// Sending the commands again is costly, so the room for them grows for this long, ns.
const RESEND_NS: u64 = 250 * Nanos::MILLISECOND;
/// Each dropped byte adds to that, so that a session resends at most a megabyte a second, ns.
const RESEND_NS_PER_BYTE: u64 = 1000;

/// What happens to the commands of one channel that have no room.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum HeldCommands {
    #[default]
    None,
    /// They stay in the channel, which had received so much at that time.
    Kept { since: Nanos, received: Position },
    /// They are dropped from that time and position on.
    Dropped {
        since: Nanos,
        from: Position,
        /// The session's unfinished events at that time.
        events: u64,
        /// The finished events of all senders at that time.
        finished: u64,
    },
}

impl HeldCommands {
    pub(super) fn are_dropped(self) -> bool {
        matches!(self, Self::Dropped { .. })
    }

    /// Whether [`Self::note_wait`] would judge the channel now.
    pub(super) fn is_review_due(self, now: Nanos) -> bool {
        matches!(self, Self::Kept { since, .. } if now.since(since) >= SLOW_NS)
    }

    /// Notes that the channel's first command must wait. Returns whether the channel has just proved slow.
    pub(super) fn note_wait(&mut self, now: Nanos, consumed: Position, received: Position) -> bool {
        let is_slow = match *self {
            Self::None => false,
            Self::Kept { received: earlier, .. } if self.is_review_due(now) => consumed < earlier,
            Self::Kept { .. } | Self::Dropped { .. } => return false,
        };
        *self = Self::Kept { since: now, received };
        is_slow
    }

    /// Whether to ask for the dropped commands of a session that has room, and so many `unfinished` events.
    pub(super) fn is_resend_due(self, now: Nanos, consumed: Position, unfinished: u64) -> bool {
        let Self::Dropped { since, from, events, .. } = self else { return false };
        let pause_ns = RESEND_NS + consumed.since(from) * RESEND_NS_PER_BYTE;
        // A quick handler must not run out of work meanwhile.
        now.since(since) >= pause_ns || unfinished <= events / 2
    }
}
