//! The round-trip time of a shared-memory word between two CPUs. Latency runs print it, because on
//! virtual machines it varies severalfold from run to run, and all other latencies vary with it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use quorate::io::clock::SystemClock;
use quorate::io::process::cpu::pin_thread;

use crate::distribution::Distribution;

/// Most round trips.
const ROUND_TRIPS: u64 = 200_000;
/// Initial round trips that are discarded, because they wait for the thread to start.
const WARM_UP: u64 = 1_000;
/// Time limit. Two threads on one CPU need a scheduler time slice per message.
const TIME_MAX: Duration = Duration::from_millis(200);

/// A cache line of its own.
#[repr(align(128))]
#[derive(Default)]
struct Line {
    word: AtomicU64,
    /// A value that is published together with `word`.
    told: AtomicU64,
}

/// Times round trips between this thread and one on `other_cpu`, or an unpinned one for `None`.
pub(crate) fn round_trips(other_cpu: Option<usize>) -> Distribution {
    let mut distribution = Distribution::new();
    exchange(other_cpu, || 0, |sent_ns, _, back_ns| distribution.record_ns(back_ns - sent_ns));
    distribution
}

/// Bounces a word off a thread on `other_cpu`. For each round trip, `each` gets the send time, the
/// value of `tell` on the other thread, and the return time.
pub(crate) fn exchange(
    other_cpu: Option<usize>,
    tell: fn() -> u64,
    mut each: impl FnMut(u64, u64, u64),
) {
    let (there, back) = (Line::default(), Line::default());
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            // If pinning fails, run unpinned. That is slower, and shows in the result.
            let _ = other_cpu.map(pin_thread);
            let mut seen = 0;
            while !stop.load(Ordering::Relaxed) {
                let word = there.word.load(Ordering::Acquire);
                if word != seen {
                    seen = word;
                    back.told.store(tell(), Ordering::Relaxed);
                    back.word.store(word, Ordering::Release);
                }
                std::hint::spin_loop();
            }
        });
        let end = SystemClock.now().plus(TIME_MAX.as_nanos() as u64);
        for word in 1..=ROUND_TRIPS {
            let sent = SystemClock.now();
            if sent >= end {
                break;
            }
            there.word.store(word, Ordering::Release);
            while back.word.load(Ordering::Acquire) != word {
                std::hint::spin_loop();
            }
            if word > WARM_UP {
                each(sent.0, back.told.load(Ordering::Relaxed), SystemClock.now().0);
            }
        }
        stop.store(true, Ordering::Relaxed);
    });
}
