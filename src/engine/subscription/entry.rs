//! The packets of a subscription to all streams. Each has what one log entry published for the
//! subscriber, so a subscriber never holds part of an entry. One without messages only moves the position.
//!
//! `docs/reference/output-protocols.md` has the layout.

use quorate_base::frame::lineage::Fingerprint;
use quorate_base::frame::output::{NAME_BYTES, StreamName};
use quorate_base::limits::{ENTRY_OUTPUT_BYTES_MAX, MESSAGE_OVERHEAD_BYTES, REJECTION_BYTES_MAX};

const HEADER_BYTES: usize = size_of::<u64>();
/// Two numbers, two lengths and the stream's name.
const PREFIX_BYTES_MAX: usize = 2 * size_of::<u64>() + 3 + NAME_BYTES;
/// Empty messages of streams with long names grow the most.
pub(super) const BYTES_MAX: usize = Fingerprint::BYTES
    + HEADER_BYTES
    + ENTRY_OUTPUT_BYTES_MAX / MESSAGE_OVERHEAD_BYTES * PREFIX_BYTES_MAX
    + 2 * REJECTION_BYTES_MAX;

/// One message of an entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Published<'a> {
    /// The overall number after which a subscriber resumes once it has handled this message.
    pub overall: u64,
    pub stream: StreamName,
    pub number: u64,
    pub bytes: &'a [u8],
    pub ends_entry: bool,
}

/// Starts the packet of an entry whose last message has the overall number `last`.
pub(super) fn begin(packet: &mut Vec<u8>, last: u64) {
    packet.clear();
    packet.extend_from_slice(&last.to_be_bytes());
}

pub(super) fn append(
    packet: &mut Vec<u8>,
    overall: u64,
    (stream, number): (&StreamName, u64),
    bytes: &[u8],
) {
    let name = stream.as_str().as_bytes();
    packet.extend_from_slice([overall, number].map(u64::to_be_bytes).as_flattened());
    packet.push(name.len() as u8);
    packet.extend_from_slice(name);
    packet.extend_from_slice(&(bytes.len() as u16).to_be_bytes());
    packet.extend_from_slice(bytes);
}

fn take<const BYTES: usize>(rest: &mut &[u8]) -> Option<[u8; BYTES]> {
    rest.split_off(..BYTES)?.try_into().ok()
}

fn take_message<'a>(rest: &mut &'a [u8]) -> Option<Published<'a>> {
    let (overall, number) = (u64::from_be_bytes(take(rest)?), u64::from_be_bytes(take(rest)?));
    let [length] = take(rest)?;
    let stream = StreamName::parse(rest.split_off(..usize::from(length))?).ok()?;
    let length = u16::from_be_bytes(take(rest)?);
    let bytes = rest.split_off(..usize::from(length))?;
    Some(Published { overall, stream, number, bytes, ends_entry: rest.is_empty() })
}

/// The overall number of the entry's last message, if the packet is valid and starts at `next` or later.
pub(super) fn check(mut packet: &[u8], mut next: u64) -> Option<u64> {
    let last = u64::from_be_bytes(take(&mut packet)?);
    let is_new = (next..u64::MAX).contains(&last);
    while is_new && !packet.is_empty() {
        let message = take_message(&mut packet).filter(|it| (next..=last).contains(&it.overall))?;
        next = message.overall + 1;
    }
    is_new.then_some(last)
}

/// The messages in a packet that a follower has returned.
pub fn messages(mut packet: &[u8]) -> impl Iterator<Item = Published<'_>> {
    let last = take(&mut packet).map_or(0, u64::from_be_bytes);
    core::iter::from_fn(move || {
        let message = take_message(&mut packet)?;
        Some(if message.ends_entry { Published { overall: last, ..message } } else { message })
    })
}
