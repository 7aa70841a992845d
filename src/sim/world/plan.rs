//! The parameters that a seed selects: the cluster, its clients, the network and the faults. A run is
//! a function of its plan.
//!
//! Each parameter is drawn from a hash of the seed and its name, so a new one leaves the others
//! unchanged. The features in `crate::features` then adapt the plan.

use super::odd_network::OddNetwork;
use crate::faults::Fault;
use crate::faults::stories::Story;
use crate::features::{Feature, Features, Overrides};
use crate::workload::guest::Guest;
use crate::workload::load::Load;
use quorate_base::limits::{
    CATCH_UP_BYTES_PER_SECOND_DEFAULT, NODES_MAX, SEGMENT_BYTES_MIN, TERM_STARTS_MAX,
};
use quorate_base::link::{Durability, DurabilityLevel};
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::prng::Prng;
use quorate_base::types::{Nanos, NodeId};
use quorate_client::SESSION_TIMEOUT_NS_DEFAULT;
use quorate_machine::service::hash::Fingerprint;

/// The parameters of one run.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::struct_excessive_bools)] // the flags are independent
pub struct Plan {
    /// Seeds every random generator of the run.
    pub seed: u64,
    pub(crate) features: Features,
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
    pub(crate) load: Load,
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
    /// The rate limit of a node that serves a catch-up. No seed sets it.
    pub(crate) catch_up_bytes_per_second: u64,
    /// Whether members are added, removed, promoted and demoted.
    pub members_change: bool,
    /// Whether the nodes form sites, between which the operator switches.
    pub sites: bool,
    /// The time between two site switches in a full-length run, ns.
    pub(crate) site_period_ns: u64,
    /// The delay in each direction between the sites in a full-length run, ns.
    pub(crate) site_link_ns: u64,
    /// Whether there is a designated primary.
    pub solo: bool,
    /// Which of the two nodes that is.
    pub(crate) designated_primary: NodeId,
    /// Whether the run ends with a group stop and a restart.
    pub stops: bool,
    /// Whether the run ends with a permanent quorum loss and a forced recovery.
    pub loses_quorum: bool,
    /// Set if some links lack multicast or have a small MTU.
    pub odd_network: Option<OddNetwork>,
    /// Whether segment files are lost or damaged, and a wall clock steps by a year.
    pub host_faults: bool,
    /// Whether voters get true and false crash hints.
    pub crash_hints: bool,
    /// Whether the nodes get a new version of the service.
    pub upgrade: bool,
    /// Whether the run follows the script for output streams.
    pub streams: bool,
    /// Whether the operator raises limits.
    pub raises_limits: bool,
    /// A slow bank takes the calls, and the operator restores backups. Some history runs set it.
    pub(crate) pays: bool,
    /// By node: how often the operator has given it another control address.
    pub(crate) moves: [u8; NODES_MAX],
}

/// The denominator of probabilities.
pub(crate) const MILLION: u64 = 1_000_000;

/// The reduced `terms_max` of some runs. A node cannot truncate below the term starts that it keeps.
/// Production nodes keep thousands, far more than can be uncommitted. A simulated node can have more
/// than three uncommitted ones, and with so low a limit it could never rejoin.
const TERM_STARTS_FEW: usize = 8;

const MICROSECOND: u64 = 1_000;
/// The [`Plan::pace`] of short runs.
const SHORT_PACE: u64 = 3;

impl Plan {
    /// Draws the plan of a seed. `nodes` fixes the cluster size.
    #[must_use]
    pub fn draw(seed: u64, nodes: Option<usize>) -> Self {
        Overrides { nodes, ..Overrides::default() }.plan(seed)
    }

    /// Draws a run of about a second with a shorter leader timeout, so that elections are frequent.
    /// It omits what needs more time: long logs, remote observers and client pauses.
    #[must_use]
    pub fn draw_short(seed: u64, nodes: Option<usize>) -> Self {
        Overrides { nodes, ..Overrides::with(&[Feature::Short]) }.plan(seed)
    }

    /// Draws the plan of a seed with only this story, at the cluster size that the story needs.
    #[must_use]
    pub fn telling(seed: u64, story: Story) -> Self {
        Overrides { story: Some(story), ..Overrides::default() }.plan(seed)
    }

