//! The edge's durable cache of its location's records, and the queue of local module changes that
//! the cluster has not yet accepted or rejected.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use crate::api::fields as location_fields;
use crate::api::fields::{FieldError, clients_in, fields_of};
use quorate_base::frame::controls::Who;
use quorate_base::frame::crc::crc32c;
use quorate_base::frame::locations::{Ordered, Record, RecordId, RecordKind};
use quorate_base::types::Sequence;
use quorate_handoff::{Change, EdgeFrame, JOURNAL_MAX, Journal};
use quorate_io::disk::ownership::Owner;

const RECORDS_NAME: &str = "edge.records";
const CHANGES_NAME: &str = "edge.changes";

/// The location's records, and the queue of local changes to them.
#[derive(Debug, Default)]
pub(crate) struct EdgeRecords {
    /// The records as the leader sent them.
    reported: Vec<Record>,
    /// The same records with the queued changes applied.
    known: Vec<Record>,
    /// A list that is being received: its announced length, and the records so far.
    coming: Option<(usize, Vec<Record>)>,
    changes: Journal<Change>,
}

/// Why the edge rejects a module change.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChangeError {
    #[error("no such module at this location")]
    NoModule,
    #[error(transparent)]
    Field(#[from] FieldError),
    #[error("the queue of {JOURNAL_MAX} offline changes is full; reconnect the edge first")]
    QueueFull,
    #[error("cannot save the change: {0}")]
    Save(#[source] io::Error),
}

fn is_about(change: &Change, record: &Record) -> bool {
    (record.kind(), record.head().id) == (Some(RecordKind::Module), change.target)
}

/// Applies a change to its module's record.
pub(crate) fn change_records(records: &mut [Record], change: &Change) -> Result<(), ChangeError> {
    let kind = RecordKind::Module;
    let record = records.iter_mut().find(|record| is_about(change, record));
    let record = record.ok_or(ChangeError::NoModule)?;
    let fields = fields_of(change)?;
    let ordered = Ordered {
        after: Sequence(record.head().after.get()),
        order: change.order,
        by: Who::new(change.by.as_str().as_bytes()),
    };
    *record = location_fields::record(kind, change.target, ordered, Some(record), &fields)?;
    Ok(())
}

impl EdgeRecords {
    /// Loads the records and the queued changes. A damaged record file counts as empty, because the
    /// leader sends the records again. Changes cannot be recovered, so their file is renamed and
    /// the loss is reported.
    pub(crate) fn read(folder: &Path, tell: &mut dyn FnMut(&str)) -> io::Result<Self> {
        let reported = read(&folder.join(RECORDS_NAME))?.unwrap_or_default().into_iter();
        let reported = reported.filter_map(|frame| match frame {
            EdgeFrame::Record(record) => Some(*record),
            _ => None,
        });
        let path = folder.join(CHANGES_NAME);
        let changes = read(&path)?.unwrap_or_else(|| {
            let aside = path.with_extension("damaged");
            let kept = fs::rename(&path, &aside).is_ok();
            let file = if kept { &aside } else { &path }.display();
            tell(&format!(
                "{file} is damaged; module changes not yet sent to the cluster are lost"
            ));
            Vec::new()
        });
        let changes = changes.into_iter().filter_map(|frame| match frame {
            EdgeFrame::Change(change) => Some(*change),
            _ => None,
        });
        let changes = Journal::new(changes);
        let mut records = Self { reported: reported.collect(), changes, ..Self::default() };
        records.renew();
        Ok(records)
    }

    pub(crate) fn known(&self) -> &[Record] {
        &self.known
    }

    /// Whether the client of this name has been revoked.
    pub(crate) fn revokes(&self, name: &RecordId) -> bool {
        clients_in(&self.known).is_some_and(|clients| clients.revoked().any(|one| one == name))
    }

    fn renew(&mut self) {
        self.known.clone_from(&self.reported);
        for change in self.changes.all() {
            // Skip a change that no longer applies. The cluster will reject it too.
            let _ = change_records(&mut self.known, change);
        }
    }

    /// Starts to receive a list of `count` records.
    pub(crate) fn begin(&mut self, count: usize) {
        self.coming = Some((count, Vec::with_capacity(count)));
    }

    /// Adds a received record. Returns true once the list is complete and saved.
    ///
    /// # Errors
    /// The list is complete and in effect, but cannot be saved.
    pub(crate) fn take(&mut self, folder: &Path, record: &Record) -> io::Result<bool> {
        let Some((count, coming)) = &mut self.coming else { return Ok(false) };
        coming.push(*record);
        if coming.len() < *count {
            return Ok(false);
        }
        self.reported = core::mem::take(coming);
        self.coming = None;
        self.renew();
        self.write_reported(folder)?;
        Ok(true)
    }

    /// Applies a client's change to a module, and queues it durably for the cluster.
    ///
    /// # Errors
    /// The change is invalid, the queue is full, or it cannot be saved.
    pub(crate) fn change(&mut self, folder: &Path, mut change: Change) -> Result<(), ChangeError> {
        let before = self.known.iter().find(|record| is_about(&change, record));
        change.base = before.map_or(0, |record| record.head().order.get());
        change_records(&mut self.known.clone(), &change)?;
        if !self.changes.add(change) {
            return Err(ChangeError::QueueFull);
        }
        if let Err(error) = self.write_changes(folder) {
            self.changes.forget_last();
            return Err(ChangeError::Save(error));
        }
        self.renew();
        Ok(())
    }

    /// Call this after connecting to a leader, so that unanswered changes are sent again.
    pub(crate) const fn connected(&mut self) {
        self.changes.connected();
    }

    /// The next change to send to the leader.
    pub(crate) fn send(&mut self) -> Option<Change> {
        self.changes.send().cloned()
    }

    /// Removes a change that the cluster has accepted or rejected, and returns it with the result of
    /// saving. The verdict is in effect even if saving fails. Returns `None` if it is not queued.
    pub(crate) fn judged(
        &mut self,
        folder: &Path,
        order: u64,
        taken: bool,
    ) -> Option<(Change, io::Result<()>)> {
        let change = self.changes.judged(|change| change.order == order)?;
        let has_it = |record: &Record| {
            is_about(&change, record) && record.head().order.get() == change.order
        };
        let saved = if !taken {
            self.renew();
            Ok(())
        } else if self.reported.iter().any(has_it) {
            Ok(())
        } else {
            // Keep the change in effect until the leader sends the updated record.
            let _ = change_records(&mut self.reported, &change);
            self.write_reported(folder)
        };
        Some((change, saved.and_then(|()| self.write_changes(folder))))
    }

    fn write_reported(&self, folder: &Path) -> io::Result<()> {
        let frames = self.reported.iter().map(|record| EdgeFrame::Record(Box::new(*record)));
        write(&folder.join(RECORDS_NAME), frames)
    }

    fn write_changes(&self, folder: &Path) -> io::Result<()> {
        let frames = self.changes.all().map(|change| EdgeFrame::Change(Box::new(change.clone())));
        write(&folder.join(CHANGES_NAME), frames)
    }
}

/// Reads a file of wire frames and a checksum. Returns `None` if it is damaged. A missing file
/// counts as empty.
fn read(path: &Path) -> io::Result<Option<Vec<EdgeFrame>>> {
    match fs::read(path) {
        Ok(bytes) => Ok(parse(&bytes)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Some(Vec::new())),
        Err(error) => Err(error),
    }
}

fn parse(bytes: &[u8]) -> Option<Vec<EdgeFrame>> {
    let (mut rest, sum) = bytes.split_last_chunk::<4>()?;
    if u32::from_le_bytes(*sum) != crc32c(0, rest) {
        return None;
    }
    let mut frames = Vec::new();
    while !rest.is_empty() {
        let (frame, length) = EdgeFrame::read(rest).ok()??;
        frames.push(frame);
        rest = &rest[length..];
    }
    Some(frames)
}

fn write(path: &Path, frames: impl Iterator<Item = EdgeFrame>) -> io::Result<()> {
    let mut bytes = Vec::new();
    frames.for_each(|frame| frame.append(&mut bytes));
    let sum = crc32c(0, &bytes);
    bytes.extend_from_slice(&sum.to_le_bytes());
    Owner::default().replace(&path.with_extension("new"), path, 0o600, &bytes)
}

#[cfg(test)]
mod tests {
    use zerocopy::FromZeros;

    use super::*;
    use quorate_base::frame::locations::{Body, ModuleRecord, SystemRecord, Text};
    use quorate_io::disk::test_directory::TestDirectory;

    fn read_all(folder: &TestDirectory) -> (EdgeRecords, Vec<String>) {
        let mut reported = Vec::new();
        let records = EdgeRecords::read(folder.path(), &mut |text| reported.push(text.to_owned()));
        (records.expect("it may read"), reported)
    }

    #[test]
    fn records_count_when_all_have_come_and_outlive_a_restart() {
        let folder = TestDirectory::new("edge-records");
        let system = |name: &str| {
            let system = SystemRecord {
                name: Text::new(name).expect("short"),
                ..SystemRecord::new_zeroed()
            };
            let id = Text::new(name).expect("short");
            Record::new(id, Ordered::default(), &Body::System(&system)).expect("a record")
        };
        let (mut records, _) = read_all(&folder);
        records.begin(2);
        assert!(!records.take(folder.path(), &system("a")).expect("it may write"));
        assert!(records.known().is_empty());
        assert!(records.take(folder.path(), &system("b")).expect("it may write"));
        assert_eq!(read_all(&folder).0.known(), [system("a"), system("b")]);
        let path = folder.path().join(RECORDS_NAME);
        let mut bytes = fs::read(&path).expect("it is there");
        bytes[30] ^= 1;
        fs::write(&path, bytes).expect("it is ours");
        assert!(read_all(&folder).0.known().is_empty());
    }

    #[test]
    fn a_change_holds_at_once_outlives_a_restart_and_ends_as_the_group_says() {
        let folder = TestDirectory::new("edge-changes");
        let module = ModuleRecord {
            system: Text::new("room").expect("short"),
            name: Text::new("Display").expect("short"),
            index: 1.into(),
            stage: 1,
            ..ModuleRecord::new_zeroed()
        };
        let id = Text::new("screen").expect("short");
        let ordered = Ordered { order: 5, ..Ordered::default() };
        let module = Record::new(id, ordered, &Body::Module(&module)).expect("a record");
        // A record of another kind may have the same ID.
        let system = SystemRecord {
            name: Text::new("Screen").expect("short"),
            ..SystemRecord::new_zeroed()
        };
        let system = Record::new(id, Ordered::default(), &Body::System(&system));
        let (mut records, _) = read_all(&folder);
        records.begin(2);
        for record in [system.expect("a record"), module] {
            records.take(folder.path(), &record).expect("it may write");
        }
        let index = |records: &EdgeRecords| match records.known()[1].body() {
            Some(Body::Module(module)) => module.index.get(),
            _ => 0,
        };
        let change = |order, fields: &str| Change {
            order,
            target: id,
            by: Text::new("panel").expect("short"),
            base: 0,
            fields: fields.into(),
        };
        for wrong in ["{}", "7", r#"{"system": "hall"}"#, r#"{"index": 0}"#, r#"{"colour": 1}"#] {
            assert!(records.change(folder.path(), change(6, wrong)).is_err(), "{wrong}");
        }
        for (order, fields) in [(7, r#"{"index": 2}"#), (8, r#"{"index": 3}"#)] {
            records.change(folder.path(), change(order, fields)).expect("it may be");
        }
        let (mut again, _) = read_all(&folder);
        assert_eq!((index(&again), again.known()), (3, records.known()));
        let sent = again.send().expect("the oldest");
        assert_eq!((sent.order, sent.base, again.send()), (7, 5, None));
        assert!(again.judged(folder.path(), 8, true).is_none());
        assert!(matches!(again.judged(folder.path(), 7, true), Some((_, Ok(())))));
        let sent = again.send().expect("the next one");
        assert_eq!((sent.order, sent.base, index(&again)), (8, 7, 3));
        let (mut unsaved, _) = read_all(&folder);
        assert_eq!(unsaved.send().map(|change| change.order), Some(8));
        let verdict = unsaved.judged(&folder.path().join("missing"), 8, false);
        assert!(matches!(verdict, Some((_, Err(_)))));
        assert_eq!(index(&unsaved), 2, "a rejection holds although it cannot be saved");
        assert!(matches!(again.judged(folder.path(), 8, false), Some((_, Ok(())))));
        assert_eq!((index(&again), index(&read_all(&folder).0)), (2, 2), "the group's holds");
        fs::write(folder.path().join(CHANGES_NAME), "torn").expect("it is ours");
        let (last, reported) = read_all(&folder);
        assert!(index(&last) == 2 && reported[0].contains("damaged"), "{reported:?}");
        assert!(folder.path().join("edge.damaged").exists());
    }
}
