//! The forced-recovery phase, which some runs enter after they have converged. The quorum is lost
//! permanently, and the operator forces one survivor to form a new cluster. The other nodes return
//! later, some with a divergent log and some with an empty disk.
//!
//! A forced recovery may lose committed entries, so the ordinary checkers are suspended. Raft has no
//! such procedure.
//!
//! # Invariants
//!
//! The `lost_in_silence` checker verifies at the end, once all members have the same log:
//!
//! * Every member has all commands that the survivor had applied.
//! * Every member has all commands that were sent and acknowledged after the loss.
//! * No command was applied twice.
//! * No node dropped entries that it knew to be committed without reporting them first.

use std::collections::BTreeSet;

use super::forced::Overwriting;
use crate::check::Violation;
use crate::faults::interruptions::Interrupt;
use crate::faults::members::configured;
use crate::faults::nemesis::{AGREE_NS, PROGRESS_NS, Phase};
use crate::faults::{Fault, Strike};
use crate::host::machine::{Alone, GROUP, Machine, Part};
use crate::workload::client::{ClientResult, Ended};
use crate::world::actor::{Actor, Turn};
use crate::world::plan::Plan;
use crate::world::{Event, World};
use quorate_assembly::stopped::StoppedLog;
use quorate_base::frame::Predecessor;
use quorate_base::frame::members::{ListedMember, MemberList, MemberRole};
use quorate_base::generations::Discarded;
use quorate_base::types::{Nanos, NodeId, Position, Sequence};
use quorate_control::forced_recovery::online::{Refusal, Survivor, overwrite_list, recovery_list};
use quorate_control::forced_recovery::rules::alone;
use quorate_control::membership::changes::MembershipChange;
use quorate_control::message::{PreVoteReply, VoterStatus};
use quorate_journal::recovery::{
    RecoveryError, TruncationError, cut_by_hand, give_up_all, recover,
};
use quorate_journal::state::node_state::{NodeState, NodeStateStore};
use quorate_replica::{Observation, RoleState};

/// Additional commands that each client may send before the loss, and again after it.
const COMMANDS: u64 = 20;
/// The longest delay before the loss, and before each later step of the operator, ns.
const SOON_NS: u64 = 250 * Nanos::MILLISECOND;
/// How long a change of the member list may take, ns.
const CHANGE_NS: u64 = Nanos::SECOND;

/// The stages of the phase.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Stage {
    /// The operator tries to recover the survivor before anything is lost.
    Doubt { until: Nanos },
    /// All nodes but the survivor are lost.
    Loss,
    /// The running survivor must offer a plan before `until`.
    Confirm { until: Nanos },
    /// The survivor continues alone, and must answer every client before `until`.
    Alone { until: Nanos },
    /// All nodes have returned, and must converge before `until`.
    Back { until: Nanos },
}

/// Where a node's log diverges from the cluster's.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Parts {
    Behind(Position),
    /// Unknown, because retention has deleted that part of the cluster's log.
    Somewhere,
}

/// The state of the phase.
pub(crate) struct Lost {
    pub(super) survivor: usize,
    /// The survivor keeps running, and is recovered through its controller.
    online: bool,
    pub(super) overwriting: Overwriting,
    /// Bit mask of the nodes that stay down until the survivor serves clients.
    pub(super) down: u32,
    /// Bit mask of the nodes that know committed entries which the survivor lacks. `keep` has the
    /// divergence point of each node that has refused to truncate.
    know_more: u32,
    pub(super) keep: Vec<Option<Parts>>,
    /// The first node that refuses to truncate becomes the survivor of a second forced recovery.
    overwrites: bool,
    /// The time of the loss. `before` has the commands that the survivor had applied by then, and
    /// `answered` those that were sent and acknowledged since.
    since: Nanos,
    before: Vec<u64>,
    answered: BTreeSet<u64>,
}

impl Plan {
    /// Whether the run includes this phase.
    pub(crate) fn loses_its_quorum(&self) -> bool {
        self.loses_quorum && self.voters().count() > 1
    }
}

