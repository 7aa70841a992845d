//! The retention policy: decides which segments may be deleted (log compaction, Raft §7).
//!
//! Segments are deleted oldest first, so the remaining log is contiguous.
//!
//! # Invariants
//!
//! A segment is deleted only if all of these hold:
//!
//! * The log exceeds its size limit, or the segment exceeds the age limit.
//! * At least two snapshots are kept, so that a corrupt one has a fallback, and all lie above it.
//! * Every member has the whole segment, or the log is larger than `member_bytes`. A member that
//!   is further behind gets a snapshot and the log after it. The caller overrides this condition
//!   while the disk is short of space.

use super::file::seal_base;
use quorate_base::types::{NodeId, Position, Timestamp};

/// The number of valid snapshots required before any segment is deleted.
pub const RETENTION_SNAPSHOTS_MIN: usize = 2;

/// Limits on the size and age of the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::struct_field_names)] // the names end in their units
pub struct RetentionLimits {
    /// The log size above which the oldest segments are deleted. 0 disables this limit.
    pub size_bytes: u64,
    /// The age above which segments are deleted. 0 disables this limit.
    pub age_ns: u64,
    /// The largest log that is kept for a lagging member.
    pub member_bytes: u64,
}

/// A segment on this node's disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SegmentHeld {
    pub base: Position,
    /// The timestamp of the first entry after the segment.
    pub closed: Timestamp,
}

/// The inputs to a retention decision.
#[derive(Clone, Copy, Debug)]
pub struct Retention<'a> {
    pub limits: RetentionLimits,
    /// Bytes of a segment.
    pub segment_bytes: u64,
    /// The current time, by the clock that timestamps entries.
    pub now: Timestamp,
    /// End of the log on this disk.
    pub end: Position,
    /// The snapshots that are kept.
    pub snapshots: &'a [Position],
    /// The other members and their durable positions, if they have reported one.
    pub members: &'a [(NodeId, Option<Position>)],
}

/// Why a segment cannot be deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pin {
    /// The log is neither too large nor too old.
    Limits,
    /// Too few good snapshots lie above it.
    Snapshots,
    /// A member lacks some of it.
    Member(NodeId),
}

