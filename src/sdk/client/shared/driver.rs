//! The thread that polls the sessions of shared clients, and the handles' end of it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, unbounded};

use super::backlog::Backlog;
use super::carrier::{Carrier, Event, LineId};
use super::line::{Job, Line};
use crate::client::events::{ClientEvents, EventSender};
use crate::client::file::ClientConfig;
use crate::idle::{Deadlines, Idle, IdleAction, IdleKind};
use crate::names::LiveMembers;
use quorate_base::types::Nanos;
use quorate_io::clock::SystemClock;
use quorate_io::process::host_process::spawn_without_signals;
use quorate_io::wake::{Parker, Waker, parking};
use quorate_machine::typed::Schema;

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
    /// Bounded by each line's [`Backlog`].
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
            channel: None,
            unattached: BTreeSet::new(),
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
    pub(super) backlog: Arc<Backlog>,
    pub(super) events: ClientEvents,
    /// For a named session, the default timeout of the requests that do not use the session.
    pub(super) sessionless_timeout: Option<Duration>,
}

impl Link {
    pub(super) fn new(thread: Arc<Thread>, config: ClientConfig) -> Self {
        let line = thread.next_line.fetch_add(1, Ordering::Relaxed);
        let (backlog, sender) = (Arc::new(Backlog::default()), EventSender::new());
        backlog.is_strict.store(config.strict_order, Ordering::Relaxed);
        let events = sender.receiver();
        let sessionless_timeout = config.session_name.as_ref().map(|_| config.timeout);
        thread.post(Mail::Add(line, Line::new(line, config, Arc::clone(&backlog), sender).into()));
        Self { thread, line, backlog, events, sessionless_timeout }
    }

    /// From now on, each session starts by comparing this schema with the leader's.
    pub(super) fn require(&self, schema: impl FnOnce() -> &'static Schema) -> &'static Schema {
        self.backlog.schema.get_or_init(schema)
    }

    /// Queues a job without blocking.
    pub(super) fn submit(&self, job: Job) {
        match self.backlog.admit(&job.operation) {
            Ok(()) => self.thread.post(Mail::Job(self.line, job)),
            Err(error) => job.responder.end(Err(error)),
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
    /// The carrier's channel after the last poll.
    channel: Option<u64>,
    /// The lines whose sessions may not have reported that they are connected to it.
    unattached: BTreeSet<LineId>,
    sweep_at: Nanos,
    is_stopping: bool,
}

impl Driver {
    fn run(mut self) {
        let (mut idle, mut worked_at) = (Idle::new(IdleKind::Adaptive), Nanos(0));
        while !self.is_stopping || !self.lines.is_empty() {
            let mail = self.receive();
            let now = SystemClock.now();
            if now >= self.sweep_at {
                let lines = self.lines.values_mut();
                let next = lines.map(|line| line.expire(&mut *self.carrier, now)).min();
                self.sweep_at = next.unwrap_or(Nanos(u64::MAX)).max(now.plus(SWEEP_NS));
            }
            let work = mail + self.send(now) + self.poll();
            // `Idle` does not yield without traffic, or next to a thread that keeps the CPU.
            match idle.idle(work, Deadlines::default(), now) {
                IdleAction::Continue => worked_at = now,
                IdleAction::Yield if now.since(worked_at) < YIELD_NS => {
                    std::thread::yield_now();
                    idle.yielded(now, SystemClock.now());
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
                Mail::Add(id, line) => {
                    self.sweep_at = self.sweep_at.min(line.next_deadline);
                    self.lines.insert(id, line);
                }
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
            (Event::Loss(event), Some(line)) => line.report_loss(event),
            (Event::Answer(_) | Event::Loss(_), None) => {}
            (Event::Opened, _) => _ = self.unattached.insert(id),
            (Event::Ended(end), _) => ended.push((id, end)),
        });
        for (id, end) in ended {
            self.receive();
            self.lines.entry(id).and_modify(|line| line.end_session(&end));
        }
        self.observe(work > 0);
        work
    }

    /// Reports the events that a change of the channel causes.
    fn observe(&mut self, has_worked: bool) {
        let channel = self.carrier.channel();
        let has_changed = std::mem::replace(&mut self.channel, channel) != channel;
        if has_changed {
            self.unattached.extend(self.lines.keys());
        }
        if has_changed || has_worked && channel.is_some() {
            self.unattached
                .retain(|id| self.lines.get_mut(id).is_some_and(|it| it.observe(&*self.carrier)));
        }
    }

    fn sleep(&self, now: Nanos) {
        let (network, due) = self.carrier.awaited().unzip();
        let latest = now.plus(if self.waiting.is_empty() { Nanos::SECOND } else { SWEEP_NS });
        let until = due.unwrap_or(latest).min(latest).min(self.sweep_at);
        let descriptors = network.iter().flat_map(|network| network.descriptors());
        self.parker.park(descriptors, Some(until.since(SystemClock.now())), || {
            !self.inbox.is_empty() || network.iter().any(|network| network.waits())
        });
    }
}
