//! The encodings of commands, replies, errors, queries, answers and events.

use std::io::{self, ErrorKind, Write};

use serde::Serialize;
use serde::de::DeserializeOwned;
use zerocopy::{FromBytes, Immutable, IntoBytes};

use super::added::trailer::Unknown;
use super::decoding::Input;
use super::schema::{Shape, Types};
use super::{added, nesting};
use quorate_base::limits::NESTING_MAX;

/// A value that a client and a [`Machine`](super::Machine) exchange.
///
/// It is implemented for all `serde` types, with postcard as the encoding and JSON as the text
/// form, and for [`Raw`].
pub trait Message: Sized + Send + 'static {
    /// Writes the binary encoding.
    ///
    /// # Errors
    /// If the writer is full, or the value cannot be encoded.
    fn encode(&self, writer: impl Write) -> io::Result<()>;
    /// Decodes exactly these bytes. Returns `None` if they are not a valid encoding.
    fn decode(bytes: &[u8]) -> Option<Self>;
    /// As [`Message::decode`], but refuses unknown fields and those that a version after `version` has added. With
    /// `is_limited`, it also refuses a value that nests too deeply.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    fn decode_request(bytes: &[u8], _version: u32, _is_limited: bool) -> Option<Self> {
        Self::decode(bytes)
    }
    /// Parses the text form, for `send` and `query`.
    ///
    /// # Errors
    /// What is wrong with the text.
    fn from_text(text: &str) -> Result<Self, String>;
    /// Returns the text form, if the value has one.
    fn to_text(&self) -> Option<String>;
    /// Returns the layout of the encoding. By default it is unknown, and changes are not detected.
    fn message_shape(types: &mut Types) -> Shape {
        types.opaque::<Self>(Shape::Unknown)
    }
    /// The first service version that has this form of the message.
    #[doc(hidden)]
    #[inline]
    fn first_service_version(&self) -> u32 {
        0
    }
    /// The kind of the command whose encoding begins with `start`.
    #[doc(hidden)]
    #[must_use]
    fn kind_of_encoding(start: &[u8]) -> u32 {
        super::kind::of_encoding(start)
    }
    /// False if a receiver would misread this value. Unless `is_doubtful`, the test is a quick one.
    #[doc(hidden)]
    fn is_read_back(&self, _is_doubtful: bool) -> bool {
        true
    }
}

impl<T: Serialize + DeserializeOwned + Send + 'static> Message for T {
    #[inline]
    fn encode(&self, writer: impl Write) -> io::Result<()> {
        // A bare kind, because this runs on the core thread and must not allocate.
        added::encode(self, writer).map_err(|_| ErrorKind::InvalidData.into())
    }
    #[inline]
    fn decode(bytes: &[u8]) -> Option<Self> {
        decode(bytes, Unknown::Skipped)
    }
    #[inline]
    fn decode_request(bytes: &[u8], version: u32, is_limited: bool) -> Option<Self> {
        if is_limited {
            nesting::decode(bytes, NESTING_MAX, Unknown::Refused(version))
        } else {
            decode(bytes, Unknown::Refused(version))
        }
    }
    fn from_text(text: &str) -> Result<Self, String> {
        super::schema::from_json(text)
    }
    fn to_text(&self) -> Option<String> {
        super::text::to_json(self)
    }
    fn message_shape(types: &mut Types) -> Shape {
        types.of::<Self>()
    }
    fn is_read_back(&self, is_doubtful: bool) -> bool {
        super::review::is_read_back(self, is_doubtful)
    }
}

#[cfg_attr(not(debug_assertions), inline(always))]
fn decode<T: DeserializeOwned>(bytes: &[u8], unknown: Unknown) -> Option<T> {
    let mut input = Input(bytes);
    match T::deserialize(&mut input) {
        Ok(value) if input.0.is_empty() => Some(value),
        Ok(_) => nesting::with_trailer(bytes, input.0, usize::MAX, unknown),
        Err(_) => None,
    }
}

/// A message that is sent as its bytes in memory, using `zerocopy`. Its text form is hexadecimal.
///
/// Use `#[repr(C)]`, and `zerocopy`'s little-endian integers if hosts may differ in byte order.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Raw<T>(pub T);

impl<T: FromBytes + IntoBytes + Immutable + Send + 'static> Message for Raw<T> {
    #[inline]
    fn encode(&self, mut writer: impl Write) -> io::Result<()> {
        writer.write_all(self.0.as_bytes())
    }
    #[inline]
    fn decode(bytes: &[u8]) -> Option<Self> {
        T::read_from_bytes(bytes).ok().map(Self)
    }
    fn from_text(text: &str) -> Result<Self, String> {
        let digits = text.trim();
        let digits = digits.strip_prefix('"').and_then(|it| it.strip_suffix('"')).unwrap_or(digits);
        let message = hex::decode(digits).ok().and_then(|bytes| Self::decode(&bytes));
        message.ok_or_else(|| format!("expected {} hexadecimal digits", 2 * size_of::<T>()))
    }
    fn to_text(&self) -> Option<String> {
        Some(hex::encode(self.0.as_bytes()))
    }
    fn message_shape(types: &mut Types) -> Shape {
        types.opaque::<Self>(Shape::Raw(size_of::<T>()))
    }
}
