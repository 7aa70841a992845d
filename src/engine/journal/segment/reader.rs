//! Reads a log frame by frame. Recovery, the tools and tailing processes all validate logs with it.
//!
//! A scan stops with the exact position and the rule that the frame broke. The caller, which knows
//! what was acknowledged, decides whether that is the end of the log, a torn tail or corruption.
//!
//! # Invariants
//!
//! * A frame is returned only if its checksum continues the chain from the starting predecessor.
//! * No byte at or above the caller's limit is read.

pub mod proof;
mod walker;

use core::fmt;
use std::io;

use zerocopy::FromBytes;

use crate::hot::terms::TermStartAt;
use crate::storage::{DurableFile, SegmentMemory};
use quorate_base::frame::payload::{TermStart, batch_items};
use quorate_base::frame::{
    FrameError, FrameHeader, Kind, Predecessor, check_frame, check_in_place, run,
};
use quorate_base::limits::{FRAME_HEADER_BYTES, SEGMENT_HEADER_BYTES};
use quorate_base::types::{Generation, Leadership, Position, Sequence, SessionId, Timestamp};

pub use walker::Walker;

/// Bytes read at once, unless a frame needs more.
const READ_BYTES: usize = 256 * 1024;

/// A log's bytes by position.
pub trait LogBytes {
    /// Reads from `position` into `bytes` and returns the number of bytes read, which is smaller if
    /// the data ends. A call never crosses the end of a segment.
    ///
    /// # Errors
    /// Any I/O error.
    fn read(&self, position: Position, bytes: &mut [u8]) -> io::Result<usize>;
}

impl<S: LogBytes + ?Sized> LogBytes for &S {
    fn read(&self, position: Position, bytes: &mut [u8]) -> io::Result<usize> {
        (**self).read(position, bytes)
    }
}

/// A range of the log held in a byte slice.
#[derive(Clone, Copy, Debug)]
pub struct SliceBytes<'a> {
    /// The log position of the first byte.
    pub base: Position,
    pub bytes: &'a [u8],
}

impl LogBytes for SliceBytes<'_> {
    fn read(&self, position: Position, bytes: &mut [u8]) -> io::Result<usize> {
        let from = position.0.checked_sub(self.base.0).map(|from| from as usize);
        let here = from.and_then(|from| self.bytes.get(from..)).unwrap_or(&[]);
        let length = here.len().min(bytes.len());
        bytes[..length].copy_from_slice(&here[..length]);
        Ok(length)
    }
}

/// The payload of one segment file.
#[derive(Clone, Copy, Debug)]
pub struct FileBytes<'a, F> {
    /// Base of the segment.
    pub base: Position,
    /// The file: header page, then payload.
    pub file: &'a F,
}

impl<F: DurableFile> LogBytes for FileBytes<'_, F> {
    fn read(&self, position: Position, bytes: &mut [u8]) -> io::Result<usize> {
        let Some(offset) = position.0.checked_sub(self.base.0) else { return Ok(0) };
        self.file.read_at(bytes, SEGMENT_HEADER_BYTES as u64 + offset)
    }
}

/// A contiguous run of hot segments, in log order.
#[derive(Clone, Copy, Debug)]
pub struct HotBytes<'a, M> {
    /// The base and memory of each segment.
    pub segments: &'a [(Position, M)],
}

impl<M: SegmentMemory> LogBytes for HotBytes<'_, M> {
    fn read(&self, position: Position, bytes: &mut [u8]) -> io::Result<usize> {
        let above = self.segments.partition_point(|&(base, _)| base <= position);
        let Some((base, memory)) = above.checked_sub(1).map(|number| &self.segments[number]) else {
            return Ok(0);
        };
        let offset = position.since(*base);
        let length = memory.payload_bytes().saturating_sub(offset).min(bytes.len() as u64) as usize;
        if length > 0 {
            bytes[..length].copy_from_slice(memory.bytes(offset, length));
        }
        Ok(length)
    }
}

/// A log entry (frame) whose checksum has been verified against all entries before it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Found<'a> {
    /// Byte position of the frame in the log, or the inner position of a command in a [run].
    pub position: Position,
    /// Kind, term, sequence number and timestamp.
    pub header: FrameHeader,
    /// The payload. Empty for padding. That of a command starts with 24 bytes of the engine: the
    /// session, the client's number for the command, and the last reply that the client had, each
    /// as a little-endian `u64`. [`Found::commands`] returns what follows them.
    pub payload: &'a [u8],
}

