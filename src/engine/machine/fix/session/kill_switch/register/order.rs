//! One order, with each `ClOrdID` under which it may be live. A proof strikes ids, and the order has
//! ended when none is left.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::answer::{Answer, Refers};
use super::{Item, Key, Keys, Number, Shelf};
use crate::fix::order_state::states_one_day;
use crate::fix::{OrderState, tag};
use quorate_base::types::Timestamp;

/// An order that a cancel may have overtaken has this long to be reported as cancelled.
const REPORT_TIME: Duration = Duration::from_secs(2);
const IDS_MAX: usize = 16;
const PROBES_MAX: usize = IDS_MAX + 4;
/// Ends the description of an order without a known `ClOrdID`, if the venue requires that field.
pub(super) const PLACEHOLDER: &str = "11=NONE\x01";
/// The time of a request that is still in the queue.
pub(super) const QUEUED: Timestamp = Timestamp(u64::MAX / 2);
/// That of a request which was given up with its connection, and waits in no risk check any more.
pub(super) const GIVEN_UP: Timestamp = Timestamp(0);

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[allow(clippy::struct_excessive_bools)] // the flags are independent
pub(super) struct Order {
    /// In the order of their requests.
    pub(super) ids: Vec<Id>,
    /// The cancels and status requests without a final answer, oldest first.
    pub(super) probes: Vec<Probe>,
    /// The fields that a status request repeats, such as the symbol and the side.
    pub(super) description: String,
    pub(super) is_for_one_day: bool,
    /// The register has not seen its new order, so its ids are only what a later request has stated.
    pub(super) is_adopted: bool,
    /// It has had more unanswered replace requests than `ids` has room for.
    pub(super) has_lost_ids: bool,
    /// It had ended before its cancel. Any answer that does not call it live confirms that.
    pub(super) is_rechecked: bool,
    /// A new cancel may succeed: the last one has been given up, or may have crossed a request that the
    /// venue has answered since.
    pub(super) has_moved: bool,
    /// The operator waits only because a mass cancel, or one with only an `OrderID`, may have overtaken it.
    pub(super) is_overtaken: bool,
    /// A cancel of another order has had the same `ClOrdID` as one of its own, which therefore proves nothing.
    pub(super) shares_cancel_id: bool,
    pub(super) wait: Wait,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[allow(clippy::struct_field_names)] // `OrderID` is the name in FIX
pub(super) struct Id {
    /// It is empty if only the `OrderID` is known.
    pub(super) text: String,
    /// Some venues change it with each replacement.
    pub(super) order_id: Option<String>,
    /// When its request was sent, until the venue has accepted or refused that.
    pub(super) unanswered_since: Option<Timestamp>,
    pub(super) number: Option<Number>,
    /// A replace request has given it to the order.
    pub(super) is_replacement: bool,
    pub(super) is_struck: bool,
    /// The venue has accepted a later order with the same text.
    pub(super) is_superseded: bool,
}

/// A request whose answer may show the state of an order.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Probe {
    pub(super) kind: ProbeKind,
    pub(super) own_id: Option<String>,
    /// How it names the order.
    pub(super) named: Option<String>,
    pub(super) order_id: Option<String>,
    pub(super) sent_at: Timestamp,
    pub(super) number: Option<Number>,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum ProbeKind {
    Cancel,
    /// Its `OrigClOrdID` is no id of the order, so a venue that looks it up finds nothing.
    CancelWithPlaceholder,
    /// The cancel has the `ClOrdID` of an unanswered request, and the venue has refused one of the two.
    CancelOrItsOrder,
    Status,
    /// The service has asked too, and therefore gets the answer.
    SharedStatus,
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) enum Wait {
    #[default]
    None,
    /// A cancel is unanswered. A service need not repeat it, so a later command waits for it too.
    Followed,
    /// An operator waits for the order. At the given time, its status is requested.
    Doubted(Timestamp),
    /// The status has been requested, and the answers are expected until the given time.
    Asked(Timestamp),
    /// The order is live, or the venue gives no proof.
    Refused,
}

impl Wait {
    pub(super) fn is_awaited(self) -> bool {
        !matches!(self, Self::None | Self::Followed)
    }
}

impl Probe {
    pub(super) fn is_cancel(&self) -> bool {
        matches!(self.kind, ProbeKind::Cancel | ProbeKind::CancelWithPlaceholder)
    }

