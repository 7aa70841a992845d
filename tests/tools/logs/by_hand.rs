//! `quorate-log repair` and `truncate`: the verbs that write, on files as a node leaves them. What a power loss in the middle of
//! them leaves is tried in `src/engine/journal/recovery/by_hand_tests.rs`.

use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, Instant};

use quorate::io::disk::files::FileDisk;
use serde_json::{Value, json};

use crate::log_files::program::{code, err, json, log, sequences, shell};
use crate::log_files::{Folder, Log, offset, write_state};

const FIRST: &str = "0000000000000000.qlog";

/// The one line that a verb prints, and its exit code.
fn one(args: &[&str]) -> (Value, i32) {
    let (mut lines, code) = json(args);
    assert_eq!(lines.len(), 1, "{args:?}: {lines:?}");
    (lines.remove(0), code)
}

#[test]
fn truncate_quarantines_entries_and_suspends_voting() {
    let (folder, made) = (Folder::new(), Log::with_commands(1200));
    made.write(&folder.0, made.tail.position);
    write_state(&folder.0);
    let path = folder.0.to_str().unwrap();
    let refused = log(&["truncate", path, "--after", "300"]);
    assert!(code(&refused) == 2 && err(&refused).contains("--below-commit"), "{}", err(&refused));

    let call = ["truncate", path, "--after", "300", "--below-commit"];
    let (foreseen, exit) = one(&call);
    let entries = made.tail.sequence.0 - 300;
    assert_eq!(
        (exit, &foreseen["applied"], &foreseen["cut_entries"]),
        (0, &json!(false), &json!(entries))
    );
    assert_eq!(
        sequences(&["tail", path, "-n", "1"]),
        [made.tail.sequence.0],
        "nothing was changed"
    );

    let (done, exit) = one(&[&call[..], &["--apply"]].concat());
    assert_eq!(
        (exit, &done["next_start"], &done["end_sequence"]),
        (0, &json!("provisional"), &json!(300))
    );
    assert_eq!(done["cut_bytes"], foreseen["cut_bytes"]);
    assert_eq!(sequences(&["tail", path, "-n", "1"]), [300]);
    assert_eq!(code(&log(&["verify", path])), 0);
    assert_eq!(one(&["info", path]).0["provisional"], true);
    let kept = folder.file(done["kept_at"].as_str().unwrap());
    let all: Vec<_> = (301..=made.tail.sequence.0).collect();
    assert_eq!(sequences(&["dump", &kept]), all);
}

#[test]
fn truncate_changes_a_restored_directory_and_leaves_no_node_state() {
    let (folder, made) = (Folder::new(), Log::with_commands(1200));
    made.write(&folder.0, made.tail.position);
    let path = folder.0.to_str().unwrap();
    let (done, exit) = one(&["truncate", path, "--after", "300", "--below-commit", "--apply"]);
    assert_eq!((exit, &done["end_sequence"]), (0, &json!(300)));
    assert_eq!(sequences(&["tail", path, "-n", "1"]), [300]);
    assert_eq!(code(&log(&["verify", path])), 0);
    assert!(!folder.0.join("node.state").exists());
}

/// Kills `verb` before each call with which it changes a file, each time in another folder from `fill`; `check` is given what
/// is left, and the call. Returns how often it was killed; none where the host does not let anybody do that.
fn killed_at_each_change(
    verb: &str,
    fill: impl Fn(&Folder),
    check: impl Fn(&Folder, &str),
) -> Option<u32> {
    if !crate::programs::installed("strace") {
        return None;
    }
    if !shell(&std::env::temp_dir(), "strace -o /dev/null true").status.success() {
        println!("SKIPPED: this user may not trace a process");
        return None;
    }
    let mut kills = 0;
    for calls in ["pwrite64", "ftruncate", "/^rename", "/^unlink", "/^mkdir"] {
        for number in 1.. {
            let folder = Folder::new();
            fill(&folder);
            let call = format!("{calls}:signal=KILL:when={number}");
            let line = format!("exec strace -o /dev/null -e inject={call} quorate-log {verb}");
            let ended = shell(&folder.0, &line);
            if ended.status.success() {
                break;
            }
            assert_eq!(ended.status.code(), None, "{call}: {}", err(&ended));
            check(&folder, &call);
            kills += 1;
        }
    }
    Some(kills)
}

