use core::sync::atomic::Ordering::Release;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::*;
use quorate_base::frame::Predecessor;
use quorate_journal::DurableFile;
use quorate_journal::recovery::RecoveryError;
use quorate_journal::rig::{GROUP, Rig, SEGMENT, write_snapshot};
use quorate_journal::segment::files::first_segment;
use quorate_journal::snapshot::{SNAPSHOT_FOLDER, snapshot_name};
use quorate_journal::storage::memory_disk::MemoryDisk;

/// A log of `segments` whole segments, all of it on the disk and committed.
fn long(segments: u64) -> Rig {
    let mut rig = Rig::started();
    rig.settings.known_names.push(SNAPSHOT_FOLDER.to_owned());
    grow(&mut rig, segments * SEGMENT + 1000);
    rig
}

fn grow(rig: &mut Rig, position: u64) {
    rig.fill_to(position);
    rig.keep();
    rig.sync_all();
    let tail = rig.tail().position;
    rig.node().shared.commit.store(tail.0, Release);
}

/// The end of the last entry at or below `position`.
fn end_below(rig: &Rig, position: u64) -> Predecessor {
    *rig.ends.range(..=Position(position)).next_back().unwrap().1
}

/// Writes a snapshot with arbitrary content at the last entry boundary at or below `position`.
fn snapshot(rig: &Rig, position: u64) -> Position {
    write_snapshot(&rig.disk, end_below(rig, position))
}

fn retainer(rig: &mut Rig, archive: Option<Archive<MemoryDisk>>) -> Retainer<MemoryDisk> {
    let limits = RetentionLimits { size_bytes: SEGMENT, age_ns: 0, member_bytes: 100 * SEGMENT };
    let mutants = Mutants::NONE;
    let settings = RetainerSettings { group: GROUP, segment_bytes: SEGMENT, limits, mutants };
    Retainer::new(rig.disk.clone(), rig.node().shared.clone(), settings, archive)
}

/// Steps the retainer until it is idle.
fn run(retainer: &mut Retainer<MemoryDisk>, members: &[(NodeId, Option<Position>)]) {
    for _ in 0..100 {
        if retainer.step(retainer.check_at, Timestamp(7), members, &mut |_| Ok(())) == 0 {
            return;
        }
    }
    panic!("it never comes to rest");
}

fn first(rig: &Rig) -> u64 {
    first_segment(&rig.disk).unwrap().unwrap().0
}

