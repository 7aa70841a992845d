//! What a campaign has really hit: faults, and states of the protocol.

/// States of the protocol that a campaign should reach, each counted where it is seen.
pub const STATES: &[&str] = &[
    "founded",
    "leader",
    "follower-matched",
    "observer-follows",
    "quorum-lost",
    "false-hint",
    "hint-confirmed",
    "cut",
    "torn-tail",
    "provisional",
    "nak",
    "repair",
    "stale-dropped",
    "bad-frame",
    "duplicate-answered",
    "redirect",
    "forwarded",
    "resolved-later",
    "session-lost",
    "disk-failed",
    "disk-stall-told",
    "lead-given-up",
    "intruder",
    "durability-changed",
    "location-changed",
    "location-taken",
    "member-added",
    "member-promoted",
    "member-demoted",
    "member-ranked",
    "member-removed",
    "pull",
    "leader-sync",
    "handed-over",
    "kept-vote-given",
    "range-gone",
    "caught-up",
    "snapshot-taken",
    "segment-left",
    "snapshot-installed",
    "halted",
    "damage-named",
    "rot-while-running",
    "rot-where-it-writes",
    "state-copy-rots",
    "file-repaired",
    "repaired-by-snapshot",
    "needs-a-person",
    "went-on-alone",
    "group-stopped",
    "group-not-stopped",
    "set-to-vote",
    "set-to-observe",
    "timer-fired",
    "event-out",
    "event-after-failover",
    "message-received",
    "subscriber-resumed",
    "output-purged",
    "message-too-old",
    "local-answered",
    "local-fresh",
    "local-too-stale",
    "local-behind",
];

/// Faults and states that short worlds are too short for.
pub const TAKE_LONG: &[&str] = &[
    "client-nap",
    "output-purged",
    "message-too-old",
    "session-lost",
    "disk-stall-told",
    "lead-given-up",
    "range-gone",
    "caught-up",
    "snapshot-taken",
    "segment-left",
    "snapshot-installed",
    "rot-while-running",
    "rot-where-it-writes",
    "file-repaired",
    "repaired-by-snapshot",
    "went-on-alone",
];

/// Counts by name.
#[derive(Clone, Default, Debug)]
pub struct Coverage {
    /// What is hit most comes first.
    counts: Vec<(&'static str, u64)>,
}

impl Coverage {
    /// `what` was seen `times` more.
    pub(super) fn hit(&mut self, what: &'static str, times: u64) {
        if times == 0 {
            return;
        }
        let Some(at) = self.counts.iter().position(|(name, _)| *name == what) else {
            return self.counts.push((what, times));
        };
        self.counts[at].1 += times;
        self.counts.swap(at, at / 2);
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        for (what, times) in &other.counts {
            self.hit(what, *times);
        }
    }

    /// How often `what` was seen.
    #[must_use]
    pub fn of(&self, what: &str) -> u64 {
        self.counts.iter().find(|(name, _)| *name == what).map_or(0, |(_, times)| *times)
    }
}
