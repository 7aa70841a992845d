//! Pre-vote ("canvass"; Raft thesis §9.6): whether an election can be won, and when this node campaigns.
//!
//! A pre-vote changes no term and binds no voter. Candidates campaign in ranked order, which replaces
//! Raft's randomised timeout as the main way to avoid split votes. Safety rests on `rules.rs` alone.

use super::vote::CAMPAIGN_SPREAD_PARTS;
use super::{Election, Intent, Member, Mutant, Mutants, Output, Phase, Reason, Right};
use crate::event::Event;
use crate::message::{Envelope, Message, PreVoteReply, VoterStatus};
use quorate_base::link::Recency;
use quorate_base::types::{Generation, Nanos, NodeId};

/// Of this many attempts to get elected, the last is a log sync from a voter that has let all its turns pass.
const SYNC_EVERY: u32 = 4;

/// First interval between canvass requests, at the default leader timeout. It doubles up to the timeout.
const RESEND_NS: u64 = 10 * Nanos::MILLISECOND;
/// How long a canvass waits for all answers, at the default leader timeout.
const COLLECT_NS: u64 = 20 * Nanos::MILLISECOND;
/// Delay before a failed log sync is retried, ns.
const LOG_SYNC_RETRY_NS: u64 = 500 * Nanos::MILLISECOND;

/// The state of a pre-candidate.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct PreCandidate {
    round: u64,
    since: Nanos,
    ask_at: Nanos,
    ask_ns: u64,
    /// Pre-vote responses by member index. `evaluate_pre_vote` fills in this node's own.
    responses: Vec<Option<PreVoteReply>>,
    /// When this node campaigns, and its rank.
    campaign_at: Option<(Nanos, usize)>,
    /// The previous leader, whose response is not awaited.
    lost: Option<NodeId>,
    collected: bool,
}

/// The result of a pre-vote for one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Advice {
    /// No election can be won yet.
    Wait,
    /// Campaign, after the nodes that rank higher.
    Campaign {
        /// This node's rank; 0 is first.
        place: usize,
    },
    /// This node ranks first, but must copy the newer log of a node that cannot become leader.
    SyncLog {
        /// The member index of that node.
        from: usize,
        /// Its last log position.
        recency: Recency,
    },
}

/// Whether the responder knows of a bootstrapped cluster.
fn is_of_group(pre_vote: &PreVoteReply) -> bool {
    pre_vote.standing != VoterStatus::Stateless || pre_vote.seen_leader
}

/// Whether an observer has a newer log than every voter. Before a bootstrap, that is a restored backup.
fn observer_is_ahead(members: &[Member], responses: &[Option<PreVoteReply>]) -> bool {
    let newest = |voter| {
        let side = members.iter().zip(responses).filter(|(member, _)| member.voter == voter);
        side.filter_map(|(_, of)| Some((*of)?.recency)).max()
    };
    newest(false) > newest(true)
}

