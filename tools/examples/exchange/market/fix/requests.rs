//! NewOrderSingle, OrderCancelRequest and OrderCancelReplaceRequest.

use quorate::fix::{Decimal, Field, Message, tag};

use super::super::ouch::{
    Conditions, IMMEDIATE, Replacement, Request, Symbol, Terms, UNTIL_CLOSE, code,
};
use super::super::wire::Text;
use super::super::{Context, Exchange, TOKENS_PER_ACCOUNT_MAX};
use super::labels::Labels;
use super::{ClientId, Order, PRICE_PLACES, has_old_rules};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Refusal {
    /// The value of `OrdRejReason`, `CxlRejReason` or `MassCancelRejectReason`.
    pub(super) reason: u32,
    /// The text, and a tag to append to it.
    pub(super) text: (&'static str, Option<u32>),
}

pub(super) const fn refusal(reason: u32, text: &'static str) -> Refusal {
    Refusal { reason, text: (text, None) }
}

const HONOURED: [u32; 9] = [
    tag::CL_ORD_ID,
    tag::ORDER_ID,
    tag::ORDER_QTY,
    tag::ORD_TYPE,
    tag::ORIG_CL_ORD_ID,
    tag::PRICE,
    tag::SIDE,
    tag::SYMBOL,
    tag::TIME_IN_FORCE,
];
/// `Account`, `HandlInst`, `Text`, `TransactTime`, `PositionEffect`, `EncodedText` and its length,
/// `ComplianceID`, `SolicitedFlag`, `NoPartyIDs`, `SecondaryClOrdID`, `OrderCapacity`, `AccountType`.
const INFORMATIVE: [u32; 13] = [1, 21, 58, 60, 77, 354, 355, 376, 377, 453, 526, 528, 581];
/// `Rule80A`, `ExecBroker` and `ClientID`, which only FIX 4.2 has.
const INFORMATIVE_IN_4_2: [u32; 3] = [47, 76, 109];
const OTHER: u32 = 99;
const UNSUPPORTED: u32 = 11;
pub(super) const DUPLICATE: Refusal = refusal(6, "Duplicate ClOrdID");
pub(super) const SYMBOL: Refusal = refusal(1, "Unknown symbol");
const QUANTITY: Refusal = refusal(13, "OrderQty must be a whole number from 1 to 999999");
const PRICE: Refusal =
    refusal(OTHER, "Price must be from 0.0001 to 199999.99, with at most 4 decimals");
const LIMIT: Refusal = refusal(3, "The account has too many orders");
const LABELS: Refusal =
    refusal(OTHER, "Account, SenderSubID and TargetSubID must have at most 40 characters");
const HAS_TOKEN: &str = "`terms` has checked the limit of tokens";
const CONDITIONS: Conditions =
    Conditions { capacity: code(b'P'), sweep: code(b'N'), minimum: 0, cross: code(b'N') };

/// What a valid order or replacement asks for.
struct Checked {
    /// The token is not set yet.
    terms: Terms,
    /// The value of `Side`.
    side: char,
    locate: u16,
    labels: Labels,
}

impl Exchange {
    pub(super) fn enter(
        &mut self,
        cx: &mut Context<'_>,
        account: u32,
        message: Message<'_>,
    ) -> Result<(), Refusal> {
        let client_id = self.unused_id(account, message)?;
        let Checked { mut terms, side, locate, labels } =
            self.terms(cx, account, message, self.book.count(account))?;
        let order = Order {
            id: self.fix.next_id(cx),
            replacements: 0,
            client_id,
            previous_id: None,
            symbol: terms.symbol,
            side,
            quantity: terms.shares,
            price: terms.price,
            executed: 0,
            turnover: 0,
        };
        terms.token = order.token();
        self.store(account, &order, labels);
        // `handle` would only check the terms again, and look for a token that has a new `OrderID`.
        self.accept(cx, account, locate, terms, CONDITIONS, None).expect(HAS_TOKEN);
        Ok(())
    }

    /// Cancels or replaces an order. Unlike in OUCH, an invalid replacement leaves it as it is.
    pub(super) fn change(
        &mut self,
        cx: &mut Context<'_>,
        account: u32,
        message: Message<'_>,
    ) -> Result<(), Refusal> {
        let client_id = self.unused_id(account, message)?;
        let id = self.fix.order_named(account, message, tag::ORIG_CL_ORD_ID);
        let id = id.ok_or(refusal(1, "Unknown order"))?;
        let old =
            *self.fix.open.get(&(account, id)).ok_or(refusal(0, "The order is no longer open"))?;
        // A trader names its previous request before it knows whether that was accepted.
        let is_latest = |named| {
            named == old.client_id
                || self.fix.refused.get(&(account, named)) == Some(&(id, old.replacements))
        };
        if !ClientId::read(message, tag::ORIG_CL_ORD_ID).is_some_and(is_latest) {
            return Err(refusal(OTHER, "OrigClOrdID has been replaced"));
        }
        if message.get(tag::ORDER_ID).is_some() && message.number(tag::ORDER_ID) != Some(id) {
            return Err(refusal(OTHER, "OrderID is not that of the order that OrigClOrdID names"));
        }
        if symbol(message) != Some(old.symbol) || message.get(tag::SIDE) != Some(&[old.side as u8])
        {
            return Err(refusal(OTHER, "Symbol and Side must be those of the order"));
        }
        let mut order = Order { client_id, previous_id: Some(old.client_id), ..old };
        let mut request = Request::Cancel { token: old.token(), shares: 0 };
        let mut labels = self.fix.labels_of(id).answering(cx, message);
        let is_executed = |shares| (0..=i64::from(old.executed)).contains(&shares);
        if message.kind() == "G"
            && !has_old_rules(cx)
            && message.decimal(tag::ORDER_QTY, 0).is_some_and(is_executed)
        {
            // Nothing is left to trade, so the other terms cannot be a reason to keep the order.
            if old.executed > 0 {
                order.quantity = old.executed;
            }
        } else if message.kind() == "G" {
            let checked = self.terms(cx, account, message, 0);
            let checked = checked.map_err(|why| Refusal { reason: OTHER, ..why })?;
            let Terms { shares, price, time_in_force, display, .. } = checked.terms;
            // Only the old rules get here with such a quantity.
            if shares <= old.executed {
                return Err(refusal(0, "OrderQty must exceed the executed quantity"));
            }
            order = Order { quantity: shares, price, replacements: old.replacements + 1, ..order };
            let (token, Conditions { sweep, minimum, .. }) = (order.token(), CONDITIONS);
            let new = Replacement { token, shares, price, time_in_force, display, sweep, minimum };
            request = Request::Replace { old: old.token(), new };
            labels = checked.labels.or(labels);
        }
        self.store(account, &order, labels);
        self.handle(cx, account, &request).expect(HAS_TOKEN);
        Ok(())
    }

    /// Links the `ClOrdID` of a rejected cancel or replacement to its order.
    pub(super) fn remember_refused(
        &mut self,
        cx: &Context<'_>,
        account: u32,
        request: Message<'_>,
    ) {
        let id = self.fix.order_named(account, request, tag::ORIG_CL_ORD_ID);
        if let Some((order, _)) = id.and_then(|id| self.fix.order(account, id))
            && let Ok(client_id) = self.unused_id(account, request)
            && self.take_token(cx, account)
        {
            self.fix.refused.insert((account, client_id), (order.id, order.replacements));
        }
    }

    fn store(&mut self, account: u32, order: &Order, labels: Labels) {
        self.fix.label(order.id, labels);
        self.fix.ids.insert((account, order.client_id), order.id);
        self.fix.open.insert((account, order.id), *order);
    }

    pub(super) fn unused_id(
        &self,
        account: u32,
        message: Message<'_>,
    ) -> Result<ClientId, Refusal> {
        let id = ClientId::read(message, tag::CL_ORD_ID);
        let key = (account, id.ok_or(refusal(OTHER, "ClOrdID must have 1 to 40 characters"))?);
        if self.fix.ids.contains_key(&key) || self.fix.mass_cancels.contains_key(&key) {
            return Err(DUPLICATE);
        }
        Ok(key.1)
    }

    /// Checks an order or a replacement. `resting` counts the account's other orders.
    fn terms(
        &self,
        cx: &Context<'_>,
        account: u32,
        message: Message<'_>,
        resting: u32,
    ) -> Result<Checked, Refusal> {
        let others: &[u32] = if has_old_rules(cx) { &[] } else { &INFORMATIVE_IN_4_2 };
        // One pass, because each search for a field would read all earlier ones.
        let [mut kind, mut side, mut lifetime, mut shares, mut price, mut name] = [None; 6];
        let (mut has_labels, mut has_others) = (false, false);
        for field in message.fields() {
            let slot = match field.tag {
                tag::ORD_TYPE => &mut kind,
                tag::SIDE => &mut side,
                tag::TIME_IN_FORCE => &mut lifetime,
                tag::ORDER_QTY => &mut shares,
                tag::PRICE => &mut price,
                tag::SYMBOL => &mut name,
                _ => {
                    has_labels |= Labels::TAGS.contains(&field.tag);
                    has_others |= !is_supported(field);
                    continue;
                }
            };
            slot.get_or_insert(field.value);
        }
        if kind != Some(b"2".as_slice()) {
            return Err(refusal(UNSUPPORTED, "OrdType must be 2"));
        }
        if has_others {
            check_fields(message, others)?;
        }
        let (labels, fit) =
            if has_labels { Labels::read(cx, message) } else { (Labels::default(), true) };
        if !fit {
            return Err(LABELS);
        }
        let (side, letter) = match side {
            Some(b"1") => ('1', b'B'),
            Some(b"2") => ('2', b'S'),
            Some(b"5") => ('5', b'T'),
            Some(b"6") => ('6', b'E'),
            _ => return Err(refusal(UNSUPPORTED, "Side must be 1, 2, 5 or 6")),
        };
        let time_in_force = match lifetime {
            None | Some(b"0") => UNTIL_CLOSE,
            Some(b"3") => IMMEDIATE,
            _ => return Err(refusal(UNSUPPORTED, "TimeInForce must be 0 or 3")),
        };
        let positive = |text: Option<&[u8]>, places| {
            Decimal::parse(text?, places).filter(|it| it.0 > 0)?.0.try_into().ok()
        };
        let terms = Terms {
            token: Text([0; 14]),
            side: code(letter),
            shares: positive(shares, 0).ok_or(QUANTITY)?,
            symbol: name.and_then(Symbol::padded).ok_or(SYMBOL)?,
            price: positive(price, PRICE_PLACES).ok_or(PRICE)?,
            time_in_force,
            firm: Text(*b"    "),
            display: code(b'Y'),
        };
        match self.check(&terms, CONDITIONS, resting) {
            Ok(locate) if self.tokens_used(account) < TOKENS_PER_ACCOUNT_MAX => {
                Ok(Checked { terms, side, locate, labels })
            }
            Err(b'C') => Err(refusal(2, "The market is closed")),
            Err(b'S') => Err(SYMBOL),
            Err(b'X') => Err(PRICE),
            Err(b'Z') => Err(QUANTITY),
            _ => Err(LIMIT),
        }
    }
}

/// Refuses a message with a field that is neither supported nor among `others`.
pub(super) fn check_fields(message: Message<'_>, others: &[u32]) -> Result<(), Refusal> {
    let found =
        message.fields().find(|field| !is_supported(*field) && !others.contains(&field.tag));
    found.map_or(Ok(()), |field| {
        let text = ("Unsupported field or value: tag ", Some(field.tag));
        Err(Refusal { reason: UNSUPPORTED, text })
    })
}

/// Whether the exchange honours a field of an order, or the field cannot change the order's terms.
/// Ignoring any other field could trade on terms that the sender did not mean.
#[inline]
fn is_supported(field: Field<'_>) -> bool {
    match field.tag {
        15 | 120 => field.value == b"USD", // Currency, SettlCurrency
        63 | 78 | 110 | 854 => field.value == b"0", // SettlType, NoAllocs, MinQty, QtyType
        114 => field.value == b"N",        // LocateReqd
        128 => false,                      // DeliverToCompID, in the header
        167 => field.value == b"CS",       // SecurityType: common stock
        423 => field.value == b"2",        // PriceType: per unit
        460 => field.value == b"5",        // Product: equity
        461 => field.value.starts_with(b"ES"), // CFICode: common shares
        tag => !field.is_in_body() || HONOURED.contains(&tag) || INFORMATIVE.contains(&tag),
    }
}

pub(super) fn symbol(message: Message<'_>) -> Option<Symbol> {
    Symbol::padded(message.get(tag::SYMBOL)?)
}
