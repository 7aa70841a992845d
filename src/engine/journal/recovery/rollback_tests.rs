//! A node that lost its newest segments, or runs on a copy of its data directory, is provisional.
//! A node that lost nothing is not, wherever it crashed.

use super::tests::{PAGE, name, written};
use super::*;
use crate::rig::{GROUP, Rig, SEGMENT};
use crate::state::node_state::{CleanMark, NODE_STATE_NAME};

/// Starts the node, allowing it to have lost entries, and returns whether it is provisional.
fn starts_provisional(rig: &mut Rig) -> bool {
    rig.reported = Position(0);
    rig.start().unwrap();
    rig.node().report.provisional
}

fn truncate(rig: &Rig, base: u64, length: u64) {
    rig.disk.put(&name(base), &rig.disk.bytes(&name(base)).unwrap()[..length as usize]);
}

fn readmit(rig: &mut Rig) {
    rig.node().state.update(|state| state.readmit(Position(0), Durable(Position(0)))).unwrap();
}

fn entry_below(rig: &Rig, position: u64) -> Predecessor {
    *rig.ends.range(..=Position(position)).next_back().unwrap().1
}

/// Ways to lose a segment together with its seals.
const LOSSES: [fn(&Rig, u64); 6] = [
    |rig, base| rig.disk.remove(&name(base)).unwrap(),
    |rig, base| truncate(rig, base, 0),
    |rig, base| truncate(rig, base, 512),
    |rig, base| truncate(rig, base, 1536),
    |rig, base| rig.disk.rot(&name(base), 0, |bytes| bytes.fill(0)),
    |rig, base| {
        rig.disk.rot(&name(base), 0, |bytes| bytes[..PAGE as usize].fill(0));
        truncate(rig, base, PAGE + 5000);
    },
];

/// A log whose newest segment, at `base`, took two batches.
fn two_batches_in(base: u64) -> Rig {
    let mut rig = written(base + 2000);
    rig.fill_to(base + 9000);
    rig.sync_all();
    rig
}

#[test]
fn lost_newest_segment_makes_the_node_provisional_once() {
    for base in [0, 2 * SEGMENT] {
        for (number, lose) in LOSSES.iter().enumerate() {
            let mut rig = two_batches_in(base);
            rig.power_loss(1);
            lose(&rig, base);
            assert!(starts_provisional(&mut rig), "loss {number} at {base}");
            readmit(&mut rig);
            rig.power_loss(2);
            assert!(!starts_provisional(&mut rig), "loss {number} at {base}");
        }
    }
}

#[test]
fn loss_of_several_segments_is_reported_and_foreseen() {
    let mut rig = written(SEGMENT - 2000);
    rig.fill_to(2 * SEGMENT + 2000);
    rig.sync_all();
    rig.power_loss(1);
    rig.disk.remove(&name(SEGMENT)).unwrap();
    rig.disk.remove(&name(2 * SEGMENT)).unwrap();
    let store = NodeStateStore::open(&rig.disk, GROUP, NodeId(0)).unwrap();
    let boot = Boot { boot_id: BootId([9; 16]), first_incarnation: Incarnation(1) };
    let Rig { disk, tier, settings, .. } = &mut rig;
    assert!(foresee(disk, tier, settings, store.state().as_ref(), boot).unwrap().provisional);
    let (_, rollback) = recover_with_rollback(disk, tier, settings, &store, boot).unwrap();
    let (base, tail) = (Position(2 * SEGMENT), Position(SEGMENT));
    assert_eq!(rollback, Some(Rollback::SegmentLost { base, tail }));
}

#[test]
fn segment_that_the_hot_tier_still_holds_is_not_lost() {
    for lose in LOSSES {
        let mut rig = two_batches_in(SEGMENT);
        rig.crash_process();
        lose(&rig, SEGMENT);
        rig.start().unwrap();
        assert!(!rig.node().report.provisional);
    }
}

#[test]
fn segment_that_recovery_made_durable_is_recorded() {
    let mut rig = written(SEGMENT - 2000);
    rig.fill_to(SEGMENT + 2000);
    rig.crash_process();
    rig.start().unwrap();
    rig.power_loss(1);
    truncate(&rig, SEGMENT, 0);
    assert!(starts_provisional(&mut rig));
}

