//! An encoded value in a snapshot: its length as a `u64`, its layout unless that is 0, and its bytes.
//!
//! A collection is one such value. It is written and read in pieces, so that it is never in memory twice.

use std::io::{self, ErrorKind, Read, Write};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::schema::short;
use super::since::in_layout;
use crate::service::{read_words, write_words};

/// In the length of a value: its layout follows. See [`super::since`].
const HAS_LAYOUT: u64 = 1 << 63;
/// The size of the pieces.
const PIECE_BYTES: usize = 64 * 1024;

pub(crate) fn write_value(writer: &mut dyn Write, value: &impl Serialize) -> io::Result<()> {
    write_sequence(writer, value, core::iter::empty::<()>, core::iter::empty())
}

/// Writes `head` and then the items of `in_order` as one value. `in_any_order` yields the same items,
/// to measure them first. If `head` ends with their number, the bytes are those of a `Vec`.
pub(crate) fn write_sequence<T: Serialize, I: Iterator<Item = T>>(
    writer: &mut dyn Write,
    head: &impl Serialize,
    in_any_order: impl Fn() -> I,
    mut in_order: impl Iterator<Item = T>,
) -> io::Result<()> {
    use postcard::experimental::serialized_size;
    let measure = || {
        let mut length = serialized_size(head)?;
        // A fold would compile the item's encoding once for each part of a chained iterator.
        for item in in_any_order() {
            length += serialized_size(&item)?;
        }
        Ok(length)
    };
    write_pieces(writer, &measure, &|| to_bytes(head), &mut |piece| {
        for item in &mut in_order {
            postcard::serialize_with_flavor(&item, Append(piece))?;
            if piece.len() >= PIECE_BYTES {
                break;
            }
        }
        Ok(())
    })
}

/// Encodes with the serializer that snapshots use, so that a stored type compiles no further one.
#[inline(never)]
pub(super) fn to_bytes(value: &impl Serialize) -> postcard::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    postcard::serialize_with_flavor(value, Append(&mut bytes))?;
    Ok(bytes)
}

/// Borrows its buffer. Postcard's own outputs take and return it, which costs more than a small item.
struct Append<'a>(&'a mut Vec<u8>);

impl postcard::ser_flavors::Flavor for Append<'_> {
    type Output = ();

    #[inline]
    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.push(byte);
        Ok(())
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

/// The part of [`write_sequence`] that all types share. `fill` appends items until the piece is full.
#[inline(never)]
fn write_pieces(
    writer: &mut dyn Write,
    measure: &dyn Fn() -> postcard::Result<usize>,
    head: &dyn Fn() -> postcard::Result<Vec<u8>>,
    fill: &mut dyn FnMut(&mut Vec<u8>) -> postcard::Result<()>,
) -> io::Result<()> {
    let mut layout = 0;
    let length = loop {
        match in_layout(layout, measure) {
            (length, needed) if needed == layout => break length.map_err(invalid)?,
            (_, needed) => layout = needed,
        }
    };
    match layout {
        0 => write_words(writer, &[length as u64])?,
        _ => write_words(writer, &[length as u64 | HAS_LAYOUT, layout.into()])?,
    }
    let write = || {
        let mut piece = head().map_err(invalid)?;
        let mut written = 0;
        loop {
            fill(&mut piece).map_err(invalid)?;
            if piece.len() < PIECE_BYTES {
                break;
            }
            writer.write_all(&piece)?;
            written += piece.len();
            piece.clear();
        }
        if written + piece.len() != length {
            return Err(invalid("a stored value does not always have the same encoding"));
        }
        writer.write_all(&piece)
    };
    in_layout(layout, write).0
}

/// Reads what `write_value` wrote: the encoded value, and its layout.
///
/// # Errors
/// The reader's errors, and `UnexpectedEof` if the value is cut short.
pub fn read_encoded(reader: &mut dyn Read) -> io::Result<(Vec<u8>, u32)> {
    let mut decoder = Decoder::of::<()>(reader)?;
    decoder.fill(u64::MAX)?;
    Ok((decoder.bytes, decoder.layout))
}

/// Splits the start of a value into its layout and its bytes, if the start is long enough.
pub(super) fn split_header(mut start: &[u8]) -> Option<(u32, &[u8])> {
    let layout = Decoder::of::<()>(&mut start).ok()?.layout;
    Some((layout, start))
}

pub(crate) fn read_value<T: DeserializeOwned>(reader: &mut dyn Read) -> io::Result<T> {
    let mut decoder = Decoder::of::<T>(reader)?;
    decoder.fill(u64::MAX)?;
    let value = decoder.take()?;
    decoder.finish().map(|()| value)
}

/// Decodes the parts of one value in turn.
pub(crate) struct Decoder<'a> {
    reader: &'a mut dyn Read,
    /// The type of the whole value, for errors.
    name: &'static str,
    layout: u32,
    unread: u64,
    bytes: Vec<u8>,
    /// How many of `bytes` are decoded.
    used: usize,
}

impl<'a> Decoder<'a> {
    pub(crate) fn of<Whole>(reader: &'a mut dyn Read) -> io::Result<Self> {
        Self::named(core::any::type_name::<Whole>(), reader)
    }

    #[inline(never)]
    fn named(name: &'static str, reader: &'a mut dyn Read) -> io::Result<Self> {
        let [length] = read_words(reader)?;
        let [layout] = if length & HAS_LAYOUT == 0 { [0] } else { read_words(reader)? };
        let (unread, layout) = (length & !HAS_LAYOUT, u32::try_from(layout).map_err(invalid)?);
        Ok(Self { reader, name, layout, unread, bytes: Vec::new(), used: 0 })
    }

    /// Reads up to `wanted` more bytes. The buffer grows with those that are really there, whatever
    /// the length claims.
    fn fill(&mut self, wanted: u64) -> io::Result<()> {
        self.bytes.drain(..core::mem::take(&mut self.used));
        let wanted = wanted.min(self.unread);
        if (&mut *self.reader).take(wanted).read_to_end(&mut self.bytes)? as u64 != wanted {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        self.unread -= wanted;
        Ok(())
    }

    pub(crate) fn take<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        if self.unread > 0 && self.bytes.len() - self.used < PIECE_BYTES / 2 {
            self.fill(PIECE_BYTES as u64)?;
        }
        loop {
            let bytes = &self.bytes[self.used..];
            match in_layout(self.layout, || postcard::take_from_bytes(bytes)).0 {
                Ok((part, rest)) => {
                    self.used = self.bytes.len() - rest.len();
                    return Ok(part);
                }
                Err(error) => self.read_more(&error)?,
            }
        }
    }

    /// Doubles the bytes that have failed to decode, because a type may report missing bytes as any
    /// error. Reports `error` if there are no more.
    #[cold]
    fn read_more(&mut self, error: &postcard::Error) -> io::Result<()> {
        match error {
            _ if self.unread > 0 => self.fill((self.bytes.len() - self.used) as u64),
            postcard::Error::WontImplement => {
                Err(self.error("it needs a self-describing format, as #[serde(tag)] does"))
            }
            _ => Err(self.error(&error.to_string())),
        }
    }

    #[inline(never)]
    pub(crate) fn finish(self) -> io::Result<()> {
        if self.unread > 0 || self.used < self.bytes.len() {
            return Err(self.error("the data is longer than its type"));
        }
        Ok(())
    }

    fn error(&self, why: &str) -> io::Error {
        invalid(format!("cannot decode {}: {why}", short(self.name)))
    }
}

pub(super) fn invalid(error: impl Into<Box<dyn core::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, error)
}
