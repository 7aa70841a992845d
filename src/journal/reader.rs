//! Walking a log frame by frame: recovery, tools and tailing processes all judge a log with this.
//!
//! Nothing is believed but what chains. A walk stops with the exact position and the exact rule that was broken; whether
//! that is the end of the log, a torn tail or damage is for the caller to say, who knows what was promised.

pub mod proof;

use core::fmt;
use std::io;

use zerocopy::FromBytes;

use super::memory::{DurableFile, SegmentMemory};
use super::terms::TermStartAt;
use crate::frame::payload::TermStart;
use crate::frame::{FrameError, FrameHeader, Kind, Predecessor, check_frame, check_in_place};
use crate::limits::{FRAME_HEADER_BYTES, SEGMENT_HEADER_BYTES};
use crate::types::{Generation, Leadership, Position, Sequence, Timestamp};

/// Bytes read at once, unless a frame needs more.
const READ_BYTES: usize = 256 * 1024;

/// A log's bytes by position.
pub trait LogBytes {
    /// Fills `bytes` with what stands at `position` and behind it, as far as there is something; returns how many were
    /// filled. Never called across the end of a segment.
    ///
    /// # Errors
    /// The host's.
    fn read(&self, position: Position, bytes: &mut [u8]) -> io::Result<usize>;
}

impl<S: LogBytes + ?Sized> LogBytes for &S {
    fn read(&self, position: Position, bytes: &mut [u8]) -> io::Result<usize> {
        (**self).read(position, bytes)
    }
}

/// Bytes in memory that stand at `base` and behind it.
#[derive(Clone, Copy, Debug)]
pub struct SliceBytes<'a> {
    /// Where they start.
    pub base: Position,
    /// The bytes.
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

/// Hot segments that were found, contiguous and in order.
#[derive(Clone, Copy, Debug)]
pub struct HotBytes<'a, M> {
    /// Bases and memory.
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
    /// Byte position of the frame in the log.
    pub position: Position,
    /// Kind, term, sequence number and timestamp.
    pub header: FrameHeader,
    /// The payload. Empty for padding.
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
pub struct Trouble {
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

impl Trouble {
    /// Whether this may be the normal end of the log: no frame, or only part of one, is written here.
    #[must_use]
    pub fn may_be_end(&self) -> bool {
        matches!(self.cause, Cause::Frame(FrameError::Unpublished | FrameError::Short { .. }))
    }
}

impl fmt::Display for Trouble {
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

impl std::error::Error for Trouble {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match &self.cause {
            Cause::Frame(error) => Some(error),
            Cause::Host(error) => Some(error),
            Cause::Gone(_) => None,
        }
    }
}

/// Walks a log upward from a known predecessor.
#[derive(Debug)]
pub struct Walker<S> {
    source: S,
    segment_bytes: u64,
    before: Predecessor,
    /// Its first `held` bytes are those of the log from `buffered` on.
    buffer: Vec<u8>,
    held: usize,
    buffered: Position,
    read_below: Position,
}

impl<S: LogBytes> Walker<S> {
    /// A walk that starts behind the frame that `before` describes, over a log of segments of `segment_bytes`.
    #[must_use]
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

    /// What stands before the next frame.
    #[must_use]
    pub fn before(&self) -> Predecessor {
        self.before
    }

    /// Where the bytes come from.
    #[must_use]
    pub fn source(&self) -> &S {
        &self.source
    }

    /// As [`Walker::source`], to be changed: bytes already read are read again.
    pub fn source_mut(&mut self) -> &mut S {
        self.held = 0;
        &mut self.source
    }

    /// Goes on behind another frame.
    pub fn restart(&mut self, before: Predecessor) {
        self.before = before;
        self.held = 0;
    }

