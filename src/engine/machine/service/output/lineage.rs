//! Records each term in the [`Lineage`], and starts a new generation of the streams wherever
//! message numbers may be reused.

use std::io::{self, Read, Write};

use super::Output;
use crate::service::hash::Fingerprint;
use crate::service::image::{read_words, require, write_words};
use quorate_base::frame::lineage::{
    FORKS_KEPT, Fork, Lineage, Stamp, TAG_BASE, TERMS_KEPT, TermRecord, UncertainTail, derived_tag,
};
use quorate_base::frame::payload::TermStart;
use quorate_base::types::{Generation, Nanos, Position, Sequence, Term};

/// Chosen tags start with a letter, which the derived tags of the first nine generations do not.
const FIRST_TAG: u64 = 10 * TAG_BASE;
const TAGS: u64 = TAG_BASE * TAG_BASE - FIRST_TAG;
/// Separates the tags of nodes that recover at the same time. It has no factor of [`TAGS`].
const TAGS_PER_NODE: u64 = 131;

impl Output {
    #[inline]
    #[must_use]
    pub fn lineage(&self) -> &Lineage {
        &self.lineage
    }

    /// Feature level 4 begins with `entry`. Streams must be enabled.
    pub(crate) fn start_lineage(&mut self, entry: Stamp) {
        let (generation, first) = (self.generation(), entry.sequence);
        let id = Fingerprint::new(generation.to_u64()).pair(first.0, entry.time.0).finish() | 1;
        self.lineage.add_term(TermRecord { id, first, generation, ..TermRecord::default() });
        if self.started == Some(first) {
            let (last_entry, tag) = (Sequence(first.0 - 1), derived_tag(generation));
            self.lineage.add_fork(Fork { last_entry, next: generation, tag, ..Fork::default() });
        }
        self.hash_lineage();
    }

    /// Applies the term start `entry`. It has an `uncertain` tail if committed entries may be lost.
    pub(crate) fn enter_term(
        &mut self,
        term: Term,
        entry: Stamp,
        start: &TermStart,
        uncertain: Option<UncertainTail>,
    ) {
        let generation = Generation::from_u64(start.generation.get());
        let (last_entry, base) = (Sequence(entry.sequence.0 - 1), Position(start.base.get()));
        let Some(&previous) = self.lineage.terms().last() else {
            return self.start_term(generation, last_entry);
        };
        let (term, leader) = (u64::from(term.0), u64::from(start.leader.get()));
        let Stamp { sequence: first, time } = entry;
        let id = Fingerprint::new(previous.id).word(generation.to_u64()).pair(term, leader);
        let id = id.pair(first.0, time.0).finish() | 1;
        self.lineage.add_term(TermRecord { id, first, base, time, generation });
        if generation != previous.generation || uncertain.is_some() {
            let next = if generation == previous.generation {
                Generation { random: (id >> 32) as u32, ..generation }
            } else {
                generation
            };
            let (shared, shared_end) = uncertain.unwrap_or_default().start(last_entry, base);
            // Only the clock tells two restores of one backup apart.
            let tag = self.unused_tag(time.0 / Nanos::SECOND + term + leader * TAGS_PER_NODE);
            let ended = self.generation();
            self.lineage.add_fork(Fork { ended, last_entry, shared, shared_end, next, tag });
            self.start_term(next, last_entry);
        }
        self.hash_lineage();
    }

    fn unused_tag(&self, seed: u64) -> u64 {
        let is_unused = |tag: &u64| {
            let generations = self.cuts().map(|cut| cut.generation).chain([self.generation()]);
            let chosen = self.lineage.forks().iter().map(|fork| fork.tag);
            generations.map(derived_tag).chain(chosen).all(|used| used != *tag)
        };
        let mut tags = (seed..seed + TAGS).map(|at| FIRST_TAG + at % TAGS);
        tags.find(is_unused).expect("there are more tags than generations")
    }

    fn hash_lineage(&mut self) {
        let terms = self.lineage.terms().iter().flat_map(|term| term.to_words());
        let forks = self.lineage.forks().iter().flat_map(|fork| fork.to_words());
        let hash = terms.chain(forks).fold(Fingerprint::new(0x11AE), Fingerprint::word);
        self.lineage_hash = hash.finish();
    }

    /// Writes the numbers of terms and of forks, and then their words.
    pub(crate) fn snapshot_lineage(&self, writer: &mut dyn Write) -> io::Result<()> {
        let (terms, forks) = (self.lineage.terms(), self.lineage.forks());
        write_words(writer, &[terms.len() as u64, forks.len() as u64])?;
        terms.iter().try_for_each(|term| write_words(writer, &term.to_words()))?;
        forks.iter().try_for_each(|fork| write_words(writer, &fork.to_words()))
    }

    /// Fills an empty lineage.
    pub(crate) fn restore_lineage(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        let [terms, forks] = read_words(reader)?;
        require((1..=TERMS_KEPT as u64).contains(&terms), "number of terms", terms)?;
        require(forks <= FORKS_KEPT as u64, "number of forks", forks)?;
        for _ in 0..terms {
            self.lineage.add_term(TermRecord::from_words(read_words(reader)?));
        }
        for _ in 0..forks {
            self.lineage.add_fork(Fork::from_words(read_words(reader)?));
        }
        self.hash_lineage();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use zerocopy::FromZeros;

    use super::*;

    const FIRST: Generation = Generation { counter: 1, random: 7 };

    fn entry(sequence: u32) -> Stamp {
        Stamp { sequence: Sequence(sequence.into()), ..Stamp::default() }
    }

    fn founded() -> Output {
        let mut output = Output::default();
        output.start(Sequence(1), FIRST);
        output.start_lineage(entry(1));
        output
    }

    fn elect(output: &mut Output, term: u32, at: Stamp, may_lack: bool) {
        let start = TermStart { generation: FIRST.to_u64().into(), ..TermStart::new_zeroed() };
        output.enter_term(Term(term), at, &start, may_lack.then(UncertainTail::default));
    }

    #[test]
    fn only_an_election_that_may_lose_entries_changes_the_generation() {
        let mut output = founded();
        for term in 2..TERMS_KEPT as u32 + 9 {
            let (before, may_lack) = (output.generation(), term % 39 == 0);
            elect(&mut output, term, entry(term), may_lack);
            assert_eq!(output.generation() != before, may_lack);
        }
        let (mut image, mut restored) = (Vec::new(), Output::default());
        output.snapshot_lineage(&mut image).unwrap();
        restored.restore_lineage(&mut &image[..]).unwrap();
        assert_eq!(restored.lineage.terms(), output.lineage.terms());
        assert_eq!(restored.lineage.forks(), output.lineage.forks());
    }

    #[test]
    fn two_continuations_of_one_log_differ_in_term_generation_and_tag() {
        let [one, other] = [1, 2].map(|seconds| {
            let (mut output, time) =
                (founded(), quorate_base::types::Timestamp(seconds * Nanos::SECOND));
            elect(&mut output, 2, Stamp { time, ..entry(9) }, true);
            [output.lineage.term_id(), output.generation().to_u64(), output.lineage.forks()[1].tag]
        });
        assert!(one.iter().zip(&other).all(|(one, other)| one != other));
    }
}
