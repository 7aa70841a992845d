//! Builds a node's threads, connects them with channels, and starts them on their CPUs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread::{self, JoinHandle};

use crossbeam_channel::{Sender, bounded};

use super::application::{Assemble, Assembled, Inputs, RunAllocator, RunCore};
use super::catch_up::CatchUpHandler;
use super::catch_up::transport::CatchUpTransport;
use super::checked_time::CheckedTime;
use super::control::admin::Admin;
#[cfg(feature = "http")]
use super::control::admin::http::HttpHandler;
use super::control::cluster::Cluster;
use super::control::cluster::feature_level::{LevelHandler, level_markers};
use super::control::cluster::membership::Membership;
use super::control::cluster::overwrite::OverwriteHandler;
use super::control::cluster::settings::ClusterSettings;
use super::control::cluster::skip::SkipHandler;
use super::control::core_link::CoreLink;
use super::control::monitor::Monitor;
use super::control::monitor::clock::ClockMonitor;
use super::control::monitor::network::NetworkMonitor;
use super::control::security::Security;
use super::control::security::identities::IdentityHandler;
use super::control::storage::NodeStorage;
use super::control::storage::disk::NodeDisk;
use super::control::storage::restart::DivergenceRecord;
use super::control::subscribers::SubscriberHandler;
use super::control::{ControlThread, Ended, Sources};
use super::maintenance::recording::recording;
use super::maintenance::retention::{
    RetentionHandler, RetentionWork, archive, release_below_bytes, retention,
};
use super::maintenance::run_search::RunSearch;
use super::maintenance::scrub::{RepairHandler, scrubbing};
use super::maintenance::snapshots::SnapshotThread;
use super::open::{Front, MODULES_FOLDER, Opened};
use super::output::{KeeperThread, OutputBells, WriterThread, output_threads};
use super::panic_guard::{Activity, PanicGuard};
use super::placement::CorePlacement;
use super::run_queue::RunQueueWatch;
use super::settings::{carrier_settings, identity, node_settings, retainer_settings};
use super::threads::{
    Common, CoreThread, Gathering, Hurry, SegmentAllocatorThread, SyncThread, idle_kind,
};
use super::{NodeError, NodeOptions, host, query_shield};
use crate::io::clock::HostClock;
use crate::io::disk::archive::ArchiveFolder;
use crate::io::disk::files::HostDisk;
use crate::io::process::background;
use crate::io::process::cpu::{self, Refused};
use crate::io::process::panic_shield::Shield;
use crate::io::wake::{Parker, Waker, parking};
use crate::journal::output::OutputFloor;
use crate::journal::snapshot::Stamp;
use crate::link::{CoreWakers, Shared, Wake};
use crate::node::parts::{Connections, RecoveredLog, ReplayedState};
use crate::node::settings::NodeSettings;
use crate::replica::maintenance::output_start::StartedOutput;
use crate::replica::maintenance::recorder::Records;
use crate::replica::retainer::Retainer;
use crate::replica::snapshotter::Snapshotter;
use crate::runtime::config::{EdgeSettings, Scheduling, Settings};
use crate::runtime::edge::leader::LocationHandler;
use crate::runtime::edge::leader::log_server::LogServer;
use crate::runtime::edge::net::listener::EdgeListener;
use crate::runtime::edge::supervisor::{
    CrewOptions, SupervisorHandle, SupervisorRunner, open_supervisor,
};
use crate::runtime::environment::LaneNet;
use crate::runtime::erased::{AnyDisk, AnyService};
use crate::runtime::idle::Idler;
use crate::runtime::security::certificates::Credentials;
use crate::runtime::subscription::server::{Links, Server};
use crate::service::schema::BuildSchema;
use crate::service::{Service, ServiceKind};
use crate::session::State;
use crate::types::Nanos;

/// Priority of a core thread of class fifo: above everything ordinary, below the kernel's own.
const FIFO_PRIORITY: u8 = 10;
/// How often the designated primary's wait is doubled after failed attempts to continue alone.
const SOLO_DOUBLINGS_MAX: u32 = 7;

/// A node whose log is recovered, whose sockets are open and whose state is replayed.
pub(super) struct Ready {
    pub(super) opened: Opened,
    pub(super) front: Front,
    pub(super) bells: Wakers,
    pub(super) assemble: Assemble,
    pub(super) replayed: ReplayedState<AnyService>,
    pub(super) snapshotter: Snapshotter<AnyDisk, AnyService>,
    /// The snapshot that the state begins with.
    pub(super) newest: Option<Stamp>,
    /// The replay hashes that earlier runs recorded.
    pub(super) records: Records,
    pub(super) guard: Arc<PanicGuard>,
    pub(super) skips: SkipHandler,
    pub(super) output: StartedOutput<AnyDisk>,
}

