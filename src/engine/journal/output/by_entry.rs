//! Reads the stored messages in the order of the entries that published them, without changing a file.
//!
//! A message carries its entry from feature level 4. Earlier messages are left out.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};

use super::format::{FormatError, messages};
use super::scan::Scan;
use super::{FIRST_FILL, fills_among, output_segment_name, segments_among};
use crate::Disk;
use quorate_base::frame::lineage::Stamp;
use quorate_base::frame::output::StreamName;
use quorate_base::types::{GroupId, Sequence};

const READ_BYTES: u64 = 256 * 1024;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredMessage {
    pub stream: StreamName,
    pub number: u64,
    pub bytes: Vec<u8>,
}

/// All messages of one entry, stream by stream.
#[derive(Debug)]
pub struct StoredEntry {
    /// A caller compares this with the log, because a truncation reaches these files only at the next start.
    pub stamp: Stamp,
    pub messages: Vec<StoredMessage>,
}

/// A cursor that only moves forwards.
#[derive(Debug)]
pub struct StoredMessages<D> {
    disk: D,
    group: GroupId,
    /// The first entry and the number of each remaining file. Fills may overlap other files.
    files: VecDeque<(Sequence, u64)>,
    /// The segment that a running node is writing.
    newest: Option<u64>,
    /// How far the first of `files` has been read.
    scan: Scan,
    entries: BTreeMap<Sequence, StoredEntry>,
    /// The files that could not be read to their end, each with the reason.
    pub unread: Vec<String>,
}

impl<D: Disk> StoredMessages<D> {
    /// A path that cannot be listed, such as a single file, has no messages.
    pub fn open(disk: D, group: GroupId) -> Self {
        let names = disk.list().unwrap_or_default();
        let segments = segments_among(&names);
        let mut stored = Self {
            disk,
            group,
            files: VecDeque::new(),
            newest: segments.last().copied(),
            scan: Scan::default(),
            entries: BTreeMap::new(),
            unread: Vec::new(),
        };
        for number in segments.into_iter().chain(fills_among(&names)) {
            while stored.entries.is_empty() && stored.read(number, 1, Sequence(0), &|_| true) {}
            stored.files.extend(stored.entries.keys().next().map(|&first| (first, number)));
            stored.entries.clear();
            stored.scan = Scan::default();
        }
        stored.files.make_contiguous().sort_unstable();
        stored
    }

    /// Whether the directory has any output files.
    pub const fn exist(&self) -> bool {
        self.newest.is_some()
    }

    /// The first entry of the oldest file that the cursor has not passed.
    pub fn first(&self) -> Option<Sequence> {
        self.files.front().map(|&(first, _)| first)
    }

    /// The first entry at or after `from` that has stored messages.
    pub fn next_from(&mut self, from: Sequence) -> Option<&StoredEntry> {
        self.next_with(from, &|_| true)
    }

    /// As [`Self::next_from`], but drops each run of messages, and each message, whose bytes are
    /// not wanted. The cursor is then of no use for other questions.
    pub fn next_with(
        &mut self,
        from: Sequence,
        is_wanted: &dyn Fn(&[u8]) -> bool,
    ) -> Option<&StoredEntry> {
        let from = from.max(Sequence(1));
        while self.entries.first_key_value().is_some_and(|(&entry, _)| entry < from) {
            self.entries.pop_first();
        }
        while self.entries.is_empty() {
            let &(_, number) = self.files.front()?;
            let mut begun = self.files.iter().take_while(|(first, _)| *first <= from);
            let is_passed = begun.any(|&(_, later)| number < later && later < FIRST_FILL);
            if is_passed || !self.read(number, READ_BYTES, from, is_wanted) {
                self.files.pop_front();
                self.scan = Scan::default();
            }
        }
        self.entries.values().next()
    }

