//! Recycled segment files and `io_uring` writes on real nodes.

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
use crate::programs::installed;

const SEGMENT: u64 = 131_072;
const RETENTION: &[&str] =
    &["snapshot.interval_bytes=262144", "retention.size_bytes=524288", "disk.low_bytes=64MiB"];

fn disk(group: &Group) -> Value {
    group.status(0).expect("it runs")["disk"].clone()
}

/// The disk's status, once the sync thread has chosen its mode.
fn probed(group: &mut Group) -> Value {
    group.wait_until("the write mode is known", |statuses| {
        let disk = &statuses[0]["disk"];
        disk["write_mode"] == "io_uring" || disk["write_mode_reason"].is_string()
    });
    disk(group)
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

/// A stopped node, if this host lets it use `io_uring`.
fn with_io_uring() -> Option<Group> {
    let mut group = Group::start(1, "echo", SMALL);
    let disk = probed(&mut group);
    group.stop_all();
    if disk["write_mode"] != "io_uring" {
        eprintln!("SKIPPED: {}", disk["write_mode_reason"]);
        return None;
    }
    Some(group)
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

#[test]
fn setting_sync_io_uring() {
    let Some(mut group) = with_io_uring() else { return };
    group.start_and_elect();
    let mut caller = group.client("one");
    call_until(&group, &mut caller, |disk| disk["io_uring_batches"].as_u64() > Some(0));
    group.stop_all();
    verify(group.data(0));
    group.start_node_with(0, &["sync.io_uring=false"]);
    assert_eq!(probed(&mut group)["write_mode_reason"], "sync.io_uring is off");
    call_until(&group, &mut caller, |_| true);
    assert_eq!(disk(&group)["io_uring_batches"], 0);
}

#[test]
fn node_falls_back_when_io_uring_is_refused_at_start_or_under_load() {
    let traces = || Command::new("strace").args(["-o", "/dev/null", "true"]).status().unwrap();
    if !installed("strace") || !traces().success() {
        return eprintln!("SKIPPED: cannot trace a process");
    }
    let Some(mut group) = with_io_uring() else { return };
    for (call, fault) in [("io_uring_setup", "EPERM"), ("io_uring_enter", "ENOMEM:when=3+")] {
        let mut strace = Command::new("strace");
        strace.args(["-Df", "--seccomp-bpf", "-o", "/dev/null"]);
        strace.args([format!("--trace={call}"), format!("--inject={call}:error={fault}")]);
        strace.arg(env!("CARGO_BIN_EXE_quorate"));
        group.start_node_as(0, strace, &[]);
        probed(&mut group);
        let mut caller = group.client(call);
        call_until(&group, &mut caller, |disk| disk["write_mode"] == "pwrite");
        assert!(disk(&group)["write_mode_reason"].as_str().unwrap().starts_with(call));
        caller.assert_all_applied();
        group.stop_all();
        verify(group.data(0));
    }
}
