//! The fields by which a trader tells its own customers and desks apart. Reports repeat them.

use quorate::fix::{Message, Outgoing, tag};
use quorate::typed::prelude::*;

use super::super::Context;
use super::{ClientId, Fix, has_old_rules};

/// `Account` and the sub-IDs, as the trader has sent them. A missing one is empty.
#[derive(Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Labels {
    pub(super) account: ClientId,
    sender: ClientId,
    target: ClientId,
}

impl Labels {
    pub(super) const TAGS: [u32; 3] = [tag::ACCOUNT, tag::SENDER_SUB_ID, tag::TARGET_SUB_ID];

    /// Leaves out the values that are too long. The old rules repeat none.
    pub(super) fn of(cx: &Context<'_>, request: Message<'_>) -> Self {
        Self::read(cx, request).0
    }

    /// Like [`Labels::of`], and also returns false if a value is too long.
    pub(super) fn read(cx: &Context<'_>, request: Message<'_>) -> (Self, bool) {
        let (mut labels, mut fit) = (Self::default(), true);
        if has_old_rules(cx) {
            return (labels, fit);
        }
        for field in request.fields() {
            let label = match field.tag {
                tag::ACCOUNT => &mut labels.account,
                tag::SENDER_SUB_ID => &mut labels.sender,
                tag::TARGET_SUB_ID => &mut labels.target,
                _ => continue,
            };
            let value = ClientId::read(request, field.tag);
            *label = value.unwrap_or_default();
            fit &= value.is_some();
        }
        (labels, fit)
    }

    /// Takes the missing values from `other`.
    pub(super) fn or(self, other: Self) -> Self {
        let pick = |first: ClientId, second| if first.is_empty() { second } else { first };
        Self {
            account: pick(self.account, other.account),
            sender: pick(self.sender, other.sender),
            target: pick(self.target, other.target),
        }
    }

    /// An answer about an order goes to the desk that has asked, but has the order's `Account`.
    pub(super) fn answering(self, cx: &Context<'_>, request: Message<'_>) -> Self {
        self.answering_desk(Self::of(cx, request))
    }

    /// Like [`Labels::answering`], with the labels of the request.
    pub(super) fn answering_desk(self, desk: Self) -> Self {
        Self { account: self.account, ..desk.or(self) }
    }

    /// Starts a message to the trader.
    pub(super) fn start(self, kind: &str) -> Outgoing {
        let mut message = Outgoing::new(kind);
        self.write(&mut message);
        message
    }

    /// Adds the first fields of a message to the trader, in which the sub-IDs change places.
    pub(super) fn write(&self, message: &mut Outgoing) {
        self.target.write(tag::SENDER_SUB_ID, message);
        self.sender.write(tag::TARGET_SUB_ID, message);
        self.account.write(tag::ACCOUNT, message);
    }
}

impl Fix {
    pub(super) fn labels_of(&self, order: u64) -> Labels {
        self.labels.get(&order).copied().unwrap_or_default()
    }

    pub(super) fn label(&mut self, order: u64, labels: Labels) {
        if labels != Labels::default() {
            self.labels.insert(order, labels);
        }
    }
}