/// The member list of a generation that is forced on `own`. `list` is the one in force.
pub(crate) fn survivors_list(
    plan: &Plan,
    own: NodeId,
    log: &StoppedLog,
    list: &MemberList,
    why: Alone,
    said: &[(NodeId, PreVoteReply)],
) -> Result<MemberList, Refusal> {
    let survivor = Survivor {
        node: own,
        pre_vote: log.pre_vote,
        astray: log.is_excluded,
        always_follower: false,
    };
    match why {
        Alone::Overwrite | Alone::Restored(_) => Ok(overwrite_list(list, &configured(plan), own)?),
        Alone::Confirmed { request, .. } => recovery_list(list, &survivor, said, request),
        Alone::Polled(_) => Ok(alone(list, own)?),
        // No other member answers.
        Alone::Survivor | Alone::Agreed => Ok(log.may_force(&[], false).and(alone(list, own))?),
    }
}

impl Lost {
    pub(crate) fn of(world: &World) -> Turn<Self> {
        world.lost.as_ref().expect("the phase has begun").lend()
    }

    /// For the recovery of a stopped survivor, whose history stays.
    fn new(survivor: usize, plan: &Plan, since: Nanos) -> Self {
        Self {
            survivor,
            online: false,
            overwriting: Overwriting::Off,
            down: 0,
            know_more: 0,
            keep: vec![None; plan.nodes],
            overwrites: false,
            since,
            before: Vec::new(),
            answered: BTreeSet::new(),
        }
    }

    /// For the take-over by a standby site. `site` is the bit mask of the lost nodes.
    pub(crate) fn of_site(survivor: usize, site: u32, plan: &Plan, since: Nanos) -> Self {
        Self { down: site, ..Self::new(survivor, plan, since) }
    }

    /// `survivor` has taken over from `site`. `longest` has the most commands that a standby node has applied.
    pub(crate) fn go_on_without_site(
        &mut self,
        world: &mut World,
        survivor: usize,
        site: u32,
        longest: Vec<u64>,
    ) {
        self.survivor = survivor;
        // The standby nodes know no more than the log that the take-over has copied.
        self.go_on_with(world, survivor, world.know_more_than(survivor) & site);
        self.down = site;
        self.before = longest;
    }

    /// The first node that has refused to truncate its log.
    pub(crate) fn first_keeper(&self) -> Option<usize> {
        self.keep.iter().position(Option::is_some)
    }

    /// Records that `node` discards its divergent log by itself.
    pub(crate) fn rejoins(&mut self, node: usize) {
        self.keep[node] = None;
        self.forgets(node);
    }

    /// Records a reply to a client.
    pub(crate) fn record_reply(&mut self, ended: &Ended) {
        // Ignore earlier commands: replies from the lost nodes may still be in flight.
        if let ClientResult::Placed { number, .. } = ended.reported
            && ended.sent_at > self.since
        {
            self.answered.insert(number);
        }
    }

    /// The history of `node`, which has applied `entries`, replaces the cluster's. The old generation
    /// may answer clients until all have left it, so no answer counts before then.
    pub(crate) fn overwritten_by(&mut self, node: usize, entries: Vec<u64>) {
        (self.overwriting, self.before) = (Overwriting::Opened(node), entries);
        (self.know_more, self.since) = (0, Nanos(u64::MAX));
        self.answered.clear();
    }

    pub(crate) fn is_down(&self, node: usize) -> bool {
        self.down >> node & 1 != 0
    }

    /// Records that `node` refuses to truncate its log after `from`.
    pub(crate) fn keeps(&mut self, node: usize, from: Position) {
        self.keep[node] = Some(Parts::Behind(from));
    }

    /// Stops expecting `node` to report committed entries: its log was wiped or dealt with.
    pub(crate) fn forgets(&mut self, node: usize) {
        self.know_more &= !(1 << node);
    }

    /// Records that no peer can determine where the log of `node` diverges.
    pub(crate) fn is_cut_off(&mut self, node: usize) {
        self.keep[node] = Some(Parts::Somewhere);
    }

