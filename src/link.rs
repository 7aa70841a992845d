//! What the threads of a node say to each other: small messages over bounded mailboxes, and positions as latest values.
//!
//! Control decides, the core obeys and reports, sync makes durable, the keeper prepares and clears away. In the simulator
//! the same mailboxes join the same state machines.

mod ladder;
mod members;
mod outlet;
mod repair;
mod stages;
mod wake;
mod words;

use std::sync::Arc;

use crossbeam_channel::{Receiver, Sender, bounded};

pub use self::ladder::{Durability, Rung};
pub use self::members::{ListInForce, ListOrder, Weighed};
pub use self::outlet::{Inlet, Outlet, ServiceEvent, outlet};
pub use repair::{RepairOrder, RepairReport};
pub use stages::{EntryStages, STAGES_TABLE, Stage};
pub use wake::{CoreWakers, NoWake, Wake};
pub use words::{
    Cell, Column, EventWords, FollowerWords, Layout, Shared, SharedPage, SharedWords, StageWords,
    Table, ThreadOf, ThreadWords,
};

use crate::frame::Predecessor;
use crate::frame::controls::{GroupControl, InForce, Who};
use crate::frame::locations::{Kept, Record};
use crate::frame::skip::Resolution;
use crate::frame::versions::ApplyStop;
use crate::limits::{LANE_MAILBOX_DEPTH, MAILBOX_DEPTH};
use crate::types::{
    Chain, Commit, CutEpoch, Durable, Generation, Incarnation, Leadership, NodeId, Position,
    Sequence, Tail, Term,
};

/// Recency of a log: generation and term of its last frame, then its tail.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Recency {
    /// Leadership of the last frame.
    pub last: Leadership,
    /// End of the log.
    pub tail: Tail,
}

/// Control to core.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ControlToCore {
    /// Accept and acknowledge nothing of a leadership older than this; answer [`CoreToControl::Fenced`].
    Fence(Leadership),
    /// Lead: append a term start, then accept commands.
    Lead(Leadership),
    /// Follow `leader`: find the match point with it, cut what lies above, take its stream.
    Follow {
        /// Leadership to enter.
        leadership: Leadership,
        /// Who leads it.
        leader: NodeId,
    },
    /// The leader of this leadership went on alone, as this node had agreed: it has all that was committed without it.
    Covered(Leadership),
    /// `may_ack_memory` is durable (or no longer): statuses may promise what is only in memory.
    MayAckMemory(bool),
    /// Reach a member at this address instead of the listed one; `None` ends the override.
    Locate {
        /// The member.
        node: NodeId,
        /// Its data address, as resolved from its DNS name or set by `quorate readdress`.
        address: Option<core::net::SocketAddr>,
    },
    /// The node is admitted: no longer provisional.
    Admitted,
    /// Take no more commands, and say when `to` holds everything: [`CoreToControl::HandOver`].
    HandOver {
        /// Who is to lead.
        to: NodeId,
    },
    /// The hand-over came to nothing: take commands again.
    KeepLead,
    /// Say what is known of a node before the member list is changed: [`CoreToControl::Weighed`].
    Weigh {
        /// Which.
        node: NodeId,
        /// It is an observer and is to vote: it is to become one that has forgotten nothing.
        to_vote: bool,
    },
    /// Give a control of the group this value: an entry of the log says so, and what it says is in force when it is committed.
    Set {
        /// Which.
        control: GroupControl,
        /// The value, as in the entry.
        value: u64,
        /// Who wants it.
        by: Who,
    },
    /// Take no more commands, end the log with an entry that says so, and say when every node has all of it:
    /// [`CoreToControl::GroupStops`]. [`ControlToCore::KeepLead`] takes it back.
    StopGroup(Who),
    /// A leader appends a skip or resume record.
    Propose {
        /// The record.
        record: Resolution,
        /// If set, the record is appended only at this position.
        tail: Option<Position>,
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
    /// The feature level to record if this node writes the first entry of the log.
    FoundingLevel(u64),
    /// A leader appends the entry that raises the feature level. Every member has reported it.
    RaiseLevel(u64),
    /// The identity handler has sent something on its own channels.
    Identities,
    /// Lead no more, at once: others are asked to. Clients are turned away until one of them does.
    GiveUp,
    /// Take over another node's log, and ask where the logs part: [`LaneFact::Asks`].
    TakeOver {
        /// Of this take-over: what belongs to another one is void.
        number: u64,
        /// Newest leadership whose frames may stand in what is taken; not above the fence.
        last: Leadership,
        /// What for.
        purpose: Purpose,
    },
    /// What the other node's core said to [`LaneFact::Asks`].
    MatchReply {
        /// Of the take-over.
        number: u64,
        /// Its answer.
        reply: MatchReply,
        /// Up to here it answers for its log.
        end: Position,
    },
    /// All that could be had was taken: the leader is asked again where the logs part.
    Rejoin {
        /// Of the take-over.
        number: u64,
    },
    /// Another node takes over this one's log, and asks: [`LaneFact::Answers`].
    MatchQuestion {
        /// Who asks.
        asker: NodeId,
        /// What.
        question: MatchQuestion,
    },
    /// Stop acknowledging and answer [`CoreToControl::Stopped`].
    Stop,
}

