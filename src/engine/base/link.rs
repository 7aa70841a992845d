//! Communication between the threads of a node: messages over bounded channels, and shared counters.
//!
//! | Thread | Work |
//! |---|---|
//! | control | Runs elections, membership and catch-up, and gives the core its role |
//! | core | Replicates and applies the log (`replica`), and notifies control |
//! | sync | Writes the hot log to the segment files, syncs them, and truncates them |
//! | keeper | The segment allocator: prepares new segments and releases old ones |
//!
//! The simulator connects the same state machines with the same channels. Raft treats a node as one
//! sequential process; `ControlToCore::Fence` restores that across threads before a vote.
//!
//! # Invariants
//!
//! * Every channel is bounded, and the core never blocks on one.
//! * After a `ControlToCore::Fence`, the core accepts and acknowledges nothing of an older leadership.
//! * The core does not change its log between `CoreToSync::Cut` and `SyncToCore::CutDone`.
//! * The core sends a new member list before it handles another `ControlToCore` request.

pub mod calls;
mod counters;
mod durability;
mod members;
pub mod outlet;
mod query;
mod repair;
mod role;
mod stages;
mod usage;
mod wake;

use std::sync::Arc;

use crossbeam_channel::{Receiver, Sender, bounded};

pub use self::durability::{Durability, DurabilityLevel, InitialDurability};
pub use self::members::{ListInForce, ListRequest, MemberProgress};
pub use self::outlet::{EventKey, EventReceiver, EventSender, ServiceEvent, outlet};
pub use counters::{
    Cell, Column, EventWords, FollowerWords, Layout, Shared, SharedPage, SharedWords, StageWords,
    Table, ThreadOf, ThreadWords,
};
pub use query::QueryId;
pub use repair::{RepairCommand, RepairReport};
pub use role::CoreRole;
pub use stages::{EntryStages, STAGES_TABLE, Stage};
pub use usage::Usage;
pub use wake::{CoreWakers, NoWake, Wake};

use crate::frame::Predecessor;
use crate::frame::capacity::LimitId;
use crate::frame::controls::{GroupControl, InForce, Who};
use crate::frame::entry_id::EntryId;
use crate::frame::locations::{Kept, Record};
use crate::frame::panic_text::PanicText;
use crate::frame::skip::Resolution;
use crate::frame::versions::ApplyStop;
use crate::limits::{LANE_MAILBOX_DEPTH, MAILBOX_DEPTH};
use crate::types::{
    Chain, Commit, CutEpoch, Durable, Generation, Incarnation, Leadership, NodeId, Position,
    Sequence, Tail, Term,
};

/// How up to date a log is (Raft §5.4.1): ordered by the leadership of its last entry, then by length.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Recency {
    /// Leadership of the last frame.
    pub last: Leadership,
    /// End of the log.
    pub tail: Tail,
}

