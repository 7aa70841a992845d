//! The JSON of a Rust value, for the types whose text form the schema does not know.

use std::io::{self, Write};

use serde::Serialize;
use serde_json::ser::Formatter;

/// Writes integers beyond 64 bits as strings, as [`Schema::decode`](super::Schema::decode) does.
pub(super) fn to_json(value: &impl Serialize) -> Option<String> {
    let mut text = Vec::new();
    let formatter = WideIntegers { is_in_string: false };
    value.serialize(&mut serde_json::Serializer::with_formatter(&mut text, formatter)).ok()?;
    String::from_utf8(text).ok()
}

struct WideIntegers {
    /// The key of a map has its quotes already.
    is_in_string: bool,
}

impl Formatter for WideIntegers {
    fn begin_string<W: Write + ?Sized>(&mut self, writer: &mut W) -> io::Result<()> {
        self.is_in_string = true;
        writer.write_all(b"\"")
    }
    fn end_string<W: Write + ?Sized>(&mut self, writer: &mut W) -> io::Result<()> {
        self.is_in_string = false;
        writer.write_all(b"\"")
    }
    fn write_i128<W: Write + ?Sized>(&mut self, writer: &mut W, value: i128) -> io::Result<()> {
        let is_bare = self.is_in_string || (i64::MIN.into()..=u64::MAX.into()).contains(&value);
        if is_bare { write!(writer, "{value}") } else { write!(writer, "\"{value}\"") }
    }
    fn write_u128<W: Write + ?Sized>(&mut self, writer: &mut W, value: u128) -> io::Result<()> {
        let is_bare = self.is_in_string || u64::try_from(value).is_ok();
        if is_bare { write!(writer, "{value}") } else { write!(writer, "\"{value}\"") }
    }
}
