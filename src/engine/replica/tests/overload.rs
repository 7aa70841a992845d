//! A slow service takes its sessions in turn.

use core::cell::Cell;

use super::clients::network;
use super::runs::{client_settings, collect, command, connect, world};
use super::{Faults, GROUP, STEP_NS, TestNetwork, World, address};
use crate::waits::Cause;
use quorate_base::frame::levels::NEWEST_LEVEL;
use quorate_base::types::{Nanos, Timestamp};
use quorate_client::{Client, ClientSettings, ClientState, Gateway, Obstacle, SessionOptions};

thread_local! {
    static READINGS: Cell<u64> = const { Cell::new(0) };
}

/// Makes each batch one entry that takes a millisecond.
fn slow_clock() -> Nanos {
    READINGS.set(READINGS.get() + 1);
    Nanos(READINGS.get() * Nanos::MILLISECOND)
}

/// A cluster whose leader has measured its service, and the client that has sent those 20 commands.
fn slow_world() -> (World, Client<TestNetwork>) {
    let mut world = world(NEWEST_LEVEL, Faults::default());
    let mut client = connect(&mut world, client_settings());
    world.nodes[0].core.time_batches(slow_clock, false);
    (1..=20).for_each(|number| _ = client.send(&command(number)).unwrap());
    collect(&mut world, &mut client, 1);
    (world, client)
}

fn other_client(world: &World) -> Client<TestNetwork> {
    let mut network = network(world);
    network.own = address(1001);
    Client::new(ClientSettings::new(GROUP, vec![address(0)], 8), network).unwrap()
}

/// Runs duty cycles of a millisecond each, and so at most one entry, until `done`.
#[track_caller]
fn within(world: &mut World, cycles: usize, mut done: impl FnMut(&mut World) -> bool) {
    assert!(world.run(cycles, |world| {
        world.now = world.now.plus(Nanos::MILLISECOND - STEP_NS);
        done(world)
    }));
}

/// A new session opens and gets a reply, each within the time of 40 commands.
fn assert_prompt(world: &mut World, mut poll_flood: impl FnMut(Nanos)) {
    let mut held = None;
    within(world, 200, |world| {
        poll_flood(world.now);
        world.nodes[0].core.report_holds(world.now, &mut |hold, _| {
            held = Some(hold);
            true
        });
        held.is_some_and(|hold| hold.until.since(hold.since) >= 100 * Nanos::MILLISECOND)
    });
    let mut calm = other_client(world);
    for _ in 0..3 {
        within(world, 40, |world| {
            poll_flood(world.now);
            calm.poll(world.now, |_| {});
            calm.state() == ClientState::Open && calm.unanswered() == 0
        });
        calm.send(b"cancel").unwrap();
    }
    assert!(world.nodes[0].core.is_overloaded());
    assert_eq!(held.unwrap().cause, Cause::Overload);
}

#[test]
fn new_session_passes_the_backlog_of_another_which_keeps_the_service_busy() {
    for packs in [true, false] {
        let (mut world, mut greedy) = slow_world();
        world.nodes[0].core.set_pack_runs(packs);
        (21..=1500).for_each(|number| _ = greedy.send(&command(number)).unwrap());
        assert_prompt(&mut world, |now| _ = greedy.poll(now, |_| {}));
        within(&mut world, greedy.unanswered() + 5, |world| {
            greedy.poll(world.now, |_| {});
            greedy.unanswered() == 0
        });
        assert_eq!(greedy.counters().lanes, 1);
        assert!(!world.nodes[0].core.is_overloaded());
    }
}

/// A cluster whose leader has timed only cheap orders, and the client that has sent them.
pub(super) fn cheap_world() -> (World, Client<TestNetwork>) {
    let mut world = world(NEWEST_LEVEL, Faults::default());
    let mut client = connect(&mut world, client_settings());
    send_all(&mut world, &mut client, &[&b"order"[..]; 96]);
    (world, client)
}

/// Sends one burst, and waits for its answers.
pub(super) fn send_all(world: &mut World, client: &mut Client<TestNetwork>, commands: &[&[u8]]) {
    for command in commands {
        client.send(command).unwrap();
    }
    assert!(world.run(100_000, |world| {
        client.poll(world.now, |_| {});
        client.unanswered() == 0
    }));
}

/// The most entries that the leader has had in its log without applying them, until `poll` is done.
fn deepest_log(world: &mut World, mut poll: impl FnMut(Nanos) -> bool) -> u64 {
    let mut deepest = 0;
    within(world, 2000, |world| {
        let core = &world.nodes[0].core;
        deepest = deepest.max(core.log.tail().sequence.0 - core.state.sequence().0);
        poll(world.now)
    });
    deepest
}

#[test]
fn first_burst_of_slow_commands_does_not_enter_the_log_whole() {
    // The long commands travel alone.
    for report in [&b"report"[..], &[b'r'; 4200]] {
        let (mut world, mut client) = cheap_world();
        world.nodes[0].core.time_batches(slow_clock, false);
        client.send(b"order").unwrap();
        (0..250).for_each(|_| _ = client.send(report).unwrap());
        let deepest = deepest_log(&mut world, |now| {
            client.poll(now, |_| {});
            client.unanswered() == 0
        });
        assert!(deepest < 50, "{deepest} of {} bytes", report.len());
    }
}

