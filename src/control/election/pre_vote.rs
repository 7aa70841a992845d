//! Pre-vote ("canvass"; Raft thesis §9.6): whether an election can be won, and when this node campaigns.
//!
//! A pre-vote changes no term and binds no voter. Candidates campaign in ranked order, which replaces
//! Raft's randomised timeout as the main way to avoid split votes. Safety rests on `rules.rs` alone.

use super::vote::STAND_SPREAD_PARTS;
use super::{Election, Intent, Member, Mutant, Mutants, Output, Phase, Reason};
use crate::control::event::Event;
use crate::control::message::{Envelope, Message, Opinion, Standing};
use crate::link::Recency;
use crate::types::Nanos;

/// First interval between canvass requests, at the default leader timeout. It doubles up to the timeout.
const ASK_AGAIN_NS: u64 = 10 * Nanos::MILLISECOND;
/// How long a canvass waits for all answers, at the default leader timeout.
const COLLECT_NS: u64 = 20 * Nanos::MILLISECOND;
/// Delay before a failed log sync is retried, ns.
const PULL_AGAIN_NS: u64 = 500 * Nanos::MILLISECOND;

/// The state of a pre-candidate.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Looking {
    round: u64,
    since: Nanos,
    ask_at: Nanos,
    ask_ns: u64,
    /// Pre-vote responses by member index. `consider` fills in this node's own.
    opinions: Vec<Option<Opinion>>,
    /// When this node campaigns, and its rank.
    stand: Option<(Nanos, usize)>,
    /// The previous leader, whose response is not awaited.
    lost: Option<crate::types::NodeId>,
    collected: bool,
}

/// The result of a pre-vote for one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Advice {
    /// No election can be won yet.
    Wait,
    /// Campaign, after the nodes that rank higher.
    Stand {
        /// This node's rank; 0 is first.
        place: usize,
    },
    /// This node ranks first, but must copy the newer log of a node that cannot become leader.
    Pull {
        /// The member index of that node.
        from: usize,
        /// Its last log position.
        recency: Recency,
    },
}

/// Whether the responder knows of a bootstrapped cluster.
fn is_of_group(opinion: &Opinion) -> bool {
    opinion.standing != Standing::Stateless || opinion.seen_leader
}

