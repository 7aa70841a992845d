//! What each OUCH request does. A request that is sent again has no further effect.

use core::time::Duration;

use super::book::{Order, Place};
use super::itch::{Itch, Resting};
use super::ouch::{
    Conditions, IMMEDIATE, PRICE_MAX, Replacement, Report, Request, SHARES_MAX, Terms, Token,
    UNTIL_CLOSE, code,
};
use super::{Context, Error, Exchange, Phase, TIMER, head, publish, time};

const RESTING_PER_ACCOUNT_MAX: u32 = 10_000;
/// Keeps the messages of one order within the engine's limit for an entry. A revoked order that it
/// meets counts as a trade.
const TRADES_PER_ORDER_MAX: usize = 4096;

/// The next order reference or trade id. Lost entries may have used the numbers after `last`, so from
/// service version 4 they follow the cluster time after a recovery.
fn next_number(cx: &Context<'_>, last: u64) -> u64 {
    let lowest = if cx.version() >= 4 && cx.follows_recovery() { cx.time.0 } else { 0 };
    lowest.max(last + 1)
}

impl Exchange {
    pub(super) fn handle(
        &mut self,
        cx: &mut Context<'_>,
        account: u32,
        request: &Request,
    ) -> Result<(), Error> {
        match *request {
            Request::Enter { terms: Terms { token, .. }, .. }
            | Request::Replace { new: Replacement { token, .. }, .. }
                if self.tokens.contains_key(&(account, token)) =>
            {
                Ok(())
            }
            Request::Enter { terms, conditions, .. } => {
                match self.check(&terms, conditions, self.book.count(account)) {
                    Ok(locate) => self.accept(cx, account, locate, terms, conditions, None),
                    Err(reason) => {
                        let (token, reason) = (terms.token, code(reason));
                        let report = Report::Rejected { time: time(cx), token, reason };
                        self.report(cx, account, report);
                        self.use_token(cx, account, token, Place::default())
                    }
                }
            }
            Request::Replace { old, new } => {
                let Replacement { token, shares, price, time_in_force, display, .. } = new;
                let Some(old) = self.changeable(cx, account, old) else { return Ok(()) };
                let mut terms = Terms { token, shares, price, time_in_force, display, ..old.terms };
                let Replacement { sweep, minimum, .. } = new;
                let conditions = Conditions { sweep, minimum, ..old.conditions };
                let Ok(locate) = self.check(&terms, conditions, 0) else {
                    // The protocol cancels the old order, and leaves the new token unused.
                    self.cancel(cx, &old, old.terms.shares, b'U');
                    return Ok(());
                };
                terms.shares = shares.saturating_sub(old.executed);
                self.book.reduce(&old, old.terms.shares, false);
                self.accept(cx, account, locate, terms, conditions, Some(&old))
            }
            Request::Cancel { token, shares } => {
                let Some(order) = self.changeable(cx, account, token) else { return Ok(()) };
                let open = shares.saturating_sub(order.executed);
                if open < order.terms.shares {
                    self.cancel(cx, &order, order.terms.shares - open, b'U');
                }
                Ok(())
            }
        }
    }

    pub(super) fn live(&self, account: u32, token: Token) -> Option<Order> {
        self.book.get(self.tokens.get(&(account, token))?)
    }

    /// Like [`Exchange::live`], but first cancels the order if it is revoked.
    fn changeable(&mut self, cx: &mut Context<'_>, account: u32, token: Token) -> Option<Order> {
        self.live(account, token).filter(|order| !self.cancel_if_revoked(cx, order))
    }

    /// Returns the symbol's locate code, or the reason for a rejection. `resting` counts the
    /// account's other orders.
    pub(super) fn check(
        &self,
        terms: &Terms,
        conditions: Conditions,
        resting: u32,
    ) -> Result<u16, u8> {
        let require = |holds: bool, reason: u8| if holds { Ok(()) } else { Err(reason) };
        require(*self.phase.get() == Phase::Open, b'C')?;
        let locate = *self.locates.get(&terms.symbol).ok_or(b'S')?;
        require((1..=PRICE_MAX).contains(&terms.price), b'X')?;
        require(terms.shares <= SHARES_MAX, b'Z')?;
        require(matches!(&terms.display.0, b"Y" | b"A"), b'D')?;
        require(conditions.minimum == 0, b'N')?;
        require(terms.shares > 0 && matches!(&terms.side.0, b"B" | b"S" | b"T" | b"E"), b'O')?;
        require(matches!(&conditions.sweep.0, b"Y" | b"N") && conditions.cross.0 == *b"N", b'O')?;
        // A trader can bypass the gateway, and the firm goes on the public feed.
        require(terms.firm.0.iter().all(|byte| matches!(byte, b' '..=b'~')), b'O')?;
        require(resting < RESTING_PER_ACCOUNT_MAX || terms.time_in_force == IMMEDIATE, b'O')?;
        Ok(locate)
    }

