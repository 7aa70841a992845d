//! One simulated host: the state that outlives a process, and the process itself. The process runs
//! the production state machines of four threads on a simulated disk, hot tier, network and clock.

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::{Arc, Mutex};

use crossbeam_channel::Sender;

use super::catch_up::CatchUpMessage;
use super::clock::Clock;
use super::markers::Markers;
use super::output::{SimOutput, open_output, output_failed};
use super::retention::Worker;
use super::startup_repair::Repairing;
use crate::control::admission::GroupConstants;
use crate::control::cluster::feature_level::{FeatureLevels, SERVICE_LEVEL};
use crate::control::cluster::skips::Skips;
use crate::control::controller::{Controller, ControllerSettings};
use crate::control::disk::DiskSettings;
use crate::control::election::{ElectionSettings, Glance, Member};
use crate::control::forced_recovery::online::Request;
use crate::control::forced_recovery::overwrite::Modes;
use crate::control::message::Standing;
use crate::control::monitor::clock::ClockGuard;
use crate::control::output::Restart;
use crate::control::repair::Repairs;
use crate::edge::Masters;
use crate::frame::Predecessor;
use crate::frame::controls::{GroupControl, Who};
use crate::frame::entry_id::EntryId;
use crate::frame::identities::Change;
use crate::frame::levels::LEVEL_5_MARKER;
use crate::frame::skip::Skipped;
use crate::frame::versions::ApplyStop;
use crate::journal::hot::{HeaderPage, HotLog, HotSettings};
use crate::journal::output::OUTPUT_FOLDER;
use crate::journal::recovery::{
    Boot, Recovered, RecoveryError, RecoverySettings, is_logged_voter, recover_with_rollback,
};
use crate::journal::repair::scrub::ScrubSettings;
use crate::journal::repair::worker::Mender;
use crate::journal::segment::allocator::{Keeper, KeeperSettings};
use crate::journal::snapshot::incoming::{INCOMING_FOLDER, Incoming, IncomingSettings, install};
use crate::journal::snapshot::{SNAPSHOT_FOLDER, set_aside_for};
use crate::journal::state::node_state::{BootId, NodeState, NodeStateStore};
use crate::journal::storage::memory_disk::{MemoryDisk, MemoryFile};
use crate::journal::sync::{Syncer, SyncerSettings};
use crate::journal::{HeapHotTier, HeapMemory, HeapView};
use crate::link::{
    ControlLink, CoreWakers, Inlet, Promise, Rung, Shared, SharedWords, Wake, link, outlet,
};
use crate::replica::alone::agreed;
use crate::replica::controls::in_force;
use crate::replica::maintenance::output_start::StartedOutput;
use crate::replica::maintenance::recorder::{Recorder, Records};
use crate::replica::maintenance::skip_files::{SkipFiles, StoredPause, Unapplied};
use crate::replica::maintenance::skip_startup::{ReplayFailure, StartupReplay};
use crate::replica::stop_in;
use crate::replica::{Core, CoreSettings, Peer, ReplayLog, Replayed, Start};
use crate::service::Service;
use crate::session::{Locations, SessionLimits, State, StateLimits};
use crate::sim::campaigns::finalize::Finalizing;
use crate::sim::campaigns::skipping::Poison;
use crate::sim::faults::identities::link_identities;
use crate::sim::faults::members::changes;
use crate::sim::workload::ledger::Ledger;
use crate::sim::workload::service::SimService;
use crate::sim::world::keyed::{Witness, guard};
use crate::sim::world::plan::Plan;
use crate::sim::world::wire::{Endpoint, SharedPort, SimNetwork};
use crate::stream::auth::authenticator::Guard;
use crate::types::{
    Applied, Commit, CutEpoch, Generation, GroupId, Incarnation, Leadership, Nanos, NodeId,
    Position,
};

