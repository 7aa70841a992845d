//! Opens a node's data directory, log, hot tier and sockets.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use crossbeam_channel::Receiver;

use crate::erased::{AnyDisk, AnyEnvironment, AnyFile, AnyHotTier, AnyMemory, AnyNetwork, AnyView};
use crate::messages::MessagePort;
use crate::node::control::security::keys::KeyHandler;
use crate::node::control::{Bell, Sources};
use crate::node::process::OwnProcess;
use crate::node::recovery::accept_loss::voter_hints;
use crate::node::recovery::forced_state::SharedForced;
use crate::node::recovery::skip_files::skip_files;
use crate::node::recovery::startup_repair::{Damaged, mend};
use crate::node::threads::monitoring::Monitoring;
use crate::node::{MARKER_NAMES, NodeError, NodeOptions, description, host};
use quorate_admin::telemetry::event_queue::EventQueue;
use quorate_admin::telemetry::event_sink::{
    EVENTS_ASIDE_NAME, EVENTS_NAME, EventSink, NodeEvent, Outputs,
};
use quorate_assembly::replay::{Recovery, RecoveryStart, recover};
use quorate_base::link::{Shared, Wake};
use quorate_base::types::{CutEpoch, Generation, Incarnation, Position};
use quorate_io::disk::archive::ArchiveFolder;
use quorate_io::disk::custom_storage;
use quorate_io::disk::custom_transport::{self, CustomTransport};
use quorate_io::disk::files::{FileDisk, LOCK_NAME, boot_id};
use quorate_io::disk::read_only::BesideDisk;
use quorate_io::memory::hot_tier::{Cleanup, HOT_PATH_FILE};
use quorate_journal::recovery::{Boot, Recovered, RecoveryError, RecoverySettings, Rollback};
use quorate_journal::snapshot::incoming::{INCOMING_FOLDER, IncomingSettings, install};
use quorate_journal::snapshot::{SNAPSHOT_FOLDER, SnapshotError, of_another_version};
use quorate_journal::state::description::Description;
use quorate_journal::state::divergence::PARTING_NAME;
use quorate_journal::state::node_state::{NodeState, NodeStateStore};
use quorate_journal::state::service_name;
use quorate_journal::{Disk, HotTier, parse_segment_name};
use quorate_sdk::config::Settings;
use quorate_sdk::environment::CatchUpNet;
use quorate_sdk::security::key_file::NUMBERS_NAME;

/// The entries of a data directory other than the log and the node state. Directories end in `/`.
pub const OWN_NAMES: [&str; 10] = [
    EVENTS_ASIDE_NAME,
    "hot/",
    SNAPSHOT_FOLDER,
    INCOMING_FOLDER,
    EVENTS_NAME,
    LOCK_NAME,
    HOT_PATH_FILE,
    NUMBERS_NAME,
    PARTING_NAME,
    MODULES_FOLDER,
];
/// The subdirectory of the data directory that holds the locations' tokens and the modules' logs.
pub(crate) const MODULES_FOLDER: &str = "modules/";

/// What outlives one start of a node, so that a program's handles survive a restart.
pub struct Handles {
    queue: EventQueue,
    pub(crate) events: Receiver<NodeEvent>,
    /// The counters to use again, instead of new ones.
    pub(crate) shared: Option<Shared>,
    pub forced: SharedForced,
    pub messages: MessagePort,
    pub(crate) monitoring: Arc<Monitoring>,
    /// `None` in a node that another program embeds.
    pub process: Option<Arc<OwnProcess>>,
    /// `None` unless the caller waits for the end of each node that it starts.
    pub(crate) cleanup: Option<Cleanup>,
}

impl Handles {
    pub(crate) fn new() -> Self {
        let (queue, events) = EventQueue::new();
        Self {
            queue,
            events,
            shared: None,
            forced: SharedForced::default(),
            messages: MessagePort::new(),
            monitoring: Arc::default(),
            process: None,
            cleanup: None,
        }
    }

    pub(crate) fn outputs(&self, quiet: bool) -> Outputs {
        Outputs { quiet, dry_run: false, queue: self.queue.clone() }
    }
}

