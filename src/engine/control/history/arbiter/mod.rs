//! Owns what a node knows about other histories, and decides what that means for its own.
//!
//! # An example
//!
//! Nodes 1 and 2 of three fail. The operator runs a forced recovery on node 0, which opens a new
//! generation and logs a plan: "the commands of the old generation are given up, until now". Later
//! nodes 1 and 2 return with their disks. The cluster now has two histories.
//!
//! 1. Node 1 receives an election message of the new generation. It does not campaign until it has a
//!    verdict, but it still votes (`HistoryUpdate::on_message`).
//! 2. Nodes 0 and 1 each ask their core for a summary of the log, and send it to each other as a
//!    statement. Each core then compares the other's summary with its own log
//!    (`HistoryUpdate::on_compared`).
//! 3. Both nodes evaluate `rule::verdict` on the same two statements. The plan covers the last command
//!    of node 1, so node 0 continues, and node 1 enters the new generation.
//! 4. If nodes 1 and 2 had taken a command after the plan, and no side were serving, neither history
//!    would win. Each node would store that it waits, and would elect no leader.
//! 5. `HistoryView::next_step` then names the command with which the operator chooses.
//!
//! | File | Job |
//! |---|---|
//! | `messages.rs` | takes what election messages and statements say about their senders |
//! | `verdicts.rs` | writes this node's statement, and carries out each verdict |
//! | `older_logs.rs` | decides instead if a log is below feature level 8 |
//! | `view.rs` | answers questions, and changes nothing |
//! | `advice.rs` | chooses the operator's next step |
//!
//! # Invariants
//!
//! * Another history restricts the election only through `HistoryUpdate::cue`.

mod advice;
mod messages;
mod older_logs;
mod verdicts;
mod view;

use core::sync::atomic::Ordering::Relaxed;

pub use self::view::{Resistance, Surplus};

use super::meetings::Meetings;
use super::stance::{Cue, Stance};
use crate::election::Election;
use crate::event::{CatchUpFailure, Event};
use crate::forced_recovery::ancestry::Ancestry;
use crate::forced_recovery::overwrite::{Modes, Overwrite};
use crate::forced_recovery::precedence::Activity;
use crate::membership::changes::Changes;
use crate::monitor::histories::Histories;
use crate::monitor::view::View;
use crate::output::{Output, Outputs, Report};
use quorate_base::generations::Wait;
use quorate_base::link::{
    ControlToCore, CoreToControl, SharedWords, TransferNotice, TransferRefusal,
};
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{Nanos, NodeId, Timestamp};

/// Time between two reports of the same trouble, ns.
const REPORT_NS: u64 = 60 * Nanos::SECOND;

/// See the [module](self).
#[derive(Debug)]
pub(crate) struct Arbiter {
    own: NodeId,
    histories: Histories,
    ancestry: Ancestry,
    meetings: Meetings,
    stance: Stance,
    /// The last reading of this node's wall clock.
    wall_time: Option<Timestamp>,
    /// The core's last refusal of a transfer was because the source's log does not continue its own.
    has_refused_log: bool,
    incomplete_report_at: Nanos,
    rival_report_at: Option<Nanos>,
    /// The last [`ControlToCore::RefuseReads`], so that only a change is sent.
    core_refuses_reads: bool,
    mutants: Mutants,
}

/// The parts of the node that the arbiter only reads.
#[derive(Clone, Copy)]
pub(crate) struct NodeState<'a> {
    pub(crate) now: Nanos,
    pub(crate) members: &'a Changes,
    pub(crate) overwrite: &'a Overwrite,
    pub(crate) view: &'a View,
    pub(crate) words: &'a SharedWords,
    /// The node is catching up.
    pub(crate) is_behind: bool,
    pub(crate) is_removed: bool,
}

/// Answers questions about this node's history, as of the controller's last input.
#[derive(Clone, Copy)]
pub struct HistoryView<'a> {
    arbiter: &'a Arbiter,
    election: &'a Election,
    node: NodeState<'a>,
}

/// Takes the inputs that can restrict the election.
pub(crate) struct HistoryUpdate<'a> {
    arbiter: &'a mut Arbiter,
    election: &'a mut Election,
    outputs: &'a mut Outputs,
    node: NodeState<'a>,
}

impl Arbiter {
    pub(crate) fn new(
        own: NodeId,
        leader_timeout_ns: u64,
        modes: &Modes,
        ancestry: Ancestry,
        mutants: Mutants,
    ) -> Self {
        let histories = Histories::new(leader_timeout_ns, modes.activity);
        Self {
            own,
            meetings: Meetings::new(histories.memory_ns()),
            histories,
            ancestry,
            stance: Stance::new(modes.wait),
            wall_time: None,
            has_refused_log: false,
            incomplete_report_at: Nanos(0),
            rival_report_at: None,
            core_refuses_reads: false,
            mutants,
        }
    }