/// The group id of all simulated nodes.
pub(crate) const GROUP: GroupId = GroupId(0x5147_0001);
pub(crate) const SESSIONS_MAX: usize = 32;
/// Size of the client channel buffer pool in full-length and in short runs, in bytes.
const CHANNEL_POOL_BYTES: (usize, usize) = (2 * 1024 * 1024, 256 * 1024);
const REPLY_BYTES_MAX: usize = 64;
/// Capacity for timers and for events in short runs. Nodes restart so often there that clearing
/// larger tables would dominate the run time.
const SHORT_EFFECTS_MAX: usize = 512;
/// The scrub interval in runs with and without corruption of running nodes, ns.
const SCRUB_NS: (u64, u64) = (300 * Nanos::MILLISECOND, 5 * Nanos::SECOND);
/// The thresholds at which a disk counts as low on space, and as stalled.
const DISK: DiskSettings =
    DiskSettings { low_bytes: LOW_BYTES, full_bytes: 0, stall_ns: 400 * Nanos::MILLISECOND };
/// A disk with fewer free bytes than this is low on space.
pub(crate) const LOW_BYTES: u64 = 1 << 40;
/// Entries between two comparisons of the state hashes.
pub(crate) const HASH_INTERVAL: u64 = 16;

/// The threads of a node, each scheduled on its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum Part {
    Core,
    Control,
    Sync,
    /// The segment allocator.
    Keeper,
}

impl Part {
    pub(crate) const ALL: [Self; 4] = [Self::Core, Self::Control, Self::Sync, Self::Keeper];
}

/// A thread's wake-up flag, which the core sets.
#[derive(Debug, Default)]
pub(crate) struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl WakeFlag {
    /// Returns and clears the flag.
    pub(crate) fn take(&self) -> bool {
        self.0.swap(false, Ordering::Relaxed)
    }
}

/// The state after the start-up replay.
pub(crate) struct BroughtUp {
    pub(crate) state: State<SimService>,
    pub(crate) start: Start,
    output: Option<StartedOutput<MemoryDisk>>,
    pause: Option<StoredPause>,
}

pub(crate) type SimCore = Core<SimNetwork, HeapMemory, SimService>;

/// A process: the state machines of its threads, connected by their channels.
pub(crate) struct Process {
    pub(crate) core: SimCore,
    pub(crate) controller: Controller,
    /// When the control thread's current cycle began, on the node's clock.
    pub(crate) cycle_at: Nanos,
    pub(crate) unapplied: Unapplied<Markers>,
    /// The replay worker's copy of the skipped entries.
    pub(crate) skipped: Arc<Mutex<Skipped>>,
    /// `None` in runs without identities.
    pub(crate) identity_changes: Option<Sender<(Change, Who)>>,
    pub(crate) ask_version_at: Nanos,
    pub(crate) recorder: Option<Recorder<MemoryDisk>>,
    /// Its monotonic clock is the world's, so that drift does not change timestamps.
    pub(crate) clock_guard: ClockGuard,
    /// The name of the last requested member change.
    pub(crate) change: Option<&'static str>,
    /// The control thread's copy of the locations.
    pub(crate) locations: Locations,
    /// The cluster side of location ownership, active while this node leads.
    pub(crate) masters: Masters,
    pub(crate) incoming: Incoming<MemoryFile>,
    /// The replay worker, which takes snapshots, if the run has one.
    pub(crate) worker: Option<Worker>,
    pub(crate) repair_worker: Mender<MemoryDisk>,
    pub(crate) repairs: Repairs,
    pub(crate) control_link: ControlLink,
    pub(crate) syncer: Syncer<MemoryDisk, HeapView>,
    pub(crate) allocator: Keeper<MemoryDisk, HeapHotTier>,
    pub(crate) store: Arc<NodeStateStore<MemoryFile>>,
    pub(crate) shared: Shared,
    pub(crate) control_wake: Arc<WakeFlag>,
    pub(crate) sync_wake: Arc<WakeFlag>,
    /// The hard state that the control thread is writing, and when the write completes.
    pub(crate) persisting: Option<(Promise, Nanos)>,
    /// A core status that control sampled before it was delayed, and the time of the sample.
    pub(crate) looked: Option<(Glance, Nanos)>,
    pub(crate) stopping: Stopping,
    /// Why the node is stopping, if it will restart by itself.
    pub(crate) restart: Option<Restart>,
    /// The receiver of service events.
    pub(crate) inlet: Inlet,
    /// The number of the last service event that this process delivered.
    pub(crate) event_seen: u64,
    pub(crate) output: Option<SimOutput>,
    /// The datagram authenticator of the control socket.
    pub(crate) guard: Guard,
    /// Audits the datagrams that `guard` accepts.
    pub(crate) witness: Witness,
}

