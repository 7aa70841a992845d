//! The state that the leader's location handlers share.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;

use serde_json::Value;

use crate::net::listener::ListenerHandle;
use crate::supervisor::{DesiredState, SupervisorHandle};
use quorate_base::frame::locations::{Record, RecordId};
use quorate_base::link::{ControlLink, Wake};
use quorate_base::types::{Nanos, Position};
use quorate_handoff::{
    CallId, Calls, Change, ClusterLocations, End, Instance, Ledger, LinkId, ModuleCounts,
    Ownership, Served, Task, TaskReport, Token,
};
use quorate_machine::session::Locations;

/// The locations as of this node's applied log, and the leader's state for serving them.
#[derive(Debug)]
pub struct LocationHandler {
    pub known: Locations,
    /// The ownership state machines. They are active only while this node leads.
    pub masters: ClusterLocations,
    /// The edge listener, if one is configured.
    pub listener: Option<ListenerHandle>,
    /// The module supervisor, if this node has one.
    pub supervisor: Option<SupervisorHandle>,
    /// The number of the last command to the supervisor, and the last desired state of each
    /// location.
    pub(crate) driven: (u64, BTreeMap<usize, DesiredState>),
    /// Whether a system without a location has a module with a driver.
    pub(crate) has_unassigned: bool,
    /// The token with which this node was last told to run those modules.
    pub(crate) unassigned_token: Option<Token>,
    /// For each connected edge that trusts it, the authority that was this node's newest at the handshake.
    pub(crate) trusted: BTreeMap<LinkId, u64>,
    /// A message for each location whose recorded commit this node cannot check out.
    pub missing_code: Vec<String>,
    /// The connected edges whose invitation has yet to find room in the listener's queue.
    pub(crate) uninvited: Vec<LinkId>,
    /// What each connected edge has reported about its modules.
    pub(crate) edge_counts: BTreeMap<LinkId, ModuleCounts>,
    /// The number of modules that keep failing on this node, by the slot of their location.
    pub(crate) failing_here: BTreeMap<usize, u16>,
    pub tasks: Tasks,
    /// The periods in which each side acted alone.
    pub(crate) ledgers: Ledgers,
    /// This node has led or followed since it started, so the cluster is not just starting.
    pub(crate) booted: bool,
    /// When this node last became the leader.
    pub(crate) led_at: Nanos,
    /// Module changes from location clients that have not committed yet.
    pub changes: Vec<PendingChange>,
    /// The edges' client addresses that the log lacks, each with the time of its next proposal.
    pub(crate) served: BTreeMap<RecordId, (SocketAddr, Nanos)>,
    /// The records that were last sent to each edge.
    pub reported: HashMap<LinkId, Vec<Record>>,
    /// The end of each edge's log copy, and the end of the leader's log at that time.
    pub(crate) copied: HashMap<LinkId, [Position; 2]>,
    /// When a rejected peer was last reported.
    pub(crate) refused_at: Nanos,
    /// The location whose restore window was checked last, and when.
    pub window: (usize, Nanos),
}

/// What the location handler needs from the control thread to append records.
#[derive(Clone, Copy)]
pub struct CorePort<'a> {
    pub link: &'a ControlLink,
    /// Wakes the core thread.
    pub waker: &'a dyn Wake,
    /// Whether this node is the leader.
    pub leads: bool,
}

impl CorePort<'_> {
    /// Offers a record to the core. It is dropped if the channel is full, so callers resubmit.
    pub fn propose(self, record: &Record) {
        let _ = self.link.to_locations.try_send(*record);
        self.waker.wake();
    }
}

/// A module change that has not committed yet.
#[derive(Debug)]
pub struct PendingChange {
    pub link: LinkId,
    pub location: RecordId,
    pub(crate) change: Change,
    /// When to check its result again.
    pub next: Nanos,
}

/// The ledgers that may differ from the logged ones, each with the time of its next proposal.
pub(crate) type Ledgers = BTreeMap<RecordId, (Ledger, Nanos)>;

/// The module tasks of this leader's term.
#[derive(Debug, Default)]
pub struct Tasks {
    /// The tasks, by the random number that their requester chose.
    pub asked: BTreeMap<u64, TrackedTask>,
    /// For each location, the tasks sent to its edge, and a map between call IDs and task numbers.
    pub calls: BTreeMap<RecordId, (Calls<Task>, BTreeMap<u64, u64>)>,
    pub(crate) links: BTreeMap<LinkId, RecordId>,
    /// The caller of each task that was started for a module or a location client.
    pub(crate) callers: HashMap<u64, Caller>,
    pub(crate) called: Vec<(Caller, End<TaskReport>)>,
    /// For each location, its edge's process instance and the calls received from it.
    pub(crate) served: BTreeMap<RecordId, (Instance, Served<TaskReport>)>,
    /// When to check for expired tasks next.
    pub(crate) look_at: Nanos,
}

#[derive(Debug)]
pub struct TrackedTask {
    /// The result, once the task has ended.
    pub end: Option<Value>,
    /// The task's deadline or, once it has ended, the time at which its result is dropped.
    pub until: Nanos,
    /// This node's authority, if the task runs here.
    pub(crate) here: Option<Ownership>,
    /// The module, or the location.
    pub target: RecordId,
    /// How long the result is kept.
    pub(crate) kept_ns: u64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Caller {
    /// A module on this node, with the supervisor's number for the call.
    Here(u64),
    /// A module or a client at the edge of this location.
    Edge(RecordId, CallId),
    /// A client, with its connection and its own ID for the call.
    Client(LinkId, CallId),
}
