//! The state of the control thread.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::admin::Admin;
use super::calls::CallHandler;
use super::cluster::Cluster;
use super::cluster::departure::Departure;
use super::core_link::CoreLink;
use super::fix_sessions::FixHandler;
use super::monitor::Monitor;
use super::security::Security;
use super::storage::NodeStorage;
use super::subscribers::SubscriberHandler;
use crate::messages::MessagePort;
use crate::node::catch_up::CatchUpHandler;
use crate::node::threads::panic_guard::PanicGuard;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::link::Shared;
use quorate_base::types::GroupId;
use quorate_control::controller::Controller;
use quorate_edge::leader::LocationHandler;
use quorate_io::wake::Waker;
use quorate_sdk::config::permit::Permit;

/// Everything that the control thread owns.
pub(crate) struct ControlThread {
    pub(crate) group: GroupId,
    pub(crate) controller: Controller,
    pub(crate) admin: Admin,
    pub(crate) cluster: Cluster,
    pub(crate) departure: Departure,
    /// The permit of `quorate init`, until the cluster exists.
    pub(crate) permit: Option<Permit>,
    pub(crate) monitor: Monitor,
    pub(crate) security: Security,
    pub(crate) storage: NodeStorage,
    pub(crate) core: CoreLink,
    pub(crate) catch_up: CatchUpHandler,
    pub(crate) locations: LocationHandler,
    /// `None` if the service does not accept FIX sessions.
    pub(crate) fix: Option<FixHandler>,
    pub(crate) calls: CallHandler,
    pub(crate) messages: MessagePort,
    /// `None` if the node serves no output streams.
    pub(crate) subscribers: Option<SubscriberHandler>,
    pub(crate) shared: Shared,
    pub(crate) events: EventSink,
    pub(crate) guard: Arc<PanicGuard>,
    /// Set from outside to stop the node.
    pub(crate) stop: Arc<AtomicBool>,
    /// Set by this thread when all others must end.
    pub(crate) ended: Arc<AtomicBool>,
    /// Woken after `ended` is set.
    pub(crate) sleepers: Vec<Waker>,
}