#[test]
fn entries_written_after_a_truncation_are_recorded() {
    for restarts in [false, true] {
        let mut rig = written(SEGMENT + 9000);
        let at = entry_below(&rig, SEGMENT + 2000);
        rig.ask_cut(at);
        rig.sync_all();
        if restarts {
            rig.crash_process();
            rig.start().unwrap();
        }
        let mut repaired = rig.disk.bytes(&name(SEGMENT)).unwrap();
        rig.append_term_start(2);
        rig.sync_all();
        rig.power_loss(1);
        // A repair of the emptied file restores the entries up to the truncation, and no seal.
        repaired[1024..2048].fill(0);
        rig.disk.put(&name(SEGMENT), &repaired);
        assert!(starts_provisional(&mut rig), "restarts: {restarts}");
    }
}

#[test]
fn loss_is_not_forgotten_wherever_recovery_crashes() {
    for changes in 0.. {
        let mut rig = two_batches_in(SEGMENT);
        rig.power_loss(1);
        truncate(&rig, SEGMENT, 0);
        rig.reported = Position(0);
        rig.disk.stop_after(changes);
        let finished = rig.start().is_ok();
        rig.power_loss(changes);
        assert!(starts_provisional(&mut rig), "after {changes} changes");
        if finished {
            break;
        }
    }
}

/// Enters a new segment, truncates back into the previous one, and enters the new one again. The
/// machine stops after `changes` disk changes. Returns whether all of it was done before that.
fn grow_truncate_and_grow(rig: &mut Rig, changes: u64) -> bool {
    rig.fill_to(SEGMENT + 2000);
    rig.disk.stop_after(changes);
    rig.sync_all();
    if !rig.node().failed {
        rig.ask_cut(entry_below(rig, SEGMENT - 1000));
        rig.sync_all();
    }
    if !rig.node().failed {
        rig.append_term_start(2);
        rig.fill_to(SEGMENT + 1000);
        rig.sync_all();
    }
    !rig.node().failed
}

#[test]
fn no_crash_looks_like_a_rollback_and_no_reported_segment_is_unrecorded() {
    let rollback = |rig: &mut Rig| {
        let store = NodeStateStore::open(&rig.disk, GROUP, NodeId(0)).unwrap();
        let boot = Boot { boot_id: BootId([rig.boot; 16]), first_incarnation: Incarnation(1) };
        judge(&rig.disk, &mut rig.tier, &rig.settings, store.state().as_ref(), boot).unwrap().2
    };
    for changes in 0.. {
        let mut finished = false;
        for seed in 0..4 {
            let mut rig = written(SEGMENT - 3000);
            finished = grow_truncate_and_grow(&mut rig, changes);
            if seed % 2 == 1 {
                rig.crash_process();
                assert_eq!(rollback(&mut rig), None, "killed after {changes} changes");
                rig.start().unwrap();
            }
            rig.power_loss(4 * changes + seed);
            assert_eq!(rollback(&mut rig), None, "after {changes} changes, seed {seed}");
            if rig.reported > Position(SEGMENT) {
                truncate(&rig, SEGMENT, 0);
                assert!(rollback(&mut rig).is_some(), "after {changes} changes, seed {seed}");
            }
        }
        if finished {
            break;
        }
    }
}

#[test]
fn node_state_without_an_extent_starts_unchanged_and_gains_one() {
    let mut rig = two_batches_in(SEGMENT);
    rig.power_loss(1);
    rig.disk.put(NODE_STATE_NAME, &rig.disk.bytes(NODE_STATE_NAME).unwrap()[..8192]);
    assert!(!starts_provisional(&mut rig));
    rig.power_loss(2);
    truncate(&rig, SEGMENT, 0);
    assert!(starts_provisional(&mut rig));
}

#[test]
fn copied_directory_makes_the_node_provisional_once() {
    let mut rig = written(3000);
    let tail = rig.tail();
    let mark = CleanMark { tail, commit: Commit(Position(0)) };
    rig.node().state.update(|state| state.stop(mark, Durable(tail.position))).unwrap();
    rig.power_loss(1);
    for file in rig.disk.list().unwrap() {
        rig.disk.put(&file, &rig.disk.bytes(&file).unwrap());
    }
    assert!(starts_provisional(&mut rig));
    assert_eq!(rig.tail(), tail);
    assert_eq!(rig.node().state.state().unwrap().unsure_to, tail.position);
    readmit(&mut rig);
    rig.power_loss(2);
    assert!(!starts_provisional(&mut rig));
}
