//! Regular expressions on the command line.

use std::sync::Arc;

use quorate::cli::failure::Failure;
use quorate_inspect::program::Pattern;
use regex::bytes::{Regex, RegexBuilder};

/// Memory limit of a compiled pattern.
const PATTERN_BYTES_MAX: usize = 8 << 20;

/// A regular expression over bytes.
pub(crate) fn pattern(text: &str) -> Result<Regex, String> {
    // The parser's message has several lines that point at the error. Only the last one gives the
    // cause.
    let told = |error: regex::Error| error.to_string().lines().last().unwrap_or("").to_owned();
    RegexBuilder::new(text).size_limit(PATTERN_BYTES_MAX).build().map_err(told)
}

pub(crate) fn matcher(text: &str) -> Result<Pattern, Failure> {
    let regex = pattern(text).map_err(Failure::usage)?;
    Ok(Arc::new(move |bytes| regex.is_match(bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_that_is_none_is_said_in_one_line() {
        assert!(pattern("a(b").unwrap_err().contains("unclosed group"));
        assert!(pattern("a{1000}{1000}{1000}").is_err(), "one that would need much memory");
    }
}
