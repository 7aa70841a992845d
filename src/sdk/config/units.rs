//! Parses durations and sizes, for all flags and configuration keys.
//!
//! Each function can serve as a clap `value_parser`.

use core::ops::RangeInclusive;
use core::time::Duration;

use jiff::{SignedDuration, Span, SpanRelativeTo};

/// Why a text is not a valid duration or size. The caller names the text and its place.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum UnitError {
    /// Malformed, negative or too large.
    #[error("expected a duration such as 500ms, 5s, 10m, 2h or 3d")]
    Duration,
    /// Finer than the named unit.
    #[error("expected a whole number of {0}")]
    Fraction(&'static str),
    /// Malformed, negative or too large.
    #[error("expected bytes, or a whole number with KiB, MiB, GiB or TiB, such as 64MiB")]
    Size,
    /// Outside these inclusive bounds.
    #[error("expected a value from {0} to {1}")]
    Range(u64, u64),
    /// Below this bound, in a range that ends at `u64::MAX`.
    #[error("expected at least {0}")]
    Minimum(u64),
}

/// [`seconds`], [`milliseconds`], [`microseconds`] or [`size`].
pub type Parser = fn(&str) -> Result<u64, UnitError>;

/// Parses `500ms`, `1.5s`, `1h 30m`, `2 days` or `PT5S`. A day has 24 hours. Only `0` needs no unit.
///
/// # Errors
/// [`UnitError::Duration`].
pub fn duration(text: &str) -> Result<Duration, UnitError> {
    signed(text)?.try_into().map_err(|_| UnitError::Duration)
}

/// Parses a distance into the past: a [`duration`], optionally with `ago` or a minus sign.
///
/// # Errors
/// [`UnitError::Duration`].
pub fn age(text: &str) -> Result<Duration, UnitError> {
    signed(text).map(SignedDuration::unsigned_abs)
}

fn signed(text: &str) -> Result<SignedDuration, UnitError> {
    let span = match text.trim() {
        "0" => Ok(Span::new()),
        text => text.parse::<Span>(),
    };
    span.and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()))
        .map_err(|_| UnitError::Duration)
}

/// Parses a [`duration`] to seconds. A bare number is in seconds.
///
/// # Errors
/// [`UnitError::Duration`] or [`UnitError::Fraction`].
pub fn seconds(text: &str) -> Result<u64, UnitError> {
    count(text, Duration::from_secs(1), "seconds")
}

/// Parses a [`duration`] to milliseconds. A bare number is in milliseconds.
///
/// # Errors
/// [`UnitError::Duration`] or [`UnitError::Fraction`].
pub fn milliseconds(text: &str) -> Result<u64, UnitError> {
    count(text, Duration::from_millis(1), "milliseconds")
}

/// Parses a [`duration`] to microseconds. A bare number is in microseconds.
///
/// # Errors
/// [`UnitError::Duration`] or [`UnitError::Fraction`].
pub fn microseconds(text: &str) -> Result<u64, UnitError> {
    count(text, Duration::from_micros(1), "microseconds")
}

fn count(text: &str, unit: Duration, name: &'static str) -> Result<u64, UnitError> {
    if let Ok(number) = text.trim().parse() {
        return Ok(number);
    }
    let nanoseconds = duration(text)?.as_nanos();
    if !nanoseconds.is_multiple_of(unit.as_nanos()) {
        return Err(UnitError::Fraction(name));
    }
    u64::try_from(nanoseconds / unit.as_nanos()).map_err(|_| UnitError::Duration)
}

/// Parses `4096`, `4096 B`, `16 KiB`, `64MiB`, `1 GiB` or `2 TiB` to bytes. `KB` and `MB` are refused,
/// because they may mean powers of 1000 or of 1024.
///
/// # Errors
/// [`UnitError::Size`].
pub fn size(text: &str) -> Result<u64, UnitError> {
    let text = text.trim();
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let shift = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => 0,
        "kib" => 10,
        "mib" => 20,
        "gib" => 30,
        "tib" => 40,
        _ => return Err(UnitError::Size),
    };
    let number = number.trim_end().parse::<u64>().ok();
    number.and_then(|number| number.checked_mul(1 << shift)).ok_or(UnitError::Size)
}

/// Restricts one of the parsers to a range: `within(milliseconds, 100..=60_000)`.
pub fn within(
    parse: Parser,
    range: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<u64, UnitError> + Clone {
    move |text| match parse(text)? {
        value if range.contains(&value) => Ok(value),
        _ if *range.end() == u64::MAX => Err(UnitError::Minimum(*range.start())),
        _ => Err(UnitError::Range(*range.start(), *range.end())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bare_numbers_keep_their_unit_and_others_are_converted() {
        assert_eq!((seconds("7"), milliseconds("7"), microseconds("7")), (Ok(7), Ok(7), Ok(7)));
        assert_eq!(seconds("1h 30m"), Ok(5400));
        assert_eq!(seconds("2 days"), Ok(172_800));
        assert_eq!(milliseconds("1.5s"), Ok(1500));
        assert_eq!(milliseconds("500 ms"), Ok(500));
        assert_eq!(microseconds("PT1S"), Ok(1_000_000));
        assert_eq!(within(milliseconds, 1..=999)("1s"), Err(UnitError::Range(1, 999)));
    }

    #[test]
    fn durations_are_never_rounded_or_guessed() {
        assert_eq!(seconds("1500ms"), Err(UnitError::Fraction("seconds")));
        for bad in ["", "-1", "-5s", "5s ago", "1.5", "1 month", "5x", "99999999999999999999"] {
            assert_eq!(seconds(bad), Err(UnitError::Duration), "{bad}");
        }
        assert_eq!(duration("5"), Err(UnitError::Duration));
        assert_eq!(duration("0"), Ok(Duration::ZERO));
        assert_eq!(age("2 hours ago"), Ok(Duration::from_secs(7200)));
    }

    #[test]
    fn sizes_have_units_of_1024() {
        for (text, bytes) in [("4096", 4096), ("1 B", 1), ("64KiB", 65_536), ("2 tib", 2 << 40)] {
            assert_eq!(size(text), Ok(bytes), "{text}");
        }
        for bad in ["", "KiB", "1KB", "1M", "-1", "1.5GiB", "99999999999TiB"] {
            assert_eq!(size(bad), Err(UnitError::Size), "{bad}");
        }
    }
}
