//! Applies a venue's answers to the open cancels of a line, and to the ids of its orders.

use super::super::dialling::initiator::Initiator;
use super::super::outbound::queue::{Priority, label};
use super::cancels::{ID_TAGS, OpenCancel, subject};
use crate::fix::session::{Application, PlantedBug, is_planted};
use crate::fix::wire::find_field;
use crate::fix::{Message, OrderNews, tag};
use crate::service::IdentityName;
use quorate_base::types::Timestamp;

/// The reading below feature level 9, by which stored logs replay. It takes some answers for an end
/// that do not state one.
fn read_without_standard_answers(answer: Message<'_>) -> Option<OrderNews> {
    let status = answer.text(tag::ORD_STATUS);
    let reason = answer.number(tag::CXL_REJ_REASON);
    let is_final = matches!(status, Some("2" | "3" | "4" | "C"));
    let ended_if = |is_ended| if is_ended { OrderNews::Ended } else { OrderNews::Refused };
    match answer.kind() {
        "8" if status == Some("8") => Some(OrderNews::Gone),
        "8" => is_final.then_some(OrderNews::Ended),
        "9" if status == Some("6") || reason == Some(3) || answers_replace(answer) => None,
        "9" if matches!(status, None | Some("8")) && matches!(reason, Some(0 | 1)) => {
            Some(OrderNews::Gone)
        }
        "9" => Some(ended_if(is_final)),
        "r" => Some(ended_if(answer.text(tag::MASS_CANCEL_RESPONSE) != Some("0"))),
        "b" | "AI" => Some(ended_if(answer.number(297) != Some(5))),
        _ => OrderNews::of(answer),
    }
}

