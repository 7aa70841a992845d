//! Parsers for command-line values: ranges, entry kinds, times and patterns.

use core::ops::Range;
use core::str::FromStr;
use std::time::SystemTime;

use jiff::{SignedDuration, Timestamp as Time, civil, tz::TimeZone};

use quorate_base::frame::Kind;
use quorate_base::types::Timestamp;
use quorate_sdk::config::units;

use crate::failure::Failure;
use crate::program::{Pattern, parsers};

/// A number, decimal or hexadecimal.
pub fn number(text: &str) -> Option<u64> {
    match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16).ok(),
        None => text.parse().ok(),
    }
}

/// A half-open range, or a single number.
pub fn range(text: &str) -> Result<Range<u64>, String> {
    let wrong = || "expected a number or a range: A..B, A.. or ..B (0x for hexadecimal)".to_owned();
    let part = |part: &str, absent: u64| match part {
        "" => Ok(absent),
        _ => number(part).ok_or_else(wrong),
    };
    let range = if let Some((from, to)) = text.split_once("..") {
        part(from, 0)?..part(to, u64::MAX)?
    } else {
        let only = number(text).ok_or_else(wrong)?;
        only..only.checked_add(1).ok_or_else(wrong)?
    };
    if range.is_empty() {
        Err("the range is empty; its end is exclusive".to_owned())
    } else {
        Ok(range)
    }
}

/// A kind by its name.
pub fn kind(text: &str) -> Result<Kind, String> {
    let found = Kind::ALL.into_iter().find(|kind| kind.name() == text);
    found.ok_or_else(|| format!("expected one of: {}", Kind::ALL.map(Kind::name).join(", ")))
}

/// An absolute or relative time. Without an offset it is UTC.
pub fn time(text: &str) -> Result<Timestamp, String> {
    let now = || Time::try_from(SystemTime::now()).map_err(|error| error.to_string());
    let found = if let Ok(nanoseconds) = text.parse::<u64>() {
        return Ok(Timestamp(nanoseconds));
    } else if let Ok(time) = Time::from_str(text) {
        time
    } else if let Ok(time) = civil::DateTime::from_str(text) {
        time.to_zoned(TimeZone::UTC).map_err(|error| error.to_string())?.timestamp()
    } else if let Ok(time) = civil::Time::from_str(text) {
        let today = now()?.to_zoned(TimeZone::UTC).date().to_datetime(time);
        today.to_zoned(TimeZone::UTC).map_err(|error| error.to_string())?.timestamp()
    } else if text == "today" || text == "yesterday" {
        let today = now()?.to_zoned(TimeZone::UTC).date();
        let day = if text == "today" { Ok(today) } else { today.yesterday() };
        let day = day.map_err(|error| error.to_string())?;
        day.to_zoned(TimeZone::UTC).map_err(|error| error.to_string())?.timestamp()
    } else if let Ok(ago) = units::age(text) {
        now()?.checked_sub(ago).map_err(|error| error.to_string())?
    } else {
        return Err(
            "expected a time such as 2026-11-22T09:30:00Z, 09:30, yesterday, 5m or \"2 hours ago\", or nanoseconds"
                .to_owned(),
        );
    };
    let nanoseconds = u64::try_from(found.as_nanosecond());
    nanoseconds.map(Timestamp).map_err(|_| "expected a time from 1970 to 2554".to_owned())
}

/// A length of time. A day has 24 hours.
pub fn duration(text: &str) -> Result<SignedDuration, String> {
    let duration = units::age(text).map_err(|error| error.to_string())?;
    duration.try_into().map_err(|error: jiff::Error| error.to_string())
}

pub use units::size;

/// A regular expression over bytes.
pub fn pattern(text: &str) -> Result<Pattern, Failure> {
    (parsers()?.pattern)(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_half_open_and_a_number_is_itself() {
        assert_eq!(range("3..7"), Ok(3..7));
        assert_eq!(range("3.."), Ok(3..u64::MAX));
        assert_eq!(range("..0x20"), Ok(0..32));
        assert_eq!(range("5"), Ok(5..6));
        for bad in ["", "x", "7..3", "3-7", "1...2", "-1"] {
            assert!(range(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn times_are_read_as_people_write_them() {
        let nine = Timestamp(1_795_338_000_000_000_000);
        assert_eq!(time("2026-11-22T09:00:00Z"), Ok(nine));
        assert_eq!(time("2026-11-22T10:00:00+01:00"), Ok(nine));
        assert_eq!(time("2026-11-22 09:00"), Ok(nine));
        assert_eq!(time("1795338000000000000"), Ok(nine));
        assert!(time("1 hour ago").unwrap() < time("5m").unwrap());
        assert!(time("2 days").unwrap() < time("1h").unwrap());
        assert!(time("09:30").is_ok());
        assert!(time("yesterday").unwrap() < time("today").unwrap());
        assert!(time("today").unwrap() <= time("0s").unwrap());
        for bad in ["", "tomorrow", "1960-01-01T00:00:00Z"] {
            assert!(time(bad).is_err(), "{bad}");
        }
    }
}
