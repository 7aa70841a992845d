//! Sets a thread's CPU affinity, scheduling class and name, locks memory, and measures how long a
//! thread waits for its CPU.
//!
//! Every request is best effort. If the host denies one, the caller logs a warning.
#![allow(unsafe_code)]

use core::fmt;
use core::mem::{size_of, zeroed};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;

use rustix::mm::{MlockAllFlags, mlockall};
use rustix::process::Resource;
use rustix::thread::{CpuSet, gettid, sched_getaffinity};

use super::open_files::raise_soft_limit;
use quorate_base::types::Nanos;

/// Something the host did not grant.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refused {
    /// What was asked for.
    pub what: String,
    /// The host's reason.
    pub why: String,
}

impl Refused {
    pub(crate) fn host(what: impl Into<String>, error: &io::Error) -> Self {
        Self { what: what.into(), why: error.to_string() }
    }
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: not granted: {}", self.what, self.why)
    }
}

/// The kernel's id of a thread.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ThreadNumber(pub i32);

/// The calling thread's id.
#[must_use]
pub fn this_thread() -> ThreadNumber {
    ThreadNumber(gettid().as_raw_pid())
}

/// The CPUs that the calling thread may use, in order.
#[must_use]
pub fn allowed_cpus() -> Vec<usize> {
    let Ok(set) = sched_getaffinity(None) else { return Vec::new() };
    (0..CPUS_MAX).filter(|&cpu| set.is_set(cpu)).collect()
}

/// CPUs that a set has room for.
const CPUS_MAX: usize = CpuSet::MAX_CPU;

/// Keeps the calling thread on `cpu`.
///
/// # Errors
/// There is no such CPU, or this process may not use it.
pub fn pin_thread(cpu: usize) -> Result<(), Refused> {
    set_affinity(&[cpu]).map_err(|why| Refused { what: format!("running on CPU {cpu}"), why })
}

/// Keeps the calling thread, and the threads that it starts, on `cpus`, which are in ascending order.
///
/// # Errors
/// The process may not use all of them. If it may use some, the thread runs on those.
pub fn confine_thread(cpus: &[usize]) -> Result<(), Refused> {
    let refused = |why| Refused { what: format!("running on CPUs {cpus:?}"), why };
    set_affinity(cpus).map_err(refused)?;
    let granted = allowed_cpus();
    if granted == cpus { Ok(()) } else { Err(refused(format!("only {granted:?} are available"))) }
}

fn set_affinity(cpus: &[usize]) -> Result<(), String> {
    if cpus.iter().any(|&cpu| cpu >= CPUS_MAX) {
        return Err(format!("CPUs are 0 to {}", CPUS_MAX - 1));
    }
    super::run_on(cpus)
        .map_err(|error| format!("{error}; this process may use CPUs {:?}", allowed_cpus()))
}

/// The CPU time that the calling thread has used, in nanoseconds. It takes a system call.
#[must_use]
pub fn thread_time_ns() -> u64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is to a live `timespec`, which a failure leaves at 0.
    unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &raw mut time) };
    time.tv_sec.cast_unsigned() * Nanos::SECOND + time.tv_nsec.cast_unsigned()
}

/// Keeps all memory of the process in RAM. Memory that is mapped later is locked when it is first
/// used, because `malloc` maps much more than it uses.
///
/// # Errors
/// The locked-memory limit is finite and the process lacks the privilege to exceed it. Nothing is
/// locked then, because later allocations would fail once they reached the limit.
pub fn lock_memory() -> Result<(), Refused> {
    let what = "locking memory";
    if let Some(limit) = raise_soft_limit(Resource::Memlock)
        && !has_capability(CAPABILITY_IPC_LOCK)
    {
        let why = format!("the limit of locked memory (ulimit -l) is {limit} bytes, not unlimited");
        return Err(Refused { what: what.into(), why });
    }
    mlockall(MlockAllFlags::CURRENT)
        .and_then(|()| mlockall(MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT))
        .map_err(|error| Refused::host(what, &error.into()))
}

