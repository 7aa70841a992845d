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
use super::pool::Parts;
pub use quorate_base::frame::run::reply_word;
use quorate_base::frame::run::{LENGTH_BYTES, REPLY_LENGTH_SHIFT};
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

/// The commands of a request, read in place. As an iterator, it ends before an impossible length.
#[derive(Clone, Debug)]
pub struct Commands<'p> {
    /// The length of the next command. `None` after the last one.
    first_bytes: Option<u32>,
    /// That command, and then the others, each after its length.
    rest: Parts<'p>,
}

impl<'p> Commands<'p> {
    #[inline]
    #[must_use]
    pub fn new(request: &RequestHeader, payload: Parts<'p>) -> Self {
        Self { first_bytes: Some(request.first_command_bytes()), rest: payload }
    }
    /// The size of the remaining commands with their lengths, as a frame holds them.
    #[inline]
    #[must_use]
    pub fn stored_bytes(&self) -> usize {
        self.first_bytes.map_or(0, |_| LENGTH_BYTES + self.rest.len())
    }
    /// Fills `items` with the first of those bytes.
    #[inline]
    pub fn copy_to(self, items: &mut [u8]) {
        let (length, rest) = items.split_at_mut(LENGTH_BYTES);
        length.copy_from_slice(&self.first_bytes.unwrap_or(0).to_le_bytes());
        self.rest.truncated(rest.len()).copy_to(rest);
    }
    /// Whether these are exactly `count` commands of at most `longest` bytes, and they fit in a run.
    #[must_use]
    pub fn are_exactly(mut self, count: u64, longest: usize) -> bool {
        let Some(first_bytes) = self.first_bytes else { return count == 0 };
        let bytes = self.stored_bytes();
        if bytes > RUN_BYTES_MAX || (bytes > longest && self.clone().any(|it| it.len() > longest)) {
            return false;
        }
        // The offset of the next length in `rest`.
        let mut at = first_bytes as usize;
        let mut found = 1_u64;
        loop {
            // Most lengths lie within one piece, so they have a loop of their own.
            let piece = self.rest.front();
            while let Some(length) = piece.get(at..at + LENGTH_BYTES).and_then(<[u8]>::first_chunk)
            {
                at += LENGTH_BYTES + u32::from_le_bytes(*length) as usize;
                found = found.wrapping_add(1);
            }
            if at >= self.rest.len() {
                return at == self.rest.len() && found == count;
            }
            self.rest.advance(at);
            let Some(length) = self.rest.first_bytes() else { return false };
            at = LENGTH_BYTES + u32::from_le_bytes(length) as usize;
            found += 1;
        }
    }
}

impl<'p> Iterator for Commands<'p> {
    type Item = Parts<'p>;

    #[inline(always)]
    fn next(&mut self) -> Option<Parts<'p>> {
        let length = self.first_bytes.take()? as usize;
        let command = self.rest.split_front(length, 0..length)?;
        self.first_bytes = self.rest.first_bytes().map(u32::from_le_bytes);
        self.rest.split_front(LENGTH_BYTES, 0..0);
        Some(command)
    }

    #[inline]
    fn nth(&mut self, mut skipped: usize) -> Option<Parts<'p>> {
        while skipped > 0 {
            // The commands whose lengths lie within one piece are skipped as one long command.
            let mut bytes = self.first_bytes? as usize;
            let piece = self.rest.front();
            while skipped > 1
                && let Some(length) = piece.get(bytes..).and_then(<[u8]>::first_chunk)
            {
                bytes += LENGTH_BYTES + u32::from_le_bytes(*length) as usize;
                skipped -= 1;
            }
            self.first_bytes = u32::try_from(bytes).ok();
            self.next()?;
            skipped -= 1;
        }
        self.next()
    }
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
        let (reply, rest) = rest.split_at_checked((word >> REPLY_LENGTH_SHIFT) as usize)?;
        self.0 = rest;
        Some(((word & REJECTED != 0).then_some(word as u16), reply))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use zerocopy::FromZeros;

    use super::*;
    use crate::channel::loans::Lent;
    use crate::channel::pool::{Chain, Claim, Pool};
    use quorate_base::frame::run::Items;
    use quorate_base::types::Position;

    proptest! {
        /// The payload is partly borrowed and partly in small chunks, and may be damaged.
        #[test]
        fn scattered_run_reads_as_a_contiguous_one(
            lengths in prop::collection::vec(0_u32..90, 1..12),
            piece in 1_usize..200,
            borrowed: u64,
            damage in prop::option::of((4_usize..400, any::<u8>())),
            longest in 70_usize..200,
        ) {
            let item = |length: &u32| [&length.to_le_bytes()[..], &vec![*length as u8; *length as usize]].concat();
            let mut items: Vec<u8> = lengths.iter().flat_map(item).collect();
            match damage {
                Some((at, byte)) if at < items.len() => items[at] = byte,
                Some((_, byte)) => items.push(byte),
                None => {}
            }
            let payload = &items[LENGTH_BYTES..];
            let end = Position(payload.len() as u64);
            let mut pool = Pool::new(0, 256);
            let mut chain = Chain::new(Position(0));
            chain.cover(&mut pool, end, Claim::Ordinary).unwrap();
            for (n, bytes) in payload.chunks(piece).enumerate() {
                let lent = if borrowed >> (n % 64) & 1 == 1 { Lent::one(payload) } else { Lent::NONE };
                chain.borrow_or_write(&mut pool, 0, &lent, Position((n * piece) as u64), bytes);
            }
            let request = RequestHeader { reserved: (lengths[0] as u16).into(), ..RequestHeader::new_zeroed() };
            // The second pass follows the recall.
            for lent in [Lent::one(payload), Lent::NONE] {
                let commands = Commands::new(&request, chain.parts(&pool, &lent, Position(0), end));
                let count = lengths.len() as u64;
                let is_valid = Items(&items).are_exactly(count) && Items(&items).all(|it| it.len() <= longest);
                prop_assert_eq!(commands.clone().are_exactly(count, longest), is_valid);
                let each: Vec<Vec<u8>> = commands.clone().map(|it| it.flatten().copied().collect()).collect();
                for place in 0..=each.len() {
                    let rest = commands.clone().skip(place);
                    let rest: Vec<Vec<u8>> = rest.map(|it| it.flatten().copied().collect()).collect();
                    prop_assert_eq!(&rest, &each[place..]);
                }
                prop_assert_eq!(each, Items(&items).collect::<Vec<_>>());
                let mut copy = vec![0; commands.stored_bytes()];
                commands.copy_to(&mut copy);
                prop_assert_eq!(&copy, &items);
                chain.recall(&mut pool, &lent, Position(0));
            }
        }
    }
}
