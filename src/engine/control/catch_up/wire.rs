//! The wire format of catch-up connections: frames of a header and a body under one checksum.
//!
//! The node that needs the log connects and sends requests, and the source answers on the same connection.
//! Every frame names its cluster, generation, sender and receiver, so a connection has no state and no
//! handshake. A frame's kind bounds its length before the body is read.

use std::sync::Arc;

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::{CatchUpAnswer, CatchUpRequest, MatchAnswer, RangeRequest, SnapshotRequest};
use quorate_base::frame::crc::crc32c;
use quorate_base::limits::{LANE_ORDER_BYTES_MAX, LANE_PIECE_BYTES};
use quorate_base::link::{MatchQuestion, MatchReply, Purpose, SnapshotPiece as Piece};
use quorate_base::types::{Chain, Commit, Generation, GroupId, Leadership, NodeId, Position, Term};

/// First two bytes of every frame: "Ql".
pub const LANE_MAGIC: u16 = u16::from_le_bytes(*b"Ql");
/// Version of the protocol.
pub const LANE_VERSION: u8 = 1;
/// Bytes of a frame's header.
pub const LANE_HEADER_BYTES: usize = 40;

const KIND_MATCH: u8 = 1;
const KIND_RANGE: u8 = 2;
const KIND_MATCHED: u8 = 3;
const KIND_BYTES: u8 = 4;
const KIND_GONE: u8 = 5;
const KIND_SNAPSHOT: u8 = 6;
const KIND_PART: u8 = 7;
const KIND_ORDER: u8 = 8;
const KIND_SAID: u8 = 9;
const KIND_OUTPUT_REQUEST: u8 = 10;
const KIND_OUTPUT_ANSWER: u8 = 11;

/// The highest accepted snapshot position. No log reaches it, and adding a segment's length cannot overflow.
const PART_POSITION_MAX: Position = Position(1 << 63);

const PURPOSE_LEADER_SYNC: u8 = 1;
const PURPOSE_CATCH_UP: u8 = 2;
const PURPOSE_REPAIR: u8 = 3;

const REPLY_ASK_LOWER: u8 = 0;
const REPLY_AGREED: u8 = 1;
const REPLY_UNKNOWN: u8 = 2;
const REPLY_GONE: u8 = 3;

/// The header of every frame.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct CatchUpHeader {
    /// [`LANE_MAGIC`].
    pub magic: U16,
    /// [`LANE_VERSION`].
    pub version: u8,
    /// 1 match question, 2 range request, 3 match answer, 4 bytes, 5 gone, 6 snapshot request, 7 part of a snapshot,
    /// 8 forwarded admin command, 9 its result, 10 output request, 11 its answer.
    pub kind: u8,
    /// The size of the body in bytes.
    pub length: U32,
    /// The cluster's group id.
    pub group: U64,
    /// The generation of the sender's current term.
    pub generation: U64,
    /// The sender's node id.
    pub from: U16,
    /// The receiver's node id.
    pub to: U16,
    /// CRC-32C of the header with zeros here, then of the body.
    pub checksum: U32,
    /// The requester's transfer number, or the number of an admin command.
    pub number: U64,
}

/// Body of a divergence question. It describes the requester's last entries at or below a leadership.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct MatchBody {
    /// The generation of those entries.
    pub generation: U64,
    /// Their end position.
    pub end: U64,
    /// The generation of the entries after them; 0 if there are none.
    pub next_generation: U64,
    /// The term of those entries.
    pub term: U32,
    /// The term of the entries after them.
    pub next_term: U32,
    /// The purpose of the transfer.
    pub purpose: WirePurpose,
}

/// Body of a range request.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct RangeBody {
    /// The start of the range.
    pub from: U64,
    /// The end of the range, exclusive.
    pub to: U64,
    /// The purpose of the transfer.
    pub purpose: WirePurpose,
}

/// The encoded purpose of a transfer.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct WirePurpose {
    /// For a catch-up, the generation of the leader that is followed; otherwise 0.
    pub generation: U64,
    /// For a catch-up, the term of that leader; otherwise 0.
    pub term: U32,
    /// 1 log sync, 2 catch-up, 3 repair of a corrupt segment.
    pub kind: u8,
    /// Always 0.
    pub reserved: [u8; 3],
}

