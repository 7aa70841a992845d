//! Cancels many orders of an account: for a mass cancel, a disconnect or an operator.
//!
//! The request *revokes* the orders at once, and steps then take them out of the book. A revoked order
//! never trades or changes. An order or a request that meets it before its step cancels it instead.

use quorate::fix::{Message, tag};
use quorate::typed::prelude::*;

use super::super::ouch::Token;
use super::super::wire::Text;
use super::super::{Context, Exchange, book, step_max};
use super::mass::Scope;
use super::steps::Task;
use super::{Fix, Order};

/// Each trade compares the resting order with the revocations of its account.
const REVOCATIONS_MAX: usize = 16;
/// Most tokens of an OUCH account are those of ended orders, which cost only a lookup. An index of its
/// resting orders would slow down every order.
const TOKENS_PER_CANCEL: usize = 4;

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Revocation {
    scope: Scope,
    /// Orders and replacements with a later reference are not revoked.
    last_reference: u64,
    /// The steps go through the tokens from `next` to `last`. A FIX order's starts with its `OrderID`.
    next: Token,
    last: Token,
}

impl Fix {
    pub(super) fn is_revoked(&self, resting: &book::Order) -> bool {
        let all = self.revocations.get(&resting.account);
        all.is_some_and(|all| all.iter().any(|revocation| self.revokes(revocation, resting)))
    }

    fn revokes(&self, revocation: &Revocation, resting: &book::Order) -> bool {
        let Revocation { scope, last_reference, .. } = *revocation;
        let order = || self.open.get(&(resting.account, Order::id_in(resting.terms.token)));
        resting.place.reference <= last_reference
            && (scope.is_all() || order().is_some_and(|order| self.is_in(scope, order)))
    }

    /// A revocation of all orders replaces the earlier ones, so there is always room for it.
    pub(super) fn can_revoke(&self, account: u32, scope: Scope) -> bool {
        scope.is_all() || self.revocations.get(&account).map_or(0, Vec::len) < REVOCATIONS_MAX
    }
}

impl Exchange {
    /// Revokes the account's orders in `scope`, and takes the first step.
    pub(super) fn revoke(&mut self, cx: &mut Context<'_>, account: u32, scope: Scope) {
        let mut last = Text([u8::MAX; 14]);
        if self.fix.serves(account) {
            last.0[..8].copy_from_slice(&self.fix.last_id.get().to_be_bytes());
        }
        let last_reference = *self.last_reference.get();
        let whole = Revocation { scope, last_reference, next: Text([0; 14]), last };
        let rest = self.cancel_some(cx, account, whole);
        let has_task = self.fix.revocations.update(&account, |all| {
            if scope.is_all() {
                all.clear();
            }
            all.extend(rest);
        });
        if let (None, Some(rest)) = (has_task, rest) {
            self.fix.revocations.insert(account, vec![rest]);
            self.fix.continue_later(cx, Task::Cancel(account));
        }
    }

    /// Takes a step of the account's oldest revocation. Returns whether there is more to do.
    pub(super) fn continue_revocations(&mut self, cx: &mut Context<'_>, account: u32) -> bool {
        let mut all = self.fix.revocations.remove(&account).unwrap_or_default();
        if let Some(&oldest) = all.first() {
            match self.cancel_some(cx, account, oldest) {
                Some(rest) => all[0] = rest,
                None => _ = all.remove(0),
            }
        }
        let has_more = !all.is_empty();
        if has_more {
            self.fix.revocations.insert(account, all);
        }
        has_more
    }

    /// Takes one step, and returns what remains.
    fn cancel_some(
        &mut self,
        cx: &mut Context<'_>,
        account: u32,
        revocation: Revocation,
    ) -> Option<Revocation> {
        let Revocation { next, last, .. } = revocation;
        let (step, mut revoked) = (step_max(cx), Vec::new());
        let mut look_at = |order: Option<book::Order>| {
            revoked.extend(order.filter(|order| self.fix.revokes(&revocation, order)));
            revoked.len()
        };
        let next = if self.fix.serves(account) {
            let ids = (account, Order::id_in(next))..=(account, Order::id_in(last));
            let mut tokens = self.fix.open.range(ids).map(|(_, order)| order.token());
            for token in tokens.by_ref().take(step) {
                look_at(self.live(account, token));
            }
            tokens.next()
        } else {
            let mut tokens = self.tokens.range((account, next)..=(account, last));
            let resting = self.book.count(account) as usize;
            for (_, place) in tokens.by_ref().take(step.saturating_mul(TOKENS_PER_CANCEL)) {
                if look_at(self.book.get(place)) == step.min(resting) {
                    break;
                }
            }
            tokens.next().map(|(&(_, token), _)| token)
        };
        for order in &revoked {
            self.cancel(cx, order, order.terms.shares, b'S');
        }
        next.filter(|_| self.book.count(account) > 0).map(|next| Revocation { next, ..revocation })
    }

    /// Cancels a resting order if it is revoked. Returns whether it was.
    pub(in super::super) fn cancel_if_revoked(
        &mut self,
        cx: &mut Context<'_>,
        order: &book::Order,
    ) -> bool {
        let is_revoked = self.fix.is_revoked(order);
        if is_revoked {
            self.cancel(cx, order, order.terms.shares, b'S');
        }
        is_revoked
    }

    /// Cancels the revoked orders that `request` names, so that its answer finds them ended.
    pub(super) fn cancel_named_if_revoked(
        &mut self,
        cx: &mut Context<'_>,
        account: u32,
        request: Message<'_>,
    ) {
        if !self.fix.revocations.contains_key(&account) {
            return;
        }
        let named = [tag::CL_ORD_ID, tag::ORIG_CL_ORD_ID];
        let named = named.map(|tag| self.fix.order_named(account, request, tag));
        for id in named.into_iter().chain([request.number(tag::ORDER_ID)]).flatten() {
            let token = self.fix.open.get(&(account, id)).map(Order::token);
            if let Some(order) = token.and_then(|token| self.live(account, token)) {
                self.cancel_if_revoked(cx, &order);
            }
        }
    }
}
