//! FIX without a dictionary. The tools read FIX logs even in a build without the feature `fix`.

use std::fmt::Write;

pub(crate) const SOH: u8 = 1;

/// The tags that `trace` also knows by name.
const NAMES: [(&str, &str); 8] = [
    ("Account", "1"),
    ("ClOrdID", "11"),
    ("ExecID", "17"),
    ("MsgSeqNum", "34"),
    ("MsgType", "35"),
    ("OrderID", "37"),
    ("OrigClOrdID", "41"),
    ("Symbol", "55"),
];

pub(crate) fn tag_named(name: &str) -> Option<&'static str> {
    NAMES.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, tag)| *tag)
}

/// A message, with or without its framing, as printable text with `|` after each field.
pub(crate) fn text(bytes: &[u8]) -> Option<String> {
    let is_fix = (bytes.starts_with(b"35=") || bytes.starts_with(b"8=FIX")) && bytes.contains(&SOH);
    let fields = bytes.split(|byte| *byte == SOH).map(escaped);
    is_fix.then(|| fields.collect::<Vec<_>>().join("|"))
}

/// The same for an inbound message in the log, whose layout `src/engine/machine/fix/message.rs` defines.
pub(crate) fn stored_text(mut bytes: &[u8]) -> Option<String> {
    bytes.strip_prefix(&35_u32.to_le_bytes())?;
    let mut text = String::new();
    while !bytes.is_empty() {
        let (&[tag @ .., low, high, _, _], rest) = bytes.split_first_chunk::<8>()?;
        let (value, rest) = rest.split_at_checked(u16::from_le_bytes([low, high]).into())?;
        write!(text, "{}={}|", u32::from_le_bytes(tag), escaped(value)).ok()?;
        bytes = rest;
    }
    Some(text)
}

fn escaped(value: &[u8]) -> String {
    value.escape_ascii().to_string().replace('|', r"\x7c")
}

fn unescaped(text: &str) -> String {
    let mut bytes = Vec::new();
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        match (byte == b'\\').then(|| rest.next()).flatten() {
            Some(b'x') => bytes
                .extend(hex::decode(rest.by_ref().take(2).collect::<Vec<_>>()).unwrap_or_default()),
            Some(b'n') => bytes.push(b'\n'),
            Some(b'r') => bytes.push(b'\r'),
            Some(b't') => bytes.push(b'\t'),
            other => bytes.push(other.unwrap_or(byte)),
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// The tags and values of a printed message.
pub(crate) fn printed_fields(text: &str) -> Vec<(&str, String)> {
    let mut fields = Vec::new();
    for part in text.split_terminator('|') {
        if let Some((tag, value)) =
            part.split_once('=').filter(|(tag, _)| tag.parse::<u32>().is_ok())
        {
            fields.push((tag, unescaped(value)));
        } else if let Some((_, value)) = fields.last_mut() {
            // A service's own printer may leave a bar in a value.
            value.push('|');
            value.push_str(&unescaped(part));
        }
    }
    fields
}

/// The first value of a tag.
pub(crate) fn field<'a>(message: &'a [u8], tag: &str) -> Option<&'a [u8]> {
    let mut fields = message.split(|byte| *byte == SOH);
    fields.find_map(|field| field.strip_prefix(tag.as_bytes())?.strip_prefix(b"="))
}
