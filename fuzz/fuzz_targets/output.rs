//! Output segments and index files: no content causes a panic or prevents a start, and what a
//! store serves is numbered without a gap.
#![no_main]

use std::sync::Arc;

use libfuzzer_sys::fuzz_target;
use quorate::frame::crc::crc32c;
use quorate::journal::output::by_entry::StoredMessages;
use quorate::journal::output::inspect::inspect;
use quorate::journal::output::{
    Cursor, OutputRetention, OutputSettings, OutputStore, QueueWakers, output_segment_name,
};
use quorate::journal::storage::memory_disk::MemoryDisk;
use quorate::limits::SEGMENT_BYTES_MIN;
use quorate::link::NoWake;
use quorate::types::{GroupId, Position, Sequence};

const BLOCK_HEADER_BYTES: usize = 72;
const STREAM_ENTRY_BYTES: usize = 40;
const RUN_HEADER_BYTES: usize = 24;

fn field(bytes: &[u8], at: usize) -> Option<usize> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize)
}

fn set_crc(record: &mut [u8]) {
    let crc = crc32c(0, &record[4..]);
    record[..4].copy_from_slice(&crc.to_le_bytes());
}

/// Corrects the checksums, so that mutations reach the checks behind them.
fn correct(mut bytes: &mut [u8]) -> Option<()> {
    loop {
        let (block, rest) = bytes.split_at_mut_checked(field(bytes, 12)?)?;
        let table_end = BLOCK_HEADER_BYTES + field(block, 68)? * STREAM_ENTRY_BYTES;
        let (header, mut runs) = block.split_at_mut_checked(table_end)?;
        set_crc(header);
        while !runs.is_empty() {
            let (run, later) = runs.split_at_mut_checked(RUN_HEADER_BYTES + field(runs, 20)?)?;
            set_crc(run);
            runs = later;
        }
        bytes = rest;
    }
}

fn read_by_entry(disk: &MemoryDisk) -> Option<()> {
    let mut stored = StoredMessages::open(disk.clone(), GroupId(1));
    let mut from = Sequence(0);
    loop {
        let stamp = stored.next_from(from)?.stamp;
        assert!(stamp.sequence >= from);
        assert!(stored.of(stamp).is_some_and(|messages| !messages.is_empty()));
        from = Sequence(stamp.sequence.0.checked_add(1)?);
    }
}

fuzz_target!(|input: &[u8]| {
    let disk = MemoryDisk::new();
    // Each part is one segment.
    for (number, part) in input.split(|&byte| byte == b'|').take(3).enumerate() {
        let mut bytes = part.to_vec();
        correct(&mut bytes);
        disk.put(&output_segment_name(number as u64), &bytes);
    }
    read_by_entry(&disk);
    let found = inspect(&disk, |_, _, _| true).expect("the disk works");
    let mut settings = OutputSettings::new(GroupId(1), OutputRetention::default());
    (settings.queue_bytes, settings.entry_bytes) = (4096, 1024);
    let wakers = QueueWakers { core: Arc::new(NoWake), writer: Arc::new(NoWake) };
    let opened = OutputStore::open(&disk, settings, wakers, (SEGMENT_BYTES_MIN, Position(1 << 40)));
    let mut reader = opened.expect("corruption does not prevent a start").0.reader();
    for &stream in found.streams.keys() {
        let Ok((mut next, _)) = reader.bounds(stream) else { continue };
        let mut cursor = Cursor::new(stream, next);
        let mut check = |number: u64, _: &[u8]| {
            assert_eq!(number, next);
            next = number.wrapping_add(1);
        };
        while reader.read(&mut cursor, 100, &mut check).is_ok_and(|count| count > 0) {}
    }
});