    pub(crate) const fn view<'a>(
        &'a self,
        election: &'a Election,
        node: NodeState<'a>,
    ) -> HistoryView<'a> {
        HistoryView { arbiter: self, election, node }
    }

    pub(crate) const fn update<'a>(
        &'a mut self,
        election: &'a mut Election,
        outputs: &'a mut Outputs,
        node: NodeState<'a>,
    ) -> HistoryUpdate<'a> {
        HistoryUpdate { arbiter: self, election, outputs, node }
    }

    pub(crate) const fn histories(&self) -> &Histories {
        &self.histories
    }

    pub(crate) const fn set_wall_time(&mut self, time: Timestamp) {
        self.wall_time = Some(time);
    }

    pub(crate) fn on_core(&mut self, notification: &CoreToControl) {
        self.histories.on_core(notification);
        match *notification {
            // Other notices can follow the refusal before the catch-up's failure is polled.
            CoreToControl::Lane(TransferNotice::Refuses { why, .. }) => {
                self.has_refused_log = why == TransferRefusal::Log;
            }
            CoreToControl::Succeeded(succession) => self.ancestry.add(succession),
            _ => {}
        }
    }

    /// Returns whether the event shows that the leader cannot continue this node's log.
    pub(crate) fn on_catch_up(&mut self, event: &Event, election: &Election) -> bool {
        // A restore can end a term with entries of its own, which the search cannot see.
        let is_unusable = matches!(
            *event,
            Event::CatchUpFailed { from, why: CatchUpFailure::Refused } if election.is_led_by(from)
        ) && self.has_refused_log
            && (election.superseded_by().is_some() || election.is_copying());
        if is_unusable {
            self.histories.diverge();
        }
        self.histories.on_catch_up(event);
        is_unusable
    }

    pub(crate) const fn on_wait_stored(&mut self, wait: Option<Wait>) {
        self.stance.on_stored(wait);
    }
}

impl HistoryUpdate<'_> {
    const fn view(&self) -> HistoryView<'_> {
        HistoryView { arbiter: self.arbiter, election: self.election, node: self.node }
    }

    fn cue(&mut self, cue: &Cue) {
        self.election.permit(self.arbiter.stance.handle(cue));
    }

    /// Keeps this node from campaigning for this long.
    pub(crate) fn listen(&mut self, duration_ns: u64) {
        self.cue(&Cue::Listen { until: self.node.now.plus(duration_ns) });
    }

    /// Keeps a starting node from campaigning before it has a verdict about each history that it hears.
    pub(crate) fn await_verdicts(&mut self) {
        let now = self.node.now;
        self.cue(&Cue::Time(now));
        if self.arbiter.histories.activity() == Activity::Starting
            && self.arbiter.meetings.unjudged(now).any(|node| !self.view().has_removed(node))
        {
            // The next cycle decides again.
            self.listen(0);
        }
    }

    pub(crate) fn tick(&mut self) {
        let now = self.node.now;
        self.follow_leader();
        if let Some(record) = self.arbiter.stance.record(now)
            && !self.arbiter.mutants.has(Mutant::ForgetWait)
        {
            self.outputs.push(Output::Store(record));
        }
        if let Some(question) = self.arbiter.meetings.tick(now) {
            self.outputs.push(Output::ToCore(question));
        }
        let view = self.view();
        let is_outside =
            self.node.is_removed || view.wait().is_some() || view.awaited_leader().is_some();
        if core::mem::replace(&mut self.arbiter.core_refuses_reads, is_outside) != is_outside {
            self.outputs.push(Output::ToCore(ControlToCore::RefuseReads(is_outside)));
        }
        self.report_incomplete();
        self.report_other_history();
    }

    /// A leader of this node's own history makes that history active, and can end a wait.
    fn follow_leader(&mut self) {
        let now = self.node.now;
        let is_led = self.election.hears(now) && !self.election.is_outlived();
        if is_led && self.arbiter.stance.wait().is_none() {
            self.arbiter.histories.raise_activity(Activity::Idle);
            let commands = self.node.words.commands_applied.load(Relaxed);
            if self.arbiter.histories.count_commands(commands) {
                // Until the followers know this, they would store a wait for any rival that starts.
                self.election.announce_soon();
            }
        }
        self.cue(&Cue::Promised(self.election.promised()));
        if is_led && !self.election.leads() {
            self.cue(&Cue::Follows(now));
        }
    }

    fn report_other_history(&mut self) {
        let now = self.node.now;
        let led = self.node.view.quorum().then_some(self.election.promised().generation);
        if let Some(report) = self.arbiter.histories.tick(now, led) {
            self.outputs.report(report);
        }
        // A diverged node has its own report.
        let why = self.view().superseded().filter(|_| !self.arbiter.histories.has_diverged());
        if let Some(report) = self.arbiter.histories.report_superseded(now, why) {
            self.outputs.report(report);
        }
    }

    /// The first report waits, because a bootstrap or an election may begin only when the last voter answers.
    fn report_incomplete(&mut self) {
        let now = self.node.now;
        let Some(incomplete) = self.view().incomplete() else {
            let earliest = now.plus(self.arbiter.histories.memory_ns());
            self.arbiter.incomplete_report_at = self.arbiter.incomplete_report_at.max(earliest);
            return;
        };
        if now >= self.arbiter.incomplete_report_at && self.view().superseded().is_none() {
            self.arbiter.incomplete_report_at = now.plus(REPORT_NS);
            self.outputs.report(Report::Incomplete(incomplete));
        }
    }

    /// The first report waits, because a node whose commands were never committed joins by itself.
    fn report_rival(&mut self) {
        let now = self.node.now;
        let Some(rival) = self.view().rival_history() else {
            self.arbiter.rival_report_at = None;
            return;
        };
        let first = now.plus(self.arbiter.histories.memory_ns());
        let due = self.arbiter.rival_report_at.get_or_insert(first);
        if now >= *due {
            *due = now.plus(REPORT_NS);
            self.outputs.report(Report::RivalHistory(rival));
        }
    }
}