/// Builds every thread's machine and shell; nothing runs yet.
pub(super) fn wire(
    settings: &Settings,
    options: &NodeOptions,
    ready: Ready,
) -> Result<Threads, NodeError> {
    let Ready {
        opened,
        front,
        bells,
        assemble,
        replayed,
        snapshotter,
        newest,
        records,
        guard,
        skips,
        output,
    } = ready;
    let Opened { lock, disk, hot, store, recovered, shared, forced, monitoring, .. } = opened;
    let Front { sources, control_waker: waker, network, catch_up, keys, mut events } = front;
    let state = &replayed.state;
    let (sleepers, multicast) = (bells.wakers(), network.is_multicast());
    let identity = identity(settings, state.service().name(), multicast);
    let cluster_settings = ClusterSettings::new(state, settings.group.durability);
    let (identities, identity_link) =
        IdentityHandler::new(settings.group.id, state.identities().registry(), keys.guard.keys());
    let level_handler = LevelHandler::new(settings, state);
    let (recording_work, recording, recorder) =
        recording(disk.clone(), records, &settings.node.data_dir);
    let (ended, shared_cpu) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(true)));
    let (scrub, repairs) = scrubbing(settings, disk.clone(), &shared, &waker, &recovered.report);
    let (carrier, lane) = lane(settings, catch_up, &disk, repairs, (&shared, &ended, &waker))?;
    let carrier = carrier.map(|carrier| carrier.with_output(output.store.history()));
    let (edges, locations) = locations(settings, state, options, (&disk, &shared, &waker, &ended))?;
    #[cfg(feature = "http")]
    let http = monitoring
        .http()
        .map(|end| HttpHandler::new(end, Arc::clone(&waker), output.store.reader()));
    let wakers = CoreWakers { control: Arc::clone(&waker), sync: Arc::new(bells.sync.1) };
    let time = CheckedTime::default();
    let (retention_work, retention) =
        retention_parts(settings, &disk, &shared, output.store.floor(), time.clone());
    let segment_bytes = settings.group.segment_bytes;
    let control_disk = NodeDisk { disk: disk.clone(), store: Arc::clone(&store), segment_bytes };
    let snapshot_at = newest.as_ref().map(|stamp| stamp.before.position);
    let runs = RunSearch::new(settings, (disk.clone(), Arc::clone(&shared)), state, snapshot_at);
    let monitor = NetworkMonitor::new(settings, &*network);
    let wall = ClockMonitor::new(settings.node.id, time.clone());
    let schema = state.schema().build().map_or(&[][..], BuildSchema::json);

    let primary_second_ns = Nanos::SECOND << options.alone_tries.min(SOLO_DOUBLINGS_MAX);
    let node = NodeSettings { multicast, primary_second_ns, ..node_settings(settings) };
    let markers = level_markers(settings);
    let log = RecoveredLog { disk, hot, store: Arc::clone(&store), recovered, markers };
    let connections = Connections {
        shared: Arc::clone(&shared),
        wakers,
        outlet: options.outlet.clone(),
        output: Some(output.tap),
        recorder: Some(recorder),
        identities: Some(identity_link),
    };
    let Assembled { core, syncer, allocator, mut control } =
        assemble(settings, &node, Inputs { log, replayed, network, connections });
    let (logged, changes) = (&control.logged, &mut control.settings.members);
    let members = Membership::new(settings, logged, changes, waker, &mut events);
    let overwrite = OverwriteHandler::new(settings, logged, forced.clone(), &mut events);
    let (controller, control_link) = control.start(HostClock.now(), overwrite.modes());

    let idler = Idler::new(idle_kind(&settings.threads), bells.core.0, Arc::clone(&shared_cpu));
    let (common, core_number) = (common(&shared, &ended, &bells.core.1), Arc::default());
    let core_sleep = (idler, Hurry::new(bells.gathering.1));
    let core_thread = CoreThread::new(core_sleep, wall.reader(), &common, &settings.threads);
    let sync_sleep = (bells.sync.0, Gathering(bells.gathering.0));
    let sync_thread = SyncThread::new(syncer, sync_sleep, bells.keeper.1, settings, &common);
    let (keeper_thread, from_keeper) =
        SegmentAllocatorThread::new(bells.keeper.0, lane.coming(), &common);
    let (limits, others) = (&settings.snapshot, (retention_work, scrub, recording_work, runs));
    let (snapshot_thread, snapshots) =
        SnapshotThread::new(snapshotter, others, newest, &common, limits, bells.snapshot);
    let subscription = settings.subscription();
    let (server, subscribers) = if subscription.listen.is_some() || subscription.mold.is_some() {
        let handler = SubscriberHandler::new(settings, &keys);
        let links = Links {
            output: output.store.reader(),
            identities: identities.directory(),
            state: handler.state(),
            shared: Arc::clone(&shared),
            ended: Arc::clone(&ended),
            schema,
        };
        (Some(Server::open(settings, subscription, links)?), Some(handler))
    } else {
        (None, None)
    };
    let (output_threads, output) = output_threads(output.store, bells.output, time, &ended);
    let run_queue = RunQueueWatch::new(Arc::clone(&core_number), shared_cpu);
    let durations = Arc::clone(&sync_thread.durations);
    let control_thread = ControlThread {
        group: settings.group.id,
        controller,
        admin: Admin::new(
            settings,
            #[cfg(feature = "http")]
            http,
        ),
        cluster: Cluster::new(
            settings,
            members,
            cluster_settings,
            level_handler,
            skips,
            overwrite,
            forced,
        ),
        monitor: Monitor::new(settings, identity, monitoring, monitor, wall, run_queue, durations),
        security: Security { keys, identities },
        storage: NodeStorage {
            disk: Box::new(control_disk),
            divergence: DivergenceRecord::default(),
            snapshots,
            retention,
            recording,
            output,
            activity: Arc::clone(&sync_thread.activity),
            allocator: from_keeper,
            sync_failures: bounded(1),
        },
        core: CoreLink { channels: control_link, waker: Arc::new(bells.core.1) },
        catch_up: lane,
        locations,
        subscribers,
        shared,
        events,
        guard,
        stop: Arc::clone(&options.stop),
        ended,
        sleepers,
    };
    Ok(Threads {
        core,
        allocator,
        core_thread,
        sync_thread,
        keeper_thread,
        snapshot_thread,
        output: output_threads,
        carrier,
        server,
        edges,
        control_thread,
        sources,
        core_number,
        lock,
    })
}

