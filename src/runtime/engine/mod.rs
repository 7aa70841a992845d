//! A node embedded in a program.
//!
//! ```text
//! <path>/engine.toml   the group's configuration and current addresses
//! <path>/node-0/       the data directory: log, node state, events, lock, admin socket
//! ```

mod admin;
mod election;
mod execute;
mod local_query;
mod single_node;
mod supervisor;

use core::any::TypeId;
use core::fmt;
use core::sync::atomic::Ordering;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crossbeam_channel::{Receiver, bounded};

pub use self::admin::{MemberChange, SnapshotInfo};
pub use self::execute::ExecuteError;
use self::execute::OwnClient;
pub use self::single_node::ENGINE_FILE;
use self::supervisor::{Supervisor, Watch, restarting};
use super::node::recovery::accept_loss;
use super::node::recovery::force_new_cluster::ForcedRecoveryError;
use super::node::start::application::Application;
use super::node::start::restart_loop::Launcher;
use super::node::{NodeError, NodeOptions, leadership};
use crate::messages::Messenger;
use crate::node::control::Ended;
use quorate_admin::telemetry::event_sink::NodeEvent;
use quorate_base::link::{CoreRole, EventReceiver, SharedWords, outlet};
use quorate_base::types::{Leadership, Nanos, NodeId, Position, Sequence};
use quorate_control::event::Event;
use quorate_edge::supervisor::OwnModules;
use quorate_io::memory::hot_tier::Cleanup;
use quorate_journal::recovery::AcceptedLoss;
use quorate_machine::service::{Role, Service};
use quorate_machine::typed::Message;
use quorate_sdk::client::reader::UdpReader;
pub use quorate_sdk::client::session::Executed;
use quorate_sdk::client::session::{ConnectError, ConnectOptions, UdpClient};
use quorate_sdk::config::{ConfigBuilder, ConfigErrors, Settings};
use quorate_sdk::environment::{Environment, Host, Transport};

/// Maximum number of unread events in [`Engine::events`]. Further ones are dropped.
const EVENTS_MAX: usize = 1024;
/// How often a single node chooses its ports, if other sockets keep taking them.
const PORT_CHOICES_MAX: u32 = 5;
/// How long a new client looks for the leader, ns.
const CONNECT_NS: u64 = 10 * Nanos::SECOND;

/// A node that runs inside your program, with your [`Service`].
///
/// [`Engine::open`] runs a single-node group, and [`Engine::node_of`] one member of a larger group.
/// It is the same node that `quorate node` runs, so the command-line tools work on it: `quorate
/// status --config PATH/engine.toml`, `quorate-log tail PATH/node-0`. The engine starts its own
/// threads. It installs no signal handlers and prints nothing unless asked to. Dropping it stops
/// the node cleanly.
///
/// The node restarts internally to install another node's snapshot, to join a new generation, or to
/// continue alone. The engine's handles, receivers and clients stay valid, and its counters start
/// again from zero.
///
/// ```
/// use quorate::Engine;
/// use quorate::service::Echo;
/// use std::time::Duration;
///
/// let directory = tempfile::tempdir()?;
/// let engine = Engine::open(directory.path(), Echo::new())?;
/// let answer = engine.execute(b"hello", Duration::from_secs(10))?;
/// assert_eq!(answer.reply, b"hello");
/// engine.stop();
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Engine<E: Environment = Host> {
    /// `None` once the node has stopped.
    node: Option<Supervisor>,
    environment: E,
    settings: Settings,
    events: Receiver<Event>,
    service_events: EventReceiver,
    messenger: Messenger<()>,
    asker: Mutex<Option<OwnClient<<E as Transport>::Network>>>,
    reader: Mutex<Option<UdpReader<<E as Transport>::Network>>>,
}

impl<E: Environment> fmt::Debug for Engine<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine").field("node", &self.settings.node.id).finish_non_exhaustive()
    }
}