/// Evaluates the pre-vote responses for member `own`. Nodes with the same responses get the same ranking.
///
/// If a majority of voters is clean and has no leader, and one of those is electable, the clean nodes
/// are ranked. Otherwise all voters must respond without a leader, and none or all must be stateless.
pub(super) fn advise(
    members: &[Member],
    own: usize,
    responses: &[Option<PreVoteReply>],
    mutants: Mutants,
) -> Advice {
    let priority_first = mutants.has(Mutant::PriorityBeatsRecency);
    let willing = |index: usize| {
        let pre_vote = responses[index].filter(|pre_vote| !pre_vote.hears)?;
        Some(falsify_response(pre_vote, mutants))
    };
    let voters = || (0..members.len()).filter(|&index| members[index].voter);
    let is = |index: usize, standing| {
        willing(index).is_some_and(|pre_vote: PreVoteReply| pre_vote.standing == standing)
    };
    let clean = voters().filter(|&index| is(index, VoterStatus::Clean)).count();
    let stateless = voters().filter(|&index| is(index, VoterStatus::Stateless)).count();
    let count = voters().count();
    let clean_leads = voters().any(|n| is(n, VoterStatus::Clean) && members[n].is_electable());
    let by_quorum = clean > count / 2 && clean_leads;
    // The configured member list may be out of date. Any member that knows the cluster prevents a bootstrap.
    let founded = (0..members.len())
        .filter(|&index| !members[index].voter || !mutants.has(Mutant::BootstrapFromCopy))
        .any(|index| responses[index].as_ref().is_some_and(is_of_group));
    let founds = stateless == count && !founded && !observer_is_ahead(members, responses);
    let by_all = voters().all(|index| willing(index).is_some())
        && (stateless == 0 || founds || mutants.has(Mutant::StatelessIsWitness));
    if !by_quorum && !by_all {
        return Advice::Wait;
    }
    let takes_part = |index: usize| {
        willing(index).filter(|pre_vote| !by_quorum || pre_vote.standing == VoterStatus::Clean)
    };
    // Among the nodes whose logs would get enough votes, a healthier disk ranks first.
    let needed = if by_quorum { count / 2 + 1 } else { count };
    let can_win = |recency: Recency| {
        let grants = |&index: &usize| takes_part(index).is_some_and(|of| of.recency <= recency);
        voters().filter(grants).count() >= needed
    };
    let rank = |index: usize| {
        let pre_vote = takes_part(index)?;
        let member = members[index];
        let place = core::cmp::Reverse(index);
        let recency = pre_vote.recency;
        let disk = can_win(recency).then_some(core::cmp::Reverse(pre_vote.disk));
        member.is_electable().then_some(if priority_first {
            (disk, Recency::default(), member.priority, Some(recency), place)
        } else {
            (disk, recency, member.priority, None, place)
        })
    };
    let Some(mine) = rank(own) else {
        let place = (0..members.len()).filter_map(rank).count();
        let stands = by_all && is_last_resort(members, own, responses);
        return if stands { Advice::Campaign { place } } else { Advice::Wait };
    };
    let place = (0..members.len()).filter(|&i| rank(i).is_some_and(|r| r > mine)).count();
    let own_recency = responses[own].map_or_else(Recency::default, |pre_vote| pre_vote.recency);
    let ahead = (0..members.len())
        .filter(|&index| !members[index].is_electable())
        .filter_map(|index| Some((takes_part(index)?.recency, index)))
        .max_by_key(|(recency, index)| (*recency, core::cmp::Reverse(*index)))
        .filter(|(recency, _)| *recency > own_recency);
    match ahead {
        Some((recency, from)) if place == 0 && !priority_first => Advice::SyncLog { from, recency },
        // A bootstrap needs the vote of the node with the newer log.
        _ if founds && !can_win(own_recency) => Advice::Wait,
        _ => Advice::Campaign { place },
    }
}

/// The members as if none with a newer log than `own` could lead. Such a log may end with an uncommitted list
/// that takes the node's vote or priority. The node then never campaigns, and still refuses to vote for an older log.
fn without_newer_rivals(
    members: &[Member],
    responses: &[Option<PreVoteReply>],
    own: PreVoteReply,
) -> Vec<Member> {
    let demote = |(member, of): (&Member, &Option<PreVoteReply>)| {
        let is_newer = of.is_some_and(|of| of.recency > own.recency);
        Member { priority: if is_newer { 0 } else { member.priority }, ..*member }
    };
    members.iter().zip(responses).map(demote).collect()
}

/// Planted bug: a provisional voter counts as clean.
fn falsify_response(mut response: PreVoteReply, mutants: Mutants) -> PreVoteReply {
    if response.standing == VoterStatus::Provisional && mutants.has(Mutant::ProvisionalVotesCount) {
        response.standing = VoterStatus::Clean;
    }
    response
}

/// While no clean voter has an entry of `generation`, a candidate needs every vote. Counting the
/// voters as provisional then makes [`advise`] wait for all of them, and rank all their logs.
fn discount_founders(
    members: &[Member],
    responses: &[Option<PreVoteReply>],
    generation: Generation,
) -> Vec<Option<PreVoteReply>> {
    let mut voters =
        members.iter().zip(responses).filter_map(|(member, of)| of.filter(|_| member.voter));
    let needs_all = voters.all(|of| match of.standing {
        VoterStatus::Clean => of.recency.last.generation < generation,
        VoterStatus::Provisional => true,
        // Beside a stateless voter, only a cluster that began without a backup can go on.
        VoterStatus::Stateless => !generation.is_first(),
    });
    let discount = |of: PreVoteReply| match of.standing {
        VoterStatus::Clean if needs_all => {
            PreVoteReply { standing: VoterStatus::Provisional, ..of }
        }
        _ => of,
    };
    responses.iter().map(|of| of.map(discount)).collect()
}

