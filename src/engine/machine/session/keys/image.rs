//! The keys in a snapshot: `count | clock | time of the last tick`, and then each row, the oldest first, as
//! `owner | key (2 words) | digest | entry | birth and length | code and state`, followed by its result.

use std::io::{self, Read, Write};

use super::{Key, Keyed, Keys, Row, RowState};
use crate::service::Rejection;
use crate::service::image::{read_words, require, write_words};
use crate::session::replies::Answer;
use quorate_base::limits::REPLY_BYTES_MAX;
use quorate_base::types::{Sequence, Timestamp};

impl Row {
    pub(super) fn words(&self) -> [u64; 7] {
        let hash = u128::from_le_bytes(self.key.hash);
        [
            self.key.owner,
            hash as u64,
            (hash >> 64) as u64,
            self.digest,
            self.sequence.0,
            u64::from(self.born) | u64::from(self.result.length) << 32,
            u64::from(self.code) | u64::from(self.is_rejected) << 16 | (self.state as u64) << 24,
        ]
    }
}

impl Keys {
    pub(in crate::session) fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        write_words(writer, &[self.count as u64, self.clock_ns, self.ticked_at.0])?;
        let row = |at: u32| self.rows.get(at as usize);
        core::iter::successors(row(self.by_age.oldest), |it| row(it.next)).try_for_each(|it| {
            write_words(writer, &it.words())?;
            it.result.copy(&self.store, |piece| writer.write_all(piece))
        })
    }

    /// Removes all keys, and keeps the limit and the room.
    pub(in crate::session) fn clear(&mut self) {
        *self = Self { limit: self.limit, room: self.room, ..Self::new() };
    }

    /// Fills an empty table.
    pub(in crate::session) fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        let [count, clock_ns, ticked_at] = read_words(reader)?;
        require(count <= self.limit as u64, "number of idempotency keys", count)?;
        self.clock_ns = clock_ns;
        self.ticked_at = Timestamp(ticked_at);
        let mut result = Vec::new();
        for _ in 0..count {
            let [owner, low, high, digest, sequence, sizes, flags] = read_words(reader)?;
            let length = sizes >> 32;
            require(length <= REPLY_BYTES_MAX as u64, "length of a key's result", length)?;
            result.resize(length as usize, 0);
            reader.read_exact(&mut result)?;
            let hash = (u128::from(low) | u128::from(high) << 64).to_le_bytes();
            let key = Key { owner, hash };
            let is_lease = flags >> 24 == RowState::Lease as u64;
            let is_rejected = flags >> 16 & 1 == 1;
            let answer = if is_rejected {
                Answer::Rejected(Rejection(flags as u16))
            } else {
                Answer::Applied
            };
            let command = Keyed { key, digest, deadline: None, is_lease };
            let mut row = Row::new(&command, Sequence(sequence), sizes as u32, answer);
            if flags >> 24 == RowState::LacksResult as u64 {
                row.state = RowState::LacksResult;
            }
            let has_result = row.state == RowState::HasResult;
            let is_valid = row.words()[6] == flags && (has_result || length == 0);
            require(is_valid, "state of an idempotency key", flags)?;
            self.push(row, &result);
        }
        Ok(())
    }
}
