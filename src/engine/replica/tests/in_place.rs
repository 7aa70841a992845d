//! Commands and replies that channels refer to, and do not copy.

use super::clients::network;
use super::runs::{LOSSY, client_settings, connect};
use super::{Faults, TestNetwork, World, address, settings};
use quorate_client::{Client, ClientSettings, ClientState, Outcome, Request};

/// A cluster whose ring of replies comes round after 40 KiB.
fn world(faults: Faults) -> World {
    let node = |node| {
        let mut settings = settings(node, 3);
        settings.limits.reply_bytes_max = 8192;
        settings.limits.sessions.reply_bytes_total = 512 * 1024;
        settings.limits.sessions.session_reply_bytes = 512 * 1024;
        settings
    };
    let mut world = World::of((0..3).map(node).collect(), faults, 1);
    world.lead(1);
    world
}

/// Short and long commands alternate, and no two have the same bytes.
fn command(number: u64) -> Vec<u8> {
    let length = [300, 301, 5, 33, 700, 0, 290, 5000][number as usize % 8];
    (0..length).map(|at| (at * 7 + number) as u8).collect()
}

fn send(client: &mut Client<TestNetwork>, numbers: core::ops::RangeInclusive<u64>) {
    numbers.for_each(|number| _ = client.send(&command(number)).unwrap());
}

fn expect_echoes(world: &mut World, client: &mut Client<TestNetwork>) {
    assert!(world.run(100_000, |world| {
        client.poll(world.now, |answer| {
            let Request::Command(number) = answer.request else { panic!("no query was sent") };
            assert_eq!(answer.outcome, Outcome::Applied);
            assert!(answer.reply == command(number.0), "reply {number:?}");
        });
        client.unanswered() == 0
    }));
}

#[test]
fn commands_and_replies_survive_losses_while_their_memory_is_reused() {
    let mut world = world(LOSSY);
    let mut client = connect(&mut world, client_settings());
    let mut sent = 0;
    for count in [1, 2, 3, 60, 1, 7, 60, 4, 60] {
        send(&mut client, sent + 1..=sent + count);
        sent += count;
        expect_echoes(&mut world, &mut client);
    }
}

#[test]
fn lost_replies_are_repaired_after_the_ring_has_come_round() {
    let mut world = world(Faults::default());
    let mut unlucky = connect(&mut world, client_settings());
    let other = TestNetwork { own: address(1001), ..network(&world) };
    let mut busy = Client::new(ClientSettings { seed: 8, ..client_settings() }, other).unwrap();
    assert!(world.run(1000, |world| {
        busy.poll(world.now, |_| {});
        busy.state() == ClientState::Open
    }));
    send(&mut unlucky, 1..=6);
    unlucky.flush(world.now);
    world.wire.borrow_mut().cut_off.push(address(1000));
    for round in 0..60 {
        send(&mut busy, 4 * round + 1..=4 * round + 4);
        expect_echoes(&mut world, &mut busy);
    }
    world.wire.borrow_mut().cut_off.clear();
    expect_echoes(&mut world, &mut unlucky);
    assert_eq!(unlucky.counters().lanes, 1, "a new channel would get them from the table");
}
