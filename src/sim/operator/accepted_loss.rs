//! At the end of a run with host faults, the only node is stopped and a file of its log is damaged. If
//! it refuses to start, the operator accepts the loss.
//!
//! # Invariants
//!
//! * `sole_voter`: the node never starts with a shorter log unless an operator has accepted that.
//! * `sole_voter`: afterwards it starts, with the entries that it has reported as kept. They include
//!   all that its newest snapshot covers.

use std::sync::Arc;

use super::{Chore, chore};
use crate::check::Violation;
use crate::faults::nemesis::{AGREE_NS, Phase};
use crate::host::machine::{GROUP, Machine};
use crate::workload::ledger::Ledger;
use crate::world::World;
use crate::world::plan::Plan;
use quorate_base::frame::Predecessor;
use quorate_base::limits::SEGMENT_HEADER_BYTES;
use quorate_base::types::{NodeId, Position};
use quorate_journal::recovery::{AcceptedLoss, accept_loss};
use quorate_journal::segment_name;
use quorate_journal::snapshot::{Stamp, snapshots};
use quorate_journal::state::node_state::NodeStateStore;
use quorate_machine::session::State;
use quorate_replica::ReplayLog;

const CHORES: &[Chore] = &[chore!(sole_voter.damage_sole_voter)];

#[derive(Default)]
pub(super) struct SoleVoter {
    before: Option<Before>,
}

/// What the node had when it was asked to stop.
struct Before {
    tail: Predecessor,
    commands: Vec<u64>,
}

fn failure(text: String) -> Violation {
    Violation::new("sole_voter", text)
}

impl Machine {
    fn accept_loss(&mut self, plan: &Plan) -> Result<AcceptedLoss, String> {
        let store = NodeStateStore::open(&self.disk, GROUP, NodeId(0));
        let store = store.map_err(|error| error.to_string())?;
        let settings = self.recovery_settings(plan);
        let start = (self.boot(), self.voter_hints(plan, store.state().as_ref()));
        let log = ReplayLog { disk: &self.disk, group: GROUP, segment_bytes: plan.segment_bytes };
        let mut advance = |from: &Stamp, limit: Position, before: Predecessor| {
            let ledger = Ledger::of(plan, Arc::default(), self.build);
            log.advance_snapshot(
                (from, limit, before),
                &mut State::new(ledger, plan.state_limits()),
            )
        };
        let tier = &mut self.tier;
        accept_loss(&self.disk, tier, &settings, &store, start, Some(&mut advance), |_| {})
            .map_err(|error| error.to_string())?
            .ok_or_else(|| "it finds no loss".to_owned())
    }
}

impl SoleVoter {
    fn damage_sole_voter(&mut self, world: &mut World, waited_ns: u64) -> Result<bool, Violation> {
        if !world.machines[0].is_down() {
            return world.keep_waiting(waited_ns > AGREE_NS, "liveness", "the node does not stop");
        }
        world.phase = Phase::Over;
        let before = self.before.take().expect("it was asked to stop");
        let covered = snapshots(&world.machines[0].disk).unwrap_or_default().pop();
        world.faults.host.lend().damage_any_segment(world, 0);
        let machine = &mut world.machines[0];
        let local = machine.clock.local(world.now);
        let mut least = before.tail.sequence;
        let mut started = machine.start(&world.plan, local, 0);
        if let Err(refusal) = started {
            let first = machine.disk.bytes(&segment_name(Position(0))).unwrap_or_default();
            let loss = machine.accept_loss(&world.plan);
            // Without the start of the log or a snapshot, only a backup helps.
            if loss.is_err() && covered.is_none() && first.len() <= SEGMENT_HEADER_BYTES {
                return Ok(true);
            }
            let loss = loss.map_err(|error| failure(format!("{error}, after: {refusal}")))?;
            world.trace.line(world.now, || format!("node 0: {loss:?}"));
            world.coverage.hit("loss-accepted", 1);
            if Some(loss.end) < covered && loss.truncated {
                return Err(failure(format!("{loss:?} gives up the snapshot at {covered:?}")));
            }
            least = if loss.truncated { loss.last } else { least };
            started = machine.start(&world.plan, local, 0);
        }
        let tail = started.map_err(|error| failure(format!("it does not start: {error}")))?.tail;
        let commands = world.process(0).core.state().service().entries();
        if tail.sequence < least || commands.iter().zip(&before.commands).any(|(is, was)| is != was)
        {
            return Err(failure(format!("it starts at {tail:?}, and not with entry {least}")));
        }
        Ok(true)
    }
}

pub(crate) fn begin_damage_of_sole_voter(world: &mut World) -> Result<(), Violation> {
    let core = &world.process(0).core;
    let commands = core.state().service().entries().to_vec();
    world.operator.sole_voter.lend().before = Some(Before { tail: core.observe().tail, commands });
    world.keep_down(0);
    world.begin_chores(CHORES)
}
