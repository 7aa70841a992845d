//! The frames with which an edge copies the cluster's log. It requests a piece, and the leader replies
//! with committed bytes.

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::copier::COPY_PIECE_BYTES;
use super::wire::{EdgeFrameError, HandoffFrame};
use quorate_base::limits::LOG_MAX;
use quorate_base::types::{Chain, Position};

/// The length of the prefix of a segment's header page that describes where a log begins.
pub const LOG_START_BYTES: usize = 128;

/// The edge's request for a piece, on the wire.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct WantFrame {
    /// The common header. `number` is the first position wanted.
    pub head: HandoffFrame,
    /// In the first request of a connection, the checksum of the entry that ends there. Otherwise 0.
    pub chain: U32,
    /// The maximum size of the piece, in bytes.
    pub at_most: U32,
}

/// The fixed part of the leader's reply. The piece follows it.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct LogFrame {
    /// The common header. `number` is the position of the piece.
    pub head: HandoffFrame,
    /// The end of the log that is both committed and on the leader's disk.
    pub end: U64,
}

const _: () = assert!(size_of::<WantFrame>() == 24 && size_of::<LogFrame>() == 24);
/// Longest frame with a piece, bytes.
pub(super) const LOG_FRAME_BYTES_MAX: usize = size_of::<LogFrame>() + COPY_PIECE_BYTES.1;
const _: () = assert!(LOG_FRAME_BYTES_MAX <= u16::MAX as usize);

/// Where the edge's copy of the log ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Here {
    /// The copy is empty.
    Nothing,
    /// At an entry with this checksum. The leader must check that its log has the same entry.
    Entry(Position, Chain),
    /// At the end of a piece from the same leader, so no check is needed.
    Piece(Position),
}

/// An edge's request for a piece of the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogWant {
    /// The end of the edge's copy, where the piece should start.
    pub here: Here,
    /// The maximum size of the piece, in bytes.
    pub at_most: usize,
}

/// The leader's reply to a request for a piece.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogPiece {
    /// The position of the piece.
    pub from: Position,
    /// The end of the log that the leader could serve when it replied.
    pub end: Position,
    /// The copy must restart at `from`, because the log no longer has the edge's last entry or what
    /// follows it.
    pub begins: bool,
    /// The log bytes. If `begins` is set, the start of a segment's header page instead.
    pub bytes: Vec<u8>,
}

/// Checks that a number is a valid log position.
fn position(number: u64) -> Result<Position, EdgeFrameError> {
    (number < LOG_MAX).then_some(Position(number)).ok_or(EdgeFrameError("position"))
}

impl LogWant {
    /// The `facts` and `number` fields of the header.
    pub(super) const fn facts(&self) -> (u8, u64) {
        match self.here {
            Here::Piece(at) => (0, at.0),
            Here::Entry(at, _) => (1, at.0),
            Here::Nothing => (2, 0),
        }
    }

    pub(super) fn append(&self, head: HandoffFrame, to: &mut Vec<u8>) {
        let chain = if let Here::Entry(_, chain) = self.here { chain.0 } else { 0 };
        let at_most = U32::new(self.at_most as u32);
        to.extend_from_slice(WantFrame { head, chain: chain.into(), at_most }.as_bytes());
    }

    pub(super) fn read(bytes: &[u8]) -> Result<Self, EdgeFrameError> {
        let frame = WantFrame::read_from_bytes(bytes).map_err(|_| EdgeFrameError("length"))?;
        let (chain, at) = (frame.chain.get(), position(frame.head.number.get())?);
        let here = match frame.head.facts {
            0 if chain == 0 => Here::Piece(at),
            1 => Here::Entry(at, Chain(chain)),
            2 if (chain, at) == (0, Position(0)) => Here::Nothing,
            _ => return Err(EdgeFrameError("facts")),
        };
        let (at_most, (least, most)) = (frame.at_most.get() as usize, COPY_PIECE_BYTES);
        let fits = (least..=most).contains(&at_most);
        fits.then_some(Self { here, at_most }).ok_or(EdgeFrameError("at_most"))
    }
}

impl LogPiece {
    pub(super) fn append(&self, head: HandoffFrame, to: &mut Vec<u8>) {
        to.extend_from_slice(LogFrame { head, end: self.end.0.into() }.as_bytes());
        to.extend_from_slice(&self.bytes);
    }

    pub(super) fn read(bytes: &[u8]) -> Result<Self, EdgeFrameError> {
        let (frame, bytes) =
            LogFrame::read_from_prefix(bytes).map_err(|_| EdgeFrameError("length"))?;
        let (from, end) = (position(frame.head.number.get())?, position(frame.end.get())?);
        let begins = match frame.head.facts {
            0 => false,
            1 if bytes.len() == LOG_START_BYTES => true,
            _ => return Err(EdgeFrameError("facts")),
        };
        Ok(Self { from, end, begins, bytes: bytes.to_vec() })
    }
}
