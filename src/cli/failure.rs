//! How a subcommand ends: with an exit code, or with a message on stderr and an exit code.

use core::fmt::Display;
use std::path::Path;

use quorate::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS, EXIT_USAGE};
use quorate::runtime::config::ConfigErrors;
use quorate::runtime::terminal::{complain, with_stdout};

/// The result of a subcommand's `run`. `Ok` holds the exit code.
pub(crate) type Outcome = Result<u8, Failure>;

/// Prints the result of a successful subcommand, and returns the exit code.
pub(crate) fn print_line(result: impl Display) -> u8 {
    with_stdout(|out| writeln!(out, "{result}").map(|()| EXIT_DONE))
}

/// An error that ends a subcommand.
#[derive(Debug)]
pub(crate) struct Failure {
    code: u8,
    pub(crate) message: String,
}

impl Failure {
    pub(crate) fn new(code: u8, message: impl Display) -> Self {
        Self { code, message: message.to_string() }
    }

    pub(crate) fn into_message(self) -> String {
        self.message
    }

    /// Exit code 1: the request was refused, or the answer is no.
    pub(crate) fn refused(message: impl Display) -> Self {
        Self::new(EXIT_FINDINGS, message)
    }

    /// Exit code 2: an invalid argument or configuration.
    pub(crate) fn usage(message: impl Display) -> Self {
        Self::new(EXIT_USAGE, message)
    }

    /// Exit code 3: corrupt data, or an error of the host.
    pub(crate) fn failed(message: impl Display) -> Self {
        Self::new(EXIT_FAILURE, message)
    }

    /// Exit code 3: an operation on `path` failed.
    pub(crate) fn file(path: &Path, error: impl Display) -> Self {
        Self::failed(format_args!("{}: {error}", path.display()))
    }
}

impl From<ConfigErrors> for Failure {
    fn from(errors: ConfigErrors) -> Self {
        Self::usage(errors)
    }
}

/// The exit code of an error that has already been printed.
impl From<u8> for Failure {
    fn from(code: u8) -> Self {
        Self::new(code, "")
    }
}

/// What a subcommand's `run` may return.
pub(crate) trait Exit {
    /// Prints the error, if there is one, and returns the exit code.
    fn exit_code(self) -> u8;
}

impl Exit for u8 {
    fn exit_code(self) -> u8 {
        self
    }
}

impl Exit for Outcome {
    fn exit_code(self) -> u8 {
        self.unwrap_or_else(|failure| {
            complain(&failure.message);
            failure.code
        })
    }
}
