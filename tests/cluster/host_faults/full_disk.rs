//! A full copy-on-write disk, with the hot tier on that disk.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::Command;

use crate::group::{Group, SMALL};
use crate::host_faults::support::{Mount, assert_serves, run, with_private_mounts};

/// Mounts a new btrfs file system at `target`. `None` if this host cannot.
fn btrfs(image: &Path, target: &Path) -> Option<Mount> {
    File::create(image).unwrap().set_len(128 << 20).unwrap();
    let made = Command::new("mkfs.btrfs").args(["--quiet", "--nodiscard"]).arg(image).output();
    made.ok().filter(|output| output.status.success())?;
    Mount::new(&["-o", "loop"], image, target)
}

/// Uses up all data blocks. Syncing also write-protects the node's mapped pages, so its next store faults.
fn fill(path: &Path) {
    let mut filler = File::create(path).unwrap();
    for block in [1 << 20, 4096, 4096] {
        while filler.write_all(&vec![7; block]).is_ok() {}
        run(Command::new("sync").arg("--file-system").arg(path));
    }
}

#[test]
fn node_keeps_writing_its_allocated_segments_on_a_full_btrfs() {
    crate::group::allow_errors!(DISK_FULL);
    with_private_mounts(|| {
        let limits = ["disk.low_bytes=2097152", "disk.full_bytes=524288"];
        let mut group = Group::found(1, "echo", &[SMALL, &limits].concat());
        let Some(_disk) = btrfs(&group.path().join("image"), group.data(0)) else {
            return println!("SKIPPED: needs mkfs.btrfs, a loop device and a kernel with btrfs");
        };
        let hot = format!("node.hot_dir={}", group.data(0).join("hot").display());
        group.start_node_with(0, &[&hot]);
        let mut caller = group.client("one");
        caller.load(10, 1000);
        let filler = group.data(0).join(".filler");
        fill(&filler);
        caller.load(100, 1000);
        group.wait_until("the disk is full", |statuses| statuses[0]["disk"]["state"] == "full");
        fs::remove_file(filler).unwrap();
        run(Command::new("sync").arg("--file-system").arg(group.data(0)));
        caller.load(500, 1000);
        caller.assert_all_applied();
        group.stop(0);
        group.replay(0).assert_holds(&caller);
    });
}

/// Truncation raises the same fault as a full disk, on any file system.
#[test]
fn unwritable_mapping_ends_the_node_with_an_error_instead_of_sigbus() {
    let mut group = Group::start(1, "echo", SMALL);
    assert_serves(&group);
    File::create(group.hot(0).join("shared.words")).unwrap();
    assert_eq!(group.wait_end(0).code(), Some(3));
    assert!(group.told(0).contains("memory-mapped file"), "{}", group.told(0));
    assert_serves(&group.start_all());
}