fn common(shared: &Shared, ended: &Arc<AtomicBool>, core_waker: &Waker) -> Common {
    let (shared, ended, core_waker) = (Arc::clone(shared), Arc::clone(ended), core_waker.clone());
    Common { shared, ended, core_waker, disk: Arc::default() }
}

/// What lets segments leave, and control's side of it.
fn retention_parts(
    settings: &Settings,
    disk: &AnyDisk,
    shared: &Shared,
    output: OutputFloor,
    time: CheckedTime,
) -> (RetentionWork<AnyDisk>, RetentionHandler) {
    let folder = settings.retention.archive.as_deref().map(ArchiveFolder::new);
    let archive = folder.map(archive);
    let mut machine =
        Retainer::new(disk.clone(), Arc::clone(shared), retainer_settings(settings), archive);
    // Spares must be gone well before the disk counts as low.
    machine.spares.free_bytes_min = 2 * settings.disk.low_bytes;
    machine.release_below_bytes = Some(release_below_bytes(settings));
    machine.wait_for(output);
    retention(machine, time, settings.node.id, settings.members.iter().map(|member| member.id))
}

/// A node's catch-up lane.
type CatchUp = (Option<CatchUpTransport<AnyDisk>>, CatchUpHandler);

/// The thread that carries the catch-up lane over `net`, if there is one, and control's side of it.
fn lane(
    settings: &Settings,
    net: Option<Box<dyn LaneNet>>,
    disk: &AnyDisk,
    repairs: RepairHandler,
    (shared, ended, control): (&Shared, &Arc<AtomicBool>, &Arc<dyn Wake>),
) -> Result<CatchUp, NodeError> {
    let Some(net) = net else {
        return Ok((None, CatchUpHandler::new(None, repairs)));
    };
    let carrier = CatchUpTransport::new(
        carrier_settings(settings),
        disk.clone(),
        net,
        Arc::clone(shared),
        Arc::clone(ended),
        Arc::clone(control),
    );
    let (carrier, link) = carrier.map_err(host("starting the catch-up transport"))?;
    Ok((Some(carrier), CatchUpHandler::new(Some(link), repairs)))
}

/// What a node has for the locations of its group.
struct Edges {
    /// Where their edges connect.
    door: Option<EdgeListener>,
    /// What keeps their modules going.
    crew: Option<SupervisorRunner>,
    /// What reads the group's log for them.
    log: Option<LogServer<AnyDisk>>,
}

