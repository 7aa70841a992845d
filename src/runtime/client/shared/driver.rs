//! The thread that polls a shared client's session.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, unbounded};

use crate::client::{Answer, ClientState, Outcome, Refusal, Request};
use crate::io::clock::HostClock;
use crate::io::wake::{Parker, Waker, parking};
use crate::runtime::client::file::ClientConfig;
use crate::runtime::client::session::HostClient;
use crate::types::Nanos;

/// The most memory that requests may occupy while they wait to be sent.
const QUEUE_BYTES_MAX: usize = 64 << 20;
/// What a request counts towards that limit, besides its payload.
const REQUEST_OVERHEAD_BYTES: usize = 256;
/// How often timeouts are checked.
const SWEEP_NS: u64 = 5 * Nanos::MILLISECOND;
/// How long closing a session waits for the group.
const CLOSE_NS: u64 = Nanos::SECOND;

pub(super) enum Work {
    Open,
    Command(Vec<u8>),
    Query(Vec<u8>),
    Close,
}

/// The end of a job. Dropping the sender instead means that the outcome is unknown.
pub(super) enum Response {
    Answered(Outcome, Vec<u8>),
    NotSent(String),
}

struct Job {
    work: Work,
    deadline: Nanos,
    response: oneshot::Sender<Response>,
}

impl Work {
    fn bytes(&self) -> usize {
        match self {
            Self::Command(bytes) | Self::Query(bytes) => REQUEST_OVERHEAD_BYTES + bytes.len(),
            Self::Open | Self::Close => REQUEST_OVERHEAD_BYTES,
        }
    }
}

#[derive(Default)]
struct Shared {
    queued_bytes: AtomicUsize,
    abandoned: AtomicBool,
}

/// The handles' end of the thread. The thread finishes its work and exits when this is dropped.
pub(super) struct Link {
    /// Bounded by `Shared::queued_bytes`.
    jobs: Sender<Job>,
    shared: Arc<Shared>,
    waker: Waker,
}

impl Link {
    pub(super) fn start(config: ClientConfig) -> io::Result<Self> {
        let ((jobs, inbox), (parker, waker)) = (unbounded(), parking()?);
        let shared = Arc::<Shared>::default();
        let driver = Driver {
            config,
            inbox,
            parker,
            shared: Arc::clone(&shared),
            session: None,
            queue: VecDeque::new(),
            in_flight: BTreeMap::new(),
        };
        std::thread::Builder::new().name("quorate-client".to_owned()).spawn(|| driver.run())?;
        Ok(Self { jobs, shared, waker })
    }

    /// Queues work without blocking.
    pub(super) fn submit(&self, work: Work, timeout: Duration) -> oneshot::Receiver<Response> {
        let (response, receiver) = oneshot::channel();
        let grow = |queued| Some(queued + work.bytes()).filter(|sum| *sum <= QUEUE_BYTES_MAX);
        if self.shared.queued_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, grow).is_ok()
        {
            let deadline = HostClock.now().plus(timeout.as_nanos().try_into().unwrap_or(u64::MAX));
            let _ = self.jobs.send(Job { work, deadline, response });
            self.waker.wake();
        } else {
            let reason = format!("the send queue is limited to {} MiB", QUEUE_BYTES_MAX >> 20);
            let _ = response.send(Response::NotSent(reason));
        }
        receiver
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.shared.abandoned.store(true, Ordering::Release);
        self.waker.wake();
    }
}

struct Driver {
    config: ClientConfig,
    inbox: Receiver<Job>,
    parker: Parker,
    shared: Arc<Shared>,
    session: Option<HostClient>,
    queue: VecDeque<Job>,
    in_flight: BTreeMap<Request, (Nanos, oneshot::Sender<Response>)>,
}

impl Driver {
    fn run(mut self) {
        let mut sweep_at = Nanos(0);
        loop {
            let abandoned = self.shared.abandoned.load(Ordering::Acquire);
            self.queue.extend(self.inbox.try_iter());
            let now = HostClock.now();
            if now >= sweep_at {
                self.expire(now);
                sweep_at = now.plus(SWEEP_NS);
            }
            let work = self.send() + self.poll();
            let busy = !self.queue.is_empty() || !self.in_flight.is_empty();
            if abandoned && !busy {
                return self.close();
            }
            if work == 0 {
                self.sleep(if busy { sweep_at } else { now.plus(Nanos::SECOND) }, abandoned);
            }
        }
    }