    /// Schedules the loss, and may isolate the survivor until then, so that it lags.
    pub(crate) fn approach_loss(&mut self, world: &mut World) {
        let survivor = self.survivor;
        world.phase = Phase::Lost(Stage::Loss);
        world.clients.iter_mut().for_each(|client| client.budget += COMMANDS);
        if world.nemesis.random.below(2) == 0 {
            let (fault, node) = (Fault::Isolate, survivor);
            let strike = Strike { fault, aimed: false, node, other: node, sides: 0, lasts_ns: 0 };
            world.cut(&strike, true);
        }
        let at = world.now.plus(world.nemesis.random.below(SOON_NS / world.plan.pace));
        world.schedule(at, Event::Next(Phase::Lost(Stage::Loss)));
    }

    /// Enters a stage, or checks again whether it is complete.
    pub(crate) fn enter_loss(&mut self, world: &mut World, stage: Stage) -> Result<(), Violation> {
        match stage {
            Stage::Doubt { until } => self.see_doubt(world, until),
            Stage::Loss => self.lose_the_others(world),
            Stage::Confirm { until } => self.see_confirmation(world, until),
            Stage::Alone { until } => {
                if !world.clients_are_answered() {
                    return world.look_again(until, Phase::Lost(stage));
                }
                self.down = 0;
                self.ask_for_overwrite(world);
                for node in 0..world.plan.nodes {
                    let at =
                        world.now.plus(world.nemesis.random.below(SOON_NS / world.plan.pace) + 1);
                    world.schedule(at, Event::Start(node));
                }
                // A node that discards its log applies every command again, which can take as long
                // as the run so far.
                let until = world.now.plus(2 * AGREE_NS + world.now.0);
                world.look_again(until, Phase::Lost(Stage::Back { until }))
            }
            Stage::Back { until } => {
                if !world.operator.take_over.lend().rejoin_site(world, self)
                    && !self.decide_who_keeps(world)?
                {
                    return Ok(());
                }
                self.count_answers_after_overwrite(world);
                if world.are_voters_again() && world.all_agree() {
                    world.phase = Phase::Over;
                    return self.nothing_else_was_lost(world);
                }
                world.look_again(until, Phase::Lost(stage))
            }
        }
    }

    fn lose_the_others(&mut self, world: &mut World) -> Result<(), Violation> {
        world.paths.heal();
        let Self { survivor, online, .. } = *self;
        for node in (0..world.plan.nodes).filter(|&node| node != survivor) {
            if world.nemesis.random.below(3) == 0 {
                world.replace_disk(node);
                self.forgets(node);
            }
        }
        world.coverage.hit("quorum-lost-for-good", 1);
        if online {
            return self.recover_online(world);
        }
        self.recover_offline(world, survivor, world.know_more_than(survivor));
        Ok(())
    }

    /// Stops all nodes, and forces `survivor` to continue alone.
    fn recover_offline(&mut self, world: &mut World, survivor: usize, know_more: u32) {
        // An observer must first be configured as a voter.
        let observed = core::mem::take(&mut world.plan.observers[survivor]);
        world.coverage.hit("observer-survives", observed.into());
        self.go_on_with(world, survivor, know_more);
        (0..world.plan.nodes).for_each(|node| world.crash(node));
        world.machines[survivor].alone = Some(Alone::Survivor);
    }

    /// In half of the runs with a second recovery, a returning node forces it by the start-up overwrite.
    fn ask_for_overwrite(&mut self, world: &mut World) {
        let node = world.plan.voters().find(|node| self.know_more >> node & 1 == 1);
        if let Some(node) = node.filter(|_| self.overwrites && world.nemesis.random.below(2) == 0) {
            (self.overwrites, self.overwriting) = (false, Overwriting::Armed(node));
            world.machines[node].wants_overwrite = true;
        }
    }

    /// Once all nodes are in the generation of an overwrite, every answer must stay true.
    fn count_answers_after_overwrite(&mut self, world: &mut World) {
        let generation =
            |machine: &Machine| Some(machine.process.as_ref()?.core.observe().fence.generation);
        if let Overwriting::Opened(node) = self.overwriting
            && self.since > world.now
            && let Some(opened) = generation(&world.machines[node])
            && world.machines.iter().all(|machine| generation(machine) == Some(opened))
        {
            self.since = world.now;
            world.clients.iter_mut().for_each(|client| client.budget += COMMANDS);
        }
    }