    /// Acknowledges a valid order, matches it, and rests or cancels what is left. `old` is the
    /// order that it replaces, which has left the book but not yet the feed.
    pub(super) fn accept(
        &mut self,
        cx: &mut Context<'_>,
        account: u32,
        locate: u16,
        terms: Terms,
        conditions: Conditions,
        old: Option<&Order>,
    ) -> Result<(), Error> {
        self.last_reference.update(|last| *last = next_number(cx, *last));
        let reference = *self.last_reference.get();
        let place = Place::new(locate, &terms, reference);
        self.use_token(cx, account, terms.token, place)?;
        let lifetime = Duration::from_secs(terms.time_in_force.into());
        let expires = (terms.time_in_force < UNTIL_CLOSE).then(|| (cx.time + lifetime).0);
        let executed = old.map_or(0, |old| old.executed);
        let mut order = Order { place, account, terms, conditions, executed, expires };

        let immediate = terms.time_in_force == IMMEDIATE;
        let best = self.book.counterpart(&order);
        let trades = best.is_some();
        let live = terms.shares > 0 && (trades || !immediate);
        let (time, state, weight) = (time(cx), code(if live { b'L' } else { b'D' }), code(b' '));
        let report = match old.map(|old| old.terms.token) {
            None => Report::Accepted { time, terms, reference, conditions, state, weight },
            Some(old) => {
                Report::Replaced { time, terms, reference, conditions, state, old, weight }
            }
        };
        self.report(cx, account, report);

        let head = head(cx, locate);
        if let Some(&Order { place: Place { reference: old, .. }, terms: before, .. }) = old {
            // An ITCH replacement always rests, and keeps the old order's attribution.
            if live && !trades && before.display == terms.display {
                let Terms { shares, price, .. } = terms;
                publish(cx, Itch::Replaced { head, old, reference, shares, price });
                self.rest(cx, &order);
                return Ok(());
            }
            publish(cx, Itch::Deleted { head, reference: old });
        }
        if !live {
            return Ok(());
        }

        let is_crossed = self.trade(cx, &mut order, best);
        let Terms { token, shares, symbol, price, firm, .. } = order.terms;
        if shares == 0 {
            return Ok(());
        }
        if immediate || is_crossed {
            let reason = code(if immediate { b'I' } else { b'Z' });
            self.report(cx, account, Report::Canceled { time, token, shares, reason });
            return Ok(());
        }
        self.rest(cx, &order);
        let side = code(if terms.is_buy() { b'B' } else { b'S' });
        let order = Resting { reference, side, shares, symbol, price };
        let added = match &terms.display.0 {
            b"A" => Itch::AddedByFirm { head, order, firm },
            _ => Itch::Added { head, order },
        };
        publish(cx, added);
        Ok(())
    }

    /// Trades `incoming` with the resting orders from `best` on. Returns whether it could trade further.
    fn trade(
        &mut self,
        cx: &mut Context<'_>,
        incoming: &mut Order,
        mut best: Option<Order>,
    ) -> bool {
        for _ in 0..TRADES_PER_ORDER_MAX {
            let Some(resting) = best else { break };
            if !self.cancel_if_revoked(cx, &resting) {
                self.execute(cx, incoming, &resting);
            }
            best = if incoming.terms.shares > 0 { self.book.counterpart(incoming) } else { None };
        }
        best.is_some()
    }

    /// Makes one trade, at the resting order's price.
    fn execute(&mut self, cx: &mut Context<'_>, incoming: &mut Order, resting: &Order) {
        let shares = resting.terms.shares.min(incoming.terms.shares);
        self.book.reduce(resting, shares, true);
        incoming.terms.shares -= shares;
        incoming.executed += shares;
        self.last_trade.update(|last| *last = next_number(cx, *last));
        let (time, price, trade) = (time(cx), resting.terms.price, *self.last_trade.get());
        for (order, liquidity) in [(resting, code(b'A')), (&*incoming, code(b'R'))] {
            let token = order.terms.token;
            let report = Report::Executed { time, token, shares, price, liquidity, trade };
            self.report(cx, order.account, report);
        }
        let Place { locate, reference, .. } = resting.place;
        publish(cx, Itch::Executed { head: head(cx, locate), reference, shares, trade });
    }

    fn rest(&mut self, cx: &mut Context<'_>, order: &Order) {
        self.book.add(order);
        if let Some(due) = order.expires
            && cx.scheduled(TIMER).is_none_or(|scheduled| due < scheduled.0)
        {
            cx.schedule(TIMER, Duration::from_nanos(due - cx.time.0));
        }
    }

    /// Removes `shares` from a resting order.
    pub(super) fn cancel(&mut self, cx: &mut Context<'_>, order: &Order, shares: u32, reason: u8) {
        self.book.reduce(order, shares, false);
        let (token, reason) = (order.terms.token, code(reason));
        self.report(cx, order.account, Report::Canceled { time: time(cx), token, shares, reason });
        let (head, reference) = (head(cx, order.place.locate), order.place.reference);
        if shares < order.terms.shares {
            publish(cx, Itch::Canceled { head, reference, shares });
        } else {
            publish(cx, Itch::Deleted { head, reference });
        }
    }
}
