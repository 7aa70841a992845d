//! Generations that running nodes force, within the forced-recovery phase (`survivors.rs`): an
//! operator's `recover` on a running survivor, and the start-up overwrite.
//!
//! # Invariants
//!
//! * `forced_needlessly`: a node that merely gets no log offers no recovery plan while a quorum answers.
//! * `overwrite`: a node overwrites only if it was asked to, and once for its data directory, even
//!   if it crashes. No node discards entries by itself unless another has overwritten them.

use super::survivors::{Lost, Parts, Stage};
use crate::check::Violation;
use crate::faults::nemesis::{PROGRESS_NS, Phase};
use crate::faults::{Fault, Strike};
use crate::host::machine::{Alone, GROUP, Machine, Part, Stopping};
use crate::world::World;
use crate::world::actor::{Actor, Turn};
use crate::world::plan::Plan;
use quorate_base::mutants::Mutant;
use quorate_base::types::{Leadership, Nanos};
use quorate_control::forced_recovery::online::{
    Conflict, Order, Refusal, Request, Startup, startup,
};
use quorate_control::forced_recovery::overwrite::Modes;
use quorate_control::forced_recovery::survivor;
use quorate_control::message::VoterStatus;
use quorate_journal::segment::files::{self, LogFiles};

/// How long the operator tries a recovery that is not needed, ns.
const DOUBT_NS: u64 = 4 * Nanos::SECOND;

/// The start-up overwrite of a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Overwriting {
    /// No node is asked to overwrite.
    Off,
    /// This node starts with the variable set.
    Armed(usize),
    /// The node has recorded the use.
    Used(usize),
    /// The node has opened its generation.
    Opened(usize),
}

/// A node that has discarded its log without an operator, and the commands that it had applied.
pub(crate) struct Overwritten {
    pub(crate) node: usize,
    pub(crate) leader: usize,
    pub(crate) entries: Vec<u64>,
}

impl Machine {
    /// The modes of a process that is starting.
    pub(crate) fn start_modes(&mut self, plan: &Plan, promised: Leadership) -> Modes {
        let modes = self.modes.take().unwrap_or_else(|| {
            let used = self.files.0.has_overwrite() && !plan.mutants().has(Mutant::OverwriteAgain);
            let always_follower = self.always_follower;
            let follows = always_follower || plan.observers[self.node];
            let armed = startup(self.wants_overwrite, used, follows) == Startup::Armed;
            Modes { always_follower, armed, supervised: true, ..Modes::default() }
        });
        let files = &self.files.0;
        Modes {
            wait: files.wait(promised),
            restored: files.restored.get(),
            unreported: files.unreported(),
            ..modes
        }
    }

    /// Whether the node may still start an overwrite, or has started one.
    pub(crate) fn is_overwriting(&self) -> bool {
        self.wants_overwrite
            && self.process.as_ref().is_none_or(|process| {
                process.controller.overwrite().modes().armed || process.stopping != Stopping::No
            })
    }
}

impl Lost {
    /// Cuts the survivor off from the log, so that it sees no quorum although there is one. Returns
    /// false if some voter cannot vote.
    pub(crate) fn begin_doubt(&mut self, world: &mut World) -> Result<bool, Violation> {
        let votes = |node: usize| {
            let process = world.machines[node].process.as_ref();
            process.is_some_and(|it| it.controller.election().standing() == VoterStatus::Clean)
        };
        if !world.plan.voters().all(votes) {
            return Ok(false);
        }
        let (fault, node) = (Fault::DataCut, self.survivor);
        world.cut(&Strike { fault, aimed: false, node, other: node, sides: 0, lasts_ns: 0 }, true);
        let until = world.now.plus(DOUBT_NS);
        world.set_phase(Phase::Lost(Stage::Doubt { until }));
        self.see_doubt(world, until)?;
        Ok(true)
    }

    /// Asks for a plan, until the other members' answers have refused it.
    pub(crate) fn see_doubt(&mut self, world: &mut World, until: Nanos) -> Result<(), Violation> {
        let survivor = self.survivor;
        let process = world.machines[survivor].process.as_ref();
        let polls = process.is_some_and(|process| !process.controller.view().quorum());
        match self.plan_recovery(world) {
            Ok(Some(_)) => {
                let text =
                    format!("node {survivor} offers a forced recovery while a quorum answers");
                return Err(Violation::new("forced_needlessly", text));
            }
            Err(_) if polls => world.coverage.hit("recovery-refused", 1),
            _ if world.now < until => return world.look_again(until, world.phase),
            _ => {}
        }
        world.paths.heal();
        self.approach_loss(world);
        Ok(())
    }

