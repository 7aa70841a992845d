//! Several histories, nodes and clusters in one archive. Every test also checks that no file changes.

use std::collections::BTreeMap;
use std::fs;

use zerocopy::IntoBytes;

use super::layout::Label;
use super::*;
use crate::disk::files::list_directory;
use crate::disk::read_only::BesideDisk;
use crate::disk::test_directory::TestDirectory;
use crate::log_reader::{LogReader, ReadOptions, Tiers};
use quorate_base::frame::payload::TermStart;
use quorate_base::frame::{FrameHeader, Kind, Predecessor, crc};
use quorate_base::limits::SEGMENT_BYTES_MIN as SEGMENT;
use quorate_base::types::{CutEpoch, Generation, GroupId, NodeId, Position, Term, Timestamp};
use quorate_journal::backup::Manifest;
use quorate_journal::segment::header::{Content, SegmentHeader};
use quorate_journal::storage::memory_disk::MemoryDisk;
use quorate_journal::{Disk, segment_name};

const GROUP: GroupId = GroupId(7);

/// A log of whole segments, each with a term start and padding.
#[derive(Clone)]
struct Log {
    group: GroupId,
    files: Vec<Vec<u8>>,
    /// The end and the generation of each segment.
    ends: Vec<(Predecessor, Generation)>,
}

impl Log {
    fn new(group: GroupId, segments: usize) -> Self {
        Self { group, files: Vec::new(), ends: Vec::new() }.fork(0, 1, 10, segments)
    }

    /// The first `shared` segments, continued by generation `counter` from `time` on.
    fn fork(&self, shared: usize, counter: u32, time: u64, segments: usize) -> Self {
        let (mut log, generation) = (self.clone(), Generation { counter, random: time as u32 });
        log.files.truncate(shared);
        log.ends.truncate(shared);
        while log.files.len() < segments {
            let genesis = (Predecessor::genesis(log.group), Generation::default());
            let (mut at, earlier) = log.ends.last().copied().unwrap_or(genesis);
            let header = SegmentHeader {
                content: Content::Segment,
                group: log.group,
                generation: earlier,
                segment_bytes: SEGMENT,
                before: at,
                cut_epoch: CutEpoch(0),
            };
            let start = TermStart {
                generation: generation.to_u64().into(),
                base: at.position.0.into(),
                service_version: 1.into(),
                leader: 0.into(),
                reserved: 0.into(),
            };
            let (term, sequence) = (Term(at.term.0 + 1), at.sequence.next());
            let mut file = header.encode().to_vec();
            let frames = [
                (Kind::TermStart, 32 + size_of::<TermStart>() as u64, start.as_bytes()),
                (Kind::Padding, SEGMENT - 64, &[][..]),
            ];
            for (kind, length, payload) in frames {
                let mut frame =
                    FrameHeader::new(length as u32, kind, term, sequence, Timestamp(time));
                frame.crc = crc::chain(at.chain, &frame, at.position, payload).0.into();
                file.extend([frame.as_bytes(), payload].concat());
                at = at.after(&frame);
                file.resize(4096 + at.position.since(header.before.position) as usize, 0);
            }
            log.files.push(file);
            log.ends.push((at, generation));
        }
        log
    }

    fn folder(&self, archive: &Path) -> PathBuf {
        Label::new(self.group, self.ends.last().unwrap().1).path_in(archive)
    }

    /// Checks that both kinds of reader see exactly this log in `directory`.
    fn assert_is_in(&self, directory: &Path) {
        let options = ReadOptions { uncommitted: true, tiers: Tiers::Durable };
        let mut reader = LogReader::open(directory, options).unwrap();
        assert_eq!((reader.before().position.0, reader.segments().len()), (0, self.files.len()));
        while let Ok(Some(_)) = reader.next_frame() {}
        assert_eq!(reader.before(), self.ends.last().unwrap().0);
        let disk = BesideDisk::new(directory);
        for (number, file) in self.files.iter().enumerate() {
            let mut start = [0; 64];
            disk.open(&name(number)).unwrap().read_at(&mut start, 4096).unwrap();
            assert_eq!(start, file[4096..][..64]);
        }
        assert!(disk.open(&name(self.files.len())).is_err());
    }
}

fn name(number: usize) -> String {
    segment_name(Position(number as u64 * SEGMENT))
}

fn contents(archive: &Path) -> BTreeMap<String, Vec<u8>> {
    let names = list_directory(archive).unwrap().into_iter();
    names.map(|name| (name.clone(), fs::read(archive.join(name)).unwrap())).collect()
}

fn store(archive: &Path, log: &Log, number: usize) {
    let disk = MemoryDisk::new();
    disk.put("segment", &log.files[number]);
    let file = disk.open("segment").unwrap();
    ArchiveFolder::new(archive).keep(&name(number), &file, &mut |_| Ok(())).unwrap();
}

/// Archives these segments, and returns the number of new files.
fn keep(archive: &Path, log: &Log, numbers: impl IntoIterator<Item = usize>) -> usize {
    let before = contents(archive);
    numbers.into_iter().for_each(|number| store(archive, log, number));
    let after = contents(archive);
    assert!(before.iter().all(|(name, bytes)| after.get(name) == Some(bytes)), "a file changed");
    after.len() - before.len()
}

