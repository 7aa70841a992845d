//! The history campaign: two sides of a partition each get a history of their own, and then meet.
//!
//! The seed selects one of the stories in `stories.rs`. The nodes then restart in any order, also
//! while the link fails again, and the operator finally lets the losing side rejoin. `checks.rs`
//! lists the invariants. Half of the seeds have the operator of `operator.rs`, `abandoned.rs` or
//! `advised.rs` in place of a story, or else the bank of `payments.rs`.

mod abandoned;
mod advised;
mod checks;
mod leftovers;
mod losses;
mod operator;
mod payments;
mod plans;
mod stopped;
mod stories;

use self::advised::Shape;
use self::checks::Watch;
use self::losses::Losses;
use self::stories::Story;
use crate::check::Violation;
use crate::faults::interruptions::Interrupt;
use crate::faults::nemesis::{AGREE_NS, Phase};
use crate::features::{Feature, Overrides};
use crate::host::machine::Part;
use crate::world::paths::Traffic;
use crate::world::plan::Plan;
use crate::world::{Outcome, World, play_out};
use quorate_base::link::{Durability, DurabilityLevel};
use quorate_base::prng::Prng;
use quorate_base::types::{Generation, Nanos};
use quorate_control::controller::Surplus;
use quorate_control::forced_recovery::precedence::Activity;

/// The states that a history campaign must reach.
#[doc(hidden)]
pub const HISTORY_STATES: &[&str] = &[
    "old-side-returned",
    "taken-over-twice",
    "wrong-clock-overruled",
    "both-sides-forced",
    "empty-site-after-take-over",
    "empty-site-after-switch",
    "empty-site-beside-standby",
    "restored-beside-survivor",
    "forgotten-drill-node",
    "stale-observer",
    "stale-forced-node",
    "removed-node-forced",
    "split-brain-reported",
    "late-master-waits",
    "replaced-hosts-stop",
    "incomplete-logs-wait",
    "operator-recovered",
    "operator-recovered-from-backup",
    "operator-rejoined",
    "rejoin-loss-shown",
    "stopped-node-recovered",
    "stopped-recovery-refused",
    "stopped-log-discarded",
    "stopped-loss-shown",
    "recovery-abandoned",
    "start-contested",
    "start-decided",
    "contest-ended",
    "advice-followed",
    "printed-advice-followed",
    "two-leaders",
    "client-kept-history",
    "superseded-node-restarted",
    "superseded-log-discarded",
    "senders-wait-for-bank",
    "held-call-dropped",
    "released-call-repeated",
];

const MS: u64 = Nanos::MILLISECOND;
/// The interval at which the operator acts and the checkers look, ns.
const TURN_NS: u64 = 5 * MS;
/// The time in which a node must have heard a connected peer and have given way, ns.
const MEETING_NS: u64 = Nanos::SECOND;

type Checked = Result<(), Violation>;

impl Plan {
    /// Draws a run for [`run_histories`].
    #[doc(hidden)]
    #[must_use]
    pub fn for_histories(seed: u64) -> Self {
        Overrides::with(&[Feature::Histories]).plan(seed)
    }

    pub(crate) fn set_up_histories(&mut self) {
        let story = Story::of(self);
        let has_sites = story.is_some_and(|it| it.has_sites(self.chance("history-sites", 50)));
        self.resize(self.pick("nodes", if has_sites { &[4, 6] } else { &[3, 5] }));
        self.set_up_short();
        let shape = Shape::of(self);
        if let Some(shape) = shape {
            shape.set_up(self);
        }
        self.pays = story.is_none() && shape.is_none() && self.chance("payments", 14);
        // Only at this level can a power cut take a whole term with its payments.
        let is_in_memory = self.pays && self.chance("payments-in-memory", 50);
        let level = if is_in_memory { DurabilityLevel::Memory } else { DurabilityLevel::Disk };
        self.durability = Durability { leader: level, follower: level };
        self.clients = 3;
        self.askers = 1;
        self.commands = u32::MAX.into();
        self.think_ns = if self.pays { 3 * MS } else { 25 * MS };
        self.command_bytes_max = 200;
        self.session_timeout_ns = 2 * Nanos::SECOND;
        self.loss = self.loss.min(1000);
        self.look_ns = 0;
        if self.pays {
            self.features.add(Feature::Effects);
        }
        if has_sites {
            self.set_up_sites();
        }
        // The stories replace the random faults and their phases.
        self.chaos_ns = 3600 * Nanos::SECOND;
        self.fault_gap_ns = u64::MAX / 4;
    }
}

