//! The stream campaign: subscribers follow a cluster through two or three disasters, some of which
//! lose committed entries.
//!
//! The nodes run the production output store and the server's decisions. Subscribers exchange
//! SoupBinTCP bytes with them. `checks.rs` lists the invariants.

mod checks;
mod disasters;
mod operator;
mod server;
mod subscriber;
#[cfg(test)]
#[cfg(feature = "slow-tests")]
mod tests;

use self::checks::GroundTruth;
use self::disasters::Disaster;
use self::operator::Operator;
use self::server::Server;
use self::subscriber::Subscriber;
use crate::check::Violation;
use crate::faults::nemesis::{AGREE_NS, Phase};
use crate::features::{Feature, Overrides};
use crate::world::plan::Plan;
use crate::world::{Outcome, World, play_out};
use quorate_base::limits::{SEGMENT_BYTES_MIN, TERM_STARTS_MAX};
use quorate_base::link::{Durability, DurabilityLevel};
use quorate_base::prng::Prng;
use quorate_base::types::Nanos;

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
    "subscriber-revoked",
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
    operator: Operator,
    truth: GroundTruth,
}

/// Runs a world that has begun.
pub(crate) fn play(world: World) -> Outcome {
    let (seed, nodes) = (world.plan.seed, world.plan.nodes);
    let mut campaign = Campaign {
        world,
        random: Prng::new(seed ^ 0x5354_524D),
        servers: (0..nodes).map(|_| None).collect(),
        subscribers: Subscriber::all(seed, nodes),
        operator: Operator::default(),
        truth: GroundTruth::default(),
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
        self.wait_until(FILL_NS, |it| it.world.machines.iter().all(checks::reports_complete))?;
        self.world.machines.iter().try_for_each(checks::history)?;
        self.subscribers.iter_mut().for_each(Subscriber::settle);
        let behind = |it: &Self| it.subscribers.iter().position(|one| !one.has_all(&it.world));
        self.wait_until(AGREE_NS, |it| behind(it).is_none())?;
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
        self.operate()
    }
}
