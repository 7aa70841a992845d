//! Writes this node's statement, and carries out the verdicts of `history/rule.rs`.

use core::sync::atomic::Ordering::Relaxed;

use super::HistoryUpdate;
use crate::datagram::Datagram;
use crate::forced_recovery::precedence::Activity;
use crate::history::rule::{Verdict, doubts_plan, may_discard, verdict};
use crate::history::stance::Cue;
use crate::history::statement::Statement;
use crate::message::VoterStatus;
use crate::output::Output;
use quorate_base::frame::history::{Compared, Findings, Seen, Summary};
use quorate_base::frame::levels::Capability;
use quorate_base::frame::members::ListedMember;
use quorate_base::generations::{Holding, Rivalry, Wait};
use quorate_base::mutants::Mutant;
use quorate_base::types::{Generation, NodeId};

impl HistoryUpdate<'_> {
    /// Takes the core's comparison with a peer's log. It answers that peer, and reaches a verdict if
    /// the peer has seen this log too. Returns datagrams for the members of this node's own history.
    pub(crate) fn on_compared(&mut self, mut answer: Compared) -> Vec<(NodeId, Datagram)> {
        self.report_rival();
        if self.arbiter.mutants.has(Mutant::ActivityDecides) {
            answer = Compared::NoFacts(self.view().log_generation());
        }
        let question = self.arbiter.meetings.on_answer(&answer);
        let Some(question) = question else { return Vec::new() };
        let Compared::Facts(log, findings) = answer else { return Vec::new() };
        let general = self.statement(&log);
        // Before the verdict, which can change what this node would state.
        let to_members = self.tell_members(&general);
        let peer = question.peer.0;
        let doubts = |theirs: Statement| {
            // An older release would continue beside this node, so its plan stands.
            let time = self.arbiter.wall_time.filter(|_| theirs.heeds_doubts);
            time.is_some_and(|time| doubts_plan(general.is_serving, time, &theirs.log))
        };
        let own = self.falsified(&Statement {
            about: question.said.map_or(0, |it| it.log.key()),
            findings,
            has_removed: self.view().has_removed(peer),
            recalls: self.node.overwrite.notice(self.node.members.list(), peer).overwrites,
            doubts_plan: question.said.is_some_and(doubts),
            ..general
        });
        if !self.arbiter.meetings.lacks_facts(peer) {
            let datagram = Datagram::History(self.arbiter.own, own);
            self.outputs.push(Output::Send(question.peer.1, datagram));
        }
        // The core has reported the conflict or the fence before this answer.
        let has_stopped = self.node.overwrite.conflict().is_some()
            || self.election.promised().generation.is_abandoned();
        let their_leader = question.said.and_then(|it| it.leader).unwrap_or(peer);
        let is_heeded = !self.view().has_removed(their_leader)
            || self.arbiter.mutants.has(Mutant::YieldToRemoved);
        if let Some(theirs) = self.arbiter.meetings.conclude(&question, &own, has_stopped)
            && is_heeded
        {
            self.obey(&own, &theirs, their_leader);
        }
        to_members
    }

    /// Without a leader, the members find out from each other's statements whether they could elect one.
    fn tell_members(&mut self, statement: &Statement) -> Vec<(NodeId, Datagram)> {
        let now = self.node.now;
        if statement.leader.is_some() || !self.arbiter.meetings.tells_members(now) {
            return Vec::new();
        }
        let own = self.arbiter.own;
        let is_fellow =
            |it: &NodeId| *it != own && self.arbiter.histories.apart(now, *it).is_none();
        let members = self.node.members.list().members().map(ListedMember::node);
        members.filter(is_fellow).map(|node| (node, Datagram::History(own, *statement))).collect()
    }

    /// The part of this node's statement that is the same for every peer.
    fn statement(&mut self, log: &Summary) -> Statement {
        let now = self.node.now;
        let list = self.node.members.list();
        let is_outvoted = |member: &&ListedMember| {
            let returns = member.rejoins() && member.solo & ListedMember::OVERWRITTEN != 0;
            let had_vote =
                log.branch.is_forced() || self.node.members.configured().votes(member.node());
            !member.is_voter() && had_vote && !returns
        };
        let belongs = log.generation == self.election.promised().generation
            && !self.election.is_outlived()
            && !self.arbiter.stance.has_yielded();
        let Holding { entry, end, .. } = self.view().holding();
        let founding_level = self.node.words.founding_level.load(Relaxed);
        let mut statement = Statement {
            log: *log,
            entry,
            end,
            leader: self.view().speaks_for(),
            voters: list.members().filter(|it| it.is_voter()).map(ListedMember::node).collect(),
            outvoted: list.all().filter(is_outvoted).map(ListedMember::node).collect(),
            is_willing: belongs && self.election.standing() != VoterStatus::Stateless,
            is_clean: self.election.standing() == VoterStatus::Clean,
            contests: self.arbiter.stance.contests(),
            is_serving: self.arbiter.histories.activity() == Activity::Serving,
            counts_all_commands: Capability::HistoryFacts.is_enabled_at(founding_level),
            heeds_doubts: true,
            ..Statement::default()
        };
        self.arbiter.meetings.hear_member(now, self.arbiter.own, &statement);
        let has_quorum = statement.leader.is_some()
            || self
                .arbiter
                .meetings
                .could_elect(now, &self.node.overwrite.electorate(self.node.members.members()));
        statement.counts = belongs && has_quorum && !self.view().trails_leader();
        statement
    }

    fn obey(&mut self, own: &Statement, theirs: &Statement, leader: NodeId) {
        let entered = self.election.promised().generation;
        let generation = theirs.log.generation;
        if entered.counter == 0 || entered == generation || self.view().trails_leader() {
            return;
        }
        let side = own.side(theirs);
        let mut other = theirs.side(own);
        // A command can overtake the verdict that stops its leader.
        other.is_serving &= !theirs.contests;
        let can_join = generation.outranks(entered);
        let joins_any =
            entered.is_abandoned() || self.arbiter.mutants.has(Mutant::HighestGenerationWins);
        let has_old_log = own.log.generation != entered && !own.is_clean;
        match verdict(&side, &other) {
            _ if joins_any && can_join && theirs.is_healthy() => self.leave_for(generation),
            Verdict::End if can_join => self.leave_for(generation),
            Verdict::End if !has_old_log || may_discard(&side, &other) => {
                self.leave_for(entered.abandoned());
            }
            // The log of an earlier generation is no evidence about the one that the node has entered.
            Verdict::GoOn | Verdict::End => {}
            Verdict::Contest | Verdict::Yield if has_old_log => {}
            waits @ (Verdict::Contest | Verdict::Yield) => {
                let seen = Seen::default().with_log(&theirs.log);
                let rivalry = Rivalry { contests: waits == Verdict::Contest, seen };
                self.wait_for(leader, theirs.holding(), Some(rivalry));
            }
        }
    }

    pub(super) fn wait_for(&mut self, leader: NodeId, theirs: Holding, rivalry: Option<Rivalry>) {
        if !self.arbiter.mutants.has(Mutant::KeepSecondBootstrap) {
            let wait = Wait { own: self.election.promised(), leader, theirs, rivalry };
            // A follower's own leader steps down too, but seems alive for one more timeout.
            let until = self.node.now.plus(2 * self.election.leader_timeout_ns());
            self.cue(&Cue::Wait { wait, until });
        }
    }

    pub(super) fn leave_for(&mut self, successor: Generation) {
        let now = self.node.now;
        self.arbiter.histories.leave();
        if self.election.can_leave_for(now, successor) {
            self.cue(&Cue::End(successor));
            self.election.enter_successor();
        }
    }

    /// Applies the planted bugs.
    fn falsified(&self, statement: &Statement) -> Statement {
        let mut statement = *statement;
        statement.has_removed &= !self.arbiter.mutants.has(Mutant::YieldToRemoved);
        statement.doubts_plan &= !self.arbiter.mutants.has(Mutant::TrustFuturePlan);
        statement.counts |= self.arbiter.mutants.has(Mutant::YieldToLeaderless);
        if self.arbiter.mutants.has(Mutant::PreferEarlierChoice) {
            statement.findings = Findings::default();
            statement.outvoted.0 = 0;
        }
        statement
    }
}