/// Runs a plan of [`Plan::for_histories`]. With `text`, records a readable trace.
#[doc(hidden)]
#[must_use]
pub fn run_histories(plan: &Plan, text: bool) -> Outcome {
    let mut world = World::new(plan, text);
    world.begin();
    // Outside the fault phase, the simulated operator leaves the sites alone.
    world.phase = Phase::Calm;
    world.faults.interruptions.lend().set(Interrupt::AtRandom);
    let random = Prng::new(plan.seed ^ 0x5249_5641);
    let losses = Story::of(plan).is_none().then(Losses::new);
    let mut campaign = Campaign {
        world,
        random,
        losses,
        watch: Watch::new(plan),
        apart: 0,
        choice: Choice::Recorded,
        has_stranded_client: false,
        is_advised: Shape::of(plan).is_some(),
    };
    let result = campaign.play();
    let mut world = campaign.world;
    if let Err(broken) = &result {
        world.trace.line(world.now, || format!("{}: {}", broken.checker, broken.text));
    }
    world.phase = Phase::Over;
    let violation = result.err().map(|broken| (world.now, broken));
    Outcome { violation, ..play_out(world) }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Choice {
    /// Two recoveries know nothing of each other.
    Missing,
    /// The real history wins if it serves.
    Recorded,
    /// It wins even if it is only starting.
    Forced,
}

struct Campaign {
    world: World,
    random: Prng,
    watch: Watch,
    /// Takes the place of `watch` in a run without a story.
    losses: Option<Losses>,
    /// Bit mask of the nodes on the losing side of the partition.
    apart: u32,
    /// What the operator's commands say about the two histories.
    choice: Choice,
    /// Client 1 may have used a losing generation that is forced and higher, so it needs a restart.
    has_stranded_client: bool,
    /// The script of `advised.rs` runs, which has its own checks.
    is_advised: bool,
}

impl Campaign {
    fn play(&mut self) -> Checked {
        let first = self.leader_among(0..self.world.plan.nodes)?;
        self.require("commands", |it| it.world.checks.totals().0 > 20 && it.is_whole(first))?;
        self.watch.choose(first);
        if self.world.plan.pays {
            return self.pay_across_restores();
        }
        let Some(story) = Story::of(&self.world.plan) else { return self.operate() };
        self.tell(story)?;
        self.watch.guard(&self.world, &self.side(false));
        if story.leaves_two_sides() {
            self.tempt_client()?;
            self.meet()?;
            self.restart_losers()?;
        }
        self.rejoin()?;
        self.watch.finish(&self.world)
    }

    /// Lets a client use the winner, and then reach only the side that has lost without knowing it.
    fn tempt_client(&mut self) -> Checked {
        let (losers, winner) = (self.side(true), self.watch.winner());
        let is_led = |nodes: &[usize]| nodes.iter().any(|node| self.serves(*node).is_some());
        if !is_led(&losers) || !is_led(&self.side(false)) {
            return Ok(());
        }
        self.world.coverage.hit("two-leaders", 1);
        let mut entered =
            losers.iter().filter_map(|node| checks::entered(&self.world.machines[*node]));
        self.has_stranded_client = entered.any(|other| other.is_forced() && other.outranks(winner));
        self.attach_client(1, true);
        self.attach_client(0, false);
        self.require("a session", |it| it.world.clients[0].generation() == Some(winner))?;
        if self.has_stranded_client {
            return Ok(());
        }
        self.confine_client(0, true);
        if self.random.below(2) == 0 {
            // The same program opens a new session.
            self.world.clients[0].restart(&self.world.plan);
        }
        self.wait(1200 * MS)?;
        self.world.coverage.hit("client-kept-history", 1);
        Ok(())
    }

    /// Restores the link. Some nodes restart at that moment, in any order.
    fn meet(&mut self) -> Checked {
        self.note("the sides meet");
        let nodes = self.world.plan.nodes;
        self.serve_clients()?;
        if self.choice == Choice::Missing {
            // The operator ends a split brain by stopping one side.
            self.crash(&self.side(true));
        }
        for node in
            if self.choice == Choice::Forced { (0..nodes).collect() } else { self.side(true) }
        {
            if self.random.below(4) == 0 {
                self.world.crash(node);
            }
        }
        self.world.paths.heal();
        self.start(&(0..nodes).collect::<Vec<_>>())?;
        self.leader_among(self.side(false))?;
        self.wait(MEETING_NS)?;
        self.watch.have_met(self.world.now);
        self.pause(300 * MS)
    }

    /// Sends a new client to the real history, until all running nodes of it know that it serves.
    fn serve_clients(&mut self) -> Checked {
        self.attach_client(2, false);
        self.require("a command", |it| {
            let machines = it
                .world
                .machines
                .iter()
                .filter(|machine| checks::logged(machine) == Some(it.watch.winner()));
            let mut processes = machines.filter_map(|machine| machine.process.as_ref());
            processes.all(|process| process.controller.histories().activity() == Activity::Serving)
        })
    }

    /// Cuts the link again, and restarts the losing side. It must remember that it has lost.
    fn restart_losers(&mut self) -> Checked {
        self.note("the link fails again");
        self.partition();
        let losers = self.side(true);
        for &node in &losers {
            if self.random.below(2) == 0 {
                self.world.crash(node);
            } else {
                self.world.power_off(node, self.random.next_u64());
            }
        }
        self.start(&losers)?;
        self.wait(600 * MS)?;
        let count = losers.iter().filter(|node| self.waits(**node)).count();
        self.world.coverage.hit("superseded-node-restarted", count as u64);
        self.world.paths.heal();
        Ok(())
    }

    /// Runs `rejoin` on every node that needs it, until all have the winner's log.
    fn rejoin(&mut self) -> Checked {
        let (winner, deadline) = (self.watch.winner(), self.world.now.plus(2 * AGREE_NS));
        while !self.is_whole(winner) {
            if self.world.now >= deadline {
                return Err(Violation::liveness(format!("no rejoin: {}", self.world.describe())));
            }
            for node in 0..self.world.plan.nodes {
                checks::check_shown_loss(&mut self.world, node)?;
                let is_member = self.world.belongs(node);
                let machine = &mut self.world.machines[node];
                let local = machine.clock.local(self.world.now);
                if let Some(process) = &mut machine.process
                    && is_member
                    && matches!(process.controller.history().surplus(), Surplus::Found(_))
                    && process.controller.discard(local, false, "").is_ok()
                {
                    self.world.coverage.hit("superseded-log-discarded", 1);
                    self.world.wake_soon(node, Part::Control);
                }
            }
            self.pause(100 * MS)?;
        }
        if self.has_stranded_client {
            self.attach_client(1, false);
        }
        let answered: Vec<_> = self.world.clients.iter().map(|it| it.answered).collect();
        self.require("replies", |it| {
            let mut clients = it.world.clients.iter().zip(&answered);
            clients.all(|(client, before)| client.answered > *before)
        })?;
        self.world.clients.iter_mut().for_each(|client| client.budget = 0);
        self.require("agreement", |it| it.world.all_agree())
    }

    /// The generation in which `node` takes commands, if it does.
    fn serves(&self, node: usize) -> Option<Generation> {
        checks::serves(&self.world.machines[node])
    }

    /// Waits until one of `nodes` takes commands, and returns its generation.
    fn leader_among(
        &mut self,
        nodes: impl IntoIterator<Item = usize>,
    ) -> Result<Generation, Violation> {
        let nodes: Vec<_> = nodes.into_iter().collect();
        let served = |it: &Self| nodes.iter().find_map(|node| it.serves(*node));
        self.require("a leader", |it| served(it).is_some())?;
        Ok(served(self).expect("it was just seen"))
    }

    /// Whether every member runs, and has a log that ends in `generation`.
    fn is_whole(&self, generation: Generation) -> bool {
        let mut members = self.world.machines.iter().filter(|it| self.world.belongs(it.node));
        members.all(|machine| checks::logged(machine) == Some(generation))
    }

    /// The end of a node's log, or 0 while it is down.
    fn log_end(&self, node: usize) -> u64 {
        let process = self.world.machines[node].process.as_ref();
        process.map_or(0, |process| process.core.log().tail().position.0)
    }

    /// The nodes of the losing side, or of the other.
    fn side(&self, loses: bool) -> Vec<usize> {
        (0..self.world.plan.nodes).filter(|node| (self.apart >> node & 1 == 1) == loses).collect()
    }

    /// Cuts the link between the sides. Clients reach both.
    fn partition(&mut self) {
        self.world.paths.heal();
        for from in self.side(true) {
            for to in self.side(false) {
                self.world.paths.cut(from, to, Traffic::Both, true);
                self.world.paths.cut(to, from, Traffic::Both, true);
            }
        }
    }

    /// Lets a client reach only one side.
    fn confine_client(&mut self, client: usize, loses: bool) {
        let reached = self.side(loses);
        for node in 0..self.world.plan.nodes {
            self.world.paths.cut_client(client, node, false);
            self.world.paths.cut_client(client, node, !reached.contains(&node));
        }
    }

    /// Lets all clients reach only the real history.
    fn confine_clients(&mut self) {
        (0..self.world.plan.clients).for_each(|client| self.confine_client(client, false));
    }

    /// Replaces a client by a new program that reaches only one side.
    fn attach_client(&mut self, client: usize, loses: bool) {
        self.confine_client(client, loses);
        self.world.clients[client].start_afresh(&self.world.plan);
        self.watch.forget_client(client);
    }

    /// Starts those of `nodes` that are down, in a random order.
    fn start(&mut self, nodes: &[usize]) -> Checked {
        let mut nodes = nodes.to_vec();
        while !nodes.is_empty() {
            let node = nodes.swap_remove(self.random.below(nodes.len() as u64) as usize);
            self.world.start(node)?;
            let longest_ns = [TURN_NS, 200 * MS][self.random.below(2) as usize];
            self.pause(longest_ns)?;
        }
        Ok(())
    }

    fn note(&mut self, text: &str) {
        self.world.trace.line(self.world.now, || format!("story: {text}"));
    }

    /// Runs for a random time.
    fn pause(&mut self, longest_ns: u64) -> Checked {
        let ns = self.random.below(longest_ns);
        self.wait(ns)
    }

    fn wait(&mut self, ns: u64) -> Checked {
        let until = self.world.now.plus(ns);
        self.require("time", |it| it.world.now >= until)
    }

    /// Runs until the condition holds, and fails if that takes too long.
    fn require(&mut self, what: &str, holds: impl Fn(&Self) -> bool) -> Checked {
        let deadline = self.world.now.plus(2 * AGREE_NS);
        while !holds(self) {
            if self.world.now >= deadline {
                let text = format!("waiting for {what}: {}", self.world.describe());
                return Err(Violation::liveness(text));
            }
            let until = self.world.now.plus(TURN_NS);
            while self.world.now < until {
                self.world.play()?;
            }
            match &mut self.losses {
                _ if self.world.plan.pays || self.is_advised => {}
                Some(losses) => losses.look(&mut self.world)?,
                None => self.watch.look(&self.world)?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn serving_nodes(world: &World) -> usize {
        let processes = world.machines.iter().filter_map(|machine| machine.process.as_ref());
        processes.filter(|it| it.controller.histories().activity() == Activity::Serving).count()
    }

    #[test]
    fn followers_learn_of_the_first_command_before_the_periodic_announcement() {
        for seed in [1, 3, 5] {
            let plan = Plan { loss: 0, ..Overrides::only(&[Feature::Histories]).plan(seed) };
            let mut world = World::new(&plan, false);
            world.begin();
            world.phase = Phase::Calm;
            for (nodes, within_ns) in [(1, AGREE_NS), (plan.nodes, 50 * MS)] {
                let deadline = world.now.plus(within_ns);
                while serving_nodes(&world) < nodes {
                    assert!(world.now < deadline, "seed {seed}: {}", world.describe());
                    world.play().unwrap();
                }
            }
        }
    }
}
