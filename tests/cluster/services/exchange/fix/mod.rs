//! FIX. Messages are written with `|` as the separator, and framed here without the library's codec.

mod acceptance;
mod brokers;
mod console;
mod delivery;
mod desk;
mod dialling;
mod dictionary;
mod engines;
mod event_loop;
mod file;
mod firm;
mod gateway;
mod manual;
mod matrices;
mod operate;
mod operations;
mod orders;
mod peer;
mod positions;
mod reconcile;
mod released;
mod rollback;
mod safety;
mod session;
mod settings;
mod signatures;
#[cfg(feature = "sim")]
mod simulation;
mod steps;
mod tools;
mod transport;
mod venue;
mod versions;

use std::sync::LazyLock;

use quorate::fix::{Dictionary, Input};

const XML: &str = include_str!("../../../../../tools/examples/exchange/fix.xml");
const TIME: &str = "20260102-03:04:05";
const LOGON: &str = "98=0|108=0";
const DUPLICATE: &str = "43=Y|122=20260101-00:00:00";

fn order(id: &str, side: u8, quantity: u32, price: &str) -> String {
    format!("11={id}|55=ACME|54={side}|60={TIME}|38={quantity}|40=2|44={price}")
}

fn body(sender: &str, time: &str, kind: &str, number: u64, fields: &str) -> String {
    let text = format!("35={kind}|34={number}|49={sender}|52={time}|56=VENUE|{fields}");
    format!("{}|", text.trim_end_matches('|')).replace('|', "\x01")
}

fn input_at(time: &str, kind: &str, number: u64, fields: &str) -> Input {
    static DICTIONARY: LazyLock<Dictionary> = LazyLock::new(|| Dictionary::parse(XML).unwrap());
    Input::from_body(&DICTIONARY, body("ALICE", time, kind, number, fields).as_bytes()).unwrap()
}

fn value<'a>(message: &'a str, tag: &str) -> Option<&'a str> {
    message.split('|').find_map(|field| field.strip_prefix(tag)?.strip_prefix('='))
}

/// Requires each field of `pattern`. A field that ends in `*` is a prefix.
#[track_caller]
fn assert_has(message: &str, pattern: &str) {
    for wanted in pattern.split('|') {
        let prefix = wanted.strip_suffix('*');
        let matches = |field: &str| prefix.map_or(field == wanted, |it| field.starts_with(it));
        assert!(message.split('|').any(matches), "{message} lacks {wanted}");
    }
}

/// Writes a gateway file, which may have a password.
fn write_private(path: impl AsRef<std::path::Path>, text: impl AsRef<[u8]>) -> std::io::Result<()> {
    use std::io::Write;
    use std::os::unix::fs::OpenOptionsExt;

    let mut options = std::fs::File::options();
    options.write(true).create(true).truncate(true).mode(0o600).open(path)?.write_all(text.as_ref())
}
