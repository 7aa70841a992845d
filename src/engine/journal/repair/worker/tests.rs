use super::*;
use crate::rig::{GROUP, Rig, SEGMENT};
use quorate_base::types::NodeId;

const BASE: Position = Position(0);
/// Enough steps for the worker to become idle.
const STEPS: usize = 50;

/// Repairs a file from a peer, and deletes it, as retention would, before turn `leaves_before`. A turn
/// is a request or the work that follows it. Returns the reports, the file's bytes if it exists, and
/// whether the repair took all six turns.
fn repair(leaves_before: usize) -> (Vec<RepairReport>, Option<Vec<u8>>, bool) {
    let mut rig = Rig::started();
    rig.fill_to(3 * SEGMENT + 1000);
    rig.sync_all();
    let tail = rig.tail().position.0;
    rig.node().shared.commit.store(tail, core::sync::atomic::Ordering::Release);
    let name = segment_name(BASE);
    let whole = rig.disk.bytes(&name).unwrap();
    rig.disk.rot(&name, 9000, |bytes| bytes[0] ^= 1);
    let settings = ScrubSettings { group: GROUP, segment_bytes: SEGMENT, interval_ns: 1_000_000 };
    let mut repair_worker =
        RepairWorker::new(rig.disk.clone(), rig.node().shared.clone(), settings, Nanos(0));
    let (mut turn, mut said) = (0, Vec::new());
    let mut next_turn = || {
        if turn == leaves_before {
            rig.disk.remove(&name).unwrap();
        }
        turn += 1;
    };
    let mut order = Some(RepairCommand::Examine(BASE));
    while let Some(next) = order.take() {
        next_turn();
        repair_worker.obey(next);
        next_turn();
        for _ in 0..STEPS {
            repair_worker.step(Nanos(5));
        }
        while let Some(report) = repair_worker.poll_report() {
            order = match report {
                RepairReport::Needs { base, from, to } => {
                    let at = |position: Position| 4096 + position.0 as usize;
                    let bytes = whole[at(from)..at(to)].into();
                    Some(RepairCommand::Patch { base, node: NodeId(2), from, bytes })
                }
                RepairReport::Whole(base) => Some(RepairCommand::Swap(base)),
                _ => order,
            };
            said.push(report);
        }
    }
    assert!(!repair_worker.is_repairing());
    (said, rig.disk.bytes(&name), turn == 6)
}

#[test]
fn file_deleted_during_its_repair_is_not_recreated() {
    for leaves_before in 0..5 {
        let (said, file, _) = repair(leaves_before);
        assert!(file.is_none(), "before turn {leaves_before} it left, and is back: {said:?}");
        let left = said.iter().filter(|report| **report == RepairReport::Left(BASE));
        assert_eq!(left.count(), 1, "{leaves_before}: {said:?}");
        let failure = said.iter().find(|report| {
            matches!(report, RepairReport::Failed { .. } | RepairReport::Swapped { .. })
        });
        assert_eq!(failure, None, "{leaves_before}");
    }
    // A file that is not deleted is repaired within those turns.
    let (said, file, all_turns) = repair(usize::MAX);
    assert!(all_turns && file.is_some(), "{said:?}");
    assert!(said.iter().any(|report| matches!(report, RepairReport::Swapped { .. })), "{said:?}");
}

#[test]
fn repair_that_does_not_fit_leaves_nothing_and_succeeds_with_room() {
    let mut rig = Rig::started();
    rig.fill_to(3 * SEGMENT + 1000);
    rig.sync_all();
    let tail = rig.tail().position.0;
    rig.node().shared.commit.store(tail, core::sync::atomic::Ordering::Release);
    let whole = rig.disk.bytes(&segment_name(BASE)).unwrap();
    rig.disk.rot(&segment_name(BASE), 9000, |bytes| bytes[0] ^= 1);
    let settings = ScrubSettings { group: GROUP, segment_bytes: SEGMENT, interval_ns: 1_000_000 };
    let reserve = LogReserve::new(SEGMENT, SEGMENT);
    let worker = RepairWorker::new(rig.disk.clone(), rig.node().shared.clone(), settings, Nanos(0));
    let mut worker = worker.reserving(reserve);
    let mut repair = || {
        worker.obey(RepairCommand::Examine(BASE));
        for _ in 0..10 * STEPS {
            worker.step(Nanos(5));
            match worker.poll_report() {
                Some(RepairReport::Needs { base, from, to }) => {
                    let bytes = whole[4096 + from.0 as usize..4096 + to.0 as usize].into();
                    worker.obey(RepairCommand::Patch { base, node: NodeId(2), from, bytes });
                }
                Some(RepairReport::Whole(base)) => worker.obey(RepairCommand::Swap(base)),
                Some(RepairReport::Failed { why, .. }) => return Err(why),
                Some(RepairReport::Swapped { .. }) => return Ok(()),
                _ => {}
            }
        }
        panic!("the repair does not end");
    };
    let used = rig.disk.used_bytes();
    // The first has room for the copy of the corrupt file, and not for its replacement.
    for free in [SEGMENT + 9000, reserve.bytes() + 9000] {
        rig.disk.set_volume(free);
        let why = repair().unwrap_err();
        assert!(why.contains(&format!("{free} are free")), "{why}");
        assert_eq!(rig.disk.used_bytes(), used);
    }
    rig.disk.set_volume(reserve.bytes() + SEGMENT + 9000);
    repair().unwrap();
}
