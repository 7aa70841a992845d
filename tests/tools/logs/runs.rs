//! Readers and `quorate-log` show the commands of a run one by one.

use std::fs;

use quorate::frame::{FrameError, Predecessor, span};
use quorate::io::log_reader::{LogReader, ReadOptions, Target};
use quorate::journal::segment::reader::{Cause, ReadFailure};
use quorate::journal::segment_name;
use quorate::types::Sequence;
use zerocopy::IntoBytes;

use crate::log_files::program::{code, err, json, log, out, sequences, shell};
use crate::log_files::{Folder, Log, offset, write_state};

/// Commands 1 to 6,000 in two segments, in runs of 100. Command N is entry N + 2.
fn packed_log() -> Log {
    let mut made = Log::with_commands(0);
    (0..60).for_each(|run| made.run(run * 100 + 1..=run * 100 + 100));
    made
}

fn packed() -> (Folder, String) {
    let (folder, made) = (Folder::new(), packed_log());
    fs::create_dir(folder.0.join("node")).unwrap();
    made.write(&folder.0.join("node"), made.tail.position);
    let node = folder.file("node");
    (folder, node)
}

#[test]
fn reader_returns_and_finds_each_command() {
    let (_folder, node) = packed();
    let [mut reader, mut other] =
        [(); 2].map(|()| LogReader::open(node.as_ref(), ReadOptions::default()).unwrap());
    assert!(reader.seek_sequence(Sequence(3)).unwrap());
    for number in 1..=201 {
        assert_eq!(reader.held_frames().count(), 0);
        let before = reader.before();
        let found = reader.next_frame().unwrap().unwrap();
        let (position, sequence) = (found.position, found.header.sequence());
        assert_eq!((position, sequence.0, found.header.flags), (before.position, number + 2, 0));
        assert_eq!(
            found.payload,
            [[2, number, 0].as_bytes(), format!("command {number}").as_bytes()].concat()
        );
        assert_eq!(found.header.length() as usize, 32 + found.payload.len());
        for way in 0..4 {
            match way {
                0 => other.restart(before),
                1 => assert!(other.seek_sequence(sequence).unwrap()),
                2 => assert!(other.seek_position(position).unwrap()),
                _ => assert!(other.go_to(Target::Position(position)).unwrap()),
            }
            assert_eq!(other.next_frame().unwrap(), Some(found), "{way}");
        }
        assert!(reader.before().position > position);
    }
}

#[test]
fn listings_start_and_end_inside_a_run() {
    let (folder, node) = packed();
    assert!(sequences(&["dump", &node]).into_iter().eq(1..=6002));
    assert_eq!(sequences(&["get", &node, "5050"]), [5050]);
    assert_eq!(sequences(&["grep", &node, "^command 4321$"]), [4323]);
    assert_eq!(sequences(&["tail", &node, "-n", "2"]), [6001, 6002]);
    let cursor = folder.file("cursor");
    for first in [1, 4, 7] {
        assert_eq!(
            sequences(&["dump", &node, "-n", "3", "--cursor-file", &cursor]),
            [first, first + 1, first + 2]
        );
    }
    let (lines, status) = json(&["verify", &node]);
    assert_eq!((status, lines.last().unwrap()["entries"].as_u64()), (0, Some(6002)));
    assert!(out(&log(&["trace", &node, "6001"])).contains("durable here"));
}

#[test]
fn copies_keep_runs_whole() {
    let (folder, node) = packed();
    let output = shell(&folder.0, "quorate-log export node | quorate-log import - again");
    assert_eq!(code(&output), 0, "{}", err(&output));
    assert_eq!(json(&["hash", &node]), json(&["hash", &folder.file("again")]));
    let piece = folder.file("piece");
    assert_eq!(code(&log(&["slice", &node, &piece, "--sequence", "150..250"])), 0);
    assert!(sequences(&["dump", &piece]).into_iter().eq(103..=302));
}

