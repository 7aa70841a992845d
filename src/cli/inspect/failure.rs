//! How a subcommand of `quorate`, `quorate-log` or `quorate-bench` ends: with an exit code, or with
//! a message on stderr and an exit code.

use core::fmt::Display;
use std::io::{self, Write};
use std::path::Path;

use quorate_admin::client::AdminError;
use quorate_admin::telemetry::event_sink::Severity;
use quorate_admin::terminal::{complain_as, with_stdout};
use quorate_base::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS, EXIT_USAGE};
use quorate_base::text::escape;
use quorate_io::disk::files::DiskError;
use quorate_runtime::NodeError;
use quorate_runtime::node::recovery::force_new_cluster::ForcedRecoveryError;
use quorate_sdk::config::ConfigErrors;

/// The result of a subcommand's `run`. `Ok` holds the exit code.
pub type Outcome = Result<u8, Failure>;

/// An error that ends a subcommand.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    code: u8,
    message: String,
    is_interruption: bool,
}

impl Failure {
    /// A failure with any exit code.
    pub fn new(code: u8, message: impl Display) -> Self {
        Self { code, message: message.to_string(), is_interruption: false }
    }

    /// Exit code 1: the request was refused.
    pub fn refused(message: impl Display) -> Self {
        Self::new(EXIT_FINDINGS, message)
    }

    /// Exit code 1: the answer is no.
    pub fn finding(message: impl Display) -> Self {
        Self::new(EXIT_FINDINGS, message)
    }

    /// Exit code 1: SIGINT or SIGTERM arrived before there was a result.
    #[must_use]
    pub fn interrupted() -> Self {
        Self { is_interruption: true, ..Self::finding("interrupted before anything was measured") }
    }

    /// Exit code 2: an invalid argument or configuration.
    pub fn usage(message: impl Display) -> Self {
        Self::new(EXIT_USAGE, message)
    }

    /// Exit code 3: corrupt data, or an error of the host.
    pub fn failed(message: impl Display) -> Self {
        Self::new(EXIT_FAILURE, message)
    }

    /// Exit code 3: an operation on `path` failed.
    pub fn file(path: &Path, error: impl Display) -> Self {
        Self::failed(error).at(path)
    }

    /// Exit code 3: `operation`, such as "starting a node", failed.
    pub fn during(operation: &str, cause: impl Display) -> Self {
        Self::failed(format_args!("{operation} failed: {cause}"))
    }

    /// [`Failure::during`] for `map_err` on an I/O result.
    pub fn host(operation: &str) -> impl Fn(io::Error) -> Self + Copy {
        move |error| Self::during(operation, error)
    }

    /// Puts a path before the message.
    #[must_use]
    pub fn at(self, path: &Path) -> Self {
        Self { message: format!("{}: {self}", escape::path(path)), ..self }
    }

    /// Adds a line of advice.
    #[must_use]
    pub fn hint(self, advice: impl Display) -> Self {
        Self { message: format!("{self}\n{advice}"), ..self }
    }

    /// Whether this is [`Failure::interrupted`].
    #[must_use]
    pub fn is_interruption(&self) -> bool {
        self.is_interruption
    }

    pub fn into_message(self) -> String {
        self.message
    }

    /// Prints the message and returns the exit code.
    #[must_use]
    pub fn report(self) -> u8 {
        complain_as(Severity::Error, &self);
        self.code
    }
}

impl From<ConfigErrors> for Failure {
    fn from(errors: ConfigErrors) -> Self {
        Self::usage(errors)
    }
}

impl From<AdminError> for Failure {
    fn from(error: AdminError) -> Self {
        #[deny(clippy::wildcard_enum_match_arm)]
        match error {
            AdminError::Refused(_) | AdminError::TimedOut(_) => Self::refused(error),
            AdminError::Unreachable { .. } | AdminError::Answer(_) => Self::failed(error),
            _ => unreachable!("the lint above rejects a missing variant"),
        }
    }
}

impl From<ForcedRecoveryError> for Failure {
    fn from(error: ForcedRecoveryError) -> Self {
        match &error {
            ForcedRecoveryError::Node(cause) => match &**cause {
                NodeError::Disk(DiskError::InUse { .. }) => Self::usage(error),
                _ => Self::failed(error),
            },
            _ => Self::refused(error),
        }
    }
}

/// Lets `?` pass a failure through code that writes output. [`with_output`] unwraps it again.
impl From<Failure> for io::Error {
    fn from(failure: Failure) -> Self {
        Self::other(failure)
    }
}

/// Runs `body` with a buffered stdout, and flushes it.
///
/// # Errors
/// The [`Failure`] that `body` returned. Any other error is reported as an error of stdout.
pub fn with_output(body: impl FnOnce(&mut dyn Write) -> io::Result<u8>) -> Outcome {
    let mut failure = None;
    let code = with_stdout(|out| {
        body(out).or_else(|error| Ok(failure.insert(error.downcast::<Failure>()?).code))
    });
    failure.map_or(Ok(code), Err)
}

/// Prints the result of a successful subcommand, and returns the exit code.
pub fn print_line(result: impl Display) -> u8 {
    with_stdout(|out| writeln!(out, "{result}").map(|()| EXIT_DONE))
}
