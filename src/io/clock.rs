//! The host's clocks. Every decision uses the monotonic clock. Wall time is an offset from it.
//!
//! The core thread never reads the wall clock. The control thread periodically measures the offset
//! between the two clocks and publishes it, so a timestamp costs one addition. Small corrections
//! are slewed, so that timestamps neither stall nor jump.
#![allow(unsafe_code)]

use core::sync::atomic::{AtomicI64, Ordering};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use quorate_base::types::{Nanos, Timestamp};

/// The smallest correction that is applied at once instead of slewed, in nanoseconds. A difference
/// this large means that the wall clock was set.
pub const STEP_NS: i64 = 500_000_000;
/// The maximum slew rate, in nanoseconds per elapsed microsecond (500 parts per million).
const SLEW_NS_PER_US: f64 = 0.5;

/// The host's monotonic clock, which counts from boot and is the same for all processes. It stops
/// while the host is suspended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SystemClock;

impl SystemClock {
    /// Reads the clock. This takes about 20 ns and needs no system call.
    #[must_use]
    pub fn now(self) -> Nanos {
        let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
        // SAFETY: the pointer is to a live `timespec`.
        let answer = unsafe { libc::clock_gettime(libc::CLOCK_MONOTONIC, &raw mut time) };
        assert!(answer == 0, "every Linux has a monotonic clock");
        let seconds = time.tv_sec.cast_unsigned() * Nanos::SECOND;
        Nanos(seconds + time.tv_nsec.cast_unsigned())
    }
}

/// Both clocks at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Anchor {
    /// The wall clock.
    pub wall: Timestamp,
    /// The monotonic clock.
    pub monotonic: Nanos,
}

impl Anchor {
    /// Reads the wall clock between two readings of the monotonic clock. Of five attempts, it keeps
    /// the one whose two readings are closest together.
    #[must_use]
    pub fn measure(clock: SystemClock) -> Self {
        let tries = (0..5).map(|_| {
            let before = clock.now();
            let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            let width = clock.now().since(before);
            let wall = Timestamp(u64::try_from(wall.as_nanos()).unwrap_or(u64::MAX));
            (width, Self { wall, monotonic: before.plus(width / 2) })
        });
        tries
            .min_by_key(|attempt| attempt.0)
            .map_or(Self { wall: Timestamp(0), monotonic: Nanos(0) }, |best| best.1)
    }

    /// The nanoseconds to add to the monotonic clock to get wall time.
    #[must_use]
    pub fn offset(self) -> i64 {
        self.wall.0.wrapping_sub(self.monotonic.0).cast_signed()
    }
}

/// Converts monotonic times to timestamps for the core thread, using the published offset.
#[derive(Clone, Debug)]
pub struct WallOffset(Arc<AtomicI64>);

impl WallOffset {
    /// The time stamp of `now`.
    #[must_use]
    pub fn timestamp(&self, now: Nanos) -> Timestamp {
        Timestamp(now.0.saturating_add_signed(self.0.load(Ordering::Relaxed)))
    }
}

/// How a new measurement changed the offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Correction {
    /// The offset moved by this many nanoseconds: the whole error, or as much as the slew rate
    /// allows.
    Slewed(i64),
    /// The wall clock was set, so the offset jumped by this many nanoseconds. The caller should
    /// report an event.
    Stepped(i64),
}

/// Keeps the published offset close to the wall clock. The control thread owns it.
#[derive(Debug)]
pub struct Anchoring {
    published: Arc<AtomicI64>,
    last: Nanos,
}

impl Anchoring {
    /// Starts with this anchor.
    #[must_use]
    pub fn new(anchor: Anchor) -> Self {
        Self { published: Arc::new(AtomicI64::new(anchor.offset())), last: anchor.monotonic }
    }

    /// Returns a handle through which the core thread reads the offset.
    #[must_use]
    pub fn reader(&self) -> WallOffset {
        WallOffset(Arc::clone(&self.published))
    }