/// The `MassCancelRequestType` in the subject of a mass cancel.
fn scope(subject: &str) -> Option<&str> {
    subject.split('|').find_map(|field| field.strip_prefix("530="))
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

/// Whether the venue has accepted a mass cancel only for other orders than those of the request.
fn changes_scope(subject: &str, answer: Message<'_>) -> bool {
    let scopes = scope(subject).zip(answer.text(tag::MASS_CANCEL_RESPONSE));
    scopes.is_some_and(|(requested, accepted)| accepted != requested && accepted != "7")
}

pub(in crate::fix::session) fn answers_replace(answer: Message<'_>) -> bool {
    match answer.kind() {
        "8" => answer.text(tag::EXEC_TYPE) == Some("5"),
        "9" => answer.number(tag::CXL_REJ_RESPONSE_TO) == Some(2),
        _ => answer.text(tag::REF_MSG_TYPE) == Some("G"),
    }
}

impl Initiator {
    /// Applies a message of the venue on a line that has no register.
    pub(in crate::fix::session) fn take_without_register<A: Application>(
        &mut self,
        name: IdentityName,
        message: Message<'_>,
        now: Timestamp,
    ) {
        if is_planted::<A>(PlantedBug::TrustUnknownOrder) {
            self.chains.forget(name);
        }
        if self.chains.has_links() {
            self.follow_chain(name, message);
        }
        self.take_cancel_answer(name, message, now);
    }

    fn read(&self, name: IdentityName, answer: Message<'_>) -> Option<OrderNews> {
        if self.has_standard_answers(name) {
            OrderNews::of(answer)
        } else {
            read_without_standard_answers(answer)
        }
    }

    /// A cancel that names a refused replacement leaves the original order live, unless that has ended.
    pub(in crate::fix::session) fn refuse_original(
        &mut self,
        name: IdentityName,
        refusal: Message<'_>,
    ) -> Option<()> {
        match refusal.text(tag::ORD_STATUS) {
            Some("2" | "4" | "C") => return None,
            Some("3") if !self.has_standard_answers(name) => return None,
            _ => {}
        }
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
    pub(in crate::fix::session) fn take_cancel_answer(
        &mut self,
        name: IdentityName,
        answer: Message<'_>,
        now: Timestamp,
    ) {
        if self.line(name).is_none_or(|line| !line.kill.has_cancels()) {
            return;
        }
        let Some(news) = self.read(name, answer) else { return };
        let has_standard_answers = self.has_standard_answers(name);
        // One order's report does not answer the mass cancel whose `ClOrdID` it has.
        let is_report = answer.kind() == "8";
        let named = |tag| answer.get(tag).map(label);
        let own_id = named(tag::CL_ORD_ID).or_else(|| named(tag::BUSINESS_REJECT_REF_ID));
        let by_request = own_id.and_then(|id| self.cancel_subjects.get(&(name, id)).cloned());
        let is_requested = by_request.is_some();
        let number = answer.number(tag::REF_SEQ_NUM).unwrap_or_default();
        let rejected = self.pending(name, number..=number).next().map(|(_, copy)| &copy.fields.0);
        let by_number =
            rejected.filter(|it| self.priority(name, it) == Priority::Cancel).map(|it| subject(it));
        // The venue's `OrderID` could equal the `ClOrdID` of another order, so it is not compared.
        let by_name = ID_TAGS.into_iter().filter(|&tag| tag != tag::ORDER_ID).find_map(named);
        // Some venues reject a cancel or a replace request by a report. Reason 5 is "unknown order".
        let rejects_request = answer.text(tag::EXEC_TYPE) == Some("8")
            && answer.number(tag::ORD_REJ_REASON) != Some(5)
            && (is_requested || by_name != named(tag::CL_ORD_ID));
        let found = [by_request, by_number, by_name].into_iter().flatten().find(|id| {
            let cancel = self.cancels.get(&(name, id.clone()));
            cancel.is_some_and(|it| !(is_report && it.is_for_many))
        });
        let Some(id) = found else { return };
        // A replace request may continue the order. The cancel was sent later, so its own answer will show.
        if has_standard_answers
            && is_report
            && !is_requested
            && news != OrderNews::Ended
            && (news == OrderNews::Refused || !self.chains.aliases(name, &id).is_empty())
        {
            return;
        }
        let Some(cancel) = self.close_cancel(name, &id) else { return };
        let is_partial = news == OrderNews::Accepted && changes_scope(&id, answer);
        if news == OrderNews::Refused || rejects_request || is_partial {
            if cancel.is_awaited {
                self.open_cancel(name, id, OpenCancel { is_refused: true, ..cancel });
            }
            return;
        }
        if news == OrderNews::Accepted && cancel.is_awaited {
            self.start_sweep(name, now);
        }
        if ends_all_orders(&id, answer) {
            self.trust_verdict(name);
        } else if matches!(news, OrderNews::Gone | OrderNews::Filled) {
            self.chains.note_void(name, &id);
            // A reject states the last id that the venue has accepted, and that one's status.
            if let Some(accepted) = named(tag::ORIG_CL_ORD_ID).filter(|_| has_standard_answers) {
                self.chains.note_void(name, &accepted);
            }
            if cancel.is_awaited {
                self.await_aliases(name, &id);
            }
        } else {
            self.chains.note_report(name, &id, true);
        }
    }

    /// Nothing can trade under the id that a cancel has named, so the operator waits for the order's others.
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
    pub(in crate::fix::session) fn follow_chain(
        &mut self,
        name: IdentityName,
        message: Message<'_>,
    ) -> Option<()> {
        let news = self.read(name, message);
        if matches!(message.kind(), "3" | "j") && self.has_standard_answers(name) {
            return self.void_rejected_replacement(name, message);
        }
        let id = label(message.get(tag::CL_ORD_ID)?);
        match (message.kind(), news) {
            ("9", _) if answers_replace(message) => self.chains.note_void(name, &id),
            // The id belongs to an earlier order.
            ("8", Some(OrderNews::Refused)) if message.number(tag::ORD_REJ_REASON) == Some(6) => {}
            ("8", Some(OrderNews::Gone | OrderNews::Refused)) => self.chains.note_void(name, &id),
            ("8", _) => {
                if let Some(replaced) =
                    message.get(tag::ORIG_CL_ORD_ID).filter(|_| answers_replace(message))
                {
                    self.chains.note_void(name, &label(replaced));
                }
                self.chains.note_report(name, &id, news == Some(OrderNews::Ended));
                // Unlike an end, this keeps the replacements.
                if news == Some(OrderNews::Filled) {
                    self.chains.note_void(name, &id);
                }
            }
            _ => {}
        }
        Some(())
    }

    fn void_rejected_replacement(&mut self, name: IdentityName, reject: Message<'_>) -> Option<()> {
        let number = reject.number(tag::REF_SEQ_NUM).unwrap_or_default();
        let copy = self.pending(name, number..=number).next().map(|(_, copy)| &copy.fields.0[..]);
        let request = copy.filter(|fields| fields.starts_with(b"35=G\x01"));
        let by_number = request.and_then(|it| find_field(it, tag::CL_ORD_ID));
        let by_id = reject.get(tag::BUSINESS_REJECT_REF_ID).filter(|_| answers_replace(reject));
        let id = label(by_number.or(by_id)?);
        self.chains.note_void(name, &id);
        Some(())
    }
}
