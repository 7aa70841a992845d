//! Parks and wakes threads, without lost wake-ups and without a system call while nobody sleeps.
//!
//! A thread that is about to sleep sets its flag, checks its queues for messages (*mail*) once
//! more, and then sleeps. A sender queues its message and then checks the flag. Both sides put a
//! sequentially consistent fence between their two steps, so either the sleeper finds the message
//! or the sender sees the flag and wakes it.
#![allow(unsafe_code)]

use core::ptr::{null, null_mut};
use core::sync::atomic::{AtomicBool, Ordering, fence};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::sync::Arc;

use rustix::event::{EventfdFlags, eventfd};

use quorate_base::types::Nanos;

/// The most file descriptors that a transport may ask the core thread to wait on.
pub const WAITS_MAX: usize = 7;

/// The sleeping side; one thread has it.
#[derive(Debug)]
pub struct Parker(Arc<Bell>);

/// The waking side; any number of threads.
#[derive(Clone, Debug)]
pub struct Waker(Arc<Bell>);

#[derive(Debug)]
struct Bell {
    event: OwnedFd,
    parked: AtomicBool,
}

/// Why a sleep ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Woke {
    /// The thread did not sleep, because a message was already waiting.
    Mail,
    /// A [`Waker`].
    Bell,
    /// One of the descriptors is ready.
    Descriptor,
    /// Time passed, or a signal came.
    Timeout,
}

/// Creates a parker and its waker.
///
/// # Errors
/// The eventfd cannot be created, usually because no file descriptor is free.
pub fn parking() -> io::Result<(Parker, Waker)> {
    let event = eventfd(0, EventfdFlags::NONBLOCK | EventfdFlags::CLOEXEC)?;
    let bell = Arc::new(Bell { event, parked: AtomicBool::new(false) });
    Ok((Parker(Arc::clone(&bell)), Waker(bell)))
}

impl Waker {
    /// Wakes the parked thread, if it is parked. Call it after queuing the message.
    pub fn wake(&self) {
        fence(Ordering::SeqCst);
        if self.0.parked.load(Ordering::Relaxed) && self.0.parked.swap(false, Ordering::SeqCst) {
            self.ring();
        }
    }

    fn ring(&self) {
        let one = 1_u64.to_ne_bytes();
        // SAFETY: the pointer and the length are those of a live value, which the kernel only
        // reads. The write fails only if the counter is full, and that wakes the sleeper too.
        unsafe { libc::write(self.0.event.as_raw_fd(), one.as_ptr().cast(), one.len()) };
    }
}

impl quorate_base::link::Wake for Waker {
    fn wake(&self) {
        Self::wake(self);
    }
}

impl Parker {
    /// Sleeps until it is woken, one of `descriptors` is ready, or `timeout_ns` has passed. `mail`
    /// is called after the flag is set. If it returns true, the thread does not sleep.
    pub fn park<'a>(
        &self,
        descriptors: impl Iterator<Item = BorrowedFd<'a>>,
        timeout_ns: Option<u64>,
        mail: impl FnOnce() -> bool,
    ) -> Woke {
        self.prepare();
        if mail() {
            self.finish();
            return Woke::Mail;
        }
        self.sleep(descriptors, timeout_ns)
    }

    /// Sleeps as [`Parker::park`], for a thread that has called [`Parker::prepare`] and looked for mail itself.
    pub fn sleep<'a>(
        &self,
        descriptors: impl Iterator<Item = BorrowedFd<'a>>,
        timeout_ns: Option<u64>,
    ) -> Woke {
        let nothing = libc::pollfd { fd: -1, events: libc::POLLIN, revents: 0 };
        let mut waits = [nothing; 1 + WAITS_MAX];
        waits[0].fd = self.0.event.as_raw_fd();
        let mut count = 1;
        for descriptor in descriptors {
            waits[count].fd = descriptor.as_raw_fd();
            count += 1;
        }
        poll(&mut waits[..count], timeout_ns);
        let rung = waits[0].revents != 0;
        // A write that came too late for the last `finish` has no cleared flag to announce it.
        if self.clear_flag() || rung {
            self.drain();
        }
        if rung {
            Woke::Bell
        } else if waits[1..count].iter().any(|wait| wait.revents != 0) {
            Woke::Descriptor
        } else {
            Woke::Timeout
        }
    }

    /// Sets the flag. Then check for mail, and call [`Parker::sleep`] or [`Parker::finish`].
    pub fn prepare(&self) {
        self.0.parked.store(true, Ordering::SeqCst);
        fence(Ordering::SeqCst);
    }

    /// Clears the flag, and consumes the wake-up if there was one.
    ///
    /// A waker's write may arrive after this call, and leave the descriptor readable.
    /// [`Parker::sleep`] consumes such a write. A thread that sleeps in a poller of its own must
    /// register the descriptor as edge-triggered.
    pub fn finish(&self) {
        if self.clear_flag() {
            self.drain();
        }
    }

    /// Returns whether a waker had cleared the flag already.
    fn clear_flag(&self) -> bool {
        !self.0.parked.swap(false, Ordering::SeqCst)
    }

    fn drain(&self) {
        let mut count = [0_u8; 8];
        // SAFETY: the pointer and the length are those of a live buffer, to which the kernel may
        // write. If the waker has not written yet, the read fails and the eventfd becomes readable
        // later.
        unsafe { libc::read(self.0.event.as_raw_fd(), count.as_mut_ptr().cast(), count.len()) };
    }
}

impl AsFd for Parker {
    /// The eventfd, which is readable while a wake-up is pending.
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.event.as_fd()
    }
}

