//! Bulk writers and a starting node on nearly full volumes of each supported file system.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Output};

use quorate_io::disk::archive::ArchiveFolder;
use quorate_io::disk::files::FileDisk;
use quorate_io::memory::hot_tier::free_bytes;
use quorate_journal::space::{Budget, Demand, LimitedDisk, LogReserve, is_full};
use quorate_journal::{Disk, DurableFile};

use crate::group::polling::wait;
use crate::group::{Folder, Group, err};
use crate::host_faults::support::{Mount, assert_serves, run, succeeded, with_private_mounts};
use crate::programs::installed;

const MIB: u64 = 1024 * 1024;
/// Just above a power of two, where XFS would allocate the most ahead.
const WORK_BYTES: u64 = 18 * MIB;
/// What a file system may take for its own records.
const SLACK_BYTES: u64 = 4 * MIB;
/// The default of `disk.full_bytes`. With much less free, XFS would stop allocating ahead by itself.
const FULL_BYTES: u64 = 64 * MIB;
/// A node ignores names that begin with a dot.
const FILLER: &str = ".filler";

/// Declares a module for each scenario, with a test for each file system.
macro_rules! on_each_file_system {
    ($($scenario:ident)*) => {$(
        mod $scenario {
            #[test]
            fn ext4() {
                super::with_private_mounts(|| super::$scenario("ext4"));
            }

            #[test]
            fn xfs() {
                super::with_private_mounts(|| super::$scenario("xfs"));
            }

            #[test]
            fn btrfs() {
                super::with_private_mounts(|| super::$scenario("btrfs"));
            }
        }
    )*};
}

on_each_file_system! {
    work_that_fits_is_written_and_leaves_the_reserve
    work_that_does_not_fit_is_soon_refused_without_a_write
    backup_and_slice_that_fit_are_written
    node_starts_without_a_free_byte
}

/// Mounts a new file system at `target`. Returns `None`, after a message, if this host cannot.
fn volume(kind: &str, folder: &Path, target: &Path) -> Option<Mount> {
    let program = format!("mkfs.{kind}");
    installed(&program).then_some(())?;
    let image = folder.join("image");
    File::create(&image).unwrap().set_len(512 * MIB).unwrap();
    run(Command::new(program).arg("-q").arg(&image));
    let mount = Mount::new(&["-o", "loop"], &image, target);
    if mount.is_none() {
        println!("SKIPPED: needs a loop device and a kernel with {kind}");
    }
    mount
}

fn sync(directory: &Path) {
    run(Command::new("sync").arg("--file-system").arg(directory));
}

/// Extends the filler until no more than `bytes` are free.
fn leave_free(directory: &Path, bytes: u64) {
    sync(directory);
    let filler = directory.join(FILLER);
    let length = fs::metadata(&filler).map_or(0, |file| file.len());
    let surplus = free_bytes(directory).unwrap().saturating_sub(bytes);
    if surplus > 0 {
        let range = [format!("--offset={length}"), format!("--length={surplus}")];
        run(Command::new("fallocate").args(range).arg(filler));
    }
    sync(directory);
}

/// Writes a file in blocks, as snapshots, repairs, restores and the output are written.
fn write(disk: &impl Disk, name: &str, mut after_block: impl FnMut()) -> io::Result<()> {
    let block = vec![7; 65_536];
    let mut file = disk.create(name)?;
    for offset in (0..WORK_BYTES).step_by(block.len()) {
        file.write_at(&block, offset)?;
        after_block();
    }
    file.sync()
}

fn work_that_fits_is_written_and_leaves_the_reserve(kind: &str) {
    let folder = Folder::new();
    let data = folder.path().join("data");
    let Some(_volume) = volume(kind, folder.path(), &data) else { return };
    let disk = FileDisk::open(&data).unwrap();
    let reserve = LogReserve::new(MIB, FULL_BYTES);
    let leaves_the_reserve = || assert!(free_bytes(&data).unwrap() >= reserve.bytes());

    leave_free(&data, reserve.bytes() + 2 * WORK_BYTES + 3 * SLACK_BYTES);
    write(&disk, "source", || ()).unwrap();
    let archive = ArchiveFolder::new(&data.join(".archive"));
    let before = free_bytes(&data).unwrap();
    let mut takes_only_its_size = |_| {
        assert!(free_bytes(&data)? + WORK_BYTES + SLACK_BYTES >= before);
        Ok(())
    };
    archive.keep("source", &disk.open("source").unwrap(), &mut takes_only_its_size).unwrap();

    fs::remove_dir_all(data.join(".archive")).unwrap();
    wait("the archive's space is free", || {
        sync(&data);
        free_bytes(&data).unwrap() + SLACK_BYTES >= before
    });
    leave_free(&data, reserve.bytes() + WORK_BYTES + SLACK_BYTES);
    write(&LimitedDisk::new(&disk, reserve.limit(&disk)), "work", leaves_the_reserve).unwrap();
}