/// The progress of a clean stop.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Stopping {
    No,
    /// The core has been asked to stop.
    Asked,
    /// The core has reported its final tail and commit position.
    Said(Predecessor, Commit),
}

/// The result of a node's start, for the checkers.
#[allow(clippy::struct_excessive_bools)] // the flags are independent
pub(crate) struct Started {
    pub(crate) tail: Predecessor,
    pub(crate) provisional: bool,
    pub(crate) stateless: bool,
    pub(crate) incarnation: Incarnation,
    pub(crate) cut_epoch: CutEpoch,
    pub(crate) fence: Leadership,
    /// The recovered vote in the leadership `fence`.
    pub(crate) vote: Option<NodeId>,
    /// Recovery truncated a torn tail.
    pub(crate) torn: bool,
    /// Recovery made a voter provisional, because a recorded segment is lost.
    pub(crate) rolled_back: bool,
    /// The position of a peer's snapshot that has replaced the log.
    pub(crate) installed: Option<Position>,
    /// The node's files had been damaged.
    pub(crate) rotted: bool,
    /// The disk is from another bootstrap, so its state does not count in this cluster.
    pub(crate) foreign_disk: bool,
    /// The generation that the node opened to continue alone.
    pub(crate) opened: Option<Opened>,
}

/// Why a node continues alone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Alone {
    /// It is the designated primary of two voters.
    Agreed,
    /// An operator forced a new cluster on the stopped node.
    Survivor,
    /// An operator confirmed the running node's plan for the log that ends at `tail`.
    Confirmed { request: Request, tail: Position },
    /// The start-up overwrite.
    Overwrite,
}

/// A generation that a node has opened.
#[derive(Debug)]
pub(crate) struct Opened {
    pub(crate) generation: Generation,
    /// The end of the log before the new generation.
    pub(crate) behind: Predecessor,
    /// The ends of the frames that opened the generation.
    pub(crate) ends: Vec<Predecessor>,
}

/// A simulated host.
#[allow(clippy::struct_excessive_bools)] // the flags are independent
pub(crate) struct Machine {
    pub(crate) node: usize,
    pub(crate) disk: MemoryDisk,
    pub(crate) segment_bytes: u64,
    pub(crate) tier: HeapHotTier,
    boots: u64,
    pub(crate) clock: Clock,
    pub(crate) port: SharedPort,
    pub(crate) process: Option<Process>,
    /// The process, while it repairs its log before it starts.
    pub(crate) repairing: Option<Repairing>,
    /// The last process was provisional, or the power has failed since.
    forgot: bool,
    /// The process instance counter. Events for an earlier instance are ignored.
    pub(crate) life: u64,
    /// Datagrams that wait at the control thread's socket.
    pub(crate) control_datagrams: VecDeque<Rc<[u8]>>,
    /// Received catch-up messages, each with its sender.
    pub(crate) catch_up_inbox: VecDeque<(usize, CatchUpMessage)>,
    /// When each thread runs next.
    pub(crate) wake_at: [Nanos; 4],
    /// By thread: it does not run before this time.
    pub(crate) paused_until: [Nanos; 4],
    /// The disk is stalled until this time.
    pub(crate) disk_stalls_until: Nanos,
    /// A nonzero value makes the service state diverge.
    pub(crate) twist: Arc<AtomicU64>,
    /// The newest service version of its build.
    pub(crate) build: u32,
    /// Why the start-up replay stopped, if it did.
    pub(crate) stopped: Option<ApplyStop>,
    /// The node is to continue alone at its next start.
    pub(crate) alone: Option<Alone>,
    /// The generation being opened. It outlives a failed start, because a full disk can interrupt the
    /// start after the entries have reached the hot tier.
    pub(crate) opening: Option<Opened>,
    /// The output store has dropped messages, or its files are corrupt.
    pub(crate) output_lost: bool,
    pub(crate) files: SkipFiles<Markers>,
    /// The modes of a process that is restarting its node.
    pub(crate) modes: Option<Modes>,
    /// Processes start with the variable of the start-up overwrite set.
    pub(crate) wants_overwrite: bool,
    /// The node has an older release than the log needs, until about this time.
    pub(crate) old_release_until: Option<Nanos>,
    pub(crate) finalizing: Finalizing,
    /// Shared by all machines.
    pub(crate) poison: Arc<Poison>,
    /// Its build does not panic on the poisoned command.
    pub(crate) is_fixed: bool,
    /// The entry on which the start-up replay panicked.
    pub(crate) panicked: Option<EntryId>,
}

