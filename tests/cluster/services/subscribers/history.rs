//! Messages that retention has deleted, or that a forced recovery has discarded.

use std::time::{Duration, Instant};

use quorate::subscribe::SubscribeError;
use quorate::types::NodeId;

use super::{Feed, expect, login, publish, rest};
use crate::group::{PATIENCE, SMALL, STEADY, err, out};

#[test]
fn purged_history_comes_from_another_node_or_gives_the_oldest_number() {
    let mut feed = Feed::found(2, &[]);
    feed.group.start_node_with(0, &["output.retention_bytes=1048576"]);
    feed.group.start_node(1);
    let mut caller = feed.group.client("publisher");
    // A burst can make one block that exceeds the limit. The last message must not be deleted with it.
    publish(&mut caller, 1..=199, 20_000);
    crate::services::output_files::listed(&feed.group, 0, |line| line["last"] == 199);
    publish(&mut caller, [200], 20_000);
    let [_, user, password] = feed.issue("alice");
    let deadline = Instant::now() + PATIENCE;
    while feed.stdout(0, "subscribe --stream commands --from oldest -n 1").starts_with("1 ") {
        assert!(Instant::now() < deadline, "retention deletes nothing");
        std::thread::sleep(Duration::from_millis(50));
    }
    let answer = rest(feed.connect(0, &login(&user, &password, "commands", 1)));
    assert!(answer.contains("too-old oldest=") && answer.ends_with("JS"), "{answer}");
    let mut subscriber = feed.subscriber(0, 1);
    expect(&mut subscriber, 1..=200, 20_000);
    assert_eq!(subscriber.node(), Some(NodeId(1)));

    feed.group.kill(1);
    let error = feed.refusal(0, "subscribe --stream commands --from 1 --timeout 0");
    let oldest: u64 = error.trim().rsplit(' ').next().unwrap().parse().expect(&error);
    assert!(error.contains("message 1 is no longer kept") && oldest > 1, "{error}");
    expect(&mut feed.subscriber(0, 200), [200], 20_000);
    let error = feed.refusal(0, "subscribe --all --timeout 0");
    assert!(error.contains("all streams: message 1 is no longer kept"), "{error}");
    assert!(feed.stdout(0, "subscribe --all --from oldest --no-follow").contains(" commands 200 "));
}

#[test]
fn a_subscription_from_the_oldest_message_does_not_skip_a_hole_that_is_being_filled() {
    crate::group::allow_errors!(OUTPUT_CORRUPT);
    let trim = ["retention.size_bytes=262144"];
    let mut feed = Feed::start(3, &[SMALL, &trim].concat());
    let mut caller = feed.group.client("publisher");
    for _ in 0..2 {
        feed.group.load(&mut caller, 400, 1000);
        feed.group.take_snapshots();
    }
    for node in 0..3 {
        feed.group.wait_for_event(node, "Q-1150");
    }
    feed.group.stop_all();
    for node in [1, 2] {
        std::fs::remove_dir_all(feed.group.data(node).join("output")).unwrap();
        feed.group.start_node(node);
    }
    feed.group.settle();
    let line = "subscribe --stream commands --from oldest -n 1 --timeout";
    let error = err(&feed.run(2, &format!("{line} 0")));
    assert!(error.contains("is restoring messages"), "{error}");
    let output = feed.run(2, "subscribe --stream commands --from 1 --timeout 0");
    assert!(err(&output).contains("is restoring missing messages"), "{output:?}");
    assert_eq!(output.status.code(), Some(3), "it is unavailable, and not too old");
    feed.group.start_node(0);
    assert!(feed.stdout(2, &format!("{line} 60")).starts_with("1 "));
}

