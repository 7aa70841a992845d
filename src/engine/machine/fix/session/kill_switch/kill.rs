//! Follows the cancels on a line. An operator's `fix cancel` or `fix kill` waits until the venue has ended
//! their orders, and a killed session stays connected for that long.
//!
//! A service need not repeat a cancel that is pending. So each order's cancel is followed from the start,
//! and the operator waits for the unanswered ones too. The `register` decides when an order has ended.
//! Below feature level 10, the `frozen` rules do.

use serde::{Deserialize, Serialize};

use super::register::{Effect, Register, Rules};
use crate::fix::outlet::may_cancel;
use crate::fix::session::dialling::dial::SUSPENDED;
use crate::fix::session::dialling::initiator::{Initiator, Kept};
use crate::fix::session::frozen::answers_replace;
use crate::fix::session::outbound::intake::STEP_MESSAGES;
use crate::fix::session::outbound::orders::NOTICES_MAX;
use crate::fix::session::outbound::queue::{OUTPUT_BYTES_MAX, Priority, label};
use crate::fix::session::turn::Turn;
use crate::fix::session::{Application, Sessions};
use crate::fix::wire::{SOH, find_field};
use crate::fix::{Message, tag};
use crate::service::IdentityName;
use crate::service::fix_acceptor::{Action, Ending, OpenCancels};
use crate::typed::{Cx, Machine};
use quorate_base::types::Timestamp;

/// The orders whose status one transaction may request.
const STEPS_MAX: usize = 64;

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(in crate::fix::session) struct Kill {
    /// The operator waits for each new cancel: during `fix cancel`, and from `fix kill` on.
    pub(in crate::fix::session) is_watching: bool,
    /// Cancels may be lost, or orders may be unknown so far, so the service must cancel once more.
    pub(in crate::fix::session) must_repeat: bool,
    /// The session's revision after the last of those commands.
    pub(super) revision: u64,
    /// The cancels for which the operator waits, and the refused ones among them. From feature level 10,
    /// only [`Initiator::kill`] fills them in.
    pub(in crate::fix::session) open: u64,
    pub(in crate::fix::session) refused: u64,
    /// The other unanswered cancels.
    pub(in crate::fix::session) unawaited: u64,
}

impl Kill {
    pub(in crate::fix::session) fn has_cancels(self) -> bool {
        self.open + self.unawaited > 0
    }

    pub(in crate::fix::session) fn is_unfinished(self) -> bool {
        self.open > 0 || self.is_watching && self.must_repeat
    }
}

/// The fields in which a cancel request agrees with its repeats: all but its own id, text and time.
pub(in crate::fix::session) fn meaning(cancel: &[u8]) -> String {
    let is_shared =
        |field: &&[u8]| ![b"11=", b"58=", b"60="].iter().any(|it| field.starts_with(*it));
    let mut meaning = String::with_capacity(cancel.len());
    for field in cancel.split(|&byte| byte == SOH).filter(is_shared) {
        match str::from_utf8(field) {
            Ok(text) if text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'=') => {
                meaning.push_str(text);
            }
            _ => meaning.push_str(&label(field)),
        }
        meaning.push('|');
    }
    meaning.pop();
    meaning
}

impl Initiator {
    pub(in crate::fix::session) fn kill(&self, name: IdentityName) -> Option<Kill> {
        let kill = self.line(name)?.kill;
        let (open, refused) = self.register.awaited(name).unwrap_or((kill.open, kill.refused));
        Some(Kill { open: open + self.intake.awaited(name), refused, ..kill })
    }

    pub(in crate::fix::session) fn watch_cancel(
        &mut self,
        name: IdentityName,
        fields: &[u8],
        rules: Rules,
        now: Timestamp,
    ) {
        // Declaring a request for information lets it pass a suspension, but it ends no order.
        if self.has_standard_answers(name)
            && !find_field(fields, tag::MSG_TYPE).is_some_and(may_cancel)
        {
            return;
        }
        if self.register.has(name) {
            // One of the command's own cancels may yet be merged with this one.
            let is_awaited = self.line(name).is_some_and(|line| line.kill.is_watching)
                || self.intake.awaited(name) > 0;
            self.register.enter_cancel(name, fields, is_awaited, rules, now);
        } else {
            self.open_cancel_for(name, fields);
        }
    }

    /// Has the operator wait for the unanswered cancels.
    fn start_wait(&mut self, name: IdentityName, rules: Rules, now: Timestamp) {
        self.await_cancels(name, true);
        let entries_max = if rules == Rules::Exact { STEP_MESSAGES } else { usize::MAX };
        self.register.start_wait(name, entries_max, now);
        self.intake.start_wait(name);
        // The queue may also hold mass cancels. The register follows the others already.
        let has_register = self.register.has(name);
        let is_followed = |fields: &[u8]| {
            has_register && matches!(find_field(fields, tag::MSG_TYPE), Some(b"F" | b"u"))
        };
        let waiting = self.queued(name).map(|(_, queued)| &queued.copy.fields);
        let waiting: Vec<_> = waiting
            .filter(|it| !is_followed(&it.0) && self.priority(name, &it.0) == Priority::Cancel)
            .cloned()
            .collect();
        for cancel in waiting {
            self.watch_cancel(name, &cancel.0, rules, now);
        }
    }