/// Evaluates the pre-vote responses for member `own`. Nodes with the same responses get the same ranking.
///
/// If a majority of voters is clean and has no leader, and one of those is electable, the clean nodes
/// are ranked. Otherwise all voters must respond without a leader, and none or all must be stateless.
pub(super) fn advise(
    members: &[Member],
    own: usize,
    opinions: &[Option<Opinion>],
    mutants: Mutants,
) -> Advice {
    let priority_first = mutants.has(Mutant::PriorityBeatsRecency);
    let willing = |index: usize| {
        let mut opinion = opinions[index].filter(|opinion| !opinion.hears)?;
        if opinion.standing == Standing::Provisional && mutants.has(Mutant::ProvisionalVotesCount) {
            opinion.standing = Standing::Clean;
        }
        Some(opinion)
    };
    let voters = || (0..members.len()).filter(|&index| members[index].voter);
    let is = |index: usize, standing| {
        willing(index).is_some_and(|opinion: Opinion| opinion.standing == standing)
    };
    let clean = voters().filter(|&index| is(index, Standing::Clean)).count();
    let stateless = voters().filter(|&index| is(index, Standing::Stateless)).count();
    let count = voters().count();
    let clean_leads = voters().any(|n| is(n, Standing::Clean) && members[n].is_electable());
    let by_quorum = clean > count / 2 && clean_leads;
    // The configured member list may be out of date. A listed observer that knows the cluster prevents a bootstrap.
    let founded = (0..members.len())
        .filter(|&index| !members[index].voter)
        .any(|index| opinions[index].as_ref().is_some_and(is_of_group));
    let founds = stateless == count && !founded;
    let by_all = voters().all(|index| willing(index).is_some())
        && (stateless == 0 || founds || mutants.has(Mutant::StatelessIsWitness));
    if !by_quorum && !by_all {
        return Advice::Wait;
    }
    let takes_part = |index: usize| {
        willing(index).filter(|opinion| !by_quorum || opinion.standing == Standing::Clean)
    };
    // Among the nodes whose logs would get enough votes, a healthier disk ranks first.
    let needed = if by_quorum { count / 2 + 1 } else { count };
    let can_win = |recency: Recency| {
        let grants = |&index: &usize| takes_part(index).is_some_and(|of| of.recency <= recency);
        voters().filter(grants).count() >= needed
    };
    let rank = |index: usize| {
        let opinion = takes_part(index)?;
        let member = members[index];
        let place = core::cmp::Reverse(index);
        let recency = opinion.recency;
        let disk = can_win(recency).then_some(core::cmp::Reverse(opinion.disk));
        member.is_electable().then_some(if priority_first {
            (disk, Recency::default(), member.priority, Some(recency), place)
        } else {
            (disk, recency, member.priority, None, place)
        })
    };
    let Some(mine) = rank(own) else {
        let place = (0..members.len()).filter_map(rank).count();
        let stands = by_all && is_last_resort(members, own, opinions);
        return if stands { Advice::Stand { place } } else { Advice::Wait };
    };
    let place = (0..members.len()).filter(|&i| rank(i).is_some_and(|r| r > mine)).count();
    let own_recency = opinions[own].map_or_else(Recency::default, |opinion| opinion.recency);
    let ahead = (0..members.len())
        .filter(|&index| !members[index].is_electable())
        .filter_map(|index| Some((takes_part(index)?.recency, index)))
        .max_by_key(|(recency, index)| (*recency, core::cmp::Reverse(*index)))
        .filter(|(recency, _)| *recency > own_recency);
    match ahead {
        Some((recency, from)) if place == 0 && !priority_first => Advice::Pull { from, recency },
        _ => Advice::Stand { place },
    }
}

/// Whether a provisional node campaigns after all others, because its log is the newest and no clean
/// voter's is as new. The clean voters may use another member list, by which they need this node's vote
/// and can never get it. This node can win only unanimously.
fn is_last_resort(members: &[Member], own: usize, opinions: &[Option<Opinion>]) -> bool {
    let Some(mine) = opinions[own].filter(|_| members[own].is_electable()) else { return false };
    let mut voters =
        members.iter().zip(opinions).filter_map(|(member, of)| of.filter(|_| member.voter));
    voters.all(|of| {
        of.recency < mine.recency
            || of.recency == mine.recency && of.standing == Standing::Provisional
    })
}

/// Whether the nodes that responded could elect a leader. `opinions` is indexed like `members`.
#[must_use]
pub fn can_elect(members: &[Member], opinions: &[Option<Opinion>]) -> bool {
    let advice = |own| advise(members, own, opinions, Mutants::NONE);
    (0..members.len()).any(|own| advice(own) != Advice::Wait)
}

impl Election {
    /// Starts a pre-vote.
    pub(super) fn look(&mut self, now: Nanos, reason: Reason) {
        let lost = self.leader().filter(|leader| *leader != self.settings.node);
        self.round += 1;
        let looking = Looking {
            round: self.round,
            since: now,
            ask_at: now,
            ask_ns: self.wait_ns(ASK_AGAIN_NS),
            opinions: vec![None; self.settings.members.len()],
            stand: None,
            lost,
            collected: false,
        };
        self.transition(Phase::Looking(looking), reason);
        self.announce_at = self.announce_at.min(now.plus(self.wait_ns(super::CALL_NS)));
        self.consider(now);
    }

    pub(super) fn own_opinion(&self, now: Nanos, round: u64) -> Opinion {
        Opinion {
            round,
            hears: self.backs_leader(now),
            seen_leader: self.seen_leader,
            standing: self.standing,
            recency: self.glance.recency,
            disk: self.disk,
        }
    }

