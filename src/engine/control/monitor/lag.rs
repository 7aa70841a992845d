//! Measures on a leader how far each follower is behind, in time.
//!
//! Bytes would not do, because a few slow commands take longer than megabytes of quick ones.

use core::sync::atomic::Ordering::{Acquire, Relaxed};
use std::collections::VecDeque;

use quorate_base::link::{FollowerWords, SharedWords};
use quorate_base::types::{Nanos, NodeId};

/// The shortest time between two samples, ns.
const SAMPLE_NS: u64 = 5 * Nanos::MILLISECOND;
/// Lags beyond the oldest sample, which is at least five seconds old, count as equal.
const SAMPLES_MAX: usize = 1024;
/// The flags of a follower that is provisional or stateless, or has not matched its log.
const CANNOT_LEAD: u64 = 1 | 2 | 4;

/// How far a follower is behind.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Lag {
    /// The time since the leader applied an entry that the follower has not, or since another follower
    /// answered a datagram that it has not. It is `u64::MAX` if the follower could not lead yet.
    pub(crate) ns: u64,
    /// The log that only the leader has applied.
    pub(crate) bytes: u64,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Nanos,
    applied: u64,
    /// The newest echo of any follower.
    echo: u64,
}

/// The leader's recent progress.
#[derive(Debug, Default)]
pub(crate) struct Lags {
    samples: VecDeque<Sample>,
}

impl Lags {
    /// Notes the leader's progress, and passes each follower's lag to `report`.
    pub(crate) fn sample(
        &mut self,
        now: Nanos,
        words: &SharedWords,
        mut report: impl FnMut(NodeId, Lag),
    ) {
        if !words.leads() {
            return self.samples.clear();
        }
        let applied = words.applied.load(Acquire);
        if self.samples.back().is_none_or(|last| now.since(last.at) >= SAMPLE_NS) {
            if self.samples.len() == SAMPLES_MAX {
                self.samples.pop_front();
            }
            let before = self.samples.back().map_or(0, |last| last.echo);
            let echo =
                followers(words).map(|(_, row)| row.echo.load(Relaxed)).fold(before, u64::max);
            self.samples.push_back(Sample { at: now, applied, echo });
        }
        for (node, row) in followers(words) {
            let bytes = applied.saturating_sub(row.applied.load(Relaxed));
            report(node, Lag { ns: self.lag_ns(now, row), bytes });
        }
    }

    fn lag_ns(&self, now: Nanos, row: &FollowerWords) -> u64 {
        if row.heard.load(Relaxed) == 0 || row.flags.load(Relaxed) & CANNOT_LEAD != 0 {
            return u64::MAX;
        }
        let applied = row.applied.load(Relaxed);
        let echo = row.echo.load(Relaxed);
        let reached = self.samples.partition_point(|it| it.applied <= applied && it.echo <= echo);
        self.samples.get(reached).map_or(0, |next| now.since(next.at))
    }
}

fn followers(words: &SharedWords) -> impl Iterator<Item = (NodeId, &FollowerWords)> {
    words.followers.iter().filter_map(|row| {
        let node = u16::try_from(row.node.load(Acquire).checked_sub(1)?).ok()?;
        Some((NodeId(node), row))
    })
}
