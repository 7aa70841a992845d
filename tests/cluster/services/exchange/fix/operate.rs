//! The `fix` subcommands, against real nodes and gateways.

use std::io::{Read, Write};
use std::process::Output;

use serde_json::Value;

use super::super::EXCHANGE;
use super::peer::{Peer, connect};
use super::venue::{PATIENT, REPEATS, Venue, wait_until};
use super::{LOGON, assert_has, order};
use crate::group::{Group, STEADY, err, out, quorate, send_signal};

fn fix(venue: &Venue, node: usize, line: &str) -> Output {
    let arguments: Vec<_> = ["fix"].into_iter().chain(line.split(' ')).collect();
    EXCHANGE.run(&venue.group, node, &arguments, "")
}

#[track_caller]
fn assert_says(output: &Output, code: i32, wanted: &str) {
    let text = out(output) + &err(output);
    assert!(output.status.code() == Some(code) && text.contains(wanted), "{output:?}");
}

/// Passes over each TestRequest, which a gateway may send at any time to ask for confirmation.
#[track_caller]
fn expect(peer: &mut Peer, patterns: &[&str]) {
    for pattern in patterns {
        let mut messages = std::iter::from_fn(|| peer.receive());
        assert_has(&messages.find(|it| !it.starts_with("35=1|")).expect(pattern), pattern);
    }
}

/// Polls a current list until Alice's session is as wanted.
fn wait_for_alice(venue: &Venue, node: usize, wanted: impl Fn(&Value) -> bool) {
    wait_until("the list shows the session", || {
        let listed = fix(venue, node, "list alice --json");
        listed.status.success()
            && wanted(&serde_json::from_slice::<Value>(&listed.stdout).unwrap()["sessions"][0])
    });
}

#[test]
fn kill_holds_on_another_gateway_after_a_failover_and_a_lone_node_warns() {
    let mut venue = Venue::open(3, STEADY);
    let gateway = venue.gateway(PATIENT, "cancel_on_disconnect = false");
    let mut alice = gateway.log_on("ALICE", 1, LOGON);
    alice.send("D", &order("a", 1, 5, "1"));
    expect(&mut alice, &["35=A", "11=a|150=0"]);
    assert_says(&fix(&venue, 1, "kill alcie --wait 60"), 1, "did you mean alice?");
    assert_says(&fix(&venue, 1, "kill alice --wait 60"), 0, "suspended alice and issued");
    expect(&mut alice, &["11=a|150=4", "35=5|58=The session is suspended*"]);
    alice.send("5", "");
    assert_eq!(alice.receive(), None);

    let leads = |status: &Value| status["role"] == "leader" && status["quorum"] == true;
    let statuses = venue.group.wait_until("there is a leader", |all| all.iter().any(leads));
    let leader = statuses.iter().position(leads).unwrap();
    venue.group.kill(leader);
    venue.group.wait_until("there is a new leader", |all| all.iter().any(leads));
    let [survivor, other] = [1, 2].map(|step| (leader + step) % 3);
    wait_for_alice(&venue, survivor, |alice| alice["suspended"].is_object());
    let second = venue.gateway(PATIENT, "");
    second.log_on("ALICE", 4, LOGON).expect_end(&["58=The session is suspended*"]);
    assert_says(&fix(&venue, survivor, "resume alice --wait 60"), 0, "resumed alice");
    wait_for_alice(&venue, survivor, |alice| alice["logged_on"] == false);
    second.log_on("ALICE", 4, LOGON).expect(&["35=A"]);

    venue.group.kill(other);
    wait_until("the list is stale", || {
        let listed = fix(&venue, survivor, "list");
        listed.status.code() == Some(1)
            && err(&listed).contains("may be stale")
            && out(&listed).contains("alice")
    });
}

