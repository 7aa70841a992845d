//! Texts and ids within records of a fixed size.

use core::fmt;

use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::is_padded;

/// Up to `N` bytes of UTF-8 text, padded with zeros.
#[derive(
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    FromBytes,
    IntoBytes,
    KnownLayout,
    Immutable,
    Unaligned,
)]
#[repr(transparent)]
pub struct Text<const N: usize>([u8; N]);

impl<const N: usize> Default for Text<N> {
    fn default() -> Self {
        Self([0; N])
    }
}

impl<const N: usize> Text<N> {
    /// Returns `None` if `text` is longer than `N` bytes or contains control characters.
    #[must_use]
    pub fn new(text: &str) -> Option<Self> {
        let mut new = Self::default();
        new.0.get_mut(..text.len())?.copy_from_slice(text.as_bytes());
        (new.as_str() == text && new.is_clean()).then_some(new)
    }

    fn bytes(&self) -> &[u8] {
        &self.0[..self.0.iter().position(|byte| *byte == 0).unwrap_or(N)]
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        core::str::from_utf8(self.bytes()).unwrap_or_default()
    }

    /// Whether the text is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes().is_empty()
    }

    pub(super) fn is_clean(&self) -> bool {
        let text = core::str::from_utf8(self.bytes());
        is_padded(&self.0) && text.is_ok_and(|text| !text.chars().any(char::is_control))
    }
}

impl<const N: usize> fmt::Display for Text<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl<const N: usize> fmt::Debug for Text<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

/// The ID of a location, system, module or client: 1 to 32 lowercase letters, digits, `-`, `_` or
/// `.`. `RecordId::new` checks only the length; [`is_id`] checks the rest.
pub type RecordId = Text<32>;

/// Whether `id` is non-empty and has only the allowed characters.
#[must_use]
pub fn is_id(id: &RecordId) -> bool {
    let fits =
        |byte: &u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_.".contains(byte);
    !id.is_empty() && id.bytes().iter().all(fits)
}
