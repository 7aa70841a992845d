//! The parameters that a seed selects: the cluster, its clients, the network and the faults. A run is
//! a function of its plan.
//!
//! Several options use a separate random generator, or are computed from the seed directly. They do
//! not consume numbers from the main generator, so they leave a seed's other parameters unchanged.

use super::odd_network::OddNetwork;
use crate::faults::Fault;
use crate::faults::stories::Story;
use crate::workload::guest::Guest;
use quorate_base::limits::{SEGMENT_BYTES_MIN, TERM_STARTS_MAX};
use quorate_base::link::{Durability, DurabilityLevel};
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::prng::Prng;
use quorate_base::types::Nanos;
use quorate_client::SESSION_TIMEOUT_NS_DEFAULT;

/// The parameters of one run.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::struct_excessive_bools)] // the flags are independent
pub struct Plan {
    /// Seeds every random generator of the run.
    pub seed: u64,
    /// A user's service that replaces the ledger. No seed sets it.
    pub guest: Option<Guest>,
    /// The number of nodes.
    pub nodes: usize,
    /// The number of clients.
    pub clients: usize,
    /// Payload of a segment, in bytes. It is small, so that nodes start quickly.
    pub segment_bytes: u64,
    /// Window of the replication stream, in bytes. Two windows stay in memory.
    pub window_bytes: u64,
    /// The most commands that each client sends.
    pub commands: u64,
    /// Mean time between two commands of a client, ns.
    pub think_ns: u64,
    /// The most unanswered commands per client.
    pub in_flight: usize,
    /// Longest command, in bytes.
    pub command_bytes_max: usize,
    /// The initial durability policy.
    pub durability: Durability,
    /// Priority of each node.
    pub priorities: Vec<u8>,
    /// Which nodes only observe.
    pub observers: Vec<bool>,
    /// Extra delay (ns) and loss (parts per million) on paths to and from remote observers.
    pub far: (u64, u64),
    /// Whether the leader replicates by multicast.
    pub multicast: bool,
    /// The heartbeat interval, ns.
    pub heartbeat_ns: u64,
    /// The leader timeout, ns.
    pub leader_timeout_ns: u64,
    /// Probability that a datagram is lost, in parts per million.
    pub loss: u64,
    /// Probability that a datagram is duplicated, in parts per million.
    pub duplicate: u64,
    /// Probability that a datagram is corrupted, in parts per million.
    pub corrupt: u64,
    /// Minimum network delay and maximum added jitter, ns.
    pub delay_ns: (u64, u64),
    /// Probability (parts per million) and maximum length (ns) of an extra delay of a datagram.
    pub detour: (u64, u64),
    /// The longest duration of a disk sync, ns.
    pub sync_ns: u64,
    /// Extra duration of each node state write, ns. No seed sets it.
    pub slow_state_ns: u64,
    /// The largest clock drift, in parts per million.
    pub drift_ppm: u64,
    /// The session timeout of the clients, ns.
    pub session_timeout_ns: u64,
    /// The duration of the fault phase, ns.
    pub chaos_ns: u64,
    /// Divides the durations of faults and stories: 1 in a full-length run, more in a short one.
    pub pace: u64,
    /// Mean time between two random faults, ns.
    pub fault_gap_ns: u64,
    /// Mean time between two leadership transfer requests, ns.
    pub hand_over_gap_ns: u64,
    /// The planted bug that a checker should detect, if any.
    pub mutant: Option<Mutant>,
    /// Bit mask of the enabled faults, in the order of `Fault::KINDS`.
    pub faults: u32,
    /// The longest delay between control's sample of the core status and its use of that sample, ns.
    pub look_ns: u64,
    /// The most term starts that a core keeps in memory.
    pub terms_max: usize,
    /// How long the first election after a start waits for all voters, ns.
    pub start_wait_ns: u64,
    /// Whether a client that cannot reach the leader asks another node to forward its traffic.
    pub forward: bool,
    /// How many of the clients send only queries.
    pub readers: usize,
    /// The number of additional clients that make only local reads.
    pub askers: usize,
    /// The fault sequences that the run repeats.
    pub stories: Vec<Story>,
    /// The log size that retention keeps and the snapshot interval, in bytes. Twice as much is kept
    /// for a lagging member. 0 disables retention.
    pub retention_bytes: u64,
    /// Whether members are added, removed, promoted and demoted.
    pub members_change: bool,
    /// See [`Plan::with_sites`]. No seed sets it.
    pub sites: bool,
    /// Whether there is a designated primary: in two thirds of the two-node clusters.
    pub solo: bool,
    /// Whether the run ends with a group stop and a restart: in a third of the seeds.
    pub stops: bool,
    /// Whether the run ends with a permanent quorum loss and a forced recovery. No seed sets it.
    pub loses_quorum: bool,
    /// See [`Plan::on_odd_network`]. No seed sets it.
    pub odd_network: Option<OddNetwork>,
    /// Whether segment files are lost or damaged, and a wall clock steps by a year. No seed sets it.
    pub host_faults: bool,
    /// Voters get true and false crash hints: in two thirds of the seeds.
    pub crash_hints: bool,
    /// See [`Plan::with_upgrade`]. No seed sets it.
    pub upgrade: bool,
    /// See [`Plan::for_streams`]. No seed sets it.
    pub streams: bool,
    /// See [`Plan::with_rising_limits`]. No seed sets it.
    pub raises_limits: bool,
    /// A slow bank takes the calls, and the operator restores backups. Some history runs set it.
    pub(crate) pays: bool,
}

