//! The header page of a segment. It identifies the log, the segment's base and the preceding frame.
//!
//! ```text
//!    0 +-----------------------------------------------------------+
//!      | magic, format version, what it holds, group, generation,  |
//!      | base, segment bytes, predecessor of the base, cut epoch,  |   128 bytes, crc last
//!      | crc32c                                                    |
//!  128 +-----------------------------------------------------------+
//!      | zero                                                      |
//! 1024 +-----------------------------------------------------------+
//!      | seals with even numbers                                   |   512 bytes
//! 1536 +-----------------------------------------------------------+
//!      | seals with odd numbers                                    |   512 bytes
//! 2048 +-----------------------------------------------------------+
//!      | zero                                                      |
//! 4096 +-----------------------------------------------------------+
//!      | payload: frames                                           |
//! ```
//!
//! All fields are little-endian. The fields and each seal have their own sector, so a torn write
//! affects only one of them. Segment files, hot segments and files in `quarantine/` all start with
//! this page, so every tool can read all three.

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::hot::HeaderPage;
use quorate_base::frame::Predecessor;
use quorate_base::frame::crc::crc32c;
use quorate_base::limits::{
    FRAME_ALIGNMENT, LOG_MAX, SEAL_BYTES, SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN,
    SEGMENT_HEADER_BYTES,
};
use quorate_base::types::{Chain, CutEpoch, Generation, GroupId, Position, Sequence, Term};

/// First bytes of every file of a log.
pub const SEGMENT_MAGIC: [u8; 8] = *b"QUORLOG\n";
/// Version of the segment format that this program writes.
pub const SEGMENT_VERSION: u16 = 1;
/// The offsets of the two seal slots in the header page.
pub const SEAL_OFFSETS: [usize; 2] = [1024, 1024 + SEAL_BYTES];

/// The page as the hot log writes and reads it.
pub const HEADER_PAGE: HeaderPage = HeaderPage::standard();

/// What the payload of a file with a header page is.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(u16)]
pub enum Content {
    /// A log segment. Its base is a multiple of `segment_bytes`, which is also its payload size.
    Segment = 1,
    /// A truncated suffix, with any frame-aligned base and any length. It may be corrupt.
    Quarantine = 2,
}

/// The header page's own fields, decoded.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct SegmentHeader {
    /// What follows the page.
    pub content: Content,
    pub group: GroupId,
    /// The generation of the last frame before the base, when the header was written.
    pub generation: Generation,
    /// Payload bytes of a segment in this log: a constant of the group.
    pub segment_bytes: u64,
    /// The predecessor of the first frame. Its position is the file's base.
    pub before: Predecessor,
    /// The truncation epoch when the header was written; 0 in a hot segment.
    pub cut_epoch: CutEpoch,
}

/// Why a header page is invalid, or does not belong to this log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HeaderError {
    /// The page is all zeros: the segment was allocated but never used.
    #[error("the header page was never written")]
    Blank,
    /// Fewer bytes than a header page.
    #[error("the file has only {found} bytes, less than a header page")]
    Short { found: usize },
    /// The file is not a Quorate log.
    #[error("not a Quorate log: it starts with \"{}\"", magic.escape_ascii())]
    Foreign {
        /// Its first eight bytes.
        magic: [u8; 8],
    },
    /// The file has another format version.
    #[error("segment format {found}, this program reads {SEGMENT_VERSION}")]
    Version { found: u16 },
    /// The checksum does not match: torn, or damaged.
    #[error("header checksum {found:#010x}, computed {computed:#010x}")]
    Checksum { found: u32, computed: u32 },
    /// The checksum matches and a field is impossible.
    #[error("header field {field} cannot be {value}")]
    Field { field: &'static str, value: u64 },
    /// The file belongs to another group.
    #[error("belongs to cluster {:016x}, expected cluster {:016x}", found.0, expected.0)]
    Group { found: GroupId, expected: GroupId },
    /// The file belongs to a log with another segment size.
    #[error("has a segment size of {found} bytes, but group.segment_bytes is {expected}")]
    SegmentBytes { found: u64, expected: u64 },
    /// The file has been renamed, or written over another: its base is not the one in its name.
    #[error("the header says base {:016x}, but the file name says {:016x}", found.0, expected.0)]
    Base {
        /// The base in the header.
        found: Position,
        /// The base in the file name.
        expected: Position,
    },
}

