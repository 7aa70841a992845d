//! Going once through what a selection wants, oldest first, and saying behind the answer what could not be read: what all
//! verbs that count have in common.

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

/// How it went.
pub(crate) struct Passed {
    /// Where it ended.
    pub(crate) end: End,
    /// Exit code, as far as problems decide it.
    pub(crate) code: u8,
    /// Ranges that could not be decoded.
    pub(crate) problems: Vec<Problem>,
}

/// Gives every entry that is wanted to `visit`, with what stands before it.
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
    /// Says what could not be decoded, and on stderr that there is more. Returns the exit code.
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
