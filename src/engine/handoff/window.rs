//! The restore window, in which an edge gets its location back: a cron pattern, a time zone and a length.
//!
//! A fixed start time that a clock change skips occurs just after the change, and a repeated one counts
//! once, so no window is missed or reopened. All windows are equally long, so the latest start decides.

use core::str::FromStr;

use croner::Cron;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp, Zoned};

/// Longest window, in hours.
const LENGTH_HOURS_MAX: i64 = 31 * 24;
/// How many upcoming windows are examined to decide whether the window ever closes.
const LOOKED_AT: usize = 100;
/// The time allowed for a handoff. Modules get this long to stop, unless their driver sets another limit.
const HAND_OVER: SignedDuration = SignedDuration::from_secs(10);

/// Why a restore window is invalid.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WindowError {
    /// The cron pattern is invalid. Holds the parser's message.
    #[error("invalid cron pattern (expected five to seven fields): {0}")]
    Pattern(String),
    /// The pattern has no future occurrence.
    #[error("the pattern never matches a date")]
    Never,
    /// The host knows no such time zone.
    #[error("unknown time zone {0:?}")]
    Zone(String),
    /// The length is below one second or above the maximum.
    #[error("the length must be between one second and {LENGTH_HOURS_MAX} hours")]
    Length,
}

/// A recurring period in which the cluster may return a location to its edge.
#[derive(Clone, Debug)]
pub struct Window {
    start: Cron,
    zone: TimeZone,
    length: SignedDuration,
}

impl Window {
    /// Parses a window. `start` has the fields minute, hour, day, month and weekday, optionally with seconds
    /// before and a year after. It must occur after `now`. `zone` is an IANA name such as `Europe/London`.
    ///
    /// # Errors
    /// The pattern, zone or length is invalid.
    pub fn new(
        start: &str,
        zone: &str,
        length: SignedDuration,
        now: Timestamp,
    ) -> Result<Self, WindowError> {
        let start = Cron::from_str(start).map_err(|why| WindowError::Pattern(why.to_string()))?;
        let zone = TimeZone::get(zone).map_err(|_| WindowError::Zone(zone.to_owned()))?;
        if length < SignedDuration::from_secs(1)
            || length > SignedDuration::from_hours(LENGTH_HOURS_MAX)
        {
            return Err(WindowError::Length);
        }
        let window = Self { start, zone, length };
        window.next(now).ok_or(WindowError::Never)?;
        Ok(window)
    }

    /// The end of the current window, or `None` if it is closed.
    #[must_use]
    pub fn open_until(&self, now: Timestamp) -> Option<Timestamp> {
        let began = self.start.find_previous_occurrence(&self.local(now), true).ok()?;
        let end = began.timestamp().checked_add(self.length).ok()?;
        (now < end).then_some(end)
    }

    /// Whether a handoff may begin: the window is open now, and also in ten seconds or half its length,
    /// whichever is less.
    #[must_use]
    pub fn has_time(&self, now: Timestamp) -> bool {
        let done = now.checked_add(HAND_OVER.min(self.length / 2));
        self.open_until(now).is_some() && done.is_ok_and(|done| self.open_until(done).is_some())
    }

    /// The start of the next window after `now`.
    #[must_use]
    pub fn next(&self, now: Timestamp) -> Option<Timestamp> {
        self.start.find_next_occurrence(&self.local(now), false).ok().map(|at| at.timestamp())
    }

    /// Whether the window never closes, because each one starts before the previous one ends.
    #[must_use]
    pub fn is_always_open(&self, now: Timestamp) -> bool {
        let starts = core::iter::successors(self.next(now), |at| self.next(*at));
        let starts: Vec<_> = starts.take(LOOKED_AT).collect();
        starts.len() == LOOKED_AT
            && starts.windows(2).all(|pair| pair[1].duration_since(pair[0]) <= self.length)
    }