impl HeaderError {
    /// Whether a crash during the first write of the page can leave this behind.
    #[must_use]
    pub const fn may_be_torn(&self) -> bool {
        matches!(self, Self::Blank | Self::Short { .. } | Self::Checksum { .. })
    }
}

impl SegmentHeader {
    /// The page, with two empty seals.
    #[must_use]
    pub fn encode(&self) -> [u8; SEGMENT_HEADER_BYTES] {
        let mut page = [0; SEGMENT_HEADER_BYTES];
        self.encode_into(&mut page);
        page
    }

    /// Writes the fields into the first bytes of a page and leaves its seals alone.
    pub fn encode_into(&self, page: &mut [u8]) {
        assert!(
            self.before.position.0.is_multiple_of(FRAME_ALIGNMENT as u64),
            "a file begins where a frame does"
        );
        let mut fields = Fields {
            magic: SEGMENT_MAGIC,
            version: U16::new(SEGMENT_VERSION),
            content: U16::new(self.content as u16),
            header_bytes: U32::new(SEGMENT_HEADER_BYTES as u32),
            group: U64::new(self.group.0),
            generation: U64::new(self.generation.to_u64()),
            base: U64::new(self.before.position.0),
            segment_bytes: U64::new(self.segment_bytes),
            sequence: U64::new(self.before.sequence.0),
            term: U32::new(self.before.term.0),
            chain: U32::new(self.before.chain.0),
            cut_epoch: U32::new(self.cut_epoch.0),
            reserved: [0; 56],
            crc: U32::new(0),
        };
        fields.crc = U32::new(fields.checksum());
        page[..FIELDS_BYTES].copy_from_slice(fields.as_bytes());
    }

    /// Decodes a page without checking which log it belongs to.
    ///
    /// # Errors
    /// The first [`HeaderError`] that applies, other than `Group`, `SegmentBytes` and `Base`.
    pub fn decode(page: &[u8]) -> Result<Self, HeaderError> {
        let Ok((fields, _)) = Fields::ref_from_prefix(page) else {
            return Err(HeaderError::Short { found: page.len() });
        };
        fields.check()?;
        Ok(Self {
            content: fields.content()?,
            group: GroupId(fields.group.get()),
            generation: Generation::from_u64(fields.generation.get()),
            segment_bytes: fields.segment_bytes.get(),
            before: Predecessor {
                position: Position(fields.base.get()),
                sequence: Sequence(fields.sequence.get()),
                term: Term(fields.term.get()),
                chain: Chain(fields.chain.get()),
            },
            cut_epoch: CutEpoch(fields.cut_epoch.get()),
        })
    }

    /// Decodes a page and checks that it belongs to the segment at `base` of this group's log.
    ///
    /// # Errors
    /// The first [`HeaderError`] that applies.
    pub fn decode_segment(
        page: &[u8],
        group: GroupId,
        segment_bytes: u64,
        base: Position,
    ) -> Result<Self, HeaderError> {
        let header = Self::decode(page)?;
        if header.content != Content::Segment {
            return Err(HeaderError::Field { field: "content", value: header.content as u64 });
        }
        if header.group != group {
            return Err(HeaderError::Group { found: header.group, expected: group });
        }
        if header.segment_bytes != segment_bytes {
            return Err(HeaderError::SegmentBytes {
                found: header.segment_bytes,
                expected: segment_bytes,
            });
        }
        if header.before.position != base {
            return Err(HeaderError::Base { found: header.before.position, expected: base });
        }
        Ok(header)
    }
}

