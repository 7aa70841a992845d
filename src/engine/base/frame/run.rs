//! Runs: consecutive commands that share a frame, from feature level 4.
//!
//! A run is a [`Kind::Command`](super::Kind::Command) frame whose `flags` is the number of commands
//! after the first, and whose `sequence` is the last command's. Its payload is the first command's
//! [`CommandPrefix`], and then each command after its length, a little-endian `u32`.
//!
//! From feature level 5, a *mixed run* holds commands of several sessions. Its first prefix is
//! zero, and each command has its own: see [`FrameHeader::is_mixed_run`].
//!
//! Each command is an entry of its own: the state does not depend on how commands were packed. The
//! entries of a run share its term, timestamp and checksum. The first has the frame's position, and
//! the others have the odd *inner positions* that follow it. So positions order all entries.

pub mod commands;
pub mod mixed;

use core::ops::Range;

use zerocopy::FromBytes;

pub use self::commands::commands;
use super::header::UNPACKED;
use super::payload::CommandPrefix;
use super::{FrameHeader, Predecessor};
use crate::limits::{COMMAND_PREFIX_BYTES, FRAME_HEADER_BYTES, RUN_BYTES_MAX, RUN_COMMANDS_MAX};
use crate::types::{Position, Sequence};

/// The size of the length before each command.
pub const LENGTH_BYTES: usize = size_of::<u32>();
/// The bytes of a run before its first command's length.
const HEAD_BYTES: usize = FRAME_HEADER_BYTES + COMMAND_PREFIX_BYTES;
/// Every inner position lies less than this after the start of its run.
pub const INNER_REACH: u64 = 2 * RUN_COMMANDS_MAX as u64;
const _: () = assert!(super::span((HEAD_BYTES + RUN_BYTES_MAX) as u32) < UNPACKED as u64);

/// Where a reply's length starts in its word.
pub const REPLY_LENGTH_SHIFT: u32 = 17;

/// The word before a reply in a run of replies. `answer` is 0, or the rejection code with bit 16 set.
#[inline(always)]
#[must_use]
pub fn reply_word(length: u32, answer: u32) -> [u8; LENGTH_BYTES] {
    (length << REPLY_LENGTH_SHIFT | answer).to_le_bytes()
}

/// Whether `position` can only be that of a command inside a run.
#[inline]
#[must_use]
pub const fn is_inner(position: Position) -> bool {
    position.0 % 2 == 1
}

/// The position of entry `index`, counted from 0, of the frame at `frame`.
#[inline(always)]
#[must_use]
pub const fn entry_position(frame: Position, index: u64) -> Position {
    Position(frame.0.wrapping_add(index.wrapping_mul(2).saturating_sub(1)))
}

/// The number of entries of the frame at `frame` whose positions are below `position`.
#[must_use]
pub fn entries_below(frame: Position, header: &FrameHeader, position: Position) -> u64 {
    if position <= frame { 0 } else { (position.since(frame) / 2 + 1).min(header.entries()) }
}

/// The index of the entry that has exactly `position`, in the frame at `frame`.
#[must_use]
pub fn index_at(frame: Position, header: &FrameHeader, position: Position) -> Option<u64> {
    let index = entries_below(frame, header, position);
    (index < header.entries() && entry_position(frame, index) == position).then_some(index)
}

/// Whether `position` lies in the run at `frame`, but is neither the position of one of its commands
/// nor one more than that. Only arithmetic with byte lengths gives such a position.
#[must_use]
pub fn is_past_commands(frame: Position, header: &FrameHeader, position: Position) -> bool {
    header.is_run()
        && position > entry_position(frame, header.entries() - 1).plus(1)
        && position < frame.plus(header.frame_span())
}

/// The end of entry `sequence` of the frame at `frame`.
#[inline]
#[must_use]
pub fn entry_end(frame: Position, header: &FrameHeader, sequence: Sequence) -> Predecessor {
    let position = if sequence == header.sequence() {
        frame.plus(header.frame_span())
    } else {
        entry_position(frame, sequence.0 + 1 - header.first_sequence().0)
    };
    Predecessor { position, sequence, term: header.term(), chain: header.chain() }
}

/// The log bytes that store each command of the verified run at `frame`. The first command also has
/// the frame's header and prefix, and the last its alignment.
pub fn stored_ranges(frame: Position, payload: &[u8]) -> impl Iterator<Item = Range<Position>> {
    let (mut start, mut end, length) = (frame, HEAD_BYTES, FRAME_HEADER_BYTES + payload.len());
    Items(payload.get(COMMAND_PREFIX_BYTES..).unwrap_or_default()).map(move |command| {
        end += LENGTH_BYTES + command.len();
        let next = frame.plus(if end == length { super::span(end as u32) } else { end as u64 });
        core::mem::replace(&mut start, next)..next
    })
}

