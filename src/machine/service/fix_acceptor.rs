//! What the engine needs to know about a service that accepts FIX sessions, so that operators can
//! see and control them.

use super::{Context, IdentityName};
pub use quorate_base::frame::controls::Who;
pub use quorate_base::frame::fix_operation::{Action, Operation, Ticket};
use quorate_base::limits::STREAMS_MAX;
use quorate_base::types::{Sequence, Timestamp};

/// The highest sequence number that an operator can set. Many FIX engines count in 32 signed bits.
pub const SEQUENCE_NUMBER_MAX: u64 = i32::MAX as u64;

/// Implemented by every `fix::Application`.
pub trait FixAcceptor {
    /// Applies an operator's entry, and commits the changes.
    fn operate(&mut self, context: &Context<'_>, operation: &Operation);
    /// Whether the service takes FIX messages under this version of its rules.
    fn accepts_fix(&self, version: u32) -> bool;
    /// Passes each session to `add`, in no particular order. It neither allocates nor changes the state.
    fn list_sessions(&mut self, add: &mut dyn FnMut(Row));
}

/// How an operation has ended. Snapshots store it, so variants may only be appended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Ending {
    /// It has had its whole effect.
    #[default]
    Done,
    /// There was no connection to log out.
    NotLoggedOn,
    /// The numbers were not set, because the counterparty has a connection.
    LoggedOn,
    /// The numbers were not set, because messages have arrived since the operator looked.
    NumbersMoved,
    /// The service does not implement cancelling.
    CannotCancel,
    /// The changes were rolled back with this rejection code. A suspension holds nevertheless.
    Failed(u16),
}

/// The state of one counterparty's session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Row {
    pub party: IdentityName,
    pub is_logged_on: bool,
    pub next_inbound: u64,
    pub next_outbound: u64,
    /// When both numbers return to 1, if there is no connection. See [`Row::at`].
    pub reset_at: Option<Timestamp>,
    /// Reports that the counterparty is not known to have received.
    pub backlog: u64,
    /// Since when the session is suspended, and by whom.
    pub suspension: Option<(Timestamp, Who)>,
    /// How many operations the session has had.
    pub revision: u64,
    /// The id of the last operation's ticket, and how it ended.
    pub last: (u64, Ending),
}

impl Row {
    /// The session of an identity that has never logged on.
    #[must_use]
    pub fn new(party: IdentityName) -> Self {
        Self {
            party,
            is_logged_on: false,
            next_inbound: 1,
            next_outbound: 1,
            reset_at: None,
            backlog: 0,
            suspension: None,
            revision: 0,
            last: (0, Ending::Done),
        }
    }

    /// The session at the time `now`. The state takes up a reset only when the session is next used.
    #[must_use]
    pub fn at(self, now: Timestamp) -> Self {
        if self.reset_at.is_some_and(|due| due <= now) {
            Self { next_inbound: 1, next_outbound: 1, ..self }
        } else {
            self
        }
    }
}

/// A copy of all sessions. Only its creation allocates.
#[derive(Debug)]
pub struct Table {
    pub rows: Vec<Row>,
    /// The sessions for which there was no room.
    pub omitted: u64,
    /// The last entry that was applied when the copy was made.
    pub entry: Sequence,
    /// See [`FixAcceptor::accepts_fix`].
    pub accepts_fix: bool,
}

impl Default for Table {
    /// Has room for a session on every stream.
    fn default() -> Self {
        let rows = Vec::with_capacity(STREAMS_MAX);
        Self { rows, omitted: 0, entry: Sequence(0), accepts_fix: false }
    }
}

impl Table {
    pub(crate) fn fill(&mut self, acceptor: &mut dyn FixAcceptor, version: u32, entry: Sequence) {
        self.rows.clear();
        (self.omitted, self.entry, self.accepts_fix) = (0, entry, acceptor.accepts_fix(version));
        acceptor.list_sessions(&mut |row| {
            if self.rows.len() < STREAMS_MAX {
                self.rows.push(row);
            } else {
                self.omitted += 1;
            }
        });
    }
}