#[test]
fn slice_from_the_first_page_is_readable() {
    let (folder, node) = packed();
    let piece = folder.file("piece");
    assert_eq!(code(&log(&["slice", &node, &piece, "--sequence", "5"])), 0);
    let dumped = log(&["dump", &piece]);
    assert_eq!(code(&dumped), 0, "{}", err(&dumped));
}

#[test]
fn peer_with_the_same_runs_does_not_differ() {
    let (_folder, node) = packed();
    super::peer::serve(node.as_ref(), packed_log(), 0);
    let (lines, status) = json(&["diff", &node, "--node", "1"]);
    assert_eq!((status, lines[0]["sequence"].as_u64()), (0, Some(6002)), "{lines:?}");
}

#[test]
fn each_position_selects_one_command() {
    let (_folder, node) = packed();
    let start = packed_log().position_of(3).0;
    for (offset, sequence) in [(0, 3), (1, 4), (2, 4), (3, 5), (197, 102)] {
        let position = (start + offset).to_string();
        for verb in ["get", "dump"] {
            assert_eq!(sequences(&[verb, &node, "--position", &position]), [sequence], "{verb}");
        }
    }
}

#[test]
fn lookup_of_a_position_that_no_command_has_fails() {
    let (_folder, node) = packed();
    let position = (packed_log().position_of(3).0 + 1000).to_string();
    for verb in ["get", "find"] {
        let output = log(&[verb, &node, "--position", &position]);
        assert_eq!(code(&output), 1, "{verb}: {}", out(&output));
        assert!(err(&output).contains("run of commands that starts with entry 3"), "{verb}");
    }
}

#[test]
fn reader_refuses_a_position_that_no_command_has() {
    let (_folder, node) = packed();
    let mut reader = LogReader::open(node.as_ref(), ReadOptions::default()).unwrap();
    assert!(reader.seek_sequence(Sequence(100)).unwrap());
    let before = reader.before();
    let found = reader.next_frame().unwrap().unwrap();
    let computed = found.position.plus(span(found.header.length()));
    let is_refused =
        |trouble: ReadFailure| matches!(trouble.cause, Cause::Frame(FrameError::NoEntry));
    assert!(is_refused(reader.seek_position(computed).unwrap_err()));
    assert!(is_refused(reader.go_to(Target::Position(computed)).unwrap_err()));
    for position in [computed, before.position.plus(1)] {
        reader.restart(Predecessor { position, ..before });
        assert!(is_refused(reader.next_frame().unwrap_err()), "{position}");
    }
    assert!(reader.go_near(computed).unwrap());
    assert_eq!(reader.next_frame().unwrap().unwrap().header.sequence(), Sequence(102));
}

#[test]
fn one_more_than_its_position_continues_after_each_command() {
    let (_folder, node) = packed();
    let mut reader = LogReader::open(node.as_ref(), ReadOptions::default()).unwrap();
    for sequence in 1..=205 {
        let found = reader.next_frame().unwrap().unwrap();
        let next = found.position.plus(1);
        assert_eq!(found.header.sequence().0, sequence);
        assert!(reader.seek_position(next).unwrap());
    }
}

#[test]
fn capture_holds_the_run_of_a_selected_command() {
    let (_folder, node) = packed();
    let capture = |selection| log(&["export", &node, "--format=pcap", selection]).stdout;
    let whole = capture("--sequence=103..203");
    assert_eq!(String::from_utf8_lossy(&whole).matches("command ").count(), 100);
    for selection in ["--sequence=150..153", "--client-sequence=150", "--text=^command 150$"] {
        assert_eq!(capture(selection), whole, "{selection}");
    }
}