/// Changes the header of a verified run so that it ends with its entry `last`, and returns the new
/// payload. The caller must compute the checksum.
pub fn shorten(header: &mut FrameHeader, payload: &[u8], last: Sequence) -> Vec<u8> {
    let further = last.0 - header.first_sequence().0;
    let (prefix, commands) = payload.split_at(COMMAND_PREFIX_BYTES);
    let kept = Items(commands).take(further as usize + 1);
    let bytes: usize = kept.map(|command| LENGTH_BYTES + command.len()).sum();
    // A single command is no run, and has no length before it.
    let start = if further == 0 { LENGTH_BYTES } else { 0 };
    // That of a mixed run has its own prefix.
    let prefix: &[u8] = if further == 0 && header.is_mixed_run() { &[] } else { prefix };
    let payload = [prefix, &commands[start..bytes]].concat();
    if header.is_mixed_run() {
        *header = header.with_mixed_commands(further as u8);
    }
    header.length.set((FRAME_HEADER_BYTES + payload.len()) as u32);
    (header.flags, header.sequence) = (further as u8, last.0.into());
    payload
}

/// Iterates over commands that each follow their length. It ends before an impossible length.
#[derive(Clone, Debug)]
pub struct Items<'a>(pub &'a [u8]);

impl Items<'_> {
    /// Whether there are `count` commands, and no further bytes.
    #[inline]
    pub fn are_exactly(&self, count: u64) -> bool {
        let (mut at, mut found) = (0, 0_u64);
        while let Some(length) = self.0.get(at..at + LENGTH_BYTES).and_then(<[u8]>::first_chunk) {
            let length = u32::from_le_bytes(*length);
            (at, found) = (at + LENGTH_BYTES + length as usize, found.wrapping_add(1));
        }
        (at, found) == (self.0.len(), count)
    }
}

impl<'a> Iterator for Items<'a> {
    type Item = &'a [u8];

    #[inline(always)]
    fn next(&mut self) -> Option<&'a [u8]> {
        let (length, rest) = self.0.split_first_chunk()?;
        let (item, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        self.0 = rest;
        Some(item)
    }
}

/// Whether `payload` holds the commands that `header` counts, and their size and numbers are within
/// the limits.
#[inline(never)]
pub(super) fn is_well_formed(header: &FrameHeader, payload: &[u8]) -> bool {
    let commands = header.entries();
    if header.is_mixed_run() {
        return mixed::is_well_formed(payload, commands);
    }
    let Ok((prefix, rest)) = CommandPrefix::ref_from_prefix(payload) else { return false };

    prefix.client_sequence.get().checked_add(commands).is_some()
        && rest.len() <= RUN_BYTES_MAX
        && Items(rest).are_exactly(commands)
}

/// Turns a verified run into the entries that its commands would be on their own.
#[derive(Debug, Default)]
pub struct Unpacker {
    frame: Option<(Position, FrameHeader, CommandPrefix)>,
    /// A copy of the payload. Unless the run is mixed, each command's prefix overwrites the bytes
    /// before the command.
    bytes: Vec<u8>,
    offset: usize,
    index: u64,
}

impl Unpacker {
    /// Starts on the run at `position`.
    pub fn load(&mut self, position: Position, header: &FrameHeader, payload: &[u8]) {
        let prefix = CommandPrefix::read_from_prefix(payload).ok();
        self.frame = prefix.map(|(prefix, _)| (position, *header, prefix));
        payload.clone_into(&mut self.bytes);
        (self.offset, self.index) = (COMMAND_PREFIX_BYTES, 0);
    }

    /// Drops the remaining commands.
    pub fn clear(&mut self) {
        self.frame = None;
    }

    /// The end of the last returned command, if more follow.
    #[inline]
    #[must_use]
    pub fn inside(&self) -> Option<Predecessor> {
        let (position, header, _) = self.frame.as_ref()?;
        let sequence = Sequence(header.first_sequence().0 + self.index.checked_sub(1)?);
        Some(entry_end(*position, header, sequence))
    }

    /// The position and header of the next command, which stays the next one.
    #[inline(always)]
    #[must_use]
    pub fn peek(&self) -> Option<(Position, FrameHeader)> {
        let (frame, run, _) = self.frame.as_ref()?;
        let command = Items(&self.bytes[self.offset..]).next()?;
        let head_bytes = if run.is_mixed_run() { FRAME_HEADER_BYTES } else { HEAD_BYTES };
        let length = ((head_bytes + command.len()) as u32).into();
        let position = entry_position(*frame, self.index);
        let sequence = run.first_sequence().0 + self.index;
        let span = entry_end(*frame, run, Sequence(sequence)).position.since(position);
        let version = (UNPACKED | span as u16).into();
        let sequence = sequence.into();
        Some((position, FrameHeader { length, flags: 0, version, sequence, ..*run }))
    }

    /// The position, header and payload of the next command.
    #[inline]
    pub fn next_entry(&mut self) -> Option<(Position, FrameHeader, &[u8])> {
        let (position, header) = self.peek()?;
        let (_, run, mut prefix) = self.frame?;
        let start = self.offset + LENGTH_BYTES;
        let payload_bytes = header.length() as usize - FRAME_HEADER_BYTES;
        prefix.client_sequence += self.index;
        self.index += 1;
        if self.index == run.entries() {
            self.frame = None;
        }
        if run.is_mixed_run() {
            self.offset = start + payload_bytes;
            return Some((position, header, &self.bytes[start..self.offset]));
        }
        self.offset = start + payload_bytes - COMMAND_PREFIX_BYTES;
        let payload = &mut self.bytes[start - COMMAND_PREFIX_BYTES..self.offset];
        *CommandPrefix::mut_from_prefix(payload).ok()?.0 = prefix;
        Some((position, header, payload))
    }
}
