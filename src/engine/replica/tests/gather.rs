//! When a client that gathers commands transmits them.

use super::clients::network;
use super::runs::{LOSSY, client_settings, connect, runs_in_log, world};
use super::{Faults, TestNetwork, World};
use quorate_base::frame::levels::NEWEST_LEVEL;
use quorate_base::limits::RUN_COMMANDS_MAX;
use quorate_base::types::{ClientSequence, Nanos};
use quorate_client::{
    Client, ClientSettings, ClientState, GATHER_NS, Gateway, Outcome, Request, SessionOptions,
};

/// Whether `act` sends a datagram. The nodes do not run meanwhile.
fn transmits(world: &World, act: impl FnOnce()) -> bool {
    let before = world.wire.borrow().sent;
    act();
    world.wire.borrow().sent > before
}

fn poll_transmits(world: &World, client: &mut Client<TestNetwork>, now: Nanos) -> bool {
    transmits(world, || _ = client.poll(now, |_| {}))
}

fn settle(world: &mut World, client: &mut Client<TestNetwork>, steps: usize) {
    world.run(steps, |world| {
        client.poll(world.now, |_| {});
        false
    });
}

/// A client that has just transmitted its first command.
fn busy(gathers: bool, settings: ClientSettings) -> (World, Client<TestNetwork>) {
    let mut world = world(NEWEST_LEVEL, Faults::default());
    let mut client = connect(&mut world, settings);
    client.set_gather(gathers);
    settle(&mut world, &mut client, 100);
    client.send(b"first").unwrap();
    assert_eq!(client.deadline(), Nanos(0));
    assert!(poll_transmits(&world, &mut client, world.now), "a lone command is sent at once");
    (world, client)
}

#[test]
fn commands_after_an_unanswered_one_share_a_run_at_the_deadline() {
    for gathers in [true, false] {
        let (mut world, mut client) = busy(gathers, client_settings());
        let due = world.now.plus(GATHER_NS);
        for step in 0..5 {
            client.send(b"more").unwrap();
            assert_eq!(client.deadline(), if gathers { due } else { Nanos(0) });
            assert_eq!(poll_transmits(&world, &mut client, world.now.plus(step)), !gathers);
        }
        assert!(!poll_transmits(&world, &mut client, Nanos(due.0 - 1)));
        assert_eq!(poll_transmits(&world, &mut client, due), gathers);
        world.now = due;
        settle(&mut world, &mut client, 500);
        assert_eq!(client.unanswered(), 0);
        assert!(!gathers || runs_in_log(&world).iter().any(|commands| *commands >= 5));
    }
}

#[test]
fn low_level_client_gathers_only_if_asked() {
    let mut world = world(NEWEST_LEVEL, Faults::default());
    let mut client = connect(&mut world, client_settings());
    for _ in 0..3 {
        client.send(b"command").unwrap();
        assert!(poll_transmits(&world, &mut client, world.now));
    }
}

#[test]
fn reply_releases_gathered_commands_and_the_next_lone_one() {
    let (mut world, mut client) = busy(true, client_settings());
    // The client's clock stands still, so its deadline never comes.
    let now = world.now;
    client.send(b"second").unwrap();
    for unanswered in [1, 0] {
        assert!(world.run(500, |_| {
            client.poll(now, |_| {});
            client.unanswered() == unanswered
        }));
    }
    client.send(b"third").unwrap();
    assert_eq!(client.gathers_until(), None);
    assert!(poll_transmits(&world, &mut client, now));
}

#[test]
fn command_long_after_an_unanswered_one_is_sent_at_once() {
    let (world, mut client) = busy(true, client_settings());
    client.send(b"second").unwrap();
    assert!(poll_transmits(&world, &mut client, world.now.plus(GATHER_NS)));
}

