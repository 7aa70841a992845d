//! The bounded queue from the HTTP thread to the control thread.
//!
//! The control thread takes one job per duty cycle, after its elections, and never waits for the HTTP thread.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, TrySendError, bounded};
use serde_json::Value;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use quorate_admin::authorization::Role;
use quorate_admin::members::Members;
use quorate_admin::operators::LoginRules;
use quorate_admin::protocol::edges::Edge;
use quorate_admin::protocol::{Request, codec};
use quorate_admin::status::Status;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_admin::telemetry::subscribers::{Measured, Roster};
use quorate_admin::vitals::{Phase, Vitals};
use quorate_base::frame::locations::Assigned;
use quorate_base::frame::output::StreamName;
use quorate_base::link::Wake;
use quorate_edge::net::panels::PanelPort;
use quorate_machine::service::IdentityName;
use quorate_machine::service::fix_acceptor::Row;
use quorate_sdk::security::certificates::Credentials;
use quorate_sdk::security::directory::Directory;

/// Jobs that wait for the control thread.
const JOBS_MAX: usize = 64;
/// Events about `http.certificate` that wait for the control thread.
const CERTIFICATE_EVENTS_MAX: usize = 8;
/// The longest admin command line, as on the admin socket.
const LINE_BYTES_MAX: usize = 4096;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest wait of a login for the control thread to compare the list of operators.
const LOGIN_WAIT: Duration = Duration::from_secs(6);
/// A sample is reused for this long, so anonymous requests cannot keep the control thread busy.
const SAMPLE_AGE_MAX: Duration = Duration::from_millis(100);
/// How often a forwarded command is checked for its answer.
const RELAY_INTERVAL: Duration = Duration::from_millis(5);

/// An authenticated sender of admin commands.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Caller {
    /// The text in the audit trail. It has no line break.
    pub name: String,
    pub role: Role,
}

/// The node's state at one moment.
#[derive(Clone, Debug)]
pub struct Sample {
    pub status: Status,
    pub members: Members,
    /// The ownership of each location.
    pub locations: Vec<Assigned>,
    /// Empty unless this node leads.
    pub edges: Vec<Edge>,
    /// The number of modules that keep failing, by location.
    pub failing_modules: BTreeMap<String, u16>,
    pub fix_sessions: Arc<[Row]>,
    /// For each dialled session, whether it is unreconciled.
    pub fix_unreconciled: Arc<[(IdentityName, bool)]>,
    pub margins: Arc<[Measured]>,
    /// The credentials, for the aliases of identities.
    pub identities: Directory,
    /// The time of the last backup in seconds since the epoch, or 0.
    pub backup_at_s: u64,
    /// Whether one of the health problems is that snapshots keep failing.
    pub snapshots_fail: bool,
}

/// Each stream with the number of its next message, and the subscribers.
pub type Streams = (Vec<(StreamName, u64)>, Roster);

/// Work for the control thread. The sender may have stopped waiting for the reply.
pub enum Job {
    Command { caller: Caller, line: String, reply: oneshot::Sender<Value> },
    Sample { reply: oneshot::Sender<Sample> },
    Streams { reply: oneshot::Sender<Streams> },
}

/// Why there is no answer from the control thread.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum BridgeError {
    #[error("an admin command must be one line of at most {LINE_BYTES_MAX} bytes")]
    InvalidLine,
    #[error("the node has too many admin commands waiting; try again")]
    Busy,
    #[error("the node's control thread did not answer within 2 s")]
    Timeout,
    #[error("the node is stopping")]
    Stopped,
    /// The job was not queued, for this reason.
    #[error("{0}")]
    Unavailable(String),
}

/// Why the server refused a request or closed a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Refusal {
    Slow,
    Oversize,
    Malformed,
    Tls,
    Evicted,
    Unauthenticated,
}

