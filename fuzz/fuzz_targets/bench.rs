//! Any bytes as what the benchmarks read. The first byte chooses templates of FIX or OUCH orders, the
//! answers of such a gateway, `suite.json`, or what is said to an agent.

#![no_main]
#![allow(dead_code)] // the included files also serve the benchmarks

#[path = "../../tools/bench/agent/protocol.rs"]
mod agent;
#[path = "../../src/cli/inspect/bench/drive/fix_session.rs"]
mod fix_session;
#[path = "../../src/cli/inspect/bench/drive/numbers.rs"]
mod numbers;
#[path = "../../src/cli/inspect/bench/drive/ouch_session.rs"]
mod ouch_session;
#[path = "../../src/cli/inspect/bench/drive/pattern.rs"]
mod pattern;
#[path = "../../src/cli/inspect/bench/drive/protocol.rs"]
mod protocol;
#[path = "../../src/cli/inspect/protocols/mod.rs"]
mod protocols;
#[path = "../../tools/bench/agent/remote.rs"]
mod remote;
#[path = "../../tools/bench/suite/saved.rs"]
mod saved;
#[path = "../../tools/bench/suite/steps.rs"]
mod steps;
#[path = "../../tools/bench/suite/table.rs"]
mod table;

// These two stand in for what `table.rs` and `steps.rs` import.
mod distribution {
    pub(crate) fn median(mut values: Vec<f64>) -> Option<f64> {
        values.pop()
    }
}
mod exchange {
    pub(crate) const EXCHANGE: &str = "";
}

use std::hint::black_box;
use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use quorate::client::Credential;
use quorate::fix::Frame;

use fix_session::FixSession;
use numbers::{Numbers, distances};
use ouch_session::OuchSession;
use pattern::{Commands, Stretch};
use protocol::Protocol;
use protocols::nasdaq;
use remote::Remote;
use saved::{Measured, Saved};

/// The search for a pattern takes time in proportion to the square of a command's length.
const TEMPLATE_BYTES_MAX: usize = 256;
const PASSES: u64 = 1000;

static CREDENTIAL: LazyLock<Credential> =
    LazyLock::new(|| include_str!("../corpus/identity/file").parse().expect("a valid seed"));

fuzz_target!(|input: &[u8]| {
    match input {
        [b'f', text @ ..] => _ = check_template(text, encode_fix),
        [b'o', text @ ..] => _ = check_template(text, encode_ouch),
        [b'F', answers @ ..] => check_answers(&mut fix_session(), answers),
        [b'O', answers @ ..] => check_answers(&mut OuchSession(CREDENTIAL.clone()), answers),
        [b's', json @ ..] => check_suite(json),
        [b'a', lines @ ..] => String::from_utf8_lossy(lines).lines().for_each(check_agent_line),
        _ => {}
    }
});

fn fix_session() -> FixSession {
    FixSession {
        begin_string: "FIX.4.4".into(),
        sender: "A".into(),
        target: "B".into(),
        password: None,
        number: 0,
    }
}

fn encode_fix(line: &[u8]) -> Option<Vec<u8>> {
    fix_session::encode(line).ok()
}

fn encode_ouch(line: &[u8]) -> Option<Vec<u8>> {
    nasdaq::encode(str::from_utf8(line).ok()?).ok()
}

/// The template follows eight bytes with the first number. A pattern must also give the right commands
/// for a pass that it was not fitted to.
fn check_template(input: &[u8], encode: fn(&[u8]) -> Option<Vec<u8>>) -> Option<()> {
    let (first, text) = input.split_first_chunk().filter(|_| input.len() <= TEMPLATE_BYTES_MAX)?;
    let first = u64::from_le_bytes(*first);
    let step = distances(text).filter(|back| *back == 0).count() as u64;
    let filled = |pass: u64| {
        let mut numbers = Numbers::new(first, text, 0, 1);
        numbers.taken = i128::from(pass * step);
        numbers.fill(text, 1)
    };
    let encoded = |pass| -> Option<Vec<_>> {
        filled(pass).split_inclusive(|byte| *byte == b'\n').map(encode).collect()
    };
    encoded(0)?.iter().for_each(|order| check_order(order));

    let wanted = (u64::MAX - first).checked_div(step).filter(|passes| *passes > 0)?.min(PASSES);
    let passes = 0..Stretch::end(&(0..wanted), filled);
    let other = first % passes.end;
    let probes = Stretch::probes(&passes).into_iter().map(|pass| Some((pass, encoded(pass)?)));
    let probes = probes.collect::<Option<Vec<_>>>()?;
    let mut commands = Commands::of_stretches(vec![Stretch::fit(passes, step, &probes)?], 1);
    let expected = encoded(other)?;
    for (place, command) in (other as usize * expected.len()..).zip(&expected) {
        assert_eq!(commands.get(place), Some(&command[..]));
    }
    Some(())
}

fn check_order(order: &[u8]) {
    let mut sent = Vec::new();
    if order.starts_with(b"35=") {
        fix_session().order(order, &mut sent);
        assert!(matches!(Frame::read(&sent), Frame::Message { bytes, .. } if bytes == sent.len()));
    } else {
        OuchSession(CREDENTIAL.clone()).order(order, &mut sent);
    }
}

fn check_answers(session: &mut dyn Protocol, mut answers: &[u8]) {
    while let Ok(Some((_, bytes))) = session.read(answers, &mut Vec::new()) {
        assert!(bytes > 0);
        answers = &answers[bytes..];
    }
}

fn check_suite(json: &[u8]) {
    let _ = serde_json::from_slice(json).and_then(Measured::of_run);
    let _ = str::from_utf8(json).map(|page| table::replace(page, ""));
    let Ok(mut saved) = serde_json::from_slice::<Saved>(json) else { return };
    black_box(table::markdown(&saved));
    let earlier = serde_json::from_slice(json).expect("it was read before");
    assert_eq!(saved.continue_from(earlier), Ok(()));
}

/// Requests are only decoded, because an agent would start the processes that they name.
fn check_agent_line(line: &str) {
    if let Ok(request) = serde_json::from_str::<agent::Request>(line) {
        assert!(!serde_json::to_string(&request).expect("it was read from JSON").contains('\n'));
    }
    if let Ok(remote) = line.parse::<Remote>() {
        let again = remote.to_string().parse::<Remote>().expect("its own text");
        assert!(again.name == remote.name && again.address == remote.address);
    }
}