/// The denominator of probabilities.
pub(crate) const MILLION: u64 = 1_000_000;

/// The reduced `terms_max` of some runs. A node cannot truncate below the term starts that it keeps.
/// Production nodes keep thousands, far more than can be uncommitted. A simulated node can have more
/// than three uncommitted ones, and with so low a limit it could never rejoin.
const TERM_STARTS_FEW: usize = 8;

/// Seeds with this remainder modulo 4 use timers and service events.
const EFFECTS_OF_FOUR: u64 = 2;
/// One seed in this many has local readers.
const ASKERS_EVERY: u64 = 5;

/// One seed in this many ends with a group stop.
const STOPS_EVERY: u64 = 3;

/// One seed in this many authenticates datagrams with MACs.
pub(crate) const KEYED_EVERY: u64 = 3;

/// The number of local readers for a seed.
fn askers(seed: u64) -> usize {
    let some = seed.is_multiple_of(ASKERS_EVERY);
    if some { 1 + (seed / ASKERS_EVERY % 2) as usize } else { 0 }
}

impl Plan {
    /// Whether datagrams have MACs. They do not when an unrelated bug is planted, because many such
    /// bugs show only with replayed datagrams, which authentication rejects.
    pub(crate) fn is_keyed(&self) -> bool {
        let of_keys = |mutant| matches!(mutant, Mutant::AnyTag | Mutant::TakeReplays);
        self.seed.is_multiple_of(KEYED_EVERY) && self.mutant.is_none_or(of_keys)
    }

    /// Whether a feature may be part of the run. It is left out when an unrelated bug is planted,
    /// which keeps the search for that bug short.
    pub(crate) fn allows(&self, related: &[Mutant]) -> bool {
        self.mutant.is_none_or(|mutant| related.contains(&mutant))
    }

    /// Whether the members are fixed and near, and no flag has changed the run.
    pub(crate) fn is_plain(&self) -> bool {
        let flags =
            self.loses_quorum || self.host_faults || self.upgrade || self.odd_network.is_some();
        !flags && self.guest.is_none() && !self.members_change && !self.solo && self.far.0 == 0
    }

    /// Whether the service uses timers and events.
    pub(crate) fn effects(&self) -> bool {
        self.seed % 4 == EFFECTS_OF_FOUR || self.pays || self.guest.is_some()
    }

