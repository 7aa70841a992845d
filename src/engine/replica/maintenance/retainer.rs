//! Retention: deletes old log segments that snapshots cover (log compaction, Raft §7).
//!
//! It runs on the snapshot thread. `journal/segment/retention.rs` decides whether a segment may be deleted.
//!
//! # Invariants
//!
//! * Segments are deleted one at a time, oldest first, and each deletion is synced before the next.
//!   A crash therefore never leaves a gap in the log.
//! * Every kept snapshot has been read and verified before a segment is deleted.
//! * With an archive, a segment is durably copied there before it is deleted.
//! * No log is kept for another member while the disk is short of space.

#[cfg(test)]
mod tests;

use core::sync::atomic::Ordering;
use std::collections::VecDeque;
use std::io;

use zerocopy::FromBytes;

use quorate_base::frame::FrameHeader;
use quorate_base::limits::FRAME_HEADER_BYTES;
use quorate_base::link::Shared;
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{GroupId, Nanos, NodeId, Position, Timestamp};
use quorate_journal::output::OutputFloor;
use quorate_journal::segment::files::LogFiles;
use quorate_journal::segment::reader::LogBytes;
use quorate_journal::segment::recycling::Spares;
use quorate_journal::segment::retention::{Pin, Retention, RetentionLimits, SegmentHeld};
use quorate_journal::snapshot::history::{self, Pruner};
use quorate_journal::snapshot::{SnapshotError, set_aside, snapshots, verify};
use quorate_journal::{Disk, parse_segment_name, segment_name};

/// How often retention checks for segments to delete, ns.
const CHECK_INTERVAL_NS: u64 = 500 * Nanos::MILLISECOND;
/// Delay before a retry after a failure, ns.
const RETRY_NS: u64 = 5 * Nanos::SECOND;

/// Durably copies the named segment file to the archive.
pub type Archive<D> = Box<dyn FnMut(&D, &str, Paced<'_>) -> io::Result<()> + Send>;
/// A rate limiter, called with the size of each piece read or written. It may sleep, and an error from
/// it aborts the work.
pub type Paced<'a> = &'a mut dyn FnMut(usize) -> io::Result<()>;

/// Settings of a `Retainer`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RetainerSettings {
    /// The cluster that the log belongs to.
    pub group: GroupId,
    /// Payload bytes of a segment.
    pub segment_bytes: u64,
    /// How much log to keep.
    pub limits: RetentionLimits,
    /// Planted bugs, which prove that the tests detect them.
    pub mutants: Mutants,
}

/// What retention reports to the operator.
#[derive(Debug)]
pub enum RetentionEvent {
    /// Segments were deleted.
    Left {
        /// The number of segments.
        segments: u64,
        /// Where the log begins now.
        first: Position,
    },
    /// A segment could not be archived, so it stays and is retried. Reported once until a deletion
    /// succeeds.
    NotArchived {
        /// The segment's base position.
        base: Position,
        error: io::Error,
    },
    /// An I/O error prevented a deletion, which is retried. Reported once until a deletion succeeds.
    NotRemoved { error: io::Error },
    /// A snapshot failed the verification before a deletion, and was set aside.
    Damaged {
        position: Position,
        error: SnapshotError,
        /// Its new path, or `None` if it could not be moved.
        kept_at: Option<String>,
    },
}

/// Log that a member lacks was deleted, because the disk was short of space.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Released {
    /// The member that is furthest behind.
    pub member: NodeId,
    /// The free space before the deletion, if the storage reports it.
    pub free_bytes: Option<u64>,
}

/// The state of retention, for status output.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RetentionView {
    /// Where the log begins.
    pub first: Position,
    /// Snapshots, oldest first.
    pub snapshots: Vec<Position>,
    /// Why the oldest segment is kept. `None` if it is about to be deleted.
    pub pin: Option<Pin>,
    /// Why it could not be archived or removed.
    pub failure: Option<String>,
}