    pub(super) fn is_status(&self) -> bool {
        matches!(self.kind, ProbeKind::Status | ProbeKind::SharedStatus)
    }

    fn is_echoed_in(&self, answer: &Answer<'_>) -> bool {
        self.named.is_some() && self.named == answer.original
    }

    fn is_overdue(&self, now: Timestamp) -> bool {
        self.sent_at + OrderState::ANSWER_TIME <= now
    }
}

impl Id {
    pub(super) fn is(&self, text: Option<&String>) -> bool {
        text == Some(&self.text)
    }

    /// Until when its request may wait in a risk check.
    pub(super) fn checked_until(&self) -> Option<Timestamp> {
        self.unanswered_since.map(|since| since + OrderState::ANSWER_TIME)
    }
}

/// What the register knows about the ids in a message.
#[derive(Clone, Copy)]
pub(super) struct Naming {
    /// One of them is an alias of the order.
    pub(super) is_alias: bool,
    /// Another order that has not ended has the same `ClOrdID`.
    pub(super) is_shared: bool,
    /// The message may as well be about another order.
    pub(super) is_vague: bool,
}

/// The request that a message answers.
enum Subject {
    Id(usize),
    Probe(usize),
}

impl Order {
    pub(super) fn has_ended(&self) -> bool {
        self.ids.iter().all(|id| id.is_struck) && !self.has_lost_ids
    }

    pub(super) fn is_nameless(&self) -> bool {
        self.ids.iter().all(|id| id.text.is_empty())
    }

    /// A cancel that has not named it may have been meant for it, so it needs a proof too.
    pub(super) fn overtake(&mut self, now: Timestamp) {
        if !self.wait.is_awaited() {
            self.wait = Wait::Doubted(now + REPORT_TIME);
            self.is_overtaken = true;
            self.has_moved = true;
        }
    }

    pub(super) fn has_id(&self, text: Option<&String>) -> bool {
        self.ids.iter().any(|id| id.is(text))
    }

    pub(super) fn checked_until(&self) -> Option<Timestamp> {
        self.ids.iter().filter_map(Id::checked_until).max()
    }

    pub(super) fn shelf(&self) -> Shelf {
        match self.wait {
            Wait::Refused => Shelf::Refused,
            Wait::Doubted(_) | Wait::Asked(_) => Shelf::Awaited,
            Wait::Followed => Shelf::Followed,
            Wait::None if self.has_ended() => Shelf::Ended,
            Wait::None if self.checked_until().is_some() => Shelf::Unanswered,
            Wait::None => Shelf::Resting,
        }
    }

    pub(super) fn add_keys(&self, keys: &mut Keys) {
        for id in &self.ids {
            if !id.is_superseded && !id.text.is_empty() {
                keys.push(Key::client(&id.text));
            }
            keys.extend(id.order_id.as_ref().map(Key::venue));
            keys.extend(id.number.map(Key::Number));
        }
        for probe in &self.probes {
            keys.extend(probe.own_id.as_ref().map(Key::probe));
            // The reject of a status request may have nothing but that id.
            let is_superseded =
                |text: &String| self.ids.iter().any(|id| id.is_superseded && id.text == *text);
            keys.extend(
                probe
                    .named
                    .as_ref()
                    .filter(|it| probe.is_status() && is_superseded(it))
                    .map(Key::probe),
            );
            keys.extend(probe.number.map(Key::Number));
        }
        if let Wait::Doubted(time) | Wait::Asked(time) = self.wait {
            keys.push(Key::Due(time));
        }
        keys.extend(self.is_overtaken.then_some(Key::Overtaken));
    }

