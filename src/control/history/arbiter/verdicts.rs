//! Gives `history/` this node's situation, and carries out its verdicts.

use core::net::SocketAddr;

use super::{Controller, position};
use crate::datagram::{Datagram, Sender};
use crate::forced_recovery::precedence::Activity;
use crate::history::meetings::{Comparison, Sign};
use crate::history::rule::{Verdict, may_discard, verdict};
use crate::history::stance::Cue;
use crate::history::statement::Statement;
use crate::message::{Envelope, Message, PreVoteReply, VoterStatus};
use crate::output::Output;
use quorate_base::frame::history::{Compared, Findings, Seen, Summary};
use quorate_base::frame::members::ListedMember;
use quorate_base::generations::{Holding, Rivalry, Wait};
use quorate_base::mutants::Mutant;
use quorate_base::types::{Generation, Nanos, NodeId};

impl Controller {
    /// What this node holds, beside each other history that it hears.
    #[must_use]
    pub fn comparisons(&self, now: Nanos) -> Vec<Comparison> {
        let mut all = self.meetings.comparisons(now);
        // A meeting outlasts the moment at which this node joins the other side.
        all.retain(|it| it.generation != self.log_generation());
        all
    }

    /// The last [`Controller::comparisons`] since this node started, even with nodes that are now silent.
    #[must_use]
    pub fn last_comparisons(&self) -> Vec<Comparison> {
        self.meetings.last_comparisons(self.log_generation())
    }

    /// The only way in which another history restricts the election.
    pub(super) fn cue(&mut self, cue: &Cue) {
        self.election.permit(self.stance.handle(cue));
    }

    /// Keeps a starting node from campaigning before it has a verdict about each history that it hears.
    pub(super) fn await_verdicts(&mut self, now: Nanos) {
        self.cue(&Cue::Time(now));
        if self.histories.activity() == Activity::Starting
            && self.meetings.unjudged(now).any(|node| !self.has_removed(node))
        {
            // The next cycle decides again.
            self.cue(&Cue::Listen { until: now });
        }
    }

    /// Begins or prolongs a meeting with the sender of an election message, if it has another history.
    pub(super) fn meet(
        &mut self,
        from: SocketAddr,
        envelope: &Envelope,
        sender: &Sender,
        is_genuine: bool,
    ) {
        let own = self.election.promised().generation;
        let theirs = envelope.leadership.generation;
        let log = self.log_generation();
        // A node that has entered its leader's generation may still have the log of another.
        let is_other = theirs != own || (log.counter > 0 && log != theirs);
        let has_diverged = sender.notice.is_some_and(|notice| notice.diverged);
        if own.counter == 0 || theirs.counter == 0 || !(is_other || has_diverged) {
            return;
        }
        let hears = matches!(envelope.message, Message::Opinion(PreVoteReply { hears: true, .. }));
        let sign = is_genuine.then(|| Sign {
            is_compatible: self.validator.constants().difference(&sender.constants).is_none(),
            has_leader: theirs != own && (hears || sender.history.is_some()),
            lacks_facts: sender.history.map(|_| !sender.may_have_facts),
        });
        self.meetings.meet(self.now, (envelope.from, from), sign);
        self.await_verdicts(self.now);
    }

    pub(super) fn on_statement(
        &mut self,
        (node, from): (NodeId, SocketAddr),
        is_listed: bool,
        statement: &Statement,
    ) {
        if statement.log.generation != self.log_generation() {
            self.meetings.hear_rival(self.now, (node, from), statement);
        } else if is_listed {
            self.meetings.hear_member(self.now, node, statement);
        }
        if is_listed && statement.contests {
            self.histories.forget_leader(node);
        }
    }

    pub(super) fn on_compared(&mut self, now: Nanos, mut answer: Compared) {
        self.report_rival(now);
        if self.mutants.has(Mutant::ActivityDecides) {
            answer = Compared::NoFacts(self.log_generation());
        }
        let Some(question) = self.meetings.on_answer(&answer) else { return };
        let Compared::Facts(log, findings) = answer else { return };
        let (node, address) = question.peer;
        let general = self.statement(now, &log);
        if general.leader.is_none() && self.meetings.tells_members(now) {
            let members = self.members.list().members().map(ListedMember::node);
            let is_fellow =
                |it: &NodeId| *it != self.own && self.histories.apart(now, *it).is_none();
            for member in members.filter(is_fellow).collect::<Vec<_>>() {
                self.send(member, &Datagram::History(self.own, general));
            }
        }
        let their_leader = question.said.and_then(|it| it.leader).unwrap_or(node);
        let own = Statement {
            about: question.said.map_or(0, |it| it.log.key()),
            findings,
            has_removed: self.has_removed(node),
            recalls: self.overwrite.notice(self.members.list(), node).overwrites,
            ..general
        };
        let own = self.falsified(&own);
        if !self.meetings.lacks_facts(node) {
            self.outputs.push(Output::Send(address, Datagram::History(self.own, own)));
        }
        // The core has reported the conflict or the fence before this answer.
        let has_stopped = self.overwrite.conflict().is_some()
            || self.election.promised().generation.is_abandoned();
        if let Some(theirs) = self.meetings.conclude(&question, &own, has_stopped)
            && (!self.has_removed(their_leader) || self.mutants.has(Mutant::YieldToRemoved))
        {
            self.obey(now, &own, &theirs, their_leader);
        }
    }

