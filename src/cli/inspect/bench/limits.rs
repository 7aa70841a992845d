//! Checks the values of flags.

use std::fmt::Debug;
use std::time::Duration;

use crate::failure::Failure;

/// Highest rate that may be requested, per second.
pub const RATE_MAX: u64 = 10_000_000;

/// Returns a usage error that names `flag` if the value is outside `min..=max`.
pub fn within(flag: &str, value: u64, min: u64, max: u64) -> Result<(), Failure> {
    if (min..=max).contains(&value) {
        return Ok(());
    }
    Err(Failure::usage(format!("{flag} {value} is not between {min} and {max}")))
}

/// Rejects a list with duplicates, whose series would have the same name.
pub fn distinct<T: PartialEq + Debug>(flag: &str, values: &[T]) -> Result<(), Failure> {
    let twice = values.iter().enumerate().find(|(place, value)| values[..*place].contains(value));
    twice.map_or(Ok(()), |(_, value)| Err(Failure::usage(format!("{flag} lists {value:?} twice"))))
}

/// Validates `--seconds` and converts it.
pub fn seconds(seconds: f64) -> Result<Duration, Failure> {
    if (0.05..=600.0).contains(&seconds) {
        return Ok(Duration::from_secs_f64(seconds));
    }
    Err(Failure::usage(format!("--seconds {seconds} is not between 0.05 and 600")))
}
