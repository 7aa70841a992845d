//! The next openings of a restore window. They show at a glance whether a cron pattern was written
//! for another dialect, with other fields or weekday numbers.

use std::io::{self, Write};

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use quorate_edge::api::views as location_views;
use quorate_handoff::Window;
use serde::Serialize;

const COUNT: usize = 5;

/// One period, in the window's time zone. The times are RFC 3339.
#[derive(Serialize)]
pub(super) struct Opening {
    weekday: String,
    start: String,
    end: String,
    /// The period has already started.
    open: bool,
}

/// Returns the period that is open at `now`, if any, and those that follow.
pub(super) fn openings(window: &location_views::Window, now: Timestamp) -> Vec<Opening> {
    let length = SignedDuration::from_secs(window.length_s.into());
    let earliest = now.checked_sub(length).unwrap_or(now);
    let schedule = Window::new(&window.start, &window.zone, length, earliest);
    let (Ok(schedule), Ok(zone)) = (schedule, TimeZone::get(&window.zone)) else {
        return Vec::new();
    };
    let local =
        |time: Timestamp, format: &str| time.to_zoned(zone.clone()).strftime(format).to_string();
    let opening = |start: Timestamp| {
        let end = start.checked_add(length).ok()?;
        let [from, to] = [start, end].map(|time| local(time, "%Y-%m-%dT%H:%M:%S%:z"));
        Some(Opening { weekday: local(start, "%a"), start: from, end: to, open: start <= now })
    };
    let current = schedule.open_until(now).and_then(|end| end.checked_sub(length).ok());
    let later = core::iter::successors(schedule.next(now), |start| schedule.next(*start));
    current.into_iter().chain(later.take(COUNT)).filter_map(opening).collect()
}

/// Writes one line for each opening, aligned with the fields of `location show`.
pub(super) fn write_openings(
    out: &mut dyn Write,
    window: &location_views::Window,
) -> io::Result<()> {
    let openings = openings(window, Timestamp::now());
    if openings.is_empty() {
        return writeln!(
            out,
            "{:<12} never again, or this host does not know the time zone",
            "opens"
        );
    }
    for Opening { weekday, start, end, open } in openings {
        let note = if open { " (open now)" } else { "" };
        writeln!(out, "{:<12} {weekday} {start} to {end}{note}", "opens")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn starts(pattern: &str, zone: &str, now: &str) -> Vec<String> {
        let window =
            location_views::Window { start: pattern.into(), zone: zone.into(), length_s: 3600 };
        let line = |one: Opening| format!("{} {} {}", one.weekday, one.start, one.open);
        openings(&window, now.parse().expect("a time")).into_iter().map(line).collect()
    }

    #[test]
    fn openings_begin_with_the_open_one_and_follow_daylight_saving() {
        let all = starts("0 2 * * *", "Europe/London", "2026-03-28T02:30:00.5Z");
        assert_eq!(all.len(), 1 + COUNT);
        let expected =
            ["Sat 2026-03-28T02:00:00+00:00 true", "Sun 2026-03-29T02:00:00+01:00 false"];
        assert_eq!(all[..2], expected);
    }

    #[test]
    fn a_window_that_ends_with_its_year_has_fewer_openings() {
        let last = starts("0 0 2 1 1 * 2027", "UTC", "2026-06-01T00:00:00Z");
        assert_eq!(last, ["Fri 2027-01-01T02:00:00+00:00 false"]);
        assert!(starts("0 0 2 1 1 * 2027", "UTC", "2027-06-01T00:00:00Z").is_empty());
    }
}