    /// Draws the plan of a seed. `nodes` fixes the cluster size.
    #[must_use]
    pub fn draw(seed: u64, nodes: Option<usize>) -> Self {
        let (mut random, given) = (Prng::new(seed), nodes);
        let nodes =
            nodes.unwrap_or_else(|| [1, 2, 3, 3, 3, 3, 4, 5, 5, 6, 7][index(&mut random, 11)]);
        let level = |memory| if memory { DurabilityLevel::Memory } else { DurabilityLevel::Disk };
        let durability = Durability {
            leader: level(random.below(3) == 0),
            follower: level(random.below(3) > 0),
        };
        let rough = random.below(3) > 0;
        let clients = 1 + index(&mut random, 4);
        let mut plan = Self {
            seed,
            guest: None,
            nodes,
            clients,
            segment_bytes: 256 * 1024,
            window_bytes: 256 * 1024,
            commands: 1200 / clients as u64,
            think_ns: [1, 3, 10, 30][index(&mut random, 4)] * Nanos::MILLISECOND,
            in_flight: [1, 4, 16][index(&mut random, 3)],
            command_bytes_max: [16, 64, 200][index(&mut random, 3)],
            durability,
            priorities: vec![1; nodes],
            observers: vec![false; nodes],
            far: (0, 0),
            multicast: random.below(2) == 0,
            heartbeat_ns: 10 * Nanos::MILLISECOND,
            leader_timeout_ns: 150 * Nanos::MILLISECOND,
            loss: if rough { [0, 1_000, 20_000, 100_000][index(&mut random, 4)] } else { 0 },
            duplicate: if rough { [0, 5_000, 50_000][index(&mut random, 3)] } else { 0 },
            corrupt: if rough { [0, 0, 2_000][index(&mut random, 3)] } else { 0 },
            delay_ns: (
                [5, 20, 200][index(&mut random, 3)] * MICROSECOND,
                [5, 50, 1_000][index(&mut random, 3)] * MICROSECOND,
            ),
            detour: if rough {
                (10_000, [1, 20, 300][index(&mut random, 3)] * Nanos::MILLISECOND)
            } else {
                (0, 1)
            },
            sync_ns: [100, 1_000, 10_000][index(&mut random, 3)] * MICROSECOND,
            slow_state_ns: 0,
            drift_ppm: random.below(200),
            session_timeout_ns: SESSION_TIMEOUT_NS_DEFAULT,
            chaos_ns: (2 + random.below(8)) * Nanos::SECOND,
            pace: 1,
            fault_gap_ns: [100, 400, 1_500][index(&mut random, 3)] * Nanos::MILLISECOND,
            hand_over_gap_ns: Nanos::SECOND,
            mutant: None,
            faults: u32::MAX,
            look_ns: 0,
            terms_max: TERM_STARTS_MAX,
            start_wait_ns: Nanos::SECOND,
            forward: true,
            readers: 0,
            askers: askers(seed),
            stories: Vec::new(),
            retention_bytes: 0,
            members_change: false,
            sites: false,
            solo: nodes == 2 && !seed.is_multiple_of(3),
            stops: seed % STOPS_EVERY == 1,
            loses_quorum: false,
            odd_network: None,
            host_faults: false,
            crash_hints: Prng::new(seed ^ 0x4849_4E53).below(3) > 0,
            upgrade: false,
            streams: false,
            raises_limits: false,
            pays: false,
        };
        plan.calm_down(&mut random);
        plan.draw_priorities(&mut random);
        // Half of the runs enable only a few kinds of fault, because some faults mask the effects of others.
        if random.below(2) == 0 {
            plan.faults = random.next_u64() as u32 & random.next_u64() as u32;
        }
        plan.look_ns = [0, 0, 20 * MICROSECOND, 10 * Nanos::MILLISECOND][index(&mut random, 4)];
        plan.draw_hand_overs();
        if random.below(2) == 0 {
            plan.select_stories(&mut random, given.is_none());
        } else {
            plan.draw_observers();
            plan.shrink_memory();
            plan.draw_member_changes();
        }
        plan
    }

    /// Makes a quarter of the runs long and quiet, to cover more simulated time.
    fn calm_down(&mut self, random: &mut Prng) {
        if random.below(4) == 0 {
            self.think_ns *= 50;
            self.chaos_ns *= 20;
            self.fault_gap_ns *= 10;
        }
    }

