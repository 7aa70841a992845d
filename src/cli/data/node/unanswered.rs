//! Tells a stopped node from one that fails to answer.

use std::io::{self, ErrorKind};
use std::path::Path;

use quorate_admin::channel::AdminChannel;
use quorate_admin::protocol::{Request, Route};
use quorate_base::error::{EXIT_FAILURE, EXIT_FINDINGS};
use quorate_base::text::escape;
use serde_json::Value;

use crate::failure::Failure;

/// Why a node did not answer.
pub enum Unanswered {
    /// Nothing listens on the admin socket.
    NotRunning,
    /// Any other error.
    Failed(String),
}

impl Unanswered {
    pub fn text(&self, socket: &Path) -> String {
        let socket = escape::path(socket);
        match self {
            Self::NotRunning => format!("the node is not running: nothing listens at {socket}"),
            Self::Failed(why) => format!("cannot query the node at {socket}: {why}"),
        }
    }

    pub fn failure(&self, socket: &Path) -> Failure {
        Failure::new(self.code(), self.text(socket))
    }

    /// The exit code of `quorate status`.
    pub const fn code(&self) -> u8 {
        match self {
            Self::NotRunning => EXIT_FINDINGS,
            Self::Failed(_) => EXIT_FAILURE,
        }
    }
}

impl From<io::Error> for Unanswered {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::NotFound | ErrorKind::ConnectionRefused => Self::NotRunning,
            _ => Self::Failed(error.to_string()),
        }
    }
}

/// Sends an admin command to a running node.
pub(crate) fn request(socket: &Path, command: &Request) -> Result<Value, Unanswered> {
    Ok(socket.to_owned().send(command, Route::Direct)?)
}
