//! A typed service in embedded engines: a custom transport, a custom storage, and messages between them.

use std::io::{self, Write};
use std::process::{Command, Output};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate::Engine;
use quorate::client::raw::{ConnectOptions, UdpClient};
use quorate::config::ConfigBuilder;
use quorate::environment::{Datagrams, Environment, Host, InMemory, Storage};
use quorate::log::{LogReader, ReadOptions};
use quorate::messages::{MESSAGE_BYTES_MAX, MessageError};
use quorate::typed::Message;
use quorate::types::NodeId;

use self::example::Plain;
use super::example::LEDGER;
use super::ledger::Ledger;
use super::scrambled::Scrambled;
use crate::group::polling::eventually;
use crate::group::{Group, PATIENCE, SMALL, STEADY, err, out};

#[allow(dead_code)] // its `main`
#[path = "../../../tools/examples/transport.rs"]
mod example;

const OPEN: &str = r#"{"Open":{"account":1,"balance":42}}"#;

fn open<E: Environment>(group: &Group, node: usize, environment: E) -> Engine<E> {
    let builder = Engine::node_of(ConfigBuilder::new().file(&group.nodes[node].file));
    let builder = builder.set("node.hot_dir", group.hot(node).to_str().unwrap());
    builder.environment(environment).open(Ledger::default()).unwrap()
}

/// A cluster for a transport that cannot encrypt.
fn found_unencrypted(nodes: u16) -> Group {
    let group = LEDGER.found(nodes, &[SMALL, STEADY].concat());
    assert!(group.run(0, "key encryption", &["off"]).status.success());
    group
}

fn leader<E: Environment>(engines: &[Engine<E>]) -> usize {
    eventually("a leader", || {
        engines.iter().position(|it| it.status().quorum).ok_or_else(String::new)
    })
}

/// A message with a marshaller of its own.
#[derive(PartialEq, Debug)]
struct Note(String);

impl Message for Note {
    fn encode(&self, mut writer: impl Write) -> io::Result<()> {
        writer.write_all(self.0.as_bytes())
    }
    fn decode(bytes: &[u8]) -> Option<Self> {
        String::from_utf8(bytes.to_vec()).ok().map(Self)
    }
    fn from_text(text: &str) -> Result<Self, String> {
        Ok(Self(text.to_owned()))
    }
    fn to_text(&self) -> Option<String> {
        Some(self.0.clone())
    }
}

#[test]
fn plain_udp_socket_conforms() {
    assert!(quorate::conformance::transport::check(&Datagrams::new(Plain::open)).unwrap().wakes);
}

#[test]
fn custom_socket_replicates_a_typed_service_and_checks_keys() {
    let group = found_unencrypted(3);
    let mut engines: Vec<_> =
        (0..3).map(|node| open(&group, node, (Datagrams::new(Plain::open), Host))).collect();
    let first = leader(&engines);
    LEDGER.ok(&group, first, &["send"], OPEN);
    let events = engines[(first + 1) % 3].node_events();
    let hears = |code| {
        std::iter::from_fn(|| events.recv_timeout(PATIENCE).ok()).any(|event| event.code == code)
    };
    engines[first].snapshot().unwrap();
    engines.remove(first).stop();
    assert!(hears(quorate::events::EventCode::MEMBER_UNREACHABLE));
    engines.push(open(&group, first, (Datagrams::new(Plain::open), Host)));
    assert!(hears(quorate::events::EventCode::MEMBER_REACHABLE));
    let next = &engines[leader(&engines)];
    assert_eq!(next.query(&[1], PATIENCE).unwrap().reply, [1, 42]);

    let options = ConnectOptions { keys: None, ..ConnectOptions::of(next.settings(), "keyless") };
    let mut keyless = UdpClient::new(options).unwrap();
    eventually("the refusal", || {
        assert!(keyless.connect(300_000_000).is_err());
        let is_counted =
            engines.iter().any(|it| it.words().refused_untagged.load(Ordering::Relaxed) > 0);
        is_counted.then_some(()).ok_or_else(String::new)
    });
}

#[test]
fn commands_that_need_files_refuse_a_custom_storage() {
    assert_refused(InMemory::new());
    assert_refused(Scrambled(Host, 255));
}

fn info(group: &Group) -> Output {
    Command::new(env!("CARGO_BIN_EXE_quorate-log")).arg("info").arg(group.data(0)).output().unwrap()
}

#[test]
fn storage_that_keeps_plain_files_is_read_with_a_warning_while_it_runs() {
    let group = LEDGER.found(1, SMALL);
    let engine = open(&group, 0, (Host, Scrambled(Host, 1)));
    LEDGER.ok(&group, 0, &["send"], OPEN);
    assert!(err(&info(&group)).contains("publishes no commit position"));
    engine.stop();
    assert_eq!(err(&info(&group)), "");
    LEDGER.ok(&group, 0, &["backup", "--to", group.path().join("backup").to_str().unwrap()], "");
}

