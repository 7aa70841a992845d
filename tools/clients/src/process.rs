//! What concerns the whole process: interrupting waits, `fork` and exit.

use std::ffi::c_int;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::{Duration, Instant};

use crate::boundary::{call, free};
use crate::status::{Failure, Result, Status};

/// How soon a wait notices `quorate_interrupt`.
const SLICE: Duration = Duration::from_millis(100);

static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);
static COUNTS_FORKS: AtomicBool = AtomicBool::new(false);
static FORKS: AtomicU32 = AtomicU32::new(0);

type ForkHandler = Option<extern "C" fn()>;

/// cbindgen:ignore
mod system {
    use super::{c_int, ForkHandler};

    extern "C" {
        pub(super) fn pthread_atfork(
            before: ForkHandler,
            parent: ForkHandler,
            child: ForkHandler,
        ) -> c_int;
    }
}

/// The process that created a handle. A child has neither the handle's threads nor the use of its locks.
#[derive(Clone, Copy)]
pub(crate) struct Owner(u32);

impl Default for Owner {
    fn default() -> Self {
        extern "C" fn count_fork() {
            FORKS.fetch_add(1, Relaxed);
        }
        if !COUNTS_FORKS.load(Relaxed) && !COUNTS_FORKS.swap(true, Relaxed) {
            // SAFETY: the handler only changes an atomic, and the library is never unloaded.
            unsafe { system::pthread_atfork(None, None, Some(count_fork)) };
        }
        Self(FORKS.load(Relaxed))
    }
}

impl Owner {
    pub(crate) fn check(self) -> Result {
        if self.0 == FORKS.load(Relaxed) {
            return Ok(());
        }
        Err(Failure::invalid(
            "the handle belongs to the parent process; create another after fork()",
        ))
    }
}

/// Frees a handle, unless it was inherited.
pub(crate) fn free_own<T>(handle: Option<Box<T>>, owner: fn(&T) -> Owner) {
    match handle {
        Some(inherited) if owner(&inherited).check().is_err() => std::mem::forget(inherited),
        own => free(own),
    }
}

/// Calls `attempt` with short waits until it has a value. After the timeout the status is
/// `QUORATE_AGAIN`, with the message `again`.
pub(crate) fn interruptible<T>(
    timeout_ns: u64,
    again: &'static str,
    mut attempt: impl FnMut(Duration) -> Result<Option<T>>,
) -> Result<T> {
    if let Some(value) = attempt(Duration::ZERO)? {
        return Ok(value);
    }
    let (timeout, began) = (Duration::from_nanos(timeout_ns), (timeout_ns > 0).then(Instant::now));
    while let Some(left) = began.and_then(|began| timeout.checked_sub(began.elapsed())) {
        if IS_INTERRUPTED.load(Relaxed) {
            return Err(Failure::new(Status::QUORATE_INTERRUPTED, "the wait was interrupted"));
        }
        if let Some(value) = attempt(left.min(SLICE))? {
            return Ok(value);
        }
    }
    Err(Failure::again(again))
}

/// While `interrupted` is set, every call that waits, in any thread, returns QUORATE_INTERRUPTED
/// within 100 ms. Requests continue. Set it in a signal handler, and clear it to wait again.
///
/// It does not shorten quorate_client_free, quorate_finish, or the DNS lookup of a _connect, which
/// takes at most 5 s.
#[no_mangle]
pub extern "C" fn quorate_interrupt(interrupted: bool) {
    IS_INTERRUPTED.store(interrupted, Relaxed);
}

/// Waits for the commands that this process's clients have accepted, until none has ended for 10 s.
/// If some are unanswered, or failed without the program reading their result, it warns on stderr
/// and returns QUORATE_UNKNOWN. exit() calls it; call it yourself before _exit() or exec().
#[no_mangle]
pub extern "C" fn quorate_finish() -> Status {
    call(|| match quorate_sdk::client::exit::finish() {
        0 => Ok(()),
        count => Err(Failure::new(
            Status::QUORATE_UNKNOWN,
            format_args!("{count} command(s) may not have been applied"),
        )),
    })
}
