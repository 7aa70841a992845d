//! Session events, and what a client does after an expiry.

use std::time::Duration;

use quorate::Client;
use quorate::client::ClientEvent::{
    Connected, Disconnected, LeaderChanged, Overflowed, SessionExpired,
};
use quorate::client::{ClientError, ClientEvents, EVENTS_MAX, PolledClient, StopCause};
use quorate::types::SessionId;

use super::{Node, PATIENCE, both_clients, events_until};

#[track_caller]
fn connected(events: &ClientEvents) -> SessionId {
    match events.wait_for(PATIENCE) {
        Some(Connected(session)) => session,
        other => panic!("{other:?}"),
    }
}

#[test]
fn every_kind_of_client_reports_a_new_leader() {
    let node = Node::start();
    let (clients, polled) = (both_clients(&node.relayed()), PolledClient::new(&node.relayed()));
    let polled = polled.unwrap();
    let queues = [clients[0].events(), clients[1].events(), polled.events()];
    let sessions = queues.each_ref().map(connected);
    let _node = node.restart();
    for (events, session) in queues.iter().zip(sessions) {
        let taken = events_until(events, LeaderChanged(session));
        assert_eq!(taken[taken.len() - 2], Disconnected(session));
        assert_eq!(connected(events), session);
    }
}

#[test]
fn expiry_is_reported_and_opens_a_new_session_unless_the_client_is_to_stop() {
    let node = Node::start();
    let mut config = node.relayed();
    config.session_timeout = Duration::from_secs(3);
    let (renewing, polled) = (both_clients(&config), PolledClient::new(&config).unwrap());
    config.stop_on_expiry = true;
    let stopping = both_clients(&config);
    let mut queues: Vec<_> = renewing.iter().chain(&stopping).map(Client::events).collect();
    queues.push(polled.events());
    let sessions: Vec<_> = queues.iter().map(connected).collect();
    node.expire_sessions();
    for (events, session) in queues.iter().zip(&sessions) {
        events_until(events, SessionExpired(*session));
    }
    for (client, expired) in renewing.iter().zip(&sessions) {
        assert_eq!(client.execute(b"again").wait().unwrap(), b"again");
        assert_ne!(connected(&client.events()), *expired);
    }
    for client in &stopping {
        assert_eq!(client.stop_cause(), Some(StopCause::SessionExpired));
        for refused in [client.execute(b"again").wait(), client.query(b"").wait()] {
            assert!(matches!(refused, Err(ClientError::Stopped(StopCause::SessionExpired))));
        }
    }
    assert_eq!(polled.stop_cause(), Some(StopCause::SessionExpired));
}

#[tokio::test]
async fn full_event_queue_keeps_the_newest_and_says_how_many_it_dropped() {
    let node = Node::start();
    let client: Client = Client::unconnected(node.direct()).unwrap();
    let events = client.events();
    for _ in 0..EVENTS_MAX + 3 {
        client.execute(b"opens a session").await.unwrap();
        client.clone().close().await.unwrap();
    }
    drop(client);
    let Some(Overflowed(dropped)) = events.next().await else { panic!("no overflow") };
    let mut kept = Vec::new();
    while let Some(event) = events.next().await {
        kept.push(event);
    }
    // A busy host may add reconnections.
    assert!(dropped >= 3 && kept.len() == EVENTS_MAX, "{dropped} {kept:?}");
    assert!(events.is_finished());
}

#[test]
fn client_learns_the_timeout_that_its_session_has() {
    let node = Node::start();
    for (asked, expected) in [(3600, 600), (50, 50)] {
        let mut config = node.direct();
        config.session_timeout = Duration::from_secs(asked);
        for client in both_clients(&config) {
            assert_eq!(client.session_timeout(), Some(Duration::from_secs(expected)));
        }
    }
}
