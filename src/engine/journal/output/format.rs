//! The layout of output segments and their index files; see `docs/internals/formats.md`.
//!
//! A segment is a series of blocks. A block holds the messages of whole log entries, grouped into
//! runs of one stream each, so that a reader of one stream never reads another.

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::Mark;
use quorate_base::frame::crc::crc32c;
use quorate_base::frame::lineage::Stamp;
use quorate_base::frame::output::{NAME_BYTES, StreamName};
use quorate_base::limits::{MESSAGE_BYTES_MAX, STREAMS_MAX};
use quorate_base::types::{Chain, Generation, GroupId, Position, Sequence, Timestamp};

/// The version of index files, and of blocks without stamps.
pub const OUTPUT_VERSION: u32 = 1;
/// The version of blocks with stamps, which only entries at feature level 4 get.
const STAMPED_VERSION: u32 = 2;
const BLOCK_MAGIC: [u8; 4] = *b"QOUT";
const INDEX_MAGIC: [u8; 4] = *b"QIDX";
/// The largest block: the writer's backlog, one full queue, and their headers.
const BLOCK_BYTES_MAX: usize = 32 * 1024 * 1024;
/// A run ends with the message that takes it to this size.
const RUN_BYTES: usize = 32 * 1024;
/// Each message follows its length, a little-endian `u16`.
const LENGTH_BYTES: usize = size_of::<u16>();
/// In place of a length: the entry's sequence and time follow, and then the length.
const STAMP_MARKER: [u8; LENGTH_BYTES] = [0xFF; LENGTH_BYTES];
const _: () = assert!(MESSAGE_BYTES_MAX < u16::MAX as usize);
pub(super) const RUN_HEADER_BYTES: usize = size_of::<RunHeader>();
pub(super) const RUN_BYTES_MAX: usize =
    RUN_HEADER_BYTES + RUN_BYTES + size_of::<StoredStamp>() + LENGTH_BYTES + MESSAGE_BYTES_MAX;
pub(super) const BLOCK_HEADER_BYTES: usize = size_of::<BlockHeader>();
/// Every record starts with the CRC-32C of its remaining bytes.
const CRC_BYTES: usize = size_of::<u32>();

/// Why bytes are not a valid block or run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FormatError {
    /// The file ends early.
    #[error("the file ends within a block")]
    Truncated,
    /// A checksum differs.
    #[error("the checksum does not match")]
    Checksum,
    /// The block has another format version.
    #[error(
        "the format version is {0}, but this build reads {OUTPUT_VERSION} and {STAMPED_VERSION}"
    )]
    Version(u32),
    /// A field has an impossible value.
    #[error("invalid {0}")]
    Field(&'static str),
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct BlockHeader {
    /// Covers the header and the stream table.
    crc: U32,
    magic: [u8; 4],
    version: U32,
    length: U32,
    group: U64,
    segment: U64,
    follows: U64,
    position: U64,
    generation: U64,
    time: U64,
    chain: U32,
    streams: U32,
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct StreamEntry {
    name: [u8; NAME_BYTES],
    next: U64,
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RunHeader {
    /// Covers the header and the messages.
    crc: U32,
    stream: U32,
    first: U64,
    count: U32,
    length: U32,
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct StoredStamp {
    marker: [u8; LENGTH_BYTES],
    sequence: U64,
    time: U64,
}

/// A message in a run.
pub(super) struct Stored<'a> {
    pub(super) stamp: Stamp,
    pub(super) bytes: &'a [u8],
    /// Its size with the prefix.
    pub(super) length: usize,
}

/// The fields of a block.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BlockInfo {
    /// The group that produced the messages.
    pub group: GroupId,
    /// The number of the segment.
    pub segment: u64,
    /// The block's offset; for the first block, the size of the previous segment, or 0.
    pub follows: u64,
    /// The last entry whose messages are in this block or an earlier one.
    pub mark: Mark,
}

/// A decoded block. Its runs are checked as they are iterated.
#[derive(Debug)]
pub struct Block<'a> {
    /// The header's fields.
    pub info: BlockInfo,
    /// The streams that the segment has not named yet, each with its next number.
    pub streams: Vec<(StreamName, u64)>,
    bytes: &'a [u8],
    runs_at: usize,
}

/// Consecutive messages of one stream.
#[derive(Clone, Copy, Debug)]
pub struct Run<'a> {
    /// The stream's index.
    pub stream: u32,
    /// The number of the first message.
    pub first: u64,
    /// The number of messages.
    pub count: u32,
    body: &'a [u8],
}

