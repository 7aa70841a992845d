//! Builds an outbound message.

use super::message::Field;
use super::tag;
use super::value::{Buffer, FieldValue};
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
    pub(super) fn kind(&self) -> &[u8] {
        let field = self.as_bytes().split(|&byte| byte == SOH).next();
        field.and_then(|field| field.strip_prefix(b"35=")).unwrap_or_default()
    }

    /// Starts a message with this `MsgType`.
    #[must_use]
    pub fn new(kind: &str) -> Self {
        let mut message = Self { bytes: Buffer::new() };
        message.field(tag::MSG_TYPE, kind);
        message
    }

    /// Adds a field, unless the value is empty or `None`. A field separator in the value becomes a
    /// space, so text cannot add fields.
    pub fn field(&mut self, tag: u32, value: impl FieldValue) -> &mut Self {
        let before = self.bytes.len();
        tag.append(&mut self.bytes);
        self.bytes.push(b'=');
        let start = self.bytes.len();
        value.append(&mut self.bytes);
        for byte in self.bytes[start..].iter_mut().filter(|byte| **byte == SOH) {
            *byte = b' ';
        }
        if self.bytes.len() == start {
            self.bytes.truncate(before);
        } else {
            self.bytes.push(SOH);
        }
        self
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
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    fn verbatim(&mut self, tag: u32, value: &[u8]) {
        ((tag, "="), (value, "\x01")).append(&mut self.bytes);
    }
}
