//! Keeps a node's [`Checkpoint`]s in a small file, off the core thread.
//!
//! The file is overwritten in place and synced only when the node stops. Each record has its own
//! checksum and is true by itself, so a crash can lose records but cannot leave a wrong one.

use std::io::{self, ErrorKind};

use crossbeam_channel::{Receiver, Sender, bounded};
use zerocopy::{FromZeros, IntoBytes};

use crate::ReplayLog;
use quorate_base::types::{Chain, Position, Sequence};
pub use quorate_journal::state::replay_hashes::HASHES_NAME;
use quorate_journal::state::replay_hashes::{RECORDS_MAX, Record, read_records};
use quorate_journal::{Disk, DurableFile};
use quorate_machine::service::Service;
use quorate_machine::session::{Checkpoint, State};

/// Records go back to the oldest of this many snapshots.
const SNAPSHOTS_MAX: usize = 4;
/// Checkpoints that may wait for the recorder.
const QUEUE_DEPTH: usize = 64;

fn record_of(checkpoint: &Checkpoint, snapshot: bool) -> Record {
    let mut record = Record::new_zeroed();
    record.chain = checkpoint.chain.0.into();
    record.position = checkpoint.position.0.into();
    record.sequence = checkpoint.sequence.0.into();
    record.state_hash = checkpoint.state_hash.into();
    record.origin = checkpoint.origin.0.into();
    record.replies = checkpoint.replies.into();
    record.snapshot = snapshot.into();
    record.seal();
    record
}

fn checkpoint_of(record: &Record) -> Checkpoint {
    Checkpoint {
        position: Position(record.position.get()),
        chain: Chain(record.chain.get()),
        sequence: Sequence(record.sequence.get()),
        state_hash: record.state_hash.get(),
        origin: Sequence(record.origin.get()),
        replies: record.replies.get(),
    }
}

/// The records of one node, in log order.
#[derive(Clone, Debug, Default)]
pub struct Records(Vec<Record>);

impl Records {
    /// Reads the file. Also returns the number of corrupt records, which are left out.
    pub fn read(disk: &impl Disk) -> io::Result<(Self, usize)> {
        let (slots, corrupt) = read_records(disk)?;
        Ok((Self(slots), corrupt))
    }

    pub fn checkpoints(&self) -> Vec<Checkpoint> {
        self.0.iter().map(checkpoint_of).collect()
    }

    fn insert(&mut self, checkpoint: &Checkpoint, snapshot: bool) {
        let position = checkpoint.position.0;
        if let Some(known) = self.0.iter_mut().find(|known| known.position.get() == position) {
            // The first result for a frame stands. Another chain means that the log was replaced.
            *known = if known.chain.get() == checkpoint.chain.0 {
                record_of(&checkpoint_of(known), snapshot || known.snapshot != 0)
            } else {
                record_of(checkpoint, snapshot)
            };
            return;
        }
        self.make_room(position);
        let index = self.0.partition_point(|known| known.position.get() < position);
        self.0.insert(index, record_of(checkpoint, snapshot));
    }

    /// A later record covers the entries of an earlier one, so dropping a record only widens the
    /// range that a mismatch names. Records at snapshots stay, because a replay starts there.
    fn make_room(&mut self, position: u64) {
        let records = &mut self.0;
        let below = records.partition_point(|known| known.position.get() < position);
        let mut snapshots = (0..below).rev().filter(|&index| records[index].snapshot != 0);
        let oldest = snapshots.nth(SNAPSHOTS_MAX - 1).unwrap_or(0);
        records.drain(..oldest);
        if records.len() == RECORDS_MAX {
            let at = |index: usize| records[index].position.get();
            let gap = |&index: &usize| at(index + 1) - at(index - 1);
            let inner = (1..RECORDS_MAX - 1).filter(|&index| records[index].snapshot == 0);
            let closest = inner.min_by_key(gap).unwrap_or(0);
            records.remove(closest);
        }
    }
}

impl<D: Disk> ReplayLog<'_, D> {
    /// Has `state` stop where a replay contradicts the node's recorded hashes. Returns the number
    /// of corrupt records, which are left out.
    ///
    /// # Errors
    /// The file exists, but cannot be read.
    pub fn check_against_records<S: Service>(&self, state: &mut State<S>) -> io::Result<usize> {
        let (records, corrupt) = Records::read(self.disk)?;
        state.expect(&records.checkpoints());
        Ok(corrupt)
    }
}

/// Receives the core's checkpoints and writes them to the file.
pub struct Recorder<D: Disk> {
    disk: D,
    file: Option<D::File>,
    from_core: Receiver<Checkpoint>,
    records: Records,
    unwritten: bool,
}

