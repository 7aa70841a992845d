//! All the nodes of one history, and what the shipped rules make of their notices.

use quorate_base::frame::history::{Findings, Summary};
use quorate_base::frame::lineage::Succession;
use quorate_base::frame::members::{ListedMember, MemberList, MemberRole};
use quorate_base::generations::Holding;
use quorate_base::link::Recency;
use quorate_base::types::{NodeId, Timestamp};
use quorate_control::forced_recovery::precedence::{
    self, Activity, Decisions, HistoryNotice, Listener, Record,
};
use quorate_control::forced_recovery::rules::is_needed;
use quorate_control::history::rule::{self, Verdict};
use quorate_control::history::statement::Statement;
use quorate_control::message::{PreVoteReply, VoterStatus};
use quorate_control::monitor::disk::DiskState;

use super::Flaw;
use super::history::{History, Known};
use crate::model::explore::Part;

#[derive(Clone, Hash, Debug)]
pub(super) struct Side {
    /// Its index, which is also the id of its leader.
    pub(super) name: usize,
    pub(super) history: Part<History>,
    /// The log of a member that lacks the last command.
    pub(super) lagging: Option<Part<History>>,
    pub(super) known: Part<Known>,
    pub(super) activity: Activity,
    /// The highest verdict that it has reached.
    pub(super) state: Verdict,
    pub(super) has_quorum: bool,
    /// What its wall clock shows.
    pub(super) now: Timestamp,
}

impl Side {
    pub(super) fn new(name: usize, history: History) -> Self {
        Self {
            name,
            history: Part::new(history),
            lagging: None,
            known: Part::new(Known::default()),
            activity: Activity::Starting,
            state: Verdict::GoOn,
            has_quorum: true,
            now: Timestamp(0),
        }
    }

    pub(super) fn may_lead(&self) -> bool {
        self.has_quorum && self.state == Verdict::GoOn
    }

    pub(super) fn counts(&self) -> bool {
        self.has_quorum && self.state < Verdict::Yield
    }

    pub(super) fn leads(&self) -> bool {
        self.activity > Activity::Starting
    }

    pub(super) fn is_serving(&self) -> bool {
        self.activity == Activity::Serving
    }

    pub(super) fn has_removed(&self, other: &Self) -> bool {
        self.history.removed[other.name]
    }

    /// Whether the newest plan of `other` lies in this side's future.
    pub(super) fn is_before_plan_of(&self, other: &Self) -> bool {
        other.history.facts.summary().is_some_and(|log| log.planned > self.now)
    }

    pub(super) fn elect(&mut self) {
        if self.may_lead() {
            self.activity = self.activity.max(Activity::Idle);
        }
    }

    pub(super) fn restarted(&self) -> Self {
        Self { activity: Activity::Starting, ..self.clone() }
    }

    pub(super) fn obey(&mut self, verdict: Verdict) {
        if verdict > self.state {
            self.state = verdict;
            self.activity = Activity::Starting;
        }
    }

    /// The verdict on a notice that `sender` wrote when this side's log was `asked`.
    pub(super) fn verdict(&self, sender: &Self, asked: &History, flaw: Option<Flaw>) -> Verdict {
        let has_facts = self.history.has_facts() && sender.history.has_facts();
        if !has_facts || flaw == Some(Flaw::ActivityDecides) {
            return self.verdict_without_facts(sender, asked);
        }
        let key = |log: &History| log.facts.summary().as_ref().map(Summary::key);
        if key(asked) != key(&self.history) && flaw != Some(Flaw::AnyNoticeCounts) {
            return Verdict::GoOn;
        }
        let own = self.shown(sender.name, &sender.history, flaw);
        rule::verdict(&own, &sender.shown(self.name, asked, flaw))
    }

    pub(super) fn discards_for(&self, other: &Self) -> bool {
        let own = self.shown(other.name, &other.history, None);
        rule::may_discard(&own, &other.shown(self.name, &self.history, None))
    }

