//! The safety rules of an election, as pure functions: when a node grants a vote, and when a
//! candidate wins. They follow Raft §5.2 and §5.4.1, and add rules for nodes that lost state.
//!
//! A node grants its vote if [`Request::screen`] lets the request pass and, after the core is
//! fenced, [`is_up_to_date`] holds. It answers once the term and the vote are durable. The
//! candidate wins when [`Tally::outcome`] says so.
//!
//! Planted bugs never appear here. `vote.rs` applies them to the inputs of these rules.
//!
//! # Invariants
//!
//! * A node votes for at most one candidate in a leadership, unless it loses its disk.
//! * A node votes only for a log that is at least as up to date as its own.
//! * A winner has the votes of all voters, or is clean and has clean votes from a majority of all
//!   voters. A *clean* node has lost nothing that it acknowledged (see [`VoterStatus`]).

use crate::message::VoterStatus;
use quorate_base::link::Recency;
use quorate_base::types::{Leadership, NodeId};

/// A vote request, and the state of the node that received it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    pub(super) candidate: NodeId,
    /// The leadership in which the candidate campaigns.
    pub(super) leadership: Leadership,
    /// The receiver's current term.
    pub(super) promised: Leadership,
    /// The receiver's durable vote in `promised`.
    pub(super) vote: Option<NodeId>,
    /// This process compared logs for `vote`. False after a restart, and for a *reservation*: a vote
    /// that is stored in advance for the target of a leadership transfer.
    pub(super) decided: bool,
    /// The leadership in which the receiver leads or follows.
    pub(super) role: Option<Leadership>,
    /// The receiver has a live leader, which is not the candidate and is not transferring its role.
    pub(super) protects_leader: bool,
    /// The receiver knows that its log may not be that of the real history.
    pub(super) outlived: bool,
}

/// What to do with a vote request before the logs are compared.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Screening {
    /// Refuse, and change no state.
    Refuse,
    /// Repeat the vote that this process has already granted.
    GrantAgain,
    /// Fence the core and adopt the term. Then [`is_up_to_date`] decides.
    CompareLogs,
}

impl Request {
    /// The first half of the vote rule: every condition that does not depend on the log.
    pub(super) fn screen(&self) -> Screening {
        let same_term = self.leadership == self.promised;
        let vote = self.vote.filter(|_| same_term);
        // Requests are resent. Only a decided vote may be repeated: a reservation was written
        // without comparing logs, and a vote read from disk may be a reservation.
        if vote == Some(self.candidate) && self.decided {
            return Screening::GrantAgain;
        }
        // The candidate's term is stale (Raft §5.1).
        let stale = self.leadership < self.promised;
        // One vote in a term gives at most one leader in it (Raft §5.2). A reservation binds too.
        let voted_for_another = vote.is_some_and(|node| node != self.candidate);
        // The term has a leader already.
        let term_has_leader = same_term && self.role == Some(self.leadership);
        // `protects_leader`: an isolated node must not depose a working leader (Raft §6).
        // `outlived`: nodes that return together must not revive their old generation.
        if stale || voted_for_another || term_has_leader || self.protects_leader || self.outlived {
            return Screening::Refuse;
        }
        Screening::CompareLogs
    }
}

/// The second half of the vote rule (Raft §5.4.1): the candidate's last entry has a newer
/// leadership than the voter's, or the same one in a log that is at least as long.
///
/// `own` must be read after the fence. Until then the core can acknowledge more entries to the
/// old leader, which could commit entries that the candidate lacks.
pub(super) fn is_up_to_date(candidate: Recency, own: Recency) -> bool {
    candidate >= own
}

/// The votes that a candidate holds, its own included. Observers are not counted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tally {
    /// The candidate's voter status.
    pub(super) own: VoterStatus,
    /// Voters on the candidate's member list.
    pub(super) voters: usize,
    /// A majority of `voters`.
    pub(super) quorum: usize,
    /// All granted votes.
    pub(super) granted: usize,
    /// Granted votes of clean voters.
    pub(super) clean: usize,
    /// Granted votes of stateless voters.
    pub(super) stateless: usize,
    /// The candidate's log has an entry of the generation in which it campaigns, or that generation
    /// began with empty logs.
    pub(super) has_generation: bool,
    /// The candidate's log ends in the term just before this one in its generation. The leader of that
    /// term is clean, and has granted its vote.
    pub(super) has_previous_leader: bool,
}

/// Whether, and how, a candidate has won.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    /// Not enough votes yet.
    Open,
    /// Won by a majority of clean voters.
    Majority,
    /// Won by the votes of all voters, none of them stateless.
    Unanimous,
    /// Won by the votes of all voters, all of them stateless. This creates the cluster.
    Bootstrap,
}

impl Tally {
    /// Whether some commit quorum has no clean voter, so that every copy of an entry may be gone.
    /// A clean leader has all that it has committed, and so has a candidate that gets its vote.
    pub(super) fn may_lack_committed(&self) -> bool {
        self.voters >= self.clean + self.quorum && !self.has_previous_leader
    }

    /// The rule for winning an election.
    pub(super) fn outcome(&self) -> Outcome {
        // A majority overlaps every commit quorum, and a clean voter in the overlap still has the
        // entry. So the winner's log has every committed entry (Raft §5.4.1).
        // That does not hold for a restored backup, which may be on only one voter. A candidate has
        // all of it if it has a later entry, or if every voter has kept its disk and compared logs.
        let has_backup =
            self.has_generation || (self.granted == self.voters && self.stateless == 0);
        if self.own == VoterStatus::Clean && self.clean >= self.quorum && has_backup {
            return Outcome::Majority;
        }
        // Any other voter may have lost entries that it acknowledged, so a majority proves nothing:
        // the only copy of a committed entry may be on the voter that has not answered.
        if self.granted < self.voters {
            return Outcome::Open;
        }
        // No voter has a history. With only a majority, two wiped nodes could start a second one.
        if self.stateless == self.voters {
            return Outcome::Bootstrap;
        }
        // The winner's log is at least as up to date as every surviving log. A stateless voter
        // spoils that argument: its lost disk may have held the only durable copy of an entry.
        if self.stateless == 0 { Outcome::Unanimous } else { Outcome::Open }
    }
}
