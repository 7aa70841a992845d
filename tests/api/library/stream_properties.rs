//! The stream machine over a network that does its worst, in virtual time: what the sender wrote is what everybody gets,
//! and what it costs is counted in round trips.

use crate::stream_world::{Link, Packet, World};
use proptest::prelude::*;
use quorate::stream::{Medium, Pace, ReceiverSettings, SenderSettings};
use quorate::types::Position;

const ROUND_TRIP_NS: u64 = 100_000;
const SECOND: u64 = 1_000_000_000;

fn sender(receivers: usize) -> SenderSettings {
    SenderSettings { receivers, ..SenderSettings::default() }
}

/// A world whose both sides have measured the round trip: some bytes went through, one of them by repair.
fn warm(
    sender: SenderSettings,
    receiver: ReceiverSettings,
    bytes: usize,
    link: Link,
) -> (World, u64) {
    let mut world = World::new(sender, receiver, bytes, link, 7);
    let mut written = 0;
    for round in 0..24 {
        world.lose = Box::new(
            move |_, _, packet| matches!(packet, Packet::Data { from, repair: false, .. } if *from == round * 4_032),
        );
        written += 3 * 1_344;
        world.write(written);
        let until = world.now + SECOND;
        assert!(world.run(until, World::complete));
    }
    world.lose = Box::new(|_, _, _| false);
    let settle = world.now + 50 * ROUND_TRIP_NS;
    world.run(settle, |_| false);
    for node in &mut world.nodes {
        node.complete_at = None;
    }
    (world, written)
}

#[test]
fn many_gaps_are_repaired_within_two_round_trips() {
    let (mut world, start) =
        warm(sender(1), ReceiverSettings::default(), 1 << 20, Link::clean(ROUND_TRIP_NS));
    world.lose = Box::new(
        move |_, _, packet| matches!(packet, Packet::Data { from, repair: false, .. } if (from - start) / 1_344 % 2 == 1),
    );
    let naks = world.naks;
    let written_at = world.now;
    world.write(start + 129 * 1_344);
    assert!(world.run(written_at + SECOND, World::complete));
    world.assert_equal_bytes();
    let took = world.nodes[0].complete_at.expect("complete") - written_at;
    // Half a round trip for the bytes themselves, then the repair.
    let repair_ns = took - ROUND_TRIP_NS / 2;
    assert!(repair_ns <= 2 * ROUND_TRIP_NS, "{repair_ns} ns");
    assert_eq!(world.naks - naks, 1, "64 ranges fit one NAK when they are seen at once");
}

/// Rounds of 64 gaps at each of so many receivers, each with its own (`apart`) or all with the same: the longest repair in
/// round trips, and the NAKs of one round at most.
fn multicast_gaps(receivers: usize, apart: bool) -> (f64, u64) {
    let sender = SenderSettings { multicast: true, ..sender(receivers) };
    let medium = Medium::Multicast { receivers: receivers as u16 };
    let receiver = ReceiverSettings { medium, ..ReceiverSettings::default() };
    let (mut world, mut start) = warm(sender, receiver, 8 << 20, Link::clean(ROUND_TRIP_NS));
    let stride = if apart { 2 * receivers as u64 } else { 2 };
    let (mut longest_ns, mut naks_max) = (0, 0);
    for _ in 0..6 {
        world.lose = Box::new(move |_, node, packet| {
            let lost = if apart { 1 + 2 * node as u64 } else { 1 };
            matches!(packet, Packet::Data { from, repair: false, .. }
                if (from - start) / 1_344 % stride == lost)
        });
        let (naks, written_at) = (world.naks, world.now);
        start += (64 * stride + 1) * 1_344;
        world.write(start);
        assert!(world.run(written_at + SECOND, World::complete));
        longest_ns = longest_ns.max(world.now - written_at - ROUND_TRIP_NS / 2);
        naks_max = naks_max.max(world.naks - naks);
        let settle = world.now + 20 * ROUND_TRIP_NS;
        world.run(settle, |_| false);
    }
    world.assert_equal_bytes();
    (longest_ns as f64 / ROUND_TRIP_NS as f64, naks_max)
}

