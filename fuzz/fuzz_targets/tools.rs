//! Any bytes as what the subcommands read. The first byte chooses a trace through typed commands, one
//! through other messages, QuickFIX settings, or a small file on the host.

#![no_main]
#![allow(dead_code)] // the included files also serve the subcommands

#[path = "../../src/cli/inspect/log/trace/encodings.rs"]
mod encodings;
#[allow(unused_imports)] // it passes constants on to the subcommands
#[path = "../../src/cli/data/host/layout.rs"]
mod layout;
#[path = "../../src/cli/inspect/log/trace/party.rs"]
mod party;
#[path = "../../src/cli/inspect/protocols/mod.rs"]
mod protocols;
#[path = "../../src/fix-gateway/quickfix.rs"]
mod quickfix;
#[path = "../../src/cli/data/client/session_file.rs"]
mod session_file;
#[path = "../../src/cli/inspect/log/trace/term.rs"]
mod term;

/// Stands in for what `term.rs` imports.
mod log {
    pub(crate) mod render {
        pub(crate) fn plain(value: &serde_json::Value) -> String {
            value.as_str().map_or_else(|| value.to_string(), str::to_owned)
        }
    }
}

use std::fs;
use std::hint::black_box;

use libfuzzer_sys::fuzz_target;
use quorate::typed::Schema;
use quorate_io::disk::custom_transport;
use serde_json::Value;

use encodings::Encodings;
use party::Scope;
use protocols::{fix, nasdaq};
use session_file::SavedSession;
use term::Term;

fuzz_target!(|input: &[u8]| {
    match input {
        [b't', lines @ ..] => _ = check_typed_trace(lines),
        [b'm', lines @ ..] => _ = check_message_trace(lines),
        [b'q', text @ ..] => check_quickfix(&String::from_utf8_lossy(text)),
        [b'f', bytes @ ..] => check_file(bytes),
        _ => {}
    }
});

fn split_line(bytes: &[u8]) -> Option<(&str, &[u8])> {
    let end = memchr::memchr(b'\n', bytes)?;
    Some((str::from_utf8(&bytes[..end]).ok()?, &bytes[end + 1..]))
}

/// The lines are a value to look for, a schema, and a command as JSON or as bytes.
fn check_typed_trace(lines: &[u8]) -> Option<()> {
    let (wanted, rest) = split_line(lines)?;
    let (schema, command) = split_line(rest)?;
    let schema = Schema::from_json(schema.as_bytes()).ok()?;
    let term = Term::parse(wanted, None);
    let mut encodings = Encodings::default();
    let is_complete = encodings.add_typed(&term, &schema);
    let encoded = schema.encode(&schema.command, &String::from_utf8_lossy(command)).ok();
    let decoded = schema.decode(&schema.command, encoded.as_deref().unwrap_or(command)).ok()?;
    search(wanted, &decoded);
    // Arbitrary bytes may have padded varints, which no encoder writes.
    let encoded = encoded.filter(|_| is_complete && term.is_in(&decoded))?;
    assert!(encodings.occur_in(&encoded), "a search for {wanted:?} would skip {decoded}");
    Some(())
}

/// The first line is a value to look for, and the rest is a message.
fn check_message_trace(lines: &[u8]) -> Option<()> {
    let (wanted, message) = split_line(lines)?;
    Encodings::default().add_undecoded(&Term::parse(wanted, None));
    let text = fix::text(message).or_else(|| fix::stored_text(message));
    assert!(text.as_ref().is_none_or(|text| !text.contains(char::is_control)));
    let decoded = text.map(Value::from).or_else(|| nasdaq::decode(message));
    search(wanted, &decoded.unwrap_or_else(|| String::from_utf8_lossy(message).into()));
    Some(())
}

fn search(wanted: &str, message: &Value) {
    for declared in [None, Some(&[][..])] {
        for term in Term::readings(wanted, None, declared) {
            black_box(term.assignable_field(message, declared));
        }
        for id in Term::ids_in(message, &Scope::All, declared) {
            assert!(id.is_in(message));
        }
    }
    black_box(Term::guessed_from(message));
}

fn check_quickfix(text: &str) {
    match quickfix::convert(text) {
        Ok(converted) => drop(converted.file.parse::<toml::Table>().expect("it writes TOML")),
        Err(error) => assert!(!error.to_string().contains(char::is_control), "{error}"),
    }
}

/// One file is read as the marker of a transport, as a unit's drop-in, and as that of `send --session`.
fn check_file(bytes: &[u8]) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join(".custom-transport");
    fs::write(&file, bytes).expect("the disk works");
    let transport = custom_transport::read(directory.path()).expect("the marker exists");
    assert_eq!(transport.has_tcp_catch_up, bytes.starts_with(b"catch-up tcp\n"));
    black_box((layout::program_in(&file), layout::forbids_leading(&file)));
    if let Ok(session) = SavedSession::read(&file) {
        assert!(session.ticket.is_some(), "a damaged file must not start a new session");
    }
}