/// Configures an [`Engine`] before it starts. See [`Engine::builder`] and [`Engine::node_of`].
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until it is opened"]
pub struct EngineBuilder<E = Host> {
    environment: E,
    start: StartOptions,
}

/// The sources of the node's configuration, and its other options.
#[derive(Clone, Debug)]
struct StartOptions {
    base: Base,
    files: Vec<PathBuf>,
    keys: Vec<(String, String)>,
    stderr: bool,
    modules: Option<OwnModules>,
    small_event_queue: Option<usize>,
}

#[derive(Clone, Debug)]
enum Base {
    /// A single-node cluster in this directory.
    Folder(PathBuf),
    /// One member of a cluster, with this configuration.
    Node(ConfigBuilder),
}

/// Why an engine failed to start. No thread is left running.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EngineError {
    /// The configuration is invalid.
    #[error("{0}")]
    Config(#[source] ConfigErrors),
    /// The node failed to start.
    #[error("{0}")]
    Node(#[source] NodeError),
    /// The engine's directory, or a file in it, could not be read or written.
    #[error("{}: {error}", .path.display())]
    File {
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        error: io::Error,
    },
    /// The directory holds a log, but not the `engine.toml` that identifies its group.
    #[error("{} is missing, but {} holds a log: put the file back, or start in an empty directory", .file.display(), .data_dir.display())]
    Orphan {
        /// The missing file.
        file: PathBuf,
        /// The data directory that holds the log.
        data_dir: PathBuf,
    },
}

impl EngineBuilder {
    fn new(base: Base) -> Self {
        let start = StartOptions {
            base,
            files: Vec::new(),
            keys: Vec::new(),
            stderr: false,
            modules: None,
            small_event_queue: None,
        };
        Self { environment: Host, start }
    }
}

impl<E> EngineBuilder<E> {
    /// Sets a configuration key, overriding every file: `.set("timing.heartbeat_ms", "5")`.
    ///
    /// `group.*` keys that are set on the first start are saved in `engine.toml` and need not be
    /// set again. An unknown key or invalid value makes [`open`](Self::open) fail.
    pub fn set(mut self, key: &str, text: &str) -> Self {
        self.start.keys.push((key.to_owned(), text.to_owned()));
        self
    }

    /// Adds a TOML file whose keys override those given so far. The file may be partial.
    pub fn config_file(mut self, path: impl AsRef<Path>) -> Self {
        self.start.files.push(path.as_ref().to_owned());
        self
    }

    /// Runs these modules on this node, while it leads, for the locations that the group owns.
    pub fn modules(mut self, modules: OwnModules) -> Self {
        self.start.modules = Some(modules);
        self
    }

    /// Also writes events to stderr, one per line. They always go to `events.jsonl` in the data
    /// directory.
    pub fn stderr(mut self, write: bool) -> Self {
        self.start.stderr = write;
        self
    }

    /// Uses a custom transport, storage, or both. `(mine, Host)` replaces only the transport, and
    /// `(Host, mine)` only the storage.
    ///
    /// The configuration, the event file and the admin socket stay in the engine's directory.
    pub fn environment<F: Environment>(self, environment: F) -> EngineBuilder<F> {
        EngineBuilder { environment, start: self.start }
    }
}

impl<E: Environment> EngineBuilder<E> {
    /// For Quorate's tests: starts with this limit `events_max`, a power of two other than 4,096.
    #[doc(hidden)]
    pub fn small_event_queue(mut self, events_max: usize) -> Self {
        self.start.small_event_queue = Some(events_max);
        self
    }

    /// Starts the node. Pass the service in its initial state: the engine restores it from the
    /// latest snapshot and replays the log.
    ///
    /// A custom [environment](Self::environment) may be tied to this thread, so its node does not
    /// restart by itself: it ends with [`Ended::Renewed`] or [`Ended::Alone`]. Use
    /// [`open_restarting`](Self::open_restarting) instead.
    ///
    /// # Errors
    /// See [`EngineError`].
    pub fn open<S: Service + Clone + 'static>(self, service: S) -> Result<Engine<E>, EngineError> {
        let is_host = TypeId::of::<E>() == TypeId::of::<Host>();
        self.open_with(
            Application::new::<E, S>(service),
            is_host.then(|| restarting(Box::new(Host))),
        )
    }

    /// Like [`open`](Self::open), and restarts the node internally on a custom environment too. A
    /// clone of the environment must reach the same storage.
    ///
    /// # Errors
    /// See [`EngineError`].
    pub fn open_restarting<S: Service + Clone + 'static>(
        self,
        service: S,
    ) -> Result<Engine<E>, EngineError>
    where
        E: Clone + Send,
    {
        let watch = restarting(Box::new(self.environment.clone()));
        self.open_with(Application::new::<E, S>(service), Some(watch))
    }

    /// Accepts that the node, as the only voter, has lost entries that it had synced. Returns what was
    /// given up, or `None` if nothing is missing. The node is not started.
    ///
    /// Until then, [`open`](Self::open) fails with
    /// [`SyncedEntriesLost`](quorate_journal::recovery::RecoveryError::SyncedEntriesLost) or
    /// [`Damage`](quorate_journal::recovery::RecoveryError::Damage). This call does what `quorate recover`
    /// does, also on a custom storage. **Acknowledged commands are lost**, so make it only
    /// on an operator's decision, and never at every start.
    ///
    /// Prefer [`accept_loss_with`](Self::accept_loss_with). Without the service, damage before a snapshot
    /// in the same segment costs the entries after that snapshot.
    ///
    /// # Errors
    /// As for [`open`](Self::open). It also fails if the cluster has other voters.
    pub fn accept_loss(&self) -> Result<Option<AcceptedLoss>, EngineError> {
        self.accept(None::<quorate_machine::service::Echo>)
    }

    /// Like [`accept_loss`](Self::accept_loss), and also keeps the intact entries that follow a snapshot
    /// in a damaged segment, by applying them to `service`. That must be in its initial state.
    ///
    /// # Errors
    /// As for [`accept_loss`](Self::accept_loss).
    pub fn accept_loss_with<S: Service>(
        &self,
        service: S,
    ) -> Result<Option<AcceptedLoss>, EngineError> {
        self.accept(Some(service))
    }

    fn accept(&self, service: Option<impl Service>) -> Result<Option<AcceptedLoss>, EngineError> {
        let layers = match &self.start.base {
            Base::Folder(folder) => {
                let path = folder.join(ENGINE_FILE);
                let file = std::path::absolute(&path);
                ConfigBuilder::new().file(&file.map_err(|error| EngineError::File { path, error })?)
            }
            Base::Node(layers) => layers.clone(),
        };
        let settings = self.start.lay(layers).check().map_err(EngineError::Config)?;
        accept_loss::accept(&self.environment, &settings, service, "the program").map_err(|error| {
            EngineError::Node(match error {
                ForcedRecoveryError::Node(error) => *error,
                other => {
                    let error = io::Error::other(other.to_string());
                    NodeError::Host { action: "accepting the loss", error }
                }
            })
        })
    }

    fn open_with(
        self,
        application: Application,
        watch: Option<Watch>,
    ) -> Result<Engine<E>, EngineError> {
        let Self { environment, mut start } = self;
        let modules = std::mem::take(&mut start.modules);
        let service = application.service.name().to_owned();
        let load = || {
            let mut settings = match &start.base {
                Base::Folder(folder) => {
                    single_node::settings(folder, &environment, &start, &service)?
                }
                Base::Node(layers) => {
                    start.lay(layers.clone()).check().map_err(EngineError::Config)?
                }
            };
            settings.small_event_queue = start.small_event_queue;
            Ok(settings)
        };
        let mut settings = load()?;
        if settings.group.drill.is_some() {
            // The program would receive the service's events, and run the locations' modules.
            let error = io::Error::other("group.drill is set; use the subcommand `node`");
            return Err(EngineError::Node(NodeError::Host { action: "embedding a node", error }));
        }
        // An embedding program may wrap a built-in service under a name of its own.
        if settings.names_own_service() {
            crate::node::check_configured_service(&settings, application.service.name())
                .map_err(EngineError::Config)?;
        }
        let (listener, events) = bounded(EVENTS_MAX);
        let (outlet, service_events) = outlet();
        let options = NodeOptions {
            quiet: !start.stderr,
            listener: Some(listener),
            outlet: Some(outlet),
            modules,
            ..NodeOptions::default()
        };
        let mut launcher = Launcher::new(settings.clone(), application, options, watch.is_some());
        if matches!(start.base, Base::Folder(_)) {
            // The program knows only its folder, so anything outside would leak when it deletes that.
            launcher.handles.cleanup = Some(Cleanup::All);
        }
        let messenger = launcher.handles.messages.messenger.clone();
        let start_node = || {
            let mut choices = 1;
            loop {
                match (launcher.start(&environment), &start.base) {
                    (Ok(node), _) => return Ok((launcher, node)),
                    (Err(error), Base::Folder(folder))
                        if choices < PORT_CHOICES_MAX
                            && single_node::has_lost_its_port(folder, &settings, &error) => {}
                    (Err(error), _) => return Err(EngineError::Node(error)),
                }
                choices += 1;
                settings = load()?;
                launcher.settings = settings.clone();
            }
        };
        let watch = watch.unwrap_or_else(|| Box::new(|_, node| node.wait()));
        let node = Some(Supervisor::start(start_node, watch)?);
        let (asker, reader) = (Mutex::new(None), Mutex::new(None));
        Ok(Engine { node, environment, settings, events, service_events, messenger, asker, reader })
    }
}

