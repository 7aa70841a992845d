//! Campaigning and voting (Raft §5.2). This file gathers the inputs of the rules in `rules.rs` and
//! acts on their results.
//!
//! # Invariants
//!
//! * A granted vote is sent only after the fence and the write of the hard state.
//! * A candidate counts only votes for its term, process instance and log, and only until its
//!   candidacy times out.

use super::rules::{Outcome, Request, Screening, Tally};
use super::{Election, Intent, Mutant, Phase, Reason};
use crate::message::{Message, VoterStatus};
use quorate_base::link::{ControlToCore, Recency};
use quorate_base::types::{Incarnation, Leadership, Nanos, NodeId};

/// Interval between requests for missing votes, at the default leader timeout.
const RESEND_NS: u64 = 10 * Nanos::MILLISECOND;
/// The first retry is delayed by a random time of up to the leader timeout divided by this.
pub(super) const CAMPAIGN_SPREAD_PARTS: u64 = 8;
/// Failed elections before the election timeout starts to double, at most `DOUBLINGS_MAX` times.
const QUICK_ATTEMPTS: u32 = 3;
const DOUBLINGS_MAX: u32 = 4;

/// The longest time for which a candidate counts votes: twelve leader timeouts.
pub(super) const fn longest_candidacy_ns(leader_timeout_ns: u64) -> u64 {
    (leader_timeout_ns << DOUBLINGS_MAX) / 4 * 3
}

/// How many of its latest bootstrap votes a process remembers.
const BOOTSTRAP_VOTES_MAX: usize = 8;

/// A granted vote, with the voter's status and incarnation.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Ballot {
    pub(super) standing: VoterStatus,
    pub(super) incarnation: Incarnation,
    /// A term that the voter's process has led.
    pub(super) led: Option<Leadership>,
}

/// The state of a candidate.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Candidacy {
    leadership: Leadership,
    /// The candidate's last log position after its fence.
    recency: Recency,
    transfer: bool,
    /// Granted votes, by member index.
    ballots: Vec<Option<Ballot>>,
    ask_at: Nanos,
    until: Nanos,
}

impl Candidacy {
    pub(super) fn leadership(&self) -> Leadership {
        self.leadership
    }

    pub(super) fn deadline(&self) -> Nanos {
        self.ask_at.min(self.until)
    }

    #[cfg(any(test, feature = "sim"))]
    pub(super) fn fold(&mut self) {
        (self.ask_at, self.until) = (Nanos(u64::MAX), Nanos(u64::MAX));
    }
}

impl Election {
    /// The base of all election timers, ns: the leader timeout, or more after repeated failures. With fixed
    /// timers, a disk or network slower than them would prevent every election.
    pub(super) fn election_ns(&self) -> u64 {
        let doublings = self.attempts.saturating_sub(QUICK_ATTEMPTS).min(DOUBLINGS_MAX);
        self.settings.leader_timeout_ns << doublings
    }

    /// Starts to campaign in `leadership`, by fencing the core.
    pub(super) fn start_campaign(&mut self, leadership: Leadership, transfer: bool) {
        self.fence(Intent::Campaign { leadership, transfer });
    }

    /// The vote for itself is durable: becomes a candidate and requests the other votes.
    pub(super) fn become_candidate(
        &mut self,
        now: Nanos,
        leadership: Leadership,
        transfer: bool,
        recency: Recency,
    ) {
        // A new member list cannot interrupt the fence or the write, so it takes effect here.
        if !self.settings.members[self.own].is_electable() {
            return self.transition(Phase::Waiting { until: now }, Reason::Persisted);
        }
        let mut ballots = vec![None; self.settings.members.len()];
        let incarnation = self.settings.incarnation;
        ballots[self.own] =
            Some(Ballot { standing: self.voter_status, incarnation, led: self.last_led });
        let half_ns = self.election_ns() / 2;
        let until = now.plus(half_ns + self.draw(half_ns / 2));
        let candidacy = Candidacy { leadership, recency, transfer, ballots, ask_at: now, until };
        self.transition(Phase::Candidate(candidacy), Reason::Persisted);
        self.count(now);
        self.campaign(now);
    }

