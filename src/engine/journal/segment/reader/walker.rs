//! Reads a log entry by entry: the commands of a run are returned one by one.

use core::mem::offset_of;
use std::io;

use zerocopy::FromBytes;

use super::{Cause, Found, FrameWalker, HeldFrames, LogBytes, ReadFailure};
use quorate_base::frame::run::{self, INNER_REACH, Unpacker};
use quorate_base::frame::{FrameError, FrameHeader, Predecessor};
use quorate_base::limits::{FRAME_ALIGNMENT, FRAME_BYTES_MAX, FRAME_HEADER_BYTES};
use quorate_base::types::Position;

/// The bytes of a header up to and including `flags`, which tells whether the frame is a run.
const THROUGH_FLAGS_BYTES: usize = offset_of!(FrameHeader, flags) + 1;

/// Scans and verifies a log forwards from a known predecessor.
///
/// The commands of a [run] are returned one by one. They share a checksum, and their positions are
/// not byte offsets. An entry ends at its position plus [`FrameHeader::span`].
#[derive(Debug)]
pub struct Walker<S> {
    frames: FrameWalker<S>,
    /// The last start of the scan that was between two frames.
    origin: Predecessor,
    /// The predecessor of the next entry, if `frames` does not stand there.
    inside: Option<Predecessor>,
    /// The remaining commands of the run that `frames` has passed. Empty after a restart.
    commands: Unpacker,
}

/// Where the next entry comes from.
enum Next {
    /// It does not end at or below the limit.
    Nothing,
    /// It is the verified frame at which `frames` stands.
    Frame,
    /// It is the next of `commands`.
    Command(FrameHeader),
}

impl<S: LogBytes> Walker<S> {
    /// Starts a scan after the entry that `before` describes. See [`Walker::restart`].
    #[must_use]
    pub fn new(source: S, segment_bytes: u64, before: Predecessor) -> Self {
        let frames = FrameWalker::new(source, segment_bytes, before);
        let inside = (!before.is_between_frames()).then_some(before);
        Self { frames, origin: before, inside, commands: Unpacker::default() }
    }

    /// The predecessor of the next entry.
    #[must_use]
    pub fn before(&self) -> Predecessor {
        self.inside.unwrap_or(self.frames.before())
    }

    /// The bytes that the scan reads.
    #[must_use]
    pub fn source(&self) -> &S {
        self.frames.source()
    }

    /// Mutable access to the source. Discards the buffered frames, so they are read again.
    pub fn source_mut(&mut self) -> &mut S {
        self.frames.source_mut()
    }

    /// Moves the scan to the entry after `before`.
    ///
    /// A run is verified as a whole, with the checksum of the frame before it. To continue inside a
    /// run, the source must hold that frame, or the scan must have started at the run. Otherwise
    /// the next read fails with [`FrameError::InsideRun`].
    pub fn restart(&mut self, before: Predecessor) {
        self.frames.restart(before);
        self.commands.clear();
        self.inside = (!before.is_between_frames()).then_some(before);
        if self.inside.is_none() {
            self.origin = before;
        }
    }