/// Requests from the control thread to the core.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ControlToCore {
    /// Accept and acknowledge nothing of an older leadership. Answered by [`CoreToControl::Fenced`].
    Fence(Leadership),
    /// Become leader: append a term start, then accept commands.
    Lead(Leadership),
    /// This node has won an election in which a whole quorum had lost state, so its log may lack
    /// committed entries. Its next term start says so.
    MayLackCommitted,
    /// Follow `leader`: find the match point, truncate any conflicting suffix, then accept its stream.
    Follow {
        /// The leadership to enter, which must equal the fence.
        leadership: Leadership,
        leader: NodeId,
    },
    /// The leader of this leadership is the designated primary, and continued alone as agreed. It has
    /// every committed entry.
    Covered(Leadership),
    /// Whether the core may acknowledge unsynced entries. Set only once that permission is on disk.
    MayAckMemory(bool),
    /// Reach a member at this address instead of the listed one; `None` ends the override.
    Locate {
        /// The member.
        node: NodeId,
        /// Its data address, as resolved from its DNS name or set by `quorate readdress`.
        address: Option<core::net::SocketAddr>,
    },
    /// The node has been admitted, and is no longer provisional.
    Admitted,
    /// Start a leadership transfer: pause commands, and send [`CoreToControl::HandOver`] once `to` has
    /// the whole log.
    HandOver {
        /// The next leader.
        to: NodeId,
    },
    /// Cancel a leadership transfer or a cluster stop, and accept commands again.
    KeepLead,
    /// Report a node's progress before a membership change. Answered by [`CoreToControl::Weighed`].
    Weigh {
        node: NodeId,
        /// The node is an observer that is about to be promoted. Readmit it if it is provisional.
        to_vote: bool,
    },
    /// Append an entry that changes a cluster setting. The change takes effect when it is applied.
    Set {
        /// The setting.
        control: GroupControl,
        /// The new value, encoded as in the entry.
        value: u64,
        /// The operator.
        by: Who,
    },
    /// Stop the cluster: pause commands, append a stop entry, and send [`CoreToControl::GroupStops`] once
    /// every member has it. [`ControlToCore::KeepLead`] cancels the stop.
    StopGroup(Who),
    /// The cluster stop in progress does not wait for this member.
    StopWithout(NodeId),
    /// Whether to refuse local reads, because the node is removed or another history serves.
    RefuseReads(bool),
    /// Compare the log with that of another history. The core answers with `HistoryCompared`.
    #[doc(hidden)]
    CompareHistory(crate::frame::history::Summary),
    /// As [`ControlToCore::Set`], but dropped if it would lower a level that is in force or pending.
    RaiseDurability {
        /// The new policy.
        to: Durability,
        /// The operator.
        by: Who,
    },
    /// A leader appends a skip or resume record.
    Propose {
        /// The record.
        record: Resolution,
        /// If set, the record is appended only at this position.
        tail: Option<Position>,
        /// The message of the panic, if the cluster skips the entry by itself.
        cause: PanicText,
        /// The operator.
        by: Who,
    },
    /// This record is committed and stored. It ends a pause before its entry.
    Resolve(Resolution),
    /// A leader appends the entry that raises the service version. Every member has reported that it can run it.
    RaiseVersion {
        /// The new version.
        version: u32,
        /// The operator.
        by: Who,
    },
    /// A leader appends the entry that raises a limit. Every member has reported that it has the room.
    RaiseLimit {
        /// The limit.
        id: LimitId,
        /// Its new value.
        value: u64,
        /// The operator.
        by: Who,
    },
    /// The feature level to record if this node writes the first entry of the log.
    FoundingLevel(u64),
    /// A leader appends the entry that raises the feature level. Every member has reported it.
    RaiseLevel(u64),
    /// The identity handler has sent something on its own channels.
    Identities,
    /// The handler of FIX sessions has sent an operation on its own channel.
    FixOperations,
    /// Step down at once, so that another node can be elected. Clients are refused meanwhile.
    GiveUp,
    /// Start a log transfer from another node. Its first step is [`TransferNotice::Asks`].
    TakeOver {
        /// Identifies the transfer. Messages with another number are ignored.
        number: u64,
        /// The newest leadership that the copied entries may have. It must not be above the fence.
        last: Leadership,
        purpose: Purpose,
    },
    /// The source's reply to [`TransferNotice::Asks`].
    MatchReply {
        /// The transfer's number.
        number: u64,
        reply: MatchReply,
        /// The source offers its log up to this position.
        end: Position,
    },
    /// The catch-up has copied all that is available. Repeat the divergence search with the leader.
    Rejoin {
        /// The transfer's number.
        number: u64,
    },
    /// A question from a node that wants to copy this node's log. Answered by [`TransferNotice::Answers`].
    MatchQuestion {
        /// The node that receives the log.
        asker: NodeId,
        question: MatchQuestion,
    },
    /// The core of this leadership's leader is stalled, and has committed the log up to `commit`.
    LeaderCommitted { leadership: Leadership, commit: Position },
    /// This query stalls another node. Reject it if its client sends it here.
    RejectQuery(QueryId),
    /// Stop acknowledging and answer [`CoreToControl::Stopped`].
    Stop,
}

