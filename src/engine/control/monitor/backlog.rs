//! Decides how fast the log may grow while a member's snapshots are behind.
//!
//! The *backlog* is the log that is overdue for a snapshot and not yet replayed. Disk use stays bounded if the log grows more
//! slowly than it is replayed and purged, so the limit is a multiple of that measured speed. Restoring and writing a snapshot
//! cost the same for any backlog, and need no limit.
//!
//! A limit lapses unless it is renewed. A replay that hangs, fails or crawls therefore cannot hold the group back.

use zerocopy::{FromBytes, FromZeros};

use crate::message::{CONTROL_MAGIC, CONTROL_VERSION, ControlDatagram, is_ours};
use quorate_base::limits::NODES_MAX;
use quorate_base::types::{GroupId, Nanos, NodeId, Position};

const KIND_INTAKE_LIMIT: u8 = 20;
/// A member that is slower than this, in bytes a second, does not slow the group.
const SPEED_MIN: u64 = 1024 * 1024;
/// How long a measured speed or a member's limit is valid, ns.
const VALID_NS: u64 = Nanos::SECOND;
/// The target backlog of a node that never slows the group.
const TARGET_BYTES_UNSET: u64 = 256 * 1024 * 1024;

/// The thresholds of one node, from `snapshot.interval_bytes` and `snapshot.backlog_bytes`.
#[derive(Clone, Copy, Debug)]
pub struct BacklogPolicy {
    interval_bytes: u64,
    target_bytes: u64,
    may_slow: bool,
}

impl BacklogPolicy {
    #[must_use]
    pub const fn new(interval_bytes: u64, backlog_bytes: u64) -> Self {
        let may_slow = backlog_bytes > 0;
        let target_bytes = if may_slow { backlog_bytes } else { TARGET_BYTES_UNSET };
        Self { interval_bytes, target_bytes, may_slow }
    }

    /// The backlog of a log that can be replayed up to `end`. Without periodic snapshots nothing is overdue.
    #[must_use]
    pub const fn backlog(&self, replayed: Position, end: Position) -> u64 {
        if self.interval_bytes == 0 {
            return 0;
        }
        end.0.saturating_sub(replayed.0).saturating_sub(self.interval_bytes)
    }

    /// Whether the snapshot thread ignores its rate limit. This comes before any slowing.
    #[must_use]
    pub const fn is_urgent(&self, backlog: u64) -> bool {
        backlog > self.target_bytes / 8
    }

    /// Whether the backlog is beyond what slowing should allow.
    #[must_use]
    pub const fn is_excessive(&self, backlog: u64) -> bool {
        backlog / 2 > self.target_bytes
    }

    /// The log rate to ask for: twice `speed` at half the target, `speed` at the target, and half of it from twice the target on.
    pub(crate) fn limit(&self, backlog: u64, speed: u64) -> Option<u64> {
        (self.may_slow && speed >= SPEED_MIN && backlog > self.target_bytes / 2).then(|| {
            let share = u128::from(speed) * u128::from(self.target_bytes) / u128::from(backlog);
            u64::try_from(share).unwrap_or(u64::MAX).max(speed / 2)
        })
    }
}

/// A moving average of the time that a byte takes.
#[derive(Clone, Copy, Debug, Default)]
struct TimePerByte {
    bytes: u64,
    ns: u64,
}

impl TimePerByte {
    fn add(&mut self, bytes: u64, ns: u64) {
        self.bytes = self.bytes - self.bytes / 16 + bytes;
        self.ns = self.ns - self.ns / 16 + ns;
    }

    fn ns_per_mebibyte(self) -> u128 {
        (u128::from(self.ns) << 20).checked_div(self.bytes.into()).unwrap_or(0)
    }
}

/// How fast a node works off its log: every byte is replayed once and purged once.
#[derive(Clone, Copy, Debug, Default)]
pub struct Speed {
    replay: TimePerByte,
    purge: TimePerByte,
    valid_until: Nanos,
}

impl Speed {
    pub(crate) fn replayed(&mut self, bytes: u64, began: Nanos, now: Nanos) {
        self.replay.add(bytes, now.since(began));
        self.valid_until = now.plus(VALID_NS);
    }