impl<'a> Found<'a> {
    #[inline(always)]
    fn in_bytes(position: Position, header: &FrameHeader, frame: &'a [u8]) -> Self {
        let payload = if header.kind == Kind::Padding as u8 {
            &[]
        } else {
            &frame[FRAME_HEADER_BYTES..header.length() as usize]
        };
        Self { position, header: *header, payload }
    }

    /// The commands of this entry, as the client sent them: one, or those of an atomic batch. Other
    /// kinds of entry have none. The service may have rejected them.
    pub fn commands(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let is_batch = self.header.kind() == Some(Kind::CommandBatch);
        run::commands(&self.header, self.payload).flat_map(move |(_, body)| {
            let items = batch_items(if is_batch { body } else { &[] });
            (!is_batch).then_some(body).into_iter().chain(items.flatten())
        })
    }

    /// The session that sent the [commands](Self::commands), if the entry has any. A mixed run that
    /// was kept packed has no single session.
    #[must_use]
    pub fn session(&self) -> Option<SessionId> {
        let (prefix, _) = run::commands(&self.header, self.payload).next()?;
        (!self.header.is_mixed_run()).then_some(SessionId(prefix.session.get()))
    }

    /// The leadership that this entry starts, if it is a term start. `before` is used as the
    /// generation if the payload is too short to hold one.
    #[must_use]
    pub fn leadership(&self, before: Generation) -> Option<Leadership> {
        (self.header.kind() == Some(Kind::TermStart)).then(|| {
            let generation = TermStart::read_from_prefix(self.payload)
                .map_or(before, |(start, _)| Generation::from_u64(start.generation.get()));
            Leadership { generation, term: self.header.term() }
        })
    }
}

/// The position at which reading a log failed, and the cause.
#[derive(Debug)]
pub struct ReadFailure {
    /// Position of the frame that could not be read.
    pub position: Position,
    /// Why it could not be read.
    pub cause: Cause,
}

/// Why a frame could not be read.
#[derive(Debug)]
pub enum Cause {
    /// The frame is invalid. `Unpublished` and `Short` also occur at the normal end of a log.
    Frame(FrameError),
    /// Retention has deleted the frame. The log now begins at this position.
    Gone(Position),
    /// A read failed.
    Host(io::Error),
}

impl ReadFailure {
    /// Whether this may be the normal end of the log: no frame, or only part of one, is written here.
    #[must_use]
    pub fn may_be_end(&self) -> bool {
        matches!(self.cause, Cause::Frame(FrameError::Unpublished | FrameError::Short { .. }))
    }
}