/// Body of a match answer.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct MatchedBody {
    /// Agreed: the lower of the two ends. Gone: where the log begins.
    pub position: U64,
    /// Ask lower: generation to ask at or below.
    pub generation: U64,
    /// The end of the log that the source can serve.
    pub end: U64,
    /// Ask lower: term to ask at or below.
    pub term: U32,
    /// Agreed: the chain at `position`.
    pub chain: U32,
    /// 0 ask lower, 1 agreed, 2 unknown, 3 gone (purged).
    pub reply: u8,
    /// Always 0.
    pub reserved: [u8; 7],
}

/// The prefix of a body with log bytes.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct BytesBody {
    /// The position of the first byte.
    pub from: U64,
    /// The end of the log that the source can serve.
    pub end: U64,
    /// The source's commit position.
    pub committed: U64,
}

/// Body of the answer that a range is purged.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct GoneBody {
    /// The start of the source's log.
    pub first: U64,
}

/// Body of a request for a snapshot.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct SnapshotBody {
    /// Requests the newest snapshot at or below this position.
    pub at_most: U64,
    /// The offset of the first requested byte.
    pub from: U64,
}

/// The prefix of a body with bytes of a snapshot and of the log that leads up to it.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct PartBody {
    /// Position of the snapshot; 0: there is none.
    pub position: U64,
    /// The total size in bytes.
    pub total: U64,
    /// The offset of this piece.
    pub from: U64,
}

const _: () = assert!(size_of::<GoneBody>() == 8 && size_of::<SnapshotBody>() == 16);
const _: () = assert!(size_of::<PartBody>() == size_of::<BytesBody>());
const _: () = assert!(size_of::<CatchUpHeader>() == LANE_HEADER_BYTES);
const _: () = assert!(size_of::<MatchBody>() == 48 && size_of::<RangeBody>() == 32);
const _: () = assert!(size_of::<MatchedBody>() == 40 && size_of::<BytesBody>() == 24);

/// The size of the largest body.
pub const LANE_BODY_BYTES_MAX: usize = size_of::<BytesBody>() + LANE_PIECE_BYTES as usize;
/// The size of the largest catch-up request body.
pub const LANE_REQUEST_BYTES_MAX: usize = size_of::<MatchBody>();

/// One frame's contents.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CatchUpMessage {
    /// A catch-up request.
    Request(CatchUpRequest),
    /// The source's answer.
    Answer(CatchUpAnswer),
    /// An admin command, forwarded to the leader. It belongs to no transfer.
    Order {
        /// An id chosen by the forwarding node.
        number: u64,
        /// The user, a newline, and the command.
        text: String,
    },
    /// The result of a forwarded admin command.
    Said {
        /// The command's id.
        number: u64,
        /// One JSON object.
        text: String,
    },
    /// A request for output messages. Only a source that has announced support accepts it.
    OutputRequest {
        /// An id chosen by the requester.
        number: u64,
        /// The request, which the output store encodes.
        body: Vec<u8>,
    },
    /// The answer to [`CatchUpMessage::OutputRequest`].
    OutputAnswer {
        /// The request's id.
        number: u64,
        /// The answer, which the output store encodes.
        body: Vec<u8>,
    },
}

/// The end of a connection that is reading. It decides which kinds of frame are valid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadingEnd {
    /// The accepting end, which receives requests.
    Source,
    /// The connecting end, which receives answers.
    Asker,
}

/// This node's identity, which is written into frames and checked against them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CatchUpNodes {
    /// The cluster's group id.
    pub group: GroupId,
    /// This node.
    pub own: NodeId,
    /// The generation of this node's current term.
    pub generation: Generation,
}

/// Why a frame is rejected. Its connection is then closed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, thiserror::Error)]
pub enum CatchUpError {
    /// The magic number, kind, length or a field is invalid.
    #[error("not a catch-up message")]
    Garbage,
    /// The body is longer than its kind allows.
    #[error("the message is too long")]
    Oversize,
    /// The checksum does not match.
    #[error("the message has a wrong checksum")]
    Checksum,
    /// The frame has this other protocol version.
    #[error("protocol version {0}, this program speaks {LANE_VERSION}")]
    Version(u8),
    /// The frame belongs to this other cluster.
    #[error("the message is for cluster {:016x}", .0.0)]
    Group(GroupId),
    /// The frame belongs to this other generation.
    #[error("the message is from generation {0}")]
    Generation(Generation),
    /// The frame is addressed to this other node.
    #[error("the message is for node {0}")]
    Misdirected(NodeId),
}

