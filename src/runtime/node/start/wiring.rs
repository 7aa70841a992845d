//! Gives each part of an assembled node its thread's state, and creates the control thread's handlers.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use crossbeam_channel::bounded;

use super::application::{Assemble, Assembled, Inputs};
use super::open::{Front, MODULES_FOLDER, Opened};
use super::settings::{carrier_settings, identity, node_settings, retainer_settings};
use crate::erased::{AnyDisk, AnyService};
use crate::messages::MessagePort;
use crate::node::catch_up::CatchUpHandler;
use crate::node::catch_up::transport::CatchUpTransport;
use crate::node::control::ControlThread;
use crate::node::control::admin::Admin;
#[cfg(feature = "http")]
use crate::node::control::admin::http::HttpHandler;
use crate::node::control::calls::CallHandler;
use crate::node::control::cluster::Cluster;
use crate::node::control::cluster::departure::Departure;
use crate::node::control::cluster::feature_level::{LevelHandler, level_markers};
use crate::node::control::cluster::membership::Membership;
use crate::node::control::cluster::overwrite::OverwriteHandler;
use crate::node::control::cluster::settings::ClusterSettings;
use crate::node::control::cluster::skip::SkipHandler;
use crate::node::control::core_link::CoreLink;
use crate::node::control::fix_sessions::FixHandler;
use crate::node::control::monitor::Monitor;
use crate::node::control::monitor::clock::ClockMonitor;
use crate::node::control::monitor::network::NetworkMonitor;
use crate::node::control::monitor::slow::SlowMonitor;
use crate::node::control::security::Security;
use crate::node::control::security::identities::IdentityHandler;
use crate::node::control::security::operators::OperatorHandler;
use crate::node::control::security::rotation::RotationHandler;
use crate::node::control::security::session_names::NameHandler;
use crate::node::control::storage::NodeStorage;
use crate::node::control::storage::disk::ControlDisk;
use crate::node::control::storage::peer_notes::PeerNotesWriter;
use crate::node::control::storage::restart::DivergenceRecord;
use crate::node::control::subscribers::SubscriberHandler;
use crate::node::maintenance::recording::recording;
use crate::node::maintenance::retention::{
    RetentionHandler, RetentionWork, archive, release_below_bytes, retention,
};
use crate::node::maintenance::scrub::{RepairHandler, scrubbing};
use crate::node::maintenance::snapshots::SnapshotThread;
use crate::node::threads::checked_time::CheckedTime;
use crate::node::threads::output::{OutputBells, output_threads};
use crate::node::threads::panic_guard::PanicGuard;
use crate::node::threads::run_queue::RunQueueWatch;
use crate::node::threads::slow_batches::slow_batches;
use crate::node::threads::spawn::Threads;
use crate::node::threads::{
    Common, CoreObserver, CoreThread, Gathering, SegmentAllocatorThread, SyncThread, SyncWaker,
    idle_kind,
};
use crate::node::{NodeError, NodeOptions, host};
use crate::subscription::server::{Links, Server};
use quorate_assembly::parts::{Connections, RecoveredLog, ReplayedState};
use quorate_assembly::settings::NodeSettings;
use quorate_base::link::{CoreWakers, Shared, Wake};
use quorate_edge::leader::LocationHandler;
use quorate_edge::leader::log_server::LogServer;
use quorate_edge::net::listener::{EdgeListener, node_server};
use quorate_edge::supervisor::{
    SupervisorHandle, SupervisorOptions, SupervisorRunner, open_supervisor,
};
use quorate_io::clock::SystemClock;
use quorate_io::disk::archive::ArchiveFolder;
use quorate_io::wake::{Parker, Waker, parking};
use quorate_journal::output::OutputFloor;
use quorate_journal::snapshot::Stamp;
use quorate_journal::state::peer_notes;
use quorate_journal::state::start_notes::StartNotes;
use quorate_machine::service::Service;
use quorate_machine::service::schema::BuildSchema;
use quorate_machine::session::State;
use quorate_replica::clients::names::NameLink;
use quorate_replica::maintenance::output_start::StartedOutput;
use quorate_replica::maintenance::recorder::Records;
use quorate_replica::maintenance::retainer::Retainer;
use quorate_replica::maintenance::snapshotter::Snapshotter;
use quorate_sdk::config::permit::Permit;
use quorate_sdk::config::{EdgeSettings, Settings};
use quorate_sdk::environment::CatchUpNet;
use quorate_sdk::idle::Idler;
use quorate_sdk::security::certificates::Credentials;

/// How often the designated primary's wait is doubled after failed attempts to continue alone.
const SOLO_DOUBLINGS_MAX: u32 = 7;

