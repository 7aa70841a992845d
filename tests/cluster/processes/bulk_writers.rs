//! Each writer in turn finds the log's volume nearly full. It leaves the log its room, names the cause, and succeeds later.

use std::fs::{self, File};
use std::io::Write;
use std::process::{Command, Output};

use super::disk::{has_mounts, on_small_disks_with};
use crate::group::{Group, err};
use quorate::io::memory::hot_tier::free_bytes;

const SEGMENT_FILE: u64 = 4096 + 131_072;
/// A segment's file, and `disk.full_bytes`.
const RESERVE: u64 = SEGMENT_FILE + 524_288;
/// A node ignores names that begin with a dot.
const FILLER: &str = ".filler";

/// Resizes the filler in place, so that the node never sees more space than before or after.
fn leave_free(group: &Group, node: usize, bytes: u64) {
    let path = group.data(node).join(FILLER);
    let mut filler = File::options().create(true).append(true).open(path).unwrap();
    let free = free_bytes(group.data(node)).unwrap();
    let length = filler.metadata().unwrap().len();
    filler.set_len(length - bytes.saturating_sub(free)).unwrap();
    filler.write_all(&vec![7; free.saturating_sub(bytes) as usize]).unwrap();
}

fn make_room(group: &Group, node: usize) {
    fs::remove_file(group.data(node).join(FILLER)).unwrap();
}

fn assert_names_the_reserve(output: &Output) {
    let text = err(output);
    assert!(!output.status.success(), "{text}");
    assert!(text.contains("bytes are needed") && text.contains("reserved for the log"), "{text}");
}

#[test]
fn backup_slice_and_snapshot_stop_before_the_logs_reserve() {
    if !has_mounts() {
        return;
    }
    let mut group = on_small_disks_with(1, &[]);
    let mut caller = group.client("one");
    group.load(&mut caller, 300, 1000);
    let beside = group.data(0).join(".copies");
    fs::create_dir(&beside).unwrap();
    let backup = |group: &Group, to: &std::path::Path| {
        group.run(0, "backup", &["--to", to.join("backup").to_str().unwrap()])
    };
    let slice = |group: &Group| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-log"));
        command.arg("slice").arg(group.data(0)).arg(beside.join("slice")).output().unwrap()
    };
    group.settle();

    leave_free(&group, 0, RESERVE + 100_000);
    assert_names_the_reserve(&backup(&group, &beside));
    assert!(backup(&group, group.path()).status.success(), "another volume has no reserve");
    assert_names_the_reserve(&slice(&group));
    assert_eq!(fs::read_dir(&beside).unwrap().count(), 0);

    // The node's events need a page now and then, so the space is set again for each try.
    group.wait("the snapshot is put off", || {
        leave_free(&group, 0, RESERVE + 4096);
        group.run(0, "snapshot", &[]);
        caller.load(1, 100);
        group.told(0).contains("reserved for the log")
    });
    assert!(group.events_with(0, "Q-1132") > 0);

    make_room(&group, 0);
    for output in [backup(&group, &beside), slice(&group), group.run(0, "snapshot", &[])] {
        assert!(output.status.success(), "{}", err(&output));
    }
    caller.assert_all_applied();
}

#[test]
fn slice_leaves_the_reserve_that_the_node_reports_and_otherwise_one_segment() {
    crate::group::allow_errors!(DISK_FULL);
    if !has_mounts() {
        return;
    }
    for full_bytes in [65_536, 1_048_576] {
        let set = format!("disk.full_bytes={full_bytes}");
        let mut group = on_small_disks_with(1, &[&set, "disk.low_bytes=1048576"]);
        let mut caller = group.client("one");
        group.load(&mut caller, 300, 1000);
        group.settle();
        let file = group.data(0).join(".slice");
        let slice_with = |free: u64| {
            let _ = fs::remove_file(&file);
            leave_free(&group, 0, free);
            let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-log"));
            command.arg("slice").arg(group.data(0)).arg(&file).output().unwrap()
        };
        let assert_leaves = |reserve: u64| {
            let refusal = err(&slice_with(reserve + 100_000));
            assert!(refusal.contains(&format!("of which {reserve} are reserved")), "{refusal}");
            let output = slice_with(reserve + 420_000);
            assert!(output.status.success(), "{}", err(&output));
        };
        assert_leaves(SEGMENT_FILE + full_bytes);
        fs::remove_file(group.data(0).join("admin.sock")).unwrap();
        assert_leaves(SEGMENT_FILE);
    }
}

#[test]
fn snapshot_transfer_names_its_lack_of_space_and_ends_once_there_is_room() {
    crate::group::allow_errors!(DISK_FULL);
    if !has_mounts() {
        return;
    }
    let trimmed = ["retention.size_bytes=262144", "retention.member_bytes=262144"];
    let mut group = on_small_disks_with(3, &trimmed);
    group.settle();
    group.stop(2);
    let mut caller = group.client("one");
    for _ in 0..2 {
        caller.load(400, 1000);
        (0..2).for_each(|node| assert!(group.run(node, "snapshot", &[]).status.success()));
    }
    (0..2).for_each(|node| group.wait_for_event(node, "Q-1150"));
    leave_free(&group, 2, 100_000);
    // A start frees the segments that were allocated ahead, so the transfer must wait for a second filling.
    (0..2).for_each(|node| group.signal(node, "STOP"));
    group.start_node(2);
    group.wait_for_text(2, "Q-1108");
    leave_free(&group, 2, 100_000);
    (0..2).for_each(|node| group.signal(node, "CONT"));
    group.wait_for_event(2, "Q-1157");
    group.wait_for_text(2, "bytes are needed");
    let parts = fs::read_dir(group.data(2).join("incoming"));
    assert_eq!(parts.into_iter().flatten().count(), 0);
    caller.load(10, 1000);
    make_room(&group, 2);
    group.wait_for_event(2, "Q-1154");
    group.settle();
}
