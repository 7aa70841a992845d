//! Election priorities, as numbers or by the names that Qpid Broker-J gives them.

/// The names of priorities 0 to 3.
const NAMES: [&str; 4] = ["never", "normal", "high", "highest"];

/// The unit of a configuration key that takes a priority. It follows the range in messages.
pub(super) const UNIT: &str = "(0 to 3 also as never, normal, high, highest)";

/// Parses a number from 0 to 255, or a name in any letter case.
pub fn parse(text: &str) -> Result<u8, &'static str> {
    let text = text.trim();
    let named = (0..).zip(NAMES).find(|(_, name)| name.eq_ignore_ascii_case(text));
    let priority = named.map(|(priority, _)| priority).or_else(|| text.parse().ok());
    priority.ok_or("expected never, normal, high, highest, or a number from 0 to 255")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_numbers_are_parsed() {
        let texts = ["never", "Normal", "HIGH", "highest", "255"];
        assert_eq!(texts.map(parse), [0, 1, 2, 3, 255].map(Ok));
        assert!(["", "low", "256", "-1"].into_iter().all(|text| parse(text).is_err()));
    }
}
