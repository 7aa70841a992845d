//! Iterates over the selected entries, in either direction or from a cursor, for `dump`, `grep` and `export`.

use core::ops::ControlFlow;
use std::collections::VecDeque;
use std::io::{self, Write};

use serde_json::json;

use crate::failure::Failure;
use quorate_base::error::EXIT_DONE;
use quorate_base::frame::{Kind, Predecessor};
use quorate_io::log_reader::LogReader;
use quorate_journal::segment::reader::Found;

use crate::log::cursor::{Cursor, Cursors};
use crate::log::problem::{Problem, What};
use crate::log::select::Selection;
use crate::log::walk::{End, Step, walk};

/// Which entries, how many, in which order, and from where.
#[derive(clap::Args, Clone, Default)]
pub struct Listing {
    #[command(flatten)]
    selection: Selection,
    /// Stop after N entries
    #[arg(short = 'n', value_name = "N")]
    most: Option<u64>,
    /// Show the newest entries first
    #[arg(short, long)]
    reverse: bool,
    #[command(flatten)]
    cursors: Cursors,
}

/// An entry, with the state of the log before and after it.
#[derive(Clone, Copy)]
pub struct Entry<'a> {
    pub before: Predecessor,
    pub found: Found<'a>,
    pub after: Predecessor,
}

/// Receives the entries and problems of a listing.
pub trait Visit {
    /// Handles a selected entry. Returns false if the visitor filters it out, so that it does not
    /// count towards `-n`.
    fn entry(&mut self, out: &mut dyn Write, entry: Entry<'_>) -> io::Result<bool>;
    /// A range that cannot be decoded.
    fn problem(&mut self, out: &mut dyn Write, problem: &Problem) -> io::Result<()>;
}

/// The output for each entry or problem, and whether it counts towards `-n`.
type Pieces = VecDeque<(bool, Vec<u8>)>;

/// The result of a listing.
pub struct Listed {
    /// The exit code for the problems that were found.
    pub code: u8,
    /// The number of entries that the visitor accepted.
    pub entries: u64,
    /// Where reading stopped. `None` if nothing was read.
    pub end: Option<End>,
}

impl Listing {
    /// The newest entries of a selection, newest first.
    pub fn newest(selection: Selection, most: Option<u64>) -> Self {
        Self { selection, most, reverse: true, cursors: Cursors::default() }
    }

    /// A copy that also selects padding.
    pub fn with_padding(&self) -> Self {
        Self { selection: self.selection.with_padding(), ..self.clone() }
    }

    pub fn selection(&self) -> &Selection {
        &self.selection
    }

    /// Whether the listing runs forwards, without a count limit or a cursor.
    pub fn is_plain(&self) -> bool {
        self.most.is_none() && !self.reverse && !self.cursors.are_used()
    }

    /// Gives every entry that is wanted to `visit`.
    pub fn list(
        &self,
        out: &mut dyn Write,
        json: bool,
        reader: &mut LogReader,
        visit: &mut dyn Visit,
    ) -> io::Result<Listed> {
        if self.reverse && self.cursors.are_used() {
            return Err(Failure::usage("--reverse cannot be combined with a cursor").into());
        }
        if self.most == Some(0) {
            return Ok(Listed { code: EXIT_DONE, entries: 0, end: None });
        }
        if self.reverse {
            self.selection.stretch().warn_if_start_is_missing(reader);
            return self.backward(out, reader, visit);
        }
        self.selection.stretch().start(reader);
        let started = reader.before();
        let cursor = self.cursors.start(reader)?;
        if cursor.is_some() && reader.before().position < started.position {
            reader.restart(started);
        }
        let (listed, last) = self.forward(out, reader, visit)?;
        let cursor = last.or(cursor);
        if let Some(cursor) = cursor.filter(|_| self.cursors.show_cursor) {
            if json {
                writeln!(out, "{}", json!({ "cursor": cursor.to_string() }))?;
            } else {
                writeln!(out, "-- cursor: {cursor}")?;
            }
        }
        // Flush first, so that the saved cursor never gets ahead of the output.
        out.flush()?;
        self.cursors.keep(cursor)?;
        Ok(listed)
    }

