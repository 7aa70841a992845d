//! The stream campaign: subscribers follow a cluster through two or three disasters, some of which
//! lose committed entries.
//!
//! The nodes run the production output store and the server's decisions. Subscribers exchange
//! SoupBinTCP bytes or MoldUDP64 datagrams with them. `checks.rs`, `program.rs` and `mold` list the
//! invariants.

mod checks;
mod disasters;
mod mold;
mod operator;
mod program;
mod server;
mod subscriber;
#[cfg(test)]
#[cfg(feature = "slow-tests")]
mod tests;

use self::checks::GroundTruth;
use self::disasters::Disaster;
use self::mold::MoldFeed;
use self::operator::Operator;
use self::server::Server;
use self::subscriber::Subscriber;
use crate::check::Violation;
use crate::faults::nemesis::{AGREE_NS, Phase};
use crate::features::{Feature, Overrides};
use crate::host::machine::Machine;
use crate::world::plan::Plan;
use crate::world::{Outcome, World, play_out};
use quorate_base::limits::{MESSAGE_BYTES_MAX, SEGMENT_BYTES_MIN, TERM_STARTS_MAX};
use quorate_base::link::{Durability, DurabilityLevel};
use quorate_base::prng::Prng;
use quorate_base::types::Nanos;
use quorate_journal::output::{OutputReader, OutputSettings};

/// The states that a stream campaign must reach.
#[doc(hidden)]
pub const STREAM_STATES: &[&str] = &[
    "all-lost-power",
    "disks-filled",
    "disk-replaced",
    "recovery-forced",
    "backup-restored",
    "node-cut-off",
    "log-given-up",
    "snapshot-installed",
    "output-dropped",
    "output-filled",
    "subscriber-resumed",
    "subscriber-cut",
    "cut-inside-message",
    "subscriber-revoked",
    "position-restored",
    "mold-gap-filled",
    "mold-session-ended",
    "mold-queue-full",
    "history-verified",
];

/// The free space that the output store leaves to the log.
pub(crate) const RESERVE_BYTES: u64 = 4 * crate::host::machine::LOW_BYTES;
const MS: u64 = Nanos::MILLISECOND;
/// The interval at which servers, subscribers and the operator act, ns.
const TURN_NS: u64 = 10 * MS;
/// The time in which holes must be filled, ns. It covers two of the longest pauses between attempts.
const FILL_NS: u64 = 40 * Nanos::SECOND;

type Checked = Result<(), Violation>;

impl Plan {
    /// Draws a run of the stream campaign. Its log is trimmed several times a second.
    #[doc(hidden)]
    #[must_use]
    pub fn for_streams(seed: u64) -> Self {
        Overrides::with(&[Feature::Streams]).plan(seed)
    }

    pub(crate) fn set_up_streams(&mut self) {
        self.resize(self.pick("nodes", &[1, 3, 3, 3, 3, 3, 3, 5]));
        self.set_up_short();
        self.streams = true;
        self.durability =
            Durability { leader: DurabilityLevel::Memory, follower: DurabilityLevel::Memory };
        self.clients = 1;
        self.commands = u32::MAX.into();
        self.think_ns = 15 * MS;
        self.command_bytes_max = 6000;
        self.retention_bytes = SEGMENT_BYTES_MIN;
        self.terms_max = TERM_STARTS_MAX;
        self.loss = self.loss.min(1000);
        // The disasters replace the random faults and their phases.
        self.chaos_ns = 3600 * Nanos::SECOND;
        self.fault_gap_ns = u64::MAX / 4;
    }

    /// Whether some entries publish more than a packet holds.
    pub(crate) fn has_long_messages(&self) -> bool {
        self.streams && self.chance("long-messages", 25)
    }

    /// Gives the output queue the room for such an entry, if the run has any.
    pub(crate) fn with_room_for_messages(&self, settings: OutputSettings) -> OutputSettings {
        if !self.has_long_messages() {
            return settings;
        }
        let entry_bytes = settings.entry_bytes + 2 * MESSAGE_BYTES_MAX;
        OutputSettings { entry_bytes, queue_bytes: entry_bytes.next_power_of_two(), ..settings }
    }

    fn disasters(&self) -> Vec<Disaster> {
        let count = if self.chance("three-disasters", 33) { 3 } else { 2 };
        let mut random = self.random("disasters");
        let kinds = Disaster::ALL.len() as u64;
        (0..count).map(|_| Disaster::ALL[random.below(kinds) as usize]).collect()
    }
}

struct Campaign {
    world: World,
    random: Prng,
    /// By node, while it runs.
    servers: Vec<Option<Server>>,
    subscribers: Vec<Subscriber>,
    feeds: Vec<MoldFeed>,
    operator: Operator,
    truth: GroundTruth,
}