impl Machine {
    pub(crate) fn new(node: usize, plan: &Plan, clock: Clock, poison: &Arc<Poison>) -> Self {
        Self {
            node,
            disk: MemoryDisk::new(),
            segment_bytes: plan.segment_bytes,
            tier: HeapHotTier::new(plan.segment_bytes, 1),
            boots: 1,
            clock,
            port: Rc::default(),
            process: None,
            repairing: None,
            forgot: false,
            life: 0,
            control_datagrams: VecDeque::new(),
            catch_up_inbox: VecDeque::new(),
            wake_at: [Nanos(u64::MAX); 4],
            paused_until: [Nanos(0); 4],
            disk_stalls_until: Nanos(0),
            twist: Arc::default(),
            build: 1,
            stopped: None,
            alone: None,
            opening: None,
            output_lost: false,
            files: SkipFiles(Markers::default()),
            modes: None,
            wants_overwrite: false,
            old_release_until: None,
            finalizing: Finalizing::default(),
            poison: Arc::clone(poison),
            is_fixed: false,
            panicked: None,
        }
    }

    /// Powers the machine off and gives it an empty disk.
    pub(crate) fn replace_disk(&mut self) {
        self.power_off(0);
        (self.disk, self.files) = (MemoryDisk::new(), SkipFiles(Markers::default()));
    }

    /// Crashes the process. The disk and the hot tier survive.
    pub(crate) fn crash_process(&mut self) {
        self.forgot = self.may_have_forgotten();
        (self.process, self.repairing) = (None, None);
        self.disk.crash_process();
        self.port.borrow_mut().clear();
        self.control_datagrams.clear();
        self.catch_up_inbox.clear();
        self.wake_at = [Nanos(u64::MAX); 4];
        self.paused_until = [Nanos(0); 4];
        self.twist.store(0, Ordering::Relaxed);
        (self.alone, self.modes) = (None, None);
        self.life += 1;
    }

    /// Whether no process runs, not even one that repairs its log.
    pub(crate) fn is_down(&self) -> bool {
        self.process.is_none() && self.repairing.is_none()
    }

    /// Whether the node is provisional, or may be when it starts.
    pub(crate) fn may_have_forgotten(&self) -> bool {
        self.process.as_ref().map_or(self.forgot, |process| process.core.observe().provisional)
    }

    /// Whether the disk refuses writes, because it is full or about to lose power.
    pub(crate) fn is_failing(&self) -> bool {
        self.disk.has_stopped() || self.disk.is_full()
    }

    /// Cuts the power. The hot tier is lost, and `seed` selects which unsynced writes survive.
    pub(crate) fn power_off(&mut self, seed: u64) {
        self.crash_process();
        self.disk.crash(seed);
        self.forgot = true;
        self.boots += 1;
        self.tier = HeapHotTier::new(self.segment_bytes, self.boots);
    }

    pub(crate) fn boot(&self) -> Boot {
        let mut boot_id = [0; 16];
        boot_id[..8].copy_from_slice(&self.boots.to_le_bytes());
        let first_incarnation = Incarnation(self.boots as u32 * 1000);
        Boot { boot_id: BootId(boot_id), first_incarnation }
    }

    pub(crate) fn recovery_settings(&self, plan: &Plan) -> RecoverySettings {
        let mut settings =
            RecoverySettings::new(GROUP, NodeId(self.node as u16), plan.segment_bytes);
        settings.hot_bytes = 2 * plan.window_bytes;
        // Simulated logs are short, so odd nodes skip old segments as they would with a long log.
        if self.node % 2 == 1 {
            settings.read_back_bytes = 0;
        }
        settings.mutants = plan.mutants();
        settings.known_names = [SNAPSHOT_FOLDER, INCOMING_FOLDER, OUTPUT_FOLDER, LEVEL_5_MARKER]
            .map(str::to_owned)
            .into();
        settings
    }

