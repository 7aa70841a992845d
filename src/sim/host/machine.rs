//! One simulated host: the state that outlives a process, and the process itself. The process runs
//! the production state machines of four threads on a simulated disk, hot tier, network and clock.

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::{Arc, Mutex};

use crossbeam_channel::Sender;

use super::addresses::AddressBook;
use super::catch_up::CatchUpMessage;
use super::clock::Clock;
use super::markers::Markers;
use super::output::SimOutput;
use super::retention::Worker;
use super::serving::Serving;
use super::startup_repair::Repairing;
use crate::campaigns::finalize::Finalizing;
use crate::campaigns::skipping::Poison;
use crate::check::slow_reports::SlowReports;
use crate::faults::identities::identity_link;
use crate::faults::members::configured;
use crate::features::Feature;
use crate::operator::fix_sessions::FixCopy;
use crate::operator::keys::RotationHandler;
use crate::operator::tie_breakers::REBOOT_NS;
use crate::workload::ledger::Ledger;
use crate::workload::schema::SchemaWatch;
use crate::workload::service::SimService;
use crate::world::keyed::{Witness, guard};
use crate::world::plan::Plan;
use crate::world::wire::{Endpoint, SharedPort, SimNetwork};
use quorate_assembly::addresses::Addresses;
use quorate_assembly::parts::{Connections, Parts, RecoveredLog, ReplayedState};
use quorate_assembly::replay::{OutputSetup, Recovery, RecoveryStart, Replay, recover, replay};
use quorate_assembly::settings::{NodeMember, NodeSettings, Seeds};
use quorate_base::frame::Predecessor;
use quorate_base::frame::controls::Who;
use quorate_base::frame::entry_id::EntryId;
use quorate_base::frame::identities::ChangeRecord;
use quorate_base::frame::levels::BACKUP_MARKERS;
use quorate_base::frame::skip::Skipped;
use quorate_base::frame::versions::ApplyStop;
use quorate_base::generations::may_be_forced_on;
use quorate_base::link::InitialDurability;
use quorate_base::link::calls::CallChannels;
use quorate_base::link::{
    ControlLink, CoreWakers, DurabilityLevel, EventReceiver, HardState, NoWake, Shared,
    SharedWords, Wake, outlet,
};
use quorate_base::quotas::SessionQuotas;
use quorate_base::types::{
    Applied, Commit, CutEpoch, Generation, GroupId, Incarnation, Leadership, Nanos, NodeId,
    Position, Timestamp,
};
use quorate_control::catch_up::parallel::ParallelFetch;
use quorate_control::controller::Controller;
use quorate_control::election::CoreStatus;
use quorate_control::forced_recovery::online::Request;
use quorate_control::forced_recovery::overwrite::Modes;
use quorate_control::message::{PreVoteReply, VoterStatus};
use quorate_control::monitor::clock::ClockGuard;
use quorate_control::monitor::disk::DiskSettings;
use quorate_control::output::Restart;
use quorate_control::repair::Repairs;
use quorate_handoff::ClusterLocations;
use quorate_journal::output::{OUTPUT_FOLDER, OutputSettings, QueueWakers};
use quorate_journal::recovery::{Boot, Recovered, RecoveryError, RecoverySettings, VoterHints};
use quorate_journal::repair::scrub::ScrubSettings;
use quorate_journal::repair::worker::RepairWorker;
use quorate_journal::segment::allocator::SegmentAllocator;
use quorate_journal::segment::reader::{Cause, ReadFailure};
use quorate_journal::segment_name;
use quorate_journal::snapshot::SNAPSHOT_FOLDER;
use quorate_journal::snapshot::history::HISTORY_FOLDER;
use quorate_journal::snapshot::incoming::{INCOMING_FOLDER, Incoming, IncomingSettings, install};
use quorate_journal::snapshot::outgoing::Outgoing;
use quorate_journal::state::node_state::{BootId, NodeState, NodeStateStore};
use quorate_journal::state::start_notes::StartNotes;
use quorate_journal::storage::memory_disk::{MemoryDisk, MemoryFile};
use quorate_journal::sync::{Syncer, SyncerSettings};
use quorate_journal::{HeapHotTier, HeapMemory, HeapView};
use quorate_machine::service::BookLimits;
use quorate_machine::session::{Locations, State};
use quorate_replica::clients::names::{NameChannels, NameLink};
use quorate_replica::maintenance::recorder::{Recorder, Records};
use quorate_replica::maintenance::skip_files::{SkipFiles, Unapplied};
use quorate_replica::maintenance::skip_startup::ReplayFailure;
use quorate_replica::stop_in;
use quorate_replica::{Core, ReplayLog};
use quorate_transport::auth::authenticator::Authenticator;

