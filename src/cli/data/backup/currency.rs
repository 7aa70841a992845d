//! Waits until a running node has stored all that the cluster had committed when the backup began.
//!
//! A backup copies the log, so the applied state does not matter: a node whose service is paused or slow can be current.

use std::collections::BTreeMap;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_admin::status::{Status, VoterStatus};
use quorate_base::link::CoreRole;
use quorate_base::types::Position;
use quorate_io::disk::files::lock_holder;
use quorate_io::memory::hot_tier::told_tier;
use quorate_io::memory::shared_page::SharedReader;
use quorate_journal::backup::Taking;
use quorate_sdk::config::Settings;

use crate::failure::Failure;
use crate::node::admin::Admin;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Why the backup of a running node may lack committed commands.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum Stale {
    #[error("the node runs, but does not answer")]
    Silent,
    #[error("the node has no quorum")]
    NoQuorum,
    #[error("the node has not stored all that the cluster has committed")]
    Behind,
    #[error("the node was removed from the cluster")]
    Removed,
    #[error("the cluster has another history than this node")]
    OtherHistory,
}

pub(super) enum Currency {
    /// No node runs, so nothing is known of the cluster.
    Stopped,
    Current,
    Stale(Stale),
}

/// Waits for up to `patience`. Returns the part of the log to copy, and whether that is current.
pub(super) fn wait(
    settings: &Settings,
    directory: &Path,
    patience: Duration,
) -> Result<(Taking, Currency), Failure> {
    let begin = Instant::now();
    let mut watch = Watch::default();
    loop {
        let status = Admin(&settings.node.admin_socket).status().ok();
        let sample = Sample::read(directory, status.as_ref());
        let extent = super::committed(settings, directory)?;
        if let Some(stale) = status.as_ref().and_then(needs_an_operator) {
            return Ok((extent, Currency::Stale(stale)));
        }
        let verdict = match sample {
            Some(sample) => watch.judge(sample, extent.limit),
            None if lock_holder(directory).is_some() => Err(Stale::Silent),
            None => return Ok((extent, Currency::Stopped)),
        };
        match verdict {
            Ok(()) => return Ok((extent, Currency::Current)),
            Err(stale) if begin.elapsed() >= patience => {
                return Ok((extent, Currency::Stale(stale)));
            }
            Err(_) => sleep(POLL_INTERVAL),
        }
    }
}

fn needs_an_operator(status: &Status) -> Option<Stale> {
    let histories = &status.histories;
    match status.standing {
        VoterStatus::Removed => Some(Stale::Removed),
        VoterStatus::Diverged => Some(Stale::OtherHistory),
        _ => (histories.superseded.is_some() || histories.split_brain.is_some())
            .then_some(Stale::OtherHistory),
    }
}

/// What a running node knows of the cluster's log.
#[derive(Clone, Copy, Debug)]
struct Sample {
    /// The generation and the term.
    leadership: (u64, u64),
    /// Changes in every few cycles of the core thread.
    clock: u64,
    /// Changes whenever the node hears its leader, or leads with a quorum. `None` if it has no leader, or no quorum.
    contact: Option<u64>,
    /// No committed entry is beyond this position. `None` until the node's log ends in its leader's term.
    end: Option<Position>,
}

impl Sample {
    /// A user who may read the log need not have access to the admin socket, and a container need not see the hot tier.
    fn read(directory: &Path, status: Option<&Status>) -> Option<Self> {
        if let Some(status) = status {
            return Some(Self::of(|name| status.counter(name)));
        }
        let page = SharedReader::open(&told_tier(directory).ok()?).ok()?;
        let words: BTreeMap<_, _> = page.words().collect();
        page.node_runs().then(|| Self::of(|name| words.get(name).copied().unwrap_or(0)))
    }

    fn of(counter: impl Fn(&str) -> u64) -> Self {
        let clock = counter("core_clock");
        let (contact, end) = match CoreRole::from_counter(counter("role")) {
            // A new leader does not know yet how much of its log its predecessor has committed.
            CoreRole::Leader => ((counter("quorum") != 0).then_some(clock), counter("verified")),
            CoreRole::Follower => (Some(counter("leader_heard")), counter("leader_commit")),
            CoreRole::Idle => (None, 0),
        };
        let leadership = (counter("generation"), counter("term"));
        let is_in_term = leadership == (counter("last_generation"), counter("last_term"));
        Self { leadership, clock, contact, end: (is_in_term && end > 0).then_some(Position(end)) }
    }
}