#[test]
fn nothing_waits_behind_a_query_a_full_run_a_flush_or_a_close() {
    type Act = fn(&mut Client<TestNetwork>, Nanos);
    let acts: [(&str, Act); 8] = [
        ("query", |client, _| _ = client.query(b"").unwrap()),
        ("query and command", |client, _| {
            client.query(b"").unwrap();
            client.send(b"").unwrap();
        }),
        ("batch", |client, _| _ = client.send_batch(&[b"a", b"b"]).unwrap()),
        ("full run", |client, _| (1..RUN_COMMANDS_MAX).for_each(|_| _ = client.send(b"").unwrap())),
        ("long commands", |client, _| (0..3).for_each(|_| _ = client.send(&[0; 4090]).unwrap())),
        ("flush", Client::flush),
        ("close", Client::close),
        ("switch", |client, _| client.set_gather(false)),
    ];
    for (name, act) in acts {
        let (world, mut client) = busy(true, client_settings());
        client.send(b"a command that is held back").unwrap();
        assert!(!poll_transmits(&world, &mut client, world.now), "{name}");
        let sent = transmits(&world, || {
            act(&mut client, world.now);
            client.poll(world.now, |_| {});
        });
        assert!(sent && client.gathers_until().is_none(), "{name}");
    }
}

#[test]
fn full_window_is_sent_at_once() {
    let (world, mut client) = busy(true, ClientSettings { in_flight_max: 3, ..client_settings() });
    for is_full in [false, true] {
        client.send(b"more").unwrap();
        assert_eq!(poll_transmits(&world, &mut client, world.now), is_full);
    }
}

#[test]
fn gathered_commands_are_applied_once_after_loss_and_a_failover() {
    let mut world = world(NEWEST_LEVEL, LOSSY);
    let mut client = connect(&mut world, client_settings());
    client.set_gather(true);
    let (mut sent, mut answered, mut held) = (0_u64, 0_u64, 0);
    for goal in [500, 1000] {
        assert!(world.run(200_000, |world| {
            sent += u64::from(sent < 1000 && client.send(&(sent + 1).to_le_bytes()).is_ok());
            client.poll(world.now, |answer| {
                answered += 1;
                let expected = (Request::Command(ClientSequence(answered)), Outcome::Applied);
                assert_eq!((answer.request, answer.outcome), expected);
                assert_eq!(answer.reply, answered.to_le_bytes());
            });
            held += usize::from(client.gathers_until().is_some());
            if goal == 500 { sent == goal } else { answered == goal }
        }));
        if goal == 500 {
            // There is no election, so the next leader must first get every committed entry.
            world.run(2000, |_| false);
            assert!(world.run(50_000, |world| world.all_applied()));
            world.wire.borrow_mut().flying.clear();
            world.led_by(1, 2);
        }
    }
    assert!(held > 0);
    assert!(world.run(50_000, |world| world.all_at(1)));
    assert_eq!(world.nodes[1].core.state.service().seen().count, 1000);
}

#[test]
fn gateway_gathers_the_commands_of_all_sessions() {
    for gathers in [true, false] {
        let mut world = world(NEWEST_LEVEL, Faults::default());
        let mut gateway = Gateway::new(client_settings(), network(&world)).unwrap();
        gateway.set_gather(gathers);
        let keys = [(); 3].map(|()| gateway.open(SessionOptions::default()).unwrap());
        let settle = |world: &mut World, gateway: &mut Gateway<TestNetwork>| {
            assert!(world.run(50_000, |world| {
                gateway.poll(world.now, |_, _| {});
                keys.iter().all(|key| {
                    (gateway.state(*key), gateway.unanswered(*key)) == (Some(ClientState::Open), 0)
                })
            }));
        };
        settle(&mut world, &mut gateway);
        let (now, due) = (world.now, world.now.plus(GATHER_NS));
        let polls = |gateway: &mut Gateway<TestNetwork>, now: Nanos| {
            transmits(&world, || _ = gateway.poll(now, |_, _| {}))
        };
        for (key, is_first) in keys.into_iter().zip([true, false, false]) {
            gateway.send(key, b"command").unwrap();
            assert_eq!(polls(&mut gateway, now), is_first || !gathers);
        }
        if gathers {
            assert!((now.plus(1)..=due).contains(&gateway.deadline()));
            assert!(polls(&mut gateway, due));
            gateway.send(keys[0], b"held").unwrap();
            assert!(!polls(&mut gateway, due));
            gateway.query(keys[1], b"").unwrap();
            assert!(polls(&mut gateway, due));
        }
        world.now = due;
        settle(&mut world, &mut gateway);
    }
}
