//! Any bytes as a trader's input to the exchange example: the decoder, and then the matching rules.

#![no_main]

#[allow(dead_code)]
#[path = "../../tools/examples/exchange/market/mod.rs"]
mod market;

use libfuzzer_sys::fuzz_target;
use market::ouch::Request;
use market::wire::Wire;
use market::{Command, Exchange, OPERATOR};
use quorate::service::{Context, Reply, Service};
use quorate::subscribe::soup::{PAYLOAD_BYTES_MAX, Packet};
use quorate::typed::{Machine, Message};
use quorate::types::{ClientSequence, Sequence, SessionId, Timestamp};

fuzz_target!(|bytes: &[u8]| {
    let mut exchange = Exchange::default();
    apply(&mut exchange, &Command::List("ACME".into()));
    apply(&mut exchange, &Command::Login);
    let _ = Request::read(bytes);
    let mut rest = bytes;
    while let Ok(Some((packet, length))) = Packet::read(rest, PAYLOAD_BYTES_MAX) {
        rest = &rest[length..];
        let Packet::Unsequenced(message) = packet else { continue };
        let Ok(request) = Request::read(message) else { continue };
        assert_eq!(request.to_vec(), message);
        let once = apply(&mut exchange, &Command::Ouch(request));
        assert_eq!(
            apply(&mut exchange, &Command::Ouch(request)),
            once,
            "a duplicate had an effect"
        );
    }
    let quotes = Machine::query(&exchange, "ACME".into()).expect("listed");
    let best = |buy| quotes.iter().find(|quote| quote.buy == buy).map(|quote| quote.price);
    assert!(best(true).zip(best(false)).is_none_or(|(bid, ask)| bid < ask), "the book is crossed");
    assert!(quotes.iter().all(|quote| quote.shares > 0));
});

/// Returns the state hash afterwards.
fn apply(exchange: &mut Exchange, command: &Command) -> u64 {
    let context = Context::alone(Sequence(1), Timestamp(1), SessionId(1), ClientSequence(1));
    let context = context.with_identity(OPERATOR.parse().expect("a valid name"));
    let mut encoded = Vec::new();
    command.encode(&mut encoded).expect("a vector has room");
    exchange.begin();
    match Service::apply(exchange, &context, &encoded, &mut Reply::new(&mut [0; 64])) {
        Ok(()) => exchange.keep(),
        Err(_) => exchange.roll_back(),
    }
    exchange.state_hash()
}