/// Judges a series of samples.
#[derive(Default)]
struct Watch {
    /// The first sample of the present leadership. What it says may be from before the backup began.
    first: Option<Sample>,
    /// The first end that is known to be newer. Later ones do not count, or a busy node would never reach it.
    target: Option<Position>,
}

impl Watch {
    /// `stored` is the end of the node's log that is committed and on disk.
    fn judge(&mut self, sample: Sample, stored: Position) -> Result<(), Stale> {
        if self.first.is_some_and(|first| first.leadership != sample.leadership) {
            *self = Self::default();
        }
        let first = *self.first.get_or_insert(sample);
        if sample.clock == first.clock {
            return Err(Stale::Silent);
        }
        if sample.contact.is_none() || sample.contact == first.contact {
            return Err(Stale::NoQuorum);
        }
        self.target = self.target.or(sample.end);
        self.target.filter(|&target| stored >= target).map(drop).ok_or(Stale::Behind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOLLOWER: (&str, u64) = ("role", CoreRole::Follower as u64);
    const LEADER: (&str, u64) = ("role", CoreRole::Leader as u64);

    /// Judges a node's counters at `clock`, after a first look at time 1 at which it has heard its leader.
    fn judge(watch: &mut Watch, clock: u64, set: &[(&str, u64)], stored: u64) -> Result<(), Stale> {
        let at = |clock| {
            let defaults = [("core_clock", clock), ("leader_heard", clock)];
            let words: BTreeMap<_, _> = defaults.iter().chain(set).copied().collect();
            Sample::of(|name| words.get(name).copied().unwrap_or(0))
        };
        watch.first.get_or_insert(at(1));
        watch.judge(at(clock), Position(stored))
    }

    #[test]
    fn follower_must_store_what_was_committed_at_the_start_but_nothing_later() {
        let watch = &mut Watch::default();
        assert_eq!(judge(watch, 2, &[FOLLOWER, ("leader_commit", 640)], 64), Err(Stale::Behind));
        assert_eq!(judge(watch, 3, &[FOLLOWER, ("leader_commit", 960)], 640), Ok(()));
    }

    #[test]
    fn follower_is_not_current_without_news_of_its_leaders_term() {
        let once = |set: &[(&str, u64)]| judge(&mut Watch::default(), 2, set, 64);
        let commit = ("leader_commit", 64);
        assert_eq!(once(&[FOLLOWER, commit]), Ok(()));
        assert_eq!(once(&[FOLLOWER, commit, ("leader_heard", 1)]), Err(Stale::NoQuorum));
        assert_eq!(once(&[FOLLOWER, commit, ("core_clock", 1)]), Err(Stale::Silent));
        assert_eq!(once(&[FOLLOWER, commit, ("term", 2)]), Err(Stale::Behind));
        assert_eq!(once(&[FOLLOWER]), Err(Stale::Behind));
    }

    #[test]
    fn leader_needs_a_quorum_and_must_commit_the_log_that_it_has() {
        let watch = &mut Watch::default();
        let cut_off = [LEADER, ("verified", 640)];
        let leading = [LEADER, ("verified", 640), ("quorum", 1)];
        assert_eq!(judge(watch, 2, &cut_off, 640), Err(Stale::NoQuorum));
        assert_eq!(judge(watch, 3, &leading, 64), Err(Stale::Behind));
        assert_eq!(judge(watch, 4, &leading, 640), Ok(()));
    }

    #[test]
    fn deposed_leader_must_reach_the_commit_position_of_its_successor() {
        let watch = &mut Watch::default();
        let leading = [LEADER, ("verified", 128), ("quorum", 1)];
        let following = [FOLLOWER, ("term", 2), ("last_term", 2), ("leader_commit", 640)];
        assert_eq!(judge(watch, 2, &leading, 64), Err(Stale::Behind));
        assert!(judge(watch, 3, &following, 128).is_err());
        assert_eq!(judge(watch, 4, &following, 128), Err(Stale::Behind));
        assert_eq!(judge(watch, 5, &following, 640), Ok(()));
    }
}