/// Whether a provisional node campaigns after all others, because its log is the newest and no clean
/// voter's is as new. The clean voters may use another member list, by which they need this node's vote
/// and can never get it. This node can win only unanimously.
fn is_last_resort(members: &[Member], own: usize, responses: &[Option<PreVoteReply>]) -> bool {
    let Some(mine) = responses[own].filter(|_| members[own].is_electable()) else { return false };
    let mut voters =
        members.iter().zip(responses).filter_map(|(member, of)| of.filter(|_| member.voter));
    voters.all(|of| {
        of.recency < mine.recency
            || of.recency == mine.recency && of.standing == VoterStatus::Provisional
    })
}

/// Whether the nodes that responded could elect a leader. `responses` is indexed like `members`.
#[must_use]
pub fn can_elect(members: &[Member], responses: &[Option<PreVoteReply>]) -> bool {
    let advice = |own| advise(members, own, responses, Mutants::NONE);
    (0..members.len()).any(|own| advice(own) != Advice::Wait)
}

/// As [`can_elect`], but only for a leader that has a log. A node that has lost its log has lost the
/// member list with it, and does not campaign while another node has entries.
pub(crate) fn can_elect_with_log(members: &[Member], responses: &[Option<PreVoteReply>]) -> bool {
    let has_log = |own: &usize| responses[*own].is_some_and(|it| it.recency.tail.0.0 > 0);
    let advice = |own| advise(members, own, responses, Mutants::NONE);
    (0..members.len()).filter(has_log).any(|own| advice(own) != Advice::Wait)
}

/// A member with stored state, voters first, if all voters respond, `own` has no state, and nobody can be elected.
fn blocking_member(
    members: &[Member],
    own: usize,
    responses: &[Option<PreVoteReply>],
) -> Option<NodeId> {
    let is_stateless = |of: PreVoteReply| of.standing == VoterStatus::Stateless;
    let side = |voter| members.iter().zip(responses).filter(move |(it, _)| it.voter == voter);
    let is_stuck = members[own].voter
        && responses[own].is_some_and(is_stateless)
        && side(true).all(|(_, of)| of.is_some_and(|of| !of.hears))
        && !can_elect(members, responses);
    let newest = side(true).filter_map(|(_, of)| Some((*of)?.recency)).max();
    let prevents_bootstrap = |of: PreVoteReply| is_of_group(&of) || Some(of.recency) > newest;
    let voter = side(true).find(|(_, of)| !of.is_some_and(is_stateless));
    let kept = voter.or_else(|| side(false).find(|(_, of)| of.is_some_and(prevents_bootstrap)));
    kept.filter(|_| is_stuck).map(|(member, _)| member.node)
}

impl Election {
    /// Starts a pre-vote.
    pub(super) fn start_pre_vote(&mut self, now: Nanos, reason: Reason) {
        let lost = self.leader().filter(|leader| *leader != self.settings.node);
        self.round += 1;
        let pre_candidate = PreCandidate {
            round: self.round,
            since: now,
            ask_at: now,
            ask_ns: self.wait_ns(RESEND_NS),
            responses: vec![None; self.settings.members.len()],
            campaign_at: None,
            lost,
            collected: false,
        };
        self.transition(Phase::PreCandidate(pre_candidate), reason);
        self.announce_at = self.announce_at.min(now.plus(self.wait_ns(super::LEADER_ANNOUNCE_NS)));
        self.evaluate_pre_vote(now);
    }

    pub(super) fn own_pre_vote_response(&self, now: Nanos, round: u64) -> PreVoteReply {
        // A voter with a superseded history does not vote, and an abandoned log counts as empty.
        let is_out = self.is_voter() && (self.superseded_by().is_some() || self.is_suspended());
        PreVoteReply {
            round,
            hears: self.backs_leader(now),
            seen_leader: self.seen_leader || self.is_copying() || self.is_suspended(),
            standing: if is_out { VoterStatus::Stateless } else { self.voter_status },
            recency: if self.has_abandoned() {
                Recency::default()
            } else {
                self.core_status.recency
            },
            disk: self.disk,
        }
    }