impl Edges {
    /// Edges get the log of this node.
    fn read_log(
        &mut self,
        settings: &Settings,
        disk: &AnyDisk,
        shared: &Shared,
        ended: &Arc<AtomicBool>,
        locations: &LocationHandler,
    ) {
        if let (Some(door), Some(link)) = (&mut self.door, &locations.door) {
            let rate = settings.catch_up.bytes_per_second;
            let log = (settings.group.id, settings.group.segment_bytes, rate);
            let (disk, shared, ended) = (disk.clone(), Arc::clone(shared), Arc::clone(ended));
            let (log, wants) = LogServer::new(disk, log, shared, link.orders.clone(), ended);
            (self.log, door.log) = (Some(log), Some(wants));
        }
    }
}

/// The location handler, and the threads that serve edges and modules.
fn locations(
    settings: &Settings,
    state: &State<AnyService>,
    options: &NodeOptions,
    (disk, shared, control, ended): (&AnyDisk, &Shared, &Arc<dyn Wake>, &Arc<AtomicBool>),
) -> Result<(Edges, LocationHandler), NodeError> {
    let mut locations = LocationHandler::new(state);
    let (crew, link) = crew_keeper(settings, options, control, ended)?.unzip();
    locations.crew = link;
    let credentials = Credentials::configured(settings).map_err(NodeError::Certificates)?;
    let (Some(listen), Some(credentials)) = (settings.edge.listen, credentials) else {
        return Ok((Edges { door: None, crew, log: None }, locations));
    };
    let door =
        EdgeListener::open(listen, credentials.edges, Arc::clone(control), Arc::clone(ended));
    let (door, link) = door.map_err(host("listening on edge.listen"))?;
    locations.door = Some(link);
    let mut edges = Edges { door: Some(door), crew, log: None };
    edges.read_log(settings, disk, shared, ended, &locations);
    Ok((edges, locations))
}

/// What runs the modules of locations that the group is in charge of, if this node has any, or can ask guards.
fn crew_keeper(
    settings: &Settings,
    options: &NodeOptions,
    control: &Arc<dyn Wake>,
    ended: &Arc<AtomicBool>,
) -> Result<Option<(SupervisorRunner, SupervisorHandle)>, NodeError> {
    let EdgeSettings { drivers, guard_key, .. } = settings.edge.clone();
    let folder = settings.node.data_dir.join(MODULES_FOLDER);
    let which = (options.crew.clone(), options.modules.clone());
    open_supervisor(which, CrewOptions { folder, drivers, guard_key }, control, ended)
        .map_err(host("starting the module supervisor"))
}

/// How the threads sleep, and who wakes them.
pub(super) struct Wakers {
    core: (Parker, Waker),
    sync: (Parker, Waker),
    gathering: (Parker, Waker),
    keeper: (Parker, Waker),
    snapshot: (Parker, Waker),
    pub(super) output: OutputBells,
}

impl Wakers {
    pub(super) fn new() -> Result<Self, NodeError> {
        let bell = || parking().map_err(host("creating an eventfd"));
        Ok(Self {
            core: bell()?,
            sync: bell()?,
            gathering: bell()?,
            keeper: bell()?,
            snapshot: bell()?,
            output: OutputBells::new().map_err(host("creating an eventfd"))?,
        })
    }

    /// What ends every sleep but that of the catch-up lane.
    fn wakers(&self) -> Vec<Waker> {
        [&self.core, &self.sync, &self.keeper, &self.snapshot]
            .map(|(_, waker)| waker.clone())
            .into_iter()
            .chain(self.output.wakers())
            .collect()
    }

    /// What ends a sleep of the core.
    pub(super) fn core_waker(&self) -> Arc<dyn Wake> {
        Arc::new(self.core.1.clone())
    }
}

/// Everything that is about to run.
pub(super) struct Threads {
    core: RunCore,
    allocator: RunAllocator,
    core_thread: CoreThread,
    sync_thread: SyncThread,
    keeper_thread: SegmentAllocatorThread,
    snapshot_thread: SnapshotThread,
    output: (WriterThread<AnyDisk>, KeeperThread<AnyDisk>),
    carrier: Option<CatchUpTransport<AnyDisk>>,
    server: Option<Server>,
    edges: Edges,
    control_thread: ControlThread,
    sources: Sources,
    core_number: Arc<AtomicU32>,
    /// Locked until those are gone who write the log.
    lock: HostDisk,
}

/// The control thread, whose end is the node's, and the others.
pub(super) type Running = (JoinHandle<Ended>, Vec<JoinHandle<()>>);

