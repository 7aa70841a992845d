//! The thread that owns an engine's node, across its restarts.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread;

use crossbeam_channel::{Receiver, bounded};

use super::EngineError;
use crate::erased::AnyEnvironment;
use crate::node::control::Ended;
use crate::node::start::restart_loop::Launcher;
use crate::node::{Node, NodeError};
use quorate_admin::telemetry::event_sink::NodeEvent;
use quorate_base::link::Shared;

/// A handle to that thread.
pub(super) struct Supervisor {
    pub(super) shared: Shared,
    pub(super) events: Receiver<NodeEvent>,
    stop: Arc<AtomicBool>,
    ended: Arc<OnceLock<Ended>>,
}

/// Waits for a node and any successors.
pub(super) type Watch = Box<dyn FnOnce(&mut Launcher, Node) -> Ended + Send>;

/// Restarts the node in `environment` whenever it asks.
pub(super) fn restarting(environment: Box<dyn AnyEnvironment + Send>) -> Watch {
    Box::new(move |launcher, node| {
        launcher.supervise(&*environment, node, |_| {}).unwrap_or_else(|error| {
            launcher.report(&format!("cannot restart, and has stopped: {error}"));
            Ended::Halted
        })
    })
}

impl Supervisor {
    /// Calls `start` on the calling thread, and hands its node to `watch` on a new one.
    pub(super) fn start(
        start: impl FnOnce() -> Result<(Launcher, Node), EngineError>,
        watch: Watch,
    ) -> Result<Self, EngineError> {
        // The thread comes first, so that a failure to create it leaves no node running.
        let ended = Arc::<OnceLock<Ended>>::default();
        let result = Arc::clone(&ended);
        let (hand_over, received) = bounded::<(Launcher, Node)>(1);
        let thread = thread::Builder::new().name("quorate-engine".to_owned()).spawn(move || {
            let Ok((mut launcher, node)) = received.recv() else { return };
            // A restart replays the log on this thread, where the service may panic.
            let ended = catch_unwind(AssertUnwindSafe(move || watch(&mut launcher, node)));
            result.get_or_init(|| ended.unwrap_or(Ended::Halted));
        });
        let action = "starting a thread";
        thread.map_err(|error: io::Error| EngineError::Node(NodeError::Host { action, error }))?;

        let (mut launcher, node) = start()?;
        let (shared, events) = (node.shared(), node.events());
        launcher.handles.shared = Some(Arc::clone(&shared));
        let stop = Arc::clone(&launcher.options.stop);
        assert!(hand_over.send((launcher, node)).is_ok(), "the thread is waiting");
        Ok(Self { shared, events, stop, ended })
    }

    pub(super) fn stop(&self) {
        self.stop.store(true, Ordering::Release);
    }

    pub(super) fn is_ended(&self) -> bool {
        self.ended.get().is_some()
    }

    /// Returns once the node's threads have exited and its files are closed.
    pub(super) fn wait(&self) -> Ended {
        *self.ended.wait()
    }
}
