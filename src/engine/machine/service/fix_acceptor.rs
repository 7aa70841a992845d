//! What the engine needs to know about a service that accepts FIX sessions, so that operators can
//! see and control them.

use super::{Context, IdentityName};
pub use quorate_base::frame::controls::Who;
pub use quorate_base::frame::fix_operation::{Action, Operation, Ticket};
use quorate_base::limits::STREAMS_MAX;
use quorate_base::types::{Sequence, Timestamp};

/// The highest sequence number that an operator can set. Many FIX engines count in 32 signed bits.
pub const SEQUENCE_NUMBER_MAX: u64 = i32::MAX as u64;

/// The sessions that one step of a [`Copier`] copies.
const SESSIONS_PER_STEP: usize = 256;
/// The sessions whose open cancels a [`Table`] lists, which is as many as a gateway can dial.
const DIALLED_MAX: usize = 1024;

/// Implemented by every `fix::Application`.
pub trait FixAcceptor {
    /// Applies an operator's entry, and commits the changes.
    fn operate(&mut self, context: &Context<'_>, operation: &Operation);
    /// Applies the start of a term, which may follow an outage or a recovery, and commits the changes.
    fn start_term(&mut self, _context: &Context<'_>) {}
    /// Records that committed entries may be missing before the new term, and commits the changes.
    #[doc(hidden)]
    fn note_lost_entries(&mut self) {}
    /// Precedes each operator's entry from feature level 8, and commits its changes. A dialled session
    /// that still follows earlier rules must not hide a recovery from the operator.
    #[doc(hidden)]
    fn note_earlier_loss(&mut self, _context: &Context<'_>, _party: IdentityName) {}
    /// Gives each dialled session the rules of feature level 9, and commits the changes.
    #[doc(hidden)]
    fn start_standard_answers(&mut self, _context: &Context<'_>, _began_with_evidence: bool) {}
    /// Gives each dialled session its register of orders, and commits the changes.
    #[doc(hidden)]
    fn start_registers(&mut self, _context: &Context<'_>) {}
    /// Whether the service takes FIX messages under this version of its rules.
    fn accepts_fix(&self, version: u32) -> bool;
    /// Passes each session to `add`, in no particular order. It neither allocates nor changes the state.
    fn list_sessions(&mut self, add: &mut dyn FnMut(Row));
    /// As [`FixAcceptor::list_sessions`], but only the names, which is much cheaper.
    fn list_parties(&mut self, add: &mut dyn FnMut(IdentityName)) {
        self.list_sessions(&mut |row| add(row.party));
    }
    /// The session of one listed counterparty.
    fn session_of(&mut self, party: IdentityName) -> Option<Row> {
        let mut found = None;
        self.list_sessions(&mut |row| found = found.or((row.party == party).then_some(row)));
        found
    }
    /// The open cancels of a counterparty that is dialled under the rules of feature level 7.
    #[doc(hidden)]
    fn open_cancels(&mut self, _party: IdentityName) -> Option<OpenCancels> {
        None
    }
}

/// The cancels of operators' commands whose orders a venue has not ended.
#[derive(Clone, Copy, Debug)]
#[doc(hidden)]
pub struct OpenCancels {
    pub party: IdentityName,
    pub count: u64,
    /// How many of them the venue has refused.
    pub refused: u64,
    /// `count` is the service's number of open orders instead.
    pub is_counted_by_service: bool,
    /// The venue may have orders that the cluster has lost.
    pub is_unreconciled: bool,
    /// The venue has accepted a mass cancel, and nothing shows that each order has ended.
    pub is_only_accepted: bool,
    /// A type that `cancel_orders` has sent, and that is not known as a cancel. Zeros pad it.
    pub undeclared_type: Option<[u8; 8]>,
    /// The first ids, each followed by a zero. The core thread does not allocate.
    ids: [u8; 256],
}

impl OpenCancels {
    pub fn new<'a>(
        party: IdentityName,
        count: u64,
        refused: u64,
        ids: impl Iterator<Item = &'a str>,
    ) -> Self {
        let mut cancels = Self {
            party,
            count,
            refused,
            is_counted_by_service: false,
            is_unreconciled: false,
            is_only_accepted: false,
            undeclared_type: None,
            ids: [0; 256],
        };
        let mut start = 0;
        for id in ids {
            let Some(room) = cancels.ids.get_mut(start..start + id.len()) else { break };
            room.copy_from_slice(id.as_bytes());
            start += id.len() + 1;
        }
        cancels
    }

    pub fn ids(&self) -> impl Iterator<Item = &str> {
        str::from_utf8(&self.ids).unwrap_or_default().split('\0').filter(|id| !id.is_empty())
    }
}

/// How an operation has ended. Snapshots store it, so variants may only be appended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Ending {
    /// It has had its whole effect.
    #[default]
    Done,
    /// There was no connection to log out, or the cancels have yet to take effect at a dialled counterparty.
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
    #[doc(hidden)]
    pub cancels: Vec<OpenCancels>,
    /// The sessions for which there was no room.
    pub omitted: u64,
    /// The last entry that was applied when the copy began. A session may also reflect later ones.
    pub entry: Sequence,
    /// See [`FixAcceptor::accepts_fix`].
    pub accepts_fix: bool,
}

impl Default for Table {
    /// Has room for a session on every stream.
    fn default() -> Self {
        let rows = Vec::with_capacity(STREAMS_MAX);
        let cancels = Vec::with_capacity(DIALLED_MAX);
        Self { rows, cancels, omitted: 0, entry: Sequence(0), accepts_fix: false }
    }
}

/// Fills a [`Table`] in steps, between which entries may be applied. Only its creation allocates.
#[derive(Debug)]
pub struct Copier {
    /// The sessions that the table lacks so far.
    left: Vec<IdentityName>,
}

impl Default for Copier {
    fn default() -> Self {
        Self { left: Vec::with_capacity(STREAMS_MAX) }
    }
}

impl Copier {
    /// Begins a new copy, or continues the unfinished one. Returns whether `table` is complete.
    pub(crate) fn step(
        &mut self,
        table: &mut Table,
        acceptor: &mut dyn FixAcceptor,
        version: u32,
        entry: Sequence,
    ) -> bool {
        if self.left.is_empty() {
            table.rows.clear();
            table.cancels.clear();
            (table.omitted, table.entry) = (0, entry);
            table.accepts_fix = acceptor.accepts_fix(version);
            acceptor.list_parties(&mut |party| {
                if self.left.len() < STREAMS_MAX {
                    self.left.push(party);
                } else {
                    table.omitted += 1;
                }
            });
        }
        let parties = self.left.drain(self.left.len().saturating_sub(SESSIONS_PER_STEP)..);
        for party in parties {
            table.rows.extend(acceptor.session_of(party));
            if table.cancels.len() < DIALLED_MAX {
                table.cancels.extend(acceptor.open_cancels(party));
            }
        }
        self.left.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Parties(Vec<IdentityName>);

    impl FixAcceptor for Parties {
        fn operate(&mut self, _: &Context<'_>, _: &Operation) {}
        fn accepts_fix(&self, _: u32) -> bool {
            true
        }
        fn list_sessions(&mut self, add: &mut dyn FnMut(Row)) {
            self.0.iter().copied().map(Row::new).for_each(add);
        }
    }

    #[test]
    fn many_sessions_are_copied_in_steps_while_others_are_added() {
        let name = |n: usize| format!("party-{n:04}").parse::<IdentityName>().unwrap();
        let mut parties = Parties((0..600).map(name).collect());
        let (mut copier, mut table) = (Copier::default(), Table::default());
        for (entry, rows) in (1..).zip([256, 512, 600]) {
            let is_complete = copier.step(&mut table, &mut parties, 1, Sequence(entry));
            assert_eq!((table.rows.len(), is_complete), (rows, rows == 600));
            parties.0.insert(0, name(1000 + rows));
        }
        table.rows.sort_by_key(|row| row.party);
        assert!(table.rows.iter().map(|row| row.party).eq((0..600).map(name)));
        assert_eq!(table.entry, Sequence(1));
        while !copier.step(&mut table, &mut parties, 1, Sequence(9)) {}
        assert_eq!((table.rows.len(), table.entry), (603, Sequence(9)));
    }
}
