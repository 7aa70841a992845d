//! The locations, systems and modules of the replicated state.
//!
//! The table allocates all of its memory at the start. A record keeps its slot until it is removed, and a new one takes the first
//! free slot. A copy that receives each change with its slot therefore stays identical.
//!
//! This file stores and finds the records. `changes` decides what an entry does to them, and `image` saves them.

mod changes;
mod image;
#[cfg(test)]
mod tests;

use zerocopy::IntoBytes;

pub use self::changes::RecordRefusal;
use crate::service::hash::Fingerprint;
use quorate_base::frame::locations::{Assigned, Kept, RecordId, RecordKind};
use quorate_base::limits::LOCATION_RECORDS_MAX;
use quorate_base::types::Sequence;

#[derive(Debug)]
pub struct Locations {
    places: Vec<Kept>,
    /// Sum of the digests of what is there.
    hash: u64,
    /// The last entry that changed anything.
    newest: Sequence,
}

impl Default for Locations {
    fn default() -> Self {
        let places = Vec::with_capacity(LOCATION_RECORDS_MAX);
        Self { places, hash: 0, newest: Sequence(0) }
    }
}

impl Clone for Locations {
    fn clone(&self) -> Self {
        let mut clone = Self { hash: self.hash, newest: self.newest, ..Self::default() };
        clone.places.extend_from_slice(&self.places);
        clone
    }
}

impl Locations {
    /// What is there, in the order of the places.
    pub fn all(&self) -> impl Iterator<Item = &Kept> + '_ {
        self.places.iter().filter(|kept| kept.is_there())
    }

    /// The same, each with its place.
    pub fn placed(&self) -> impl Iterator<Item = (usize, &Kept)> + '_ {
        self.places.iter().enumerate().filter(|(_, kept)| kept.is_there())
    }

    /// What is at a place, or was.
    #[must_use]
    pub fn at(&self, place: usize) -> Option<&Kept> {
        self.places.get(place)
    }

    /// One of them.
    #[must_use]
    pub fn find(&self, kind: RecordKind, id: &RecordId) -> Option<&Kept> {
        self.place(kind, id).map(|place| &self.places[place])
    }

    fn place(&self, kind: RecordKind, id: &RecordId) -> Option<usize> {
        let is_it = |kept: &Kept| {
            kept.record.kind() == Some(kind) && kept.record.head().id == *id && kept.is_there()
        };
        self.places.iter().position(is_it)
    }

    /// The last entry that changed anything.
    #[must_use]
    pub fn newest(&self) -> Sequence {
        self.newest
    }

    /// The first change behind an entry, and its place.
    #[must_use]
    pub fn changed_after(&self, sequence: Sequence) -> Option<(usize, &Kept)> {
        if self.newest <= sequence {
            return None;
        }
        let later = self.places.iter().enumerate().filter(|(_, kept)| kept.newest() > sequence);
        later.min_by_key(|(_, kept)| kept.newest())
    }

    /// Takes over what another table has at a place; changes come in the order of their entries. What lies beyond all places is
    /// passed over.
    pub fn put(&mut self, place: usize, kept: Kept) {
        match self.places.get_mut(place) {
            Some(before) => {
                self.hash = self.hash.wrapping_sub(digest(place, before));
                *before = kept;
            }
            None if place < LOCATION_RECORDS_MAX => {
                // Who is told of changes hears of a place that changed again later only then: there may be others before.
                self.places.resize(place, Kept::nothing());
                self.places.push(kept);
            }
            None => return,
        }
        self.hash = self.hash.wrapping_add(digest(place, &kept));
        self.newest = self.newest.max(kept.newest());
    }

    /// Fingerprint of what is there.
    #[must_use]
    pub fn state_hash(&self) -> u64 {
        self.hash
    }
}

/// Of what is there; what was removed has none.
fn digest(place: usize, kept: &Kept) -> u64 {
    if !kept.is_there() {
        return 0;
    }
    let hash = Fingerprint::new(0x10CA).word(place as u64).word(kept.sequence.0).word(kept.time.0);
    let Assigned { sequence, since, order, by, record } = kept.assigned;
    let hash = hash.bytes(kept.record.as_bytes()).word(sequence.0).word(since.0).word(order);
    by.words().into_iter().fold(hash, Fingerprint::word).bytes(record.as_bytes()).finish()
}
