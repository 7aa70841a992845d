//! Drawn runs in which a volume is set back, or all hosts start without their disks.
//!
//! The checkers know no disk that goes back in time, so they rest. Each run checks by itself that no leader lacks a
//! committed entry.

use super::stage::Stage;
use super::{MS, Script};
use crate::host::markers::Markers;
use crate::world::Event;
use quorate_base::link::DurabilityLevel;
use quorate_base::peer_notes::PeerNotes;
use quorate_base::prng::Prng;
use quorate_base::types::Position;
use quorate_control::controller::Input;
use quorate_journal::storage::memory_disk::MemoryDisk;

const SEEDS: u64 = 24;

/// A serving cluster of three or five nodes at `disk/disk`, which node 0 leads.
fn serving(random: &mut Prng) -> Stage {
    let drawn = (0..100).find_map(|_| {
        let mut script = Script::of(3 + 2 * random.below(2) as usize);
        script.plan.seed = random.next_u64();
        script.plan.durability.follower = DurabilityLevel::Disk;
        script.plan.chaos_ns = 60_000 * MS;
        let mut stage = script.stage();
        stage.until(1000).unwrap();
        stage.serves(0).then_some(stage)
    });
    let mut stage = drawn.expect("node 0 wins some first election");
    stage.world.checks.rests = true;
    stage
}

fn volume(stage: &Stage, node: usize) -> (MemoryDisk, Markers) {
    let machine = &stage.world.machines[node];
    (machine.disk.snapshot(), machine.files.0.snapshot())
}

fn reboot_with(stage: &mut Stage, node: usize, (disk, markers): (MemoryDisk, Markers), seed: u64) {
    let machine = &mut stage.world.machines[node];
    machine.power_off(seed);
    machine.disk = disk;
    machine.files.0 = markers;
    machine.power_off(seed);
}

fn start(stage: &mut Stage, nodes: impl IntoIterator<Item = usize>, random: &mut Prng) {
    for node in nodes {
        let at = stage.world.now.plus(1 + random.below(300 * MS));
        stage.world.schedule(at, Event::Start(node));
    }
}

fn leader(stage: &Stage) -> Option<usize> {
    (0..stage.world.plan.nodes).find(|node| stage.serves(*node))
}

/// Plays until a node serves, for at most three seconds. Returns where its log ends.
fn next_leaders_tail(stage: &mut Stage) -> Option<Position> {
    let deadline = stage.now_ms() + 3_000;
    while leader(stage).is_none() && stage.now_ms() < deadline {
        stage.world.play().unwrap();
    }
    leader(stage).map(|node| stage.seen(node).tail.position)
}

/// A minority leaves after node 1's volume was copied. The others commit more and fail, and node 1 returns from the
/// copy, together with that minority. Returns whether a leader then lacks committed entries.
fn loses_entries_after_a_rollback(seed: u64, has_notes: bool) -> bool {
    let mut random = Prng::new(seed);
    let mut stage = serving(&mut random);
    let nodes = stage.world.plan.nodes;
    let minority = nodes / 2 + 1..nodes;
    stage.run(random.below(300)).unwrap();
    let copy = volume(&stage, 1);
    let restarts = random.below(2) == 0;
    if restarts {
        stage.world.crash(1);
        start(&mut stage, [1], &mut random);
        stage.run(900).unwrap();
    }
    for node in minority.clone() {
        // A peer that crashes has stored the restart. Without one, it must stop in order.
        if !restarts {
            stage.world.process(node).handle(Input::Leaving);
            stage.run(200).unwrap();
            let now = stage.process(node).cycle_at;
            assert!(stage.process(node).controller.rollbacks().may_leave(now));
            let kept = *stage.process(node).controller.rollbacks().last_notes().unwrap();
            stage.world.machines[node].files.0.store_peers(&kept);
        }
        stage.world.power_off(node, random.next_u64());
        if !has_notes {
            let files = &stage.world.machines[node].files.0;
            files.store_peers(&PeerNotes { count: files.peers().count, ..PeerNotes::default() });
        }
    }
    stage.run(200 + random.below(300)).unwrap();
    let committed = stage.seen(0).commit.position();
    (0..minority.start).for_each(|node| stage.world.power_off(node, random.next_u64()));
    reboot_with(&mut stage, 1, copy, random.next_u64());
    start(&mut stage, minority.clone().chain([1]), &mut random);
    if let Some(tail) = next_leaders_tail(&mut stage) {
        return tail < committed;
    }
    start(&mut stage, (0..minority.start).filter(|node| *node != 1), &mut random);
    let tail = next_leaders_tail(&mut stage).expect("the others have returned");
    stage.run(2_000).unwrap();
    assert!(!stage.seen(1).provisional, "seed {seed}: node 1 is readmitted");
    tail < committed
}

#[test]
fn volume_that_is_set_back_loses_no_committed_entry() {
    for seed in 0..SEEDS {
        assert!(!loses_entries_after_a_rollback(seed, true), "seed {seed}");
    }
    assert!(
        (0..SEEDS).any(|seed| loses_entries_after_a_rollback(seed, false)),
        "the peers' notes prevent it"
    );
}

/// Some hosts start without their disks, while the others stay down. Returns whether they serve.
fn serves_without_disks(seed: u64, may_bootstrap: bool) -> bool {
    let mut random = Prng::new(seed);
    let mut stage = serving(&mut random);
    let nodes = stage.world.plan.nodes;
    stage.run(random.below(300)).unwrap();
    let committed = stage.seen(0).commit.position();
    (0..nodes).for_each(|node| stage.world.power_off(node, random.next_u64()));
    let volumes: Vec<_> = (0..nodes).map(|node| volume(&stage, node)).collect();
    for machine in &mut stage.world.machines {
        machine.replace_disk();
        machine.may_bootstrap = may_bootstrap;
    }
    let emptied = nodes - usize::from(random.below(4) == 0);
    start(&mut stage, 0..emptied, &mut random);
    if next_leaders_tail(&mut stage).is_some() {
        return true;
    }
    for (node, volume) in volumes.into_iter().enumerate() {
        reboot_with(&mut stage, node, volume, random.next_u64());
    }
    start(&mut stage, 0..nodes, &mut random);
    assert!(next_leaders_tail(&mut stage) >= Some(committed), "seed {seed}");
    false
}

#[test]
fn hosts_without_their_disks_create_no_second_cluster() {
    for seed in 0..SEEDS {
        assert!(!serves_without_disks(seed, false), "seed {seed}");
    }
    assert!(
        (0..SEEDS).any(|seed| serves_without_disks(seed, true)),
        "they do if they are asked to"
    );
}