#[test]
fn slow_commands_between_cheap_ones_do_not_enter_the_log_whole() {
    for period in [2, 3, 4, 8] {
        let (mut world, mut client) = cheap_world();
        world.nodes[0].core.time_batches(slow_clock, false);
        for number in 1..=250 {
            client.send(if number % period == 0 { b"report" } else { b"order" }).unwrap();
        }
        let deepest = deepest_log(&mut world, |now| {
            client.poll(now, |_| {});
            client.unanswered() == 0
        });
        assert!(deepest < 50, "{deepest} with one in {period}");
    }
}

#[test]
fn first_burst_through_a_gateway_does_not_enter_the_log_whole() {
    let mut world = world(NEWEST_LEVEL, Faults::default());
    let settings = ClientSettings::new(GROUP, vec![address(0)], 9);
    let mut gateway = Gateway::new(settings, network(&world)).unwrap();
    let key = gateway.open(SessionOptions::default()).unwrap();
    within(&mut world, 1000, |world| {
        gateway.poll(world.now, |_, _| {});
        gateway.state(key) == Some(ClientState::Open)
    });
    for _ in 0..5 {
        gateway.send(key, b"order").unwrap();
        within(&mut world, 100, |world| {
            gateway.poll(world.now, |_, _| {});
            gateway.unanswered(key) == 0
        });
    }
    world.nodes[0].core.time_batches(slow_clock, false);
    for _ in 0..200 {
        gateway.send(key, b"report").unwrap();
        // Single commands join mixed runs.
        gateway.flush(world.now);
    }
    let deepest = deepest_log(&mut world, |now| {
        gateway.poll(now, |_, _| {});
        gateway.unanswered(key) == 0
    });
    assert!(deepest < 25, "{deepest}");
}

#[test]
fn records_of_expiries_do_not_pile_up_before_other_commands() {
    let (mut world, mut client) = slow_world();
    for cycle in 0..200 {
        // Each deadline takes a record of its own.
        for deadline in [1, 2, 3, u64::MAX] {
            client.send_before(b"order", Some(Timestamp(deadline))).unwrap();
        }
        for _ in 0..2 {
            within(&mut world, 1, |world| {
                client.poll(world.now, |_| {});
                true
            });
        }
        assert!(client.unanswered() < 100, "at {cycle}");
    }
}

#[test]
fn slow_entries_do_not_let_the_socket_fill() {
    let (mut world, mut client) = slow_world();
    world.wire.borrow_mut().batch_max = 8;
    (21..=220).for_each(|number| _ = client.send(&command(number)).unwrap());
    within(&mut world, 300, |world| {
        client.poll(world.now, |_| {});
        let mut wire = world.wire.borrow_mut();
        assert!(wire.flying.len() < 400);
        // That is more than a duty cycle reads after quick entries.
        (0..40).for_each(|_| wire.send(address(1001), address(0), b"noise"));
        client.unanswered() == 0
    });
}

#[test]
fn sessions_of_a_gateway_take_turns_too() {
    let (mut world, _) = slow_world();
    let settings = ClientSettings::new(GROUP, vec![address(0)], 9);
    let mut gateway = Gateway::new(settings, network(&world)).unwrap();
    let keys = [(); 4].map(|()| gateway.open(SessionOptions::default()).unwrap());
    within(&mut world, 1000, |world| {
        gateway.poll(world.now, |_, _| {});
        keys.iter().all(|key| gateway.state(*key) == Some(ClientState::Open))
    });
    // Single commands would join mixed runs.
    assert_prompt(&mut world, |now| {
        for key in keys {
            gateway.send(key, b"order").unwrap();
        }
        gateway.poll(now, |_, _| {});
    });
}

#[test]
fn commands_that_wait_for_their_turn_are_applied_once_in_the_next_term() {
    let (mut world, mut client) = slow_world();
    (21..=300).for_each(|number| _ = client.send(&command(number)).unwrap());
    client.flush(world.now);
    within(&mut world, 10, |world| world.nodes[0].core.is_overloaded());
    world.lead(2);
    assert_eq!(collect(&mut world, &mut client, 21), 280);
    assert_eq!(world.nodes[0].core.counters.commands_applied, 300);
}

#[test]
fn clients_behind_an_unmeasured_burst_know_that_the_leader_is_there() {
    let mut world = world(NEWEST_LEVEL, Faults::default());
    let mut calm = other_client(&world);
    within(&mut world, 100, |world| {
        calm.poll(world.now, |_| {});
        calm.state() == ClientState::Open
    });
    let mut greedy = connect(&mut world, client_settings());
    // The same kinds are quick at first.
    (1..=1900).for_each(|number| _ = greedy.send(&command(number)).unwrap());
    collect(&mut world, &mut greedy, 1);
    world.nodes[0].core.time_batches(slow_clock, false);
    (1..=1900).for_each(|number| _ = greedy.send(&command(number)).unwrap());
    within(&mut world, 100, |world| {
        greedy.poll(world.now, |_| {});
        world.nodes[0].core.is_overloaded()
    });
    calm.send(b"cancel").unwrap();
    let mut late =
        Client::new(ClientSettings::new(GROUP, vec![address(0)], 9), network(&world)).unwrap();
    let mut obstacle = None;
    within(&mut world, 2000, |world| {
        calm.poll(world.now, |_| {});
        late.poll(world.now, |_| {});
        obstacle = late.obstacle().or(obstacle);
        calm.unanswered() == 0 && late.state() == ClientState::Open
    });
    assert_eq!((obstacle, late.obstacle()), (Some(Obstacle::Overloaded), None));
    assert_eq!(calm.counters().lanes, 1, "it has waited for over a second without reconnecting");
    let sent = world.wire.borrow().sent_by(1001);
    assert!(sent < 50, "a reassured client has sent {sent} datagrams");
}