    /// Resends requests for missing votes, and ends the candidacy when it times out.
    pub(super) fn campaign(&mut self, now: Nanos) {
        let ask_again_ns = self.wait_ns(RESEND_NS);
        let Phase::Candidate(candidacy) = &mut self.phase else { return };
        if now >= candidacy.until {
            return self.failed(now);
        }
        if now < candidacy.ask_at {
            return;
        }
        candidacy.ask_at = now.plus(ask_again_ns);
        let Candidacy { leadership, recency, transfer, .. } = *candidacy;
        let instance = self.settings.instance;
        let missing: Vec<_> = candidacy
            .ballots
            .iter()
            .zip(self.settings.members.iter().zip(&self.known))
            .filter(|(ballot, (member, _))| ballot.is_none() && member.voter)
            .map(|(_, (member, known))| (member.node, known.instance))
            .collect();
        for (node, asked) in missing {
            let request = Message::VoteRequest { recency, instance, transfer, asked };
            self.send(node, leadership, request);
        }
    }

    /// Handles the answer to a vote request. `ballot` is `None` for a refusal.
    pub(super) fn on_vote(
        &mut self,
        now: Nanos,
        from: usize,
        leadership: Leadership,
        instance: u64,
        ballot: Option<Ballot>,
        least: Recency,
    ) {
        let count_old_votes = self.has(Mutant::CountOldVotes);
        let Phase::Candidate(candidacy) = &mut self.phase else {
            return self.announce_leader_to_voter(from, leadership);
        };
        // A vote counts only in its own term, for the process instance that requested it, and for a
        // log at least as up to date as the one that the voter compared.
        let for_this = leadership == candidacy.leadership
            && instance == self.settings.instance
            && least <= candidacy.recency;
        // Votes expire. While this process was paused, a voter that it has counted may have lost its
        // disk, been readmitted, and voted again in this term.
        let in_time = now < candidacy.until;
        if ballot.is_some() && (for_this || count_old_votes) && in_time {
            candidacy.ballots[from] = ballot;
            self.count(now);
        }
    }

    /// Becomes leader if the votes so far win the election.
    fn count(&mut self, now: Nanos) {
        let Phase::Candidate(candidacy) = &self.phase else { return };
        let Candidacy { leadership, recency, .. } = *candidacy;
        let tally = self.tally(candidacy);
        let founding = match tally.outcome() {
            Outcome::Open => return,
            Outcome::Majority => return self.become_leader(now, leadership, false),
            Outcome::Unanimous => false,
            Outcome::Bootstrap => true,
        };
        if founding {
            for (known, ballot) in self.known.iter_mut().zip(&candidacy.ballots) {
                known.founder = ballot.map(|ballot| ballot.incarnation);
            }
        }
        if !founding && tally.may_lack_committed() {
            self.outputs.push_back(super::Output::ToCore(ControlToCore::MayLackCommitted));
        }
        if self.voter_status == VoterStatus::Clean {
            self.become_leader(now, leadership, false);
        } else {
            // Winning makes this node clean, which must be durable before it leads.
            self.persist(now, Intent::Win { leadership, founding }, recency);
        }
    }

