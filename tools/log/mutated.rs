//! Runs the subcommands on randomly corrupted logs, all within one process. None may panic, hang,
//! write to the log, or return an exit code above 3.
//!
//! `QUORATE_MUTATIONS=40000 cargo test --bin quorate-log mutated` tests that many logs, with about
//! 30 calls each. `QUORATE_MUTATIONS_FROM` sets the first seed.
#![allow(clippy::unwrap_used)] // a test that cannot go on has failed

use std::backtrace::Backtrace;
use std::fs;
use std::io::Write as _;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use clap::Parser;

use quorate::io::disk::files::FileDisk;
use quorate::journal::segment::header::{Content, SegmentHeader};
use quorate::journal::snapshot::{SnapshotWriter, Stamp};
use quorate::service::built_in::book::BookLimits;
use quorate::service::{BuiltIn, ServiceKind};
use quorate::session::{State, StateLimits};
use quorate::stream::prng::Prng;

use crate::Cli;
use crate::log_files::{Folder, GENERATION, GROUP, Log, NINE, write_state};

/// A call normally takes milliseconds, so one that takes this long counts as hung.
const HANGS: Duration = Duration::from_secs(60);
const ROUNDS: u64 = 4;
/// The environment variable that names the file to which the child process reports.
const REPORT: &str = "QUORATE_MUTATIONS_REPORT";
const SAVED: &str = "quarantine/00000001-0000000000000000-0000000000010000.qlog";

const CALLS: &[&[&str]] = &[
    &["info"],
    &["ls"],
    &["dump", "-r", "--uncommitted"],
    &["dump", "--since", "2026-11-22T09:00:00.05Z", "--text", "9", "--service", "book"],
    &["tail", "-n", "3"],
    &["get", "70"],
    &["find", "--time", "2026-11-22T09:00:00.09Z"],
    &["grep", "9$", "--uncommitted", "--jobs", "2"],
    &["verify", "--uncommitted", "--jobs", "1"],
    &["hash", "--every", "10"],
    &["stats", "--uncommitted", "--jobs", "1"],
    &["gaps"],
    &["terms"],
    &["sessions"],
    &["snapshots", "--deep"],
    &["members"],
    &["locations"],
    &["loss"],
    &["events"],
    &["trace", "70"],
    &["latency"],
    &["schema"],
    &["retention", "--size", "1"],
    &["export", "--uncommitted"],
    &["export", "--format", "pcap"],
    &["diff", "WHOLE"],
    &["slice", "/dev/null/none", "--uncommitted"],
    &["replay", "--service", "echo", "--uncommitted", "--replies"],
    &["tui", "--keys", "g<pgdn><enter><esc>s70<enter>", "--uncommitted"],
    &["repair"],
    &["truncate", "--after", "70", "--below-commit"],
];

/// Draws indices.
struct Draw(Prng);

impl Draw {
    fn below(&mut self, end: usize) -> usize {
        self.0.below(end as u64) as usize
    }
}

/// Corrupts a file's content in one random way.
fn mutate(draw: &mut Draw, bytes: &mut Vec<u8>) {
    let whole = bytes.len();
    let (at, length) = (draw.below(whole), 1 + draw.below(300));
    let end = whole.min(at + length);
    match draw.below(7) {
        0 => bytes.truncate(at),
        1 => bytes[at] ^= 1 << draw.below(8),
        2 => bytes[at..end].fill(0),
        3 => bytes[at..end].fill(0xFF),
        // Write an extreme value at an aligned offset, where headers and frames keep their numbers.
        4 => {
            let value = [0, 1, u64::MAX, u64::MAX - 31, 1 << 63][draw.below(5)];
            let at = at / 8 * 8;
            let end = whole.min(at + 8);
            bytes[at..end].copy_from_slice(&value.to_le_bytes()[..end - at]);
        }
        5 => {
            let from = draw.below(whole) / 32 * 32;
            let copied = bytes[from..whole.min(from + length)].to_vec();
            let at = at.min(whole - copied.len());
            bytes[at..][..copied.len()].copy_from_slice(&copied);
        }
        _ => {
            // In the header page, where the checksum is checked first.
            let at = draw.below(whole.min(4096));
            bytes[at] = draw.below(256) as u8;
        }
    }
}

/// An intact data directory with two segments, a node state, a snapshot, a quarantine file and
/// events.
fn whole() -> (Folder, Vec<(String, Vec<u8>)>) {
    let (folder, mut made) = (Folder::new(), Log::with_commands(20));
    (21..=120).for_each(|number| made.command(2, number, &[b'0' + (number % 10) as u8; 700]));
    made.write(&folder.0, made.tail.position);
    write_state(&folder.0);
    let disk = FileDisk::open(&folder.0).unwrap();
    let before = made.before(60);
    let mut pace = |_| Ok(());
    let mut writer = SnapshotWriter::create(&disk, before, &mut pace).unwrap();
    let service = BuiltIn::new(ServiceKind::Echo, BookLimits::default());
    State::new(service, StateLimits::default()).snapshot(&mut writer).unwrap();
    let stamp = Stamp {
        group: GROUP,
        generation: GENERATION,
        before,
        time: quorate::types::Timestamp(NINE),
        state_hash: 0,
        service: "echo".to_owned(),
        service_version: 1,
        state_bytes: 0,
        blocks_crc: 0,
    };
    writer.finish(stamp).unwrap();
    drop(disk);
    fs::create_dir_all(folder.0.join("quarantine")).unwrap();
    let header = SegmentHeader { content: Content::Quarantine, ..made.header(0) };
    let saved = [&header.encode()[..], &made.bytes[..5000]].concat();
    fs::write(folder.0.join(SAVED), saved).unwrap();
    let event =
        r#"{"time":"2026-11-22T09:00:00.5Z","node":2,"code":"Q-1107","text":"the disk is full"}"#;
    fs::write(folder.0.join("events.jsonl"), format!("{event}\n{event}\n")).unwrap();
    let all = files(&folder);
    assert!(all.len() > 5, "{:?}", all.iter().map(|(name, _)| name).collect::<Vec<_>>());
    (folder, all)
}