/// A decoded frame.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CatchUpFrame {
    /// The sender.
    pub from: NodeId,
    /// The payload.
    pub message: CatchUpMessage,
    /// The encoded size, including the header.
    pub bytes: usize,
}

/// Decodes the frame at the start of `bytes`. Returns `None` if it is incomplete.
///
/// # Errors
/// [`CatchUpError`], possibly before the frame is complete. The rest of the stream is then unreadable.
pub fn decode(
    bytes: &[u8],
    end: ReadingEnd,
    nodes: &CatchUpNodes,
) -> Result<Option<CatchUpFrame>, CatchUpError> {
    let Ok((header, rest)) = CatchUpHeader::read_from_prefix(bytes) else { return Ok(None) };
    if header.magic.get() != LANE_MAGIC {
        return Err(CatchUpError::Garbage);
    }
    if header.version != LANE_VERSION {
        return Err(CatchUpError::Version(header.version));
    }
    let (least, most) = bounds(header.kind, end).ok_or(CatchUpError::Garbage)?;
    let length = header.length.get() as usize;
    if length > most {
        return Err(CatchUpError::Oversize);
    }
    if length < least {
        return Err(CatchUpError::Garbage);
    }
    let Some(body) = rest.get(..length) else { return Ok(None) };
    if checksum(&header, &[body]) != header.checksum.get() {
        return Err(CatchUpError::Checksum);
    }
    if header.group.get() != nodes.group.0 {
        return Err(CatchUpError::Group(GroupId(header.group.get())));
    }
    if header.to.get() != nodes.own.0 {
        return Err(CatchUpError::Misdirected(NodeId(header.to.get())));
    }
    let generation = Generation::from_u64(header.generation.get());
    // A node without data learns its generation from datagrams, and may first have to ask for their keys.
    let is_exempt = matches!(header.kind, KIND_ORDER | KIND_SAID)
        && [generation, nodes.generation].contains(&Generation::default());
    if generation != nodes.generation && !is_exempt {
        return Err(CatchUpError::Generation(generation));
    }
    let message = passed_on(&header, body).or_else(|| message(&header, body));
    let message = message.ok_or(CatchUpError::Garbage)?;
    let from = NodeId(header.from.get());
    Ok(Some(CatchUpFrame { from, message, bytes: LANE_HEADER_BYTES + length }))
}

/// The smallest and largest body of `kind`, or `None` if this end does not accept that kind.
const fn bounds(kind: u8, end: ReadingEnd) -> Option<(usize, usize)> {
    match (end, kind) {
        (ReadingEnd::Source, KIND_MATCH) => Some((size_of::<MatchBody>(), size_of::<MatchBody>())),
        (ReadingEnd::Source, KIND_RANGE) => Some((size_of::<RangeBody>(), size_of::<RangeBody>())),
        (ReadingEnd::Asker, KIND_MATCHED) => {
            Some((size_of::<MatchedBody>(), size_of::<MatchedBody>()))
        }
        (ReadingEnd::Asker, KIND_BYTES) => Some((size_of::<BytesBody>(), LANE_BODY_BYTES_MAX)),
        (ReadingEnd::Source, KIND_SNAPSHOT) => {
            Some((size_of::<SnapshotBody>(), size_of::<SnapshotBody>()))
        }
        (ReadingEnd::Asker, KIND_GONE) => Some((size_of::<GoneBody>(), size_of::<GoneBody>())),
        (ReadingEnd::Asker, KIND_PART) => Some((size_of::<PartBody>(), LANE_BODY_BYTES_MAX)),
        (ReadingEnd::Source, KIND_ORDER) => Some((1, LANE_ORDER_BYTES_MAX)),
        (ReadingEnd::Source, KIND_OUTPUT_REQUEST) => Some((1, LANE_REQUEST_BYTES_MAX)),
        (ReadingEnd::Asker, KIND_SAID | KIND_OUTPUT_ANSWER) => Some((1, LANE_BODY_BYTES_MAX)),
        _ => None,
    }
}

fn checksum(header: &CatchUpHeader, body: &[&[u8]]) -> u32 {
    let bare = CatchUpHeader { checksum: U32::new(0), ..*header };
    body.iter().fold(crc32c(0, bare.as_bytes()), |crc, part| crc32c(crc, part))
}