/// Why a log is transferred, which decides how much of it the source offers.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Purpose {
    /// Log sync before a campaign. The source offers its whole log.
    LeaderSync,
    /// Catch-up, to follow this leadership again after its leader's hot log has moved on. A source offers
    /// its committed log. The leader offers its whole log, as it does on the stream.
    CatchUp(Leadership),
    /// Repair of a corrupt segment. The source offers its committed log, and the asker checks the bytes
    /// against its own checksum chain.
    Repair,
}

/// One round of a transfer's divergence search: the asker's newest entries at or below some leadership.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct MatchQuestion {
    /// The transfer's number.
    pub number: u64,
    pub purpose: Purpose,
    /// The leadership of those entries.
    pub leadership: Leadership,
    /// Where those entries end in the asker's log.
    pub end: Position,
    /// The next newer leadership in the asker's log, if any. The source may have received entries of it
    /// since the previous round. In that case the logs do not diverge here.
    pub next: Option<Leadership>,
}

/// The source's answer to a [`MatchQuestion`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum MatchReply {
    /// Both logs have entries of that leadership, up to `position`.
    Agreed {
        /// The lower of the two ends.
        position: Position,
        /// The source's checksum chain at `position`.
        chain: Chain,
    },
    /// Ask again, at or below this leadership.
    AskBelow(Leadership),
    /// Both logs have entries of that leadership up to here, but only the source's segment files have the
    /// checksum. The thread that reads them converts this to [`MatchReply::Agreed`].
    Filed(Position),
    /// The source's term index is complete only from `below` on, so its segment files must be searched.
    /// The asker's entries of `leadership` end at `end`, and are followed by entries of `next`.
    #[allow(missing_docs)] // the variant's comment describes the fields
    Older { leadership: Leadership, end: Position, next: Option<Leadership>, below: Position },
    /// [`MatchReply::Agreed`] at a position below the asker's hot log. `own` is from the asker's files.
    #[allow(missing_docs)] // the variant's comment describes the fields
    AgreedFiled { own: Predecessor, chain: Chain },
    /// [`MatchReply::AskBelow`] `limit`, in case the asker's term index does not reach back that far.
    /// `last` and `own` are the newest leadership at or below `limit` in the asker's files, and its end.
    #[allow(missing_docs)] // the variant's comment describes the fields
    AskFiled { limit: Leadership, last: Leadership, own: Predecessor },
    /// The source's answer refers to a position before the asker's log, or inside one of its frames.
    BelowOwn,
    /// The logs diverge before this position, where the source's log starts. Retention deleted the rest.
    Gone(Position),
    /// The source cannot answer: no frame ends at that position, or its log is of another generation.
    Unknown,
}

/// A piece of a snapshot transfer, which carries the snapshot and the log that leads up to it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SnapshotPiece {
    /// Position of the snapshot, or 0 if the source has none.
    pub position: Position,
    /// Size of the whole transfer, bytes.
    pub total: u64,
    /// Offset of this piece in the transfer.
    pub from: u64,
    pub bytes: Vec<u8>,
}

/// The state of a snapshot transfer after a piece was stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SnapshotTaken {
    /// The transfer is incomplete.
    Part {
        /// Position of the snapshot, or 0 if nothing is stored.
        position: Position,
        /// Size of the whole transfer, bytes.
        total: u64,
        /// Offset of the next byte that is needed.
        end: u64,
    },
    /// The snapshot at this position is complete, verified and on disk.
    Whole(Position),
    /// The snapshot at this position failed verification, and was discarded.
    Damaged(Position),
}

/// Log bytes of a transfer, from control to the core. Control keeps a reference until the core has
/// answered with [`TransferNotice::Stands`], so that the core never frees the memory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogChunk {
    /// The transfer's number.
    pub number: u64,
    /// Log position of the first byte. The core skips bytes that it already has.
    pub from: Position,
    pub bytes: Arc<[u8]>,
    /// The source's commit position.
    pub committed: Commit,
}

