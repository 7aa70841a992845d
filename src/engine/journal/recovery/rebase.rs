//! Keeps the entries of a snapshot whose own segment is damaged or missing, and the entries after it.
//!
//! A log can begin only at the start of a segment. So the state is brought forward to the end of the
//! snapshot's segment, and saved there. The log then begins with the next segment. If the valid frames
//! end earlier, the rest of the segment counts as padding.
//!
//! # Invariants
//!
//! * Padding is recorded as a truncation before any file changes, because it hides where the log ended.
//! * The damaged segments move last, so an interrupted run finds the damage again.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use super::by_hand::state_after_cut;
use super::scan::{self, Scan};
use super::{Boot, RecoveryError, RecoverySettings, io_error};
use crate::output::inspect::inspect;
use crate::output::{OutputRetention, OutputSettings, OutputStore, QueueWakers};
use crate::quarantine_name;
use crate::segment::file::{file_bytes, seal_base, write_header, write_zeroes};
use crate::segment::files::LogFiles;
use crate::segment::header::{Content, SegmentHeader};
use crate::segment::reader::FrameWalker;
use crate::snapshot::{
    SnapshotError, SnapshotReader, SnapshotWriter, Stamp, set_aside, snapshot_name, snapshots,
    verify,
};
use crate::state::node_state::{NodeState, NodeStateStore, Truncation};
use crate::storage::{Disk, DurableFile, HotTier, segment_name};
use quorate_base::frame::{FrameHeader, Kind, Predecessor, crc};
use quorate_base::link::NoWake;
use quorate_base::types::{CutEpoch, Generation, Leadership, Position};

/// Restores the snapshot with this stamp, applies the log up to the position, and writes the state as
/// a snapshot after the predecessor. Only the service can do that.
pub type Advance<'a> = &'a mut dyn FnMut(&Stamp, Position, Predecessor) -> io::Result<()>;

/// Where the log will begin.
pub(super) struct Rebase {
    snapshot: Stamp,
    /// The last frame that is kept of the snapshot's segment, and its generation.
    pub(super) kept: Predecessor,
    generation: Generation,
    /// The end of that segment.
    pub(super) start: Predecessor,
    /// Whether the log ends at `start`.
    pub(super) is_cut: bool,
}

impl Rebase {
    /// Plans with the newest valid snapshot after the end of the scanned log, if there is one. Without
    /// `can_advance`, no entry after that snapshot is kept in its segment.
    pub(super) fn plan<D: Disk, M, V>(
        disk: &D,
        settings: &RecoverySettings,
        state: Option<&NodeState>,
        scan: &Scan<M, V>,
        can_advance: bool,
    ) -> Result<Option<Self>, RecoveryError> {
        let positions = snapshots(disk).map_err(io_error("listing", "the snapshots"))?;
        let limit = scan.marks.limit.map_or(Position(u64::MAX), |at| at.position);
        for position in positions.into_iter().rev() {
            if position <= scan.tail.position || position > limit {
                continue;
            }
            let snapshot = match verify(disk, settings.group, position, &mut |_| Ok(())) {
                Ok(stamp) => stamp,
                Err(SnapshotError::Host(error)) => {
                    return Err(io_error("reading", snapshot_name(position))(error));
                }
                Err(_) => continue,
            };
            let whole = Self::after(disk, settings, &snapshot, limit);
            if whole.is_of_this_log(state, scan) {
                let mut rebase = if can_advance {
                    whole
                } else {
                    Self::after(disk, settings, &snapshot, position)
                };
                rebase.is_cut |= scan.marks.limit == Some(rebase.start);
                return Ok(Some(rebase));
            }
        }
        Ok(None)
    }

