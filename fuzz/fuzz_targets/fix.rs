//! Any bytes as a FIX stream, as a dictionary, and as lines with one message body or command each,
//! which go through validation, the session layer and the exchange example.

#![no_main]

#[allow(dead_code)]
#[path = "../../tools/examples/exchange/market/mod.rs"]
mod market;

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use market::{Command, Exchange, OPERATOR};
use quorate::fix::{Dictionary, Frame, Input, message_text};
use quorate::service::{Context, Reply, Service};
use quorate::typed::Message;
use quorate::types::{ClientSequence, Sequence, SessionId, Timestamp};

static DICTIONARY: LazyLock<Dictionary> = LazyLock::new(|| {
    let data = r#"<fields><field number="95" name="Size" type="LENGTH"/>
        <field number="96" name="Data" type="DATA"/>"#;
    let xml = include_str!("../../tools/examples/exchange/fix.xml").replace("<fields>", data);
    let xml = xml.replace("</group>", r#"<field name="Size"/><field name="Data"/></group>"#);
    Dictionary::parse(&xml).expect("a valid dictionary")
});

fuzz_target!(|bytes: &[u8]| {
    let _ = str::from_utf8(bytes).map(Dictionary::parse);
    assert!(message_text(bytes).is_none_or(|text| !text.contains(char::is_control)));
    let mut rest = bytes;
    while let Frame::Message { bytes, .. } | Frame::Garbled(bytes) = Frame::read(rest) {
        assert!(bytes > 0);
        rest = &rest[bytes..];
    }

    let mut exchange = Exchange::default();
    apply(&mut exchange, 1, &Command::List("ACME".into()));
    for (sequence, line) in (2..).zip(bytes.split(|&byte| byte == b'\n')) {
        // The holder of a credential can bypass the gateway.
        if let Some(input) = Input::from_body(&DICTIONARY, line).or_else(|| Input::decode(line)) {
            apply(&mut exchange, sequence, &Command::Fix(input));
        }
    }
});

fn apply(exchange: &mut Exchange, sequence: u64, command: &Command) {
    let context = Context::alone(Sequence(sequence), Timestamp(1), SessionId(1), ClientSequence(1));
    let context = context.with_version(3).with_identity(OPERATOR.parse().expect("a valid name"));
    let mut encoded = Vec::new();
    command.encode(&mut encoded).expect("a vector has room");
    exchange.begin();
    let applied = exchange.apply(&context, &encoded, &mut Reply::new(&mut [0; 64]));
    applied.expect("no input rolls a command back");
    exchange.keep();
}