/// The core's notifications about log transfers (catch-up and log sync).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum TransferNotice {
    /// This follower needs a catch-up: the hot log no longer has what it lacks. Repeated until a transfer
    /// starts.
    Behind {
        /// The leadership that this node follows.
        leadership: Leadership,
        leader: NodeId,
        /// Normally the start of the leader's hot log.
        lowest: Position,
        /// End of this node's log.
        tail: Position,
    },
    /// Send this question of the divergence search to the source.
    Asks(MatchQuestion),
    /// The log is a prefix of the source's. Sent when the match point is reached, and after each chunk.
    Stands {
        /// The transfer's number.
        number: u64,
        /// End of the verified log.
        tail: Position,
        /// End of the received bytes, which may include an incomplete frame after `tail`.
        received: Position,
    },
    /// The core has refused or abandoned the transfer.
    Refuses {
        /// The transfer's number.
        number: u64,
        why: TransferRefusal,
    },
    /// The answer to [`ControlToCore::MatchQuestion`].
    Answers {
        /// The node that asked.
        asker: NodeId,
        /// The number of the asker's transfer.
        number: u64,
        reply: MatchReply,
        /// This node offers its log up to this position, for the asker's purpose.
        end: Position,
    },
}

/// Why the core refuses a log transfer.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum TransferRefusal {
    /// The request is out of date: the fence or the role has changed.
    Void,
    /// The logs conflict, the divergence search failed, or a frame broke the checksum chain.
    Log,
}

/// An update of the hard state (Raft's persistent term and vote), which is synced before it is acted on.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::struct_excessive_bools)] // the flags are independent
pub struct HardState {
    /// The current leadership. The node accepts nothing older.
    pub leadership: Leadership,
    /// The node that has this node's vote in that leadership.
    pub vote: Option<NodeId>,
    /// The node may acknowledge unsynced entries from now on.
    pub may_ack_memory: bool,
    /// Every voter granted its vote in this leadership: the node is no longer provisional.
    pub admitted: bool,
    /// The node has won that election, and it bootstraps the cluster.
    pub founding: bool,
    /// The leader has readmitted the node, which has synced its log up to this position.
    pub readmitted: Option<Position>,
    /// Written in advance for a leadership transfer, while the core still has its role in an older
    /// leadership. The vote is only reserved.
    pub ahead: bool,
    /// The node follows a leader although it is stateless, so its log is only a part of the cluster's.
    pub copies: bool,
}