/// Files of a folder and of those in it.
fn files(folder: &Folder) -> Vec<(String, Vec<u8>)> {
    let mut files = Vec::new();
    let mut folders = vec![folder.0.clone()];
    while let Some(next) = folders.pop() {
        for entry in fs::read_dir(next).unwrap().map(Result::unwrap) {
            if entry.path().is_dir() {
                folders.push(entry.path());
                continue;
            }
            let name = entry.path().strip_prefix(&folder.0).unwrap().to_str().unwrap().to_owned();
            files.push((name, fs::read(entry.path()).unwrap()));
        }
    }
    files.sort();
    files
}

fn setting(name: &str, unless_set: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(unless_set)
}

#[test]
fn no_mutation_of_a_log_makes_a_verb_panic_hang_or_write() {
    if let Ok(report) = std::env::var(REPORT) {
        return call_every_verb(fs::File::create(report).unwrap());
    }
    // Run this test again in a child process, so that the output of the subcommands can be
    // discarded.
    let folder = Folder::new();
    let report = folder.file("report");
    let ended = Command::new(std::env::current_exe().unwrap())
        .args(["mutated::no_mutation_of_a_log_makes_a_verb_panic_hang_or_write", "--exact"])
        .arg("--nocapture")
        .env(REPORT, &report)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .unwrap();
    let told = fs::read_to_string(report).unwrap_or_default();
    assert!(ended.success() && told.ends_with("calls\n"), "{told}");
    println!("{told}");
}

fn call_every_verb(mut report: fs::File) {
    let call = Arc::new(Mutex::new((String::new(), Instant::now())));
    let (under_way, last_words) = (Arc::clone(&call), report.try_clone().unwrap());
    std::panic::set_hook(Box::new(move |panic| {
        let call = under_way.lock().map(|call| call.0.clone()).unwrap_or_default();
        let _ = writeln!(&last_words, "{call}: {panic}\n{}", Backtrace::force_capture());
    }));
    let under_way = Arc::clone(&call);
    std::thread::spawn(move || {
        while under_way.lock().unwrap().1.elapsed() < HANGS {
            std::thread::sleep(Duration::from_secs(1));
        }
        // Panic so that the hook reports the hung call. That would end only this thread, so exit
        // afterwards.
        drop(std::panic::catch_unwind(|| panic!("it does not end")));
        std::process::exit(1);
    });
    let (unharmed, all) = whole();
    let folder = Folder::new();
    for name in ["quarantine", "snapshots"] {
        fs::create_dir(folder.0.join(name)).unwrap();
    }
    let path = folder.file("");
    let from = setting("QUORATE_MUTATIONS_FROM", 0);
    let mut calls = 0_u64;
    let mut times = vec![Duration::ZERO; CALLS.len()];
    for seed in from..from + setting("QUORATE_MUTATIONS", ROUNDS) {
        let (mut draw, mut mutated) = (Draw(Prng::new(seed)), all.clone());
        for _ in 0..=draw.below(3) {
            // Most of what is read is in the segments.
            let segments = mutated.iter().position(|(name, _)| !name.starts_with("00")).unwrap();
            let end = if draw.below(4) == 0 { mutated.len() } else { segments };
            let (_, bytes) = &mut mutated[draw.below(end)];
            if !bytes.is_empty() {
                mutate(&mut draw, bytes);
            }
        }
        for (name, bytes) in &mutated {
            fs::write(folder.0.join(name), bytes).unwrap();
        }
        for (number, words) in CALLS.iter().enumerate() {
            // These take as long as all the others together, because a service state allocates all
            // its memory at the start.
            if ["replay", "tui"].contains(&words[0]) && seed % 16 > 0 {
                continue;
            }
            let json = if draw.below(2) == 0 { &["--json"][..] } else { &[] };
            let whole = unharmed.file("");
            let more = words[1..].iter().map(|word| if *word == "WHOLE" { &*whole } else { *word });
            let args = ["quorate-log", words[0], &*path].into_iter().chain(more);
            let args: Vec<_> = args.chain(json.iter().copied()).collect();
            let begun = Instant::now();
            *call.lock().unwrap() = (format!("seed {seed}: {}", args.join(" ")), begun);
            crate::offer_parsers();
            let code = crate::run(Cli::try_parse_from(&args).unwrap());
            times[number] += begun.elapsed();
            assert!(code <= 3, "exit code {code}");
            calls += 1;
        }
        assert!(files(&folder) == mutated, "something was written");
    }
    for (words, time) in CALLS.iter().zip(times) {
        writeln!(report, "{time:>12.1?} {}", words.join(" ")).unwrap();
    }
    writeln!(report, "{calls} calls").unwrap();
}
