//! Upgrades from the example `ledger` to `ledger_v2`, in groups whose logs have been trimmed.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read, Write};
use std::path::Path;
use std::process::Output;

use quorate::client::Outcome;
use quorate::limits::SEGMENT_HEADER_BYTES;
use quorate::runtime::node::{Node, NodeOptions};
use quorate::service::{Context, Rejection, Reply, Service};
use quorate::typed::{MACHINE_ERROR, Message, UNKNOWN_MESSAGE};

use self::ledger_v2::{Command, Ledger};
use crate::group::{Caller, Done, Group, SMALL, err, out};
use crate::services::example::{Example, LEDGER as OLD, LEDGER_V2 as NEW};

#[path = "../../../tools/examples/ledger_v2/service.rs"]
mod ledger_v2;

const OPENING_BALANCE: u64 = 1_000_000;

/// A group of ledgers, and a client that knows what account 1 must hold.
struct Bank {
    group: Group,
    client: Caller,
    transfers: u64,
}

fn encode(command: &Command) -> Vec<u8> {
    let mut bytes = Vec::new();
    command.encode(&mut bytes).unwrap();
    bytes
}

impl Bank {
    /// Runs the old build until retention has removed the start of every log.
    fn aged(nodes: u16) -> Self {
        let trimming = ["snapshot.interval_bytes=0", "retention.size_bytes=262144"];
        let group = OLD.start(nodes, &[SMALL, &trimming].concat());
        // The client is not polled while nodes restart, so its session must outlast that.
        let mut options =
            quorate::client::raw::ConnectOptions::of(&group.nodes[0].settings, "bank");
        options.session_timeout_ns = 600 * quorate::Nanos::SECOND;
        let client = Caller::with(options);
        let mut bank = Self { group, client, transfers: 0 };
        for account in 0..3 {
            bank.call(&Command::Open { account, balance: OPENING_BALANCE });
        }
        for _ in 0..4 {
            for _ in 0..4 {
                bank.transfer(400);
                bank.group.keep_together();
            }
            (0..bank.group.nodes.len()).for_each(|node| bank.snapshot(node));
        }
        let trimmed = |status: &serde_json::Value| status["retention"]["first"].as_u64() > Some(0);
        bank.group.wait_until("the logs are trimmed", |all| all.iter().all(trimmed));
        bank
    }

    fn call(&mut self, command: &Command) -> Done {
        self.client.call(&encode(command))
    }

    fn send_transfers(&mut self, count: u64) -> Vec<quorate::types::ClientSequence> {
        let transfer = encode(&Command::Transfer { from: 1, to: 2, amount: 1 });
        (0..count).map(|_| self.client.send(&transfer)).collect()
    }

    /// Runs `meanwhile` with transfers in flight. Each reply is the balance, so it shows that every
    /// earlier transfer still counts exactly once.
    fn transfer_during(&mut self, count: u64, meanwhile: impl FnOnce(&mut Group)) {
        let sent = self.send_transfers(count);
        meanwhile(&mut self.group);
        self.client.drain();
        for number in sent {
            self.transfers += 1;
            let Done { outcome, reply, .. } = &self.client.done[&number];
            let left = Some(OPENING_BALANCE - self.transfers);
            assert_eq!((*outcome, u64::decode(reply)), (Outcome::Applied, left));
        }
    }

    fn transfer(&mut self, count: u64) {
        self.transfer_during(count, |_| {});
    }

    fn snapshot(&self, node: usize) {
        NEW.ok(&self.group, node, &["snapshot"], "");
    }

    fn restart(&mut self, node: usize, build: Example) {
        self.transfer_during(30, |group| {
            group.stop(node);
            build.start_node(group, node);
        });
        self.group.wait_until("the node is back", |all| {
            let hears_all =
                |s: &serde_json::Value| s["present"].as_array().unwrap().len() == all.len();
            all.iter().all(|s| s["quorum"] == true && s["standing"] == "voter" && hears_all(s))
        });
        self.transfer(30);
    }

    fn raise(&self, version: &str) -> Output {
        NEW.run(&self.group, 0, &["set", "service-version", version], "")
    }

    fn assert_freeze_is_unknown(&mut self) {
        let done = self.call(&Command::Freeze { account: 1 });
        assert_eq!(done.outcome, Outcome::Rejected { code: UNKNOWN_MESSAGE.0 });
    }
}

