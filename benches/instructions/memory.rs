//! Memory of a segment that one thread uses: like a mapping, but that nobody else looks at it.

use quorate::frame::Predecessor;
use quorate::journal::SegmentMemory;
use quorate::journal::hot::{HeaderPage, HotLog, HotSettings};
use quorate::limits::{SEGMENT_BYTES_DEFAULT, SEGMENT_HEADER_BYTES, WINDOW_BYTES_DEFAULT};
use quorate::types::{Generation, GroupId, Position};

/// Header page, and payload.
#[derive(Debug)]
pub(crate) struct Memory {
    header: Vec<u8>,
    payload: Vec<u8>,
}

impl Memory {
    /// A fresh segment of the default size.
    pub(crate) fn new() -> Self {
        Self::of_size(SEGMENT_BYTES_DEFAULT)
    }

    pub(crate) fn of_size(bytes: u64) -> Self {
        let payload = vec![0; bytes as usize];
        Self { header: vec![0; SEGMENT_HEADER_BYTES], payload }
    }
}

impl SegmentMemory for Memory {
    fn payload_bytes(&self) -> u64 {
        self.payload.len() as u64
    }
    fn header_mut(&mut self) -> &mut [u8] {
        &mut self.header
    }
    fn bytes(&self, offset: u64, length: usize) -> &[u8] {
        &self.payload[offset as usize..][..length]
    }
    fn bytes_mut(&mut self, offset: u64, length: usize) -> &mut [u8] {
        &mut self.payload[offset as usize..][..length]
    }
    fn publish(&mut self, offset: u64, word: u32) {
        self.bytes_mut(offset, 4).copy_from_slice(&word.to_le_bytes());
    }
    fn publish_run(&mut self, offset: u64, word: u32, _bytes: u64) {
        self.publish(offset, word);
    }
    fn published(&self, offset: u64) -> u32 {
        let word = self.bytes(offset, 4).first_chunk().expect("four bytes were asked for");
        u32::from_le_bytes(*word)
    }
}

/// An empty log, which has one segment.
pub(crate) fn log(group: GroupId) -> HotLog<Memory> {
    let settings = HotSettings {
        segment_bytes: SEGMENT_BYTES_DEFAULT,
        window_bytes: WINDOW_BYTES_DEFAULT,
        group,
        generation: Generation::default(),
        header: HeaderPage::standard(),
        terms: Vec::new(),
    };
    let mut log = HotLog::new(settings, Predecessor::genesis(group));
    assert!(log.add_segment(Position(0), Memory::new()).is_ok(), "it is the first");
    log
}