    /// A plan in which nothing is drawn: a good network, three steady clients, and no random faults.
    pub(crate) fn fixed(seed: u64, nodes: usize) -> Self {
        Self {
            seed,
            features: Features::default(),
            guest: None,
            nodes,
            clients: 3,
            segment_bytes: 256 * 1024,
            window_bytes: 256 * 1024,
            commands: 400,
            think_ns: 10 * Nanos::MILLISECOND,
            in_flight: 4,
            command_bytes_max: 64,
            load: Load::default(),
            durability: Durability {
                leader: DurabilityLevel::Disk,
                follower: DurabilityLevel::Memory,
            },
            priorities: vec![1; nodes],
            observers: vec![false; nodes],
            far: (0, 0),
            multicast: true,
            heartbeat_ns: 10 * Nanos::MILLISECOND,
            leader_timeout_ns: 150 * Nanos::MILLISECOND,
            loss: 0,
            duplicate: 0,
            corrupt: 0,
            delay_ns: (20 * MICROSECOND, 50 * MICROSECOND),
            detour: (0, 1),
            sync_ns: Nanos::MILLISECOND,
            slow_state_ns: 0,
            drift_ppm: 178,
            session_timeout_ns: SESSION_TIMEOUT_NS_DEFAULT,
            chaos_ns: 4 * Nanos::SECOND,
            pace: 1,
            fault_gap_ns: u64::MAX / 4,
            hand_over_gap_ns: Nanos::SECOND,
            mutant: None,
            faults: 0,
            look_ns: 0,
            terms_max: TERM_STARTS_MAX,
            start_wait_ns: Nanos::SECOND,
            forward: true,
            readers: 0,
            askers: 0,
            stories: Vec::new(),
            retention_bytes: 0,
            catch_up_bytes_per_second: CATCH_UP_BYTES_PER_SECOND_DEFAULT,
            members_change: false,
            sites: false,
            site_period_ns: Nanos::SECOND,
            site_link_ns: 0,
            solo: false,
            designated_primary: NodeId(0),
            stops: false,
            loses_quorum: false,
            odd_network: None,
            host_faults: false,
            crash_hints: false,
            upgrade: false,
            streams: false,
            raises_limits: false,
            pays: false,
            moves: [0; NODES_MAX],
        }
    }

    /// Draws the parameters that every run has.
    pub(crate) fn without_features(seed: u64) -> Self {
        use DurabilityLevel::{Disk, Memory};
        let mut plan = Self::fixed(seed, 1);
        plan.clients = plan.pick("clients", &[1, 2, 3, 4]);
        plan.commands = 1200 / plan.clients as u64;
        plan.think_ns = plan.pick("think", &[1, 3, 10, 30]) * Nanos::MILLISECOND;
        plan.in_flight = plan.pick("in-flight", &[1, 4, 16]);
        plan.command_bytes_max = plan.pick("command-bytes", &[16, 64, 200]);
        plan.durability.leader = plan.pick("leader-durability", &[Memory, Disk, Disk]);
        plan.durability.follower = plan.pick("follower-durability", &[Memory, Memory, Disk]);
        plan.multicast = plan.chance("multicast", 50);
        plan.delay_ns.0 = plan.pick("delay", &[5, 20, 200]) * MICROSECOND;
        plan.delay_ns.1 = plan.pick("jitter", &[5, 50, 1_000]) * MICROSECOND;
        if plan.chance("rough-network", 67) {
            plan.loss = plan.pick("loss", &[0, 1_000, 20_000, 100_000]);
            plan.duplicate = plan.pick("duplicate", &[0, 5_000, 50_000]);
            plan.corrupt = plan.pick("corrupt", &[0, 0, 2_000]);
            plan.detour = (10_000, plan.pick("detour", &[1, 20, 300]) * Nanos::MILLISECOND);
        }
        plan.sync_ns = plan.pick("sync", &[100, 1_000, 10_000]) * MICROSECOND;
        plan.drift_ppm = plan.below("drift", 200);
        plan.look_ns = plan.pick("look", &[0, 0, 20, 10_000]) * MICROSECOND;
        plan.chaos_ns = (2 + plan.below("duration", 8)) * Nanos::SECOND;
        plan.fault_gap_ns = plan.pick("fault-gap", &[100, 400, 1_500]) * Nanos::MILLISECOND;
        plan.hand_over_gap_ns = plan.pick("hand-over-gap", &[30, 200, 1_000]) * Nanos::MILLISECOND;
        plan
    }

    /// A generator whose numbers depend only on the seed and on `name`.
    pub(crate) fn random(&self, name: &str) -> Prng {
        Prng::new(Fingerprint::new(self.seed).bytes(name.as_bytes()).finish())
    }