/// Gives the calling thread the real-time class `SCHED_FIFO`, at `priority` 1 (lowest) to 99. If it
/// never sleeps, it starves all normal threads on its CPU, so give it a dedicated one. Threads that
/// it starts do not inherit the class.
///
/// # Errors
/// The host does not allow it.
pub fn schedule_fifo(priority: u8) -> Result<(), Refused> {
    // SAFETY: a plain C structure of integers, for which zeros are a value.
    let mut parameters: libc::sched_param = unsafe { zeroed() };
    parameters.sched_priority = i32::from(priority);
    let class = libc::SCHED_FIFO | libc::SCHED_RESET_ON_FORK;
    // SAFETY: the pointer is to a live structure; the host only reads it.
    if unsafe { libc::sched_setscheduler(0, class, &raw const parameters) } == 0 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    Err(Refused::host(format!("scheduling class fifo at priority {priority}"), &error))
}

/// The calling thread no longer preempts other threads when it wakes up. It keeps its priority: an unprivileged thread could not
/// get that back.
pub(super) fn schedule_batch() -> Result<(), Refused> {
    // SAFETY: a plain C structure of integers, for which zeros are a value.
    let parameters: libc::sched_param = unsafe { zeroed() };
    // SAFETY: the pointer is to a live structure; the host only reads it.
    if unsafe { libc::sched_setscheduler(0, libc::SCHED_BATCH, &raw const parameters) } == 0 {
        return Ok(());
    }
    Err(Refused::host("batch scheduling", &io::Error::last_os_error()))
}

/// Gives the calling thread `SCHED_BATCH`, so that it preempts nobody when it wakes up, and the
/// lowest priority. On Linux 6.12 and later it also gets the shortest time slice.
///
/// # Errors
/// [`Refused`].
pub(super) fn stand_back() -> Result<(), Refused> {
    const NICEST: i32 = 19;
    const SLICE_NS: u64 = 100 * Nanos::MICROSECOND;
    let attributes = libc::sched_attr {
        size: size_of::<libc::sched_attr>() as u32,
        sched_policy: libc::SCHED_BATCH.cast_unsigned(),
        sched_flags: 0,
        sched_nice: NICEST,
        sched_priority: 0,
        sched_runtime: SLICE_NS,
        sched_deadline: 0,
        sched_period: 0,
    };
    // SAFETY: the pointer is to a live structure that holds its own size. The kernel only reads it.
    if unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) } == 0 {
        return Ok(());
    }
    Err(Refused::host("batch scheduling".to_owned(), &io::Error::last_os_error()))
}

/// How long a thread has run, and has been ready and waited for a CPU, in total.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RunTimes {
    /// Nanoseconds on a CPU.
    pub ran_ns: u64,
    /// Nanoseconds in the run queue.
    pub waited_ns: u64,
}

/// Reads the run times of one thread of this process, from any other.
#[derive(Debug)]
pub struct RunQueue(File);

impl RunQueue {
    /// Opens the thread's scheduler statistics in `/proc`.
    ///
    /// # Errors
    /// The thread does not exist, or the kernel keeps no such statistics.
    pub fn open(thread: ThreadNumber) -> Result<Self, Refused> {
        let path = format!("/proc/self/task/{}/schedstat", thread.0);
        File::open(&path).map(Self).map_err(|error| Refused::host(path, &error))
    }

    /// The times so far; `None` when the thread has ended.
    #[must_use]
    pub fn read(&self) -> Option<RunTimes> {
        let mut text = [0_u8; 96];
        let length = self.0.read_at(&mut text, 0).ok()?;
        let mut numbers = core::str::from_utf8(&text[..length]).ok()?.split_ascii_whitespace();
        let mut next = || numbers.next()?.parse().ok();
        Some(RunTimes { ran_ns: next()?, waited_ns: next()? })
    }
}

/// Infers from run-queue waiting times whether a thread shares its CPU.
///
/// One sample is enough to conclude that it does, but the opposite takes many. Spinning on a shared
/// CPU delays other threads by a whole time slice, whereas yielding on a dedicated CPU costs under
/// a microsecond.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Contention {
    shared: bool,
    last: Option<(Nanos, u64)>,
    calm: u32,
}

/// Thresholds for the share of time spent waiting, in thousandths. From the first on, the CPU
/// counts as shared. Below the second, a sample counts as calm.
const SHARED_PER_MILLE: u64 = 10;
const CALM_PER_MILLE: u64 = 2;
/// Calm samples in a row after which the CPU counts as the thread's own.
const CALM_SAMPLES: u32 = 10;

impl Default for Contention {
    /// Shared, until shown otherwise.
    fn default() -> Self {
        Self { shared: true, last: None, calm: 0 }
    }
}