    /// Answers a peer's pre-vote request.
    pub(super) fn on_pre_vote_request(&mut self, now: Nanos, from: usize, round: u64) {
        let pre_vote = self.own_pre_vote_response(now, round);
        // The sender does not follow, whatever a late message claimed. A leader must announce itself again.
        self.known[from].following = None;
        let node = self.settings.members[from].node;
        self.send(node, self.current_term, Message::Opinion(pre_vote));
        // The sender backed a leader when it last answered, but has given that leader up since.
        if let Phase::PreCandidate(pre_candidate) = &mut self.phase
            && pre_candidate.responses[from].take_if(|theirs| theirs.hears).is_some()
        {
            let round = pre_candidate.round;
            self.send(node, self.current_term, Message::Canvass { round });
        }
        // After a long outage, requests are rare. The last leader must not miss its turn, because after
        // another node's failed candidacy nobody can know that nothing is lost.
        let soon = now.plus(self.wait_ns(RESEND_NS));
        if let Phase::PreCandidate(pre_candidate) = &mut self.phase
            && self.last_led == Some(self.highest)
        {
            pre_candidate.ask_at = pre_candidate.ask_at.min(soon);
        }
        if matches!(self.phase, Phase::Following { .. }) && !pre_vote.hears && self.is_electable() {
            // The sender timed out slightly earlier. Join now, so that the best candidate is not late.
            self.start_pre_vote(now, Reason::LeaderSilent);
        }
    }

    pub(super) fn on_pre_vote_response(&mut self, from: usize, pre_vote: PreVoteReply) {
        if let Phase::PreCandidate(pre_candidate) = &mut self.phase
            && pre_candidate.round == pre_vote.round
        {
            pre_candidate.responses[from] = Some(pre_vote);
        }
        self.known[from].disk = pre_vote.disk;
    }

    /// How long to wait for missing responses. A sole voter waits longer: no vote can reveal what it missed.
    fn collect_ns(&self) -> u64 {
        let waits = self.waits_for_observers();
        if waits { self.settings.leader_timeout_ns } else { self.wait_ns(COLLECT_NS) }
    }

    /// A node that has just started must also hear the other sites, which may have taken over.
    fn waits_for_observers(&self) -> bool {
        self.settings.voters() == 1 || (self.has_sites && !self.seen_leader)
    }

    pub(crate) const fn set_has_sites(&mut self, has_sites: bool) {
        self.has_sites = has_sites;
    }

    pub(crate) const fn set_was_set_aside(&mut self, was_set_aside: bool) {
        self.was_set_aside = was_set_aside;
    }

