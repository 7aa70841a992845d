//! Builds a node's threads, connects them with channels, and starts them on their CPUs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread::{self, JoinHandle};

use crossbeam_channel::{Sender, bounded};

use super::catch_up::CatchUpHandler;
use super::catch_up::transport::CatchUpTransport;
use super::checked_time::CheckedTime;
use super::control::admin::Admin;
#[cfg(feature = "http")]
use super::control::admin::http::HttpHandler;
use super::control::cluster::Cluster;
use super::control::cluster::feature_level::LevelHandler;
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
use super::settings::{
    carrier_settings, core_settings, election_settings, group_constants, hot_settings, identity,
    retainer_settings, syncer_settings,
};
use super::threads::{
    Common, CoreOf, CoreThread, Gathering, Hurry, SegmentAllocatorThread, SyncThread, idle_kind,
};
use super::{NodeError, NodeOptions, host, query_shield};
use crate::control::cluster::skips::Skips;
use crate::control::controller::{Controller, ControllerSettings};
use crate::control::election::ElectionSettings;
use crate::frame::controls::GroupControl;
use crate::io::clock::HostClock;
use crate::io::disk::archive::ArchiveFolder;
use crate::io::disk::files::HostDisk;
use crate::io::process::background;
use crate::io::process::cpu::{self, Refused};
use crate::io::process::panic_shield::Shield;
use crate::io::wake::{Parker, Waker, parking};
use crate::journal::Disk;
use crate::journal::hot::HotLog;
use crate::journal::output::OutputFloor;
use crate::journal::recovery::Recovered;
use crate::journal::segment::allocator::{Keeper, KeeperSettings};
use crate::journal::snapshot::Stamp;
use crate::journal::state::node_state::NodeStateStore;
use crate::journal::sync::Syncer;
use crate::link::{CoreWakers, KeeperLink, Shared, SyncLink, Wake, link};
use crate::replica::maintenance::output_start::StartedOutput;
use crate::replica::maintenance::recorder::Records;
use crate::replica::members::in_force;
use crate::replica::retainer::Retainer;
use crate::replica::snapshotter::Snapshotter;
use crate::replica::{Core, CoreSettings, Start};
use crate::runtime::config::{EdgeSettings, Scheduling, Settings};
use crate::runtime::edge::leader::LocationHandler;
use crate::runtime::edge::leader::log_server::LogServer;
use crate::runtime::edge::net::listener::EdgeListener;
use crate::runtime::edge::supervisor::{
    CrewOptions, SupervisorHandle, SupervisorRunner, open_supervisor,
};
use crate::runtime::environment::{
    Environment, FileOf, LaneNet, LiveNetwork, MemoryOf, Storage, ViewOf,
};
use crate::runtime::idle::Idler;
use crate::runtime::security::certificates::Credentials;
use crate::runtime::subscription::server::{Links, Server};
use crate::service::schema::BuildSchema;
use crate::service::{Service, ServiceKind};
use crate::session::State;
use crate::types::{Applied, Commit, Nanos};

/// Priority of a core thread of class fifo: above everything ordinary, below the kernel's own.
const FIFO_PRIORITY: u8 = 10;
/// How often the designated primary's wait is doubled after failed attempts to continue alone.
const SOLO_DOUBLINGS_MAX: u32 = 7;

/// What recovery and the networks gave, and the state brought up to `applied`.
pub(super) struct Ready<E: Environment, S> {
    pub(super) opened: Opened<E>,
    pub(super) front: Front<E>,
    pub(super) bells: Wakers,
    pub(super) state: State<S>,
    pub(super) applied: Applied,
    pub(super) snapshotter: Snapshotter<E::Disk, S>,
    /// The snapshot that the state begins with.
    pub(super) newest: Option<Stamp>,
    /// The replay hashes that earlier runs recorded.
    pub(super) records: Records,
    pub(super) guard: Arc<PanicGuard>,
    pub(super) skips: (SkipHandler, Skips),
    pub(super) output: StartedOutput<E::Disk>,
}

