//! The kinds of fault, their state, and how random faults are drawn.

pub(super) mod acts;
pub(super) mod client_pauses;
mod departures;
pub(super) mod foreign_disks;
pub(super) mod hints;
pub(super) mod host_faults;
pub(super) mod identities;
pub(super) mod interruptions;
pub(super) mod locations;
pub(super) mod members;
mod names;
pub(super) mod nemesis;
pub(super) mod releases;
pub(super) mod repair;
pub(super) mod replay;
pub(super) mod restricted_clients;
pub(super) mod slow_commands;
mod snapshot_rot;
pub(super) mod stories;
pub(super) mod takeovers;

use self::interruptions::Interruptions;
use crate::world::actor::Actor;
use crate::world::plan::Plan;
use quorate_base::prng::Prng;
use quorate_base::types::Nanos;

/// The state of each kind of fault that has any. Most have their own random numbers, so that one
/// kind does not change which others a seed draws.
pub(crate) struct Faults {
    pub(crate) corruption: repair::Corruption,
    pub(crate) hints: Actor<hints::Hints>,
    pub(crate) names: Actor<names::NameOperator>,
    pub(crate) credentials: Actor<identities::Credentials>,
    pub(crate) interruptions: Actor<Interruptions>,
    pub(crate) slow_commands: Option<slow_commands::SlowCommands>,
    /// By node: the datagrams that it received, to replay them.
    pub(crate) captured: Vec<replay::Captured>,
    pub(crate) host: Actor<host_faults::HostFaults>,
    pub(crate) restrictions: Actor<restricted_clients::Restrictions>,
    pub(crate) client_pauses: Actor<client_pauses::ClientPauses>,
    pub(crate) departures: Actor<departures::Departures>,
    pub(crate) takeovers: Actor<takeovers::Takeovers>,
    pub(crate) locations: Actor<locations::LocationChanges>,
    /// Bit mask of the nodes whose disk is from another bootstrap.
    foreign_disks: u32,
}

impl Faults {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self {
            corruption: repair::Corruption::new(plan.seed, plan.nodes),
            hints: Actor::new(hints::Hints::new(plan.seed, plan.nodes)),
            names: Actor::new(names::NameOperator::new(plan.seed)),
            credentials: Actor::new(identities::Credentials::new(plan)),
            interruptions: Actor::new(Interruptions::new(plan.seed)),
            slow_commands: slow_commands::SlowCommands::of(plan),
            captured: (0..plan.nodes).map(|_| replay::Captured::new(plan)).collect(),
            host: Actor::new(host_faults::HostFaults::new(plan.seed)),
            restrictions: Actor::new(restricted_clients::Restrictions::new(plan.seed)),
            client_pauses: Actor::new(client_pauses::ClientPauses::new(plan.seed)),
            departures: Actor::new(departures::Departures::new(plan)),
            takeovers: Actor::new(takeovers::Takeovers::new(plan.seed)),
            locations: Actor::new(locations::LocationChanges::default()),
            foreign_disks: 0,
        }
    }
}