    pub(crate) fn below(&self, name: &str, bound: u64) -> u64 {
        self.random(name).below(bound)
    }

    pub(crate) fn chance(&self, name: &str, percent: u64) -> bool {
        self.below(name, 100) < percent
    }

    pub(crate) fn pick<T: Copy>(&self, name: &str, choices: &[T]) -> T {
        choices[self.below(name, choices.len() as u64) as usize]
    }

    /// Makes the cluster one of `nodes` equal voters.
    pub(crate) fn resize(&mut self, nodes: usize) {
        self.nodes = nodes;
        self.priorities = vec![1; nodes];
        self.observers = vec![false; nodes];
    }

    pub(crate) fn set_up_quiet(&mut self) {
        self.think_ns *= 20;
        self.chaos_ns *= 6;
        self.fault_gap_ns *= 4;
    }

    pub(crate) fn set_up_short(&mut self) {
        self.pace = SHORT_PACE;
        self.load.shrink_for_short_run();
        self.chaos_ns = (300 + self.below("duration", 900)) * Nanos::MILLISECOND;
        self.fault_gap_ns = self.pick("fault-gap", &[20, 50, 150]) * Nanos::MILLISECOND;
        self.hand_over_gap_ns = self.hand_over_gap_ns.min(100 * Nanos::MILLISECOND);
        self.heartbeat_ns = 15 * Nanos::MILLISECOND;
        self.leader_timeout_ns /= SHORT_PACE;
        self.start_wait_ns = self.pick("start-wait", &[10, 100]) * Nanos::MILLISECOND;
        self.clients = self.clients.min(2);
        self.think_ns = self.pick("think", &[5, 20]) * Nanos::MILLISECOND;
        self.command_bytes_max = self.command_bytes_max.min(200);
        self.segment_bytes = SEGMENT_BYTES_MIN;
        self.window_bytes = SEGMENT_BYTES_MIN / 2;
        self.sync_ns /= 10;
        self.detour.1 = self.detour.1.min(30 * Nanos::MILLISECOND);
        self.look_ns = self.look_ns.min(2 * Nanos::MILLISECOND);
    }

    pub(crate) fn set_up_priorities(&mut self) {
        let mut random = self.random("priority-values");
        self.priorities.fill_with(|| random.below(4) as u8);
        if self.priorities.iter().all(|priority| *priority == 0) {
            self.priorities[0] = 1;
        }
    }

    pub(crate) fn set_up_observers(&mut self) {
        let mut random = self.random("observer-nodes");
        let mut wanted = 1 + random.below(2);
        let first = random.below(self.nodes as u64) as usize;
        for node in (first..self.nodes).chain(0..first) {
            if wanted > 0 && (0..self.nodes).any(|other| other != node && self.is_electable(other))
            {
                self.observers[node] = true;
                wanted -= 1;
            }
        }
    }

    pub(crate) fn set_up_far_observers(&mut self) {
        self.far = (80 * Nanos::MILLISECOND, 10_000);
    }

    pub(crate) fn set_up_small_memory(&mut self) {
        self.segment_bytes = 64 * 1024;
        self.window_bytes = 32 * 1024;
        self.command_bytes_max = self.pick("command-bytes", &[200, 1_000, 4_000]);
        // While two voters exchange no data, one of them wins election after election and commits nothing.
        let few = if self.voters().count() == 2 { 4 * TERM_STARTS_FEW } else { TERM_STARTS_FEW };
        self.terms_max = self.pick("term-starts", &[TERM_STARTS_MAX, few]);
    }

    pub(crate) fn set_up_retention(&mut self) {
        self.retention_bytes = 128 * 1024;
    }

    pub(crate) fn set_up_designated_primary(&mut self) {
        self.solo = true;
        self.designated_primary = NodeId(self.pick("primary", &[0, 1]));
    }

    pub(crate) fn set_up_local_reads(&mut self) {
        self.askers = self.pick("local-readers", &[1, 2]);
    }

    pub(crate) fn allow_member_changes(&mut self) {
        self.members_change = true;
        // Many leaders fail to reach a quorum here, so a log can have many uncommitted term starts.
        self.terms_max = TERM_STARTS_MAX;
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

    /// Whether this kind of fault happens.
    pub(crate) fn has(&self, kind: Fault) -> bool {
        self.faults & kind.bit() != 0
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