    /// The next frame that ends at or below `limit`. None: there is none yet. Bytes at or above `limit` are never read, so
    /// the limit may be a live log's commit position.
    ///
    /// # Errors
    /// [`Trouble`]; asking again reads again.
    #[inline(always)]
    pub fn next_frame(&mut self, limit: Position) -> Result<Option<Found<'_>>, Trouble> {
        if self.held_frame(limit).is_none() && self.judge_anew(limit)?.is_none() {
            // Whoever asks again has another limit.
            self.held = 0;
            return Ok(None);
        }
        let position = self.before.position;
        let frame = &self.buffer[position.since(self.buffered) as usize..];
        let (header, _) = FrameHeader::ref_from_prefix(frame).expect("what was judged is held");
        self.before = self.before.after(header);
        Ok(Some(Found::in_bytes(position, header, frame)))
    }

    /// The next frames, as many as were read already and are good. For whoever goes through a whole log: these cost
    /// less than those of [`Walker::next_frame`], which reads on behind them, or says what is wrong.
    #[inline(always)]
    pub fn held_frames(&mut self) -> HeldFrames<'_> {
        let skip = self.before.position.0.checked_sub(self.buffered.0);
        let bytes = skip.and_then(|skip| self.buffer.get(skip as usize..self.held));
        HeldFrames {
            bytes: bytes.unwrap_or_default(),
            segment_bytes: self.segment_bytes,
            before: self.before,
            walked: &mut self.before,
        }
    }

    /// Walks up to the first frame for which `reached` holds, and stops in front of it. False: `limit` came first.
    ///
    /// # Errors
    /// [`Trouble`].
    pub fn seek(
        &mut self,
        limit: Position,
        mut reached: impl FnMut(Position, &FrameHeader) -> bool,
    ) -> Result<bool, Trouble> {
        while let Some(header) = self.judge(limit)? {
            if reached(self.before.position, &header) {
                return Ok(true);
            }
            self.before = self.before.after(&header);
        }
        Ok(false)
    }

    /// The limit when bytes were read last, if the next frame begins among them: all of them are below it.
    #[inline]
    #[must_use]
    pub fn held_limit(&self) -> Option<Position> {
        let ahead = self.before.position.0.checked_sub(self.buffered.0)?;
        (ahead < self.held as u64).then_some(self.read_below)
    }

    /// Judges the next frame without passing it.
    #[inline]
    fn judge(&mut self, limit: Position) -> Result<Option<FrameHeader>, Trouble> {
        match self.held_frame(limit) {
            Some(header) => Ok(Some(*header)),
            None => self.judge_anew(limit),
        }
    }

    /// The next frame if all of it is held, and is good: so it is with nearly all. Of the others [`Walker::judge_anew`] says
    /// what is the matter.
    #[inline(always)]
    fn held_frame(&self, limit: Position) -> Option<&FrameHeader> {
        let position = self.before.position;
        let skip = position.0.checked_sub(self.buffered.0)? as usize;
        let bytes = self.buffer.get(skip..self.held)?;
        let word = u32::from_le_bytes(*bytes.first_chunk()?);
        let header = check_in_place(self.before, self.segment_bytes, word, bytes).ok()?;
        (position.plus(header.span()) <= limit).then_some(header)
    }

    #[inline(never)]
    fn judge_anew(&mut self, limit: Position) -> Result<Option<FrameHeader>, Trouble> {
        let judged = self.try_judge(limit);
        if judged.is_err() {
            self.held = 0;
        }
        judged
    }

    fn try_judge(&mut self, limit: Position) -> Result<Option<FrameHeader>, Trouble> {
        let (before, segment_bytes) = (self.before, self.segment_bytes);
        let position = before.position;
        let trouble = |cause| Trouble { position, cause };
        let mut needed = FRAME_HEADER_BYTES;
        loop {
            if position.plus(needed as u64) > limit {
                return Ok(None);
            }
            let bytes = self.bytes(needed, limit).map_err(|e| trouble(Cause::Host(e)))?;
            let whole = bytes.len() >= needed;
            let word = bytes.first_chunk().map_or(0, |&word| u32::from_le_bytes(word));
            match check_frame(before, segment_bytes, word, bytes) {
                Ok(header) if position.plus(header.span()) > limit => return Ok(None),
                Ok(header) => return Ok(Some(header)),
                Err(FrameError::Short { needed: more }) if whole && more as usize > needed => {
                    needed = more as usize;
                }
                // Some of a header is there, and then nothing.
                Err(FrameError::Unpublished) if !whole && !bytes.is_empty() => {
                    let needed = FRAME_HEADER_BYTES as u64;
                    return Err(trouble(Cause::Frame(FrameError::Short { needed })));
                }
                Err(error) => return Err(trouble(Cause::Frame(error))),
            }
        }
    }

    /// The bytes from the next frame on: at least `needed`, if there are so many below `limit`.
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
                // New memory is zero for nothing; more of the old would be written byte by byte first.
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