impl Retention<'_> {
    /// Why `segment`, the oldest, must stay. Returns `None` if it may be deleted.
    #[must_use]
    pub fn pin(&self, segment: &SegmentHeld) -> Option<Pin> {
        let end = segment.base.plus(self.segment_bytes);
        let size = self.end.since(segment.base.min(self.end));
        if !self.is_due(segment, size) {
            return Some(Pin::Limits);
        }
        if self.floor().is_none_or(|floor| end > floor) {
            return Some(Pin::Snapshots);
        }
        let lacks = |held: Option<Position>| held.unwrap_or_default() < end;
        let behind = self.members.iter().filter(|(_, held)| lacks(*held));
        let furthest = behind.min_by_key(|(_, held)| held.unwrap_or_default());
        furthest.filter(|_| size <= self.limits.member_bytes).map(|(node, _)| Pin::Member(*node))
    }

    fn is_due(&self, segment: &SegmentHeld, size: u64) -> bool {
        (self.limits.size_bytes > 0 && size > self.limits.size_bytes) || self.is_expired(segment)
    }

    /// Whether the segment exceeds the age limit.
    #[must_use]
    pub fn is_expired(&self, segment: &SegmentHeld) -> bool {
        self.limits.age_ns > 0 && self.now.0.saturating_sub(segment.closed.0) > self.limits.age_ns
    }

    /// The position from which the log must be kept. The frame before the oldest snapshot stays,
    /// because it proves that the snapshot belongs to this log. Snapshots beyond the end of the log
    /// belong to a discarded history and are ignored.
    fn floor(&self) -> Option<Position> {
        let own = || self.snapshots.iter().filter(|&&snapshot| snapshot <= self.end);
        let oldest = *own().min().filter(|_| own().count() >= RETENTION_SNAPSHOTS_MIN)?;
        Some(seal_base(oldest, Position(0), self.segment_bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEGMENT: u64 = 1024;
    const DAY_NS: u64 = 24 * 60 * 60 * quorate_base::types::Nanos::SECOND;

    fn segment(number: u64) -> SegmentHeld {
        SegmentHeld { base: Position(number * SEGMENT), closed: Timestamp(number * DAY_NS) }
    }

    fn retention<'a>(
        snapshots: &'a [Position],
        members: &'a [(NodeId, Option<Position>)],
    ) -> Retention<'a> {
        Retention {
            limits: RetentionLimits {
                size_bytes: 4 * SEGMENT,
                age_ns: 0,
                member_bytes: 7 * SEGMENT,
            },
            segment_bytes: SEGMENT,
            now: Timestamp(10 * DAY_NS),
            end: Position(10 * SEGMENT + 100),
            snapshots,
            members,
        }
    }

    /// The number of oldest segments that may be deleted.
    fn leaving(retention: &Retention<'_>) -> u64 {
        (0..10).take_while(|&number| retention.pin(&segment(number)).is_none()).count() as u64
    }

    #[test]
    fn only_segments_beyond_the_size_or_age_limit_are_deleted() {
        let snapshots = [Position(9 * SEGMENT), Position(10 * SEGMENT)];
        let mut all = retention(&snapshots, &[]);
        assert_eq!(leaving(&all), 7, "what is left is no larger than four segments");
        assert_eq!(all.pin(&segment(7)), Some(Pin::Limits));
        all.limits.size_bytes = 0;
        assert_eq!(all.pin(&segment(0)), Some(Pin::Limits), "no limit at all");
        all.limits.age_ns = 6 * DAY_NS;
        assert_eq!(leaving(&all), 4, "closed more than six days ago");
    }

    #[test]
    fn deletion_needs_two_snapshots_above_the_segment() {
        let one = [Position(9 * SEGMENT)];
        assert_eq!(retention(&one, &[]).pin(&segment(0)), Some(Pin::Snapshots));
        assert_eq!(retention(&[], &[]).pin(&segment(0)), Some(Pin::Snapshots));
        let two = [Position(3 * SEGMENT + 5), Position(9 * SEGMENT)];
        assert_eq!(leaving(&retention(&two, &[])), 3);
        // A snapshot at a segment boundary keeps the previous segment, whose last frame validates it.
        let at_a_base = [Position(3 * SEGMENT), Position(9 * SEGMENT)];
        assert_eq!(leaving(&retention(&at_a_base, &[])), 2);
    }

    #[test]
    fn lagging_member_pins_segments_up_to_a_limit() {
        let snapshots = [Position(9 * SEGMENT), Position(10 * SEGMENT)];
        let late = [
            (NodeId(1), Some(Position(10 * SEGMENT))),
            (NodeId(2), Some(Position(5 * SEGMENT + 9))),
        ];
        let all = retention(&snapshots, &late);
        assert_eq!(leaving(&all), 5);
        assert_eq!(all.pin(&segment(5)), Some(Pin::Member(NodeId(2))));
        let later =
            [(NodeId(1), Some(Position(SEGMENT))), (NodeId(2), Some(Position(5 * SEGMENT)))];
        let all = retention(&snapshots, &later);
        assert_eq!(leaving(&all), 4, "7 segments are kept for it");
        assert_eq!(all.pin(&segment(4)), Some(Pin::Member(NodeId(1))));
        let mut unlimited = all;
        unlimited.limits.member_bytes = u64::MAX;
        assert_eq!(leaving(&unlimited), 1);
        assert_eq!(leaving(&retention(&snapshots, &[(NodeId(3), None)])), 4, "it may lack all");
    }

    #[test]
    fn snapshots_above_the_end_of_the_log_cover_nothing() {
        let snapshots = [5, 6].map(|number| Position(number * SEGMENT + 10));
        let leave = |end| leaving(&Retention { end: Position(end), ..retention(&snapshots, &[]) });
        assert_eq!(leave(8 * SEGMENT), 4);
        // The log was discarded from below both snapshots, or from between them.
        assert_eq!((leave(5 * SEGMENT), leave(snapshots[1].0 - 1)), (0, 0));
    }

    #[test]
    fn a_dead_voter_does_not_fill_the_disks() {
        for end in (10..1000_u64).map(|number| number * SEGMENT) {
            let snapshots = [Position(end - SEGMENT), Position(end)];
            let dead = [(NodeId(2), Some(Position(0)))];
            let all = Retention { end: Position(end), ..retention(&snapshots, &dead) };
            let left = (0..2000).find(|&number| all.pin(&segment(number)).is_some()).unwrap();
            assert!(end - left * SEGMENT <= all.limits.member_bytes);
        }
    }
}