/// Decodes a forwarded admin command or its result.
fn passed_on(header: &CatchUpHeader, body: &[u8]) -> Option<CatchUpMessage> {
    let (number, text) = (header.number.get(), || String::from_utf8(body.to_vec()).ok());
    match header.kind {
        KIND_ORDER => Some(CatchUpMessage::Order { number, text: text()? }),
        KIND_SAID => Some(CatchUpMessage::Said { number, text: text()? }),
        _ => None,
    }
}

fn message(header: &CatchUpHeader, body: &[u8]) -> Option<CatchUpMessage> {
    let number = header.number.get();
    Some(match header.kind {
        KIND_OUTPUT_REQUEST => CatchUpMessage::OutputRequest { number, body: body.to_vec() },
        KIND_OUTPUT_ANSWER => CatchUpMessage::OutputAnswer { number, body: body.to_vec() },
        KIND_MATCH => {
            let body = MatchBody::read_from_bytes(body).ok()?;
            CatchUpMessage::Request(CatchUpRequest::Match(MatchQuestion {
                number,
                purpose: body.purpose.read()?,
                leadership: leadership(body.generation, body.term),
                end: Position(body.end.get()),
                next: Some(leadership(body.next_generation, body.next_term))
                    .filter(|next| *next > Leadership::default()),
            }))
        }
        KIND_RANGE => {
            let body = RangeBody::read_from_bytes(body).ok()?;
            let (from, to) = (Position(body.from.get()), Position(body.to.get()));
            let purpose = body.purpose.read()?;
            if from > to {
                return None;
            }
            let range = RangeRequest { number, purpose, from, to };
            CatchUpMessage::Request(CatchUpRequest::Range(range))
        }
        KIND_MATCHED => {
            let body = MatchedBody::read_from_bytes(body).ok()?;
            let reply = match body.reply {
                REPLY_ASK_LOWER => MatchReply::AskBelow(leadership(body.generation, body.term)),
                REPLY_AGREED => MatchReply::Agreed {
                    position: Position(body.position.get()),
                    chain: Chain(body.chain.get()),
                },
                REPLY_UNKNOWN => MatchReply::Unknown,
                REPLY_GONE => MatchReply::Gone(Position(body.position.get())),
                _ => return None,
            };
            let end = Position(body.end.get());
            CatchUpMessage::Answer(CatchUpAnswer::Match(MatchAnswer { number, reply, end }))
        }
        KIND_BYTES => {
            let (head, bytes) = BytesBody::read_from_prefix(body).ok()?;
            let from = Position(head.from.get());
            from.0.checked_add(bytes.len() as u64)?; // no log is that long
            CatchUpMessage::Answer(CatchUpAnswer::Bytes {
                number,
                from,
                end: Position(head.end.get()),
                committed: Commit(Position(head.committed.get())),
                bytes: Arc::from(bytes),
            })
        }
        KIND_GONE => {
            let body = GoneBody::read_from_bytes(body).ok()?;
            CatchUpMessage::Answer(CatchUpAnswer::Gone {
                number,
                first: Position(body.first.get()),
            })
        }
        KIND_SNAPSHOT => {
            let body = SnapshotBody::read_from_bytes(body).ok()?;
            let (at_most, from) = (Position(body.at_most.get()), body.from.get());
            CatchUpMessage::Request(CatchUpRequest::Snapshot(SnapshotRequest {
                number,
                at_most,
                from,
            }))
        }
        KIND_PART => {
            let (head, bytes) = PartBody::read_from_prefix(body).ok()?;
            let (total, from) = (head.total.get(), head.from.get());
            let end = from.checked_add(bytes.len() as u64)?;
            if end > total {
                return None;
            }
            let position = Position(head.position.get());
            if position > PART_POSITION_MAX {
                return None;
            }
            let piece = Piece { position, total, from, bytes: bytes.to_vec() };
            CatchUpMessage::Answer(CatchUpAnswer::Part { number, piece })
        }
        _ => return None,
    })
}

fn leadership(generation: U64, term: U32) -> Leadership {
    Leadership { generation: Generation::from_u64(generation.get()), term: Term(term.get()) }
}

