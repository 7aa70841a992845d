//! Starts a node: opens its data directory and sockets, replays its log, assembles it
//! ([`quorate_assembly`]), and hands its parts to their threads.

pub mod application;
mod known_members;
pub(crate) mod open;
pub(crate) mod own_address;
pub mod restart_loop;
pub(crate) mod schema;
pub(crate) mod settings;
pub(crate) mod wiring;

use std::sync::Arc;

use self::application::Application;
use self::open::{Front, Handles, Opened, Opener};
use self::settings::{description, log_reserve, output_settings, snapshot_settings, state_limits};
use self::wiring::{Ready, Wakers, wire};
use super::{Node, NodeError, NodeOptions, has_diverged, host};
use crate::erased::{AnyDisk, AnyEnvironment};
use crate::node::control::cluster::feature_level::level_markers;
use crate::node::control::cluster::service_version::report_stop;
use crate::node::control::cluster::skip::SkipHandler;
use crate::node::maintenance::recording::read_records;
use crate::node::maintenance::snapshots::unusable;
use crate::node::recovery::skip_files::{DataDirectory, skip_files};
use crate::node::threads::output::report_start;
use crate::node::threads::panic_guard::{Activity, PanicGuard};
use crate::node::threads::placement::Placement;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_admin::vitals::Phase;
use quorate_assembly::parts::ReplayedState;
use quorate_assembly::replay::{OutputSetup, Progress, Replay, replay};
use quorate_base::types::Applied;
use quorate_io::clock_sync::ClockSync;
use quorate_io::disk::custom_storage;
use quorate_journal::output::QueueWakers;
use quorate_journal::snapshot::SnapshotError;
use quorate_journal::state::service_name;
use quorate_journal::state::start_notes::StartNotes;
use quorate_machine::service::Service;
use quorate_machine::session::State;
use quorate_replica::maintenance::recorder::Records;
use quorate_replica::maintenance::skip_files::{SkipFiles, Unapplied};
use quorate_replica::maintenance::skip_startup::ReplayFailure;
use quorate_replica::maintenance::snapshotter::Snapshotter;
use quorate_replica::{ReplayLog, stop_in};
use quorate_sdk::config::Settings;

impl Node {
    pub(super) fn start_with(
        environment: &dyn AnyEnvironment,
        settings: &Settings,
        Application { service, assemble }: Application,
        options: NodeOptions,
        handles: &Handles,
    ) -> Result<Self, NodeError> {
        if has_diverged(settings) {
            return Err(NodeError::StateDiverged { directory: settings.node.data_dir.clone() });
        }
        if !environment.has_custom_disk() {
            settings.check_disk().map_err(|error| NodeError::NoDisk(error.to_string()))?;
        }
        // The first reading may fork, which would cause page faults once the node has its memory.
        let _ = ClockSync::read();
        let placement = Placement::enter(&settings.threads);
        let (name, monitoring) = (service.name(), &handles.monitoring);
        monitoring.begin(settings, name);
        let mut own = own_address::resolve(settings, &options)?;
        monitoring.vitals.enter(Phase::Recovering);
        let by = Opener { service: name, options: &options, handles, dry_run: false };
        let opened = Opened::open(environment, &own.settings, by)?;
        if own.settings.own().data.ip().is_loopback() {
            // The members that only the log lists may be on other hosts.
            own = own_address::resolve(&known_members::complete(settings, &opened), &options)?;
        }
        let settings = &known_members::complete(&own.settings, &opened);
        #[cfg(feature = "http")]
        monitoring.open_http(settings, name)?;
        let notes = StartNotes::take(&opened.disk, opened.recovered.tail.position)
            .map_err(host("updating the records of a divergence"))?;
        let bells = Wakers::new()?;
        let mut front = Front::open(environment, settings, &options, &opened, bells.core_waker())?;
        if let Some((host, loopback)) = own.replaced.as_ref() {
            front.events.loopback_replaced(host, *loopback, settings.own().data.ip());
        }
        if let Some(refused) = &placement.refused {
            front.events.host_refused(refused.to_string());
        }
        if let Err(error) = monitoring.open_socket(settings) {
            front.events.host_refused(format!("cannot open the health socket: {error}"));
        }
        let pristine = service.clone();
        let mut state = State::new(service, state_limits(settings));
        state.fix_room(settings.group.command_bytes_max, |limit| settings.room(limit));
        schema::inspect(&mut state, opened.shared.words());
        let fresh = || State::new(pristine.clone(), state_limits(settings));
        let wakers = QueueWakers { core: bells.core_waker(), writer: bells.output.writer() };
        let output = OutputSetup { settings: output_settings(settings), wakers, fresh: &fresh };
        let BroughtUp { replay, records, guard } =
            bring_up(settings, &opened, &mut state, &mut front.events, Some(output))?;
        let Replay { replayed, pause, output, .. } = replay;
        let log_is_empty = opened.recovered.tail.sequence.0 == 0;
        schema::report(&state, settings, log_is_empty, opened.shared.words(), &mut front.events)?;
        let output = output.expect("the replay was asked to open the store");
        report_start(&output.report, &mut front.events);
        let skips = SkipHandler::new(Arc::clone(&guard), state.skipped_mut().clone());
        let pause = pause.map(|pause| {
            skips.start_paused(pause.entry, &mut front.events).map(|unapplied| (pause, unapplied))
        });
        let pause = pause.transpose().map_err(host("recording the pause"))?;
        if let Err(error) = service_name::record(&opened.disk, name) {
            front.events.host_refused(format!("cannot record the service's name: {error}"));
        }
        if let Err(error) = description(settings, name).record(&opened.disk) {
            front.events.host_refused(format!("cannot record the settings for backups: {error}"));
        }
        opened.lock.keep_space_for_a_start(settings.group.segment_bytes);
        let (shared, events) = (Arc::clone(&opened.shared), handles.events.clone());
        let applied = Applied(replayed.at.before.position);
        let snapshotter = Snapshotter::new(
            opened.disk.clone(),
            Arc::clone(&shared),
            snapshot_settings(settings),
            pristine,
        );
        let mut snapshotter = snapshotter.map_err(host("listing the snapshots"))?;
        snapshotter.follow_core(Arc::clone(&skips.for_snapshots));
        snapshotter.reserve(log_reserve(settings));
        snapshotter.wait_for(output.store.floor());
        // No tool can read a custom storage.
        if custom_storage::refuse(&settings.node.data_dir).is_ok() {
            snapshotter.keep_history(settings.snapshot.history_bytes > 0);
        }
        let newest = replayed.snapshot;
        let lock = handles.cleanup.map(|cleanup| (opened.lock.clone(), cleanup));
        let ready = Ready {
            opened,
            notes,
            front,
            bells,
            assemble,
            replayed: ReplayedState { state, applied, pause },
            snapshotter,
            newest,
            records,
            guard,
            skips,
            output,
            messages: handles.messages.clone(),
        };
        let (control, others) =
            wire(settings, &options, ready)?.spawn(settings, placement.core())?;
        Ok(Self { stop: options.stop, shared, events, control, others, lock })
    }
}

