//! Finds the rights at edge locations that entries after the point have taken away.
//!
//! A location record replaces its predecessor as a whole, and only if it names that predecessor's entry.
//! A copy would therefore have no effect, or bring back other changes too. The restore appends new records
//! instead, which differ from those at the point only in their rights.

use std::collections::BTreeMap;

use zerocopy::FromZeros;

use super::Plan;
use super::decisions::{Decision, LOCATION, REVOCATION, Repeat};
use crate::segment::files::LogFiles;
use crate::segment::reader::{Found, FrameWalker};
use crate::storage::Disk;
use quorate_base::frame::Kind;
use quorate_base::frame::locations::{
    Body, ClientsRecord, Kept, LocationRecord, Ordered, Record, RecordId, RecordKind, SecretRecord,
};
use quorate_base::limits::{LOCATION_RECORDS_MAX, LOCATION_REVOKED_MAX};
use quorate_base::types::{Generation, Sequence, Term, Timestamp};

/// The most later records that a plan holds. Each takes about 1 KiB.
const LATER_MAX: usize = 1 << 16;

/// Orders the entries of all histories by their age.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Age {
    /// The generation's counter, and the term.
    leadership: (u32, Term),
    sequence: Sequence,
}

type Versions = BTreeMap<Age, Record>;

/// The records with rights that the restore drops.
#[derive(Debug, Default)]
pub(super) struct LaterRecords {
    versions: BTreeMap<(RecordKind, RecordId), Versions>,
    count: usize,
    has_omitted: bool,
}

impl LaterRecords {
    pub(super) fn add(&mut self, found: &Found<'_>, generation: Generation) {
        if let Some(record) = record_in(found) {
            let leadership = (generation.counter, found.header.term());
            self.insert(Age { leadership, sequence: found.header.sequence() }, &record);
        }
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.has_omitted |= other.has_omitted;
        for (age, record) in other.versions.into_values().flatten() {
            self.insert(age, &record);
        }
    }

    fn insert(&mut self, age: Age, record: &Record) {
        let Some(kind @ (RecordKind::Location | RecordKind::Clients | RecordKind::Secret)) =
            record.kind()
        else {
            return;
        };
        if self.count == LATER_MAX {
            self.has_omitted = true;
            return;
        }
        let versions = self.versions.entry((kind, record.head().id)).or_default();
        self.count += usize::from(versions.insert(age, *record).is_none());
    }
}

fn record_in(found: &Found<'_>) -> Option<Record> {
    let payload = (found.header.kind() == Some(Kind::Location)).then_some(found.payload)?;
    Record::read(payload).ok()
}

/// A right that a later record has taken away.
struct Taken<'a> {
    age: Age,
    record: &'a Record,
    what: String,
}

impl<'a> Taken<'a> {
    const fn new((age, record): (&Age, &'a Record), what: String) -> Self {
        Self { age: *age, record, what }
    }
}

impl<D: Disk> Plan<'_, D> {
    /// Whether the restore drops a record that can take a right away.
    #[must_use]
    pub fn drops_location_rights(&self) -> bool {
        self.undone.locations.count > 0
    }

    /// Calls `apply` for each kept location record after the newest kept snapshot.
    pub fn replay_locations(
        &self,
        mut apply: impl FnMut(&Record, Sequence, Timestamp),
    ) -> std::io::Result<()> {
        let bytes = self.backup.segment_bytes;
        let start = self.snapshots.last().map_or(self.log.start.before, |stamp| stamp.before);
        let mut walker = FrameWalker::new(LogFiles::new(&self.log, bytes), bytes, start);
        let end = self.contents.end.position;
        while let Some(found) =
            walker.next_frame(end).map_err(|failure| std::io::Error::other(failure.to_string()))?
        {
            if let Some(record) = record_in(&found) {
                apply(&record, found.header.sequence(), found.header.timestamp());
            }
        }
        Ok(())
    }

    /// Lists, as revocations, the rights that `table` gives and a later record lacks. `table` has the
    /// records at the point. As with identities, a right that was given back later stays away.
    pub fn list_location_revocations(&mut self, table: &[&Kept]) {
        let point = (self.contents.generation.counter, self.contents.end.term);
        let later = core::mem::take(&mut self.undone.locations);
        let decisions = &mut self.undone.decisions;
        let find = |kind, id| {
            let is_it = |it: &&&Kept| it.record.kind() == Some(kind) && it.record.head().id == id;
            table.iter().find(is_it).copied()
        };
        let mut records = table.len();
        for (&(kind, id), versions) in &later.versions {
            // The restore removes a later location, and all rights at it.
            if find(RecordKind::Location, id).is_none() {
                continue;
            }
            let then = find(kind, id);
            let mut taken = Vec::new();
            let location;
            let clients;
            let body = match (kind, then.and_then(|kept| kept.record.body())) {
                (_, Some(Body::Location(then))) => {
                    location = remaining_at_location(then, versions, point, &mut taken);
                    Some(Body::Location(&location))
                }
                (_, Some(Body::Secret(then))) => {
                    taken.extend(end_of_next_secret(then, versions));
                    None
                }
                (RecordKind::Clients, then) => {
                    clients = remaining_clients(then, versions, &mut taken);
                    Some(Body::Clients(&clients))
                }
                _ => continue,
            };
            let Some(Taken { record: cause, .. }) = taken.first() else { continue };
            let after = then.map_or(Sequence(0), |kept| kept.sequence);
            let ordered = Ordered { after, order: cause.head().order.get(), by: cause.by() };
            let repeated = match &body {
                Some(body) => Record::new(id, ordered, body),
                None => Record::removal(kind, id, ordered),
            };
            let repeated = repeated.expect("its fields come from valid records");
            let mut repeat = Some(Repeat::Location(repeated.payload().to_vec()));
            records += usize::from(then.is_none());
            for Taken { age: Age { sequence, .. }, record, what } in taken {
                // Only a location has further fields, whose change is still undone.
                if kind != RecordKind::Location || record.body() == body {
                    decisions.listed.retain(|it| (it.sequence, it.kind) != (sequence, LOCATION));
                }
                let what = format!("{what} of location {id}");
                let decision = Decision::new(sequence, REVOCATION, &what, record.by());
                decisions.add(Decision { repeat: repeat.take(), ..decision });
            }
        }
        if later.has_omitted || records > LOCATION_RECORDS_MAX {
            decisions.omitted.insert(REVOCATION);
        }
    }
}

