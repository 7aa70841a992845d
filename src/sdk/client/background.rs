//! Polls a connection on a thread while the program does not poll it.
//!
//! A program that polls often does all the work itself, and pays for one uncontended lock per call.

use std::io;
use std::os::fd::RawFd;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::thread::{self, Thread};
use std::time::Duration;

use quorate_io::process::host_process::{spawn_without_signals, wait_readable};

/// Replaces [`Task::ABSENCE`] after [`Background::stand_by`], for [`SHORT_SLEEPS`] sleeps.
const SHORT_SLEEP: Duration = Duration::from_micros(500);
const SHORT_SLEEPS: u32 = 40;

/// A connection that the thread can poll.
pub(crate) trait Task: Send + 'static {
    /// How long the program must be away before the thread takes over.
    const ABSENCE: Duration;

    /// Does what is due, without blocking.
    fn run(&mut self) -> Next;
}

/// What the thread does after it has released the lock.
pub(crate) enum Next {
    Sleep(Duration),
    /// Sleeps until a descriptor that the task owns is readable, at most this long.
    Watch(RawFd, Duration),
    Wake(Waker),
}

struct Shared<T> {
    task: Mutex<T>,
    was_polled: AtomicBool,
    /// How many short sleeps the thread has left.
    short_sleeps: AtomicU32,
    is_handed_over: AtomicBool,
    is_dropped: AtomicBool,
}

impl<T: Task> Shared<T> {
    fn lock(&self) -> MutexGuard<'_, T> {
        self.task.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn serve(&self) {
        let mut is_watching = false;
        while !self.is_dropped.load(Acquire) {
            let was_polled = self.was_polled.swap(false, Relaxed);
            let task = if self.is_handed_over.swap(false, AcqRel) || is_watching {
                Some(self.lock())
            } else if was_polled {
                None
            } else {
                self.task.try_lock().ok()
            };
            let next = task.map_or(Next::Sleep(T::ABSENCE), |mut task| task.run());
            is_watching = matches!(next, Next::Watch(..));
            let is_standing_by = self
                .short_sleeps
                .fetch_update(Relaxed, Relaxed, |left| left.checked_sub(1))
                .is_ok();
            match next {
                Next::Sleep(time) if is_standing_by => thread::park_timeout(time.min(SHORT_SLEEP)),
                Next::Sleep(time) => thread::park_timeout(time),
                Next::Watch(descriptor, time) => wait_readable(descriptor, time),
                Next::Wake(waker) => {
                    waker.wake();
                    thread::park_timeout(T::ABSENCE);
                }
            }
        }
    }
}

/// A task and its thread, which ends soon after this is dropped.
pub(crate) struct Background<T> {
    shared: Arc<Shared<T>>,
    thread: Thread,
}

impl<T: Task> Background<T> {
    pub(crate) fn start(name: &str, task: T) -> io::Result<Self> {
        let shared = Arc::new(Shared {
            task: Mutex::new(task),
            was_polled: true.into(),
            short_sleeps: 0.into(),
            is_handed_over: false.into(),
            is_dropped: false.into(),
        });
        let served = Arc::clone(&shared);
        let thread = spawn_without_signals(name, move || served.serve())?.thread().clone();
        Ok(Self { shared, thread })
    }

    #[inline]
    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.shared.lock()
    }

    /// Locks the task for a call that polls it, which keeps the thread away.
    #[inline]
    pub(crate) fn lock_to_poll(&self) -> MutexGuard<'_, T> {
        self.shared.was_polled.store(true, Relaxed);
        self.lock()
    }

    /// Makes the thread take over within about a millisecond if the program stops polling. Only the
    /// first of many calls in quick succession wakes the thread.
    #[inline]
    pub(crate) fn stand_by(&self) {
        let left = &self.shared.short_sleeps;
        if left.load(Relaxed) != SHORT_SLEEPS && left.swap(SHORT_SLEEPS, Relaxed) == 0 {
            self.thread.unpark();
        }
    }

    /// Makes the thread take over now.
    pub(crate) fn hand_over(&self) {
        self.shared.is_handed_over.store(true, Release);
        self.thread.unpark();
    }
}

impl<T> Drop for Background<T> {
    fn drop(&mut self) {
        self.shared.is_dropped.store(true, Release);
        self.thread.unpark();
    }
}

/// Converts a timeout, and saturates.
#[must_use]
pub fn nanoseconds(duration: Duration) -> u64 {
    duration.as_nanos().try_into().unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};

    use super::*;

    struct Reporter(Sender<()>);

    impl Task for Reporter {
        const ABSENCE: Duration = Duration::from_secs(3600);

        fn run(&mut self) -> Next {
            let _ = self.0.send(());
            Next::Sleep(Self::ABSENCE)
        }
    }

    #[test]
    fn thread_that_stands_by_takes_over_before_the_usual_absence() {
        let (sender, runs) = channel();
        let background = Background::start("test", Reporter(sender)).unwrap();
        drop(background.lock_to_poll());
        background.stand_by();
        runs.recv_timeout(Duration::from_secs(60)).unwrap();
    }
}
