//! Recycled segment files and the write mode on real nodes.

use std::fs::{self, File};
use std::io::Read;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use quorate::io::disk::files::FileDisk;
use quorate::journal::{Disk, segment_name};
use quorate::types::Position;
use serde_json::Value;

use crate::group::{Caller, Group, PATIENCE, SMALL, err, numbered, out};

const SEGMENT: u64 = 131_072;
const RETENTION: &[&str] =
    &["snapshot.interval_bytes=262144", "retention.size_bytes=524288", "disk.low_bytes=64MiB"];

fn disk(group: &Group) -> Value {
    group.status(0).expect("it runs")["disk"].clone()
}

/// Sends commands one at a time until the disk's status is as wanted.
fn call_until(group: &Group, caller: &mut Caller, wanted: impl Fn(&Value) -> bool) {
    let deadline = Instant::now() + 4 * PATIENCE;
    loop {
        for number in 0..40 {
            caller.call(&numbered(number, 20 + 97 * number as usize));
        }
        if wanted(&disk(group)) {
            return;
        }
        assert!(Instant::now() < deadline, "{}\n{}", disk(group), group.told(0));
    }
}

fn verify(path: &Path) {
    let output =
        Command::new(env!("CARGO_BIN_EXE_quorate-log")).arg("verify").arg(path).output().unwrap();
    assert!(output.status.success(), "{}{}", out(&output), err(&output));
}

#[test]
fn recycling_is_invisible_to_readers_links_backups_and_restarts() {
    let mut group = Group::found(1, "echo", &[SMALL, RETENTION].concat());
    let trial = FileDisk::open(&group.path().join("trial")).unwrap();
    fs::write(trial.directory().join("file"), "x").unwrap();
    if !trial.can_recycle("file") {
        return eprintln!("SKIPPED: files are not recycled on this file system");
    }
    group.start_and_elect();
    let mut caller = group.client("one");
    caller.load(3 * SEGMENT / 2000, 2000);
    let [opened, linked] =
        [0, SEGMENT].map(|base| group.data(0).join(segment_name(Position(base))));
    let before = [&opened, &linked].map(|path| fs::read(path).unwrap());
    let (mut reader, link) = (File::open(&opened).unwrap(), group.path().join("link"));
    fs::hard_link(&linked, &link).unwrap();
    for (round, stop) in [Group::stop, Group::kill].into_iter().enumerate() {
        call_until(&group, &mut caller, |disk| disk["recycled_segments"].as_u64() >= Some(4));
        // Continue until the log ends among stale bytes.
        call_until(&group, &mut caller, |_| {
            let base = Position(group.word(0, "durable")).segment_base(SEGMENT);
            let bytes = fs::read(group.data(0).join(segment_name(base))).unwrap_or_default();
            bytes.chunks(8).take(15_000).any(|word| word == b"QUOREND1")
        });
        let backup = group.path().join(format!("backup-{round}"));
        let taken = group.run(0, "backup", &["--to", backup.to_str().unwrap()]);
        assert!(taken.status.success(), "{}", err(&taken));
        verify(&backup);
        let sequence = group.word(0, "applied_sequence");
        stop(&mut group, 0);
        verify(group.data(0));
        group.start_and_elect();
        caller.call(&numbered(1, 20));
        assert!(group.word(0, "tail_sequence") > sequence);
        assert!(!group.data(0).join("quarantine").exists(), "{}", group.told(0));
    }
    caller.assert_all_applied();
    let mut read = Vec::new();
    reader.read_to_end(&mut read).unwrap();
    assert!(!linked.exists() && [read, fs::read(link).unwrap()] == before);
}

/// The key and its status keys were released, so they stay, and must tell the truth.
#[test]
fn setting_sync_io_uring() {
    let mut group = Group::found(1, "echo", &[SMALL, &["sync.io_uring=true"]].concat());
    group.start_and_elect();
    let mut caller = group.client("one");
    call_until(&group, &mut caller, |_| true);
    let disk = disk(&group);
    assert!(disk["write_mode"] == "pwrite" && disk["io_uring_batches"] == 0, "{disk}");
    assert!(disk["write_mode_reason"].is_string(), "{disk}");
}
