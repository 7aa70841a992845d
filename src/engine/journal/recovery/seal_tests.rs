//! When both seals of a file are corrupt, recovery truncates nothing that may have been durable.

use super::tests::{damage, flip, name, newest_seal, written};
use super::*;
use crate::rig::{Rig, SEGMENT};
use crate::segment::header::SEAL_OFFSETS;

/// Corrupts both seals with one short burst across their boundary.
fn rot_seals(rig: &Rig, base: u64) {
    let end_of_first = (SEAL_OFFSETS[1] - 8) as u64;
    rig.disk.rot(&name(base), end_of_first, |bytes| bytes[..16].iter_mut().for_each(|b| *b ^= 4));
}

/// A node whose log was truncated and has grown since. All of it is durable and certain.
fn cut_and_grown() -> Rig {
    let mut rig = written(5000);
    let at = *rig.ends.range(..Position(3000)).next_back().unwrap().1;
    rig.ask_cut(at);
    rig.sync_all();
    rig.append_term_start(2);
    rig.fill_to(9000);
    rig.sync_all();
    rig
}

/// Without its seals, a finished truncation must not be mistaken for an unfinished one.
#[test]
fn entries_after_a_truncation_are_kept_when_both_seals_are_corrupt() {
    let mut rig = cut_and_grown();
    rig.power_loss(1);
    rot_seals(&rig, 0);
    let before = rig.disk.list().unwrap();
    let ranges = damage(&mut rig);
    assert_eq!((ranges.len(), ranges[0].finding), (1, Finding::SealsLost), "{ranges:?}");
    assert_eq!((&*ranges[0].file, ranges[0].offset), (&*name(0), SEAL_OFFSETS[0] as u64));
    assert_eq!(rig.disk.list().unwrap(), before, "nothing was touched");
    // One intact seal is enough.
    let mut rig = cut_and_grown();
    let tail = rig.tail();
    let newest = newest_seal(&rig);
    rig.power_loss(1);
    rig.disk.rot(&name(0), newest.offset() as u64 + 9, |bytes| bytes[0] ^= 1);
    rig.start().unwrap();
    assert_eq!(rig.tail(), tail);
}

/// Repeating the truncation would remove entries that were acknowledged from memory since.
#[test]
fn one_corrupt_seal_does_not_repeat_a_truncation() {
    let mut rig = written(5000);
    let at = *rig.ends.range(..Position(3000)).next_back().unwrap().1;
    rig.ask_cut(at);
    rig.sync_all();
    rig.append_term_start(2);
    let tail = rig.tail();
    let newest = newest_seal(&rig);
    rig.crash_process();
    rig.disk.rot(&name(0), newest.offset() as u64 + 9, |bytes| bytes[0] ^= 1);
    rig.start().unwrap();
    assert_eq!(rig.tail(), tail);
}

#[test]
fn corrupt_seals_and_frames_are_damage_and_not_a_torn_tail() {
    let mut rig = written(SEGMENT + 2000);
    rig.power_loss(1);
    rot_seals(&rig, SEGMENT);
    flip(&rig, SEGMENT, 1000);
    let ranges = damage(&mut rig);
    assert!(ranges.iter().any(|range| range.finding == Finding::SealsLost), "{ranges:?}");
    assert!(ranges.iter().any(|range| range.finding == Finding::BadFrame), "{ranges:?}");
}

#[test]
fn corrupt_seals_are_rewritten_if_the_frames_are_valid() {
    for base in [0, SEGMENT] {
        let mut rig = written(SEGMENT + 2000);
        let tail = rig.tail();
        rig.power_loss(1);
        rot_seals(&rig, base);
        rig.start().unwrap();
        assert_eq!(rig.tail(), tail);
        let report = rig.node().report.clone();
        assert!(report.rewritten.contains(&Position(base)), "{report}");
        rig.power_loss(2);
        rig.start().unwrap();
        assert_eq!(rig.tail(), tail);
    }
}

/// A truncation blanks later files with both their seals. A power loss can tear both, which is not damage.
#[test]
fn seals_torn_by_a_truncation_are_not_damage() {
    for changes in 1..60 {
        for seed in 0..3 {
            let mut rig = written(SEGMENT + 5000);
            let at = *rig.ends.range(..Position(SEGMENT - 3000)).next_back().unwrap().1;
            rig.disk.stop_after(changes);
            rig.ask_cut(at);
            for _ in 0..20 {
                rig.step_sync();
            }
            rig.power_loss(seed);
            rig.start().unwrap();
            assert!(rig.tail().position >= at.position);
        }
    }
}

/// At a segment's base, the truncation's seal is in the previous file, and the file that is being
/// blanked may still have valid frames.
#[test]
fn seals_torn_by_a_truncation_at_a_segment_base_are_not_damage() {
    for changes in 1..60 {
        for seed in 0..3 {
            let mut rig = written(SEGMENT + 5000);
            let at = *rig.ends.get(&Position(SEGMENT)).unwrap();
            rig.disk.stop_after(changes);
            rig.ask_cut(at);
            for _ in 0..20 {
                rig.step_sync();
            }
            rig.power_loss(seed);
            rig.start().unwrap();
            assert!(rig.tail().position >= at.position);
        }
    }
}
