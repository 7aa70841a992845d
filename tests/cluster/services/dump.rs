//! `replay --dump`, and the subscriptions that continue from a dump.

use std::collections::BTreeMap;
use std::fs;
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};

use super::example::{Example, LEDGER};
use crate::group::{Group, err, out};

const PAYMENTS: Example = Example("payments");
const ACCOUNTS: u64 = 20;
/// A float would round it.
const BALANCE: u64 = u64::MAX / ACCOUNTS - 2;

type Balances = BTreeMap<u64, u64>;

fn lines(text: &str) -> impl Iterator<Item = Value> {
    text.lines().map(|line| serde_json::from_str(line).expect(line))
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap()
}

fn send(group: &Group, commands: impl Iterator<Item = Value>) {
    let input: Vec<_> = commands.map(|command| command.to_string()).collect();
    PAYMENTS.ok(group, 0, &["send"], &input.join("\n"));
}

fn transfer(group: &Group, amounts: std::ops::Range<u64>) {
    send(group, amounts.map(|n| json!({ "Transfer": [n % ACCOUNTS, n * 7 % ACCOUNTS, n] })));
}

fn live(group: &Group) -> Balances {
    let queries: Vec<_> = (0..ACCOUNTS).map(|account| account.to_string()).collect();
    let answers = PAYMENTS.ok(group, 0, &["query"], &queries.join("\n"));
    (0..).zip(lines(&answers).map(|answer| number(&answer))).collect()
}

fn dump(group: &Group, flags: &[&str]) -> (Balances, Value) {
    let file = group.path().join("position.json");
    let args = ["replay", "--dump", "balances", "--position-file", file.to_str().unwrap()];
    let output = PAYMENTS.run(group, 0, &[&args, flags].concat(), "");
    assert!(output.status.success(), "{}", err(&output));
    let position: Value = serde_json::from_slice(&fs::read(file).unwrap()).unwrap();
    if let Some(after) = position["after"].as_str() {
        assert!(err(&output).contains(after), "{}", err(&output));
    }
    (lines(&out(&output)).map(|it| (number(&it["key"]), number(&it["value"]))).collect(), position)
}

/// Waits until the node's disk has the live state, and returns the entry of that dump.
fn wait_for_disk(group: &Group) -> String {
    let expected = live(group);
    // Attempts and not a deadline, because a busy host gives a dump little CPU time.
    for _ in 0..600 {
        let (balances, position) = dump(group, &[]);
        if balances == expected {
            return position["sequence"].to_string();
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    panic!("no dump has the balances {expected:?}");
}

#[test]
fn dump_and_its_subscription_give_the_live_state() {
    let mut group = PAYMENTS.start(1, &[]);
    group.stop(0);
    let address = format!("members.0.output={}", group.free_address());
    group.start_node_as(0, PAYMENTS.command(), &[&address]);
    send(&group, (0..ACCOUNTS).map(|account| json!({ "Open": [account, BALANCE] })));
    let before_any_message = wait_for_disk(&group);
    transfer(&group, 1..50);
    let in_the_log = wait_for_disk(&group);
    transfer(&group, 50..100);
    wait_for_disk(&group);
    PAYMENTS.ok(&group, 0, &["snapshot"], "");
    transfer(&group, 100..150);
    let after_the_snapshot = wait_for_disk(&group);
    let backup = group.path().join("backup").display().to_string();
    PAYMENTS.ok(&group, 0, &["backup", "--to", &backup], "");
    transfer(&group, 150..200);

    let (expected, in_backup) = (live(&group), format!("node.data_dir={backup}"));
    for (source, missing) in [
        (["--to", &before_any_message], 199),
        (["--to", &in_the_log], 150),
        (["--to", &after_the_snapshot], 50),
        (["--set", &in_backup], 50),
    ] {
        let (dumped, position) = dump(&group, &source);
        let all = vec!["--all", "--after", position["after"].as_str().unwrap()];
        let mut single = vec!["--stream", "paid"];
        single.extend(position["streams"]["paid"].as_str().iter().flat_map(|it| ["--after", it]));
        for flags in [all, single] {
            let subscribe = ["subscribe", "--json", "--no-follow", "--set", &address];
            let messages = PAYMENTS.ok(&group, 0, &[&subscribe[..], &flags].concat(), "");
            let mut balances = dumped.clone();
            for message in lines(&messages) {
                let [from, to, amount] =
                    ["from", "to", "amount"].map(|field| number(&message["value"][field]));
                *balances.get_mut(&from).unwrap() -= amount;
                *balances.get_mut(&to).unwrap() += amount;
            }
            assert_eq!((messages.lines().count(), &balances), (missing, &expected), "{flags:?}");
        }
    }
}

#[test]
fn dump_lists_the_collections_and_names_no_position_unless_it_is_complete() {
    let mut group = LEDGER.start(1, &[]);
    LEDGER.ok(&group, 0, &["send"], r#"{"Open":[1,5]}"#);
    group.stop(0);
    for (args, problem) in
        [(&["replay", "--dump"][..], "needs the name"), (&["replay", "--dump", "x"], "\"x\"")]
    {
        let output = LEDGER.run(&group, 0, args, "");
        let said = err(&output);
        assert_eq!((output.status.code(), &*out(&output)), (Some(2), ""));
        assert!(said.contains(problem) && said.contains("balances, holds, last_hold, total\n"));
    }
    let args = ["replay", "--dump", "balances", "--dump", "holds", "--dump", "last_hold"];
    assert_eq!(
        LEDGER.ok(&group, 0, &args, ""),
        "{\"collection\":\"balances\",\"key\":1,\"value\":5}\n\
         {\"collection\":\"last_hold\",\"value\":0}\n"
    );

    // Unlike a pipe, this is closed even while another test's child process holds the other end.
    let (closed, _peer) = UnixStream::pair().unwrap();
    closed.shutdown(Shutdown::Write).unwrap();
    let full = fs::File::options().write(true).open("/dev/full").unwrap();
    for (stdout, code) in [(Stdio::from(OwnedFd::from(closed)), 0), (Stdio::from(full), 3)] {
        let file = group.path().join("position.json");
        fs::write(&file, "of an earlier dump").unwrap();
        let mut command = LEDGER.command();
        command.args(args).arg("--config").arg(&group.nodes[0].file);
        let output = command.arg("--position-file").arg(&file).stdout(stdout).output().unwrap();
        let said = err(&output);
        assert_eq!(output.status.code(), Some(code), "{said}");
        assert_eq!(said.contains("stdout"), code != 0, "{said}");
        assert_eq!(fs::read_to_string(file).unwrap(), "");
    }
}