    /// Repeats the pre-vote requests, and campaigns when it is this node's turn.
    pub(super) fn evaluate_pre_vote(&mut self, now: Nanos) {
        self.ask(now);
        let starting = self.is_group_start(now);
        let outlived = self.is_outlived()
            || self.permit.right != Right::Campaign
            || self.would_bootstrap_forced_generation();
        let own = self.own_pre_vote_response(now, self.round);
        // A node that could bootstrap, or needs no other vote, also waits for observers. One of them may
        // know that the cluster has continued.
        let (collect_ns, election_ns) = (self.collect_ns(), self.election_ns());
        let asks_all = self.voter_status == VoterStatus::Stateless || self.waits_for_observers();
        let refuses_bootstrap =
            !self.is_founded() && !self.settings.founding.may_campaign(own.recency);
        // After `sync_log_from`, the pre-vote only makes a returning leader announce itself.
        let stands_by = self.has_sites && !self.is_electable();
        let Phase::PreCandidate(PreCandidate { responses, .. }) = &self.phase else { return };
        let is_partial = self.may_have_partial_log(responses);
        let only_votes = is_partial || (self.was_set_aside && self.is_empty());
        let Phase::PreCandidate(pre_candidate) = &mut self.phase else { return };
        pre_candidate.responses[self.own] = Some(own);
        let members = &self.settings.members;
        let everybody = members.iter().zip(&pre_candidate.responses).all(|(member, pre_vote)| {
            let needed = member.voter || asks_all;
            pre_vote.is_some() || !needed || pre_candidate.lost == Some(member.node)
        });
        pre_candidate.collected |= everybody || now.since(pre_candidate.since) >= collect_ns;
        if !pre_candidate.collected || starting || outlived || stands_by || now < self.not_before {
            return;
        }
        let mutants = self.settings.mutants;
        let responses =
            discount_founders(members, &pre_candidate.responses, self.current_term.generation);
        let mut advice = advise(members, self.own, &responses, mutants);
        if self.attempts % SYNC_EVERY == SYNC_EVERY - 1
            && let Advice::Campaign { place: 1.. } = advice
            && let sync @ Advice::SyncLog { .. } = advise(
                &without_newer_rivals(members, &responses, own),
                self.own,
                &responses,
                mutants,
            )
        {
            // It counts as an attempt, so that a sync which keeps failing displaces no campaign.
            self.attempts = self.attempts.saturating_add(1);
            advice = sync;
        }
        if let Some(node) = blocking_member(members, self.own, &responses)
            && self.blocking_member.replace(node) != Some(node)
        {
            self.outputs.push_back(Output::Event(Event::VoterKeptData { node }));
        }
        let place = match advice {
            _ if only_votes => return self.report_cannot_campaign(true),
            Advice::Wait => {
                pre_candidate.campaign_at = None;
                let mut others = pre_candidate.responses.iter().flatten();
                let group = others.any(is_of_group) || observer_is_ahead(members, &responses);
                return self.report_cannot_campaign(group);
            }
            Advice::SyncLog { .. } if mutants.has(Mutant::NoLeaderSync) => 0,
            Advice::SyncLog { from, recency } => return self.start_log_sync(now, from, recency),
            Advice::Campaign { .. } if refuses_bootstrap => {
                if !core::mem::replace(&mut self.may_not_lead_reported, true) {
                    self.event(Event::AwaitsBootstrap);
                }
                return;
            }
            Advice::Campaign { place } => place,
        };
        let turn_ns = election_ns / 4 * place as u64;
        let at = match pre_candidate.campaign_at {
            Some((at, before)) if before == place => at,
            _ => now.plus(turn_ns),
        };
        pre_candidate.campaign_at = Some((at, place));
        if now >= at {
            if pre_candidate.responses.iter().flatten().any(|pre_vote| pre_vote.seen_leader) {
                self.predecessor_until = now.plus(self.settings.leader_timeout_ns);
            }
            let leadership = self.next_leadership();
            self.start_campaign(leadership, false);
        }
    }

    /// Whether this empty node has heard of a forced generation. The cluster exists, then.
    fn would_bootstrap_forced_generation(&self) -> bool {
        self.is_empty() && self.highest_heard.max(self.current_term.generation).counter > 1
    }

    pub(super) fn is_empty(&self) -> bool {
        !self.is_founded() && self.core_status.recency == Recency::default()
    }

    /// Reports, once, that this node's voter status keeps it from campaigning.
    fn report_cannot_campaign(&mut self, others_have_state: bool) {
        let may = self.voter_status == VoterStatus::Clean || !others_have_state;
        if !may && !core::mem::replace(&mut self.may_not_lead_reported, true) {
            self.event(Event::MayNotLead { stateless: !self.is_founded() });
        }
    }

    fn ask(&mut self, now: Nanos) {
        let cap_ns = self.settings.leader_timeout_ns;
        let Phase::PreCandidate(pre_candidate) = &mut self.phase else { return };
        if now < pre_candidate.ask_at {
            return;
        }
        pre_candidate.ask_at = now.plus(pre_candidate.ask_ns);
        pre_candidate.ask_ns = (pre_candidate.ask_ns * 2).min(cap_ns);
        let round = pre_candidate.round;
        self.notify_bootstrap_voters();
        // Ask every peer again, because a response may have changed.
        for (index, member) in self.settings.members.iter().enumerate() {
            if index != self.own {
                let message = Message::Canvass { round };
                let envelope =
                    Envelope { from: self.settings.node, leadership: self.current_term, message };
                self.outputs.push_back(Output::Send(member.node, envelope));
            }
        }
    }

    /// Whether the first election after a cluster start still waits for missing voters (`start_wait_ns`).
    fn is_group_start(&self, now: Nanos) -> bool {
        let Phase::PreCandidate(pre_candidate) = &self.phase else { return false };
        let mut others = pre_candidate.responses.iter().flatten();
        let started = self.started.unwrap_or(now);
        let voters = self.settings.members.iter().enumerate();
        let all = voters
            .filter(|(index, member)| member.voter && *index != self.own)
            .all(|(index, _)| pre_candidate.responses[index].is_some());
        !all && !self.seen_leader
            && !others.any(|pre_vote| pre_vote.seen_leader)
            && now.since(started) < self.settings.start_wait_ns
    }

