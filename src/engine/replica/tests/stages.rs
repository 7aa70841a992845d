//! Latency sampling, in a simulated cluster and on single rows.

use core::cell::Cell;
use core::sync::atomic::Ordering::Relaxed;
use std::rc::Rc;
use std::sync::Arc;

use super::{Faults, GROUP, STEP_NS, TestNetwork, World, address};
use crate::stages::Stages;
use quorate_base::frame::Predecessor;
use quorate_base::limits::STAGE_ROWS;
use quorate_base::link::{EntryStages, Layout, Shared, SharedWords, Stage};
use quorate_base::types::{Chain, Nanos, NodeId, Position, Sequence, Term};
use quorate_client::{Client, ClientSettings, ClientState};

thread_local! {
    static CLOCK: Cell<u64> = const { Cell::new(0) };
}

/// A clock that advances by 1 ns with each reading.
fn clock() -> Nanos {
    CLOCK.set(CLOCK.get() + 1);
    Nanos(CLOCK.get())
}

fn shown(words: &SharedWords) -> Vec<EntryStages> {
    let layout = Layout::parse(&SharedWords::layout()).unwrap();
    EntryStages::all(&layout, &words.values())
}

/// Runs the cluster, and advances the sampling clock with it.
fn run(world: &mut World, steps: usize, mut done: impl FnMut(&mut World) -> bool) -> bool {
    CLOCK.set(world.now.0 + STEP_NS);
    world.run(steps, |world| {
        CLOCK.set(world.now.0 + STEP_NS);
        done(world)
    })
}

fn reached(entry: &EntryStages, stages: &[Stage]) -> Vec<u64> {
    stages.iter().map(|stage| entry.at(*stage).map_or(0, |at| at.0)).collect()
}

#[test]
fn a_command_is_followed_from_its_arrival_to_its_reply_on_every_node() {
    let mut world = World::new(3, Faults::default(), 1);
    for node in &mut world.nodes {
        node.core.keep_stages(1, clock);
    }
    world.lead(1);
    let members: Vec<_> = (0..3).map(|node| (NodeId(node), address(node))).collect();
    let addresses = members.iter().map(|(_, address)| *address).collect();
    let wire = Rc::clone(&world.wire);
    let network =
        TestNetwork { own: address(1000), members, wire, batch: crate::rig::Batch::default() };
    let mut client = Client::new(ClientSettings::new(GROUP, addresses, 7), network).unwrap();
    let mut answers = Vec::new();
    assert!(run(&mut world, 20_000, |world| {
        client.poll(world.now, |_| ());
        client.state() == ClientState::Open
    }));
    let sent = world.now;
    client.send(b"a command").expect("open");
    assert!(run(&mut world, 5_000, |world| {
        client.poll(world.now, |answer| answers.push(answer.sequence));
        !answers.is_empty() && world.all_applied()
    }));
    let of = |node: usize| {
        let all = shown(world.nodes[node].core.shared.words());
        *all.iter().find(|entry| entry.sequence == answers[0]).expect("each is kept")
    };
    let (leader, followers) = (of(0), [of(1), of(2)]);
    let way = [Stage::Received, Stage::Appended, Stage::Sent, Stage::Quorum, Stage::Applied];
    let way = reached(&leader, &[&way[..], &[Stage::Replied]].concat());
    assert!(way[0] > sent.0 && way.is_sorted_by(|a, b| a < b), "{way:?}");
    assert!(leader.between(Stage::Sent, Stage::Quorum) >= Some(STEP_NS), "there and back");
    assert!(leader.at(Stage::Durable).is_some() && leader.at(Stage::Acknowledged).is_none());
    for follower in followers {
        assert_eq!(follower.chain, leader.chain);
        let way = [Stage::Received, Stage::Appended, Stage::Acknowledged, Stage::Quorum];
        let way = reached(&follower, &[&way[..], &[Stage::Applied]].concat());
        assert!(way[0] > 0 && way.is_sorted_by(|a, b| a < b), "{way:?}");
        assert_eq!(reached(&follower, &[Stage::Sent, Stage::Replied]), [0, 0]);
    }
}

