//! Validated, read-only settings. Only [`ConfigBuilder::check`](super::ConfigBuilder::check) creates them.

use core::net::{IpAddr, SocketAddr};
use core::ops::Deref;
use std::path::PathBuf;

use super::enums::{Idle, Scheduling, TransportKind};
use super::layers::Assigned;
use quorate_base::disk::DiskSettings;
use quorate_base::link::Durability;
use quorate_base::types::{GroupId, NodeId};
use quorate_io::net::faults::FaultSettings;
use quorate_journal::output::OutputRetention;
use quorate_journal::segment::retention::RetentionLimits;
use quorate_machine::service::ServiceKind;
use quorate_machine::service::built_in::book::BookLimits;

/// The validated configuration of a node. It dereferences to [`Values`], so `settings.node.id` is
/// the key `node.id`. `quorate config reference` describes each key in full.
#[derive(Clone, PartialEq, Debug)]
pub struct Settings {
    pub(super) values: Values,
    /// The value and origin of each key, for `config show`.
    pub(super) effective: Vec<(String, Option<Assigned>)>,
    /// Replaces the initial limit `events_max`, for tests that must reach it. No key sets it.
    #[doc(hidden)]
    pub small_event_queue: Option<usize>,
}

impl Deref for Settings {
    type Target = Values;

    fn deref(&self) -> &Values {
        &self.values
    }
}

/// The settings of a node, with one field per configuration section.
#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub struct Values {
    /// Constants that all nodes share.
    pub group: GroupSettings,
    /// The configured members, in ascending order of id.
    pub members: Vec<MemberSettings>,
    /// This node's id and directories.
    pub node: NodeSettings,
    /// The key file and the certificate.
    pub keys: KeySettings,
    /// UDP and multicast options.
    pub transport: TransportSettings,
    /// CPU pinning and the idle strategy.
    pub threads: ThreadSettings,
    /// Heartbeat interval and timeouts.
    pub timing: TimingSettings,
    /// Batching of disk syncs.
    pub sync: SyncSettings,
    /// The rate limit for serving lagging nodes.
    pub catch_up: CatchUpSettings,
    /// The listener and files for edge locations.
    pub edge: EdgeSettings,
    /// When snapshots are taken, and how many are kept.
    pub snapshot: SnapshotSettings,
    /// When old log segments are deleted.
    pub retention: RetentionSettings,
    /// When old output messages are deleted.
    pub output_retention: OutputRetention,
    /// Thresholds for free space and stalls.
    pub disk: DiskSettings,
    /// The background check for corruption.
    pub scrub: ScrubbingSettings,
    /// Who may use the admin socket.
    pub access: AccessSettings,
    /// Injected network faults; `None` if no fault is configured.
    pub faults: Option<FaultSettings>,
}

/// The `[group]` section.
#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub struct GroupSettings {
    /// The id that all nodes and clients of the group share.
    pub id: GroupId,
    /// The display name.
    pub name: String,
    /// The marker file of the drill that this group is; `None` for any other group.
    pub drill: Option<PathBuf>,
    /// The built-in state machine that `quorate node` runs; `echo` if the key names another service.
    pub service: ServiceKind,
    /// The limits of the `book` service.
    pub book: BookLimits,
    /// The payload size of a log segment.
    pub segment_bytes: u64,
    /// How far the leader may send ahead of what a quorum has acknowledged.
    pub window_bytes: u64,
    /// The maximum size of a command or batch.
    pub command_bytes_max: usize,
    /// The initial durability policy. A change in the log overrides it.
    pub durability: Durability,
    /// Entries between two comparisons of state hashes.
    pub state_hash_interval: u64,
    /// The maximum number of open sessions.
    pub sessions_max: usize,
    /// The maximum number of unanswered commands per session.
    pub session_in_flight_max: usize,
    /// Memory for unacknowledged replies, across all sessions.
    pub reply_bytes_total: usize,
    /// The part of that memory that one session may use.
    pub session_reply_bytes: usize,
}

