//! Presents the commands of a run as single entries.

use super::{LogReader, Target};
use quorate_base::frame::run::{Unpacker, index_at, is_inner, is_past_commands, stored_ranges};
use quorate_base::frame::{FrameError, FrameHeader, Predecessor};
use quorate_base::types::Position;
use quorate_journal::segment::reader::{Cause, Found, FrameWalker, ReadFailure};

/// A reader's place inside a run. Its walker has already passed that run.
#[derive(Debug, Default)]
pub(super) struct Runs {
    unpacker: Unpacker,
    /// The place of a restart that is not between two frames, which the next read must find first.
    wanted: Option<Predecessor>,
    pub(super) packed: Packed,
}

/// The runs that a reader returns as they are stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Packed {
    #[default]
    None,
    OfOneSession,
    All,
}

impl Packed {
    #[inline(always)]
    fn includes(self, run: &FrameHeader) -> bool {
        self == Self::All || (self == Self::OfOneSession && !run.is_mixed_run())
    }
}

impl Runs {
    #[inline(always)]
    pub(super) fn inside(&self) -> Option<Predecessor> {
        self.wanted.or_else(|| self.unpacker.inside())
    }

    pub(super) fn restart(&mut self, before: Predecessor) {
        self.unpacker.clear();
        self.wanted = (!before.is_between_frames()).then_some(before);
    }

    /// The first entry of a frame.
    #[inline(always)]
    pub(super) fn enter<'a>(&'a mut self, frame: Option<Found<'a>>) -> Option<Found<'a>> {
        let frame = frame?;
        if !frame.header.is_run() || self.packed.includes(&frame.header) {
            return Some(frame);
        }
        self.unpacker.load(frame.position, &frame.header, frame.payload);
        self.next_entry()
    }

    fn next_entry(&mut self) -> Option<Found<'_>> {
        let (position, header, payload) = self.unpacker.next_entry()?;
        Some(Found { position, header, payload })
    }
}

impl LogReader {
    /// From the next frame on, returns each [run](quorate_base::frame::run) of one session as the one frame
    /// that is stored. The commands of a mixed run still come one by one, so the prefix of every
    /// returned frame names the session of all its commands.
    pub fn keep_runs_packed(&mut self) {
        self.runs.packed = Packed::OfOneSession;
    }

    /// From the next frame on, returns every frame as it is stored, including
    /// [mixed runs](FrameHeader::is_mixed_run). An [`Unpacker`] finds the session of each command.
    pub fn keep_all_runs_packed(&mut self) {
        self.runs.packed = Packed::All;
    }

    /// Where the bytes of the command at `position` start, if that is an inner position of a run.
    pub(super) fn stored_at(&self, position: Position) -> Option<Position> {
        if !is_inner(position) {
            return None;
        }
        let limit = self.limit();
        let start = self.start_near(Target::Position(position), limit)?;
        let mut walker = FrameWalker::new(self.walker.source(), self.segment_bytes(), start);
        walker.seek(limit, |at, header| at.plus(header.span()) > position).ok()?;
        let run = walker.next_frame(limit).ok()??;
        let index = index_at(run.position, &run.header, position)?;
        Some(stored_ranges(run.position, run.payload).nth(index as usize)?.start)
    }

    pub(super) fn next_in_run(&mut self) -> Result<Option<Found<'_>>, ReadFailure> {
        if let Some(wanted) = self.runs.wanted {
            let arrived = self.find_again(wanted);
            if !matches!(arrived, Ok(true)) {
                self.restart(wanted);
                return arrived.map(|_| None);
            }
        }
        Ok(self.runs.next_entry())
    }

    #[cold]
    fn find_again(&mut self, wanted: Predecessor) -> Result<bool, ReadFailure> {
        let position = wanted.position;
        if let Some(first) = self.walker.source().gone(position) {
            return Err(ReadFailure { position, cause: Cause::Gone(first) });
        }
        self.learn_of(position);
        let arrived = self.go_to(Target::Position(position))?;
        if arrived && self.before().position != position {
            return Err(ReadFailure { position, cause: Cause::Frame(FrameError::NoEntry) });
        }
        if arrived && self.before() != wanted {
            let error = FrameError::Chain { found: self.before().chain, computed: wanted.chain };
            return Err(ReadFailure { position, cause: Cause::Frame(error) });
        }
        Ok(arrived)
    }

    /// Advances to the first wanted entry. `unwanted` counts the entries of a frame that precede it.
    ///
    /// If the caller has named a `position` that lies in a run after its commands, this fails and
    /// stays before that run: going on from there would skip commands.
    pub(super) fn advance_past(
        &mut self,
        limit: Position,
        position: Option<Position>,
        mut unwanted: impl FnMut(Position, &FrameHeader) -> u64,
    ) -> Result<bool, ReadFailure> {
        let packed = self.runs.packed;
        let (mut skipped, mut misplaced) = (0, None);
        let arrived = self.walker.seek(limit, |at, header| {
            let count = unwanted(at, header);
            if !packed.includes(header) {
                misplaced = position.filter(|&position| is_past_commands(at, header, position));
            }
            skipped = if packed.includes(header) { 0 } else { count };
            count < header.entries() || misplaced.is_some()
        })?;
        if let Some(position) = misplaced {
            return Err(ReadFailure { position, cause: Cause::Frame(FrameError::NoEntry) });
        }
        if arrived {
            for _ in 0..skipped {
                self.next_frame()?;
            }
        }
        Ok(arrived)
    }
}