#[test]
fn oldest_message_follows_the_gap_of_an_absence_longer_than_retention() {
    let trim = ["retention.size_bytes=262144", "retention.member_bytes=262144"];
    let mut feed = Feed::found(3, &[SMALL, &trim].concat());
    for node in 0..2 {
        feed.group.start_node_with(node, &["output.retention_bytes=65536"]);
    }
    feed.group.start_node(2);
    let mut caller = feed.group.client("publisher");
    publish(&mut caller, 1..=10, 8);
    feed.group.settle();
    feed.group.stop(2);
    for _ in 0..2 {
        feed.group.load(&mut caller, 600, 1000);
        feed.group.take_snapshots();
    }
    for node in 0..2 {
        feed.group.wait_for_event(node, "Q-1150");
        feed.group.wait_for_event(node, "Q-1325");
    }
    feed.group.start_node(2);
    feed.group.wait_for_event(2, "Q-1324");
    feed.group.settle();
    feed.group
        .wait_until("the fill has ended", |all| all[2]["output_history"]["state"] == "complete");
    // The first session may have expired by now.
    publish(&mut feed.group.client("publisher"), [1211], 8);
    feed.group.settle();
    let lines =
        feed.stdout(2, "subscribe --stream commands --from oldest --no-follow --timeout 60");
    let numbers: Vec<_> = lines.lines().filter_map(|line| line.split(' ').next()).collect();
    assert!(numbers[0] != "1" && numbers.last() == Some(&"1211"), "{numbers:?}");
    expect(&mut feed.subscriber(2, 1), 1..=10, 8);
}

#[test]
fn stale_node_serves_nobody_who_may_know_of_a_later_history() {
    crate::group::allow_forked_histories();
    let mut feed = Feed::start(3, STEADY);
    publish(&mut feed.group.client("publisher"), 1..=10, 8);
    feed.group.settle();
    feed.group.stop_all();
    feed.stdout(2, "recover --yes");
    feed.group.start_node(2);
    publish(&mut feed.group.client("publisher"), [11], 8);
    let line = "subscribe --stream commands -n 1 --timeout";
    let first = feed.stdout(2, &format!("{line} 60 --json"));
    let first: serde_json::Value = serde_json::from_str(&first).unwrap();
    let [after, generation] = ["after", "generation"].map(|key| first[key].as_str().unwrap());
    feed.group.kill(2);
    feed.group.start_node(0);
    assert!(feed.stdout(0, &format!("{line} 60 --from 2")).starts_with("2 "));
    for (flag, value) in [("generation", "current"), ("generation", generation), ("after", after)] {
        let output = feed.run(0, &format!("{line} 0 --{flag} {value}"));
        assert!(out(&output).is_empty() && err(&output).contains("is not current"), "{output:?}");
    }
}

#[test]
fn resuming_past_a_forced_recovery_is_refused() {
    crate::group::allow_forked_histories();
    let mut feed = Feed::start(3, STEADY);
    let [_, user, password] = feed.issue("alice");
    let mut caller = feed.group.client("publisher");
    publish(&mut caller, 1..=10, 8);
    let mut behind = feed.subscriber(2, 1);
    expect(&mut behind, 1..=10, 8);
    feed.group.settle();
    feed.group.stop(2);
    publish(&mut caller, 11..=15, 8);
    let mut ahead = feed.subscriber(0, 1);
    expect(&mut ahead, 1..=15, 8);
    let lost_entry = caller.done.values().last().unwrap().sequence.0;
    feed.group.kill(0);
    feed.group.kill(1);
    feed.stdout(2, "recover --yes");
    feed.group.start_node(2);
    publish(&mut feed.group.client("publisher"), 11..=30, 9);

    expect(&mut behind, 11..=30, 9);
    let Err(SubscribeError::Cut { wanted: 16, last: 10, generation, .. }) = ahead.recv(PATIENCE)
    else {
        panic!("message 16 of another history was not refused");
    };
    expect(&mut feed.subscriber(2, 16).in_generation(generation), 16..=30, 9);
    let error = feed.refusal(2, "subscribe --stream commands --from 16");
    assert!(error.contains(&format!("--from 11 --generation {generation}")), "{error}");
    let error = feed.refusal(2, &format!("tail --network --from {lost_entry}"));
    assert!(error.contains("a forced recovery cut"), "{error}");
    let answer = rest(feed.connect(2, &login(&user, &password, "commands", 12)));
    assert!(answer.contains("cut last=10") && answer.ends_with("JS"), "{answer}");

    feed.group.start_node(0);
    feed.group.wait_for_event(0, "Q-1182");
    let answer = rest(feed.connect(0, &login(&user, &password, "commands", 1)));
    assert!(answer.contains("has diverged") && answer.ends_with("JS"), "{answer}");
}
