//! A disk that is short of space or inodes, or is stalled, is named, and an absent member does not fill it.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use crate::group::polling::wait;
use crate::group::{Group, SMALL, out, quorate};
use crate::host_faults::support::{Mount, assert_serves, run, with_private_mounts};

const SMALL_DISK: &[&str] = &[
    "disk.low_bytes=2MiB",
    "disk.full_bytes=256KiB",
    "disk.allow_tmpfs=true",
    "threads.idle=park",
];

fn synced(group: &Group) -> String {
    out(&group.run(0, "health", &["--synced"]))
}

#[test]
fn absent_member_does_not_fill_the_disk_and_returns_with_a_snapshot() {
    with_private_mounts(|| {
        let set = ["members.1.observer=true", "retention.size_bytes=512KiB"];
        let mut group = Group::found(2, "echo", &[SMALL, SMALL_DISK, &set].concat());
        let _disk = Mount::memory("6m", group.data(0));
        group.start_and_elect();
        group.kill(1);
        let mut caller = group.client("one");
        for _ in 0..8 {
            caller.load(256, 4000);
            // This acknowledges the replies, which would otherwise fill the snapshot.
            caller.load(1, 8);
            // Only log below the two newest snapshots can be deleted.
            run(quorate().args(["snapshot", "--config"]).arg(&group.nodes[0].file));
            group.wait_until("the disk has room", |all| {
                all[0]["disk"]["free_bytes"].as_u64() > Some(2 << 20)
            });
        }
        caller.assert_all_applied();
        assert_eq!(group.events_with(0, "Q-1156"), 1, "{}", group.told(0));
        group.start_node(1);
        wait("the member installs a snapshot", || group.events(1).contains("Q-1154"));
        group.settle();
    });
}

#[test]
fn lack_of_inodes_is_named() {
    crate::group::allow_errors!(DISK_FULL);
    with_private_mounts(|| {
        let mut group = Group::found(1, "echo", &[SMALL, SMALL_DISK].concat());
        let _disk =
            Mount::new(&["-t", "tmpfs", "-o", "nr_inodes=64"], "none", group.data(0)).unwrap();
        group.start_and_elect();
        // The node creates the feature level's marker and the next segment in the background.
        group.wait_for_event(0, "Q-1315");
        let second = group.data(0).join("0000000000020000.qlog");
        wait("the second segment is allocated", || second.exists());
        let fillers = (0..).map(|number| group.data(0).join(format!(".filler-{number}")));
        let fillers: Vec<_> = fillers.take_while(|path| File::create(path).is_ok()).collect();
        // The log enters the second segment, so the node must allocate another.
        group.client("one").load(40, 4000);
        group.wait_until("the disk is full", |all| {
            all[0]["disk"]["state"] == "full" && all[0]["disk"]["free_inodes"] == 0
        });
        group.wait_for_event(0, "Q-1108");
        assert!(group.told(0).contains("no free inodes"), "{}", group.told(0));
        assert!(synced(&group).contains("no free inodes"));
        for path in fillers {
            fs::remove_file(path).unwrap();
        }
        group.wait_for_event(0, "Q-1109");
    });
}

/// Stalls every write to a file system until it is dropped.
struct Frozen<'a>(&'a Path);

impl<'a> Frozen<'a> {
    fn new(mount_point: &'a Path) -> Self {
        run(Command::new("fsfreeze").arg("--freeze").arg(mount_point));
        Self(mount_point)
    }
}

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        let _ = Command::new("fsfreeze").arg("--unfreeze").arg(self.0).status();
    }
}

#[test]
fn idle_node_with_a_stalled_disk_is_not_synced() {
    with_private_mounts(|| {
        let mut group = Group::found(1, "echo", &[SMALL, SMALL_DISK].concat());
        let (image, data) = (group.path().join("image"), group.data(0).to_owned());
        File::create(&image).unwrap().set_len(16 << 20).unwrap();
        let made = Command::new("mkfs.ext4").arg("-q").arg(&image).status().is_ok();
        let Some(_disk) = made.then(|| Mount::new(&["-o", "loop"], &image, &data)).flatten() else {
            return println!("SKIPPED: needs mkfs.ext4 and a loop device");
        };
        group.start_and_elect();
        assert_serves(&group);
        wait("the node is synced", || synced(&group) == "ready\n");
        let frozen = Frozen::new(&data);
        let verdict = synced(&group);
        drop(frozen);
        assert!(verdict.contains("the disk is stalled"), "{verdict}");
        wait("the node is synced again", || synced(&group) == "ready\n");
    });
}