#[test]
fn nodes_sample_the_same_entries_without_changing_behaviour() {
    let end = |every: [u64; 3]| {
        let mut world = World::new(3, Faults { loss: 5, duplicate: 5, reorder_ns: 200_000 }, 3);
        for (node, every) in world.nodes.iter_mut().zip(every) {
            node.core.keep_stages(every, clock);
        }
        world.lead(1);
        for _ in 0..40 {
            world.append(20, 700);
            run(&mut world, 50, |_| false);
        }
        assert!(run(&mut world, 100_000, |world| world.all_applied()));
        let tail = world.nodes[0].core.log.tail();
        assert!(tail.position.0 > 4 * 64 * 1024, "padding stood in between");
        let kept = world.nodes.iter().map(|node| {
            let mut all = shown(node.core.shared.words());
            all.sort_unstable_by_key(|entry| entry.sequence);
            all
        });
        let sent = world.wire.borrow().sent;
        ((world.now, sent, tail), kept.collect::<Vec<_>>())
    };
    let (plain, none) = end([0; 3]);
    assert_eq!(none, [[]; 3]);
    let (same, kept) = end([5, 8, 16]);
    assert_eq!(plain, same, "no datagram more or less, and none at another time");
    // The test appends these entries directly. A leader samples only client commands.
    assert_eq!(kept[0], []);
    let numbers = |node: usize| kept[node].iter().map(|entry| entry.sequence.0).collect::<Vec<_>>();
    let chosen =
        |every: u64| (1..=same.2.sequence.0).filter(|n| n % every == 0).collect::<Vec<_>>();
    assert_eq!((numbers(1), numbers(2)), (chosen(8), chosen(16)));
    for entry in kept.iter().flatten() {
        assert!(entry.at(Stage::Applied).is_some(), "{entry:?}");
    }
}

fn entry(sequence: u64, chain: u32) -> Predecessor {
    let (position, sequence) = (Position(sequence * 64), Sequence(sequence));
    Predecessor { position, sequence, term: Term(1), chain: Chain(chain) }
}

#[test]
fn sample_whose_row_is_reused_gets_no_more_timestamps() {
    let shared: Shared = Arc::new(SharedWords::default());
    let mut stages = Stages::every(1, clock);
    let rows = STAGE_ROWS as u64;
    for number in 1..=rows + 10 {
        stages.joined(entry(number, 1), Nanos(number), &shared);
        stages.joined(entry(number, 2), Nanos(number), &shared); // padding repeats the previous sequence
    }
    assert!(
        !stages.reached(Stage::Quorum, Position(10 * 64), &shared),
        "these have no row any more"
    );
    assert!(stages.reached(Stage::Quorum, Position(12 * 64), &shared));
    let mut all = shown(shared.words());
    all.sort_unstable_by_key(|entry| entry.sequence);
    assert_eq!((all.len(), all[0].sequence), (STAGE_ROWS, Sequence(11)));
    let quorum: Vec<_> = all.iter().map(|entry| entry.at(Stage::Quorum).is_some()).collect();
    assert_eq!(quorum.iter().position(|reached| !reached), Some(2));
    assert!(quorum[2..].iter().all(|reached| !reached));
    assert!(stages.reached(Stage::Quorum, Position(u64::MAX - 1), &shared));
    assert!(!stages.reached(Stage::Quorum, Position(u64::MAX - 1), &shared));
}

#[test]
fn replacement_of_a_truncated_entry_is_sampled_separately() {
    let shared: Shared = Arc::new(SharedWords::default());
    let mut stages = Stages::every(4, clock);
    stages.joined(entry(4, 1), Nanos(1), &shared);
    stages.cut();
    assert!(!stages.reached(Stage::Applied, Position(400), &shared), "it never will be");
    stages.joined(entry(4, 2), Nanos(2), &shared);
    assert!(stages.reached(Stage::Applied, Position(400), &shared));
    let all = shown(shared.words());
    let applied =
        |chain| all.iter().find(|entry| entry.chain == Chain(chain)).unwrap().at(Stage::Applied);
    assert_eq!((applied(1).is_some(), applied(2).is_some()), (false, true));
    assert_eq!(shared.words().stages_every.load(Relaxed), 0, "who chooses says so");
}
