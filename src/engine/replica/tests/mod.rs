//! Tests of whole clusters of cores.

mod aegis;
mod batches;
mod client_rig;
mod clients;
mod distance;
mod forward;
mod frozen;
mod gateway;
mod gateway_rig;
mod gather;
mod generations;
mod in_place;
mod intake;
mod local_reads;
mod losses;
mod matching;
mod older_logs;
mod one_gateway;
mod order;
mod overload;
mod path_mtu;
mod release;
mod roles;
mod runs;
mod shares;
mod stages;
mod takeovers;
mod transfer;

use core::net::SocketAddr;

use zerocopy::IntoBytes;

use super::core::Now;
use quorate_base::link::{ControlToCore, CoreEvent, CoreToControl, SyncToCore};
use quorate_base::types::{
    Applied, Commit, CutEpoch, Durable, GroupId, NodeId, Position, Term, Timestamp,
};
use quorate_transport::stream::datagram::DatagramHeader;

use crate::rig::*;

#[test]
fn three_nodes_commit_and_apply_the_same() {
    let mut world = World::new(3, Faults::default(), 1);
    world.lead(1);
    assert!(world.run(1000, |world| world.all_applied() && world.nodes[0].core.commit.0.0 > 0));
    world.append(100, 100);
    assert!(world.run(5000, |world| world.all_applied()));
    world.assert_equal_logs();
}

#[test]
fn loss_duplication_and_reordering_change_nothing_across_many_segments() {
    for seed in 0..6 {
        let faults = Faults { loss: 10, duplicate: 5, reorder_ns: 200_000 };
        let mut world = World::new(3, faults, seed);
        world.lead(1);
        for _ in 0..40 {
            world.append(20, 700);
            world.run(50, |_| false);
        }
        assert!(world.run(100_000, |world| world.all_applied()), "seed {seed}");
        world.assert_equal_logs();
        assert!(world.nodes[0].core.log.tail().position.0 > 4 * SEGMENT_BYTES);
        let naks: u64 = world.nodes.iter().map(|node| node.core.counters.naks_sent).sum();
        assert!(naks > 0, "something was lost and asked for");
    }
}

#[test]
fn follower_that_returns_far_behind_a_busy_leader_asks_for_what_it_lacks() {
    let mut world = World::new(3, Faults::default(), 1);
    world.lead(1);
    assert!(world.run(1000, |world| world.all_applied() && world.commit() > Position(0)));
    // With a command in every cycle, the leader has no reason for a heartbeat.
    let keep_busy = |world: &mut World| world.append(1, 200);
    world.cut_off(&[2]);
    let room = world.nodes[2].core.log.end_of_room();
    assert!(world.run(10_000, |world| {
        keep_busy(world);
        world.commit() > room.plus(SEGMENT_BYTES)
    }));
    world.cut_off(&[]);
    assert!(world.run(1000, |world| {
        keep_busy(world);
        world.nodes[2].core.counters.naks_sent > 0
    }));
}

#[test]
fn the_leader_commits_nothing_that_is_not_on_its_disk() {
    let mut world = World::new(3, Faults::default(), 4);
    world.nodes[0].stalled = true;
    world.lead(1);
    world.run(3000, |_| false);
    assert_eq!(world.nodes[0].core.commit, Commit::default());
    world.nodes[0].stalled = false;
    assert!(world.run(3000, |world| world.all_applied()));
}

#[test]
fn follower_truncates_a_conflicting_suffix_and_follows() {
    let mut world = World::new(3, Faults::default(), 5);
    world.lead(1);
    assert!(world.run(1000, |world| world.all_applied() && world.nodes[0].core.commit.0.0 > 0));
    // Disconnect node 2 and give it a suffix of another term, which is never committed.
    world.wire.borrow_mut().cut_off = vec![address(2)];
    world.nodes[2].order(ControlToCore::Fence(leadership(2)));
    world.nodes[2].order(ControlToCore::Lead(leadership(2)));
    world.run(100, |_| false);
    let own = world.nodes[2].core.log.tail();
    assert_eq!(own.term, Term(2));
    world.append(20, 300);
    world.run(2000, |_| false);
    world.wire.borrow_mut().cut_off.clear();
    world.lead(3);
    assert!(world.run(20_000, |world| world.all_applied()
        && world.nodes[0].core.log.tail().term == Term(3)));
    world.assert_equal_logs();
    let cut = |notice: &CoreToControl| {
        matches!(notice, CoreToControl::Event(CoreEvent::Cut { entries: 1, .. }))
    };
    assert!(world.nodes[2].facts.iter().any(cut), "{:?}", world.nodes[2].facts);
}

