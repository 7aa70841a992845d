//! `quorate-log repair` and `truncate`: the verbs that write, on files as a node leaves them. What is there after each moment at
//! which they can be stopped is tried in `src/journal/recovery/by_hand_tests.rs`.

use std::fs;
use std::time::{Duration, Instant};

use quorate::io::files::HostDisk;
use serde_json::{Value, json};

use crate::log_files::program::{code, err, json, log, sequences};
use crate::log_files::{Folder, Log, offset, write_state};

const FIRST: &str = "0000000000000000.qlog";

/// The one line that a verb prints, and its exit code.
fn one(args: &[&str]) -> (Value, i32) {
    let (mut lines, code) = json(args);
    assert_eq!(lines.len(), 1, "{args:?}: {lines:?}");
    (lines.remove(0), code)
}

#[test]
fn what_is_truncated_is_kept_and_the_node_knows_that_it_may_have_forgotten() {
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
fn nothing_is_written_while_a_node_has_the_directory() {
    let (folder, made) = (Folder::new(), Log::with_commands(20));
    made.write(&folder.0, made.tail.position);
    write_state(&folder.0);
    let path = folder.0.to_str().unwrap();
    let node = HostDisk::open(&folder.0).unwrap();
    let before = fs::read(folder.0.join(FIRST)).unwrap();
    for call in [&["repair", path][..], &["truncate", path, "--after", "9", "--below-commit"]] {
        let refused = log(&[call, &["--apply"]].concat());
        assert!(code(&refused) == 2 && err(&refused).contains("runs a node"), "{}", err(&refused));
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
fn a_torn_tail_is_cut_as_a_start_would_and_a_node_state_is_needed_for_it() {
    let folder = Folder::new();
    let mut torn = Log::with_commands(10);
    let end = torn.tail;
    torn.command(2, 11, b"never promised");
    torn.write_sealed(&folder.0, end, end, end.position);
    folder.change(FIRST, |file| file[offset(end.position) + 60] ^= 1);
    let path = folder.0.to_str().unwrap();
    let refused = log(&["repair", path, "--apply"]);
    assert!(code(&refused) == 2 && err(&refused).contains("no node state"), "{}", err(&refused));
    assert!(!folder.0.join("lock").exists(), "nothing was written");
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
fn a_number_at_the_end_of_all_numbers_is_damage_like_any_other() {
    let (folder, made) = (Folder::new(), Log::with_commands(100));
    made.write(&folder.0, made.tail.position);
    write_state(&folder.0);
    let sequence = offset(made.position_of(50)) + 16;
    folder.change(FIRST, |file| file[sequence..][..8].fill(0xFF));
    let refused = log(&["repair", folder.0.to_str().unwrap()]);
    assert!(code(&refused) == 3 && err(&refused).contains("(192 bytes)"), "{}", err(&refused));
}

#[test]
fn what_was_promised_and_is_damaged_is_given_up_only_by_name() {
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
fn the_index_is_made_anew_from_the_entries_and_nothing_is_cut_for_it() {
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