    pub(super) fn pre_vote_deadline(&self, pre_candidate: &PreCandidate) -> Nanos {
        let mut next = pre_candidate.ask_at;
        if !pre_candidate.collected {
            next = next.min(pre_candidate.since.plus(self.collect_ns()));
        }
        let at = pre_candidate.campaign_at.map(|(at, _)| at.max(self.not_before));
        next.min(at.unwrap_or(next))
    }

    /// Log sync: copies the log of a node that cannot become leader, before this node campaigns.
    fn start_log_sync(&mut self, now: Nanos, from: usize, recency: Recency) {
        if now < self.log_sync_not_before {
            return;
        }
        self.log_sync_not_before = now.plus(LOG_SYNC_RETRY_NS);
        let node = self.settings.members[from].node;
        self.event(Event::LeaderSync { from: node, tail: recency.tail });
        let intent = Intent::SyncLog { from: node, recency };
        if recency.last > self.fenced.min(self.current_term) {
            self.fence(intent);
        } else {
            self.transition(Phase::SyncingLog, Reason::LogSyncStarted);
            self.outputs.push_back(Output::Pull { from: node, recency });
        }
    }

    /// Starts a log sync for a site's take-over, on a node without a leader. Returns whether it did.
    pub(crate) fn sync_log_from(&mut self, now: Nanos, from: NodeId, recency: Recency) -> bool {
        let has_no_task = matches!(
            self.phase,
            Phase::Waiting { .. } | Phase::PreCandidate(_) | Phase::Following { .. }
        );
        let is_newer = recency > self.core_status.recency
            && recency.last.generation == self.current_term.generation;
        if let Some(from) = self.settings.index_of(from)
            && has_no_task
            && is_newer
            && !self.is_busy()
            && !self.hears(now)
        {
            self.start_log_sync(now, from, recency);
        }
        self.is_syncing_log()
    }

    pub(crate) const fn is_syncing_log(&self) -> bool {
        matches!(
            self.phase,
            Phase::SyncingLog
                | Phase::Fencing(Intent::SyncLog { .. })
                | Phase::Persisting { intent: Intent::SyncLog { .. }, .. }
        )
    }

    pub(super) fn on_log_synced(&mut self, now: Nanos, whole: bool) {
        if self.phase == Phase::SyncingLog {
            if whole {
                self.log_sync_not_before = now;
            }
            self.start_pre_vote(now, Reason::LogSyncEnded);
        }
    }

