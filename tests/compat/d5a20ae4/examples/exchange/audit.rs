//! Compares three accounts of one trading day: the traders' reports, the feed and the service's book.

use std::collections::{BTreeMap, HashMap};

use super::Result;
use super::market::Quote;
use super::market::itch::Itch;
use super::market::ouch::{Report, Symbol};

/// The resting orders by reference.
pub(crate) type Book = BTreeMap<u64, (Symbol, Quote)>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Trade {
    /// The reference of the resting order.
    resting: u64,
    shares: u32,
    price: u32,
}

/// Checks that each trade is on the feed once, and in the reports once for each side; that every
/// share of every order is accounted for; and that the feed's book at the close is `book`. Returns
/// the number of trades.
pub(crate) fn check(reports: &[&[Report]], feed: &[Itch], book: &Book) -> Result<usize> {
    let (trades, closing_book) = replay_feed(feed)?;
    if closing_book != *book {
        return Err("the book rebuilt from the feed differs from the service's".into());
    }
    let mut sides = HashMap::new();
    for reports in reports {
        replay_reports(reports, &mut sides)?;
    }
    for (&number, public) in &trades {
        let (maker, taker) = (sides.remove(&(number, true)), sides.remove(&(number, false)));
        let taker = taker.map(|taker| Trade { resting: public.resting, ..taker });
        if maker != Some(*public) || taker != Some(*public) {
            let found = format!("the feed has {public:?}, the traders {maker:?} and {taker:?}");
            return Err(format!("trade {number}: {found}").into());
        }
    }
    match sides.keys().next() {
        Some((number, _)) => Err(format!("trade {number} is missing from the feed").into()),
        None => Ok(trades.len()),
    }
}

/// Returns the trades by number, and the book when the market closed.
fn replay_feed(feed: &[Itch]) -> Result<(BTreeMap<u64, Trade>, Book)> {
    let (mut trades, mut book, mut closing_book) = (BTreeMap::new(), Book::new(), Book::new());
    for message in feed {
        let wrong = || format!("the feed does not match its own book at {message:?}");
        let mut take = |reference: u64, shares: Option<u32>| {
            let (symbol, mut quote) = book.remove(&reference).ok_or_else(wrong)?;
            let left = quote.shares.checked_sub(shares.unwrap_or(quote.shares));
            quote.shares = left.ok_or_else(wrong)?;
            book.extend((quote.shares > 0).then_some((reference, (symbol, quote))));
            Ok::<_, String>((symbol, quote))
        };
        match *message {
            Itch::Added { order, .. } | Itch::AddedByFirm { order, .. } => {
                let (reference, price, shares) = (order.reference, order.price, order.shares);
                let quote = Quote { reference, buy: order.side.0 == *b"B", price, shares };
                book.insert(reference, (order.symbol, quote));
            }
            Itch::Executed { reference, shares, trade, .. } => {
                let price = take(reference, Some(shares))?.1.price;
                if trades.insert(trade, Trade { resting: reference, shares, price }).is_some() {
                    return Err(format!("trade {trade} is on the feed twice").into());
                }
            }
            Itch::Canceled { reference, shares, .. } => _ = take(reference, Some(shares))?,
            Itch::Deleted { reference, .. } => _ = take(reference, None)?,
            Itch::Replaced { old, reference, shares, price, .. } => {
                let (symbol, quote) = take(old, None)?;
                book.insert(reference, (symbol, Quote { reference, price, shares, ..quote }));
            }
            Itch::SystemEvent { event, .. } if event.0 == *b"M" => closing_book.clone_from(&book),
            _ => {}
        }
    }
    Ok((trades, closing_book))
}

/// Adds one trader's fills to `sides`, by trade number and by whether its order was resting.
fn replay_reports(reports: &[Report], sides: &mut HashMap<(u64, bool), Trade>) -> Result {
    // The reference and the open shares, by token.
    let mut orders = HashMap::new();
    for report in reports {
        let wrong = || format!("a trader's earlier reports contradict {report:?}");
        match *report {
            Report::Accepted { terms, reference, state, .. }
            | Report::Replaced { terms, reference, state, .. } => {
                if let Report::Replaced { old, .. } = report {
                    orders.get_mut(old).map(|(_, open)| *open = 0).ok_or_else(wrong)?;
                }
                let open = if state.0 == *b"L" { terms.shares } else { 0 };
                if orders.insert(terms.token, (reference, open)).is_some() {
                    return Err(wrong().into());
                }
            }
            Report::Canceled { token, shares, .. } | Report::Executed { token, shares, .. } => {
                let (reference, open) = orders.get_mut(&token).ok_or_else(wrong)?;
                *open = u32::checked_sub(*open, shares).ok_or_else(wrong)?;
                if let Report::Executed { price, liquidity, trade, .. } = *report {
                    let fill = Trade { resting: *reference, shares, price };
                    if sides.insert((trade, liquidity.0 == *b"A"), fill).is_some() {
                        return Err(wrong().into());
                    }
                }
            }
            Report::SystemEvent { .. } | Report::Rejected { .. } => {}
        }
    }
    match orders.iter().find(|(_, (_, open))| *open > 0) {
        Some((token, _)) => Err(format!("order {token:?} is still open after the close").into()),
        None => Ok(()),
    }
}