/// The location with the newest secret, and without the admins that a later version lacks. A removed
/// location thus returns with its systems, but nobody has access to it.
fn remaining_at_location<'a>(
    then: &LocationRecord,
    versions: &'a Versions,
    point: (u32, Term),
    taken: &mut Vec<Taken<'a>>,
) -> LocationRecord {
    let fields = |record: &Record| match record.body() {
        Some(Body::Location(location)) => *location,
        _ => LocationRecord::new_zeroed(),
    };
    let mut remaining = LocationRecord { admins: FromZeros::new_zeroed(), ..*then };
    // An earlier leader's uncommitted entry may have a secret that was replaced before the point.
    for version in versions.iter().filter(|(age, _)| age.leadership >= point) {
        let verifier = fields(version.1).verifier;
        if core::mem::replace(&mut remaining.verifier, verifier) != verifier {
            let change = if verifier == [0; 32] { "removal" } else { "replacement" };
            taken.push(Taken::new(version, format!("the {change} of the secret")));
        }
    }
    // A first secret takes nothing away.
    if then.verifier == [0; 32] {
        remaining.verifier = then.verifier;
        taken.clear();
    }
    let mut count = 0;
    for admin in then.admins.iter().filter(|admin| !admin.is_empty()) {
        if let Some(version) = versions.iter().find(|(_, it)| !fields(it).admins.contains(admin)) {
            taken.push(Taken::new(version, format!("the removal of the admin {admin}")));
        } else {
            remaining.admins[count] = *admin;
            count += 1;
        }
    }
    remaining
}

fn end_of_next_secret<'a>(then: &SecretRecord, versions: &'a Versions) -> Option<Taken<'a>> {
    let version = versions.iter().find(|(_, it)| it.body() != Some(Body::Secret(then)))?;
    Some(Taken::new(version, "the end of the secret's rotation".to_owned()))
}

/// Revokes the clients that any version does. If they do not fit, it leaves out those that were allowed first.
fn remaining_clients<'a>(
    then: Option<Body<'_>>,
    versions: &'a Versions,
    taken: &mut Vec<Taken<'a>>,
) -> ClientsRecord {
    let fields = |body: Option<Body<'_>>| match body {
        Some(Body::Clients(clients)) => *clients,
        _ => ClientsRecord::new_zeroed(),
    };
    let then = fields(then);
    let mut names = Vec::new();
    for clients in versions.values().rev().map(|it| fields(it.body())).chain([then]) {
        for name in clients.revoked() {
            if names.len() < LOCATION_REVOKED_MAX && !names.contains(name) {
                names.push(*name);
            }
        }
    }
    for name in names.iter().filter(|name| !then.revoked.contains(name)) {
        let first = versions.iter().find(|(_, it)| fields(it.body()).revoked.contains(name));
        let what = format!("the revocation of the client {name}");
        taken.extend(first.map(|version| Taken::new(version, what)));
    }
    let mut remaining = ClientsRecord { revoked: FromZeros::new_zeroed(), ..then };
    remaining.revoked[..names.len()].copy_from_slice(&names);
    remaining
}

#[cfg(test)]
mod tests {
    use quorate_base::frame::locations::Text;

    use super::*;

    fn location(secret: u8) -> LocationRecord {
        let name = Text::new("Hall").unwrap();
        LocationRecord { name, verifier: [secret; 32], ..LocationRecord::new_zeroed() }
    }

    /// The secret that a restore leaves, and the rights that it lists as taken away.
    fn restored(then: u8, later: &[u8]) -> (u8, Vec<String>) {
        let point = (1, Term(1));
        let version = |(sequence, secret): (u64, &u8)| {
            let id = Text::new("hall").unwrap();
            let record = Record::new(id, Ordered::default(), &Body::Location(&location(*secret)));
            (Age { leadership: point, sequence: Sequence(sequence) }, record.unwrap())
        };
        let versions = (1..).zip(later).map(version).collect();
        let mut taken = Vec::new();
        let remaining = remaining_at_location(&location(then), &versions, point, &mut taken);
        (remaining.verifier[0], taken.into_iter().map(|it| it.what).collect())
    }

    #[test]
    fn restore_keeps_the_newest_secret_and_lists_only_its_changes() {
        assert_eq!(restored(1, &[1]), (1, vec![]));
        assert_eq!(restored(1, &[2]), (2, vec!["the replacement of the secret".to_owned()]));
        assert_eq!(restored(1, &[0, 0]), (0, vec!["the removal of the secret".to_owned()]));
        assert_eq!(restored(0, &[2]), (0, vec![]));
    }
}