/// The retention state machine.
pub struct Retainer<D> {
    disk: D,
    shared: Shared,
    settings: RetainerSettings,
    archive: Option<Archive<D>>,
    /// Snapshots that have been read and verified, oldest first.
    verified: Vec<Position>,
    output: OutputFloor,
    pub spares: Spares,
    #[doc(hidden)]
    pub history: Pruner,
    /// With less free space than this, no log is kept for other members. `None` always keeps it.
    pub release_below_bytes: Option<u64>,
    /// Set if the last deleted segment was one that a member lacked.
    pub released: Option<Released>,
    check_at: Nanos,
    /// Segments deleted since the last `Left` event.
    left: u64,
    view: RetentionView,
    events: VecDeque<RetentionEvent>,
}

impl<D: Disk> Retainer<D> {
    /// Creates a retainer for the node's data directory.
    pub fn new(
        disk: D,
        shared: Shared,
        settings: RetainerSettings,
        archive: Option<Archive<D>>,
    ) -> Self {
        Self {
            disk,
            shared,
            settings,
            archive,
            verified: Vec::new(),
            output: OutputFloor::default(),
            spares: Spares::default(),
            history: Pruner::default(),
            release_below_bytes: None,
            released: None,
            check_at: Nanos(0),
            left: 0,
            view: RetentionView::default(),
            events: VecDeque::new(),
        }
    }

    /// Keeps the log until the outputs up to the oldest snapshot are durable.
    pub fn wait_for(&mut self, output: OutputFloor) {
        self.output = output;
    }

    /// Makes the next step check, because a new snapshot may have freed segments. A fast log needs their files at once.
    #[doc(hidden)]
    pub fn check_now(&mut self) {
        self.check_at = Nanos(0);
    }

    /// Takes the oldest pending event.
    pub fn poll_event(&mut self) -> Option<RetentionEvent> {
        self.events.pop_front()
    }

    /// The state of retention at the last check.
    #[must_use]
    pub fn view(&self) -> &RetentionView {
        &self.view
    }

    /// If a check is due, verifies the snapshots or deletes one segment. Returns 1 if it did either,
    /// and otherwise 0. `members` has the position that each member has reported as synced.
    pub fn step(
        &mut self,
        now: Nanos,
        time: Timestamp,
        members: &[(NodeId, Option<Position>)],
        pace: Paced<'_>,
    ) -> u64 {
        if now < self.check_at {
            return 0;
        }
        self.check_at = now.plus(CHECK_INTERVAL_NS);
        match self.check(now, time, members, pace) {
            Ok(true) => {
                self.check_at = now;
                1
            }
            Ok(false) => {
                self.report_purged();
                0
            }
            Err(error) => {
                self.check_at = now.plus(RETRY_NS);
                self.report_purged();
                if self.view.failure.replace(error.to_string()).is_none() {
                    self.events.push_back(RetentionEvent::NotRemoved { error });
                }
                0
            }
        }
    }

    /// Runs one check. Returns whether it made progress, so that another should follow at once.
    fn check(
        &mut self,
        now: Nanos,
        time: Timestamp,
        members: &[(NodeId, Option<Position>)],
        pace: Paced<'_>,
    ) -> io::Result<bool> {
        let names = self.disk.list()?;
        // A spare or a superseded snapshot that cannot be deleted must not stop retention.
        let reviewed = self.spares.review(&self.disk, &names, now);
        let mut bases: Vec<_> = names.iter().filter_map(|name| parse_segment_name(name)).collect();
        bases.sort_unstable();
        let kept = snapshots(&self.disk)?;
        self.view.snapshots.clone_from(&kept);
        let Some(&base) = bases.first() else { return Ok(false) };
        self.view.first = base;
        let RetainerSettings { limits, segment_bytes, mutants, .. } = self.settings;
        let end = Position(self.shared.words().durable.load(Ordering::Acquire));
        let pruned = if self.is_blocked() {
            history::clear(&self.disk)
        } else {
            self.history.prune(&self.disk, &names, &(base..=end))
        };
        let retention =
            Retention { limits, segment_bytes, now: time, end, snapshots: &kept, members };
        let segment = SegmentHeld { base, closed: self.closed(base, time)? };
        let unsynced = kept.first().is_some_and(|&oldest| !self.output.require(oldest));
        let pin = retention.pin(&segment);
        let released =
            if let Some(Pin::Member(member)) = pin { self.release(member) } else { None };
        let pin = pin.filter(|_| released.is_none());
        self.view.pin = pin.or(unsynced.then_some(Pin::Snapshots));
        if self.view.pin.is_some_and(|pin| !ignores_pin(mutants, pin)) {
            reviewed.and(pruned)?;
            self.view.failure = None;
            return Ok(false);
        }
        if self.verified != kept {
            return self.verify(&kept, pace);
        }
        if mutants.asserts() {
            let covers = |snapshot: &Position| *snapshot >= base.plus(segment_bytes);
            assert!(kept.len() >= 2 && kept.iter().all(covers), "two snapshots cover the segment");
        }
        // Expired entries must not linger.
        let purged = self.purge(base, !retention.is_expired(&segment), pace)?;
        if purged {
            self.released = released;
        }
        Ok(purged)
    }