/// What a log is taken over for, and so what of it: its source answers for no more.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Purpose {
    /// To stand with it: all of it.
    LeaderSync,
    /// To follow this leadership again, whose leader no longer holds in memory what is missing: what is committed; of the
    /// leader itself all of it, as over the live stream.
    CatchUp(Leadership),
    /// To replace damaged bytes of a file, which the asker checks against its own chain: what is committed.
    Repair,
}

/// Where do two logs part? The latest frames of the asker's log at or below a leadership.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct MatchQuestion {
    /// Of the take-over.
    pub number: u64,
    /// What for.
    pub purpose: Purpose,
    /// Leadership of those frames.
    pub leadership: Leadership,
    /// Where they end.
    pub end: Position,
    /// Leadership of the asker's next frames; none: there are no more. Whose log has them too does not part there: it may have
    /// got them since it was asked of them.
    pub next: Option<Leadership>,
}

/// What a log says to a [`MatchQuestion`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum MatchReply {
    /// Both hold frames of that leadership, up to here.
    Agreed {
        /// The lower of the two ends.
        position: Position,
        /// The chain there.
        chain: Chain,
    },
    /// It has none of that leadership: ask again, at or below this one.
    AskBelow(Leadership),
    /// Both hold frames of that leadership, up to here, where the chain is in the durable files alone: whoever can read
    /// them makes [`MatchReply::Agreed`] of it.
    Filed(Position),
    /// It remembers no `leadership` that is so old, but all from `below` on: whoever can read the durable files looks there.
    /// The other node has frames of it up to `end`, and behind them of `next`.
    #[allow(missing_docs)] // said above
    Older { leadership: Leadership, end: Position, next: Option<Leadership>, below: Position },
    /// [`MatchReply::Agreed`], where the asker's memory no longer reaches: `own` is what its own files say of that place.
    #[allow(missing_docs)] // said above
    AgreedFiled { own: Predecessor, chain: Chain },
    /// [`MatchReply::AskBelow`] `limit`, with what the asker's own files hold of that: should its memory have forgotten.
    #[allow(missing_docs)] // said above
    AskFiled { limit: Leadership, last: Leadership, own: Predecessor },
    /// What the other one says is of a place below the asker's own files and memory.
    BelowOwn,
    /// They part below this position, where the log begins: what was before has left.
    Gone(Position),
    /// It cannot tell: no frame of it ends there.
    Unknown,
}

/// A piece of a snapshot and of the log that leads up to it, as a node sends it to another.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SnapshotPiece {
    /// Position of the snapshot; 0: there is none.
    pub position: Position,
    /// Bytes of the whole.
    pub total: u64,
    /// First byte of this piece.
    pub from: u64,
    /// The bytes.
    pub bytes: Vec<u8>,
}

/// What such a piece came to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SnapshotTaken {
    /// So much of the snapshot at `position` is here.
    Part {
        /// Its position; 0: nothing is here.
        position: Position,
        /// Bytes of the whole.
        total: u64,
        /// The next byte that is wanted.
        end: u64,
    },
    /// All of it is here, checked and on the disk.
    Whole(Position),
    /// It is not what it claims: nothing of it is kept.
    Damaged(Position),
}