impl fmt::Display for ReadFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at {}: ", self.position)?;
        match &self.cause {
            Cause::Frame(error) => error.fmt(f),
            Cause::Gone(first) => {
                write!(
                    f,
                    "the log begins at {first}, and no usable snapshot covers the earlier entries"
                )
            }
            Cause::Host(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for ReadFailure {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match &self.cause {
            Cause::Frame(error) => Some(error),
            Cause::Host(error) => Some(error),
            Cause::Gone(_) => None,
        }
    }
}

/// Scans and verifies a log forwards from a known predecessor. A [run] is one frame, as it is stored.
/// Programs use [`Walker`], which returns its commands one by one.
#[derive(Debug)]
pub struct FrameWalker<S> {
    source: S,
    segment_bytes: u64,
    before: Predecessor,
    /// Its first `held` bytes are the log's bytes from position `buffered` on.
    buffer: Vec<u8>,
    held: usize,
    buffered: Position,
    read_below: Position,
}

impl<S> FrameWalker<S> {
    /// Starts a scan after the frame that `before` describes.
    pub fn new(source: S, segment_bytes: u64, before: Predecessor) -> Self {
        Self {
            source,
            segment_bytes,
            before,
            buffer: Vec::new(),
            held: 0,
            buffered: before.position,
            read_below: Position(0),
        }
    }

    /// Continues with another source of the same log, and keeps what it has read ahead.
    #[doc(hidden)]
    pub fn with_source<T>(self, source: T) -> FrameWalker<T> {
        let Self { segment_bytes, before, buffer, held, buffered, read_below, .. } = self;
        FrameWalker { source, segment_bytes, before, buffer, held, buffered, read_below }
    }
}

impl<S: LogBytes> FrameWalker<S> {
    /// The predecessor of the next frame.
    pub fn before(&self) -> Predecessor {
        self.before
    }

    pub fn source(&self) -> &S {
        &self.source
    }

    /// Mutable access to the source. Discards the buffered bytes, so they are read again.
    pub fn source_mut(&mut self) -> &mut S {
        self.held = 0;
        &mut self.source
    }

    /// Moves the scan to the frame after `before`.
    pub fn restart(&mut self, before: Predecessor) {
        self.before = before;
        self.held = 0;
    }

    /// The next frame, or `None` if it does not end at or below `limit`. Bytes at or above `limit` are
    /// never read, so the limit may be a live log's commit position.
    ///
    /// # Errors
    /// [`ReadFailure`]. Another call reads the bytes again.
    #[inline(always)]
    pub fn next_frame(&mut self, limit: Position) -> Result<Option<Found<'_>>, ReadFailure> {
        Ok(if self.verify_next(limit)? { Some(self.take_verified()) } else { None })
    }

    /// Buffers and verifies the next frame. Returns false if it does not end at or below `limit`.
    #[inline(always)]
    fn verify_next(&mut self, limit: Position) -> Result<bool, ReadFailure> {
        if self.held_frame(limit).is_none() && self.judge_anew(limit)?.is_none() {
            // Drop the buffer: the next call will have another limit.
            self.held = 0;
            return Ok(false);
        }
        Ok(true)
    }

    /// The header of the frame that [`FrameWalker::verify_next`] has accepted.
    #[inline(always)]
    fn verified_header(&self) -> &FrameHeader {
        let frame = &self.buffer[self.before.position.since(self.buffered) as usize..];
        FrameHeader::ref_from_prefix(frame).expect("what was judged is held").0
    }

    /// Advances past the frame that [`FrameWalker::verify_next`] has accepted, and returns it.
    #[inline(always)]
    fn take_verified(&mut self) -> Found<'_> {
        let position = self.before.position;
        let frame = &self.buffer[position.since(self.buffered) as usize..];
        let (header, _) = FrameHeader::ref_from_prefix(frame).expect("what was judged is held");
        self.before = self.before.after(header);
        Found::in_bytes(position, header, frame)
    }

    /// Iterates over the valid frames that are already buffered. For a long scan this is cheaper than
    /// [`FrameWalker::next_frame`], which must then be called to read more or to report an error.
    #[inline(always)]
    pub fn held_frames(&mut self) -> HeldFrames<'_> {
        let skip = self.before.position.0.checked_sub(self.buffered.0);
        let bytes = skip.and_then(|skip| self.buffer.get(skip as usize..self.held));
        HeldFrames {
            bytes: bytes.unwrap_or_default(),
            segment_bytes: self.segment_bytes,
            before: self.before,
            walked: &mut self.before,
            stops_at_runs: false,
        }
    }

    /// Advances to just before the first frame for which `reached` is true. Returns false if it
    /// reaches `limit` first.
    ///
    /// # Errors
    /// [`ReadFailure`].
    pub fn seek(
        &mut self,
        limit: Position,
        mut reached: impl FnMut(Position, &FrameHeader) -> bool,
    ) -> Result<bool, ReadFailure> {
        while let Some(header) = self.judge(limit)? {
            if reached(self.before.position, &header) {
                return Ok(true);
            }
            self.before = self.before.after(&header);
        }
        Ok(false)
    }

    /// The next frame, if `position` is an inner position of it, and the entry that ends there.
    pub fn run_around(
        &mut self,
        position: Position,
    ) -> Result<Option<(Found<'_>, Sequence)>, ReadFailure> {
        if !run::is_inner(position) {
            return Ok(None);
        }
        Ok(self.next_frame(Position(u64::MAX))?.and_then(|found| {
            let index = run::index_at(found.position, &found.header, position)?;
            Some((found, Sequence(found.header.first_sequence().0 + index - 1)))
        }))
    }

    /// The limit of the last read, if the next frame starts in the buffer. All buffered bytes are
    /// below it.
    #[inline]
    pub fn held_limit(&self) -> Option<Position> {
        let ahead = self.before.position.0.checked_sub(self.buffered.0)?;
        (ahead < self.held as u64).then_some(self.read_below)
    }

    /// Verifies the next frame without advancing.
    #[inline]
    fn judge(&mut self, limit: Position) -> Result<Option<FrameHeader>, ReadFailure> {
        match self.held_frame(limit) {
            Some(header) => Ok(Some(*header)),
            None => self.judge_anew(limit),
        }
    }

    /// The fast path: the next frame's header, if the frame is fully buffered and valid.
    /// [`FrameWalker::judge_anew`] handles every other case.
    #[inline(always)]
    fn held_frame(&self, limit: Position) -> Option<&FrameHeader> {
        let position = self.before.position;
        let skip = position.0.checked_sub(self.buffered.0)? as usize;
        let bytes = self.buffer.get(skip..self.held)?;
        let word = u32::from_le_bytes(*bytes.first_chunk()?);
        let header = check_in_place(self.before, self.segment_bytes, word, bytes).ok()?;
        (position.plus(header.frame_span()) <= limit).then_some(header)
    }

    #[inline(never)]
    fn judge_anew(&mut self, limit: Position) -> Result<Option<FrameHeader>, ReadFailure> {
        let judged = self.try_judge(limit);
        if judged.is_err() {
            self.held = 0;
        }
        judged
    }

    fn try_judge(&mut self, limit: Position) -> Result<Option<FrameHeader>, ReadFailure> {
        let (before, segment_bytes) = (self.before, self.segment_bytes);
        let position = before.position;
        let failure = |cause| ReadFailure { position, cause };
        let mut needed = FRAME_HEADER_BYTES;
        loop {
            if position.plus(needed as u64) > limit {
                return Ok(None);
            }
            let bytes = self.bytes(needed, limit).map_err(|e| failure(Cause::Host(e)))?;
            let whole = bytes.len() >= needed;
            let word = bytes.first_chunk().map_or(0, |&word| u32::from_le_bytes(word));
            match check_frame(before, segment_bytes, word, bytes) {
                Ok(header) if position.plus(header.frame_span()) > limit => return Ok(None),
                Ok(header) => return Ok(Some(header)),
                Err(FrameError::Short { needed: more }) if whole && more as usize > needed => {
                    needed = more as usize;
                }
                // The data ends inside a header.
                Err(FrameError::Unpublished) if !whole && !bytes.is_empty() => {
                    let needed = FRAME_HEADER_BYTES as u64;
                    return Err(failure(Cause::Frame(FrameError::Short { needed })));
                }
                Err(error) => return Err(failure(Cause::Frame(error))),
            }
        }
    }

    /// The bytes from the next frame on: at least `needed`, if that many exist below `limit`.
    fn bytes(&mut self, needed: usize, limit: Position) -> io::Result<&[u8]> {
        let position = self.before.position;
        let skip = position.0.checked_sub(self.buffered.0).map(|skip| skip as usize);
        let skip = skip.filter(|&skip| skip <= self.held);
        match skip {
            Some(skip) if self.held - skip >= needed => return Ok(&self.buffer[skip..self.held]),
            Some(skip) => {
                self.buffer.copy_within(skip..self.held, 0);
                self.held -= skip;
            }
            None => self.held = 0,
        }
        self.buffered = position;
        let segment_end = position.segment_base(self.segment_bytes).plus(self.segment_bytes);
        let most = segment_end.min(limit).since(position);
        let wanted = (needed.max(READ_BYTES) as u64).min(most) as usize;
        if self.held < wanted {
            if self.buffer.len() < wanted {
                // A new zeroed allocation is free, whereas growing the old one would write each byte.
                let old = core::mem::replace(&mut self.buffer, vec![0; wanted]);
                self.buffer[..self.held].copy_from_slice(&old[..self.held]);
            }
            let from = position.plus(self.held as u64);
            self.read_below = limit;
            let read = self.source.read(from, &mut self.buffer[self.held..wanted]);
            self.held += *read.as_ref().unwrap_or(&0);
            read?;
        }
        Ok(&self.buffer[..self.held])
    }
}

