//! Decides whether an entry may change a location, system or module, and applies it.

use core::fmt;

use super::Locations;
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

impl Locations {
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
}
