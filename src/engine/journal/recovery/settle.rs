//! The writing step of recovery: saves truncated bytes, rewrites uncertain files and seals the log.
//!
//! # Invariants
//!
//! * Truncated bytes are saved to `quarantine/` before any segment is replaced or removed.
//! * A replacement file is synced before it is renamed into place.
//! * The certain position advances only after all replacements and the directory are synced.
//! * No file of the recovered log holds stale bytes from recycling.

use super::damage;
use super::report::{RecoveryReport, TruncationReport};
use super::scan::{NEW_SUFFIX, READ_BYTES, Scan};
use super::{RecoveryError, RecoverySettings, io_error};
use crate::recovery::table::{Decision, Finding};
use crate::segment::end_marker::{MARKER_BYTES, Remainder};
use crate::segment::file::{file_bytes, file_offset, seal_base, write_seal, write_zeroes};
use crate::segment::header::{Content, SegmentHeader};
use crate::segment::reader::FileBytes;
use crate::segment::sync_marker::Seal;
use crate::storage::unfinished::Unfinished;
use crate::storage::{Disk, DurableFile, SegmentMemory, segment_name};
use crate::sync::truncate::quarantine;
use quorate_base::frame::Predecessor;
use quorate_base::types::{Commit, Generation, Position};

/// Applies the result of the scan to the disk. Returns the number of the newest seal.
pub(super) fn settle<D: Disk, M: SegmentMemory, V>(
    disk: &D,
    settings: &RecoverySettings,
    scan: &Scan<M, V>,
    report: &mut RecoveryReport,
) -> Result<u64, RecoveryError> {
    let settling = Settling { disk, settings, scan };
    for name in &scan.leftovers {
        disk.remove(name).map_err(io_error("removing", name))?;
    }
    report.cut = settling.keep_aside()?;
    report.moved = settling.move_strays()?;
    let mut seal_number = scan.marks.seal_number;
    if settling.is_settled() {
        let last = segment_name(settling.last_base());
        settling.erase_stale(&last).map_err(io_error("erasing the stale bytes of", &last))?;
        settling.remove_above()?;
    } else {
        report.rewritten = settling.rewrite()?;
        settling.sync_directory()?;
        settling.remove_above()?;
        settling.sync_directory()?;
        settling.seal()?;
        seal_number += 2;
    }
    settling.prepare_tail()?;
    settling.sync_directory()?;
    Ok(seal_number)
}

/// Reports what [`settle`] would truncate, move and rewrite.
pub(super) fn foresee<D: Disk, M: SegmentMemory, V>(
    disk: &D,
    settings: &RecoverySettings,
    scan: &Scan<M, V>,
    report: &mut RecoveryReport,
) {
    let settling = Settling { disk, settings, scan };
    report.cut =
        settling.truncation_end().map(|end| settling.truncation_report(end, String::new()));
    report.moved = scan.strays.iter().map(|&base| segment_name(base)).collect();
    if !settling.is_settled() {
        report.rewritten = settling.to_rewrite().map(|(base, ..)| base).collect();
    }
}

struct Settling<'a, D, M, V> {
    disk: &'a D,
    settings: &'a RecoverySettings,
    scan: &'a Scan<M, V>,
}

