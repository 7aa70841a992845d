//! `quorate-log replay`, `--sbe` and `tui`: what was in a log, as a service, a schema and a screen have it.

use std::fs;
use std::io::{Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use quorate::io::disk::files::FileDisk;
use quorate::io::log_reader::{LogReader, ReadOptions};
use quorate::journal::snapshot::{SnapshotWriter, Stamp};
use quorate::service::Echo;
use quorate::session::{State, StateLimits};
use quorate::types::Position;
use serde_json::{Value, json};

use crate::log_files::program::{code, err, json, log, out};
use crate::log_files::{Folder, GENERATION, GROUP, Log};

const SCHEMA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tools/log/sbe/trading.xml");

/// Leaves a snapshot of the state behind an entry, as a node would; its fingerprint is `wrong` by so much.
fn take_snapshot(folder: &Path, sequence: u64, wrong: u64) {
    let options = ReadOptions { uncommitted: true, ..ReadOptions::default() };
    let mut reader = LogReader::open(folder, options).unwrap();
    let mut state = State::new(Echo::new(), StateLimits::default());
    while state.sequence().0 < sequence {
        let found = reader.next_frame().unwrap().unwrap();
        state.apply_frame(found.header.kind().unwrap(), &found.header, found.payload);
    }
    let mut image = Vec::new();
    state.snapshot(&mut image).unwrap();
    let (disk, before) = (FileDisk::open(folder).unwrap(), reader.before());
    let mut pace = |_| Ok(());
    let mut writer = SnapshotWriter::create(&disk, before, &mut pace).unwrap();
    writer.write_all(&image).unwrap();
    let stamp = Stamp {
        group: GROUP,
        generation: GENERATION,
        before,
        time: state.time(),
        state_hash: state.state_hash() ^ wrong,
        service: "echo".to_owned(),
        service_version: 1,
        state_bytes: 0,
        blocks_crc: 0,
    };
    writer.finish(stamp).unwrap();
}

#[test]
fn a_replay_tells_the_state_at_any_place_with_and_without_snapshots() {
    let (folder, made) = (Folder::new(), Log::with_commands(1000));
    made.write(&folder.0, made.tail.position);
    let path = folder.0.to_str().unwrap();
    let at = |range: &str| {
        let (lines, exit) = json(&["replay", path, "--service", "echo", "--sequence", range]);
        (lines.last().unwrap().clone(), exit)
    };
    let (plain, _) = at("..801");
    assert_eq!((&plain["sequence"], &plain["from_snapshot"]), (&json!(800), &Value::Null));
    take_snapshot(&folder.0, 500, 0);
    take_snapshot(&folder.0, 900, 0);
    let (nearer, exit) = at("..801");
    assert_eq!((exit, &nearer["from_snapshot"]), (0, &json!(500)));
    assert_eq!(nearer["state_hash"], plain["state_hash"]);
    let (passed, exit) = at("..951");
    assert_eq!((exit, &passed["from_snapshot"]), (0, &json!(900)));

    let replies = ["replay", path, "--service", "echo", "--sequence", "600..603", "--replies"];
    let (lines, _) = json(&replies);
    let told: Vec<_> =
        lines[..3].iter().map(|line| (&line["client_sequence"], &line["reply"]["text"])).collect();
    assert_eq!(told[0].0, &json!(598));
    assert!(lines[0].to_string().contains("command 598"), "{lines:?}");
    assert_eq!((&lines[3]["sequence"], &lines[3]["from_snapshot"]), (&json!(602), &json!(500)));

    // Of another service, or with other limits: the node's own snapshots say so.
    take_snapshot(&folder.0, 700, 1);
    let (differs, exit) = at("..701");
    assert_eq!((exit, &differs["sequence"]), (1, &json!(700)));
    let said = err(&log(&["replay", path, "--service", "echo", "--sequence", "..701"]));
    assert!(said.contains("state mismatch") && said.contains("cannot use the snapshot"), "{said}");
}

#[test]
fn a_replay_onto_the_screen_keeps_the_pace_that_is_asked_for() {
    let (folder, made) = (Folder::new(), Log::with_commands(200));
    made.write(&folder.0, made.tail.position);
    let path = folder.0.to_str().unwrap();
    let begun = Instant::now();
    // A millisecond apart: 50 of them at half the speed.
    let (lines, exit) = json(&["replay", path, "--speed", "0.5x", "--sequence", "10..61"]);
    assert_eq!((lines.len(), exit, &lines[50]["sequence"]), (51, 0, &json!(60)));
    assert!(begun.elapsed().as_millis() >= 100, "{:?}", begun.elapsed());
    assert_eq!(code(&log(&["replay", path, "--speed", "fast"])), 2);
}

#[test]
fn commands_are_shown_and_found_by_an_sbe_schema() {
    let folder = Folder::new();
    let mut made = Log::with_commands(0);
    let mut order = [32, 0, 1, 0, 77, 0, 1, 0].to_vec();
    order.extend(7_u64.to_le_bytes());
    order.extend([b'S', 0, 0, 0]);
    order.extend(58_533_u64.to_le_bytes());
    order.extend([0xFE, 0, 0, 0]);
    order.extend(b"AAPL\0\0\0\0");
    order.extend([4, 0, 0, 2, 0]);
    order.extend(b"hi");
    made.command(2, 1, &order);
    made.command(2, 2, b"something else");
    made.write(&folder.0, made.tail.position);
    let path = folder.0.to_str().unwrap();
    let (lines, exit) = json(&["dump", path, "--kind", "command", "--sbe", SCHEMA]);
    let command = &lines[0]["command"];
    assert_eq!(
        (exit, &command["side"], &command["price"]["mantissa"]),
        (0, &json!("SELL"), &json!(58_533))
    );
    assert_eq!((&command["symbol"], &command["note"]), (&json!("AAPL"), &json!("hi")));
    assert!(lines[1]["command"]["misfit"].is_string(), "{lines:?}");
    let found = out(&log(&["grep", path, "side=SELL", "--sbe", SCHEMA]));
    assert!(found.contains("NewOrder id=7") && found.lines().count() == 2, "{found}");
    let broken = folder.file("broken.xml");
    let schema = fs::read_to_string(SCHEMA).unwrap().replace("uint64", "uint65");
    fs::write(&broken, schema).unwrap();
    let refused = log(&["dump", path, "--sbe", &broken]);
    assert!(code(&refused) == 2 && err(&refused).contains("line "), "{}", err(&refused));
}

/// The screen after some keys.
fn screen(path: &str, keys: &str, size: &str) -> Vec<String> {
    let output = log(&["tui", path, "--keys", keys, "--size", size]);
    assert_eq!(code(&output), 0, "{}", err(&output));
    out(&output).lines().map(str::to_owned).collect()
}

#[test]
fn keys_lead_to_entries_on_screens_of_any_size() {
    let (folder, made) = (Folder::new(), Log::with_commands(3000));
    made.write(&folder.0, made.tail.position);
    let path = folder.0.to_str().unwrap();
    let last = made.tail.sequence.0;
    // The numbers of the entries that are seen, and the position of the selected one, which the title names.
    let seen = |keys: &str| {
        let lines = screen(path, keys, "100x12");
        assert_eq!(lines.len(), 12, "{lines:?}");
        let numbers =
            lines[2..11].iter().filter_map(|line| line.split_whitespace().next()?.parse().ok());
        let at =
            lines[0].split("position ").nth(1).unwrap().split(' ').next().unwrap().parse().unwrap();
        (numbers.collect::<Vec<u64>>(), Position(at))
    };
    let run = |from: u64| (from..from + 9).collect::<Vec<_>>();
    assert_eq!(seen(""), (run(last - 8), made.position_of(last)));
    assert_eq!(seen("g"), (run(1), made.position_of(1)));
    assert_eq!(seen("gjjj"), (run(1), made.position_of(4)));
    assert_eq!(seen("s1500<enter>"), (run(1500), made.position_of(1500)));
    // Across the start of a segment, both ways.
    let start = made.starts[2].sequence.0;
    assert_eq!(seen(&format!("s{}<enter><up><up>", start + 1)).1, made.position_of(start - 1));
    assert_eq!(seen(&format!("s{}<enter><pgdn>", start - 3)).1, made.position_of(start + 6));
    assert_eq!(seen(&format!("p{}<enter>", made.position_of(77))).1, made.position_of(77));
    assert_eq!(seen("t2026-11-22T09:00:01Z<enter>").1, made.position_of(1000));
    assert_eq!(seen("/command 2?77\"<enter>g").0, [79, 279]);
    assert_eq!(seen("/nothing at all<enter>/<enter>G").1, made.position_of(last));
    let entry = screen(path, "s50<enter><enter>", "80x24").join("\n");
    assert!(entry.contains("|command 48") || entry.contains("command 48"), "{entry}");
    for size in ["1x1", "20x3", "80x24", "300x100"] {
        for keys in ["", "?", "<enter>", "g<enter><pgdn><up>", "/(<enter>", "f<pgup>"] {
            screen(path, keys, size);
        }
    }
    assert!(screen(path, "/(<enter>", "80x24")[23].contains("unclosed group"));
}

/// It was drawn before the key was acted on, and the next time half a second later.
#[test]
fn the_screen_after_a_key_shows_what_the_key_did() {
    let (folder, made) = (Folder::new(), Log::with_commands(30));
    made.write(&folder.0, made.tail.position);
    let tool = env!("CARGO_BIN_EXE_quorate-log");
    let line = format!(
        "stty rows 24 cols 200; exec timeout --foreground 30 {tool} tui {}",
        folder.0.display()
    );
    let mut terminal = Command::new("script");
    terminal.args(["-qec", &line, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let Ok(mut terminal) = terminal.spawn() else { return crate::programs::missing("script") };
    let (mut keys, mut drawn) = (terminal.stdin.take().unwrap(), terminal.stdout.take().unwrap());
    let mut until = |text: &str| {
        let (mut seen, mut byte) = (Vec::new(), [0]);
        while !seen.ends_with(text.as_bytes()) && drawn.read_exact(&mut byte).is_ok() {
            seen.push(byte[0]);
        }
        String::from_utf8_lossy(&seen).into_owned()
    };
    // The time of the last entry, and the line that the selection goes to.
    until("09:00:00.032000");
    keys.write_all(b"k").unwrap();
    let then = until("09:00:00.031000");
    keys.write_all(b"q").unwrap();
    assert!(terminal.wait().unwrap().success());
    assert!(then.ends_with("031000") && !then.contains("reading"), "{then:?}");
}

#[test]
fn a_screen_whose_terminal_is_gone_ends() {
    let (folder, made) = (Folder::new(), Log::with_commands(30));
    made.write(&folder.0, made.tail.position);
    let (tool, pid) = (env!("CARGO_BIN_EXE_quorate-log"), folder.file("pid"));
    let line = format!("echo $$ > {pid}; exec {tool} tui {}", folder.0.display());
    // `script` is the terminal; killed, it is gone as one is whose connection broke.
    let mut terminal = Command::new("script");
    terminal.args(["-qec", &line, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let Ok(mut terminal) = terminal.spawn() else { return crate::programs::missing("script") };
    // The first thing on the screen: it waits for keys from then on.
    let mut drawn = [0];
    terminal.stdout.as_mut().unwrap().read_exact(&mut drawn).unwrap();
    let process = fs::read_to_string(pid).unwrap();
    terminal.kill().unwrap();
    terminal.wait().unwrap();
    // Whoever takes over its children may leave them as zombies.
    let state = || fs::read_to_string(format!("/proc/{}/stat", process.trim())).ok();
    let runs = || state().is_some_and(|state| !state.contains(") Z"));
    let deadline = Instant::now() + Duration::from_secs(30);
    while runs() {
        assert!(Instant::now() < deadline, "it goes on: {:?}", state());
        thread::sleep(Duration::from_millis(20));
    }
}
