//! Waiting for room, and the mode in which no command is applied after one that was not sent.

use std::time::Duration;

use quorate::client::{ClientConfig, ClientError, Pending, SharedGateway, StopCause};
use quorate::service::Rejection;
use quorate::service::built_in::echo::Echo;
use quorate::types::ClientSequence;
use quorate::{Client, Engine};

use super::{Node, PATIENCE, both_clients, wait_until};
use crate::shared_client::first::Ledger;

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

/// The number under which a command was applied.
#[track_caller]
fn number_of(mut pending: Pending<Vec<u8>>) -> u64 {
    pending.wait_for(PATIENCE).unwrap().unwrap();
    pending.number().unwrap().0
}

#[tokio::test]
async fn sends_that_wait_for_room_keep_the_order_of_their_calls() {
    let node = Node::start();
    let mut config = node.relayed();
    config.strict_order = true;
    for client in both_clients(&config) {
        let before = fill(&node, &client).len() as u64;
        let (first, second) = (client.send_async(b"1"), client.send_async(b"2"));
        let third = client.execute(b"3");
        let [fourth, fifth] = [b"4", b"5"].map(|command| client.send_async(command));
        node.relay.set_up(true);
        let sixth = client.send(b"6");
        let (fifth, fourth, second, first) = (fifth.await, fourth.await, second.await, first.await);
        let numbers = [first, second, third, fourth, fifth, sixth].map(number_of);
        assert_eq!(numbers.map(|number| number - before), [1, 2, 3, 4, 5, 6]);
    }
}

#[tokio::test]
async fn no_send_passes_an_earlier_one_that_gets_no_room() {
    let node = Node::start();
    let client = connect(node.relayed(), true);
    let (earlier, hasty) = (fill(&node, &client), client.with_timeout(BRIEF));
    let (first, second) = (hasty.send_async(b"first"), client.send_async(b"second"));
    assert_not_sent(first.await, "waiting for room");
    node.relay.set_up(true);
    assert_stopped(second.await);
    assert!(earlier.into_iter().all(|pending| pending.wait().is_ok()));
}

#[test]
fn command_that_the_engine_rejects_stops_the_later_ones() {
    let directory = tempfile::tempdir().unwrap();
    let builder = Engine::builder(directory.path()).set("group.reply_bytes_total", "1048576");
    let engine = builder.set("group.session_reply_bytes", "1048576").open(Echo::new()).unwrap();
    let mut config = ClientConfig::of(engine.settings());
    (config.timeout, config.session_timeout) = (PATIENCE, PATIENCE);
    let gateway = SharedGateway::new(&config).unwrap();
    let lax = connect(config.clone(), false);
    // A session's last reply is never released if it has at most 4 KiB. These leave 1 KiB.
    let greedy: Vec<Client> = (0..256).map(|_| gateway.unconnected(config.clone())).collect();
    for (index, client) in greedy.iter().enumerate() {
        client.execute(&vec![0; if index == 0 { 3072 } else { 4096 }]).wait().unwrap();
    }
    config.strict_order = true;
    for client in
        [Client::unconnected(config.clone()).unwrap(), gateway.unconnected(config.clone())]
    {
        let client: Client = client;
        let (rejected, later) = (client.execute(&[0; 2000]), client.execute(b"later"));
        let result = rejected.wait();
        assert!(matches!(result, Err(ClientError::Rejected(Rejection::REPLY_SPACE, _))));
        assert_stopped(later);
        assert_eq!(client.query(b"").wait().unwrap()[..8], 256_u64.to_le_bytes());
    }
    assert!(lax.execute(&[0; 2000]).wait().is_err() && lax.execute(b"later").wait().is_ok());

    let open = || Client::open_session(config.clone(), "gateway-1").wait().unwrap();
    let (named, _): (Client, _) = open();
    let (rejected, later) = (named.execute(&[0; 2000]), named.execute(b"later"));
    assert!(rejected.wait().is_err());
    assert_stopped(later);
    assert_eq!(open().0.execute(b"after a takeover").wait().unwrap(), b"after a takeover");
}

#[test]
fn undecodable_command_stops_the_later_ones_but_an_error_of_the_service_does_not() {
    let directory = tempfile::tempdir().unwrap();
    let engine = Engine::builder(directory.path()).open(Ledger::default()).unwrap();
    let mut config = ClientConfig::of(engine.settings());
    (config.timeout, config.session_timeout) = (PATIENCE, PATIENCE);
    let client = connect(config, true);
    let no_account = br#"{"Transfer":{"from":1,"to":2,"amount":3}}"#;
    let result = client.with_json().execute(no_account).wait();
    assert!(matches!(result, Err(ClientError::Rejected(Rejection(1), _))), "{result:?}");
    let result = client.execute(&[0xFF; 3]).wait();
    assert!(matches!(result, Err(ClientError::Rejected(Rejection(2), _))), "{result:?}");
    assert_stopped(client.with_json().execute(no_account));
}

#[test]
fn no_command_of_a_new_session_passes_one_that_was_unanswered_at_the_close() {
    let node = Node::start();
    let client = connect(node.relayed(), true);
    node.relay.set_up(false);
    assert!(client.with_timeout(10 * BRIEF).execute(b"lost").wait().is_err());
    client.clone().close().wait().unwrap();
    node.relay.set_up(true);
    assert_stopped(client.execute(b"later"));
}

#[test]
fn room_grows_with_what_the_cluster_has_answered() {
    let node = Node::start();
    let mut config = node.relayed();
    config.timeout = 100 * PATIENCE;
    for client in both_clients(&config) {
        let mut answered = 0;
        for _ in 0..6 {
            node.relay.set_up(false);
            let burst = || client.has_room().then(|| client.execute(&[0; 1024]));
            let queued: Vec<_> = std::iter::from_fn(burst).collect();
            assert_eq!(queued.len(), answered + 2);
            node.relay.set_up(true);
            answered += queued.into_iter().map(number_of).count();
        }
    }
}
