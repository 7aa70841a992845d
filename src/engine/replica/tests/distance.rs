//! Clients whose round trip is far longer than the timeouts of a local network.

use super::clients::network;
use super::local_reads::reader;
use super::runs::{client_settings, world};
use super::{Faults, STEP_NS, TestNetwork, World, address};
use quorate_base::frame::levels::NEWEST_LEVEL;
use quorate_base::types::Nanos;
use quorate_client::{
    Client, ClientState, CloseCause, Gateway, Outcome, ReadConsistency, ReadOutcome, SessionEvent,
    SessionOptions,
};

const MS: u64 = Nanos::MILLISECOND;
const ROUND_TRIP_NS: u64 = 600 * MS;
/// The address number of the client.
const CLIENT: u16 = 1000;

/// A running cluster with keys, and a client at this distance from every node.
fn cluster(round_trip_ns: u64, faults: Faults) -> World {
    let mut world = world(NEWEST_LEVEL, faults);
    world.run(2000, |_| false);
    world.wire.borrow_mut().keyed = true;
    move_away(&world, &[0, 1, 2], round_trip_ns);
    world
}

fn move_away(world: &World, nodes: &[u16], round_trip_ns: u64) {
    let link = |node: &u16| ([address(CLIENT), address(*node)], round_trip_ns / 2);
    world.wire.borrow_mut().distant = nodes.iter().map(link).collect();
}

/// Advances the clock by a millisecond at a time until `done` holds. Returns how long that took.
#[track_caller]
fn until(world: &mut World, mut done: impl FnMut(Nanos) -> bool) -> u64 {
    let began = world.now;
    while !done(world.now) {
        assert!(world.now.since(began) < 30 * Nanos::SECOND, "no result in 30 s");
        world.now = world.now.plus(MS - STEP_NS);
        world.run(1, |_| false);
    }
    world.now.since(began)
}

/// Node 0 falls silent, and node 1 leads.
fn fail_over(world: &mut World) {
    world.wire.borrow_mut().cut_off.push(address(0));
    world.led_by(1, 2);
}

fn connect(world: &mut World) -> Client<TestNetwork> {
    let mut client = Client::new(client_settings(), network(world)).unwrap();
    until(world, |now| {
        client.poll(now, |_| {});
        client.state() == ClientState::Open
    });
    client
}

/// Sends a command, and returns how long its reply took.
#[track_caller]
fn execute(world: &mut World, client: &mut Client<TestNetwork>, command: &[u8]) -> u64 {
    client.send(command).unwrap();
    until(world, |now| {
        client.poll(now, |answer| {
            assert_eq!((answer.outcome, answer.reply), (Outcome::Applied, command));
        });
        client.unanswered() == 0
    })
}

#[test]
fn distant_client_gets_each_reply_after_one_round_trip_on_one_direct_channel() {
    for round_trip_ns in [200 * MS, ROUND_TRIP_NS] {
        let mut world = cluster(round_trip_ns, Faults::default());
        let mut client = connect(&mut world);
        for command in [b"one", b"two", b"six"] {
            assert!(execute(&mut world, &mut client, command) < round_trip_ns + 20 * MS);
        }
        client.close(world.now);
        until(&mut world, |now| {
            client.poll(now, |_| {});
            client.state() == ClientState::Closed(CloseCause::Asked)
        });
        assert_eq!((client.counters().lanes, client.counters().forwarded), (1, 0));
        assert_eq!(world.nodes[0].core.state.sessions().count(), 0);
    }
}

/// Finding the size takes more round trips than the client waits on one channel.
#[test]
fn distant_client_gets_long_replies_through_a_tunnel_with_a_small_mtu() {
    for round_trip_ns in [40 * MS, 100 * MS, 200 * MS] {
        let mut world = cluster(round_trip_ns, Faults::default());
        world.wire.borrow_mut().narrow.push(address(CLIENT));
        let mut client = connect(&mut world);
        execute(&mut world, &mut client, &[1; 6000]);
        assert!(execute(&mut world, &mut client, &[2; 6000]) < round_trip_ns + 20 * MS);
    }
}

#[test]
fn distant_client_survives_loss_and_a_failover() {
    let mut world = cluster(ROUND_TRIP_NS, Faults { loss: 5, ..Faults::default() });
    let mut client = connect(&mut world);
    for number in 0..6 {
        execute(&mut world, &mut client, &[number; 6000]);
    }
    assert_eq!(client.counters().lanes, 1);
    fail_over(&mut world);
    assert!(execute(&mut world, &mut client, b"after") < 8 * ROUND_TRIP_NS);
    assert_eq!(world.nodes[1].core.state.service().seen().count, 7);
}

#[test]
fn distant_client_that_cannot_reach_the_leader_is_forwarded() {
    let mut world = cluster(ROUND_TRIP_NS, Faults::default());
    world.wire.borrow_mut().parted.push([address(CLIENT), address(0)]);
    let mut client = connect(&mut world);
    assert!(execute(&mut world, &mut client, b"one") < ROUND_TRIP_NS + 20 * MS);
    assert_eq!((client.counters().lanes, client.counters().forwarded), (1, 1));
}