    /// What an entry has published, or `None` if the files do not show that.
    pub fn of(&mut self, entry: Stamp) -> Option<&[StoredMessage]> {
        self.next_from(entry.sequence)?;
        let next = self.entries.values().next()?;
        if next.stamp.sequence == entry.sequence {
            return (next.stamp == entry).then_some(&next.messages[..]);
        }
        // A file has no holes.
        let (first, _) = self.files.front()?;
        (Sequence(1)..entry.sequence).contains(first).then_some(&[][..])
    }

    /// Reads whole blocks of about `bytes`. Returns false at the end of the file.
    fn read(
        &mut self,
        file: u64,
        bytes: u64,
        from: Sequence,
        is_wanted: &dyn Fn(&[u8]) -> bool,
    ) -> bool {
        let Self { disk, group, scan, entries, .. } = self;
        let start = scan.bytes();
        let result = scan.advance(&*disk, Some(*group), file, start + bytes, |stream, run| {
            if !is_wanted(run.body()) {
                return true;
            }
            let numbered = messages(run.body()).zip(run.first..=u64::MAX);
            for (message, number) in
                numbered.filter(|(it, _)| it.stamp.sequence >= from && is_wanted(it.bytes))
            {
                let stamp = message.stamp;
                let empty = StoredEntry { stamp, messages: Vec::new() };
                let entry = entries.entry(stamp.sequence).or_insert(empty);
                let bytes = message.bytes.to_vec();
                entry.messages.push(StoredMessage { stream, number, bytes });
            }
            true
        });
        let error = result.err().or(scan.damage.take().map(|(_, error)| error));
        if scan.bytes() > start {
            return true;
        }
        if let Some(error) = error.filter(|error| !self.is_expected(file, error)) {
            self.unread.push(format!("{} at byte {start}: {error}", output_segment_name(file)));
        }
        false
    }

    /// A running node deletes old files, and is in the middle of writing the newest.
    fn is_expected(&self, file: u64, error: &io::Error) -> bool {
        let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
        error.kind() == ErrorKind::NotFound
            || (cause == Some(&FormatError::Truncated) && self.newest == Some(file))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::rig::Rig;
    use crate::rig::GROUP;
    use quorate_base::types::Timestamp;

    fn stamp(entry: u64) -> Stamp {
        Stamp { sequence: Sequence(entry), time: Timestamp(entry) }
    }

    /// The even entries up to 200 publish their number, in several files.
    fn published() -> Rig {
        let mut rig = Rig::new();
        for entry in (2..=200_u8).step_by(2) {
            rig.producer.stamp(stamp(entry.into()));
            let stream = if entry.is_multiple_of(4) { "a" } else { "b" };
            rig.publish(StreamName::public(stream), &[entry; 200]);
            if entry.is_multiple_of(10) {
                rig.settle();
            }
        }
        rig
    }

    #[test]
    fn messages_are_found_by_their_entry_and_its_time() {
        let rig = published();
        let open = || StoredMessages::open(rig.disk.clone(), GROUP);
        for entry in (2..=200_u8).step_by(2) {
            assert_eq!(open().of(stamp(entry.into())).unwrap()[0].bytes, [entry; 200]);
        }
        let mut stored = open();
        assert_eq!(stored.of(stamp(1)), None);
        assert!(stored.of(stamp(3)).unwrap().is_empty());
        assert_eq!(stored.of(Stamp { time: Timestamp(9), ..stamp(4) }), None);
        assert_eq!(stored.of(stamp(201)), None);
        assert!(stored.unread.is_empty());
    }

    #[test]
    fn entry_in_a_damaged_file_is_unknown_and_not_silent() {
        let rig = published();
        let second = output_segment_name(segments_among(&rig.disk.list().unwrap())[1]);
        rig.disk.rot(&second, 2000, |bytes| bytes[0] ^= 1);
        let mut stored = StoredMessages::open(rig.disk.clone(), GROUP);
        let counts: Vec<_> = (1..=100).map(|it| stored.of(stamp(2 * it)).map(<[_]>::len)).collect();
        assert!(counts.contains(&None) && !counts.contains(&Some(0)), "{counts:?}");
        assert_eq!(counts[99], Some(1));
        assert!(stored.unread[0].starts_with(&second));
    }
}