impl StartOptions {
    /// Applies the program's files and keys on top of `layers`.
    fn lay(&self, layers: ConfigBuilder) -> ConfigBuilder {
        let layers = self.files.iter().fold(layers, |layers, file| layers.file(file));
        self.keys.iter().fold(layers, |layers, (key, text)| layers.set(key, text))
    }
}

impl Engine {
    /// Opens the single-node group in `path`, and creates it if the directory is empty or missing.
    ///
    /// The defaults apply: an entry commits once it is synced to disk, the node listens on free
    /// loopback ports, only a client with its private file `group.key` gets in, and events go only to `events.jsonl`.
    ///
    /// # Errors
    /// See [`EngineError`]. For example, another process may have locked the directory, or the log may
    /// have [lost synced entries](EngineBuilder::accept_loss).
    pub fn open<S: Service + Clone + 'static>(
        path: impl AsRef<Path>,
        service: S,
    ) -> Result<Self, EngineError> {
        Self::builder(path).open(service)
    }

    /// Like [`Engine::open`], but lets you change the configuration first.
    pub fn builder(path: impl AsRef<Path>) -> EngineBuilder {
        EngineBuilder::new(Base::Folder(path.as_ref().to_owned()))
    }

    /// Runs one member of a group that `quorate init` created. Every member must run the same
    /// service.
    ///
    /// Example: `Engine::node_of(ConfigBuilder::new().file(Path::new("cluster/node-0.toml")))`.
    pub fn node_of(layers: ConfigBuilder) -> EngineBuilder {
        EngineBuilder::new(Base::Node(layers))
    }
}

