//! The files in which a leader keeps its slow batches.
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
use quorate_base::types::{GroupId, Nanos, NodeId, Timestamp};
use quorate_io::disk::host_files::EVENTS_NAME;
use quorate_io::disk::links;
use quorate_io::disk::ownership::Owner;
use quorate_io::disk::set_aside;
use quorate_io::log_reader::{LogReader, ReadOptions, Target};
use quorate_replica::waits::SlowBatch;

/// Each file, and the shortest wait in it. Earlier releases ignore names that start with a dot.
const FILES: [(&str, u64); 3] = [
    (".slow-1ms", 0),
    (".slow-10ms", 10 * Nanos::MILLISECOND),
    (".slow-100ms", 100 * Nanos::MILLISECOND),
];
const RECORDS_MAX: u64 = 10_000;
const RECORD_BYTES: usize = size_of::<SlowRecord>();
const VERSION: u16 = 1;

const _: () = assert!(RECORD_BYTES == 208 && cfg!(target_endian = "little"));

/// A stored batch.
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
    fn computed_checksum(&self) -> u32 {
        crc32c(0, &self.as_bytes()[size_of::<u32>()..])
    }

    /// The valid records among `bytes`.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Vec<Self> {
        let all = bytes.chunks(RECORD_BYTES).filter_map(|bytes| Self::read_from_bytes(bytes).ok());
        all.filter(|it| it.version == VERSION && it.checksum == it.computed_checksum()).collect()
    }

    /// Whether `directory` is a node's, or holds copies of the files.
    #[must_use]
    pub fn may_be_in(directory: &Path) -> bool {
        let mut names = FILES.iter().map(|(name, _)| *name).chain([EVENTS_NAME]);
        // Reading will report a lack of permission.
        directory.is_dir() && names.any(|name| directory.join(name).try_exists().unwrap_or(true))
    }

    /// The records of a data directory whose waits overlap `period`, in nanoseconds since 1970.
    /// The oldest one of each file is always included, for [`SlowRecord::overwritten`].
    pub fn read(directory: &Path, period: &Range<u64>) -> io::Result<Vec<Self>> {
        let mut all = Vec::new();
        for (name, _) in FILES {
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
        (0..FILES.len()).filter_map(|index| {
            let own = records.iter().filter(|it| file_of(&it.batch) == index);
            let oldest = own.min_by_key(|it| it.number).filter(|it| it.number > 0)?;
            Some((oldest.batch.ended(), FILES.get(index + 1).map_or(u64::MAX, |(_, ns)| *ns)))
        })
    }

    fn of_file(file: &File) -> io::Result<Vec<Self>> {
        let mut bytes = Vec::new();
        file.take(RECORDS_MAX * RECORD_BYTES as u64).read_to_end(&mut bytes)?;
        Ok(Self::decode(&bytes))
    }
}

fn file_of(batch: &SlowBatch) -> usize {
    FILES.iter().rposition(|(_, ns)| batch.longest_ns() >= *ns).unwrap_or(0)
}

/// Writes the files of one node.
pub(crate) struct SlowFiles {
    directory: PathBuf,
    /// The fields of the next record that do not depend on its batch.
    next: SlowRecord,
    /// The number of each file's next record, once that file has been read.
    numbers: [Option<u64>; FILES.len()],
}

impl SlowFiles {
    pub(crate) fn new(directory: &Path, group: GroupId, node: NodeId) -> Self {
        let next =
            SlowRecord { version: VERSION, node: node.0, group: group.0, ..SlowRecord::default() };
        Self { directory: directory.to_owned(), next, numbers: Default::default() }
    }

    /// Adds batches, which follow `missed` lost ones. Those that cannot be written count as lost too.
    pub(crate) fn append(&mut self, batches: &[SlowBatch], missed: u64) {
        self.next.missed += missed;
        for index in 0..FILES.len() {
            let own: Vec<_> = batches.iter().filter(|batch| file_of(batch) == index).collect();
            if !own.is_empty() && self.write(index, &own).is_err() {
                self.next.missed += own.len() as u64;
            }
        }
    }

    /// Opens the file each time, because an operator may delete it.
    fn write(&mut self, index: usize, batches: &[&SlowBatch]) -> io::Result<()> {
        let path = self.directory.join(FILES[index].0);
        let owner = Owner::of_node(&self.directory);
        let file = owner.open(File::options().read(true).write(true), &path, 0o666)?;
        if self.numbers[index].is_none() {
            let stored = SlowRecord::of_file(&file)?;
            self.numbers[index] = stored.iter().map(|it| it.number.wrapping_add(1)).max();
        }
        let number = self.numbers[index].get_or_insert(0);
        for batch in batches {
            let mut record = SlowRecord { number: *number, batch: **batch, ..self.next };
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

    fn batch(first: u64, ms: u64) -> SlowBatch {
        SlowBatch { first, unread_ns: ms * Nanos::MILLISECOND, ..SlowBatch::default() }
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
