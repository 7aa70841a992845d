//! The exchange example. Messages are built and read here from the protocols' tables, without its codec.

#[path = "../../../../tools/examples/exchange/audit.rs"]
mod audit;
mod demo;
#[cfg(feature = "fix")]
mod fix;
mod gateway;
#[allow(dead_code, clippy::similar_names)]
#[path = "../../../../tools/examples/exchange/market/mod.rs"]
mod market;
mod rules;

use std::process::Command;

use crate::programs::installed;
use crate::services::example::Example;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const EXCHANGE: Example = Example("exchange");
/// Offsets in an Enter Order message.
const SYMBOL: usize = 20;
const TIME_IN_FORCE: usize = 32;
const DISPLAY: usize = 40;

fn enter(token: &str, side: char, shares: u32, price: u32) -> Vec<u8> {
    let [shares, price, day] = [shares, price, 99_999].map(u32::to_be_bytes);
    let start = format!("O{token:14}{side}");
    [start.as_bytes(), &shares, b"ACME    ", &price, &day, b"FIRMYPN\0\0\0\0NR"].concat()
}

fn replace(old: &str, new: &str, shares: u32, price: u32) -> Vec<u8> {
    let [shares, price, day] = [shares, price, 99_999].map(u32::to_be_bytes);
    [format!("U{old:14}{new:14}").as_bytes(), &shares, &price, &day, b"YN\0\0\0\0"].concat()
}

fn cancel(token: &str, shares: u32) -> Vec<u8> {
    [format!("X{token:14}").as_bytes(), &shares.to_be_bytes()].concat()
}

fn with(mut message: Vec<u8>, offset: usize, bytes: &[u8]) -> Vec<u8> {
    message[offset..][..bytes.len()].copy_from_slice(bytes);
    message
}

fn number(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |sum, &byte| sum << 8 | u64::from(byte))
}

/// An OUCH report as text.
fn report(bytes: &[u8]) -> String {
    let text = |at: usize, size: usize| str::from_utf8(&bytes[at..at + size]).unwrap().trim_end();
    let n = |at: usize, size: usize| number(&bytes[at..at + size]);
    let order =
        || format!("{} {}@{} #{} {}", text(9, 14), n(24, 4), n(36, 4), n(49, 8), text(64, 1));
    match (bytes[0], bytes.len()) {
        (b'S', 10) => format!("event {}", text(9, 1)),
        (b'A', 66) => format!("accepted {}", order()),
        (b'U', 80) => format!("replaced {} by {}", text(65, 14), order()),
        (b'C', 28) => format!("canceled {} {} {}", text(9, 14), n(23, 4), text(27, 1)),
        (b'J', 24) => format!("rejected {} {}", text(9, 14), text(23, 1)),
        (b'E', 40) => {
            format!(
                "executed {} {}@{} {} trade {}",
                text(9, 14),
                n(23, 4),
                n(27, 4),
                text(31, 1),
                n(32, 8)
            )
        }
        _ => panic!("not an OUCH report: {bytes:?}"),
    }
}

/// Runs a script of this folder in the Python environment that has `program`, if that is installed.
fn python(program: &str, script: &str) -> Option<Command> {
    if !installed(program) {
        return None;
    }
    let path = std::env::var_os("PATH").unwrap();
    let found =
        std::env::split_paths(&path).find_map(|folder| folder.join(program).canonicalize().ok());
    let mut command = Command::new(found.unwrap().with_file_name("python3"));
    command.arg(format!("{}/tests/cluster/services/exchange/{script}", env!("CARGO_MANIFEST_DIR")));
    Some(command)
}