    /// Answers a peer's pre-vote request.
    pub(super) fn canvassed(&mut self, now: Nanos, from: usize, round: u64) {
        let opinion = self.own_opinion(now, round);
        // The sender does not follow, whatever a late message claimed. A leader must announce itself again.
        self.known[from].following = None;
        let node = self.settings.members[from].node;
        self.send(node, self.promised, Message::Opinion(opinion));
        // The sender backed a leader when it last answered, but has given that leader up since.
        if let Phase::Looking(looking) = &mut self.phase
            && looking.opinions[from].take_if(|theirs| theirs.hears).is_some()
        {
            let round = looking.round;
            self.send(node, self.promised, Message::Canvass { round });
        }
        if matches!(self.phase, Phase::Following { .. }) && !opinion.hears && self.is_electable() {
            // The sender timed out slightly earlier. Join now, so that the best candidate is not late.
            self.look(now, Reason::LeaderSilent);
        }
    }

    pub(super) fn on_opinion(&mut self, from: usize, opinion: Opinion) {
        if let Phase::Looking(looking) = &mut self.phase
            && looking.round == opinion.round
        {
            looking.opinions[from] = Some(opinion);
        }
        self.known[from].disk = opinion.disk;
    }

    /// How long to wait for missing responses. A sole voter waits longer: no vote can reveal what it missed.
    fn collect_ns(&self) -> u64 {
        let alone = self.settings.voters() == 1;
        if alone { self.settings.leader_timeout_ns } else { self.wait_ns(COLLECT_NS) }
    }

    /// Repeats the pre-vote requests, and campaigns when it is this node's turn.
    pub(super) fn consider(&mut self, now: Nanos) {
        self.ask(now);
        let (starting, outlived) = (self.is_group_start(now), self.is_outlived());
        let own = self.own_opinion(now, self.round);
        // A node that could bootstrap, or needs no other vote, also waits for observers. One of them may
        // know that the cluster has continued.
        let (collect_ns, election_ns) = (self.collect_ns(), self.election_ns());
        let asks_all = self.standing == Standing::Stateless || self.settings.voters() == 1;
        let Phase::Looking(looking) = &mut self.phase else { return };
        looking.opinions[self.own] = Some(own);
        let members = &self.settings.members;
        let everybody = members.iter().zip(&looking.opinions).all(|(member, opinion)| {
            let needed = member.voter || asks_all;
            opinion.is_some() || !needed || looking.lost == Some(member.node)
        });
        looking.collected |= everybody || now.since(looking.since) >= collect_ns;
        if !looking.collected || starting || outlived || now < self.not_before {
            return;
        }
        let mutants = self.settings.mutants;
        let no_sync = mutants.has(Mutant::NoLeaderSync);
        let advice = advise(members, self.own, &looking.opinions, mutants);
        let place = match advice {
            Advice::Wait => {
                looking.stand = None;
                let mut others = looking.opinions.iter().flatten();
                let group = others.any(is_of_group);
                return self.tell_why_not(group);
            }
            Advice::Pull { from, recency } if !no_sync => return self.pull(now, from, recency),
            Advice::Pull { .. } => 0,
            Advice::Stand { place } => place,
        };
        let turn_ns = election_ns / 4 * place as u64;
        let at = match looking.stand {
            Some((at, before)) if before == place => at,
            _ => now.plus(turn_ns),
        };
        looking.stand = Some((at, place));
        if now >= at {
            if looking.opinions.iter().flatten().any(|opinion| opinion.seen_leader) {
                self.predecessor_until = now.plus(self.settings.leader_timeout_ns);
            }
            let leadership = self.next_leadership();
            self.stand(leadership, false);
        }
    }

    /// Reports, once, that this node's voter status keeps it from campaigning.
    fn tell_why_not(&mut self, others_have_state: bool) {
        let may = self.standing == Standing::Clean || !others_have_state;
        if !may && !core::mem::replace(&mut self.may_not_lead_told, true) {
            self.event(Event::MayNotLead { stateless: !self.is_founded() });
        }
    }

