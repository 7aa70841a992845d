//! Groups of real processes without a quorum: what their status shows, and what clients are refused.

use std::fs;
use std::time::Instant;

use crate::group::{Caller, Group, PATIENCE, SMALL, STEADY, err, out};
use quorate::client::{ClientState, Refusal};
use quorate::runtime::{ConnectError, ConnectOptions, UdpClient};
use quorate::types::Nanos;
use serde_json::Value;

/// One leads with a quorum, and all others follow it.
fn whole(statuses: &[Value]) -> bool {
    let leads = |status: &&Value| status["role"] == "leader" && status["quorum"] == true;
    statuses.iter().filter(leads).count() == 1
        && statuses.iter().all(|status| {
            status["role"] != "none"
                && status["quorum"] == true
                && status["leader"] == statuses[0]["leader"]
        })
}

fn lost(statuses: &[Value]) -> bool {
    statuses.iter().all(|status| status["quorum"] == false && status["leader"].is_null())
}

/// Polls until the client knows that there is no quorum.
fn wait_no_quorum(caller: &mut Caller) {
    let deadline = Instant::now() + PATIENCE;
    while caller.state() != ClientState::NoQuorum {
        assert!(Instant::now() < deadline, "{:?}", caller.state());
        caller.turn();
    }
}

/// A new client of `node` gets no session, but a refusal for lack of a quorum.
fn assert_refused(group: &Group, node: usize) {
    let mut options = ConnectOptions::of(&group.nodes[node].settings, "new");
    options.members.retain(|(member, _)| usize::from(member.0) == node);
    let (mut client, deadline) = (UdpClient::new(options).unwrap(), Instant::now() + PATIENCE);
    loop {
        let refused = client.connect(500 * Nanos::MILLISECOND).expect_err("there is no quorum");
        if matches!(refused, ConnectError::NoLeader { state: ClientState::NoQuorum, .. }) {
            assert!(refused.to_string().contains("NO_QUORUM"), "{refused}");
            return;
        }
        // On a busy host the node has not answered yet.
        assert!(Instant::now() < deadline, "{refused}");
    }
}

#[test]
fn without_a_quorum_writes_stop_and_new_sessions_are_refused_on_every_node() {
    let mut group = Group::start(3, "echo", &[SMALL, STEADY].concat());
    let mut caller = group.client("load");
    caller.load(100, 64);
    group.settle();
    let before = group.status(0).unwrap();
    assert_eq!(group.run(0, "status", &["--is-leader"]).status.code(), Some(0));
    group.kill(1);
    group.kill(2);
    let alone = group.wait_until("the leader knows", lost);
    assert!(alone[0]["role"] == "none" && alone[0]["standing"] == "voter", "{}", alone[0]);
    assert!(alone[0]["since"].as_str() > before["since"].as_str(), "it says since when");
    assert!(alone[0]["since_ms"].as_u64().is_some(), "and how long ago that was: {}", alone[0]);
    let told = out(&group.run(0, "status", &[]));
    assert!(told.contains("quorum       false") && told.contains("leader       -"), "{told}");
    assert!(told.lines().any(|line| line.starts_with("since        20")), "{told}");
    assert_eq!(group.run(0, "status", &["--is-leader"]).status.code(), Some(1));
    wait_no_quorum(&mut caller);
    assert_eq!(caller.host.client.send(b"a write"), Err(Refusal::NoQuorum));
    let since = caller.host.client.no_quorum_since().expect("it says since when");
    assert!(since <= caller.host.now());
    assert_refused(&group, 0);
    let line = group.path().join("line");
    fs::write(&line, "one\n").unwrap();
    let sent = group.run(0, "send", &["--timeout", "1", "--input", line.to_str().unwrap()]);
    assert_eq!((sent.status.code(), out(&sent).as_str()), (Some(3), ""), "{}", err(&sent));
    assert!(err(&sent).contains("NO_QUORUM"), "{sent:?}");
    let status = group.status(0).unwrap();
    assert_eq!(status["positions"]["tail"], before["positions"]["tail"], "nothing was accepted");
    assert_eq!((status["words"]["quorum_losses"].as_u64()), Some(1));
    assert!(group.word(0, "no_quorum_refusals") > 0);

    // A follower whose leader is gone, and with it the quorum, says the same.
    group.start_node(1);
    group.wait_until("two are a quorum", whole);
    caller.load(20, 64);
    group.start_node(2);
    let statuses = group.wait_until("all are", whole);
    let leader = statuses[0]["leader"].as_u64().unwrap() as usize;
    let follower = (leader + 1) % 3;
    group.kill(leader);
    group.kill((leader + 2) % 3);
    group.wait_until("the follower knows", lost);
    assert_refused(&group, follower);
    assert_eq!(group.run(follower, "status", &["--is-leader"]).status.code(), Some(1));
    group.start_node(leader);
    group.wait_until("two are a quorum again", whole);
    caller.load(20, 64);
    caller.assert_all_applied();
}
