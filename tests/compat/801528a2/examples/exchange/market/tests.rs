//! The exchange in a harness and in the simulator: `cargo test --example exchange`.

use std::time::Duration;

use quorate::service::StreamName;
use quorate::testing::Harness;

use super::ouch::{Conditions, Report, Request, Terms, Token, code};
use super::wire::{OnWire, Text};
use super::{Command, EXPIRIES_PER_TIMER, Exchange, OPERATOR};

fn token(number: u64) -> Token {
    Token::new(&number.to_string()).unwrap()
}

fn order(token: Token, side: u8, shares: u32, price: u32, time_in_force: u32) -> Command {
    let (symbol, firm, display) = (Text(*b"ACME    "), Text(*b"FIRM"), code(b'Y'));
    let terms =
        Terms { token, side: code(side), shares, symbol, price, time_in_force, firm, display };
    let conditions =
        Conditions { capacity: code(b'P'), sweep: code(b'N'), minimum: 0, cross: code(b'N') };
    Command::Ouch(Request::Enter { terms, conditions, customer: None })
}

#[test]
fn orders_expire_on_time_after_a_restart() {
    let mut exchange = Harness::new(Exchange::default());
    let (operator, alice) = (exchange.open(Some(OPERATOR)), exchange.open(Some("alice")));
    exchange.execute(operator, &Command::List("ACME".into())).unwrap();
    exchange.execute(alice, &Command::Login).unwrap();
    let orders = EXPIRIES_PER_TIMER + 1;
    for number in 0..orders as u64 {
        exchange.execute(alice, &order(token(number), b'B', 100, 10, 60)).unwrap();
    }
    exchange.restart().unwrap();
    exchange.advance(Duration::from_millis(59_999)).unwrap();
    assert_eq!(exchange.query(alice, &"ACME".into()).unwrap().unwrap().len(), orders);

    exchange.advance(Duration::from_millis(1)).unwrap();
    assert_eq!(exchange.query(alice, &"ACME".into()), Ok(Some(Vec::new())));
    let reports =
        exchange.published::<OnWire<Report>>(StreamName::private("alice".parse().unwrap()));
    let canceled = reports.iter().filter(|report| matches!(report.0, Report::Canceled { .. }));
    assert_eq!(canceled.count(), orders);
}

#[cfg(feature = "sim")]
#[test]
fn book_stays_consistent_through_faults() {
    use super::ouch::{IMMEDIATE, UNTIL_CLOSE};

    const ACME: u16 = 1;
    let summary = quorate::testing::Simulation::new(Exchange::default)
        .clients(&[Some(OPERATOR), Some("alice"), Some("bob")])
        .workload_with(|rng, exchange, sender| {
            let resting = exchange.book.side(ACME, rng.one_in(2)).next();
            match (rng.range(0..8), resting) {
                _ if sender == Some(OPERATOR) && exchange.locates.is_empty() => {
                    Command::List("ACME".into())
                }
                (0, _) if rng.one_in(100) => Command::Close,
                (0, _) => Command::Login,
                (1, Some(order)) => {
                    Command::Ouch(Request::Cancel { token: order.terms.token, shares: 0 })
                }
                _ => {
                    let (shares, price) = (rng.range(1..100) as u32, rng.range(10..15) as u32);
                    let lifetime = *rng.pick(&[IMMEDIATE, 1, 60, UNTIL_CLOSE]);
                    order(token(rng.range(0..1000)), *rng.pick(b"BS"), shares, price, lifetime)
                }
            }
        })
        .queries(|_| "ACME".into())
        .invariant(|exchange| {
            let [bid, ask] = [true, false].map(|buy| exchange.book.side(ACME, buy).next());
            bid.zip(ask).is_none_or(|(bid, ask)| bid.terms.price < ask.terms.price)
        })
        .invariant(|Exchange { book, accounts, .. }| {
            let counted: u32 = accounts.keys().map(|account| book.count(*account)).sum();
            counted as usize == book.side(ACME, true).chain(book.side(ACME, false)).count()
        })
        .run(0..2)
        .unwrap();
    assert!(summary.messages > 500 && summary.timers > 0, "{summary:?}");
}
