//! Restores a backup to a chosen entry or time, with later segments from archives and data
//! directories.
//!
//! `sources` joins the segments into one log. [`Plan::make`] finds the last entry to keep, and only
//! reads. `undone` finds what that loses, and `locations` the rights that it must not give back.
//! [`Plan::restore`] then writes the log up to that entry, as any other restore would.
//!
//! # Invariants
//!
//! * Only entries that some file records as committed are restored, except for [`Target::Tail`].
//! * The restored state at the last entry is the one that the cluster had there. A run is therefore
//!   shortened to that entry, and later skip records for the kept entries are appended after it.
//! * The restored log ends with the newest member list at hand, which is appended if necessary.
//! * No snapshot, replay hash, output message or feature level of a later entry is restored.

mod clock;
mod decisions;
mod locations;
mod sources;
mod undone;
mod write;

use std::io::{self, Read};

use self::clock::ClockWatch;
use self::decisions::REVOCATION;
use self::undone::{Kept, Trace};
use super::restore::{Restoring, verify_for};
use super::{BackupError, Flaw, Manifest, failed};
use crate::recovery::members_in_snapshot;
use crate::segment::files::LogFiles;
use crate::segment::reader::{Found, FrameWalker};
use crate::snapshot::{SnapshotReader, Stamp, snapshot_name};
use crate::storage::{Disk, segment_name};
use quorate_base::frame::levels::{finalized_level_of_image, level_in};
use quorate_base::frame::members::MemberList;
use quorate_base::frame::skip::{Resolution, SKIPPED_MAX};
use quorate_base::frame::versions::version_in;
use quorate_base::frame::{Kind, Predecessor};
use quorate_base::types::{Generation, Position, Sequence, Timestamp};

pub use clock::ClockStep;
pub use decisions::{Decision, Decisions};
pub use sources::{Gap, JoinedLog, Source};
pub use undone::{NewerLog, Revival, Undone};

/// Where the restored log ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Target {
    /// At the last committed entry of the sources.
    End,
    /// At their last entry. After a crash, no file records the last acknowledged ones as committed.
    Tail,
    Entry(Sequence),
    /// Before the first entry with a later timestamp, even if timestamps fall again after it.
    Time(Timestamp),
}

/// An entry's number and timestamp.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Entry {
    #[doc(hidden)]
    pub sequence: Sequence,
    pub time: Timestamp,
}

/// Why the sources cannot be restored to the target.
#[derive(Debug)]
pub enum PlanError {
    Backup(BackupError),
    /// The backup has no state from before `earliest`.
    TooEarly {
        earliest: Sequence,
    },
    /// The committed log of the sources ends with `last`, before the target.
    TooLate {
        last: Entry,
        uncommitted: u64,
        gap: Option<Gap>,
        flaws: Vec<Flaw>,
    },
}

impl From<BackupError> for PlanError {
    fn from(error: BackupError) -> Self {
        Self::Backup(error)
    }
}

/// What a restore would write.
pub struct Plan<'a, D> {
    pub backup: Manifest,
    pub log: JoinedLog<'a, D>,
    pub contents: Contents,
    /// The snapshots that stay, oldest first.
    pub snapshots: Vec<Stamp>,
    pub restoring: Restoring,
    pub undone: Undone,
}

/// What the joined log holds before and after the target.
#[derive(Debug, Default)]
pub struct Contents {
    /// The last entry that stays.
    pub kept: Entry,
    /// The generation of that entry.
    pub generation: Generation,
    /// The last committed entry.
    pub last: Entry,
    /// The skip records after `kept` that name an entry up to it.
    pub skips: Vec<Vec<u8>>,
    /// The highest version that the kept snapshots and entries use, or 0.
    pub service_version: u32,
    /// The member list at `kept`, and the entry that set it.
    pub members: Option<(Sequence, MemberList)>,
    /// Why a target time may not be the time that the operator means.
    pub clock_step: Option<ClockStep>,
    /// The highest feature level of the kept snapshots and entries.
    level: u64,
    /// The end of the frame that holds `kept`, or of the padding after it.
    pub end: Predecessor,
    /// The restored frames equal the original ones up to here.
    unchanged_to: Position,
    /// Whether an entry after the target was found.
    is_past: bool,
}

impl<'a, D: Disk> Plan<'a, D> {
    /// Verifies the backup, reads the sources to their end, and finds the target.
    pub fn make(
        from: &'a D,
        sources: &'a [Source<D>],
        target: Target,
        restoring: Restoring,
    ) -> Result<Self, PlanError> {
        Self::make_beside(from, sources, &[], target, restoring)
    }