impl Threads {
    /// Starts the threads, each where the settings want it; what the host refuses is one warning.
    pub(super) fn spawn(
        self,
        settings: &Settings,
        core: CorePlacement,
    ) -> Result<Running, NodeError> {
        self.start(settings, core).map_err(host("starting a thread"))
    }

    fn start(self, settings: &Settings, core: CorePlacement) -> std::io::Result<Running> {
        let Self {
            core: mut run_core,
            allocator: run_allocator,
            mut core_thread,
            sync_thread,
            keeper_thread,
            snapshot_thread,
            output: (output_writer, output_keeper),
            carrier,
            server,
            edges,
            mut control_thread,
            sources,
            core_number,
            lock,
        } = self;
        let placement = &settings.threads;
        if placement.lock_memory
            && let Err(refused) = cpu::lock_memory()
        {
            control_thread.events.host_refused(refused.to_string());
        }
        let (refusals, refused) = bounded::<Refused>(8);
        let named = |name: &str| thread::Builder::new().name(format!("quorate-{name}"));
        let mut others = Vec::new();
        let (core_cpu, fifo) = (placement.core_cpu, placement.scheduling == Scheduling::Fifo);
        let (told, guard) = (refusals.clone(), Arc::clone(&control_thread.guard));
        let panics = control_thread.monitor.service.query_panics();
        // The queries of the built-in services do not panic, and need no worker.
        let is_built_in = control_thread.monitor.identity.service.parse::<ServiceKind>().is_ok();
        others.push(named("core").spawn(move || {
            core_number.store(cpu::this_thread().0.cast_unsigned(), Ordering::Release);
            core.leave_background();
            pin(core_cpu, &told);
            if fifo && let Err(refusal) = cpu::schedule_fifo(FIFO_PRIORITY) {
                let _ = told.try_send(refusal); // it has room for one of each thread
            }
            drop(told);
            let _ = guard.run(Activity::Core, || {
                let shield = if is_built_in { Ok(Shield::default()) } else { Shield::new() };
                query_shield::install(shield.expect("cannot start the thread for queries"), panics);
                run_core(&mut core_thread);
            });
        })?);
        let (sync_cpu, told) = (placement.sync_cpu, refusals.clone());
        let (failures, sync_lock) = (control_thread.storage.sync_failures.0.clone(), lock.clone());
        others.push(named("sync").spawn(move || {
            pin(sync_cpu, &told);
            drop(told);
            sync_thread.run(&failures);
            drop(sync_lock);
        })?);
        let (writer_lock, keeper_lock) = (lock.clone(), lock.clone());
        others.push(named("output").spawn(move || {
            output_writer.run();
            drop(writer_lock);
        })?);
        others.push(named("outsync").spawn(move || {
            output_keeper.run();
            drop(keeper_lock);
        })?);
        let snapshot_lock = lock.clone();
        others.push(named("keeper").spawn(move || {
            run_allocator(keeper_thread);
            drop(lock);
        })?);
        let (told, guard) = (refusals.clone(), Arc::clone(&control_thread.guard));
        others.push(named("snapshot").spawn(move || {
            if let Err(refusal) = background::stand_back(background::Work::Paced) {
                let _ = told.try_send(refusal); // it has room for one of each thread
            }
            drop(told);
            let _ = guard.run(Activity::Snapshot, || snapshot_thread.run());
            drop(snapshot_lock);
        })?);
        if let Some(carrier) = carrier {
            others.push(named("lane").spawn(move || carrier.run())?);
        }
        if let Some(server) = server {
            others.push(named("serve").spawn(move || server.run())?);
        }
        if let Some(door) = edges.door {
            others.push(named("edges").spawn(move || door.run())?);
        }
        if let Some(log) = edges.log {
            others.push(named("edge-log").spawn(move || log.run())?);
        }
        if let Some(crew) = edges.crew {
            others.push(named("modules").spawn(crew)?);
        }
        control_thread.monitor.probes.vitals.run(Arc::clone(&control_thread.shared), settings.disk);
        let (control_cpu, told) = (placement.control_cpu, refusals);
        let control = named("control").spawn(move || {
            pin(control_cpu, &told);
            drop(told);
            control_thread.run(sources, &refused)
        })?;
        Ok((control, others))
    }
}

fn pin(cpu: Option<usize>, refusals: &Sender<Refused>) {
    if let Some(Err(refusal)) = cpu.map(cpu::pin_thread) {
        let _ = refusals.try_send(refusal); // it has room for one of each thread
    }
}
