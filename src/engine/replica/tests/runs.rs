//! Runs, deep pipelines, and the datagrams that a command costs.

use super::clients::network;
use super::{Faults, GROUP, STEP_NS, TestNetwork, World, address, settings};
use crate::CoreSettings;
use quorate_base::frame::levels::NEWEST_LEVEL;
use quorate_base::frame::{FrameHeader, Kind};
use quorate_base::limits::PIPELINE_MAX;
use quorate_base::link::ControlToCore;
use quorate_base::types::{ClientSequence, Nanos, Position, Sequence};
use quorate_client::{Client, ClientSettings, ClientState, Outcome, Refusal, Request};

pub(super) const LOSSY: Faults = Faults { loss: 5, duplicate: 3, reorder_ns: 100_000 };

pub(super) fn world(level: u64, faults: Faults) -> World {
    let node =
        |node| CoreSettings { lanes_max: 256, lane_pool_bytes: 16 << 20, ..settings(node, 3) };
    let mut world = World::of((0..3).map(node).collect(), faults, 1);
    world.nodes[0].order(ControlToCore::FoundingLevel(level));
    world.lead(1);
    world
}

pub(super) fn client_settings() -> ClientSettings {
    ClientSettings {
        in_flight_max: PIPELINE_MAX,
        ..ClientSettings::new(GROUP, (0..3).map(address).collect(), 7)
    }
}

pub(super) fn connect(world: &mut World, settings: ClientSettings) -> Client<TestNetwork> {
    let mut client = Client::new(settings, network(world)).unwrap();
    assert!(world.run(50_000, |world| {
        client.poll(world.now, |_| {});
        client.state() == ClientState::Open
    }));
    client
}

/// A command whose length and bytes depend on its number.
pub(super) fn command(number: u64) -> Vec<u8> {
    vec![number as u8; if number % 2000 == 1999 { 5000 } else { number as usize % 9 }]
}

/// Polls until all is answered. Checks that the replies echo the commands from `first` on.
pub(super) fn collect(world: &mut World, client: &mut Client<TestNetwork>, first: u64) -> u64 {
    let (mut next, mut last) = (first, Sequence(0));
    assert!(world.run(100_000, |world| {
        client.poll(world.now, |answer| {
            assert_eq!(
                (answer.request, answer.outcome),
                (Request::Command(ClientSequence(next)), Outcome::Applied)
            );
            assert!(answer.reply == command(next) && answer.sequence > last);
            (next, last) = (next + 1, answer.sequence);
        });
        client.unanswered() == 0
    }));
    next - first
}

pub(super) fn runs_in_log(world: &World) -> Vec<u64> {
    let frames = world.nodes[0].core.log.frames(Position(0), Position(u64::MAX));
    frames.filter(|(_, header, _)| header.is_run()).map(|(_, header, _)| header.entries()).collect()
}

#[test]
fn queued_commands_share_a_frame() {
    let mut world = world(NEWEST_LEVEL, Faults::default());
    let mut client = connect(&mut world, client_settings());
    for number in 1..=40 {
        client.try_claim(20).unwrap().fill(0xFF); // dropped, so not sent
        client.send(&command(number)).unwrap();
    }
    assert_eq!(collect(&mut world, &mut client, 1), 40);
    assert_eq!(runs_in_log(&world), [40]);
}

#[test]
fn without_packing_one_duty_cycle_appends_several_runs_of_a_client() {
    let mut world = world(NEWEST_LEVEL, Faults::default());
    world.nodes[0].core.set_pack_runs(false);
    let mut client = connect(&mut world, client_settings());
    let before = world.nodes[0].core.log.tail().sequence.0;
    (1..=600).for_each(|number| _ = client.send(&command(number)).unwrap());
    client.flush(world.now);
    let (mut last, mut most) = (before, 0);
    assert!(world.run(1000, |world| {
        let tail = world.nodes[0].core.log.tail().sequence.0;
        (last, most) = (tail, most.max(tail - last));
        tail >= before + 600
    }));
    // A duty cycle looks at the channels 256 times. It must append more than one command each time.
    assert!(most > 256, "{most}");
    assert_eq!(collect(&mut world, &mut client, 1), 600);
    assert!(runs_in_log(&world).is_empty());
}

