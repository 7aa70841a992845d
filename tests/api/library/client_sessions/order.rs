//! Waiting for room, and the mode in which no command is applied after one that was not sent.

use std::time::Duration;

use quorate::Client;
use quorate::client::{ClientConfig, ClientError, Pending, StopCause};
use quorate::types::ClientSequence;

use super::{Node, both_clients, wait_until};

const BRIEF: Duration = Duration::from_millis(30);

/// A connected client that has one command in flight at a time.
fn connect(mut config: ClientConfig, strict_order: bool) -> Client {
    (config.strict_order, config.in_flight_max) = (strict_order, 1);
    Client::connect_with(config).wait().unwrap()
}

#[track_caller]
fn assert_not_sent(pending: Pending<Vec<u8>>, reason: &str) {
    let result = pending.wait();
    assert!(
        matches!(&result, Err(ClientError::NotSent(why)) if why.contains(reason)),
        "{result:?}"
    );
}

#[track_caller]
fn assert_stopped(pending: Pending<Vec<u8>>) {
    let result = pending.wait();
    assert!(matches!(result, Err(ClientError::Stopped(StopCause::CommandNotSent))), "{result:?}");
}

/// Takes the link down, and queues commands until there is no room.
fn fill(node: &Node, client: &Client) -> Vec<Pending<Vec<u8>>> {
    node.relay.set_up(false);
    let mut queued = vec![client.execute(b"in flight")];
    while client.has_room() {
        queued.push(client.execute(&vec![7; 50_000]));
    }
    queued
}

#[tokio::test]
async fn send_waits_until_the_queue_has_room() {
    let node = Node::start();
    let client = connect(node.relayed(), false);
    let queued = fill(&node, &client);
    assert!((queued.len() - 1..=queued.len()).contains(&client.queued_requests()));
    assert_not_sent(client.with_timeout(BRIEF).send(b"late"), "waiting for room");
    assert_not_sent(client.with_timeout(BRIEF).send_async(b"late").await, "waiting for room");
    let blocked = std::thread::spawn({
        let client = client.clone();
        move || client.send(b"blocking").wait().unwrap()
    });
    let waiting = client.send_async(b"async");
    node.relay.set_up(true);
    assert_eq!(waiting.await.await.unwrap(), b"async");
    assert_eq!(blocked.join().unwrap(), b"blocking");
    assert_eq!((client.queued_requests(), client.queued_bytes()), (0, 0));
}

#[test]
fn command_that_times_out_in_the_queue_stops_only_the_later_ones() {
    let node = Node::start();
    let (strict, lax) = (connect(node.relayed(), true), connect(node.relayed(), false));
    node.relay.set_up(false);
    let [(earlier, later), (_, unaffected)] = [&strict, &lax].map(|client| {
        let earlier = [client.execute(b"in flight"), client.execute(b"queued")];
        let (hasty, later) =
            (client.with_timeout(BRIEF).execute(b"hasty"), client.execute(b"later"));
        assert_not_sent(hasty, "timed out");
        (earlier, later)
    });
    node.relay.set_up(true);
    assert!(earlier.into_iter().all(|pending| pending.wait().is_ok()));
    assert_stopped(later);
    assert_stopped(strict.execute(b"still later"));
    assert!(strict.query(b"").wait().is_ok());
    assert_eq!(unaffected.wait().unwrap(), b"later");
}

#[test]
fn command_that_is_too_long_or_has_the_wrong_number_stops_the_later_ones() {
    let node = Node::start();
    let mut config = node.direct();
    config.strict_order = true;
    for client in both_clients(&config) {
        let (long, later) = (client.execute(&vec![0; 2 << 20]), client.execute(b"later"));
        assert_not_sent(long, "the limit is");
        assert_stopped(later);
    }
    for client in both_clients(&config) {
        let mut first = client.numbered(ClientSequence(1)).execute(b"first");
        assert!(first.wait_for(Duration::MAX).unwrap().is_ok());
        assert_eq!(first.number(), Some(ClientSequence(1)));
        assert_not_sent(client.numbered(ClientSequence(3)).execute(b"third"), "next number is 2");
        assert_stopped(client.execute(b"later"));
    }
}

#[test]
fn full_queue_and_cancelled_send_stop_the_later_commands() {
    let node = Node::start();
    let (full, cancelled) = (connect(node.relayed(), true), connect(node.relayed(), true));
    let mut earlier = fill(&node, &cancelled);
    drop(cancelled.send_async(b"cancelled"));
    earlier.push(full.execute(b"fits"));
    assert_not_sent(full.execute(&vec![0; 64 << 20]), "the send queue is limited");
    node.relay.set_up(true);
    assert_stopped(full.execute(b"later"));
    assert_stopped(cancelled.send(b"later"));
    assert!(earlier.into_iter().all(|pending| pending.wait().is_ok()));
}

#[test]
fn command_that_is_lost_with_its_session_stops_the_later_ones() {
    let node = Node::start();
    let mut config = node.relayed();
    config.session_timeout = Duration::from_secs(2);
    let client = connect(config, true);
    // The count is published at intervals, and a stale zero would look like the expiry.
    wait_until(|| node.engine.status().sessions == 1);
    node.relay.set_up(false);
    // The program has given up on it long before the session ends.
    assert!(client.with_timeout(BRIEF).execute(b"lost").wait().is_err());
    node.expire_sessions();
    wait_until(|| client.stop_cause().is_some());
    assert!(matches!(client.execute(b"later").wait(), Err(ClientError::Stopped(_))));
}