/// Brings a log in order as a start does; returns its last entry, and the files that were kept aside.
fn after_a_start(folder: &Folder, call: &str) -> (u64, Vec<String>) {
    let path = folder.file("");
    let (done, exit) = one(&["repair", &path, "--apply"]);
    assert_eq!((exit, code(&log(&["verify", &path]))), (0, 0), "{call}: {done}");
    let kept = fs::read_dir(folder.0.join("quarantine")).into_iter().flatten();
    let kept = kept.map(|entry| entry.unwrap().path().to_str().unwrap().to_owned());
    (done["end_sequence"].as_u64().unwrap(), kept.collect())
}

#[test]
fn a_truncate_that_is_killed_anywhere_leaves_the_log_whole_or_cut_and_kept() {
    let made = Log::with_commands(1200);
    let fill = |folder: &Folder| {
        made.write(&folder.0, made.tail.position);
        write_state(&folder.0);
    };
    let check = |folder: &Folder, call: &str| {
        let (end, kept) = after_a_start(folder, call);
        if end != made.tail.sequence.0 {
            let kept: BTreeSet<_> =
                kept.iter().flat_map(|file| sequences(&["dump", file])).collect();
            assert_eq!((end, kept), (300, (301..=made.tail.sequence.0).collect()), "{call}");
            assert_eq!(one(&["info", &folder.file("")]).0["provisional"], true, "{call}");
        }
    };
    let kills = killed_at_each_change("truncate . --after 300 --below-commit --apply", fill, check);
    assert!(kills.is_none_or(|kills| kills > 10), "{kills:?}");
}

#[test]
fn a_repair_that_is_killed_anywhere_can_be_done_again_and_keeps_what_it_cuts() {
    const TORN: &[u8] = b"never promised";
    let mut made = Log::with_commands(10);
    let end = made.tail;
    made.command(2, 11, TORN);
    let fill = |folder: &Folder| {
        made.write_sealed(&folder.0, end, end, end.position);
        folder.change(FIRST, |file| file[offset(end.position) + 40] ^= 1);
        write_state(&folder.0);
    };
    let check = |folder: &Folder, call: &str| {
        let (last, kept) = after_a_start(folder, call);
        let holds = |file| fs::read(file).unwrap().windows(TORN.len()).any(|at| at == TORN);
        assert!(last == end.sequence.0 && kept.iter().any(holds), "{call}: {last}, {kept:?}");
    };
    let kills = killed_at_each_change("repair . --apply", fill, check);
    assert!(kills.is_none_or(|kills| kills > 5), "{kills:?}");
}

#[test]
fn nothing_is_written_while_a_node_has_the_directory() {
    let (folder, made) = (Folder::new(), Log::with_commands(20));
    made.write(&folder.0, made.tail.position);
    write_state(&folder.0);
    let path = folder.0.to_str().unwrap();
    let node = FileDisk::open(&folder.0).unwrap();
    let before = fs::read(folder.0.join(FIRST)).unwrap();
    for call in [&["repair", path][..], &["truncate", path, "--after", "9", "--below-commit"]] {
        let refused = log(&[call, &["--apply"]].concat());
        assert!(
            code(&refused) == 2 && err(&refused).contains("directory is in use"),
            "{}",
            err(&refused)
        );
    }
    drop(node);
    assert_eq!(fs::read(folder.0.join(FIRST)).unwrap(), before);
    // Programs that other tests start at this moment hold it, too, until they are programs of their own.
    let deadline = Instant::now() + Duration::from_secs(10);
    let mut done = log(&["repair", path, "--apply"]);
    while code(&done) == 2 && Instant::now() < deadline {
        done = log(&["repair", path, "--apply"]);
    }
    assert_eq!(code(&done), 0, "{}", err(&done));
}

#[test]
fn repair_truncates_a_torn_tail_as_a_start_would_but_never_in_a_backup() {
    let folder = Folder::new();
    let mut torn = Log::with_commands(10);
    let end = torn.tail;
    torn.command(2, 11, b"never promised");
    torn.write_sealed(&folder.0, end, end, end.position);
    folder.change(FIRST, |file| file[offset(end.position) + 60] ^= 1);
    let path = folder.0.to_str().unwrap();
    fs::write(folder.0.join("backup.manifest"), "").unwrap();
    let refused = log(&["repair", path, "--apply"]);
    assert!(code(&refused) == 2 && err(&refused).contains("is a backup"), "{}", err(&refused));
    assert!(!folder.0.join("lock").exists(), "nothing was written");
    fs::remove_file(folder.0.join("backup.manifest")).unwrap();
    write_state(&folder.0);
    let (foreseen, exit) = one(&["repair", path]);
    assert_eq!(
        (exit, &foreseen["decision"], &foreseen["kept_at"]),
        (1, &json!("cut-torn"), &Value::Null)
    );
    let (done, exit) = one(&["repair", path, "--apply"]);
    assert_eq!((exit, &done["next_start"]), (0, &json!("ordinary")));
    assert!(folder.0.join(done["kept_at"].as_str().unwrap()).exists());
    assert_eq!(one(&["repair", path]).1, 0, "nothing is left to be done");
}