#[test]
fn client_beside_a_follower_reaches_a_distant_leader() {
    let mut world = cluster(0, Faults::default());
    move_away(&world, &[0], ROUND_TRIP_NS);
    // The follower beside the client is as far from the leader, so forwarding is no faster.
    let mut wire = world.wire.borrow_mut();
    wire.parted.push([address(CLIENT), address(2)]);
    wire.distant.push(([address(0), address(1)], ROUND_TRIP_NS / 2));
    drop(wire);
    let mut client = connect(&mut world);
    execute(&mut world, &mut client, b"one");
    assert_eq!(client.counters().lanes, 1);
}

#[test]
fn client_adapts_when_its_path_becomes_longer() {
    let mut world = cluster(0, Faults::default());
    let mut client = connect(&mut world);
    execute(&mut world, &mut client, b"near");
    move_away(&world, &[0, 1, 2], ROUND_TRIP_NS);
    execute(&mut world, &mut client, b"far");
    assert!(execute(&mut world, &mut client, b"again") < ROUND_TRIP_NS + 20 * MS);
}

#[test]
fn local_failover_stays_fast_after_a_slow_handshake() {
    let (mut world, mut client) = after_slow_handshake();
    fail_over(&mut world);
    assert!(execute(&mut world, &mut client, b"after") < 40 * MS);
}

#[test]
fn local_timeouts_stay_short_after_a_slow_handshake() {
    let (mut world, mut client) = after_slow_handshake();
    // The client must give up its channel after 150 ms, and ask to be forwarded after 100 ms more.
    world.wire.borrow_mut().parted.push([address(CLIENT), address(0)]);
    assert!(execute(&mut world, &mut client, b"forwarded") < 400 * MS);
}

/// A local client whose first hellos were lost for a second.
fn after_slow_handshake() -> (World, Client<TestNetwork>) {
    let mut world = cluster(0, Faults::default());
    let mut client = Client::new(client_settings(), network(&world)).unwrap();
    world.wire.borrow_mut().cut_off.push(address(CLIENT));
    let healed_at = world.now.plus(Nanos::SECOND);
    let wire = std::rc::Rc::clone(&world.wire);
    until(&mut world, |now| {
        wire.borrow_mut().cut_off.retain(|_| now < healed_at);
        client.poll(now, |_| {});
        client.state() == ClientState::Open
    });
    execute(&mut world, &mut client, b"before");
    (world, client)
}

#[test]
fn distant_gateway_keeps_hundreds_of_sessions_through_a_failover() {
    let mut world = cluster(ROUND_TRIP_NS, Faults::default());
    let mut gateway = Gateway::new(client_settings(), network(&world)).unwrap();
    let keys = [(); 200].map(|()| gateway.open(SessionOptions::default()).unwrap());
    until(&mut world, |now| {
        gateway.poll(now, |_, _| {});
        keys.iter().all(|key| gateway.state(*key) == Some(ClientState::Open))
    });
    let mut round = |world: &mut World| {
        for key in keys {
            gateway.send(key, &[key.index() as u8]).unwrap();
        }
        let mut replies = 0;
        until(world, |now| {
            gateway.poll(now, |key, event| {
                let SessionEvent::Answer(answer) = event else { panic!("{event:?}") };
                assert_eq!(answer.reply, [key.index() as u8]);
                replies += 1;
            });
            replies == keys.len()
        })
    };
    assert!(round(&mut world) < ROUND_TRIP_NS + 50 * MS);
    fail_over(&mut world);
    assert!(round(&mut world) < 8 * ROUND_TRIP_NS);
    assert_eq!(world.nodes[1].core.state.service().seen().count, 400);
    assert_eq!(gateway.counters().lanes, 2);
}

#[test]
fn gateway_does_not_pile_up_hellos_at_a_slow_leader() {
    let mut world = cluster(0, Faults::default());
    let mut gateway = Gateway::new(client_settings(), network(&world)).unwrap();
    until(&mut world, |now| {
        gateway.poll(now, |_, _| {});
        gateway.channel_state() == ClientState::Open
    });
    let entries = |world: &World| world.nodes[0].core.log.tail().sequence.0;
    let before = entries(&world);
    // No session opens while the leader's disk stalls.
    world.nodes[0].stalled = true;
    for _ in 0..200 {
        gateway.open(SessionOptions::default()).unwrap();
    }
    let end = world.now.plus(300 * MS);
    until(&mut world, |now| {
        gateway.poll(now, |_, _| {});
        now >= end
    });
    assert_eq!(entries(&world) - before, 64);
}

#[test]
fn distant_reader_is_answered_and_notices_a_silent_node() {
    let mut world = cluster(ROUND_TRIP_NS, Faults::default());
    let mut reader = reader(&world);
    let mut read = |world: &mut World| {
        reader.ask(world.now, address(1), b"", ReadConsistency::default()).unwrap();
        let mut outcome = None;
        until(world, |now| {
            reader.poll(now, |reading| outcome = Some(reading.outcome));
            outcome.is_some()
        });
        outcome.unwrap()
    };
    assert_eq!([read(&mut world), read(&mut world)], [ReadOutcome::Answered; 2]);
    world.wire.borrow_mut().cut_off.push(address(1));
    assert_eq!(read(&mut world), ReadOutcome::Silent);
}
