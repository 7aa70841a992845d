//! An operator who does what the manual offers, through the production decision code.
//!
//! Each duty has two parts. During the faults the operator acts at random times, and the safety
//! checkers watch. Once the faults have ended, the operator works through *chores*, one after the other.
//! A chore waits for the result that the manual promises, and reports a violation after its deadline.

pub(crate) mod accepted_loss;
mod addresses;
pub(crate) mod backups;
mod discards;
mod disks;
pub(crate) mod dns;
pub(crate) mod first_site;
pub(crate) mod fix_sessions;
mod fresh_reads;
pub(crate) mod held_names;
pub(crate) mod keys;
mod log_copy;
mod narrow_link;
mod replacement;
pub(crate) mod settings;
pub(crate) mod site_edits;
pub(crate) mod snapshots;
pub(crate) mod take_over;
pub(crate) mod tie_breakers;
mod tight_disks;

use crate::check::Violation;
use crate::faults::nemesis::{AGREE_NS, Phase};
use crate::features::Feature;
use crate::host::machine::Part;
use crate::world::World;
use crate::world::actor::Actor;
use crate::world::plan::Plan;
use quorate_base::frame::members::MemberList;

use quorate_base::prng::Prng;
use quorate_base::types::Nanos;
use quorate_control::membership::changes::{ChangeProgress, MembershipChange};
use quorate_control::sites::edit::SiteEdit;
use quorate_replica::RoleState;

/// The features that have chores.
const DUTIES: [Feature; 14] = [
    Feature::Failback,
    Feature::BadDisks,
    Feature::TieBreakers,
    Feature::KeyRotation,
    Feature::NarrowLink,
    Feature::SnapshotRequests,
    Feature::SnapshotRot,
    Feature::TightDisks,
    Feature::Backups,
    Feature::SiteEdits,
    Feature::FirstSite,
    Feature::NewAddresses,
    Feature::Schema,
    Feature::FixSessions,
];

/// Gets the time for which it has waited, ns. Returns whether it is done.
type Chore = fn(&mut World, u64) -> Result<bool, Violation>;

/// The chore that is this method of one of the operator's fields.
macro_rules! chore {
    ($field:ident.$method:ident) => {
        |world, waited_ns| world.operator.$field.lend().$method(world, waited_ns)
    };
}
use chore;

/// The failback comes last, because the other chores move the leadership.
const AFTER_THE_FAULTS: &[Chore] = &[
    keys::await_rotation,
    World::await_steady_cluster,
    fresh_reads::read_at_each_member,
    tie_breakers::await_tie_breaker,
    chore!(tie_breakers.silence_tie_breaker),
    tie_breakers::await_tie_breaker,
    World::await_steady_cluster,
    World::await_schema,
    chore!(fix.kill_fix_session),
    World::await_pruned_history,
    World::await_good_snapshots,
    chore!(tight_disks.tighten_disks),
    tight_disks::await_snapshots,
    chore!(tight_disks.load_tight_disks),
    chore!(tight_disks.serve_on_tight_disks),
    tight_disks::await_snapshots_with_room,
    tight_disks::await_cluster_with_room,
    chore!(backups.restore_on_spare_host),
    site_edits::assign_new_site,
    site_edits::assign_old_site,
    first_site::found_standby_site,
    first_site::close_standby_site,
    addresses::stop_moving_member,
    addresses::move_member,
    World::await_steady_cluster,
    addresses::stop_for_readdress,
    addresses::readdress,
    addresses::await_readdressed,
    World::await_steady_cluster,
    chore!(replacement.lose_host),
    chore!(replacement.remove_lost_host),
    chore!(replacement.add_new_host),
    chore!(replacement.promote_new_host),
    World::await_steady_cluster,
    chore!(link.try_narrow_link),
    World::await_steady_cluster,
    chore!(disks.try_bad_disk),
    settings::await_failback,
    World::begin_convergence,
];

