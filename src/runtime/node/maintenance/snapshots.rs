//! The maintenance thread, which takes snapshots, applies retention and scrubs, and the control thread's handler for snapshots.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded};

use super::backlog::{BacklogHandler, BacklogMeter, backlog};
use super::recording::Recording;
use super::retention::RetentionWork;
use super::scrub::ScrubWorker;
use crate::erased::{AnyDisk, AnyService};
use crate::node::answer::answer;
use crate::node::threads::Common;
use crate::node::threads::cycle_timer::Cycles;
use quorate_admin::protocol::response::Queued;
use quorate_admin::status::{SNAPSHOTS_FAILED, Snapshot, SnapshotProgress, Snapshots};
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::link::{Shared, ThreadOf};
use quorate_base::types::{Nanos, NodeId, Position};
use quorate_control::monitor::backlog::BacklogPolicy;
use quorate_io::clock::SystemClock;
use quorate_io::memory::heap::release_free_memory;
use quorate_io::process::background;
use quorate_io::wake::{Parker, Waker};
use quorate_journal::repair::scrub::trouble_in;
use quorate_journal::snapshot::{SnapshotError, Stamp};
use quorate_journal::space::{NoRoom, is_full};
use quorate_replica::maintenance::progress::Progress;
use quorate_replica::maintenance::snapshotter::{SnapshotEvent, Snapshotter};
use quorate_sdk::config::SnapshotSettings;

/// The longest idle sleep, in nanoseconds. A snapshot request or a shutdown ends it early.
const LOOK_NS: u64 = 200 * Nanos::MILLISECOND;
/// The longest sleep for the rate limit, and so the longest delay in noticing a shutdown.
const PACE_NAP: Duration = Duration::from_millis(50);
/// The polling interval during a repair, when a peer's data can arrive at any moment.
const REPAIR_LOOK: Duration = Duration::from_millis(1);
/// The most events that are queued for the control thread.
const EVENTS_MAX: usize = 16;

/// The time after which a failed snapshot is requested again, in nanoseconds. The worker retries a
/// periodic snapshot by itself a little earlier, but not one that an operator asked for.
const RETRY_NS: u64 = 11 * Nanos::SECOND;
/// After this many failures in a row, the node is not ready.
const FAILURES_MAX: u64 = 3;

/// The number of the newest snapshot request.
type Asked = Arc<AtomicU64>;
/// What the thread does besides snapshots.
type OtherWork<D> = (RetentionWork<D>, ScrubWorker<D>, Recording<D>);

/// The maintenance thread.
pub(crate) struct SnapshotThread {
    machine: Snapshotter<AnyDisk, AnyService>,
    retention: RetentionWork<AnyDisk>,
    scrub: ScrubWorker<AnyDisk>,
    recording: Recording<AnyDisk>,
    ended: Arc<AtomicBool>,
    shared: Shared,
    bytes_per_second: u64,
    backlog: BacklogMeter,
    asked: Asked,
    events: Sender<SnapshotEvent>,
    parker: Parker,
}

/// The control thread's side: requests snapshots, and reports the results.
pub(crate) struct SnapshotHandler {
    asked: Asked,
    waker: Waker,
    events: Receiver<SnapshotEvent>,
    newest: Option<Stamp>,
    answered: u64,
    progress: Arc<Progress>,
    failure: Option<Failure>,
    pub(crate) backlog: BacklogHandler,
}

/// The snapshots that have failed since the last one that succeeded.
struct Failure {
    count: u64,
    /// The last error.
    text: String,
    retry_at: Option<Nanos>,
}

impl Failure {
    fn after(earlier: Option<&Self>, error: &io::Error, now: Nanos) -> Self {
        // A node that puts a snapshot off to keep serving must not be taken out of service for that.
        let is_put_off = NoRoom::of(error).is_some_and(|it| it.needed_bytes <= it.free_bytes);
        let count = earlier.map_or(0, |it| it.count) + u64::from(!is_put_off);
        Self { count, text: error.to_string(), retry_at: Some(now.plus(RETRY_NS)) }
    }

