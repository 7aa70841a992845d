//! What each command does to the store.

use zerocopy::IntoBytes;
use zerocopy::little_endian::{U32, U64};

use super::command::{
    BAD_FLAGS, BAD_ORDER_ID, BAD_PRICE, BAD_SIDE, BAD_SIZE, Cancel, Command, FLAG_IMMEDIATE,
    FLAG_POST_ONLY, FLAGS, HALTED, KIND_LOBSTER_DROP_STALE, Lobster, MALFORMED, MISMATCH,
    NOT_OWNER, New, ORDER_EXISTS, ORDER_ID_MAX, PRICE_MAX, Replace, SeedLevel, Side, UNKNOWN_ORDER,
    WOULD_CROSS,
};
use super::feed::{self, Party};
use super::report::{
    END_CANCELLED, END_FILLED, END_RESTS, Fill, Noted, Placed, Reduced, ReportKind,
};
use super::store::{FLAG_SEEDED, Order, Store};
use crate::service::{Context, Rejection, Reply};

/// Trading states.
pub(super) const TRADING: u8 = 0;
pub(super) const QUOTING: u8 = 1;
pub(super) const STOPPED: u8 = 2;

/// Applies one command.
pub(super) fn apply(
    store: &mut Store,
    context: &Context<'_>,
    command: &[u8],
    reply: &mut Reply<'_>,
) -> Result<(), Rejection> {
    match Command::parse(command)? {
        Command::New(new) => place_new(store, context, new, reply),
        Command::Cancel(cancel) => cancel_part(store, context, cancel, reply),
        Command::Replace(replace) => change(store, context, replace, reply),
        Command::Delete(delete) => {
            let slot = find_own(store, context, delete.order.get())?;
            take(store, context, slot, store.order(slot).size, reply)
        }
        Command::Lobster(message) => take_message(store, context, message, reply),
        Command::Seed(levels) => seed(store, context, levels, reply),
    }
}

/// The id of the order that stands for a seeded level: above those of clients.
pub(super) const fn seed_id(side: Side, price: u64) -> u64 {
    (1 << 63) | ((side as u64 - 1) << 62) | price
}

fn place_new(
    store: &mut Store,
    context: &Context<'_>,
    new: &New,
    reply: &mut Reply<'_>,
) -> Result<(), Rejection> {
    let side = Side::from_u8(new.side).ok_or(BAD_SIDE)?;
    let id = check_new_id(store, new.order.get())?;
    let (price, size) = (check_price(new.price.get())?, check_size(new.size.get())?);
    let contradicts = new.flags & FLAG_IMMEDIATE != 0 && new.flags & FLAG_POST_ONLY != 0;
    if new.flags & !FLAGS != 0 || contradicts {
        return Err(BAD_FLAGS);
    }
    enter(store, context, Order::new(id, context.session.0, side, price, size, new.flags), reply)
}

fn cancel_part(
    store: &mut Store,
    context: &Context<'_>,
    cancel: &Cancel,
    reply: &mut Reply<'_>,
) -> Result<(), Rejection> {
    let slot = find_own(store, context, cancel.order.get())?;
    take(store, context, slot, cancel.size.get(), reply)
}

fn change(
    store: &mut Store,
    context: &Context<'_>,
    replace: &Replace,
    reply: &mut Reply<'_>,
) -> Result<(), Rejection> {
    let slot = find_own(store, context, replace.order.get())?;
    let (price, size) = (check_price(replace.price.get())?, check_size(replace.size.get())?);
    let before = *store.order(slot);
    if price == before.price && size <= before.size {
        if size < before.size {
            store.resize(slot, size)?;
            feed::level(context, store, before.side, price)?;
        }
        return reply.write(placed(before.id, END_RESTS, size, 0, 0).as_bytes());
    }
    store.unlink(slot)?;
    feed::level(context, store, before.side, before.price)?;
    enter(
        store,
        context,
        Order::new(before.id, context.session.0, before.side, price, size, before.flags),
        reply,
    )
}

/// Matches an order that is not in the book, and lets rest what is left of it.
fn enter(
    store: &mut Store,
    context: &Context<'_>,
    order: Order,
    reply: &mut Reply<'_>,
) -> Result<(), Rejection> {
    let crossing = crosses(store, order.side, order.price);
    let trading = store.scalars.trading;
    if trading == STOPPED || (trading == QUOTING && crossing) {
        return Err(HALTED);
    }
    if crossing && order.flags & FLAG_POST_ONLY != 0 {
        return Err(WOULD_CROSS);
    }
    let Order { id, side, price, size, flags, .. } = order;
    let identity = context.identity();
    let taker = Party { identity, order: id, left: size };
    let (left, fills) =
        if crossing { meet(store, context, side, price, taker, reply)? } else { (size, 0) };
    let end = match left {
        0 => END_FILLED,
        _ if flags & FLAG_IMMEDIATE != 0 => END_CANCELLED,
        _ => END_RESTS,
    };
    let resting = if end == END_RESTS { left } else { 0 };
    if resting > 0 {
        let mut rest = order;
        rest.size = left;
        feed::check_owner(context, identity)?;
        store.link(rest, identity)?;
        feed::level(context, store, side, price)?;
    }
    reply.write(placed(id, end, resting, size - left, fills).as_bytes())
}

