//! Locations, systems and modules in the replicated state: what entries of the log made of them, the same on every node.
//!
//! The table has all of its memory from the start. A record keeps its place as long as it is there, and a new one takes the first
//! that is free, so that whoever is told of each change by place has the same table.

use core::fmt;
use std::io::{self, Read, Write};

use zerocopy::IntoBytes;

use crate::service::hash::Fingerprint;
use crate::service::image::{read_limit, read_words, require, write_words};
use quorate_base::frame::controls::Who;
use quorate_base::frame::locations::{
    Assigned, AssignmentRecord, Body, Kept, Record, RecordId, RecordKind,
};
use quorate_base::limits::LOCATION_RECORDS_MAX;
use quorate_base::types::{Sequence, Timestamp};

/// Why a change to a location, system or module was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RecordRefusal {
    /// The change was based on an older version of the record.
    #[error(fmt = changed)]
    Changed {
        /// The entry that last changed the record; 0 if the record does not exist.
        now: Sequence,
    },
    /// The record to remove does not exist.
    #[error("no record has this id")]
    Unknown,
    /// The table is full.
    #[error(
        "the limit of {LOCATION_RECORDS_MAX} locations, systems and modules is reached; remove one first"
    )]
    Full,
    /// The parent of the record does not exist.
    #[error("there is no {kind} {1:?}; create it first", kind = .0.name())]
    NoOwner(RecordKind, RecordId),
    /// The record to remove still has this child.
    #[error("{kind} {1:?} belongs to it; remove that first", kind = .0.name())]
    InUse(RecordKind, RecordId),
    /// Another module of the system has the same name and index.
    #[error("module {0:?} already has this name and index in the system")]
    Taken(RecordId),
    /// The change would restore a superseded assignment.
    #[error("the assignment is superseded by a newer offer")]
    Over,
}