#[test]
fn copy_with_other_seals_and_padding_adds_nothing() {
    let (directory, mut log) = (TestDirectory::new("archive"), Log::new(GROUP, 3));
    assert_eq!(keep(directory.path(), &log, 0..3), 3);
    for file in &mut log.files {
        (file[1030], file[9000]) = (1, 1);
    }
    assert_eq!(keep(directory.path(), &log, 0..3), 0);
}

#[test]
fn generation_that_continues_the_archive_stays_in_its_own_directory() {
    let (directory, old) = (TestDirectory::new("archive"), Log::new(GROUP, 4));
    let (archive, new) = (directory.path(), old.fork(2, 2, 20, 4));
    keep(archive, &new, 0..4);
    assert_eq!(fs::read_dir(archive).unwrap().count(), 4);
    // The site that was replaced goes on archiving for a while.
    assert_eq!(keep(archive, &old, 0..4), 2);
    new.assert_is_in(archive);
    old.assert_is_in(&old.folder(archive));
}

#[test]
fn readers_follow_each_restore_and_can_name_every_earlier_history() {
    let (directory, first) = (TestDirectory::new("archive"), Log::new(GROUP, 6));
    let archive = directory.path();
    keep(archive, &first, 0..6);
    // The last two have a lower generation than their predecessors, and one shares nothing.
    let mut logs = vec![first.clone()];
    for (shared, counter, time, segments) in [(3, 3, 20, 8), (2, 2, 30, 4), (0, 1, 40, 2)] {
        let log = first.fork(shared, counter, time, segments);
        assert_eq!(keep(archive, &log, 0..segments), segments - shared);
        log.assert_is_in(archive);
        assert_eq!(other_histories(archive).unwrap().len(), logs.len());
        logs.push(log);
    }
    for log in logs {
        log.assert_is_in(&log.folder(archive));
    }
}

#[test]
fn restore_is_current_even_if_its_clock_is_behind() {
    let (directory, old) = (TestDirectory::new("archive"), Log::new(GROUP, 4));
    let new = old.fork(2, 2, 1, 3);
    keep(directory.path(), &old, 0..4);
    keep(directory.path(), &new, 0..3);
    new.assert_is_in(directory.path());
}

#[test]
fn backup_of_a_discarded_history_is_continued_with_that_history_too() {
    let (directory, old) = (TestDirectory::new("archive"), Log::new(GROUP, 5));
    let archive = directory.path();
    keep(archive, &old, 0..5);
    keep(archive, &old.fork(2, 2, 20, 4), 0..4);
    let after = |segment: usize| {
        let (end, generation) = old.ends[segment];
        let (node, taken, first, files) = (NodeId(0), Timestamp(0), Position(0), Vec::new());
        let backup = Manifest {
            group: GROUP,
            segment_bytes: SEGMENT,
            node,
            taken,
            first,
            end,
            generation,
            files,
        };
        histories_after(archive, &backup).unwrap()
    };
    assert_eq!(after(1), [archive]);
    assert_eq!(after(2), [archive, &old.folder(archive)]);
    keep(archive, &old.fork(0, 1, 40, 4), 0..4);
    let found = after(1);
    assert!(
        found.contains(&old.fork(2, 2, 20, 4).folder(archive)),
        "an unrelated history: {found:?}"
    );
}

#[test]
fn nodes_of_two_clusters_archive_at_the_same_time() {
    for _ in 0..10 {
        let directory = TestDirectory::new("archive");
        let (archive, logs) = (directory.path(), [7, 8].map(|id| Log::new(GroupId(id), 5)));
        thread::scope(|scope| {
            for log in logs.iter().chain(&logs) {
                scope.spawn(move || (0..5).for_each(|number| store(archive, log, number)));
            }
        });
        for log in &logs {
            log.assert_is_in(&history_of(archive, log.group).unwrap());
        }
        assert_eq!(contents(archive).len(), 10);
    }
}

#[test]
fn intact_copy_is_added_beside_a_damaged_one_and_is_read() {
    let (directory, log) = (TestDirectory::new("archive"), Log::new(GROUP, 3));
    let (archive, mut damaged) = (directory.path(), log.clone());
    damaged.files[1][4096 + 40] ^= 1;
    assert_eq!(keep(archive, &damaged, [0, 1, 1, 2]), 3);
    assert_eq!(keep(archive, &log, 0..3), 1);
    log.assert_is_in(archive);
}

#[test]
fn histories_stay_whole_after_an_older_release_has_displaced_files() {
    let (directory, old) = (TestDirectory::new("archive"), Log::new(GROUP, 6));
    let (archive, new) = (directory.path(), old.fork(2, 2, 20, 8));
    keep(archive, &old, 0..6);
    keep(archive, &new, 0..3);
    fs::create_dir(archive.join("replaced-1")).unwrap();
    for number in 3..5 {
        let path = archive.join(name(number));
        fs::rename(&path, archive.join("replaced-1").join(name(number))).unwrap();
        fs::write(path, &new.files[number]).unwrap();
    }
    keep(archive, &new, 5..8);
    new.assert_is_in(archive);
    old.assert_is_in(&old.folder(archive));
}