    /// Runs recovery, then starts the process.
    pub(crate) fn start(
        &mut self,
        plan: &Plan,
        now: Nanos,
        seed: u64,
    ) -> Result<Started, RecoveryError> {
        assert!(self.process.is_none(), "one process at a time");
        let node = NodeId(self.node as u16);
        let store =
            NodeStateStore::open(&self.disk, GROUP, node).map_err(RecoveryError::NodeState)?;
        let (boot, settings) = (self.boot(), self.recovery_settings(plan));
        let epoch = store.state().map_or(CutEpoch(0), |state| state.cut_epoch());
        let installed = install(&self.disk, &incoming_settings(plan), epoch);
        let installed = installed.map_err(|error| RecoveryError::Io {
            action: "installing a snapshot".to_owned(),
            error,
        })?;
        let was_voter = store.state().is_some_and(|state| !state.provisional);
        let (mut recovered, rollback) =
            recover_with_rollback(&self.disk, &mut self.tier, &settings, &store, boot)?;
        let is_observer = plan.observers[self.node]
            && !plan.sites
            && !is_logged_voter(&self.disk, &settings, recovered.tail.position)?;
        if is_observer {
            recovered.state = store.update(NodeState::observe).map_err(RecoveryError::NodeState)?;
        }
        if let Some(why) = self.alone.take() {
            recovered = self.continue_alone(plan, (&store, &settings, boot), recovered, why)?;
        }
        let opened = self.opening.take();
        let opened = opened.filter(|opened| opened.generation == recovered.last.generation);
        let started = Started {
            tail: recovered.tail,
            provisional: recovered.state.provisional,
            stateless: recovered.stateless,
            incarnation: recovered.state.incarnation,
            cut_epoch: recovered.sync.epoch,
            fence: recovered.state.leadership,
            vote: recovered.state.vote,
            torn: recovered.report.cut.is_some(),
            rolled_back: was_voter && rollback.is_some(),
            installed,
            rotted: false,
            foreign_disk: false,
            opened,
        };
        self.life += 1;
        let files = self.files.clone();
        let unapplied =
            Unapplied::after_recovery(files, &recovered, rollback.is_some(), is_observer);
        let stores = (Arc::new(store), unapplied.expect("the files are in memory"));
        self.process = Some(self.process_of(plan, now, seed, stores, recovered)?);
        Ok(started)
    }

    /// Builds the start-up state and the core's start parameters. With `output_wake`, also opens the
    /// output store.
    pub(crate) fn bring_up(
        &mut self,
        plan: &Plan,
        recovered: &Recovered<HeapMemory, HeapView>,
        limits: StateLimits,
        output_wake: Option<&Arc<WakeFlag>>,
    ) -> Result<BroughtUp, RecoveryError> {
        let ledger = Ledger::of(plan, Arc::clone(&self.twist), self.build).poisoned(&self.poison);
        let mut state = State::new(SimService::of(plan, self.build, ledger), limits);
        state.expect(&self.records(plan).unwrap_or_default().checkpoints());
        state.plant(plan.mutants());
        let log = ReplayLog { disk: &self.disk, group: GROUP, segment_bytes: plan.segment_bytes };
        let (commit, tail) = (recovered.known_commit.position(), recovered.tail.position);
        let mut stopped = |failure| {
            let why = match &failure {
                ReplayFailure::Log(trouble) => stop_in(trouble),
                ReplayFailure::File(error) => unreachable!("the files are in memory: {error}"),
            };
            let why =
                why.unwrap_or_else(|| panic!("recovery has read the same files: {failure:?}"));
            self.stopped = Some(why);
            RecoveryError::Io { action: "replaying".to_owned(), error: std::io::Error::other(why) }
        };
        let restored = log.replay(Commit::default(), tail, &mut state);
        let restored = restored.map_err(ReplayFailure::Log).map_err(&mut stopped)?;
        let replay =
            StartupReplay::prepare(&log, &self.files, (restored.at, commit, tail), &mut state);
        let replay = replay.map_err(&mut stopped)?;
        let output = output_wake.map(|flag| {
            open_output(plan, (&log, self.build), (&state, restored.at), replay.goal(), flag)
        });
        let mut output = output.transpose()?;
        let at = replay.run(&mut state, |state, end| {
            if let Some(output) = &mut output {
                output.entry(state, end);
            }
        });
        let replayed = Replayed { at: at.map_err(stopped)?, ..restored };
        for (position, error) in &replayed.refused {
            let _ = set_aside_for(&self.disk, *position, error); // if this fails, it is refused again
        }
        let applied = replayed.at.before.position;
        let commit = recovered.known_commit.max(Commit(applied));
        let start = Start {
            fence: recovered.state.leadership,
            commit,
            applied: Applied(applied),
            durable: recovered.durable,
            unsure_to: recovered.state.unsure_to,
            cut_epoch: recovered.sync.epoch,
            tail: recovered.tail,
        };
        let output = output.map(|output| output.finish(&state, replayed.at)).transpose();
        Ok(BroughtUp { state, start, output: output.map_err(output_failed)?, pause: replay.pause })
    }