    pub(in crate::fix::session) fn note_given_up(&mut self, name: IdentityName, copy: &Kept) {
        if !self.register.has(name) {
            return self.chain_given_up(name, copy);
        }
        // The entries that a recovery has lost may have transmitted any message.
        let may_have_arrived = copy.offered_at.is_some() || self.awaits_fills(name);
        // The time only makes a step due, and that of the copy has passed.
        self.register.note_given_up(name, &copy.fields.0, may_have_arrived, copy.time);
    }

    /// The service learns that messages may have been lost.
    pub(in crate::fix::session) fn note_interruption(
        &mut self,
        name: IdentityName,
        now: Timestamp,
    ) {
        if !self.register.has(name) {
            return self.forget_lost_cancels(name);
        }
        let sent = self.pending(name, 0..=u64::MAX).map(|(_, copy)| copy);
        let all = sent.chain(self.queued(name).map(|(_, queued)| &queued.copy));
        let cancels = all.filter(|copy| self.priority(name, &copy.fields.0) == Priority::Cancel);
        let on_their_way = cancels.filter_map(|copy| Register::id_of(&copy.fields.0)).collect();
        self.register.note_loss(name, &on_their_way, now);
    }

    pub(in crate::fix::session) fn open_cancels(&self, name: IdentityName) -> Option<OpenCancels> {
        let kill = self.kill(name)?;
        let ids = self.register.awaited_ids(name).chain(self.awaited_cancels(name));
        let mut open = OpenCancels::new(name, kill.open, kill.refused, ids);
        self.add_verdict(&mut open);
        Some(open)
    }
}

impl Sessions {
    /// Whether a kill still needs the connection.
    pub(in crate::fix::session) fn is_killing(&self, name: IdentityName) -> bool {
        self.initiator.line(name).is_some_and(|line| {
            line.kill.is_watching
                && (self.initiator.awaits_venue(name) || self.initiator.has_waiting_cancel(name))
        })
    }

    /// Does the next part of an operator's command for many orders.
    pub(in crate::fix::session) fn step_command<M: Machine>(
        &mut self,
        cx: &mut Cx<'_, M>,
        name: IdentityName,
    ) {
        self.initiator.register.ask_again(name, STEP_MESSAGES, cx.time);
        self.step_intake(cx, name);
    }

    /// Takes the steps that are due for the orders in doubt, and arranges to be called again for the rest.
    fn resolve_doubts<M: Machine>(&mut self, cx: &mut Cx<'_, M>, name: IdentityName) {
        if self.initiator.register.next_due(name).is_none() {
            return;
        }
        // The answers that a queued cancel or a resend will bring may settle them.
        if self.initiator.has_waiting_cancel(name) || self.has_gap(name) {
            return;
        }
        let may_ask = !self.initiator.is_counted(name);
        let repeats = self.is_killing(name);
        for steps in 0.. {
            let Some((time, serial)) = self.initiator.register.next_due(name) else { return };
            // A full backlog would roll back the venue's message. Its next one makes a new attempt.
            if self.initiator.is_nearly_full(name) {
                return;
            }
            if cx.time < time || steps == STEPS_MAX || cx.published_bytes() > OUTPUT_BYTES_MAX {
                return self.wake(cx, name, time.max(cx.time));
            }
            for request in self.initiator.register.step(name, serial, may_ask, repeats, cx.time) {
                self.queue_message(cx, name, &request, true);
            }
        }
    }

    pub(in crate::fix::session) fn must_stay_offline(&self, name: IdentityName) -> bool {
        self.is_suspended(name) && !self.is_killing(name)
    }
}

fn ask_for_cancels<A: Application>(turn: &mut Turn<'_, '_, A>) -> Ending {
    let mut ending = Ending::Done;
    turn.service.sessions().start_collecting(turn.cx, turn.name);
    turn.with_headroom(|turn| ending = turn.cancel());
    turn.service.sessions().finish_collecting(turn.cx, turn.name);
    ending
}

impl<A: Application> Turn<'_, '_, A> {
    /// Has the service cancel its orders, and follows those cancels.
    pub(in crate::fix::session) fn cancel_on_line(&mut self) -> Ending {
        let name = self.name;
        if self.keeps_evidence() {
            self.withdraw_orders();
            self.service.sessions().give_up_queued_orders(name);
        }
        // The service must know which orders and replacements the venue will never get.
        self.service.sessions().expire_queued(name, self.cx.time);
        for _ in 0..=self.service.sessions().unconfirmed(name) / NOTICES_MAX {
            if self.cx.published_bytes() <= OUTPUT_BYTES_MAX {
                self.announce();
            }
        }
        let is_suspended = self.service.sessions().is_suspended(name);
        // Each repeat of a kill would otherwise store all cancels once more.
        let is_postponed = is_suspended && self.service.sessions().initiator.intake.count(name) > 0;
        let must_repeat = self.may_lack_reports() || is_postponed;
        let revision = self.service.sessions().control(name).revision;
        self.change_line(|line| {
            line.kill = Kill { is_watching: true, must_repeat, revision, ..line.kill };
        });
        let initiator = &mut self.service.sessions().initiator;
        initiator.start_verdict(name, self.cx.time);
        initiator.start_wait(name, Rules::of(self.cx), self.cx.time);
        let ending = if is_postponed { Ending::Done } else { ask_for_cancels(self) };
        self.change_line(|line| line.kill.is_watching = is_suspended);
        ending
    }