impl<E: Environment> Engine<E> {
    fn node(&self) -> &Supervisor {
        self.node.as_ref().expect("only stopping takes it, and that takes the engine")
    }

    /// Returns the configuration that the node started with.
    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Opens a client session with the leader, waiting up to 10 seconds. Poll the client at least
    /// every few seconds, or its session expires.
    ///
    /// # Errors
    /// [`ConnectError::NoLeader`] if the group has no leader or no quorum.
    pub fn client(&self) -> Result<UdpClient<E::Network>, ConnectError> {
        self.client_within("engine", CONNECT_NS)
    }

    fn client_within(
        &self,
        name: &str,
        timeout_ns: u64,
    ) -> Result<UdpClient<E::Network>, ConnectError> {
        let options = ConnectOptions::of(&self.settings, name);
        let mut client = UdpClient::new_in(&self.environment, options)?;
        client.configure(&self.settings);
        client.connect(timeout_ns)?;
        Ok(client)
    }

    /// Sends a command and blocks until it is committed and applied.
    ///
    /// Calls from several threads are serialized. Use [`Engine::client`] to keep many commands in
    /// flight. The engine uses a session of its own, which closes when the engine stops or has been
    /// idle for the session timeout.
    ///
    /// # Errors
    /// After [`ExecuteError::Unknown`] the command may have been applied. After a rejection or a
    /// refusal it was not.
    pub fn execute(&self, command: &[u8], timeout: Duration) -> Result<Executed, ExecuteError> {
        self.ask(timeout, |client| client.send(command).map(quorate_client::Request::Command))
    }