#[test]
fn many_gaps_are_repaired_within_two_round_trips_on_multicast_too() {
    for receivers in [2, 4, 6] {
        for apart in [true, false] {
            let (round_trips, naks) = multicast_gaps(receivers, apart);
            assert!(round_trips <= 2.0, "{receivers}, {apart}: {round_trips} round trips");
            assert!(naks <= 2 * receivers as u64, "64 gaps stay together: {naks} NAKs");
        }
    }
}

#[test]
fn a_lost_repair_costs_one_round_trip() {
    let (mut world, start) =
        warm(sender(1), ReceiverSettings::default(), 1 << 20, Link::clean(ROUND_TRIP_NS));
    let mut repairs_lost = 0;
    world.lose = Box::new(move |_, _, packet| match packet {
        Packet::Data { from, repair: false, .. } => *from == start + 1_344,
        Packet::Data { repair: true, .. } if repairs_lost == 0 => {
            repairs_lost += 1;
            true
        }
        _ => false,
    });
    let written_at = world.now;
    world.write(start + 8 * 1_344);
    assert!(world.run(written_at + SECOND, World::complete));
    let took = world.nodes[0].complete_at.expect("complete") - written_at;
    let without_loss_of_the_repair = ROUND_TRIP_NS / 2 + ROUND_TRIP_NS;
    let cost = took - without_loss_of_the_repair;
    assert!(cost <= ROUND_TRIP_NS * 6 / 5, "a lost repair cost {cost} ns");
}

#[test]
fn a_lost_tail_is_repaired_in_round_trips_not_heartbeats() {
    let mut settings = sender(1);
    settings.heartbeat_ns = 500 * ROUND_TRIP_NS;
    settings.idle_heartbeat_ns = 500 * ROUND_TRIP_NS;
    let (mut world, start) =
        warm(settings, ReceiverSettings::default(), 1 << 20, Link::clean(ROUND_TRIP_NS));
    world.lose = Box::new(move |_, _, packet| matches!(packet, Packet::Data { repair: false, .. }));
    let written_at = world.now;
    world.write(start + 100);
    assert!(world.run(written_at + SECOND, World::complete));
    let took = world.now - written_at;
    // One and a half of silence, half to say the tail, one to ask and get.
    assert!(took <= 7 * ROUND_TRIP_NS / 2, "{took} ns");
}

#[test]
fn a_tail_said_in_vain_is_said_again_at_growing_intervals() {
    let (mut world, start) =
        warm(sender(1), ReceiverSettings::default(), 1 << 20, Link::clean(ROUND_TRIP_NS));
    world.lose = Box::new(|_, _, _| true);
    world.write(start + 100);
    let (from, heartbeats) = (world.now, world.heartbeats);
    world.run(from + SECOND, |_| false);
    let said = world.heartbeats - heartbeats;
    // About 100 at 10 ms each, and the few quick ones before.
    assert!((95..115).contains(&said), "{said} heartbeats in a second");
}

#[test]
fn on_multicast_few_ask_for_what_all_miss() {
    let receivers = 5;
    let sender = SenderSettings { multicast: true, ..sender(receivers) };
    let medium = Medium::Multicast { receivers: receivers as u16 };
    let receiver = ReceiverSettings { medium, ..ReceiverSettings::default() };
    let (mut world, mut written) = warm(sender, receiver, 1 << 20, Link::clean(ROUND_TRIP_NS));
    let (naks, repairs) = (world.naks, world.repairs);
    let rounds = 40;
    for _ in 0..rounds {
        let start = written;
        world.lose = Box::new(
            move |_, _, packet| matches!(packet, Packet::Data { from, repair: false, .. } if *from == start + 1_344),
        );
        written += 4 * 1_344;
        world.write(written);
        let until = world.now + SECOND;
        assert!(world.run(until, World::complete));
        let settle = world.now + 20 * ROUND_TRIP_NS;
        world.run(settle, |_| false);
    }
    let (naks, repairs) = (world.naks - naks, world.repairs - repairs);
    assert!(naks < rounds * 3, "{naks} NAKs for {rounds} losses on 5 receivers");
    assert!(repairs < rounds * 3 / 2, "{repairs} repairs for {rounds} losses on 5 receivers");
}