/// The copy ends with the last byte that is not zero; its last entry may go on behind that.
#[test]
fn entries_that_end_with_zeroes_are_whole_in_what_a_start_has_cut() {
    let folder = Folder::new();
    let mut torn = Log::with_commands(10);
    let end = torn.tail;
    for (number, bytes) in [(11, &b"torn"[..]), (12, b"whole"), (13, &[0; 90])] {
        torn.command(2, number, bytes);
    }
    torn.write_sealed(&folder.0, end, end, end.position);
    folder.change(FIRST, |file| file[offset(end.position) + 40] ^= 1);
    write_state(&folder.0);
    let (done, _) = one(&["repair", folder.0.to_str().unwrap(), "--apply"]);
    let kept = folder.file(done["kept_at"].as_str().unwrap());
    assert_eq!(sequences(&["dump", &kept]), [14, 15]);
    let (lost, not_all) = one(&["loss", &kept]);
    assert_eq!((&lost["entries"], not_all), (&2.into(), 1), "what was torn is no entry");
}

/// What a damaged frame says of itself is no number to go on with.
#[test]
fn maximum_integer_in_a_header_is_reported_as_corruption() {
    let (folder, made) = (Folder::new(), Log::with_commands(100));
    made.write(&folder.0, made.tail.position);
    write_state(&folder.0);
    let sequence = offset(made.position_of(50)) + 16;
    folder.change(FIRST, |file| file[sequence..][..8].fill(0xFF));
    let refused = log(&["repair", folder.0.to_str().unwrap()]);
    assert!(code(&refused) == 3 && err(&refused).contains("(192 bytes)"), "{}", err(&refused));
}

#[test]
fn corrupt_synced_entries_are_discarded_only_by_truncate() {
    let (folder, made) = (Folder::new(), Log::with_commands(100));
    made.write(&folder.0, made.tail.position);
    write_state(&folder.0);
    let (path, place) = (folder.0.to_str().unwrap(), made.position_of(50));
    folder.change(FIRST, |file| file[offset(place) + 40] ^= 1);
    for apply in [&[][..], &["--apply"]] {
        let refused = log(&[&["repair", path][..], apply].concat());
        let said = err(&refused);
        assert!(code(&refused) == 3 && said.contains(FIRST), "{said}");
        assert!(said.contains(&format!("truncate --position {place} --below-commit")), "{said}");
    }
    let position = place.to_string();
    let call = ["truncate", path, "--position", &position, "--below-commit", "--apply"];
    assert_eq!(one(&call).0["end_sequence"], 49);
    assert_eq!((one(&["repair", path]).1, code(&log(&["verify", path]))), (0, 0));
    let between = (place.0 - 32).to_string();
    let nowhere = log(&["truncate", path, "--position", &between, "--below-commit"]);
    assert!(code(&nowhere) == 1 && err(&nowhere).contains("nearest"), "{}", err(&nowhere));
}

#[test]
fn index_rebuild_rewrites_headers_without_truncating() {
    let (folder, made) = (Folder::new(), Log::with_commands(1200));
    made.write(&folder.0, made.tail.position);
    write_state(&folder.0);
    let path = folder.0.to_str().unwrap();
    folder.change(FIRST, |file| file[70] ^= 1);
    let (foreseen, exit) = one(&["index", "rebuild", path]);
    assert_eq!((exit, &foreseen["rewritten"][0]), (1, &json!(FIRST)));
    assert_ne!(code(&log(&["verify", path])), 0);
    assert_eq!(one(&["index", "rebuild", path, "--apply"]).1, 0);
    assert_eq!((one(&["index", "rebuild", path]).1, code(&log(&["verify", path]))), (0, 0));

    let (torn, made) = (Folder::new(), Log::with_commands(10));
    made.write(&torn.0, made.tail.position);
    write_state(&torn.0);
    torn.change(FIRST, |file| file[offset(made.tail.position) + 40] = 1);
    let before = fs::read(torn.file(FIRST)).unwrap();
    let refused = log(&["index", "rebuild", torn.0.to_str().unwrap(), "--apply"]);
    assert!(code(&refused) == 1 && err(&refused).contains("repair"), "{}", err(&refused));
    assert!(before == fs::read(torn.file(FIRST)).unwrap());
}