/// One `[[members]]` table.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct MemberSettings {
    /// The node id; by default the index in the list.
    pub id: NodeId,
    /// The display name; by default `node-<id>`.
    pub name: String,
    /// Its DNS name, if one of its addresses uses a name. The IP of such an address is
    /// unspecified until [`Settings::resolved`] fills it in.
    pub host: Option<String>,
    /// The UDP address for replication and clients.
    pub data: SocketAddr,
    /// The UDP address for elections and other control messages.
    pub control: SocketAddr,
    /// The TCP address that serves log segments and snapshots.
    pub catch_up: SocketAddr,
    /// The election priority; 0 never leads.
    pub priority: u8,
    /// Whether the member receives the log without voting or leading.
    pub observer: bool,
    /// Its site. Only the first member's site votes in a new group.
    pub site: Option<String>,
}

/// The `[node]` section.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
#[allow(clippy::struct_excessive_bools)] // they are keys of the configuration
pub struct NodeSettings {
    /// This node's id in the member list.
    pub id: NodeId,
    /// The directory of the durable log, snapshots and node state.
    pub data_dir: PathBuf,
    /// The directory of the in-memory segments; `None` is `auto`.
    pub hot_dir: Option<PathBuf>,
    /// Local address of its sockets; `None`: the advertised addresses.
    pub bind: Option<IpAddr>,
    /// The Unix socket for admin commands.
    pub admin_socket: PathBuf,
    /// One entry in this many gets latency timestamps; 0 disables.
    pub stages_every: u64,
    /// Whether this node, as leader, may log several commands in one frame.
    pub pack_runs: bool,
    /// How long idempotency keys last while this node leads, in nanoseconds.
    #[doc(hidden)]
    pub key_lifetime_ns: u64,
    /// Whether the cluster may skip a command on which the service panics.
    pub skip_panics: bool,
    /// Whether this node, as leader, finalizes an upgrade as soon as it can.
    pub auto_finalize: bool,
    /// Whether this node creates an empty cluster without being asked to.
    pub bootstrap: bool,
}

/// The `[keys]` section.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct KeySettings {
    /// The key file; `None` if datagrams are not authenticated.
    pub file: Option<PathBuf>,
    /// This node's certificate file; `None` if connections do not use TLS.
    pub certificate: Option<PathBuf>,
}

/// The `[transport]` section.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct TransportSettings {
    /// Multicast, unicast, or a choice per member.
    pub kind: TransportKind,
    /// Multicast group; present if `kind` is [`TransportKind::Multicast`].
    pub group: Option<SocketAddr>,
    /// Whether to use source-specific multicast.
    pub source_specific: bool,
    /// Address of the interface that multicast uses.
    pub interface: IpAddr,
    /// The time to live of multicast datagrams.
    pub ttl: u8,
    /// Largest UDP payload sent, except in jumbo frames.
    pub datagram_bytes: usize,
    /// The requested size of the data socket's buffers.
    pub socket_buffer_bytes: usize,
    /// Memory for client commands and replies in transit.
    pub client_pool_bytes: usize,
    /// Whether to use UDP segmentation offload where the kernel supports it.
    pub gso: bool,
    /// Whether clients on the node's host use shared memory.
    pub shared_memory: bool,
}

/// The `[threads]` section. A CPU of `None` leaves the thread unpinned.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ThreadSettings {
    /// CPU of the core thread.
    pub core_cpu: Option<usize>,
    /// CPU of the control thread.
    pub control_cpu: Option<usize>,
    /// CPU of the sync thread.
    pub sync_cpu: Option<usize>,
    /// The core thread's idle strategy.
    pub idle: Idle,
    /// Whether to lock the process's memory in RAM.
    pub lock_memory: bool,
    /// How long the kernel busy-polls in a receive call, in microseconds; 0 disables.
    pub busy_poll_us: u32,
    /// Whether cycle times exclude time spent waiting for the CPU.
    pub own_cycles: bool,
    /// Scheduling class of the core thread.
    pub scheduling: Scheduling,
    /// Whether `threads.placement` is `dedicated`.
    pub dedicated: bool,
    /// The CPUs of all threads that are not pinned, except the core; empty if not set.
    pub background_cpus: Vec<usize>,
}