/// Builds every thread's machine and shell; nothing runs yet.
pub(super) fn wire<E: Environment, S: Service + Clone>(
    settings: &Settings,
    options: &NodeOptions,
    ready: Ready<E, S>,
) -> Result<Threads<E, S>, NodeError> {
    let Ready {
        opened,
        front,
        bells,
        state,
        applied,
        snapshotter,
        newest,
        records,
        guard,
        skips,
        output,
    } = ready;
    let Opened { lock, disk, hot, store, recovered, shared, forced, monitoring, .. } = opened;
    let Front { sources, control_waker: waker, network, catch_up, keys, mut events } = front;
    let (sleepers, multicast) = (bells.wakers(), network.is_multicast());
    let identity = identity(settings, state.service().name(), multicast);
    let cluster_settings = ClusterSettings::new(&state, settings.group.durability);
    let (identities, identity_link) =
        IdentityHandler::new(settings.group.id, state.identities().registry(), keys.guard.keys());
    let (level_handler, levels) = LevelHandler::new(settings, &state);
    let (recording_work, recording, recorder) =
        recording(disk.clone(), records, &settings.node.data_dir);
    let (core_link, control_link, sync_link, keeper_link) = link();
    let (ended, shared_cpu) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(true)));
    let (scrub, repairs) = scrubbing(settings, disk.clone(), &shared, &waker, &recovered.report);
    let (carrier, lane) = lane::<E>(settings, catch_up, &disk, repairs, (&shared, &ended, &waker))?;
    let carrier = carrier.map(|carrier| carrier.with_output(output.store.history()));
    let (edges, locations) =
        locations(settings, &state, options, (&disk, &shared, &waker, &ended))?;
    #[cfg(feature = "http")]
    let http = monitoring
        .http()
        .map(|end| HttpHandler::new(end, Arc::clone(&waker), output.store.reader()));
    let wakers = CoreWakers { control: Arc::clone(&waker), sync: Arc::new(bells.sync.1) };
    let core_settings = core_settings(settings, recovered.identity(), multicast);
    let election = election(settings, &recovered, &state);
    let time = CheckedTime::default();
    let (retention_work, retention) =
        retention_parts::<E>(settings, &disk, &shared, output.store.floor(), time.clone());
    let segment_bytes = core_settings.segment_bytes;
    let control_disk = NodeDisk { disk: disk.clone(), store: Arc::clone(&store), segment_bytes };
    let snapshot_at = newest.as_ref().map(|stamp| stamp.before.position);
    let runs = RunSearch::new(settings, (disk.clone(), Arc::clone(&shared)), &state, snapshot_at);
    let tiers = Durable::<E> { disk, hot, store: &store, shared: &shared, sync_link, keeper_link };
    let Machines { log, syncer, keeper, start } =
        tiers.machines(settings, recovered, &core_settings, applied);
    let (members, changes) =
        Membership::new(settings, (&log, &state, applied), (waker, &mut events));
    let logged = in_force(&log, &state, applied.0).list;
    let overwrite = OverwriteHandler::new(settings, &logged, forced.clone(), &mut events);
    let controller = ControllerSettings {
        election,
        heartbeat_ns: settings.timing.heartbeat_ns,
        members: changes,
        primary_second_ns: Nanos::SECOND << options.alone_tries.min(SOLO_DOUBLINGS_MAX),
        constants: group_constants(settings, state.service().name()),
        levels,
        service_versions: state.service().versions().into(),
        service_version: state.service_version(),
        skips: skips.1,
        modes: overwrite.modes(),
        disk: settings.disk,
    };
    let controller = Controller::new(HostClock.now(), controller, Arc::clone(&shared));
    let monitor = NetworkMonitor::new(settings, &network);
    let (words, wall) = (Arc::clone(&shared), ClockMonitor::new(settings.node.id, time.clone()));
    let schema = state.schema().build().map_or(&[][..], BuildSchema::json);
    let core = Core::new(core_settings, network, log, state, core_link, words, wakers, start);
    let mut core = equip::<E, S>(core, settings, options);
    core.set_recorder(recorder);
    core.set_output(output.tap);
    core.link_identities(identity_link);
    core.pause_before(controller.skips().pause());
    let idler = Idler::new(idle_kind(&settings.threads), bells.core.0, Arc::clone(&shared_cpu));
    let (common, core_number) = (common(&shared, &ended, &bells.core.1), Arc::default());
    let core_sleep = (idler, Hurry::new(bells.gathering.1));
    let core_thread = CoreThread::new(core, core_sleep, wall.reader(), &common, &settings.threads);
    let sync_sleep = (bells.sync.0, Gathering(bells.gathering.0));
    let sync_thread = SyncThread::new(syncer, sync_sleep, bells.keeper.1, settings, &common);
    let (keeper_thread, from_keeper) =
        SegmentAllocatorThread::new(keeper, bells.keeper.0, lane.coming(), &common);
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
            skips.0,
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

/// The core with what its node is to show and to hand out.
fn equip<E: Environment, S: Service>(
    mut core: CoreOf<E, S>,
    settings: &Settings,
    options: &NodeOptions,
) -> CoreOf<E, S> {
    core.set_outlet(options.outlet.clone());
    core.set_pack_runs(settings.node.pack_runs);
    core.set_query_runner(query_shield::run);
    core.keep_stages(settings.node.stages_every, || HostClock.now());
    core
}

/// The election's settings, with the cluster settings that the log has changed.
fn election<M, V, S: Service>(
    settings: &Settings,
    recovered: &Recovered<M, V>,
    state: &State<S>,
) -> ElectionSettings {
    let mut of = election_settings(settings, &recovered.state, recovered.stateless);
    for control in GroupControl::ALL {
        if let Some(set) = state.control(control) {
            of.take(control, set.value);
        }
    }
    of
}

fn common(shared: &Shared, ended: &Arc<AtomicBool>, core_waker: &Waker) -> Common {
    let (shared, ended, core_waker) = (Arc::clone(shared), Arc::clone(ended), core_waker.clone());
    Common { shared, ended, core_waker, disk: Arc::default() }
}

