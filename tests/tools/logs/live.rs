//! `quorate-log` beside a node that runs, which writes and cuts while it is read.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::atomic::Ordering;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use quorate::io::memory::shared_page::SHARED_WORDS_FILE;
use quorate::journal::segment_name;
use quorate::link::SharedPage;
use quorate::types::Position;
use serde_json::Value;

use crate::log_files::program::{err, json, log, sequences};
use crate::log_files::{Folder, Log, go_on, live, offset};

const FIRST: &str = "0000000000000000.qlog";
/// Where the page of shared words names its process.
const PROCESS: std::ops::Range<usize> = 40..48;

/// Whoever reads beside a node that runs hands the CPU back again and again; beside a dead one there is nobody to hand it to.
#[test]
fn reader_yields_the_cpu_to_a_running_node() {
    if !crate::programs::installed("strace") {
        return;
    }
    let (folder, made) = (Folder::new(), Log::with_commands(1000));
    let _words = live(&folder.0, &made, made.position_of(900));
    let yields = |path: &str, more: &[&str]| {
        let mut trace = Command::new("strace");
        trace.args(["-f", "-e", "trace=sched_yield", env!("CARGO_BIN_EXE_quorate-log")]);
        let traced =
            trace.args(["grep", path, ".", "--count", "--jobs", "1"]).args(more).output().ok()?;
        let calls = String::from_utf8_lossy(&traced.stderr).matches("sched_yield").count();
        (!traced.stdout.is_empty()).then_some(calls)
    };
    let Some(live) = yields(&folder.file(""), &[]) else {
        return println!("SKIPPED: this user may not trace a process");
    };
    assert!(live > 0);
    let loose = segment_name(Position(0));
    assert_eq!(yields(&folder.file(&loose), &[]), Some(0));
    assert_eq!(yields(&folder.file(""), &["--hurry"]), Some(0));
}

#[test]
fn a_node_runs_as_long_as_it_has_its_page_whatever_process_has_its_number() {
    let (folder, made) = (Folder::new(), Log::with_commands(10));
    let words = live(&folder.0, &made, made.tail.position);
    let path = folder.file("");
    let runs = || ["info", "counters"].map(|verb| json(&[verb, &path]).0[0]["running"].clone());
    let name = format!("hot/{SHARED_WORDS_FILE}");
    let names = |process: u64| {
        folder.change(&name, |page| page[PROCESS].copy_from_slice(&process.to_le_bytes()));
    };
    names(u32::MAX.into());
    assert_eq!(runs(), [true; 2], "in a container of its own");
    drop(words);
    names(std::process::id().into());
    // A program that another test starts just now has a copy of this one's memory for a moment.
    let ended = (0..100).any(|_| runs() == [false; 2]);
    assert!(ended, "its number is another's by now");
}

#[test]
fn an_entry_that_a_node_is_writing_is_not_torn_until_the_node_is_dead() {
    let (folder, mut made) = (Folder::new(), Log::with_commands(10));
    let (end, commit) = (made.tail, made.position_of(8));
    made.command(2, 11, b"its length is written last");
    let words = live(&folder.0, &made, commit);
    made.write_sealed(&folder.0, end, end, commit);
    folder.change(FIRST, |file| file[offset(end.position)..][..4].fill(0));
    std::fs::copy(folder.0.join(FIRST), folder.0.join("hot").join(FIRST)).unwrap();
    words.words().verified.store(end.position.0, Ordering::Release);
    let path = folder.file("");
    let verify = || json(&["verify", "--uncommitted", &path]);
    let (passes, code) = verify();
    assert_eq!((code, &passes[1]["last_sequence"]), (0, &12.into()), "{passes:?}");
    assert_eq!(passes[1]["stopped_at"], Value::Null);
    assert_eq!(sequences(&["tail", "-n", "2", "--uncommitted", &path]), [11, 12]);
    let lacking = log(&["get", "--uncommitted", &path, "13"]);
    assert_eq!(err(&lacking), "quorate-log: the entry is not in this log\n");
    drop(words);
    assert!((0..100).any(|_| verify().0[0]["problem"] == "torn"));
}

#[test]
fn slow_reader_stops_at_the_initial_end_of_the_log() {
    let (folder, made) = (Folder::new(), Log::with_commands(20_000));
    let words = live(&folder.0, &made, made.position_of(10_001));
    let mut dump = Command::new(env!("CARGO_BIN_EXE_quorate-log"));
    // Otherwise it would wait until the other tests leave a core idle.
    dump.args(["dump", "--hurry", "--json", &folder.file("")]);
    let mut child = dump.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    // It has begun, and cannot get far: a pipe holds little.
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    lines.next();
    words.words().commit.store(made.tail.position.0, Ordering::Release);
    assert_eq!(1 + lines.count(), 10_000);
    assert!(child.wait().unwrap().success());
}

/// Entries 1 to 12 are committed and 13 to 22 are shown; then a new leader's log, with so many commands, takes their place.
fn follow_through_a_cut(commands: u64) {
    let (folder, before) = (Folder::new(), Log::with_commands(20));
    let commit = before.position_of(13);
    let words = live(&folder.0, &before, commit);
    let mut child = Command::new(env!("CARGO_BIN_EXE_quorate-log"))
        .args(["tail", "-f", "-n", "1", "--uncommitted", "--json", &folder.file("")])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let (lines, (sender, receiver)) =
        (BufReader::new(child.stdout.take().unwrap()), mpsc::channel());
    thread::spawn(move || lines.lines().try_for_each(|line| sender.send(line.unwrap())));
    let next = || {
        let line = receiver.recv_timeout(Duration::from_secs(20));
        line.map_or(Value::Null, |line| serde_json::from_str(&line).unwrap())
    };
    let first = next();
    let signal = |name: &str| Command::new("kill").args([name, &child.id().to_string()]).status();
    let mut after = Log::with_commands(12);
    after.start_term(2);
    (13..13 + commands).for_each(|number| after.command(2, number, b"of the new leader's time"));
    signal("-STOP").unwrap();
    go_on(&folder.0, &words, &after, commit);
    signal("-CONT").unwrap();
    let cut = next();
    let again = (13..=after.tail.sequence.0).map(|_| next()).take_while(|line| !line.is_null());
    let again: Vec<_> =
        again.map(|line| (line["sequence"].clone(), line["term"].clone())).collect();
    child.kill().unwrap();
    child.wait().unwrap();
    assert_eq!(first["sequence"], 22);
    let range = (cut["from"].as_u64(), cut["to"].as_u64());
    assert_eq!(cut["problem"], "cut", "{cut}");
    assert_eq!(range, (Some(commit.0), Some(before.tail.position.0)));
    let entry = |sequence: u64| (sequence.into(), (1 + u64::from(sequence > 14)).into());
    assert_eq!(again, (13..=after.tail.sequence.0).map(entry).collect::<Vec<_>>());
}

#[test]
fn following_reports_a_truncation() {
    follow_through_a_cut(0);
}

#[test]
fn following_reports_a_truncation_after_the_log_has_regrown() {
    follow_through_a_cut(30);
}
