//! The fields by which a trader tells its own customers and desks apart. Reports repeat them.

use quorate::fix::{Message, Outgoing, tag};
use quorate::typed::prelude::*;

use super::super::Context;
use super::{ClientId, Fix, has_old_rules};

const TAGS: [u32; 3] = [tag::ACCOUNT, tag::SENDER_SUB_ID, tag::TARGET_SUB_ID];

/// `Account` and the sub-IDs, as the trader has sent them. A missing one is empty.
#[derive(Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Labels {
    pub(super) account: ClientId,
    sender: ClientId,
    target: ClientId,
}

impl Labels {
    /// Leaves out the values that are too long. The old rules repeat none.
    pub(super) fn of(cx: &Context<'_>, request: Message<'_>) -> Self {
        if has_old_rules(cx) {
            return Self::default();
        }
        let [account, sender, target] =
            TAGS.map(|tag| ClientId::read(request, tag).unwrap_or_default());
        Self { account, sender, target }
    }

    /// Whether [`Labels::of`] leaves nothing out.
    pub(super) fn fit(request: Message<'_>) -> bool {
        let mut labels = request.fields().filter(|field| TAGS.contains(&field.tag));
        labels.all(|field| ClientId::read(request, field.tag).is_some())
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
        Self { account: self.account, ..Self::of(cx, request).or(self) }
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
