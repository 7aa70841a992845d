//! The open cancels of a line, each under one id of its subject.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::super::dialling::initiator::{COPIES_MAX, Initiator};
use super::super::kill_switch::kill::meaning;
use super::super::outbound::queue::{Priority, label};
use crate::fix::wire::{SOH, find_field};
use crate::fix::{Message, tag};
use crate::service::IdentityName;
use crate::typed::OrderedMap;

/// What names the subject of a cancel, from the most specific. The numbers are `OrigCrossID`, `ListID`
/// and `QuoteID`.
pub(super) const ID_TAGS: [u32; 6] =
    [tag::ORIG_CL_ORD_ID, tag::ORDER_ID, tag::CL_ORD_ID, 551, 66, 117];

#[derive(Clone, Serialize, Deserialize)]
pub(in crate::fix::session) struct OpenCancel {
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
    pub(in crate::fix::session) fn open_cancel_for(&mut self, name: IdentityName, fields: &[u8]) {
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
    pub(in crate::fix::session) fn await_cancels(&mut self, name: IdentityName, is_awaited: bool) {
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
    pub(in crate::fix::session) fn close_awaited_cancels(&mut self, name: IdentityName) {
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

    pub(in crate::fix::session) fn close_cancel(
        &mut self,
        name: IdentityName,
        id: &str,
    ) -> Option<OpenCancel> {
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
    pub(in crate::fix::session) fn forget_lost_cancels(&mut self, name: IdentityName) {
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
    pub(in crate::fix::session) fn forget_undelivered_cancel(
        &mut self,
        name: IdentityName,
        message: Message<'_>,
    ) {
        let request = (name, label(message.get(tag::CL_ORD_ID).unwrap_or_default()));
        if let Some(id) = self.cancel_subjects.get(&request).cloned()
            && self.cancels.get(&(name, id.clone())).is_some_and(|cancel| !cancel.is_awaited)
        {
            self.close_cancel(name, &id);
        }
    }

    pub(in crate::fix::session) fn awaited_cancels(
        &self,
        name: IdentityName,
    ) -> impl Iterator<Item = &str> {
        ids_of(&self.cancels, name, true).map(String::as_str)
    }
}
