//! Follows the cancels on a line. An operator's `fix cancel` or `fix kill` waits until the venue has ended
//! their orders, and a killed session stays connected for that long.
//!
//! A service need not repeat a cancel that is pending. So each order's cancel is followed from the start,
//! and the operator waits for the unanswered ones too.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::dial::SUSPENDED;
use super::initiator::{COPIES_MAX, Initiator};
use super::orders::NOTICES_MAX;
use super::queue::{OUTPUT_BYTES_MAX, Priority, label};
use super::turn::Turn;
use super::{Application, PlantedBug, Sessions, is_planted};
use crate::fix::wire::{SOH, find_field};
use crate::fix::{Message, tag};
use crate::service::IdentityName;
use crate::service::fix_acceptor::{Action, Ending, OpenCancels};
use crate::typed::OrderedMap;

/// What names the subject of a cancel, from the most specific. The numbers are `OrigCrossID`, `ListID`
/// and `QuoteID`.
const ID_TAGS: [u32; 6] = [tag::ORIG_CL_ORD_ID, tag::ORDER_ID, tag::CL_ORD_ID, 551, 66, 117];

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
    pub(super) fn is_unfinished(self) -> bool {
        self.open > 0 || self.is_watching && self.must_repeat
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct OpenCancel {
    /// The `ClOrdID` of the newest request, which is all that some answers have.
    request: Option<String>,
    /// An operator waits for it.
    is_awaited: bool,
    is_refused: bool,
    /// It cancels a list, quotes or all orders.
    is_for_many: bool,
}

/// Whether the answers to this cancel can be understood here. Those to a declared type cannot.
fn is_standard(cancel: &[u8]) -> bool {
    Priority::of(cancel, &[]) == Priority::Cancel
}

fn subject(cancel: &[u8]) -> String {
    // The answer about one order of a batch must not stand for the others.
    if !is_standard(cancel) {
        return label(cancel.split(|&byte| byte == SOH).next().unwrap_or_default());
    }
    // A repeated mass cancel has another id, but the same scope.
    if cancel.starts_with(b"35=q\x01") {
        let is_scope =
            |field: &&[u8]| ![b"11=", b"58=", b"60="].iter().any(|it| field.starts_with(*it));
        return cancel
            .split(|&byte| byte == SOH)
            .filter(is_scope)
            .map(label)
            .collect::<Vec<_>>()
            .join("|");
    }
    let mut tags = ID_TAGS.into_iter().chain([tag::MSG_TYPE]);
    label(tags.find_map(|tag| find_field(cancel, tag)).unwrap_or_default())
}

/// Returns whether a message of the venue ends its subject or refuses to, if it does either.
fn ends_order(answer: Message<'_>) -> Option<bool> {
    let status = answer.text(tag::ORD_STATUS);
    let reason = answer.number(tag::CXL_REJ_REASON);
    // Filled, done for the day, canceled, rejected or expired.
    let is_final = matches!(status, Some("2" | "3" | "4" | "8" | "C"));
    match answer.kind() {
        "8" => is_final.then_some(true),
        // Another cancel is pending, or this is the answer to a replace request.
        "9" if status == Some("6") || reason == Some(3) || answers_replace(answer) => None,
        // Some venues state "rejected" for the request itself, so the order must be too late or unknown.
        "9" if matches!(status, None | Some("8")) => Some(matches!(reason, Some(0 | 1))),
        "9" => Some(is_final),
        "r" => Some(answer.text(tag::MASS_CANCEL_RESPONSE) != Some("0")),
        // `ListOrderStatus` is "all done".
        "N" => (answer.number(431) == Some(6)).then_some(true),
        // `QuoteStatus` is not "rejected".
        "b" | "AI" => Some(answer.number(297) != Some(5)),
        "3" | "j" => Some(false),
        _ => None,
    }
}

/// Whether a message that ends its subject does so without showing that the venue has known it.
fn is_denial(answer: Message<'_>) -> bool {
    matches!((answer.kind(), answer.text(tag::ORD_STATUS)), ("8" | "9", Some("8")) | ("9", None))
}

/// Whether the venue has just accepted a mass cancel with this subject for all orders. A resent report
/// may answer a request that later orders have followed.
fn ends_all_orders(subject: &str, answer: Message<'_>) -> bool {
    // An instrument, a side, a trading session or a market narrows the request.
    let narrows = |field: &str| {
        matches!(field.split_once('='), Some(("48" | "54" | "55" | "336" | "1300" | "1301", _)))
    };
    answer.text(tag::MASS_CANCEL_RESPONSE) == Some("7")
        && !answer.flag(tag::POSS_DUP_FLAG)
        && !answer.flag(tag::POSS_RESEND)
        && subject.split('|').any(|field| field == "530=7")
        && !subject.split('|').any(narrows)
}

fn answers_replace(answer: Message<'_>) -> bool {
    match answer.kind() {
        "8" => answer.text(tag::EXEC_TYPE) == Some("5"),
        "9" => answer.number(tag::CXL_REJ_RESPONSE_TO) == Some(2),
        _ => answer.text(tag::REF_MSG_TYPE) == Some("G"),
    }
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

    fn open_cancel(&mut self, name: IdentityName, id: String, cancel: OpenCancel) {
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

    /// A cancel that names a refused replacement leaves the original order live.
    fn refuse_original(&mut self, name: IdentityName, refusal: Message<'_>) -> Option<()> {
        let original = label(refusal.get(tag::ORIG_CL_ORD_ID)?);
        let cancel = self.cancels.get(&(name, label(refusal.get(tag::CL_ORD_ID)?)))?.clone();
        if cancel.is_awaited && !self.cancels.contains_key(&(name, original.clone())) {
            self.open_cancel(
                name,
                original,
                OpenCancel { request: None, is_refused: true, ..cancel },
            );
        }
        Some(())
    }

    /// Looks for the answer to an open cancel in a message of the venue.
    fn take_cancel_answer(&mut self, name: IdentityName, answer: Message<'_>) {
        if self.line(name).is_none_or(|line| line.kill.open + line.kill.unawaited == 0) {
            return;
        }
        let Some(is_ended) = ends_order(answer) else { return };
        // One order's report does not answer the mass cancel whose `ClOrdID` it has.
        let is_report = answer.kind() == "8";
        let named = |tag| answer.get(tag).map(label);
        let own_id = named(tag::CL_ORD_ID).or_else(|| named(tag::BUSINESS_REJECT_REF_ID));
        let by_request = own_id.and_then(|id| self.cancel_subjects.get(&(name, id)).cloned());
        let number = answer.number(tag::REF_SEQ_NUM).unwrap_or_default();
        let rejected = self.pending(name, number..=number).next().map(|(_, copy)| &copy.fields.0);
        let by_number =
            rejected.filter(|it| self.priority(name, it) == Priority::Cancel).map(|it| subject(it));
        // The venue's `OrderID` could equal the `ClOrdID` of another order, so it is not compared.
        let by_name = ID_TAGS.into_iter().filter(|&tag| tag != tag::ORDER_ID).find_map(named);
        // Some venues reject a cancel or a replace request by a report. Reason 5 is "unknown order".
        let rejects_request = answer.text(tag::EXEC_TYPE) == Some("8")
            && answer.number(tag::ORD_REJ_REASON) != Some(5)
            && (by_request.is_some() || by_name != named(tag::CL_ORD_ID));
        let found = [by_request, by_number, by_name].into_iter().flatten().find(|id| {
            let cancel = self.cancels.get(&(name, id.clone()));
            cancel.is_some_and(|it| !(is_report && it.is_for_many))
        });
        let Some(id) = found else { return };
        let Some(cancel) = self.close_cancel(name, &id) else { return };
        if !is_ended || rejects_request {
            if cancel.is_awaited {
                self.open_cancel(name, id, OpenCancel { is_refused: true, ..cancel });
            }
        } else if ends_all_orders(&id, answer) {
            self.trust_verdict(name);
        } else if is_denial(answer) {
            self.chains.note_void(name, &id);
            if cancel.is_awaited {
                self.await_aliases(name, &id);
            }
        } else {
            self.chains.note_report(name, &id, true);
        }
    }

    /// The venue does not know the id that a cancel has named, so the operator waits for the order's others.
    fn await_aliases(&mut self, name: IdentityName, id: &str) {
        for alias in self.chains.aliases(name, id) {
            let missed = OpenCancel {
                request: None,
                is_awaited: true,
                is_refused: true,
                is_for_many: false,
            };
            let cancel = self.close_cancel(name, &alias).unwrap_or(missed);
            self.open_cancel(name, alias, OpenCancel { is_awaited: true, ..cancel });
        }
    }

    /// Takes what a message of the venue shows about the ids of an order.
    fn follow_chain(&mut self, name: IdentityName, message: Message<'_>) -> Option<()> {
        let id = label(message.get(tag::CL_ORD_ID)?);
        match message.kind() {
            "9" if answers_replace(message) => self.chains.note_void(name, &id),
            "8" if is_denial(message) => self.chains.note_void(name, &id),
            "8" => {
                if let Some(replaced) =
                    message.get(tag::ORIG_CL_ORD_ID).filter(|_| answers_replace(message))
                {
                    self.chains.note_void(name, &label(replaced));
                }
                self.chains.note_report(name, &id, ends_order(message).is_some());
            }
            _ => {}
        }
        Some(())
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
            let is_live = !matches!(message.text(tag::ORD_STATUS), Some("2" | "3" | "4" | "C"));
            if kill.is_watching {
                self.repeat_kill();
            } else if message.kind() == "9" && is_live {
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
        initiator.take_cancel_answer(name, message);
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
        if !self.service.sessions().is_killing(name) {
            self.log_out(SUSPENDED);
        }
    }
}