/// The result of rebuilding the state at start.
pub(super) struct BroughtUp {
    pub(super) replay: Replay<AnyDisk>,
    /// The replay hashes, against which the state checks itself.
    records: Records,
    guard: Arc<PanicGuard>,
}

/// Restores the newest snapshot that can be used, and applies the log from there on.
pub(super) fn bring_up<S: Service>(
    settings: &Settings,
    opened: &Opened,
    state: &mut State<S>,
    events: &mut EventSink,
    output: Option<OutputSetup<'_, S>>,
) -> Result<BroughtUp, NodeError> {
    let records = read_records(&opened.disk, events);
    // `recover` opens a diverged node, whose recorded hashes are wrong.
    if !has_diverged(settings) {
        state.expect(&records.checkpoints());
    }
    let mut files = skip_files(&settings.node.data_dir);
    files.0.dry_run = opened.outputs.dry_run;
    let (rolled_back, is_observer) = (opened.rollback.is_some(), opened.is_observer);
    let unapplied = Unapplied::after_recovery(files, &opened.recovered, rolled_back, is_observer);
    let unapplied = unapplied.map_err(host("reading the record of an earlier panic"))?;
    let level = level_markers(settings).used.into_iter().max().unwrap_or(0);
    let guard = PanicGuard::new(
        events,
        &opened.shared,
        unapplied,
        settings.node.skip_panics.then_some(level),
    );
    let files = &guard.unapplied.files;
    let run = || replay_and_report(settings, opened, files, state, events, output);
    let replay = guard.run(Activity::Startup, run).map_err(NodeError::Panicked)??;
    Ok(BroughtUp { replay, records, guard })
}

fn replay_and_report<S: Service>(
    settings: &Settings,
    opened: &Opened,
    files: &SkipFiles<DataDirectory>,
    state: &mut State<S>,
    events: &mut EventSink,
    output: Option<OutputSetup<'_, S>>,
) -> Result<Replay<AnyDisk>, NodeError> {
    let (group, disk) = (&settings.group, &opened.disk);
    let log = ReplayLog { disk, group: group.id, segment_bytes: group.segment_bytes };
    let vitals = &opened.monitoring.vitals;
    vitals.enter(Phase::Restoring);
    let progress = |progress| match progress {
        Progress::Restoring { done, total } => vitals.restored(done, total),
        Progress::Restored { from, goal } => vitals.start_replay(from, goal),
        Progress::Applied(end) => vitals.replayed(end),
    };
    let replay = replay(&log, &opened.recovered, files, state, output, progress);
    let replay = replay.map_err(|failure| match failure {
        ReplayFailure::File(error) => host("updating the files about skipped entries")(error),
        ReplayFailure::Output(error) => host("opening the output files")(error),
        ReplayFailure::Log(problem) => {
            if let Some(why) = stop_in(&problem) {
                report_stop(why, events);
            }
            let (_, mut refused) = log.restore(opened.recovered.tail.position, state);
            refused.retain(|(_, error)| !matches!(error, SnapshotError::ServiceVersion(_)));
            let refused = refused.iter().map(|(position, error)| unusable(*position, error));
            let directory = settings.node.data_dir.clone();
            NodeError::Replay { directory, trouble: problem, refused: refused.collect() }
        }
    })?;
    for ((position, error), kept) in replay.replayed.refused.iter().zip(&replay.set_aside) {
        events.snapshot_unusable(*position, error, kept.as_deref());
    }
    if let Some(stamp) = &replay.replayed.snapshot {
        events.snapshot_restored(stamp);
    }
    Ok(replay)
}