impl Refusal {
    pub(crate) const ALL: [(Self, &str); 6] = [
        (Self::Slow, "slow"),
        (Self::Oversize, "oversize"),
        (Self::Malformed, "malformed"),
        (Self::Tls, "tls"),
        (Self::Evicted, "evicted"),
        (Self::Unauthenticated, "unauthenticated"),
    ];
}

/// The method that publishes a problem.
pub type Report = fn(&mut EventSink, &str);

/// What both threads use.
#[derive(Default)]
pub struct SharedState {
    /// The node's certificate. The control thread only ever tries this lock.
    pub credentials: Mutex<Option<Arc<Credentials>>>,
    /// The control thread only ever tries this lock too.
    pub logins: Mutex<LoginRules>,
    pub panels: PanelPort,
    /// Wakes the control thread of the latest start.
    waker: Mutex<Option<Arc<dyn Wake>>>,
    refusals: [AtomicU64; Refusal::ALL.len()],
}

impl SharedState {
    /// The number of refusals by reason.
    #[inline]
    pub fn refusals(&self) -> [(&'static str, u64); Refusal::ALL.len()] {
        Refusal::ALL.map(|(why, name)| (name, self.refusals[why as usize].load(Ordering::Relaxed)))
    }
}

/// The control thread's end.
#[derive(Clone)]
pub struct ControlEnd {
    pub jobs: Receiver<Job>,
    /// Problems of `http.certificate`.
    pub certificate_events: Receiver<(Report, String)>,
    /// The address and the cause of a failed login.
    pub login_failures: Receiver<(IpAddr, String)>,
    pub state: Arc<SharedState>,
}

impl ControlEnd {
    /// Connects a new control thread. Jobs and counts of an earlier one are dropped.
    pub fn attach(&self, waker: Arc<dyn Wake>) {
        self.jobs.try_iter().for_each(drop);
        for count in &self.state.refusals {
            count.store(0, Ordering::Relaxed);
        }
        self.state.logins.lock().unwrap_or_else(PoisonError::into_inner).is_current = false;
        *self.state.waker.lock().unwrap_or_else(PoisonError::into_inner) = Some(waker);
    }
}

type Cached = Option<(Instant, Result<Arc<Sample>, BridgeError>)>;

/// The HTTP thread's end.
pub(crate) struct Bridge {
    jobs: Sender<Job>,
    certificate_events: Sender<(Report, String)>,
    login_failures: Sender<(IpAddr, String)>,
    pub(super) state: Arc<SharedState>,
    pub(super) vitals: Arc<Vitals>,
    sample: tokio::sync::Mutex<Cached>,
    last_sample: RefCell<Option<Arc<Sample>>>,
}

pub(super) fn bridge(
    vitals: Arc<Vitals>,
    credentials: Option<Credentials>,
) -> (Bridge, ControlEnd) {
    let (jobs, events, failures) = (bounded(JOBS_MAX), bounded(CERTIFICATE_EVENTS_MAX), bounded(1));
    let credentials = Mutex::new(credentials.map(Arc::new));
    let state = Arc::new(SharedState { credentials, ..SharedState::default() });
    let bridge = Bridge {
        jobs: jobs.0,
        certificate_events: events.0,
        login_failures: failures.0,
        state: Arc::clone(&state),
        vitals,
        sample: tokio::sync::Mutex::default(),
        last_sample: RefCell::default(),
    };
    (
        bridge,
        ControlEnd {
            jobs: jobs.1,
            certificate_events: events.1,
            login_failures: failures.1,
            state,
        },
    )
}

impl Bridge {
    /// Runs one line of the admin protocol. The control thread checks the role and writes the audit event.
    pub(crate) async fn ask(&self, caller: &Caller, line: &str) -> Result<Value, BridgeError> {
        let line = line.trim();
        if line.len() > LINE_BYTES_MAX || line.contains('\n') {
            return Err(BridgeError::InvalidLine);
        }
        let (caller, line) = (caller.clone(), line.to_owned());
        self.run(|reply| Job::Command { caller, line, reply }).await
    }