/// Who opens a data directory, and how.
#[derive(Clone, Copy)]
pub(crate) struct Opener<'a> {
    pub(crate) service: &'a str,
    pub(crate) options: &'a NodeOptions,
    pub(crate) handles: &'a Handles,
    /// Leave the lock file and the event file unchanged. The storage protects the other files.
    pub(crate) dry_run: bool,
}

/// Fails if the configuration names a service other than `service`, and the node has no data yet.
/// Data names its service itself, which [`check_service`] compares.
pub fn check_configured_service(
    settings: &Settings,
    service: &str,
) -> Result<(), quorate_sdk::config::ConfigErrors> {
    let (disk, group) = (BesideDisk::new(&settings.node.data_dir), &settings.group);
    let is_own = || service_name::owner(&disk, group.id).is_some_and(|owner| owner == service);
    let is_refused = || service_name::check(&disk, group.id, group.segment_bytes, service).is_err();
    settings
        .admit_service(service)
        .or_else(|error| (is_own() || is_refused()).then_some(()).ok_or(error))
}

/// Fails if `disk` holds the data of a service other than `service`, or a backup with other settings.
pub fn check_service<D: Disk>(
    disk: &D,
    settings: &Settings,
    service: &str,
) -> Result<(), NodeError> {
    service_name::check(disk, settings.group.id, settings.group.segment_bytes, service).map_err(
        |error| NodeError::OtherService { directory: settings.node.data_dir.clone(), error },
    )?;
    let restored = match Description::of_backup(disk) {
        Ok(Some(restored)) => restored,
        Err(error) if disk.list().is_ok() => {
            return Err(host("reading the backup's settings")(error));
        }
        // Opening an unusable directory fails with a better message.
        _ => return Ok(()),
    };
    restored.check_settings(&description(settings, service)).map_err(NodeError::OtherSettings)
}

/// A node's opened storage, and its recovered log.
pub(crate) struct Opened {
    /// The lock of the data directory. It is held even if the log is on another storage.
    pub(crate) lock: FileDisk,
    pub(crate) disk: AnyDisk,
    pub(crate) hot: AnyHotTier,
    pub(crate) store: Arc<NodeStateStore<AnyFile>>,
    pub(crate) recovered: Recovered<AnyMemory, AnyView>,
    pub(crate) shared: Shared,
    pub(crate) outputs: Outputs,
    pub(crate) forced: SharedForced,
    pub(crate) monitoring: Arc<Monitoring>,
    pub(crate) process: Option<Arc<OwnProcess>>,
    warnings: Vec<String>,
    /// The data directory shows no earlier start.
    created: bool,
    /// A crash had interrupted a forced recovery that began in this generation.
    interrupted_in: Option<Generation>,
    /// The position of another node's snapshot, if this start has replaced the log with one.
    installed: Option<Position>,
    /// Recovery found that the data directory may have lost acknowledged entries.
    pub(crate) rollback: Option<Rollback>,
    /// The node is configured as an observer, and the log has not promoted it.
    pub(crate) is_observer: bool,
}

