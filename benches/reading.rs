//! Reading a log, as every verb of `quorate-log` does that goes through all of it, beside its floors on the same bytes: reading
//! them and doing nothing with them, and the chained checksums alone.
//!
//! The three take turns; the quickest round of each counts: what the code costs. Informs only: the exit code is 0 whatever the
//! ratios are.
#![allow(clippy::unwrap_used)] // what cannot go on has nothing to tell

#[path = "../tests/support/log_files/mod.rs"]
mod log_files;

use std::fs::File;
use std::hint::black_box;
use std::io::Read;
use std::path::Path;
use std::time::Instant;

use quorate::frame::{FrameHeader, crc};
use quorate::io::log_reader::{LogReader, ReadOptions};
use quorate::journal::segment_name;
use quorate::limits::{COMMAND_PREFIX_BYTES, FRAME_HEADER_BYTES, SEGMENT_HEADER_BYTES};
use quorate::types::{Chain, Position};
use zerocopy::FromBytes;

use log_files::{Folder, write_segments};

const COMMANDS: [usize; 4] = [8, 32, 256, 1024];
const SEGMENT_BYTES: u64 = 64 * 1024 * 1024;
const SEGMENTS: u64 = 4;
const ROUNDS: usize = 9;
/// Bytes that `cat` and the reader take at once.
const PIECE_BYTES: usize = 256 * 1024;

fn main() {
    println!(
        "a log of {} MiB in the page cache, GiB/s on one core",
        (SEGMENTS * SEGMENT_BYTES) >> 20
    );
    println!("command   frame  read only  checksums  whole log   beside checksums");
    for command in COMMANDS {
        let folder = Folder::new();
        let head = FRAME_HEADER_BYTES + COMMAND_PREFIX_BYTES;
        let frame = (head + command).next_multiple_of(32) as u64;
        let entries = SEGMENT_BYTES / frame - 1;
        write_segments(&folder.0, SEGMENT_BYTES, SEGMENTS, entries, &vec![b'x'; command]);
        let mut quickest = [f64::MAX; 3];
        for _ in 0..ROUNDS {
            for (subject, best) in [read_only, checksums, whole_log].iter().zip(&mut quickest) {
                let begun = Instant::now();
                black_box(subject(&folder.0));
                *best = best.min(begun.elapsed().as_secs_f64());
            }
        }
        let gibibytes = (SEGMENTS * entries * frame) as f64 / f64::from(1 << 30);
        let [read, floor, whole] = quickest.map(|seconds| gibibytes / seconds);
        let ratio = floor / whole;
        println!("{command:7} {frame:7} {read:10.2} {floor:10.2} {whole:10.2}   {ratio:10.2} x");
    }
}

fn segments(folder: &Path) -> impl Iterator<Item = (u64, File)> {
    let bases = (0..SEGMENTS).map(|number| number * SEGMENT_BYTES);
    bases.map(|base| (base, File::open(folder.join(segment_name(Position(base)))).unwrap()))
}

/// What `cat` does.
fn read_only(folder: &Path) -> u64 {
    let mut piece = vec![0; PIECE_BYTES];
    let mut bytes = 0;
    for (_, mut file) in segments(folder) {
        loop {
            match file.read(&mut piece).unwrap() {
                0 => break,
                read => bytes += read as u64,
            }
        }
    }
    bytes
}

/// Reads, and computes the checksum of every frame, believing its header.
fn checksums(folder: &Path) -> u64 {
    let mut piece = Vec::new();
    let (mut chain, mut frames) = (Chain(0), 0);
    for (base, mut file) in segments(folder) {
        file.read_exact(&mut [0; SEGMENT_HEADER_BYTES]).unwrap();
        let mut at = Position(base);
        piece.clear();
        loop {
            let held = piece.len();
            piece.resize(PIECE_BYTES, 0);
            let read = file.read(&mut piece[held..]).unwrap();
            piece.truncate(held + read);
            let mut rest = &piece[..];
            while let Ok((header, behind)) = FrameHeader::read_from_prefix(rest)
                && let Some(payload) =
                    behind.get(..(header.length() as usize).saturating_sub(FRAME_HEADER_BYTES))
                && let Some(next) = rest.get(header.span() as usize..)
            {
                chain = crc::chain(chain, &header, at, payload);
                (at, frames, rest) = (at.plus(header.span()), frames + 1, next);
            }
            let left = rest.len();
            let done = piece.len() - left;
            piece.drain(..done);
            // The padding at the end reaches further than a piece.
            if read == 0 || left == PIECE_BYTES {
                break;
            }
        }
    }
    black_box(chain);
    frames
}

/// What `verify`, `stats` and `grep` do before they do anything of their own.
fn whole_log(folder: &Path) -> u64 {
    let options = ReadOptions { uncommitted: true, ..ReadOptions::default() };
    let mut reader = LogReader::open(folder, options).unwrap();
    let mut frames = 0;
    while let Ok(Some(_)) = reader.next_frame() {
        frames += 1 + reader.held_frames().count() as u64;
    }
    frames
}