/// A rate-limited waker for a busy sender. It wakes at most once per interval, and defers further
/// wake-ups to the end of the interval.
#[derive(Debug)]
pub struct PacedWaker {
    waker: Waker,
    interval_ns: u64,
    next: Nanos,
    owed: bool,
}

impl PacedWaker {
    /// At most one wake per `interval_ns`.
    #[must_use]
    pub fn new(waker: Waker, interval_ns: u64) -> Self {
        Self { waker, interval_ns, next: Nanos(0), owed: false }
    }

    /// Wakes now, or when the interval ends.
    pub fn wake(&mut self, now: Nanos) {
        self.owed = true;
        self.tick(now);
    }

    /// Sends a deferred wake-up if it is due. Call it once per duty cycle.
    pub fn tick(&mut self, now: Nanos) {
        if self.owed && now >= self.next {
            self.owed = false;
            self.next = now.plus(self.interval_ns);
            self.waker.wake();
        }
    }

    /// When a deferred wake-up is due. The owner should not sleep much past this time.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Nanos> {
        self.owed.then_some(self.next)
    }
}

/// Waits with ppoll(2), which stores its results in each `revents`.
fn poll(waits: &mut [libc::pollfd], timeout_ns: Option<u64>) {
    let time = timeout_ns.map(|ns| libc::timespec {
        tv_sec: (ns / Nanos::SECOND).cast_signed(),
        tv_nsec: (ns % Nanos::SECOND).cast_signed(),
    });
    let time = time.as_ref().map_or(null(), core::ptr::from_ref);
    // SAFETY: the pointers and the length are those of live places; the host writes the events only.
    let answer = unsafe { libc::ppoll(waits.as_mut_ptr(), waits.len() as u64, time, null_mut()) };
    if answer < 0 {
        // After a signal or a lack of memory, report no events.
        for wait in waits {
            wait.revents = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use core::iter::empty;
    use core::sync::atomic::AtomicU64;
    use std::net::UdpSocket;
    use std::thread;
    use std::time::{Duration, Instant};

    const SECOND: Option<u64> = Some(Nanos::SECOND);

    #[test]
    fn mail_bell_descriptor_and_time_each_end_a_sleep() {
        let (parker, waker) = parking().unwrap();
        assert_eq!(parker.park(empty(), SECOND, || true), Woke::Mail);
        let start = Instant::now();
        assert_eq!(parker.park(empty(), Some(3_000_000), || false), Woke::Timeout);
        assert!(start.elapsed() >= Duration::from_millis(3));
        let rings = || {
            waker.wake();
            waker.wake();
            false
        };
        assert_eq!(parker.park(empty(), SECOND, rings), Woke::Bell);
        assert_eq!(parker.park(empty(), Some(1), || false), Woke::Timeout, "one ring, one wake");
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.send_to(b"x", socket.local_addr().unwrap()).unwrap();
        let woke = parker.park(core::iter::once(socket.as_fd()), SECOND, || false);
        assert_eq!(woke, Woke::Descriptor);
    }

    #[test]
    fn a_waker_does_nothing_while_nobody_sleeps() {
        let (parker, waker) = parking().unwrap();
        waker.wake();
        assert_eq!(parker.park(empty(), Some(1), || false), Woke::Timeout);
    }

    #[test]
    fn a_late_write_ends_only_one_sleep() {
        let (parker, waker) = parking().unwrap();
        // The waker clears the flag, and is preempted before its write.
        parker.prepare();
        waker.0.parked.store(false, Ordering::SeqCst);
        parker.finish();
        waker.ring();
        assert_eq!(parker.park(empty(), SECOND, || false), Woke::Bell);
        assert_eq!(parker.park(empty(), Some(1), || false), Woke::Timeout);
    }

    #[test]
    fn no_wake_up_is_lost() {
        let (parker, waker) = parking().unwrap();
        let mail = Arc::new(AtomicU64::new(0));
        let letters = 20_000;
        let sender = {
            let mail = Arc::clone(&mail);
            thread::spawn(move || {
                for n in 1..=letters {
                    // Each message waits until the previous one is taken, so a lost wake-up hangs
                    // the test.
                    while mail.load(Ordering::Acquire) != 0 {
                        thread::yield_now();
                    }
                    mail.store(n, Ordering::Release);
                    waker.wake();
                }
            })
        };
        let mut taken = 0;
        while taken < letters {
            match mail.swap(0, Ordering::AcqRel) {
                0 => {
                    let woke = parker.park(empty(), Some(5 * Nanos::SECOND), || {
                        mail.load(Ordering::Acquire) != 0
                    });
                    assert_ne!(woke, Woke::Timeout, "slept through letter {}", taken + 1);
                }
                n => taken = n,
            }
        }
        sender.join().unwrap();
    }

    #[test]
    fn a_paced_waker_holds_back_and_owes() {
        let (parker, waker) = parking().unwrap();
        let mut paced = PacedWaker::new(waker, 100);
        let mut rings = |now, wake| {
            parker.prepare();
            if wake {
                paced.wake(Nanos(now));
            } else {
                paced.tick(Nanos(now));
            }
            let rang = !parker.0.parked.load(Ordering::SeqCst);
            parker.finish();
            (rang, paced.next_deadline())
        };
        assert_eq!(rings(1_000, true), (true, None));
        assert_eq!(rings(1_050, true), (false, Some(Nanos(1_100))));
        assert_eq!(rings(1_099, false), (false, Some(Nanos(1_100))));
        assert_eq!(rings(1_100, false), (true, None));
        assert_eq!(rings(1_300, false), (false, None));
    }
}
