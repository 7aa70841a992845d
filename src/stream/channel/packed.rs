//! Runs on a client channel: several commands, or their replies, in one message.
//!
//! ```text
//! request  header: flags = commands - 1, reserved = first length | first command | (length u32, command)*
//! answer   header: first number and first sequence              | (word u32, reply)*
//! ```
//!
//! Numbers and sequences are consecutive. A reply's word has its length in the top 15 bits, bit 16
//! set if it was rejected, and the rejection code in the low 16 bits.

use super::message::RequestHeader;
use quorate_base::frame::run::{Items, LENGTH_BYTES};
use quorate_base::limits::RUN_BYTES_MAX;

/// [`RequestHeader::kind`] of a run of commands.
pub const REQUEST_RUN: u8 = 6;
/// [`AnswerHeader::outcome`](super::message::AnswerHeader::outcome) of a run of replies. Only a
/// channel that has sent a run gets one.
pub const ANSWER_RUN: u8 = 10;
/// Longer commands and replies travel alone.
pub const PACKED_BYTES_MAX: usize = RUN_BYTES_MAX / 4;
/// The longest payload of a request. The first length is in the header.
pub const REQUEST_BYTES_MAX: usize = RUN_BYTES_MAX - LENGTH_BYTES;
const LENGTH_SHIFT: u32 = 17;
const REJECTED: u32 = 1 << 16;

impl RequestHeader {
    /// The number of commands in a run, from 1 to 256.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn run_commands(&self) -> u64 {
        self.further_commands() + 1
    }

    /// The number of commands that follow the first one of a run.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn further_commands(&self) -> u64 {
        u64::from(self.flags)
    }

    /// The length of a run's first command, in bytes.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn first_command_bytes(&self) -> u32 {
        u32::from(self.reserved.get())
    }
}

/// Turns the header of a command into that of a run, with `further` commands in `more` bytes.
#[inline]
pub fn extend(header: &mut RequestHeader, further: u8, more: usize) {
    header.reserved.set((header.length.get() as usize - size_of::<RequestHeader>()) as u16);
    header.length += more as u32;
    (header.kind, header.flags) = (REQUEST_RUN, further);
}

/// Whether `items` is exactly `count` commands of at most `longest` bytes, each after its length.
#[inline]
#[must_use]
pub fn holds_commands(items: &[u8], count: u64, longest: usize) -> bool {
    Items(items).are_exactly(count)
        && (items.len() <= longest || Items(items).all(|item| item.len() <= longest))
}

/// The word before a reply. `answer` is 0, or the rejection code with bit 16 set.
#[inline(always)]
#[must_use]
pub fn reply_word(length: u32, answer: u32) -> [u8; LENGTH_BYTES] {
    (length << LENGTH_SHIFT | answer).to_le_bytes()
}

/// Iterates over the rejection codes and replies in a payload. It ends before an impossible length.
#[derive(Clone, Debug)]
pub struct Replies<'a>(pub &'a [u8]);

impl<'a> Iterator for Replies<'a> {
    type Item = (Option<u16>, &'a [u8]);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        let (word, rest) = self.0.split_first_chunk()?;
        let word = u32::from_le_bytes(*word);
        let (reply, rest) = rest.split_at_checked((word >> LENGTH_SHIFT) as usize)?;
        self.0 = rest;
        Some(((word & REJECTED != 0).then_some(word as u16), reply))
    }
}
