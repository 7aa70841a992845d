//! The events of the election, catch-up and disk state machines.

pub mod code;
mod describe;
#[cfg(feature = "json")]
pub mod fields;

use core::fmt;

use crate::admission::Difference;
use quorate_base::frame::controls::{GroupControl, InForce};
use quorate_base::frame::loss::Loss;
use quorate_base::link::CoreEvent;
use quorate_base::types::{Generation, Leadership, NodeId, Position, Sequence, Tail};

/// A consensus, catch-up or disk event with typed fields.
///
/// These are only some of a node's events. `Engine::node_events` delivers all of them.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum Event {
    /// Q-1005: a member is reachable.
    Joined {
        /// The member that responds.
        node: NodeId,
    },
    /// Q-1006: a member stopped responding.
    Left {
        /// The silent member.
        node: NodeId,
    },
    /// Q-1007: a leadership transfer started.
    TransferRequested {
        /// The intended leader.
        to: NodeId,
    },
    /// Q-1008: a peer is not a member, or is configured differently.
    Intruder {
        /// The node id that the peer claims.
        node: NodeId,
        /// Why it is rejected.
        why: IntruderReason,
    },
    /// Q-1009: the leader lost its quorum. Commands are refused.
    InsufficientNodes,
    /// Q-1010: this node became leader or follower.
    RoleChange {
        /// The generation and term of the new role.
        leadership: Leadership,
        /// True for leader, false for follower.
        leads: bool,
        /// The end of this node's log at that moment.
        tail: Tail,
    },
    /// Q-1014: entries that conflict with the leader's log were truncated.
    Discarded {
        /// The first truncated byte.
        from: Position,
        /// The end of the log before the truncation.
        to: Position,
        /// The number of truncated entries.
        entries: u64,
    },
    /// Q-1015: a cluster setting changed.
    Updated {
        /// The setting.
        control: GroupControl,
        /// The previous value.
        before: u64,
        /// The new value, with the entry and user that set it.
        now: InForce,
    },
    /// Q-1101: the leader has a quorum.
    QuorumRegained,
    /// Q-1102: this node needs entries that the leader no longer holds in memory.
    CatchUpNeeded {
        /// The first byte that this node lacks.
        needed: Position,
        /// The first byte that the leader holds in memory.
        lowest: Position,
    },
    /// Q-1103: this node's log contradicts the leader's at a committed position. The node does not follow.
    Diverged {
        /// The position at which the logs differ.
        position: Position,
    },
    /// Q-1104: truncated entries had been acknowledged and may have been committed.
    PossiblyCommitted {
        /// The number of acknowledged bytes among them.
        bytes: u64,
    },
    /// Q-1105: this node's state hash differs from the majority's. The node halts.
    StateHashMismatch {
        /// The entry after which the hashes were compared.
        sequence: Sequence,
        /// This node's hash.
        own: u64,
        /// The majority's hash.
        majority: u64,
    },
    /// Q-1106: no majority agrees on the state hash. Every node halts.
    NoMajorityState {
        /// The entry after which the hashes were compared.
        sequence: Sequence,
    },
    /// Q-1107: a write or sync failed. The node stops acknowledging.
    DiskFailed,
    /// Q-1108: the next log segment is not allocated. Commands are rejected until it is.
    SpaceLow {
        /// The end of the log.
        position: Position,
    },
    /// Q-1109: log segments can be allocated again.
    SpaceBack,
    /// Q-1110: datagrams of another group or protocol version arrive.
    Foreign {
        /// The received version and this node's version, if they differ.
        version: Option<(u8, u8)>,
        /// The received group id, if it differs.
        group: Option<u64>,
    },
    /// Q-1111: a received frame failed its checksum.
    BadFrame {
        /// The start of the frame.
        position: Position,
    },
    /// Q-1112: this node may have lost acknowledged entries, and waits to be readmitted.
    MayNotLead {
        /// True if it has no stored state at all.
        stateless: bool,
    },
    /// No voter has data, and nobody has asked for a new cluster.
    AwaitsBootstrap,
    /// Q-1112: no leader can be elected, because this node has no stored state and too few voters have.
    VoterKeptData {
        /// A voter or observer that has stored state.
        node: NodeId,
    },
    /// Q-1113: the group was bootstrapped.
    Founded {
        /// The group's first generation.
        generation: Generation,
    },
    /// Q-1115: a leadership transfer completed.
    Transferred {
        /// The new leader.
        to: NodeId,
    },
    /// Q-1116: a leadership transfer failed.
    TransferFailed {
        /// The intended leader.
        to: NodeId,
        /// The cause.
        why: TransferFailure,
    },
    /// Q-1117: this node was readmitted as a voter.
    Readmitted,
    /// Q-1118: a node that cannot become leader has the newest log. This node copies it before the election.
    LeaderSync {
        /// The node with the newest log.
        from: NodeId,
        /// The end of that log.
        tail: Tail,
    },
    /// Q-1119: this node started to copy the log from another node.
    CatchUpStarted {
        /// The source node.
        from: NodeId,
        /// The end of this node's log.
        position: Position,
        /// The end of the log that the source can serve.
        goal: Position,
    },
    /// Q-1120: this node caught up and follows the leader's stream again.
    CaughtUp {
        /// The source node.
        from: NodeId,
        /// The end of this node's log.
        position: Position,
        /// The number of bytes copied.
        bytes: u64,
        /// The duration of the catch-up.
        passed_ms: u64,
    },
    /// Q-1121: catch-up from one node failed and is retried.
    CatchUpFailed {
        /// The source node.
        from: NodeId,
        /// The cause.
        why: CatchUpFailure,
    },
    /// Q-1122: truncated entries were counted.
    Lost {
        /// The counts.
        loss: Loss,
        /// The quarantine file that holds the entries, relative to the data directory.
        file: String,
    },
    /// Q-1122: a snapshot replaced entries that this node did not know to be committed.
    Replaced {
        /// The counts of those entries.
        loss: Loss,
    },
    /// Q-1153: the entries that this node needs were purged on the other nodes, so it fetches a snapshot.
    SnapshotFetched {
        /// The source node.
        from: NodeId,
        /// The log position of the snapshot.
        position: Position,
    },
    /// Q-1181: this node joins a generation that was forced on another node.
    GenerationLeft {
        /// This node's previous generation.
        from: Generation,
        /// The generation that it joins.
        to: Generation,
    },
    /// Q-1182: the new generation lacks entries that this node may have reported as committed. The node does not follow.
    KeepsLog {
        /// The divergence point.
        position: Position,
        /// The last entry that both logs share.
        sequence: Sequence,
        /// The end of the entries that may have been reported as committed.
        bound: Position,
    },
    /// Q-1160: free disk space is below `disk.low_bytes`.
    DiskLow {
        /// Free bytes, if the storage reports them.
        free_bytes: Option<u64>,
    },
    /// Q-1161: the disk has no space for another segment.
    DiskFull {
        /// Free bytes, if the storage reports them.
        free_bytes: Option<u64>,
    },
    /// Q-1162: the disk has enough free space again.
    DiskRoom {
        /// Free bytes, if the storage reports them.
        free_bytes: Option<u64>,
    },
    /// Q-1163: pending writes do not become durable.
    DiskStalled {
        /// The duration of the stall so far.
        passed_ms: u64,
    },
    /// Q-1164: the stalled disk completes writes again.
    DiskMoves {
        /// The duration of the stall.
        passed_ms: u64,
    },
    /// Q-1165: the leader stepped down because its disk is stalled.
    GaveUpLead {
        /// The node that was asked to lead.
        to: NodeId,
    },
}

