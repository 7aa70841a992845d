//! Watches the node, its clock, its network and its service, for the status and the events.

pub(crate) mod clock;
mod drop_stats;
mod health;
mod held_events;
mod latency;
pub(crate) mod network;
mod service;
pub(crate) mod slow;
mod view;

use std::sync::Arc;

use self::clock::ClockMonitor;
use self::drop_stats::DropStats;
use self::health::HealthHandler;
use self::held_events::HeldEvents;
use self::latency::LatencyHandler;
use self::network::NetworkMonitor;
use self::service::ServiceMonitor;
use self::slow::SlowMonitor;
use self::view::ClusterView;
use super::cluster::address_book::AddressBook;
use crate::node::threads::monitoring::Monitoring;
use crate::node::threads::run_queue::RunQueueWatch;
use quorate_admin::status::Identity;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_admin::telemetry::histogram::Histogram;
use quorate_base::link::SharedWords;
use quorate_base::types::Nanos;
use quorate_control::controller::Controller;
use quorate_io::clock::SystemClock;
use quorate_monitoring::doctor::Responder;
use quorate_sdk::config::Settings;

pub(crate) struct Monitor {
    pub(crate) identity: Identity,
    pub(crate) service: ServiceMonitor,
    pub(crate) slow: SlowMonitor,
    /// The threads that answer health probes while this one cannot.
    pub(crate) probes: Arc<Monitoring>,
    pub(super) view: ClusterView,
    pub(super) health: HealthHandler,
    pub(super) held: HeldEvents,
    pub(super) latency: LatencyHandler,
    pub(super) network: NetworkMonitor,
    pub(super) clock: ClockMonitor,
    pub(super) dropped: DropStats,
    /// Answers `quorate doctor`.
    pub(super) responder: Responder,
    run_queue: RunQueueWatch,
}

impl Monitor {
    /// The sync thread fills `sync_durations`.
    pub(crate) fn new(
        settings: &Settings,
        identity: Identity,
        probes: Arc<Monitoring>,
        network: NetworkMonitor,
        clock: ClockMonitor,
        (run_queue, slow): (RunQueueWatch, SlowMonitor),
        sync_durations: Arc<Histogram>,
    ) -> Self {
        Self {
            identity,
            service: ServiceMonitor::new(),
            slow,
            probes,
            view: ClusterView::new(SystemClock.now()),
            health: HealthHandler::new(settings.timing.heartbeat_ns),
            held: HeldEvents::default(),
            latency: LatencyHandler::new(sync_durations),
            network,
            clock,
            dropped: DropStats::default(),
            responder: Responder::new(settings),
            run_queue,
        }
    }

    /// Updates what the status and the metrics show, and reports what has changed.
    pub(super) fn observe(
        &mut self,
        now: Nanos,
        words: &SharedWords,
        controller: &Controller,
        addresses: &AddressBook,
        events: &mut EventSink,
    ) {
        let election = controller.election();
        self.run_queue.look(now);
        self.service.report_faults(now, words, election, events);
        self.view.follow(words, controller);
        self.health.lag.look(election.leads(), self.view.quorum(), words);
        self.health.lacks_space = election.lacks_space();
        self.latency.record_commits(now, election.leads(), words);
        self.network.report_changes(now, words, addresses, controller.histories(), events);
        NetworkMonitor::share_absent_voters(words, election, controller.members());
    }
}