    /// The id that an operator is shown.
    pub(super) fn name(&self) -> &str {
        let id = self.ids.iter().find(|id| !id.is_struck).or(self.ids.last());
        match id {
            Some(Id { text, order_id: Some(order_id), is_superseded, .. })
                if text.is_empty() || *is_superseded =>
            {
                order_id
            }
            _ => id.map_or("", |id| &id.text),
        }
    }

    /// Returns true once if the order has outlived a cancel that was given up or crossed another request.
    pub(super) fn take_escape(&mut self) -> bool {
        self.wait == Wait::Refused && !self.has_ended() && core::mem::take(&mut self.has_moved)
    }

    /// Ends the wait for an order that has ended. Of any other, turns the struck ids into aliases.
    pub(super) fn tidy(&mut self, serial: u64) -> Vec<Item> {
        if self.has_ended() && !self.is_rechecked {
            self.wait = Wait::None;
        }
        self.is_overtaken &= self.wait.is_awaited();
        if self.ids.iter().all(|id| id.is_struck) {
            return Vec::new();
        }
        self.is_rechecked = false;
        let struck: Vec<_> = self.ids.extract_if(.., |id| id.is_struck).collect();
        let alias = |Id { text, order_id, is_superseded, .. }| {
            let id =
                Some(text).filter(|it| !it.is_empty() && !is_superseded && !self.has_id(Some(it)));
            let order_id =
                order_id.filter(|it| self.ids.iter().all(|id| id.order_id.as_ref() != Some(it)));
            (id.is_some() || order_id.is_some()).then_some(Item::Alias {
                id,
                order_id,
                order: serial,
            })
        };
        struck.into_iter().filter_map(alias).collect()
    }

    pub(super) fn add_id(&mut self, text: String) {
        if self.ids.len() >= IDS_MAX {
            // The first id stays, because the order is live under it if all replacements are refused.
            self.ids.remove(1);
            self.has_lost_ids = true;
        }
        let is_replacement = !self.ids.is_empty();
        // Most orders never get a second one, and the register holds many orders.
        self.ids.reserve_exact(1);
        self.ids.push(Id { text, is_replacement, unanswered_since: Some(QUEUED), ..Id::default() });
    }

    pub(super) fn add_probe(&mut self, probe: Probe) {
        // A lost request would take the answer to this one. A cancel may only be slow, so it stays
        // beside a status request.
        let is_kept = |earlier: &Probe| earlier.is_cancel() && probe.is_status();
        self.probes.retain(|earlier| is_kept(earlier) || !earlier.is_overdue(probe.sent_at));
        self.probes.retain(|earlier| earlier.kind != ProbeKind::CancelOrItsOrder);
        if self.probes.len() >= PROBES_MAX {
            self.probes.remove(0);
        }
        self.probes.reserve_exact(1);
        self.probes.push(probe);
    }

    pub(super) fn strike(&mut self, at: usize) {
        let id = &mut self.ids[at];
        id.is_struck = true;
        id.unanswered_since = None;
        id.number = None;
    }

    /// An answer under this id shows that the venue has replaced all earlier ones.
    fn strike_through(&mut self, at: usize) {
        (0..=at).for_each(|earlier| self.strike(earlier));
        self.has_lost_ids &= at == 0;
    }

    /// The request for an id has got its final answer, which may have been what the operator waits for.
    pub(super) fn note_move(&mut self, now: Timestamp) {
        self.has_moved = self.wait != Wait::None;
        let has_cancel = self.probes.iter().any(Probe::is_cancel);
        if matches!(self.wait, Wait::Doubted(_)) && !has_cancel && !self.is_overtaken {
            self.wait = Wait::Doubted(now);
        }
    }

