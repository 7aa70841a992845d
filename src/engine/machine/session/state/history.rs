//! The state's [`HistoryFacts`], and their part of its image.
//!
//! They have a checksum of their own, and are not in the state hash. A new cluster that starts from
//! another's backup drops that cluster's member lists, and with them its plans.

use std::io::{self, Read, Write};

use super::State;
use crate::service::Service;
use crate::service::hash::Fingerprint;
use crate::service::image::{read_words, require, write_words};
use quorate_base::frame::Kind;
use quorate_base::frame::history::HistoryFacts;
use quorate_base::frame::levels::Capability;
use quorate_base::types::{Term, Timestamp};

impl<S: Service> State<S> {
    /// The facts of the applied entries.
    #[doc(hidden)]
    pub fn history(&self) -> HistoryFacts {
        let mut facts = HistoryFacts::clone(&self.history);
        facts.advance(self.stamp());
        facts
    }

    /// `before` is the cluster time before the current entry.
    #[cold]
    #[inline(never)]
    pub(super) fn count_batch(&mut self, term: Term, before: Timestamp, payload: &[u8]) {
        let entry = self.stamp();
        self.history.apply(Kind::CommandBatch, term, entry, before, payload);
    }
}

fn checksum(facts: &HistoryFacts) -> u64 {
    facts.words().fold(Fingerprint::new(0x4157), Fingerprint::word).finish()
}

pub(super) fn write(facts: &HistoryFacts, level: u64, writer: &mut dyn Write) -> io::Result<()> {
    if !Capability::HistoryFacts.is_enabled_at(level) {
        return Ok(());
    }
    facts.words().chain([checksum(facts)]).try_for_each(|word| write_words(writer, &[word]))
}

pub(super) fn read(level: u64, reader: &mut dyn Read) -> io::Result<HistoryFacts> {
    if !Capability::HistoryFacts.is_enabled_at(level) {
        return Ok(HistoryFacts::default());
    }
    let words: [u64; HistoryFacts::WORDS] = read_words(reader)?;
    let mut words = words.into_iter();
    let facts = HistoryFacts::from_words(|| words.next().unwrap_or_default());
    let [found] = read_words(reader)?;
    require(found == checksum(&facts), "checksum of the history facts", found)?;
    Ok(facts)
}
