//! An inbound message, in a form that can be read without a dictionary.
//!
//! Each field is `tag u32 | length u16 | flags u8 | depth u8 | value`, little-endian. The depth counts
//! the enclosing groups. Logs and snapshots store this form.

use core::fmt;

use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::recycled::Recycled;
use super::tag;
use super::value;
use quorate_base::types::Timestamp;

pub(super) const IN_BODY: u8 = 1;
pub(super) const GROUP: u8 = 2;
pub(super) const DATA: u8 = 4;
const DEPTH_OFFSET: usize = 7;

/// A validated message, or one entry of a repeating group. It lacks `BeginString`, `BodyLength`
/// and `CheckSum`.
#[derive(Clone, Copy)]
pub struct Message<'a>(&'a [u8]);

/// One field of a [`Message`].
#[derive(Clone, Copy, Debug)]
pub struct Field<'a> {
    /// The field's number.
    pub tag: u32,
    /// The bytes after `=`.
    pub value: &'a [u8],
    pub(super) flags: u8,
    /// The fields of all entries, if this field counts a group.
    pub(super) members: Message<'a>,
}

impl<'a> Message<'a> {
    /// Returns the value of `MsgType`, such as `"D"`.
    #[inline]
    #[must_use]
    pub fn kind(self) -> &'a str {
        // It is nearly always the first field, and has one character.
        if let [35, 0, 0, 0, 1, 0, _, _, character, ..] = *self.0
            && let Some(text) = value::one_character(character)
        {
            return text;
        }
        self.text(tag::MSG_TYPE).unwrap_or_default()
    }

    /// Returns a value. Use [`Message::group`] for the fields of a repeating group.
    #[must_use]
    pub fn get(self, tag: u32) -> Option<&'a [u8]> {
        let level = self.depth()?;
        let mut rest = self.0;
        loop {
            let (&[found @ .., low, high, _, depth], after) = rest.split_first_chunk::<8>()?;
            let length = usize::from(u16::from_le_bytes([low, high]));
            if u32::from_le_bytes(found) == tag && depth == level {
                return after.get(..length);
            }
            rest = after.get(length..)?;
        }
    }

    /// Returns a value if it is UTF-8.
    #[must_use]
    pub fn text(self, tag: u32) -> Option<&'a str> {
        value::text(self.get(tag)?)
    }

    /// Returns a value if it is a whole number from 0 to `i64::MAX`.
    #[must_use]
    pub fn number(self, tag: u32) -> Option<u64> {
        value::number(self.get(tag)?)
    }

    /// Returns a price or quantity in units of 10^-`places`, unless that would round or overflow.
    #[must_use]
    pub fn decimal(self, tag: u32, places: u8) -> Option<i64> {
        value::decimal(self.get(tag)?, places)
    }

    /// Returns a UTC timestamp, limited to the years 1970 to 2554.
    #[must_use]
    pub fn time(self, tag: u32) -> Option<Timestamp> {
        value::timestamp(self.get(tag)?)
    }

    /// Returns whether the value is `Y`.
    #[must_use]
    pub fn flag(self, tag: u32) -> bool {
        self.get(tag) == Some(b"Y")
    }

    /// Iterates over the entries of the repeating group that `tag` counts.
    pub fn group(self, tag: u32) -> impl Iterator<Item = Message<'a>> {
        self.fields().find(|field| field.tag == tag).into_iter().flat_map(Field::entries)
    }

    /// Iterates over the fields in their order. A repeating group is one field.
    #[inline]
    pub fn fields(mut self) -> impl Iterator<Item = Field<'a>> {
        core::iter::from_fn(
            #[inline(always)]
            move || {
                let ((field, level), start) = (self.take()?, self);
                // Few fields start a group, so the next field's depth is read without decoding it.
                if self.0.get(DEPTH_OFFSET).is_some_and(|&depth| depth > level) {
                    self.skip_while(|_, depth| depth > level);
                }
                Some(Field { members: start.before(self), ..field })
            },
        )
    }

    /// All fields, including those inside groups.
    pub(super) fn flat(mut self) -> impl Iterator<Item = Field<'a>> {
        core::iter::from_fn(move || Some(self.take()?.0))
    }

    fn depth(self) -> Option<u8> {
        self.0.get(DEPTH_OFFSET).copied()
    }

    #[inline]
    fn take(&mut self) -> Option<(Field<'a>, u8)> {
        let (&[tag @ .., low, high, flags, depth], rest) = self.0.split_first_chunk::<8>()?;
        let (value, rest) = rest.split_at_checked(u16::from_le_bytes([low, high]).into())?;
        self.0 = rest;
        Some((Field { tag: u32::from_le_bytes(tag), value, flags, members: Self(&[]) }, depth))
    }

    fn skip_while(&mut self, skips: impl Fn(u32, u8) -> bool) {
        let mut ahead = *self;
        while ahead.take().is_some_and(|(field, depth)| skips(field.tag, depth)) {
            *self = ahead;
        }
    }

    #[inline]
    fn before(self, rest: Self) -> Self {
        Self(&self.0[..self.0.len() - rest.0.len()])
    }
}