impl<D: Disk> Recorder<D> {
    /// Continues `records`. The sender is for the core.
    pub fn new(disk: D, records: Records) -> (Self, Sender<Checkpoint>) {
        let (sender, from_core) = bounded(QUEUE_DEPTH);
        (Self { disk, file: None, from_core, records, unwritten: false }, sender)
    }

    pub fn checkpoints(&self) -> Vec<Checkpoint> {
        self.records.checkpoints()
    }

    /// Adds the checkpoint of a new snapshot.
    pub fn add_snapshot(&mut self, checkpoint: &Checkpoint) {
        self.records.insert(checkpoint, true);
        self.unwritten = true;
    }

    /// Writes new checkpoints, and returns whether there were any. After a failure they are
    /// written with the next one.
    pub fn poll(&mut self) -> io::Result<bool> {
        while let Ok(checkpoint) = self.from_core.try_recv() {
            self.records.insert(&checkpoint, false);
            self.unwritten = true;
        }
        if !core::mem::take(&mut self.unwritten) {
            return Ok(false);
        }
        self.write().map(|_| true)
    }

    /// Writes and syncs the last checkpoints.
    pub fn finish(&mut self) -> io::Result<()> {
        self.poll()?;
        if self.file.is_none() {
            return Ok(());
        }
        self.write()?.sync()?;
        self.disk.sync_directory()
    }

    fn write(&mut self) -> io::Result<&mut D::File> {
        let file = match self.file.take() {
            Some(file) => file,
            None => self.disk.open(HASHES_NAME).or_else(|error| match error.kind() {
                ErrorKind::NotFound => self.disk.create(HASHES_NAME),
                _ => Err(error),
            })?,
        };
        let file = self.file.insert(file);
        let mut slots = self.records.0.clone();
        slots.resize(RECORDS_MAX, Record::new_zeroed());
        file.write_at(slots.as_bytes(), 0)?;
        Ok(file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_journal::storage::memory_disk::MemoryDisk;

    fn checkpoint(entry: u64) -> Checkpoint {
        Checkpoint {
            position: Position(entry * 64),
            chain: Chain(entry as u32),
            sequence: Sequence(entry),
            state_hash: !entry,
            origin: Sequence(0),
            replies: entry * 3,
        }
    }

    fn stored(disk: &MemoryDisk) -> Vec<Checkpoint> {
        Records::read(disk).unwrap().0.checkpoints()
    }

    fn record(disk: &MemoryDisk, checkpoints: &[Checkpoint]) {
        let (mut recorder, core) = Recorder::new(disk.clone(), Records::read(disk).unwrap().0);
        for checkpoint in checkpoints {
            core.send(*checkpoint).unwrap();
        }
        recorder.finish().unwrap();
    }

    #[test]
    fn file_is_bounded_and_keeps_the_newest_record_and_those_of_recent_snapshots() {
        let disk = MemoryDisk::default();
        let (mut recorder, core) = Recorder::new(disk.clone(), Records::default());
        for entry in 1..=5_500 {
            core.send(checkpoint(entry)).unwrap();
            if entry % 1_000 == 0 {
                recorder.add_snapshot(&checkpoint(entry));
            }
            assert!(recorder.poll().unwrap());
        }
        let stored = stored(&disk);
        assert_eq!(disk.open(HASHES_NAME).unwrap().length().unwrap(), 8_192);
        assert_eq!((stored[0], stored[stored.len() - 1]), (checkpoint(2_000), checkpoint(5_500)));
        assert!([3_000, 4_000, 5_000].iter().all(|entry| stored.contains(&checkpoint(*entry))));
        assert!(stored.windows(2).all(|pair| pair[1].sequence.0 - pair[0].sequence.0 < 100));
    }

    #[test]
    fn corrupt_record_is_counted_and_the_others_are_used() {
        let disk = MemoryDisk::default();
        record(&disk, &[1, 2, 3].map(checkpoint));
        disk.open(HASHES_NAME).unwrap().write_at(&[0x55], 64 + 24).unwrap();
        let (records, corrupt) = Records::read(&disk).unwrap();
        assert_eq!((records.checkpoints(), corrupt), ([1, 3].map(checkpoint).to_vec(), 1));
    }

    #[test]
    fn first_result_stands_unless_the_log_was_replaced() {
        let disk = MemoryDisk::default();
        record(&disk, &[1, 2].map(checkpoint));
        let other_log = Checkpoint { chain: Chain(99), ..checkpoint(2) };
        record(&disk, &[Checkpoint { state_hash: 0, ..checkpoint(1) }, other_log]);
        assert_eq!(stored(&disk), [checkpoint(1), other_log]);
    }
}