#[test]
fn remote_commands_need_their_roles_are_audited_and_show_in_messages_and_metrics() {
    let mut venue = Venue::open(1, &[]);
    let (http, output) = (venue.group.free_address(), venue.group.free_address());
    let settings = [format!("http.listen={http}"), format!("members.0.output={output}")];
    let gateway = venue.gateway(PATIENT, REPEATS);
    let mut alice = gateway.log_on("ALICE", 1, LOGON);
    alice.send("D", &order("a", 1, 5, "1"));
    expect(&mut alice, &["35=A", "11=a|150=0"]);
    assert_says(&fix(&venue, 0, "set-numbers alice --inbound 9"), 1, "has a connection");
    assert_says(&fix(&venue, 0, "logout alice"), 0, "sent a Logout");
    expect(&mut alice, &["35=5"]);
    alice.send("5", "");
    wait_for_alice(&venue, 0, |alice| alice["logged_on"] == false);
    assert_says(&fix(&venue, 0, "suspend a-long-name"), 0, "a-long-name has sent no FIX message");

    // The number exceeds the length of the stream, in which the gateway must still find it.
    assert_says(&fix(&venue, 0, "set-numbers alice --outbound 500"), 0, "next outbound 500");
    let mut alice = gateway.log_on("ALICE", 4, LOGON);
    alice.send("2", "7=7|16=501");
    expect(&mut alice, &["35=A|34=500", "34=501|97=Y|11=a|150=0"]);
    let mut resent = std::iter::from_fn(|| alice.receive()).filter(|it| it.contains("|43=Y|"));
    for pattern in ["35=4|34=7|36=500", "35=4|34=500|36=501", "34=501|11=a|150=0"] {
        assert_has(&resent.next().expect(pattern), pattern);
    }
    drop(alice);
    wait_for_alice(&venue, 0, |alice| alice["logged_on"] == false);
    drop(gateway);

    venue.group.stop(0);
    venue.group.start_node_as(0, EXCHANGE.command(), &[&settings[0], &settings[1]]);
    wait_for_alice(&venue, 0, |_| true);
    let folder = venue.group.path().to_str().unwrap();
    for role in ["view", "operate", "unsafe"] {
        let issue = ["operator", "issue", role, "--role", role, "--dir", folder];
        EXCHANGE.ok(&venue.group, 0, &issue, "");
    }
    // These subcommands do not need the service's own program.
    let remote = |role: &str, line: &str| {
        let mut command = quorate();
        command.arg("fix").args(line.split(' ')).args(["--remote", &http, "--operator"]);
        command.arg(format!("{folder}/{role}.operator")).output().unwrap()
    };
    wait_until("the node knows the operators", || remote("unsafe", "list").status.success());
    assert_says(&remote("view", "list a-long-name"), 0, "a-long-name  suspended");
    assert_says(&remote("view", "suspend alice"), 1, "needs the role operate");
    let numbers = "set-numbers alice --inbound 70 --outbound 900";
    assert_says(&remote("operate", numbers), 1, "needs the role unsafe");
    assert_says(&remote("unsafe", numbers), 0, "next inbound 70");
    assert_says(&remote("operate", "cancel alice --json"), 0, r#""error":null"#);
    let events = venue.group.events(0);
    let is_audit =
        |line: &str| line.contains("Q-1140") && line.contains("fix set-numbers alice 70");
    assert!(events.lines().any(is_audit), "{events}");

    let messages = format!("messages alice --set {}", settings[1]);
    assert_says(&fix(&venue, 0, &messages), 2, "needs --credential");
    EXCHANGE.ok(&venue.group, 0, &["identity", "grant", "operator", "--all"], "");
    let messages = format!("{messages} --credential {folder}/operator.credential");
    let future = fix(&venue, 0, &format!("{messages} --since 2999-01-01T00:00:00Z"));
    assert_eq!((future.status.code(), out(&future)), (Some(0), String::new()), "{future:?}");
    let transcript = fix(&venue, 0, &messages);
    assert_says(&transcript, 0, "note fix set-numbers 70 900 by unsafe");
    let transcript = out(&transcript);
    let messages = transcript.lines().filter_map(|line| line.split_once(' ')).map(|it| it.1);
    let messages: Vec<_> = messages.filter(|line| !line.starts_with("note")).collect();
    let wanted = ["in   35=A|34=1", "out  35=A|34=1", "in   35=D|11=a", "out  35=8|150=0"];
    assert!(messages.len() > wanted.len() && !transcript.contains("secret"), "{transcript}");
    messages.iter().zip(wanted).for_each(|(line, pattern)| assert_has(line, pattern));

    wait_until("the metrics show the sessions", || {
        let (mut socket, mut page) = (connect(&http), String::new());
        write!(socket, "GET /metrics HTTP/1.0\r\nHost: {http}\r\n\r\n").unwrap();
        socket.read_to_string(&mut page).unwrap();
        page.contains("\nquorate_fix_session_next_inbound{identity=\"alice\"} 70\n")
            && page.contains("\nquorate_fix_session_suspended{identity=\"a-long-name\"} 1\n")
    });
}

#[test]
fn gateway_answers_a_crowd_of_probes_beside_idle_connections() {
    let venue = Venue::open(1, &[]);
    let gateway = venue.gateway(PATIENT, "");
    // The gateway then finds all connections waiting at once.
    send_signal(gateway.process.0.id(), "STOP");
    let _idle: Vec<_> = (0..16).map(|_| connect(&gateway.metrics)).collect();
    let mut probes: Vec<_> = (0..48).map(|_| connect(&gateway.metrics)).collect();
    for probe in &mut probes {
        probe.write_all(b"GET /health HTTP/1.1\r\nHost: gateway\r\n\r\n").unwrap();
    }
    send_signal(gateway.process.0.id(), "CONT");
    for mut probe in probes {
        let mut response = String::new();
        probe.read_to_string(&mut response).unwrap();
        assert!(response.starts_with("HTTP/1.1 "), "{response:?}");
    }
}

#[test]
fn numbers_can_be_set_right_after_a_suspension() {
    let venue = Venue::open(1, &[]);
    let gateway = venue.gateway(PATIENT, "");
    let mut alice = gateway.log_on("ALICE", 1, LOGON);
    expect(&mut alice, &["35=A"]);
    // Alice does not answer the Logout, so her connection outlasts this command.
    assert_says(&fix(&venue, 0, "suspend alice --wait 60"), 0, "suspended alice");
    assert_says(&fix(&venue, 0, "set-numbers alice --inbound 9 --wait 60"), 0, "next inbound 9");
}

#[test]
fn service_without_fix_refuses_the_commands() {
    let group = Group::start(1, "echo", &[]);
    assert_says(&group.run(0, "fix", &["list"]), 1, "has no FIX sessions");
    assert_says(&group.run(0, "fix", &["messages", "alice"]), 2, "own program");
}

#[test]
fn rotation_lists_an_idle_gateway_until_it_has_the_new_key() {
    let venue = Venue::open(1, STEADY);
    let _gateway = venue.gateway(PATIENT, "");
    let rotate = |arguments: &[&str]| venue.group.run(0, "rotate", arguments);
    let new = venue.group.path().join("new");
    assert_says(&rotate(&["start", "--to", new.to_str().unwrap()]), 0, "drew new");
    let is_listed = || out(&rotate(&["status"])).contains("gateway on 127.0.0.1");
    wait_until("the gateway is listed", is_listed);
    std::fs::rename(new.join("client.key"), venue.group.path().join("client.key")).unwrap();
    wait_until("the gateway uses the new key", || !is_listed());
}
