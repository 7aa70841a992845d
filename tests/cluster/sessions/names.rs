//! `quorate names` with a real node.

use quorate::Client;
use quorate::client::{ClientConfig, ClientError, SharedGateway, Takeover};

use crate::group::{Group, err, out};

/// Runs a subcommand, checks its exit code, and returns all that it has printed.
#[track_caller]
fn run(group: &Group, line: &str, code: i32) -> String {
    let line = line.replace("DIR", group.path().to_str().unwrap());
    let words: Vec<_> = line.split(' ').chain(["--wait", "40"]).collect();
    let output = group.run(0, words[0], &words[1..]);
    assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
    out(&output) + &err(&output)
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{text}");
}

fn config(group: &Group) -> ClientConfig {
    let mut config = ClientConfig::load(group.path().join("client.toml")).unwrap();
    config.session_timeout = std::time::Duration::from_secs(600);
    config
}

fn open(group: &Group, name: &str) -> Result<(Client, Takeover), ClientError> {
    Client::open_session(config(group), name).wait()
}

#[test]
fn held_names_stop_their_clients_until_an_operator_keeps_or_ends_them() {
    const REPLACE: &str = "identity issue --replace --hold-names --dir DIR alice";
    /// More than one page of a listing.
    const USERS: usize = 130;

    let mut group = Group::start(1, "echo", &["group.sessions_max=256"]);
    let mut command = crate::group::quorate();
    command.args(["config", "client", "--identity", "alice", "--dir"]).arg(group.path());
    let written = command.arg("--config").arg(&group.nodes[0].file).output().unwrap();
    assert!(written.status.success(), "{written:?}");
    let gateway = SharedGateway::new(&config(&group)).unwrap();
    let carry = |name: &str| -> Result<(Client, _), _> {
        gateway.open_session(config(&group), name).wait()
    };
    for user in 0..USERS {
        carry(&format!("user-{user}")).unwrap().0.execute(b"order").wait().unwrap();
    }
    assert_has(&run(&group, "names end alice user-0", 1), "in use");

    run(&group, REPLACE, 0);
    assert_has(&run(&group, REPLACE, 0), "alice has 130 suspended session names");
    for refused in [open(&group, "user-0"), carry("user-0")] {
        assert_has(&refused.unwrap_err().to_string(), "quorate names keep");
    }
    assert_has(&run(&group, "names keep alice user-0 misspelt", 1), "found no row");
    assert_eq!(run(&group, "names list", 0).matches("suspended").count(), USERS);
    for _ in 0..2 {
        assert_has(&run(&group, "names keep alice user-0", 0), "its last command is 1");
        assert_eq!(open(&group, "user-0").unwrap().1.last_applied.0, 1);
    }
    let listed = run(&group, "names list alice", 0);
    let row = listed.lines().last().unwrap().split(' ').next().unwrap();
    assert_has(
        &run(&group, &format!("names keep alice user-0 --row {row}"), 1),
        "does not match the journal",
    );
    let refusal = run(&group, &format!("names keep alice user-1 --row {row}"), 1);
    assert_has(&refusal, "leave out --row");
    assert_has(&refusal, "no name was kept");
    run(&group, &format!("names keep alice user-129 --row {row}"), 0);
    assert_has(&run(&group, "names end --idle-for 1h", 0), "ended 0 names");
    assert_has(&run(&group, "names end --idle-for 0", 0), "ended 1 name");
    assert_has(&run(&group, "names end alice --suspended", 0), "ended 128 names");
    assert_eq!(open(&group, "user-1").unwrap().1.last_applied.0, 0);

    assert_has(
        &run(&group, "identity revoke --forget-names alice", 0),
        "1 session name of alice will start again at 0",
    );
    assert_has(&run(&group, "set expired_names forget", 0), "expired_names forget");
    group.wait_for_event(0, "Q-1346");
    group.wait_for_event(0, "Q-1347");
}

#[test]
fn hold_that_comes_too_late_fails_and_the_journal_can_still_continue() {
    const REPLACE: &str = "identity issue --replace --forget-names --dir DIR alice";
    const HOLD: &str = "identity issue --replace --hold-names --dir DIR alice";

    let group = Group::start(1, "echo", &[]);
    let mut command = crate::group::quorate();
    command.args(["config", "client", "--identity", "alice", "--dir"]).arg(group.path());
    let written = command.arg("--config").arg(&group.nodes[0].file).output().unwrap();
    assert!(written.status.success(), "{written:?}");
    let credential = || std::fs::read(group.path().join("alice.credential")).unwrap();
    open(&group, "journal").unwrap().0.execute(b"order").wait().unwrap();

    for unheld in ["identity revoke --forget-names alice", REPLACE] {
        run(&group, unheld, 0);
        let before = credential();
        assert_has(&run(&group, HOLD, 1), "cannot hold 1 session name of alice");
        assert!(credential() == before, "a restarting client would repeat its journal");
        run(&group, REPLACE, 0);
        run(&group, "names keep alice journal", 0);
        assert_eq!(open(&group, "journal").unwrap().1.last_applied.0, 1);
    }

    run(&group, REPLACE, 0);
    assert_has(&run(&group, "identity revoke --hold-names alice", 1), "revocation is in effect");
    assert!(!run(&group, "identity list", 0).contains("alice"));

    // The row of a finished journal does not stop the hold of a later one, which protects both.
    run(&group, REPLACE, 0);
    open(&group, "next").unwrap().0.execute(b"order").wait().unwrap();
    run(&group, "identity revoke --hold-names alice", 0);
    run(&group, HOLD, 0);
    for name in ["journal", "next"] {
        assert_has(&open(&group, name).unwrap_err().to_string(), "quorate names keep");
    }
}

#[test]
fn renewed_credential_continues_its_names_and_a_revoked_one_holds_them() {
    const RENEW: &str = "identity issue --replace --dir DIR alice";

    let mut group = Group::start(1, "echo", &[]);
    let mut command = crate::group::quorate();
    command.args(["config", "client", "--identity", "alice", "--dir"]).arg(group.path());
    let written = command.arg("--config").arg(&group.nodes[0].file).output().unwrap();
    assert!(written.status.success(), "{written:?}");
    for (renewals, name) in ["old", "carried", "finished"].into_iter().enumerate() {
        let (client, takeover) = open(&group, name).unwrap();
        assert_eq!(takeover.last_applied.0, 0);
        (0..=renewals).for_each(|_| _ = client.execute(b"order").wait().unwrap());
        assert!(!run(&group, RENEW, 0).contains("quorate names"));
    }
    group.take_snapshots();
    group.stop(0);
    group.start_node(0);
    assert_eq!(open(&group, "old").unwrap().1.last_applied.0, 1);
    let gateway = SharedGateway::new(&config(&group)).unwrap();
    let carried: (Client, _) = gateway.open_session(config(&group), "carried").wait().unwrap();
    assert_eq!(carried.1.last_applied.0, 2);
    assert_eq!(run(&group, "names list", 0).matches("renewed").count(), 1);
    assert_eq!(group.status(0).unwrap()["session_names"]["suspended"], 0);
    assert_eq!(group.events_with(0, "Q-1346") + group.events_with(0, "Q-1347"), 0);

    assert_has(&run(&group, "identity revoke alice", 0), "3 suspended session names");
    run(&group, RENEW, 0);
    for name in ["old", "finished", "new"] {
        assert_has(&open(&group, name).unwrap_err().to_string(), "quorate names keep");
    }
}