/// The size of the block that starts with `header`.
pub(super) fn block_length(header: &[u8]) -> Result<usize, FormatError> {
    let (header, _) = BlockHeader::ref_from_prefix(header).map_err(|_| FormatError::Truncated)?;
    let length = header.length.get() as usize;
    if header.magic != BLOCK_MAGIC {
        Err(FormatError::Field("block header"))
    } else if !(OUTPUT_VERSION..=STAMPED_VERSION).contains(&header.version.get()) {
        Err(FormatError::Version(header.version.get()))
    } else if (BLOCK_HEADER_BYTES..=BLOCK_BYTES_MAX).contains(&length) {
        Ok(length)
    } else {
        Err(FormatError::Field("block length"))
    }
}

impl<'a> Block<'a> {
    /// Decodes the block at the start of `bytes`.
    ///
    /// # Errors
    /// The header or the stream table is invalid.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, FormatError> {
        let bytes = bytes.get(..block_length(bytes)?).ok_or(FormatError::Truncated)?;
        let (header, rest) = BlockHeader::ref_from_prefix(bytes).expect("the length was checked");
        let count = header.streams.get() as usize;
        let table = <[StreamEntry]>::ref_from_prefix_with_elems(rest, count).ok();
        let (table, runs) =
            table.filter(|_| count <= STREAMS_MAX).ok_or(FormatError::Field("stream count"))?;
        let runs_at = bytes.len() - runs.len();
        check_crc(&bytes[..runs_at])?;
        let stream = |entry: &StreamEntry| {
            let name = StreamName::from_bytes(entry.name).filter(|_| entry.next.get() > 0);
            Ok((name.ok_or(FormatError::Field("stream entry"))?, entry.next.get()))
        };
        let streams = table.iter().map(stream).collect::<Result<_, FormatError>>()?;
        let mark = Mark {
            position: Position(header.position.get()),
            chain: Chain(header.chain.get()),
            generation: Generation::from_u64(header.generation.get()),
            time: Timestamp(header.time.get()),
        };
        let (group, segment) = (GroupId(header.group.get()), header.segment.get());
        let info = BlockInfo { group, segment, follows: header.follows.get(), mark };
        Ok(Self { info, streams, bytes, runs_at })
    }

    /// The size of the block in bytes.
    #[must_use]
    pub fn length(&self) -> usize {
        self.bytes.len()
    }

    /// Each run with its offset in the block. The iteration ends after an error.
    pub fn runs(&self) -> impl Iterator<Item = (usize, Result<Run<'a>, FormatError>)> + use<'a> {
        let (bytes, mut at) = (self.bytes, self.runs_at);
        core::iter::from_fn(move || {
            let (start, run) = (at, (at < bytes.len()).then(|| Run::decode(&bytes[at..]))?);
            at = run.map_or(bytes.len(), |run| at + run.length());
            Some((start, run))
        })
    }
}

impl<'a> Run<'a> {
    /// Decodes the run at the start of `bytes`.
    ///
    /// # Errors
    /// The run is incomplete, corrupt or inconsistent.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, FormatError> {
        let (header, _) = RunHeader::ref_from_prefix(bytes).map_err(|_| FormatError::Truncated)?;
        let length = RUN_HEADER_BYTES + header.length.get() as usize;
        let bytes = bytes.get(..length).filter(|_| length <= RUN_BYTES_MAX);
        let bytes = bytes.ok_or(FormatError::Field("run length"))?;
        check_crc(bytes)?;
        let (first, count) = (header.first.get(), header.count.get());
        let body = &bytes[RUN_HEADER_BYTES..];
        let numbered = first > 0 && count > 0 && first.checked_add(count.into()).is_some();
        if !numbered || leading_messages(body, usize::MAX) != (count, body.len()) {
            return Err(FormatError::Field("run"));
        }
        Ok(Self { stream: header.stream.get(), first, count, body })
    }

    /// The size of the run, with its header.
    #[must_use]
    pub fn length(&self) -> usize {
        RUN_HEADER_BYTES + self.body.len()
    }

    /// The length-prefixed messages.
    pub(super) fn body(&self) -> &'a [u8] {
        self.body
    }

    /// Each message with its number.
    pub fn messages(&self) -> impl Iterator<Item = (u64, &'a [u8])> + use<'a> {
        messages(self.body).zip(self.first..=u64::MAX).map(|(it, number)| (number, it.bytes))
    }
}

/// Appends a message with its prefix, and returns the size of both.
#[inline(always)]
pub(super) fn append_message(out: &mut Vec<u8>, stamp: Stamp, bytes: &[u8]) -> usize {
    const STAMP_BYTES: usize = size_of::<StoredStamp>();
    let (before, length) = (out.len(), (bytes.len() as u16).to_le_bytes());
    if stamp.is_known() {
        let (sequence, time) = (stamp.sequence.0.into(), stamp.time.0.into());
        let mut prefix = [0; STAMP_BYTES + LENGTH_BYTES];
        prefix[..STAMP_BYTES]
            .copy_from_slice(StoredStamp { marker: STAMP_MARKER, sequence, time }.as_bytes());
        prefix[STAMP_BYTES..].copy_from_slice(&length);
        out.extend_from_slice(&prefix);
    } else {
        out.extend_from_slice(&length);
    }
    out.extend_from_slice(bytes);
    out.len() - before
}

