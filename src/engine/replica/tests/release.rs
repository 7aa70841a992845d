//! The stored replies of idle sessions.

use super::clients::network;
use super::runs::{client_settings, connect};
use super::{Faults, World, address, settings};
use quorate_base::frame::levels::NEWEST_LEVEL;
use quorate_base::link::ControlToCore;
use quorate_base::types::Nanos;
use quorate_client::{ClientState, Gateway, Outcome, SessionOptions};

/// Twenty such replies take more than a quarter of the space, and ten take less.
const COMMAND: [u8; 1000] = [7; 1000];

fn world() -> World {
    world_at(None)
}

fn world_at(level: Option<u64>) -> World {
    let node = |node| {
        let mut settings = settings(node, 3);
        settings.limits.sessions.reply_bytes_total = 64 * 1024;
        settings.limits.sessions.session_reply_bytes = 64 * 1024;
        settings
    };
    let mut world = World::of((0..3).map(node).collect(), Faults::default(), 1);
    if let Some(level) = level {
        world.nodes[0].order(ControlToCore::FoundingLevel(level));
    }
    world.lead(1);
    world
}

/// Runs the cluster and a client for 200 ms.
fn run(world: &mut World, mut poll: impl FnMut(Nanos)) {
    world.run(10_000, |world| {
        poll(world.now);
        false
    });
}

/// Checks on every node how many commands the service has seen, and how many replies are stored.
#[track_caller]
fn assert_stored(world: &World, commands: u64, replies: u64) {
    for node in &world.nodes {
        let state = &node.core.state;
        let stored = state.sessions().iter().map(|it| it.last.0 - it.forgotten_through.0).sum();
        assert_eq!((state.service().seen().count, stored), (commands, replies));
        assert_eq!(state.state_hash(), world.nodes[0].core.state.state_hash());
    }
}

#[test]
fn received_replies_are_released_once_space_is_short() {
    let mut world = world();
    let mut client = connect(&mut world, client_settings());
    for (count, commands, stored, entries) in [(10, 10, 10, 10), (20, 30, 1, 21), (20, 50, 1, 21)] {
        let before = world.nodes[0].core.log.tail().sequence.0;
        (0..count).for_each(|_| _ = client.send(&COMMAND).unwrap());
        run(&mut world, |now| _ = client.poll(now, |it| assert_eq!(it.outcome, Outcome::Applied)));
        assert_stored(&world, commands, stored);
        assert_eq!(world.nodes[0].core.log.tail().sequence.0 - before, entries);
    }
}

#[test]
fn replies_that_the_client_has_not_received_are_kept() {
    let mut world = world();
    let mut client = connect(&mut world, client_settings());
    (0..20).for_each(|_| _ = client.send(&COMMAND).unwrap());
    client.flush(world.now);
    run(&mut world, |_| {});
    assert_stored(&world, 20, 20);
}

#[test]
fn new_leader_releases_the_replies_that_its_predecessor_sent() {
    let mut world = world();
    let mut client = connect(&mut world, client_settings());
    (0..20).for_each(|_| _ = client.send(&COMMAND).unwrap());
    assert!(world.run(10_000, |world| {
        client.poll(world.now, |_| {});
        client.unanswered() == 0
    }));
    world.wire.borrow_mut().flying.clear();
    world.led_by(1, 2);
    assert_eq!(world.nodes[0].core.state.sessions().iter().next().unwrap().forgotten_through.0, 0);
    assert!(world.run(200_000, |world| {
        client.poll(world.now, |_| {});
        client.node() == Some(address(1))
    }));
    run(&mut world, |now| _ = client.poll(now, |_| {}));
    assert_stored(&world, 20, 1);
}

#[test]
fn session_of_a_gateway_confirms_its_replies_when_it_falls_idle() {
    let mut world = world();
    let mut gateway = Gateway::new(client_settings(), network(&world)).unwrap();
    let key = gateway.open(SessionOptions::default()).unwrap();
    run(&mut world, |now| _ = gateway.poll(now, |_, _| {}));
    assert_eq!(gateway.state(key), Some(ClientState::Open));
    (0..20).for_each(|_| _ = gateway.send(key, &COMMAND).unwrap());
    gateway.flush(world.now);
    run(&mut world, |_| {});
    assert_stored(&world, 20, 20);
    run(&mut world, |now| _ = gateway.poll(now, |_, _| {}));
    assert_stored(&world, 20, 1);
}

#[test]
fn idle_sessions_cannot_hold_the_space_with_their_last_replies() {
    let mut world = world_at(Some(NEWEST_LEVEL));
    let mut gateway = Gateway::new(client_settings(), network(&world)).unwrap();
    // The space holds only eight of these replies.
    for session in 1..=12 {
        let key = gateway.open(SessionOptions::default()).unwrap();
        run(&mut world, |now| _ = gateway.poll(now, |_, _| {}));
        (0..3).for_each(|_| _ = gateway.send(key, &[7; 8000]).unwrap());
        run(&mut world, |now| _ = gateway.poll(now, |_, _| {}));
        if session <= 2 {
            // Less than half of the space has been in use, so each keeps its last reply.
            assert_stored(&world, 3 * session, session);
        }
    }
    let state = &world.nodes[0].core.state;
    assert_eq!(state.service().seen().count, 36);
    assert!(!state.sessions().is_very_short_of_reply_space());
}
