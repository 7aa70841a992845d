//! The files in which a leader keeps its slow batches and its holds.
//!
//! Each file is a ring for one order of magnitude, so that many short waits never displace a long one.
//! Nothing is synced, and a record that a crash has torn fails its checksum.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use quorate_base::frame::crc::crc32c;
use quorate_base::frame::output::IdentityName;
use quorate_base::types::{GroupId, Nanos, NodeId, Timestamp};
use quorate_io::disk::host_files::EVENTS_NAME;
use quorate_io::disk::links;
use quorate_io::disk::ownership::Owner;
use quorate_io::disk::set_aside;
use quorate_io::log_reader::{LogReader, ReadOptions, Target};
use quorate_replica::waits::{Hold, SlowBatch};

/// Each file, the version of its records, and the lengths of its waits. Earlier releases ignore names
/// that start with a dot.
static FILES: [(&str, u16, Range<u64>); FILE_COUNT] = [
    (".slow-1ms", BATCH_VERSION, 0..10 * MS),
    (".slow-10ms", BATCH_VERSION, 10 * MS..100 * MS),
    (".slow-100ms", BATCH_VERSION, 100 * MS..u64::MAX),
    (".slow-held-1ms", HOLD_VERSION, 0..100 * MS),
    (".slow-held-100ms", HOLD_VERSION, 100 * MS..u64::MAX),
];
const FILE_COUNT: usize = 5;
const MS: u64 = Nanos::MILLISECOND;
const RECORDS_MAX: u64 = 10_000;
const RECORD_BYTES: usize = size_of::<SlowRecord>();
const BATCH_VERSION: u16 = 1;
/// A hold has the size of a batch.
const HOLD_VERSION: u16 = 2;

const _: () = assert!(RECORD_BYTES == 208 && cfg!(target_endian = "little"));

/// Whom a leader has held back. All records of one hold have the same value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Held {
    /// 0 stands for the timers.
    pub session: u64,
    pub identity: Option<IdentityName>,
    /// The start by the leader's monotonic clock, which a step of the wall clock does not move.
    since: u64,
}

/// A stored batch or hold.
#[derive(Clone, Copy, Debug, Default, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
pub struct SlowRecord {
    checksum: u32,
    version: u16,
    pub node: u16,
    pub group: u64,
    /// Counts the records of its file from 0.
    number: u64,
    /// The batches before this one that the node could not record.
    pub missed: u64,
    pub batch: SlowBatch,
}

impl SlowRecord {
    pub fn of_batch(batch: SlowBatch) -> Self {
        Self { version: BATCH_VERSION, batch, ..Self::default() }
    }

    /// Stores a hold as a batch that was unread `until` that time.
    #[must_use]
    pub fn of_hold(hold: &Hold, until: Timestamp) -> Self {
        let mut batch = SlowBatch {
            first: hold.entry,
            last: hold.entry,
            term: hold.term,
            received: until.0,
            durable_ns: SlowBatch::UNREACHED,
            quorum_ns: SlowBatch::UNREACHED,
            applied_ns: SlowBatch::UNREACHED,
            unread_ns: hold.until.since(hold.since),
            unread_cause: hold.cause as u64,
            slow_entries: [hold.session.0, hold.since.0],
            ..SlowBatch::default()
        };
        if let Some(identity) = hold.identity {
            batch.followers = zerocopy::transmute!(identity.to_bytes());
        }
        Self { version: HOLD_VERSION, batch, ..Self::default() }
    }

    /// `None` for a batch.
    #[must_use]
    pub fn held(&self) -> Option<Held> {
        let [session, since] = self.batch.slow_entries;
        (self.version == HOLD_VERSION).then(|| {
            let identity = IdentityName::from_bytes(zerocopy::transmute!(self.batch.followers));
            Held { session, identity, since }
        })
    }

    fn file(&self) -> Option<usize> {
        let ns = self.batch.longest_ns();
        FILES.iter().position(|(_, version, range)| *version == self.version && range.contains(&ns))
    }

    fn computed_checksum(&self) -> u32 {
        crc32c(0, &self.as_bytes()[size_of::<u32>()..])
    }

