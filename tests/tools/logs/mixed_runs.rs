//! Readers and `quorate-log` give each command of a mixed run to its own session.

use std::fs;

use quorate::frame::Kind;
use quorate::io::log_reader::{LogReader, ReadOptions};
use quorate::types::{Sequence, SessionId};

use crate::log_files::program::{code, err, json, log, sequences, shell};
use crate::log_files::{Folder, Log};

/// Commands 1 to 3,000 in two segments, in mixed runs of 100. Command N is entry N + 2.
fn mixed_log() -> Log {
    let mut made = Log::with_commands(0);
    (0..30).for_each(|run| made.mixed_run(run * 100 + 1..=run * 100 + 100));
    made
}

fn mixed() -> (Folder, String) {
    let (folder, made) = (Folder::new(), mixed_log());
    fs::create_dir(folder.0.join("node")).unwrap();
    made.write(&folder.0.join("node"), made.tail.position);
    let node = folder.file("node");
    (folder, node)
}

#[test]
fn reader_names_the_session_of_each_command_even_if_it_keeps_runs_packed() {
    let (_folder, node) = mixed();
    for keeps_runs_packed in [false, true] {
        let mut reader = LogReader::open(node.as_ref(), ReadOptions::default()).unwrap();
        if keeps_runs_packed {
            reader.keep_runs_packed();
        }
        assert!(reader.seek_sequence(Sequence(52)).unwrap());
        for number in 50..=3000 {
            assert!(reader.held_frames().all(|(_, found)| !found.header.is_run()));
            let mut found = reader.next_frame().unwrap().unwrap();
            if found.header.kind() == Some(Kind::Padding) {
                found = reader.next_frame().unwrap().unwrap();
            }
            assert_eq!(found.header.sequence().0, number + 2);
            assert_eq!(found.session(), Some(SessionId(number % 3 + 2)));
            assert!(found.commands().eq([format!("command {number}").as_bytes()]));
        }
    }
}

#[test]
fn stored_mixed_run_has_commands_but_no_session() {
    let (_folder, node) = mixed();
    let mut reader = LogReader::open(node.as_ref(), ReadOptions::default()).unwrap();
    reader.keep_all_runs_packed();
    assert!(reader.seek_sequence(Sequence(52)).unwrap());
    let run = reader.next_frame().unwrap().unwrap();
    assert_eq!((run.header.is_mixed_run(), run.session()), (true, None));
    let sent = (1..=100).map(|number| format!("command {number}").into_bytes());
    assert!(run.commands().map(<[u8]>::to_vec).eq(sent));
}

#[test]
fn selections_and_counts_tell_the_sessions_apart() {
    let (folder, node) = mixed();
    let listed = sequences(&["dump", &node, "--kind", "command", "--session", "4"]);
    assert!(listed.into_iter().eq((4..=3002).step_by(3)));
    assert_eq!(sequences(&["dump", &node, "--session", "3", "--client-sequence", "11"]), [33]);
    assert_eq!(sequences(&["grep", &node, "^command 2321$"]), [2323]);
    assert_eq!(sequences(&["tail", &node, "-n", "2"]), [3001, 3002]);
    let (lines, status) = json(&["verify", &node]);
    assert_eq!((status, lines.last().unwrap()["entries"].as_u64()), (0, Some(3002)));
    assert_eq!(json(&["stats", &node, "--session", "4"]).0[0]["entries"], 1000);
    assert_eq!(json(&["stats", &node]).0[0]["bytes"], mixed_log().tail.position.0);
    let (lines, _) = json(&["loss", &folder.file("node/0000000000000000.qlog")]);
    assert_eq!(lines[0]["bytes"], mixed_log().starts[1].position.0, "{lines:?}");
}

#[test]
fn copies_and_peers_have_the_same_mixed_runs() {
    let (folder, node) = mixed();
    let output = shell(&folder.0, "quorate-log export node | quorate-log import - again");
    assert_eq!(code(&output), 0, "{}", err(&output));
    assert_eq!(json(&["hash", &node]), json(&["hash", &folder.file("again")]));
    let piece = folder.file("piece");
    assert_eq!(code(&log(&["slice", &node, &piece, "--sequence", "150..250"])), 0);
    assert!(sequences(&["dump", &piece]).into_iter().eq(103..=302));
    super::peer::serve(node.as_ref(), mixed_log(), 0);
    let (lines, status) = json(&["diff", &node, "--node", "1"]);
    assert_eq!((status, lines[0]["sequence"].as_u64()), (0, Some(3002)), "{lines:?}");
}