#[allow(clippy::trivially_copy_pass_by_ref)] // thiserror passes fields by reference
fn changed(now: &Sequence, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match now {
        Sequence(0) => write!(f, "the record was removed meanwhile"),
        _ => write!(f, "the record was changed meanwhile, by entry {now}; read it again and retry"),
    }
}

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

    /// Where a record would go.
    ///
    /// # Errors
    /// Why it changes nothing.
    pub fn judge(&self, record: &Record) -> Result<usize, RecordRefusal> {
        let (head, kind) = (record.head(), record.kind().ok_or(RecordRefusal::Unknown)?);
        if let Some(Body::Assignment(assignment)) = record.body() {
            return self.judge_assignment(head.id, head.after.get(), assignment);
        }
        let found = self.place(kind, &head.id);
        let now = found.map_or(Sequence(0), |place| self.places[place].sequence);
        if now.0 != head.after.get() {
            return Err(RecordRefusal::Changed { now });
        }
        let Some(body) = record.body() else {
            // What is known of clients holds nobody up, and is there again if the location is.
            let owned = self.all().find(|kept| {
                kept.record.owner() == Some((kind, head.id))
                    && kept.record.kind() != Some(RecordKind::Clients)
            });
            return match (found, owned) {
                (None, _) => Err(RecordRefusal::Unknown),
                (_, Some(Kept { record, .. })) => {
                    let kind = record.kind().unwrap_or(RecordKind::Module);
                    Err(RecordRefusal::InUse(kind, record.head().id))
                }
                (Some(place), None) => Ok(place),
            };
        };
        if let Some((kind, id)) = record.owner()
            && self.place(kind, &id).is_none()
        {
            return Err(RecordRefusal::NoOwner(kind, id));
        }
        if let Body::Module(module) = body {
            let is_called_so = |kept: &&Kept| match kept.record.body() {
                Some(Body::Module(other)) => {
                    other.is_called_like(module) && kept.record.head().id != head.id
                }
                _ => false,
            };
            if let Some(other) = self.all().find(is_called_so) {
                return Err(RecordRefusal::Taken(other.record.head().id));
            }
        }
        let free = || self.places.iter().position(|kept| !kept.is_there());
        let place = found.or_else(free).unwrap_or(self.places.len());
        if place < LOCATION_RECORDS_MAX { Ok(place) } else { Err(RecordRefusal::Full) }
    }

    fn judge_assignment(
        &self,
        location: RecordId,
        after: u64,
        new: &AssignmentRecord,
    ) -> Result<usize, RecordRefusal> {
        let kind = RecordKind::Location;
        let place = self.place(kind, &location).ok_or(RecordRefusal::NoOwner(kind, location))?;
        let Assigned { sequence: now, record: before, .. } = self.places[place].assigned;
        if now.0 != after {
            return Err(RecordRefusal::Changed { now });
        }
        let goes_on =
            new.epoch.get() >= before.epoch.get() && new.offered.get() >= before.offered.get();
        goes_on.then_some(place).ok_or(RecordRefusal::Over)
    }

    /// What an entry says happens, if it may.
    pub fn apply(&mut self, record: &Record, sequence: Sequence, time: Timestamp) {
        let Ok(place) = self.judge(record) else { return };
        let before = self.places.get(place).filter(|kept| kept.is_there());
        let kept = match (record.body(), before) {
            (Some(Body::Assignment(new)), Some(before)) => {
                let was = before.assigned;
                let has = |record: &AssignmentRecord| (record.epoch, record.owner, record.alone);
                let since = if has(new) == has(&was.record) { was.since } else { time };
                let (by, order) = (record.by(), record.head().order.get());
                Kept { assigned: Assigned { sequence, since, order, by, record: *new }, ..*before }
            }
            (body, before) => {
                let assigned = match (body, before) {
                    (Some(_), Some(before)) => before.assigned,
                    (Some(Body::Location(_)), None) => Assigned::new(sequence, time),
                    _ => Assigned::default(),
                };
                Kept { sequence, time, record: *record, assigned }
            }
        };
        self.put(place, kept);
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

    /// Writes `records_max u64 | count u64`, and for each that is there `place u64 | sequence u64 | time u64 | length u64 |
    /// payload of its entry`, behind a location also who has it: `sequence u64 | since u64 | order u64 | who 32 bytes |`
    /// [`AssignmentRecord`].
    ///
    /// # Errors
    /// The writer's.
    pub fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        write_words(writer, &[LOCATION_RECORDS_MAX as u64, self.all().count() as u64])?;
        for (place, kept) in self.placed() {
            let payload = kept.record.payload();
            let words = [place as u64, kept.sequence.0, kept.time.0, payload.len() as u64];
            write_words(writer, &words)?;
            writer.write_all(payload)?;
            if kept.record.kind() == Some(RecordKind::Location) {
                let Assigned { sequence, since, order, by, record } = kept.assigned;
                write_words(writer, &[sequence.0, since.0, order])?;
                write_words(writer, &by.words())?;
                writer.write_all(record.as_bytes())?;
            }
        }
        Ok(())
    }

    /// Replaces all of it by what [`Locations::snapshot`] wrote.
    ///
    /// # Errors
    /// The reader's, or `InvalidData` with an [`ImageError`](crate::service::image::ImageError).
    pub fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        (self.hash, self.newest) = (0, Sequence(0));
        self.places.clear();
        read_limit(reader, "location record limit", LOCATION_RECORDS_MAX as u64)?;
        let [count] = read_words(reader)?;
        for _ in 0..count {
            let [place, sequence, time, length] = read_words(reader)?;
            let fits = place < LOCATION_RECORDS_MAX as u64 && place >= self.places.len() as u64;
            require(fits, "location record index", place)?;
            require(length <= size_of::<Record>() as u64, "location record length", length)?;
            let mut bytes = [0; size_of::<Record>()];
            let payload = &mut bytes[..length as usize];
            reader.read_exact(payload)?;
            let is_kept = |record: &Record| {
                record.kind() != Some(RecordKind::Assignment) && record.body().is_some()
            };
            let record = Record::read(payload).ok().filter(is_kept);
            require(record.is_some(), "location record at entry", sequence)?;
            if let Some(record) = record {
                let assigned = match record.kind() {
                    Some(RecordKind::Location) => restore_assigned(reader)?,
                    _ => Assigned::default(),
                };
                let (sequence, time) = (Sequence(sequence), Timestamp(time));
                self.put(place as usize, Kept { sequence, time, record, assigned });
            }
        }
        Ok(())
    }
}

