//! Follows the cancels on a line. An operator's `fix cancel` or `fix kill` waits until the venue has ended
//! their orders, and a killed session stays connected for that long.
//!
//! A service need not repeat a cancel that is pending. So each order's cancel is followed from the start,
//! and the operator waits for the unanswered ones too.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::answers::answers_replace;
use super::dial::SUSPENDED;
use super::initiator::{COPIES_MAX, Initiator};
use super::orders::NOTICES_MAX;
use super::queue::{OUTPUT_BYTES_MAX, Priority, label};
use super::turn::Turn;
use super::{Application, PlantedBug, Sessions, is_planted};
use crate::fix::outlet::may_cancel;
use crate::fix::wire::{SOH, find_field};
use crate::fix::{Message, tag};
use crate::service::IdentityName;
use crate::service::fix_acceptor::{Action, Ending, OpenCancels};
use crate::typed::OrderedMap;

/// What names the subject of a cancel, from the most specific. The numbers are `OrigCrossID`, `ListID`
/// and `QuoteID`.
pub(super) const ID_TAGS: [u32; 6] =
    [tag::ORIG_CL_ORD_ID, tag::ORDER_ID, tag::CL_ORD_ID, 551, 66, 117];

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Kill {
    /// The operator waits for each new cancel: during `fix cancel`, and from `fix kill` on.
    pub(super) is_watching: bool,
    /// Cancels may be lost, or orders may be unknown so far, so the service must cancel once more.
    pub(super) must_repeat: bool,
    /// The session's revision after the last of those commands.
    revision: u64,
    /// The cancels for which the operator waits, and the refused ones among them.
    open: u64,
    refused: u64,
    /// The other unanswered cancels.
    unawaited: u64,
}

impl Kill {
    pub(super) fn has_cancels(self) -> bool {
        self.open + self.unawaited > 0
    }