/// The log, the snapshots and the quarantine of a node.
fn stored(data: &Path) -> BTreeMap<String, Vec<u8>> {
    let folders = [data.to_owned(), data.join("snapshots"), data.join("quarantine")];
    let paths = folders.iter().flat_map(fs::read_dir).flatten().map(|entry| entry.unwrap().path());
    let kept =
        paths.filter(|path| path.extension().is_some_and(|end| end == "qlog" || end == "qsnap"));
    let files = kept.map(|path| (path.display().to_string(), fs::read(&path).unwrap()));
    // Every start removes the empty segments that were allocated ahead. A recycled one holds stale
    // bytes, so only the length of its first frame shows that it is empty.
    let is_empty = |(name, bytes): &(String, Vec<u8>)| {
        Path::new(name).extension().is_some_and(|end| end == "qlog")
            && bytes[SEGMENT_HEADER_BYTES..][..4] == [0; 4]
    };
    files.filter(|file| !is_empty(file)).collect()
}

fn assert_old_build_is_refused(group: &mut Group, node: usize) {
    let (before, told) = (stored(group.data(node)), group.told(node).len());
    OLD.start_node(group, node);
    assert!(!group.wait_end(node).success());
    let told = group.told(node).split_off(told);
    assert!(told.contains("service version 2 is in force at entry"), "{told}");
    assert!(told.contains("this build runs only version 1"), "{told}");
    assert!(stored(group.data(node)) == before, "the refused start changed a file");
}

#[test]
fn rolling_upgrade_under_load_changes_no_acknowledged_result() {
    crate::group::allow_errors!(
        NODE_STOPPED,
        REPLAY_MISMATCH,
        SERVICE_VERSION_UNSUPPORTED,
        STATE_DISPUTED,
        STATE_HASH_MISMATCH
    );
    let mut bank = Bank::aged(3);
    for node in 0..3 {
        let refused = bank.raise("2");
        let expected = format!("the build on node {node} runs only version 1");
        assert!(
            refused.status.code() == Some(1) && err(&refused).contains(&expected),
            "{refused:?}"
        );
        // If any node applied this on replay, the transfers after it would be rejected.
        bank.assert_freeze_is_unknown();
        bank.restart(node, NEW);
    }
    bank.assert_freeze_is_unknown();
    // Until the switch, the old build can return, also to a snapshot of the new one.
    bank.snapshot(2);
    bank.restart(2, OLD);
    bank.restart(2, NEW);
    let status = bank.group.status(0).unwrap();
    assert_eq!(
        status["service_version"],
        serde_json::json!({"in_force": 1, "oldest": 1, "newest": 2})
    );

    bank.transfer_during(50, |group| {
        let raised = NEW.run(group, 0, &["set", "service-version", "2"], "");
        assert_eq!(out(&raised), "service-version 2\n", "{}", err(&raised));
    });
    assert!(err(&bank.raise("1")).contains("cannot be lowered"));
    // The migration has frozen account 0.
    let frozen = bank.call(&Command::Transfer { from: 0, to: 2, amount: 1 });
    assert_eq!(frozen.outcome, Outcome::Rejected { code: MACHINE_ERROR.0 });
    assert_eq!(bank.call(&Command::Freeze { account: 2 }).outcome, Outcome::Applied);
    bank.group.settle();

    // Node 1 meets the switch in its log, and node 2 has a later snapshot.
    bank.snapshot(2);
    for node in [1, 2] {
        bank.group.stop(node);
        assert_old_build_is_refused(&mut bank.group, node);
        NEW.start_node(&mut bank.group, node);
        bank.transfer(300);
        bank.group.settle();
    }
    let statuses = bank.group.settle();
    for (node, status) in statuses.iter().enumerate() {
        assert_eq!(status["service_version"]["in_force"], 2);
        assert_eq!(status["state_hash"], statuses[0]["state_hash"]);
        assert_eq!(bank.group.events_with(node, "Q-1260"), 1);
        for code in ["Q-1105", "Q-1131", "Q-1132", "Q-1262", "Q-1263"] {
            assert_eq!(bank.group.events_with(node, code), 0, "{}", bank.group.told(node));
        }
    }
}