    /// Makes the log of `survivor` authoritative, and expects it to serve alone.
    pub(crate) fn go_on_with(&mut self, world: &mut World, survivor: usize, know_more: u32) {
        world.checks.rest(survivor);
        let process = world.machines[survivor].process.as_ref();
        let entries = process.map(|process| process.core.state().service().entries().to_vec());
        self.down = !(1 << survivor);
        (self.know_more, self.before) = (know_more, entries.unwrap_or_default());
        self.answered.clear();
        self.since = world.now;
        self.keep.fill(None);
        world.expect_progress(COMMANDS);
        world.trace.line(world.now, || format!("node {survivor} is all that is left"));
        let at = world.now.plus(world.nemesis.random.below(SOON_NS) + 1);
        world.schedule(at, Event::Start(survivor));
        let until = at.plus(PROGRESS_NS);
        world.schedule(at, Event::Next(Phase::Lost(Stage::Alone { until })));
    }

    /// Forces a second recovery from the log of `kept`. The cluster's history after `from` is given up.
    fn overwrite_with(&mut self, world: &mut World, kept: usize, from: Position) {
        // Count only the leader and its followers: other divergent nodes may share its log.
        let more = |machine: &&Machine| {
            let seen = machine.process.as_ref().map(|process| process.core.observe());
            let belongs = |seen: &Observation| {
                matches!(seen.doing, RoleState::Leads { .. } | RoleState::Follows { matched: true })
            };
            machine.node != kept && seen.is_some_and(|seen| belongs(&seen) && seen.commit.0 > from)
        };
        let know_more = world.machines.iter().filter(more).map(|machine| 1 << machine.node).sum();
        world.coverage.hit("log-overwrites", 1);
        self.recover_offline(world, kept, know_more);
    }

    /// Acts as the operator of the nodes that refuse to truncate: discards their divergent entries, or
    /// makes one of them the new survivor. Returns false in the second case.
    fn decide_who_keeps(&mut self, world: &mut World) -> Result<bool, Violation> {
        for node in 0..world.plan.nodes {
            let standing =
                world.machines[node].process.as_ref().map(|p| p.controller.election().standing());
            let overwrites = matches!(self.keep[node], Some(Parts::Behind(_)))
                && world.machines[node].is_overwriting();
            // A node that has truncated by itself needs a `rejoin` if retention has deleted what follows.
            let is_cut_off = matches!(self.keep[node], Some(Parts::Somewhere));
            let truncates =
                matches!(self.overwriting, Overwriting::Opened(by) if by == node || !is_cut_off);
            if overwrites || truncates {
                continue; // this needs no operator
            }
            let Some(parts) = self.keep[node].take() else { continue };
            if let Parts::Behind(from) = parts
                && self.overwrites
                && standing != Some(VoterStatus::Stateless)
            {
                self.overwrites = false;
                self.overwrite_with(world, node, from);
                return Ok(false);
            }
            self.forgets(node);
            let at = match parts {
                Parts::Behind(from) if world.nemesis.random.below(3) > 0 => {
                    world.checks.end_at(node, from)
                }
                Parts::Behind(_) | Parts::Somewhere => None,
            };
            let what = if at.is_none() { "log-given-up" } else { "log-cut-by-hand" };
            world.coverage.hit(what, 1);
            world.trace.line(world.now, || format!("node {node}: gives up what is behind {at:?}"));
            world.crash(node);
            world.faults.interruptions.lend().discard_log(world, node, at)?;
            world.schedule(world.now.plus(1), Event::Start(node));
        }
        Ok(true)
    }