/// Notifications from the core to the control thread.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CoreToControl {
    /// The answer to `ControlToCore::Fence`: the core now accepts nothing older than `leadership`.
    Fenced {
        /// The current fence, which may be newer than the requested one.
        leadership: Leadership,
        /// The end of the log after the fence.
        recency: Recency,
        /// End of the synced log.
        durable: Durable,
    },
    /// A leader's datagram has arrived with a leadership above the fence.
    LeadershipSeen {
        /// The newer leadership.
        leadership: Leadership,
        /// The sender.
        node: NodeId,
    },
    /// The core has taken up its role: it has appended its term start, or matched its leader's log.
    Entered {
        leadership: Leadership,
        /// True for a leader, false for a follower.
        leads: bool,
        /// End of the log at that moment.
        tail: Tail,
    },
    /// This leader's term is open, and every earlier change of the locations has been sent to control.
    /// Sent only if the cluster has locations.
    Opened(Leadership),
    /// The state at `sequence` has this hash.
    StateHash {
        /// Last applied entry.
        sequence: Sequence,
        /// Hash of service and sessions.
        hash: u64,
    },
    /// A provisional node can be readmitted: it has synced the log up to `needed`, and an entry appended
    /// after its return has committed.
    Readmit {
        node: NodeId,
        /// The incarnation to which the readmission applies.
        incarnation: Incarnation,
        /// End of the leader's log when the node returned.
        needed: Position,
    },
    /// The answer to [`ControlToCore::HandOver`].
    HandOver {
        /// The next leader.
        to: NodeId,
        /// `None` if the target has the whole log and commands are paused. Otherwise its lag in bytes;
        /// the leader still accepts commands.
        behind: Option<u64>,
    },
    /// A leadership transfer or a cluster stop waits for the service events that are under way.
    AwaitsEvents {
        /// The longest that it waits from here on, ns. With 0, the wait is over.
        wait_ns: u64,
    },
    /// That wait has ended with events still under way.
    EventsInterrupted {
        /// How long it took, ns.
        waited_ns: u64,
    },
    /// An applied entry has changed a cluster setting.
    Control {
        /// The setting.
        control: GroupControl,
        /// The previous value.
        before: u64,
        /// The setting that is now in force.
        now: InForce,
    },
    /// The answer to [`ControlToCore::Weigh`], from a leader whose term is open.
    Weighed(MemberProgress),
    /// The cluster is stopping. A leader sends this once every member has synced and committed the stop
    /// entry, and a follower once it has applied that entry.
    GroupStops {
        /// End of the stop entry.
        position: Position,
        /// Sequence of the stop entry.
        sequence: Sequence,
        /// This node leads.
        leads: bool,
    },
    /// An applied entry has changed the service version.
    ServiceVersion {
        /// The version before.
        from: u32,
        /// The version in force.
        to: u32,
        /// The entry.
        entry: Sequence,
    },
    /// An applied entry has begun a generation.
    #[doc(hidden)]
    Succeeded(crate::frame::lineage::Succession),
    /// The answer to `CompareHistory`.
    #[doc(hidden)]
    HistoryCompared(crate::frame::history::Compared),
    /// This leader had applied so many commands when its term opened. Any further one is new.
    #[doc(hidden)]
    Inherited(u64),
    /// An applied entry has raised a limit.
    LimitRaised {
        /// The limit.
        id: LimitId,
        /// Its new value.
        to: u64,
        /// The entry.
        entry: Sequence,
    },
    /// The core applies no further entry and has given up its role. The node must exit.
    ApplyStopped(ApplyStop),
    /// A paused core has reached the entry before which it pauses.
    Paused {
        /// The committed log has no resolution below this position.
        searched: Position,
        /// The entry is of a kind that can be skipped.
        skippable: bool,
    },
    /// A paused core has found a committed resolution.
    Resolved(Resolution),
    /// The service has panicked on a command, which is rolled back. The core pauses before it.
    Panicked {
        /// The command's entry.
        entry: EntryId,
        /// The message of the panic.
        cause: PanicText,
        /// End of the log at that moment.
        since: Position,
    },
    /// A notification about a log transfer.
    Lane(TransferNotice),
    /// An event for the operator.
    Event(CoreEvent),
    /// The answer to `ControlToCore::Stop`: the core has stopped acknowledging.
    Stopped {
        /// End of the log, for the clean-shutdown marker.
        tail: Predecessor,
        /// Known commit position.
        commit: Commit,
    },
}

impl CoreToControl {
    /// Whether the node's log has diverged from the group's, or `None` if this message does not report it.
    #[must_use]
    pub const fn diverged(&self) -> Option<bool> {
        match self {
            Self::Event(CoreEvent::Diverged { .. } | CoreEvent::KeepsLog { .. }) => Some(true),
            Self::Entered { .. } => Some(false),
            _ => None,
        }
    }
}

/// Operator events from the core. They hold only numbers; control formats the messages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CoreEvent {
    /// The core is truncating a conflicting suffix, as a follower or for a log transfer.
    Cut {
        /// The new end of the log.
        from: Position,
        /// The previous end of the log.
        to: Position,
        /// The number of entries removed.
        entries: u64,
        /// How many of the removed bytes were below this node's acknowledged position.
        promised_bytes: u64,
    },
    /// This follower needs log that the leader no longer holds in memory.
    RangeGone {
        /// First byte needed.
        needed: Position,
        /// Normally the start of the leader's hot log.
        lowest: Position,
    },
    /// This log conflicts with the leader's or a transfer source's: the checksums differ at a position
    /// that must match, or the other log lacks committed entries.
    Diverged {
        position: Position,
        /// This log's checksum chain.
        own: Chain,
        /// The other log's checksum chain.
        leaders: Chain,
    },
    /// A newer generation lacks entries that this node may have reported as committed. The node keeps its
    /// log and does not follow.
    KeepsLog {
        /// The divergence point.
        position: Position,
        /// The last entry that both logs share.
        sequence: Sequence,
        /// The node truncates nothing below this position.
        bound: Position,
    },
    /// The next segment is not ready, so commands are refused.
    OutOfSegments {
        /// End of the log.
        position: Position,
    },
    /// A segment is ready again after `OutOfSegments`.
    SegmentsBack,
    /// The leader has reached a quorum of fresh echoes, or has ended its leadership for lack of one.
    Quorum {
        /// Whether it has a quorum.
        present: bool,
    },
    /// A datagram of another protocol version has arrived. Reported once.
    ForeignVersion {
        /// The datagram's version.
        version: u8,
        /// This build's version.
        spoken: u8,
    },
    /// A datagram of another cluster has arrived. Reported once.
    ForeignGroup {
        /// The datagram's cluster id.
        group: u64,
    },
    /// A received frame failed verification. It is requested again, unless the stream or the transfer has
    /// been abandoned.
    BadFrame {
        /// Start of the frame.
        position: Position,
    },
    /// A write or sync has failed. This is permanent for the process.
    DiskFailed,
}

