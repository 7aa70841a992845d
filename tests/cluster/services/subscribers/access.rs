//! Who may subscribe, and how others are refused.

use std::io::{Read, Write};

use quorate::client::ClientConfig;
use quorate::service::Sequencer;
use quorate::subscribe::{Start, SubscribeError, Subscriber};

use super::{Feed, expect, login, publish, rest};
use crate::group::{PATIENCE, err};

#[test]
fn bad_connections_are_refused_with_a_reason() {
    let limits = [
        "output.login_timeout_ms=2000",
        "output.silence_timeout_ms=1500",
        "output.subscribers_max=1",
    ];
    let mut feed = Feed::start(1, &limits);
    let [_, user, password] = feed.issue("alice");
    let valid = |session, next| login(&user, &password, session, next);
    for (bytes, reason, code) in [
        (login(&user, "wrong", "commands", 1), "denied: wrong user or password", 'A'),
        (login("-", "", "commands", 1), "denied: wrong user or password", 'A'),
        (login("carol", &password, "commands", 1), "or the credential was revoked", 'A'),
        (valid("@bob", 1), "denied: @bob needs", 'A'),
        (valid("log", 1), "denied: the log needs", 'A'),
        (valid("no/name", 1), "names no stream", 'S'),
        (valid("commands", 9), "past the end; the next one is 1", 'S'),
        (b"\xff\xffL".to_vec(), "the limit is 256", 'S'),
        (b"\0\x02Ux".to_vec(), "may send only one login", 'S'),
    ] {
        let answer = rest(feed.connect(0, &bytes));
        assert!(answer.contains(reason) && answer.ends_with(&format!("J{code}")), "{answer}");
    }

    let flood: Vec<_> = (0..200).map(|_| feed.connect(0, b"")).collect();
    let mut silent = feed.connect(0, &valid("", 1));
    let mut accepted = [0; 33];
    silent.read_exact(&mut accepted).unwrap();
    assert!(accepted.starts_with(b"\0\x1fA@alice::"));
    assert!(rest(feed.connect(0, &valid("commands", 1))).contains("output.subscribers_max"));
    assert!(rest(silent).ends_with("no heartbeat within 1500 ms"));
    let answers: Vec<_> = flood.into_iter().map(rest).collect();
    assert!(answers[0].contains("too many connections"), "{}", answers[0]);
    assert!(answers[199].contains("no login request within 2000 ms"), "{}", answers[199]);
    feed.group.wait_for_event(0, "Q-1330");
}

#[test]
fn slow_subscriber_outlasts_the_idle_connections_of_another_address() {
    let feed = Feed::start(1, &["output.subscribers_max=1", "output.login_timeout_ms=60000"]);
    let idle = |count| (0..count).map(|_| feed.connect(0, b"")).collect::<Vec<_>>();
    let earlier = idle(100);
    let mut slow = crate::group::connect_from_elsewhere(earlier[0].peer_addr().unwrap());
    let mut later = idle(130);
    assert!(rest(later.remove(0)).contains("too many connections"));
    slow.write_all(&login("-", "", "commands", 1)).unwrap();
    assert!(rest(slow).contains("wrong user or password"), "its login is answered");
}

#[test]
fn private_streams_need_a_grant_and_revocation_ends_subscriptions() {
    let mut feed = Feed::start(1, &[]);
    let [carol, user, password] = feed.issue("carol");
    feed.issue("alice");
    let read = |stream| format!("subscribe --stream {stream} --no-follow --credential {carol}");
    assert!(feed.refusal(0, "subscribe --stream @alice").contains("access denied"));
    assert!(feed.refusal(0, &read("@alice")).contains("access denied"));
    feed.stdout(0, "identity grant carol alice");
    feed.stdout(0, &read("@alice"));
    assert!(feed.refusal(0, &read("log")).contains("access denied"));
    feed.stdout(0, "identity grant carol --all");
    for long in ["@trader01", "@trader0_2"] {
        let answer = rest(feed.connect(0, &login(&user, &password, long, 1)));
        assert!(answer.contains(&format!("{long} is too long")), "{answer}");
    }
    assert!(feed.stdout(0, &read("log")).starts_with("1 term-start\n"));

    let mut config = ClientConfig::of(&feed.group.nodes[0].settings);
    config.credential_file = Some(carol.into());
    let mut subscriber = Subscriber::new(&config, Sequencer::STREAM, Start::At(1)).unwrap();
    publish(&mut feed.group.client("publisher"), [1], 8);
    expect(&mut subscriber, [1], 8);
    feed.stdout(0, "identity revoke carol");
    assert!(matches!(subscriber.recv(PATIENCE), Err(SubscribeError::Denied(_))));
}