/// The whole messages at the start of `bytes`.
pub(super) fn messages(mut bytes: &[u8]) -> impl Iterator<Item = Stored<'_>> {
    core::iter::from_fn(move || {
        let (stamp, rest) = if bytes.starts_with(&STAMP_MARKER) {
            let (StoredStamp { sequence, time, .. }, rest) =
                StoredStamp::ref_from_prefix(bytes).ok()?;
            (Stamp { sequence: Sequence(sequence.get()), time: Timestamp(time.get()) }, rest)
        } else {
            (Stamp::default(), bytes)
        };
        let (length, rest) = rest.split_first_chunk()?;
        let (message, rest) = rest.split_at_checked(u16::from_le_bytes(*length).into())?;
        let length = bytes.len() - rest.len();
        bytes = rest;
        Some(Stored { stamp, bytes: message, length })
    })
}

/// The count and size of the leading messages, up to the one that reaches `budget` bytes.
pub(super) fn leading_messages(bytes: &[u8], budget: usize) -> (u32, usize) {
    let (mut count, mut length) = (0, 0);
    for message in messages(bytes) {
        count += 1;
        length += message.length;
        if length >= budget {
            break;
        }
    }
    (count, length)
}

fn check_crc(record: &[u8]) -> Result<(), FormatError> {
    let (stored, covered) = record.split_first_chunk().ok_or(FormatError::Truncated)?;
    let matches = u32::from_le_bytes(*stored) == crc32c(0, covered);
    if matches { Ok(()) } else { Err(FormatError::Checksum) }
}

fn set_crc(record: &mut [u8]) {
    let (stored, covered) = record.split_at_mut(CRC_BYTES);
    stored.copy_from_slice(&crc32c(0, covered).to_le_bytes());
}

/// Changes the group and the entry's checksum in a valid block. Returns the bytes that have changed.
pub(super) fn relabel(block: &mut [u8], group: GroupId, chain: Chain) -> &[u8] {
    let (header, _) = BlockHeader::mut_from_prefix(block).expect("the block is valid");
    (header.group, header.chain) = (group.0.into(), chain.0.into());
    let runs_at = BLOCK_HEADER_BYTES + header.streams.get() as usize * size_of::<StreamEntry>();
    set_crc(&mut block[..runs_at]);
    &block[..BLOCK_HEADER_BYTES]
}

/// Where a run is in its segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct RunAt {
    pub(super) first: u64,
    pub(super) count: u32,
    pub(super) offset: u32,
    pub(super) length: u32,
}

impl RunAt {
    /// The number after its last message.
    pub(super) fn end(&self) -> u64 {
        self.first.saturating_add(self.count.into())
    }
}

/// Builds a block. Checksums are left to [`BlockBuilder::finish`], which needs no lock.
#[derive(Debug, Default)]
pub(super) struct BlockBuilder {
    bytes: Vec<u8>,
    runs_at: usize,
    /// Each run's stream, and its place relative to the block.
    pub(super) runs: Vec<(u32, RunAt)>,
}

impl BlockBuilder {
    pub(super) fn start(
        &mut self,
        info: &BlockInfo,
        streams: impl ExactSizeIterator<Item = (StreamName, u64)>,
    ) {
        self.bytes.clear();
        self.runs.clear();
        let header = BlockHeader {
            crc: 0.into(),
            magic: BLOCK_MAGIC,
            version: OUTPUT_VERSION.into(),
            length: 0.into(),
            group: info.group.0.into(),
            segment: info.segment.into(),
            follows: info.follows.into(),
            position: info.mark.position.0.into(),
            generation: info.mark.generation.to_u64().into(),
            time: info.mark.time.0.into(),
            chain: info.mark.chain.0.into(),
            streams: (streams.len() as u32).into(),
        };
        self.bytes.extend_from_slice(header.as_bytes());
        for (name, next) in streams {
            let entry = StreamEntry { name: name.to_bytes(), next: next.into() };
            self.bytes.extend_from_slice(entry.as_bytes());
        }
        self.runs_at = self.bytes.len();
    }