impl Opened {
    pub(crate) fn open(
        storage: &dyn AnyEnvironment,
        settings: &Settings,
        opener: Opener<'_>,
    ) -> Result<Self, NodeError> {
        let Opener { service, options, handles, dry_run } = opener;
        let directory = &settings.node.data_dir;
        // Before the lock file is written, and again on the storage itself. Only a custom one can read its own files.
        if !storage.has_custom_disk() {
            check_service(&BesideDisk::new(directory), settings, service)?;
        }
        let lock = if dry_run { FileDisk::open_unchanged } else { FileDisk::open };
        handles.monitoring.hold_lock(None); // that of the run before a restart
        let folder = lock(directory).map_err(NodeError::Disk)?;
        let disk = storage.disk(&folder)?;
        check_service(&disk, settings, service)?;
        let (mut hot, warnings) = storage.hot_tier(&folder, settings)?;
        let other = of_another_version(&disk).map_err(host("listing the snapshots"))?;
        if let Some((name, found)) = other {
            let error = SnapshotError::Version { found };
            let path = directory.join(name);
            return Err(NodeError::Version { path, what: error.to_string() });
        }
        let store = NodeStateStore::open(&disk, settings.group.id, settings.node.id)
            .map_err(NodeError::NodeState)?;
        let created = store.state().is_none();
        let interrupted_in =
            store.state().filter(NodeState::is_opening).map(|state| state.leadership.generation);
        let (mut recovery, boot) = (recovery(settings), boot()?);
        let paused = paused_bytes(&disk, &hot, settings).map_err(host("reading the pause"))?;
        recovery.hot_bytes = recovery.hot_bytes.max(paused);
        let incoming = IncomingSettings::new(settings.group.id, settings.group.segment_bytes);
        let epoch = store.state().map_or(CutEpoch(0), |state| state.cut_epoch());
        let installed = install(&disk, &incoming, epoch).map_err(host("installing a snapshot"))?;
        let outputs = Outputs { dry_run, ..handles.outputs(options.quiet) };
        let hints = Some(voter_hints(settings, store.state().as_ref()));
        let start = RecoveryStart { boot, observer: settings.own().observer, hints };
        let mut recovered = recover(&disk, &mut hot, &recovery, &store, start);
        // Recovery lists only the first damaged ranges, so repair until a round gets no further.
        let mut repaired_from = None;
        while let Err(RecoveryError::Damage { ranges, certain }) = &recovered {
            let first = ranges.first().map(|range| range.from);
            let state = store.state();
            let generation = state.map(|state| state.leadership.generation).unwrap_or_default();
            let damaged = Damaged { ranges, certain: *certain, generation };
            if first <= repaired_from
                || !mend(storage, settings, options, &outputs, &disk, &damaged)?
            {
                break;
            }
            repaired_from = first;
            recovered = recover(&disk, &mut hot, &recovery, &store, start);
        }
        // The error is returned even if the event file cannot be opened.
        if let Err(lost @ RecoveryError::SyncedEntriesLost { last, end, .. }) = &recovered
            && let Ok(mut events) = outputs.open(settings)
        {
            events.synced_entries_lost(*last, *end, lost);
        }
        let Recovery { recovered, rollback, is_observer } = recovered
            .map_err(|error| NodeError::Recovery { directory: directory.clone(), error })?;
        if !dry_run {
            custom_storage::record(directory, &disk).map_err(host("recording where the log is"))?;
        }
        let shared = match &handles.shared {
            Some(shared) => {
                shared.words().clear();
                Arc::clone(shared)
            }
            None => storage.words(&hot).map_err(host("creating the counters file"))?,
        };
        Ok(Self {
            lock: folder,
            disk,
            hot,
            store: Arc::new(store),
            recovered,
            shared,
            outputs,
            forced: handles.forced.clone(),
            monitoring: Arc::clone(&handles.monitoring),
            process: handles.process.clone(),
            warnings,
            created,
            interrupted_in,
            installed,
            rollback,
            is_observer,
        })
    }
}

/// How much of the log a paused node needs in its hot tier, from which the core applies it later.
fn paused_bytes(disk: &impl Disk, hot: &impl HotTier, settings: &Settings) -> std::io::Result<u64> {
    let Some(pause) = skip_files(&settings.node.data_dir).pause()? else { return Ok(0) };
    let names = disk.list()?;
    let last = names.iter().filter_map(|name| parse_segment_name(name)).chain(hot.list()?).max();
    let end = last.unwrap_or_default().plus(settings.group.segment_bytes);
    Ok(end.0.saturating_sub(pause.entry.position.0))
}

/// See [`RecoverySettings::read_back_bytes`]. This many segments do not delay a start noticeably.
const READ_BACK_SEGMENTS: u64 = 4;

/// The settings for recovering this node's log.
pub(crate) fn recovery(settings: &Settings) -> RecoverySettings {
    let (group, node) = (&settings.group, settings.node.id);
    let mut recovery = RecoverySettings::new(group.id, node, group.segment_bytes);
    recovery.hot_bytes = 2 * group.window_bytes;
    recovery.read_back_bytes = READ_BACK_SEGMENTS * group.segment_bytes;
    recovery.known_names = OWN_NAMES.iter().chain(MARKER_NAMES).map(ToString::to_string).collect();
    if let Some(name) = settings.node.admin_socket.file_name() {
        recovery.known_names.push(name.to_string_lossy().into_owned());
    }
    recovery
}

/// What recovery needs to know about the host.
pub(crate) fn boot() -> Result<Boot, NodeError> {
    let boot_id = boot_id().map_err(host("reading the boot id"))?;
    Ok(Boot { boot_id, first_incarnation: first_incarnation() })
}

