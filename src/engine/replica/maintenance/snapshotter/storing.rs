//! Writes a snapshot's file without taking the space that the log needs.

use std::io::{self, ErrorKind, Write};

use super::first_state::Pace;
use super::{Snapshotter, Work};
use quorate_journal::Disk;
use quorate_journal::snapshot::{SnapshotWriter, Stamp, snapshot_name, snapshots};
use quorate_journal::space::{Demand, Limit, LimitedDisk, free_bytes, size_of_file};
use quorate_machine::service::Service;

/// Counts the bytes of a state, and stores none.
struct Counter<'a> {
    bytes: u64,
    pace: Pace<'a>,
}

impl Write for Counter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        const PIECE_BYTES: u64 = 64 * 1024;
        let pieces = self.bytes / PIECE_BYTES;
        self.bytes += bytes.len() as u64;
        if self.bytes / PIECE_BYTES > pieces {
            // Wrap the error, because `write_all` would retry an `Interrupted` error forever.
            (self.pace)(0).map_err(io::Error::other)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<D: Disk, S: Service> Snapshotter<D, S> {
    /// Only a pass over the state gives its size, so the size is measured only if space is short.
    pub(super) fn store(&mut self, work: &Work<S>, pace: Pace<'_>) -> io::Result<Stamp> {
        let reserve = self.budget.reserve;
        let last_bytes = size_of_file(&self.disk, &snapshot_name(self.newest));
        if !self.budget.has_failed() && !reserve.is_reached_by(&self.disk, 2 * last_bytes) {
            let limit = reserve.limit(&self.disk);
            match self.store_within(limit, work, pace) {
                Err(error) if error.kind() == ErrorKind::StorageFull => {
                    self.budget.ran_out(&self.disk, limit);
                }
                stored => return stored,
            }
        }
        let demand = self.demand(work, pace)?;
        let limit = self.budget.admit(&self.disk, demand)?;
        let stored = self.store_within(limit, work, pace);
        stored.map_err(|error| self.budget.explain(&self.disk, limit, demand.bytes, error))
    }

    fn store_within(&self, limit: Limit, work: &Work<S>, pace: Pace<'_>) -> io::Result<Stamp> {
        let Work { state, at, .. } = work;
        let disk = LimitedDisk::new(&self.disk, limit);
        let mut writing = self.progress.counting("writing", None, pace);
        let stored = SnapshotWriter::write_whole(&disk, at.before, &mut writing, |writer| {
            state.snapshot(writer).map(|()| at.stamp(self.settings.group, state))
        });
        stored.map_err(|error| {
            let is_hidden = disk.has_run_out() && error.kind() != ErrorKind::StorageFull;
            if is_hidden { io::Error::new(ErrorKind::StorageFull, error) } else { error }
        })
    }

    fn demand(&self, work: &Work<S>, pace: Pace<'_>) -> io::Result<Demand> {
        let mut counter = Counter { bytes: 0, pace };
        work.state.snapshot(&mut counter)?;
        let stamp = work.at.stamp(self.settings.group, &work.state);
        let bytes = Stamp { state_bytes: counter.bytes, ..stamp }.file_bytes();
        let older = snapshots(&self.disk)?;
        // Nothing is deleted while a hole in the output needs it, and filling the hole takes space too.
        let oldest_kept = older.iter().rev().take(self.settings.kept - 1).next_back();
        if oldest_kept.is_some_and(|&oldest| self.output.has_hole_before(oldest)) {
            return Ok(Demand { bytes, returned_bytes: 0 });
        }
        // Retention needs two snapshots, so a first one is of no use to it unless a second fits too.
        let serves_retention =
            !older.is_empty() || free_bytes(&self.disk).is_none_or(|free| free / 2 >= bytes);
        if serves_retention && self.budget.reserve.awaits_snapshot(&self.disk) {
            return Ok(Demand { bytes, returned_bytes: u64::MAX });
        }
        let superseded = older.iter().rev().skip(self.settings.kept - 1);
        let sizes = superseded.map(|position| size_of_file(&self.disk, &snapshot_name(*position)));
        Ok(Demand { bytes, returned_bytes: sizes.sum() })
    }
}
