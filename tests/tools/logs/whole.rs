//! A log is good only if it is whole, and is read to its end however its files were collected.

use std::fs;

use quorate::io::disk::files::FileDisk;
use quorate::journal::segment::sync_marker::Seal;
use quorate::journal::segment_name;
use quorate::journal::snapshot::snapshot_name;
use quorate::types::{Commit, CutEpoch};

use super::tell::snapshot;
use crate::log_files::program::{code, err, json, log, out, sequences};
use crate::log_files::{Folder, GROUP, Log, write_state};

fn written() -> (Folder, Log) {
    let (folder, made) = (Folder::new(), Log::with_commands(2500));
    made.write(&folder.0, made.tail.position);
    assert_eq!(made.starts.len(), 4);
    (folder, made)
}

fn assert_missing(folder: &Folder, why: &str) {
    let verified = log(&["verify", &folder.file("")]);
    assert!(code(&verified) == 3 && out(&verified).contains(why), "{verified:?}");
}

#[test]
fn log_that_is_shorter_than_its_snapshot_is_not_good() {
    let (folder, made) = written();
    let disk = FileDisk::open(&folder.0).unwrap();
    snapshot(&disk, made.before(2490));
    assert_eq!(json(&["verify", &folder.file("")]).1, 0);
    fs::remove_file(folder.0.join(segment_name(made.starts[3].position))).unwrap();
    assert_missing(&folder, ".qsnap shows that the log reached position");
}

#[test]
fn log_of_a_node_needs_its_start_or_a_snapshot() {
    let (folder, made) = written();
    fs::remove_file(folder.0.join(segment_name(made.starts[0].position))).unwrap();
    assert_eq!(json(&["verify", &folder.file("")]).1, 0, "an archive may begin anywhere");
    write_state(&folder.0);
    assert_missing(&folder, "no valid snapshot covers it");
    let at = made.before(2490);
    snapshot(&FileDisk::open(&folder.0).unwrap(), at);
    assert_eq!(json(&["verify", &folder.file("")]).1, 0);
    folder.change(&snapshot_name(at.position), |bytes| bytes[5000] ^= 1);
    assert_missing(&folder, "no valid snapshot covers it");
}

#[test]
fn log_that_was_truncated_below_a_snapshot_is_good() {
    for has_state in [false, true] {
        let (folder, made) = written();
        let path = folder.file("");
        let add_snapshot = || snapshot(&FileDisk::open(&folder.0).unwrap(), made.before(2490));
        add_snapshot();
        if has_state {
            write_state(&folder.0);
        }
        let truncated = log(&["truncate", &path, "--after", "300", "--below-commit", "--apply"]);
        assert_eq!(code(&truncated), 0, "{truncated:?}");
        assert_eq!(json(&["verify", &path]).1, 0);
        if has_state {
            // Release 0.1.2 left the snapshot in place.
            add_snapshot();
            assert_eq!(json(&["verify", &path]).1, 0);
        }
    }
}

#[test]
fn unfinished_backup_or_restore_is_not_good() {
    for (marker, why) in [("backup.unfinished", "interrupted"), ("restore.unfinished", "restore")] {
        let (folder, _) = written();
        fs::write(folder.0.join(marker), "").unwrap();
        let verified = log(&["verify", &folder.file("")]);
        assert!(code(&verified) == 3 && err(&verified).contains(why), "{verified:?}");
    }
}

#[test]
fn archived_segment_with_a_higher_seal_number_does_not_end_the_log() {
    let (folder, made) = written();
    let at = made.starts[2];
    let known_commit = Commit(at.position);
    let seal = Seal { number: 900, epoch: CutEpoch(2), certain: at, claimed: at, known_commit };
    folder.change(&segment_name(made.starts[1].position), |file| {
        file[seal.offset()..][..512].copy_from_slice(&seal.encode(GROUP));
    });
    assert_eq!(sequences(&["tail", &folder.file(""), "-n", "1"]), [made.tail.sequence.0]);
    let (lines, _) = json(&["replay", &folder.file(""), "--service", "echo", "--durable"]);
    assert_eq!(lines[0]["sequence"], made.tail.sequence.0);
}
