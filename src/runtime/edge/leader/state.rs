//! The state that the leader's location handlers share.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;

use serde_json::Value;

use crate::edge::{
    CallId, Calls, Change, ClusterLocations, End, Instance, Ledger, LinkId, Ownership, Served,
    Task, TaskReport, Token,
};
use crate::frame::locations::{Record, RecordId};
use crate::link::{ControlLink, Wake};
use crate::runtime::edge::net::listener::ListenerHandle;
use crate::runtime::edge::supervisor::{DesiredState, SupervisorHandle};
use crate::session::Locations;
use crate::types::{Nanos, Position};

/// What the group knows of its locations, as far as this node applied its log.
#[derive(Debug)]
pub(crate) struct LocationHandler {
    pub(crate) known: Locations,
    /// While this node leads: who is in charge of them.
    pub(crate) masters: ClusterLocations,
    /// Where their edges connect, if they can.
    pub(crate) listener: Option<ListenerHandle>,
    /// What runs their modules, if this node does.
    pub(crate) supervisor: Option<SupervisorHandle>,
    /// The number of the last order to it, and with what each place was last to run.
    pub(crate) driven: (u64, BTreeMap<usize, DesiredState>),
    /// Whether a system without a location has a module with a driver.
    pub(crate) has_unassigned: bool,
    /// The token with which this node was last told to run those modules.
    pub(crate) unassigned_token: Option<Token>,
    /// The connected edges that run an older release.
    pub(crate) old_edges: BTreeMap<LinkId, OldEdge>,
    /// What modules are to do.
    pub(crate) tasks: Tasks,
    /// When each side was in charge by itself.
    pub(crate) ledgers: Ledgers,
    /// Since its start this node has led, or followed somebody: the group is not just starting.
    pub(crate) booted: bool,
    /// When this node began to lead last.
    pub(crate) led_at: Nanos,
    /// What clients of locations want otherwise.
    pub(crate) changes: Vec<PendingChange>,
    /// Where edges serve clients, until the log has it; and when it is ordered next.
    pub(crate) served: BTreeMap<RecordId, (SocketAddr, Nanos)>,
    /// What each edge was told last of its location.
    pub(crate) reported: HashMap<LinkId, Vec<Record>>,
    /// How far each edge's copy of the log was, and the log then.
    pub(crate) copied: HashMap<LinkId, [Position; 2]>,
    /// When it was told last that somebody was refused there.
    pub(crate) refused_at: Nanos,
    /// The location whose window was looked at last, and when.
    pub(crate) window: (usize, Nanos),
}

/// What the location handler needs from the control thread to append records.
#[derive(Clone, Copy)]
pub(crate) struct CorePort<'a> {
    pub(crate) link: &'a ControlLink,
    /// Wakes the core thread.
    pub(crate) waker: &'a dyn Wake,
    /// Whether this node is the leader.
    pub(crate) leads: bool,
    /// The cluster feature level in force.
    pub(crate) feature_level: u64,
}

impl CorePort<'_> {
    /// Offers a record to the core. It is dropped if the channel is full, so callers resubmit.
    pub(crate) fn propose(self, record: &Record) {
        let _ = self.link.to_locations.try_send(*record);
        self.waker.wake();
    }
}

/// A connected edge that runs an older release.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OldEdge {
    /// The feature level that its handshake has shown.
    pub(crate) level: u64,
    /// An event has said that it may not read runs.
    pub(crate) is_reported: bool,
}

/// A change that is under way.
#[derive(Debug)]
pub(crate) struct PendingChange {
    pub(crate) link: LinkId,
    pub(crate) location: RecordId,
    pub(crate) change: Change,
    /// When it is looked again what came of it.
    pub(crate) next: Nanos,
}

/// Those that may differ from what the log has, and when each may be ordered next.
pub(crate) type Ledgers = BTreeMap<RecordId, (Ledger, Nanos)>;

/// The tasks of this leadership.
#[derive(Debug, Default)]
pub(crate) struct Tasks {
    /// By the number that whoever asked has drawn.
    pub(crate) asked: BTreeMap<u64, TrackedTask>,
    /// What edges are asked, and what this is called there.
    pub(crate) calls: BTreeMap<RecordId, (Calls<Task>, BTreeMap<u64, u64>)>,
    pub(crate) links: BTreeMap<LinkId, RecordId>,
    /// Tasks that modules want of others; and what came of those, to be told.
    pub(crate) callers: HashMap<u64, Caller>,
    pub(crate) called: Vec<(Caller, End<TaskReport>)>,
    /// What edges, each in its life, want of modules elsewhere.
    pub(crate) served: BTreeMap<RecordId, (Instance, Served<TaskReport>)>,
    /// When it is looked next which are too late.
    pub(crate) look_at: Nanos,
}

#[derive(Debug)]
pub(crate) struct TrackedTask {
    /// It is known what came of it.
    pub(crate) end: Option<Value>,
    /// Until then it is to be done; or that is known.
    pub(crate) until: Nanos,
    /// It is done on this node, which was in charge with that.
    pub(crate) here: Option<Ownership>,
    /// The module, or the location.
    pub(crate) target: RecordId,
    /// How long that is known, ns.
    pub(crate) kept_ns: u64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Caller {
    /// A module on this node; what runs it knows the call by this number.
    Here(u64),
    /// One at the edge of this location, or a client there.
    Edge(RecordId, CallId),
    /// A client on that connection, which calls it so.
    Client(LinkId, CallId),
}