    /// The input of `Tally::outcome`.
    fn tally(&self, candidacy: &Candidacy) -> Tally {
        let with = |standing| {
            let ballots = self.settings.members.iter().zip(&candidacy.ballots);
            let of_voters = ballots.filter_map(|(member, ballot)| ballot.filter(|_| member.voter));
            of_voters.filter(|ballot| ballot.standing == standing).count()
        };
        let clean = with(VoterStatus::Clean);
        let provisional = with(VoterStatus::Provisional);
        let stateless = with(VoterStatus::Stateless);
        let last = candidacy.recency.last;
        let is_next_term = last.generation == candidacy.leadership.generation
            && last.term.0.checked_add(1) == Some(candidacy.leadership.term.0);
        let mut ballots = candidacy.ballots.iter().flatten();
        let has_last_leader =
            ballots.any(|it| it.standing == VoterStatus::Clean && it.led == Some(last));
        let mut tally = Tally {
            own: self.voter_status,
            voters: self.settings.voters(),
            quorum: self.settings.quorum(),
            granted: clean + provisional + stateless,
            clean,
            stateless,
            has_generation: candidacy.recency.last.generation >= candidacy.leadership.generation
                || candidacy.leadership.generation.is_first(),
            has_previous_leader: has_last_leader
                && (is_next_term || self.has(Mutant::TrustFormerLeader)),
        };
        self.falsify_tally(&mut tally, provisional);
        tally
    }

    /// Handles a vote request, which `intent` describes. `transfer` is set if the old leader asked the
    /// candidate to campaign.
    pub(super) fn on_vote_request(&mut self, now: Nanos, intent: Intent, transfer: bool) {
        let Intent::Vote { candidate, leadership, instance, recency, .. } = intent else { return };
        if self.is_busy() || self.phase == Phase::SyncingLog {
            return; // the candidate resends its request
        }
        if !self.is_founded()
            && self.settings.founding == super::Founding::Forbidden
            && recency == Recency::default()
        {
            return self.answer(candidate, false, instance);
        }
        match self.vote_request(now, candidate, leadership, transfer).screen() {
            Screening::Refuse => self.answer(candidate, false, instance),
            Screening::GrantAgain => self.answer(candidate, true, instance),
            Screening::CompareLogs if self.has(Mutant::VoteBeforeFence) => {
                self.vote_unfenced(now, intent);
            }
            // Continues in `on_fenced`, `persist` (which compares the logs) and `on_vote_persisted`.
            Screening::CompareLogs => self.fence(intent),
        }
    }

    /// The input of `Request::screen`.
    fn vote_request(
        &self,
        now: Nanos,
        candidate: NodeId,
        leadership: Leadership,
        transfer: bool,
    ) -> Request {
        let leader_consents = transfer || self.leader() == Some(candidate);
        let mut request = Request {
            candidate,
            leadership,
            promised: self.current_term,
            vote: self.vote,
            decided: self.decided,
            role: self.role(),
            protects_leader: self.backs_leader(now) && !leader_consents,
            outlived: self.is_outlived() || self.is_suspended() || self.is_copying(),
        };
        self.falsify_request(&mut request);
        request
    }

    fn answer(&mut self, candidate: NodeId, granted: bool, instance: u64) {
        if granted {
            self.assert_voted(self.current_term, candidate);
        }
        let message = Message::Vote {
            granted,
            instance,
            standing: self.voter_status,
            incarnation: self.settings.incarnation,
            least: if granted { self.granted_to } else { Recency::default() },
            led: granted && self.last_led == Some(self.granted_to.last),
        };
        self.send(candidate, self.current_term, message);
    }

    /// The decision on a vote is durable: sends it, and waits for a winner.
    pub(super) fn on_vote_persisted(&mut self, now: Nanos, intent: &Intent) {
        let Intent::Vote { candidate, recency, granted, instance, .. } = *intent else {
            return;
        };
        if granted {
            self.granted_to = recency;
        }
        if granted && !self.is_founded() {
            self.given.push((self.current_term, candidate));
            let old = self.given.len().saturating_sub(BOOTSTRAP_VOTES_MAX);
            self.given.drain(..old);
        }
        self.answer(candidate, granted, instance);
        let timeout = self.settings.leader_timeout_ns;
        // A refused candidate has an older log, so a better one should campaign soon.
        let wait = if granted { timeout / 2 } else { 0 };
        let until = now.plus(wait + self.draw(timeout / 4));
        self.transition(Phase::Waiting { until }, Reason::Persisted);
    }
}