    /// Applies a message of the venue to the open cancels. Returns whether it only answers a status
    /// request of the register, of which the service knows nothing.
    pub(in crate::fix::session) fn follow_cancels(&mut self, message: Message<'_>) -> bool {
        let name = self.name;
        let now = self.cx.time;
        let Some(kill) = self.service.sessions().initiator.kill(name) else { return false };
        // The order may now have another id than the one that was canceled.
        if kill.open > 0 && answers_replace(message) {
            if kill.is_watching {
                self.repeat_kill();
            } else if message.kind() == "9" {
                // Repeating `fix cancel` would also cancel the orders that were entered since.
                self.service.sessions().initiator.refuse_original(name, message);
            }
        }
        let base = self.party().base;
        let initiator = &mut self.service.sessions().initiator;
        let effect = if initiator.register.has(name) {
            initiator.register.take(name, message, base, Rules::of(self.cx), now)
        } else {
            initiator.take_without_register::<A>(name, message, now);
            Effect::None
        };
        if matches!(effect, Effect::Accepted | Effect::AcceptedForAll) {
            initiator.start_sweep(name, now);
        }
        if effect == Effect::AcceptedForAll {
            initiator.trust_verdict(name);
        }
        if message.kind() == "8" {
            initiator.extend_sweep(name, now);
        }
        effect == Effect::Private
    }

    pub(in crate::fix::session) fn may_lack_reports(&mut self) -> bool {
        self.service.sessions().has_gap(self.name) || self.is_recovering()
    }

    /// Whether no Logon has been accepted since the last recovery of the cluster.
    pub(in crate::fix::session) fn is_recovering(&mut self) -> bool {
        self.party().generation != self.cx.stream_generation()
            || self.dial().is_some_and(|dial| dial.may_be_behind)
    }

    /// Has a kill that is under way ask the service for its cancels again.
    pub(in crate::fix::session) fn repeat_kill(&mut self) {
        if self.service.sessions().is_killing(self.name) {
            self.change_line(|line| line.kill.must_repeat = true);
        }
    }

    /// Completes an operator's command.
    pub(in crate::fix::session) fn operate_line(&mut self, action: Action) {
        if matches!(action, Action::Resume | Action::LogOut) {
            self.change_line(|line| line.kill.is_watching = false);
        }
        if matches!(action, Action::SetNumbers { inbound: 1.., .. }) {
            self.service.sessions().initiator.note_missed_reports(self.name);
        }
        if action == Action::Resume {
            self.service.sessions().initiator.await_cancels(self.name, false);
            self.service.sessions().initiator.register.end_wait(self.name, false);
            self.service.sessions().initiator.intake.end_wait(self.name);
            self.service.sessions().initiator.drop_verdict(self.name, self.cx.time);
        }
        if !matches!(action, Action::LogOut | Action::Suspend) {
            self.change_line(|line| line.retry.is_hurried = true);
        }
        self.service.sessions().release_queued(self.cx, self.name);
        self.continue_kill();
    }

    /// Logs a suspended session out once its cancels are answered.
    pub(in crate::fix::session) fn continue_kill(&mut self) {
        let name = self.name;
        self.service.sessions().wake_for_step(self.cx, name);
        self.review_verdict();
        if self.service.sessions().is_logged_on(name) {
            self.service.sessions().resolve_doubts(self.cx, name);
        }
        if self.service.sessions().initiator.register.take_repeat(name) {
            self.repeat_kill();
        }
        let sessions = self.service.sessions();
        if !sessions.is_suspended(name) || !sessions.is_logged_on(name) {
            return;
        }
        // The answers that are on their way make most of the repeats needless.
        let is_quiet = sessions.unconfirmed(name) == 0;
        let keeps_evidence = sessions.initiator.keeps_evidence(name);
        let is_answered = |kill: Kill| kill.open == if keeps_evidence { kill.refused } else { 0 };
        let is_due =
            |kill: Kill| kill.is_watching && kill.must_repeat && (is_quiet || is_answered(kill));
        if sessions.initiator.kill(name).is_some_and(is_due) && !self.may_lack_reports() {
            self.change_line(|line| line.kill.must_repeat = false);
            ask_for_cancels(self);
            self.review_verdict();
            self.service.sessions().resolve_doubts(self.cx, name);
        }
        let is_watching = self.line().is_some_and(|line| line.kill.is_watching);
        let sessions = self.service.sessions();
        if sessions.is_killing(name) {
            return;
        }
        match sessions.initiator.sweep_ends_at(name, self.cx.time).filter(|_| is_watching) {
            Some(time) => sessions.wake(self.cx, name, time),
            None => self.log_out(SUSPENDED),
        }
    }
}