    /// Without the error, which may quote the service's data: a probe needs no login.
    fn problem(&self) -> Option<String> {
        let count = self.count;
        (count >= FAILURES_MAX).then(|| format!("the last {count} {SNAPSHOTS_FAILED}"))
    }
}

/// What to do about a failed snapshot.
fn remedy(error: &io::Error) -> &'static str {
    let mut causes = core::iter::successors(Some(error), |error| {
        let inner = error.get_ref()?;
        inner.downcast_ref::<io::Error>().or_else(|| inner.source()?.downcast_ref())
    });
    // A service and its encoding give only the general kinds of error.
    let is_of_file = |it: &io::Error| {
        use ErrorKind::{InvalidData, InvalidInput, Other, UnexpectedEof};
        !matches!(it.kind(), InvalidData | InvalidInput | Other | UnexpectedEof)
            || it.get_ref().and_then(|it| it.downcast_ref::<SnapshotError>()).is_some()
    };
    if error.kind() == ErrorKind::Interrupted {
        "the node is stopping"
    } else if causes.clone().any(is_full) {
        "free disk space"
    } else if trouble_in(error).is_some() {
        "the log is unreadable, so check the disk and the repair of the log"
    } else if causes.any(is_of_file) {
        "check the disk and the data directory"
    } else {
        "the disk has reported no error, so check the service's code"
    }
}

impl SnapshotThread {
    /// Creates the thread's state and its handler. `newest` is the snapshot that the node started
    /// from.
    pub(crate) fn new(
        machine: Snapshotter<AnyDisk, AnyService>,
        (retention, scrub, recording): OtherWork<AnyDisk>,
        newest: Option<Stamp>,
        common: &Common,
        settings: &SnapshotSettings,
        (parker, waker): (Parker, Waker),
    ) -> (Self, SnapshotHandler) {
        let (ended, shared) = (Arc::clone(&common.ended), Arc::clone(&common.shared));
        let asked = Asked::default();
        let (send, events) = bounded(EVENTS_MAX);
        let policy = BacklogPolicy::new(settings.interval_bytes, settings.backlog_bytes);
        let (meter, backlog) = backlog(policy, Arc::clone(&shared), machine.replayed());
        let handler = SnapshotHandler {
            asked: Arc::clone(&asked),
            waker,
            events,
            newest,
            answered: 0,
            progress: machine.progress(),
            failure: None,
            backlog,
        };
        let thread = Self {
            machine,
            retention,
            scrub,
            recording,
            ended,
            shared,
            bytes_per_second: settings.bytes_per_second,
            backlog: meter,
            asked,
            events: send,
            parker,
        };
        (thread, handler)
    }

    /// Runs until the node ends.
    pub(crate) fn run(mut self) {
        let (ended, clock) = (Arc::clone(&self.ended), SystemClock);
        let mut pace = Pace::new(self.bytes_per_second, &ended);
        let mut slow = Pace::new(self.scrub.bytes_per_second(), &ended);
        let mut cycles = Cycles::new(ThreadOf::Snapshot);
        while !ended.load(Ordering::Acquire) {
            let began = clock.now();
            let asked = self.asked.load(Ordering::Acquire);
            self.machine.ask(asked);
            self.recording.exchange(&mut self.machine);
            // Retention goes first, because under load the next snapshot is always due.
            let mut done = if self.machine.has_new_request() { 0 } else { self.purge(&mut pace) };
            if done == 0 {
                done = self.snapshot(&mut pace);
            }
            let waited = if done > 0 {
                pace.take(done, || self.backlog.hurry())
            } else {
                background::enter();
                self.scrub_some(clock, &mut slow, asked)
            };
            if waited.is_err() {
                break;
            }
            let napped = pace.take_napped() + slow.take_napped();
            cycles.took(done > 0, clock.now().since(began).saturating_sub(napped));
            cycles.share(self.shared.words());
        }
        self.recording.exchange(&mut self.machine);
        self.recording.finish();
    }

