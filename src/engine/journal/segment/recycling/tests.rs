use super::*;
use crate::recovery::table::Decision;
use crate::recovery::{Boot, RecoveryError, cut_by_hand};
use crate::rig::{GROUP, Rig, SEGMENT, write_snapshot};
use crate::segment::file::file_offset;
use crate::segment::files::{LogFiles, first_segment};
use crate::segment::header::SEAL_OFFSETS;
use crate::segment::reader::Walker;
use crate::snapshot::SNAPSHOT_FOLDER;
use crate::state::node_state::{BootId, NodeStateStore};
use crate::storage::memory_disk::MemoryDisk;
use quorate_base::frame::Kind;
use quorate_base::types::{Incarnation, NodeId};

/// The first segment that [`recycle`] makes from a spare.
const REUSED: Position = Position(4 * SEGMENT);

/// A log that has entered its fourth segment, and no longer needs the first two.
fn prepared() -> Rig {
    let mut rig = Rig::started();
    rig.settings.known_names.push(SNAPSHOT_FOLDER.to_owned());
    rig.fill_to(2 * SEGMENT + 2000);
    let tail = rig.tail();
    write_snapshot(&rig.disk, tail);
    rig.keep();
    rig.fill_to(3 * SEGMENT + 2000);
    rig.sync_all();
    rig
}

/// Frees two segments as retention does, except that the last rename is not synced yet.
fn recycle(rig: &mut Rig) {
    for base in [0, SEGMENT] {
        if rig.disk.sync_directory().is_ok() {
            Spares::default().offer(&rig.disk, Position(base));
        }
    }
    rig.keep();
}

/// A log that ends in the segment [`REUSED`], with a last batch that is not yet certain.
fn entered(recycled: bool) -> Rig {
    let mut rig = prepared();
    if recycled {
        recycle(&mut rig);
    }
    for bytes in [2000, 4000, 6000] {
        rig.fill_to(REUSED.0 + bytes);
        rig.keep();
        rig.step_sync();
    }
    assert_eq!(rig.node().allocator.recycled, 2 * u64::from(recycled));
    rig
}

fn spares(disk: &MemoryDisk) -> usize {
    disk.list().unwrap().iter().filter(|name| is_spare(name)).count()
}

/// Recycles, appends, crosses a segment boundary and truncates back across it, until the disk stops.
fn life_cycle(rig: &mut Rig) -> Option<()> {
    let append = |rig: &mut Rig, sizes: &[usize]| {
        for &size in sizes {
            rig.keep();
            (!rig.disk.has_stopped()).then(|| rig.append(&vec![9; size]))?;
        }
        rig.step_sync();
        (!rig.disk.has_stopped()).then_some(())
    };
    recycle(rig);
    append(rig, &[7000; 10])?;
    (0..20).try_for_each(|batch| append(rig, &[30 * batch]))?;
    let kept = rig.tail();
    append(rig, &[7000; 8])?;
    assert!(kept.position > REUSED && rig.tail().position > REUSED.plus(SEGMENT));
    rig.ask_cut(kept);
    append(rig, &[])?;
    append(rig, &[7100; 7])?;
    append(rig, &[7100; 2])
}

/// Checks that padding bodies and everything after the log are zeros.
fn assert_no_stale_bytes(rig: &mut Rig) {
    let tail = rig.tail().position;
    let files = LogFiles::new(&rig.disk, SEGMENT);
    let assert_zeros = |from: Position| {
        let bytes = files.piece(from, Position(from.0.next_multiple_of(SEGMENT))).unwrap();
        assert!(bytes == vec![0; bytes.len()], "stale bytes after {from}");
    };
    let mut walker = Walker::new(&files, SEGMENT, rig.ends[&Position(3 * SEGMENT)]);
    while let Some(found) = walker.next_frame(tail).unwrap() {
        if found.header.kind() == Some(Kind::Padding) {
            assert_zeros(found.position.plus(32));
        }
    }
    assert_zeros(tail);
    assert_eq!(spares(&rig.disk), 0);
}