/// Matches `taker` against the other side, as far as `price` allows: the size left, and how many orders were met.
fn meet(
    store: &mut Store,
    context: &Context<'_>,
    side: Side,
    price: u64,
    taker: Party,
    reply: &mut Reply<'_>,
) -> Result<(u32, u32), Rejection> {
    let (mut left, mut fills) = (taker.left, 0);
    while left > 0 && crosses(store, side, price) {
        let Some(best) = store.best(side.opposite()) else { break };
        let (slot, is_last) = (best.first, best.count == 1);
        let maker = *store.order(slot);
        let matched = left.min(maker.size);
        let maker_left = maker.size - matched;
        let fill = Fill {
            kind: ReportKind::Fill as u8,
            reserved: [0; 3],
            size: U32::new(matched),
            price: U64::new(maker.price),
            maker: U64::new(maker.id),
            maker_left: U32::new(maker_left),
            reserved_2: U32::new(0),
        };
        reply.write(fill.as_bytes())?;
        let resting = Party { identity: store.identity(slot), order: maker.id, left: maker_left };
        shrink(store, slot, maker_left)?;
        note_trade(store, maker.price, matched);
        left -= matched;
        fills += 1;
        feed::trade(context, store, side, matched, resting, Some(Party { left, ..taker }))?;
        if is_last || left == 0 {
            feed::level(context, store, maker.side, maker.price)?;
        }
    }
    Ok((left, fills))
}

fn take_message(
    store: &mut Store,
    context: &Context<'_>,
    message: &Lobster,
    reply: &mut Reply<'_>,
) -> Result<(), Rejection> {
    match message.event {
        1..=4 => {}
        5 | 6 => return noted(store, 0, reply),
        7 => {
            store.scalars.trading = match message.price.get() {
                -1 => STOPPED,
                0 => QUOTING,
                1 => TRADING,
                _ => return Err(BAD_PRICE),
            };
            feed::status(context, store)?;
            return noted(store, 0, reply);
        }
        _ => return Err(MALFORMED),
    }
    let side = match message.direction {
        1 => Side::Buy,
        -1 => Side::Sell,
        _ => return Err(BAD_SIDE),
    };
    let price = u64::try_from(message.price.get()).map_err(|_| BAD_PRICE)?;
    let (price, size) = (check_price(price)?, check_size(message.size.get())?);
    if message.event == 1 {
        let id = check_new_id(store, message.order.get())?;
        let drops_stale = message.kind == KIND_LOBSTER_DROP_STALE;
        return submit(store, context, Order::new(id, 0, side, price, size, 0), drops_stale, reply);
    }
    let slot = match find_own(store, context, message.order.get()) {
        Err(UNKNOWN_ORDER) => {
            let seeded = store.find(seed_id(side, price)).ok_or(UNKNOWN_ORDER)?;
            // Part of it is gone already by messages about orders it stands for: this is about another one.
            if store.order(seeded).size < size {
                return Err(UNKNOWN_ORDER);
            }
            seeded
        }
        found => found?,
    };
    let order = *store.order(slot);
    if order.side != side || order.price != price {
        return Err(MISMATCH);
    }
    let deletes_known = message.event == 3 && order.flags & FLAG_SEEDED == 0;
    let taken = if deletes_known { order.size } else { size };
    if message.event == 4 {
        let left = order.size.checked_sub(taken).ok_or(BAD_SIZE)?;
        let maker = Party { identity: store.identity(slot), order: order.id, left };
        note_trade(store, price, taken);
        feed::trade(context, store, side.opposite(), taken, maker, None)?;
    }
    take(store, context, slot, taken, reply)
}

/// Adds an order that rests on the exchange. Whatever it crosses cannot be there any more, and is
/// dropped if `drops_stale`. An order of an open session or of an identity is never stale.
fn submit(
    store: &mut Store,
    context: &Context<'_>,
    order: Order,
    drops_stale: bool,
    reply: &mut Reply<'_>,
) -> Result<(), Rejection> {
    let mut dropped = 0u16;
    while crosses(store, order.side, order.price) {
        let best = store.best(order.side.opposite()).map(|level| level.first);
        let is_ownerless = |order: &Order| order.owner == 0 && !order.has_identity();
        let stale = best.filter(|&slot| drops_stale && is_ownerless(store.order(slot)));
        let stale = store.unlink(stale.ok_or(WOULD_CROSS)?)?;
        feed::level(context, store, stale.side, stale.price)?;
        dropped = dropped.saturating_add(1);
    }
    store.link(order, None)?;
    feed::level(context, store, order.side, order.price)?;
    let record = placed(order.id, END_RESTS, order.size, 0, 0);
    reply.write(Placed { reserved: dropped.to_le_bytes(), ..record }.as_bytes())
}

