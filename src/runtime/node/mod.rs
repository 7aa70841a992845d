//! A node on an operating system: the handle to its threads, and the errors and options of its start.

mod answer;
pub(crate) mod catch_up;
pub(crate) mod control;
pub(crate) mod maintenance;
pub mod player;
pub mod process;
pub mod recovery;
pub mod start;
#[cfg(test)]
mod tests;
pub mod threads;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use crossbeam_channel::Receiver;

use self::control::Ended;
pub use self::recovery::readdress::readdress;
pub use self::recovery::skip_files::{PauseError, pause_before};
use self::start::application::Application;
use self::start::open::Handles;
pub use self::start::open::OWN_NAMES;
pub use self::start::open::{check_configured_service, check_service};
#[doc(hidden)]
pub use self::start::schema::{UNCHECKED_OVERFLOW, wraps_in_silence};
pub use self::start::settings::description;
pub use self::start::settings::state_limits;
pub use crate::node::control::cluster::address_book::MARKER_NAMES;
use quorate_admin::telemetry::event_sink::NodeEvent;
use quorate_base::link::{EventSender, Shared, SharedWords};
use quorate_base::types::{Generation, Leadership, Term};
use quorate_control::event::Event;
use quorate_edge::supervisor::OwnModules;
use quorate_io::disk::files::FileDisk;
use quorate_io::memory::hot_tier::{Cleanup, free_default_tier};
use quorate_machine::service::Service;
use quorate_sdk::config::Settings;
pub use quorate_sdk::environment::error::NodeError;
use quorate_sdk::environment::{Environment, Host};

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
    pub outlet: Option<EventSender>,
    /// The path of the `quorate` program, which supervises location modules in a separate process. `None` runs no modules.
    pub crew: Option<PathBuf>,
    /// Location modules to run in this process instead.
    pub modules: Option<OwnModules>,
    /// How many times in a row the node ended with [`Ended::Alone`] but could not continue alone. Each doubles its wait,
    /// until the cluster has a leader again.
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
    /// Keeps the data directory locked until [`Node::wait`] has freed the hot tier. `None` if the
    /// caller may never wait.
    lock: Option<(FileDisk, Cleanup)>,
}

fn host(action: &'static str) -> impl FnOnce(io::Error) -> NodeError {
    move |error| NodeError::Host { action, error }
}

/// A data directory that cannot be searched gets a better error when it is opened.
#[must_use]
pub fn has_diverged(settings: &Settings) -> bool {
    settings.node.data_dir.join(recovery::divergence::DIVERGED_MARKER).exists()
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

    /// The node's positions and counters.
    #[must_use]
    pub fn words(&self) -> &SharedWords {
        self.shared.words()
    }

    #[must_use]
    pub fn shared(&self) -> Shared {
        Arc::clone(&self.shared)
    }

    /// Returns a receiver of all the node's events since its start.
    ///
    /// The node never waits for the reader. Up to 1,024 unread events are kept; further ones are dropped, and
    /// [`EventCode::EVENTS_DROPPED`](quorate_control::event::code::EventCode::EVENTS_DROPPED) later reports how many.
    /// All receivers share one queue, so each event goes to one of them. The channel disconnects when the node has stopped.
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
        let ended = if all { ended } else { Ended::Halted };
        if let Some((lock, cleanup)) = self.lock.as_ref().filter(|_| ended == Ended::Orderly) {
            free_default_tier(lock, *cleanup);
        }
        ended
    }
}

/// The generation and term in a node's counters.
#[must_use]
pub fn leadership(words: &SharedWords) -> Leadership {
    Leadership {
        generation: Generation::from_u64(words.generation.load(Ordering::Relaxed)),
        term: Term(words.term.load(Ordering::Relaxed) as u32),
    }
}