    /// Follows the frames after `snapshot` through its segment, up to `limit`.
    fn after(
        disk: &impl Disk,
        settings: &RecoverySettings,
        snapshot: &Stamp,
        limit: Position,
    ) -> Self {
        let bytes = settings.segment_bytes;
        let end = seal_base(snapshot.before.position, Position(0), bytes).plus(bytes);
        let mut walker = FrameWalker::new(LogFiles::new(disk, bytes), bytes, snapshot.before);
        let (mut generation, mut time) = (snapshot.generation, snapshot.time);
        while let Ok(Some(found)) = walker.next_frame(end.min(limit)) {
            generation = found.leadership(generation).map_or(generation, |it| it.generation);
            time = found.header.timestamp();
        }
        let kept = walker.before();
        let (room, mut start) = (end.since(kept.position), kept);
        if room > 0 {
            let mut padding =
                FrameHeader::new(room as u32, Kind::Padding, kept.term, kept.sequence, time);
            padding.crc = crc::chain(kept.chain, &padding, kept.position, &[]).0.into();
            start = kept.after(&padding);
        }
        Self { snapshot: snapshot.clone(), kept, generation, start, is_cut: room > 0 }
    }

    /// Release 0.1.2 left the snapshots of truncated entries in place.
    fn is_of_this_log<M, V>(&self, state: Option<&NodeState>, scan: &Scan<M, V>) -> bool {
        let (stamped, tail) = (self.snapshot.before, scan.tail);
        let next = scan.files.get(&self.start.position).and_then(|found| found.header);
        if !self.is_cut
            && scan.marks.limit != Some(self.start)
            && let Some(next) = next
        {
            return next.before == self.start;
        }
        if self.kept != stamped || scan.marks.certain == stamped {
            return true;
        }
        let is_discarded = |state: &NodeState| {
            let removes =
                |cut: Truncation| (tail.position..stamped.position).contains(&cut.at.position);
            !state.founded || state.truncation.is_some_and(removes)
        };
        let own = Leadership { generation: self.snapshot.generation, term: stamped.term };
        own >= Leadership { generation: scan.generation(), term: tail.term }
            && !state.is_some_and(is_discarded)
    }

    /// Whether the seals fail to show that the synced log ends with the kept frames.
    pub(super) fn may_lose<M, V>(&self, scan: &Scan<M, V>) -> bool {
        let known = self.snapshot.before.position..=self.kept.position;
        self.is_cut
            && (scan.lost_segment.is_some() || !known.contains(&scan.marks.certain.position))
    }

    /// The number of files before the new start.
    pub(super) fn segments<M, V>(&self, scan: &Scan<M, V>) -> u64 {
        scan.files.range(..self.start.position).count() as u64
    }

    /// The name that the snapshot's segment will have in `quarantine/`, if it exists.
    pub(super) fn kept_at(&self, disk: &impl Disk, segment_bytes: u64) -> Option<String> {
        let name = segment_name(seal_base(self.start.position, Position(0), segment_bytes));
        let names = disk.list().ok()?;
        names.contains(&name).then(|| quarantine_name(&names, &name))
    }

    /// Records the end of the log at the new start, and makes the node provisional.
    pub(super) fn record_cut<D: Disk, H: HotTier>(
        &self,
        disk: &D,
        hot: &H,
        settings: &RecoverySettings,
        store: &NodeStateStore<D::File>,
        boot: Boot,
    ) -> Result<(), RecoveryError> {
        let Some(previous) = store.state() else { return Ok(()) };
        let state = state_after_cut(disk, hot, settings, Some(&previous), boot, self.start)?;
        store.record_start(disk, &state).map_err(RecoveryError::NodeState)
    }

    /// Writes the snapshot at the new start.
    pub(super) fn save_state<D: Disk + Clone>(
        &self,
        disk: &D,
        settings: &RecoverySettings,
        advance: Option<Advance<'_>>,
    ) -> Result<(), RecoveryError> {
        let (old, position) = (&self.snapshot, self.start.position);
        if position == old.before.position {
            return Ok(());
        }
        if self.is_cut {
            self.drop_later_output(disk, settings).map_err(io_error("truncating", "the output"))?;
        }
        let written = match advance.filter(|_| self.kept.sequence > old.before.sequence) {
            Some(advance) => advance(old, self.kept.position, self.start),
            None => self.copy_state(disk),
        };
        let verified = written.and_then(|()| {
            verify(disk, settings.group, position, &mut |_| Ok(())).map_err(io::Error::other)
        });
        verified.map(drop).map_err(io_error("writing", snapshot_name(position)))
    }