fn restore_assigned(reader: &mut dyn Read) -> io::Result<Assigned> {
    let [sequence, since, order] = read_words(reader)?;
    let by = Who::of_words(read_words(reader)?);
    let mut record = AssignmentRecord::default();
    reader.read_exact(record.as_mut_bytes())?;
    require(record.check().is_ok(), "location assignment at entry", sequence)?;
    Ok(Assigned { sequence: Sequence(sequence), since: Timestamp(since), order, by, record })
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

#[cfg(test)]
mod tests {
    use zerocopy::FromZeros;

    use super::*;
    use quorate_base::frame::locations::{
        LocationRecord, ModuleRecord, Ordered, SystemRecord, Text,
    };

    fn text<const N: usize>(text: &str) -> Text<N> {
        Text::new(text).expect(text)
    }

    /// A record that was decided on what entry `after` left.
    fn record(id: &str, after: u64, body: &Body<'_>) -> Record {
        let ordered = Ordered { after: Sequence(after), ..Ordered::default() };
        Record::new(text(id), ordered, body).expect("a record")
    }

    fn location(id: &str, after: u64) -> Record {
        let mut location = LocationRecord::new_zeroed();
        location.name = text(id);
        record(id, after, &Body::Location(&location))
    }

    fn system(id: &str, after: u64, at: &str) -> Record {
        let system = SystemRecord { name: text(id), description: text(""), location: text(at) };
        record(id, after, &Body::System(&system))
    }

    fn module(id: &str, after: u64, system: &str, index: u16) -> Record {
        let module = ModuleRecord {
            system: text(system),
            name: text("Display"),
            address: text(""),
            driver: text(""),
            index: index.into(),
            stage: 1,
            stopped: 0,
            always: 0,
            reserved: [0; 3],
        };
        record(id, after, &Body::Module(&module))
    }

    /// The edge has it, in assignment `epoch` of those up to `offered`.
    fn assignment(id: &str, after: u64, epoch: u64, offered: u64) -> Record {
        let (epoch, offered) = (epoch.into(), offered.into());
        let assignment = AssignmentRecord { epoch, offered, owner: 1, ..Default::default() };
        record(id, after, &Body::Assignment(&assignment))
    }

    fn removal(kind: RecordKind, id: &str, after: u64) -> Record {
        let ordered = Ordered { after: Sequence(after), ..Ordered::default() };
        Record::removal(kind, text(id), ordered).expect("a removal")
    }

    /// Applies what must do something.
    fn apply(table: &mut Locations, at: u64, record: &Record) {
        assert!(table.judge(record).is_ok(), "{:?}: {record:?}", table.judge(record));
        table.apply(record, Sequence(at), Timestamp(at));
        assert_eq!(table.newest(), Sequence(at));
    }

    fn refuse(table: &mut Locations, record: &Record) -> RecordRefusal {
        let why = table.judge(record).expect_err("it may not be");
        let before = (table.state_hash(), table.newest());
        table.apply(record, Sequence(999), Timestamp(0));
        assert_eq!((table.state_hash(), table.newest()), before, "it changes nothing");
        why
    }

    fn image(table: &Locations) -> Vec<u8> {
        let mut image = Vec::new();
        table.snapshot(&mut image).expect("memory takes it");
        image
    }

    #[test]
    fn what_was_decided_on_an_older_state_changes_nothing() {
        let mut table = Locations::default();
        apply(&mut table, 1, &location("london", 0));
        let changed = |now| RecordRefusal::Changed { now: Sequence(now) };
        assert_eq!(refuse(&mut table, &location("london", 0)), changed(1));
        apply(&mut table, 2, &location("london", 1));
        assert_eq!(refuse(&mut table, &location("london", 1)), changed(2));
        assert_eq!(refuse(&mut table, &removal(RecordKind::Location, "london", 1)), changed(2));
        apply(&mut table, 3, &removal(RecordKind::Location, "london", 2));
        assert_eq!(table.all().count(), 0);
        assert_eq!(table.state_hash(), 0, "as if it had never been");
        assert_eq!(refuse(&mut table, &location("london", 2)), changed(0));
        let unknown = refuse(&mut table, &removal(RecordKind::Location, "london", 0));
        assert_eq!(unknown, RecordRefusal::Unknown);
    }

    #[test]
    fn nothing_belongs_to_what_is_not_there() {
        let mut table = Locations::default();
        let missing = refuse(&mut table, &system("room", 0, "london"));
        assert_eq!(missing, RecordRefusal::NoOwner(RecordKind::Location, text("london")));
        apply(&mut table, 1, &location("london", 0));
        apply(&mut table, 2, &system("room", 0, "london"));
        apply(&mut table, 3, &system("hall", 0, ""));
        apply(&mut table, 4, &module("display", 0, "room", 1));
        let taken = refuse(&mut table, &module("other", 0, "room", 1));
        assert_eq!(taken, RecordRefusal::Taken(text("display")));
        apply(&mut table, 5, &module("other", 0, "room", 2));
        let used = refuse(&mut table, &removal(RecordKind::System, "room", 2));
        assert_eq!(used, RecordRefusal::InUse(RecordKind::Module, text("display")));
        let used = refuse(&mut table, &removal(RecordKind::Location, "london", 1));
        assert_eq!(used, RecordRefusal::InUse(RecordKind::System, text("room")));
        apply(&mut table, 6, &system("room", 2, ""));
        apply(&mut table, 7, &removal(RecordKind::Location, "london", 1));
    }

    #[test]
    fn who_has_a_location_is_kept_beside_it_and_no_epoch_comes_twice() {
        let mut table = Locations::default();
        let london = Text::new("london").expect("short");
        let has = |table: &Locations| {
            let kept = table.find(RecordKind::Location, &london).expect("it is there");
            (kept.sequence.0, kept.assigned.sequence.0, kept.assigned.record.epoch.get())
        };
        let missing = refuse(&mut table, &assignment("london", 0, 1, 1));
        assert_eq!(missing, RecordRefusal::NoOwner(RecordKind::Location, text("london")));
        apply(&mut table, 5, &location("london", 0));
        assert_eq!(has(&table), (5, 5, 5));
        assert_eq!(refuse(&mut table, &assignment("london", 5, 4, 6)), RecordRefusal::Over);
        apply(&mut table, 6, &assignment("london", 5, 6, 7));
        let late = refuse(&mut table, &assignment("london", 5, 7, 7));
        assert_eq!(late, RecordRefusal::Changed { now: Sequence(6) });
        // An edit was decided on the entry before it, whatever became of who has it.
        apply(&mut table, 7, &location("london", 5));
        assert_eq!(has(&table), (7, 6, 6));
        assert_eq!(refuse(&mut table, &assignment("london", 6, 6, 6)), RecordRefusal::Over);
        apply(&mut table, 8, &removal(RecordKind::Location, "london", 7));
        apply(&mut table, 9, &location("london", 0));
        assert_eq!(has(&table), (9, 9, 9));
    }

    #[test]
    fn the_table_ends_where_its_memory_does() {
        let mut table = Locations::default();
        let room = table.places.capacity();
        for number in 0..LOCATION_RECORDS_MAX as u64 {
            apply(&mut table, number + 1, &location(&format!("l{number}"), 0));
        }
        assert_eq!(refuse(&mut table, &location("more", 0)), RecordRefusal::Full);
        apply(&mut table, 2000, &removal(RecordKind::Location, "l7", 8));
        apply(&mut table, 2001, &location("more", 0));
        assert_eq!(table.places[7].record.head().id.as_str(), "more", "the place that was free");
        assert_eq!((table.places.capacity(), table.clone().places.capacity()), (room, room));
    }

    #[test]
    fn an_image_and_whoever_is_told_of_each_change_have_the_same_table() {
        let mut table = Locations::default();
        let mut told = (Locations::default(), Sequence(0));
        apply(&mut table, 1, &location("a", 0));
        apply(&mut table, 2, &location("b", 0));
        apply(&mut table, 3, &location("c", 0));
        apply(&mut table, 4, &location("a", 1));
        apply(&mut table, 5, &removal(RecordKind::Location, "b", 2));
        apply(&mut table, 6, &assignment("c", 3, 3, 7));
        let places = std::iter::from_fn(|| {
            let (place, kept) = table.changed_after(told.1)?;
            told.0.put(place, *kept);
            told.1 = kept.newest();
            Some(place)
        });
        assert_eq!(places.collect::<Vec<_>>(), [0, 1, 2], "in the order of their entries");
        let mut restored = Locations::default();
        restored.restore(&mut &image(&table)[..]).expect("its own image");
        for mut other in [told.0, restored] {
            assert_eq!(other.state_hash(), table.state_hash());
            assert_eq!(image(&other), image(&table));
            apply(&mut other, 7, &location("d", 0));
            assert_eq!(other.places[1].record.head().id.as_str(), "d");
        }
    }

    #[test]
    fn an_image_that_is_none_is_refused() {
        let mut table = Locations::default();
        apply(&mut table, 1, &location("a", 0));
        apply(&mut table, 2, &location("b", 0));
        let good = image(&table);
        for at in 0..good.len() {
            let mut bytes = good.clone();
            bytes[at] ^= 0xFF;
            let mut restored = Locations::default();
            // What is read after all has another fingerprint: the state that it is in refuses it.
            let read = restored.restore(&mut &bytes[..]).is_ok();
            assert!(!read || restored.state_hash() != table.state_hash(), "byte {at}");
            assert!(restored.restore(&mut &good[..at]).is_err(), "{at} bytes");
        }
    }
}