    /// The others are lost. Runs `quorate recover` against the survivor, which keeps running.
    pub(crate) fn recover_online(&mut self, world: &mut World) -> Result<(), Violation> {
        let survivor = self.survivor;
        self.down = !(1 << survivor);
        (0..world.plan.nodes).filter(|node| *node != survivor).for_each(|node| world.crash(node));
        let until = world.now.plus(PROGRESS_NS);
        world.set_phase(Phase::Lost(Stage::Confirm { until }));
        self.see_confirmation(world, until)
    }

    /// Asks for a plan, and confirms it.
    pub(crate) fn see_confirmation(
        &mut self,
        world: &mut World,
        until: Nanos,
    ) -> Result<(), Violation> {
        let survivor = self.survivor;
        let local = world.machines[survivor].clock.local(world.now);
        if let Ok(Some(plan)) = self.plan_recovery(world)
            && world.process(survivor).controller.confirm_recovery(local, &plan.token, "").is_ok()
        {
            world.coverage.hit("recovered-online", 1);
            self.go_on_with(world, survivor, world.know_more_than(survivor));
            return Ok(());
        }
        world.look_again(until, world.phase)
    }

    fn plan_recovery(&mut self, world: &mut World) -> Result<Option<survivor::Plan>, Refusal> {
        let (survivor, random) = (self.survivor, world.nemesis.random.next_u64());
        world.wake_soon(survivor, Part::Control);
        let local = world.machines[survivor].clock.local(world.now);
        let Some(process) = &mut world.machines[survivor].process else { return Ok(None) };
        let request = Request { required: 1, overwrite: false };
        let plan = process.controller.plan_recovery(local, request, false, random);
        world.trace.line(world.now, || {
            format!("node {survivor}: plan: {:?}", plan.as_ref().map(Option::is_some))
        });
        plan
    }
}

impl World {
    /// Checks and records a use of the start-up overwrite.
    pub(crate) fn use_overwrite(&mut self, node: usize) -> Result<(), Violation> {
        let state = self.lost.as_ref().map(|lost| lost.lend().overwriting);
        if state != Some(Overwriting::Armed(node)) {
            let text = format!("node {node} starts an overwrite in the state {state:?}");
            return Err(Violation::new("overwrite", text));
        }
        Lost::of(self).overwriting = Overwriting::Used(node);
        self.machines[node].files.0.mark_overwrite();
        Ok(())
    }

    /// Does the restart loop's work for a node that has stopped, after applying `entries`.
    pub(crate) fn carry_out_order(
        &mut self,
        node: usize,
        order: &Order,
        entries: Vec<u64>,
    ) -> Result<(), Violation> {
        match *order {
            Order::Recover { request, tail, above, .. } => {
                self.machines[node].above = above;
                self.machines[node].alone = Some(Alone::Confirmed { request, tail });
            }
            Order::Overwrite { .. } if self.nemesis.random.below(3) == 0 => {
                self.coverage.hit("overwrite-interrupted", 1);
                self.crash(node);
                Lost::of(self).keep[node] = None;
            }
            Order::Overwrite { above } => {
                self.machines[node].above = above;
                self.coverage.hit("overwritten-at-start", 1);
                self.machines[node].alone = Some(Alone::Overwrite);
                self.checks.rest(node);
                Lost::of(self).overwritten_by(node, entries);
            }

            Order::Discard { ref by, conflict, leader }
                if by.is_some() || self.overwritten.is_some() =>
            {
                if let (None, Some(all)) = (by, &mut self.overwritten) {
                    all.push(Overwritten { node, leader: leader.0.into(), entries });
                }
                self.machines[node].abandons = conflict == Conflict::OtherHistory;
                return self.faults.interruptions.lend().discard_log(self, node, None);
            }
            Order::Discard { conflict, .. } => return self.discard_overwritten(node, conflict),
        }
        Ok(())
    }

    fn discard_overwritten(&mut self, node: usize, conflict: Conflict) -> Result<(), Violation> {
        let is_overwritten = |lost: &Turn<Lost>| matches!(lost.overwriting, Overwriting::Opened(_));
        let Some(mut lost) = self.lost.as_ref().map(Actor::lend).filter(is_overwritten) else {
            let text = format!("node {node} discards entries that no node has overwritten");
            return Err(Violation::new("overwrite", text));
        };
        self.coverage.hit("overwritten-log-discarded", 1);
        let machine = &self.machines[node];
        let at = match (lost.keep[node].take(), conflict) {
            (Some(Parts::Behind(from)), Conflict::ExtraEntries) => {
                match LogFiles::new(&machine.disk, machine.segment_bytes).look_at(GROUP, from) {
                    Ok(files::Presence::Entry(at)) => Some(at),
                    _ => None,
                }
            }
            _ => None,
        };
        self.faults.interruptions.lend().discard_log(self, node, at)
    }
}