/// A node whose log is recovered, whose sockets are open and whose state is replayed.
pub(crate) struct Ready {
    pub(crate) opened: Opened,
    pub(crate) notes: StartNotes,
    pub(crate) front: Front,
    pub(crate) bells: Wakers,
    pub(crate) assemble: Assemble,
    pub(crate) replayed: ReplayedState<AnyService>,
    pub(crate) snapshotter: Snapshotter<AnyDisk, AnyService>,
    /// The snapshot that the state begins with.
    pub(crate) newest: Option<Stamp>,
    /// The replay hashes that earlier runs recorded.
    pub(crate) records: Records,
    pub(crate) guard: Arc<PanicGuard>,
    pub(crate) skips: SkipHandler,
    pub(crate) output: StartedOutput<AnyDisk>,
    pub(crate) messages: MessagePort,
}

/// Builds the state of every thread, but starts none.
pub(crate) fn wire(
    settings: &Settings,
    options: &NodeOptions,
    ready: Ready,
) -> Result<Threads, NodeError> {
    let Ready {
        opened,
        mut notes,
        front,
        bells,
        assemble,
        mut replayed,
        snapshotter,
        newest,
        records,
        guard,
        skips,
        output,
        messages,
    } = ready;
    let departure = Departure::new(opened.process.clone(), options.outlet.clone());
    let Opened { lock, disk, hot, store, recovered, shared, forced, monitoring, .. } = opened;
    let Front { sources, control_waker: waker, network, catch_up, keys, mut events } = front;
    let (fix, fix_link) = FixHandler::new(&mut replayed.state).unzip();
    let state = &replayed.state;
    let (sleepers, multicast) = (bells.wakers(), network.is_multicast());
    let identity = identity(settings, state.service().name(), multicast);
    let cluster_settings = ClusterSettings::new(state, settings);
    let (rotation, census) = RotationHandler::new();
    let registry = state.identities().registry();
    let (name_link, name_channels) = NameLink::new();
    let (identities, identity_link) =
        IdentityHandler::new(settings.group.id, registry, keys.guard.keys(), census, name_link);
    let names = NameHandler::new(name_channels, identities.directory(), state.name_summary());
    let level_handler = LevelHandler::new(settings);
    let (recording_work, recording, recorder) =
        recording(disk.clone(), records, &settings.node.data_dir);
    let (ended, shared_cpu) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(true)));
    let (scrub, repairs) = scrubbing(settings, disk.clone(), &shared, &waker, &recovered.report);
    let (carrier, transfers) =
        catch_up_transport(settings, catch_up, &disk, repairs, (&shared, &ended, &waker))?;
    let carrier = carrier.map(|carrier| carrier.with_output(output.store.history()));
    let (edges, locations) = locations(settings, state, options, (&disk, &shared, &waker, &ended))?;
    #[cfg(feature = "http")]
    let http = monitoring.http().map(|end| {
        if let Some(listener) = &locations.listener {
            end.state.panels.attach(&listener.orders);
        }
        HttpHandler::new(end, Arc::clone(&waker), output.store.reader())
    });
    let wakers = CoreWakers { control: Arc::clone(&waker), sync: Arc::new(bells.sync.1) };
    let time = CheckedTime::default();
    let (retention_work, retention) =
        retention_parts(settings, &disk, &shared, output.store.floor(), time.clone());
    let segment_bytes = settings.group.segment_bytes;
    let control_disk = ControlDisk { disk: disk.clone(), store: Arc::clone(&store), segment_bytes };
    let monitor = NetworkMonitor::new(settings, &*network);
    let wall = ClockMonitor::new(settings.node.id, time.clone());
    let schema = state.schema().build().map_or(&[][..], BuildSchema::json);

    let primary_doublings = options.alone_tries.min(SOLO_DOUBLINGS_MAX);
    let permit = Permit::of(settings);
    let may_bootstrap = settings.node.bootstrap || permit.is_some();
    let node =
        NodeSettings { may_bootstrap, primary_doublings, multicast, ..node_settings(settings) };
    // With a new disk, a founder cannot know whether its cluster has grown.
    let may_have_peers = recovered.stateless && settings.members.len() == 1 && carrier.is_some();
    let markers = level_markers(settings);
    // Without a catch-up transport, only the leader's stream can fill the log.
    notes.wants_snapshot &= carrier.is_some();
    let peers =
        peer_notes::read(&disk).map_err(host("reading the notes about the other members"))?;
    let peer_notes = PeerNotesWriter::new(disk.clone(), Arc::clone(&waker));
    let log =
        RecoveredLog { disk, hot, store: Arc::clone(&store), recovered, markers, notes, peers };
    let connections = Connections {
        shared: Arc::clone(&shared),
        wakers,
        outlet: options.outlet.clone(),
        output: Some(output.tap),
        recorder: Some(recorder),
        identities: Some(identity_link),
        fix: fix_link,
    };
    let Assembled { core, syncer, allocator, mut control, schemas } =
        assemble(settings, &node, Inputs { log, replayed, network, connections });
    let (logged, changes) = (&control.logged, &mut control.settings.members);
    messages.attach(Arc::clone(&waker));
    let members = Membership::new(settings, logged, changes, waker, &mut events);
    let overwrite = OverwriteHandler::new(settings, logged, forced.clone(), &mut events);
    let modes = overwrite.modes(&control_disk.disk, control.settings.election.promised)?;
    let (mut controller, control_link) = control.start(SystemClock.now(), modes);
    messages.follow(&controller);
    if may_have_peers {
        controller.listen_for_leader();
    }

    let idler = Idler::new(idle_kind(&settings.threads), bells.core.0, Arc::clone(&shared_cpu));
    let (common, core_number) = (common(&shared, &ended, &bells.core.1), Arc::default());
    let sync_waker = SyncWaker::new(bells.gathering.1);
    let (batches, batch_writer) = slow_batches(settings, Arc::clone(&core_number), wall.reader())
        .map_err(host("starting a thread"))?;
    let observer = CoreObserver::new(sync_waker, batches, &common, &settings.threads);
    let refresh = Arc::clone(&observer.refresh);
    let core_thread = CoreThread::new(idler, wall.reader(), observer, &common);
    let sync_sleep = (bells.sync.0, Gathering(bells.gathering.0));
    let sync_thread = SyncThread::new(syncer, sync_sleep, bells.allocator.1, settings, &common);
    let (keeper_thread, from_keeper) =
        SegmentAllocatorThread::new(bells.allocator.0, transfers.coming(), &common);
    let limits = &settings.snapshot;
    let others = (retention_work, scrub, recording_work);
    let (snapshot_thread, snapshots) =
        SnapshotThread::new(snapshotter, others, newest, &common, limits, bells.snapshot);
    let subscription = settings.subscription();
    let (server, subscribers) = if let Some(schemas) = schemas {
        let handler = SubscriberHandler::new(settings, &keys);
        let links = Links {
            output: output.store.reader(),
            identities: identities.directory(),
            state: handler.state(),
            shared: Arc::clone(&shared),
            ended: Arc::clone(&ended),
            schemas,
        };
        (Some(Server::open(settings, subscription, links)?), Some(handler))
    } else {
        (None, None)
    };
    let (output_threads, output) = output_threads(output.store, bells.output, time, &ended);
    let run_queue = RunQueueWatch::new(Arc::clone(&core_number), shared_cpu);
    let of_core = (
        run_queue,
        SlowMonitor::new(Arc::clone(&core_thread.observer.watch), batch_writer, schema),
    );
    let durations = Arc::clone(&sync_thread.durations);
    let control_thread = Box::new(ControlThread {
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
        departure,
        permit,
        monitor: Monitor::new(settings, identity, monitoring, monitor, wall, of_core, durations),
        security: Security {
            names,
            keys,
            identities,
            rotation,
            operators: OperatorHandler::new(settings),
        },
        storage: NodeStorage {
            disk: control_disk,
            peer_notes,
            divergence: DivergenceRecord { diverged: notes.has_diverged },
            restored: modes.restored.map(|_| settings.node.data_dir.clone()),
            snapshots,
            retention,
            recording,
            output,
            activity: Arc::clone(&sync_thread.activity),
            full_bytes: settings.disk.full_bytes,
            allocator: from_keeper,
            sync_failures: bounded(1),
        },
        calls: CallHandler::new(options.outlet.as_ref(), Arc::new(bells.core.1.clone())),
        core: CoreLink { channels: control_link, waker: Arc::new(bells.core.1), refresh },
        catch_up: transfers,
        locations,
        fix,
        messages,
        subscribers,
        shared,
        events,
        guard,
        stop: Arc::clone(&options.stop),
        ended,
        sleepers,
    });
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

