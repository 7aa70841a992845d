//! A node: opens its data directory, recovers its log, and starts and stops its threads.

pub(crate) mod application;
pub(crate) mod catch_up;
mod checked_time;
pub(crate) mod control;
pub(crate) mod cycle_timer;
mod disk_activity;
pub(crate) mod divergence;
pub(crate) mod forced_state;
pub(crate) mod maintenance;
pub(crate) mod monitoring;
mod open;
mod output;
mod own_address;
pub(crate) mod panic_guard;
pub(crate) mod placement;
mod query_shield;
mod readdress;
pub(crate) mod recovery;
pub(crate) mod restart_loop;
pub(crate) mod run_queue;
mod schema;
mod settings;
pub(crate) mod skip_files;
#[cfg(feature = "main")]
pub(crate) mod stored_members;
#[cfg(test)]
mod tests;
pub(crate) mod threads;
mod wiring;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use crossbeam_channel::Receiver;

use self::application::Application;
use self::control::Ended;
use self::control::cluster::service_version::report_stop;
use self::control::cluster::skip::SkipHandler;
use self::maintenance::recording::read_records;
use self::maintenance::snapshots::{describe, report_unusable, snapshot_fields, unusable};
pub use self::open::OWN_NAMES;
#[cfg(feature = "main")]
pub(crate) use self::open::check_service;
use self::open::{Front, Handles, Opened, Opener};
use self::output::report_start;
use self::panic_guard::{Activity, PanicGuard};
use self::placement::Placement;
pub use self::readdress::readdress;
pub use self::recovery::{discard as giving_up, force_new_cluster as survivor};
pub(crate) use self::settings::description;
pub use self::settings::state_limits;
use self::settings::{output_settings, snapshot_settings};
use self::skip_files::{DataDirectory, skip_files};
pub use self::skip_files::{PauseError, pause_before};
use self::wiring::{Ready, Wakers, wire};
use super::admin::vitals::Phase;
use super::config::Settings;
pub use super::environment::error::NodeError;
use super::environment::{Environment, Host};
use super::erased::{AnyDisk, AnyEnvironment};
use crate::control::event::Event;
use crate::journal::output::QueueWakers;
use crate::journal::snapshot::SnapshotError;
use crate::journal::state::divergence::Parting;
use crate::journal::state::service_name;
use crate::link::{Outlet, Shared, SharedWords};
use crate::node::parts::ReplayedState;
use crate::node::replay::{OutputSetup, Progress, Replay, replay};
use crate::replica::maintenance::recorder::Records;
use crate::replica::maintenance::skip_files::{SkipFiles, Unapplied};
use crate::replica::maintenance::skip_startup::ReplayFailure;
use crate::replica::snapshotter::Snapshotter;
use crate::replica::{ReplayLog, stop_in};
use crate::runtime::edge::supervisor::OwnModules;
pub use crate::runtime::node::control::cluster::address_book::MARKER_NAMES;
use crate::runtime::telemetry::event_sink::{EventCode, EventSink, NodeEvent};
use crate::service::Service;
use crate::session::State;
use crate::types::{Applied, Generation, Leadership, Term};

/// Options for starting a node, in addition to its configuration.
#[derive(Clone, Debug, Default)]
pub struct NodeOptions {
    /// Do not write events to stderr.
    pub quiet: bool,
    /// Set this flag to stop the node.
    pub stop: Arc<AtomicBool>,
    /// Set this flag to make the node reload its key and certificate files.
    pub reload: Arc<AtomicBool>,
    /// Receives the consensus, catch-up and disk space events. [`Node::events`] delivers all events.
    pub listener: Option<crossbeam_channel::Sender<Event>>,
    /// Receives the service's events while the node leads.
    pub outlet: Option<Outlet>,
    /// The path of the `quorate` program, which supervises location modules in a separate process. `None` runs no modules.
    pub crew: Option<PathBuf>,
    /// Location modules to run in this process instead.
    pub modules: Option<OwnModules>,
    /// How many times in a row the node ended with [`Ended::Alone`] but could not continue alone. Each doubles its wait.
    pub alone_tries: u32,
}

/// A running node.
#[derive(Debug)]
pub struct Node {
    stop: Arc<AtomicBool>,
    shared: Shared,
    events: Receiver<NodeEvent>,
    control: JoinHandle<Ended>,
    others: Vec<JoinHandle<()>>,
}

fn host(action: &'static str) -> impl FnOnce(io::Error) -> NodeError {
    move |error| NodeError::Host { action, error }
}

/// A data directory that cannot be searched gets a better error when it is opened.
pub(crate) fn has_diverged(settings: &Settings) -> bool {
    settings.node.data_dir.join(divergence::DIVERGED_MARKER).exists()
}

