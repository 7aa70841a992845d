//! Repairs a damaged log from peers before the node starts.
//!
//! [`StartupRepair`] makes the decisions. This module gives it a repair worker and the catch-up
//! transport, which also serves peers that are repairing their own logs.

use core::mem::discriminant;
use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use crate::erased::{AnyDisk, AnyEnvironment};
use crate::node::catch_up::transport::{
    CatchUpTransport, TlsFailure, TransferCommand, TransferLink, TransferSettings,
};
use crate::node::control::cluster::address_book::reachable;
use crate::node::start::open::recovery;
use crate::node::start::settings::{carrier_settings, repair_worker, repairs_machine};
use crate::node::{NodeError, NodeOptions, host};
use quorate_admin::telemetry::event_sink::{EventSink, Outputs};
use quorate_base::frame::Predecessor;
use quorate_base::frame::members::MemberList;
use quorate_base::link::{NoWake, Shared, SharedWords};
use quorate_base::types::{Generation, NodeId};
use quorate_control::catch_up::CatchUpRequest;
use quorate_control::repair::RepairOutput;
use quorate_control::repair::startup::{Progress, StartupRepair, peers};
use quorate_io::clock::SystemClock;
use quorate_journal::Disk;
use quorate_journal::recovery::{DamagedRange, readable_members};
use quorate_journal::repair::worker::RepairWorker;
use quorate_sdk::config::Settings;

/// Sleep when there is nothing to do.
const IDLE_SLEEP: Duration = Duration::from_millis(1);

/// The damage that recovery found.
pub(crate) struct Damaged<'a> {
    pub(crate) ranges: &'a [DamagedRange],
    /// The log was synced up to here.
    pub(crate) certain: Predecessor,
    /// This node's generation. Peers of another generation are refused.
    pub(crate) generation: Generation,
}

/// Repairs the damaged segments. Returns whether all of them are repaired.
pub(crate) fn mend(
    environment: &dyn AnyEnvironment,
    settings: &Settings,
    options: &NodeOptions,
    outputs: &Outputs,
    disk: &AnyDisk,
    damaged: &Damaged<'_>,
) -> Result<bool, NodeError> {
    let &Damaged { ranges, certain, generation } = damaged;
    let Some(to_fetch) = ranges.iter().map(DamagedRange::to_fetch).collect::<Option<Vec<_>>>()
    else {
        return Ok(false);
    };
    let Some(mut net) = environment.catch_up(settings)? else { return Ok(false) };
    let mut events = outputs.open(settings).map_err(host("opening events.jsonl"))?;
    for range in ranges {
        let segment = range.from.segment_base(settings.group.segment_bytes);
        events.corruption_found(&range.file, range.offset, segment, range.from, range);
    }
    let logged =
        readable_members(disk, &recovery(settings), certain.position).map_err(|error| {
            NodeError::Recovery { directory: settings.node.data_dir.clone(), error }
        })?;
    let logged = reachable(settings, &logged).0;
    let unlisted = settings.hosts().filter(|(node, _)| logged.find(*node).is_none());
    let hosts = logged.hosts().chain(unlisted).map(|(node, host)| (node, host.to_owned()));
    net.set_hosts(&hosts.collect::<Vec<_>>());
    let addresses = peer_addresses(settings, &logged);
    let mut repairs = repairs_machine(settings);
    repairs.set_nodes(settings.node.id, addresses.iter().map(|(node, _)| *node));
    let machine =
        StartupRepair::new(SystemClock.now(), repairs, to_fetch.into_iter(), certain.position);
    let mut worker = repair_worker(settings, disk.clone(), Arc::new(SharedWords::default()));
    worker.not_running(certain);

    // The transport reads what it may serve from the shared counters.
    let (served, source): (Shared, _) = (Arc::new(SharedWords::default()), machine.source());
    served.words().generation.store(generation.to_u64(), Ordering::Release);
    served.words().commit.store(source.committed.0.0, Ordering::Release);
    served.words().durable.store(source.durable.0, Ordering::Release);
    let config = TransferSettings { addresses, ..carrier_settings(settings) };
    let ended = Arc::<AtomicBool>::default();
    let (transport, link) = CatchUpTransport::new(
        config,
        disk.clone(),
        net,
        served,
        Arc::clone(&ended),
        Arc::new(NoWake),
    )
    .map_err(host("cannot open the catch-up transport"))?;
    let builder = thread::Builder::new().name("quorate-repair".to_owned());
    let thread =
        builder.spawn(move || transport.run()).map_err(host("cannot start the repair thread"))?;

    let repaired = drive(machine, worker, &link, &mut events, &options.stop);
    ended.store(true, Ordering::Release);
    let _ = link.waker.wake(); // it also wakes by itself
    // The node binds the same port next.
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    Ok(repaired)
}

/// The catch-up address of each peer: from the log, or else from the configuration.
fn peer_addresses(settings: &Settings, logged: &MemberList) -> Vec<(NodeId, SocketAddr)> {
    let configured = &settings.resolved().members;
    let address = |node: NodeId| match logged.find(node) {
        Some(member) => Some(member.catch_up.into()),
        None => configured.iter().find(|member| member.id == node).map(|member| member.catch_up),
    };
    let peers = peers(logged, configured.iter().map(|member| member.id));
    peers.into_iter().filter_map(|node| Some((node, address(node)?))).collect()
}

/// Runs the repair until it ends or the node is told to stop. Returns whether it succeeded.
fn drive<D: Disk + Clone>(
    mut machine: StartupRepair,
    mut worker: RepairWorker<D>,
    link: &TransferLink,
    events: &mut EventSink,
    stop: &AtomicBool,
) -> bool {
    // Peers are asked again and again. Each kind of certificate problem is reported once per peer.
    let mut reported = HashSet::new();
    while !stop.load(Ordering::Acquire) {
        let now = SystemClock.now();
        let mut busy = worker.step(now) > 0;
        while let Some(report) = worker.poll_report() {
            machine.handle(now, report);
        }
        for input in link.news.try_iter() {
            machine.lane(now, &input);
        }
        for TlsFailure { who, fault, .. } in link.unproven.try_iter() {
            if reported.insert((who.clone(), discriminant(&fault))) {
                events.repair_peer_unproven(&who, &fault);
            }
        }
        let progress = machine.tick(now);
        while let Some(output) = machine.poll() {
            busy = true;
            match output {
                RepairOutput::Order(order) => worker.obey(order),
                RepairOutput::Ask(to, request) => ask(link, to, request),
                RepairOutput::Event(event) => events.repair(&event),
            }
        }
        match progress {
            Progress::Repairing if busy => {}
            Progress::Repairing => thread::sleep(IDLE_SLEEP),
            Progress::Repaired => return true,
            Progress::GaveUp => return false,
        }
    }
    false
}

fn ask(link: &TransferLink, to: NodeId, request: CatchUpRequest) {
    let order = match request {
        CatchUpRequest::Snapshot(request) => TransferCommand::AskForRepair(to, request),
        request => TransferCommand::Ask(to, request),
    };
    // A request that is lost here times out and is repeated.
    let _ = link.orders.try_send(order);
    let _ = link.waker.wake();
}