/// Creates the retention worker, and its handler for the control thread.
fn retention_parts(
    settings: &Settings,
    disk: &AnyDisk,
    shared: &Shared,
    output: OutputFloor,
    time: CheckedTime,
) -> (RetentionWork<AnyDisk>, RetentionHandler) {
    let folder = settings.retention.archive.as_deref().map(ArchiveFolder::new);
    let archive = folder.map(|folder| archive(folder, settings.group.id));
    let mut machine =
        Retainer::new(disk.clone(), Arc::clone(shared), retainer_settings(settings), archive);
    // Spares must be gone well before the disk counts as low.
    machine.spares.free_bytes_min = 2 * settings.disk.low_bytes;
    machine.release_below_bytes = Some(release_below_bytes(settings));
    machine.history.bytes_max = settings.snapshot.history_bytes;
    machine.history.free_bytes_min =
        machine.spares.free_bytes_min.max(release_below_bytes(settings));
    machine.wait_for(output);
    retention(machine, time, settings.node.id, settings.members.iter().map(|member| member.id))
}

/// The catch-up transport, if the node has one, and its handler.
type CatchUp = (Option<CatchUpTransport<AnyDisk>>, CatchUpHandler);

/// Creates the catch-up transport over `net`, if there is one, and its handler.
fn catch_up_transport(
    settings: &Settings,
    net: Option<Box<dyn CatchUpNet>>,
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

/// The threads with which a node serves locations.
pub(crate) struct Edges {
    /// The listener for edges and location clients.
    pub(crate) listener: Option<EdgeListener>,
    /// The module supervisor.
    pub(crate) supervisor: Option<SupervisorRunner>,
    /// The reader of log chunks for edges.
    pub(crate) log: Option<LogServer<AnyDisk>>,
}

impl Edges {
    /// Creates the thread that serves this node's log to edges.
    fn read_log(
        &mut self,
        settings: &Settings,
        disk: &AnyDisk,
        shared: &Shared,
        ended: &Arc<AtomicBool>,
        locations: &LocationHandler,
    ) {
        if let (Some(listener), Some(link)) = (&mut self.listener, &locations.listener) {
            let rate = settings.catch_up.bytes_per_second;
            let log = (settings.group.id, settings.group.segment_bytes, rate);
            let (disk, shared, ended) = (disk.clone(), Arc::clone(shared), Arc::clone(ended));
            let (log, wants) = LogServer::new(disk, log, shared, link.orders.clone(), ended);
            (self.log, listener.log) = (Some(log), Some(wants));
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
    let (supervisor, link) = supervisor_runner(settings, options, control, ended)?.unzip();
    locations.supervisor = link;
    locations.prepare_code();
    let credentials = Credentials::configured(settings).map_err(NodeError::Certificates)?;
    let (Some(listen), Some(credentials)) = (settings.edge.listen, credentials) else {
        return Ok((Edges { listener: None, supervisor, log: None }, locations));
    };
    let listener = EdgeListener::open(
        listen,
        node_server(&credentials),
        Arc::clone(control),
        Arc::clone(ended),
    );
    let (listener, link) = listener.map_err(host("listening on edge.listen"))?;
    locations.listener = Some(link);
    let mut edges = Edges { listener: Some(listener), supervisor, log: None };
    edges.read_log(settings, disk, shared, ended, &locations);
    Ok((edges, locations))
}

/// Creates the module supervisor, if this node has modules or a guard key.
fn supervisor_runner(
    settings: &Settings,
    options: &NodeOptions,
    control: &Arc<dyn Wake>,
    ended: &Arc<AtomicBool>,
) -> Result<Option<(SupervisorRunner, SupervisorHandle)>, NodeError> {
    let EdgeSettings { drivers, guard_key, .. } = settings.edge.clone();
    let folder = settings.node.data_dir.join(MODULES_FOLDER);
    let which = (options.crew.clone(), options.modules.clone());
    open_supervisor(which, SupervisorOptions { folder, drivers, guard_key }, control, ended)
        .map_err(host("starting the module supervisor"))
}

/// The threads' parkers and wakers.
pub(crate) struct Wakers {
    core: (Parker, Waker),
    sync: (Parker, Waker),
    gathering: (Parker, Waker),
    allocator: (Parker, Waker),
    snapshot: (Parker, Waker),
    pub(crate) output: OutputBells,
}

impl Wakers {
    pub(crate) fn new() -> Result<Self, NodeError> {
        let bell = || parking().map_err(host("creating an eventfd"));
        Ok(Self {
            core: bell()?,
            sync: bell()?,
            gathering: bell()?,
            allocator: bell()?,
            snapshot: bell()?,
            output: OutputBells::new().map_err(host("creating an eventfd"))?,
        })
    }

    /// The wakers of all threads except the catch-up transport.
    fn wakers(&self) -> Vec<Waker> {
        [&self.core, &self.sync, &self.allocator, &self.snapshot]
            .map(|(_, waker)| waker.clone())
            .into_iter()
            .chain(self.output.wakers())
            .collect()
    }

    /// Wakes the core thread.
    pub(crate) fn core_waker(&self) -> Arc<dyn Wake> {
        Arc::new(self.core.1.clone())
    }
}