impl Node {
    /// Starts a node. `service` must be in its initial state; clones of it take the snapshots.
    ///
    /// # Errors
    /// [`NodeError`]. No thread is left running.
    pub fn start<S: Service + Clone + 'static>(
        settings: &Settings,
        service: S,
        options: NodeOptions,
    ) -> Result<Self, NodeError> {
        Self::start_in(&Host, settings, service, options)
    }

    /// As [`Node::start`], on a custom transport or storage.
    ///
    /// # Errors
    /// [`NodeError`]. No thread is left running.
    pub fn start_in<E: Environment, S: Service + Clone + 'static>(
        environment: &E,
        settings: &Settings,
        service: S,
        options: NodeOptions,
    ) -> Result<Self, NodeError> {
        let application = Application::new::<E, S>(service);
        Self::start_with(environment, settings, application, options, &Handles::new())
    }

    fn start_with(
        environment: &dyn AnyEnvironment,
        settings: &Settings,
        Application { service, assemble }: Application,
        options: NodeOptions,
        handles: &Handles,
    ) -> Result<Self, NodeError> {
        if has_diverged(settings) {
            return Err(NodeError::StateDiverged { directory: settings.node.data_dir.clone() });
        }
        let placement = Placement::enter(&settings.threads);
        let (name, monitoring) = (service.name(), &handles.monitoring);
        monitoring.begin(settings, name);
        let settings = &own_address::resolve(settings, &options)?;
        monitoring.vitals.enter(Phase::Recovering);
        let by = Opener { service: name, options: &options, handles, dry_run: false };
        let opened = Opened::open(environment, settings, by)?;
        #[cfg(feature = "http")]
        monitoring.open_http(settings, name)?;
        Parting::forget(&opened.disk).map_err(host("removing the recorded divergence point"))?;
        let bells = Wakers::new()?;
        let mut front = Front::open(environment, settings, &options, &opened, bells.core_waker())?;
        if let Some(refused) = &placement.refused {
            front.events.host_refused(refused.to_string());
        }
        if let Err(error) = monitoring.open_socket(settings) {
            front.events.host_refused(format!("cannot open the health socket: {error}"));
        }
        let pristine = service.clone();
        let mut state = State::new(service, state_limits(settings));
        let fresh = || State::new(pristine.clone(), state_limits(settings));
        let wakers = QueueWakers { core: bells.core_waker(), writer: bells.output.writer() };
        let output = OutputSetup { settings: output_settings(settings), wakers, fresh: &fresh };
        let BroughtUp { replay, records, guard } =
            bring_up(settings, &opened, &mut state, &mut front.events, Some(output))?;
        let Replay { replayed, pause, output, .. } = replay;
        schema::report(&state, settings, opened.recovered.tail.sequence.0 == 0, &mut front.events)?;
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
        snapshotter.wait_for(output.store.floor());
        let newest = replayed.snapshot;
        let ready = Ready {
            opened,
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
        };
        let (control, others) =
            wire(settings, &options, ready)?.spawn(settings, placement.core())?;
        Ok(Self { stop: options.stop, shared, events, control, others })
    }

    /// The node's positions and counters.
    #[must_use]
    pub fn words(&self) -> &SharedWords {
        self.shared.words()
    }

    pub(crate) fn shared(&self) -> Shared {
        Arc::clone(&self.shared)
    }

    /// Returns a receiver of all the node's events since its start.
    ///
    /// The node never waits for the reader. Up to 1,024 unread events are kept; further ones are dropped, and
    /// [`EventCode::EVENTS_DROPPED`](super::events::EventCode::EVENTS_DROPPED) later reports how many. All receivers share one
    /// queue, so each event goes to one of them. The channel disconnects when the node has stopped.
    #[must_use]
    pub fn events(&self) -> Receiver<NodeEvent> {
        self.events.clone()
    }

    /// Asks the node to stop.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Release);
    }

    /// Whether it has ended.
    #[must_use]
    pub fn is_ended(&self) -> bool {
        self.control.is_finished()
    }

    /// Waits until the node has ended.
    #[must_use]
    pub fn wait(self) -> Ended {
        // With unwinding, a thread that panicked counts as a halt.
        let ended = self.control.join().unwrap_or(Ended::Halted);
        let all = self.others.into_iter().all(|thread| thread.join().is_ok());
        if all { ended } else { Ended::Halted }
    }
}

/// What rebuilding the state found.
struct BroughtUp {
    replay: Replay<AnyDisk>,
    /// The replay hashes, against which the state checks itself.
    records: Records,
    guard: Arc<PanicGuard>,
}

/// Restores the newest snapshot that can be used, and applies the log from there on.
fn bring_up<S: Service>(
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
    let guard = PanicGuard::new(events, &opened.shared, unapplied);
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
        Progress::Restored { from, goal } => vitals.start_replay(from, goal),
        Progress::Applied(end) => vitals.replayed(end),
    };
    let replay = replay(&log, &opened.recovered, files, state, output, progress);
    let replay = replay.map_err(|failure| match failure {
        ReplayFailure::File(error) => host("updating the files about skipped entries")(error),
        ReplayFailure::Output(error) => host("opening the output files")(error),
        ReplayFailure::Log(trouble) => {
            if let Some(why) = stop_in(&trouble) {
                report_stop(why, events);
            }
            let (_, mut refused) = log.restore(opened.recovered.tail.position, state);
            refused.retain(|(_, error)| !matches!(error, SnapshotError::ServiceVersion(_)));
            let refused = refused.iter().map(|(position, error)| unusable(*position, error));
            let directory = settings.node.data_dir.clone();
            NodeError::Replay { directory, trouble, refused: refused.collect() }
        }
    })?;
    for ((position, error), kept) in replay.replayed.refused.iter().zip(&replay.set_aside) {
        report_unusable(*position, error, kept.as_deref(), events);
    }
    if let Some(stamp) = &replay.replayed.snapshot {
        let text = format!("restored the snapshot {}", describe(stamp));
        events.emit(EventCode::NODE_STARTED, text, snapshot_fields(stamp));
    }
    Ok(replay)
}

/// The generation and term in a node's counters.
#[must_use]
pub fn leadership(words: &SharedWords) -> Leadership {
    Leadership {
        generation: Generation::from_u64(words.generation.load(Ordering::Relaxed)),
        term: Term(words.term.load(Ordering::Relaxed) as u32),
    }
}
