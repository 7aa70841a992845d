//! The message of a panic, as a skip record holds it.

use core::any::Any;
use core::fmt;

/// The most bytes of a message that are kept.
pub const PANIC_TEXT_BYTES_MAX: usize = 120;

/// The whole message in a panic's payload.
#[must_use]
pub fn message_of(payload: &dyn Any) -> &str {
    let owned = payload.downcast_ref::<String>().map(String::as_str);
    owned.or_else(|| payload.downcast_ref::<&str>().copied()).unwrap_or("no message")
}

/// One line of UTF-8. It is empty if the message is unknown.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct PanicText {
    bytes: [u8; PANIC_TEXT_BYTES_MAX],
    length: u8,
}

impl PanicText {
    /// Keeps the whole characters that fit. A control character becomes a space.
    #[must_use]
    pub fn new(message: &str) -> Self {
        let mut text = Self::default();
        for character in message.chars().map(|it| if it.is_control() { ' ' } else { it }) {
            let rest = &mut text.bytes[usize::from(text.length)..];
            if character.len_utf8() > rest.len() {
                break;
            }
            text.length += character.encode_utf8(rest).len() as u8;
        }
        text
    }

    /// The message in a panic's payload.
    #[must_use]
    pub fn of(payload: &dyn Any) -> Self {
        Self::new(message_of(payload))
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        str::from_utf8(&self.bytes[..usize::from(self.length)]).expect("it holds whole characters")
    }
}

impl Default for PanicText {
    fn default() -> Self {
        Self { bytes: [0; PANIC_TEXT_BYTES_MAX], length: 0 }
    }
}

impl fmt::Debug for PanicText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_str().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_becomes_one_line_of_whole_characters() {
        assert_eq!(PanicText::new("left: 1\nright: \x1b2").as_str(), "left: 1 right:  2");
        let long = format!("a{}", "€".repeat(100));
        assert_eq!(PanicText::new(&long).as_str(), &long[..118]);
        assert_eq!(PanicText::new(&"a".repeat(121)).as_str().len(), PANIC_TEXT_BYTES_MAX);
    }
}
