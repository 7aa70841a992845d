//! What the controller asks of its driver.

use core::net::SocketAddr;
use std::collections::VecDeque;

use crate::catch_up::{CatchUpRequest, MatchAnswer};
use crate::controller::Incomplete;
use crate::datagram::Datagram;
use crate::event::Event;
use crate::history::meetings::Comparison;
use quorate_base::frame::entry_id::EntryId;
use quorate_base::frame::members::sites::SiteName;
use quorate_base::frame::panic_text::PanicText;
use quorate_base::frame::skip::Resolution;
use quorate_base::generations::{Discarded, Superseded, Wait};
use quorate_base::link::{ControlToCore, HardState, ListRequest, LogChunk};
use quorate_base::types::Incarnation;
use quorate_base::types::{Generation, NodeId, Position, Sequence};

/// An action that the driver must carry out before it polls for the next one.
#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant)] // member lists are rare
pub enum Output {
    ToCore(ControlToCore),
    /// Ask the core to append a member list. The request may be dropped, and is then repeated.
    AppendMembers(ListRequest),
    /// Pass fetched log bytes to the core. No more are in flight than its channel holds.
    Chunk(LogChunk),
    Send(SocketAddr, Datagram),
    /// Send a catch-up request. It may be lost.
    Ask {
        to: NodeId,
        request: CatchUpRequest,
        /// The receiver accepts several connections.
        is_parallel: bool,
    },
    /// Answer a peer's divergence query, after completing the answer from the log files.
    Answer(NodeId, MatchAnswer),
    /// Look up how much of a snapshot has been fetched, for the request with this number.
    ResumeSnapshot(u64),
    /// Delete the partly fetched snapshot.
    DiscardSnapshot,
    /// Make the record durable, then pass in `Input::Stored`.
    Store(Record),
    Report(Report),
    /// End the node. No further output matters.
    Stop(Stop),
}

/// Something that must survive a power loss.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Record {
    /// The term and the vote. The node halts if they cannot be stored.
    HardState(HardState),
    /// The log uses this feature level, so older releases must refuse the data directory.
    FeatureLevel(u64),
    /// An operator has finalized the upgrade, so older releases must refuse the data directory
    /// before the log gets the switch.
    Finalizing,
    /// The pause that began with the log ending here is binding, because peers will rely on it.
    PauseConfirmed(Position),
    /// The proof that this node has never applied the command on which it has panicked, and a binding
    /// pause before it. Without a proof, the record is not stored, and the node halts. If the disk refuses
    /// it, the driver does not answer, because a halt would lose the proof. The request is then repeated.
    Panic { entry: EntryId, cause: PanicText, since: Position },
    /// A committed skip or resume record.
    Resolution { resolution: Resolution, is_new_skip: bool, ends_pause: bool },
    /// The node waits for an operator, or no longer does.
    Wait(Option<Wait>),
    /// The leader knows what this node has discarded.
    DiscardReported,
    /// The start-up overwrite is used against `generation`, which `leader` leads.
    OverwriteUsed { leader: NodeId, generation: Generation },
    /// The notes about the other members. Nothing waits for them, so the driver may answer after later inputs.
    PeerNotes,
    /// The node is provisional, in an incarnation after this one. It halts if that cannot be stored.
    SetBack(Incarnation),
}

/// Something that an operator should know. The driver formats it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Report {
    Event(Event),
    /// A candidate has copied the whole log of a node that cannot lead.
    LogSynced,
    /// A member has seen this node further than its disk has come.
    SetBack {
        by: NodeId,
    },
    CatchUpTooSlow(crate::catch_up::rates::Rates),
    /// A peer says that this node is no longer a member.
    Removed {
        by: NodeId,
    },
    /// The voters are no majority of the configured ones.
    FewVoters {
        voters: usize,
        configured: usize,
    },
    /// This node has a leader, and so has `generation`, in which `node` is.
    SplitBrain {
        node: NodeId,
        generation: Generation,
    },
    SplitBrainEnded,
    /// This history serves, and another has commands that no plan has given up.
    RivalHistory(Comparison),
    Superseded(Superseded),
    /// Every voter answers, but too few have a complete log.
    Incomplete(Incomplete),
    MemberDiscarded {
        node: NodeId,
        discarded: Discarded,
    },
    /// A member's release is below the feature level that the log uses.
    PeerExcluded {
        node: NodeId,
        level: u64,
        in_use: u64,
    },
    LevelRaised(u64),
    EntrySkipped(EntryId),
    ApplyResumed(EntryId),
    /// This node halts, because it has panicked on an entry that `by` has applied.
    PanickedAlone {
        entry: EntryId,
        by: NodeId,
    },
    OverwriteUsed {
        leader: NodeId,
        generation: Generation,
    },
    /// A cluster stop was abandoned. `absent` has the members that do not respond.
    ClusterStopFailed {
        absent: Vec<NodeId>,
    },
    /// The leader holds commands back, so that the snapshots of `node` keep up.
    IntakeSlowed {
        node: NodeId,
        bytes_per_second: u64,
    },
    IntakeRestored,
    SiteSwitchBegun(SiteName),
    SiteSwitchDone(SiteName),
    SiteSwitchStalled(SiteName),
}

/// Why a node ends. If several reasons arise together, the last variant wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Stop {
    /// Stop cleanly, and start again.
    Restart(Restart),
    /// Stop cleanly with the cluster, whose last entry has this end and sequence number.
    Cluster(Position, Sequence),
    /// This build cannot apply the log. Stop cleanly, so that another build starts as a full voter.
    CannotApply,
    /// The node's state cannot be trusted. Write no clean-shutdown mark.
    Halt,
}

/// Why a node restarts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Restart {
    /// The snapshot at this position has been fetched completely.
    Snapshot(Position),
    /// The node has left its generation for a forced one, is no longer a voter, or must change its log while stopped.
    NewGeneration,
    /// The node is the designated primary and continues alone.
    Solo,
}

/// The outputs that the driver has not polled yet.
#[derive(Debug, Default)]
pub(crate) struct Outputs(VecDeque<Output>);

impl Outputs {
    pub(crate) fn push(&mut self, output: Output) {
        self.0.push_back(output);
    }

    pub(crate) fn pop(&mut self) -> Option<Output> {
        self.0.pop_front()
    }

    pub(crate) fn report(&mut self, report: Report) {
        self.push(Output::Report(report));
    }
}