    /// The election failed. Backs off for a random, growing time and starts another pre-vote.
    pub(super) fn failed(&mut self, now: Nanos) {
        let step = self.settings.leader_timeout_ns / CAMPAIGN_SPREAD_PARTS;
        let spread = step << self.attempts.min(4);
        self.attempts = self.attempts.saturating_add(1);
        self.not_before = now.plus(self.draw(spread));
        self.start_pre_vote(now, Reason::ElectionFailed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitor::disk::DiskState;
    use quorate_base::types::{Generation, Leadership, NodeId, Position, Tail, Term};

    fn members(priorities: &[u8]) -> Vec<Member> {
        let member = |(n, &priority)| Member { node: NodeId(n as u16), voter: true, priority };
        priorities.iter().enumerate().map(member).collect()
    }

    fn pre_vote(term: u32, tail: u64) -> PreVoteReply {
        let generation = Generation { counter: 1, random: 1 };
        let last = Leadership { generation, term: Term(term) };
        PreVoteReply {
            round: 1,
            hears: false,
            seen_leader: true,
            standing: VoterStatus::Clean,
            recency: Recency { last, tail: Tail(Position(tail)) },
            disk: DiskState::Good,
        }
    }

    /// Each member's advice for the same responses.
    fn all(members: &[Member], responses: &[Option<PreVoteReply>]) -> Vec<Advice> {
        (0..members.len()).map(|own| advise(members, own, responses, Mutants::NONE)).collect()
    }

    const fn start_campaign(place: usize) -> Advice {
        Advice::Campaign { place }
    }

    #[test]
    fn candidates_rank_by_log_then_priority_then_list_order() {
        let group = members(&[1, 2, 1]);
        let equal = [Some(pre_vote(3, 64)); 3];
        assert_eq!(all(&group, &equal), [start_campaign(1), start_campaign(0), start_campaign(2)]);
        let longer = [Some(pre_vote(3, 64)), Some(pre_vote(3, 64)), Some(pre_vote(3, 96))];
        assert_eq!(all(&group, &longer), [start_campaign(2), start_campaign(1), start_campaign(0)]);
        let newer = [Some(pre_vote(4, 32)), Some(pre_vote(3, 64)), Some(pre_vote(3, 96))];
        assert_eq!(all(&group, &newer), [start_campaign(0), start_campaign(2), start_campaign(1)]);
    }

    #[test]
    fn unelectable_clean_majority_needs_a_unanimous_election() {
        let group = members(&[0, 2, 0]);
        let mut responses = [Some(pre_vote(1, 96)), Some(pre_vote(1, 64)), Some(pre_vote(1, 96))];
        responses[1].as_mut().unwrap().standing = VoterStatus::Provisional;
        let ahead = responses[0].unwrap();
        assert_eq!(all(&group, &responses)[1], Advice::SyncLog { from: 0, recency: ahead.recency });
        responses[1].as_mut().unwrap().recency = ahead.recency;
        assert_eq!(all(&group, &responses)[1], start_campaign(0));
        responses[2] = None;
        assert_eq!(all(&group, &responses)[1], Advice::Wait);
    }

    #[test]
    fn first_member_ranks_first_among_equal_logs() {
        assert_eq!(all(&members(&[1; 3]), &[Some(pre_vote(1, 64)); 3])[0], start_campaign(0));
    }

    #[test]
    fn priorities_1_1_0_elect_somebody() {
        let group = members(&[1, 1, 0]);
        let advice = all(&group, &[Some(pre_vote(1, 64)); 3]);
        assert_eq!(advice, [start_campaign(0), start_campaign(1), Advice::Wait], "0 never leads");
    }

    #[test]
    fn the_log_of_a_node_that_never_leads_is_pulled_by_the_best_of_the_others() {
        let group = members(&[1, 2, 0]);
        let ahead = pre_vote(2, 96);
        let advice = all(&group, &[Some(pre_vote(2, 64)), Some(pre_vote(2, 64)), Some(ahead)]);
        let pull = Advice::SyncLog { from: 2, recency: ahead.recency };
        assert_eq!(advice, [start_campaign(1), pull, Advice::Wait]);
        // An observer's log is copied too, although it has no vote.
        let mut group = members(&[1, 1, 1]);
        group[2].voter = false;
        let advice = all(&group, &[Some(pre_vote(2, 64)), Some(pre_vote(2, 64)), Some(ahead)]);
        assert_eq!(advice, [pull, start_campaign(1), Advice::Wait]);
    }

    #[test]
    fn nobody_disturbs_a_leader_that_a_quorum_hears() {
        let hears = Some(PreVoteReply { hears: true, ..pre_vote(1, 64) });
        let lone = Some(pre_vote(1, 64));
        assert_eq!(all(&members(&[1; 3]), &[lone, hears, hears]), [Advice::Wait; 3]);
        assert_eq!(all(&members(&[1; 3]), &[lone, hears, None]), [Advice::Wait; 3]);
        assert_eq!(all(&members(&[1; 3]), &[lone, lone, hears])[0], start_campaign(0));
    }

    #[test]
    fn a_lagging_and_a_blank_node_elect_nobody() {
        let blank = Some(PreVoteReply { standing: VoterStatus::Stateless, ..pre_vote(0, 0) });
        let group = members(&[1; 3]);
        assert_eq!(all(&group, &[None, Some(pre_vote(1, 32)), blank]), [Advice::Wait; 3]);
        let advice = all(&group, &[Some(pre_vote(1, 64)), Some(pre_vote(1, 32)), blank]);
        assert_eq!(
            advice,
            [start_campaign(0), start_campaign(1), Advice::Wait],
            "a clean quorum needs no witness"
        );
        let provisional =
            Some(PreVoteReply { standing: VoterStatus::Provisional, ..pre_vote(1, 64) });
        let advice = all(&group, &[provisional, Some(pre_vote(1, 32)), blank]);
        assert_eq!(advice, [Advice::Wait; 3], "one without state is no witness");
    }

    #[test]
    fn provisional_nodes_elect_the_most_recent_when_every_voter_answers_and_not_before() {
        let provisional =
            |tail| Some(PreVoteReply { standing: VoterStatus::Provisional, ..pre_vote(1, tail) });
        let group = members(&[1; 3]);
        let some = [provisional(64), provisional(96), None];
        assert_eq!(all(&group, &some), [Advice::Wait; 3]);
        let every = [provisional(64), provisional(96), provisional(32)];
        assert_eq!(all(&group, &every), [start_campaign(1), start_campaign(0), start_campaign(2)]);
    }

    #[test]
    fn a_provisional_node_stands_by_all_votes_where_no_clean_one_may_lead_and_pulls_their_log() {
        let group = members(&[0, 2, 0]);
        let lost = Some(PreVoteReply { standing: VoterStatus::Provisional, ..pre_vote(1, 64) });
        let ahead = pre_vote(1, 96);
        let advice = all(&group, &[Some(ahead), lost, Some(ahead)]);
        let pull = Advice::SyncLog { from: 0, recency: ahead.recency };
        assert_eq!(advice, [Advice::Wait, pull, Advice::Wait]);
        let level = Some(PreVoteReply { standing: VoterStatus::Provisional, ..ahead });
        assert_eq!(all(&group, &[Some(ahead), level, Some(ahead)])[1], start_campaign(0));
        assert_eq!(all(&group, &[Some(ahead), level, None]), [Advice::Wait; 3], "not by a quorum");
    }

    #[test]
    fn a_provisional_node_with_the_most_recent_log_stands_last_and_only_where_all_answer() {
        let newest = Some(PreVoteReply { standing: VoterStatus::Provisional, ..pre_vote(6, 64) });
        let (behind, group) = (Some(pre_vote(5, 96)), members(&[1; 3]));
        assert_eq!(
            all(&group, &[behind, newest, behind]),
            [start_campaign(0), start_campaign(2), start_campaign(1)]
        );
        assert_eq!(all(&group, &[behind, newest, Some(pre_vote(6, 64))])[1], Advice::Wait);
        assert_eq!(
            all(&members(&[1; 5]), &[behind, newest, behind, behind, None])[1],
            Advice::Wait
        );
    }

    #[test]
    fn a_group_is_founded_by_every_voter_or_not_at_all() {
        let blank = Some(PreVoteReply {
            standing: VoterStatus::Stateless,
            seen_leader: false,
            ..pre_vote(0, 0)
        });
        let copying = blank.map(|it| PreVoteReply { seen_leader: true, ..it });
        let group = members(&[1; 3]);
        assert_eq!(all(&group, &[blank, blank, copying]), [Advice::Wait; 3]);
        assert_eq!(all(&group, &[blank, blank, None]), [Advice::Wait; 3]);
        assert_eq!(
            all(&group, &[blank, blank, blank]),
            [start_campaign(0), start_campaign(1), start_campaign(2)]
        );
    }

    #[test]
    fn nobody_bootstraps_without_the_backup_that_an_observer_has() {
        let new =
            |of| Some(PreVoteReply { standing: VoterStatus::Stateless, seen_leader: false, ..of });
        let blank = new(PreVoteReply { recency: Recency::default(), ..pre_vote(0, 0) });
        let (restored, mut group) = (pre_vote(3, 500), members(&[1; 3]));
        group[2].voter = false;
        assert_eq!(all(&group, &[blank, blank, new(restored)]), [Advice::Wait; 3]);
        assert_eq!(all(&group, &[new(restored), blank, new(restored)])[0], start_campaign(0));
    }

    #[test]
    fn observer_that_knows_a_cluster_prevents_bootstrap() {
        let of = |seen_leader| {
            Some(PreVoteReply { standing: VoterStatus::Stateless, seen_leader, ..pre_vote(0, 0) })
        };
        let (blank, seen) = (of(false), of(true));
        let mut group = members(&[1; 2]);
        group[1].voter = false;
        for (observer, advice) in [
            (None, start_campaign(0)),
            (blank, start_campaign(0)),
            (seen, Advice::Wait),
            (Some(pre_vote(3, 500)), Advice::Wait),
        ] {
            assert_eq!(all(&group, &[blank, observer])[0], advice);
        }
        let known = Some(pre_vote(3, 500));
        assert_eq!(
            all(&group, &[known, known])[0],
            start_campaign(0),
            "one with its state needs no leave"
        );
    }
}