#[test]
fn a_network_gap_longer_than_every_resend_interval_heals_by_itself() {
    // When it begins, something is missing that is then asked for in vain; or nothing is, and nobody knows what comes.
    for missing in [true, false] {
        let (mut world, start) =
            warm(sender(2), ReceiverSettings::default(), 1 << 20, Link::clean(ROUND_TRIP_NS));
        let gap_from = world.now + 6 * ROUND_TRIP_NS / 10;
        let gap_to = gap_from + 2 * SECOND;
        world.lose = Box::new(move |now, _, packet| {
            let first =
                matches!(packet, Packet::Data { from, repair: false, .. } if *from == start);
            (first && missing) || (gap_from..gap_to).contains(&now)
        });
        let naks = world.naks;
        world.write(start + 3 * 1_344);
        world.run(gap_from, |_| false);
        assert_eq!(world.naks - naks, if missing { 2 } else { 0 });
        for step in 1..=20 {
            world.write(start + 4_032 + step * 10_000);
            let until = gap_from + step * SECOND / 10;
            world.run(until, |_| false);
        }
        assert!(!world.complete());
        let healed = world.run(gap_to + 20 * 1_000_000, World::complete);
        assert!(healed, "one heartbeat and some repairs");
        world.assert_equal_bytes();
    }
}

#[test]
fn the_quorum_sets_the_pace_and_a_dead_receiver_is_left_behind() {
    let mut settings = sender(3);
    settings.pace = Pace::Fastest(2);
    settings.window_bytes = 64 * 1024;
    let receiver = ReceiverSettings { window_bytes: 64 * 1024, ..ReceiverSettings::default() };
    let mut world = World::new(settings, receiver, 1 << 20, Link::clean(ROUND_TRIP_NS), 3);
    world.lose = Box::new(|_, node, _| node == 2);
    world.write(1 << 20);
    let healthy = |world: &World| {
        world.nodes[..2].iter().all(|node| node.receiver.received().position().0 == 1 << 20)
    };
    assert!(world.run(SECOND, healthy));
    assert!(world.now < 40 * ROUND_TRIP_NS, "17 windows took {} ns", world.now);
    assert!(world.sender.lagging(2) && !world.sender.lagging(0) && !world.sender.lagging(1));
    world.run(world.now + ROUND_TRIP_NS, |_| false);
    assert_eq!(world.sender.acknowledged(), Position(1 << 20));

    // It comes back: within the bytes still held it catches up by repairs alone.
    world.lose = Box::new(|_, _, _| false);
    let back_at = world.now;
    assert!(world.run(back_at + SECOND, World::complete));
    world.assert_equal_bytes();
}

#[test]
fn two_runs_of_one_seed_are_one_run() {
    let run = || {
        let link = Link {
            delay_ns: 50_000,
            jitter_ns: 200_000,
            loss_per_mille: 100,
            duplicate_per_mille: 50,
        };
        let mut world = World::new(sender(3), ReceiverSettings::default(), 200_000, link, 11);
        world.write(200_000);
        assert!(world.run(10 * SECOND, World::complete));
        (world.now, world.naks, world.repairs, world.heartbeats)
    };
    assert_eq!(run(), run());
}