pub(crate) struct Operator {
    random: Prng,
    /// The chores that are left, and when the first of them began.
    chores: &'static [Chore],
    chore_since: Nanos,
    has_done_chores: bool,
    /// Bit mask of the nodes that the operator has stopped.
    down: u32,
    log_copy: Option<log_copy::EdgeCopy>,
    pub(crate) settings: Actor<settings::Settings>,
    disks: Actor<disks::BadDisks>,
    tight_disks: Actor<tight_disks::TightDisks>,
    tie_breakers: Actor<tie_breakers::TieBreakers>,
    pub(crate) keys: Actor<keys::Rotations>,
    names: Actor<held_names::HeldNames>,
    pub(crate) discards: Actor<discards::Discards>,
    link: Actor<narrow_link::NarrowLink>,
    pub(crate) replacement: Actor<replacement::Replacement>,
    pub(crate) take_over: Actor<take_over::TakeOver>,
    site_edits: Actor<site_edits::SiteEdits>,
    backups: Actor<backups::Backups>,
    fix: Actor<fix_sessions::FixOperator>,
    sole_voter: Actor<accepted_loss::SoleVoter>,
}

impl Operator {
    pub(crate) fn new(plan: &Plan) -> Self {
        let has_log_copy = plan.uses(Feature::Backups) && plan.chance("log-copy", 50);
        Self {
            random: plan.random("operator"),
            chores: &[],
            chore_since: Nanos(0),
            has_done_chores: false,
            down: 0,
            log_copy: has_log_copy.then(|| log_copy::EdgeCopy::new(plan)),
            settings: Actor::default(),
            disks: Actor::default(),
            tight_disks: Actor::default(),
            tie_breakers: Actor::default(),
            keys: Actor::default(),
            names: Actor::default(),
            discards: Actor::default(),
            link: Actor::default(),
            replacement: Actor::default(),
            take_over: Actor::default(),
            site_edits: Actor::default(),
            backups: Actor::default(),
            fix: Actor::default(),
            sole_voter: Actor::default(),
        }
    }

    pub(crate) const fn keeps_down(&self, node: usize) -> bool {
        self.down >> node & 1 == 1
    }

    /// The time of the next of about `count` actions that are spread over the faults.
    fn next_turn(&mut self, now: Nanos, plan: &Plan, count: u64) -> Nanos {
        now.plus(self.random.below(2 * plan.chaos_ns / count + 1))
    }
}

impl World {
    /// Acts at `node`, within a cycle of its control thread.
    pub(crate) fn do_duties(&mut self, node: usize) -> Result<(), Violation> {
        self.operator.settings.lend().change_settings(self, node);
        self.operator.disks.lend().spoil_disk(self, node);
        self.operator.names.lend().release_names(self, node);
        self.operator.site_edits.lend().rename_site(self, node);
        self.watch_schema(node)?;
        self.request_snapshot(node)?;
        self.operator.backups.lend().take_backup(self, node)?;
        self.copy_log(node)?;
        self.operator.fix.lend().operate_fix_sessions(self, node);
        self.operator.tie_breakers.lend().watch_always_follower(self, node)?;
        self.operator.keys.lend().rotate_keys(self, node)
    }

    /// Begins the chores on a healed network, and the convergence after them.
    pub(crate) fn finish_duties(&mut self) -> Result<(), Violation> {
        let is_repeated = core::mem::replace(&mut self.operator.has_done_chores, true);
        let has_duty = DUTIES.iter().any(|duty| self.plan.uses(*duty));
        if is_repeated || !(has_duty || self.plan.replaces_a_host() || self.plan.probes_reads()) {
            return self.begin_convergence(0).map(drop);
        }
        self.begin_chores(AFTER_THE_FAULTS)
    }

    fn begin_chores(&mut self, chores: &'static [Chore]) -> Result<(), Violation> {
        self.operator.chores = chores;
        self.operator.chore_since = self.now;
        self.enter(Phase::Operating)
    }