#[test]
fn lagging_node_sends_nothing_that_follows_a_revocation() {
    let mut feed = Feed::start(3, &[]);
    let leader = feed.group.settle().iter().position(|it| it["role"] == "leader").unwrap();
    let (slow, mut caller) = ((leader + 1) % 3, feed.group.client("publisher"));
    for name in ["anna", "ben", "carol", "dan", "eve"] {
        let [_, user, password] = feed.issue(name);
        let mut socket = feed.connect(slow, &login(&user, &password, "commands", 0));
        socket.read_exact(&mut [0; 33]).unwrap();
        feed.group.signal(slow, "STOP");
        feed.stdout(leader, &format!("identity revoke {name}"));
        caller.call(b"secret");
        feed.group.signal(slow, "CONT");
        let answer = rest(socket);
        assert!(answer.contains("denied") && !answer.contains("secret"), "{answer}");
    }
}

#[test]
fn setting_output_tls() {
    let feed = Feed::start(1, &["output.tls=true"]);
    let mut subscriber = feed.subscriber(0, 1);
    publish(&mut feed.group.client("publisher"), 1..=100, 30_000);
    expect(&mut subscriber, 1..=100, 30_000);

    let plain = feed.run(0, "subscribe --stream commands --timeout 0 --set output.tls=false");
    assert_eq!(plain.status.code(), Some(3), "{}", err(&plain));
    let stranger = Feed::found(1, &["output.tls=true"]);
    let at = feed.addresses[0];
    let line = format!("subscribe --stream commands --timeout 0 --set members.0.output={at}");
    let untrusted = err(&stranger.run(0, &line));
    assert!(untrusted.contains("unacceptable certificate"), "{untrusted}");
}

#[test]
fn a_fill_reaches_both_owners_and_a_drop_copy_but_nobody_else() {
    let mut feed = Feed::found_with(1, "book", &[]).start_all();
    let [alice, bob, copy] = ["alice", "bob", "copy"].map(|name| {
        let [file, ..] = feed.issue(name);
        file
    });
    feed.stdout(0, "identity grant copy alice");
    feed.stdout(0, "identity grant copy bob");
    let input = feed.group.path().join("order");
    for (file, order) in [(&alice, "new sell 100 @ 10.00 id 1"), (&bob, "new buy 40 @ 10.00 id 2")]
    {
        std::fs::write(&input, order).unwrap();
        let mut send = crate::group::quorate();
        send.args(["send", "--credential"]).arg(file).stdin(std::fs::File::open(&input).unwrap());
        let output = send.arg("--config").arg(&feed.group.nodes[0].file).output().unwrap();
        assert!(output.status.success(), "{}", err(&output));
    }
    for (stream, owner, other, fill) in [
        ("@alice", &alice, &bob, "fill id 1 sell 40 @ 10.00 left 60 maker trade 1"),
        ("@bob", &bob, &alice, "fill id 2 buy 40 @ 10.00 left 0 taker trade 1"),
    ] {
        let subscribe = format!("subscribe --stream {stream} --count 1");
        for reader in [owner, &copy] {
            let read = feed.stdout(0, &format!("{subscribe} --credential {reader}"));
            assert!(read.starts_with('1') && read.trim_end().ends_with(fill), "{read}");
        }
        for line in [format!("{subscribe} --credential {other}"), subscribe] {
            assert!(feed.refusal(0, &line).contains("access denied"), "{line}");
        }
    }
}