    /// Applies several commands atomically: all of them or none.
    ///
    /// The reply holds each command's reply after its length. Split it with
    /// [`batch_items`](quorate_machine::service::batch_items).
    ///
    /// # Errors
    /// As for [`Engine::execute`]. A rejection carries the code of the command that was rejected.
    pub fn execute_batch(
        &self,
        commands: &[&[u8]],
        timeout: Duration,
    ) -> Result<Executed, ExecuteError> {
        self.ask(timeout, |client| {
            client.send_batch(commands).map(quorate_client::Request::Command)
        })
    }

    /// Runs a read-only query on the leader.
    ///
    /// # Errors
    /// As for [`Engine::execute`].
    pub fn query(&self, question: &[u8], timeout: Duration) -> Result<Executed, ExecuteError> {
        self.ask(timeout, |client| client.query(question))
    }

    /// Returns a receiver of all the node's events since its start.
    ///
    /// The node never waits for the reader. Up to 1,024 unread events are kept; further ones are
    /// dropped, and Q-1240 later reports how many. All receivers share one queue, so each event goes
    /// to one of them. The channel disconnects when the node has stopped.
    ///
    /// ```no_run
    /// use quorate::events::{EventCode, Severity};
    ///
    /// let engine = quorate::Engine::open("data", quorate::service::Echo::new())?;
    /// for event in engine.node_events() {
    ///     if event.code == EventCode::CORRUPTION_FOUND {
    ///         eprintln!("corrupt file: {:?}", event.fields.get("file"));
    ///     } else if event.severity >= Severity::Warning {
    ///         eprintln!("{event}");
    ///     }
    /// }
    /// # Ok::<(), quorate::EngineError>(())
    /// ```
    #[must_use]
    pub fn node_events(&self) -> Receiver<NodeEvent> {
        self.node().events.clone()
    }

    /// Returns a receiver of only the consensus, catch-up and disk space events, as a typed enum.
    /// [`Engine::node_events`] delivers all events, including corruption and membership changes.
    ///
    /// Up to 1,024 unread events are kept. All receivers share one queue.
    #[must_use]
    pub fn events(&self) -> Receiver<Event> {
        self.events.clone()
    }

    /// Returns the receiver of the events that the service emits with
    /// [`Context::emit`](quorate_machine::service::Context::emit).
    ///
    /// The leader delivers them in order and at least once. Acknowledge them with
    /// [`EventReceiver::taken_through`]; the next leader delivers unacknowledged events again. The leader
    /// takes commands only as fast as events are acknowledged. If none is for a second, it continues,
    /// and rejects a command that would exceed `events_max` unacknowledged events.
    ///
    /// The receiver yields events only while this node leads. A leader that hands over or stops first
    /// [waits](EventReceiver::finish_within) for the acknowledgement of the events that you have
    /// received, so take one only when you can work on it. To make calls side by side, pass the
    /// receiver to [`Calls::start`](crate::calls::Calls::start).
    #[must_use]
    pub fn service_events(&self) -> EventReceiver {
        self.service_events.clone()
    }