    /// As [`Bridge::ask`], but waits for an answer that other nodes give. The control thread ends the wait with an error answer.
    pub(crate) async fn ask_and_wait(
        &self,
        caller: &Caller,
        line: &str,
    ) -> Result<Value, BridgeError> {
        let answer = self.ask(caller, line).await?;
        let Some(number) = codec::relay_number(&answer) else { return Ok(answer) };
        loop {
            sleep(RELAY_INTERVAL).await;
            let answer = self.ask(caller, &Request::Relayed(number).to_string()).await?;
            if !codec::is_waiting(&answer) {
                return Ok(answer);
            }
        }
    }

    /// The node's state, at most 100 ms old.
    pub(crate) async fn sample(&self) -> Result<Arc<Sample>, BridgeError> {
        let mut cached = self.sample.lock().await;
        if let Some((at, sample)) = &*cached
            && at.elapsed() < SAMPLE_AGE_MAX
        {
            return sample.clone();
        }
        let sample = self.run(|reply| Job::Sample { reply }).await.map(Arc::new);
        if sample.is_ok() || self.vitals.read().phase != Phase::Running {
            self.last_sample.replace(sample.clone().ok());
        }
        // That refusal costs nothing, and must not outlast its cause.
        if !matches!(sample, Err(BridgeError::Unavailable(_))) {
            *cached = Some((Instant::now(), sample.clone()));
        }
        sample
    }

    /// The rules for logins. A node that has just started first asks the members for their revocations.
    pub(super) async fn login_rules(&self) -> LoginRules {
        let begin = Instant::now();
        loop {
            let rules = self.state.logins.lock().unwrap_or_else(PoisonError::into_inner).clone();
            if rules.is_current || begin.elapsed() >= LOGIN_WAIT {
                return rules;
            }
            let vitals = self.vitals.read();
            if vitals.phase != Phase::Running || !vitals.is_responsive() {
                return rules;
            }
            sleep(RELAY_INTERVAL).await;
        }
    }

    /// The newest sample of the running node, of any age.
    pub(super) fn last_sample(&self) -> Option<Arc<Sample>> {
        self.last_sample.borrow().clone()
    }

    pub(super) async fn streams(&self) -> Result<Streams, BridgeError> {
        self.run(|reply| Job::Streams { reply }).await
    }

    async fn run<T>(&self, job: impl FnOnce(oneshot::Sender<T>) -> Job) -> Result<T, BridgeError> {
        if let Some(health) = self.vitals.read().outage() {
            return Err(BridgeError::Unavailable(health.problems.join("; ")));
        }
        let (reply, answer) = oneshot::channel();
        self.jobs.try_send(job(reply)).map_err(|error| match error {
            TrySendError::Full(_) => BridgeError::Busy,
            TrySendError::Disconnected(_) => BridgeError::Stopped,
        })?;
        if let Some(waker) = &*self.state.waker.lock().unwrap_or_else(PoisonError::into_inner) {
            waker.wake();
        }
        let answer = timeout(ANSWER_TIMEOUT, answer).await.map_err(|_| BridgeError::Timeout)?;
        answer.map_err(|_| BridgeError::Stopped)
    }

    pub(super) fn credentials(&self) -> Option<Arc<Credentials>> {
        self.state.credentials.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn count(&self, refusal: Refusal) {
        self.state.refusals[refusal as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn report_login(&self, address: IpAddr, why: String) {
        self.count(Refusal::Unauthenticated);
        // Failures that find the queue full are only counted.
        let _ = self.login_failures.try_send((address, why));
    }

    pub(super) fn report_certificate(&self, report: Report, text: String) {
        // A full queue already holds a report about the same file.
        let _ = self.certificate_events.try_send((report, text));
    }
}