/// From the segment allocator to the core: the next hot segment, zero-filled and with its pages mapped.
#[derive(Debug)]
pub struct SegmentReady<M> {
    /// Log position of the segment's first payload byte.
    pub base: Position,
    pub memory: M,
}

/// From the core to the segment allocator: a segment that has left the hot log.
#[derive(Debug)]
pub struct SegmentRetired<M> {
    /// Log position of the segment's first payload byte.
    pub base: Position,
    /// The allocator unmaps this memory, so that the core does not stall.
    pub memory: M,
}

/// Requests from the core to the sync thread.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CoreToSync {
    /// Truncate the log at `at`. The core does not change its log until [`SyncToCore::CutDone`].
    Cut {
        /// The new end of the log.
        at: Predecessor,
        /// End of the log before the truncation.
        end: Position,
        /// Number of this truncation.
        epoch: CutEpoch,
    },
}

/// Notifications from the sync thread to the core.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SyncToCore {
    /// The log is synced up to `durable`.
    Durable {
        /// The cut epoch of the report. The core ignores reports from earlier epochs.
        epoch: CutEpoch,
        durable: Durable,
    },
    /// The suffix is saved in quarantine, the truncation is recorded, and the files are truncated.
    CutDone {
        /// Number of the truncation.
        epoch: CutEpoch,
    },
    /// A write or sync has failed. The sync thread writes nothing more.
    Failed,
}

/// From the segment allocator to the sync thread: the file for this segment exists.
#[derive(Debug)]
pub struct SegmentOpened<V> {
    /// Log position of the segment's first payload byte.
    pub base: Position,
    /// A read-only view of the segment's hot memory.
    pub view: V,
    /// The file's space is reserved, but no zeros have been written to it.
    pub reserved: bool,
}

/// The core's ends of its channels.
#[derive(Debug)]
pub struct CoreLink<M> {
    pub from_control: Receiver<ControlToCore>,
    /// Bytes of a log transfer, from control.
    pub from_lane: Receiver<LogChunk>,
    /// Member lists that control asks to append.
    pub from_lists: Receiver<ListRequest>,
    /// Location records that control asks to append.
    pub from_locations: Receiver<Record>,
    pub to_control: Sender<CoreToControl>,
    /// To control: each new member list in force.
    pub to_lists: Sender<ListInForce>,
    /// To control: changed location records, with their index in the table.
    pub to_locations: Sender<(usize, Kept)>,
    /// New segments from the segment allocator.
    pub from_keeper: Receiver<SegmentReady<M>>,
    /// Retired segments for the segment allocator.
    pub to_keeper: Sender<SegmentRetired<M>>,
    pub from_sync: Receiver<SyncToCore>,
    pub to_sync: Sender<CoreToSync>,
}

/// The control thread's ends of its channels.
#[derive(Debug)]
pub struct ControlLink {
    pub from_core: Receiver<CoreToControl>,
    /// Member lists from the core. Read them after receiving a notification, and before acting on it.
    pub from_lists: Receiver<ListInForce>,
    /// Changed location records, with their index in the table.
    pub from_locations: Receiver<(usize, Kept)>,
    pub to_core: Sender<ControlToCore>,
    /// Member lists for the core to append.
    pub to_lists: Sender<ListRequest>,
    /// Location records for the core to append.
    pub to_locations: Sender<Record>,
    /// Bytes of a log transfer.
    pub to_lane: Sender<LogChunk>,
}