/// Control to core: bytes of the log that is taken over. Control keeps them until the core has answered with
/// [`LaneFact::Stands`], so that the core never frees memory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogChunk {
    /// Of the take-over.
    pub number: u64,
    /// Where they stand. What the core has of them already it passes over.
    pub from: Position,
    /// The bytes.
    pub bytes: Arc<[u8]>,
    /// Commit position of the log that they are of.
    pub committed: Commit,
}

/// What a core says of a take-over.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum LaneFact {
    /// The leader that it follows no longer holds in memory what this node needs. Said again as long as it is so and
    /// nothing is taken.
    Behind {
        /// The leadership.
        leadership: Leadership,
        /// Who leads it.
        leader: NodeId,
        /// Lowest that the leader holds.
        lowest: Position,
        /// End of this node's log.
        tail: Position,
    },
    /// It wants to know where the logs part.
    Asks(MatchQuestion),
    /// Its log is the other's up to here: the logs were found to part there, or a chunk was taken.
    Stands {
        /// Of the take-over.
        number: u64,
        /// End of its log.
        tail: Position,
        /// End of the bytes it has: of the frame at the tail a part may be there.
        received: Position,
    },
    /// It takes no more.
    Refuses {
        /// Of the take-over.
        number: u64,
        /// Why.
        why: LaneRefusal,
    },
    /// To [`ControlToCore::MatchQuestion`].
    Answers {
        /// Who asked.
        asker: NodeId,
        /// Of the asker's take-over.
        number: u64,
        /// The answer.
        reply: MatchReply,
        /// Up to here this node answers for its log, for that purpose.
        end: Position,
    },
}

/// Why a core takes no more of a log.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum LaneRefusal {
    /// It is not what the core is about any more: a newer fence, another role.
    Void,
    /// The logs contradict each other, nothing says where they part, or bytes do not chain.
    Log,
}

/// What is made durable before it is acted upon.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::struct_excessive_bools)] // each is a fact of its own
pub struct Promise {
    /// Accept nothing older than this.
    pub leadership: Leadership,
    /// Voted for this node in it.
    pub vote: Option<NodeId>,
    /// Acknowledgements from memory may be given from now on.
    pub may_ack_memory: bool,
    /// Every voter granted its vote in this leadership: the node is no longer provisional.
    pub admitted: bool,
    /// That election is the founding, and the node has won it.
    pub founding: bool,
    /// The leader re-admits the node, which holds everything up to here on its disk.
    pub readmitted: Option<Position>,
    /// Made ahead, for a hand-over: the core still has its role in an older leadership. The vote is not decided yet.
    pub ahead: bool,
}

/// Core to control.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CoreToControl {
    /// The core accepts nothing older than `leadership` from now on, and this is its log.
    Fenced {
        /// The fence.
        leadership: Leadership,
        /// Its log.
        recency: Recency,
        /// What of it is on the disk.
        durable: Durable,
    },
    /// A datagram of a newer leadership than the fence came in from a node.
    LeadershipSeen {
        /// The newer leadership.
        leadership: Leadership,
        /// Who sent it.
        node: NodeId,
    },
    /// The role given has been taken up at this position.
    Entered {
        /// Leadership.
        leadership: Leadership,
        /// Leading or following.
        leads: bool,
        /// Own tail at that moment.
        tail: Tail,
    },
    /// The term that it leads is open, and control has been told of every change of locations that the log had before.
    Opened(Leadership),
    /// The state at `sequence` has this hash.
    StateHash {
        /// Last applied entry.
        sequence: Sequence,
        /// Hash of service and sessions.
        hash: u64,
    },
    /// A voter that may have forgotten what it promised can be one again: it holds `needed` on its disk, and an entry that
    /// was appended after it rejoined is committed.
    Readmit {
        /// Which.
        node: NodeId,
        /// Which life of it.
        incarnation: Incarnation,
        /// End of the log when it rejoined.
        needed: Position,
    },
    /// The answer to [`ControlToCore::HandOver`].
    HandOver {
        /// Who is to lead.
        to: NodeId,
        /// None: it holds everything, and no commands are taken. Else: it is so many bytes behind, and commands are taken on.
        behind: Option<u64>,
    },
    /// Another value of a control of the group is in force: an entry that says so was applied.
    Control {
        /// Which.
        control: GroupControl,
        /// The value before.
        before: u64,
        /// What is in force.
        now: InForce,
    },
    /// The answer to [`ControlToCore::Weigh`], from a leader whose term is open.
    Weighed(Weighed),
    /// The group's last entry: to its leader when every node has all of the log on its disk, to the others when it is applied.
    GroupStops {
        /// End of it.
        position: Position,
        /// Its number.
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
    /// The core applies no further entry and has given up its role. The node must end.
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
    /// Of a log that is taken over.
    Lane(LaneFact),
    /// Something an operator may want to know.
    Event(CoreEvent),
    /// The core has stopped acknowledging; its log ends here.
    Stopped {
        /// End of the log, for the clean mark.
        tail: Predecessor,
        /// Known commit position.
        commit: Commit,
    },
}