    fn local(&self, at: Timestamp) -> Zoned {
        at.to_zoned(self.zone.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> Timestamp {
        text.parse().expect(text)
    }

    fn window(start: &str, zone: &str, minutes: i64) -> Result<Window, WindowError> {
        Window::new(start, zone, SignedDuration::from_mins(minutes), at("2026-01-01T00:00:00Z"))
    }

    /// Asserts that the window opens at `from` and closes at `to`, to the second.
    fn is_open(start: &str, zone: &str, minutes: i64, from: &str, to: &str) {
        let window = window(start, zone, minutes).expect(start);
        let second = SignedDuration::from_secs(1);
        let (from, to) = (at(from), at(to));
        assert_eq!(window.open_until(from - second), None, "{start} opens too soon");
        assert_eq!(window.open_until(from), Some(to), "{start}");
        assert_eq!(window.open_until(to - second), Some(to), "{start} ends too soon");
        assert_eq!(window.open_until(to), None, "{start} does not end");
        assert_eq!(window.next(from - second), Some(from));
    }

    #[test]
    fn midnight_leap_days_and_both_changes_of_the_clock() {
        is_open("0 2 * * *", "UTC", 120, "2026-05-05T02:00:00Z", "2026-05-05T04:00:00Z");
        is_open("0 23 * * FRI", "UTC", 120, "2026-01-02T23:00:00Z", "2026-01-03T01:00:00Z");
        is_open("0 0 29 2 *", "UTC", 60, "2028-02-29T00:00:00Z", "2028-02-29T01:00:00Z");
        is_open("0 22 * * *", "Asia/Tokyo", 60, "2026-05-05T13:00:00Z", "2026-05-05T14:00:00Z");
        // London has no 01:30 on 29 March, and two on 25 October.
        let london = "Europe/London";
        is_open("30 1 * * *", london, 60, "2026-03-29T01:00:00Z", "2026-03-29T02:00:00Z");
        is_open("30 1 * * *", london, 60, "2026-10-25T00:30:00Z", "2026-10-25T01:30:00Z");
    }

    #[test]
    fn windows_that_overlap_are_one() {
        let window = window("*/30 * * * *", "UTC", 40).expect("a window");
        assert!(window.is_always_open(at("2026-05-05T02:10:00Z")));
        let until = window.open_until(at("2026-05-05T02:35:00Z"));
        assert_eq!(until, Some(at("2026-05-05T03:10:00Z")), "of the latest");
    }

    #[test]
    fn invalid_windows_get_specific_errors() {
        for start in ["", "* * * *", "0 24 * * *", "0 2 * * 8", "TZ=UTC 0 2 * * *", "x"] {
            assert!(matches!(window(start, "UTC", 60), Err(WindowError::Pattern(_))), "{start:?}");
        }
        assert_eq!(window("0 0 30 2 *", "UTC", 60).unwrap_err(), WindowError::Never);
        assert_eq!(
            window("0 2 * * *", "Europe/Lodnon", 60).unwrap_err().to_string(),
            "unknown time zone \"Europe/Lodnon\""
        );
        for minutes in [-1, 0, 32 * 24 * 60] {
            assert_eq!(window("0 2 * * *", "UTC", minutes).unwrap_err(), WindowError::Length);
        }
        assert!(
            !window("0 2 * * *", "UTC", 60)
                .expect("good")
                .is_always_open(at("2026-05-05T02:10:00Z"))
        );
    }

    #[test]
    fn no_hand_over_begins_when_the_window_is_about_to_close() {
        let has_time = |start, length_s, second: i64| {
            let length = SignedDuration::from_secs(length_s);
            let now = Timestamp::from_second(86_400 * 20_000 + second).expect("a time");
            Window::new(start, "UTC", length, now).expect("a window").has_time(now)
        };
        let daily = [-1, 0, 49, 50, 60].map(|second| has_time("0 0 * * *", 60, second));
        assert_eq!(daily, [false, true, true, false, false]);
        assert!(has_time("0 0 * * *", 4, 1), "a short one is of use, too");
        assert!(has_time("* * * * *", 60, 59), "the next one goes on with it");
    }
}
