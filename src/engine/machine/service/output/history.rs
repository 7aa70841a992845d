//! Where each stream stood when a generation ended.
//!
//! A forced recovery may lose committed entries, and the next generation then gives their message
//! numbers to other messages. A subscriber of an earlier generation may resume only if it has
//! received nothing beyond that generation's [`Cut`].

use std::io::{self, Read, Write};

use super::Reserved;
use crate::service::hash::Fingerprint;
use crate::service::image::{read_words, require, write_words};
use quorate_base::limits::{GENERATIONS_KEPT, STREAMS_MAX};
use quorate_base::types::{Generation, Sequence};

/// The end of an earlier generation in this history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Cut<'a> {
    /// The generation that ended.
    pub generation: Generation,
    /// Its last entry.
    pub last_entry: Sequence,
    /// The last message number of each stream, by index. Streams that began later are missing.
    pub last: &'a [u64],
}

#[derive(Clone, Debug)]
pub(super) struct History {
    generation: Generation,
    /// Each cut's generation, last entry and number of streams, oldest first.
    ends: Reserved<(Generation, Sequence, usize)>,
    /// The [`Cut::last`] of all cuts, concatenated.
    numbers: Reserved<u64>,
    hash: u64,
}

impl History {
    pub(super) fn new() -> Self {
        Self {
            generation: Generation::default(),
            ends: Reserved::new(GENERATIONS_KEPT),
            numbers: Reserved::new(GENERATIONS_KEPT * STREAMS_MAX),
            hash: 0,
        }
    }

    pub(super) fn generation(&self) -> Generation {
        self.generation
    }

    pub(super) fn cuts(&self) -> impl Iterator<Item = Cut<'_>> {
        let mut numbers = &self.numbers.0[..];
        self.ends.0.iter().map(move |&(generation, last_entry, streams)| {
            let last = numbers.split_off(..streams).expect("each cut has its numbers");
            Cut { generation, last_entry, last }
        })
    }

    pub(super) fn reset(&mut self, generation: Generation) {
        self.ends.0.clear();
        self.numbers.0.clear();
        self.set_generation(generation);
    }

    /// Ends the current generation after `last_entry`, with the streams at `last`.
    pub(super) fn enter(&mut self, generation: Generation, last_entry: Sequence, last: &[u64]) {
        if self.ends.0.len() == GENERATIONS_KEPT {
            let (.., streams) = self.ends.0.remove(0);
            self.numbers.0.drain(..streams);
        }
        self.ends.0.push((self.generation, last_entry, last.len()));
        self.numbers.0.extend_from_slice(last);
        self.set_generation(generation);
    }

    pub(super) fn hash(&self) -> u64 {
        self.hash
    }

    /// Writes `generation u64 | count u64`, and for each cut `generation | last entry | streams |
    /// the last number of each stream`, all `u64`.
    pub(super) fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        write_words(writer, &[self.generation.to_u64(), self.ends.0.len() as u64])?;
        self.cuts().try_for_each(|Cut { generation, last_entry, last }| {
            write_words(writer, &[generation.to_u64(), last_entry.0, last.len() as u64])?;
            write_words(writer, last)
        })
    }

    /// Fills an empty history. `streams_now` is the number of streams in the same snapshot.
    pub(super) fn restore(&mut self, reader: &mut dyn Read, streams_now: usize) -> io::Result<()> {
        let [current, count] = read_words(reader)?;
        require(count <= GENERATIONS_KEPT as u64, "number of generations", count)?;
        for _ in 0..count {
            let [generation, last_entry, streams] = read_words(reader)?;
            require(streams <= streams_now as u64, "stream count of a generation", streams)?;
            let generation = Generation::from_u64(generation);
            self.ends.0.push((generation, Sequence(last_entry), streams as usize));
            for _ in 0..streams {
                self.numbers.0.extend(read_words::<1>(reader)?);
            }
        }
        self.set_generation(Generation::from_u64(current));
        Ok(())
    }

    fn set_generation(&mut self, generation: Generation) {
        let add = |hash: Fingerprint, cut: Cut<'_>| {
            let hash = hash.pair(cut.generation.to_u64(), cut.last_entry.0);
            cut.last.iter().copied().fold(hash.word(cut.last.len() as u64), Fingerprint::word)
        };
        self.hash = self.cuts().fold(Fingerprint::new(generation.to_u64()), add).finish();
        self.generation = generation;
    }
}
