//! Any bytes as a FIX stream, as a dictionary, and as lines with one message body, command or event
//! each. The lines go through validation and the session layer: of a dialled session if the first
//! is the event `#d`, and otherwise of the exchange example.

#![no_main]

#[path = "../support/firm.rs"]
mod firm;
#[path = "../support/fix_line.rs"]
mod fix_line;
#[allow(dead_code)]
#[path = "../../tools/examples/exchange/market/mod.rs"]
mod market;
#[path = "../support/replica.rs"]
mod replica;

use std::sync::LazyLock;

use firm::Firm;
use fix_line::Line;
use libfuzzer_sys::fuzz_target;
use market::{Exchange, OPERATOR};
use quorate::fix::additions::Additions;
use quorate::fix::input::Request;
use quorate::fix::{Dictionary, Frame, Input, message_text, tag};
use quorate::session::Answer;

static DICTIONARY: LazyLock<Dictionary> = LazyLock::new(|| {
    let data = r#"<fields><field number="95" name="Size" type="LENGTH"/>
        <field number="96" name="Data" type="DATA"/>"#;
    let xml = include_str!("../../tools/examples/exchange/fix.xml").replace("<fields>", data);
    let xml = xml.replace("</group>", r#"<field name="Size"/><field name="Data"/></group>"#);
    Dictionary::parse(&xml).expect("a valid dictionary")
});

static VENUE_DICTIONARY: LazyLock<Dictionary> = LazyLock::new(|| {
    let xml = include_str!("../../tools/examples/router/fix.xml");
    let logout = r#"<message name="Logout" msgtype="5" msgcat="admin">"#;
    let xml = xml.replace(logout, &format!(r#"{logout}<field name="NextExpectedMsgSeqNum"/>"#));
    Dictionary::parse(&xml).expect("a valid dictionary")
});

const PASSWORD: &str = "sesame";

fuzz_target!(init: prepare(), |bytes: &[u8]| check(bytes));

/// Derives the schemas and reads the dictionaries. Inside the first input, that would add thousands of
/// features that never recur, and the fuzzer's bookkeeping for each input grows with such rare features.
fn prepare() {
    accept(&[b""]);
    dial(&[b""]);
}

fn check(bytes: &[u8]) {
    let _ = str::from_utf8(bytes).map(Dictionary::parse);
    assert!(message_text(bytes).is_none_or(|text| !text.contains(char::is_control)));
    let mut rest = bytes;
    while let Frame::Message { bytes, .. } | Frame::Garbled(bytes) = Frame::read(rest) {
        assert!(bytes > 0);
        rest = &rest[bytes..];
    }

    let texts: Vec<_> = bytes.split(|&byte| byte == b'\n').collect();
    texts.iter().copied().for_each(check_mask);
    if bytes.starts_with(b"#d") { dial(&texts) } else { accept(&texts) }
}

fn accept(texts: &[&[u8]]) {
    let mut line = Line::<Exchange>::new(OPERATOR);
    assert_eq!(line.execute(&market::Command::List("ACME".into())), Answer::Applied);
    for text in texts {
        line.take(&DICTIONARY, text);
    }
    line.replica.check_restart();
}

/// A line such as `>F21` makes the firm send a message with that type, id and original id.
fn dial(texts: &[&[u8]]) {
    let mut line = Line::<Firm>::new("venue");
    for text in texts {
        if let [b'>', kind @ (b'D'..=b'H' | b'q'), id, rest @ ..] = text {
            let original = rest.first().map(|id| id % 16);
            line.execute(&firm::Command::Send { kind: (*kind).into(), id: id % 16, original });
        } else if let Some(input) = Input::from_body(&VENUE_DICTIONARY, text)
            && let Request::Logon(received, _) = input.request
        {
            // Here a Logon is an answer, and does not ask for a connection.
            line.request(Request::Message(received));
        } else {
            line.take(&VENUE_DICTIONARY, text);
        }
    }
    line.replica.check_restart();
}

/// Masking removes the password from each Text field, and moves no field.
fn check_mask(body: &[u8]) {
    let additions = Additions {
        logon: [(tag::PASSWORD, PASSWORD.into())].into(),
        computed: [(96, "abababab".into())].into(),
        secret: Some("k=".into()),
        ..Additions::default()
    };
    let masked = additions.mask(body).unwrap_or_else(|| body.to_vec());
    let is_end = |byte: &u8| *byte == 1;
    assert!(masked.iter().map(is_end).eq(body.iter().map(is_end)));
    for text in masked.split(is_end).filter_map(|field| field.strip_prefix(b"58=")) {
        assert!(!String::from_utf8_lossy(text).contains(PASSWORD));
    }
}
