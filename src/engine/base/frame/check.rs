//! Is this frame the next link of the chain? The one place that decides it, for receivers, recovery and tools alike.

use zerocopy::FromBytes;

use super::{FRAME_VERSION, FrameHeader, Kind, crc, run, span};
use crate::limits::{FRAME_ALIGNMENT, FRAME_BYTES_MAX, FRAME_HEADER_BYTES, LOG_MAX};
use crate::types::{Chain, GroupId, Position, Sequence, Term};

/// What stands before a frame: all that is needed to judge the next one.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub struct Predecessor {
    /// Where the next frame starts.
    pub position: Position,
    /// Sequence of the last entry.
    pub sequence: Sequence,
    /// Term of the last frame.
    pub term: Term,
    /// Checksum of the last frame.
    pub chain: Chain,
}

impl Predecessor {
    /// What stands before the first frame of a group's log: its checksum is drawn from the group's identity, so that logs of
    /// two groups never chain.
    #[must_use]
    pub fn genesis(group: GroupId) -> Self {
        Self { chain: Chain(crc::crc32c(0, &group.0.to_le_bytes())), ..Self::default() }
    }
    /// Whether a log can have come to this place, and another term can follow.
    #[must_use]
    pub const fn is_possible(&self) -> bool {
        self.position.0 < LOG_MAX && self.sequence.0 < LOG_MAX && self.term.0 < u32::MAX
    }
    /// Whether a stored frame can start at this position.
    #[must_use]
    pub const fn is_between_frames(&self) -> bool {
        self.position.0.is_multiple_of(FRAME_ALIGNMENT as u64)
    }
    /// What stands before the frame that follows `header`.
    #[inline]
    #[must_use]
    pub fn after(self, header: &FrameHeader) -> Self {
        Self {
            position: self.position.plus(header.span()),
            sequence: header.sequence(),
            term: header.term(),
            chain: header.chain(),
        }
    }
}

/// The rule that bytes broke which stand where a frame should.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FrameError {
    /// The publish word is 0: nothing has been published here.
    #[error("nothing published here (length 0)")]
    Unpublished,
    /// The length is below a header, above the largest frame, or crosses the segment's end.
    #[error("impossible length {length}")]
    Length { length: u32 },
    /// Fewer bytes are here than the frame needs.
    #[error("cut short: needs {needed} bytes")]
    Short {
        /// Bytes it needs.
        needed: u64,
    },
    /// Not a kind of this format.
    #[error("unknown kind {kind}")]
    UnknownKind { kind: u8 },
    /// A version of the format that this program does not read.
    #[error("format version {version}, this program reads {FRAME_VERSION}")]
    Version { version: u16 },
    /// Reserved flags are set.
    #[error("reserved flags {flags:#04x} are set")]
    Flags { flags: u8 },
    /// The sequence does not follow.
    #[error("found sequence {found}, expected {expected}")]
    Sequence {
        found: Sequence,
        /// What would follow.
        expected: Sequence,
    },
    /// The term is older than the frame before.
    #[error("term {found} after term {before}")]
    TermBackwards {
        found: Term,
        /// Term of the frame before.
        before: Term,
    },
    /// Padding that does not reach exactly to the end of its segment.
    #[error("padding of {length} bytes does not end at the segment boundary")]
    PaddingLength { length: u32 },
    /// The bytes between the payload and the next frame are not zero.
    #[error("bytes after the payload are not zero")]
    Fill,
    /// The checksum does not chain to the frame before.
    #[error("checksum {:#010x} does not chain, computed {:#010x}", .found.0, .computed.0)]
    Chain {
        found: Chain,
        /// As computed.
        computed: Chain,
    },
    /// The lengths in a run do not add up.
    #[error("the payload is not a run of {commands} commands")]
    Run {
        /// The number in the header.
        commands: u64,
    },
    /// A reader was asked to continue at a position that no entry has. The log itself is intact.
    #[error(
        "no entry has this position; the position after an entry is its own plus `header.span()`, \
         which for a command in a run does not follow from its length"
    )]
    NoEntry,
    /// A `Walker` was asked to continue inside a run, and lacks the preceding frame that verifies it.
    #[error(
        "this position is inside a run, and the frame before that run cannot be read; \
         start at the beginning of the segment and seek, or use `LogReader`"
    )]
    InsideRun,
}

/// Judges the frame that starts `bytes`, which stand at `before.position` in a log of segments of `segment_bytes`.
///
/// `word` is the frame's publish word, taken separately because a receiver keeps it out of the map until the frame is
/// verified; readers pass the word they loaded. `bytes` may run on behind the frame and, for padding, need hold only the
/// header. Returns the header, its length set to `word`.
///
/// This checks stored bytes, so the frame may be a whole [run]: see [`FrameHeader::is_run`].
///
/// # Errors
/// The first rule that is broken, in the order of [`FrameError`]'s variants.
pub fn check_frame(
    before: Predecessor,
    segment_bytes: u64,
    word: u32,
    bytes: &[u8],
) -> Result<FrameHeader, FrameError> {
    let header = check_in_place(before, segment_bytes, word, bytes)?;
    Ok(FrameHeader { length: word.into(), ..*header })
}