    fn nothing_else_was_lost(&self, world: &World) -> Result<(), Violation> {
        let fail = |text| Err(Violation::new("lost_in_silence", text));
        if self.know_more != 0 {
            let nodes = self.know_more;
            return fail(format!("nodes {nodes:b} gave up committed entries, and did not say so"));
        }
        for machine in world.machines.iter().filter(|machine| world.belongs(machine.node)) {
            let process = machine.process.as_ref().expect("all agree");
            let entries = process.core.state().service().entries();
            let all: BTreeSet<u64> = entries.iter().copied().collect();
            let node = machine.node;
            if all.len() != entries.len() {
                return fail(format!("a command took effect twice on node {node}"));
            }
            if !entries.starts_with(&self.before) {
                return fail(format!("node {node} lacks what the survivor had"));
            }
            if let Some(number) = self.answered.iter().find(|number| !all.contains(number)) {
                return fail(format!("node {node} lacks {number:x}, answered since"));
            }
        }
        Ok(())
    }
}

/// Begins the phase after convergence. Chooses the survivor, and how it is recovered.
pub(crate) fn begin_loss(world: &mut World) -> Result<(), Violation> {
    world.paths.heal();
    // A stateless node has nothing to continue from.
    let able = |node: &usize| {
        let process = world.machines[*node].process.as_ref();
        process.is_some_and(|process| {
            process.controller.election().standing() != VoterStatus::Stateless
        })
    };
    let mut able: Vec<usize> = world.plan.voters().filter(able).collect();
    if let Some(observer) = world.plan.observers.iter().position(|observes| *observes)
        && world.nemesis.random.below(2) == 0
    {
        able = vec![observer]; // the site of all voters is lost
    }
    // Exclude nodes that would refuse to start because of corruption.
    able.retain(|node| world.faults.corruption.since[*node].is_none());
    if able.is_empty() {
        return Ok(());
    }
    world.synchronise_clocks();
    let survivor = able[world.nemesis.random.below(able.len() as u64) as usize];
    let overwrites = world.nemesis.random.below(2) == 0;
    let online = !world.plan.observers[survivor] && world.nemesis.random.below(2) == 0;
    world.lost = Some(Actor::new(Lost {
        online,
        overwrites,
        ..Lost::new(survivor, &world.plan, world.now)
    }));
    world.faults.interruptions.lend().set(Interrupt::AtRandom);
    if !(online && world.nemesis.random.below(2) == 0 && Lost::of(world).begin_doubt(world)?) {
        Lost::of(world).approach_loss(world);
    }
    Ok(())
}

impl World {
    /// Undoes the clock steps. A plan with a slow clock gives up too little, and then the survivor
    /// need not win. The model of rival histories covers that.
    pub(crate) fn synchronise_clocks(&mut self) {
        let processes = self.machines.iter().filter_map(|it| it.process.as_ref());
        let logged = processes.map(|it| it.core.state().time());
        let shown = self.machines.iter().map(|it| it.clock.wall(self.now));
        let latest = logged.chain(shown).max().unwrap_or_default();
        for Machine { clock, .. } in &mut self.machines {
            clock.step_wall((latest.0 - clock.wall(self.now).0).cast_signed());
        }
    }

    /// Begins the phase in a scenario: the other nodes are lost now, and return with their disks.
    #[cfg(test)]
    pub(crate) fn lose_all_but(&mut self, survivor: usize) {
        self.paths.heal();
        self.phase = Phase::Lost(Stage::Loss);
        self.lost = Some(Actor::new(Lost::new(survivor, &self.plan, self.now)));
        Lost::of(self).recover_offline(self, survivor, self.know_more_than(survivor));
    }

    /// Bit mask of the nodes that know committed entries which `survivor` lacks.
    pub(crate) fn know_more_than(&self, survivor: usize) -> u32 {
        let nodes = (0..self.plan.nodes).filter(|node| self.checks.knows_more(*node, survivor));
        nodes.map(|node| 1 << node).sum()
    }

    /// Whether all configured voters vote again. If not, asks the leader to promote one.
    pub(crate) fn are_voters_again(&mut self) -> bool {
        let Some(leader) = self.leader() else { return false };
        if self.plan.sites {
            return true; // the leader promotes its site by itself
        }
        let voters: Vec<usize> = self.plan.voters().collect();
        let local = self.machines[leader].clock.local(self.now);
        let process = self.process(leader);
        let role =
            |list: &MemberList, node| list.find(NodeId(node as u16)).and_then(ListedMember::role);
        let list = *process.controller.members().list();
        let Some(node) = voters.into_iter().find(|&n| role(&list, n) != Some(MemberRole::Voter))
        else {
            return true;
        };
        let request = MembershipChange::Promote { node: NodeId(node as u16), priority: 1 };
        // Refused while another change is in progress.
        if process.controller.members_mut().ask(local, request, CHANGE_NS).is_ok() {
            self.wake_soon(leader, Part::Control);
        }
        false
    }
}