impl<D: Disk, M: SegmentMemory, V> Settling<'_, D, M, V> {
    /// The base of the file that takes the seal: the last file that holds part of the log.
    fn last_base(&self) -> Position {
        seal_base(self.scan.tail.position, self.scan.log_start, self.settings.segment_bytes)
    }

    /// Whether nothing on disk has to change, apart from preallocated files.
    fn is_settled(&self) -> bool {
        let Scan { marks, tail, files, bases, .. } = self.scan;
        let last = self.last_base();
        marks.limit.is_none()
            && marks.certain == *tail
            && marks.claimed == *tail
            && marks.seal_number > 0
            && self.scan.durable_end == *tail
            && self.scan.beyond.is_none()
            && self.is_whole(last)
            && bases.keys().all(|&base| self.is_whole(base))
            && files.iter().all(|(&base, found)| base <= last || found.blank)
    }

    /// Whether the file has a valid header page, has not lost both seals, and has its full length.
    /// The scan never reads the body of a padding frame, so it can miss a short file.
    fn is_whole(&self, base: Position) -> bool {
        let bytes = file_bytes(self.settings.segment_bytes);
        let found = self.scan.files.get(&base);
        found.is_some_and(|found| {
            found.header.is_some() && !found.restored && !found.seals_lost && found.length == bytes
        })
    }

    /// Zeroes the rest of the last file if it is recycled. Frames of a torn batch may hide among its
    /// stale bytes. This is done in place, so that it succeeds on a full disk.
    fn erase_stale(&self, name: &str) -> std::io::Result<()> {
        let (base, tail) = (self.last_base(), self.scan.tail.position);
        let mut file = self.disk.open(name)?;
        // A direct write of release 0.1.2 can outlive its process. The kernel waits for it before it reserves space.
        file.reserve(file_offset(base, base));
        let end = base.plus(self.settings.segment_bytes);
        let rest = Remainder::of(&FileBytes { base, file: &file }, tail..end, tail);
        let Some(marker) = rest.marker else { return Ok(()) };
        // The marker must stay for as long as any stale byte does.
        let stale = marker.plus(MARKER_BYTES as u64);
        for (from, to) in [(stale, end), (tail, stale)] {
            write_zeroes(&mut file, file_offset(base, from), file_offset(base, to))?;
            file.sync()?;
        }
        Ok(())
    }

    /// The end of the bytes to truncate, if there are any.
    fn truncation_end(&self) -> Option<Position> {
        let Scan { tail, stop, .. } = self.scan;
        let end = match stop.finding {
            // The suffix was saved before the truncation was recorded.
            Finding::CutRecorded => None,
            Finding::HotBadFrame => self.hot_end(),
            _ => self.scan.beyond,
        };
        end.filter(|&end| end > tail.position)
    }

    fn truncation_report(&self, end: Position, kept_at: String) -> TruncationReport {
        let from = self.scan.tail.position;
        let entries = damage::count_entries(self.disk, self.settings, self.scan, end);
        let promised = self.scan.decision == Decision::CutProvisional;
        TruncationReport { from, to: end, entries, kept_at, promised }
    }

    /// Saves the truncated suffix to `quarantine/`.
    fn keep_aside(&self) -> Result<Option<TruncationReport>, RecoveryError> {
        let Scan { tail, stop, .. } = self.scan;
        let from_hot = stop.finding == Finding::HotBadFrame;
        let Some(end) = self.truncation_end() else { return Ok(None) };
        let header = SegmentHeader {
            content: Content::Quarantine,
            group: self.settings.group,
            generation: self.scan.generation(),
            segment_bytes: self.settings.segment_bytes,
            before: *tail,
            cut_epoch: self.scan.marks.epoch,
        };
        let kept = quarantine(self.disk, &header, end, |from, bytes| {
            let length = if from_hot { self.read_hot(from, bytes) } else { self.read(from, bytes) };
            Ok(length)
        });
        let kept_at =
            kept.map_err(io_error("saving", "the truncated entries"))?.unwrap_or_default();
        Ok(Some(self.truncation_report(end, kept_at)))
    }

    /// Moves files that do not adjoin the log to `quarantine/`, unchanged.
    fn move_strays(&self) -> Result<Vec<String>, RecoveryError> {
        let names = self.disk.list().map_err(io_error("listing", "the data directory"))?;
        let mut moved = Vec::new();
        for &base in &self.scan.strays {
            let name = segment_name(base);
            let mut kept = format!("quarantine/stray-{name}");
            let mut number = 1;
            while names.contains(&kept) {
                kept = format!("quarantine/stray-{number}-{name}");
                number += 1;
            }
            self.disk.rename(&name, &kept).map_err(io_error("moving", &name))?;
            moved.push(kept);
        }
        Ok(moved)
    }

    /// The end of the last non-zero byte after the tail, in the tail's hot segment.
    fn hot_end(&self) -> Option<Position> {
        let base = self.scan.tail.position.segment_base(self.settings.segment_bytes);
        let (memory, _) = self.scan.hot.get(&base)?;
        let offset = self.scan.tail.position.since(base);
        let bytes = memory.bytes(offset, (self.settings.segment_bytes - offset) as usize);
        let last = bytes.iter().rposition(|&byte| byte != 0)?;
        Some(self.scan.tail.position.plus(last as u64 + 1))
    }

    /// Reads unverified bytes from a segment file. Unreadable bytes are returned as zeros.
    fn read(&self, from: Position, bytes: &mut [u8]) -> usize {
        let base = from.segment_base(self.settings.segment_bytes);
        let left = base.plus(self.settings.segment_bytes).since(from) as usize;
        let length = bytes.len().min(left);
        let file = self.disk.open(&segment_name(base));
        let read =
            file.and_then(|file| file.read_at(&mut bytes[..length], file_offset(base, from)));
        bytes[read.unwrap_or(0)..length].fill(0);
        length
    }

    fn read_hot(&self, from: Position, bytes: &mut [u8]) -> usize {
        let base = from.segment_base(self.settings.segment_bytes);
        let left = base.plus(self.settings.segment_bytes).since(from) as usize;
        let length = bytes.len().min(left);
        if let Some((memory, _)) = self.scan.hot.get(&base) {
            bytes[..length].copy_from_slice(memory.bytes(from.since(base), length));
        }
        length
    }

    /// The files to rewrite, in ascending order: those that are incomplete or hold anything above the
    /// certain position. Each item is the base, predecessor, generation and whether the file gets a seal.
    fn to_rewrite(&self) -> impl Iterator<Item = (Position, Predecessor, Generation, bool)> {
        let Scan { marks, tail, durable_end, bases, .. } = self.scan;
        let trusted = marks.certain.position.min(durable_end.position).min(tail.position);
        let first = trusted.segment_base(self.settings.segment_bytes).min(self.last_base());
        let last = self.last_base();
        let nothing = (*tail, self.scan.generation());
        let entered = bases.iter().map(|(&base, &before)| (base, before));
        // An empty log still has a first file, whose header identifies the group.
        let empty = bases.is_empty().then_some((last, nothing));
        let wanted = move |&(base, _): &(Position, _)| base >= first || !self.is_whole(base);
        let files = entered.chain(empty).filter(wanted);
        files.map(move |(base, (before, generation))| (base, before, generation, base >= first))
    }

    /// Rewrites the files in ascending order, so that a crash leaves new files below old ones.
    fn rewrite(&self) -> Result<Vec<Position>, RecoveryError> {
        let mut rewritten = Vec::new();
        for (base, before, generation, sealed) in self.to_rewrite() {
            self.rewrite_file(base, before, generation, sealed)?;
            rewritten.push(base);
        }
        Ok(rewritten)
    }

    fn rewrite_file(
        &self,
        base: Position,
        before: Predecessor,
        generation: Generation,
        sealed: bool,
    ) -> Result<(), RecoveryError> {
        let name = segment_name(base);
        let new = format!("{name}{NEW_SUFFIX}");
        let (unfinished, mut file) =
            Unfinished::create(self.disk, &new).map_err(io_error("creating", &new))?;
        let header = SegmentHeader {
            content: Content::Segment,
            group: self.settings.group,
            generation,
            segment_bytes: self.settings.segment_bytes,
            before,
            cut_epoch: self.scan.marks.epoch,
        };
        let written = io_error("writing", &new);
        self.fill_file(&mut file, base, &header, sealed).map_err(written)?;
        drop(file);
        unfinished.rename(&name).map_err(io_error("renaming", &new))
    }

    fn fill_file(
        &self,
        file: &mut D::File,
        base: Position,
        header: &SegmentHeader,
        sealed: bool,
    ) -> std::io::Result<()> {
        let end = base.plus(self.settings.segment_bytes).min(self.scan.tail.position);
        // No checksum covers the body of a padding frame, so a torn write can leave it stale.
        let end = self.scan.padding.get(&base).copied().unwrap_or(end);
        file.write_at(&header.encode(), 0)?;
        if sealed {
            // The certain position must not advance until all files are in place.
            write_seal(file, &self.interim_seal(), self.settings.group)?;
        }
        let mut buffer = vec![0; READ_BYTES.min(end.0.saturating_sub(base.0) as usize)];
        let mut from = base;
        while from < end {
            let good = self.scan.durable_end.position;
            let (hot, to) = if from < good { (false, end.min(good)) } else { (true, end) };
            let want = (to.since(from) as usize).min(READ_BYTES);
            let bytes = &mut buffer[..want];
            let length = if hot { self.read_hot(from, bytes) } else { self.read(from, bytes) };
            file.write_at(&buffer[..length], file_offset(base, from))?;
            from = from.plus(length as u64);
        }
        let written = file_offset(base, from);
        write_zeroes(file, written, file_bytes(self.settings.segment_bytes))?;
        file.sync()
    }

    fn interim_seal(&self) -> Seal {
        let Scan { marks, tail, .. } = self.scan;
        let lower = |mark: Predecessor| if mark.position < tail.position { mark } else { *tail };
        let claimed = lower(marks.claimed);
        Seal {
            number: marks.seal_number + 1,
            epoch: marks.epoch,
            certain: lower(marks.certain),
            claimed,
            known_commit: marks.commit.min(Commit(claimed.position)),
        }
    }

    /// Seals the whole log as certain. All of it must already be in synced files.
    fn seal(&self) -> Result<(), RecoveryError> {
        let Scan { marks, tail, .. } = self.scan;
        let name = segment_name(self.last_base());
        let seal = Seal {
            number: marks.seal_number + 2,
            epoch: marks.epoch,
            certain: *tail,
            claimed: *tail,
            known_commit: marks.commit.min(Commit(tail.position)),
        };
        let mut file = self.disk.open(&name).map_err(io_error("opening", &name))?;
        write_seal(&mut file, &seal, self.settings.group).map_err(io_error("sealing", &name))?;
        file.sync().map_err(io_error("syncing", &name))
    }

    /// Removes the files above the log. They are preallocated, or their bytes are in `quarantine/`.
    fn remove_above(&self) -> Result<(), RecoveryError> {
        let last = self.last_base();
        let above = self.scan.files.keys().filter(|&&base| base > last);
        for &base in above.filter(|base| !self.scan.strays.contains(base)) {
            let name = segment_name(base);
            self.disk.remove(&name).map_err(io_error("removing", &name))?;
        }
        Ok(())
    }

    /// Creates the file for the next frame if the log ends exactly at a segment boundary.
    fn prepare_tail(&self) -> Result<(), RecoveryError> {
        let base = self.scan.tail.position.segment_base(self.settings.segment_bytes);
        if base <= self.last_base() {
            return Ok(());
        }
        let name = segment_name(base);
        let (unfinished, mut file) =
            Unfinished::create(self.disk, &name).map_err(io_error("creating", &name))?;
        write_zeroes(&mut file, 0, file_bytes(self.settings.segment_bytes))
            .and_then(|()| file.sync())
            .map_err(io_error("preparing", &name))?;
        unfinished.keep();
        Ok(())
    }

    fn sync_directory(&self) -> Result<(), RecoveryError> {
        self.disk.sync_directory().map_err(io_error("syncing", "the data directory"))
    }
}
