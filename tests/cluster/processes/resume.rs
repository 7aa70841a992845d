//! A client of a real group gives up, and another one asks later what became of its commands.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::fs;
use std::io::{BufRead, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdin, Stdio};
use std::time::Duration;

use crate::group::{CALM, Group, SMALL, err, out, quorate, send_signal};
use quorate::client::{ClientState, Outcome, deadline_after};
use serde_json::Value;

fn leader(group: &mut Group) -> usize {
    let statuses = group.wait_until("one leads and the others follow it", |statuses| {
        statuses.iter().any(|status| status["role"] == "leader" && status["quorum"] == true)
            && statuses.iter().all(|status| status["leader"] == statuses[0]["leader"])
    });
    statuses[0]["leader"].as_u64().unwrap() as usize
}

/// A client has answers to two commands; then the followers stand still, and it gives up on the next three.
fn give_up(group: &Group, followers: &[usize], round: usize, session: &Path) {
    let mut caller = group.client("gives up");
    for word in ["first", "second"] {
        caller.call(format!("r{round} {word}").as_bytes());
    }
    for node in followers {
        group.signal(*node, "STOP");
    }
    // Who was not heard of for so long looks for the leader again.
    while caller.host.client.state() != ClientState::Open {
        caller.turn();
    }
    let late: Vec<_> = (0..3).map(|number| format!("r{round} late {number}")).collect();
    for command in &late {
        caller.send(command.as_bytes());
    }
    (0..20).for_each(|_| caller.turn());
    let mut unknown = 0;
    caller.host.client.give_up(|answer| unknown += u32::from(answer.outcome == Outcome::Unknown));
    assert_eq!(unknown, 3, "{:?}", caller.done);
    let ticket = caller.host.client.ticket().expect("the session is open");
    let mut kept = format!("{ticket}\n");
    for command in &late {
        for byte in command.bytes() {
            write!(kept, "{byte:02x}").unwrap();
        }
        kept.push('\n');
    }
    fs::write(session, &kept).unwrap();
    // Nobody can say yet: the session and its commands are kept again.
    let session = session.to_str().unwrap();
    let asked = ["--input", "/dev/null", "--timeout", "1", "--session", session];
    let asked = group.run(0, "send", &asked);
    assert_eq!(asked.status.code(), Some(3), "{}", err(&asked));
    // Resuming is an entry in the log, so without a quorum nothing is sent.
    assert_eq!(out(&asked), "");
    assert_eq!(fs::read_to_string(session).unwrap(), kept);
}

/// What became of them, and nothing else.
fn ask_later(group: &Group, round: usize, session: &Path) -> BTreeSet<u64> {
    let session = session.to_str().unwrap();
    let asked = group.run(0, "send", &["--json", "--input", "/dev/null", "--session", session]);
    assert_eq!(asked.status.code(), Some(0), "{}{}", out(&asked), err(&asked));
    let answers: Vec<Value> =
        out(&asked).lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let requests: Vec<_> = answers.iter().map(|answer| answer["request"].as_u64()).collect();
    assert_eq!(requests, [Some(3), Some(4), Some(5)], "under the numbers they had");
    for (number, answer) in answers.iter().enumerate() {
        assert_eq!(answer["outcome"], "applied");
        assert!(answer.to_string().contains(&format!("r{round} late {number}")), "{answer}");
    }
    assert!(!Path::new(session).exists(), "there is nothing left to ask");
    answers.iter().map(|answer| answer["sequence"].as_u64().unwrap()).collect()
}

#[test]
fn what_was_unknown_when_a_client_gave_up_is_asked_later_and_was_applied_once() {
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let session = group.path().join("session");
    let mut places = BTreeSet::new();
    for round in 0..2 {
        let lead = leader(&mut group);
        group.settle();
        let followers: Vec<_> = (0..3).filter(|node| *node != lead).collect();
        give_up(&group, &followers, round, &session);
        if round == 1 {
            // What only the old leader has is decided by the next one, when it is sent again.
            group.kill(lead);
        }
        for node in &followers {
            group.signal(*node, "CONT");
        }
        leader(&mut group);
        places.extend(ask_later(&group, round, &session));
        if round == 1 {
            group.start_node(lead);
        }
    }
    group.settle();
    let kept = session.to_str().unwrap();
    fs::write(&session, "7fffffff-1-1-1\n6869\n").unwrap();
    let lost = group.run(0, "send", &["--input", "/dev/null", "--session", kept]);
    assert_eq!(lost.status.code(), Some(3));
    assert!(err(&lost).contains("the session has expired or was closed"), "{}", err(&lost));
    fs::write(&session, "no ticket\n").unwrap();
    let bad = group.run(0, "send", &["--input", "/dev/null", "--session", kept]);
    assert_eq!(bad.status.code(), Some(2), "{}", err(&bad));
    group.stop_all();
    // A command that is applied twice ends the replay.
    let log = group.replay_all();
    assert_eq!(log.commands.len(), 2 * 5);
    let in_log: BTreeSet<_> = log.commands.values().map(|sequence| sequence.0).collect();
    assert!(places.len() == 6 && places.is_subset(&in_log), "{places:?} {in_log:?}");
    let sessions: BTreeSet<_> = log.commands.keys().map(|(session, _)| *session).collect();
    assert_eq!(sessions.len(), 2, "whoever asked later had the session of before");
}

