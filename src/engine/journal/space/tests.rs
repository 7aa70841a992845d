use proptest::prelude::*;

use super::*;
use crate::snapshot::snapshot_name;
use crate::storage::memory_disk::MemoryDisk;
use crate::storage::segment_name;
use crate::storage::small_file;
use crate::storage::unfinished::Unfinished;

const SEGMENT: u64 = 65_536;

fn reserve() -> LogReserve {
    LogReserve::new(SEGMENT, 30_000)
}

fn volume(free: u64) -> MemoryDisk {
    let disk = MemoryDisk::new();
    disk.set_volume(free);
    disk
}

/// One attempt to write a file, in pieces, as the node's work does it.
fn attempt(budget: &mut Budget, disk: &MemoryDisk, demand: Demand) -> io::Result<()> {
    let limit = budget.admit(disk, demand)?;
    let write = || {
        let limited = LimitedDisk::new(disk, limit);
        let (unfinished, mut file) = Unfinished::replace(&limited, "work.new")?;
        for at in (0..demand.bytes).step_by(5000) {
            file.write_at(&vec![1; (demand.bytes - at).min(5000) as usize], at)?;
        }
        unfinished.rename("work")
    };
    write().map_err(|error| budget.explain(disk, limit, demand.bytes, error))
}

proptest! {
    /// Without a reserve, all work that fits succeeds. The reserve may refuse only the work that then costs the log its room.
    #[test]
    fn only_work_that_would_keep_the_logs_room_is_refused(
        free in 0..400_000_u64,
        bytes in 1..400_000_u64,
        returned_bytes in prop_oneof![Just(0), 0..200_000_u64, Just(u64::MAX)],
    ) {
        let disk = volume(free);
        let mut budget = Budget::new(reserve());
        let demand = Demand { bytes, returned_bytes };
        let had_room = free >= reserve().bytes();
        let wanted = if had_room { reserve().bytes() } else { free / 2 };
        let is_harmless = bytes <= free && (free - bytes).saturating_add(returned_bytes) >= wanted;
        let result = attempt(&mut budget, &disk, demand);
        prop_assert_eq!(result.is_ok(), is_harmless);
        if let Err(error) = result {
            let no_room = NoRoom::of(&error).unwrap();
            prop_assert_eq!((no_room.needed_bytes, no_room.free_bytes), (bytes, free));
            prop_assert_eq!(disk.used_bytes(), 0);
            prop_assert!(!had_room || disk.take_least_space().is_none_or(|least| least >= wanted));
            let changes = disk.changes();
            prop_assert!(attempt(&mut budget, &disk, demand).is_err());
            prop_assert_eq!(disk.changes(), changes, "the second attempt writes nothing");
            disk.set_volume(bytes + reserve().bytes());
            prop_assert!(attempt(&mut budget, &disk, demand).is_ok());
        }
    }
}

#[test]
fn storage_that_cannot_tell_its_space_is_never_refused() {
    let disk = volume(0);
    // This view does not pass the free space on.
    let silent = LimitedDisk::new(&disk, Limit::default());
    let mut budget = Budget::new(reserve());
    budget.ran_out(&silent, Limit::default());
    let limit = budget.admit(&silent, Demand { bytes: 1 << 40, returned_bytes: 0 }).unwrap();
    assert!(limit.check(&silent, 1 << 40).is_ok());
}

#[test]
fn spares_and_superseded_snapshots_give_way_to_work() {
    let disk = volume(reserve().bytes());
    disk.put("0000000000000000.spare", &[0; 10_000]);
    disk.put("history/0000000000000040.qsnap", &[0; 10_000]);
    let demand = Demand { bytes: 20_000, returned_bytes: 0 };
    attempt(&mut Budget::new(reserve()), &disk, demand).unwrap();
    assert_eq!(disk.list().unwrap(), ["work"]);
}

#[test]
fn small_file_that_cannot_be_replaced_leaves_no_temporary_file() {
    let disk = volume(10);
    assert!(small_file::replace(&disk, "note", &[1; 11]).is_err());
    assert_eq!(disk.list().unwrap(), [""; 0]);
}

#[test]
fn reserve_is_lent_only_to_work_that_retention_needs() {
    let limits = RetentionLimits { size_bytes: 2 * SEGMENT, age_ns: 0, member_bytes: 0 };
    let reserve = reserve().trimmed_to(limits);
    // The log begins in segment 1, and has been allocated up to segment 4.
    let with = |snapshots: &[u64]| {
        let disk = MemoryDisk::new();
        (1..5).for_each(|number| disk.put(&segment_name(Position(number * SEGMENT)), &[0]));
        for at in snapshots {
            disk.put(&snapshot_name(Position(*at)), &[0]);
        }
        disk
    };
    let short = Position(3 * SEGMENT);
    let long = Position(3 * SEGMENT + 64);
    for pinning in [&[3 * SEGMENT][..], &[2 * SEGMENT, 3 * SEGMENT]] {
        assert!(reserve.awaits_snapshot(&with(pinning)));
        assert!(reserve.awaits_repair(&with(pinning), short));
    }
    let releasing = with(&[2 * SEGMENT + 64, 3 * SEGMENT]);
    assert!(!reserve.awaits_snapshot(&releasing));
    assert!(
        !LogReserve::default().awaits_repair(&releasing, long),
        "a repair at start has no reserve"
    );
    assert!(!reserve.awaits_repair(&releasing, short));
    assert!(reserve.awaits_repair(&releasing, long));
    assert!(!reserve.awaits_repair(&with(&[]), short), "no replay could follow");
}