/// Interrupts the life cycle before each change to the disk. `Rig::start` checks the recovered log.
fn at_every_step(
    mutants: Mutants,
    mut restart: impl FnMut(&mut Rig, u64) -> Result<(), RecoveryError>,
) -> Result<(), RecoveryError> {
    let mut step = 0;
    loop {
        let mut rig = prepared();
        rig.node().allocator.mutants = mutants;
        rig.disk.stop_after(step);
        let finished = life_cycle(&mut rig).is_some();
        let recycled = rig.node().allocator.recycled;
        restart(&mut rig, step)?;
        assert_no_stale_bytes(&mut rig);
        if finished {
            assert_eq!(recycled, 2);
            return Ok(());
        }
        step += 1;
    }
}

fn power_losses(mutants: Mutants) -> Result<(), RecoveryError> {
    (0..4).try_for_each(|seed| {
        at_every_step(mutants, |rig, step| {
            rig.power_loss(4 * step + seed);
            rig.start()
        })
    })
}

#[test]
fn power_loss_at_every_step_keeps_the_durable_log() {
    power_losses(Mutants::NONE).unwrap();
}

#[test]
fn planted_unsynced_erasure_is_detected() {
    let error = power_losses(Mutants::NONE.with(Mutant::RecycleUnsynced)).unwrap_err();
    assert!(matches!(error, RecoveryError::Header { .. }), "{error}");
}

#[test]
fn process_crash_at_every_step_truncates_nothing() {
    let restart = |rig: &mut Rig, step| {
        let truncating = rig.node().cutting.is_some();
        rig.crash_process();
        rig.start()?;
        let report = &rig.node().report;
        assert!(truncating || (report.cut.is_none() && !report.provisional), "{step}: {report:?}");
        Ok(())
    };
    at_every_step(Mutants::NONE, restart).unwrap();
}

#[test]
fn start_on_a_full_disk_erases_stale_bytes_and_may_lose_power_meanwhile() {
    for step in 0.. {
        let mut rig = entered(true);
        rig.sync_all();
        rig.power_loss(0);
        rig.disk.set_space(Some(0));
        rig.disk.stop_after(step);
        if rig.start().is_ok() {
            assert_eq!(rig.node().report.decision, Decision::CleanEnd);
            return assert_no_stale_bytes(&mut rig);
        }
        assert!(rig.disk.has_stopped());
        rig.power_loss(step);
        rig.disk.set_space(None);
        rig.start().unwrap();
        assert!(rig.node().report.cut.as_ref().is_none_or(|cut| cut.to.since(cut.from) <= 32));
        assert_no_stale_bytes(&mut rig);
    }
}

#[test]
fn corruption_has_the_same_outcome_as_in_a_zeroed_file() {
    let outcome = |recycled, seals: [Option<u8>; 2], frame: usize, byte| {
        let (mut rig, name) = (entered(recycled), segment_name(REUSED));
        let at = *rig.ends.keys().nth_back(frame).unwrap();
        rig.power_loss(0);
        rig.reported = Position(0);
        rig.disk.rot(&name, file_offset(REUSED, at), |bytes| bytes[..8].fill(byte));
        for (offset, fill) in SEAL_OFFSETS.into_iter().zip(seals) {
            if let Some(fill) = fill {
                rig.disk.rot(&name, offset as u64, |bytes| bytes[..512].fill(fill));
            }
        }
        rig.start().ok().map(|()| {
            let report = &rig.node().report;
            (
                report.finding,
                report.decision,
                report.tail,
                report.cut.as_ref().map(|cut| cut.entries),
            )
        })
    };
    for seals in [[None; 2], [Some(1), None], [None, Some(1)], [Some(1); 2], [Some(0); 2]] {
        for (frame, byte) in [0, 1, 3, 8].into_iter().flat_map(|frame| [(frame, 0), (frame, 0xFF)])
        {
            let [zeroed, recycled] = [false, true].map(|it| outcome(it, seals, frame, byte));
            assert_eq!(zeroed, recycled, "{seals:?}, frame {frame}, {byte}");
        }
    }
}