    pub fn purged(&mut self, bytes: u64, began: Nanos, now: Nanos) {
        self.purge.add(bytes, now.since(began));
        self.valid_until = now.plus(VALID_NS);
    }

    /// `None` without recent progress.
    pub(crate) fn bytes_per_second(&self, now: Nanos) -> Option<u64> {
        let ns = self.replay.ns_per_mebibyte() + self.purge.ns_per_mebibyte();
        let speed = (u128::from(Nanos::SECOND) << 20).checked_div(ns)?;
        (now < self.valid_until).then_some(speed as u64)
    }
}

/// How far a node's snapshots have come.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplayProgress {
    pub replayed: Position,
    pub speed: Speed,
    /// The last snapshot failed. Until one succeeds, neither hurrying nor slowing would free any disk space.
    pub failing: bool,
}

impl ReplayProgress {
    /// A step of the snapshotter, between `began` and `now`, has moved its position from `from` to `to`.
    pub fn stepped(&mut self, began: Nanos, now: Nanos, from: Position, to: Position) {
        self.replayed = to;
        if to > from {
            self.speed.replayed(to.since(from), began, now);
        }
    }

    /// The log rate to ask for, if the log can be replayed up to `end`.
    #[must_use]
    pub fn limit(&self, now: Nanos, policy: &BacklogPolicy, end: Position) -> Option<u64> {
        let speed = self.speed.bytes_per_second(now).filter(|_| !self.failing)?;
        policy.limit(policy.backlog(self.replayed, end), speed)
    }
}

/// The limits that the members have asked the leader for, and when each lapses.
#[derive(Debug, Default)]
pub(crate) struct IntakeLimits([(u64, Nanos); NODES_MAX]);

impl IntakeLimits {
    pub(crate) fn hear(&mut self, now: Nanos, node: NodeId, bytes_per_second: u64) {
        if let Some(slot) = self.0.get_mut(usize::from(node.0)) {
            *slot = (bytes_per_second.max(SPEED_MIN / 2), now.plus(VALID_NS));
        }
    }

    /// The lowest valid limit, and the member that asked for it.
    pub(crate) fn lowest(&self, now: Nanos) -> Option<(u64, NodeId)> {
        let valid = self.0.iter().zip(0..).filter(|((_, until), _)| now < *until);
        valid.map(|((limit, _), node)| (*limit, NodeId(node))).min()
    }
}

/// The datagram in which a member asks the leader for a limit.
pub(crate) fn encode_limit(group: GroupId, from: NodeId, bytes_per_second: u64) -> ControlDatagram {
    let mut wire = ControlDatagram::new_zeroed();
    (wire.magic, wire.version) = (CONTROL_MAGIC.into(), CONTROL_VERSION);
    (wire.group, wire.node, wire.kind) = (group.0.into(), from.0.into(), KIND_INTAKE_LIMIT);
    wire.first.set(bytes_per_second);
    wire
}

/// The sender and its limit. `None` for other kinds, versions and groups.
pub(crate) fn decode_limit(bytes: &[u8], group: GroupId) -> Option<(NodeId, u64)> {
    let wire = ControlDatagram::ref_from_bytes(bytes).ok()?;
    (wire.kind == KIND_INTAKE_LIMIT && is_ours(bytes, group))
        .then(|| (NodeId(wire.node.get()), wire.first.get()))
}

#[cfg(test)]
mod tests {
    use zerocopy::IntoBytes;

    use super::*;

    const MIB: u64 = 1 << 20;
    const MS: u64 = Nanos::MILLISECOND;
    const POLICY: BacklogPolicy = BacklogPolicy::new(256 * MIB, 256 * MIB);