    /// The next entry, or `None` if it does not end at or below `limit`. Bytes at or above `limit`
    /// are never read, so the limit may be a live log's commit position. The exception is an odd
    /// limit, which may lie inside a run: the next frame's `flags` are then read, and the whole run.
    ///
    /// # Errors
    /// [`ReadFailure`]. Another call reads the bytes again.
    #[inline(always)]
    pub fn next_frame(&mut self, limit: Position) -> Result<Option<Found<'_>>, ReadFailure> {
        Ok(match self.prepare(limit)? {
            Next::Nothing => None,
            Next::Frame => Some(self.frames.take_verified()),
            Next::Command(header) => self.take_command(&header),
        })
    }

    /// Iterates over the valid frames that are already buffered, up to the next run. For a long scan
    /// this is cheaper than [`Walker::next_frame`], which must then be called to read on or to
    /// report an error.
    #[inline(always)]
    pub fn held_frames(&mut self) -> HeldFrames<'_> {
        let mut frames = self.frames.held_frames();
        frames.stop_at_runs(self.inside.is_some());
        frames
    }

    /// Advances to just before the first entry for which `reached` is true. Returns false if it
    /// reaches `limit` first.
    ///
    /// # Errors
    /// [`ReadFailure`].
    pub fn seek(
        &mut self,
        limit: Position,
        mut reached: impl FnMut(Position, &FrameHeader) -> bool,
    ) -> Result<bool, ReadFailure> {
        loop {
            match self.prepare(limit)? {
                Next::Nothing => return Ok(false),
                Next::Frame => {
                    if reached(self.before().position, self.frames.verified_header()) {
                        return Ok(true);
                    }
                    self.frames.take_verified();
                }
                Next::Command(header) => {
                    if reached(self.before().position, &header) {
                        return Ok(true);
                    }
                    self.take_command(&header);
                }
            }
        }
    }

    /// The limit of the last read, if the next entry starts in the buffer. All buffered bytes are
    /// below it.
    #[inline]
    #[must_use]
    pub fn held_limit(&self) -> Option<Position> {
        self.frames.held_limit()
    }

    /// Verifies the next entry without advancing.
    #[inline(always)]
    fn prepare(&mut self, limit: Position) -> Result<Next, ReadFailure> {
        if self.inside.is_none() {
            if !self.frames.verify_next(limit)? {
                self.enter_run_around(limit)?;
            } else if self.frames.verified_header().is_run() {
                self.enter_run();
            } else {
                return Ok(Next::Frame);
            }
        }
        self.prepare_command(limit)
    }

    #[inline(never)]
    fn prepare_command(&mut self, limit: Position) -> Result<Next, ReadFailure> {
        let Some(before) = self.inside.filter(|before| before.position < limit) else {
            return Ok(Next::Nothing);
        };
        if self.commands.peek().is_none() {
            self.resume(before)
                .map_err(|cause| ReadFailure { position: before.position, cause })?;
        }
        let next = self.commands.peek().filter(|(at, header)| at.plus(header.span()) <= limit);
        Ok(next.map_or(Next::Nothing, |(_, header)| Next::Command(header)))
    }

    /// Returns the next of `commands`, which has this header.
    fn take_command(&mut self, header: &FrameHeader) -> Option<Found<'_>> {
        let after = self.before().after(header);
        self.inside = (!after.is_between_frames()).then_some(after);
        let (position, header, payload) = self.commands.next_entry()?;
        Some(Found { position, header, payload })
    }

    /// Unpacks the verified run at which `frames` stands.
    fn enter_run(&mut self) {
        self.inside = Some(self.frames.before());
        let run = self.frames.take_verified();
        self.commands.load(run.position, &run.header, run.payload);
    }

    /// Unpacks the next frame if `limit` is one of its inner positions, so that the commands before
    /// the limit are not left out.
    #[cold]
    fn enter_run_around(&mut self, limit: Position) -> Result<(), ReadFailure> {
        let before = self.frames.before();
        let is_near = (before.position..before.position.plus(INNER_REACH)).contains(&limit);
        if !is_near || !run::is_inner(limit) {
            return Ok(());
        }
        let mut start = [0; THROUGH_FLAGS_BYTES];
        let read = self.source().read(before.position, &mut start);
        read.map_err(|error| ReadFailure { position: before.position, cause: Cause::Host(error) })?;
        let [.., further] = start;
        if limit <= run::entry_position(before.position, further.into())
            && self.load_run(before, limit)?
        {
            self.inside = Some(before);
        }
        Ok(())
    }

    /// Unpacks the frame after `before`, and moves `frames` past it, if it is a run that has the
    /// inner position `position`.
    fn load_run(&mut self, before: Predecessor, position: Position) -> Result<bool, ReadFailure> {
        let mut one = FrameWalker::new(self.frames.source(), self.frames.segment_bytes, before);
        let Some((run, _)) = one.run_around(position)? else { return Ok(false) };
        self.commands.load(run.position, &run.header, run.payload);
        let after = before.after(&run.header);
        self.frames.restart(after);
        Ok(true)
    }

    /// Finds and verifies the run in which `wanted` lies, and skips its earlier commands.
    #[cold]
    fn resume(&mut self, wanted: Predecessor) -> Result<(), Cause> {
        let is_run = |at: Position, header: &FrameHeader| {
            let index = run::index_at(at, header, wanted.position).unwrap_or(0);
            index > 0
                && (header.chain(), header.term()) == (wanted.chain, wanted.term)
                && header.first_sequence().0.checked_add(index - 1) == Some(wanted.sequence.0)
        };
        let run = self.header_before(wanted.position, INNER_REACH, is_run).map_err(Cause::Host)?;
        let (start, run) = run.ok_or(Cause::Frame(FrameError::NoEntry))?;
        let before = if self.origin.position == start {
            self.origin
        } else {
            let precedes = |at: Position, header: &FrameHeader| {
                at.plus(header.frame_span()) == start
                    && header.sequence().0.checked_add(1) == Some(run.first_sequence().0)
            };
            let last = self.header_before(start, FRAME_BYTES_MAX as u64, precedes);
            let (_, last) =
                last.map_err(Cause::Host)?.ok_or(Cause::Frame(FrameError::InsideRun))?;
            Predecessor {
                position: start,
                sequence: last.sequence(),
                term: last.term(),
                chain: last.chain(),
            }
        };
        if !self.load_run(before, wanted.position).map_err(|failure| failure.cause)? {
            return Err(Cause::Frame(FrameError::NoEntry));
        }
        while self.commands.peek().is_some_and(|(at, _)| at < wanted.position) {
            self.commands.next_entry();
        }
        Ok(())
    }

    /// The nearest bytes within `reach` before `end` that `fits` accepts as a header. They are not
    /// verified.
    fn header_before(
        &self,
        end: Position,
        reach: u64,
        fits: impl Fn(Position, &FrameHeader) -> bool,
    ) -> io::Result<Option<(Position, FrameHeader)>> {
        let first = end.0.saturating_sub(reach).next_multiple_of(FRAME_ALIGNMENT as u64);
        for step in (0..end.0.saturating_sub(first).div_ceil(FRAME_ALIGNMENT as u64)).rev() {
            let at = Position(first + step * FRAME_ALIGNMENT as u64);
            let mut bytes = [0; FRAME_HEADER_BYTES];
            let read = self.source().read(at, &mut bytes)?;
            let header = FrameHeader::read_from_bytes(&bytes[..read]).ok();
            if let Some(header) = header.filter(|header| fits(at, header)) {
                return Ok(Some((at, header)));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests;