    /// Draws a run of about a second with a shorter leader timeout, so that elections are frequent.
    /// It omits what needs more time: long logs, remote observers and client pauses.
    #[must_use]
    pub fn draw_short(seed: u64, nodes: Option<usize>) -> Self {
        let whole = Self::draw(seed, nodes);
        let mut random = Prng::new(seed ^ 0x5348_4F52);
        Self {
            pace: SHORT_PACE,
            chaos_ns: (300 + random.below(900)) * Nanos::MILLISECOND,
            fault_gap_ns: [20, 50, 150][index(&mut random, 3)] * Nanos::MILLISECOND,
            hand_over_gap_ns: whole.hand_over_gap_ns.min(100 * Nanos::MILLISECOND),
            heartbeat_ns: 15 * Nanos::MILLISECOND,
            leader_timeout_ns: whole.leader_timeout_ns / SHORT_PACE,
            start_wait_ns: [10, 100][index(&mut random, 2)] * Nanos::MILLISECOND,
            clients: whole.clients.min(2),
            think_ns: [5, 20][index(&mut random, 2)] * Nanos::MILLISECOND,
            command_bytes_max: whole.command_bytes_max.min(200),
            segment_bytes: SEGMENT_BYTES_MIN,
            window_bytes: SEGMENT_BYTES_MIN / 2,
            retention_bytes: 0,
            sync_ns: whole.sync_ns / 10,
            detour: (whole.detour.0, whole.detour.1.min(30 * Nanos::MILLISECOND)),
            look_ns: whole.look_ns.min(2 * Nanos::MILLISECOND),
            far: (0, 0),
            session_timeout_ns: SESSION_TIMEOUT_NS_DEFAULT,
            faults: whole.faults & !Fault::Nap.bit(),
            ..whole
        }
    }

    /// Whether this is a short run, of about a second.
    pub(crate) fn is_short(&self) -> bool {
        self.pace > 1
    }

    /// Whether files are corrupted while nodes run. This needs small segments; otherwise the log
    /// rarely grows past its first file.
    pub(crate) fn rots(&self) -> bool {
        self.segment_bytes == SEGMENT_BYTES_MIN && !self.is_short()
    }

    /// Enables member changes in a sixth of the runs without stories. These runs have no faults that
    /// lose state, because the fault budget would depend on the changing member list.
    fn draw_member_changes(&mut self) {
        let mut random = Prng::new(self.seed ^ 0x4D45_4D42);
        if self.nodes >= 3 && random.below(6) == 0 {
            self.allow_member_changes();
        }
    }

    pub(crate) fn allow_member_changes(&mut self) {
        self.members_change = true;
        let forgets = [
            Fault::PowerLoss,
            Fault::Blackout,
            Fault::Wipe,
            Fault::Rot,
            Fault::Diverge,
            Fault::OneDoor,
        ];
        self.faults &= !forgets.iter().fold(0, |bits, kind| bits | kind.bit());
        // Any node may become a voter, and its vote must arrive before the candidate gives up.
        self.far = (0, 0);
        // Many leaders fail to reach a quorum here, so a log can have many uncommitted term starts.
        self.terms_max = TERM_STARTS_MAX;
    }

    /// Draws election priorities from 0 (never leads) to 3, in a third of the runs.
    fn draw_priorities(&mut self, random: &mut Prng) {
        if random.below(3) > 0 {
            return;
        }
        for priority in &mut self.priorities {
            *priority = random.below(4) as u8;
        }
        if self.priorities.iter().all(|priority| *priority == 0) {
            self.priorities[0] = 1;
        }
    }

    /// Enables leadership transfers in a third of the runs. Also decides on single-node client
    /// restrictions and client pauses.
    fn draw_hand_overs(&mut self) {
        let mut random = Prng::new(self.seed ^ 0x4841_4E44);
        self.hand_over_gap_ns = [30, 200, 1_000][index(&mut random, 3)] * Nanos::MILLISECOND;
        let bit = Fault::HandOver.bit();
        self.faults = if random.below(3) == 0 { self.faults | bit } else { self.faults & !bit };
        self.draw_restrictions();
        self.draw_client_pauses();
    }

    /// Whether this kind of fault happens.
    pub(crate) fn has(&self, kind: Fault) -> bool {
        self.faults & kind.bit() != 0
    }