/// See [`Walker::held_frames`]. Each frame comes with what stands before it.
#[derive(Debug)]
pub struct HeldFrames<'a> {
    bytes: &'a [u8],
    segment_bytes: u64,
    /// A copy, which can stay in registers: the walker's own is written once, at the end.
    before: Predecessor,
    walked: &'a mut Predecessor,
}

impl HeldFrames<'_> {
    /// Where the next one stands, and the bytes in which all of them are: not judged yet.
    #[must_use]
    pub fn ahead(&self) -> (Position, &[u8]) {
        (self.before.position, self.bytes)
    }

    /// Goes to the last of them. `each` is told what stands before each one.
    #[inline(always)]
    pub fn pass_all_but_last(&mut self, mut each: impl FnMut(Predecessor)) {
        let (mut last, (start, bytes)) = (self.before, (self.before.position, self.bytes));
        for (before, _) in self.by_ref() {
            each(before);
            last = before;
        }
        (self.before, self.bytes) = (last, &bytes[last.position.since(start) as usize..]);
    }
}

impl<'a> Iterator for HeldFrames<'a> {
    type Item = (Predecessor, Found<'a>);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        let (before, bytes) = (self.before, self.bytes);
        let word = u32::from_le_bytes(*bytes.first_chunk()?);
        let header = check_in_place(before, self.segment_bytes, word, bytes).ok()?;
        // Only what is below the limit was read; padding may reach beyond that.
        self.bytes = bytes.get(header.span() as usize..)?;
        // The compiler would go on with the checksum that was computed, which is equal: each frame would wait for the last.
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

/// How far a log can be followed.
#[derive(Debug)]
pub struct ChainEnd {
    /// End of the last frame that chains.
    pub tail: Predecessor,
    /// Frames up to there, padding included.
    pub frames: u64,
    /// Starts of terms among them.
    pub terms: Vec<TermStartAt>,
    /// Why it ends there. None: `limit` came first.
    pub stopped: Option<Trouble>,
}

/// Follows a log from behind `before` as far as it chains, at most to `limit`. `generation` is the one before the first term
/// start that is found.
#[must_use]
pub fn follow_chain(
    source: impl LogBytes,
    segment_bytes: u64,
    before: Predecessor,
    generation: Generation,
    limit: Position,
) -> ChainEnd {
    let mut walker = Walker::new(source, segment_bytes, before);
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
                    // Padding may stand in front of the term start: the term begins with it.
                    end.terms.push(TermStartAt { leadership, base: first_of_term });
                }
                end.frames += 1;
            }
            Ok(None) => break,
            Err(trouble) => {
                end.stopped = Some(trouble);
                break;
            }
        }
        end.tail = walker.before();
    }
    end
}

/// Of segments that start behind these frames, in order, the one to look for an entry in. None: it is older than all.
#[must_use]
pub fn segment_of_sequence(starts: &[Predecessor], sequence: Sequence) -> Option<usize> {
    starts.partition_point(|start| start.sequence < sequence).checked_sub(1)
}

/// Of segments whose first frames have these times, in order, the one where the first entry at or after `time` is looked
/// for: entries of one time may begin in the segment before.
#[must_use]
pub fn segment_of_time(starts: &[Timestamp], time: Timestamp) -> Option<usize> {
    let later = starts.partition_point(|&start| start < time);
    (!starts.is_empty()).then(|| later.saturating_sub(1))
}

#[cfg(test)]
mod tests;