    /// As [`Plan::make`]. `witnesses` supply no entry, but show what the restore undoes.
    pub fn make_beside(
        from: &'a D,
        sources: &'a [Source<D>],
        witnesses: &[Source<D>],
        target: Target,
        restoring: Restoring,
    ) -> Result<Self, PlanError> {
        let backup = verify_for(from, &restoring, &mut |_| Ok(()))?;
        let mut log = JoinedLog::join(from, &backup, sources)?;
        if target == Target::Tail {
            log.committed = log.end.position;
        }
        let (mut contents, mut joined) = Contents::read(&log, &backup, target)?;
        let is_reached = match target {
            Target::End | Target::Tail => log.gap.is_none(),
            Target::Entry(sequence) => sequence <= contents.last.sequence,
            // Without a later entry, the sources may lack entries from before that time.
            Target::Time(_) => contents.is_past,
        };
        if !is_reached {
            let uncommitted = log.end.sequence.0 - contents.last.sequence.0;
            let JoinedLog { gap, flaws, .. } = log;
            return Err(PlanError::TooLate { last: contents.last, uncommitted, gap, flaws });
        }
        let mut earliest = None;
        let mut snapshots = Vec::new();
        for position in backup.snapshots() {
            let (stamp, level) = read_snapshot(from, &backup, position)
                .map_err(failed("reading", snapshot_name(position)))?;
            earliest.get_or_insert(stamp.before.sequence);
            let members = members_in_snapshot(from, backup.group, position);
            joined.add_members(members);
            if stamp.before.sequence <= contents.kept.sequence {
                contents.members = contents.members.or(members);
                contents.add_snapshot(&stamp, level);
                snapshots.push(stamp);
            }
        }
        // A log that begins at its first entry needs no snapshot.
        let earliest = earliest.filter(|_| backup.first > Position(0)).unwrap_or_default();
        let earliest = earliest.max(log.start.before.sequence.next());
        if contents.kept.sequence < earliest {
            return Err(PlanError::TooEarly { earliest });
        }
        let kept = Kept { log: &log, backup: &backup, contents: &contents };
        let mut undone = kept.compare(joined, witnesses.iter().chain(sources))?;
        // A new cluster takes its members from its configuration.
        undone.members = undone.members.filter(|_| !restoring.as_new_group);
        Ok(Self { backup, log, contents, snapshots, restoring, undone })
    }

    /// Whether the restored log gets entries that the cluster's log does not have at that place.
    #[must_use]
    pub fn appends(&self) -> bool {
        !self.contents.skips.is_empty()
            || self.undone.members.is_some()
            || !self.undone.repeated.is_empty()
    }

    /// Makes the restore append the listed revocations. Each names its credential or record, so it
    /// has no effect on any other. Returns false if there are more than are listed.
    pub fn keep_revocations(&mut self) -> bool {
        let Undone { decisions, repeated, .. } = &mut self.undone;
        repeated.extend(decisions.listed.iter().filter(|it| it.kind == REVOCATION).cloned());
        decisions.listed.retain(|it| it.kind != REVOCATION);
        !decisions.omitted.contains(REVOCATION)
    }
}

impl Contents {
    fn read<D: Disk>(
        log: &JoinedLog<'_, D>,
        backup: &Manifest,
        target: Target,
    ) -> Result<(Self, Trace), BackupError> {
        let bytes = backup.segment_bytes;
        let mut walker = FrameWalker::new(LogFiles::new(log, bytes), bytes, log.start.before);
        let mut contents = Self { generation: log.start.generation, ..Self::default() };
        let (mut trace, mut clock) =
            (Trace::starting_in(log.start.generation), ClockWatch::default());
        loop {
            let before = walker.before();
            match walker.next_frame(log.committed) {
                Ok(Some(found)) if found.header.kind() == Some(Kind::Padding) => {}
                Ok(Some(found)) => {
                    contents.add_frame(before, &found, target, backup.first);
                    trace.add(&found, contents.is_past.then_some(contents.generation));
                    if let Target::Time(time) = target {
                        clock.add(&found, time, contents.is_past);
                    }
                }
                Ok(None) => return Ok((Self { clock_step: clock.step, ..contents }, trace)),
                Err(failure) => {
                    let name = segment_name(failure.position.segment_base(bytes));
                    let what = format!("it changed while it was read: {failure}");
                    return Err(BackupError::Damaged(vec![Flaw::new(&name, what)]));
                }
            }
        }
    }

    fn add_frame(
        &mut self,
        before: Predecessor,
        found: &Found<'_>,
        target: Target,
        log_start: Position,
    ) {
        let Found { header, payload, .. } = found;
        self.last = Entry { sequence: header.sequence(), time: header.timestamp() };
        self.is_past |= match target {
            Target::End | Target::Tail => false,
            Target::Entry(sequence) => header.first_sequence() > sequence,
            Target::Time(time) => header.timestamp() > time,
        };
        if self.is_past {
            if let Some(Resolution { entry, skip: true }) = Resolution::read(header, payload)
                && entry.sequence <= self.kept.sequence
                && entry.position >= log_start
                && self.skips.len() < SKIPPED_MAX
            {
                self.skips.push(payload.to_vec());
            }
            return;
        }
        (self.kept, self.end) = (self.last, before.after(header));
        self.unchanged_to = self.end.position;
        if let Target::Entry(sequence) = target
            && sequence < header.sequence()
        {
            (self.kept.sequence, self.unchanged_to) = (sequence, before.position);
        }
        if let Some(opened) = found.leadership(self.generation) {
            self.generation = opened.generation;
        }
        if header.kind() == Some(Kind::Membership) {
            self.members = Some((header.sequence(), MemberList::read(payload)));
        }
        self.service_version = self.service_version.max(version_in(header, payload).unwrap_or(0));
        self.level = self.level.max(level_in(header, payload).unwrap_or(0));
    }

    fn add_snapshot(&mut self, stamp: &Stamp, level: u64) {
        self.service_version = self.service_version.max(stamp.service_version);
        self.level = self.level.max(level);
        // The snapshot was taken after the padding that follows the last entry.
        if stamp.before.position > self.end.position {
            (self.end, self.unchanged_to) = (stamp.before, stamp.before.position);
        }
    }
}

/// Returns a snapshot's stamp, and the feature level of its state if that needs a marker.
fn read_snapshot(
    disk: &impl Disk,
    backup: &Manifest,
    position: Position,
) -> io::Result<(Stamp, u64)> {
    let image = SnapshotReader::open(disk, backup.group, position).map_err(io::Error::other)?;
    let (stamp, mut start) = (image.stamp().clone(), Vec::new());
    image.take(8).read_to_end(&mut start)?;
    Ok((stamp, finalized_level_of_image(&start)))
}