impl WirePurpose {
    fn of(purpose: Purpose) -> Self {
        let (kind, of) = match purpose {
            Purpose::LeaderSync => (PURPOSE_LEADER_SYNC, Leadership::default()),
            Purpose::CatchUp(leadership) => (PURPOSE_CATCH_UP, leadership),
            Purpose::Repair => (PURPOSE_REPAIR, Leadership::default()),
        };
        Self {
            generation: U64::new(of.generation.to_u64()),
            term: U32::new(of.term.0),
            kind,
            reserved: [0; 3],
        }
    }

    fn read(&self) -> Option<Purpose> {
        match self.kind {
            PURPOSE_LEADER_SYNC => Some(Purpose::LeaderSync),
            PURPOSE_CATCH_UP => Some(Purpose::CatchUp(leadership(self.generation, self.term))),
            PURPOSE_REPAIR => Some(Purpose::Repair),
            _ => None,
        }
    }
}

/// Appends the frame of `message` to `out`, from this node to `to`.
pub fn encode(out: &mut Vec<u8>, message: &CatchUpMessage, to: NodeId, nodes: &CatchUpNodes) {
    match message {
        CatchUpMessage::Request(CatchUpRequest::Match(question)) => {
            let next = question.next.unwrap_or_default();
            let body = MatchBody {
                generation: U64::new(question.leadership.generation.to_u64()),
                end: U64::new(question.end.0),
                next_generation: U64::new(next.generation.to_u64()),
                term: U32::new(question.leadership.term.0),
                next_term: U32::new(next.term.0),
                purpose: WirePurpose::of(question.purpose),
            };
            frame(out, KIND_MATCH, question.number, to, nodes, &[body.as_bytes()]);
        }
        CatchUpMessage::Request(CatchUpRequest::Range(range)) => {
            let body = RangeBody {
                from: U64::new(range.from.0),
                to: U64::new(range.to.0),
                purpose: WirePurpose::of(range.purpose),
            };
            frame(out, KIND_RANGE, range.number, to, nodes, &[body.as_bytes()]);
        }
        CatchUpMessage::Answer(CatchUpAnswer::Match(answer)) => {
            let body = matched(answer);
            frame(out, KIND_MATCHED, answer.number, to, nodes, &[body.as_bytes()]);
        }
        CatchUpMessage::Answer(CatchUpAnswer::Bytes { number, from, end, committed, bytes }) => {
            let head = BytesBody {
                from: U64::new(from.0),
                end: U64::new(end.0),
                committed: U64::new(committed.0.0),
            };
            frame(out, KIND_BYTES, *number, to, nodes, &[head.as_bytes(), bytes]);
        }
        CatchUpMessage::Order { number, text } => {
            frame(out, KIND_ORDER, *number, to, nodes, &[text.as_bytes()]);
        }
        CatchUpMessage::OutputRequest { number, body } => {
            frame(out, KIND_OUTPUT_REQUEST, *number, to, nodes, &[body]);
        }
        CatchUpMessage::OutputAnswer { number, body } => {
            frame(out, KIND_OUTPUT_ANSWER, *number, to, nodes, &[body]);
        }
        CatchUpMessage::Said { number, text } => {
            frame(out, KIND_SAID, *number, to, nodes, &[text.as_bytes()]);
        }
        CatchUpMessage::Request(CatchUpRequest::Snapshot(_))
        | CatchUpMessage::Answer(CatchUpAnswer::Gone { .. } | CatchUpAnswer::Part { .. }) => {
            encode_gone(out, message, to, nodes);
        }
    }
}

/// Encodes the frames about purged ranges and snapshots.
fn encode_gone(out: &mut Vec<u8>, message: &CatchUpMessage, to: NodeId, nodes: &CatchUpNodes) {
    match message {
        CatchUpMessage::Request(CatchUpRequest::Snapshot(request)) => {
            let body =
                SnapshotBody { at_most: U64::new(request.at_most.0), from: U64::new(request.from) };
            frame(out, KIND_SNAPSHOT, request.number, to, nodes, &[body.as_bytes()]);
        }
        CatchUpMessage::Answer(CatchUpAnswer::Gone { number, first }) => {
            let body = GoneBody { first: U64::new(first.0) };
            frame(out, KIND_GONE, *number, to, nodes, &[body.as_bytes()]);
        }
        CatchUpMessage::Answer(CatchUpAnswer::Part { number, piece }) => {
            let head = PartBody {
                position: U64::new(piece.position.0),
                total: U64::new(piece.total),
                from: U64::new(piece.from),
            };
            frame(out, KIND_PART, *number, to, nodes, &[head.as_bytes(), &piece.bytes]);
        }
        _ => {}
    }
}