/// Restores a corrupt magic or version in a page whose checksum proves what they were. Returns
/// whether it changed the page.
pub(crate) fn restore_magic_and_version(page: &mut [u8]) -> bool {
    let Ok((fields, _)) = Fields::mut_from_prefix(page) else { return false };
    fields.restored().map(|restored| *fields = restored).is_some()
}

/// The size of the fields at the start of the page.
const FIELDS_BYTES: usize = 128;

/// The on-disk layout of the fields.
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct Fields {
    magic: [u8; 8],
    version: U16,
    content: U16,
    header_bytes: U32,
    group: U64,
    generation: U64,
    base: U64,
    segment_bytes: U64,
    sequence: U64,
    term: U32,
    chain: U32,
    cut_epoch: U32,
    reserved: [u8; 56],
    crc: U32,
}

const _: () = assert!(size_of::<Fields>() == FIELDS_BYTES && align_of::<Fields>() == 1);
const _: () = assert!(
    FIELDS_BYTES <= SEAL_OFFSETS[0] && FIELDS_BYTES <= 512,
    "fields and seals share no sector"
);
const _: () = assert!(
    SEAL_OFFSETS[0].is_multiple_of(512)
        && SEAL_OFFSETS[1].is_multiple_of(512)
        && SEAL_OFFSETS[1] + SEAL_BYTES <= SEGMENT_HEADER_BYTES,
    "each seal is a sector of its own inside the page"
);

impl Fields {
    fn checksum(&self) -> u32 {
        crc32c(0, &self.as_bytes()[..FIELDS_BYTES - 4])
    }

    /// These fields with our magic and version, if they have others and the stored checksum matches
    /// only with ours. A foreign file or another format version has a checksum of its own bytes.
    fn restored(&self) -> Option<Self> {
        if self.magic == SEGMENT_MAGIC && self.version.get() == SEGMENT_VERSION {
            return None;
        }
        let restored = Self { magic: SEGMENT_MAGIC, version: U16::new(SEGMENT_VERSION), ..*self };
        (restored.checksum() == self.crc.get()).then_some(restored)
    }

    fn content(&self) -> Result<Content, HeaderError> {
        match self.content.get() {
            1 => Ok(Content::Segment),
            2 => Ok(Content::Quarantine),
            other => Err(HeaderError::Field { field: "content", value: other.into() }),
        }
    }

