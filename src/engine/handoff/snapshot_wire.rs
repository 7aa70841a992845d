//! The frames with which an edge copies a snapshot, so that its copy of the log yields the state.

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, IntoBytes};

use super::copier::COPY_PIECE_BYTES;
use super::wire::{EdgeFrameError, HandoffFrame};
use quorate_base::limits::LOG_MAX;
use quorate_base::types::Position;

/// A snapshot is named by its position `at`.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs)] // the variants describe their fields
pub enum SnapshotMessage {
    /// From the node: the edge may send requests on this connection.
    Available,
    /// From the edge: a request for bytes of a snapshot's file. Position 0 asks for an offer.
    Want { at: Position, offset: u64, at_most: usize },
    /// From the node: its newest snapshot, or position 0 if it has none. `bytes` are the start of the
    /// header of that position's segment, and then the replay settings as text.
    Offer { at: Position, file_bytes: u64, bytes: Vec<u8> },
    /// From the node: the requested bytes.
    Piece { at: Position, offset: u64, bytes: Vec<u8> },
}

impl SnapshotMessage {
    /// The `facts` and `number` fields of the header.
    pub(super) const fn facts(&self) -> (u8, u64) {
        match self {
            Self::Available => (0, 0),
            Self::Want { at, .. } => (1, at.0),
            Self::Offer { at, .. } => (2, at.0),
            Self::Piece { at, .. } => (3, at.0),
        }
    }

    pub(super) fn append(&self, head: HandoffFrame, to: &mut Vec<u8>) {
        to.extend_from_slice(head.as_bytes());
        match self {
            Self::Available => to.extend(0_u64.to_le_bytes()),
            Self::Want { offset, at_most, .. } => {
                to.extend(offset.to_le_bytes());
                to.extend((*at_most as u16).to_le_bytes());
            }
            Self::Offer { file_bytes: offset, bytes, .. } | Self::Piece { offset, bytes, .. } => {
                to.extend(offset.to_le_bytes());
                to.extend_from_slice(bytes);
            }
        }
    }

    pub(super) fn read(head: &HandoffFrame, body: &[u8]) -> Result<Self, EdgeFrameError> {
        let (offset, rest) = U64::read_from_prefix(body).map_err(|_| EdgeFrameError("length"))?;
        let offset = offset.get();
        let at = Position(head.number.get());
        if at.0.max(offset) >= LOG_MAX {
            return Err(EdgeFrameError("position"));
        }
        match (head.facts, rest) {
            (0, []) if at.0 == 0 && offset == 0 => Ok(Self::Available),
            (1, &[low, high]) => {
                let at_most = usize::from(u16::from_le_bytes([low, high]));
                let fits = (COPY_PIECE_BYTES.0..=COPY_PIECE_BYTES.1).contains(&at_most);
                fits.then_some(Self::Want { at, offset, at_most }).ok_or(EdgeFrameError("at_most"))
            }
            (2, _) => Ok(Self::Offer { at, file_bytes: offset, bytes: rest.to_vec() }),
            (3, _) => Ok(Self::Piece { at, offset, bytes: rest.to_vec() }),
            _ => Err(EdgeFrameError("facts")),
        }
    }
}