fn work_that_does_not_fit_is_soon_refused_without_a_write(kind: &str) {
    let folder = Folder::new();
    let data = folder.path().join("data");
    let Some(_volume) = volume(kind, folder.path(), &data) else { return };
    let disk = FileDisk::open(&data).unwrap();
    let mut budget = Budget::new(LogReserve::new(MIB, FULL_BYTES));
    leave_free(&data, budget.reserve.bytes() + WORK_BYTES / 2);
    let before = free_bytes(&data).unwrap();
    let demand = Demand { bytes: WORK_BYTES, returned_bytes: 0 };
    let mut attempts = 0;
    while let Ok(limit) = budget.admit(&disk, demand) {
        attempts += 1;
        assert!(attempts <= 2);
        assert!(is_full(&write(&LimitedDisk::new(&disk, limit), "work", || ()).unwrap_err()));
        // btrfs frees a block late only if it has reached the disk.
        sync(&data);
        disk.remove("work").unwrap();
        budget.ran_out(&disk, limit);
        wait("the space is free again", || {
            sync(&data);
            free_bytes(&data).unwrap() + MIB / 2 >= before
        });
    }
    assert!(attempts > 0);
}

fn backup_and_slice_that_fit_are_written(kind: &str) {
    crate::group::allow_errors!(DISK_FULL);
    let settings = ["group.segment_bytes=32MiB", "disk.low_bytes=64MiB"];
    let mut group = Group::found(1, "echo", &settings);
    let data = group.data(0).to_owned();
    let Some(_volume) = volume(kind, group.path(), &data) else { return };
    group.start_and_elect();
    group.client("load").load(WORK_BYTES / 60_000, 60_000);
    let backup = |to: &Path| group.run(0, "backup", &["--to", to.to_str().unwrap()]);
    let slice = |to: &Path| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-log"));
        command.arg("slice").arg(&data).arg(to).output().unwrap()
    };
    let elsewhere = group.path().join("backup");
    succeeded(&backup(&elsewhere));
    let files = fs::read_dir(elsewhere).unwrap();
    let backup_bytes: u64 = files.map(|it| it.unwrap().metadata().unwrap().blocks() * 512).sum();

    let reserve = LogReserve::new(32 * MIB, FULL_BYTES).bytes();
    let fits = |bytes: u64, writer: &dyn Fn(&Path) -> Output, name: &str| {
        // The node may still be allocating a segment ahead.
        group.wait(name, || {
            // XFS would free the space of a deleted filler only after the next one has its size.
            File::create(data.join(FILLER)).unwrap();
            leave_free(&data, reserve + bytes + SLACK_BYTES);
            let output = writer(&data.join(name));
            print!("{}", err(&output));
            output.status.success()
        });
    };
    fits(backup_bytes, &backup, ".backup");
    fits(WORK_BYTES, &slice, ".slice");
}

/// Takes every block that root can get.
fn fill(directory: &Path) {
    leave_free(directory, 8 * MIB);
    let mut filler = File::options().append(true).open(directory.join(FILLER)).unwrap();
    for block in [65_536, 4096, 1024, 1024] {
        while filler.write_all(&vec![7; block]).is_ok() {}
        sync(directory);
    }
}

fn node_starts_without_a_free_byte(kind: &str) {
    crate::group::allow_errors!(DISK_FULL);
    let limits = ["disk.low_bytes=2097152", "disk.full_bytes=524288"];
    let mut group = Group::found(1, "echo", &limits);
    let data = group.data(0).to_owned();
    let Some(_volume) = volume(kind, group.path(), &data) else { return };
    group.start_and_elect();
    let mut caller = group.client("one");
    caller.load(10, 1000);
    // The first of these starts frees the segments that were allocated ahead, and the later ones have none.
    for end in [Group::stop, Group::stop, Group::kill, Group::kill] {
        end(&mut group, 0);
        fill(&data);
        group.start_node(0);
        group.wait_until("it leads", |all| all[0]["role"] == "leader");
        fill(&data);
        group.wait_until("it runs on a full disk", |all| all[0]["disk"]["state"] == "full");
    }
    fs::remove_file(data.join(FILLER)).unwrap();
    sync(&data);
    group.wait_until("it has room again", |all| all[0]["disk"]["state"] == "good");
    assert_serves(&group);
    group.stop(0);
    group.replay(0).assert_holds(&caller);
}