    /// Corrects the offset with a new measurement.
    pub fn correct(&mut self, anchor: Anchor) -> Correction {
        let published = self.published.load(Ordering::Relaxed);
        let error = anchor.offset().saturating_sub(published);
        let passed_us = anchor.monotonic.since(self.last) / Nanos::MICROSECOND;
        self.last = anchor.monotonic;
        if error.abs() >= STEP_NS {
            self.published.store(anchor.offset(), Ordering::Relaxed);
            return Correction::Stepped(error);
        }
        #[allow(clippy::cast_possible_wrap)] // the interval is a minute or so
        let most = (passed_us as f64 * SLEW_NS_PER_US) as i64;
        let moved = error.clamp(-most, most);
        self.published.store(published + moved, Ordering::Relaxed);
        Correction::Slewed(moved)
    }
}

/// Reads the host's wall clock. Use it only for display, because it can jump.
#[must_use]
pub fn wall_time() -> Timestamp {
    let since = UNIX_EPOCH.elapsed().unwrap_or_default();
    Timestamp(u64::try_from(since.as_nanos()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn anchor(monotonic: u64, wall: u64) -> Anchor {
        Anchor { wall: Timestamp(wall), monotonic: Nanos(monotonic) }
    }

    #[test]
    fn timestamp_subtracts_and_converts_exactly() {
        let (early, late, gap) = (Timestamp(5), Timestamp(12), Duration::from_nanos(7));
        assert_eq!((late - early, early - late), (gap, Duration::ZERO));
        assert_eq!((late - gap, early - gap), (early, Timestamp(0)));
        let last = SystemTime::from(Timestamp(u64::MAX));
        assert_eq!(Timestamp::try_from(last - gap), Ok(Timestamp(u64::MAX - 7)));
        assert!(Timestamp::try_from(last + gap).is_err());
        assert!(Timestamp::try_from(UNIX_EPOCH - gap).is_err());
    }

    #[test]
    fn the_clock_moves_on_and_the_anchor_is_the_wall_clock() {
        let first = SystemClock.now();
        while SystemClock.now() == first {}
        assert!(SystemClock.now() > first);
        let anchoring = Anchoring::new(Anchor::measure(SystemClock));
        let stamp = anchoring.reader().timestamp(SystemClock.now());
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos();
        assert!(wall.abs_diff(u128::from(stamp.0)) < 1_000_000_000, "{stamp} is not {wall}");
    }

    #[test]
    fn small_errors_are_slewed_and_large_ones_stepped() {
        let mut anchoring = Anchoring::new(anchor(1_000, 1_000_000));
        let reader = anchoring.reader();
        assert_eq!(reader.timestamp(Nanos(2_000)), Timestamp(1_001_000));
        // After 10 ms the wall clock is 4 us ahead, which is corrected in full. After another 10 ms
        // it is 20 us behind, of which only 5 us are corrected.
        let later = 1_000 + 10_000_000;
        let slewed = anchoring.correct(anchor(later, later + 999_000 + 4_000));
        assert_eq!(slewed, Correction::Slewed(4_000));
        let later = later + 10_000_000;
        let slewed = anchoring.correct(anchor(later, later + 999_000 - 16_000));
        assert_eq!(slewed, Correction::Slewed(-5_000));
        let stepped = anchoring.correct(anchor(later, later + 3_000_000_000));
        assert!(matches!(stepped, Correction::Stepped(by) if by > 2_900_000_000));
        assert_eq!(reader.timestamp(Nanos(later)), Timestamp(later + 3_000_000_000));
    }

    #[test]
    fn a_wall_clock_before_the_epoch_or_far_off_saturates() {
        let reader = Anchoring::new(anchor(5_000, 0)).reader();
        assert_eq!(reader.timestamp(Nanos(4_000)), Timestamp(0));
    }
}
