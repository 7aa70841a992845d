//! The state of the control thread.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use crossbeam_channel::{Receiver, Sender};

use super::clock_monitor::ClockMonitor;
use super::cluster_settings::ClusterSettings;
use super::cluster_view::ClusterView;
use super::core_link::CoreLink;
use super::crash_watch::CrashWatch;
use super::drop_stats::DropStats;
use super::exports::Exports;
use super::feature_level::LevelHandler;
use super::group_survey::GroupSurvey;
use super::health::HealthHandler;
use super::identities::IdentityHandler;
use super::key_reload::KeyHandler;
use super::latency::LatencyHandler;
use super::membership::Membership;
use super::network_monitor::NetworkMonitor;
use super::overwrite::OverwriteHandler;
use super::recovery::RecoveryHandler;
use super::restart::Restart;
use super::service_monitor::ServiceMonitor;
use super::shutdown::GroupStop;
use super::skip::SkipHandler;
use super::subscribers::SubscriberHandler;
use crate::control::controller::Controller;
use crate::io::clock::HostClock;
use crate::io::wake::Waker;
use crate::journal::segment::allocator::KeeperEvent;
use crate::journal::state::node_state::NodeStateStore;
use crate::link::Shared;
use crate::runtime::admin::authorization::Access;
use crate::runtime::admin::forward::Forwarded;
use crate::runtime::admin::status::Identity;
use crate::runtime::doctor::Responder;
use crate::runtime::edge::leader::LocationHandler;
use crate::runtime::environment::{FileOf, Storage};
use crate::runtime::node::catch_up::CatchUpHandler;
use crate::runtime::node::disk_activity::DiskActivity;
use crate::runtime::node::maintenance::recording::RecordingHandler;
use crate::runtime::node::maintenance::retention::RetentionHandler;
use crate::runtime::node::maintenance::snapshots::SnapshotHandler;
use crate::runtime::node::monitoring::Monitoring;
use crate::runtime::node::output::OutputHandler;
use crate::runtime::node::panic_guard::PanicGuard;
use crate::runtime::node::run_queue::RunQueueWatch;
use crate::runtime::telemetry::event_sink::EventSink;
use crate::types::GroupId;

/// Everything that the control thread owns.
pub(crate) struct ControlThread<E: Storage> {
    pub(crate) group: GroupId,
    pub(crate) identity: Identity,
    pub(crate) controller: Controller,
    pub(crate) crash_watch: CrashWatch,
    pub(crate) view: ClusterView,
    pub(crate) health: HealthHandler,
    pub(crate) latency: LatencyHandler,
    pub(crate) disk_activity: Arc<DiskActivity>,
    pub(crate) members: Membership,
    pub(crate) settings: ClusterSettings,
    pub(crate) levels: LevelHandler,
    pub(crate) recording: RecordingHandler,
    pub(crate) output: OutputHandler,
    pub(crate) skips: SkipHandler,
    pub(crate) guard: Arc<PanicGuard>,
    pub(crate) service: ServiceMonitor,
    pub(crate) group_stop: GroupStop,
    pub(crate) restart: Restart<E::Disk>,
    pub(crate) recovery: RecoveryHandler,
    pub(crate) overwrite: OverwriteHandler,
    pub(crate) locations: LocationHandler,
    pub(crate) catch_up: CatchUpHandler,
    pub(crate) snapshots: SnapshotHandler,
    pub(crate) retention: RetentionHandler,
    pub(crate) network: NetworkMonitor,
    pub(crate) wall: ClockMonitor,
    pub(crate) run_queue: RunQueueWatch,
    pub(crate) dropped: DropStats,
    pub(crate) keys: KeyHandler,
    /// `None` if the node serves no output streams.
    pub(crate) subscribers: Option<SubscriberHandler>,
    /// `None` if the node has no HTTP server.
    #[cfg(feature = "http")]
    pub(crate) http: Option<super::http::HttpHandler>,
    pub(crate) monitoring: Arc<Monitoring>,
    pub(crate) identities: IdentityHandler,
    /// Answers `quorate doctor`.
    pub(crate) responder: Responder,
    pub(crate) access: Access,
    pub(crate) forwarded: Forwarded,
    pub(crate) survey: GroupSurvey,
    pub(crate) exports: Exports,
    pub(crate) core: CoreLink,
    pub(crate) store: Arc<NodeStateStore<FileOf<E>>>,
    pub(crate) shared: Shared,
    pub(crate) clock: HostClock,
    pub(crate) events: EventSink,
    /// Reports of the segment allocator.
    pub(crate) allocator: Receiver<KeeperEvent>,
    /// Write and sync errors of the sync thread.
    pub(crate) sync_failures: (Sender<String>, Receiver<String>),
    /// Set from outside to stop the node.
    pub(crate) stop: Arc<AtomicBool>,
    /// Set by this thread when all others must end.
    pub(crate) ended: Arc<AtomicBool>,
    /// Woken after `ended` is set.
    pub(crate) sleepers: Vec<Waker>,
}