#[test]
fn segments_covered_by_two_snapshots_are_deleted_and_the_node_restarts() {
    let mut rig = long(6);
    let mut retention = retainer(&mut rig, None);
    run(&mut retention, &[]);
    assert_eq!(
        (first(&rig), retention.view().pin),
        (0, Some(Pin::Snapshots)),
        "without a snapshot"
    );
    snapshot(&rig, 3 * SEGMENT + 2000);
    run(&mut retention, &[]);
    assert_eq!(first(&rig), 0, "with one, which may be damaged tomorrow");
    snapshot(&rig, 5 * SEGMENT + 2000);
    let behind = [(NodeId(1), Some(Position(2 * SEGMENT)))];
    run(&mut retention, &behind);
    assert_eq!((first(&rig), retention.view().pin), (2 * SEGMENT, Some(Pin::Member(NodeId(1)))));
    let there = [(NodeId(1), Some(Position(6 * SEGMENT)))];
    run(&mut retention, &there);
    assert_eq!(first(&rig), 3 * SEGMENT, "what the older snapshot stands on stays");
    let mut reported = 0;
    while let Some(event) = retention.poll_event() {
        match event {
            RetentionEvent::Left { segments, .. } => reported += segments,
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(reported, 3);
    let tail = rig.tail();
    for power in [false, true] {
        if power {
            rig.power_loss(3);
        } else {
            rig.crash_process();
        }
        rig.start().unwrap();
        assert_eq!(rig.tail(), tail);
        assert_eq!(rig.payload(3 * SEGMENT).len() as u64, SEGMENT);
    }
    grow(&mut rig, 8 * SEGMENT);
}

#[test]
fn superseded_snapshots_keep_no_log_and_yield_to_a_blocked_allocator() {
    let mut rig = long(6);
    let old = [1, 3].map(|segment| snapshot(&rig, segment * SEGMENT + 2000));
    for position in old {
        history::add(&rig.disk, position).unwrap();
    }
    let kept = [3, 5].map(|segment| snapshot(&rig, segment * SEGMENT + 9000));
    let mut retention = retainer(&mut rig, None);
    retention.history.bytes_max = u64::MAX;
    run(&mut retention, &[]);
    assert_eq!(snapshots(&history::WithHistory(&rig.disk)).unwrap(), [old[1], kept[0], kept[1]]);
    rig.node().shared.segments_blocked.store(1, Relaxed);
    run(&mut retention, &[]);
    assert_eq!(snapshots(&history::WithHistory(&rig.disk)).unwrap(), kept);
}

#[test]
fn start_of_a_compacted_log_is_known() {
    let mut rig = long(4);
    snapshot(&rig, 2 * SEGMENT + 2000);
    snapshot(&rig, 3 * SEGMENT + 2000);
    let mut retention = retainer(&mut rig, None);
    run(&mut retention, &[]);
    rig.crash_process();
    rig.start().unwrap();
    let files = LogFiles::new(&rig.disk, SEGMENT);
    let at = |position| files.predecessor_at(GROUP, Position(position)).unwrap();
    let start = rig.ends[&Position(2 * SEGMENT)];
    assert_eq!(at(2 * SEGMENT), Some(start), "where the log begins");
    assert_eq!(at(SEGMENT), None, "what has left");
    let log = &rig.node().log;
    let first = log.latest_at_or_below(log.last_leadership());
    assert!(first.is_some_and(|span| span.base < start.position), "its frames began before");
}

#[test]
fn a_log_without_its_beginning_is_refused_unless_a_snapshot_covers_it() {
    let mut rig = long(4);
    let covered = snapshot(&rig, SEGMENT + 2000);
    let tail = rig.tail();
    rig.power_loss(1);
    rig.disk.remove(&segment_name(Position(0))).unwrap();
    rig.start().unwrap();
    assert_eq!(rig.tail(), tail);
    rig.power_loss(2);
    rig.disk.remove(&segment_name(Position(SEGMENT))).unwrap();
    let refused = rig.start().unwrap_err();
    assert!(matches!(refused, RecoveryError::Damage { .. }), "{covered} is below: {refused}");
    rig.disk.remove(&snapshot_name(covered)).unwrap();
    let refused = rig.start().unwrap_err();
    assert!(matches!(refused, RecoveryError::Damage { .. }), "{refused}");
    // It is also refused when the sync markers in the segment headers are erased.
    for base in 2..6 {
        rig.disk.rot(&segment_name(Position(base * SEGMENT)), 1024, |bytes| bytes[..1024].fill(0));
    }
    let refused = rig.start().unwrap_err();
    assert!(matches!(refused, RecoveryError::NoStart { .. }), "{refused}");
}

#[test]
fn a_hole_in_the_log_is_damage_whatever_covers_it() {
    let mut rig = long(4);
    snapshot(&rig, 3 * SEGMENT + 2000);
    rig.power_loss(1);
    rig.disk.remove(&segment_name(Position(2 * SEGMENT))).unwrap();
    assert!(matches!(rig.start().unwrap_err(), RecoveryError::Damage { .. }));
}

#[test]
fn corrupt_snapshot_keeps_the_segments_that_the_older_one_needs() {
    let mut rig = long(6);
    snapshot(&rig, 2 * SEGMENT + 2000);
    let damaged = snapshot(&rig, 5 * SEGMENT + 2000);
    rig.disk.rot(&snapshot_name(damaged), 40, |bytes| bytes[0] ^= 1);
    let mut retention = retainer(&mut rig, None);
    run(&mut retention, &[]);
    let event = retention.poll_event();
    assert!(matches!(event, Some(RetentionEvent::Damaged { position, .. }) if position == damaged));
    assert_eq!(first(&rig), 0, "one good snapshot is not enough");
    snapshot(&rig, 6 * SEGMENT + 900);
    run(&mut retention, &[]);
    assert_eq!(first(&rig), 2 * SEGMENT);
}

#[test]
fn segment_that_cannot_be_archived_is_kept() {
    let mut rig = long(5);
    snapshot(&rig, 3 * SEGMENT + 2000);
    snapshot(&rig, 5 * SEGMENT);
    let archive = MemoryDisk::new();
    let refuses = Arc::new(AtomicBool::new(true));
    let (copy, no) = (archive.clone(), Arc::clone(&refuses));
    let mut retention = retainer(
        &mut rig,
        Some(Box::new(move |disk: &MemoryDisk, name: &str, _: Paced<'_>| {
            if no.load(Relaxed) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            copy.put(name, &disk.bytes(name).unwrap());
            Ok(())
        })),
    );
    run(&mut retention, &[]);
    run(&mut retention, &[]);
    assert_eq!(first(&rig), 0);
    assert!(matches!(retention.poll_event(), Some(RetentionEvent::NotArchived { .. })));
    assert!(retention.poll_event().is_none(), "it is said once");
    assert!(retention.view().failure.is_some());
    let before: Vec<_> = (0..3).map(|number| rig.payload(number * SEGMENT)).collect();
    refuses.store(false, Relaxed);
    run(&mut retention, &[]);
    assert_eq!((first(&rig), retention.view().failure.clone()), (3 * SEGMENT, None));
    for (number, payload) in before.iter().enumerate() {
        let kept = archive.open(&segment_name(Position(number as u64 * SEGMENT))).unwrap();
        let mut bytes = vec![0; SEGMENT as usize];
        assert_eq!(kept.read_at(&mut bytes, 4096).unwrap(), bytes.len());
        assert_eq!(&bytes, payload);
    }
}

#[test]
fn power_may_fail_at_any_step_of_the_removal() {
    for changes in 0.. {
        let mut rig = long(6);
        snapshot(&rig, 4 * SEGMENT + 2000);
        snapshot(&rig, 5 * SEGMENT + 2000);
        let mut retention = retainer(&mut rig, None);
        rig.disk.stop_after(changes);
        run(&mut retention, &[]);
        let stopped = rig.disk.has_stopped();
        let tail = rig.tail();
        rig.power_loss(changes * 31 + 7);
        rig.start().unwrap();
        assert_eq!(rig.tail(), tail, "after {changes} changes");
        let mut retention = retainer(&mut rig, None);
        run(&mut retention, &[]);
        assert_eq!(first(&rig), 4 * SEGMENT);
        if !stopped {
            return;
        }
    }
}

#[test]
fn a_failure_is_tried_again_later() {
    let mut rig = long(4);
    snapshot(&rig, 2 * SEGMENT + 2000);
    snapshot(&rig, 3 * SEGMENT + 2000);
    let mut retention = retainer(&mut rig, None);
    rig.disk.stop_after(0);
    assert_eq!(retention.step(Nanos(0), Timestamp(7), &[], &mut |_| Ok(())), 1, "it verifies");
    assert_eq!(retention.step(Nanos(0), Timestamp(7), &[], &mut |_| Ok(())), 0);
    assert!(matches!(retention.poll_event(), Some(RetentionEvent::NotRemoved { .. })));
    assert_eq!(retention.check_at, Nanos(RETRY_NS));
}

#[test]
fn files_are_recycled_only_before_they_expire() {
    for (time, spares) in [(7, 3), (1000, 0)] {
        let mut rig = long(6);
        snapshot(&rig, 3 * SEGMENT + 2000);
        snapshot(&rig, 5 * SEGMENT + 2000);
        let mut retainer = retainer(&mut rig, None);
        retainer.settings.limits.age_ns = 100;
        while retainer.step(Nanos(0), Timestamp(time), &[], &mut |_| Ok(())) > 0 {}
        let names = rig.disk.list().unwrap();
        let found =
            names.iter().filter(|name| quorate_journal::segment::recycling::is_spare(name)).count();
        assert_eq!((first(&rig), found), (3 * SEGMENT, spares));
    }
}

#[test]
fn log_for_an_absent_member_is_released_only_while_space_is_short() {
    let absent = [(NodeId(1), None)];
    let mut rig = long(7);
    snapshot(&rig, 5 * SEGMENT + 2000);
    snapshot(&rig, 6 * SEGMENT + 2000);
    let mut retention = retainer(&mut rig, None);
    retention.release_below_bytes = Some(10 * SEGMENT);
    rig.disk.set_space(Some(10 * SEGMENT));
    run(&mut retention, &absent);
    assert_eq!((first(&rig), retention.released), (0, None));
    rig.disk.set_space(Some(9 * SEGMENT));
    while first(&rig) < 2 * SEGMENT {
        assert_eq!(retention.step(retention.check_at, Timestamp(7), &absent, &mut |_| Ok(())), 1);
    }
    let released = Released { member: NodeId(1), free_bytes: Some(9 * SEGMENT) };
    assert_eq!(retention.released, Some(released));
    rig.disk.set_space(Some(11 * SEGMENT));
    run(&mut retention, &absent);
    assert_eq!((first(&rig), retention.view().pin), (2 * SEGMENT, Some(Pin::Member(NodeId(1)))));
    // No segment can be allocated, as when inodes run out. The log that the snapshots need stays.
    rig.node().shared.segments_blocked.store(1, Relaxed);
    run(&mut retention, &absent);
    assert_eq!((first(&rig), retention.view().pin), (5 * SEGMENT, Some(Pin::Snapshots)));
}