#[test]
fn durability_report_from_before_a_truncation_is_ignored() {
    let mut world = World::new(3, Faults::default(), 6);
    world.lead(1);
    assert!(world.run(1000, |world| world.all_applied() && world.nodes[0].core.commit.0.0 > 0));
    let node = &mut world.nodes[1];
    node.core.as_follower.cut_epoch = CutEpoch(4);
    let before = node.core.durable;
    let durable = Durable(Position(u64::MAX));
    let late = SyncToCore::Durable { epoch: CutEpoch(3), durable };
    node.sync.to_core.try_send(late).unwrap();
    node.core.step(Now { at: world.now, time: Timestamp(0) });
    assert_eq!(node.core.durable, before);
}

#[test]
fn stale_and_foreign_datagrams_change_nothing() {
    let mut world = World::new(3, Faults::default(), 7);
    world.lead(2);
    assert!(world.run(1000, |world| world.all_applied() && world.nodes[0].core.commit.0.0 > 0));
    world.append(5, 64);
    assert!(world.run(5000, |world| world.all_applied()));
    let before = world.nodes[1].core.log.tail();
    let send = |group: GroupId, node: u16, term: u32, from: SocketAddr, position: u64| {
        let kind = quorate_transport::stream::datagram::DatagramKind::Data;
        let mut header = DatagramHeader::new(kind, group, Some(NodeId(node)), leadership(term));
        header.position = position.into();
        let bytes = [header.as_bytes(), &[0xAA; 256]].concat();
        world.wire.borrow_mut().send(from, address(1), &bytes);
    };
    send(GROUP, 0, 1, address(0), 0); // an older term
    send(GroupId(9), 0, 2, address(0), 0); // another group
    send(GROUP, 0, 2, address(2), 0); // a node using another node's id
    send(GROUP, 2, 2, address(2), before.position.0); // a member that does not lead
    send(GROUP, 0, 2, address(0), 0); // the leader, over already verified bytes
    world.run(500, |_| false);
    let core = &world.nodes[1].core;
    assert_eq!(core.log.tail(), before);
    assert_eq!(core.counters.dropped_group, 1);
    assert!(core.counters.dropped_stale >= 2 && core.counters.dropped_garbage >= 1);
    world.append(5, 64);
    assert!(world.run(5000, |world| world.all_applied()));
    world.assert_equal_logs();
}

#[test]
fn a_frame_that_was_corrupted_on_the_way_is_asked_for_again() {
    let mut world = World::new(3, Faults::default(), 8);
    world.lead(1);
    assert!(world.run(1000, |world| world.all_applied() && world.nodes[0].core.commit.0.0 > 0));
    world.append(3, 2000);
    // Flip a bit in every datagram that is now in flight to node 1.
    world.run(1, |_| false);
    for (.., to, bytes) in &mut world.wire.borrow_mut().flying {
        if *to == address(1) && bytes.len() > 500 {
            let at = bytes.len() - 100;
            bytes[at] ^= 1;
        }
    }
    assert!(world.run(20_000, |world| world.all_applied()));
    world.assert_equal_logs();
    assert!(world.nodes[1].core.counters.bad_frames > 0);
}

#[test]
fn follower_stops_asking_for_a_frame_that_always_arrives_corrupted() {
    let mut world = World::new(3, Faults::default(), 8);
    world.lead(1);
    assert!(world.run(1000, |world| world.all_applied() && world.nodes[0].core.commit.0.0 > 0));
    world.append(1, 800);
    let is_report = |fact: &&_| matches!(fact, CoreToControl::Event(CoreEvent::BadFrame { .. }));
    let has_given_up = world.run(20_000, |world| {
        for (.., to, bytes) in &mut world.wire.borrow_mut().flying {
            if *to == address(1) && bytes.len() > 500 {
                bytes[400] = 0xee;
            }
        }
        world.nodes[1].facts.iter().filter(is_report).count() == 2
    });
    assert!(has_given_up, "the first bad frame is reported, and so is the last");
    assert_eq!(world.nodes[1].core.counters.bad_frames, 17);
}

/// Makes every follower in a cluster of five miss the same datagram, repeatedly, and counts their NAKs.
fn naks_for_common_losses(rounds: u64) -> (u64, u64) {
    let mut world = World::new(5, Faults { reorder_ns: 20_000, ..Faults::default() }, 13);
    world.lead(1);
    assert!(world.run(1000, |world| world.all_applied() && world.nodes[0].core.commit.0.0 > 0));
    let naks = |world: &World| -> u64 {
        world.nodes.iter().map(|node| node.core.counters.naks_sent).sum()
    };
    for _ in 0..rounds {
        world.append(1, 300);
        world.run(1, |_| false);
        world.wire.borrow_mut().flying.retain(|(_, _, from, ..)| *from != address(0));
        world.append(1, 300);
        assert!(world.run(20_000, |world| world.all_applied()));
    }
    world.assert_equal_logs();
    (naks(&world), world.nodes[0].core.counters.repairs_sent)
}

