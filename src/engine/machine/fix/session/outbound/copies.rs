//! A replicated collection for the copies of unconfirmed messages.
//!
//! Every report enters it and soon leaves it, in order. An `OrderedMap` would allocate twice for each,
//! hash it twice and rebalance a tree, so the copies of a counterparty share one buffer instead.

use core::ops::Range;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read, Write};

use serde::{Deserialize, Serialize};

use super::unconfirmed::Bytes;
use crate::service::{Fingerprint, IdentityName};
use crate::typed::schema::Shape;
use crate::typed::state::{Decoder, write_sequence};
use crate::typed::{Replicated, Types};

#[derive(Clone, Default)]
pub(in crate::fix::session) struct Copies {
    parties: BTreeMap<IdentityName, PartyCopies>,
    undo: Vec<(IdentityName, Change)>,
    /// The wrapping sum of the hashes of all entries and all counts of `unasked`.
    hash: u64,
    kept_hash: u64,
}

#[derive(Clone)]
struct PartyCopies {
    /// In the order of their numbers, which is also their order in `buffer`.
    entries: VecDeque<Entry>,
    /// The bytes of a removed entry stay at least until the transaction is committed.
    buffer: Vec<u8>,
    totals: Totals,
    /// The hash of the counterparty's name.
    seed: Fingerprint,
}

#[derive(Clone)]
struct Entry {
    number: u64,
    place: Range<usize>,
    hash: u64,
}

#[derive(Clone)]
enum Change {
    /// This many copies were added, before which `unasked` had this value.
    Added {
        count: usize,
        unasked: u64,
    },
    Removed {
        index: usize,
        entry: Entry,
    },
    Unasked(u64),
}

/// What a counterparty has in [`Copies`].
#[derive(Clone, Copy, Default)]
pub(in crate::fix::session) struct Totals {
    pub(in crate::fix::session) count: u64,
    pub(in crate::fix::session) bytes: u64,
    /// The number of messages since the last TestRequest that asked for confirmation. A large
    /// message counts as several.
    pub(in crate::fix::session) unasked: u64,
}

/// A counterparty's part of a snapshot.
#[derive(Clone, Serialize, Deserialize)]
struct SavedCopies {
    unasked: u64,
    copies: Vec<(u64, Bytes)>,
}

impl Copies {
    pub(in crate::fix::session) fn totals(&self, name: IdentityName) -> Totals {
        self.parties.get(&name).map(|party| party.totals).unwrap_or_default()
    }

    /// The lowest number that [`Copies::add`] can take.
    pub(in crate::fix::session) fn next_number(&self, name: IdentityName) -> u64 {
        let last = self.parties.get(&name).and_then(|party| party.entries.back());
        last.map_or(0, |entry| entry.number + 1)
    }

    /// Adds `weight` to `unasked`, and stores a copy if there is one. Its number must be above those
    /// of the counterparty's other copies.
    pub(in crate::fix::session) fn add(
        &mut self,
        name: IdentityName,
        weight: u64,
        copy: Option<(u64, &[u8])>,
    ) -> Totals {
        let party = self.parties.entry(name).or_insert_with(|| PartyCopies::new(name));
        let before = party.totals.unasked;
        match self.undo.last_mut() {
            _ if copy.is_none() => self.undo.push((name, Change::Unasked(before))),
            Some((last, Change::Added { count, .. })) if *last == name => *count += 1,
            _ => self.undo.push((name, Change::Added { count: 1, unasked: before })),
        }
        party.totals.unasked += weight;
        self.hash = self.hash.wrapping_add(party.unasked_hash(weight));
        if let Some((number, fields)) = copy {
            debug_assert!(party.entries.back().is_none_or(|last| last.number < number));
            let hash = party.seed.word(number).long_bytes(fields).finish();
            let place = party.buffer.len()..party.buffer.len() + fields.len();
            party.buffer.extend_from_slice(fields);
            party.totals.count += 1;
            party.totals.bytes += fields.len() as u64;
            party.entries.push_back(Entry { number, place, hash });
            self.hash = self.hash.wrapping_add(hash);
        }
        party.totals
    }

