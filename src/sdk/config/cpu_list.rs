//! CPU lists in the form of `taskset --cpu-list`, such as `0-3,8`.

use super::value::CPU_MAX;

/// The CPUs in ascending order, or `None` if `text` is not a list.
pub(super) fn parse(text: &str) -> Option<Vec<usize>> {
    let number = |text: &str| text.trim().parse().ok().filter(|cpu| *cpu <= CPU_MAX as usize);
    let mut cpus = Vec::new();
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let (first, last): (usize, usize) = (number(first)?, number(last)?);
        if first > last {
            return None;
        }
        cpus.extend(first..=last);
    }
    cpus.sort_unstable();
    cpus.dedup();
    Some(cpus)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_ranges_are_parsed_and_anything_else_is_refused() {
        assert_eq!(parse("8, 0-2,1"), Some(vec![0, 1, 2, 8]));
        assert_eq!(parse("1023"), Some(vec![1023]));
        for bad in ["", "1,", "3-1", "-1", "1-", "1-2-3", "0-1024", "a", "1 2"] {
            assert_eq!(parse(bad), None, "{bad:?}");
        }
    }
}