    fn ask(&mut self, now: Nanos) {
        let cap_ns = self.settings.leader_timeout_ns;
        let Phase::Looking(looking) = &mut self.phase else { return };
        if now < looking.ask_at {
            return;
        }
        looking.ask_at = now.plus(looking.ask_ns);
        looking.ask_ns = (looking.ask_ns * 2).min(cap_ns);
        let round = looking.round;
        self.tell_founders();
        // Ask every peer again, because a response may have changed.
        for (index, member) in self.settings.members.iter().enumerate() {
            if index != self.own {
                let message = Message::Canvass { round };
                let envelope =
                    Envelope { from: self.settings.node, leadership: self.promised, message };
                self.outputs.push_back(Output::Send(member.node, envelope));
            }
        }
    }

    /// Whether the first election after a cluster start still waits for missing voters (`start_wait_ns`).
    fn is_group_start(&self, now: Nanos) -> bool {
        let Phase::Looking(looking) = &self.phase else { return false };
        let mut others = looking.opinions.iter().flatten();
        let started = self.started.unwrap_or(now);
        let voters = self.settings.members.iter().enumerate();
        let all = voters
            .filter(|(index, member)| member.voter && *index != self.own)
            .all(|(index, _)| looking.opinions[index].is_some());
        !all && !self.seen_leader
            && !others.any(|opinion| opinion.seen_leader)
            && now.since(started) < self.settings.start_wait_ns
    }

    pub(super) fn looking_deadline(&self, looking: &Looking) -> Nanos {
        let mut next = looking.ask_at;
        if !looking.collected {
            next = next.min(looking.since.plus(self.collect_ns()));
        }
        let at = looking.stand.map(|(at, _)| at.max(self.not_before));
        next.min(at.unwrap_or(next))
    }

    /// Log sync: copies the log of a node that cannot become leader, before this node campaigns.
    fn pull(&mut self, now: Nanos, from: usize, recency: Recency) {
        if now < self.pull_not_before {
            return;
        }
        self.pull_not_before = now.plus(PULL_AGAIN_NS);
        let node = self.settings.members[from].node;
        self.event(Event::LeaderSync { from: node, tail: recency.tail });
        let intent = Intent::Pull { from: node, recency };
        if recency.last > self.fenced.min(self.promised) {
            self.fence(intent);
        } else {
            self.transition(Phase::Pulling, Reason::LogSyncStarted);
            self.outputs.push_back(Output::Pull { from: node, recency });
        }
    }

    pub(super) fn on_pulled(&mut self, now: Nanos, whole: bool) {
        if self.phase == Phase::Pulling {
            if whole {
                self.pull_not_before = now;
            }
            self.look(now, Reason::LogSyncEnded);
        }
    }

