//! Recognizes commands that are in a log but never reached the service.

use std::collections::HashMap;

use zerocopy::FromBytes;

use super::repeats::{REACH_BYTES, command_of};
use super::{LogReader, Repeats, Target};
use crate::process::background::Pace;
use quorate_base::frame::payload::SessionClose;
use quorate_base::frame::{Kind, Predecessor, run};
use quorate_base::types::{Position, Sequence};
use quorate_journal::segment::reader::{Found, ReadFailure};

/// Up to this distance, reading on is cheaper than repositioning the reader, in bytes.
const NEAR_BYTES: u64 = 256 * 1024;

/// Why a logged command never reached the service.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Ignored {
    /// It repeats the command of this entry. Only leaders of version 0.1.0 append repeats.
    RepeatOf(Sequence),
    /// This entry had closed its session, for example after a revocation. Only leaders up to
    /// version 0.1.1 append such commands.
    AfterClose(Sequence),
}

/// Finds the commands that a program must skip if it acts on the log. Created by
/// [`LogReader::ignored_commands`].
///
/// Entries can be checked in any order, wherever reading began. Checking every entry in order is
/// fastest. A session's close is found if it lies within 16 MiB before the command, with no deleted
/// or damaged part in between. [`Repeats`] states the limits for repeats.
///
/// Only a replay shows which of the other commands the service rejected.
#[derive(Debug)]
pub struct IgnoredCommands {
    repeats: Repeats,
    reader: LogReader,
    /// The start and the end of the part of the log whose closes are recorded.
    searched: Option<(Position, Predecessor)>,
    closes: Closes,
    /// From here on the log is known to be of feature level 4, whose leaders append no such commands.
    clean_from: Position,
}

/// The entry that closed each session.
#[derive(Debug, Default)]
struct Closes(HashMap<u64, (Position, Sequence)>);

impl Closes {
    fn record(&mut self, found: &Found<'_>) {
        if found.header.kind() == Some(Kind::SessionClose)
            && let Ok((close, _)) = SessionClose::ref_from_prefix(found.payload)
        {
            self.0.entry(close.session.get()).or_insert((found.position, found.header.sequence()));
        }
    }
}

impl LogReader {
    /// Returns a detector of the commands in this log that never reached the service.
    #[must_use]
    pub fn ignored_commands(&self) -> IgnoredCommands {
        let (repeats, reader) = (self.repeats(), self.second_reader());
        IgnoredCommands {
            repeats,
            reader,
            searched: None,
            closes: Closes::default(),
            clean_from: Position(u64::MAX),
        }
    }
}

impl Clone for IgnoredCommands {
    /// The copy does its own searches.
    fn clone(&self) -> Self {
        self.reader.ignored_commands()
    }
}

impl IgnoredCommands {
    /// Returns why `found` never reached the service. `None` if it did, or is not a command.
    ///
    /// # Errors
    /// As for [`Repeats::original`].
    pub fn check(&mut self, found: &Found<'_>) -> Result<Option<Ignored>, ReadFailure> {
        let (command, position) = (command_of(found), found.position);
        if run::is_inner(position) {
            self.clean_from = self.clean_from.min(position);
        }
        if position >= self.clean_from {
            return Ok(None);
        }
        if command.is_some() && self.search(position).is_err() {
            // Damage before a readable entry must not make that entry unreadable.
            let end = Predecessor { position, ..self.reader.before() };
            self.searched = Some((reaches_before(position, 1), end));
            self.reader.restart(end.after(&found.header));
        }
        if let Some((_, end)) = self.searched.as_mut().filter(|(_, end)| end.position == position) {
            self.closes.record(found);
            *end = end.after(&found.header);
        }
        if let Some(first) = self.repeats.original(found)? {
            return Ok(Some(Ignored::RepeatOf(first)));
        }
        let close = command.and_then(|(session, _)| self.closes.0.get(&session));
        Ok(close.filter(|(at, _)| *at < position).map(|&(_, entry)| Ignored::AfterClose(entry)))
    }

    /// Records the closes within reach before `position`.
    fn search(&mut self, position: Position) -> Result<(), ReadFailure> {
        let needed = reaches_before(position, 1);
        let (mut start, mut end) = match self.searched {
            Some((start, end)) if (start..=end.position).contains(&needed) => (start, end),
            // If the caller reads backwards, search twice as far, so that the next call needs no
            // search.
            Some((start, _)) if needed < start => self.begin(position, 2)?,
            _ => self.begin(position, 1)?,
        };
        if end.position < position {
            self.reader.learn_of(position);
            let behind = end.position.0.checked_sub(self.reader.before().position.0);
            if behind.is_none_or(|bytes| bytes > NEAR_BYTES) {
                self.reader.restart(end);
            }
            let mut pace = Pace::default();
            while self.reader.before().position < position
                && let Some(found) = self.reader.next_frame()?
            {
                self.closes.record(&found);
                pace.give_way_at(found.position);
            }
            end = self.reader.before();
        }
        if start < reaches_before(position, 3) {
            start = needed;
            self.closes.0.retain(|_, (at, _)| *at >= needed);
        }
        self.searched = Some((start, end));
        Ok(())
    }

    /// Starts a new search `reaches` times `REACH_BYTES` before `position`.
    fn begin(
        &mut self,
        position: Position,
        reaches: u64,
    ) -> Result<(Position, Predecessor), ReadFailure> {
        let start = reaches_before(position, reaches);
        self.closes.0.clear();
        self.reader.learn_of(position);
        self.reader.forget_deleted();
        self.reader.go_to(Target::Position(start))?;
        Ok((start, self.reader.before()))
    }
}

fn reaches_before(position: Position, count: u64) -> Position {
    Position(position.0.saturating_sub(count * REACH_BYTES))
}