/// As [`check_frame`], for whoever goes through a log: returns the header where it stands, with the length that stands there.
/// A copy of it for each frame, handed from function to function, costs more than all the rules.
#[inline(always)]
pub fn check_in_place(
    before: Predecessor,
    segment_bytes: u64,
    word: u32,
    bytes: &[u8],
) -> Result<&FrameHeader, FrameError> {
    check::<false>(before, segment_bytes, word, bytes)
}

#[cold]
#[inline(never)]
fn check_run(
    position: Position,
    sequence: Sequence,
    term: Term,
    chain: Chain,
    segment_bytes: u64,
    word: u32,
    bytes: &[u8],
) -> Result<&FrameHeader, FrameError> {
    check::<true>(Predecessor { position, sequence, term, chain }, segment_bytes, word, bytes)
}

/// Without `RUN`, it leaves runs to [`check_run`], so that other frames do not pay for them.
#[inline(always)]
fn check<const RUN: bool>(
    before: Predecessor,
    segment_bytes: u64,
    word: u32,
    bytes: &[u8],
) -> Result<&FrameHeader, FrameError> {
    if word == 0 {
        return Err(FrameError::Unpublished);
    }
    let length = word as usize;
    let span = span(word);
    let left =
        before.position.segment_base(segment_bytes).plus(segment_bytes).since(before.position);
    if length < FRAME_HEADER_BYTES || span > left {
        return Err(FrameError::Length { length: word });
    }
    let Ok((header, rest)) = FrameHeader::ref_from_prefix(bytes) else {
        return Err(FrameError::Short { needed: FRAME_HEADER_BYTES as u64 });
    };
    let kind = header.kind().ok_or(FrameError::UnknownKind { kind: header.kind })?;
    let padding = kind == Kind::Padding;
    if !padding && length > FRAME_BYTES_MAX {
        return Err(FrameError::Length { length: word });
    }
    if !RUN && header.is_run() {
        return check_run(
            before.position,
            before.sequence,
            before.term,
            before.chain,
            segment_bytes,
            word,
            bytes,
        );
    }
    if header.version.get() != FRAME_VERSION && !(RUN && header.is_mixed_run()) {
        return Err(FrameError::Version { version: header.version.get() });
    }
    if RUN && kind != Kind::Command {
        return Err(FrameError::Flags { flags: header.flags });
    }
    let expected = if padding { before.sequence } else { before.sequence.next() };
    if header.first_sequence() != expected {
        return Err(FrameError::Sequence { found: header.first_sequence(), expected });
    }
    if header.term() < before.term {
        return Err(FrameError::TermBackwards { found: header.term(), before: before.term });
    }
    let payload = if padding {
        if u64::from(word) != left {
            return Err(FrameError::PaddingLength { length: word });
        }
        &[][..]
    } else {
        let body = span as usize - FRAME_HEADER_BYTES;
        let Some(body) = rest.get(..body) else {
            return Err(FrameError::Short { needed: span });
        };
        let (payload, fill) = body.split_at(length - FRAME_HEADER_BYTES);
        if !ends_with_zeroes(body, fill.len()) {
            return Err(FrameError::Fill);
        }
        payload
    };
    let published = FrameHeader { length: word.into(), ..*header };
    let computed = crc::chain(before.chain, &published, before.position, payload);
    if computed != header.chain() {
        return Err(FrameError::Chain { found: header.chain(), computed });
    }
    if RUN && !run::is_well_formed(header, payload) {
        return Err(FrameError::Run { commands: header.entries() });
    }
    Ok(header)
}

/// Whether the last `count` bytes, fewer than the alignment, of a frame's body are zero. By words: a byte at a time takes as
/// long as the checksum of a small frame.
#[inline(always)]
fn ends_with_zeroes(body: &[u8], count: usize) -> bool {
    const MASKS: [[u8; FRAME_ALIGNMENT]; 2] = [[0; FRAME_ALIGNMENT], [u8::MAX; FRAME_ALIGNMENT]];
    let Some(last) = body.last_chunk::<FRAME_ALIGNMENT>() else { return count == 0 };
    let halves = |bytes: &[u8]| {
        let (halves, _) = bytes.as_chunks::<{ FRAME_ALIGNMENT / 2 }>();
        [halves[0], halves[1]].map(u128::from_le_bytes)
    };
    let (bytes, mask) = (halves(last), halves(&MASKS.as_flattened()[count..][..FRAME_ALIGNMENT]));
    bytes[0] & mask[0] | bytes[1] & mask[1] == 0
}