/// A sender, its receivers, and the network between them.
#[derive(Clone, Debug)]
struct Case {
    seed: u64,
    receivers: usize,
    multicast: bool,
    window_bytes: u64,
    gaps_max: usize,
    datagram_bytes: u64,
    link: Link,
    /// Bytes written at once, and the pause behind them in nanoseconds.
    steps: Vec<(u64, u64)>,
}

/// Everybody has the sender's bytes within `within_ns` after the last step.
fn delivers(case: &Case, within_ns: u64) -> bool {
    let &Case { seed, receivers, multicast, window_bytes, gaps_max, .. } = case;
    let settings =
        SenderSettings { receivers, multicast, window_bytes, ..SenderSettings::default() };
    let medium =
        if multicast { Medium::Multicast { receivers: receivers as u16 } } else { Medium::Unicast };
    let receiver =
        ReceiverSettings { window_bytes, medium, gaps_max, ..ReceiverSettings::default() };
    let total: u64 = case.steps.iter().map(|step| step.0).sum();
    let mut world = World::new(settings, receiver, total as usize, case.link.clone(), seed);
    world.datagram_bytes = case.datagram_bytes.max(window_bytes / 64);
    let mut tail = 0;
    for &(bytes, pause_ns) in &case.steps {
        tail += bytes;
        world.write(tail);
        let until = world.now + pause_ns;
        world.run(until, |_| false);
    }
    let until = world.now + within_ns;
    let complete = world.run(until, World::complete);
    if complete {
        world.assert_equal_bytes();
    }
    complete
}

/// Found by the property below: repairs that came after many questions for one gap were taken for round trips of seconds,
/// and the next question waited as long.
#[test]
fn more_reordering_than_gaps_are_remembered_does_not_stretch_the_round_trip() {
    let reordering = Case {
        seed: 52_623_083_253_812_586,
        receivers: 1,
        multicast: false,
        window_bytes: 2_476,
        gaps_max: 2,
        datagram_bytes: 1,
        link: Link {
            delay_ns: 50_000,
            jitter_ns: 46_813,
            loss_per_mille: 0,
            duplicate_per_mille: 0,
        },
        steps: vec![(3_788, 0)],
    };
    assert!(delivers(&reordering, SECOND));
    let two_receivers = Case {
        seed: 2_894_453_224_498_309_117,
        receivers: 2,
        window_bytes: 10_676,
        gaps_max: 3,
        link: Link { jitter_ns: 144_670, loss_per_mille: 46, ..reordering.link.clone() },
        steps: vec![
            (5_436, 451_342),
            (2_248, 544_901),
            (5_466, 1_533_937),
            (2_769, 1_720_833),
            (3_249, 801_094),
            (1_646, 185_654),
            (2_144, 327_935),
        ],
        ..reordering
    };
    assert!(delivers(&two_receivers, SECOND));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn any_order_loss_and_duplication_gives_the_senders_bytes(
        seed in any::<u64>(),
        receivers in 1_usize..4,
        multicast in any::<bool>(),
        window_bytes in 2_000_u64..40_000,
        gaps_max in 2_usize..24,
        datagram_bytes in 1_u64..3_000,
        loss_per_mille in 0_u64..400,
        duplicate_per_mille in 0_u64..400,
        jitter_ns in 0_u64..3_000_000,
        steps in prop::collection::vec((1_u64..6_000, 0_u64..2_000_000), 1..12),
    ) {
        let link = Link { delay_ns: 50_000, jitter_ns, loss_per_mille, duplicate_per_mille };
        let case = Case {
            seed, receivers, multicast, window_bytes, gaps_max, datagram_bytes, link, steps,
        };
        // With room for only a few gaps, most of what a lossy network brings out of order is not taken at all.
        let within_ns = if gaps_max < 8 { 60 * SECOND } else { 5 * SECOND };
        prop_assert!(delivers(&case, within_ns), "not complete after {within_ns} ns");
    }
}