    /// The election failed. Backs off for a random, growing time and starts another pre-vote.
    pub(super) fn failed(&mut self, now: Nanos) {
        let step = self.settings.leader_timeout_ns / STAND_SPREAD_PARTS;
        let spread = step << self.attempts.min(4);
        self.attempts = self.attempts.saturating_add(1);
        self.not_before = now.plus(self.draw(spread));
        self.look(now, Reason::ElectionFailed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::monitor::disk::DiskState;
    use crate::types::{Generation, Leadership, NodeId, Position, Tail, Term};

    fn members(priorities: &[u8]) -> Vec<Member> {
        let member = |(n, &priority)| Member { node: NodeId(n as u16), voter: true, priority };
        priorities.iter().enumerate().map(member).collect()
    }

    fn opinion(term: u32, tail: u64) -> Opinion {
        let generation = Generation { counter: 1, random: 1 };
        let last = Leadership { generation, term: Term(term) };
        Opinion {
            round: 1,
            hears: false,
            seen_leader: true,
            standing: Standing::Clean,
            recency: Recency { last, tail: Tail(Position(tail)) },
            disk: DiskState::Good,
        }
    }

    /// Each member's advice for the same responses.
    fn all(members: &[Member], opinions: &[Option<Opinion>]) -> Vec<Advice> {
        (0..members.len()).map(|own| advise(members, own, opinions, Mutants::NONE)).collect()
    }

    const fn stand(place: usize) -> Advice {
        Advice::Stand { place }
    }

    #[test]
    fn candidates_rank_by_log_then_priority_then_list_order() {
        let group = members(&[1, 2, 1]);
        let equal = [Some(opinion(3, 64)); 3];
        assert_eq!(all(&group, &equal), [stand(1), stand(0), stand(2)]);
        let longer = [Some(opinion(3, 64)), Some(opinion(3, 64)), Some(opinion(3, 96))];
        assert_eq!(all(&group, &longer), [stand(2), stand(1), stand(0)]);
        let newer = [Some(opinion(4, 32)), Some(opinion(3, 64)), Some(opinion(3, 96))];
        assert_eq!(all(&group, &newer), [stand(0), stand(2), stand(1)]);
    }

    #[test]
    fn unelectable_clean_majority_needs_a_unanimous_election() {
        let group = members(&[0, 2, 0]);
        let mut opinions = [Some(opinion(1, 96)), Some(opinion(1, 64)), Some(opinion(1, 96))];
        opinions[1].as_mut().unwrap().standing = Standing::Provisional;
        let ahead = opinions[0].unwrap();
        assert_eq!(all(&group, &opinions)[1], Advice::Pull { from: 0, recency: ahead.recency });
        opinions[1].as_mut().unwrap().recency = ahead.recency;
        assert_eq!(all(&group, &opinions)[1], stand(0));
        opinions[2] = None;
        assert_eq!(all(&group, &opinions)[1], Advice::Wait);
    }

    #[test]
    fn first_member_ranks_first_among_equal_logs() {
        assert_eq!(all(&members(&[1; 3]), &[Some(opinion(1, 64)); 3])[0], stand(0));
    }

    #[test]
    fn priorities_1_1_0_elect_somebody() {
        let group = members(&[1, 1, 0]);
        let told = all(&group, &[Some(opinion(1, 64)); 3]);
        assert_eq!(told, [stand(0), stand(1), Advice::Wait], "0 never leads");
    }

    #[test]
    fn the_log_of_a_node_that_never_leads_is_pulled_by_the_best_of_the_others() {
        let group = members(&[1, 2, 0]);
        let ahead = opinion(2, 96);
        let told = all(&group, &[Some(opinion(2, 64)), Some(opinion(2, 64)), Some(ahead)]);
        let pull = Advice::Pull { from: 2, recency: ahead.recency };
        assert_eq!(told, [stand(1), pull, Advice::Wait]);
        // An observer's log is copied too, although it has no vote.
        let mut group = members(&[1, 1, 1]);
        group[2].voter = false;
        let told = all(&group, &[Some(opinion(2, 64)), Some(opinion(2, 64)), Some(ahead)]);
        assert_eq!(told, [pull, stand(1), Advice::Wait]);
    }

    #[test]
    fn nobody_disturbs_a_leader_that_a_quorum_hears() {
        let hears = Some(Opinion { hears: true, ..opinion(1, 64) });
        let lone = Some(opinion(1, 64));
        assert_eq!(all(&members(&[1; 3]), &[lone, hears, hears]), [Advice::Wait; 3]);
        assert_eq!(all(&members(&[1; 3]), &[lone, hears, None]), [Advice::Wait; 3]);
        assert_eq!(all(&members(&[1; 3]), &[lone, lone, hears])[0], stand(0));
    }

    #[test]
    fn a_lagging_and_a_blank_node_elect_nobody() {
        let blank = Some(Opinion { standing: Standing::Stateless, ..opinion(0, 0) });
        let group = members(&[1; 3]);
        assert_eq!(all(&group, &[None, Some(opinion(1, 32)), blank]), [Advice::Wait; 3]);
        let told = all(&group, &[Some(opinion(1, 64)), Some(opinion(1, 32)), blank]);
        assert_eq!(told, [stand(0), stand(1), Advice::Wait], "a clean quorum needs no witness");
        let provisional = Some(Opinion { standing: Standing::Provisional, ..opinion(1, 64) });
        let told = all(&group, &[provisional, Some(opinion(1, 32)), blank]);
        assert_eq!(told, [Advice::Wait; 3], "one without state is no witness");
    }

    #[test]
    fn provisional_nodes_elect_the_most_recent_when_every_voter_answers_and_not_before() {
        let provisional =
            |tail| Some(Opinion { standing: Standing::Provisional, ..opinion(1, tail) });
        let group = members(&[1; 3]);
        let some = [provisional(64), provisional(96), None];
        assert_eq!(all(&group, &some), [Advice::Wait; 3]);
        let every = [provisional(64), provisional(96), provisional(32)];
        assert_eq!(all(&group, &every), [stand(1), stand(0), stand(2)]);
    }

    #[test]
    fn a_provisional_node_stands_by_all_votes_where_no_clean_one_may_lead_and_pulls_their_log() {
        let group = members(&[0, 2, 0]);
        let lost = Some(Opinion { standing: Standing::Provisional, ..opinion(1, 64) });
        let ahead = opinion(1, 96);
        let told = all(&group, &[Some(ahead), lost, Some(ahead)]);
        let pull = Advice::Pull { from: 0, recency: ahead.recency };
        assert_eq!(told, [Advice::Wait, pull, Advice::Wait]);
        let level = Some(Opinion { standing: Standing::Provisional, ..ahead });
        assert_eq!(all(&group, &[Some(ahead), level, Some(ahead)])[1], stand(0));
        assert_eq!(all(&group, &[Some(ahead), level, None]), [Advice::Wait; 3], "not by a quorum");
    }

    #[test]
    fn a_provisional_node_with_the_most_recent_log_stands_last_and_only_where_all_answer() {
        let newest = Some(Opinion { standing: Standing::Provisional, ..opinion(6, 64) });
        let (behind, group) = (Some(opinion(5, 96)), members(&[1; 3]));
        assert_eq!(all(&group, &[behind, newest, behind]), [stand(0), stand(2), stand(1)]);
        assert_eq!(all(&group, &[behind, newest, Some(opinion(6, 64))])[1], Advice::Wait);
        assert_eq!(
            all(&members(&[1; 5]), &[behind, newest, behind, behind, None])[1],
            Advice::Wait
        );
    }

    #[test]
    fn a_group_is_founded_by_every_voter_or_not_at_all() {
        let blank = Some(Opinion { standing: Standing::Stateless, ..opinion(0, 0) });
        let group = members(&[1; 3]);
        assert_eq!(all(&group, &[blank, blank, None]), [Advice::Wait; 3]);
        assert_eq!(all(&group, &[blank, blank, blank]), [stand(0), stand(1), stand(2)]);
    }

    #[test]
    fn observer_that_knows_a_cluster_prevents_bootstrap() {
        let of = |seen_leader| {
            Some(Opinion { standing: Standing::Stateless, seen_leader, ..opinion(0, 0) })
        };
        let (blank, seen) = (of(false), of(true));
        let mut group = members(&[1; 2]);
        group[1].voter = false;
        for (observer, advice) in [
            (None, stand(0)),
            (blank, stand(0)),
            (seen, Advice::Wait),
            (Some(opinion(3, 500)), Advice::Wait),
        ] {
            assert_eq!(all(&group, &[blank, observer])[0], advice);
        }
        let known = Some(opinion(3, 500));
        assert_eq!(all(&group, &[known, known])[0], stand(0), "one with its state needs no leave");
    }
}
