//! What a node can ask of its process, if the process exists only to run that node.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::{io, thread};

#[cfg(feature = "main")]
pub use super::catch_up::failure_notice::send as announce_failure;
use super::control::cluster::feature_level::level_markers;
use quorate_admin::protocol::response::RestartCheck;
use quorate_admin::status::{Build, Status};
use quorate_base::frame::levels::NEWEST_LEVEL;
use quorate_io::random::random_u64;
use quorate_sdk::config::Settings;

/// Begins a forwarded command with which a failed node gives its reason. No operator can send one.
pub(crate) const FAILURE_PREFIX: &str = "process\nfailure\n";

/// What the next program and its configuration must agree with.
#[derive(Debug)]
pub struct Running {
    pub status: Status,
    /// The log has a member list, so the members' configurations need not agree on it.
    pub has_logged_members: bool,
    pub task: Task,
}

/// What `quorate restart` asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Task {
    Restart,
    /// The next program is the one that served before the installed one.
    RollBack,
    /// The same, from a new snapshot.
    KeepResults,
    /// Restart the FIX gateway beside the node now.
    Gateway,
}

/// The feature level that a release needs to open the node's data directory.
#[must_use]
pub fn stored_level(settings: &Settings) -> u64 {
    let markers = level_markers(settings);
    if markers.is_finalizing { NEWEST_LEVEL } else { markers.used.into_iter().max().unwrap_or(0) }
}

/// The passed check, or else why the node would not come back from a restart.
pub type Verdict = Result<RestartCheck, String>;

/// The program that takes this one's place. Both methods may block.
pub trait Successor: Send + Sync {
    fn check(&self, running: &Running) -> Verdict;
    /// Runs before the node begins to stop for a restart.
    fn prepare(&self);
}

/// Shared between the control thread and the `node` subcommand. It outlives the restarts of the
/// node within the process.
pub struct OwnProcess {
    pub(crate) successor: Arc<dyn Successor>,
    pub(crate) never_leads: bool,
    build: Mutex<Build>,
    is_requested: AtomicBool,
    /// Differs after a restart, which keeps the process id.
    pub(crate) instance: u64,
    restarts: AtomicBool,
    on_trial: AtomicBool,
    /// Why a new build has failed, if this process runs in its place.
    pub(crate) failure: Option<String>,
}

impl OwnProcess {
    #[must_use]
    pub fn new(successor: Arc<dyn Successor>, failure: Option<String>, never_leads: bool) -> Self {
        Self {
            successor,
            never_leads,
            build: Mutex::default(),
            is_requested: AtomicBool::new(false),
            instance: random_u64(),
            restarts: AtomicBool::new(false),
            on_trial: AtomicBool::new(false),
            failure,
        }
    }

    /// Sets whether this build has yet to show that it can serve.
    pub fn set_on_trial(&self, on_trial: bool) {
        self.on_trial.store(on_trial, Ordering::Release);
    }

    #[must_use]
    pub fn is_on_trial(&self) -> bool {
        self.on_trial.load(Ordering::Acquire)
    }

    pub fn set_build(&self, build: Build) {
        *self.build.lock().unwrap_or_else(PoisonError::into_inner) = build;
    }

    pub(crate) fn build(&self) -> Build {
        self.build.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Only the control thread calls this.
    pub(crate) fn request_restart(self: &Arc<Self>) -> io::Result<()> {
        if !self.is_requested() {
            let process = Arc::clone(self);
            thread::Builder::new().name("quorate-restart".to_owned()).spawn(move || {
                process.successor.prepare();
                process.restarts.store(true, Ordering::Release);
            })?;
            self.is_requested.store(true, Ordering::Release);
        }
        Ok(())
    }

    pub(crate) fn is_requested(&self) -> bool {
        self.is_requested.load(Ordering::Acquire)
    }

    /// Whether the process is to execute its program again once the node has stopped.
    #[must_use]
    pub fn restarts(&self) -> bool {
        self.restarts.load(Ordering::Acquire)
    }
}
