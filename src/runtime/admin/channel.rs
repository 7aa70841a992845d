//! The way to a node's admin commands: its Unix socket, or its HTTP server.

use core::fmt::Debug;
use std::io;
use std::panic::RefUnwindSafe;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;

use super::socket::ask_value_within;
use super::status::{Role, Status};

/// How often to poll for an answer that another node gives.
const RELAY_INTERVAL: Duration = Duration::from_millis(2);

/// Carries admin commands to one node.
pub(crate) trait AdminChannel: Debug + Send + Sync + RefUnwindSafe {
    /// Sends one command line and returns the answer, which may be a refusal. Gives up after
    /// `limit`, or after the channel's own timeout if that is shorter.
    fn ask_within(&self, line: &str, limit: Duration) -> io::Result<Value>;

    /// As [`AdminChannel::ask_within`], with the channel's own timeout.
    fn ask(&self, line: &str) -> io::Result<Value> {
        self.ask_within(line, Duration::MAX)
    }

    /// The socket's path or the server's URL, for messages.
    fn address(&self) -> &Path;

    /// As [`AdminChannel::ask`], and waits for the answer if it comes from other nodes. The node
    /// limits that wait.
    fn ask_and_wait(&self, line: &str) -> io::Result<Value> {
        let answer = self.ask(line)?;
        let Some(number) = answer["relayed"].as_u64() else { return Ok(answer) };
        loop {
            let answer = self.ask(&format!("relayed {number}"))?;
            if answer["waits"] != true {
                return Ok(answer);
            }
            std::thread::sleep(RELAY_INTERVAL);
        }
    }

    /// Has the node forward the command to the leader.
    fn ask_leader(&self, line: &str) -> io::Result<Value> {
        self.ask_and_wait(&format!("lead {line}"))
    }

    /// Appends the leader's id to the error `why`, if it says that the node does not lead.
    fn with_the_leader(&self, why: &str) -> String {
        let status = why.contains("does not lead").then(|| self.ask("status").ok()).flatten();
        let status = status.and_then(|status| serde_json::from_value::<Status>(status).ok());
        let leader =
            status.filter(|status| status.role != Role::Leader).and_then(|status| status.leader);
        leader.map_or_else(|| why.to_owned(), |leader| format!("{why}: node {leader} does"))
    }
}

/// The admin socket at this path.
impl AdminChannel for PathBuf {
    fn ask_within(&self, line: &str, limit: Duration) -> io::Result<Value> {
        ask_value_within(self, line, limit)
    }

    fn address(&self) -> &Path {
        self
    }
}

/// Sends a request to the leader through the node at `path`. Without certificates, a node that does not lead refuses it.
///
/// # Errors
/// As with [`ask_value`](super::socket::ask_value).
pub fn ask_leader(path: &Path, order: &str) -> io::Result<Value> {
    path.to_owned().ask_leader(order)
}

/// Appends the leader's id to the error `why`, if it says that the node at `path` does not lead.
#[must_use]
pub fn with_the_leader(path: &Path, why: &str) -> String {
    path.to_owned().with_the_leader(why)
}