impl Machine {
    /// Discards a stopped node's log after `at`, or all of it, as an operator would.
    pub(crate) fn give_up(
        &mut self,
        plan: &Plan,
        at: Option<Predecessor>,
    ) -> Result<(), RecoveryError> {
        let abandons = core::mem::take(&mut self.abandons);
        let store = NodeStateStore::open(&self.disk, GROUP, NodeId(self.node as u16));
        let store = store.map_err(RecoveryError::NodeState)?;
        let (boot, settings) = (self.boot(), self.recovery_settings(plan));
        let recovered = recover(&self.disk, &mut self.tier, &settings, &store, boot)?;
        let first = Sequence(at.map_or(0, |at| at.sequence.0) + 1);
        let last = recovered.tail.sequence;
        self.files.0.store_unreported((first <= last).then_some(Discarded {
            generation: recovered.last.generation,
            first,
            last,
            // The nodes only pass the count on.
            commands: 0,
            is_whole_log: at.is_none(),
        }));
        // A simulated segment writes its bytes back when it is dropped, which would undo the discard.
        drop(recovered);
        store.update(NodeState::renounce).map_err(RecoveryError::NodeState)?;
        if abandons {
            store.update(NodeState::abandon).map_err(RecoveryError::NodeState)?;
        }
        if let Some(at) = at {
            match cut_by_hand(&self.disk, &mut self.tier, &settings, &store, boot, at) {
                Ok(_) => return Ok(()),
                // No snapshot is old enough, so the operator must discard everything.
                Err(TruncationError::NoSnapshot { .. }) => {}
                Err(error) => {
                    let (action, error) = ("cutting by hand".to_owned(), error.to_string());
                    return Err(RecoveryError::Io { action, error: std::io::Error::other(error) });
                }
            }
        }
        give_up_all(&self.disk, &mut self.tier, &settings, &store, boot).map(drop)
    }
}

#[cfg(test)]
#[cfg(feature = "slow-tests")]
mod tests {
    use crate::features::{Feature, Overrides};
    use crate::world::coverage::Coverage;
    use crate::world::run;

    #[test]
    fn forced_recovery_discards_no_history_silently() {
        let mut total = Coverage::default();
        let worlds: u64 = std::env::var("QUORATE_LOSSES").map_or(48, |n| n.parse().unwrap());
        for seed in 0..worlds {
            let plan = Overrides::with(&[Feature::Short, Feature::QuorumLoss]).plan(seed);
            let outcome = run(&plan, false);
            if let Some(violation) = outcome.violation {
                let lines = run(&plan, true).lines;
                let last = lines[lines.len().saturating_sub(250)..].join("\n");
                panic!("{seed}: {violation:?}\n{last}");
            }
            total.add(&outcome.coverage);
        }
        for what in [
            "quorum-lost-for-good",
            "log-cut-by-hand",
            "log-given-up",
            "log-overwrites",
            "recovery-refused",
            "recovered-online",
        ] {
            assert!(total.of(what) > 0, "{what}: {total:?}");
        }
    }

    #[test]
    fn observers_become_the_group_when_the_site_of_all_voters_is_lost() {
        let mut total = Coverage::default();
        for seed in 0..12 {
            let mut plan =
                Overrides::only(&[Feature::Short, Feature::QuorumLoss]).nodes(5).plan(seed);
            (plan.observers, plan.priorities) = (vec![false, false, false, true, true], vec![1; 5]);
            let outcome = run(&plan, false);
            assert_eq!(outcome.violation, None, "seed {seed}");
            total.add(&outcome.coverage);
        }
        assert!(total.of("observer-survives") > 2, "{total:?}");
    }
}