    /// Plays ten minutes in steps of 10 ms. Rates are in MiB a second; writing a snapshot takes `write_ms`.
    /// Returns the mean log rate and the largest backlog in MiB.
    fn play(policy: BacklogPolicy, offered: u64, replay: u64, write_ms: u64) -> (u64, u64) {
        let (mut speed, mut limits) = (Speed::default(), IntakeLimits::default());
        let (mut end, mut replayed, mut goal) = (0, 0, 0);
        let (mut writes_until, mut largest) = (Nanos(0), 0);
        for step in 0..60_000 {
            let (began, now) = (Nanos(step * 10 * MS), Nanos((step + 1) * 10 * MS));
            let limit = limits.lowest(began).map_or(u64::MAX, |(limit, _)| limit);
            end += limit.min(offered * MIB) / 100;
            if replayed < goal {
                let bytes = replay * MIB / 100;
                replayed = goal.min(replayed + bytes);
                speed.replayed(bytes, began, now);
                writes_until = now.plus(write_ms * MS);
            } else if now >= writes_until && end >= replayed + policy.interval_bytes {
                goal = end;
            }
            let backlog = policy.backlog(Position(replayed), Position(end));
            if let Some(limit) = speed.bytes_per_second(now).and_then(|s| policy.limit(backlog, s))
            {
                limits.hear(now, NodeId(1), limit);
            }
            largest = largest.max(backlog);
        }
        (end / MIB / 600, largest / MIB)
    }

    #[test]
    fn a_replay_that_keeps_up_slows_nothing() {
        assert_eq!(play(POLICY, 125, 200, 10), (125, 0));
    }

    #[test]
    fn a_slow_replay_sets_the_rate_and_the_backlog_stays_near_its_target() {
        let (rate, backlog) = play(POLICY, 125, 50, 10);
        assert!((48..=52).contains(&rate) && backlog < 300, "{rate} MiB/s, {backlog} MiB");
        let (rate, backlog) = play(BacklogPolicy::new(256 * MIB, 0), 125, 50, 10);
        assert!(rate == 125 && backlog > 40_000, "switched off: {rate} MiB/s, {backlog} MiB");
    }

    #[test]
    fn a_long_write_stalls_nobody_and_the_backlog_stays_bounded() {
        let (rate, backlog) = play(POLICY, 125, 100, 20_000);
        // The log grows by 2,500 MiB during a write, and by half of the backlog during its replay.
        assert!(rate > 60 && backlog < 2 * 2_500, "{rate} MiB/s, {backlog} MiB");
    }

    #[test]
    fn a_replay_that_hangs_or_crawls_sets_no_limit() {
        let mut speed = Speed::default();
        assert_eq!(speed.bytes_per_second(Nanos(0)), None);
        speed.replayed(MIB, Nanos(0), Nanos(10 * MS));
        assert_eq!(speed.bytes_per_second(Nanos(10 * MS)), Some(100 * MIB));
        speed.purged(16 * MIB, Nanos(10 * MS), Nanos(170 * MS));
        assert_eq!(speed.bytes_per_second(Nanos(170 * MS)), Some(50 * MIB));
        assert_eq!(speed.bytes_per_second(Nanos(170 * MS + VALID_NS)), None);
        assert_eq!(POLICY.limit(u64::MAX, SPEED_MIN), Some(SPEED_MIN / 2));
        assert_eq!(POLICY.limit(u64::MAX, SPEED_MIN - 1), None);
    }

    #[test]
    fn the_lowest_limit_applies_until_it_lapses_and_has_a_floor() {
        let mut limits = IntakeLimits::default();
        limits.hear(Nanos(0), NodeId(2), 0);
        limits.hear(Nanos(MS), NodeId(1), 9 * MIB);
        limits.hear(Nanos(MS), NodeId(u16::MAX), MIB);
        let at = [MS, VALID_NS, VALID_NS + MS].map(|ns| limits.lowest(Nanos(ns)));
        assert_eq!(at, [Some((MIB / 2, NodeId(2))), Some((9 * MIB, NodeId(1))), None]);
    }

    #[test]
    fn a_limit_is_decoded_only_whole_and_in_its_group() {
        let wire = encode_limit(GroupId(7), NodeId(2), 5 * MIB);
        assert_eq!(decode_limit(wire.as_bytes(), GroupId(7)), Some((NodeId(2), 5 * MIB)));
        assert_eq!(decode_limit(wire.as_bytes(), GroupId(8)), None);
        assert_eq!(decode_limit(&wire.as_bytes()[..40], GroupId(7)), None);
    }
}
