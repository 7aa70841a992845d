//! The threads that make calls. One moves events into the [`Schedule`], and the others work on them.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{io, thread};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};

use super::schedule::{End, Job, Schedule};
use super::{Handler, Plan, Results};
use quorate_admin::terminal::complain;
use quorate_base::limits::CALL_RESULT_BYTES_MAX;
use quorate_base::link::outlet::{EventReceiver, Receipt, UnderWay};
use quorate_base::text::escape;
use quorate_base::types::Nanos;
use quorate_io::clock::SystemClock;
use quorate_io::process::panic_shield::Shield;

const IDLE: Duration = Duration::from_secs(60);
/// How often a thread that waits for the node checks that the node still leads.
const LEADER_CHECK: Duration = Duration::from_millis(5);
/// The delay before a result for which there was no room is offered again, ns.
const RESULT_RETRY_NS: u64 = Nanos::SECOND;
/// The service gets at most this much of an error's text.
const REASON_BYTES_MAX: usize = 256;
/// A worker's own receipt, and those of results that it has stopped waiting for.
const RECEIPTS_DEPTH: usize = 128;

struct Pool {
    events: EventReceiver,
    results: Option<Results>,
    retry: (Duration, Duration),
    /// `None` once the node has ended.
    schedule: Mutex<Option<Schedule>>,
    changed: Condvar,
}

pub(super) fn start(plan: Plan, events: EventReceiver) -> io::Result<()> {
    let Plan { handlers, results, retry } = plan;
    if results.is_some() {
        events.announce_results();
    }
    let schedule = Mutex::new(Some(Schedule::default()));
    let pool = Arc::new(Pool { events, results, retry, schedule, changed: Condvar::new() });
    let named = || thread::Builder::new().name("service-events".to_owned());
    let spawn = || {
        for handler in handlers {
            let (pool, shield) = (Arc::clone(&pool), Shield::new()?);
            let worker = Worker { pool, handler, shield, receipts: bounded(RECEIPTS_DEPTH) };
            named().spawn(move || worker.run())?;
        }
        let (pool, shield) = (Arc::clone(&pool), Shield::new()?);
        named().spawn(move || pool.feed(shield)).map(drop)
    };
    spawn().inspect_err(|_| pool.end())
}

/// Runs a program's code. A panic becomes an error.
fn shielded<T: Send>(
    shield: &mut Shield,
    mut work: impl FnMut() -> Result<T, String> + Send,
) -> Result<T, String> {
    let mut result = Err(String::new());
    let ran = shield.run(&mut || result = work());
    ran.map_err(|cause| format!("panicked: {cause}")).and(result)
}

impl Pool {
    fn lock(&self) -> MutexGuard<'_, Option<Schedule>> {
        self.schedule.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn end(&self) {
        *self.lock() = None;
        self.changed.notify_all();
    }

    fn feed(&self, mut shield: Shield) {
        loop {
            let (delivery, event) = match self.events.receive(IDLE) {
                Ok(received) => received,
                Err(RecvTimeoutError::Timeout) => continue,
                Err(RecvTimeoutError::Disconnected) => return self.end(),
            };
            let mut lane = 0;
            if let Some(results) = &self.results {
                // Without its key, this event may belong before any later one.
                let mut reports = (0_u32..).map(|failures| failures % 12 == 0);
                while self.events.is_current(delivery) {
                    match shielded(&mut shield, || (results.lane)(event.bytes())) {
                        Ok(found) => {
                            lane = found;
                            break;
                        }
                        Err(why) if reports.next() == Some(true) => complain(&format!(
                            "cannot order service event {}: {}; later events wait",
                            event.number(),
                            escape::text(&why)
                        )),
                        Err(_) => {}
                    }
                    self.events.count_failure();
                    thread::sleep(Duration::from_secs(5));
                }
            }
            if let Some(schedule) = &mut *self.lock() {
                let is_held = self.results.is_some() && delivery.is_held();
                schedule.add(Job { is_held, ..Job::new(lane, delivery, &event) });
                if schedule.has_ready() {
                    self.changed.notify_one();
                }
            }
        }
    }