    /// The part of this node's statement that is the same for every peer.
    fn statement(&mut self, now: Nanos, log: &Summary) -> Statement {
        let list = self.members.list();
        let is_outvoted = |member: &&ListedMember| {
            let returns = member.rejoins() && member.solo & ListedMember::OVERWRITTEN != 0;
            let had_vote = log.branch.is_forced() || self.members.configured().votes(member.node());
            !member.is_voter() && had_vote && !returns
        };
        let belongs = log.generation == self.election.promised().generation
            && !self.election.is_outlived()
            && !self.stance.has_yielded();
        let Holding { entry, end, .. } = self.holding();
        let mut statement = Statement {
            log: *log,
            entry,
            end,
            leader: self.speaks_for(),
            voters: list.members().filter(|it| it.is_voter()).map(ListedMember::node).collect(),
            outvoted: list.all().filter(is_outvoted).map(ListedMember::node).collect(),
            is_willing: belongs && self.election.standing() != VoterStatus::Stateless,
            is_clean: self.election.standing() == VoterStatus::Clean,
            contests: self.stance.contests(),
            is_serving: self.histories.activity() == Activity::Serving,
            ..Statement::default()
        };
        self.meetings.hear_member(now, self.own, &statement);
        let has_quorum = statement.leader.is_some()
            || self.meetings.could_elect(now, &self.overwrite.electorate(self.members.members()));
        statement.counts = belongs && has_quorum && !self.trails_leader(now);
        statement
    }

    /// Such a follower's log does not show its history's last command, so its leader decides.
    pub(super) fn trails_leader(&self, now: Nanos) -> bool {
        self.election.backs_leader(now)
            && !self.election.leads()
            && (self.catch_up.is_behind()
                || self.log_generation() != self.election.promised().generation
                || self.tail() < position(&self.shared.words().leader_commit))
    }

    fn obey(&mut self, now: Nanos, own: &Statement, theirs: &Statement, leader: NodeId) {
        let entered = self.election.promised().generation;
        let generation = theirs.log.generation;
        if entered.counter == 0 || entered == generation || self.trails_leader(now) {
            return;
        }
        let side = own.side(theirs);
        let mut other = theirs.side(own);
        // A command can overtake the verdict that stops its leader.
        other.is_serving &= !theirs.contests;
        let can_join = generation.outranks(entered);
        let joins_any = entered.is_abandoned() || self.mutants.has(Mutant::HighestGenerationWins);
        let has_old_log = own.log.generation != entered && !own.is_clean;
        match verdict(&side, &other) {
            _ if joins_any && can_join && theirs.is_healthy() => self.leave_for(now, generation),
            Verdict::End if can_join => self.leave_for(now, generation),
            Verdict::End if !has_old_log || may_discard(&side, &other) => {
                self.leave_for(now, entered.abandoned());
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
        if !self.mutants.has(Mutant::KeepSecondBootstrap) {
            let wait = Wait { own: self.election.promised(), leader, theirs, rivalry };
            // A follower's own leader steps down too, but seems alive for one more timeout.
            let until = self.now.plus(2 * self.election.leader_timeout_ns());
            self.cue(&Cue::Wait { wait, until });
        }
    }

    pub(super) fn leave_for(&mut self, now: Nanos, successor: Generation) {
        self.histories.leave();
        if self.election.can_leave_for(now, successor) {
            self.cue(&Cue::End(successor));
            self.election.enter_successor();
        }
    }

    /// Applies the planted bugs.
    fn falsified(&self, statement: &Statement) -> Statement {
        let mut statement = *statement;
        statement.has_removed &= !self.mutants.has(Mutant::YieldToRemoved);
        statement.counts |= self.mutants.has(Mutant::YieldToLeaderless);
        if self.mutants.has(Mutant::PreferEarlierChoice) {
            statement.findings = Findings::default();
            statement.outvoted.0 = 0;
        }
        statement
    }
}
