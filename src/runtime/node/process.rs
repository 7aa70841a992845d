//! What a node can ask of its process, if the process exists only to run that node.

use std::sync::atomic::{AtomicBool, Ordering};

#[cfg(feature = "main")]
pub use super::catch_up::failure_notice::send as announce_failure;
use crate::admin::protocol::response::RestartCheck;
use crate::admin::status::Status;
use quorate_io::random::random_u64;

/// Begins a forwarded command with which a failed node gives its reason. No operator can send one.
pub(crate) const FAILURE_PREFIX: &str = "process\nfailure\n";

/// What the next program and its configuration must agree with.
#[derive(Debug)]
pub struct Running {
    pub status: Status,
    /// The log has a member list, so the members' configurations need not agree on it.
    pub has_logged_members: bool,
    /// The next program is the one that served before the installed one.
    pub rolls_back: bool,
}

/// The passed check, or else why the node would not come back from a restart.
pub type Verdict = Result<RestartCheck, String>;

/// It may block.
type Check = Box<dyn Fn(&Running) -> Verdict + Send + Sync>;

/// Shared between the control thread and the `node` subcommand. It outlives the restarts of the
/// node within the process.
pub struct OwnProcess {
    pub(crate) check: Check,
    /// Differs after a restart, which keeps the process id.
    pub(crate) instance: u64,
    restarts: AtomicBool,
    on_trial: AtomicBool,
    /// Why a new build has failed, if this process runs in its place.
    pub(crate) failure: Option<String>,
}

impl OwnProcess {
    pub fn new(
        check: impl Fn(&Running) -> Verdict + Send + Sync + 'static,
        failure: Option<String>,
    ) -> Self {
        Self {
            check: Box::new(check),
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

    pub(crate) fn request_restart(&self) {
        self.restarts.store(true, Ordering::Release);
    }

    /// Whether the process is to execute its program again once the node has stopped.
    #[must_use]
    pub fn restarts(&self) -> bool {
        self.restarts.load(Ordering::Acquire)
    }
}