    /// Adds length-prefixed messages, of which the first has the number `first`.
    pub(super) fn add(&mut self, stream: u32, mut first: u64, mut messages: &[u8]) {
        if self::messages(messages).any(|message| message.stamp.is_known()) {
            self.header().version = STAMPED_VERSION.into();
        }
        while !messages.is_empty() {
            let (count, length) = leading_messages(messages, RUN_BYTES);
            let (body, rest) = messages.split_at(length);
            let header = RunHeader {
                crc: 0.into(),
                stream: stream.into(),
                first: first.into(),
                count: count.into(),
                length: (length as u32).into(),
            };
            let (offset, length) = (self.bytes.len() as u32, (RUN_HEADER_BYTES + length) as u32);
            self.runs.push((stream, RunAt { first, count, offset, length }));
            self.bytes.extend_from_slice(header.as_bytes());
            self.bytes.extend_from_slice(body);
            (first, messages) = (first + u64::from(count), rest);
        }
    }

    fn header(&mut self) -> &mut BlockHeader {
        BlockHeader::mut_from_prefix(&mut self.bytes).expect("it was started").0
    }

    pub(super) fn finish(&mut self) -> &[u8] {
        self.header().length = (self.bytes.len() as u32).into();
        set_crc(&mut self.bytes[..self.runs_at]);
        for (_, run) in &self.runs {
            set_crc(&mut self.bytes[run.offset as usize..][..run.length as usize]);
        }
        &self.bytes
    }
}

/// One stream's part of a segment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Span {
    /// The stream's next number at the end of the segment.
    pub(super) next: u64,
    pub(super) runs: Vec<RunAt>,
}

/// A record of an index file: the header, then one for each stream, then one for each run. Each
/// has its own checksum, so that a binary search reads only the records that it needs.
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct IndexRecord {
    crc: U32,
    small: [U32; 3],
    large: U64,
}

pub(super) const INDEX_RECORD_BYTES: usize = size_of::<IndexRecord>();

/// The fields of an index record, whose meaning depends on its place in the file.
#[derive(Clone, Copy, Debug)]
pub(super) struct IndexFields([u32; 3], u64);

impl IndexFields {
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let record = IndexRecord::ref_from_bytes(bytes).map_err(|_| FormatError::Truncated)?;
        check_crc(bytes)?;
        Ok(Self(record.small.map(U32::get), record.large.get()))
    }

    fn encode(self, index: &mut Vec<u8>) {
        let mut record =
            IndexRecord { crc: 0.into(), small: self.0.map(U32::new), large: self.1.into() };
        set_crc(record.as_mut_bytes());
        index.extend_from_slice(record.as_bytes());
    }

    /// The number of streams, and the time of the segment's last block.
    pub(super) fn header(self) -> Result<(u32, Timestamp), FormatError> {
        let Self([magic, version, streams], time) = self;
        let known = magic.to_le_bytes() == INDEX_MAGIC && version == OUTPUT_VERSION;
        if known { Ok((streams, Timestamp(time))) } else { Err(FormatError::Field("index header")) }
    }

    /// A stream's next number, and the record numbers of its runs.
    pub(super) fn stream(self) -> (u64, core::ops::Range<u64>) {
        let Self([first, count, _], next) = self;
        (next, u64::from(first)..u64::from(first) + u64::from(count))
    }

    pub(super) fn run(self) -> RunAt {
        let Self([count, offset, length], first) = self;
        RunAt { first, count, offset, length }
    }
}

/// The inverse of [`encode_index`].
pub(super) fn decode_index(bytes: &[u8]) -> Result<(Vec<Span>, Timestamp), FormatError> {
    let mut records = bytes.chunks(INDEX_RECORD_BYTES).map(IndexFields::decode);
    let mut next = || records.next().unwrap_or(Err(FormatError::Truncated));
    let (count, time) = next()?.header()?;
    let streams = (0..count).map(|_| Ok(next()?.stream()));
    let streams = streams.collect::<Result<Vec<_>, FormatError>>()?;
    let mut spans = Vec::new();
    for (after, runs) in streams {
        let runs = runs.map(|_| Ok(next()?.run())).collect::<Result<_, FormatError>>()?;
        spans.push(Span { next: after, runs });
    }
    Ok((spans, time))
}

/// The index file of a segment whose last block has `time`.
pub(super) fn encode_index(spans: &[Span], time: Timestamp) -> Vec<u8> {
    let (mut index, streams) = (Vec::new(), spans.len() as u32);
    IndexFields([u32::from_le_bytes(INDEX_MAGIC), OUTPUT_VERSION, streams], time.0)
        .encode(&mut index);
    let mut record = 1 + streams;
    for span in spans {
        IndexFields([record, span.runs.len() as u32, 0], span.next).encode(&mut index);
        record += span.runs.len() as u32;
    }
    for run in spans.iter().flat_map(|span| &span.runs) {
        IndexFields([run.count, run.offset, run.length], run.first).encode(&mut index);
    }
    index
}