impl CoreToControl {
    /// Whether the node's log has diverged from the group's, or `None` if this message does not report it.
    pub(crate) const fn diverged(&self) -> Option<bool> {
        match self {
            Self::Event(CoreEvent::Diverged { .. } | CoreEvent::KeepsLog { .. }) => Some(true),
            Self::Entered { .. } => Some(false),
            _ => None,
        }
    }
}

/// What the core reports besides. Numbers only: control writes the words.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum CoreEvent {
    /// A suffix was cut on entering a leadership.
    Cut {
        /// First byte cut.
        from: Position,
        /// End of the log before.
        to: Position,
        /// Entries cut.
        entries: u64,
        /// Of those, bytes below the end of what this node had promised.
        promised_bytes: u64,
    },
    /// The leader no longer holds in memory what this node needs.
    RangeGone {
        /// First byte needed.
        needed: Position,
        /// Lowest the leader holds.
        lowest: Position,
    },
    /// This log contradicts the leader's below what both know as committed.
    Diverged {
        /// Where.
        position: Position,
        /// Own chain there.
        own: Chain,
        /// The leader's.
        leaders: Chain,
    },
    /// The leader's generation went on without what this node may have told clients is committed: it does not follow.
    KeepsLog {
        /// Where the logs part.
        position: Position,
        /// The last entry below.
        sequence: Sequence,
        /// Up to here it gives nothing up.
        bound: Position,
    },
    /// No segment was ready: commands were turned away.
    OutOfSegments {
        /// Where the log stopped.
        position: Position,
    },
    /// Segments are there again.
    SegmentsBack,
    /// The leader lost its quorum (fresh echoes) or has it again.
    Quorum {
        /// Whether it has one.
        present: bool,
    },
    /// Datagrams of another protocol version arrive.
    ForeignVersion {
        /// Version of the first one.
        version: u8,
        /// The one that this program speaks.
        spoken: u8,
    },
    /// Datagrams of another group arrive.
    ForeignGroup {
        /// Group of the first one.
        group: u64,
    },
    /// A frame arrived whole but did not chain; its range was asked for again.
    BadFrame {
        /// Where.
        position: Position,
    },
    /// A write or sync failed for good.
    DiskFailed,
}

/// Keeper to core: the next hot segment, zero-filled and populated.
#[derive(Debug)]
pub struct SegmentReady<M> {
    /// Base of its payload.
    pub base: Position,
    /// Its memory.
    pub memory: M,
}

/// Core to keeper: a segment that is no longer needed hot.
#[derive(Debug)]
pub struct SegmentRetired<M> {
    /// Base of its payload.
    pub base: Position,
    /// Its memory, to be unmapped there.
    pub memory: M,
}

/// Core to sync.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CoreToSync {
    /// Cut the log at `at`: the core writes nothing until [`SyncToCore::CutDone`].
    Cut {
        /// What stands before the cut: the log's new end.
        at: Predecessor,
        /// End of the log before the cut.
        end: Position,
        /// Number of this cut.
        epoch: CutEpoch,
    },
}

/// Sync to core.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SyncToCore {
    /// Everything below is on the disk.
    Durable {
        /// Cut epoch the report belongs to; older ones are dropped.
        epoch: CutEpoch,
        /// End of what is durable.
        durable: Durable,
    },
    /// Suffix saved, truncation recorded, files cut.
    CutDone {
        /// Number of the cut.
        epoch: CutEpoch,
    },
    /// A write or sync failed, for good.
    Failed,
}