    /// Passes queued jobs to the session, in order, until it takes no more. Returns how many.
    fn send(&mut self) -> usize {
        let waiting = self.queue.len();
        while let Some(job) = self.queue.front() {
            if matches!(job.work, Work::Close) {
                if !self.in_flight.is_empty() {
                    break;
                }
                self.close();
                self.respond(Response::Answered(Outcome::Applied, Vec::new()));
                continue;
            }
            let session = match &mut self.session {
                Some(session) => session,
                None => match self.config.polled_client() {
                    Ok(session) => self.session.insert(session),
                    Err(error) => {
                        self.fail_queue(&error.to_string());
                        break;
                    }
                },
            };
            let sent = match &job.work {
                Work::Command(bytes) => session.client.send(bytes).map(Request::Command),
                Work::Query(bytes) => session.client.query(bytes),
                _ if session.client.state() == ClientState::Open => {
                    self.respond(Response::Answered(Outcome::Applied, Vec::new()));
                    continue;
                }
                _ => break,
            };
            match sent {
                Ok(request) => {
                    let job = self.pop();
                    self.in_flight.insert(request, (job.deadline, job.response));
                }
                Err(refusal @ Refusal::TooLong { .. }) => {
                    self.respond(Response::NotSent(refusal.to_string()));
                }
                Err(_) => break,
            }
        }
        waiting - self.queue.len()
    }

    fn poll(&mut self) -> usize {
        let Some(session) = &mut self.session else { return 0 };
        let work = session.poll(|answer: Answer<'_>| {
            if let Some((_, response)) = self.in_flight.remove(&answer.request) {
                let _ = response.send(Response::Answered(answer.outcome, answer.reply.to_vec()));
            }
        });
        if let ClientState::Closed(_) = session.client.state() {
            // Queued commands may depend on those whose outcome is now unknown.
            self.session = None;
            self.queue.extend(self.inbox.try_iter());
            self.fail_queue("the session ended");
            self.in_flight.clear();
        } else if session.client.session().is_none()
            && let Err(refusal) = session.check_credential()
        {
            self.session = None;
            self.fail_queue(&refusal.to_string());
        }
        work
    }

    fn expire(&mut self, now: Nanos) {
        self.in_flight.retain(|_, (deadline, _)| now < *deadline);
        if self.queue.iter().all(|job| now < job.deadline) {
            return;
        }
        let cause = self.session.as_ref().and_then(|session| {
            let waiting = session.client.state() == ClientState::Open;
            session.diagnosis().or(waiting.then(|| "earlier requests are unanswered".to_owned()))
        });
        let cause =
            cause.as_deref().unwrap_or("no leader answered; check that the nodes are running");
        for _ in 0..self.queue.len() {
            if now < self.queue[0].deadline {
                self.queue.rotate_left(1);
            } else {
                self.respond(Response::NotSent(format!("timed out: {cause}")));
            }
        }
    }

    fn sleep(&self, until: Nanos, abandoned: bool) {
        let client = self.session.as_ref().map(|session| &session.client);
        let until = client.map_or(until, |client| client.deadline().min(until));
        let descriptors = client.into_iter().flat_map(|client| client.network().descriptors());
        self.parker.park(descriptors, Some(until.since(HostClock.now())), || {
            !self.inbox.is_empty()
                || self.shared.abandoned.load(Ordering::Acquire) != abandoned
                || client.is_some_and(|client| client.network().waits())
        });
    }

    fn close(&mut self) {
        if let Some(mut session) = self.session.take() {
            session.close(CLOSE_NS);
        }
    }

    fn pop(&mut self) -> Job {
        let job = self.queue.pop_front().expect("the caller has seen the job");
        self.shared.queued_bytes.fetch_sub(job.work.bytes(), Ordering::Relaxed);
        job
    }

    /// Ends the first queued job.
    fn respond(&mut self, response: Response) {
        let _ = self.pop().response.send(response);
    }

    fn fail_queue(&mut self, reason: &str) {
        while !self.queue.is_empty() {
            self.respond(Response::NotSent(reason.to_owned()));
        }
    }
}