    /// The node's replay hashes, in a run that records them.
    fn records(&self, plan: &Plan) -> Option<Records> {
        plan.upgrade.then(|| Records::read(&self.disk).unwrap_or_default().0)
    }

    /// The worker that scrubs and repairs its files.
    pub(crate) fn repair_worker(
        &self,
        plan: &Plan,
        shared: &Shared,
        now: Nanos,
    ) -> Mender<MemoryDisk> {
        let (group, segment_bytes) = (GROUP, plan.segment_bytes);
        let interval_ns = if plan.rots() { SCRUB_NS.0 } else { SCRUB_NS.1 };
        let settings = ScrubSettings { group, segment_bytes, interval_ns };
        Mender::new(self.disk.clone(), Arc::clone(shared), settings, now)
    }

    fn network(&self, plan: &Plan) -> SimNetwork {
        let (end, port) = (Endpoint::Node(self.node), Rc::clone(&self.port));
        SimNetwork::new(end, plan, port, guard(plan, self.life))
    }

    fn process_of(
        &mut self,
        plan: &Plan,
        boot_time: Nanos,
        seed: u64,
        (store, unapplied): (Arc<NodeStateStore<MemoryFile>>, Unapplied<Markers>),
        recovered: Recovered<HeapMemory, HeapView>,
    ) -> Result<Process, RecoveryError> {
        let (core_link, control_link, sync_link, keeper_link) = link();
        let shared: Shared = Arc::new(SharedWords::default());
        let core_settings = core_settings(plan, seed, recovered.identity());
        let wake_flag = plan.publishes().then(Arc::<WakeFlag>::default);
        let BroughtUp { mut state, start, output, pause } =
            self.bring_up(plan, &recovered, core_settings.limits, wake_flag.as_ref())?;
        let record = |entry| unapplied.record(entry).expect("the files are in memory");
        if let Some(entry) = state.service().met_poison().filter(|_| !self.is_fixed) {
            record(entry);
            self.panicked = Some(entry);
            let (action, error) = ("replaying".to_owned(), std::io::Error::other("a panic"));
            return Err(RecoveryError::Io { action, error });
        }
        self.output_lost |= self.is_failing();
        let own = NodeId(self.node as u16);
        let skipped = Arc::new(Mutex::new(state.skipped_mut().clone()));
        let mut skips = Skips::new(own, state.skipped_mut().clone(), plan.mutants());
        if let Some(StoredPause { entry, since }) = pause {
            skips.pause_before((entry, record(entry)), since, recovered.tail.position);
        }
        let election = control_settings(plan, self.node, seed, &recovered);
        let mut log = hot_log(plan, &recovered);
        let mut next = recovered.tail.position.segment_base(plan.segment_bytes);
        let lowest = recovered.segments.first().map_or(next, |(base, ..)| *base);
        let mut views = Vec::new();
        for (base, memory, view) in recovered.segments {
            assert!(log.add_segment(base, memory).is_ok(), "recovery hands segments over in order");
            views.push((base, view));
            next = base.plus(plan.segment_bytes);
        }
        let mut syncer = Syncer::new(
            self.disk.clone(),
            Arc::clone(&store),
            sync_link,
            Arc::clone(&shared),
            syncer_settings(plan),
            recovered.sync,
            views,
        );
        let (disk, tier, words) = (self.disk.clone(), self.tier.clone(), Arc::clone(&shared));
        let mut allocator =
            Keeper::new(disk, tier, keeper_link, words, allocator_settings(plan), lowest, next);
        allocator.mutants = plan.mutants();
        syncer.joint_writes().wanted = self.node.is_multiple_of(2);
        let (control_wake, sync_wake) = (Arc::<WakeFlag>::default(), Arc::<WakeFlag>::default());
        let wakers = CoreWakers { control: control_wake.clone(), sync: sync_wake.clone() };
        let (network, words) = (self.network(plan), Arc::clone(&shared));
        let granted = agreed(&log, &state, start.applied.0, own).is_some();
        let settings = self.controller_settings(plan, election, &state, (granted, skips));
        let controller = Controller::new(boot_time, settings, Arc::clone(&shared));
        let mut core =
            Core::new(core_settings, network, log, state, core_link, words, wakers, start);
        core.pause_before(controller.skips().pause());
        let nodes = || (0..plan.nodes as u16).map(NodeId);
        let (outlet, inlet) = outlet();
        core.set_outlet(plan.effects().then_some(outlet));
        let output = output.zip(wake_flag).map(|(output, wake_flag)| {
            core.set_output(output.tap);
            SimOutput::new(output.store, wake_flag)
        });
        let floor = output.as_ref().map(|output| output.store.floor()).unwrap_or_default();
        let recorder = self.records(plan).map(|records| {
            let (recorder, for_core) = Recorder::new(self.disk.clone(), records);
            core.set_recorder(for_core);
            recorder
        });
        Ok(Process {
            controller,
            cycle_at: boot_time,
            unapplied,
            identity_changes: link_identities(plan, &mut core),
            ask_version_at: Nanos(0),
            recorder,
            locations: core.state().locations().clone(),
            masters: Masters::default(),
            core,
            clock_guard: ClockGuard::new(own, Nanos(0), self.clock.wall(Nanos(0))),
            incoming: Incoming::new(incoming_settings(plan)),
            worker: Worker::of(plan, self, &shared, &floor, &skipped),
            skipped,
            change: None,
            repair_worker: self.repair_worker(plan, &shared, boot_time),
            repairs: Repairs::new(!seed, NodeId(self.node as u16), nodes(), plan.segment_bytes),
            control_link,
            syncer,
            allocator,
            store,
            shared,
            control_wake,
            sync_wake,
            persisting: None,
            looked: None,
            stopping: Stopping::No,
            restart: None,
            inlet,
            event_seen: 0,
            output,
            guard: guard(plan, self.life),
            witness: Witness::default(),
        })
    }