    /// Whether `recover` accepts the answer of `other`, whose voters this side's list does not show.
    pub(super) fn may_recover_beside(&self, other: &Self, flaw: Option<Flaw>) -> bool {
        let mut statement = Statement::of_stopped_node(&Summary::default());
        statement.counts = other.counts();
        statement.contests = other.state == Verdict::Contest;
        let is_read = other.history.has_facts() && flaw != Some(Flaw::OnlyLeadersRefuse);
        let own = PreVoteReply {
            round: 0,
            hears: false,
            seen_leader: true,
            standing: VoterStatus::Clean,
            recency: Recency::default(),
            disk: DiskState::Good,
        };
        let hears = other.leads() || (is_read && statement.is_healthy());
        let said = [(other.node(), PreVoteReply { hears, ..own })];
        let list = MemberList::of([ListedMember::new(self.node(), MemberRole::Voter, 1, "")]);
        is_needed(&list.unwrap(), (self.node(), own), &said, true).is_ok()
    }

    fn shown(&self, to: usize, theirs: &History, flaw: Option<Flaw>) -> rule::Side {
        let summary = |log: &History| log.facts.summary().expect("both sides store facts");
        let findings = self.history.facts.about(&summary(theirs));
        let side = rule::Side {
            log: summary(&self.history),
            findings,
            counts: self.counts(),
            is_serving: self.is_serving(),
            has_removed: self.history.removed[to],
            has_taken_votes: self.history.demoted[to],
            recalls: self.history.recalled[to],
            doubts_plan: rule::doubts_plan(self.is_serving(), self.now, &summary(theirs)),
        };
        match flaw {
            Some(Flaw::FuturePlansCount) => rule::Side { doubts_plan: false, ..side },
            Some(Flaw::IdleSidesDoubt) => rule::Side {
                doubts_plan: rule::doubts_plan(true, self.now, &summary(theirs)),
                ..side
            },
            Some(Flaw::ContestIsSilent) => rule::Side { counts: self.may_lead(), ..side },
            Some(Flaw::RemovalIsIgnored) => rule::Side { has_removed: false, ..side },
            Some(Flaw::PlansNeverExpire) => {
                let until = findings.given_up_until.map(|_| summary(theirs).last.time);
                rule::Side { findings: Findings { given_up_until: until, ..findings }, ..side }
            }
            _ => side,
        }
    }

    fn verdict_without_facts(&self, sender: &Self, asked: &History) -> Verdict {
        if !sender.leads() {
            return Verdict::GoOn;
        }
        let log = |it: &Self| Holding { generation: it.history.generation(), ..Holding::default() };
        let listener = Listener {
            node: self.node(),
            leader: self.leads().then(|| self.node()),
            log: log(self),
            activity: self.activity,
            record: self.record(sender.node(), &sender.history),
            is_recalled: sender.history.recalled[self.name],
        };
        match listener.verdict(&HistoryNotice {
            leader: sender.node(),
            log: log(sender),
            activity: sender.activity,
            record: Some(sender.record(self.node(), asked)),
        }) {
            precedence::Verdict::GoOn => Verdict::GoOn,
            precedence::Verdict::Wait => Verdict::Yield,
            precedence::Verdict::Leave(_) => Verdict::End,
        }
    }

    fn record(&self, peer: NodeId, theirs: &History) -> Record {
        let History { generations, demoted, removed, recalled, .. } = &*self.history;
        let name = usize::from(peer.0);
        let voter = ListedMember::new(peer, MemberRole::Voter, 1, "");
        let role = match (removed[name], demoted[name] || recalled[name]) {
            (true, _) => MemberRole::Removed,
            (false, true) => MemberRole::Observer,
            (false, false) => MemberRole::Voter,
        };
        let solo = if recalled[name] { ListedMember::OVERWRITTEN } else { 0 };
        let decisions = Decisions {
            generation: self.history.generation(),
            ancestry: &Succession::between(generations.iter().copied()).collect(),
            list: &MemberList::of([ListedMember { solo, ..voter.with(role, 1) }]).unwrap(),
            configured: &MemberList::of([voter]).unwrap(),
        };
        decisions.about(theirs.generation(), peer)
    }

    fn node(&self) -> NodeId {
        NodeId(self.name as u16)
    }
}