    /// Returns whether the message only answers a status request of the register.
    pub(super) fn take(&mut self, answer: &Answer<'_>, naming: Naming, now: Timestamp) -> bool {
        let Some(state) = answer.state(self.is_for_one_day) else { return false };
        let is_unnamed = self.shares_cancel_id && !naming.is_alias && !self.is_named_in(answer);
        // A reject's `RefSeqNum` names its request, whatever ids that shares with others.
        let is_numbered =
            answer.number.is_some() && self.probes.iter().any(|it| it.number == answer.number);
        let is_vague = !is_numbered && (is_unnamed || naming.is_vague);
        let state = if is_vague { OrderState::Refused } else { state };
        match self.subject(answer) {
            Some(Subject::Id(at)) => {
                self.strike(at);
                self.note_move(now);
            }
            Some(Subject::Probe(at)) => {
                let is_vague = !is_numbered
                    && self.fits_other_question(at, answer)
                    && matches!(
                        state,
                        OrderState::Unknown | OrderState::Ended | OrderState::Filled
                    );
                let state = if is_vague { OrderState::Refused } else { state };
                let probe = self.probes.remove(at);
                let twin = self.unanswered(probe.own_id.as_ref());
                match twin {
                    Some(twin) if probe.kind == ProbeKind::CancelOrItsOrder => self.strike(twin),
                    // A second refusal then shows that both requests are refused.
                    Some(twin)
                        if answer.may_refuse_new_order()
                            && !naming.is_shared
                            && self.probes.is_empty()
                            && self.ids[twin].unanswered_since != Some(GIVEN_UP) =>
                    {
                        self.probes
                            .push(Probe { kind: ProbeKind::CancelOrItsOrder, ..probe.clone() });
                    }
                    _ => {}
                }
                self.take_probe_answer(&probe, state, now);
                return probe.kind == ProbeKind::Status && !probe.is_overdue(now);
            }
            None if answer.is_refusal => self.take_late_rejection(answer, state),
            None => self.take_report(answer, state, naming.is_alias, now),
        }
        false
    }

    fn unanswered(&self, text: Option<&String>) -> Option<usize> {
        self.ids.iter().position(|id| id.is(text) && id.unanswered_since.is_some())
    }

    pub(super) fn awaits(&self, text: Option<&String>) -> bool {
        self.unanswered(text).is_some()
    }

    /// The cancel or the status request that the message answers.
    pub(super) fn answered_probe(&self, answer: &Answer<'_>) -> Option<&Probe> {
        match self.subject(answer)? {
            Subject::Probe(at) => self.probes.get(at),
            Subject::Id(_) => None,
        }
    }

    fn is_named_in(&self, answer: &Answer<'_>) -> bool {
        let has_order_id = |id: &Id| id.order_id.is_some() && id.order_id == answer.order_id;
        self.has_id(answer.own_id.as_ref())
            || self.has_id(answer.original.as_ref())
            || self.ids.iter().any(has_order_id)
    }

    /// Whether the message may as well answer a cancel with the same id that names the order differently.
    fn fits_other_question(&self, at: usize, answer: &Answer<'_>) -> bool {
        let probe = &self.probes[at];
        let is_echoed = probe.is_echoed_in(answer);
        let alike = self.probes.iter().filter(|it| it.is_cancel() && it.own_id == probe.own_id);
        let mut alike = alike.filter(|it| !is_echoed || it.is_echoed_in(answer));
        probe.is_cancel()
            && alike.any(|it| it.named != probe.named || it.order_id != probe.order_id)
    }