#[test]
fn doctor_asks_the_node_about_a_transport_that_wraps_its_datagrams() {
    let group = found_unencrypted(2);
    let transport = || Datagrams::new(|at, waker| Ok(Scrambled(Plain::open(at, waker)?, 255)));
    let doctor = || {
        let report = out(&LEDGER.run(&group, 0, &["doctor", "--timeout-ms", "300"], ""));
        report.split_once("\nnode 1\n").unwrap().1.to_owned()
    };
    let _first = open(&group, 0, (transport(), Host));
    assert!(doctor().contains("does not hear it over its custom transport"));
    let _second = open(&group, 1, (transport(), Host));
    eventually("a healthy peer", || {
        let peer = doctor();
        let is_checked = peer.contains("hears the peer") && peer.contains("accepts connections");
        (is_checked && !peer.contains("fix:")).then_some(()).ok_or(peer)
    });
}

fn assert_refused(storage: impl Storage + Clone + Send + Sync + 'static) {
    let group = LEDGER.found(1, SMALL);
    let engine = open(&group, 0, (Host, storage.clone()));
    LEDGER.ok(&group, 0, &["send"], OPEN);
    engine.snapshot().unwrap();
    assert!(err(&info(&group)).contains("on a custom storage"));
    assert!(LogReader::open(group.data(0), ReadOptions::default()).is_err());
    engine.stop();
    let backup = format!("backup --to {}", group.path().join("backup").display());
    for line in [
        &backup,
        "replay",
        "rejoin --yes",
        "recover --yes",
        "recover --rebuild-state --yes",
        "node",
    ] {
        let output = LEDGER.run(&group, 0, &line.split(' ').collect::<Vec<_>>(), "");
        assert!(err(&output).contains("on a custom storage"), "{line}: {}", err(&output));
        assert_eq!(output.status.code(), Some(1), "{line}");
    }
    assert_eq!(open(&group, 0, (Host, storage)).query(&[1], PATIENCE).unwrap().reply, [1, 42]);
}

#[test]
fn state_is_recovered_from_a_programs_own_storage() {
    let group = LEDGER.found(1, SMALL);
    let start = || open(&group, 0, (Host, Scrambled(Host, 255)));
    let engine = start();
    LEDGER.ok(&group, 0, &["send"], OPEN);
    // The service rejects this command, but the log keeps it.
    let marker = [0xF1; 64];
    let _ = engine.execute(&marker, PATIENCE);
    engine.stop();
    let segment = std::fs::read(group.data(0).join("0000000000000000.qlog")).unwrap();
    let has = |bytes: [u8; 64]| segment.windows(64).any(|window| window == bytes);
    assert!(has(marker.map(u8::wrapping_neg)) && !has(marker), "the storage wrote the log");
    let _ = std::fs::remove_dir_all(group.hot(0));
    assert!(!group.hot(0).exists(), "only the storage has the log now");
    assert_eq!(start().query(&[1], PATIENCE).unwrap().reply, [1, 42]);
}

#[test]
fn messages_reach_one_member_or_all_and_need_no_quorum() {
    let group = LEDGER.found(4, &[SMALL, STEADY].concat());
    let mut engines: Vec<_> = (0..4).map(|node| open(&group, node, Host)).collect();
    let all: Vec<_> = engines.iter().map(Engine::messenger::<Note>).collect();
    let note = |bytes| Note("x".repeat(bytes));
    all[0].send(NodeId(2), &note(1)).unwrap();
    assert_eq!(all[2].receive(PATIENCE).unwrap(), (NodeId(0), note(1)));
    all[0].broadcast(&note(MESSAGE_BYTES_MAX)).unwrap();
    for other in &all[1..] {
        assert_eq!(other.receive(PATIENCE).unwrap(), (NodeId(0), note(MESSAGE_BYTES_MAX)));
    }
    assert!(matches!(all[0].receive(Duration::ZERO), Err(MessageError::Timeout)));
    assert!(matches!(all[0].broadcast(&note(1025)), Err(MessageError::TooLarge(1025))));
    assert!(matches!(all[0].send(NodeId(4), &note(1)), Err(MessageError::NotMember(_))));

    // Two of four start again, and so never have a quorum.
    engines.clear();
    assert!(matches!(all[0].receive(PATIENCE), Err(MessageError::Stopped)));
    engines.extend((0..2).map(|node| open(&group, node, Host)));
    engines[0].messenger().broadcast(&note(2)).unwrap();
    assert_eq!(engines[1].messenger().receive(PATIENCE).unwrap(), (NodeId(0), note(2)));
}

#[test]
fn leader_is_elected_during_a_flood_of_messages() {
    let group = LEDGER.found(3, &[SMALL, STEADY].concat());
    let mut engines: Vec<_> = (0..3).map(|node| open(&group, node, Host)).collect();
    let first = leader(&engines);
    LEDGER.ok(&group, first, &["send"], OPEN);
    let was_limited = std::sync::Arc::new(AtomicBool::new(false));
    for messenger in engines.iter().map(Engine::messenger) {
        let was_limited = std::sync::Arc::clone(&was_limited);
        std::thread::spawn(move || {
            loop {
                match messenger.broadcast(&Note("x".repeat(MESSAGE_BYTES_MAX))) {
                    Err(MessageError::Stopped) => return,
                    Err(MessageError::Busy) => was_limited.store(true, Ordering::Relaxed),
                    _ => {}
                }
                std::thread::sleep(Duration::from_micros(100));
            }
        });
    }
    eventually("the limit", || {
        was_limited.load(Ordering::Relaxed).then_some(()).ok_or_else(String::new)
    });
    engines.remove(first).stop();
    assert_eq!(engines[leader(&engines)].query(&[1], PATIENCE).unwrap().reply, [1, 42]);
}