    /// Runs the chores until one has to wait. The last one begins another phase.
    pub(crate) fn see_chores(&mut self) -> Result<(), Violation> {
        if self.is_hopeless() {
            self.stop_as_it_must();
            return Ok(());
        }
        self.discard_stranded_logs();
        // A start-up repair has no deadline.
        if self.machines.iter().any(|machine| machine.repairing.is_some()) {
            self.operator.chore_since = self.now;
        }
        let mut chores = self.operator.chores;
        while let Some((chore, rest)) = chores.split_first() {
            self.operator.chores = chores;
            if !chore(self, self.now.since(self.operator.chore_since))? {
                return self.look_again(Nanos(u64::MAX), Phase::Operating);
            }
            self.operator.chore_since = self.now;
            chores = rest;
        }
        Ok(())
    }

    fn begin_convergence(&mut self, _waited_ns: u64) -> Result<bool, Violation> {
        self.enter(Phase::Whole { until: self.now.plus(AGREE_NS) }).map(|()| true)
    }

    /// The result of a chore that is not done: it goes on waiting, unless it `is_late`.
    pub(crate) fn keep_waiting(
        &self,
        is_late: bool,
        checker: &'static str,
        what: &str,
    ) -> Result<bool, Violation> {
        if is_late {
            return Err(Violation::new(checker, format!("{what}: {}", self.describe())));
        }
        Ok(false)
    }

    fn is_open_leader(&self, node: usize) -> bool {
        let process = self.machines[node].process.as_ref();
        process.is_some_and(|it| {
            matches!(it.core.observe().doing, RoleState::Leads { open: true, quorum: true })
        })
    }

    /// The leader, if it serves, every other member follows it, and no member change of the faults is open.
    pub(crate) fn steady_leader(&self) -> Option<usize> {
        let leader = self.leader().filter(|node| self.is_open_leader(*node))?;
        let process = self.machines[leader].process.as_ref()?;
        let is_open = matches!(process.controller.members().fate(), (_, ChangeProgress::Open(_)));
        if is_open && process.change.is_some() {
            return None;
        }
        let voters = self.voters();
        let follows = |node: usize| {
            self.machines[node].process.as_ref().is_some_and(|process| {
                let seen = process.core.observe();
                seen.doing == RoleState::Follows { matched: true }
                    && !(seen.provisional && voters.has(node))
            })
        };
        let mut others = (0..self.plan.nodes).filter(|node| *node != leader && self.belongs(*node));
        (others.all(follows) && self.sites_are_settled()).then_some(leader)
    }

    fn await_steady_cluster(&mut self, waited_ns: u64) -> Result<bool, Violation> {
        if self.steady_leader().is_some() {
            return Ok(true);
        }
        self.keep_waiting(waited_ns > AGREE_NS, "liveness", "a member does not follow")
    }

    /// Stops a node, which its supervisor then does not restart.
    fn keep_down(&mut self, node: usize) {
        self.operator.down |= 1 << node;
        self.stop(node);
    }

    /// Whether the member list of every running member has this property.
    fn all_lists(&self, has: impl Fn(&MemberList) -> bool) -> bool {
        let members = self.machines.iter().filter(|machine| self.belongs(machine.node));
        let mut running = members.filter_map(|machine| machine.process.as_ref());
        running.all(|process| has(process.controller.members().list()))
    }

    /// Asks `leader` for a change, unless another one is in progress.
    fn ask_for_change(&mut self, leader: usize, change: MembershipChange, edit: Option<SiteEdit>) {
        let local = self.machines[leader].clock.local(self.now);
        let changes = self.process(leader).controller.members_mut();
        if let Ok(number) = changes.ask(local, change, Nanos::SECOND) {
            if let Some(edit) = edit {
                changes.set_site_edit(edit);
            }
            self.checks.change_asked(leader, number, change);
            self.trace
                .line(self.now, || format!("node {leader}: is to change {change:?} {edit:?}"));
            self.wake_soon(leader, Part::Control);
        }
    }

    fn allow_commands(&mut self, count: u64) {
        self.clients.iter_mut().for_each(|client| client.allow(count));
    }
}