/// Seconds since 2020: later starts of a node whose state was lost get higher numbers.
fn first_incarnation() -> Incarnation {
    const YEAR_2020: u64 = 1_577_836_800;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    Incarnation(u32::try_from(now.saturating_sub(YEAR_2020)).unwrap_or(u32::MAX / 2))
}

/// A node's networks, its keys and its event sink.
pub(crate) struct Front {
    pub(crate) sources: Sources,
    /// Wakes the control thread.
    pub(crate) control_waker: Arc<dyn Wake>,
    pub(crate) network: Box<dyn AnyNetwork>,
    /// The transport for catch-up, if the environment has one.
    pub(crate) catch_up: Option<Box<dyn CatchUpNet>>,
    pub(crate) keys: KeyHandler,
    pub(crate) events: EventSink,
}

impl Front {
    /// Opens the networks and the event sink, and reports what the start found. The data network
    /// may wake the core with `core_waker`.
    pub(crate) fn open(
        environment: &dyn AnyEnvironment,
        settings: &Settings,
        options: &NodeOptions,
        opened: &Opened,
        core_waker: Arc<dyn Wake>,
    ) -> Result<Self, NodeError> {
        let bell = Bell::new().map_err(NodeError::Control)?;
        let control_waker = bell.waker();
        let control = environment.control(settings, bell.waker())?;
        let sources =
            bell.sources(control, &settings.node.admin_socket, settings.access.names_somebody());
        let sources = sources.map_err(NodeError::Control)?;
        let catch_up = environment.catch_up(settings)?;
        let transport =
            CustomTransport::with_listener(catch_up.as_deref().map(CatchUpNet::listener));
        let custom = environment.has_custom_transport().then_some(transport);
        // Only `doctor` reads it, so a full disk must not stop the start.
        let _ = custom_transport::record(&settings.node.data_dir, custom);
        let mut network = environment.network(settings, Arc::clone(&core_waker))?;
        let (keys, guard) = KeyHandler::open(
            settings,
            &options.reload,
            network.can_encrypt(),
            environment.has_custom_transport(),
        )?;
        let guarded = network.set_guard(guard);
        let mut events = opened.outputs.open(settings).map_err(host("opening events.jsonl"))?;
        if let Some(listener) = &options.listener {
            events.listen(listener.clone());
        }
        events.count_in(Arc::clone(&opened.shared));
        announce(&mut events, opened, &*network);
        let archive = settings.retention.archive.as_deref().map(ArchiveFolder::new);
        if let Some(warning) = archive.and_then(|archive| archive.warning(None)) {
            events.host_refused(format!("retention.archive_dir: {warning}"));
        }
        if settings.transport.shared_memory
            && let Err(error) = network.serve_shared_memory(settings.group.id, core_waker)
        {
            events.host_refused(format!("shared memory for clients: {error}; they use UDP"));
        }
        if keys.guard.is_keyed() && !guarded {
            events.host_refused(
                "the transport does not authenticate datagrams, although keys are set",
            );
        }
        Ok(Self { sources, control_waker, network, catch_up, keys, events })
    }
}

/// Reports what the start found.
fn announce(events: &mut EventSink, opened: &Opened, network: &dyn AnyNetwork) {
    let recovered = &opened.recovered;
    if opened.created {
        events.node_created();
    }
    events.node_started(recovered.tail.position, recovered.tail.sequence, &recovered.report);
    if let Some(rollback) = opened.rollback {
        events.data_rolled_back(&rollback);
    }
    if let Some(position) = opened.installed {
        events.started_from_peer_snapshot(position);
    }
    if let Some(before) = opened.interrupted_in {
        let generation = recovered.state.leadership.generation;
        events.interrupted_recovery_settled(generation, generation != before);
    }
    if recovered.state.is_astray(recovered.last) {
        events.recovery_interrupted(recovered.state.leadership.generation);
    }
    if let Some(cut) = &recovered.report.cut {
        events.torn_write_truncated(cut.from, cut.to, cut.entries, &cut.kept_at);
    }
    for warning in opened.warnings.iter().chain(&network.warnings()) {
        events.host_refused(warning);
    }
}