/// See [`Walker::held_frames`]. Yields each frame with its predecessor.
#[derive(Debug)]
pub struct HeldFrames<'a> {
    bytes: &'a [u8],
    segment_bytes: u64,
    /// A copy that can stay in registers. The walker's own value is updated once, on drop.
    before: Predecessor,
    walked: &'a mut Predecessor,
    stops_at_runs: bool,
}

impl HeldFrames<'_> {
    /// Ends before the next run, or at once if the reader is `inside` one.
    #[inline(always)]
    pub fn stop_at_runs(&mut self, inside: bool) {
        self.stops_at_runs = true;
        if inside {
            self.bytes = &[];
        }
    }

    /// The position of the next frame, and the remaining buffered bytes, which are not verified yet.
    #[must_use]
    pub fn ahead(&self) -> (Position, &[u8]) {
        (self.before.position, self.bytes)
    }

    /// Advances to just before the last buffered frame. Calls `each` with the predecessor of every
    /// entry that it passes, and with that of the last frame.
    #[inline(always)]
    pub fn pass_all_but_last(&mut self, mut each: impl FnMut(Predecessor)) {
        let (mut last, (start, bytes)) = (self.before, (self.before.position, self.bytes));
        let stops_at_runs = core::mem::take(&mut self.stops_at_runs);
        let mut last_run: Option<FrameHeader> = None;
        for (before, found) in self.by_ref() {
            if let Some(header) = last_run {
                for sequence in header.first_sequence().0..header.sequence().0 {
                    each(run::entry_end(last.position, &header, Sequence(sequence)));
                }
            }
            each(before);
            last = before;
            last_run = (stops_at_runs && found.header.is_run()).then_some(found.header);
        }
        self.stops_at_runs = stops_at_runs;
        (self.before, self.bytes) = (last, &bytes[last.position.since(start) as usize..]);
    }
}

