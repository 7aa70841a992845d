//! Finds messages in a byte stream, and frames outgoing ones.

use super::Version;
use super::value::{number, split_once, time_text, to_buffer};
use quorate_base::types::Timestamp;

pub(super) const SOH: u8 = 1;
/// The largest `BodyLength` of an inbound message.
pub const BODY_BYTES_MAX: usize = 30_000;
/// The same for a counterparty that a gateway dials. The fields of such a message fit into one command.
pub const DIALLED_BODY_BYTES_MAX: usize = 256 << 10;
const START: &[u8] = b"8=FIX";
/// `BeginString` and `BodyLength` end within this many bytes.
const PREFIX_BYTES_MAX: usize = 48;
pub const TRAILER_BYTES: usize = 7;

/// What a byte stream starts with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Frame<'a> {
    /// A message with a correct length and checksum.
    Message {
        /// The value of `BeginString`.
        version: &'a [u8],
        /// The fields from `MsgType` up to the checksum.
        body: &'a [u8],
        /// The size of the whole message.
        bytes: usize,
    },
    /// This many bytes are no message.
    Garbled(usize),
    /// `BodyLength` has this value, which exceeds [`BODY_BYTES_MAX`].
    Oversize(u64),
    /// More bytes are needed.
    Incomplete,
}

impl<'a> Frame<'a> {
    /// Examines the start of `stream`.
    #[must_use]
    pub fn read(stream: &'a [u8]) -> Self {
        Self::read_up_to(stream, BODY_BYTES_MAX)
    }

    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn read_up_to(stream: &'a [u8], body_bytes_max: usize) -> Self {
        let may_start = |&at: &usize| stream[at..].iter().zip(START).all(|(a, b)| a == b);
        if let skipped @ 1.. = (0..stream.len()).find(may_start).unwrap_or(stream.len()) {
            return Self::Garbled(skipped);
        }
        let prefix = &stream[..stream.len().min(PREFIX_BYTES_MAX)];
        let fields =
            split_once(prefix, SOH).and_then(|(first, rest)| Some((first, split_once(rest, SOH)?)));
        let Some((first, (second, rest))) = fields else {
            let is_full = prefix.len() == PREFIX_BYTES_MAX;
            return if is_full { Self::Garbled(1) } else { Self::Incomplete };
        };
        let Some(length) = second.strip_prefix(b"9=").and_then(number) else {
            return Self::Garbled(1);
        };
        if length > body_bytes_max as u64 {
            return Self::Oversize(length);
        }
        let start = prefix.len() - rest.len();
        let end = start + length as usize;
        let Some(found) = stream.get(end..end + TRAILER_BYTES) else { return Self::Incomplete };
        let body = &stream[start..end];
        if found != trailer(&stream[..end]) || !body.starts_with(b"35=") || !body.ends_with(&[SOH])
        {
            // All of the body is skipped, because a data field may contain another message.
            return Self::Garbled(end);
        }
        Self::Message { version: &first[2..], body, bytes: end + TRAILER_BYTES }
    }

    /// Appends a FIX 4.4 message whose body consists of `parts`.
    pub fn write(parts: &[&[u8]], out: &mut Vec<u8>) {
        Self::write_as(Version::Fix44, parts, out);
    }

    /// Appends a message of any version whose body consists of `parts`.
    pub fn write_as(version: Version, parts: &[&[u8]], out: &mut Vec<u8>) {
        let begin = ("8=", version.begin_string());
        let (start, length) = (out.len(), parts.iter().map(|part| part.len()).sum::<usize>());
        out.extend_from_slice(&to_buffer((begin, ("\x019=", (length, "\x01")))));
        for part in parts {
            out.extend_from_slice(part);
        }
        out.extend(trailer(&out[start..]));
    }
}

/// Finds a field without a dictionary, which only the Logon's own fields can select.
#[inline]
#[must_use]
pub fn find_field(body: &[u8], tag: u32) -> Option<&[u8]> {
    // The type of an outbound message is asked for many times.
    if let (35, [b'3', b'5', b'=', kind, SOH, ..]) = (tag, body)
        && *kind != SOH
    {
        return Some(core::slice::from_ref(kind));
    }
    let mut fields = body.split(|&byte| byte == SOH).filter_map(|field| split_once(field, b'='));
    fields.find(|&(found, _)| number(found) == Some(tag.into())).map(|(_, value)| value)
}

/// Advances `SendingTime` to `now` in those of a batch's messages that start at or after the offset
/// `sent`. The batch holds whole messages from `Stored::write`.
pub fn restamp(batch: &mut [u8], sent: usize, now: Timestamp) {
    let (time, mut start) = (time_text(now), 0);
    while let Some((offset, bytes)) = locate_time(&batch[start..]) {
        if start >= sent {
            let (text, checksum) = batch[start..start + bytes].split_at_mut(bytes - TRAILER_BYTES);
            let field = &mut text[offset..offset + time.len()];
            // The time never goes back, so `OrigSendingTime` stays valid. Later messages are newer.
            if *field >= time[..] {
                return;
            }
            field.copy_from_slice(&time);
            checksum.copy_from_slice(&trailer(text));
        }
        start += bytes;
    }
}

/// Returns where the first message has the value of `SendingTime`, and that message's size.
fn locate_time(batch: &[u8]) -> Option<(usize, usize)> {
    const FIELD: &[u8] = b"\x0152=";
    let (_, rest) = split_once(batch, SOH)?;
    let (length, body) = split_once(rest.strip_prefix(b"9=")?, SOH)?;
    let start = batch.len() - body.len();
    let field = body.windows(FIELD.len()).position(|found| found == FIELD)?;
    Some((start + field + FIELD.len(), start + number(length)? as usize + TRAILER_BYTES))
}

fn trailer(message: &[u8]) -> [u8; TRAILER_BYTES] {
    let sum = message.iter().copied().fold(0, u8::wrapping_add);
    [b'1', b'0', b'=', b'0' + sum / 100, b'0' + sum / 10 % 10, b'0' + sum % 10, SOH]
}
