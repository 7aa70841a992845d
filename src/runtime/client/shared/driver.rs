//! The thread that polls the sessions of shared clients, and the handles' end of it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crossbeam_channel::{Receiver, Sender, unbounded};

use super::carrier::{Carrier, Event, LineId};
use super::line::{Job, Line, Shared};
use crate::io::clock::HostClock;
use crate::io::host_process::spawn_without_signals;
use crate::io::wake::{Parker, Waker, parking};
use crate::runtime::client::file::ClientConfig;
use crate::runtime::idle::{Deadlines, Idle, IdleAction, IdleKind};
use crate::runtime::names::LiveMembers;
use crate::typed::Schema;
use crate::types::Nanos;

/// The most memory that one client's requests may occupy while they wait to be sent.
const QUEUE_BYTES_MAX: usize = 64 << 20;
/// The shortest time between two checks of the timeouts, and the longest sleep while requests wait.
const SWEEP_NS: u64 = 5 * Nanos::MILLISECOND;
/// Under traffic, a thread yields for this long after its last work, and only then sleeps.
pub(super) const YIELD_NS: u64 = 200 * Nanos::MICROSECOND;

enum Mail {
    Add(LineId, Box<Line>),
    Job(LineId, Job),
    Abandon(LineId),
    Stop,
}

/// A running thread. It finishes its work and exits when this is dropped.
pub(super) struct Thread {
    /// Bounded by each line's `Shared::queued_bytes`.
    mail: Sender<Mail>,
    waker: Waker,
    next_line: AtomicU64,
    /// Keeps the member list current between sessions.
    _members: Arc<LiveMembers>,
}

impl Thread {
    pub(super) fn start(config: &ClientConfig, carrier: Box<dyn Carrier>) -> io::Result<Arc<Self>> {
        let members = config.live_members()?;
        let ((mail, inbox), (parker, waker)) = (unbounded(), parking()?);
        let driver = Driver {
            carrier,
            inbox,
            parker,
            lines: BTreeMap::new(),
            waiting: BTreeSet::new(),
            sweep_at: Nanos(0),
            is_stopping: false,
        };
        spawn_without_signals("quorate-client", || driver.run())?;
        Ok(Arc::new(Self { mail, waker, next_line: AtomicU64::new(0), _members: members }))
    }

    fn post(&self, mail: Mail) {
        // If the thread has panicked, a dropped job ends as unknown.
        let _ = self.mail.send(mail);
        self.waker.wake();
    }
}

impl Drop for Thread {
    fn drop(&mut self) {
        self.post(Mail::Stop);
    }
}

/// One client of a thread.
pub(super) struct Link {
    thread: Arc<Thread>,
    line: LineId,
    shared: Arc<Shared>,
}

impl Link {
    pub(super) fn new(thread: Arc<Thread>, config: ClientConfig) -> Self {
        let (line, shared) = (thread.next_line.fetch_add(1, Ordering::Relaxed), Arc::default());
        thread.post(Mail::Add(line, Box::new(Line::new(line, config, Arc::clone(&shared)))));
        Self { thread, line, shared }
    }

    /// From now on, each session starts by comparing this schema with the leader's.
    pub(super) fn require(&self, schema: impl FnOnce() -> &'static Schema) -> &'static Schema {
        self.shared.schema.get_or_init(schema)
    }

    pub(super) fn queued_bytes(&self) -> usize {
        self.shared.queued_bytes.load(Ordering::Relaxed)
    }

    /// Queues a job without blocking.
    pub(super) fn submit(&self, job: Job) {
        let bytes = job.operation.bytes();
        let grow = |queued| Some(queued + bytes).filter(|sum| *sum <= QUEUE_BYTES_MAX);
        if self.shared.queued_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, grow).is_ok()
        {
            self.thread.post(Mail::Job(self.line, job));
        } else {
            let limit = QUEUE_BYTES_MAX >> 20;
            job.responder.not_sent(format_args!("the send queue is limited to {limit} MiB"));
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.thread.post(Mail::Abandon(self.line));
    }
}

struct Driver {
    carrier: Box<dyn Carrier>,
    inbox: Receiver<Mail>,
    parker: Parker,
    lines: BTreeMap<LineId, Box<Line>>,
    /// The lines that have something to send.
    waiting: BTreeSet<LineId>,
    sweep_at: Nanos,
    is_stopping: bool,
}

impl Driver {
    fn run(mut self) {
        let (mut idle, mut worked_at) = (Idle::new(IdleKind::Adaptive), Nanos(0));
        while !self.is_stopping || !self.lines.is_empty() {
            let mail = self.receive();
            let now = HostClock.now();
            if now >= self.sweep_at {
                let lines = self.lines.values_mut();
                let next = lines.map(|line| line.expire(&*self.carrier, now)).min();
                self.sweep_at = next.unwrap_or(Nanos(u64::MAX)).max(now.plus(SWEEP_NS));
            }
            let work = mail + self.send(now) + self.poll();
            // `Idle` does not yield without traffic, or next to a thread that keeps the CPU.
            match idle.idle(work, Deadlines::default(), now) {
                IdleAction::Continue => worked_at = now,
                IdleAction::Yield if now.since(worked_at) < YIELD_NS => {
                    std::thread::yield_now();
                    idle.yielded(now, HostClock.now());
                }
                _ => self.sleep(now),
            }
        }
    }

    /// Takes only the mail that is there now, so that fast senders cannot keep the thread from polling.
    fn receive(&mut self) -> usize {
        let count = self.inbox.len();
        for mail in self.inbox.try_iter().take(count) {
            match mail {
                Mail::Add(id, line) => drop(self.lines.insert(id, line)),
                Mail::Job(id, job) => {
                    self.sweep_at = self.sweep_at.min(job.deadline);
                    self.lines.entry(id).and_modify(|line| line.push(job));
                    self.waiting.insert(id);
                }
                Mail::Abandon(id) => {
                    self.lines.entry(id).and_modify(|line| line.is_abandoned = true);
                    self.waiting.insert(id);
                }
                Mail::Stop => self.is_stopping = true,
            }
        }
        count
    }

    fn send(&mut self, now: Nanos) -> usize {
        let mut work = 0;
        self.waiting.retain(|id| {
            let Some(line) = self.lines.get_mut(id) else { return false };
            work += line.send(&mut *self.carrier, now);
            if !line.wind_up(&mut *self.carrier, now) {
                return line.is_waiting();
            }
            self.lines.remove(id);
            work += 1;
            false
        });
        work
    }

    fn poll(&mut self) -> usize {
        let mut ended = Vec::new();
        let work = self.carrier.poll(&mut |id, event| match (event, self.lines.get_mut(&id)) {
            (Event::Answer(answer), Some(line)) => line.hear(&answer),
            (Event::Answer(_), None) => {}
            (Event::Ended(reason), _) => ended.push((id, reason)),
        });
        for (id, reason) in ended {
            self.receive();
            self.lines.entry(id).and_modify(|line| line.end_session(&reason));
        }
        work
    }

    fn sleep(&self, now: Nanos) {
        let (network, due) = self.carrier.awaited().unzip();
        let latest = now.plus(if self.waiting.is_empty() { Nanos::SECOND } else { SWEEP_NS });
        let until = due.unwrap_or(latest).min(latest).min(self.sweep_at);
        let descriptors = network.iter().flat_map(|network| network.descriptors());
        self.parker.park(descriptors, Some(until.since(HostClock.now())), || {
            !self.inbox.is_empty() || network.iter().any(|network| network.waits())
        });
    }
}