/// Why catch-up from a node failed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum CatchUpFailure {
    /// The source did not respond, or sent no data for too long.
    Silent,
    /// This node could not append the received data for too long.
    NoRoom,
    /// The source is too slow, and another may be quicker.
    Slow,
    /// The source has nothing newer than this node.
    NothingMore,
    /// The source has purged the needed entries.
    Gone,
    /// The source's snapshot is corrupt.
    Damaged,
    /// This node's log is from another generation, and retention has deleted the divergence point.
    OtherGeneration,
    /// The source's log could not be used: it is empty, lags or conflicts, or a frame was corrupt.
    /// A transfer that a change of role or leader has overtaken also ends with this reason.
    Refused,
}

/// Why a leadership transfer failed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum TransferFailure {
    /// The target lags too far behind.
    Behind {
        /// The target's lag.
        bytes: u64,
    },
    /// The target did not take over in time. This node remains leader.
    TooSlow,
    /// This node lost its quorum during the transfer.
    LostQuorum,
    /// A third node became leader.
    AnotherLeads {
        /// The new leader.
        node: NodeId,
    },
}

/// Why a peer is rejected.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum IntruderReason {
    /// The peer is not on the member list, or not at this address.
    Unknown,
    /// The peer has a different value for a setting that all members must share.
    Constant(Difference),
    /// The peer is in another generation.
    Generation {
        /// The peer's generation.
        theirs: Generation,
        /// This node's generation.
        ours: Generation,
    },
}