    pub(super) fn is_unfinished(self) -> bool {
        self.open > 0 || self.is_watching && self.must_repeat
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct OpenCancel {
    /// The `ClOrdID` of the newest request, which is all that some answers have.
    pub(super) request: Option<String>,
    /// An operator waits for it.
    pub(super) is_awaited: bool,
    pub(super) is_refused: bool,
    /// It cancels a list, quotes or all orders.
    pub(super) is_for_many: bool,
}

/// Whether the answers to this cancel can be understood here. Those to a declared type cannot.
fn is_standard(cancel: &[u8]) -> bool {
    Priority::of(cancel, &[]) == Priority::Cancel
}

/// The fields in which a cancel request agrees with its repeats: all but its own id, text and time.
pub(super) fn meaning(cancel: &[u8]) -> String {
    let is_shared =
        |field: &&[u8]| ![b"11=", b"58=", b"60="].iter().any(|it| field.starts_with(*it));
    cancel.split(|&byte| byte == SOH).filter(is_shared).map(label).collect::<Vec<_>>().join("|")
}

pub(super) fn subject(cancel: &[u8]) -> String {
    // The answer about one order of a batch must not stand for the others.
    if !is_standard(cancel) {
        return label(cancel.split(|&byte| byte == SOH).next().unwrap_or_default());
    }
    // A repeated mass cancel has another id, but the same scope.
    if cancel.starts_with(b"35=q\x01") {
        return meaning(cancel);
    }
    let mut tags = ID_TAGS.into_iter().chain([tag::MSG_TYPE]);
    label(tags.find_map(|tag| find_field(cancel, tag)).unwrap_or_default())
}

fn ids_of(
    all: &OrderedMap<(IdentityName, String), OpenCancel>,
    name: IdentityName,
    is_awaited: bool,
) -> impl Iterator<Item = &String> {
    let cancels = all.range((name, String::new())..).take_while(move |(key, _)| key.0 == name);
    cancels.filter(move |(_, cancel)| cancel.is_awaited == is_awaited).map(|(key, _)| &key.1)
}

impl Initiator {
    pub(super) fn watch_cancel(&mut self, name: IdentityName, fields: &[u8]) {
        let Some(kill) = self.line(name).map(|line| line.kill) else { return };
        // Declaring a request for information lets it pass a suspension, but it ends no order.
        if self.has_level_9(name) && !find_field(fields, tag::MSG_TYPE).is_some_and(may_cancel) {
            return;
        }
        let id = subject(fields);
        let is_for_many = !matches!(find_field(fields, tag::MSG_TYPE), Some(b"F" | b"u"));
        let was_awaited = self.close_cancel(name, &id).is_some_and(|earlier| earlier.is_awaited);
        let is_awaited = was_awaited || kill.is_watching && kill.open < 3 * COPIES_MAX;
        // Many venues never answer the cancel of a list or of quotes, which must not fail a later kill.
        if is_awaited || !is_for_many && kill.open + kill.unawaited < COPIES_MAX {
            let request =
                find_field(fields, tag::CL_ORD_ID).filter(|_| is_standard(fields)).map(label);
            self.open_cancel(
                name,
                id,
                OpenCancel { request, is_awaited, is_refused: false, is_for_many },
            );
        }
    }

    /// Starts or ends the operator's wait for all unanswered cancels.
    pub(super) fn await_cancels(&mut self, name: IdentityName, is_awaited: bool) {
        for id in ids_of(&self.cancels, name, !is_awaited).cloned().collect::<Vec<_>>() {
            if let Some(cancel) = self.close_cancel(name, &id)
                && !cancel.is_refused
                && !cancel.is_for_many
            {
                self.open_cancel(name, id, OpenCancel { is_awaited, ..cancel });
            }
        }
    }

    /// The service has said that their orders have ended.
    pub(super) fn close_awaited_cancels(&mut self, name: IdentityName) {
        for id in ids_of(&self.cancels, name, true).cloned().collect::<Vec<_>>() {
            self.close_cancel(name, &id);
        }
    }

    pub(super) fn open_cancel(&mut self, name: IdentityName, id: String, cancel: OpenCancel) {
        self.lines.update(&name, |line| {
            line.kill.open += u64::from(cancel.is_awaited);
            line.kill.unawaited += u64::from(!cancel.is_awaited);
            line.kill.refused += u64::from(cancel.is_refused);
        });
        if let Some(request) = cancel.request.clone() {
            self.cancel_subjects.insert((name, request), id.clone());
        }
        self.cancels.insert((name, id), cancel);
    }

    pub(super) fn close_cancel(&mut self, name: IdentityName, id: &str) -> Option<OpenCancel> {
        let cancel = self.cancels.remove(&(name, id.to_owned()))?;
        self.lines.update(&name, |line| {
            line.kill.open -= u64::from(cancel.is_awaited);
            line.kill.unawaited -= u64::from(!cancel.is_awaited);
            line.kill.refused -= u64::from(cancel.is_refused);
        });
        if let Some(request) = cancel.request.clone() {
            self.cancel_subjects.remove(&(name, request));
        }
        Some(cancel)
    }

    /// After the service has learned of a loss, forgets the cancels whose answers may never come. They would
    /// fail every later kill. Those that are still on their way, or that an operator waits for, remain.
    pub(super) fn forget_lost_cancels(&mut self, name: IdentityName) {
        let mut lost: BTreeSet<_> = ids_of(&self.cancels, name, false).cloned().collect();
        if lost.is_empty() {
            return;
        }
        let sent = self.pending(name, 0..=u64::MAX).map(|(_, copy)| copy);
        for copy in sent.chain(self.queued(name).map(|(_, queued)| &queued.copy)) {
            if self.priority(name, &copy.fields.0) == Priority::Cancel {
                lost.remove(&subject(&copy.fields.0));
            }
        }
        for id in lost {
            self.close_cancel(name, &id);
        }
    }

    /// The same for one message that the service gets back.
    pub(super) fn forget_undelivered_cancel(&mut self, name: IdentityName, message: Message<'_>) {
        let request = (name, label(message.get(tag::CL_ORD_ID).unwrap_or_default()));
        if let Some(id) = self.cancel_subjects.get(&request).cloned()
            && self.cancels.get(&(name, id.clone())).is_some_and(|cancel| !cancel.is_awaited)
        {
            self.close_cancel(name, &id);
        }
    }

    /// Whether the operation with this revision still waits for the venue.
    pub(super) fn is_unfinished(&self, name: IdentityName, revision: u64) -> bool {
        self.line(name).is_some_and(|line| line.kill.revision == revision)
            && self.lacks_evidence(name)
    }

    pub(super) fn open_cancels(&self, name: IdentityName) -> Option<OpenCancels> {
        let kill = self.line(name)?.kill;
        let ids = ids_of(&self.cancels, name, true).map(String::as_str);
        let mut open = OpenCancels::new(name, kill.open, kill.refused, ids);
        self.add_verdict(&mut open);
        Some(open)
    }
}

impl Sessions {
    /// Whether a kill still needs the connection.
    pub(super) fn is_killing(&self, name: IdentityName) -> bool {
        self.initiator.line(name).is_some_and(|line| {
            line.kill.is_watching
                && (self.initiator.awaits_venue(name)
                    || self.initiator.head(name, Priority::Cancel).is_some())
        })
    }

    pub(super) fn must_stay_offline(&self, name: IdentityName) -> bool {
        self.is_suspended(name) && !self.is_killing(name)
    }
}

impl<A: Application> Turn<'_, '_, A> {
    /// Has the service cancel its orders, and follows those cancels.
    pub(super) fn cancel_on_line(&mut self) -> Ending {
        let name = self.name;
        if self.has_level_8() {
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
        let must_repeat = self.may_lack_reports();
        let revision = self.service.sessions().control(name).revision;
        self.change_line(|line| {
            line.kill = Kill { is_watching: true, must_repeat, revision, ..line.kill };
        });
        let initiator = &mut self.service.sessions().initiator;
        initiator.start_verdict(name, self.cx.time);
        initiator.await_cancels(name, true);
        // The queue may also hold mass cancels.
        let waiting = initiator.queued(name).map(|(_, queued)| &queued.copy.fields);
        let waiting: Vec<_> = waiting
            .filter(|it| initiator.priority(name, &it.0) == Priority::Cancel)
            .cloned()
            .collect();
        for cancel in waiting {
            initiator.watch_cancel(name, &cancel.0);
        }
        let mut ending = Ending::Done;
        self.with_headroom(|turn| ending = turn.cancel());
        let is_suspended = self.service.sessions().is_suspended(name);
        self.change_line(|line| line.kill.is_watching = is_suspended);
        ending
    }

    /// Applies a message of the venue to the open cancels.
    pub(super) fn follow_cancels(&mut self, message: Message<'_>) {
        let name = self.name;
        let Some(kill) = self.line().map(|line| line.kill) else { return };
        // The order may now have another id than the one that was canceled.
        if kill.open > 0 && answers_replace(message) {
            if kill.is_watching {
                self.repeat_kill();
            } else if message.kind() == "9" {
                // Repeating `fix cancel` would also cancel the orders that were entered since.
                self.service.sessions().initiator.refuse_original(name, message);
            }
        }
        let initiator = &mut self.service.sessions().initiator;
        if is_planted::<A>(PlantedBug::TrustUnknownOrder) {
            initiator.chains.forget(name);
        }
        if initiator.chains.has_links() {
            initiator.follow_chain(name, message);
        }
        initiator.take_cancel_answer(name, message, self.cx.time);
        if message.kind() == "8" {
            initiator.extend_sweep(name, self.cx.time);
        }
    }

    pub(super) fn may_lack_reports(&mut self) -> bool {
        self.service.sessions().has_gap(self.name) || self.is_recovering()
    }

    /// Whether no Logon has been accepted since the last recovery of the cluster.
    pub(super) fn is_recovering(&mut self) -> bool {
        self.party().generation != self.cx.stream_generation()
            || self.dial().is_some_and(|dial| dial.may_be_behind)
    }

    /// Has a kill that is under way ask the service for its cancels again.
    pub(super) fn repeat_kill(&mut self) {
        if self.service.sessions().is_killing(self.name) {
            self.change_line(|line| line.kill.must_repeat = true);
        }
    }

    /// Completes an operator's command.
    pub(super) fn operate_line(&mut self, action: Action) {
        if matches!(action, Action::Resume | Action::LogOut) {
            self.change_line(|line| line.kill.is_watching = false);
        }
        if matches!(action, Action::SetNumbers { inbound: 1.., .. }) {
            self.service.sessions().initiator.note_missed_reports(self.name);
        }
        if action == Action::Resume {
            self.service.sessions().initiator.await_cancels(self.name, false);
            self.service.sessions().initiator.drop_verdict(self.name, self.cx.time);
        }
        if !matches!(action, Action::LogOut | Action::Suspend) {
            self.change_line(|line| line.retry.is_hurried = true);
        }
        self.service.sessions().release_queued(self.cx, self.name);
        self.continue_kill();
    }

    /// Logs a suspended session out once its cancels are answered.
    pub(super) fn continue_kill(&mut self) {
        let name = self.name;
        self.review_verdict();
        let sessions = self.service.sessions();
        if !sessions.is_suspended(name) || !sessions.is_logged_on(name) {
            return;
        }
        // The answers that are on their way make most of the repeats needless.
        let is_quiet = sessions.unconfirmed(name) == 0;
        let has_level_8 = sessions.initiator.has_level_8(name);
        let is_answered = |kill: Kill| kill.open == if has_level_8 { kill.refused } else { 0 };
        let is_due =
            |kill: Kill| kill.is_watching && kill.must_repeat && (is_quiet || is_answered(kill));
        if self.line().is_some_and(|line| is_due(line.kill)) && !self.may_lack_reports() {
            self.change_line(|line| line.kill.must_repeat = false);
            self.with_headroom(|turn| _ = turn.cancel());
            self.review_verdict();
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