#[test]
fn without_packing_resent_commands_of_a_run_are_trimmed() {
    let mut world = world(NEWEST_LEVEL, Faults::default());
    world.nodes[0].core.set_pack_runs(false);
    let mut client = connect(&mut world, client_settings());
    let resume = client.ticket();
    let before = world.nodes[0].core.log.tail().sequence.0;
    (1..=10).for_each(|number| _ = client.send(&command(number)).unwrap());
    collect(&mut world, &mut client, 1);
    let mut client = connect(&mut world, ClientSettings { resume, ..client_settings() });
    (1..=17).for_each(|number| _ = client.send(&command(number)).unwrap());
    assert_eq!(collect(&mut world, &mut client, 1), 17);
    let frames = world.nodes[0].core.log.frames(Position(0), Position(u64::MAX));
    let is_command =
        |header: &FrameHeader| header.kind() == Some(Kind::Command) && header.sequence().0 > before;
    assert_eq!(frames.filter(|(_, header, _)| is_command(header)).count(), 17);
}

#[test]
fn resent_run_that_is_cut_differently_is_trimmed() {
    for cuts in [vec![1..=4, 5..=17], vec![1..=16, 17..=17]] {
        let mut world = world(NEWEST_LEVEL, Faults::default());
        let mut client = connect(&mut world, client_settings());
        let resume = client.ticket();
        (1..=10).for_each(|number| _ = client.send(&command(number)).unwrap());
        collect(&mut world, &mut client, 1);
        let mut client = connect(&mut world, ClientSettings { resume, ..client_settings() });
        let appended = cuts.iter().find(|run| run.contains(&11)).unwrap().end() - 10;
        for run in cuts {
            run.for_each(|number| _ = client.send(&command(number)).unwrap());
            client.flush(world.now);
        }
        assert_eq!(collect(&mut world, &mut client, 1), 17);
        assert_eq!(runs_in_log(&world), [10, appended]);
    }
}

#[test]
fn deep_pipeline_gets_every_reply_once_after_loss_and_a_failover() {
    let mut world = world(NEWEST_LEVEL, Faults::default());
    let mut client = connect(&mut world, client_settings());
    let depth = PIPELINE_MAX as u64;
    (1..=depth).for_each(|number| _ = client.send(&command(number)).unwrap());
    assert_eq!(client.send(b""), Err(Refusal::BackPressured));
    client.flush(world.now);
    world.run(2000, |_| false);
    assert!(world.all_applied() && world.nodes[1].core.state.sequence().0 > 300);
    world.wire.borrow_mut().flying.clear();
    world.wire.borrow_mut().faults = LOSSY;
    world.led_by(1, 2);
    assert_eq!(collect(&mut world, &mut client, 1), depth);
    assert_eq!(world.nodes[1].core.state.service().seen().count, depth);
}

#[test]
fn slow_command_costs_about_two_datagrams() {
    for sync_us in [2000, 50_000] {
        let datagrams = datagrams_of_100_commands(sync_us * Nanos::MICROSECOND);
        assert!((200..=220).contains(&datagrams), "{sync_us}: {datagrams}");
    }
}

fn datagrams_of_100_commands(sync_ns: u64) -> usize {
    let mut world = world(NEWEST_LEVEL, Faults::default());
    let mut client = connect(&mut world, client_settings());
    let (mut sent, mut received) = (0, std::collections::BTreeSet::new());
    for round in 0..110 {
        if round == 10 {
            sent = world.wire.borrow().sent_by(1000);
            received.clear();
        }
        client.send(b"").unwrap();
        // The client thinks for a fifth of the time of a sync.
        for (stalled, steps) in [(true, 100), (false, 20)] {
            world.nodes[0].stalled = stalled;
            world.run(steps, |world| {
                received.extend(
                    world
                        .wire
                        .borrow()
                        .flying
                        .iter()
                        .filter(|it| it.3 == address(1000))
                        .map(|it| it.1),
                );
                client.poll(world.now, |_| {});
                world.now = world.now.plus(sync_ns / 100 - STEP_NS);
                false
            });
        }
    }
    world.wire.borrow().sent_by(1000) - sent + received.len()
}

#[test]
fn command_after_a_quiet_time_keeps_its_channel() {
    let mut world = world(NEWEST_LEVEL, Faults::default());
    let mut client = connect(&mut world, client_settings());
    let end = world.now.plus(200 * Nanos::MILLISECOND);
    world.run(usize::MAX, |world| world.now > end);
    client.send(&command(1)).unwrap();
    collect(&mut world, &mut client, 1);
    assert_eq!(client.counters().lanes, 1);
}