    /// `granted`: the log names this node as the designated primary.
    fn controller_settings(
        &mut self,
        plan: &Plan,
        mut election: ElectionSettings,
        state: &State<SimService>,
        (granted, skips): (bool, Skips),
    ) -> ControllerSettings {
        let durability = in_force(state, plan.durability)[GroupControl::Durability.index()];
        election.take(GroupControl::Durability, durability);
        let release = (election.node, self.feature_level(plan));
        let mut levels =
            FeatureLevels::new(release, |level| self.files.0.has_level(level), plan.mutants());
        if self.files.0.is_finalizing() {
            levels.finalizing_marker_stored();
        }
        if state.has_upgraded() {
            levels.mark_used(SERVICE_LEVEL);
        }
        ControllerSettings {
            election,
            heartbeat_ns: plan.heartbeat_ns,
            members: changes(plan, self.node, granted),
            primary_second_ns: plan.leader_timeout_ns,
            constants: GroupConstants::from_fn(|_| 0),
            levels,
            service_versions: state.service().versions().into(),
            service_version: state.service_version(),
            skips,
            modes: self.start_modes(plan),
            disk: DISK,
        }
    }
}

impl Process {
    /// The group commit delay of the sync thread, ns. It is 0 if acknowledgements wait for the disk.
    pub(crate) fn sync_delay(&self) -> u64 {
        const GATHER_NS: u64 = 5 * Nanos::MILLISECOND;
        const LEADER: u64 = 2;
        let leads = self.shared.words().role.load(Ordering::Relaxed) == LEADER;
        let durability = self.core.observe().durability;
        let rung = if leads { durability.leader } else { durability.follower };
        if rung == Rung::Disk { 0 } else { GATHER_NS }
    }
}

fn allocator_settings(plan: &Plan) -> KeeperSettings {
    KeeperSettings { segments_ahead: 1, ..KeeperSettings::new(plan.segment_bytes) }
}

fn syncer_settings(plan: &Plan) -> SyncerSettings {
    let mutants = plan.mutants();
    SyncerSettings { mutants, ..SyncerSettings::new(GROUP, plan.segment_bytes) }
}

