//! One pass over the selected entries, oldest first, for the subcommands that print a summary.
//! Unreadable ranges are reported after the summary.

use core::ops::ControlFlow;
use std::io::{self, Write};

use quorate::error::EXIT_DONE;
use quorate::frame::Predecessor;
use quorate::io::log_reader::LogReader;
use quorate::journal::segment::reader::Found;

use crate::dump::say_end;
use crate::problem::Problem;
use crate::render;
use crate::select::Selection;
use crate::walk::{End, Step, walk};

/// The result of a pass.
pub(crate) struct Passed {
    /// Where it ended.
    pub(crate) end: End,
    /// The exit code for the problems that were found.
    pub(crate) code: u8,
    /// Ranges that could not be decoded.
    pub(crate) problems: Vec<Problem>,
}

/// Passes each selected entry to `visit`, with its predecessor.
pub(crate) fn pass(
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
    pub(crate) fn say(
        &self,
        out: &mut dyn Write,
        json: bool,
        reader: &LogReader,
    ) -> io::Result<u8> {
        for problem in &self.problems {
            render::problem(out, json, problem)?;
        }
        out.flush()?;
        say_end(reader, self.end);
        Ok(self.code)
    }
}
