//! Work that nobody waits for, on a CPU that it may share with threads that poll.
//!
//! A core that yields its CPU gets it back when the other thread's time slice is over, milliseconds later, however nice that one
//! is: only a thread that wakes up takes a CPU away, and one that polls never slept. So such work hands the CPU back by itself,
//! wherever it reads or writes.

use core::cell::Cell;
use std::thread;

use super::clock::HostClock;
use crate::types::Nanos;

/// It works so long at a time, ns.
const STINT_NS: u64 = 50 * Nanos::MICROSECOND;
/// Beside threads that do not hand the CPU back it works half as long as it was away, and so long at most, ns.
const STINT_NS_MAX: u64 = 4 * Nanos::MILLISECOND;
/// It reads or writes so much at a time.
pub(super) const PIECE_BYTES: usize = 64 * 1024;

thread_local! {
    /// Until when this thread keeps its CPU. None: it is not in the background.
    static UNTIL: Cell<Option<Nanos>> = const { Cell::new(None) };
}

/// The calling thread gives way from now on.
pub fn enter() {
    UNTIL.set(Some(Nanos(0)));
}

/// Lets those go first who wait for this CPU, if the calling thread is in the background and has had its turn.
pub fn give_way() {
    let Some(until) = UNTIL.get() else { return };
    let left = HostClock.now();
    if left >= until {
        thread::yield_now();
        let back = HostClock.now();
        UNTIL.set(Some(back.plus((back.since(left) / 2).clamp(STINT_NS, STINT_NS_MAX))));
    }
}

/// Gives way, and returns how many of `bytes` are to be read or written before it is asked again.
pub(super) fn piece(bytes: usize) -> usize {
    give_way();
    if UNTIL.get().is_some() { bytes.min(PIECE_BYTES) } else { bytes }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_thread_in_the_background_works_in_pieces() {
        let behind = thread::spawn(|| {
            enter();
            [piece(7), piece(usize::MAX)]
        });
        assert_eq!(behind.join().expect("it ends"), [7, PIECE_BYTES]);
        assert_eq!(piece(usize::MAX), usize::MAX);
    }
}