    /// Gives a quarter of the clusters observers, which are remote in a third of those.
    fn draw_observers(&mut self) {
        let mut random = Prng::new(self.seed ^ 0x4F42_5345);
        if self.nodes == 1 || random.below(4) > 0 {
            return;
        }
        for _ in 0..=index(&mut random, 2) {
            let node = index(&mut random, self.nodes as u64);
            self.observers[node] = true;
            if !(0..self.nodes).any(|node| self.is_electable(node)) {
                self.observers[node] = false;
            }
        }
        if random.below(3) == 0 {
            self.far = (80 * Nanos::MILLISECOND, 10_000);
        }
    }

    /// Whether a node may lead.
    #[must_use]
    pub fn is_electable(&self, node: usize) -> bool {
        !self.observers[node] && self.priorities[node] > 0
    }

    /// The indexes of the configured voters.
    pub fn voters(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.nodes).filter(|&node| !self.observers[node])
    }

    /// In a third of the runs, keeps so little log in memory that a returning node needs catch-up.
    fn shrink_memory(&mut self) {
        let mut random = Prng::new(self.seed ^ 0x4c41_4e45);
        if random.below(3) == 0 {
            self.segment_bytes = 64 * 1024;
            self.window_bytes = 32 * 1024;
            self.command_bytes_max = [200, 1_000, 4_000][index(&mut random, 3)];
            // Half of these also enable retention.
            self.retention_bytes = [0, 128 * 1024][index(&mut random, 2)];
            self.terms_max = [TERM_STARTS_MAX, TERM_STARTS_FEW][index(&mut random, 2)];
        }
    }

    /// Draws the plan of a seed with only this story, at the cluster size that the story needs.
    #[must_use]
    pub fn telling(seed: u64, story: Story) -> Self {
        let mut plan = Self::draw(seed, Some(story.size().unwrap_or(3)));
        let mut random = Prng::new(seed);
        plan.select_stories(&mut random, false);
        plan.stories = vec![story];
        story.set_up(&mut plan, &mut random);
        plan
    }

    /// Selects stories, and adapts the run to them: busy clients, and usually few random faults.
    fn select_stories(&mut self, random: &mut Prng, any_size: bool) {
        let mut story = Story::ALL[index(random, Story::ALL.len() as u64)];
        self.stories = vec![story];
        if random.below(4) == 0 {
            self.stories.push(Story::ALL[index(random, Story::ALL.len() as u64)]);
        }
        let mut apart = Prng::new(self.seed ^ 0x4150_4152);
        if apart.below(4) == 0 {
            story = Story::APART[index(&mut apart, Story::APART.len() as u64)];
            self.stories = vec![story];
        }
        self.start_wait_ns = [100 * Nanos::MILLISECOND, Nanos::SECOND][index(random, 2)];
        self.think_ns = [1, 3][index(random, 2)] * Nanos::MILLISECOND;
        self.chaos_ns = (4 + random.below(6)) * Nanos::SECOND;
        self.commands = 2_000 / self.clients as u64;
        if random.below(4) > 0 {
            self.fault_gap_ns = 4 * Nanos::SECOND;
        }
        if let (Some(nodes), true) = (story.size(), any_size) {
            self.nodes = nodes;
            self.priorities.resize(nodes, 1);
            self.observers.resize(nodes, false);
            self.priorities[0] = self.priorities[0].max(1);
        }
        story.set_up(self, random);
    }

    /// Enables only these kinds of fault.
    pub fn only(&mut self, faults: &[Fault]) {
        self.faults = faults.iter().fold(0, |bits, kind| bits | kind.bit());
    }

    pub(crate) fn mutants(&self) -> Mutants {
        self.mutant.map_or(Mutants::NONE, |mutant| Mutants::NONE.with(mutant))
    }

    /// The number of votes or acknowledgements that form a quorum.
    #[must_use]
    pub fn majority(&self) -> usize {
        self.voters().count() / 2 + 1
    }
}

const MICROSECOND: u64 = 1_000;
/// The [`Plan::pace`] of short runs.
const SHORT_PACE: u64 = 3;

fn index(random: &mut Prng, bound: u64) -> usize {
    random.below(bound) as usize
}