/// The group id of all simulated nodes.
pub(crate) const GROUP: GroupId = GroupId(0x5147_0001);
/// The smallest pool for client channels that a node may have.
const CHANNEL_POOL_BYTES: usize = 4 << 20;
pub(crate) const COMMAND_BYTES_MAX: usize = 8192;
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

pub(crate) type SimCore = Core<SimNetwork, HeapMemory, SimService>;

/// A process: the state machines of its threads, connected by their channels.
pub(crate) struct Process {
    pub(crate) core: SimCore,
    pub(crate) controller: Controller,
    pub(super) address_book: AddressBook,
    /// When the control thread's current cycle began, on the node's clock.
    pub(crate) cycle_at: Nanos,
    pub(crate) unapplied: Unapplied<Markers>,
    /// The replay worker's copy of the skipped entries.
    pub(crate) skipped: Arc<Mutex<Skipped>>,
    /// `None` in runs with neither identities nor an operator for names.
    pub(crate) identity_changes: Option<Sender<(ChangeRecord, Who)>>,
    pub(crate) names: Option<NameChannels>,
    pub(crate) ask_version_at: Nanos,
    pub(crate) recorder: Option<Recorder<MemoryDisk>>,
    /// Its monotonic clock is the world's, so that drift does not change timestamps.
    pub(crate) clock_guard: ClockGuard,
    pub(crate) outgoing: Outgoing<MemoryFile>,
    pub(crate) serving: Serving,
    pub(crate) parallel: ParallelFetch,
    /// The name of the last requested member change.
    pub(crate) change: Option<&'static str>,
    /// The control thread's copy of the locations.
    pub(crate) locations: Locations,
    /// The cluster side of location ownership, active while this node leads.
    pub(crate) masters: ClusterLocations,
    pub(crate) incoming: Incoming<MemoryFile>,
    /// The replay worker, which takes snapshots, if the run has one.
    pub(crate) worker: Option<Worker>,
    pub(crate) repair_worker: RepairWorker<MemoryDisk>,
    pub(crate) repairs: Repairs,
    pub(crate) control_link: ControlLink,
    pub(crate) syncer: Syncer<MemoryDisk, HeapView>,
    pub(crate) allocator: SegmentAllocator<MemoryDisk, HeapHotTier>,
    pub(crate) store: Arc<NodeStateStore<MemoryFile>>,
    pub(crate) shared: Shared,
    pub(crate) control_wake: Arc<WakeFlag>,
    pub(crate) sync_wake: Arc<WakeFlag>,
    /// The hard state that the control thread is writing, and when the write completes.
    pub(crate) persisting: Option<(HardState, Nanos)>,
    /// A core status that control sampled before it was delayed, and the time of the sample.
    pub(crate) looked: Option<(CoreStatus, Nanos)>,
    pub(crate) applying: Option<crate::faults::slow_commands::Applying>,
    /// The core has been given the clock of slow commands.
    pub(crate) is_timed: bool,
    pub(crate) stopping: Stopping,
    /// Why the node is stopping, if it will restart by itself.
    pub(crate) restart: Option<Restart>,
    /// The receiver of service events.
    pub(crate) event_receiver: EventReceiver,
    pub(crate) operator: CallChannels,
    /// The number of the last service event that this process delivered.
    pub(crate) event_seen: u64,
    pub(crate) output: Option<SimOutput>,
    /// The datagram authenticator of the control socket.
    pub(crate) guard: Authenticator,
    /// Audits the datagrams that `guard` accepts.
    pub(crate) witness: Witness,
    /// `None` in runs without a key rotation.
    pub(crate) rotation: Option<RotationHandler>,
    /// `None` in runs without FIX sessions.
    pub(crate) fix: Option<FixCopy>,
    /// `None` in runs without a schema.
    pub(crate) schema: Option<SchemaWatch>,
    /// `None` in runs without reports of slow entries.
    pub(crate) slow_reports: Option<Box<SlowReports>>,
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
    /// The same after a poll of the other members, with what the recovery gives up.
    Polled(quorate_base::frame::history::Plan),
    /// An operator confirmed the running node's plan for the log that ends at `tail`.
    Confirmed { request: Request, tail: Position },
    /// The start-up overwrite.
    Overwrite,
    /// `recover --from`, with the logs that it has read or heard of.
    Restored(quorate_base::frame::history::Seen),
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
    /// [`GROUP`], unless a backup was restored here as a new cluster.
    pub(crate) group: GroupId,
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
    /// An operator's command has the data directory and the control socket.
    pub(crate) has_command: bool,
    /// Datagrams that wait at the control thread's socket.
    pub(crate) control_datagrams: VecDeque<Rc<[u8]>>,
    /// Received catch-up messages, each with its sender.
    pub(crate) catch_up_inbox: VecDeque<(usize, usize, CatchUpMessage)>,
    /// When each thread runs next.
    pub(crate) wake_at: [Nanos; 4],
    /// By thread: it does not run before this time.
    pub(crate) paused_until: [Nanos; 4],
    /// The disk is stalled until this time.
    pub(crate) disk_stalls_until: Nanos,
    /// The failed attempts to continue alone with which a process starts. No seed sets it.
    pub(crate) primary_doublings: u32,
    /// A nonzero value makes the service state diverge.
    pub(crate) twist: Arc<AtomicU64>,
    /// A file was corrupted since the last process ended.
    pub(crate) has_rotted: bool,
    /// The newest service version of its build.
    pub(crate) build: u32,
    /// The operator has configured room for higher limits.
    pub(crate) has_room: bool,
    /// Why the start-up replay stopped, if it did.
    pub(crate) stopped: Option<ApplyStop>,
    /// The node is to continue alone at its next start.
    pub(crate) alone: Option<Alone>,
    /// That generation must be higher than this one.
    pub(crate) above: Generation,
    /// The generation being opened. It outlives a failed start, because a full disk can interrupt the
    /// start after the entries have reached the hot tier.
    pub(crate) opening: Option<Opened>,
    /// The output store has dropped messages, or its files are corrupt.
    pub(crate) output_lost: bool,
    pub(crate) files: SkipFiles<Markers>,
    /// Its next discard also gives up its term and vote.
    pub(crate) abandons: bool,
    /// The modes of a process that is restarting its node.
    pub(crate) modes: Option<Modes>,
    /// Processes start in the mode in which they never lead.
    pub(crate) always_follower: bool,
    /// Processes start with the variable of the start-up overwrite set.
    pub(crate) wants_overwrite: bool,
    /// `quorate readdress` has run, and the log does not have the new addresses yet.
    pub(crate) has_readdress_marker: bool,
    /// The node creates a cluster if no voter has data.
    pub(crate) may_bootstrap: bool,
    /// The node has an older release than the log needs, until about this time.
    pub(crate) old_release_until: Option<Nanos>,
    pub(crate) finalizing: Finalizing,
    /// The feature level of the release that a script has installed.
    pub(crate) release_level: Option<u64>,
    /// The answers that the stopped node gets again before it carries out a confirmed recovery.
    pub(crate) stateless_peers: Vec<(NodeId, PreVoteReply)>,
    /// Shared by all machines.
    pub(crate) poison: Arc<Poison>,
    /// Its build does not panic on the poisoned command.
    pub(crate) is_fixed: bool,
    /// The entry on which the start-up replay panicked.
    pub(crate) panicked: Option<EntryId>,
    /// It reported that retention has deleted the point where its log diverges from the leader's.
    pub(crate) stranded: bool,
}

