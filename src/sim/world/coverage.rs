//! Counts the faults and protocol states that a campaign reaches.

/// The protocol states that a campaign should reach.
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
    "session-taken-over",
    "client-replaced",
    "client-replayed",
    "command-mismatch",
    "command-expired",
    "stopped-inside-run",
    "panic-inside-run",
    "gateway-answered",
    "mixed-run",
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
    "slow-command",
    "slow-query",
    "held-for-turn",
    "held-for-events",
    "modest-client-waits",
    "no-reply-space",
    "events-full",
    "timers-full",
    "client-closes",
    "client-dies",
    "client-gives-up",
    "stall-notice",
    "range-gone",
    "caught-up",
    "snapshot-taken",
    "segment-left",
    "segment-recycled",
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
    "entry-skipped",
    "skip-refused",
    "panicked-alone",
    "skipped-by-itself",
    "restored-over-skip",
    "apply-resumed",
    "intake-slowed",
    "old-release-excluded",
    "credential-revoked",
    "failback",
    "durability-raised",
    "bad-disk-left",
    "served-on-tight-disk",
    "rotation-finished",
    "rotation-restarted",
    "rotation-aborted",
    "key-census",
    "key-file-replaced",
    "name-suspended",
    "name-kept",
    "caught-up-under-load",
    "site-taken-over",
    "snapshot-request-answered",
    "snapshot-rots",
    "restored-on-spare",
    "restored-from-copy",
    "fix-killed",
    "site-renamed",
    "first-site",
    "host-replaced",
    "name-resolved",
    "member-moved",
    "readdressed",
    "slow-batch",
    "discard-reported",
    "set-to-vote",
    "set-to-observe",
    "timer-fired",
    "event-out",
    "event-after-failover",
    "call-result",
    "message-received",
    "subscriber-resumed",
    "output-purged",
    "message-too-old",
    "local-answered",
    "local-fresh",
    "local-too-stale",
    "local-behind",
    "local-fresh-everywhere",
];

/// Faults and states that short runs cannot reach.
pub const TAKE_LONG: &[&str] = &[
    "client-nap",
    "intake-slowed",
    "output-purged",
    "message-too-old",
    "session-lost",
    "disk-stall-told",
    "lead-given-up",
    "range-gone",
    "caught-up",
    "snapshot-taken",
    "snapshot-request-answered",
    "snapshot-rots",
    "segment-left",
    "segment-recycled",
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
    /// Frequently hit names move towards the front, to shorten the linear search.
    counts: Vec<(&'static str, u64)>,
}

impl Coverage {
    /// Adds `times` to the count of `what`.
    pub(crate) fn hit(&mut self, what: &'static str, times: u64) {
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