impl ControlLink {
    /// Discards unread member lists during a shutdown. While their channel is full the core may handle no
    /// request, not even [`ControlToCore::Stop`].
    pub fn pass_over_lists(&self) {
        while self.from_lists.try_recv().is_ok() {}
    }
}

/// The sync thread's ends of its channels.
#[derive(Debug)]
pub struct SyncLink<V> {
    pub from_core: Receiver<CoreToSync>,
    pub to_core: Sender<SyncToCore>,
    pub from_keeper: Receiver<SegmentOpened<V>>,
}

/// The segment allocator's ends of its channels.
#[derive(Debug)]
pub struct AllocatorLink<M, V> {
    pub from_core: Receiver<SegmentRetired<M>>,
    pub to_core: Sender<SegmentReady<M>>,
    pub to_sync: Sender<SegmentOpened<V>>,
}

/// Capacity of the member list channel to control. While a list finds no room, the core handles no request.
const LISTS_DEPTH: usize = 4;
/// Capacity of the location channel to control. Further changes wait in the core's table.
const LOCATIONS_DEPTH: usize = 16;

/// Receives without blocking from a channel that is nearly always empty. On such a channel, `try_recv`
/// alone would cost a memory fence for every call.
#[inline]
#[must_use]
pub fn mail<T>(mailbox: &Receiver<T>) -> Option<T> {
    if mailbox.is_empty() { None } else { mailbox.try_recv().ok() }
}

/// Creates all channels of a node, and returns each thread's ends.
#[must_use]
pub fn link<M, V>() -> (CoreLink<M>, ControlLink, SyncLink<V>, AllocatorLink<M, V>) {
    let (control_to_core, from_control) = bounded(MAILBOX_DEPTH);
    let (to_lane, from_lane) = bounded(LANE_MAILBOX_DEPTH);
    let (to_control, core_to_control) = bounded(MAILBOX_DEPTH);
    let (lists_to_core, from_lists) = bounded(1);
    let (to_lists, core_lists) = bounded(LISTS_DEPTH);
    let (records_to_core, from_locations) = bounded(1);
    let (to_locations, core_locations) = bounded(LOCATIONS_DEPTH);
    let (keeper_to_core, from_keeper) = bounded(MAILBOX_DEPTH);
    let (to_keeper, core_to_keeper) = bounded(MAILBOX_DEPTH);
    let (sync_to_core, from_sync) = bounded(MAILBOX_DEPTH);
    let (to_sync, core_to_sync) = bounded(MAILBOX_DEPTH);
    let (keeper_to_sync, sync_from_keeper) = bounded(MAILBOX_DEPTH);
    (
        CoreLink {
            from_control,
            from_lane,
            from_lists,
            from_locations,
            to_control,
            to_lists,
            to_locations,
            from_keeper,
            to_keeper,
            from_sync,
            to_sync,
        },
        ControlLink {
            from_core: core_to_control,
            from_lists: core_lists,
            from_locations: core_locations,
            to_core: control_to_core,
            to_lists: lists_to_core,
            to_locations: records_to_core,
            to_lane,
        },
        SyncLink { from_core: core_to_sync, to_core: sync_to_core, from_keeper: sync_from_keeper },
        AllocatorLink {
            from_core: core_to_keeper,
            to_core: keeper_to_core,
            to_sync: keeper_to_sync,
        },
    )
}

/// A node's id and voter status, as given to the core at start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Identity {
    pub node: NodeId,
    /// Rises whenever the node may have lost acknowledged state.
    pub incarnation: Incarnation,
    /// The node may have lost entries that it acknowledged.
    pub provisional: bool,
    /// The node started without hard state, so it has lost any earlier term and vote.
    pub stateless: bool,
    /// Generation of the last frame in its log.
    pub generation: Generation,
    /// The term in its hard state. The node accepts nothing older.
    pub fence: Term,
}