    /// Padding does not change the state.
    fn copy_state(&self, disk: &impl Disk) -> io::Result<()> {
        let old = &self.snapshot;
        let reader = SnapshotReader::open(disk, old.group, old.before.position);
        let (mut reader, mut pace) = (reader.map_err(io::Error::other)?, |_| Ok(()));
        let written = SnapshotWriter::write_whole(disk, self.start, &mut pace, |writer| {
            io::copy(&mut reader, writer)?;
            reader.finish()?;
            Ok(Stamp { before: self.start, ..old.clone() })
        });
        written.map(drop)
    }

    /// A start could not tell the messages of lost entries from those of kept ones, because both then
    /// lie before the log.
    fn drop_later_output<D: Disk + Clone>(
        &self,
        disk: &D,
        settings: &RecoverySettings,
    ) -> io::Result<()> {
        if inspect(disk, |_, _, _| true)?.position <= self.kept.position {
            return Ok(());
        }
        let output = OutputSettings::new(settings.group, OutputRetention::default());
        let wakers = QueueWakers { core: Arc::new(NoWake), writer: Arc::new(NoWake) };
        OutputStore::open(disk, output, wakers, (settings.segment_bytes, self.kept.position))
            .map(drop)
    }

    /// Gives the log its first segment, and moves all that is not part of it to `quarantine/`.
    pub(super) fn move_files<D: Disk>(
        &self,
        disk: &D,
        settings: &RecoverySettings,
    ) -> Result<(), RecoveryError> {
        let (first, (files, _)) = (self.start.position, scan::find_files(disk, settings)?);
        let move_away = |base| {
            let name = segment_name(base);
            let moved = disk.list().and_then(|names| {
                disk.rename(&name, &quarantine_name(&names, &name))?;
                disk.sync_directory()
            });
            moved.map_err(io_error("moving", &name))
        };
        let begins =
            |header: Option<SegmentHeader>| header.is_some_and(|it| it.before == self.start);
        let is_later = |found: &scan::Found| self.is_cut && !found.blank && !begins(found.header);
        for (&base, _) in files.range(first..).rev().filter(|(_, found)| is_later(found)) {
            move_away(base)?;
        }
        if !begins(files.get(&first).and_then(|found| found.header)) {
            self.write_first(disk, settings).map_err(io_error("writing", segment_name(first)))?;
        }
        for position in snapshots(disk).map_err(io_error("listing", "the snapshots"))? {
            if position < first || (position > first && self.is_cut) {
                set_aside(disk, position).map_err(io_error("moving", snapshot_name(position)))?;
            }
        }
        files.range(..first).try_for_each(|(&base, _)| move_away(base))
    }

    /// Frames that the file already has stay, unless the log ends before them.
    fn write_first(&self, disk: &impl Disk, settings: &RecoverySettings) -> io::Result<()> {
        let (name, bytes) = (segment_name(self.start.position), file_bytes(settings.segment_bytes));
        let mut file = match disk.open(&name) {
            Err(error) if error.kind() == ErrorKind::NotFound => disk.create(&name)?,
            opened => opened?,
        };
        let zeroed_from = if self.is_cut { 0 } else { file.length()?.min(bytes) };
        write_zeroes(&mut file, zeroed_from, bytes)?;
        file.sync()?;
        let header = SegmentHeader {
            content: Content::Segment,
            group: settings.group,
            generation: self.generation,
            segment_bytes: settings.segment_bytes,
            before: self.start,
            cut_epoch: CutEpoch(0),
        };
        write_header(&mut file, &header)?;
        file.sync()?;
        disk.sync_directory()
    }
}