    /// Sets `unasked` to 0.
    pub(in crate::fix::session) fn asked(&mut self, name: IdentityName) {
        if let Some(party) = self.parties.get_mut(&name) {
            let before = core::mem::take(&mut party.totals.unasked);
            self.hash = self.hash.wrapping_sub(party.unasked_hash(before));
            self.undo.push((name, Change::Unasked(before)));
        }
    }

    /// Iterates over the copies whose number is at least `from`, in order.
    pub(in crate::fix::session) fn starting_at(
        &self,
        name: IdentityName,
        from: u64,
    ) -> impl Iterator<Item = (u64, &[u8])> {
        self.parties.get(&name).into_iter().flat_map(move |party| {
            let entries = party.entries.range(party.index_of(from)..);
            entries.map(move |entry| (entry.number, &party.buffer[entry.place.clone()]))
        })
    }

    pub(in crate::fix::session) fn remove(&mut self, name: IdentityName, numbers: Range<u64>) {
        let Some(party) = self.parties.get_mut(&name) else { return };
        let (index, end) = (party.index_of(numbers.start), party.index_of(numbers.end));
        for entry in party.entries.drain(index..end.max(index)) {
            party.totals.count -= 1;
            party.totals.bytes -= entry.place.len() as u64;
            self.hash = self.hash.wrapping_sub(entry.hash);
            self.undo.push((name, Change::Removed { index, entry }));
        }
    }

    #[inline(never)]
    fn commit(&mut self) {
        let mut previous = None;
        for (name, change) in self.undo.drain(..) {
            if matches!(change, Change::Removed { .. })
                && previous.replace(name) != Some(name)
                && let Some(party) = self.parties.get_mut(&name)
            {
                party.compact();
            }
        }
        self.kept_hash = self.hash;
    }
}

impl PartyCopies {
    fn new(name: IdentityName) -> Self {
        let seed = Fingerprint::new(0xC091).bytes(&name.to_bytes());
        Self { entries: VecDeque::new(), buffer: Vec::new(), totals: Totals::default(), seed }
    }

    /// The hash is proportional to the count, so that it can be added in parts.
    fn unasked_hash(&self, count: u64) -> u64 {
        (self.seed.finish() | 1).wrapping_mul(count)
    }

    fn index_of(&self, number: u64) -> usize {
        self.entries.partition_point(|entry| entry.number < number)
    }

    /// Reclaims the room of removed entries, once that is most of the buffer.
    fn compact(&mut self) {
        if self.buffer.len() as u64 <= 2 * self.totals.bytes {
            return;
        }
        let mut end = 0;
        for Entry { place, .. } in &mut self.entries {
            self.buffer.copy_within(place.clone(), end);
            *place = end..end + place.len();
            end = place.end;
        }
        self.buffer.truncate(end);
    }
}

impl Replicated for Copies {
    #[inline]
    fn keep(&mut self) {
        if !self.undo.is_empty() {
            self.commit();
        }
    }

    fn roll_back(&mut self) {
        while let Some((name, change)) = self.undo.pop() {
            let party = self.parties.get_mut(&name).expect("counterparties are never removed");
            match change {
                Change::Added { count, unasked } => {
                    party.totals.unasked = unasked;
                    for _ in 0..count {
                        let Entry { place, .. } = party.entries.pop_back().expect("it was added");
                        party.totals.count -= 1;
                        party.totals.bytes -= place.len() as u64;
                        party.buffer.truncate(place.start);
                    }
                }
                Change::Removed { index, entry } => {
                    party.totals.count += 1;
                    party.totals.bytes += entry.place.len() as u64;
                    party.entries.insert(index, entry);
                }
                Change::Unasked(before) => party.totals.unasked = before,
            }
        }
        self.hash = self.kept_hash;
    }