    /// Finds the request that the message refuses, or the status request that it answers.
    fn subject(&self, answer: &Answer<'_>) -> Option<Subject> {
        if !answer.is_refusal && answer.refers != Refers::Status {
            return None;
        }
        let own = answer.own_id.as_ref();
        let probe =
            |test: &dyn Fn(&Probe) -> bool| self.probes.iter().position(test).map(Subject::Probe);
        let id = |test: &dyn Fn(&Id) -> bool| self.ids.iter().position(test).map(Subject::Id);
        let is_named = |probe: &Probe| match &probe.named {
            None => probe.order_id == answer.order_id,
            named => *named == answer.own_id || *named == answer.original,
        };
        let status = || probe(&|it| it.is_status() && is_named(it));
        let is_own = |probe: &Probe| own.is_some() && probe.own_id.as_ref() == own;
        let cancel =
            || probe(&|it| is_own(it) && it.is_echoed_in(answer)).or_else(|| probe(&is_own));
        // Some venues answer a cancel under the id of its order.
        let echoed = || probe(&|it| it.is_cancel() && self.has_id(own) && is_named(it));
        let entry = || self.unanswered(own).map(Subject::Id);
        // The reject of a duplicate order must not be taken for the answer to a status request.
        let reason = answer.message.number(tag::ORD_REJ_REASON);
        let unknown = || status().filter(|_| answer.message.kind() != "8" || reason == Some(5));
        let numbered = answer.number.and_then(|_| {
            id(&|it| it.number == answer.number).or_else(|| probe(&|it| it.number == answer.number))
        });
        numbered.or_else(|| match answer.refers {
            Refers::Status => status(),
            Refers::Cancel => cancel().or_else(echoed),
            Refers::Entry => entry(),
            Refers::Unstated => cancel().or_else(entry).or_else(unknown).or_else(echoed),
            Refers::Other => None,
        })
    }

    /// Whether a venue that looks up the request's `ClOrdID` finds nothing, even if the order is live.
    fn has_placeholder(&self, probe: &Probe) -> bool {
        probe.kind == ProbeKind::CancelWithPlaceholder
            || probe.is_status() && probe.named.is_none() && self.description.ends_with(PLACEHOLDER)
    }

    /// Until when a status request with a placeholder may get its answer.
    pub(super) fn placeholder_asked_until(&self) -> Option<Timestamp> {
        let asked = self.probes.iter().filter(|it| it.is_status() && self.has_placeholder(it));
        asked.map(|it| it.sent_at + OrderState::ANSWER_TIME).max()
    }

    fn take_probe_answer(&mut self, probe: &Probe, state: OrderState, now: Timestamp) {
        // The venue may look up either id, so the answer counts only where they agree.
        let target = self.ids.iter().position(|id| {
            (probe.named.is_none() || id.is(probe.named.as_ref()))
                && (probe.order_id.is_none() || id.order_id == probe.order_id)
        });
        let is_early =
            |at: usize| self.ids[at].checked_until().is_some_and(|time| probe.sent_at < time);
        match (state, target) {
            // The answer may be about an earlier order with the same `ClOrdID`.
            (_, Some(0)) if is_early(0) => {}
            (OrderState::Filled | OrderState::Ended, Some(at)) => self.strike_through(at),
            (OrderState::Unknown, Some(at)) if !self.has_placeholder(probe) && !is_early(at) => {
                self.strike(at);
            }
            (OrderState::Live | OrderState::Cancelling, _) if self.is_rechecked => {
                self.revive(target.unwrap_or(0));
            }
            _ => {}
        }
        self.is_rechecked = false;
        if self
            .probes
            .iter()
            .any(|other| if probe.is_status() { other.is_status() } else { other.is_cancel() })
        {
            return;
        }
        // The venue may have looked up the placeholder, so only a request without it can bring a proof.
        if state == OrderState::Unknown
            && probe.is_status()
            && self.has_placeholder(probe)
            && self.probes.is_empty()
            && self.wait.is_awaited()
        {
            self.description.truncate(self.description.len() - PLACEHOLDER.len());
            self.wait = Wait::Doubted(now);
            return;
        }
        let is_checked = self.checked_until().is_some_and(|time| now < time);
        self.wait = match (self.wait, state) {
            (Wait::None, _) | (Wait::Followed, OrderState::Cancelling) => self.wait,
            (Wait::Followed, _) if probe.is_cancel() => Wait::None,
            (Wait::Followed, _) => self.wait,
            (_, OrderState::Cancelling) => Wait::Doubted(now + OrderState::ANSWER_TIME),
            (_, OrderState::Live) if probe.is_cancel() && !is_checked => Wait::Refused,
            _ if probe.is_cancel() => Wait::Doubted(now),
            // A slow venue has yet to come to the cancel.
            (Wait::Asked(_), OrderState::Live) if self.probes.iter().any(Probe::is_cancel) => {
                Wait::Doubted(now + OrderState::ANSWER_TIME)
            }
            (Wait::Asked(_), _) => Wait::Refused,
            _ => self.wait,
        };
    }

