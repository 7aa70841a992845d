//! `quorate-log` prints client names, payloads, decoder output, events and paths as harmless text.

use std::fs;

use serde_json::json;

use crate::log_files::program::{err, json, log, out};
use crate::log_files::{Folder, Log};

/// An escape sequence, a line end, a C1 control character and a bidirectional override.
const NAME: &str = "a\x1b[31m\nb\u{9b}\u{202e}c";
const ESCAPED: &str = r"a\x1b[31m\nb\u{9b}\u{202e}c";

/// Writes a log to `directory`. Entry 2 opens a session with this name, and entry 3 is its command.
fn write_log(folder: &Folder, directory: &str, name: &str) -> String {
    let mut made = Log::new();
    made.start_term(1);
    made.open_session(name);
    made.command(2, 1, "left\u{202e}right".as_bytes());
    fs::create_dir(folder.0.join(directory)).unwrap();
    made.write(&folder.0.join(directory), made.tail.position);
    folder.file(directory)
}

/// Runs a subcommand in both formats, checks that nothing unsafe is printed, and returns the text format.
fn printed(args: &[&str]) -> String {
    let [text, _] = [&[][..], &["--json"]].map(|format| {
        let output = log(&[args, format].concat());
        let text = out(&output) + &err(&output);
        let is_safe = !text.contains(['\x1b', '\u{9b}', '\u{202e}']) && !text.contains("31m\n");
        assert!(is_safe, "{args:?} {format:?}: {text:?}");
        text
    });
    text
}

#[test]
fn client_names_are_escaped_in_text_and_exact_in_json() {
    let folder = Folder::new();
    let path = write_log(&folder, "log", NAME);
    let calls: [&[&str]; 10] = [
        &["sessions"],
        &["dump"],
        &["tail"],
        &["get", "2"],
        &["grep", "31m"],
        &["trace", "3"],
        &["replay"],
        &["export", "--format", "csv"],
        &["tui", "--keys", "g", "--size", "200x10"],
        &["tui", "--keys", "s2<enter><enter>", "--size", "200x30"],
    ];
    for call in calls {
        let text = printed(&[&[call[0], &path], &call[1..]].concat());
        assert!(text.contains(ESCAPED), "{call:?}: {text}");
    }
    printed(&["export", &path]);
    assert_eq!(json(&["sessions", &path]).0[0]["name"], NAME);
}

#[test]
fn decoded_commands_and_replies_are_escaped() {
    let folder = Folder::new();
    let path = write_log(&folder, "log", "desk");
    printed(&["dump", &path, "--service", "echo"]);
    printed(&["replay", &path, "--service", "echo", "--replies", "--ask", NAME]);
    let decoder = r"while read -r _; do printf '\033[2Jx\n'; done";
    assert!(printed(&["dump", &path, "--decoder", decoder]).contains(r"command=\x1b[2Jx"));
}

#[test]
fn paths_are_escaped() {
    let folder = Folder::new();
    let path = write_log(&folder, NAME, "desk");
    let calls: [&[&str]; 5] =
        [&["info"], &["get", "1"], &["find", "--sequence", "1"], &["diff", &path], &["events"]];
    for call in calls {
        let text = printed(&[&[call[0], &path], &call[1..]].concat());
        assert!(text.contains(ESCAPED), "{call:?}: {text}");
    }
}

#[test]
fn events_are_escaped_and_a_bad_line_is_shortened() {
    let folder = Folder::new();
    let event =
        json!({ "time": "2026-11-22T09:00:00Z", "node": 0, "code": "Q-1010", "text": NAME });
    fs::write(folder.0.join("events.jsonl"), format!("{event}\n{}\n", "\x1b".repeat(5000)))
        .unwrap();
    let text = printed(&["events", &folder.file("")]);
    assert!(text.contains(ESCAPED) && text.contains("not an event") && text.len() < 300, "{text}");
}

#[test]
fn no_csv_cell_is_a_formula() {
    let folder = Folder::new();
    let path = write_log(&folder, "log", "=1+1;=2+2");
    let table = out(&log(&["export", &path, "--format", "csv"]));
    assert!(table.contains(",name==1+1;'=2+2 "), "{table}");
}
