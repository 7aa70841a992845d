//! Restarts a node within its process: to install a snapshot, to join a new generation, or to
//! force one.

use std::sync::atomic::Ordering;

use super::application::Application;
use super::open::Handles;
use crate::erased::AnyEnvironment;
use crate::node::control::Ended;
use crate::node::recovery::force_new_cluster::take_over;
use crate::node::recovery::ordered::Stopped;
use crate::node::{Node, NodeError, NodeOptions};
use quorate_io::memory::hot_tier::Cleanup;
use quorate_sdk::config::Settings;

/// Everything that starts a node, the first time and again.
pub struct Launcher {
    pub(crate) settings: Settings,
    application: Application,
    pub(crate) options: NodeOptions,
    pub handles: Handles,
}

impl Launcher {
    /// `restarts` says that the caller will [`supervise`](Self::supervise) the node. The node must
    /// know this before it answers its first admin command.
    #[must_use]
    pub fn new(
        settings: Settings,
        application: Application,
        options: NodeOptions,
        restarts: bool,
    ) -> Self {
        let mut handles = Handles::new();
        handles.cleanup = Some(Cleanup::AllButCounters);
        handles.forced.lock().modes.supervised = restarts;
        Self { settings, application, options, handles }
    }

    pub fn start(&self, environment: &dyn AnyEnvironment) -> Result<Node, NodeError> {
        let (application, options) = (self.application.clone(), self.options.clone());
        Node::start_with(environment, &self.settings, application, options, &self.handles)
    }

    /// Waits for `node` and restarts it whenever it asks, until it is stopped or fails. Never
    /// returns [`Ended::Renewed`] or [`Ended::Alone`]. `watch` gets each node, and `None` when it has ended.
    pub fn supervise(
        &mut self,
        environment: &dyn AnyEnvironment,
        mut node: Node,
        watch: impl Fn(Option<&Node>),
    ) -> Result<Ended, NodeError> {
        loop {
            watch(Some(&node));
            let ended = node.wait();
            watch(None);
            match ended {
                Ended::Renewed | Ended::Alone if self.options.stop.load(Ordering::Acquire) => {
                    return Ok(Ended::Orderly);
                }
                Ended::Renewed => self.options.alone_tries = 0,
                Ended::Alone => self.continue_alone(environment),
                ended @ (Ended::Orderly | Ended::Unsynced | Ended::Halted) => return Ok(ended),
            }
            self.carry_out_order(environment);
            if let Some(outlet) = &self.options.outlet {
                outlet.forget_taken();
            }
            node = self.start(environment)?;
        }
    }

    fn carry_out_order(&self, environment: &dyn AnyEnvironment) {
        let Some(order) = self.handles.forced.lock().order.take() else { return };
        let (settings, service, handles) =
            (&self.settings, &self.application.service, &self.handles);
        let quiet = self.options.quiet;
        Stopped { environment, settings, service, handles, quiet }.carry_out(&order);
    }

    fn continue_alone(&mut self, environment: &dyn AnyEnvironment) {
        let service = self.application.service.clone();
        let done = take_over(environment, &self.settings, service, &self.handles);
        if let Err(error) = &done {
            self.report(&format!("cannot continue alone, and will try again: {error}"));
        }
        self.options.alone_tries =
            if matches!(done, Ok(true)) { 0 } else { self.options.alone_tries.saturating_add(1) };
    }

    /// Publishes a failure that happened while no node was running.
    pub(crate) fn report(&self, text: &str) {
        // If the event file cannot be opened, the next start or the final result shows the failure.
        if let Ok(mut events) = self.handles.outputs(self.options.quiet).open(&self.settings) {
            events.restart_failed(text);
        }
    }
}