    fn is_empty(&self) -> bool {
        self.hash == 0
    }

    fn state_hash(&self) -> u64 {
        self.hash
    }

    fn state_shape(types: &mut Types, _: Option<&Self>) -> Shape {
        Shape::Map(types.stored::<IdentityName>().into(), types.stored::<SavedCopies>().into())
    }

    fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        let used = || self.parties.iter().filter(|(_, it)| it.totals.count + it.totals.unasked > 0);
        let save = |(&name, party): (&IdentityName, &PartyCopies)| {
            let copies = self.starting_at(name, 0).map(|(number, it)| (number, Bytes(it.into())));
            (name, SavedCopies { unasked: party.totals.unasked, copies: copies.collect() })
        };
        write_sequence(writer, &used().count(), || used().map(save), used().map(save))
    }

    fn restore(&mut self, reader: Option<&mut dyn Read>) -> io::Result<()> {
        *self = Self::default();
        let Some(reader) = reader else { return Ok(()) };
        let mut decoder = Decoder::of::<Vec<(IdentityName, SavedCopies)>>(reader)?;
        for _ in 0..decoder.take::<usize>()? {
            let (name, SavedCopies { unasked, copies }) = decoder.take()?;
            self.add(name, unasked, None);
            for (number, copy) in copies {
                self.add(name, 0, Some((number, &copy.0)));
                self.commit();
            }
        }
        self.commit();
        decoder.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::prng::Prng;

    /// Each counterparty's `unasked` and copies.
    type Model = [(u64, BTreeMap<u64, Vec<u8>>); 2];

    fn restored(copies: &Copies) -> Copies {
        let (mut bytes, mut restored) = (Vec::new(), Copies::default());
        copies.snapshot(&mut bytes).unwrap();
        restored.restore(Some(&mut &bytes[..])).unwrap();
        restored
    }

    #[test]
    fn copies_agree_with_a_map_through_rollbacks_and_snapshots() {
        let names: [IdentityName; 2] = ["alice", "bob"].map(|name| name.parse().unwrap());
        let (mut random, mut copies) = (Prng::new(1), Copies::default());
        let (mut model, mut kept) = (Model::default(), Model::default());
        for number in 1..2000_u64 {
            let (party, before) = (random.below(2) as usize, (model.clone(), copies.state_hash()));
            let (name, (unasked, map)) = (names[party], &mut model[party]);
            match random.below(12) {
                0 => {
                    copies.roll_back();
                    model.clone_from(&kept);
                }
                1..=3 => {
                    copies.keep();
                    kept.clone_from(&model);
                    assert!(copies.parties.values().all(|it| it.buffer.len() < 2000));
                }
                4 => {
                    copies.asked(name);
                    *unasked = 0;
                }
                5 | 6 => {
                    let start = number.saturating_sub(random.below(40)) * random.below(2);
                    let numbers = start..number.saturating_sub(random.below(20));
                    copies.remove(name, numbers.clone());
                    map.retain(|number, _| !numbers.contains(number));
                }
                _ => {
                    let fields = vec![number as u8; 1 + random.below(20) as usize];
                    copies.add(name, 2, Some((number, &fields)));
                    map.insert(number, fields);
                    *unasked += 2;
                }
            }
            let restored = restored(&copies);
            assert_eq!(restored.state_hash(), copies.state_hash());
            assert_eq!(model == before.0, copies.state_hash() == before.1);
            for (&name, (unasked, map)) in names.iter().zip(&model) {
                let bytes = map.values().map(|fields| fields.len() as u64).sum();
                for copies in [&copies, &restored] {
                    let expected = map.iter().map(|(&number, fields)| (number, &fields[..]));
                    assert!(copies.starting_at(name, 0).eq(expected));
                    let it = copies.totals(name);
                    assert_eq!(
                        [it.count, it.bytes, it.unasked],
                        [map.len() as u64, bytes, *unasked]
                    );
                }
            }
        }
    }
}
