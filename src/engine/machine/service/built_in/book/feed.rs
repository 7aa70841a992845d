//! The messages that the book publishes. Each starts with a byte that names its layout.
//!
//! The public stream [`MARKET`] has a [`Trade`] for each match or reported execution, a [`Level`]
//! for each price level that a command changed, and a [`Status`] for each LOBSTER halt message. An
//! identity's private stream has an [`Execution`] for each fill of its orders.

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::command::{Side, wire};
use super::store::Store;
use crate::service::{Context, IdentityName, Rejection, StreamName};

/// The book's public stream.
pub const MARKET: StreamName = StreamName::public("market");

/// [`Trade::kind`].
pub const KIND_TRADE: u8 = b'T';
/// [`Level::kind`].
pub const KIND_LEVEL: u8 = b'L';
/// [`Status::kind`].
pub const KIND_STATUS: u8 = b'S';
/// [`Execution::kind`].
pub const KIND_EXECUTION: u8 = b'F';

wire! {
    /// Two orders matched, or an exchange reported an execution.
    Trade = 24 {
        /// [`KIND_TRADE`].
        kind: u8,
        /// The [`Side`] of the incoming order.
        side: u8,
        /// Reserved, 0.
        reserved: [u8; 2],
        /// The traded size.
        size: U32,
        /// The price, in units of 0.0001.
        price: U64,
        /// The trade's number in the book, from 1.
        trade: U64,
    }
    /// The new state of a price level. It replaces the previous one.
    Level = 24 {
        /// [`KIND_LEVEL`].
        kind: u8,
        /// The level's [`Side`].
        side: u8,
        /// Reserved, 0.
        reserved: [u8; 2],
        /// The number of orders at this price; 0 removes the level.
        orders: U32,
        /// The price, in units of 0.0001.
        price: U64,
        /// The total size of the orders.
        size: U64,
    }
    /// The trading state.
    Status = 2 {
        /// [`KIND_STATUS`].
        kind: u8,
        /// 0 trading, 1 quoting only, 2 halted.
        trading: u8,
    }
    /// One owner's side of a [`Trade`].
    Execution = 40 {
        /// [`KIND_EXECUTION`].
        kind: u8,
        /// The order's [`Side`].
        side: u8,
        /// 1 if the order was resting, 0 if it was the incoming order.
        maker: u8,
        /// Reserved, 0.
        reserved: u8,
        /// The filled size.
        size: U32,
        /// The price, in units of 0.0001.
        price: U64,
        /// The [`Trade::trade`] of the match.
        trade: U64,
        /// The order id.
        order: U64,
        /// The size that is still unfilled.
        left: U32,
        /// Reserved, 0.
        reserved_2: U32,
    }
}

/// A published message, decoded in place.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum FeedMessage<'a> {
    /// See [`Trade`].
    Trade(&'a Trade),
    /// See [`Level`].
    Level(&'a Level),
    /// See [`Status`].
    Status(&'a Status),
    /// See [`Execution`].
    Execution(&'a Execution),
}

impl<'a> FeedMessage<'a> {
    /// Decodes a message. Returns `None` for an unknown kind or a wrong length.
    #[must_use]
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        match *bytes.first()? {
            KIND_TRADE => Trade::ref_from_bytes(bytes).ok().map(Self::Trade),
            KIND_LEVEL => Level::ref_from_bytes(bytes).ok().map(Self::Level),
            KIND_STATUS => Status::ref_from_bytes(bytes).ok().map(Self::Status),
            KIND_EXECUTION => Execution::ref_from_bytes(bytes).ok().map(Self::Execution),
            _ => None,
        }
    }
}

/// One of the two orders of a trade.
#[derive(Clone, Copy)]
pub(super) struct Party {
    /// Anonymous owners get no [`Execution`].
    pub(super) identity: Option<IdentityName>,
    pub(super) order: u64,
    pub(super) left: u32,
}

/// Publishes the trade that `store` has counted last. `side` is that of the incoming order, which
/// is unknown for a reported execution.
pub(super) fn trade(
    context: &Context<'_>,
    store: &Store,
    side: Side,
    size: u32,
    maker: Party,
    taker: Option<Party>,
) -> Result<(), Rejection> {
    let (price, trade) = (U64::new(store.scalars.last_price), U64::new(store.scalars.trades));
    let size = U32::new(size);
    let public = Trade { kind: KIND_TRADE, side: side as u8, reserved: [0; 2], size, price, trade };
    context.publish(MARKET, public.as_bytes())?;
    for (party, side, maker) in [(Some(maker), side.opposite(), 1), (taker, side, 0)] {
        let Some(Party { identity: Some(identity), order, left }) = party else { continue };
        let execution = Execution {
            kind: KIND_EXECUTION,
            side: side as u8,
            maker,
            reserved: 0,
            size,
            price,
            trade,
            order: U64::new(order),
            left: U32::new(left),
            reserved_2: U32::new(0),
        };
        match context.publish(StreamName::private(identity), execution.as_bytes()) {
            // The stream table filled up while the order rested. It must not block the book.
            Err(Rejection::STREAMS_FULL) if maker == 1 => {}
            result => result?,
        }
    }
    Ok(())
}

/// Rejects a resting order whose owner can no longer get a private stream for its fills.
pub(super) fn check_owner(
    context: &Context<'_>,
    identity: Option<IdentityName>,
) -> Result<(), Rejection> {
    let has_room = identity.is_none_or(|name| context.has_room_for(StreamName::private(name)));
    if has_room { Ok(()) } else { Err(Rejection::STREAMS_FULL) }
}

/// Publishes the current state of a price level.
pub(super) fn level(
    context: &Context<'_>,
    store: &Store,
    side: Side,
    price: u64,
) -> Result<(), Rejection> {
    let (orders, size) = store.level_at(side, price).map_or((0, 0), |at| (at.count, at.total));
    let (orders, price, size) = (U32::new(orders), U64::new(price), U64::new(size));
    let level = Level { kind: KIND_LEVEL, side: side as u8, reserved: [0; 2], orders, price, size };
    context.publish(MARKET, level.as_bytes())
}

pub(super) fn status(context: &Context<'_>, store: &Store) -> Result<(), Rejection> {
    let status = Status { kind: KIND_STATUS, trading: store.scalars.trading };
    context.publish(MARKET, status.as_bytes())
}