#[test]
fn claimed_bytes_after_a_surviving_marker_are_quarantined() {
    let (mut rig, name) = (entered(true), segment_name(REUSED));
    let from = rig.tail().position;
    rig.append(&[9; 2016]);
    rig.step_sync();
    let to = rig.tail().position;
    rig.power_loss(0);
    rig.reported = from;
    rig.disk
        .rot(&name, file_offset(REUSED, from), |bytes| bytes[..32].copy_from_slice(&marker(from)));
    rig.disk.rot(&name, file_offset(REUSED, to), |bytes| bytes[..32].fill(1));
    rig.start().unwrap();
    let cut = rig.node().report.cut.clone().unwrap();
    assert_eq!((cut.from, cut.to, cut.promised), (from, to, true));
}

#[test]
fn manual_truncation_saves_unsynced_entries_instead_of_stale_bytes() {
    let mut rig = entered(true);
    let at = *rig.ends.values().nth_back(2).unwrap();
    rig.fill_to(REUSED.0 + 20_000);
    let tail = rig.tail();
    rig.crash_process();
    let store = NodeStateStore::open(&rig.disk, GROUP, NodeId(0)).unwrap();
    let boot = Boot { boot_id: BootId([rig.boot; 16]), first_incarnation: Incarnation(100) };
    let (taken, _) =
        cut_by_hand(&rig.disk, &mut rig.tier, &rig.settings, &store, boot, at).unwrap();
    assert_eq!((taken.end, taken.last), (tail.position, tail.sequence));
}

#[test]
fn open_or_short_file_is_not_reused() {
    let rig = prepared();
    let (disk, spare) = (&rig.disk, |base: u64| format!("{base:016x}{SUFFIX}"));
    let reader = disk.open(&segment_name(Position(0))).unwrap();
    assert!(!Spares::default().offer(disk, Position(0)));
    drop(reader);
    assert!([0, SEGMENT].iter().all(|&base| Spares::default().offer(disk, Position(base))));
    let _reader = disk.open(&spare(0)).unwrap();
    disk.open(&spare(SEGMENT)).unwrap().set_length(SEGMENT).unwrap();
    for left in [1, 0] {
        assert!(!reuse(disk, REUSED, SEGMENT, Mutants::NONE).unwrap());
        assert_eq!(spares(disk), left);
    }
    assert_eq!(first_segment(disk).unwrap(), Some(Position(2 * SEGMENT)));
}

#[test]
fn spares_are_deleted_when_unused_or_when_space_is_low() {
    for (free, after_ns, left) in [(101, UNUSED_NS - 1, 1), (101, UNUSED_NS, 0), (100, 0, 0)] {
        let disk = prepared().disk;
        let mut pool = Spares { free_bytes_min: 100, ..Spares::default() };
        assert!(pool.offer(&disk, Position(0)));
        disk.set_space(Some(free));
        for now in [5, 5 + after_ns] {
            pool.review(&disk, &disk.list().unwrap(), Nanos(now)).unwrap();
        }
        assert_eq!(spares(&disk), left);
    }
    let mut rig = prepared();
    assert!(Spares::default().offer(&rig.disk, Position(0)));
    rig.disk.set_space(Some(0));
    rig.keep();
    assert_eq!(spares(&rig.disk), 0, "the allocator does not wait for retention");
}

#[test]
fn erased_file_never_reappears_under_its_old_name() {
    let (name, bytes) = (segment_name(Position(0)), vec![1; file_bytes(SEGMENT) as usize]);
    for seed in 0..60 {
        let disk = MemoryDisk::new();
        disk.put(&name, &bytes);
        assert!(Spares::default().offer(&disk, Position(0)));
        disk.stop_after(seed % 6);
        let _ = reuse(&disk, REUSED, SEGMENT, Mutants::NONE);
        disk.crash(seed);
        assert!(disk.bytes(&name).is_none_or(|found| found == bytes), "seed {seed}");
    }
}

#[test]
fn recovery_zeroes_a_padding_body_that_stayed_stale() {
    let mut rig = entered(true);
    (0..9).for_each(|_| rig.append(&[9; 7000]));
    rig.step_sync();
    rig.power_loss(0);
    rig.disk.rot(&segment_name(REUSED), file_bytes(SEGMENT) - 512, |bytes| bytes.fill(1));
    rig.start().unwrap();
    assert_no_stale_bytes(&mut rig);
}
