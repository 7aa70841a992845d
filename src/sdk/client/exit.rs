//! Makes sure that an accepted command is sent, or that the program is told.
//!
//! The clients' threads do the sending. This module only counts, with atomics because a forked child
//! could inherit a held lock.

use std::cell::Cell;
use std::fmt::Display;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use quorate_base::types::Nanos;
use quorate_io::clock::SystemClock;
use quorate_io::process::host_process::{at_exit, in_forked_child, write_to_stderr};

/// How long [`finish`] waits while no command ends.
const PATIENCE: Duration = Duration::from_secs(10);
/// After this long, [`finish`] says why it waits, in case the user ends the process.
const NOTICE_AFTER: Duration = Duration::from_secs(1);
/// The shortest time between two warnings of a running program.
const WARNING_INTERVAL_NS: u64 = 60 * Nanos::SECOND;
/// How often other threads can make an exit wait. They may never stop sending.
const EXIT_WAITS_MAX: u64 = 2;

static ACCEPTED: AtomicU64 = AtomicU64::new(0);
static ENDED: AtomicU64 = AtomicU64::new(0);
/// Failed commands whose results the program has not read.
static UNREAD: AtomicU64 = AtomicU64::new(0);
/// The value of `ACCEPTED` at the last [`finish`].
static FINISHED: AtomicU64 = AtomicU64::new(0);
static NEXT_WARNING_NS: AtomicU64 = AtomicU64::new(0);
static HAS_HANDLERS: AtomicBool = AtomicBool::new(false);
static EXIT_WAITS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// This thread runs the exit handlers.
    static IS_EXITING: Cell<bool> = const { Cell::new(false) };
}

/// Counts a command that a client has accepted. [`ended`] must follow.
#[inline]
pub(super) fn accepted() {
    if !HAS_HANDLERS.load(Relaxed)
        && (EXIT_WAITS.load(Relaxed) < EXIT_WAITS_MAX || IS_EXITING.get())
        && !HAS_HANDLERS.swap(true, Relaxed)
    {
        in_forked_child(forget_parent);
        at_exit(finish_at_exit);
    }
    ACCEPTED.fetch_add(1, Release);
}

/// Counts commands that have a result. Create the [`Unread`] of a failure first.
#[inline]
pub(super) fn ended(commands: u64) {
    ENDED.fetch_add(commands, Release);
}

/// A command that was not sent or has an unknown outcome, until the program has learned that.
#[derive(Debug)]
pub(super) struct Unread(AtomicBool);

impl Unread {
    pub(super) fn new() -> Self {
        UNREAD.fetch_add(1, Release);
        Self(AtomicBool::new(true))
    }

    pub(super) fn mark_read(&self) {
        if self.0.swap(false, Relaxed) {
            UNREAD.fetch_sub(1, Release);
        }
    }
}

impl Drop for Unread {
    fn drop(&mut self) {
        if *self.0.get_mut() && is_due(&NEXT_WARNING_NS) {
            warn("a command was not sent or not answered, and the program discarded its result");
        }
    }
}

/// Waits for the commands that this process's clients have accepted, until none has ended for 10 s.
/// Returns how many are unanswered, or failed without the program reading their result, and warns
/// of them on standard error.
///
/// A normal exit calls it. Call it yourself before `exec` or `_exit`. It does not cover a `UdpClient`.
#[allow(clippy::must_use_candidate)] // the warning is enough for most programs
pub fn finish() -> u64 {
    let accepted = ACCEPTED.load(Acquire);
    FINISHED.store(accepted, Release);
    let unanswered = || accepted.saturating_sub(ENDED.load(Acquire));
    let (mut left, mut since, mut has_explained) = (unanswered(), Instant::now(), false);
    while left > 0 && since.elapsed() < PATIENCE {
        if since.elapsed() >= NOTICE_AFTER && !std::mem::replace(&mut has_explained, true) {
            warn(format_args!("waiting for {left} unanswered command(s) before exiting"));
        }
        std::thread::sleep(Duration::from_millis(1));
        if unanswered() < left {
            (left, since) = (unanswered(), Instant::now());
        }
    }
    // Other threads may have sent more, and one client's new answers can hide another's old commands.
    let ended = ENDED.load(Acquire);
    let doubtful = ACCEPTED.load(Acquire).saturating_sub(ended) + UNREAD.load(Acquire);
    if doubtful > 0 {
        warn(format_args!(
            "{doubtful} command(s) may not have been applied; read each result to learn why"
        ));
    }
    doubtful
}

extern "C" fn finish_at_exit() {
    IS_EXITING.set(true);
    EXIT_WAITS.fetch_add(1, Relaxed);
    // A later exit handler that sends a command registers this one again.
    HAS_HANDLERS.store(false, Relaxed);
    if FINISHED.load(Acquire) != ACCEPTED.load(Acquire) {
        finish();
    }
}

extern "C" fn forget_parent() {
    for counter in [&ACCEPTED, &ENDED, &UNREAD, &FINISHED] {
        counter.store(0, Relaxed);
    }
}

/// Says why a named session still waits. All the sessions of a process share one warning a minute.
#[cold]
pub(super) fn warn_of_waiting(name: &str, cause: &str) {
    static NEXT_NS: AtomicU64 = AtomicU64::new(0);
    if is_due(&NEXT_NS) {
        warn(format_args!("the session {name:?} is still waiting for the cluster: {cause}"));
    }
}

/// Whether the time for the next warning of one kind has come. If so, that time is postponed.
fn is_due(next_ns: &AtomicU64) -> bool {
    let now = SystemClock.now().0;
    let postpone = |due| (now >= due).then_some(now + WARNING_INTERVAL_NS);
    next_ns.fetch_update(Relaxed, Relaxed, postpone).is_ok()
}

/// Warns, once in a process, if a session has a shorter timeout than its client asked for. A client
/// that asks for `u64::MAX` wants the longest that is allowed.
pub(super) fn warn_if_shortened(asked_ns: u64, timeout_ns: u64) {
    static HAS_WARNED: AtomicBool = AtomicBool::new(false);
    if timeout_ns < asked_ns && asked_ns < u64::MAX && !HAS_WARNED.swap(true, Relaxed) {
        let [asked, timeout] = [asked_ns, timeout_ns].map(Duration::from_nanos);
        warn(format_args!(
            "the session timeout is {timeout:?}, although this client asked for {asked:?}; raise \
             `timing.session_timeout_max_ms` on the nodes, or, if another client opened the session, \
             that client's session timeout"
        ));
    }
}

fn warn(text: impl Display) {
    write_to_stderr(&format!("quorate: warning: {text}\n"));
}