#[test]
fn old_build_that_meets_the_switch_while_it_runs_stops() {
    crate::group::allow_errors!(DATA_ROLLED_BACK, NODE_STOPPED, SERVICE_VERSION_UNSUPPORTED);
    let mut bank = Bank::aged(3);
    (0..3).for_each(|node| bank.restart(node, NEW));
    bank.group.stop(2);
    let backup = bank.group.path().join("before-the-switch");
    let copy = |from: &Path, to: &Path| {
        assert!(
            std::process::Command::new("cp")
                .arg("-aT")
                .args([from, to])
                .status()
                .unwrap()
                .success()
        );
    };
    copy(bank.group.data(2), &backup);
    bank.group.wait_until("node 2 is missed", |all| {
        all.iter().all(|s| s["quorum"] == true && s["present"] == serde_json::json!([0, 1]))
    });
    assert!(err(&bank.raise("2")).contains("node 2 does not respond"));
    NEW.start_node(&mut bank.group, 2);
    bank.client.close();
    bank.group.wait_until("node 2 is back", |all| {
        all.iter().all(|s| s["quorum"] == true && s["present"] == serde_json::json!([0, 1, 2]))
    });
    assert!(bank.raise("2").status.success());

    // The host of node 2 is reset to an image from before the switch, with the old build.
    bank.group.stop(2);
    fs::remove_dir_all(bank.group.data(2)).unwrap();
    fs::remove_dir_all(bank.group.hot(2)).unwrap();
    copy(&backup, bank.group.data(2));
    OLD.start_node(&mut bank.group, 2);
    assert!(!bank.group.wait_end(2).success());
    let events = bank.group.events(2);
    let after = events.split_once("Q-1261").unwrap_or_else(|| panic!("{events}")).1;
    assert!(after.contains("Q-1190"), "the node was running: {events}");
    NEW.start_node(&mut bank.group, 2);
    bank.group.wait_until("all run version 2", |all| {
        all.iter().all(|status| status["service_version"]["in_force"] == 2)
    });
}

/// The rules of version 2 in a build that still calls them version 1.
#[derive(Clone, Default)]
struct Unraised(Ledger);

impl Service for Unraised {
    fn name(&self) -> &'static str {
        self.0.name()
    }
    fn begin(&mut self) {
        Service::begin(&mut self.0);
    }
    fn keep(&mut self) {
        Service::keep(&mut self.0);
    }
    fn roll_back(&mut self) {
        Service::roll_back(&mut self.0);
    }
    fn apply(
        &mut self,
        context: &Context<'_>,
        command: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        Service::apply(&mut self.0, &context.with_version(2), command, reply)
    }
    fn query(&self, request: &[u8], reply: &mut Reply<'_>) -> Result<(), Rejection> {
        Service::query(&self.0, request, reply)
    }
    fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        Service::snapshot(&self.0, writer)
    }
    fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        Service::restore(&mut self.0, reader)
    }
    fn state_hash(&self) -> u64 {
        Service::state_hash(&self.0)
    }
}

/// Starts the build that forgot to raise its version, and returns why it does not start.
fn refusal_of_unraised(group: &Group) -> String {
    let options = NodeOptions { quiet: true, ..NodeOptions::default() };
    match Node::start(&group.nodes[0].settings, Unraised::default(), options) {
        Err(error) => error.to_string(),
        Ok(node) => {
            node.stop();
            panic!("the node started, and ended {:?}", node.wait());
        }
    }
}

#[test]
fn forgotten_version_raise_stops_the_replay() {
    crate::group::allow_errors!(NODE_STOPPED, REPLAY_MISMATCH);
    let mut bank = Bank::aged(1);
    // No account 9 exists, so the new rules change only the reply, which the client then confirms.
    let rejected = bank.call(&Command::Freeze { account: 9 });
    assert_eq!(rejected.outcome, Outcome::Rejected { code: UNKNOWN_MESSAGE.0 });
    (0..3).for_each(|_| bank.transfer(1));
    bank.group.stop(0);
    let refusal = refusal_of_unraised(&bank.group);
    assert!(refusal.contains("replaying entries"), "{refusal}");

    // The case that lost a transfer: the old build rejects a freeze and then acknowledges one.
    OLD.start_node(&mut bank.group, 0);
    bank.transfer(1);
    bank.snapshot(0);
    bank.assert_freeze_is_unknown();
    bank.transfer(1);
    bank.group.stop(0);
    let before = stored(bank.group.data(0));
    let refusal = refusal_of_unraised(&bank.group);
    assert!(refusal.contains("gave another state"), "{refusal}");
    assert!(refusal.contains("changed without a new version"), "{refusal}");
    assert!(stored(bank.group.data(0)) == before, "the refused start changed a file");
    assert_eq!(bank.group.events_with(0, "Q-1262"), 2);
    // The correct new build gives the recorded results.
    NEW.ok(&bank.group, 0, &["replay"], "");
    OLD.start_node(&mut bank.group, 0);
    bank.transfer(1);
}