#[test]
fn import_checks_every_line_of_a_run() {
    let (folder, _node) = packed();
    for key in ["sequence", "term", "time_ns", "payload"] {
        let change = format!(r#"10s/("{key}":"?)./\17/"#);
        let line = format!(
            "quorate-log export node -n 102 | sed -E '{change}' | quorate-log import - copy"
        );
        let output = shell(&folder.0, &line);
        assert!(code(&output) == 3 && err(&output).contains("line 10"), "{key}: {}", err(&output));
    }
    let output = shell(&folder.0, "quorate-log export node -n 50 | quorate-log import - copy");
    assert!(err(&output).contains("commands left out: 48"), "{}", err(&output));
}

#[test]
fn tail_reports_damage_before_its_first_entry() {
    let (folder, _node) = packed();
    assert_eq!(code(&shell(&folder.0, "quorate init --nodes 1 --dir group")), 0);
    let tail = "quorate tail --config group/node-0.toml --set node.data_dir=node --no-follow --from 500 -n 1";
    assert!(out(&shell(&folder.0, tail)).starts_with("500 command"));
    folder.change("node/0000000000000000.qlog", |bytes| bytes[5000] ^= 1);
    let output = shell(&folder.0, tail);
    assert!(code(&output) == 3 && err(&output).contains("checksum"), "{}", err(&output));
}

#[test]
fn loss_counts_the_stored_bytes_of_runs() {
    let (folder, _) = packed();
    let file = folder.file("node/0000000000000000.qlog");
    let (lines, _) = json(&["loss", &file]);
    assert_eq!(lines[0]["bytes"], packed_log().starts[1].position.0, "{lines:?}");
}

#[test]
fn span_of_each_command_leads_to_the_next_entry() {
    let (_folder, node) = packed();
    let [mut reader, mut resumed] =
        [(); 2].map(|()| LogReader::open(node.as_ref(), ReadOptions::default()).unwrap());
    for sequence in 1..=205 {
        let before = reader.before();
        let found = reader.next_frame().unwrap().unwrap();
        let (end, after) = (found.position.plus(found.header.span()), before.after(&found.header));
        assert!(resumed.seek_position(end).unwrap());
        assert_eq!(resumed.next_frame().unwrap().unwrap().header.sequence().0, sequence + 1);
        assert_eq!(after, reader.before());
    }
}

#[test]
fn offset_of_a_packed_command_is_where_the_file_stores_it() {
    let (_folder, node) = packed();
    for number in [2, 50, 100, 5950] {
        let (lines, _) = json(&["get", &node, &(number + 2).to_string()]);
        let file = fs::read(lines[0]["file"].as_str().unwrap()).unwrap();
        let command = format!("command {number}");
        let stored = [&(command.len() as u32).to_le_bytes(), command.as_bytes()].concat();
        assert_eq!(file[lines[0]["offset"].as_u64().unwrap() as usize..][..stored.len()], stored);
    }
}

#[test]
fn stats_count_the_stored_bytes_of_the_selected_commands() {
    let (_folder, node) = packed();
    let counted = |flags: &[&str]| {
        let (lines, _) = json(&[&["stats", &node], flags].concat());
        ["entries", "bytes"].map(|key| lines[0][key].as_u64().unwrap())
    };
    // "command 150" and its length take 15 bytes. The first command also has the frame's header
    // and prefix, and the last its alignment.
    assert_eq!(counted(&["--sequence", "150..160"]), [10, 150]);
    assert_eq!(counted(&["--sequence", "103"]), [1, 56 + 15]);
    assert_eq!(counted(&["--sequence", "202"]), [1, 15 + 12]);
    assert_eq!(counted(&["--sequence", "150..5999", "--text", "0$"])[0], 585);
    for jobs in ["1", "2"] {
        assert_eq!(counted(&["--jobs", jobs]), [6002, packed_log().tail.position.0]);
    }
}

#[test]
fn truncation_counts_each_command_of_a_run_and_those_that_cannot_be_read() {
    let (folder, made) = (Folder::new(), packed_log());
    let kept = made.before[made.before.len() - 10];
    made.write_sealed(&folder.0, kept, kept, kept.position);
    write_state(&folder.0);
    let last = segment_name(made.starts[1].position);
    folder.change(&last, |file| file[offset(kept.position)..][..3000].fill(0));
    let (lines, _) = json(&["repair", &folder.file(""), "--apply"]);
    assert_eq!(lines[0]["cut_entries"], 1000, "{lines:?}");
    let (lines, _) = json(&["loss", &folder.file("")]);
    assert!(lines[0]["incomplete"] == true && lines[0]["entries"] == 700, "{lines:?}");
}
