//! One pass over the selected entries, oldest first, for the subcommands that print a summary.
//! Unreadable ranges are reported after the summary.

use core::ops::ControlFlow;
use std::io::{self, Write};

use quorate_base::error::EXIT_DONE;
use quorate_base::frame::Predecessor;
use quorate_io::log_reader::LogReader;
use quorate_journal::segment::reader::Found;

use crate::log::dump::say_end;
use crate::log::problem::Problem;
use crate::log::render;
use crate::log::select::Selection;
use crate::log::walk::{End, Step, walk};

/// The result of a pass.
pub struct Passed {
    /// Where it ended.
    pub end: End,
    /// The exit code for the problems that were found.
    pub code: u8,
    /// Ranges that could not be decoded.
    pub problems: Vec<Problem>,
}

/// Passes each selected entry to `visit`, with its predecessor.
pub fn pass(
    reader: &mut LogReader,
    selection: &Selection,
    mut visit: impl FnMut(Predecessor, &Found<'_>),
) -> io::Result<Passed> {
    let mut problems = Vec::new();
    let mut code = EXIT_DONE;
    selection.stretch().start(reader);
    let end = walk(reader, |step| {
        match step {
            Step::Problem(problem) => {
                code = code.max(problem.what.code(false));
                problems.push(problem.clone());
            }
            Step::Frame(_, found, _) if selection.stretch().is_over(&found) => {
                return Ok(ControlFlow::Break(()));
            }
            Step::Frame(before, found, after) if selection.wants(&found, after) => {
                visit(before, &found);
            }
            Step::Frame(..) => {}
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(Passed { end, code, problems })
}

impl Passed {
    /// Prints the ranges that could not be decoded, and notes on stderr if uncommitted entries
    /// follow. Returns the exit code.
    pub fn say(&self, out: &mut dyn Write, json: bool, reader: &LogReader) -> io::Result<u8> {
        for problem in &self.problems {
            render::problem(out, json, problem)?;
        }
        out.flush()?;
        say_end(reader, self.end);
        Ok(self.code)
    }
}