macro_rules! faults {
    ($($(#[$doc:meta])* $name:ident = $text:literal),* $(,)?) => {
        /// A kind of fault.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub enum Fault { $($(#[$doc])* $name),* }

        impl Fault {
            /// All kinds.
            pub const KINDS: &'static [Self] = &[$(Self::$name),*];
            /// The kind with this name.
            #[must_use]
            pub fn named(name: &str) -> Option<Self> {
                Self::KINDS.iter().copied().find(|kind| kind.name() == name)
            }
            /// The fault's bit in `Plan::faults`.
            #[must_use]
            pub(crate) const fn bit(self) -> u32 {
                1 << self as u32
            }
            /// The fault's name in reports.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$name => $text),* }
            }
        }
    };
}

faults! {
    /// A process crashes; its writes survive.
    Crash = "crash",
    /// A machine loses power, perhaps in the middle of a write.
    PowerLoss = "power-loss",
    /// All machines lose power at once.
    Blackout = "blackout",
    /// A process stops cleanly and restarts.
    Restart = "orderly-restart",
    /// All threads of a process pause.
    Pause = "pause",
    /// One thread of a process pauses.
    Stall = "thread-stall",
    /// The network splits in two, with clients on either side.
    Partition = "partition",
    /// Messages from one node to another are lost; the reverse direction works.
    OneWay = "one-way-loss",
    /// A node's control traffic is cut in both directions; its data traffic works.
    ControlCut = "control-cut",
    /// A node's data traffic to and from its peers is cut; its control traffic works.
    DataCut = "data-cut",
    /// A node is cut off from all nodes and clients.
    Isolate = "isolation",
    /// A wall clock steps by up to two seconds.
    ClockStep = "clock-step",
    /// A segment sync fails, and the disk reports the error only once.
    SyncFails = "sync-failure",
    /// A disk is full for a while.
    DiskFull = "disk-full",
    /// A client crashes.
    ClientDies = "client-death",
    /// Data traffic from one node to another is lost; control traffic works.
    Lag = "one-way-data-loss",
    /// The cluster splits in two, but one node still reaches both sides.
    Bridge = "bridge",
    /// Old datagrams are delivered to a node again.
    Replay = "replay",
    /// A process crashes while it persists a vote, or just after.
    VoteCrash = "crash-at-a-vote",
    /// A machine comes back with an empty disk.
    Wipe = "wiped-disk",
    /// A segment or the node state file is corrupted while the node is down.
    Rot = "rot",
    /// A disk stalls: no write or sync returns for a while.
    DiskStall = "disk-stall",
    /// One node's service state diverges from the others.
    Diverge = "divergence",
    /// The leader is asked to transfer leadership. Drawn separately.
    HandOver = "hand-over",
    /// The leader is asked to change the durability policy. Drawn separately.
    Ladder = "durability-change",
    /// A client can reach only one node. Drawn separately.
    OneDoor = "one-door",
    /// A client pauses for longer than its session timeout. Drawn separately.
    Nap = "client-nap",
    /// A machine comes back with a disk from another bootstrap. Only in stories.
    OtherFounding = "other-founding",
    /// Messages that a node received as leader of older terms are delivered again. Only in stories.
    OldWords = "old-words",
    /// The next core to start a log sync stalls when the first bytes arrive. Only in stories.
    PullStall = "take-over-stall",
    /// The leader is asked to change the member list. Drawn separately.
    Members = "member-change",
}

/// The kinds that `draw` never picks: they are drawn separately, or used only by stories.
const APART: [Fault; 8] = [
    Fault::HandOver,
    Fault::OneDoor,
    Fault::Ladder,
    Fault::Nap,
    Fault::OtherFounding,
    Fault::OldWords,
    Fault::PullStall,
    Fault::Members,
];

/// One injected fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Strike {
    pub(crate) fault: Fault,
    /// Node numbers are relative to the current leader, which is 0.
    pub(crate) aimed: bool,
    pub(crate) node: usize,
    pub(crate) other: usize,
    /// Random bits: the side of each node in a partition, or other details of the fault.
    pub(crate) sides: u64,
    /// How long it lasts, ns.
    pub(crate) lasts_ns: u64,
}

/// Draws the time until the next leadership transfer, and that transfer.
pub(crate) fn draw_hand_over(random: &mut Prng, plan: &Plan) -> (u64, Strike) {
    let wait = random.below(2 * plan.hand_over_gap_ns) + 1;
    let other = random.below(plan.nodes as u64) as usize;
    (wait, Strike { fault: Fault::HandOver, aimed: false, node: 0, other, sides: 0, lasts_ns: 0 })
}

/// Draws the durability changes of a run and their times.
pub(crate) fn draw_durability_policy(plan: &Plan) -> Vec<(u64, Strike)> {
    let mut random = Prng::new(plan.seed ^ 0x4C41_4444);
    let count = if plan.has(Fault::Ladder) { 1 + random.below(8) } else { 0 };
    let mut draw = |_| {
        let (at, sides) = (random.below(plan.chaos_ns), random.next_u64());
        let fault = Fault::Ladder;
        (at, Strike { fault, aimed: false, node: 0, other: 0, sides, lasts_ns: 0 })
    };
    (0..count).map(&mut draw).collect()
}

/// Draws the member changes of a run and their times.
pub(crate) fn draw_members(plan: &Plan) -> Vec<(u64, Strike)> {
    let mut random = Prng::new(plan.seed ^ 0x4C49_5354);
    let count = if plan.members_change && !plan.sites { 5 + random.below(20) } else { 0 };
    let mut draw = |_| {
        let (at, sides) = (random.below(plan.chaos_ns), random.next_u64());
        let node = random.below(plan.nodes as u64) as usize;
        let fault = Fault::Members;
        (at, Strike { fault, aimed: false, node, other: 0, sides, lasts_ns: 0 })
    };
    (0..count).map(&mut draw).collect()
}

/// Draws the time until the next random fault, and that fault.
pub(crate) fn draw(random: &mut Prng, plan: &Plan) -> (u64, Strike) {
    let wait = random.below(2 * plan.fault_gap_ns) + 1;
    let kinds = Fault::KINDS.iter().filter(|kind| !APART.contains(kind) && plan.has(**kind));
    let some: Vec<_> = kinds.copied().collect();
    let fault =
        if some.is_empty() { Fault::Crash } else { some[random.below(some.len() as u64) as usize] };
    let node = random.below(plan.nodes as u64) as usize;
    let other = random.below(plan.nodes as u64) as usize;
    let longest = [5, 60, 300, 2_000][random.below(4) as usize] * Nanos::MILLISECOND / plan.pace;
    let strike = Strike {
        fault,
        // Half of the faults choose their targets relative to the leader.
        aimed: random.below(2) == 0,
        node,
        other,
        sides: random.next_u64(),
        lasts_ns: random.below(longest) + 1,
    };
    (wait, strike)
}