impl Machine {
    pub(crate) fn new(node: usize, plan: &Plan, clock: Clock, poison: &Arc<Poison>) -> Self {
        Self {
            node,
            group: GROUP,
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
            has_command: false,
            control_datagrams: VecDeque::new(),
            catch_up_inbox: VecDeque::new(),
            wake_at: [Nanos(u64::MAX); 4],
            paused_until: [Nanos(0); 4],
            disk_stalls_until: Nanos(0),
            primary_doublings: 0,
            twist: Arc::default(),
            has_rotted: false,
            build: 1,
            has_room: false,
            stopped: None,
            alone: None,
            above: Generation::default(),
            opening: None,
            output_lost: false,
            files: SkipFiles(Markers::default()),
            abandons: false,
            modes: None,
            always_follower: plan.starts_as_always_follower(node)
                || plan.is_scripted_tie_breaker(node),
            wants_overwrite: false,
            has_readdress_marker: false,
            may_bootstrap: true,
            old_release_until: None,
            finalizing: Finalizing::default(),
            release_level: plan.first_release_level(),
            stateless_peers: Vec::new(),
            poison: Arc::clone(poison),
            is_fixed: false,
            panicked: None,
            stranded: false,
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
            RecoverySettings::new(self.group, NodeId(self.node as u16), plan.segment_bytes);
        settings.hot_bytes = 2 * plan.window_bytes;
        // Simulated logs are short, so odd nodes skip old segments as they would with a long log.
        if self.node % 2 == 1 {
            settings.read_back_bytes = 0;
        }
        settings.mutants = plan.mutants();
        settings.known_names = [SNAPSHOT_FOLDER, HISTORY_FOLDER, INCOMING_FOLDER, OUTPUT_FOLDER]
            .map(str::to_owned)
            .into();
        settings.known_names.extend(BACKUP_MARKERS.map(|(_, marker)| marker.to_owned()));
        settings
    }

    pub(crate) fn voter_hints(&self, plan: &Plan, state: Option<&NodeState>) -> VoterHints {
        let own = NodeId(self.node as u16);
        let has_opened = |state: &NodeState| {
            state.founded && !state.left && may_be_forced_on(own, state.leadership.generation)
        };
        VoterHints {
            configured_alone: plan.voters().eq([self.node]),
            opened_generation: state.is_some_and(has_opened),
        }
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
        let observer = plan.observers[self.node] && !plan.sites;
        let hints = Some(self.voter_hints(plan, store.state().as_ref()));
        let start = RecoveryStart { boot, observer, hints };
        let Recovery { mut recovered, rollback, is_observer } =
            recover(&self.disk, &mut self.tier, &settings, &store, start)?;
        if let Some(why) = self.alone.take() {
            recovered =
                self.continue_alone(plan, (&store, &settings, boot), recovered, (why, now))?;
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

    /// Builds the start-up state. With `output_wake`, also opens the output store.
    pub(crate) fn bring_up(
        &mut self,
        plan: &Plan,
        recovered: &Recovered<HeapMemory, HeapView>,
        output_wake: Option<&Arc<WakeFlag>>,
    ) -> Result<(State<SimService>, Replay<MemoryDisk>), RecoveryError> {
        let build = self.build;
        let state_of =
            |ledger| State::new(SimService::of(plan, build, ledger), plan.state_limits());
        let ledger = Ledger::of(plan, Arc::clone(&self.twist), build).poisoned(&self.poison);
        let mut state = state_of(ledger);
        state.expect(&self.records(plan).unwrap_or_default().checkpoints());
        state.plant(plan.mutants());
        state.fix_room(COMMAND_BYTES_MAX, |limit| plan.room(limit).filter(|_| self.has_room));
        let fresh = || state_of(Ledger::of(plan, Arc::default(), build));
        let output = output_wake.map(|flag| OutputSetup {
            settings: OutputSettings { group: self.group, ..plan.output_settings() },
            wakers: QueueWakers { core: Arc::new(NoWake), writer: flag.clone() },
            fresh: &fresh,
        });
        let log =
            ReplayLog { disk: &self.disk, group: self.group, segment_bytes: plan.segment_bytes };
        let (action, error) = match replay(&log, recovered, &self.files, &mut state, output, drop) {
            Ok(replay) => return Ok((state, replay)),
            Err(ReplayFailure::File(error)) => unreachable!("the files are in memory: {error}"),
            Err(ReplayFailure::Output(error)) => ("opening the output files", error),
            // The log has lost the segment of its snapshots. The node refuses, and needs a `rejoin`.
            Err(ReplayFailure::Log(ReadFailure { cause: Cause::Gone(lowest), .. })) => {
                return Err(RecoveryError::NoStart { name: segment_name(lowest), lowest });
            }
            // The same, but a fault has emptied the first segment instead of removing it.
            Err(ReplayFailure::Log(ReadFailure { position, cause: Cause::Frame(_) }))
                if self.has_emptied_segment(position) =>
            {
                let lowest = position.segment_base(self.segment_bytes).plus(self.segment_bytes);
                return Err(RecoveryError::NoStart { name: segment_name(lowest), lowest });
            }
            Err(ReplayFailure::Log(error)) => {
                let why = stop_in(&error);
                let why = why.unwrap_or_else(|| panic!("recovery read the same files: {error:?}"));
                self.stopped = Some(why);
                ("replaying", std::io::Error::other(why))
            }
        };
        Err(RecoveryError::Io { action: action.to_owned(), error })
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
    ) -> RepairWorker<MemoryDisk> {
        let (group, segment_bytes) = (GROUP, plan.segment_bytes);
        let interval_ns = if plan.rots() { SCRUB_NS.0 } else { SCRUB_NS.1 };
        let settings = ScrubSettings { group, segment_bytes, interval_ns };
        RepairWorker::new(self.disk.clone(), Arc::clone(shared), settings, now)
            .reserving(plan.log_reserve())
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
        let wake_flag = plan.uses(Feature::Publishing).then(Arc::<WakeFlag>::default);
        let (mut state, Replay { replayed, output, pause, .. }) =
            self.bring_up(plan, &recovered, wake_flag.as_ref())?;
        let record = |entry| unapplied.record(entry).expect("the files are in memory");
        if let Some(entry) = state.service().met_poison().filter(|_| !self.is_fixed) {
            self.poison.record_panic(&unapplied, entry);
            self.panicked = Some(entry);
            let (action, error) = ("replaying".to_owned(), std::io::Error::other("a panic"));
            return Err(RecoveryError::Io { action, error });
        }
        self.output_lost |= self.is_failing();
        let own = NodeId(self.node as u16);
        let skipped = Arc::new(Mutex::new(state.skipped_mut().clone()));
        let pause = pause.map(|pause| (pause, record(pause.entry)));
        state.panics.are_caught = true;
        let (fix, fix_link) = FixCopy::new(&mut state).unzip();
        let replayed =
            ReplayedState { state, applied: Applied(replayed.at.before.position), pause };
        let (disk, hot, markers) = (self.disk.clone(), self.tier.clone(), self.files.0.levels());
        let notes = StartNotes::take(&disk, recovered.tail.position);
        let action = "reading the notes".to_owned();
        let notes = notes.map_err(|error| RecoveryError::Io { action, error })?;
        let peers = self.files.0.peers();
        let log =
            RecoveredLog { disk, hot, store: Arc::clone(&store), recovered, markers, notes, peers };

        let shared: Shared = Arc::new(SharedWords::default());
        let (control_wake, sync_wake) = (Arc::<WakeFlag>::default(), Arc::<WakeFlag>::default());
        let (outlet, event_receiver) = outlet();
        let operator = outlet.operator().clone();
        let (tap, output) = output
            .zip(wake_flag)
            .map(|(output, wake_flag)| (output.tap, SimOutput::new(output.store, wake_flag)))
            .unzip();
        let (recorder, checkpoints) =
            self.records(plan).map(|records| Recorder::new(self.disk.clone(), records)).unzip();
        let (names, name_channels) = plan.uses(Feature::NameChanges).then(NameLink::new).unzip();
        let (rotation, census) =
            plan.uses(Feature::KeyRotation).then(|| RotationHandler::new(plan)).unzip();
        let (identity_changes, identities) = identity_link(plan, names, census).unzip();
        let connections = Connections {
            shared: Arc::clone(&shared),
            wakers: CoreWakers { control: control_wake.clone(), sync: sync_wake.clone() },
            outlet: plan.uses(Feature::Effects).then_some(outlet),
            output: tap,
            recorder: checkpoints,
            identities,
            fix: fix_link,
        };
        let started_at = self.clock.choice_time(boot_time);
        let settings = NodeSettings { started_at, ..self.settings(plan, seed) };
        let Parts { mut core, syncer, allocator, control } =
            Parts::new(&settings, log, replayed, self.network(plan), connections);
        core.set_pack_runs(!plan.uses(Feature::UnpackedRuns));
        if plan.uses(Feature::SlowQueries) {
            core.set_query_runner(crate::faults::slow_commands::run_query);
        }
        let modes = self.start_modes(plan, control.settings.election.promised);
        let is_stateless = control.settings.election.standing == VoterStatus::Stateless;
        let (mut controller, control_link) = control.start(boot_time, modes);
        // With a new disk, a sole founder cannot know whether its cluster has grown.
        if is_stateless && plan.nodes == 1 {
            controller.listen_for_leader();
        }
        let changes = controller.members_mut();
        let addresses = Addresses::new(&settings.list, self.has_readdress_marker, changes);
        let node_ids = || (0..plan.nodes as u16).map(NodeId);
        let floor = output.as_ref().map(|output| output.store.floor()).unwrap_or_default();
        let mut guard = guard(plan, self.life);
        guard.set_keys((*self.port.borrow().keys()).clone());
        Ok(Process {
            controller,
            address_book: AddressBook::new(addresses),
            cycle_at: boot_time,
            unapplied,
            identity_changes,
            names: name_channels,
            ask_version_at: Nanos(0),
            recorder,
            fix,
            schema: plan.uses(Feature::Schema).then(|| SchemaWatch::new(core.watch_schema())),
            slow_reports: plan.uses(Feature::SlowReports).then(Box::default),
            locations: core.state().locations().clone(),
            masters: ClusterLocations::default(),
            core,
            clock_guard: ClockGuard::new(own, Nanos(0), self.clock.wall(Nanos(0))),
            incoming: Incoming::new(incoming_settings(plan)).reserving(plan.log_reserve()),
            outgoing: Outgoing::new(incoming_settings(plan)),
            serving: Serving::new(plan),
            parallel: ParallelFetch::default(),
            worker: Worker::of(plan, self, &shared, &floor, &skipped),
            skipped,
            change: None,
            repair_worker: self.repair_worker(plan, &shared, boot_time),
            repairs: Repairs::new(!seed, NodeId(self.node as u16), node_ids(), plan.segment_bytes),
            control_link,
            syncer,
            allocator,
            store,
            shared,
            control_wake,
            sync_wake,
            persisting: None,
            looked: None,
            applying: None,
            is_timed: false,
            stopping: Stopping::No,
            restart: None,
            event_receiver,
            operator,
            event_seen: 0,
            output,
            guard,
            witness: Witness::default(),
            rotation,
        })
    }

    pub(crate) fn settings(&self, plan: &Plan, seed: u64) -> NodeSettings {
        let member = |node: usize| {
            let data = Endpoint::Node(node).address();
            NodeMember {
                node: NodeId(node as u16),
                data,
                voter: !plan.observers[node],
                priority: plan.priorities[node],
                endpoints: [data.to_string(), data.to_string()],
            }
        };
        NodeSettings {
            group: GROUP,
            node: NodeId(self.node as u16),
            members: (0..plan.nodes).map(member).collect(),
            list: configured(plan),
            feature_level: self.feature_level(plan),
            segment_bytes: plan.segment_bytes,
            window_bytes: plan.window_bytes,
            command_bytes_max: COMMAND_BYTES_MAX,
            durability: InitialDurability::chosen(plan.durability),
            may_bootstrap: self.may_bootstrap,
            hash_interval: HASH_INTERVAL,
            limits: plan.state_limits(),
            book: BookLimits::default(),
            heartbeat_ns: plan.heartbeat_ns,
            leader_timeout_ns: plan.leader_timeout_ns,
            start_wait_ns: plan.start_wait_ns,
            primary_second_ns: plan.leader_timeout_ns,
            reboot_ns: REBOOT_NS,
            primary_doublings: self.primary_doublings,
            session_timeout_ns: (Nanos::SECOND, 60 * Nanos::SECOND),
            session_quotas: SessionQuotas {
                each: plan.load.identity_sessions_max,
                anonymous: plan.load.anonymous_sessions_max,
                ..SessionQuotas::default()
            },
            multicast: plan.multicast,
            client_pool_bytes: CHANNEL_POOL_BYTES,
            sync_batch_bytes_max: SyncerSettings::new(GROUP, plan.segment_bytes).batch_bytes_max,
            segments_ahead: 1,
            terms_max: plan.terms_max,
            disk: DISK,
            seeds: Seeds { core: seed, election: seed, instance: seed, generation: seed },
            started_at: Timestamp(0),
            mutants: plan.mutants(),
        }
    }
}

impl Process {
    /// The group commit delay of the sync thread, ns. It is 0 if acknowledgements wait for the disk.
    pub(crate) fn sync_delay(&self) -> u64 {
        const GATHER_NS: u64 = 5 * Nanos::MILLISECOND;
        let leads = self.shared.words().leads();
        let durability = self.core.observe().durability;
        let level = if leads { durability.leader } else { durability.follower };
        if level == DurabilityLevel::Disk { 0 } else { GATHER_NS }
    }
}

fn incoming_settings(plan: &Plan) -> IncomingSettings {
    let segment_bytes = plan.segment_bytes;
    IncomingSettings { group: GROUP, segment_bytes, mutants: plan.mutants() }
}