/// The `[timing]` section, in nanoseconds.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct TimingSettings {
    /// The heartbeat interval of an idle leader.
    pub heartbeat_ns: u64,
    /// The silence after which followers start an election.
    pub leader_timeout_ns: u64,
    /// The shortest and longest session timeout that a client may request.
    pub session_timeout_ns: (u64, u64),
}

/// The `[sync]` section.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct SyncSettings {
    /// How long to wait for more entries before a sync, in nanoseconds.
    pub group_delay_ns: u64,
    /// The maximum amount of log per sync.
    pub batch_bytes_max: u64,
}

/// The `[catch_up]` section.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct CatchUpSettings {
    /// The rate limit for all lagging nodes together.
    pub bytes_per_second: u64,
}

/// The `[edge]` section.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct EdgeSettings {
    /// The address on which edges connect; `None` disables the listener.
    pub listen: Option<SocketAddr>,
    /// The file that maps driver names to programs; `None` if this node runs no modules.
    pub drivers: Option<PathBuf>,
    /// The key file for fencing guards; `None` if guards are not used.
    pub guard_key: Option<PathBuf>,
}

/// The `[snapshot]` section.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct SnapshotSettings {
    /// The log growth between snapshots; 0 takes them only on request.
    pub interval_bytes: u64,
    /// The number of snapshots to keep.
    pub kept: usize,
    /// The total size of the superseded snapshots that are kept for `trace`.
    pub history_bytes: u64,
    /// The rate limit for reading the log and writing a snapshot.
    pub bytes_per_second: u64,
    /// The backlog at which the leader is slowed to this node's replay speed; 0 never slows it.
    pub backlog_bytes: u64,
}

/// The `[retention]` section.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct RetentionSettings {
    /// The size and age beyond which segments are deleted.
    pub limits: RetentionLimits,
    /// The directory to which segments are copied before deletion.
    pub archive: Option<PathBuf>,
}

/// The `[scrub]` section.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ScrubbingSettings {
    /// The interval between scrubs, in nanoseconds; 0 disables.
    pub interval_ns: u64,
    /// The rate limit for reads.
    pub bytes_per_second: u64,
}

/// The `[access]` section. Each entry is a user, or a group with the prefix `@`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AccessSettings {
    /// Who may run read-only admin commands.
    pub view: Vec<String>,
    /// Who may also run commands that lose no data.
    pub operate: Vec<String>,
    /// Who may run all commands: `access.unsafe`.
    pub all: Vec<String>,
}

impl AccessSettings {
    /// Whether any list has an entry.
    #[must_use]
    pub fn names_somebody(&self) -> bool {
        [&self.view, &self.operate, &self.all].into_iter().any(|list| !list.is_empty())
    }
}

impl Settings {
    /// Every key in order, with its value and origin; `None` for an unset key without a default.
    #[must_use]
    pub fn effective(&self) -> &[(String, Option<Assigned>)] {
        &self.effective
    }

    /// The value and origin of a key, unless it is unset.
    pub(super) fn assigned(&self, key: &str) -> Option<&Assigned> {
        self.effective.iter().find(|(name, _)| name == key)?.1.as_ref()
    }

    /// The value of `output.reader_bytes`.
    #[doc(hidden)]
    #[must_use]
    pub fn output_reader_bytes(&self) -> u64 {
        match self.assigned("output.reader_bytes").map(|it| &it.value) {
            Some(super::Value::Number(bytes)) => *bytes,
            _ => u64::MAX,
        }
    }

    /// The value of `access.operators`.
    #[doc(hidden)]
    #[must_use]
    pub fn operator_list(&self) -> Option<PathBuf> {
        match self.value("access.operators")? {
            super::value::Value::Path(path) => Some(path.clone()),
            _ => None,
        }
    }

    /// The effective value of a key.
    pub(super) fn value(&self, key: &str) -> Option<&super::value::Value> {
        let (_, assigned) = self.effective.iter().find(|(name, _)| name == key)?;
        Some(&assigned.as_ref()?.value)
    }

    /// This node's entry in the member list.
    #[must_use]
    pub fn own(&self) -> &MemberSettings {
        let own = self.values.members.iter().find(|member| member.id == self.values.node.id);
        own.expect("checked: it is one of them")
    }
}