impl Contention {
    /// Takes a sample, and returns whether the CPU is shared. Call it about every 100 ms.
    pub fn sample(&mut self, now: Nanos, times: RunTimes) -> bool {
        if let Some((before, waited)) = self.last.replace((now, times.waited_ns)) {
            let passed = now.since(before).max(1);
            let per_mille = times.waited_ns.saturating_sub(waited).saturating_mul(1000) / passed;
            if per_mille >= SHARED_PER_MILLE {
                self.shared = true;
                self.calm = 0;
            } else if per_mille >= CALM_PER_MILLE {
                self.calm = 0;
            } else {
                self.calm = (self.calm + 1).min(CALM_SAMPLES);
                self.shared &= self.calm < CALM_SAMPLES;
            }
        }
        self.shared
    }
}

/// `CAP_IPC_LOCK` (`linux/capability.h`).
const CAPABILITY_IPC_LOCK: u32 = 14;

fn has_capability(number: u32) -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let effective = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let set = effective.and_then(|hex| u64::from_str_radix(hex.trim(), 16).ok());
    set.is_some_and(|set| set >> number & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::thread;

    #[test]
    fn a_thread_is_pinned_where_it_may_run_and_told_where_it_may_not() {
        thread::spawn(|| {
            let allowed = allowed_cpus();
            let cpu = *allowed.last().unwrap();
            pin_thread(cpu).unwrap();
            assert_eq!(allowed_cpus(), [cpu]);
            let refused = pin_thread(CPUS_MAX - 1).unwrap_err();
            assert!(refused.why.contains(&format!("[{cpu}]")), "{refused}");
            assert!(pin_thread(usize::MAX).is_err());
        })
        .join()
        .unwrap();
    }

    #[test]
    fn fifo_is_granted_or_refused_by_name() {
        thread::spawn(|| {
            assert!(schedule_fifo(100).unwrap_err().what.contains("priority 100"));
            match schedule_fifo(1) {
                Ok(()) => {
                    // SAFETY: takes a number only.
                    let class = unsafe { libc::sched_getscheduler(0) };
                    assert_eq!(class & !libc::SCHED_RESET_ON_FORK, libc::SCHED_FIFO);
                }
                Err(refused) => println!("SKIPPED: {refused}"),
            }
        })
        .join()
        .unwrap();
    }

    #[test]
    fn memory_is_locked_or_refused_whole() {
        let locked = || {
            let status = fs::read_to_string("/proc/self/status").unwrap();
            let line = status.lines().find_map(|line| line.strip_prefix("VmLck:")).unwrap();
            line.trim().trim_end_matches(" kB").parse::<u64>().unwrap()
        };
        match lock_memory() {
            Ok(()) => {
                assert!(locked() > 0);
                // SAFETY: takes nothing.
                assert_eq!(unsafe { libc::munlockall() }, 0);
            }
            Err(refused) => {
                println!("SKIPPED: {refused}");
                assert_eq!(locked(), 0);
            }
        }
    }

    #[test]
    fn run_times_of_another_thread_grow() {
        let (send, receive) = std::sync::mpsc::channel();
        let (stop, stopped) = std::sync::mpsc::channel::<()>();
        let other = thread::spawn(move || {
            send.send(this_thread()).unwrap();
            while stopped.try_recv() != Err(std::sync::mpsc::TryRecvError::Disconnected) {}
        });
        let queue = RunQueue::open(receive.recv().unwrap()).unwrap();
        let first = queue.read().unwrap();
        let end = std::time::Instant::now() + std::time::Duration::from_secs(5);
        while queue.read().unwrap().ran_ns == first.ran_ns {
            assert!(std::time::Instant::now() < end, "a thread that spins does not run");
        }
        drop(stop);
        other.join().unwrap();
        assert!(RunQueue::open(ThreadNumber(-1)).is_err());
    }

    #[test]
    fn contention_is_seen_at_once_and_forgotten_slowly() {
        let mut contention = Contention::default();
        let mut waited_ns = 0;
        let mut now = Nanos(0);
        let mut sample = |waits: u64| {
            waited_ns += waits;
            now = now.plus(100 * Nanos::MILLISECOND);
            contention.sample(now, RunTimes { ran_ns: 0, waited_ns })
        };
        assert!(sample(0), "shared until shown otherwise");
        let judged: Vec<_> = (0..11).map(|_| sample(0)).collect();
        assert_eq!(judged.iter().filter(|shared| **shared).count(), 9);
        assert!(!sample(500_000), "half a per cent changes nothing");
        assert!(sample(2_000_000), "two per cent do");
        assert!(sample(0));
    }
}
