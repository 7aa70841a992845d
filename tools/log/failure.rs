//! How a subcommand fails: with one message on stderr and an exit code.

use core::fmt::Display;
use std::io::{self, Write};
use std::path::Path;

use quorate::error::{EXIT_FAILURE, EXIT_FINDINGS, EXIT_USAGE};
use quorate::runtime::terminal::{complain, with_stdout};
use quorate::text::escape;

/// The exit code of a subcommand that ran to its end, or the reason why it stopped.
pub(crate) type Exit = Result<u8, Failure>;

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Failure {
    code: u8,
    message: String,
}

impl Failure {
    pub(crate) fn new(code: u8, message: impl Display) -> Self {
        Self { code, message: message.to_string() }
    }

    /// Exit code 1: the answer is no.
    pub(crate) fn finding(message: impl Display) -> Self {
        Self::new(EXIT_FINDINGS, message)
    }

    /// Exit code 2: a wrong argument.
    pub(crate) fn usage(message: impl Display) -> Self {
        Self::new(EXIT_USAGE, message)
    }

    /// Exit code 3: corruption or an I/O error.
    pub(crate) fn failed(message: impl Display) -> Self {
        Self::new(EXIT_FAILURE, message)
    }

    /// Puts a path before the message.
    pub(crate) fn at(self, path: &Path) -> Self {
        Self::new(self.code, format_args!("{}: {self}", escape::path(path)))
    }

    /// Adds a line of advice.
    pub(crate) fn hint(self, advice: impl Display) -> Self {
        Self::new(self.code, format_args!("{self}\n{advice}"))
    }

    /// Prints the message and returns the exit code.
    pub(crate) fn report(self) -> u8 {
        complain(&self);
        self.code
    }
}

/// Lets `?` pass a failure through code that writes output. [`with_output`] unwraps it again.
impl From<Failure> for io::Error {
    fn from(failure: Failure) -> Self {
        Self::other(failure)
    }
}

/// Runs `body` with a buffered stdout. An error that is not a [`Failure`] is reported as an error of stdout.
pub(crate) fn with_output(body: impl FnOnce(&mut dyn Write) -> io::Result<u8>) -> Exit {
    let mut failure = None;
    let code = with_stdout(|out| {
        body(out).or_else(|error| Ok(failure.insert(error.downcast::<Failure>()?).code))
    });
    failure.map_or(Ok(code), Err)
}