    /// One step towards the next snapshot. Returns the bytes that it handled; 0 if none is due.
    fn snapshot(&mut self, pace: &mut Pace<'_>) -> u64 {
        let (began, from) = (SystemClock.now(), self.machine.replayed());
        let done = self.machine.step(began, &mut |bytes| {
            self.recording.poll(); // a large snapshot takes minutes
            pace.take(bytes as u64, || self.backlog.hurry())
        });
        self.backlog.stepped(began, from, self.machine.replayed());
        while let Some(event) = self.machine.poll_event() {
            match &event {
                SnapshotEvent::Failed { error, .. } => {
                    self.backlog.set_failing(true);
                    if let Some(position) = trouble_in(error) {
                        self.scrub.suspect(position);
                    }
                }
                SnapshotEvent::Taken { .. } => {
                    self.backlog.set_failing(false);
                    self.retention.check_now();
                }
                SnapshotEvent::Current { .. } | SnapshotEvent::Damaged { .. } => {}
            }
            release_free_memory();
            // The control thread empties the channel every 50 ms.
            let _ = self.events.try_send(event);
        }
        done
    }

    /// One step of retention. Returns 0 if there is nothing to do.
    fn purge(&mut self, pace: &mut Pace<'_>) -> u64 {
        let (began, first) = (SystemClock.now(), self.retention.first());
        let (done, moved) = self
            .retention
            .step(began, &mut |bytes| pace.take(bytes as u64, || self.backlog.hurry()));
        if done > 0 && self.retention.first() > first && first > Position(0) {
            self.backlog.purged(began, self.retention.first().since(first));
        }
        if moved {
            // If this fails, the snapshots are listed again when the next one is taken.
            let _ = self.machine.look_again();
        }
        done
    }

    /// Scrubs or repairs the durable files while no other work is due.
    fn scrub_some(
        &mut self,
        clock: SystemClock,
        pace: &mut Pace<'_>,
        asked: u64,
    ) -> io::Result<()> {
        let done = self.scrub.turn(clock.now());
        while let Some(position) = self.scrub.bad_snapshot() {
            self.machine.lose(position);
        }
        if self.scrub.brought() {
            // If this fails, the snapshots are listed again when the next one is taken.
            let _ = self.machine.brought();
        }
        if self.scrub.is_repairing() {
            if done == 0 {
                pace.napping(|| std::thread::sleep(REPAIR_LOOK));
            }
            return Ok(());
        }
        if done == 0 {
            let mail = || {
                self.asked.load(Ordering::Acquire) != asked || self.ended.load(Ordering::Acquire)
            };
            pace.napping(|| self.parker.park(core::iter::empty(), Some(LOOK_NS), mail));
        }
        pace.take(done, || false)
    }
}

/// Enforces a rate limit by sleeping after each piece of work.
struct Pace<'a> {
    bytes_per_second: u64,
    ended: &'a AtomicBool,
    /// The time spent asleep, which does not count towards the duty cycle.
    napped_ns: u64,
}

impl<'a> Pace<'a> {
    const fn new(bytes_per_second: u64, ended: &'a AtomicBool) -> Self {
        Self { bytes_per_second, ended, napped_ns: 0 }
    }

    fn napping<T>(&mut self, nap: impl FnOnce() -> T) {
        let began = SystemClock.now();
        nap();
        self.napped_ns += SystemClock.now().since(began);
    }

    /// Returns the time spent asleep since the last call, in nanoseconds.
    fn take_napped(&mut self) -> u64 {
        core::mem::take(&mut self.napped_ns)
    }

    /// Sleeps as long as `bytes` take at the rate, or until `is_urgent`. Fails if the node is
    /// stopping.
    fn take(&mut self, bytes: u64, mut is_urgent: impl FnMut() -> bool) -> io::Result<()> {
        background::give_way();
        let wait_ns =
            u128::from(bytes) * u128::from(Nanos::SECOND) / u128::from(self.bytes_per_second);
        let mut left = Duration::from_nanos(wait_ns as u64);
        loop {
            if self.ended.load(Ordering::Acquire) {
                return Err(ErrorKind::Interrupted.into());
            }
            if is_urgent() || left.is_zero() {
                return Ok(());
            }
            let nap = left.min(PACE_NAP);
            self.napping(|| std::thread::sleep(nap));
            left -= nap;
        }
    }
}

