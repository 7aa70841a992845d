//! The operator kills and resumes FIX sessions at any node. Like `quorate fix`, the operator learns the
//! outcome only from the control thread's copy of the sessions.
//!
//! # Invariants
//!
//! * `fix_operation`: after the faults, a repeated kill takes effect, and every member's copy comes to
//!   show the sessions that its service has.

use crossbeam_channel::{Receiver, Sender, bounded};

use crate::check::Violation;
use crate::faults::nemesis::{AGREE_NS, Phase};
use crate::host::machine::{Part, Process};
use crate::workload::counterparties::{PARTIES, party};
use crate::workload::service::SimService;
use crate::world::World;
use quorate_base::link::ControlToCore;
use quorate_base::types::Nanos;
use quorate_machine::service::fix_acceptor::{Action, Operation, Row, Table, Ticket, Who};
use quorate_machine::session::State;
use quorate_replica::cluster::fix_sessions::FixLink;

/// The mean number of operations during the faults.
const OPERATIONS: u64 = 8;
/// The time after which an operation without an outcome is sent again, ns.
const REPEAT_NS: u64 = 200 * Nanos::MILLISECOND;
/// The ticket of the kill that follows the faults.
const LAST_TICKET: u64 = u64::MAX;

/// The control thread's ends of the channels, and its copy of the sessions.
pub(crate) struct FixCopy {
    rows: Vec<Row>,
    operations: Sender<Operation>,
    spare: Sender<Table>,
    copies: Receiver<Table>,
}

impl FixCopy {
    /// `None` if the service has no FIX sessions.
    pub(crate) fn new(state: &mut State<SimService>) -> Option<(Self, FixLink)> {
        state.service().counterparties()?;
        let (operations, operations_out) = bounded(4);
        let (spare, spare_out) = bounded(1);
        let (copies_in, copies) = bounded(1);
        let mut copy = Self { rows: Vec::new(), operations, spare, copies };
        let mut table = Table::default();
        state.list_fix_sessions(&mut table);
        copy.adopt(table);
        Some((copy, FixLink { operations: operations_out, spare: spare_out, copies: copies_in }))
    }

    fn adopt(&mut self, mut table: Table) {
        table.rows.sort_unstable_by_key(|row| row.party);
        self.rows.clone_from(&table.rows);
        self.spare.try_send(table).expect("the channel has room for the only table");
    }
}

/// Whether the copy shows the last kill, and is the same as the service's sessions.
fn shows_kill(process: &Process) -> bool {
    let sessions = process.core.state().service().counterparties();
    process.fix.as_ref().zip(sessions).is_some_and(|(copy, sessions)| {
        copy.rows[0].last.0 == LAST_TICKET
            && copy.rows[0].suspension.is_some()
            && sessions.rows().eq(copy.rows.iter().copied())
    })
}

#[derive(Default)]
pub(super) struct FixOperator {
    turn_at: Nanos,
}

impl FixOperator {
    pub(super) fn operate_fix_sessions(&mut self, world: &mut World, node: usize) {
        let Some(copy) = &mut world.process(node).fix else { return };
        if let Ok(table) = copy.copies.try_recv() {
            copy.adopt(table);
        }
        if world.phase == Phase::Chaos && world.now >= self.turn_at {
            self.turn_at = world.operator.next_turn(world.now, &world.plan, OPERATIONS);
            let random = &mut world.operator.random;
            let action = [Action::Kill, Action::Suspend, Action::Resume][random.below(3) as usize];
            let index = random.below(PARTIES as u64) as usize;
            send_fix_operation(world, node, index, action, world.now.0);
        }
    }

    pub(super) fn kill_fix_session(
        &mut self,
        world: &mut World,
        waited_ns: u64,
    ) -> Result<bool, Violation> {
        // The last turn that was drawn during the faults may lie beyond this chore's deadline.
        self.turn_at = self.turn_at.min(world.now.plus(REPEAT_NS));
        if let Some(leader) = world.leader() {
            let process = world.process(leader);
            let Some(copy) = process.fix.as_ref() else { return Ok(true) };
            if copy.rows[0].last.0 != LAST_TICKET && world.now >= self.turn_at {
                self.turn_at = world.now.plus(REPEAT_NS);
                send_fix_operation(world, leader, 0, Action::Kill, LAST_TICKET);
            }
            let mut members = world.machines.iter().filter(|machine| world.belongs(machine.node));
            if members.all(|machine| machine.process.as_ref().is_some_and(shows_kill)) {
                world.coverage.hit("fix-killed", 1);
                return Ok(true);
            }
        }
        world.keep_waiting(waited_ns > AGREE_NS, "fix_operation", "a member does not show the kill")
    }
}

fn send_fix_operation(world: &mut World, node: usize, index: usize, action: Action, id: u64) {
    let process = world.process(node);
    let copy = process.fix.as_ref().expect("the service has FIX sessions");
    let ticket = Ticket { id, revision: copy.rows[index].revision, next_inbound: 1 };
    let operation = Operation { party: party(index), action, ticket, by: Who::new(b"ann") };
    // A full channel drops the operation, as a node that does not lead does.
    let _ = copy.operations.try_send(operation);
    let _ = process.control_link.to_core.try_send(ControlToCore::FixOperations);
    world.wake_soon(node, Part::Core);
}
