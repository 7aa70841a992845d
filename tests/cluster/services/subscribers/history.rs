//! Messages that retention has deleted, or that a forced recovery has discarded.

use std::time::{Duration, Instant};

use quorate::subscribe::SubscribeError;
use quorate::types::NodeId;

use super::{Feed, expect, login, publish, rest};
use crate::group::{PATIENCE, STEADY};

#[test]
fn purged_history_comes_from_another_node_or_gives_the_oldest_number() {
    let mut feed = Feed::found(2, &[]);
    feed.group.start_node_with(0, &["output.retention_bytes=1048576"]);
    feed.group.start_node(1);
    let mut caller = feed.group.client("publisher");
    publish(&mut caller, 1..=200, 20_000);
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
}

#[test]
fn resuming_past_a_forced_recovery_is_refused() {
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
    let error = feed.refusal(2, &format!("tail --remote --from {lost_entry}"));
    assert!(error.contains("a forced recovery cut"), "{error}");
    let answer = rest(feed.connect(2, &login(&user, &password, "commands", 12)));
    assert!(answer.contains("cut last=10") && answer.ends_with("JS"), "{answer}");

    feed.group.start_node(0);
    feed.group.wait_for_event(0, "Q-1182");
    let answer = rest(feed.connect(0, &login(&user, &password, "commands", 1)));
    assert!(answer.contains("has diverged") && answer.ends_with("JS"), "{answer}");
}
