use std::sync::atomic::Ordering;

use super::*;
use crate::rig::{Rig, SEGMENT};
use crate::storage::Disk;
use crate::storage::memory_disk::MemoryDisk;
use quorate_base::link::{CoreRole, Durability, DurabilityLevel};

const DEFAULT: Durability =
    Durability { leader: DurabilityLevel::Disk, follower: DurabilityLevel::Memory };

/// A follower at the default durability, whose log has just entered a reserved segment.
fn follower() -> Rig {
    let mut rig = Rig::started();
    rig.node().shared.durability.store(DEFAULT.value(), Ordering::Relaxed);
    rig.node().shared.set_role(CoreRole::Follower, None);
    rig.fill_to(SEGMENT + 1);
    rig.sync_all();
    rig.keep();
    rig
}

/// Syncs small batches. Returns the numbers of those that wrote more than their frame and their seal.
fn batches_with_zeros(rig: &mut Rig) -> Vec<u32> {
    let writes_zeros = |_: &u32| {
        let before = rig.disk.written_bytes();
        rig.append(&[9; 32]);
        rig.step_sync();
        rig.disk.written_bytes() - before > PAGE_BYTES
    };
    (0..2 * STREAK_MIN).filter(writes_zeros).collect()
}

#[test]
fn new_leader_zeroes_its_reserved_segment_but_not_in_its_first_commits() {
    let mut rig = follower();
    assert_eq!(batches_with_zeros(&mut rig), [0; 0]);
    rig.node().shared.set_role(CoreRole::Leader, None);
    assert_eq!(batches_with_zeros(&mut rig), [STREAK_MIN]);
}

#[test]
fn follower_zeroes_once_its_durability_is_raised_even_on_a_full_disk() {
    let mut rig = follower();
    rig.disk.set_space(Some(0));
    let raised = Durability { follower: DurabilityLevel::Disk, ..DEFAULT };
    rig.node().shared.durability.store(raised.value(), Ordering::Relaxed);
    assert_eq!(batches_with_zeros(&mut rig), [STREAK_MIN]);
    let tail = rig.tail().position;
    assert_eq!(rig.reported, tail);
}

#[test]
fn power_loss_while_zeroing_keeps_the_durable_log() {
    for seed in 0..24 {
        let mut rig = follower();
        rig.node().shared.set_role(CoreRole::Leader, None);
        for batch in 0..STREAK_MIN + 2 {
            if batch == STREAK_MIN {
                rig.disk.stop_after(seed % 8);
            }
            rig.append(&[9; 700]);
            rig.step_sync();
        }
        rig.power_loss(seed);
        rig.start().unwrap(); // checks the log against what was reported
    }
}

#[test]
fn zeros_follow_small_batches_in_pieces_and_never_touch_the_log() {
    const BYTES: u64 = 4 * AHEAD_BYTES;
    // Fills the second of three segments. Returns the bytes of zeros.
    let zeros = |batch_bytes: u64, reserved: u64| {
        let (disk, base) = (MemoryDisk::new(), Position(BYTES));
        let mut file = disk.create("file").unwrap();
        let mut ahead = ZeroAhead::new(BYTES);
        ahead.note_reserved(Position(reserved * BYTES));
        for from in (BYTES..2 * BYTES).step_by(batch_bytes as usize).map(Position) {
            let to = from.plus(batch_bytes).min(base.plus(BYTES));
            file.write_at(&vec![9; to.since(from) as usize], file_offset(base, from)).unwrap();
            let before = disk.written_bytes();
            ahead.follow(&mut file, from..to, true).unwrap();
            assert!(disk.written_bytes() - before <= AHEAD_BYTES);
        }
        let payload = disk.bytes("file").unwrap().split_off(file_offset(base, base) as usize);
        assert!(payload == vec![9; BYTES as usize]);
        disk.written_bytes() - BYTES
    };
    assert!((BYTES * 9 / 10..BYTES).contains(&zeros(992, 1)));
    assert_eq!([zeros(BATCH_BYTES_MAX + 32, 1), zeros(992, 0), zeros(992, 2)], [0; 3]);
}
