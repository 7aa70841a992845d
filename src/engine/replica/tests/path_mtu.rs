//! Repeated requests for repairs that a small MTU has not caused.

use core::sync::atomic::Ordering::Relaxed;

use super::{Faults, GROUP, SEGMENT_BYTES, STEP_NS, WINDOW_BYTES, World, address};
use crate::leader::paths::Paths;
use quorate_transport::stream::datagram::{DatagramHeader, DatagramKind, parse};
use quorate_transport::stream::network::PathOptions;
use quorate_transport::stream::path_mtu::PROBE_INTERVAL_NS;

const LOOPBACK_BYTES: usize = 65_472;

/// A cluster in which one datagram holds a whole window.
fn on_loopback() -> World {
    let mut world = World::new(3, Faults::default(), 1);
    world.wire.borrow_mut().body_bytes = LOOPBACK_BYTES;
    let leader = &mut world.nodes[0].core;
    leader.as_leader.paths =
        Paths::new(&leader.settings, Some(PathOptions::new(LOOPBACK_BYTES, false)));
    world.lead(1);
    world.run(100, |_| false);
    world
}

fn append(world: &mut World, count: usize, bytes: usize) {
    for _ in 0..count {
        world.append(1, bytes);
        world.run(20, |_| false);
    }
}

fn size_for_node_2(world: &World) -> usize {
    world.nodes[0].shared.words().followers[2].datagram_bytes.load(Relaxed) as usize
}

#[test]
fn repair_whose_padding_ends_beyond_the_window_is_accepted() {
    let mut world = on_loopback();
    append(&mut world, 4, 7500);
    assert!(world.nodes[2].core.log.tail().position.0 + WINDOW_BYTES < SEGMENT_BYTES);
    world.wire.borrow_mut().cut_off.push(address(2));
    // Four of these fit both the window and the segment.
    append(&mut world, 5, 7500);
    world.wire.borrow_mut().cut_off.clear();
    let has_caught_up = world.run(5000, |world| world.all_applied());
    assert_eq!(size_for_node_2(&world), LOOPBACK_BYTES);
    assert!(has_caught_up);
    world.assert_equal_logs();
}

#[test]
fn requests_for_bytes_that_have_left_memory_do_not_lower_the_datagram_size() {
    let mut world = on_loopback();
    world.wire.borrow_mut().cut_off.push(address(2));
    append(&mut world, 40, 7500);
    assert!(world.nodes[0].core.log.hot_base() > world.nodes[2].core.log.tail().position);
    world.wire.borrow_mut().cut_off.clear();
    world.run(5000, |world| {
        let is_gone = |bytes: &[u8]| matches!(parse(bytes, GROUP), Ok((_, DatagramKind::Gone, _)));
        world.wire.borrow_mut().flying.retain(|(.., bytes)| !is_gone(bytes));
        false
    });
    assert!(world.nodes[0].core.counters.naks_received > 6);
    assert_eq!(size_for_node_2(&world), LOOPBACK_BYTES);
}

#[test]
fn random_loss_does_not_lower_the_datagram_size() {
    const DATAGRAM_BYTES: usize = 1408;
    for seed in 0..4 {
        let mut world = World::new(3, Faults { loss: 10, ..Faults::default() }, seed);
        let leader = &mut world.nodes[0].core;
        leader.as_leader.paths =
            Paths::new(&leader.settings, Some(PathOptions::new(DATAGRAM_BYTES, false)));
        world.lead(1);
        world.run(100, |_| false);
        // The follower's estimate of the round trip is now too short, so it repeats its requests
        // before a repair can arrive.
        world.wire.borrow_mut().distant.push(([address(0), address(2)], 15_000_000));
        for _ in 0..10 {
            world.append(4, 7000);
            let has_shrunk = |world: &World| size_for_node_2(world) < DATAGRAM_BYTES;
            assert!(world.run(200_000, |world| has_shrunk(world) || world.all_applied()));
            assert!(!has_shrunk(&world), "seed {seed}");
        }
    }
}

#[test]
fn probe_restores_the_datagram_size_once_the_path_carries_it_again() {
    const DATAGRAM_BYTES: usize = 1408;
    let mut world = World::new(3, Faults::default(), 1);
    world.wire.borrow_mut().body_bytes = DATAGRAM_BYTES - size_of::<DatagramHeader>();
    let leader = &mut world.nodes[0].core;
    leader.as_leader.paths =
        Paths::new(&leader.settings, Some(PathOptions::new(DATAGRAM_BYTES, false)));
    world.lead(1);
    world.run(100, |_| false);
    world.wire.borrow_mut().narrow.push(address(2));
    append(&mut world, 1, 7000);
    assert!(world.run(200_000, |world| world.all_applied()));
    let is_restored = |world: &mut World| size_for_node_2(world) == DATAGRAM_BYTES;
    let probe_steps = (PROBE_INTERVAL_NS * 3 / 2 / STEP_NS) as usize;
    assert!(!world.run(probe_steps, is_restored));
    world.wire.borrow_mut().narrow.clear();
    assert!(world.run(probe_steps, is_restored));
}

#[test]
fn member_that_catches_up_gets_only_heartbeats() {
    let mut world = on_loopback();
    world.nodes[0].core.settings.multicast = false;
    world.wire.borrow_mut().cut_off.push(address(2));
    append(&mut world, 40, 7500);
    world.wire.borrow_mut().cut_off.clear();
    let until = world.now.plus(3 * world.nodes[0].core.settings.leader_timeout_ns);
    assert!(world.run(1_000_000, |world| world.now >= until));
    let dropped = world.nodes[2].core.counters.dropped_window;
    append(&mut world, 4, 100);
    let commit = world.nodes[0].core.commit.0.0;
    let heard = |world: &World| world.nodes[2].shared.words().leader_commit.load(Relaxed);
    assert!(world.run(1_000_000, |world| heard(world) >= commit));
    assert_eq!(world.nodes[2].core.counters.dropped_window, dropped);
}
