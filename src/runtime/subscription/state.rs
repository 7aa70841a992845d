//! What the server thread shares with the control thread.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustls::ServerConfig;

use super::access::KeyPasswords;
use super::margins::LateReader;
use quorate_admin::telemetry::subscribers::{Measured, Roster};
use quorate_subscription::currency::Verdict;

/// Totals since the node started, and the current number of subscribers.
#[derive(Clone, Default)]
pub(crate) struct Counters {
    pub(crate) subscribers: u64,
    /// The most subscribers that the node accepts.
    pub(crate) limit: u64,
    /// Subscribers whose socket is full.
    pub(crate) stalled: u64,
    pub(crate) logins: u64,
    pub(crate) refusals: u64,
    /// The address and the reason.
    pub(crate) last_refusal: String,
    pub(crate) messages: u64,
    pub(crate) mold_datagrams: u64,
    pub(crate) mold_requests: u64,
    pub(crate) mold_requests_ignored: u64,
    pub(crate) mold_failures: u64,
    pub(crate) last_mold_failure: String,
}

/// The control thread writes all but the counters, the roster, the margins and the host's problem.
pub(crate) struct ServerState {
    pub(crate) keys: KeyPasswords,
    /// The node's current certificate, if it has one.
    pub(crate) tls: Option<Arc<ServerConfig>>,
    pub(crate) verdict: Verdict,
    /// The members' output addresses, as words of the form `ID=HOST:PORT`.
    pub(crate) outputs: String,
    pub(crate) counters: Counters,
    pub(crate) roster: Roster,
    pub(crate) margins: Arc<[Measured]>,
    /// The positions of readers that the other members have yet to be sent, as lines.
    pub(crate) positions_out: Vec<String>,
    /// Such lines from other members. The control thread adds them, and the server takes them.
    pub(crate) positions_in: Vec<String>,
    /// The readers that have yet to be reported.
    pub(crate) late_readers: Vec<LateReader>,
    /// A lack of open files, or a problem with the file of positions, that has not been reported yet.
    pub(crate) host_problem: Option<String>,
}

/// Both threads hold the lock only to copy values.
#[derive(Clone)]
pub(crate) struct SharedState(Arc<Mutex<ServerState>>);

impl SharedState {
    pub(crate) fn new(keys: KeyPasswords, tls: Option<Arc<ServerConfig>>) -> Self {
        let state = ServerState {
            keys,
            tls,
            verdict: Verdict::default(),
            outputs: String::new(),
            counters: Counters::default(),
            roster: Roster::default(),
            margins: Arc::default(),
            positions_out: Vec::new(),
            positions_in: Vec::new(),
            late_readers: Vec::new(),
            host_problem: None,
        };
        Self(Arc::new(Mutex::new(state)))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, ServerState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
