//! Subscribers get every message once, whatever happens to nodes and other subscribers.

use std::fs;
use std::time::Duration;

use quorate::types::NodeId;
use serde_json::Value;

use super::{Feed, expect, login, publish, rest};
use crate::group::{PATIENCE, STEADY, err, numbered, out, quorate};

#[test]
fn subscribers_follow_through_leader_crashes_and_their_own_restarts() {
    let mut feed = Feed::start(4, &[STEADY, &["members.3.observer=true"]].concat());
    let mut caller = feed.group.client("publisher");
    let mut at_observer = feed.subscriber(3, 1);
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let mut asynchronous = feed.subscriber(0, 1).into_async().unwrap();
    for first in [1, 201] {
        let leads = |status: &Value| status["role"] == "leader";
        let statuses = feed.group.wait_until("a node leads", |all| all.iter().any(leads));
        let leader = statuses.iter().position(leads).unwrap();
        let mut restarted = feed.subscriber(leader, first);
        publish(&mut caller, first..first + 100, 64);
        expect(&mut restarted, first..first + 100, 64);
        assert_eq!(restarted.node(), Some(NodeId(leader as u16)));

        (first + 100..first + 200).for_each(|number| _ = caller.send(&numbered(number, 64)));
        feed.group.kill(leader);
        caller.drain();
        feed.group.start_node(leader);
        expect(&mut restarted, first + 100..first + 200, 64);
        expect(&mut at_observer, first..first + 200, 64);
        for number in first..first + 200 {
            let message = runtime.block_on(asynchronous.recv()).unwrap();
            assert_eq!((message.number, message.bytes), (number, &numbered(number, 64)[..]));
        }
        caller.turn();
    }
    feed.group.settle();
    for node in 0..4 {
        let mut late = feed.subscriber(node, 1);
        expect(&mut late, 1..=400, 64);
        assert_eq!(late.node(), Some(NodeId(node as u16)));
        assert_eq!(late.poll(), Ok(None));
    }
    // A node without a leader would send the subscriber elsewhere after a second.
    let mut idle = feed.subscriber(3, 401);
    assert_eq!(idle.recv(Duration::from_millis(1500)), Ok(None));
    assert_eq!(idle.node(), Some(NodeId(3)));
}

#[test]
fn node_without_a_quorum_serves_its_history_but_no_end_of_it() {
    let mut feed = Feed::start(2, STEADY);
    let [_, user, password] = feed.issue("alice");
    feed.group.client("publisher").call(b"stored");
    feed.group.settle();
    let plain = feed.connect(0, &login(&user, &password, "commands", 1));
    feed.group.kill(1);
    let answer = rest(plain);
    assert!(answer.contains("stored") && answer.ends_with("has no quorum"), "{answer}");
    for line in ["subscribe --stream commands --no-follow --timeout 0", "tail --no-follow"] {
        let export = feed.run(0, line);
        assert!(out(&export).contains("stored"), "{line}: {}", err(&export));
        assert!(err(&export).contains("has no quorum"), "{line}: {}", err(&export));
        assert_eq!(export.status.code(), Some(3), "{line}");
    }
}

#[test]
fn subscriber_that_never_reads_delays_nobody() {
    const BYTES: usize = 32 * 1024;
    let mut feed = Feed::start(1, &["output.silence_timeout_ms=600000"]);
    let [_, user, password] = feed.issue("idle");
    let _idle = feed.connect(0, &login(&user, &password, "commands", 1));
    let mut readers: Vec<_> = (0..99).map(|_| feed.subscriber(0, 1)).collect();
    for reader in &mut readers {
        while reader.node().is_none() {
            assert_eq!(reader.recv(Duration::from_millis(1)), Ok(None));
        }
    }
    let mut caller = feed.group.client("publisher");
    for number in 1..=64 {
        publish(&mut caller, [number], BYTES);
        let expected = numbered(number, BYTES);
        for reader in &mut readers {
            let message = reader.recv(PATIENCE).unwrap().unwrap();
            assert!(message.number == number && message.bytes == expected);
        }
    }
    feed.group.wait_until("one of 100 subscribers is stalled", |all| {
        let subscribers = &all[0]["subscribers"];
        subscribers["connected"] == 100
            && subscribers["stalled"] == 1
            && subscribers["messages"].as_u64() < Some(100 * 64)
    });
    assert!(feed.stdout(0, "status").contains("subscribers  100 (1 not reading)"));
}

#[test]
fn command_line_reads_streams_and_the_log_remotely() {
    let mut feed = Feed::start(1, &[]);
    let mut caller = feed.group.client("publisher");
    for command in [&b"one"[..], b"two\x1b", &vec![b'x'; 200_000]] {
        caller.call(command);
    }
    caller.close();
    feed.group.settle();
    assert_eq!(feed.stdout(0, "subscribe --stream commands -n 2"), "1 one\n2 74776f1b\n");
    let all = feed.stdout(0, "subscribe --stream commands --from 2 --no-follow --json");
    let first: Value = serde_json::from_str(all.lines().next().unwrap()).unwrap();
    assert_eq!((&first["number"], &first["hex"]), (&2.into(), &"74776f1b".into()));
    assert_eq!(all.lines().count(), 8);
    assert_eq!(feed.stdout(0, "subscribe --stream empty --no-follow"), "");

    let local = feed.stdout(0, "tail --no-follow --json --from 2");
    assert!(local.contains("\"bytes\":200024"));
    assert!(local == feed.stdout(0, "tail --no-follow --json --from 2 --network"));
    let elsewhere = "tail --no-follow --json --from 2 --set node.data_dir=/nonexistent/node";
    assert!(local == feed.stdout(0, elsewhere));

    let file = feed.group.path().join("client.toml");
    let config = |what: &[&str]| {
        let output = quorate().args(what).arg("--config").arg(&feed.group.nodes[0].file).output();
        output.unwrap().stdout
    };
    fs::write(&file, config(&["config", "client"])).unwrap();
    let key = feed.group.path().join("client.key");
    fs::write(&key, config(&["key", "clients"])).unwrap();
    fs::set_permissions(&key, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    let as_client =
        |what: &[&str]| quorate().args(what).arg("--client").arg(&file).output().unwrap();
    assert_eq!(out(&as_client(&["subscribe", "--stream", "commands", "-n", "1"])), "1 one\n");
    let log = as_client(&["tail", "--no-follow"]);
    assert!(out(&log).is_empty() && err(&log).contains("needs the group key"), "{}", err(&log));
}
