//! The core's part in operating FIX sessions: it appends operators' entries, and copies the sessions
//! for the control thread.

use crossbeam_channel::{Receiver, Sender};

use crate::core::{Core, Now};
use quorate_base::frame::Kind;
use quorate_base::link::mail;
use quorate_base::types::{Nanos, Sequence};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_machine::service::fix_acceptor::{Copier, Operation, Table};
use quorate_machine::session::State;
use quorate_transport::stream::network::Network;

/// The time between two copies, ns.
const COPY_INTERVAL_NS: u64 = 100 * Nanos::MILLISECOND;
/// What each session adds to that time, so that copying takes a bounded share of the core, ns.
const INTERVAL_PER_SESSION_NS: u64 = 25_000;

/// The core's channels to the control thread's handler. After it has sent an operation, the handler
/// sends [`ControlToCore::FixOperations`](quorate_base::link::ControlToCore::FixOperations).
#[derive(Debug)]
pub struct FixLink {
    pub operations: Receiver<Operation>,
    /// One table travels back and forth, so that the core neither allocates nor locks.
    pub spare: Receiver<Table>,
    pub copies: Sender<Table>,
}

#[derive(Debug, Default)]
pub(crate) struct FixSessions {
    /// `None` if the service does not accept FIX sessions.
    link: Option<(FixLink, Copier)>,
    /// The table, while it is being filled.
    unfinished: Option<Table>,
    /// The last entry that the control thread's copy includes.
    copied: Sequence,
    copy_due: Nanos,
}

impl FixSessions {
    #[inline]
    pub(crate) fn is_copying(&self) -> bool {
        self.unfinished.is_some()
    }

    /// Takes one step of a copy, if one is due or unfinished.
    pub(crate) fn publish(&mut self, now: Nanos, state: &mut State<impl Service>) {
        let Some((link, copier)) = &mut self.link else { return };
        let is_due = now >= self.copy_due && state.sequence() != self.copied;
        let table = self.unfinished.take().or_else(|| is_due.then(|| mail(&link.spare))?);
        let Some(mut table) = table else { return };
        if !state.copy_fix_sessions(copier, &mut table) {
            self.unfinished = Some(table);
            return;
        }
        let interval = COPY_INTERVAL_NS + table.rows.len() as u64 * INTERVAL_PER_SESSION_NS;
        self.copied = table.entry;
        self.copy_due = now.plus(interval);
        // The channel has room for the only table. It fails only after control has ended.
        let _ = link.copies.try_send(table);
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    pub fn link_fix_sessions(&mut self, link: Option<FixLink>) {
        self.cluster.fix.link = link.map(|link| (link, Copier::default()));
    }

    /// An operation that cannot be appended is dropped, and the operator's program sends it again.
    #[cold]
    pub(crate) fn append_fix_operations(&mut self, now: Now) {
        while let Some(operation) =
            self.cluster.fix.link.as_ref().and_then(|(link, _)| mail(&link.operations))
        {
            if self.work.may_append(now.at) {
                self.append_entry(now, Kind::GroupSetting, &[&operation.payload()]);
            }
        }
    }
}
