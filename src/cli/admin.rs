//! Sends commands to a running node through its admin socket.

use std::path::Path;

use quorate::runtime::status::Status;
use quorate::runtime::with_the_leader;
use serde_json::Value;

use super::cluster::status::{request, request_leader};
use super::failure::Failure;

/// The admin socket of a node. A node that does not answer is a [`Failure`] with exit code 3.
#[derive(Clone, Copy)]
pub(crate) struct Admin<'a>(pub(crate) &'a Path);

impl Admin<'_> {
    /// Returns the node's reply, which may be a refusal.
    pub(crate) fn ask(self, command: &str) -> Result<Value, Failure> {
        request(self.0, command).map_err(|error| Failure::failed(error.text(self.0)))
    }

    /// Has the node forward the command to the leader.
    pub(crate) fn ask_leader(self, command: &str) -> Result<Value, Failure> {
        request_leader(self.0, command).map_err(|error| Failure::failed(error.text(self.0)))
    }

    /// Turns a reply that is a refusal into a [`Failure`] with exit code 1.
    pub(crate) fn accepted(self, reply: Value) -> Result<Value, Failure> {
        match reply["error"].as_str() {
            Some(reason) => Err(Failure::refused(with_the_leader(self.0, reason))),
            None => Ok(reply),
        }
    }
}

/// Decodes the reply to the command `status`.
pub(crate) fn status(reply: Value) -> Result<Status, Failure> {
    serde_json::from_value(reply)
        .map_err(|error| Failure::failed(format!("cannot decode the node's status: {error}")))
}
