//! This node's copy of the FIX sessions, and the channel for operators' commands to the core.

use crossbeam_channel::{Receiver, Sender, bounded};

use quorate_base::types::Sequence;
use quorate_machine::service::Service;
use quorate_machine::service::fix_acceptor::{OpenCancels, Operation, Row, Table};
use quorate_machine::session::State;
use quorate_replica::cluster::fix_sessions::FixLink;

/// Operations that may wait for the core.
const OPERATIONS_MAX: usize = 64;

/// Exists only if the service accepts FIX sessions.
#[derive(Debug)]
pub(crate) struct FixHandler {
    /// In the order of their names.
    pub(super) rows: Vec<Row>,
    pub(super) cancels: Vec<OpenCancels>,
    pub(super) omitted: u64,
    pub(super) entry: Sequence,
    pub(super) accepts_fix: bool,
    pub(super) operations: Sender<Operation>,
    spare: Sender<Table>,
    copies: Receiver<Table>,
}

impl FixHandler {
    /// Also returns the core's ends of the channels.
    pub(crate) fn new<S: Service>(state: &mut State<S>) -> Option<(Self, FixLink)> {
        state.service_mut().as_fix_acceptor()?;
        let (operations, spare, copies) = (bounded(OPERATIONS_MAX), bounded(1), bounded(1));
        let mut handler = Self {
            rows: Vec::new(),
            cancels: Vec::new(),
            omitted: 0,
            entry: Sequence(0),
            accepts_fix: false,
            operations: operations.0,
            spare: spare.0,
            copies: copies.1,
        };
        let mut table = Table::default();
        state.list_fix_sessions(&mut table);
        handler.adopt(table);
        Some((handler, FixLink { operations: operations.1, spare: spare.1, copies: copies.0 }))
    }

    /// Takes a newer copy from the core.
    pub(super) fn poll(&mut self) {
        if let Ok(table) = self.copies.try_recv() {
            self.adopt(table);
        }
    }

    fn adopt(&mut self, mut table: Table) {
        table.rows.sort_unstable_by_key(|row| row.party);
        self.rows.clone_from(&table.rows);
        self.cancels.clone_from(&table.cancels);
        (self.omitted, self.entry) = (table.omitted, table.entry);
        self.accepts_fix = table.accepts_fix;
        // The channel has room for the only table.
        let _ = self.spare.try_send(table);
    }
}