    /// Ends a worker's previous job, and waits for its next one. Returns `None` once the node has ended.
    fn next(&self, previous: Option<(Job, End)>) -> Option<Job> {
        let mut guard = self.lock();
        if let Some((job, end)) = previous {
            guard.as_mut()?.end(job, end);
        }
        loop {
            let (schedule, now) = (guard.as_mut()?, SystemClock.now());
            if let Some(job) = schedule.start(now) {
                // Another worker takes the next job, or watches the deadline in place of this one.
                if schedule.has_ready() || schedule.deadline().is_some() {
                    self.changed.notify_one();
                }
                return Some(job);
            }
            let wait = schedule.deadline().map_or(IDLE, |at| Duration::from_nanos(at.since(now)));
            guard =
                self.changed.wait_timeout(guard, wait).unwrap_or_else(PoisonError::into_inner).0;
        }
    }
}

struct Worker {
    pool: Arc<Pool>,
    handler: Handler,
    shield: Shield,
    receipts: (Sender<Receipt>, Receiver<Receipt>),
}

impl Worker {
    fn run(mut self) {
        let (pool, mut previous) = (Arc::clone(&self.pool), None);
        while let Some(mut job) = pool.next(previous) {
            let work = pool.events.begin(job.delivery);
            let end = work.map_or(End::Done, |work| self.work(&mut job, &work));
            previous = Some((job, end));
        }
    }

    fn work(&mut self, job: &mut Job, work: &UnderWay<'_>) -> End {
        let command = match job.result.take().map_or_else(|| self.attempt(job), Ok) {
            Ok(command) => command,
            Err(why) => {
                let (number, why) = (job.event.number(), escape::text(&why));
                complain(&format!("cannot handle service event {number}: {why}; retrying"));
                let (first, longest) = self.pool.retry;
                let delay = first.saturating_mul(1 << (job.attempts - 1).min(20)).min(longest);
                return End::RetryAt(SystemClock.now().plus(delay.as_nanos() as u64));
            }
        };
        if self.pool.results.is_none() {
            self.pool.events.acknowledge(job.delivery);
            return End::Done;
        }
        match self.record(job, &command, work) {
            Some(true) if !self.pool.events.is_current(job.delivery) => End::DoneLate,
            Some(true) | None => End::Done,
            Some(false) => {
                job.result = Some(command);
                End::RetryAt(SystemClock.now().plus(RESULT_RETRY_NS))
            }
        }
    }

    /// Calls the handler once. Returns its command, or after the last attempt the one for a failure.
    fn attempt(&mut self, job: &mut Job) -> Result<Vec<u8>, String> {
        let Self { pool, handler, shield, .. } = self;
        job.attempts = job.attempts.saturating_add(1);
        let (event, attempts) = (&job.event, job.attempts);
        let was_final = job.failure.is_some();
        let outcome =
            job.failure.take().map_or_else(|| shielded(shield, || handler(event, attempts)), Err);
        // A call that has succeeded is not made again just because its command is too long.
        let is_final = was_final || outcome.is_ok();
        let why = match outcome.and_then(check_length) {
            Ok(command) => return Ok(command),
            Err(why) => why,
        };
        pool.events.count_failure();
        let results = pool.results.as_ref().filter(|it| is_final || attempts >= it.attempts_max);
        let Some(results) = results else { return Err(why) };
        job.failure = Some(why.clone());
        let cut = (0..=REASON_BYTES_MAX).rfind(|end| why.is_char_boundary(*end)).unwrap_or(0);
        let command = shielded(shield, || (results.failure)(event.bytes(), &why[..cut]))
            .and_then(check_length)
            .map_err(|other| format!("{why}; and reporting that failed: {other}"))?;
        let (number, why) = (event.number(), escape::text(&why));
        complain(&format!("giving up service event {number} at attempt {attempts}: {why}"));
        pool.events.count_given_up();
        Ok(command)
    }

    /// Waits until the log has the result, and returns whether that finished the event. Returns
    /// `None` if the leadership ends first.
    fn record(&self, job: &Job, command: &[u8], work: &UnderWay<'_>) -> Option<bool> {
        let (sender, receiver) = &self.receipts;
        receiver.try_iter().for_each(drop);
        let mut is_sent = false;
        while work.still_leads() {
            is_sent = is_sent || self.pool.events.submit(job.delivery, command, sender);
            if let Ok(receipt) = receiver.recv_timeout(LEADER_CHECK)
                && receipt.number == job.event.number()
            {
                return Some(receipt.is_finished);
            }
        }
        None
    }
}

fn check_length(command: Vec<u8>) -> Result<Vec<u8>, String> {
    match command.len() {
        ..=CALL_RESULT_BYTES_MAX => Ok(command),
        bytes => {
            Err(format!("its command has {bytes} bytes; the limit is {CALL_RESULT_BYTES_MAX}"))
        }
    }
}