    /// The valid records among `bytes`.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Vec<Self> {
        let all = bytes.chunks(RECORD_BYTES).filter_map(|bytes| Self::read_from_bytes(bytes).ok());
        all.filter(|it| it.file().is_some() && it.checksum == it.computed_checksum()).collect()
    }

    /// Whether `directory` is a node's, or holds copies of the files.
    #[must_use]
    pub fn may_be_in(directory: &Path) -> bool {
        let mut names = FILES.iter().map(|(name, ..)| *name).chain([EVENTS_NAME]);
        // Reading will report a lack of permission.
        directory.is_dir() && names.any(|name| directory.join(name).try_exists().unwrap_or(true))
    }

    /// The records of a data directory whose waits overlap `period`, in nanoseconds since 1970.
    /// The oldest one of each file is always included, for [`SlowRecord::overwritten`].
    pub fn read(directory: &Path, period: &Range<u64>) -> io::Result<Vec<Self>> {
        let mut all = Vec::new();
        for (name, ..) in &FILES {
            match links::open(directory.join(name)) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                file => {
                    let records = Self::of_file(&file?)?;
                    let oldest = records.iter().map(|it| it.number).min();
                    all.extend(
                        records
                            .iter()
                            .filter(|it| it.overlaps(period) || Some(it.number) == oldest),
                    );
                }
            }
        }
        Ok(all)
    }

    /// Like [`SlowRecord::read`], but each batch ends before the entries that a restore has undone,
    /// whose numbers now belong to others. A batch may become empty, with `last` below `first`.
    pub fn read_current(directory: &Path, period: &Range<u64>) -> io::Result<Vec<Self>> {
        let mut all = Self::read(directory, period)?;
        let Some(aside) = set_aside::folders(directory).pop() else { return Ok(all) };
        let restored = aside.metadata()?.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
        let options = ReadOptions { uncommitted: true, ..ReadOptions::default() };
        // A node that rejoins has no log yet.
        let Ok(mut log) = LogReader::open(directory, options) else { return Ok(all) };
        all.sort_by_key(|it| (it.batch.ended(), it.batch.first));
        let earlier = all.partition_point(|it| u128::from(it.batch.ended()) < restored.as_nanos());
        for term in
            all[..earlier].chunk_by_mut(|a, b| a.group == b.group && a.batch.term == b.batch.term)
        {
            // Whatever replaced an entry of this term was logged after the term's last wait.
            let end = term[term.len() - 1].batch.ended().saturating_add(Nanos::MILLISECOND);
            if log.go_to(Target::Time(Timestamp(end))).is_err_and(|error| !error.may_be_end()) {
                continue;
            }
            for record in term {
                record.batch.last = record.batch.last.min(log.before().sequence.0);
                record.checksum = record.computed_checksum();
            }
        }
        Ok(all)
    }

    #[must_use]
    pub fn overlaps(&self, period: &Range<u64>) -> bool {
        self.batch.ended() >= period.start && self.batch.began() < period.end
    }

    /// For each full file among one node's `records`: the time before which it has lost waits, and a bound on their length.
    pub fn overwritten(records: &[Self]) -> impl Iterator<Item = (u64, u64)> {
        (0..FILE_COUNT).filter_map(|index| {
            let own = records.iter().filter(|it| it.file() == Some(index));
            let oldest = own.min_by_key(|it| it.number).filter(|it| it.number > 0)?;
            Some((oldest.batch.ended(), FILES[index].2.end))
        })
    }

    fn of_file(file: &File) -> io::Result<Vec<Self>> {
        let mut bytes = Vec::new();
        file.take(RECORDS_MAX * RECORD_BYTES as u64).read_to_end(&mut bytes)?;
        Ok(Self::decode(&bytes))
    }
}

/// Writes the files of one node.
pub struct SlowFiles {
    directory: PathBuf,
    /// The fields of the next record that do not depend on its batch.
    next: SlowRecord,
    /// The number of each file's next record, once that file has been read.
    numbers: [Option<u64>; FILE_COUNT],
}

impl SlowFiles {
    pub fn new(directory: &Path, group: GroupId, node: NodeId) -> Self {
        let next = SlowRecord { node: node.0, group: group.0, ..SlowRecord::default() };
        Self { directory: directory.to_owned(), next, numbers: Default::default() }
    }

