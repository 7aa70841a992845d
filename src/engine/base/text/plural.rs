//! A number with its noun, in the singular or the plural.

use core::fmt;

/// Formats `1 segment` or `2 segments`. `noun` is the singular of a regular noun, or ends in `entry`.
#[must_use]
#[allow(clippy::needless_pass_by_value)] // numbers
pub fn counted<N>(number: N, noun: &str) -> String
where
    N: fmt::Display + PartialEq + From<u8>,
{
    let is_one = number == N::from(1);
    match noun.strip_suffix("entry") {
        _ if is_one => format!("{number} {noun}"),
        Some(start) => format!("{number} {start}entries"),
        None => format!("{number} {noun}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::counted;

    #[test]
    fn only_one_is_singular() {
        let texts = |noun| [0_u64, 1, 2].map(|number| counted(number, noun));
        assert_eq!(texts("day"), ["0 days", "1 day", "2 days"]);
        assert_eq!(texts("log entry"), ["0 log entries", "1 log entry", "2 log entries"]);
    }
}