impl SnapshotHandler {
    /// The admin command `snapshot`. The status reports the returned number as `answered` when the request is done.
    pub(crate) fn request(&self) -> Queued {
        let request = self.asked.fetch_add(1, Ordering::AcqRel) + 1;
        self.waker.wake();
        Queued { request }
    }

    /// Publishes the worker's reports.
    pub(crate) fn report(&mut self, events: &mut EventSink) {
        while let Ok(event) = self.events.try_recv() {
            match event {
                SnapshotEvent::Taken { stamp, answers } => {
                    events.snapshot_taken(&stamp);
                    (self.newest, self.answered) = (Some(stamp), answers);
                    self.failure = None;
                }
                SnapshotEvent::Current { answers, .. } => {
                    (self.answered, self.failure) = (answers, None);
                }
                SnapshotEvent::Damaged { position, error, kept_at } => {
                    events.snapshot_unusable(position, &error, kept_at.as_deref());
                }
                SnapshotEvent::Failed { error, answers } => {
                    events.snapshot_failed(&error, remedy(&error));
                    let failure = Failure::after(self.failure.as_ref(), &error, SystemClock.now());
                    (self.answered, self.failure) = (answers, Some(failure));
                }
            }
        }
        let retry_at = self.failure.as_mut().map(|failure| &mut failure.retry_at);
        if retry_at.and_then(|at| at.take_if(|at| SystemClock.now() >= *at)).is_some() {
            self.request();
        }
    }

    /// Why the node is not ready, if its snapshots keep failing.
    pub(crate) fn problem(&self) -> Option<String> {
        self.failure.as_ref()?.problem()
    }

    pub(crate) fn status(&self, slowed_by: Option<NodeId>) -> Snapshots {
        answer!(Snapshots {
            progress: self.progress.get().map(|step| answer!(SnapshotProgress {
                step: step.name.to_owned(),
                done_bytes: step.done,
                total_bytes: step.total,
            })),
            newest: self.newest.as_ref().map(summary),
            answered: self.answered,
            failure: self.failure.as_ref().map(|failure| failure.text.clone()),
            backlog_bytes: self.backlog.bytes(),
            slowed_by: slowed_by.map(|node| node.0),
        })
    }
}

fn summary(stamp: &Stamp) -> Snapshot {
    answer!(Snapshot {
        position: stamp.before.position.0,
        sequence: stamp.before.sequence.0,
        state_hash: format!("{:016x}", stamp.state_hash),
        bytes: stamp.state_bytes,
    })
}

pub(crate) fn unusable(position: Position, error: &dyn std::error::Error) -> String {
    format!("the snapshot at {position} cannot be used: {error}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn third_failure_in_a_row_is_a_health_problem() {
        let fails =
            |earlier: Option<&Failure>| Failure::after(earlier, &ErrorKind::Other.into(), Nanos(0));
        let second = fails(Some(&fails(None)));
        assert_eq!(second.problem(), None);
        assert!(fails(Some(&second)).problem().unwrap().starts_with("the last 3 snapshots"));
    }

    #[test]
    fn snapshot_that_is_put_off_for_the_log_is_no_health_problem() {
        let error = NoRoom { needed_bytes: 8, free_bytes: 10, reserved_bytes: 5 }.into();
        let fails =
            |earlier: Option<Failure>, _| Some(Failure::after(earlier.as_ref(), &error, Nanos(0)));
        assert_eq!((0..5).fold(None, fails).unwrap().problem(), None);
    }

    #[test]
    fn only_an_error_of_the_disk_blames_the_disk() {
        let of_host = io::Error::from_raw_os_error;
        assert_eq!(remedy(&of_host(libc::ENOSPC)), "free disk space");
        assert_eq!(remedy(&io::Error::other(of_host(libc::EDQUOT))), "free disk space");
        let unreadable = io::Error::other(SnapshotError::Host(of_host(libc::EIO)));
        assert!(remedy(&unreadable).starts_with("check the disk"));
        let of_service = io::Error::other("the service cannot restore its snapshot");
        assert!(remedy(&of_service).ends_with("the service's code"));
    }
}