/// What lets segments leave, and control's side of it.
fn retention_parts<E: Environment>(
    settings: &Settings,
    disk: &E::Disk,
    shared: &Shared,
    output: OutputFloor,
    time: CheckedTime,
) -> (RetentionWork<E::Disk>, RetentionHandler) {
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
type CatchUp<E> = (Option<CatchUpTransport<<E as Storage>::Disk>>, CatchUpHandler);

/// The thread that carries the catch-up lane over `net`, if there is one, and control's side of it.
fn lane<E: Environment>(
    settings: &Settings,
    net: Option<Box<dyn LaneNet>>,
    disk: &E::Disk,
    repairs: RepairHandler,
    (shared, ended, control): (&Shared, &Arc<AtomicBool>, &Arc<dyn Wake>),
) -> Result<CatchUp<E>, NodeError> {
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
struct Edges<D: Disk> {
    /// Where their edges connect.
    door: Option<EdgeListener>,
    /// What keeps their modules going.
    crew: Option<SupervisorRunner>,
    /// What reads the group's log for them.
    log: Option<LogServer<D>>,
}

impl<D: Disk + Clone> Edges<D> {
    /// Edges get the log of this node.
    fn read_log(
        &mut self,
        settings: &Settings,
        disk: &D,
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
fn locations<S: Service, D: Disk + Clone>(
    settings: &Settings,
    state: &State<S>,
    options: &NodeOptions,
    (disk, shared, control, ended): (&D, &Shared, &Arc<dyn Wake>, &Arc<AtomicBool>),
) -> Result<(Edges<D>, LocationHandler), NodeError> {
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

/// What the journal's machines are made of.
struct Durable<'a, E: Storage> {
    disk: E::Disk,
    hot: E::HotTier,
    store: &'a Arc<NodeStateStore<FileOf<E>>>,
    shared: &'a Shared,
    sync_link: SyncLink<ViewOf<E>>,
    keeper_link: KeeperLink<MemoryOf<E>, ViewOf<E>>,
}

struct Machines<E: Storage> {
    log: HotLog<MemoryOf<E>>,
    syncer: Syncer<E::Disk, ViewOf<E>>,
    keeper: Keeper<E::Disk, E::HotTier>,
    start: Start,
}

impl<E: Storage> Durable<'_, E> {
    /// Hot log, sync and keeper, each taking over from recovery.
    fn machines(
        self,
        settings: &Settings,
        recovered: Recovered<MemoryOf<E>, ViewOf<E>>,
        core: &CoreSettings,
        applied: Applied,
    ) -> Machines<E> {
        let start = Start {
            fence: recovered.state.leadership,
            // A snapshot is of what was committed, also if the seal did not know that yet.
            commit: recovered.known_commit.max(Commit(applied.0)),
            applied,
            durable: recovered.durable,
            unsure_to: recovered.state.unsure_to,
            cut_epoch: recovered.sync.epoch,
            tail: recovered.tail,
        };
        let mut log = HotLog::new(hot_settings(settings, &recovered), recovered.tail);
        let mut next = recovered.tail.position.segment_base(core.segment_bytes);
        let lowest = recovered.segments.first().map_or(next, |(base, ..)| *base);
        let mut views = Vec::new();
        for (base, memory, view) in recovered.segments {
            assert!(log.add_segment(base, memory).is_ok(), "recovery hands segments over in order");
            views.push((base, view));
            next = base.plus(core.segment_bytes);
        }
        let shared = || Arc::clone(self.shared);
        let syncer = Syncer::new(
            self.disk.clone(),
            Arc::clone(self.store),
            self.sync_link,
            shared(),
            syncer_settings(settings),
            recovered.sync,
            views,
        );
        let keeper_settings = KeeperSettings {
            reserve_bytes: settings.disk.full_bytes,
            ..KeeperSettings::new(core.segment_bytes)
        };
        let keeper = Keeper::new(
            self.disk,
            self.hot,
            self.keeper_link,
            shared(),
            keeper_settings,
            lowest,
            next,
        );
        Machines { log, syncer, keeper, start }
    }
}

/// Everything that is about to run.
pub(super) struct Threads<E: Environment, S> {
    core_thread: CoreThread<E, S>,
    sync_thread: SyncThread<E>,
    keeper_thread: SegmentAllocatorThread<E>,
    snapshot_thread: SnapshotThread<E, S>,
    output: (WriterThread<E::Disk>, KeeperThread<E::Disk>),
    carrier: Option<CatchUpTransport<E::Disk>>,
    server: Option<Server>,
    edges: Edges<E::Disk>,
    control_thread: ControlThread,
    sources: Sources,
    core_number: Arc<AtomicU32>,
    /// Locked until those are gone who write the log.
    lock: HostDisk,
}

/// The control thread, whose end is the node's, and the others.
pub(super) type Running = (JoinHandle<Ended>, Vec<JoinHandle<()>>);

impl<E: Environment, S: Service + Clone + 'static> Threads<E, S> {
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
                core_thread.run();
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
            keeper_thread.run();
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