#[test]
fn multicast_nak_suppresses_the_naks_of_other_followers() {
    let rounds = 60;
    let (naks, repairs) = naks_for_common_losses(rounds);
    assert!(naks >= rounds, "each loss was asked for");
    assert!(2 * naks < 5 * rounds, "{naks} questions for {rounds} losses on 4 followers");
    assert!(repairs < 2 * rounds, "{repairs} repairs");
}

#[test]
fn match_answer_gives_the_first_round_trip_estimate() {
    let mut world = World::new(3, Faults::default(), 14);
    world.lead(1);
    assert!(world.run(1000, |world| world.all_applied() && world.nodes[0].core.commit.0.0 > 0));
    for node in &world.nodes[1..] {
        // A round trip is twice 10 us, each rounded up to a step of 20 us.
        let guess = node.core.as_follower.receiver.round_trip();
        assert!(!guess.is_measured());
        assert!((20_000..=80_000).contains(&guess.smoothed_ns()), "{}", guess.smoothed_ns());
    }
}

#[test]
fn every_node_reports_state_hashes_for_the_same_entries() {
    let mut world = World::new(3, Faults::default(), 9);
    world.lead(1);
    assert!(world.run(1000, |world| world.all_applied() && world.nodes[0].core.commit.0.0 > 0));
    world.append(64, 32);
    assert!(world.run(5000, |world| world.all_applied()));
    let applied = world.now;
    assert!(world.run(50_000, |world| world.now.since(applied) > 20_000_000));
    let hashes = |node: &Node| -> Vec<_> {
        let hash = |notice: &CoreToControl| match notice {
            CoreToControl::StateHash { sequence, hash } => Some((*sequence, *hash)),
            _ => None,
        };
        node.facts.iter().filter_map(hash).collect()
    };
    let first = hashes(&world.nodes[0]);
    let sequences: Vec<_> = first.iter().map(|(sequence, _)| sequence.0).collect();
    assert_eq!(sequences, [16, 64], "the first of the period, and the last before the pause");
    for node in &world.nodes[1..] {
        assert_eq!(hashes(node), first);
    }
}

#[test]
fn lost_quorum_and_disk_failure_reach_a_control_thread_that_is_behind() {
    use quorate_base::link::{CoreEvent, CoreToControl};
    let mut world = World::new(1, Faults::default(), 1);
    let node = &mut world.nodes[0];
    while node.core.notifier.dropped() == 0 {
        node.core.notifier.event(CoreEvent::SegmentsBack);
    }
    let essential = [CoreEvent::Quorum { present: false }, CoreEvent::DiskFailed];
    for event in essential {
        node.core.notifier.event(event);
    }
    let received: Vec<_> = node.control.from_core.try_iter().collect();
    assert!(received.ends_with(&essential.map(CoreToControl::Event)));
}

#[test]
fn single_node_commits_alone() {
    let mut world = World::new(1, Faults::default(), 10);
    world.lead(1);
    world.append(10, 10);
    assert!(world.run(1000, |world| world.all_applied()));
    assert_eq!(world.nodes[0].core.applied, Applied(world.nodes[0].core.log.tail().position));
}

#[test]
fn one_zero_copy_send_serves_all_members() {
    let sends = |nodes| {
        let mut world = World::new(nodes, Faults::default(), 11);
        world.lead(1);
        let led = |world: &mut World| world.all_applied() && world.nodes[0].core.commit.0.0 > 0;
        assert!(world.run(1000, led));
        world.wire.borrow_mut().sends.clear();
        for _ in 0..10 {
            world.append(5, 200);
            assert!(world.run(5000, |world| world.all_applied()));
        }
        let log = &world.nodes[0].core.log;
        let sends = std::mem::take(&mut world.wire.borrow_mut().sends);
        for &(position, address, length) in &sends {
            let chunk = log.chunk(position, log.tail().position, length).unwrap();
            assert_eq!(chunk.bytes.as_ptr() as usize, address, "sent from where it is kept");
        }
        sends.len()
    };
    let three = sends(3);
    assert_eq!(three, 10, "one send for each batch");
    assert_eq!(sends(5), three, "as many for five nodes as for three");
}
