//! What a node can ask of its process, if the process exists only to run that node.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::admin::status::Status;
use quorate_io::random::random_u64;

/// What the next program and its configuration must agree with.
#[derive(Debug)]
pub struct Running {
    pub status: Status,
    /// The log has a member list, so the members' configurations need not agree on it.
    pub has_logged_members: bool,
}

/// Whether the next program can pass requests for restarts to other members, or else why the node
/// would not come back from a restart.
pub type Verdict = Result<bool, String>;

/// It may block.
type Check = Box<dyn Fn(&Running) -> Verdict + Send + Sync>;

/// Shared between the control thread and the `node` subcommand. It outlives the restarts of the
/// node within the process.
pub struct OwnProcess {
    pub(crate) check: Check,
    /// Differs after a restart, which keeps the process id.
    pub(crate) instance: u64,
    restarts: AtomicBool,
}

impl OwnProcess {
    pub fn new(check: impl Fn(&Running) -> Verdict + Send + Sync + 'static) -> Self {
        Self { check: Box::new(check), instance: random_u64(), restarts: AtomicBool::new(false) }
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
