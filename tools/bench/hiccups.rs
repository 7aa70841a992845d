//! Measures host stalls (*hiccups*) during a run. On each CPU a thread sleeps repeatedly and records how
//! late it wakes. Whatever delayed it (the hypervisor, another process, the kernel) also delayed the
//! benchmark.
//!
//! The threads sleep because a spinning thread would itself cause stalls.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorate::io::process::cpu::pin_thread;

use crate::distribution::Distribution;

const SLEEP: Duration = Duration::from_millis(5);

/// The monitoring threads. They stop when this is dropped.
pub(crate) struct Hiccups {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<Distribution>>,
}

impl Hiccups {
    /// Starts one thread per CPU, or one unpinned thread if `cpus` is empty.
    pub(crate) fn watch(cpus: &[usize]) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let place = |cpu: Option<usize>| {
            let stop = Arc::clone(&stop);
            std::thread::spawn(move || watch(cpu, &stop))
        };
        let threads = match cpus {
            [] => vec![place(None)],
            cpus => cpus.iter().copied().map(Some).map(place).collect(),
        };
        Self { stop, threads }
    }

    /// Stops the threads, and returns their merged wake-up delays.
    pub(crate) fn end(mut self) -> Distribution {
        self.stop.store(true, Ordering::Relaxed);
        let threads = std::mem::take(&mut self.threads).into_iter();
        let each = threads
            .map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        Distribution::merged(&each.collect::<Vec<_>>().iter().collect::<Vec<_>>())
    }
}

impl Drop for Hiccups {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

fn watch(cpu: Option<usize>, stop: &AtomicBool) -> Distribution {
    // If pinning fails, an unpinned thread still shows the host's stalls.
    let _ = cpu.map(pin_thread);
    let mut lateness = Lateness { shortest_ns: u64::MAX, late: Distribution::new() };
    // Sample at least once: on a busy machine a short round may end before this thread starts.
    loop {
        let begin = Instant::now();
        std::thread::sleep(SLEEP);
        lateness.slept(u64::try_from(begin.elapsed().as_nanos()).unwrap_or(u64::MAX));
        if stop.load(Ordering::Relaxed) {
            return lateness.late;
        }
    }
}

/// Wake-up delays, relative to the shortest sleep so far, because the host rounds every sleep up.
struct Lateness {
    shortest_ns: u64,
    late: Distribution,
}

impl Lateness {
    fn slept(&mut self, ns: u64) {
        self.shortest_ns = self.shortest_ns.min(ns);
        self.late.record_ns(ns - self.shortest_ns);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_is_what_exceeds_the_shortest_sleep() {
        let mut lateness = Lateness { shortest_ns: u64::MAX, late: Distribution::new() };
        for ns in [5_060_000, 5_050_000, 5_050_000, 9_050_000] {
            lateness.slept(ns);
        }
        assert_eq!(lateness.late.count(), 4);
        let longest = lateness.late.max_ns().expect("four samples");
        assert!(longest.abs_diff(4_000_000) < 4_000, "{longest}");
    }

    #[test]
    fn every_cpu_is_watched_until_the_end() {
        for cpus in [quorate::io::process::cpu::allowed_cpus(), Vec::new()] {
            let hiccups = Hiccups::watch(&cpus);
            assert_eq!(hiccups.threads.len(), cpus.len().max(1));
            std::thread::sleep(4 * SLEEP);
            assert!(hiccups.end().count() >= cpus.len().max(1) as u64);
        }
    }
}