#[test]
fn send_saves_its_session_on_sigterm() {
    let mut group = Group::start(2, "echo", &[SMALL, CALM].concat());
    let (lead, session) = (leader(&mut group), group.path().join("session"));
    group.wait_until("deadlines are enabled", |all| {
        all[lead]["words"]["feature_level"].as_u64() >= Some(8)
    });
    let hour = Duration::from_secs(3600);
    let earliest = deadline_after(hour);
    let mut send = quorate();
    send.args(["send", "--timeout", "60", "--max-age", "1h", "--session"]).arg(&session);
    send.arg("--config").arg(&group.nodes[0].file).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut send = send.spawn().unwrap();
    let mut input = send.stdin.take().unwrap();
    let mut replies = BufReader::new(send.stdout.take().unwrap()).lines();
    writeln!(input, "answered").unwrap();
    assert_eq!(replies.next().unwrap().unwrap(), "answered");

    group.kill(1 - lead);
    let (long, end) = ("x".repeat(2000), group.word(lead, "verified"));
    writeln!(input, "{long}").unwrap();
    group.wait_until("it is logged", |all| all[0]["words"]["verified"].as_u64() > Some(end + 2000));
    send_signal(send.id(), "TERM");
    assert_eq!(send.wait().unwrap().code(), Some(3));
    let unknown = replies.next().unwrap().unwrap();
    assert!(unknown.starts_with("unknown: interrupted before the reply;"), "{unknown}");
    let saved = fs::read_to_string(&session).unwrap();
    let deadline: u64 = saved.trim_end().rsplit(' ').next().unwrap().parse().unwrap();
    assert!((earliest.0..=deadline_after(hour).0).contains(&deadline), "{deadline}");
    group.start_node(1 - lead);
    leader(&mut group);
    let resume = ["--input", "/dev/null", "--session", session.to_str().unwrap()];
    let resumed = group.run(0, "send", &resume);
    assert!(resumed.status.success() && out(&resumed).starts_with("xxx"), "{resumed:?}");
}

#[test]
fn saved_command_keeps_its_deadline() {
    let mut group = Group::start(1, "echo", SMALL);
    group.wait_until("deadlines are enabled", |all| {
        all[0]["words"]["feature_level"].as_u64() >= Some(8)
    });
    let session = group.path().join("session");
    let mut send = quorate();
    send.args(["send", "--timeout", "60", "--max-age", "1h", "--session"]).arg(&session);
    send.arg("--config").arg(&group.nodes[0].file).stdin(Stdio::piped()).stdout(Stdio::piped());
    let caller = group.client("first");
    let ticket = caller.host.client.ticket().unwrap();
    fs::write(&session, format!("{ticket}\n6869 1000000\n6f6b\n")).unwrap();
    let mut send = send.spawn().unwrap();
    writeln!(send.stdin.take().unwrap(), "new").unwrap();
    let ended = send.wait_with_output().unwrap();
    assert_eq!(ended.status.code(), Some(1), "{ended:?}");
    assert!(out(&ended).starts_with("rejected: the command expired"), "{ended:?}");
    assert!(out(&ended).ends_with("\nok\nnew\n"), "{ended:?}");
}

/// Starts `send --session` with a pipe as its input, and waits for the reply to one line.
fn start_send(group: &Group, session: &Path, line: &str) -> (Child, ChildStdin) {
    let mut send = quorate();
    send.args(["send", "--timeout", "40", "--session"]).arg(session);
    send.arg("--config").arg(&group.nodes[0].file);
    let piped = send.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut send = piped.spawn().unwrap();
    let mut input = send.stdin.take().unwrap();
    writeln!(input, "{line}").unwrap();
    let mut replies = BufReader::new(send.stdout.as_mut().unwrap()).lines();
    assert!(replies.any(|reply| reply.unwrap() == line));
    (send, input)
}

#[test]
fn send_with_an_outdated_session_file_acknowledges_nothing_falsely() {
    let group = Group::start(1, "echo", SMALL);
    let mut caller = group.client("first");
    let ticket = caller.host.client.ticket().unwrap();
    caller.call(b"hi");
    let (session, saved) = (group.path().join("session"), format!("{ticket}\n6869\n"));
    fs::write(&session, &saved).unwrap();
    let (first, mut input) = start_send(&group, &session, "new");
    assert!(!session.exists(), "a later run would reuse the number of the new command");

    // A copy of the file replaces the first run, whose second command differs.
    fs::write(&session, &saved).unwrap();
    let other = group.path().join("input");
    fs::write(&other, "other\n").unwrap();
    let args = ["--input", other.to_str().unwrap(), "--session", session.to_str().unwrap()];
    let second = group.run(0, "send", &args);
    assert_eq!(second.status.code(), Some(3), "{second:?}");
    assert!(out(&second).contains("\nrejected: the session has already used"), "{second:?}");

    writeln!(input, "late").unwrap();
    drop(input);
    let first = first.wait_with_output().unwrap();
    assert_eq!(first.status.code(), Some(3), "{first:?}");
    assert!(err(&first).contains("another client has taken over the session"), "{first:?}");
    assert!(!out(&first).contains("no reply in time"), "{first:?}");
}