impl<'a> Field<'a> {
    /// Returns false for the fields of the header and the trailer.
    #[must_use]
    pub fn is_in_body(self) -> bool {
        self.flags & IN_BODY != 0
    }

    /// Returns whether the field counts a repeating group.
    #[must_use]
    pub fn is_group(self) -> bool {
        self.flags & GROUP != 0
    }

    /// Returns whether this is a data field, whose length is in the previous field.
    #[must_use]
    pub fn is_data(self) -> bool {
        self.flags & DATA != 0
    }

    /// Iterates over the entries of the group that this field counts.
    pub fn entries(self) -> impl Iterator<Item = Message<'a>> {
        let mut rest = self.members;
        core::iter::from_fn(move || {
            let (start, (first, level)) = (rest, rest.take()?);
            rest.skip_while(|tag, depth| (tag, depth) != (first.tag, level));
            Some(start.before(rest))
        })
    }
}

/// Printable ASCII, with `|` after each field.
impl fmt::Debug for Message<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.flat().try_for_each(|field| write!(f, "{}={}|", field.tag, field.value.escape_ascii()))
    }
}

/// The bytes of a [`Message`].
#[derive(Clone, Default)]
pub(super) struct Fields(pub(super) Recycled);

impl Fields {
    pub(super) fn push(&mut self, tag: u32, value: &[u8], flags: u8, depth: u8) {
        let length = u16::try_from(value.len()).expect("the body's size is limited");
        let [low, high] = length.to_le_bytes();
        self.0.extend_from_slice([tag.to_le_bytes(), [low, high, flags, depth]].as_flattened());
        self.0.extend_from_slice(value);
    }

    pub(super) fn message(&self) -> Message<'_> {
        Message(&self.0)
    }
}

impl fmt::Debug for Fields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.message().fmt(f)
    }
}

impl Serialize for Fields {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            return serializer.collect_str(&format_args!("{self:?}"));
        }
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Fields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Bytes;

        impl Visitor<'_> for Bytes {
            type Value = Fields;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("the fields of a FIX message")
            }

            fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Fields, E> {
                let mut fields = Fields::default();
                fields.0.extend_from_slice(bytes);
                Ok(fields)
            }
        }

        if deserializer.is_human_readable() {
            return Err(D::Error::custom("only a gateway can send FIX messages"));
        }
        deserializer.deserialize_bytes(Bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_skip_the_entries_of_a_group_at_any_depth() {
        let mut fields = Fields::default();
        for (tag, depth) in [(35, 0), (453, 0), (448, 1), (802, 1), (523, 2), (452, 1), (55, 0)] {
            fields.push(tag, b"1", 0, depth);
        }
        let tags = |message: Message<'_>| message.fields().map(|it| it.tag).collect::<Vec<_>>();
        assert_eq!(tags(fields.message()), [35, 453, 55]);
        assert_eq!(fields.message().group(453).map(tags).collect::<Vec<_>>(), [[448, 802, 452]]);
    }
}
