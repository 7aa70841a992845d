//! Builds an outbound message.

use super::message::Field;
use super::tag;
use super::value::{Buffer, FieldValue, split_once, two_digits};
use super::wire::SOH;

/// A message for [`Sessions::send`](super::Sessions::send), which adds the required header.
///
/// Fields are sent in the order of the calls, and are not validated. Add optional header fields
/// first, and a repeating group as its count followed by its entries. Up to 512 bytes need no
/// allocation.
#[derive(Clone, Debug)]
pub struct Outgoing {
    pub(super) bytes: Buffer,
}

impl Outgoing {
    /// The value of `MsgType`, which is the first field.
    #[inline]
    pub(super) fn kind(&self) -> &[u8] {
        match self.as_bytes() {
            [b'3', b'5', b'=', rest @ ..] => split_once(rest, SOH).map_or(rest, |(kind, _)| kind),
            _ => &[],
        }
    }

    /// Starts a message with this `MsgType`.
    #[inline(always)]
    #[must_use]
    pub fn new(kind: &str) -> Self {
        let mut message = Self { bytes: Buffer::new() };
        if let [letter @ b' '..=b'~'] = *kind.as_bytes() {
            message.bytes.extend_from_slice(&[b'3', b'5', b'=', letter, SOH]);
        } else {
            message.field(tag::MSG_TYPE, kind);
        }
        message
    }

    /// Adds a field, unless the value is empty or `None`. A field separator in the value becomes a
    /// space, so text cannot add fields.
    #[inline(always)]
    pub fn field(&mut self, tag: u32, value: impl FieldValue) -> &mut Self {
        let is_empty = value.is_known_empty();
        if is_empty == Some(true) {
            return self;
        }
        let before = self.bytes.len();
        self.start_field(tag);
        let start = self.bytes.len();
        value.append_to_buffer(&mut self.bytes);
        if value.may_have_separator() {
            self.blank_separators(start);
        }
        if is_empty.is_none() && self.bytes.len() == start {
            self.bytes.truncate(before);
        } else {
            self.bytes.extend_from_slice(&[SOH]);
        }
        self
    }

    /// Not inlined, so that each call of [`Outgoing::field`] stays short.
    #[inline(never)]
    fn blank_separators(&mut self, start: usize) {
        let value = &mut self.bytes[start..];
        if let Some(last) = value.last_chunk()
            && !value.as_chunks().0.iter().chain([last]).any(|word| has_separator(*word))
        {
            return;
        }
        for byte in value.iter_mut().filter(|byte| **byte == SOH) {
            *byte = b' ';
        }
    }

    /// Writes the tag and `=`. Most tags are constants, for which this compiles to one store.
    #[inline(always)]
    fn start_field(&mut self, tag: u32) {
        let [tens, ones] = two_digits(tag);
        match tag {
            10..100 => self.bytes.extend_from_slice(&[tens, ones, b'=']),
            100..1000 => {
                self.bytes.extend_from_slice(&[b'0' + (tag / 100) as u8, tens, ones, b'=']);
            }
            _ => (tag, "=").append_to_buffer(&mut self.bytes),
        }
    }

    /// Adds a length field and its data field, which may contain any bytes, unless there are none.
    pub fn data(&mut self, length_tag: u32, tag: u32, value: &[u8]) -> &mut Self {
        if !value.is_empty() {
            self.field(length_tag, value.len()).verbatim(tag, value);
        }
        self
    }

    /// Adds a received field unchanged, with all entries if it counts a group.
    pub fn copy(&mut self, field: Field<'_>) -> &mut Self {
        for field in core::iter::once(field).chain(field.members.flat()) {
            if field.is_data() {
                self.verbatim(field.tag, field.value);
            } else {
                self.field(field.tag, field.value);
            }
        }
        self
    }

    /// Returns the fields so far, from `MsgType` on.
    #[inline]
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    fn verbatim(&mut self, tag: u32, value: &[u8]) {
        ((tag, "="), (value, "\x01")).append_to_buffer(&mut self.bytes);
    }
}

/// Tests eight bytes at once: only a byte that is 0 borrows from its top bit.
#[inline(always)]
fn has_separator(bytes: [u8; 8]) -> bool {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    let word = u64::from_le_bytes(bytes) ^ u64::from_le_bytes([SOH; 8]);
    word.wrapping_sub(ONES) & !word & ONES << 7 != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separator_is_blanked_at_every_place_of_a_value() {
        for length in 1..=25 {
            for place in 0..length {
                let with = |byte| {
                    [&vec![b'x'; place][..], &[byte], &vec![b'x'; length - place - 1]].concat()
                };
                let mut message = Outgoing::new("B");
                message.field(58, &with(SOH)[..]);
                assert_eq!(message.as_bytes(), [b"35=B\x0158=", &with(b' ')[..], b"\x01"].concat());
            }
        }
    }
}
