//! The commit rule: an entry commits once a majority of voters has acknowledged both the entry and
//! the leader's term start (Raft §5.3 and §5.4.2).
//!
//! If the followers acknowledge from memory, the leader must be part of that majority. With the
//! leader at the `disk` level, every committed entry is therefore on at least one disk. If the
//! followers sync, any majority will do (Raft thesis §10.2.1), so a pause of the leader's disk
//! delays no commit.
//!
//! # Invariants
//!
//! * The commit position only rises. It passes the leader's own acknowledged position only if a
//!   majority has synced the entries, and by no more than [`LeaderSide::unsynced_bytes_max`].
//! * The leader has itself acknowledged its term start before anything commits.
//! * Entries of earlier terms commit only together with the term start entry.
//! * Observers and stateless nodes never count. A provisional node counts only with synced entries.
//! * Only acknowledgements from the newest known incarnation of a node count.

use quorate_base::link::DurabilityLevel;
use quorate_base::types::{Commit, Incarnation, Nanos, Position};
use quorate_transport::stream::flow::nth_highest;

/// The leader's record of one peer, built from the peer's statuses in the current leadership.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Progress {
    /// Whether the peer is a voter. False for observers, and in the leader's own slot.
    pub voter: bool,
    /// The peer's newest known incarnation. Statuses of older incarnations are discarded.
    pub incarnation: Incarnation,
    /// End of the peer's last verified frame.
    pub verified: Position,
    /// End of the peer's synced log.
    pub durable: Position,
    /// The position that the peer has acknowledged (Raft's `matchIndex`).
    pub promised: Position,
    /// The peer may have lost entries that it acknowledged, so only its synced log counts.
    pub provisional: bool,
    /// The peer has lost its term and vote as well, so it does not count at all.
    pub stateless: bool,
    /// The newest of the leader's send timestamps that the peer has echoed.
    pub echo: Nanos,
}

impl Progress {
    /// Merges a status. A newer incarnation resets the record first. Returns false, and changes
    /// nothing, if the status is from an older incarnation.
    pub fn update(&mut self, status: Self) -> bool {
        if status.incarnation < self.incarnation {
            return false;
        }
        if status.incarnation > self.incarnation {
            *self = Self { voter: self.voter, incarnation: status.incarnation, ..Self::default() };
        }
        self.provisional = status.provisional;
        self.stateless = status.stateless;
        // Datagrams can be reordered. Within one incarnation and leadership, an acknowledgement is
        // never withdrawn.
        self.verified = self.verified.max(status.verified);
        self.durable = self.durable.max(status.durable);
        self.promised = self.promised.max(status.promised);
        self.echo = self.echo.max(status.echo);
        true
    }

    /// The position with which this peer counts towards commit when followers are at level `level`.
    ///
    /// At the `disk` level it is capped at the synced position: the peer may still acknowledge from
    /// memory because it has not yet applied a change of the level.
    fn counts(&self, level: DurabilityLevel) -> Position {
        match (self.voter && !self.stateless, self.provisional) {
            (true, false) if level == DurabilityLevel::Disk => self.promised.min(self.durable),
            (false, _) => Position(0),
            (true, true) => self.durable,
            (true, false) => self.promised,
        }
    }
}

/// The size of a majority of `voters`.
#[must_use]
pub const fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// The leader's own inputs to the commit rule.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeaderSide {
    /// The position that the leader itself has acknowledged, at the leader's durability level.
    pub promised: Position,
    /// End of the term start entry. Counting replicas never commits a lower position (Raft §5.4.2).
    pub term_opened: Position,
    /// The durability level that followers must reach.
    pub followers: DurabilityLevel,
    /// How far the commit position may pass `promised`. The leader keeps unsynced entries in memory,
    /// so a disk that stays slower than the others must set the pace.
    pub unsynced_bytes_max: u64,
}

impl LeaderSide {
    /// The highest position that a majority without the leader may commit.
    fn reach(&self) -> Position {
        if self.followers == DurabilityLevel::Disk && self.promised >= self.term_opened {
            self.promised.plus(self.unsynced_bytes_max)
        } else {
            self.promised
        }
    }
}

/// The highest position that a majority of the voters has acknowledged.
///
/// Returns `None` if that position is not above `before`, or does not include the term start.
/// The leader must not appear as a voter in `others`. `voters` counts the leader too.
#[must_use]
#[inline]
pub fn commit_position(
    leader: LeaderSide,
    others: &[Progress],
    voters: usize,
    before: Commit,
) -> Option<Commit> {
    let reach = leader.reach();
    if reach <= before.0 {
        return None;
    }
    let counts =
        others.iter().filter(|other| other.voter).map(|other| other.counts(leader.followers));
    let mut position = match majority(voters) - 1 {
        0 => leader.promised,
        needed => nth_highest(&counts, needed)?,
    };
    if position > leader.promised {
        // `reach` need not be the end of a frame, so a position beyond it cannot be cut short.
        let without_leader = nth_highest(&counts, majority(voters)).filter(|&end| end <= reach);
        position = without_leader.unwrap_or_default().max(leader.promised);
    }
    (position >= leader.term_opened && position > before.0).then_some(Commit(position))
}

