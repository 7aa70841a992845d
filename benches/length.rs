//! What grows with the length of a log: a node's start after a kill, and looking for an entry with `quorate-log`.
//!
//! The log of a real node is made longer by segments with holes, of one entry each. The node takes a snapshot at its end, as
//! one that had written so much would have. Times are those of whole processes, with the files' pages in the cache.
//!
//! Informs only: the exit code is 0 whatever the figures are.
#![allow(clippy::unwrap_used)] // what cannot be measured is not worth going on for

#[path = "../tests/support/group.rs"]
mod group;

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use group::{Group, err};
use quorate::frame::{FrameHeader, Kind, Predecessor, crc};
use quorate::io::log_reader::{LogReader, ReadOptions};
use quorate::journal::segment::header::SegmentHeader;
use quorate::journal::segment::sync_marker::Seal;
use quorate::journal::segment_name;
use quorate::limits::{FRAME_HEADER_BYTES, SEGMENT_HEADER_BYTES};
use quorate::types::{Commit, Position, Timestamp};
use zerocopy::IntoBytes;

const MEBIBYTES: [u64; 4] = [1, 1 << 10, 10 << 10, 100 << 10];
const ROUNDS: usize = 7;
const PATIENCE: Duration = Duration::from_secs(120);

fn main() {
    println!("medians of {ROUNDS}, ms");
    println!("log, MiB    start      get     find     info     diff");
    for mebibytes in MEBIBYTES {
        let mut group = Group::start(
            1,
            "echo",
            &[
                "retention.size_bytes=0",
                "snapshot.interval_bytes=0",
                "snapshot.bytes_per_second=1024GiB",
            ],
        );
        group.client("length").load(1024, 976);
        group.stop(0);
        let _ = fs::remove_dir_all(group.hot(0));
        let (sequence, time) = lengthen(group.data(0), mebibytes << 20);
        start(&mut group);
        group.client("length").load(1, 32);
        let taken = group.run(0, "snapshot", &[]);
        assert!(taken.status.success(), "{}", err(&taken));
        let starts = median(|| {
            group.kill(0);
            start(&mut group)
        });
        group.stop(0);
        print!("{mebibytes:8} {starts:8.1}");
        let log = group.data(0).to_str().unwrap();
        let (sequence, time) = (sequence.to_string(), time.0.to_string());
        let calls: [&[&str]; 4] = [
            &["get", log, &sequence],
            &["find", log, "--time", &time],
            &["info", log],
            &["diff", log, log],
        ];
        for call in calls {
            print!(" {:8.1}", median(|| tool(call)));
        }
        println!();
    }
    not_durable();
}

/// A start that finds nearly all of the log in the hot tier alone: the file on the disk is put back to what it was.
fn not_durable() {
    const COMMANDS: u64 = 15 * 1024;
    const BYTES: usize = 16 * 1024;
    let mut group =
        Group::start(1, "echo", &["group.segment_bytes=256MiB", "snapshot.interval_bytes=0"]);
    let (file, early) = (group.data(0).join(segment_name(Position(0))), group.path().join("early"));
    let mut client = group.client("length");
    client.load(1, 32);
    fs::copy(&file, &early).unwrap();
    client.load(COMMANDS, BYTES);
    let end = group.word(0, "commit");
    group.kill(0);
    fs::rename(early, &file).unwrap();
    File::open(&file).unwrap().sync_all().unwrap();
    let (bytes, begun) = (fs::read(file).unwrap(), Instant::now());
    let bare = File::create(group.path().join("bare")).unwrap();
    bare.write_all_at(&bytes, 0).and_then(|()| bare.sync_data()).unwrap();
    println!("to write and sync a segment of 256 MiB: {:.2} s", begun.elapsed().as_secs_f64());
    let seconds = start(&mut group).as_secs_f64();
    assert!(group.word(0, "verified") >= end, "nothing is lost");
    let per_gibibyte = seconds * f64::from(1 << 30) / end as f64;
    println!(
        "a start with {} MiB that were not durable: {seconds:.2} s, {per_gibibyte:.2} s a GiB",
        end >> 20
    );
}

fn median(mut measure: impl FnMut() -> Duration) -> f64 {
    let mut times = [(); ROUNDS].map(|()| measure());
    times.sort_unstable();
    times[ROUNDS / 2].as_secs_f64() * 1e3
}

/// Until the node answers.
fn start(group: &mut Group) -> Duration {
    let begun = Instant::now();
    group.start_node(0);
    while group.status(0).is_none() {
        assert!(begun.elapsed() < PATIENCE, "{}", group.told(0));
        thread::sleep(Duration::from_millis(1));
    }
    begun.elapsed()
}

fn tool(arguments: &[&str]) -> Duration {
    let begun = Instant::now();
    let done = Command::new(env!("CARGO_BIN_EXE_quorate-log")).args(arguments).output().unwrap();
    assert!(done.status.success(), "{arguments:?}: {}", err(&done));
    begun.elapsed()
}

/// Makes a log `bytes` long; returns the sequence and time of an entry in the middle of what is new.
fn lengthen(data: &Path, bytes: u64) -> (u64, Timestamp) {
    let mut reader = LogReader::open(data, ReadOptions::default()).unwrap();
    let (first, seal) = (reader.segments()[0].header.unwrap(), reader.seal().unwrap());
    let (mut time, mut generation) = (Timestamp(0), first.generation);
    while let Some(found) = reader.next_frame().unwrap() {
        time = found.header.timestamp();
        generation = found.leadership(generation).map_or(generation, |of| of.generation);
    }
    let (mut tail, segment_bytes) = (reader.before(), first.segment_bytes);
    let half = bytes / segment_bytes / 2;
    let middle = (tail.sequence.0 + half, Timestamp(time.0 + half));
    while tail.position.0 < bytes {
        let base = tail.position.segment_base(segment_bytes);
        let path = data.join(segment_name(base));
        let file = File::options().write(true).create(true).truncate(false).open(path).unwrap();
        file.set_len(SEGMENT_HEADER_BYTES as u64 + segment_bytes).unwrap();
        if tail.position == base {
            file.write_all_at(&SegmentHeader { before: tail, generation, ..first }.encode(), 0)
                .unwrap();
        }
        time.0 += 1;
        for kind in [Kind::SnapshotMark, Kind::Padding] {
            let offset = tail.position.since(base);
            let header = empty_frame(tail, kind, segment_bytes - offset, time);
            file.write_all_at(header.as_bytes(), SEGMENT_HEADER_BYTES as u64 + offset).unwrap();
            tail = tail.after(&header);
        }
        if tail.position.0 >= bytes {
            let (number, known_commit) = (seal.number + 1, Commit(tail.position));
            let seal = Seal { number, certain: tail, claimed: tail, known_commit, ..seal };
            file.write_all_at(&seal.encode(first.group), seal.offset() as u64).unwrap();
        }
    }
    middle
}

/// One that carries nothing; padding takes the `room` that is left.
fn empty_frame(before: Predecessor, kind: Kind, room: u64, time: Timestamp) -> FrameHeader {
    let (length, sequence) = match kind {
        Kind::Padding => (room as u32, before.sequence),
        _ => (FRAME_HEADER_BYTES as u32, before.sequence.next()),
    };
    let mut header = FrameHeader::new(length, kind, before.term, sequence, time);
    header.crc.set(crc::chain(before.chain, &header, before.position, &[]).0);
    header
}