    /// Decides whether this node needs the space of the log that it keeps for `member`. That member
    /// can catch up from a snapshot, whereas a full disk refuses commands.
    fn release(&self, member: NodeId) -> Option<Released> {
        let least_bytes = self.release_below_bytes?;
        let free_bytes = self.disk.space_left().ok().flatten();
        (self.is_blocked() || free_bytes.is_some_and(|free| free < least_bytes))
            .then_some(Released { member, free_bytes })
    }

    /// Allocation also fails with free space, for lack of inodes or under a quota.
    fn is_blocked(&self) -> bool {
        self.shared.words().segments_blocked.load(Ordering::Relaxed) != 0
    }

    /// The timestamp of the first entry after the segment, or `now` if there is none yet.
    fn closed(&self, base: Position, now: Timestamp) -> io::Result<Timestamp> {
        let segment_bytes = self.settings.segment_bytes;
        let mut bytes = [0; FRAME_HEADER_BYTES];
        let files = LogFiles::new(&self.disk, segment_bytes);
        let read = files.read(base.plus(segment_bytes), &mut bytes)?;
        let header = FrameHeader::read_from_bytes(&bytes).ok();
        let header = header.filter(|header| read == bytes.len() && header.length() > 0);
        Ok(header.map_or(now, |header| header.timestamp()))
    }

    fn verify(&mut self, kept: &[Position], pace: Paced<'_>) -> io::Result<bool> {
        for &position in kept {
            match verify(&self.disk, self.settings.group, position, pace) {
                Ok(_) => {}
                Err(SnapshotError::Host(error)) => return Err(error),
                Err(error) => {
                    let kept_at = set_aside(&self.disk, position).ok();
                    self.events.push_back(RetentionEvent::Damaged { position, error, kept_at });
                    return Ok(false);
                }
            }
        }
        self.verified = kept.to_vec();
        Ok(true)
    }

    fn purge(&mut self, base: Position, recycle: bool, pace: Paced<'_>) -> io::Result<bool> {
        let name = segment_name(base);
        if let Some(archive) = &mut self.archive
            && let Err(error) = archive(&self.disk, &name, pace)
        {
            let text = format!("archiving {name}: {error}");
            if self.view.failure.replace(text).is_none() {
                self.events.push_back(RetentionEvent::NotArchived { base, error });
            }
            return Ok(false);
        }
        if !(recycle && self.spares.offer(&self.disk, base)) {
            self.disk.remove(&name)?;
        }
        self.disk.sync_directory()?;
        self.left += 1;
        self.view.first = base.plus(self.settings.segment_bytes);
        self.view.failure = None;
        Ok(true)
    }

    fn report_purged(&mut self) {
        let segments = core::mem::take(&mut self.left);
        if segments > 0 {
            let first = self.view.first;
            self.events.push_back(RetentionEvent::Left { segments, first });
        }
    }
}

/// Planted bug: retention deletes a segment that no snapshot covers, or that a member still needs.
fn ignores_pin(mutants: Mutants, pin: Pin) -> bool {
    mutants.has(Mutant::TrimUncovered) && matches!(pin, Pin::Snapshots | Pin::Member(_))
}