fn incoming_settings(plan: &Plan) -> IncomingSettings {
    let segment_bytes = plan.segment_bytes;
    IncomingSettings { group: GROUP, segment_bytes, mutants: plan.mutants() }
}

pub(crate) fn hot_log(
    plan: &Plan,
    recovered: &Recovered<HeapMemory, HeapView>,
) -> HotLog<HeapMemory> {
    let mut log = HotLog::new(hot_settings(plan, recovered), recovered.tail);
    log.set_terms_max(plan.terms_max);
    log
}

fn hot_settings(plan: &Plan, recovered: &Recovered<HeapMemory, HeapView>) -> HotSettings {
    HotSettings {
        segment_bytes: plan.segment_bytes,
        window_bytes: plan.window_bytes,
        group: GROUP,
        generation: recovered.last.generation,
        header: HeaderPage::standard(),
        terms: recovered.terms.clone(),
    }
}

/// The voter status of a node after recovery.
pub(crate) fn standing(recovered: &Recovered<HeapMemory, HeapView>) -> Standing {
    match (recovered.stateless, recovered.state.provisional) {
        (true, _) => Standing::Stateless,
        (false, true) => Standing::Provisional,
        (false, false) => Standing::Clean,
    }
}

fn control_settings(
    plan: &Plan,
    node: usize,
    seed: u64,
    recovered: &Recovered<HeapMemory, HeapView>,
) -> ElectionSettings {
    let member = |(node, &priority): (usize, &u8)| Member {
        node: NodeId(node as u16),
        voter: !plan.observers[node],
        priority,
    };
    let state = &recovered.state;
    ElectionSettings {
        node: NodeId(node as u16),
        members: plan.priorities.iter().enumerate().map(member).collect(),
        promised: state.leadership,
        vote: state.vote,
        standing: standing(recovered),
        won_founding: state.won_founding,
        left: state.left,
        may_ack_memory: state.may_ack_memory,
        incarnation: state.incarnation,
        durability: plan.durability,
        leader_timeout_ns: plan.leader_timeout_ns,
        takeover: false,
        start_wait_ns: plan.start_wait_ns,
        generation_random: seed as u32,
        instance: seed | 1,
        seed,
        mutants: plan.mutants(),
    }
}

fn core_settings(plan: &Plan, seed: u64, identity: crate::link::Identity) -> CoreSettings {
    let peer = |node: usize| Peer {
        node: NodeId(node as u16),
        address: Endpoint::Node(node).address(),
        voter: !plan.observers[node],
    };
    CoreSettings {
        group: GROUP,
        identity,
        peers: (0..plan.nodes).map(peer).collect(),
        segment_bytes: plan.segment_bytes,
        window_bytes: plan.window_bytes,
        command_bytes_max: 8192,
        durability: plan.durability,
        heartbeat_ns: plan.heartbeat_ns,
        leader_timeout_ns: plan.leader_timeout_ns,
        multicast: plan.multicast,
        hash_interval: HASH_INTERVAL,
        in_flight_max: plan.in_flight as u64,
        session_timeout_ns: (Nanos::SECOND, 60 * Nanos::SECOND),
        lane_pool_bytes: if plan.is_short() && plan.guest.is_none() {
            CHANNEL_POOL_BYTES.1
        } else {
            CHANNEL_POOL_BYTES.0
        },
        limits: limits(plan),
        lanes_max: SESSIONS_MAX,
        seed,
        mutants: plan.mutants(),
    }
}

pub(crate) fn limits(plan: &Plan) -> StateLimits {
    if plan.guest.is_some() {
        let (sessions_max, in_flight_max) = (SESSIONS_MAX, plan.in_flight);
        let sessions = SessionLimits { sessions_max, in_flight_max, ..SessionLimits::default() };
        return StateLimits { sessions, ..StateLimits::default() };
    }
    let sessions = SessionLimits {
        sessions_max: SESSIONS_MAX,
        in_flight_max: plan.in_flight,
        reply_bytes_total: 64 * 1024,
        session_reply_bytes: 16 * 1024,
    };
    let whole =
        StateLimits { sessions, reply_bytes_max: REPLY_BYTES_MAX, ..StateLimits::default() };
    let short =
        StateLimits { timers_max: SHORT_EFFECTS_MAX, events_max: SHORT_EFFECTS_MAX, ..whole };
    if plan.is_short() { short } else { whole }
}
