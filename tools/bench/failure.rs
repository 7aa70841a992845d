//! The ways in which a measurement can fail, and their exit codes.

use std::io;

use quorate::error::{EXIT_FAILURE, EXIT_FINDINGS, EXIT_USAGE};
use quorate::io::process::cpu::Refused;

/// Why a measurement failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// An invalid argument or input file.
    #[error("{0}")]
    Usage(String),
    /// A helper process or the client failed.
    #[error("{verb} failed: {what}")]
    Child {
        /// The component that failed.
        verb: &'static str,
        /// The cause.
        what: String,
    },
    /// A system call failed.
    #[error("{what} failed: {error}")]
    Host {
        /// The operation that failed.
        what: &'static str,
        /// The cause.
        #[source]
        error: io::Error,
    },
    /// The thread could not be pinned to its CPU.
    #[error("{0}")]
    Refused(Refused),
    /// SIGINT or SIGTERM arrived before anything was measured.
    #[error("interrupted before anything was measured")]
    Interrupted,
}

impl Failure {
    /// For `map_err`: adds the failed operation to an I/O error.
    pub(crate) fn host(what: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::Host { what, error }
    }

    /// Exit code of the program.
    pub(crate) const fn exit_code(&self) -> u8 {
        match self {
            Self::Usage(_) => EXIT_USAGE,
            Self::Interrupted => EXIT_FINDINGS,
            Self::Child { .. } | Self::Host { .. } | Self::Refused(_) => EXIT_FAILURE,
        }
    }
}
