//! Recognizes commands that are in a log twice.

use std::collections::HashMap;

use zerocopy::FromBytes;

use super::{Files, LogReader, Runs, Target};
use crate::process::background::Pace;
use quorate_base::frame::Kind;
use quorate_base::frame::payload::CommandPrefix;
use quorate_base::types::{Position, Sequence, Term};
use quorate_journal::segment::reader::{Found, FrameWalker, ReadFailure};

/// How far the log is searched on each side of a term's start, in bytes: four replication windows
/// of the default size.
pub(super) const REACH_BYTES: u64 = 16 * 1024 * 1024;

/// Tells whether an entry repeats an earlier command. Created by [`LogReader::repeats`].
///
/// A leader that runs version 0.1.0 can append a command again when its client resends it during a
/// failover. The service applies the command once. A program that acts on the log must skip the
/// repeat. [`IgnoredCommands`](super::IgnoredCommands) finds the other commands to skip as well.
///
/// Repeats follow the start of a term closely, so only the 16 MiB on each side of it are searched.
/// The search has its own read position: entries can be checked in any order, wherever reading
/// began. A repeat is not recognized once retention has deleted the first copy.
///
/// ```no_run
/// use quorate::log::{LogReader, ReadOptions};
///
/// let mut reader = LogReader::open("cluster/node-0".as_ref(), ReadOptions::default())?;
/// let mut repeats = reader.repeats();
/// while let Ok(Some(found)) = reader.next_frame() {
///     if let Ok(None) = repeats.original(&found) {
///         println!("{}", found.header.sequence());
///     }
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Repeats {
    reader: LogReader,
    /// The term that was checked last, and the position from which it has no repeats.
    term: Option<(Term, Position)>,
    /// `first` holds the commands from here up to the position of `reader`.
    from: Position,
    /// The first entry of each command, by session and client sequence.
    first: HashMap<(u64, u64), (Position, Sequence)>,
    pace: Pace,
}

impl LogReader {
    /// Returns a detector of repeated commands in this log.
    #[must_use]
    pub fn repeats(&self) -> Repeats {
        let (reader, first, pace) = (self.second_reader(), HashMap::new(), Pace::default());
        Repeats { reader, term: None, from: Position(u64::MAX), first, pace }
    }

    /// A reader of the same files with its own position.
    pub(super) fn second_reader(&self) -> Self {
        let source = self.walker.source();
        let files = Files::new(source.segment_bytes, source.place.clone());
        let files = Files { cut: source.cut, ..files };
        let mut reader = Self {
            path: self.path.clone(),
            segments: self.segments.clone(),
            tier: self.tier.clone(),
            archive: self.archive.clone(),
            shared: None,
            end: Position(u64::MAX),
            walker: FrameWalker::new(files, source.segment_bytes, self.walker.before()),
            runs: Runs::default(),
            ..*self
        };
        reader.find_page();
        // No command of a run is a repeat, or is repeated.
        reader.keep_all_runs_packed();
        reader
    }

    /// Makes sure that the files and the commit position up to `position` are known.
    pub(super) fn learn_of(&mut self, position: Position) {
        let base = position.segment_base(self.segment_bytes());
        let known = self.segments.iter().rev().any(|file| file.base == base && file.header.is_ok());
        if !known || self.limit() <= position {
            let _ = self.refresh(); // the old list stays, and a read that needs more reports it
        }
    }

    /// Lists the files again if retention has deleted the first.
    pub(super) fn forget_deleted(&mut self) {
        if self.segments.first().is_some_and(|file| self.has_left(file.base)) {
            let _ = self.refresh(); // as above
        }
    }
}

impl Repeats {
    /// Returns the earlier entry that holds the same command as `found`, or `None` if `found` is
    /// not a repeat.
    ///
    /// # Errors
    /// The part of the log that must be searched is damaged or was deleted meanwhile. The error is
    /// returned once; later entries of the same term count as not repeated.
    pub fn original(&mut self, found: &Found<'_>) -> Result<Option<Sequence>, ReadFailure> {
        let Some(command) = command_of(found) else { return Ok(None) };
        let term = found.header.term();
        match self.search(term, found.position) {
            Ok(false) => Ok(None),
            Ok(true) => {
                let first = self.first.get(&command).filter(|(at, _)| *at < found.position);
                Ok(first.map(|&(_, sequence)| sequence))
            }
            Err(failure) => {
                (self.term, self.from) = (Some((term, Position(0))), Position(u64::MAX));
                Err(failure)
            }
        }
    }

    /// Records the commands before `position`. Returns false if no repeat can be there.
    fn search(&mut self, term: Term, position: Position) -> Result<bool, ReadFailure> {
        let end = match self.term {
            Some((known, end)) if known == term => end,
            _ => self.enter(term, position)?,
        };
        if position >= end {
            return Ok(false);
        }
        self.reader.learn_of(position);
        while self.reader.before().position < position
            && let Some(found) = self.reader.next_frame()?
        {
            if let Some(command) = command_of(&found) {
                self.first.entry(command).or_insert((found.position, found.header.sequence()));
            }
            self.pace.give_way_at(found.position);
        }
        Ok(true)
    }

    /// Prepares the search around the start of `term`, which holds `position`. Returns the position
    /// from which the term has no repeats.
    fn enter(&mut self, term: Term, position: Position) -> Result<Position, ReadFailure> {
        self.reader.learn_of(position);
        self.reader.forget_deleted();
        let searched = self.reader.before();
        self.reader.go_to(Target::Term(term))?;
        let start = self.reader.before();
        let from = Position(start.position.0.saturating_sub(REACH_BYTES));
        // A new leader may have truncated entries that were read before they were committed.
        let resumes =
            self.reader.stops_at_commit() && (self.from..=searched.position).contains(&from);
        let has_earlier_term = start.sequence.0 > 0 && start.term < term;
        if resumes {
            self.first.retain(|_, (at, _)| *at >= from);
            self.reader.restart(searched);
            self.from = from;
        } else if has_earlier_term {
            self.first.clear();
            self.pace = Pace::default();
            self.reader.go_to(Target::Position(from))?;
            self.from = from;
        } else {
            self.from = Position(u64::MAX);
        }
        let end = if has_earlier_term { start.position.plus(REACH_BYTES) } else { Position(0) };
        self.term = Some((term, end));
        Ok(end)
    }
}

/// Session and client sequence, if the entry is a command or a batch.
pub(super) fn command_of(found: &Found<'_>) -> Option<(u64, u64)> {
    let is_command = matches!(found.header.kind(), Some(Kind::Command | Kind::CommandBatch));
    let (prefix, _) = CommandPrefix::ref_from_prefix(found.payload).ok().filter(|_| is_command)?;
    Some((prefix.session.get(), prefix.client_sequence.get()))
}