    /// Returns a handle for messages to and from the programs on the other members, outside the log.
    /// Use one type `M` on all nodes, such as an enum.
    #[must_use]
    pub fn messenger<M: Message>(&self) -> Messenger<M> {
        self.messenger.with_type()
    }

    /// Returns the node's role, leader and log positions.
    #[must_use]
    pub fn status(&self) -> EngineStatus {
        EngineStatus::of(self.words())
    }

    /// Returns the node's live counters, which `quorate-log counters` also reads.
    #[must_use]
    pub fn words(&self) -> &SharedWords {
        self.node().shared.words()
    }

    /// Returns whether the node has stopped by itself, after a fatal error or an admin command.
    #[must_use]
    pub fn is_ended(&self) -> bool {
        self.node().is_ended()
    }

    /// Blocks until the node has stopped, after a fatal error, an admin command or
    /// [`Engine::request_stop`]. Any number of threads may wait.
    #[allow(clippy::must_use_candidate)] // many callers only want to block
    pub fn wait(&self) -> Ended {
        self.node().wait()
    }

    /// Asks the node to stop, and returns at once.
    pub fn request_stop(&self) {
        self.node().stop();
    }

    /// Closes the engine's session, stops the node, and waits for its threads to exit. A leader
    /// first waits up to 10 seconds for the close to be applied.
    #[allow(clippy::must_use_candidate)] // many callers ignore how the node ended
    pub fn stop(mut self) -> Ended {
        self.end().expect("it has not been stopped before")
    }
}

impl<E: Environment> Engine<E> {
    fn end(&mut self) -> Option<Ended> {
        let node = self.node.take()?;
        let asker = self.asker.get_mut().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(asker) = asker
            && !node.is_ended()
        {
            asker.close(|| !node.is_ended() && EngineStatus::of(node.shared.words()).quorum);
        }
        node.stop();
        Some(node.wait())
    }
}

impl<E: Environment> Drop for Engine<E> {
    fn drop(&mut self) {
        self.end();
    }
}

/// A node's role and progress. The fields are read one by one from a running node, so they are not
/// an atomic snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct EngineStatus {
    /// The node's role; `None` during start-up and elections.
    pub role: Option<Role>,
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// The latest generation and term that the node knows.
    pub leadership: Leadership,
    /// Whether this node is the leader and in contact with a quorum, so that it accepts commands.
    pub quorum: bool,
    /// The sequence number of the last applied entry.
    pub applied_sequence: Sequence,
    /// The end of the local log.
    pub tail: Position,
    /// The end of the log that is synced to the local disk.
    pub durable: Position,
    /// The commit position.
    pub commit: Position,
    /// The end of the last applied entry.
    pub applied: Position,
    /// The number of open client sessions.
    pub sessions: u64,
}

impl EngineStatus {
    fn of(words: &SharedWords) -> Self {
        let position =
            |word: &core::sync::atomic::AtomicU64| Position(word.load(Ordering::Acquire));
        // Load the trailing positions first, so that none appears to be ahead of one that it
        // follows.
        let (applied, commit) = (position(&words.applied), position(&words.commit));
        let (durable, tail) = (position(&words.durable), position(&words.verified));
        Self {
            role: match words.role() {
                CoreRole::Follower => Some(Role::Follower),
                CoreRole::Leader => Some(Role::Leader),
                CoreRole::Idle => None,
            },
            leader: words.leader(),
            leadership: leadership(words),
            quorum: words.quorum.load(Ordering::Relaxed) != 0,
            applied_sequence: Sequence(words.applied_sequence.load(Ordering::Relaxed)),
            tail,
            durable,
            commit,
            applied,
            sessions: words.sessions.load(Ordering::Relaxed),
        }
    }
}