/// The output store's reader on a node that has a server.
fn reader(machine: &Machine) -> &OutputReader {
    let output = machine.process.as_ref().and_then(|process| process.output.as_ref());
    &output.expect("the node has a server").reader
}

/// Runs a world that has begun.
pub(crate) fn play(world: World) -> Outcome {
    let (seed, nodes) = (world.plan.seed, world.plan.nodes);
    let mut campaign = Campaign {
        random: Prng::new(seed ^ 0x5354_524D),
        servers: (0..nodes).map(|_| None).collect(),
        subscribers: Subscriber::all(&world.plan),
        feeds: MoldFeed::all(&world.plan),
        operator: Operator::default(),
        truth: GroundTruth::default(),
        world,
    };
    let result = campaign.strike_all().and_then(|()| campaign.finish());
    let mut world = campaign.world;
    if let Err(broken) = &result {
        world.trace.line(world.now, || format!("{}: {}", broken.checker, broken.text));
    }
    world.phase = Phase::Over;
    let violation = result.err().map(|broken| (world.now, broken));
    Outcome { violation, ..play_out(world) }
}

impl Campaign {
    fn strike_all(&mut self) -> Checked {
        self.wait_until(AGREE_NS, |it| it.is_orderly() && it.world.checks.totals().0 > 10)?;
        self.pause(1200 * MS)?;
        self.back_up()?;
        self.pause(300 * MS)?;
        for disaster in self.world.plan.disasters() {
            self.strike(disaster)?;
            let longest = [TURN_NS, 1500 * MS][self.random.below(2) as usize];
            self.pause(longest)?;
        }
        Ok(())
    }

    /// After the disasters, every node must have the whole history, and every subscriber must get it.
    fn finish(&mut self) -> Checked {
        self.wait_until(2 * AGREE_NS, |it| it.operator.has_repaired() && it.is_orderly())?;
        // New commands reuse the numbers of the lost messages.
        self.pause(600 * MS)?;
        self.world.clients.iter_mut().for_each(|client| client.budget = 0);
        self.operator.is_done = true;
        if !self.wait_until(AGREE_NS, |it| it.is_orderly() && it.world.all_agree())? {
            return Err(Violation::liveness(self.world.describe()));
        }
        self.wait_until(FILL_NS, |it| {
            let machines = &it.world.machines;
            machines.iter().all(checks::reports_complete)
                && machines.iter().all(checks::is_readable)
        })?;
        self.world.machines.iter().try_for_each(checks::history)?;
        self.subscribers.iter_mut().for_each(Subscriber::settle);
        let behind = |it: &Self| it.subscribers.iter().position(|one| !one.has_all(&it.world));
        self.feeds.iter_mut().for_each(MoldFeed::settle);
        let lagging = |it: &Self| it.feeds.iter().position(|feed| !feed.has_all(&it.world));
        self.wait_until(AGREE_NS, |it| behind(it).or(lagging(it)).is_none())?;
        if let Some(node) = lagging(self) {
            let text = format!("the MoldUDP64 receiver of node {node} does not catch up");
            return Err(Violation::liveness(text));
        }
        if let Some(number) = behind(self) {
            return Err(Violation::liveness(format!("subscriber {number} does not catch up")));
        }
        self.world.coverage.hit("history-verified", 1);
        Ok(())
    }

    /// Runs for a random time.
    fn pause(&mut self, longest_ns: u64) -> Checked {
        let ns = longest_ns / 4 + self.random.below(longest_ns * 3 / 4);
        self.wait_until(ns, |_| false).map(drop)
    }

    /// Returns whether the condition came true in time.
    fn wait_until(&mut self, ns: u64, holds: impl Fn(&Self) -> bool) -> Result<bool, Violation> {
        let deadline = self.world.now.plus(ns);
        while self.world.now < deadline {
            self.turn()?;
            if holds(self) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn turn(&mut self) -> Checked {
        let until = self.world.now.plus(TURN_NS);
        while self.world.now < until {
            self.world.play()?;
        }
        for (node, server) in self.servers.iter_mut().enumerate() {
            Server::follow(server, &mut self.world, node, &mut self.random);
        }
        self.truth.observe(&self.world, self.is_orderly());
        let credential = self.operator.credential;
        for subscriber in &mut self.subscribers {
            subscriber.turn(&mut self.world, &self.servers, &self.truth, credential)?;
        }
        for feed in &mut self.feeds {
            feed.turn(&mut self.world, &self.servers)?;
        }
        self.operate()
    }
}