/// Keeper to sync: the durable file for this segment exists, and this is how its hot bytes are read.
#[derive(Debug)]
pub struct SegmentOpened<V> {
    /// Base of its payload.
    pub base: Position,
    /// The hot bytes.
    pub view: V,
}

/// The core's ends of its mailboxes.
#[derive(Debug)]
pub struct CoreLink<M> {
    /// From control.
    pub from_control: Receiver<ControlToCore>,
    /// Bytes of a log that is taken over, from control.
    pub from_lane: Receiver<LogChunk>,
    /// Member lists that control wants in the log.
    pub from_lists: Receiver<ListOrder>,
    /// Records of locations that control wants in the log.
    pub from_locations: Receiver<Record>,
    /// To control.
    pub to_control: Sender<CoreToControl>,
    /// To control: member lists, each told before any fact that came after it.
    pub to_lists: Sender<ListInForce>,
    /// To control: what became of the locations, by the place in their table.
    pub to_locations: Sender<(usize, Kept)>,
    /// From the keeper.
    pub from_keeper: Receiver<SegmentReady<M>>,
    /// To the keeper.
    pub to_keeper: Sender<SegmentRetired<M>>,
    /// From sync.
    pub from_sync: Receiver<SyncToCore>,
    /// To sync.
    pub to_sync: Sender<CoreToSync>,
}

/// Control's ends.
#[derive(Debug)]
pub struct ControlLink {
    /// From the core.
    pub from_core: Receiver<CoreToControl>,
    /// Member lists from the core: taken after a fact, and before it is acted on.
    pub from_lists: Receiver<ListInForce>,
    /// What became of the locations, by the place in their table.
    pub from_locations: Receiver<(usize, Kept)>,
    /// To the core.
    pub to_core: Sender<ControlToCore>,
    /// Member lists that are to be in the log.
    pub to_lists: Sender<ListOrder>,
    /// Records of locations that are to be in the log.
    pub to_locations: Sender<Record>,
    /// Bytes of a log that is taken over.
    pub to_lane: Sender<LogChunk>,
}

impl ControlLink {
    /// For a node that stops: while lists wait, the core may take no order, [`ControlToCore::Stop`] included.
    pub fn pass_over_lists(&self) {
        while self.from_lists.try_recv().is_ok() {}
    }
}

/// Sync's ends.
#[derive(Debug)]
pub struct SyncLink<V> {
    /// From the core.
    pub from_core: Receiver<CoreToSync>,
    /// To the core.
    pub to_core: Sender<SyncToCore>,
    /// From the keeper.
    pub from_keeper: Receiver<SegmentOpened<V>>,
}

/// The keeper's ends.
#[derive(Debug)]
pub struct KeeperLink<M, V> {
    /// From the core.
    pub from_core: Receiver<SegmentRetired<M>>,
    /// To the core.
    pub to_core: Sender<SegmentReady<M>>,
    /// To sync.
    pub to_sync: Sender<SegmentOpened<V>>,
}

/// Member lists that wait for control, at most: until it takes them the core takes no orders.
const LISTS_DEPTH: usize = 4;
/// Changes of locations that wait for control, at most: others stay in the core's table until there is room.
const LOCATIONS_DEPTH: usize = 16;

/// What waits first in a mailbox that is nearly always empty: there `try_recv` alone costs a memory fence each time.
#[inline]
pub(crate) fn mail<T>(mailbox: &Receiver<T>) -> Option<T> {
    if mailbox.is_empty() { None } else { mailbox.try_recv().ok() }
}

/// All mailboxes of a node, joined.
#[must_use]
pub fn link<M, V>() -> (CoreLink<M>, ControlLink, SyncLink<V>, KeeperLink<M, V>) {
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
        KeeperLink { from_core: core_to_keeper, to_core: keeper_to_core, to_sync: keeper_to_sync },
    )
}

/// What a node is in its group, as given to the core at its start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Identity {
    /// Which node.
    pub node: NodeId,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// It may have forgotten what it promised.
    pub provisional: bool,
    /// It has no state of an earlier life.
    pub stateless: bool,
    /// Generation of its last frame.
    pub generation: Generation,
    /// Newest term it has promised not to go below.
    pub fence: Term,
}