impl Event {
    /// The number of the event's stable code.
    #[must_use]
    pub const fn code(&self) -> u16 {
        self.event_code().number()
    }

    /// The event's description, without its code.
    #[must_use]
    pub fn text(&self) -> impl fmt::Display + '_ {
        Text(self)
    }

    /// Converts a report of the core thread. A truncation of acknowledged entries yields two events.
    #[must_use]
    pub fn of_core(event: CoreEvent) -> [Option<Self>; 2] {
        match event {
            CoreEvent::Cut { from, to, entries, promised_bytes } => [
                Some(Self::Discarded { from, to, entries }),
                (promised_bytes > 0).then_some(Self::PossiblyCommitted { bytes: promised_bytes }),
            ],
            CoreEvent::RangeGone { needed, lowest } => {
                [Some(Self::CatchUpNeeded { needed, lowest }), None]
            }
            CoreEvent::Diverged { position, .. } => [Some(Self::Diverged { position }), None],
            CoreEvent::KeepsLog { position, sequence, bound } => {
                [Some(Self::KeepsLog { position, sequence, bound }), None]
            }
            CoreEvent::OutOfSegments { position } => [Some(Self::SpaceLow { position }), None],
            CoreEvent::SegmentsBack => [Some(Self::SpaceBack), None],
            CoreEvent::Quorum { present: true } => [Some(Self::QuorumRegained), None],
            CoreEvent::Quorum { present: false } => [Some(Self::InsufficientNodes), None],
            CoreEvent::ForeignVersion { version, spoken } => {
                [Some(Self::Foreign { version: Some((version, spoken)), group: None }), None]
            }
            CoreEvent::ForeignGroup { group } => {
                [Some(Self::Foreign { version: None, group: Some(group) }), None]
            }
            CoreEvent::BadFrame { position } => [Some(Self::BadFrame { position }), None],
            CoreEvent::DiskFailed => [Some(Self::DiskFailed), None],
        }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.event_code(), self.text())
    }
}

struct Text<'a>(&'a Event);

impl fmt::Display for Text<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.write_text(f)
    }
}

impl fmt::Display for IntruderReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown => write!(f, "is not on the member list, or not at this address"),
            Self::Constant(difference) => write!(f, "has {difference}"),
            Self::Generation { theirs, ours } => {
                write!(f, "is in generation {theirs}, but this node is in {ours}")
            }
        }
    }
}

impl fmt::Display for CatchUpFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Slow => "it is too slow, so another node is tried",
            Self::Silent => "no response. Check its catch_up address and the firewall",
            Self::NoRoom => "this node cannot write the data, because its disk is full or slow",
            Self::NothingMore => "that node has nothing newer than this node",
            Self::Gone => "that node has purged the needed entries",
            Self::Damaged => "that node's snapshot is corrupt",
            Self::OtherGeneration => {
                "this node's log is from another generation, and retention has deleted the point \
                 where the logs diverge. If the leader's history is the real one, run `quorate \
                 rejoin`"
            }
            Self::Refused => {
                "that node's log could not be used, for example because it is empty or from \
                 another generation"
            }
        })
    }
}

impl fmt::Display for TransferFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Behind { bytes } => write!(f, "the target is {bytes} bytes behind"),
            Self::TooSlow => {
                write!(f, "the target did not take over in time; this node remains leader")
            }
            Self::LostQuorum => write!(f, "this node lost its quorum during the transfer"),
            Self::AnotherLeads { node } => write!(f, "node {node} became leader"),
        }
    }
}
