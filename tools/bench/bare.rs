//! The baseline for a log append: write the header, copy the payload and compute the chained checksum,
//! frame after frame. Every benchmark of the log measures against this one definition.
//!
//! No log of this format can do less. The hot log also finds and clears the frame's space, and orders
//! its stores.

use quorate::frame::{FrameHeader, Kind, crc, span};
use quorate::journal::SegmentMemory;
use quorate::limits::FRAME_HEADER_BYTES;
use quorate::types::{Chain, Position, Sequence, Term, Timestamp};
use zerocopy::IntoBytes;

/// A writer that only stores frames. Its position and chain continue across segments.
pub(crate) struct Bare {
    position: Position,
    sequence: Sequence,
    chain: Chain,
}

impl Bare {
    pub(crate) fn new() -> Self {
        Self { position: Position(0), sequence: Sequence(0), chain: Chain(0) }
    }

    /// Stores the next frame, `offset` bytes into a segment's content, and returns the offset of the one after it.
    #[inline]
    pub(crate) fn append<M: SegmentMemory>(
        &mut self,
        memory: &mut M,
        offset: u64,
        payload: &[u8],
    ) -> u64 {
        let length = FRAME_HEADER_BYTES + payload.len();
        self.sequence = self.sequence.next();
        let frame = memory.bytes_mut(offset, length);
        let (head, body) = frame.split_at_mut(FRAME_HEADER_BYTES);
        body.copy_from_slice(payload);
        let time = Timestamp(self.sequence.0);
        let mut header =
            FrameHeader::new(length as u32, Kind::Command, Term(1), self.sequence, time);
        self.chain = crc::chain(self.chain, &header, self.position, body);
        header.crc = self.chain.0.into();
        head.copy_from_slice(header.as_bytes());
        let step = span(length as u32);
        self.position = self.position.plus(step);
        offset + step
    }

    /// The running checksum. It depends on every payload, so reading it keeps the work from being optimised out.
    pub(crate) fn chain(&self) -> Chain {
        self.chain
    }
}
