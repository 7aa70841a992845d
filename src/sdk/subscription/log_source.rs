//! Reads the committed log for one subscriber.
//!
//! An entry's message is its position (8 bytes, little-endian), its header and its payload. The
//! message's number is the entry's sequence number.

use core::fmt::Display;
use std::path::Path;

use zerocopy::{FromBytes, IntoBytes};

use quorate_base::frame::lineage::Stamp;
use quorate_base::frame::{FRAME_VERSION, FrameHeader, Kind, Predecessor};
use quorate_base::types::Position;
use quorate_io::log_reader::{LogReader, ReadOptions};
use quorate_journal::segment::reader::{Cause, Found};
use quorate_subscription::delivery::LogFeed;
use quorate_subscription::notice::Refusal;

/// The most log bytes that one call reads, including those that it skips to reach its start.
const SCAN_BYTES_MAX: u64 = 1024 * 1024;

pub struct LogSource {
    reader: LogReader,
    /// Earlier entries are skipped.
    first: u64,
}

impl LogSource {
    pub fn open(data_dir: &Path) -> Result<Self, Refusal> {
        let reader = LogReader::open(data_dir, ReadOptions::default()).map_err(unreadable)?;
        Ok(Self { reader, first: 0 })
    }

    /// What precedes each committed segment.
    fn starts(&self) -> impl Iterator<Item = Predecessor> {
        let headers = self.reader.segments().iter().filter_map(|segment| segment.header.ok());
        headers.map(|header| header.before).filter(|start| start.position <= self.reader.limit())
    }
}

impl LogFeed for LogSource {
    fn oldest(&self) -> u64 {
        self.starts().next().unwrap_or_else(|| self.reader.before()).sequence.0 + 1
    }

    fn seek(&mut self, first: u64) {
        self.first = first;
        let start = self.starts().take_while(|start| start.sequence.0 < first).last();
        if let Some(start) = start {
            self.reader.restart(start);
        }
    }

    fn has_more(&self, applied: u64) -> bool {
        let before = self.reader.before();
        before.sequence.0 < applied && before.position < self.reader.limit()
    }

    fn read(
        &mut self,
        applied: u64,
        budget: usize,
        push: &mut dyn FnMut(Stamp, &[u8]),
    ) -> Result<usize, Refusal> {
        self.reader.keep_up().map_err(unreadable)?;
        let end = self.reader.before().position.plus(SCAN_BYTES_MAX);
        let (mut count, mut bytes, mut message) = (0, 0, Vec::new());
        while bytes < budget && self.reader.before().position < end && self.has_more(applied) {
            let found = match self.reader.next_frame() {
                Ok(Some(found)) => found,
                Ok(None) => break,
                Err(failure) if matches!(failure.cause, Cause::Gone(_)) => {
                    self.reader.refresh().map_err(unreadable)?;
                    return Err(Refusal::too_old(self.oldest()));
                }
                Err(failure) => return Err(unreadable(failure)),
            };
            if found.header.kind() != Some(Kind::Padding) && found.header.sequence().0 >= self.first
            {
                message.clear();
                message.extend_from_slice(&found.position.0.to_le_bytes());
                let header = FrameHeader { version: FRAME_VERSION.into(), ..found.header };
                message.extend_from_slice(header.as_bytes());
                message.extend_from_slice(found.payload);
                push(stamp(&found), &message);
                (count, bytes) = (count + 1, bytes + message.len());
            }
        }
        Ok(count)
    }
}

/// Decodes a message of the log.
pub(super) fn entry(message: &[u8]) -> Option<Found<'_>> {
    let (&position, rest) = message.split_first_chunk()?;
    let (header, payload) = FrameHeader::read_from_prefix(rest).ok()?;
    Some(Found { position: Position(u64::from_le_bytes(position)), header, payload })
}

pub(super) fn stamp(entry: &Found<'_>) -> Stamp {
    Stamp { sequence: entry.header.sequence(), time: entry.header.timestamp() }
}

fn unreadable(error: impl Display) -> Refusal {
    Refusal::unavailable(format!("the node cannot read its log: {error}"))
}