fn matched(answer: &MatchAnswer) -> MatchedBody {
    let mut body = MatchedBody { end: U64::new(answer.end.0), ..MatchedBody::new_zeroed() };
    body.reply = match answer.reply {
        MatchReply::AskBelow(below) => {
            body.generation = U64::new(below.generation.to_u64());
            body.term = U32::new(below.term.0);
            REPLY_ASK_LOWER
        }
        MatchReply::Agreed { position, chain } => {
            body.position = U64::new(position.0);
            body.chain = U32::new(chain.0);
            REPLY_AGREED
        }
        MatchReply::Gone(first) => {
            body.position = U64::new(first.0);
            REPLY_GONE
        }
        // These replies are internal to the source. If they are still unresolved here, the answer is unknown.
        MatchReply::Filed(_)
        | MatchReply::Older { .. }
        | MatchReply::AgreedFiled { .. }
        | MatchReply::AskFiled { .. }
        | MatchReply::BelowOwn
        | MatchReply::Unknown => REPLY_UNKNOWN,
    };
    body
}

fn frame(
    out: &mut Vec<u8>,
    kind: u8,
    number: u64,
    to: NodeId,
    nodes: &CatchUpNodes,
    body: &[&[u8]],
) {
    let length: usize = body.iter().map(|part| part.len()).sum();
    assert!(length <= LANE_BODY_BYTES_MAX, "a body of {length} bytes");
    let mut header = CatchUpHeader {
        magic: U16::new(LANE_MAGIC),
        version: LANE_VERSION,
        kind,
        length: U32::new(length as u32),
        group: U64::new(nodes.group.0),
        generation: U64::new(nodes.generation.to_u64()),
        from: U16::new(nodes.own.0),
        to: U16::new(to.0),
        checksum: U32::new(0),
        number: U64::new(number),
    };
    header.checksum = U32::new(checksum(&header, body));
    out.reserve(LANE_HEADER_BYTES + length);
    out.extend_from_slice(header.as_bytes());
    for part in body {
        out.extend_from_slice(part);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(own: u16) -> CatchUpNodes {
        let generation = Generation { counter: 1, random: 7 };
        CatchUpNodes { group: GroupId(0xabc), own: NodeId(own), generation }
    }

    fn messages() -> Vec<(ReadingEnd, CatchUpMessage)> {
        let leadership =
            Leadership { generation: Generation { counter: 1, random: 7 }, term: Term(3) };
        let catch_up = Purpose::CatchUp(leadership);
        let (number, position) = (9, Position(4096));
        let question = |purpose, next| {
            let end = position;
            MatchQuestion { number, purpose, leadership, end, next }
        };
        let answer =
            |reply| CatchUpAnswer::Match(MatchAnswer { number, reply, end: Position(8192) });
        let range = RangeRequest { number, purpose: catch_up, from: position, to: Position(9000) };
        let bytes = |bytes: &[u8]| CatchUpAnswer::Bytes {
            number,
            from: position,
            end: Position(8192),
            committed: Commit(Position(6000)),
            bytes: bytes.into(),
        };
        let requests = [
            CatchUpRequest::Match(question(Purpose::LeaderSync, None)),
            CatchUpRequest::Match(question(catch_up, Some(leadership))),
            CatchUpRequest::Range(range),
            CatchUpRequest::Snapshot(SnapshotRequest { number, at_most: position, from: 77 }),
        ];
        let answers = [
            answer(MatchReply::Agreed { position, chain: Chain(8) }),
            answer(MatchReply::AskBelow(leadership)),
            answer(MatchReply::Unknown),
            answer(MatchReply::Gone(position)),
            CatchUpAnswer::Gone { number, first: position },
            CatchUpAnswer::Part {
                number,
                piece: Piece { position, total: 9000, from: 5, bytes: vec![3; 700] },
            },
            bytes(&[]),
            bytes(&[7; 3000]),
        ];
        let requests =
            requests.map(|request| (ReadingEnd::Source, CatchUpMessage::Request(request)));
        let answers = answers.map(|answer| (ReadingEnd::Asker, CatchUpMessage::Answer(answer)));
        let text = "Zoë\nset takeover automatic".to_owned();
        let persons = [
            (ReadingEnd::Source, CatchUpMessage::Order { number, text }),
            (ReadingEnd::Asker, CatchUpMessage::Said { number, text: "{}".to_owned() }),
            (ReadingEnd::Source, CatchUpMessage::OutputRequest { number, body: vec![1; 44] }),
            (ReadingEnd::Asker, CatchUpMessage::OutputAnswer { number, body: vec![2; 90] }),
        ];
        requests.into_iter().chain(answers).chain(persons).collect()
    }

    #[test]
    fn frames_round_trip_when_fed_byte_by_byte() {
        for end in [ReadingEnd::Source, ReadingEnd::Asker] {
            let sent: Vec<_> = messages().into_iter().filter(|(of, _)| *of == end).collect();
            let mut stream = Vec::new();
            for (_, message) in &sent {
                encode(&mut stream, message, NodeId(2), &nodes(1));
            }
            let (mut seen, mut come) = (Vec::new(), Vec::new());
            for byte in stream {
                come.push(byte);
                if let Some(frame) = decode(&come, end, &nodes(2)).unwrap() {
                    assert_eq!((frame.from, frame.bytes), (NodeId(1), come.len()));
                    come.clear();
                    seen.push((end, frame.message));
                }
            }
            assert_eq!(seen, sent);
        }
    }

    #[test]
    fn foreign_and_corrupt_frames_are_rejected() {
        for (end, message) in messages() {
            let mut good = Vec::new();
            encode(&mut good, &message, NodeId(2), &nodes(1));
            assert!(decode(&good, end, &nodes(2)).unwrap().is_some());
            for bit in 0..8 * good.len() {
                let mut changed = good.clone();
                changed[bit / 8] ^= 1 << (bit % 8);
                let judged = decode(&changed, end, &nodes(2));
                assert!(!matches!(judged, Ok(Some(_))), "bit {bit} of {message:?}");
            }
            let other = CatchUpNodes { group: GroupId(1), ..nodes(2) };
            assert_eq!(decode(&good, end, &other), Err(CatchUpError::Group(GroupId(0xabc))));
            let to = Err(CatchUpError::Misdirected(NodeId(2)));
            assert_eq!(decode(&good, end, &nodes(3)), to);
            let generation = Generation { counter: 2, random: 1 };
            let other = CatchUpNodes { generation, ..nodes(2) };
            let reported = Err(CatchUpError::Generation(nodes(1).generation));
            assert_eq!(decode(&good, end, &other), reported);
            let empty = CatchUpNodes { generation: Generation::default(), ..nodes(2) };
            let is_admin =
                matches!(message, CatchUpMessage::Order { .. } | CatchUpMessage::Said { .. });
            assert_eq!(decode(&good, end, &empty).is_ok(), is_admin);
            let wrong_way =
                if end == ReadingEnd::Source { ReadingEnd::Asker } else { ReadingEnd::Source };
            assert_eq!(decode(&good, wrong_way, &nodes(2)), Err(CatchUpError::Garbage));
        }
    }

    #[test]
    fn a_snapshot_at_a_position_that_no_log_comes_to_is_refused() {
        let judged = |position| {
            let piece = Piece { position: Position(position), total: 9, from: 0, bytes: vec![1] };
            let message = CatchUpMessage::Answer(CatchUpAnswer::Part { number: 1, piece });
            let mut frame = Vec::new();
            encode(&mut frame, &message, NodeId(2), &nodes(1));
            decode(&frame, ReadingEnd::Asker, &nodes(2))
        };
        assert!(matches!(judged(1 << 63), Ok(Some(_))));
        for position in [(1 << 63) + 1, u64::MAX - 4096, u64::MAX] {
            assert_eq!(judged(position), Err(CatchUpError::Garbage), "{position}");
        }
    }

    #[test]
    fn a_length_beyond_its_kind_is_refused_before_its_bytes_are_awaited() {
        for (end, message) in messages() {
            let mut frame = Vec::new();
            encode(&mut frame, &message, NodeId(2), &nodes(1));
            frame[4..8].copy_from_slice(&(LANE_BODY_BYTES_MAX as u32 + 1).to_le_bytes());
            let head = &frame[..LANE_HEADER_BYTES];
            assert_eq!(decode(head, end, &nodes(2)), Err(CatchUpError::Oversize));
        }
    }
}
