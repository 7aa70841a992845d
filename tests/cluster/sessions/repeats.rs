//! Readers of a log in which an older leader appended commands twice, or after their session's close.

use std::fs;

use quorate::io::log_reader::{Ignored, LogReader, ReadOptions};
use quorate::types::Sequence;

use crate::group::{Group, out};
use crate::log_files::program::{json, sequences};
use crate::log_files::{Folder, Log, go_on, live};

/// Commands 1 to 3 are entries 3 to 5. Term 2 starts at entry 6, entries 7 and 8 repeat commands 2
/// and 3, and entry 9 is command 4.
fn with_repeats() -> Log {
    let mut log = Log::with_commands(3);
    log.start_term(2);
    for number in 2..=4 {
        log.command(2, number, format!("command {number}").as_bytes());
    }
    log
}

fn written(log: &Log) -> Folder {
    let folder = Folder::new();
    log.write(&folder.0, log.tail.position);
    folder
}

/// Reads on, and returns each repeat with its original.
fn originals(
    reader: &mut LogReader,
    repeats: &mut quorate::io::log_reader::Repeats,
) -> Vec<(u64, u64)> {
    let mut pairs = Vec::new();
    while let Some(found) = reader.next_frame().unwrap() {
        let original = repeats.original(&found).unwrap();
        pairs.extend(original.map(|first| (found.header.sequence().0, first.0)));
    }
    pairs
}

#[test]
fn a_reader_recognizes_repeats_wherever_it_starts() {
    let mut log = Log::with_commands(5000);
    // Two failovers in a row. The first copies are several segments earlier.
    for (term, numbers) in [(2, 10..=11), (3, 11..=11), (4, 5001..=5001)] {
        log.start_term(term);
        numbers.for_each(|number| log.command(2, number, b"again"));
    }
    assert!(log.starts.len() > 2);
    let folder = written(&log);
    let all = [(5004, 12), (5005, 13), (5007, 13)];
    for (from, expected) in [(1, &all[..]), (5005, &all[1..]), (5008, &[])] {
        let mut reader = LogReader::open(&folder.0, ReadOptions::default()).unwrap();
        assert!(reader.seek_sequence(Sequence(from)).unwrap());
        let mut repeats = reader.repeats();
        assert_eq!(originals(&mut reader, &mut repeats), expected, "from {from}");
    }
}

#[test]
fn a_reader_recognizes_repeats_in_a_growing_log() {
    let folder = Folder::new();
    let mut log = Log::with_commands(3);
    let words = live(&folder.0, &log, log.tail.position);
    let mut reader = LogReader::open(&folder.0, ReadOptions::default()).unwrap();
    let mut repeats = reader.repeats();
    assert_eq!(originals(&mut reader, &mut repeats), []);
    (4..=5000).for_each(|number| log.command(2, number, b"more"));
    log.start_term(2);
    log.command(2, 5000, b"more");
    go_on(&folder.0, &words, &log, log.tail.position);
    reader.refresh().unwrap();
    assert_eq!(originals(&mut reader, &mut repeats), [(5004, 5002)]);
}

#[test]
fn tail_and_replay_skip_repeats() {
    let folder = written(&with_repeats());
    let path = folder.0.to_str().unwrap();
    let once = [1, 2, 3, 4, 5, 6, 9];
    assert_eq!(sequences(&["tail", path]), once);
    assert_eq!(sequences(&["replay", path]), once);
    assert_eq!(sequences(&["replay", path, "--sequence", "8.."]), [9]);
    let (lines, _) = json(&["replay", path, "--service", "echo", "--replies"]);
    let replies: Vec<_> =
        lines.iter().filter_map(|line| line["client_sequence"].as_u64()).collect();
    assert_eq!(replies, [1, 2, 3, 4]);

    let group = Group::found(1, "echo", &[]);
    let log = with_repeats();
    fs::create_dir_all(group.data(0)).unwrap();
    log.write(group.data(0), log.tail.position);
    let lines = out(&group.run(0, "tail", &["--no-follow", "--from", "5"]));
    let printed: Vec<_> = lines.lines().filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(printed, ["5", "6", "9"]);
}

#[test]
fn dump_and_trace_mark_repeats() {
    let folder = written(&with_repeats());
    let path = folder.0.to_str().unwrap();
    let marks = |args: &[&str]| -> Vec<_> {
        json(args).0.iter().filter_map(|line| line["repeat_of"].as_u64()).collect()
    };
    assert_eq!(marks(&["dump", path]), [4, 5]);
    assert_eq!(marks(&["dump", path, "--reverse"]), [5, 4]);
    assert_eq!(marks(&["trace", path, "8"]), [5]);
    assert!(marks(&["trace", path, "9"]).is_empty());
}

#[test]
fn every_reader_marks_or_skips_a_command_after_its_sessions_close() {
    let mut log = Log::with_commands(1);
    log.open_session("other");
    log.close_session(2);
    log.command(4, 1, b"command of the other");
    log.command(2, 2, b"command too late");
    let folder = written(&log);
    let path = folder.0.to_str().unwrap();
    for args in [
        &["dump", path][..],
        &["dump", path, "--reverse"],
        &["dump", path, "--kind", "command"],
        &["dump", path, "--sequence", "7"],
        &["get", path, "7"],
        &["grep", path, "command"],
        &["export", path],
        &["trace", path, "7"],
    ] {
        let mark = |line: &serde_json::Value| {
            line["after_close"].as_u64().or(line["detail"]["after_close"].as_u64())
        };
        assert_eq!(json(args).0.iter().filter_map(mark).collect::<Vec<_>>(), [5], "{args:?}");
    }
    assert_eq!(sequences(&["tail", path]), [1, 2, 3, 4, 5, 6]);
    assert_eq!(sequences(&["replay", path, "--sequence", "6.."]), [6]);
}

#[test]
fn a_close_is_found_from_any_direction_in_a_log_longer_than_the_search() {
    let (mut log, mut late) = (Log::with_commands(0), Vec::new());
    for round in 0..6 {
        log.open_session("revoked");
        let session = log.tail.sequence.0;
        log.close_session(session);
        (1..=330).for_each(|number| log.command(2, round * 330 + number, &vec![0; 30_000]));
        log.command(session, 1, b"late");
        late.push((log.tail.sequence, Ignored::AfterClose(Sequence(session + 1))));
    }
    let folder = written(&log);
    let mut reader = LogReader::open(&folder.0, ReadOptions::default()).unwrap();
    let (mut ignored, mut in_order) = (reader.ignored_commands(), Vec::new());
    while let Some(found) = reader.next_frame().unwrap() {
        in_order.extend(ignored.check(&found).unwrap().map(|why| (found.header.sequence(), why)));
    }
    assert_eq!(in_order, late);
    for (entry, why) in [0, 5, 3, 2, 4].map(|index| late[index]) {
        assert!(reader.seek_sequence(entry).unwrap());
        assert_eq!(ignored.check(&reader.next_frame().unwrap().unwrap()).unwrap(), Some(why));
    }
}