    fn check(&self) -> Result<(), HeaderError> {
        if self.as_bytes().iter().all(|&byte| byte == 0) {
            return Err(HeaderError::Blank);
        }
        let computed = self.checksum();
        if self.restored().is_some() {
            return Err(HeaderError::Checksum { found: self.crc.get(), computed });
        }
        // After a torn first write each byte of the magic is zero or correct. Anything else is foreign.
        if self.magic.iter().zip(SEGMENT_MAGIC).any(|(&found, ours)| found != 0 && found != ours) {
            return Err(HeaderError::Foreign { magic: self.magic });
        }
        // Another version may use another checksum, so check the version first if the magic is intact.
        let version = self.version.get();
        if self.magic == SEGMENT_MAGIC && version != SEGMENT_VERSION && version != 0 {
            return Err(HeaderError::Version { found: version });
        }
        if self.crc.get() != computed || self.magic != SEGMENT_MAGIC {
            return Err(HeaderError::Checksum { found: self.crc.get(), computed });
        }
        if version != SEGMENT_VERSION {
            return Err(HeaderError::Version { found: version });
        }
        let content = self.content()?;
        let segment_bytes = self.segment_bytes.get();
        let impossible = |field, value| Err(HeaderError::Field { field, value });
        if self.header_bytes.get() as usize != SEGMENT_HEADER_BYTES {
            return impossible("header_bytes", self.header_bytes.get().into());
        }
        if !segment_bytes.is_power_of_two()
            || !(SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX).contains(&segment_bytes)
        {
            return impossible("segment_bytes", segment_bytes);
        }
        let alignment =
            if content == Content::Segment { segment_bytes } else { FRAME_ALIGNMENT as u64 };
        if !self.base.get().is_multiple_of(alignment) {
            return impossible("base", self.base.get());
        }
        for (field, value) in [("base", self.base.get()), ("sequence", self.sequence.get())] {
            if value >= LOG_MAX {
                return impossible(field, value);
            }
        }
        if self.reserved.iter().any(|&byte| byte != 0) {
            return impossible("reserved", 1);
        }
        Ok(())
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn example() -> SegmentHeader {
        SegmentHeader {
            content: Content::Segment,
            group: GroupId(0x1122_3344_5566_7788),
            generation: Generation { counter: 3, random: 9 },
            segment_bytes: SEGMENT_BYTES_MIN,
            before: Predecessor {
                position: Position(2 * SEGMENT_BYTES_MIN),
                sequence: Sequence(77),
                term: Term(5),
                chain: Chain(0xDEAD_BEEF),
            },
            cut_epoch: CutEpoch(1),
        }
    }

    #[test]
    fn round_trips_and_every_flipped_bit_is_noticed() {
        let header = example();
        let page = header.encode();
        assert_eq!(SegmentHeader::decode(&page), Ok(header));
        for bit in 0..FIELDS_BYTES * 8 {
            let mut page = page;
            page[bit / 8] ^= 1 << (bit % 8);
            let error = SegmentHeader::decode(&page).unwrap_err();
            assert!(matches!(error, HeaderError::Checksum { .. }), "bit {bit}: {error}");
            assert_eq!(restore_magic_and_version(&mut page), bit < 80, "bit {bit}");
            assert_eq!(SegmentHeader::decode(&page).is_ok(), bit < 80, "bit {bit}");
        }
    }

    #[test]
    fn each_invalid_header_gives_its_specific_error() {
        let header = example();
        let page = header.encode();
        let segment = |group, bytes, base| {
            SegmentHeader::decode_segment(&page, group, bytes, base).unwrap_err()
        };
        let base = header.before.position;
        let other = GroupId(1);
        assert_eq!(
            segment(other, SEGMENT_BYTES_MIN, base),
            HeaderError::Group { found: header.group, expected: other }
        );
        assert!(matches!(
            segment(header.group, 2 * SEGMENT_BYTES_MIN, base),
            HeaderError::SegmentBytes { .. }
        ));
        assert!(matches!(
            segment(header.group, SEGMENT_BYTES_MIN, Position(0)),
            HeaderError::Base { .. }
        ));
        assert_eq!(SegmentHeader::decode(&[0; 4096]), Err(HeaderError::Blank));
        assert_eq!(SegmentHeader::decode(&page[..100]), Err(HeaderError::Short { found: 100 }));
        let text = b"# a configuration file, surely not a log of ours; it goes on and on until it is long enough to \
                     hold the fields of a header page, which takes a while";
        assert!(matches!(SegmentHeader::decode(text), Err(HeaderError::Foreign { .. })));
        let mut newer = page;
        newer[8] = 9;
        let crc = crc32c(0, &newer[..FIELDS_BYTES - 4]);
        newer[FIELDS_BYTES - 4..FIELDS_BYTES].copy_from_slice(&crc.to_le_bytes());
        assert!(!restore_magic_and_version(&mut newer));
        assert_eq!(SegmentHeader::decode(&newer), Err(HeaderError::Version { found: 9 }));
    }

    #[test]
    fn a_torn_first_write_is_torn_and_not_foreign() {
        let page = example().encode();
        for at in 1..FIELDS_BYTES {
            let mut head = [0; SEGMENT_HEADER_BYTES];
            head[..at].copy_from_slice(&page[..at]);
            let mut tail = page;
            tail[..at].fill(0);
            for torn in [head, tail] {
                if torn[..FIELDS_BYTES] != page[..FIELDS_BYTES] {
                    let error = SegmentHeader::decode(&torn).unwrap_err();
                    assert!(error.may_be_torn(), "{at}: {error}");
                }
            }
        }
    }
}
