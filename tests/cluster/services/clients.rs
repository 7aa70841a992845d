//! The example programs, and the shared client with a client file, against real processes.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command as Process;

use quorate::Client;

use crate::group::{Folder, Group, STEADY, err, out};
use crate::services::example::{Example, LEDGER};

use crate::services::ledger::{Command, Ledger};

fn client_file(group: &Group) -> PathBuf {
    let (file, key) = (group.path().join("client.toml"), group.path().join("client.key"));
    fs::write(&file, LEDGER.ok(group, 0, &["config", "client"], "")).unwrap();
    fs::write(&key, LEDGER.ok(group, 0, &["key", "clients"], "")).unwrap();
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).unwrap();
    file
}

fn run(example: &'static str, argument: PathBuf) -> String {
    let output = Example(example).command().arg(argument).output().unwrap();
    assert!(output.status.success(), "{}", err(&output));
    out(&output)
}

#[test]
fn counter_example_keeps_its_count() {
    let folder = Folder::new();
    for expected in ["1\n", "2\n"] {
        assert_eq!(run("counter", folder.path().join("counter")), expected);
    }
}

#[test]
fn tokio_example_shares_a_session_between_tasks() {
    let group = LEDGER.start(3, &[]);
    assert_eq!(run("tokio_client", client_file(&group)), "account 101 has Some(50)\n");
}

#[test]
fn node_program_prints_more_events_than_the_queue_holds() {
    const HOLDS: u64 = 4_200;
    let mut group = LEDGER.start(1, &[]);
    group.stop(0);
    let printed = group.path().join("events.out");
    let mut node = Process::new("sh");
    node.args(["-c", r#"exec "$@" > "$0""#]).arg(&printed).arg(LEDGER.path());
    group.start_node_as(0, node, &[]);
    group.wait_until("the node leads", |statuses| statuses.iter().any(|it| it["quorum"] == true));
    let client = Client::<Ledger>::connect(client_file(&group)).wait().unwrap();
    client.execute(&Command::Open { account: 7, balance: 1 }).wait().unwrap();
    let hold = Command::Hold { account: 7, amount: 0, millis: 0 };
    for _ in 0..HOLDS / 200 {
        let pending: Vec<_> = (0..200).map(|_| client.execute(&hold)).collect();
        assert!(pending.into_iter().all(|reply| reply.wait().is_ok()));
    }
    let expected: Vec<_> = (1..=HOLDS).map(|number| format!("{number} 7")).collect();
    group.wait_until("all events are printed, in order", |_| {
        fs::read_to_string(&printed).unwrap().lines().eq(&expected)
    });
}

#[test]
fn pipelined_commands_survive_a_leader_crash_exactly_once() {
    let mut group = LEDGER.start(3, STEADY);
    let client = Client::<Ledger>::connect(client_file(&group)).wait().unwrap();
    let client = client.with_timeout(std::time::Duration::from_secs(60));
    for (account, balance) in [(1, 5_000), (2, 0)] {
        client.execute(&Command::Open { account, balance }).wait().unwrap();
    }
    let leads = |node: &usize| group.status(*node).is_some_and(|status| status["role"] == "leader");
    let leader = (0..3).cycle().take(300).find(leads).unwrap();
    let transfer = Command::Transfer { from: 1, to: 2, amount: 1 };
    let mut pending: Vec<_> = (0..2_500).map(|_| client.execute(&transfer)).collect();
    group.kill(leader);
    pending.extend((0..2_500).map(|_| client.execute(&transfer)));
    let balances: Vec<_> = pending.into_iter().map(|reply| reply.wait().unwrap()).collect();
    assert_eq!(balances, (0..5_000).rev().collect::<Vec<_>>());
    assert_eq!(client.query(&2).wait().unwrap(), Some(5_000));
}