fn seed(
    store: &mut Store,
    context: &Context<'_>,
    levels: &[SeedLevel],
    reply: &mut Reply<'_>,
) -> Result<(), Rejection> {
    for level in levels {
        let side = Side::from_u8(level.side).ok_or(BAD_SIDE)?;
        let (price, size) = (check_price(level.price.get())?, check_size(level.size.get())?);
        let id = seed_id(side, price);
        if store.find(id).is_some() {
            return Err(ORDER_EXISTS);
        }
        if crosses(store, side, price) {
            return Err(WOULD_CROSS);
        }
        store.link(Order::new(id, 0, side, price, size, FLAG_SEEDED), None)?;
        feed::level(context, store, side, price)?;
    }
    noted(store, levels.len() as u32, reply)
}

/// Takes `size` away from an order, or all of it.
fn take(
    store: &mut Store,
    context: &Context<'_>,
    slot: u32,
    size: u32,
    reply: &mut Reply<'_>,
) -> Result<(), Rejection> {
    let order = *store.order(slot);
    if size == 0 || size > order.size {
        return Err(BAD_SIZE);
    }
    let resting = order.size - size;
    shrink(store, slot, resting)?;
    feed::level(context, store, order.side, order.price)?;
    let record = Reduced {
        kind: ReportKind::Reduced as u8,
        reserved: [0; 3],
        resting: U32::new(resting),
        taken: U32::new(size),
        reserved_2: U32::new(0),
        order: U64::new(order.id),
    };
    reply.write(record.as_bytes())
}

/// Leaves an order with `size`; with 0 it is gone.
fn shrink(store: &mut Store, slot: u32, size: u32) -> Result<(), Rejection> {
    if size == 0 { store.unlink(slot).map(|_| ()) } else { store.resize(slot, size) }
}

/// The slot of an order that the sender may change.
fn find_own(store: &Store, context: &Context<'_>, id: u64) -> Result<u32, Rejection> {
    check_id(id)?;
    let slot = store.find(id).ok_or(UNKNOWN_ORDER)?;
    let is_allowed = match store.order(slot).owner {
        0 => store.identity(slot).is_none_or(|identity| context.identity() == Some(identity)),
        owner => owner == context.session.0,
    };
    if is_allowed { Ok(slot) } else { Err(NOT_OWNER) }
}

/// Whether an order of `side` at `price` would match.
fn crosses(store: &Store, side: Side, price: u64) -> bool {
    store.best(side.opposite()).is_some_and(|best| match side {
        Side::Buy => price >= best.price,
        Side::Sell => price <= best.price,
    })
}

fn note_trade(store: &mut Store, price: u64, size: u32) {
    store.scalars.trades = store.scalars.trades.saturating_add(1);
    store.scalars.volume = store.scalars.volume.saturating_add(u64::from(size));
    store.scalars.last_price = price;
}

fn check_new_id(store: &Store, id: u64) -> Result<u64, Rejection> {
    check_id(id)?;
    if store.find(id).is_some() { Err(ORDER_EXISTS) } else { Ok(id) }
}

fn check_id(id: u64) -> Result<(), Rejection> {
    if (1..=ORDER_ID_MAX).contains(&id) { Ok(()) } else { Err(BAD_ORDER_ID) }
}

fn check_price(price: u64) -> Result<u64, Rejection> {
    if (1..=PRICE_MAX).contains(&price) { Ok(price) } else { Err(BAD_PRICE) }
}

fn check_size(size: u32) -> Result<u32, Rejection> {
    if size > 0 { Ok(size) } else { Err(BAD_SIZE) }
}

fn placed(order: u64, end: u8, resting: u32, filled: u32, fills: u32) -> Placed {
    Placed {
        kind: ReportKind::Placed as u8,
        end,
        reserved: [0; 2],
        resting: U32::new(resting),
        filled: U32::new(filled),
        fills: U32::new(fills),
        order: U64::new(order),
    }
}

fn noted(store: &Store, added: u32, reply: &mut Reply<'_>) -> Result<(), Rejection> {
    let trading = store.scalars.trading;
    let kind = ReportKind::Noted as u8;
    reply.write(Noted { kind, trading, reserved: [0; 2], added: U32::new(added) }.as_bytes())
}