    /// Adds records, which follow `missed` lost ones. Those that cannot be written count as lost too.
    pub fn append(&mut self, records: &[SlowRecord], missed: u64) {
        self.next.missed += missed;
        for index in 0..FILE_COUNT {
            let own: Vec<_> = records.iter().filter(|it| it.file() == Some(index)).collect();
            if !own.is_empty() && self.write(index, &own).is_err() {
                self.next.missed += own.len() as u64;
            }
        }
    }

    /// Opens the file each time, because an operator may delete it.
    fn write(&mut self, index: usize, records: &[&SlowRecord]) -> io::Result<()> {
        let path = self.directory.join(FILES[index].0);
        let owner = Owner::of_node(&self.directory);
        let file = owner.open(File::options().read(true).write(true), &path, 0o660)?;
        if self.numbers[index].is_none() {
            let stored = SlowRecord::of_file(&file)?;
            self.numbers[index] = stored.iter().map(|it| it.number.wrapping_add(1)).max();
        }
        let number = self.numbers[index].get_or_insert(0);
        for &&SlowRecord { version, batch, .. } in records {
            let mut record = SlowRecord { version, number: *number, batch, ..self.next };
            record.checksum = record.computed_checksum();
            file.write_all_at(record.as_bytes(), *number % RECORDS_MAX * RECORD_BYTES as u64)?;
            *number = number.wrapping_add(1);
            self.next.missed = 0;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(first: u64, ms: u64) -> SlowRecord {
        SlowRecord::of_batch(SlowBatch { first, unread_ns: ms * MS, ..SlowBatch::default() })
    }

    #[test]
    fn hold_keeps_its_sender_and_stays_out_of_the_files_of_batches() {
        let directory = tempfile::tempdir().unwrap();
        let mut hold = Hold { identity: "alice".parse().ok(), until: Nanos(MS), ..Hold::default() };
        hold.session.0 = 7;
        let mut files = SlowFiles::new(directory.path(), GroupId(1), NodeId(2));
        files.append(&[SlowRecord::of_hold(&hold, Timestamp(MS))], 0);
        let kept = SlowRecord::read(directory.path(), &(0..1)).unwrap();
        assert_eq!(kept[0].held(), Some(Held { session: 7, identity: hold.identity, since: 0 }));
        assert!(!directory.path().join(".slow-1ms").exists());
    }

    #[test]
    fn ring_continues_after_a_restart_and_short_waits_spare_long_ones() {
        let directory = tempfile::tempdir().unwrap();
        let start = || SlowFiles::new(directory.path(), GroupId(1), NodeId(2));
        start().append(&[batch(0, 500)], 0);
        start().append(&(1..=RECORDS_MAX + 5).map(|at| batch(at, 2)).collect::<Vec<_>>(), 0);
        start().append(&[batch(RECORDS_MAX + 6, 2)], 0);
        let kept = SlowRecord::read(directory.path(), &(0..1)).unwrap();
        let mut entries: Vec<_> = kept.iter().map(|it| it.batch.first).collect();
        entries.sort_unstable();
        assert!(entries.into_iter().eq([0].into_iter().chain(7..=RECORDS_MAX + 6)));

        let later = SlowRecord::read(directory.path(), &(5..6)).unwrap();
        assert!(SlowRecord::overwritten(&later).eq([(0, 10 * Nanos::MILLISECOND)]));

        let mut torn = kept[..2].as_bytes().to_vec();
        torn[100] ^= 1;
        assert_eq!(SlowRecord::decode(&torn).len(), 1);
    }

    #[test]
    fn failed_writes_are_counted_in_the_next_record() {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("data");
        let mut files = SlowFiles::new(&directory, GroupId(1), NodeId(2));
        files.append(&[batch(1, 2)], 3);
        std::fs::create_dir(&directory).unwrap();
        files.append(&[batch(2, 2), batch(3, 2)], 0);
        let kept = SlowRecord::read(&directory, &(0..1)).unwrap();
        assert_eq!(kept.iter().map(|it| it.missed).collect::<Vec<_>>(), [4, 0]);
    }
}