    fn forward(
        &self,
        out: &mut dyn Write,
        reader: &mut LogReader,
        visit: &mut dyn Visit,
    ) -> io::Result<(Listed, Option<Cursor>)> {
        let mut listed = Listed { code: EXIT_DONE, entries: 0, end: None };
        let most = self.most.unwrap_or(u64::MAX);
        let mut last = None;
        let group = reader.group();
        let end = walk(reader, |step| {
            match step {
                Step::Problem(problem) => {
                    visit.problem(out, problem)?;
                    listed.code = listed.code.max(problem.what.code(false));
                }
                Step::Frame(_, found, _) if self.selection.stretch().is_over(&found) => {
                    return Ok(ControlFlow::Break(()));
                }
                Step::Frame(before, found, after) => {
                    if found.header.kind() != Some(Kind::Padding) {
                        last = Some(Cursor::of(group, &found));
                    }
                    if self.selection.wants(&found, after)
                        && visit.entry(out, Entry { before, found, after })?
                    {
                        listed.entries += 1;
                    }
                }
            }
            let enough = listed.entries == most;
            Ok(if enough { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        listed.end = Some(end);
        Ok((listed, last))
    }

    /// Newest first: segment by segment from the last one down, so that the newest few cost one segment.
    fn backward(
        &self,
        out: &mut dyn Write,
        reader: &mut LogReader,
        visit: &mut dyn Visit,
    ) -> io::Result<Listed> {
        let mut listed = Listed { code: EXIT_DONE, entries: 0, end: None };
        let mut left = self.most.unwrap_or(u64::MAX);
        let mut above = None;
        for start in starts(reader).into_iter().rev() {
            if above.is_some_and(|above: Predecessor| self.selection.stretch().is_under(&above)) {
                break;
            }
            reader.restart(start);
            let (pieces, end, is_deleted) =
                self.piece(reader, visit, &mut listed.code, left, above)?;
            listed.end.get_or_insert(end);
            for (counts, text) in pieces.into_iter().rev() {
                out.write_all(&text)?;
                listed.entries += u64::from(counts);
                left -= u64::from(counts);
            }
            if left == 0 || is_deleted {
                break;
            }
            above = Some(start);
        }
        Ok(listed)
    }

    /// The last `most` entries that are wanted, and the problems among them, from where the reader stands up to `above`.
    /// The flag is set if a problem reports that retention has deleted them, and so all older entries.
    fn piece(
        &self,
        reader: &mut LogReader,
        visit: &mut dyn Visit,
        code: &mut u8,
        most: u64,
        above: Option<Predecessor>,
    ) -> io::Result<(Pieces, End, bool)> {
        let mut pieces = VecDeque::new();
        let (mut entries, mut is_deleted) = (0, false);
        let end = walk(reader, |step| {
            let mut text = Vec::new();
            let counts = match step {
                Step::Problem(problem) => {
                    visit.problem(&mut text, problem)?;
                    *code = (*code).max(problem.what.code(false));
                    is_deleted |= problem.what == What::Left;
                    false
                }
                Step::Frame(before, found, _)
                    if above.is_some_and(|above| before.position >= above.position)
                        || self.selection.stretch().is_over(&found) =>
                {
                    return Ok(ControlFlow::Break(()));
                }
                Step::Frame(before, found, after) => {
                    self.selection.wants(&found, after)
                        && visit.entry(&mut text, Entry { before, found, after })?
                }
            };
            if !text.is_empty() || counts {
                pieces.push_back((counts, text));
                entries += u64::from(counts);
            }
            while entries > most {
                entries -= u64::from(pieces.pop_front().is_some_and(|(counts, _)| counts));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok((pieces, end, is_deleted))
    }
}

/// The predecessor of each segment that has a valid header and starts below the reader's limit, in
/// log order.
pub fn starts(reader: &LogReader) -> Vec<Predecessor> {
    let headers = reader.segments().iter().filter_map(|segment| segment.header.ok());
    let limit = reader.limit();
    let mut starts: Vec<_> =
        headers.map(|header| header.before).filter(|start| start.position < limit).collect();
    starts.dedup_by_key(|start| start.position);
    starts
}