    /// A venue may reject an order that it has accepted.
    fn take_late_rejection(&mut self, answer: &Answer<'_>, state: OrderState) {
        let is_duplicate = answer.message.number(tag::ORD_REJ_REASON) == Some(6);
        if answer.message.kind() == "8"
            && state == OrderState::Refused
            && answer.original.is_none()
            && !is_duplicate
            && let Some(at) = self.ids.iter().position(|id| id.is(answer.own_id.as_ref()))
        {
            self.strike(at);
        }
    }

    fn take_report(
        &mut self,
        report: &Answer<'_>,
        state: OrderState,
        names_alias: bool,
        now: Timestamp,
    ) {
        let own = report.own_id.as_ref();
        let is_status = report.refers == Refers::Status;
        let event = report.message.text(tag::EXEC_TYPE);
        let is_replaced = event == Some("5") && !is_status;
        // Only the venue's reports can show the `TimeInForce` of such an order, which a replacement may change.
        if self.is_adopted {
            let stated = states_one_day(|tag| report.message.get(tag));
            self.is_for_one_day = stated.unwrap_or(self.is_for_one_day && !is_replaced);
        }
        // The register lacks a request from lost entries.
        if let Some(id) = own.filter(|_| is_replaced && !names_alias && !self.has_id(own)) {
            self.add_id(id.clone());
        }
        // A replace request may keep the `ClOrdID`.
        let replacement = self.unanswered(own).filter(|_| is_replaced);
        let named = replacement.or_else(|| self.ids.iter().position(|id| id.is(own)));
        let cancel = self.probes.iter().position(|it| own.is_some() && it.own_id.as_ref() == own);
        if let Some(at) = named.filter(|_| !is_status && state != OrderState::Refused) {
            self.note_acceptance(at, report, now);
        }
        let target =
            named.or_else(|| self.ids.iter().position(|id| id.is(report.original.as_ref())));
        let target = target.or((!names_alias).then_some(0));
        match (state, target, cancel) {
            // The venue has carried out the cancel, so it will refuse the replace requests that are left.
            (OrderState::Ended, _, Some(at)) if named.is_none() && !is_status => {
                self.probes.remove(at);
                self.strike_through(self.ids.len() - 1);
                self.has_lost_ids = false;
                self.is_rechecked = false;
            }
            (OrderState::Filled | OrderState::Ended, Some(at), _) => {
                self.strike_through(at);
                self.is_rechecked = false;
            }
            // A bust has opened the order again, or a risk check has taken very long.
            (OrderState::Live | OrderState::Cancelling, Some(at), _)
                if self.has_ended()
                    && !report.message.flag(tag::POSS_RESEND)
                    && report.message.decimal(tag::LEAVES_QTY, 0) != Some(0) =>
            {
                self.revive(at);
            }
            _ => {}
        }
    }

    fn note_acceptance(&mut self, at: usize, report: &Answer<'_>, now: Timestamp) {
        let event = report.message.text(tag::EXEC_TYPE);
        let status = report.message.text(tag::ORD_STATUS);
        let id = &mut self.ids[at];
        if report.order_id.is_some() && !matches!(event, Some("6" | "E")) {
            id.order_id.clone_from(&report.order_id);
        }
        if id.unanswered_since.is_none() {
            return;
        }
        if matches!(event, Some("6" | "A" | "E")) || status == Some("A") {
            id.unanswered_since = Some(now);
            return;
        }
        id.unanswered_since = None;
        id.number = None;
        self.probes.retain(|probe| probe.kind != ProbeKind::CancelOrItsOrder);
        if let Some(earlier) = at.checked_sub(1) {
            self.strike_through(earlier);
            self.has_lost_ids = false;
        }
        self.note_move(now);
    }

    fn revive(&mut self, at: usize) {
        self.ids[at].is_struck = false;
        self.is_rechecked = false;
    }
}