/// Whether a majority of voters, the leader included, has echoed a timestamp of `oldest` or later.
///
/// Check-quorum and linearizable reads use this. A stateless node does not count: it may have voted
/// for a newer leader and lost the record of that vote.
#[must_use]
#[inline]
pub fn quorum_heard(others: &[Progress], voters: usize, oldest: Nanos) -> bool {
    let mut heard = others.iter().filter(|o| o.voter && !o.stateless && o.echo >= oldest);
    (1..majority(voters)).all(|_| heard.next().is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::limits::NODES_MAX;

    fn voter(promised: u64) -> Progress {
        Progress { voter: true, promised: Position(promised), ..Progress::default() }
    }

    fn side(promised: u64, opened: u64, followers: DurabilityLevel) -> LeaderSide {
        LeaderSide {
            promised: Position(promised),
            term_opened: Position(opened),
            followers,
            unsynced_bytes_max: 1000,
        }
    }

    fn committed(leader: u64, opened: u64, others: &[Progress]) -> Option<u64> {
        let side = side(leader, opened, DurabilityLevel::Memory);
        commit_position(side, others, others.len() + 1, Commit::default()).map(|commit| commit.0.0)
    }

    /// The commit position if every node syncs, and the followers have synced up to `durable`.
    fn committed_on_disks(leader: u64, opened: u64, durable: &[u64]) -> Option<u64> {
        let synced = |&end: &u64| Progress { durable: Position(end), ..voter(end) };
        let others: Vec<_> = durable.iter().map(synced).collect();
        let side = side(leader, opened, DurabilityLevel::Disk);
        commit_position(side, &others, others.len() + 1, Commit::default()).map(|commit| commit.0.0)
    }

    #[test]
    fn disks_of_any_majority_commit() {
        assert_eq!(committed_on_disks(32, 32, &[128, 96]), Some(96));
        assert_eq!(committed_on_disks(64, 32, &[128, 32]), Some(64));
        assert_eq!(committed_on_disks(128, 32, &[96, 64]), Some(96));
        assert_eq!(committed_on_disks(32, 32, &[128]), Some(32), "two voters need both");
        assert_eq!(committed_on_disks(32, 32, &[128, 128, 64]), Some(64), "four need three");
        assert_eq!(committed_on_disks(32, 32, &[160, 128, 96, 64]), Some(96));
    }

    #[test]
    fn term_start_needs_the_leaders_own_disk() {
        assert_eq!(committed_on_disks(32, 64, &[128, 128]), None);
        assert_eq!(committed_on_disks(64, 64, &[128, 128]), Some(128));
    }

    #[test]
    fn leaders_disk_sets_the_pace_once_it_is_far_behind() {
        assert_eq!(committed_on_disks(32, 32, &[1032, 1032]), Some(1032));
        assert_eq!(committed_on_disks(32, 32, &[1064, 1064]), Some(32));
    }

    #[test]
    fn quorum_of_4_is_3_and_of_6_is_4() {
        assert_eq!([1, 2, 3, 4, 5, 6, 7].map(majority), [1, 2, 2, 3, 3, 4, 4]);
        assert_eq!(committed(100, 0, &[voter(100), voter(0), voter(0)]), None);
        assert_eq!(committed(100, 0, &[voter(100), voter(90), voter(0)]), Some(90));
    }

    #[test]
    fn acknowledgements_from_memory_never_commit_without_the_leader() {
        assert_eq!(committed(50, 0, &[voter(100), voter(100)]), Some(50));
    }

    #[test]
    fn an_entry_of_an_older_term_is_not_committed_by_counting() {
        assert_eq!(committed(100, 96, &[voter(64), voter(64)]), None);
        assert_eq!(committed(100, 96, &[voter(96), voter(64)]), Some(96));
    }

    #[test]
    fn provisional_nodes_count_with_their_disk_and_stateless_ones_not_at_all() {
        let provisional = Progress { provisional: true, durable: Position(32), ..voter(100) };
        assert_eq!(committed(100, 0, &[provisional, voter(0)]), Some(32));
        let stateless = Progress { stateless: true, durable: Position(100), ..provisional };
        assert_eq!(committed(100, 0, &[stateless, voter(0)]), None);
    }

    #[test]
    fn unsynced_acknowledgements_do_not_count_at_the_disk_level() {
        let on_disk = |durable| Progress { durable: Position(durable), ..voter(100) };
        let side = side(100, 0, DurabilityLevel::Disk);
        let commit = |others: &[Progress]| commit_position(side, others, 3, Commit::default());
        assert_eq!(commit(&[on_disk(0), on_disk(0)]), None);
        assert_eq!(commit(&[on_disk(64), on_disk(0)]), Some(Commit(Position(64))));
    }

    #[test]
    fn observers_never_count() {
        let observer = Progress { voter: false, ..voter(100) };
        let side = side(100, 0, DurabilityLevel::Memory);
        assert_eq!(commit_position(side, &[observer, voter(0)], 2, Commit::default()), None);
    }

    #[test]
    fn the_largest_group_has_a_quorum_too() {
        // As on a real leader, the slice includes the leader's own slot, which is not a voter.
        let mut others = [voter(64); NODES_MAX];
        others[3] = Progress::default();
        let side = side(96, 0, DurabilityLevel::Memory);
        let commit = commit_position(side, &others, NODES_MAX, Commit::default());
        assert_eq!(commit, Some(Commit(Position(64))));
    }

    #[test]
    fn a_single_voter_commits_by_itself() {
        assert_eq!(committed(100, 32, &[]), Some(100));
    }

    #[test]
    fn acknowledgements_of_an_older_incarnation_are_discarded() {
        let mut progress = voter(64);
        let newer = Progress { incarnation: Incarnation(1), ..voter(0) };
        assert!(progress.update(newer));
        assert_eq!(progress.promised, Position(0), "a new life starts with no promise");
        assert!(!progress.update(voter(64)), "a late status of the old life");
        assert_eq!(progress.promised, Position(0));
    }
}