impl<'a> Iterator for HeldFrames<'a> {
    type Item = (Predecessor, Found<'a>);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        let (before, bytes) = (self.before, self.bytes);
        if self.stops_at_runs && FrameHeader::ref_from_prefix(bytes).ok()?.0.is_run() {
            return None;
        }
        let word = u32::from_le_bytes(*bytes.first_chunk()?);
        let header = check_in_place(before, self.segment_bytes, word, bytes).ok()?;
        // Only bytes below the limit were read, and padding may extend beyond it.
        self.bytes = bytes.get(header.frame_span() as usize..)?;
        // Without `black_box` the compiler would reuse the computed checksum instead of the equal
        // stored one, and each frame's checksum would have to wait for the previous one.
        self.before = before.after(core::hint::black_box(header));
        Some((before, Found::in_bytes(before.position, header, bytes)))
    }
}

impl Drop for HeldFrames<'_> {
    #[inline(always)]
    fn drop(&mut self) {
        *self.walked = self.before;
    }
}

/// Where a log's checksum chain ends.
#[derive(Debug)]
pub struct ChainEnd {
    /// End of the last frame that chains.
    pub tail: Predecessor,
    /// Frames up to there, padding included.
    pub frames: u64,
    /// The term starts among those frames.
    pub terms: Vec<TermStartAt>,
    /// Why the chain ends there. `None` if the scan reached `limit`.
    pub stopped: Option<ReadFailure>,
}

/// Follows the checksum chain from `before` until it breaks or reaches `limit`. `generation` is the
/// generation at `before`.
#[must_use]
pub fn follow_chain(
    source: impl LogBytes,
    segment_bytes: u64,
    before: Predecessor,
    generation: Generation,
    limit: Position,
) -> ChainEnd {
    let mut walker = FrameWalker::new(source, segment_bytes, before);
    let mut end = ChainEnd { tail: before, frames: 0, terms: Vec::new(), stopped: None };
    let mut generation = generation;
    let mut first_of_term = before.position;
    loop {
        let term = walker.before().term;
        match walker.next_frame(limit) {
            Ok(Some(found)) => {
                if found.header.term() > term {
                    first_of_term = found.position;
                }
                if let Some(leadership) = found.leadership(generation) {
                    generation = leadership.generation;
                    // If padding precedes the term start, the term begins at that padding.
                    end.terms.push(TermStartAt { leadership, base: first_of_term });
                }
                end.frames += 1;
            }
            Ok(None) => break,
            Err(failure) => {
                end.stopped = Some(failure);
                break;
            }
        }
        end.tail = walker.before();
    }
    end
}

/// Given the predecessors of consecutive segments, returns the index of the segment to search for
/// `sequence`. Returns `None` if the entry is older than all of them.
#[must_use]
pub fn segment_of_sequence(starts: &[Predecessor], sequence: Sequence) -> Option<usize> {
    starts.partition_point(|start| start.sequence < sequence).checked_sub(1)
}

/// Given the first timestamps of consecutive segments, returns the index of the segment to search
/// for the first entry at or after `time`. Entries with equal timestamps can span a boundary, so
/// a tie selects the earlier segment.
#[must_use]
pub fn segment_of_time(starts: &[Timestamp], time: Timestamp) -> Option<usize> {
    let later = starts.partition_point(|&start| start < time);
    (!starts.is_empty()).then(|| later.saturating_sub(1))
}

#[cfg(test)]
mod tests;
