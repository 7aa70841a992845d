//! The 32-byte header of every log entry.

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::Kind;
use crate::limits::{FRAME_ALIGNMENT, FRAME_HEADER_BYTES};
use crate::types::{Chain, Sequence, Term, Timestamp};

/// Version of the frame format that this program writes.
pub const FRAME_VERSION: u16 = 1;
/// The `version` of a [run](super::run) that holds commands of several sessions.
pub const MIXED_RUN_VERSION: u16 = 2;

/// Set in the `version` of a command that was unpacked from a run. The other bits are then its span.
pub(super) const UNPACKED: u16 = 1 << 15;

/// The header of a log entry. It has the same bytes in memory, on disk and on the wire.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct FrameHeader {
    /// Length of header and payload in bytes. It is stored last, with release ordering, so 0 means
    /// that the entry is not yet written.
    pub length: U32,
    /// CRC-32C, continued from the previous entry's ([`super::crc::chain`]).
    pub crc: U32,
    /// Term of the leader that appended the entry.
    pub term: U32,
    /// The entry's [`Kind`], as a number.
    pub kind: u8,
    /// In a stored [run](super::run), the number of commands after the first. Otherwise 0.
    pub flags: u8,
    /// The format version, [`FRAME_VERSION`] or [`MIXED_RUN_VERSION`]. A command that a reader has
    /// unpacked from a run is not a stored frame, and keeps its [span](Self::span) here instead.
    pub version: U16,
    /// The entry's sequence number.
    pub sequence: U64,
    /// Cluster time at which the leader appended it, ns since the Unix epoch.
    pub timestamp: U64,
}

const _: () =
    assert!(size_of::<FrameHeader>() == FRAME_HEADER_BYTES && align_of::<FrameHeader>() == 1);

impl FrameHeader {
    /// Builds a header whose checksum is still zero.
    #[inline]
    #[must_use]
    pub fn new(
        length: u32,
        kind: Kind,
        term: Term,
        sequence: Sequence,
        timestamp: Timestamp,
    ) -> Self {
        Self {
            length: U32::new(length),
            crc: U32::new(0),
            term: U32::new(term.0),
            kind: kind as u8,
            flags: 0,
            version: U16::new(FRAME_VERSION),
            sequence: U64::new(sequence.0),
            timestamp: U64::new(timestamp.0),
        }
    }
    /// Bytes of header and payload, as stored.
    #[inline]
    #[must_use]
    pub fn length(&self) -> u32 {
        self.length.get()
    }
    /// The chained checksum of the log up to and including this entry.
    #[inline]
    #[must_use]
    pub fn chain(&self) -> Chain {
        Chain(self.crc.get())
    }
    /// The term in which the entry was appended.
    #[inline]
    #[must_use]
    pub fn term(&self) -> Term {
        Term(self.term.get())
    }
    /// The entry's kind, or `None` if the number is unknown.
    #[inline]
    #[must_use]
    pub fn kind(&self) -> Option<Kind> {
        Kind::from_u8(self.kind)
    }
    /// The entry's sequence number.
    #[inline]
    #[must_use]
    pub fn sequence(&self) -> Sequence {
        Sequence(self.sequence.get())
    }
    /// Whether the frame is a [run](super::run) of several commands.
    #[inline]
    #[must_use]
    pub fn is_run(&self) -> bool {
        self.flags != 0
    }
    /// Whether the frame is a [run](super::run) whose commands are of several sessions.
    #[inline]
    #[must_use]
    pub fn is_mixed_run(&self) -> bool {
        self.version.get() == MIXED_RUN_VERSION && self.is_run()
    }
    /// This header for `further` commands after the first, of several sessions. With none, it is
    /// that of an ordinary frame.
    #[inline]
    #[doc(hidden)]
    #[must_use]
    pub fn with_mixed_commands(self, further: u8) -> Self {
        let version = if further == 0 { FRAME_VERSION } else { MIXED_RUN_VERSION };
        Self { flags: further, version: version.into(), ..self }
    }
    /// Whether this program reads stored frames with this header's version.
    #[inline]
    #[doc(hidden)]
    #[must_use]
    pub fn has_known_version(&self) -> bool {
        self.version.get() == FRAME_VERSION || self.is_mixed_run()
    }
    /// The number of entries in a frame that is not padding.
    #[inline]
    #[must_use]
    pub fn entries(&self) -> u64 {
        u64::from(self.flags) + 1
    }
    /// The sequence number of the frame's first entry.
    #[inline]
    #[must_use]
    pub fn first_sequence(&self) -> Sequence {
        Sequence(self.sequence.get().wrapping_sub(self.flags.into()))
    }
    /// The cluster time at which the entry was appended.
    #[inline]
    #[must_use]
    pub fn timestamp(&self) -> Timestamp {
        Timestamp(self.timestamp.get())
    }
    /// The header behind length and checksum, as three little-endian words: built in registers, where a copy of the struct
    /// would be read back from memory in other widths than it was just written in.
    #[inline]
    #[doc(hidden)]
    #[must_use]
    pub fn words(&self) -> [u64; 3] {
        let first = u64::from(self.term.get())
            | u64::from(self.kind) << 32
            | u64::from(self.flags) << 40
            | u64::from(self.version.get()) << 48;
        [first, self.sequence.get(), self.timestamp.get()]
    }
    /// The distance from this entry's position to the next one's. For a command that a reader has
    /// unpacked from a [run](super::run), it is unrelated to the length.
    #[inline]
    #[must_use]
    pub fn span(&self) -> u64 {
        self.version.get().checked_sub(UNPACKED).map_or_else(|| self.frame_span(), u64::from)
    }
    /// The bytes that a stored frame takes in the log. The header need not be verified.
    #[inline]
    #[doc(hidden)]
    #[must_use]
    pub fn frame_span(&self) -> u64 {
        span(self.length.get())
    }
}

/// Bytes that a stored frame of `length` bytes takes in the log.
///
/// Do not use it to find the position after an entry that a reader has returned. That is
/// [`FrameHeader::span`], which differs for the commands of a [run](super::run).
#[inline]
#[must_use]
pub const fn span(length: u32) -> u64 {
    let step = FRAME_ALIGNMENT as u64;
    (length as u64 + step - 1) & !(step - 1)
}
