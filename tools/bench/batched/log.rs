//! Ring buffers of equal records, and the log that is built on one.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use quorate::cli::failure::Failure;

use super::{Shape, failed};

/// As large as two segments of a node's hot tier.
const LOG_BYTES: usize = 32 << 20;
/// The log is copied to the file in writes of this size.
const WRITE_BYTES: usize = 256 << 10;
/// At this size the file is recycled, or else emptied so that every write allocates new pages.
const FILE_BYTES: u64 = 64 << 20;

/// A window of a byte stream. Its size is a multiple of the record size, so no record wraps.
pub(super) struct Ring {
    bytes: Vec<u8>,
    span: usize,
    /// The position after the last byte that was written.
    pub(super) end: u64,
}

impl Ring {
    /// A ring for `records` records of `span` bytes, with its pages already mapped.
    pub(super) fn new(span: usize, records: usize) -> Self {
        Self { bytes: vec![1; span * records], span, end: 0 }
    }

    /// The bytes from `from` up to `to` or the end of the buffer.
    pub(super) fn bytes(&mut self, from: u64, to: u64) -> &mut [u8] {
        let offset = from as usize % self.bytes.len();
        let rest = &mut self.bytes[offset..];
        let length = rest.len().min((to - from) as usize);
        &mut rest[..length]
    }

    /// Likewise, but only whole records.
    pub(super) fn records(&mut self, from: u64, to: u64) -> &mut [u8] {
        self.bytes(from, to - (to - from) % self.span as u64)
    }

    /// Appends the body of a datagram, which must continue the stream.
    pub(super) fn receive(&mut self, position: u64, mut body: &[u8]) -> Result<(), Failure> {
        if position != self.end {
            return Err(failed("a datagram was lost"));
        }
        while !body.is_empty() {
            let room = self.bytes(self.end, self.end + body.len() as u64);
            let (first, rest) = body.split_at(room.len());
            room.copy_from_slice(first);
            self.end += first.len() as u64;
            body = rest;
        }
        Ok(())
    }
}

/// The log in memory, and its copy in a file.
pub(super) struct Log {
    pub(super) ring: Ring,
    file: File,
    copied: u64,
    file_bytes: u64,
    recycles: bool,
}

impl Log {
    pub(super) fn create(shape: Shape, path: &Path) -> Result<Self, Failure> {
        let file = File::create(path).map_err(Failure::host("creating a file"))?;
        let ring = Ring::new(shape.frame_span(), LOG_BYTES / shape.frame_span());
        Ok(Self { ring, file, copied: 0, file_bytes: 0, recycles: shape.is_packed() })
    }

    /// Copies the whole blocks that the file lacks. It never syncs.
    pub(super) fn copy(&mut self) -> Result<(), Failure> {
        while self.copied + WRITE_BYTES as u64 <= self.ring.end {
            if self.file_bytes >= FILE_BYTES {
                if !self.recycles {
                    self.file.set_len(0).map_err(Failure::host("truncating a file"))?;
                }
                self.file_bytes = 0;
            }
            let block = self.ring.bytes(self.copied, self.copied + WRITE_BYTES as u64);
            let written = self.file.write_all_at(block, self.file_bytes);
            written.map_err(Failure::host("writing a file"))?;
            self.copied += block.len() as u64;
            self.file_bytes += block.len() as u64;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ring_returns_whole_records_across_its_end_and_detects_gaps() {
        let mut ring = Ring::new(4, 2);
        ring.receive(0, b"aaaabb").expect("in order");
        assert_eq!(ring.records(0, 6), b"aaaa");
        ring.receive(6, b"bbcccc").expect("in order");
        assert_eq!(ring.records(4, 12), b"bbbb");
        assert_eq!(ring.records(8, 12), b"cccc");
        assert!(ring.receive(13, b"d").is_err());
    }
}
