//! Admin operations that send a command and wait for its result. The command line and the embedded
//! engine share them.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::channel::AdminChannel;
use super::members::{ChangeAccepted, ChangeRequest, ChangeState, Members};
use super::status::{Snapshot, Standing, Status};
use crate::text::escape;

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The leader times out a member change itself, and its reason is worth this much extra time.
const REASON_TIMEOUT: Duration = Duration::from_secs(1);
/// Short, because the duration of a transfer is reported.
const TRANSFER_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Polling the leader may cross the network, so it happens less often.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A leader without log space or without a quorum drops a `set`, so it is sent again.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Why an admin operation failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AdminError {
    /// The node has stopped, is restarting, or does not answer.
    #[error("{}", unreachable_text(socket, error))]
    Unreachable {
        /// The node's admin socket.
        socket: PathBuf,
        /// The operating system's error.
        #[source]
        error: io::Error,
    },
    /// The node or the leader refused the operation, or the operation failed.
    #[error("{0}")]
    Refused(String),
    /// The operation has not finished in time. It may still take effect.
    #[error("{0}")]
    TimedOut(String),
    /// The node's answer is malformed.
    #[error("cannot read the node's answer: {0}")]
    Answer(String),
}

impl AdminError {
    /// Whether nothing listens at the node's address. After any other error the node may still run.
    #[cfg(feature = "main")]
    pub(crate) fn is_not_running(&self) -> bool {
        let Self::Unreachable { error, .. } = self else { return false };
        matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused)
    }
}

fn unreachable_text(socket: &Path, error: &io::Error) -> String {
    let socket = escape::path(socket);
    match error.kind() {
        // An error with its own text has more to say.
        ErrorKind::NotFound | ErrorKind::ConnectionRefused if error.get_ref().is_none() => {
            format!("the node is not running: nothing listens at {socket}")
        }
        ErrorKind::WouldBlock => format!(
            "cannot query the node at {socket}: no answer in time; `quorate health` shows \
             whether it is starting or its disk hangs"
        ),
        _ => format!("cannot query the node at {socket}: {error}"),
    }
}

/// Decodes an answer, which may be a refusal.
pub(crate) fn decode<T: DeserializeOwned>(answer: &Value) -> Result<T, AdminError> {
    if let Some(why) = answer["error"].as_str() {
        return Err(AdminError::Refused(escape::text(why).into_owned()));
    }
    T::deserialize(answer).map_err(|error| AdminError::Answer(error.to_string()))
}

/// A client of one node.
#[derive(Clone, Copy)]
pub(crate) struct AdminClient<'a>(pub(crate) &'a dyn AdminChannel);

impl AdminClient<'_> {
    /// Returns the node's answer, which may be a refusal.
    pub(crate) fn ask(self, command: &str) -> Result<Value, AdminError> {
        self.0.ask(command).map_err(|error| self.unreachable(error))
    }

    /// Has the node forward the command to the leader.
    pub(crate) fn ask_leader(self, command: &str) -> Result<Value, AdminError> {
        self.0.ask_leader(command).map_err(|error| self.unreachable(error))
    }

    fn unreachable(self, error: io::Error) -> AdminError {
        AdminError::Unreachable { socket: self.0.address().to_owned(), error }
    }

    /// Turns an answer that is a refusal into an error.
    pub(crate) fn accepted(self, answer: Value) -> Result<Value, AdminError> {
        match answer["error"].as_str() {
            Some(reason) => Err(AdminError::Refused(self.0.with_the_leader(reason))),
            None => Ok(answer),
        }
    }

    pub(crate) fn status(self) -> Result<Status, AdminError> {
        decode(&self.ask("status")?)
    }

    /// Has the node write to its log's disk, and returns whether that was synced within `timeout`. An
    /// older release cannot be asked, and passes.
    #[cfg(feature = "main")]
    pub(crate) fn probe_disk(self, timeout: Duration) -> Result<bool, AdminError> {
        let begin = Instant::now();
        let Some(request) = self.ask("probe-disk")?["request"].as_u64() else { return Ok(true) };
        while self.status()?.disk.probed < request {
            if begin.elapsed() >= timeout {
                return Ok(false);
            }
            sleep(POLL_INTERVAL);
        }
        Ok(true)
    }

    /// Requests a snapshot, and waits until it is on disk.
    pub(crate) fn snapshot(self, timeout: Duration) -> Result<Snapshot, AdminError> {
        let begin = Instant::now();
        let Some(request) = self.accepted(self.ask("snapshot")?)?["request"].as_u64() else {
            return Err(refused("the node's version does not support snapshots"));
        };
        loop {
            let snapshots = self.status()?.snapshot;
            if snapshots.answered >= request {
                let reason = match (snapshots.failure.as_deref(), snapshots.newest) {
                    (Some(reason), _) => reason,
                    (None, None) => "nothing is committed yet",
                    (None, Some(newest)) => return Ok(newest),
                };
                return Err(refused(format!("no snapshot was taken: {reason}")));
            }
            if begin.elapsed() >= timeout {
                return Err(AdminError::TimedOut(format!(
                    "the snapshot is not finished after {} s; the node continues to write it",
                    timeout.as_secs()
                )));
            }
            sleep(POLL_INTERVAL);
        }
    }

    /// Transfers leadership to `to`, or from this node to the best candidate. Returns the new
    /// leader once this node knows it.
    pub(crate) fn transfer(self, to: Option<u16>, timeout: Duration) -> Result<u16, AdminError> {
        let begin = Instant::now();
        let answer = match to {
            Some(node) => self.ask_leader(&format!("transfer {node}"))?,
            None => self.ask("step-down")?,
        };
        let to = self.accepted(answer)?["handing_to"].as_u64().and_then(|id| id.try_into().ok());
        let to: u16 = to.ok_or_else(|| refused("the node's reply names no new leader"))?;
        let mut ask_leader_at = LEADER_POLL_INTERVAL;
        loop {
            if self.status()?.leader == Some(to) {
                return Ok(to);
            }
            if begin.elapsed() >= timeout {
                break;
            }
            if begin.elapsed() < ask_leader_at {
                sleep(TRANSFER_POLL_INTERVAL);
                continue;
            }
            ask_leader_at = begin.elapsed() + LEADER_POLL_INTERVAL;
            // During the transfer there may be no leader to ask.
            let Ok(seen) = decode::<Status>(&self.ask_leader("status")?) else { continue };
            if seen.handing_to.is_none() && seen.leader.is_some_and(|leader| leader != to) {
                let reason = seen.last_transfer.as_deref().unwrap_or("see the leader's events");
                return Err(refused(format!("node {to} did not become leader: {reason}")));
            }
        }
        Err(AdminError::TimedOut(format!(
            "node {to} did not become leader within {} s; see the leader's events",
            timeout.as_secs()
        )))
    }

    /// Changes one setting, waits until the node's status is `done`, and returns that status.
    pub(crate) fn set(
        self,
        name: &str,
        wanted: &str,
        timeout: Duration,
        done: impl Fn(&Value) -> bool,
    ) -> Result<Value, AdminError> {
        let begin = Instant::now();
        let mut send_at = begin;
        loop {
            if Instant::now() >= send_at {
                send_at = Instant::now() + RETRY_INTERVAL;
                self.accepted(self.ask_leader(&format!("set {name} {wanted}"))?)?;
            }
            let status = self.ask("status")?;
            if done(&status) {
                return Ok(status);
            }
            if begin.elapsed() >= timeout {
                return Err(AdminError::TimedOut(format!(
                    "{name} is not {wanted} yet: the leader has no quorum or no log space; check \
                     `quorate status` and try again"
                )));
            }
            sleep(POLL_INTERVAL);
        }
    }

    /// Changes the member list. Returns the id of the member, and the answer to `members` once the
    /// change is committed.
    ///
    /// The leader times out an open change itself. `timeout` also applies while no leader answers.
    pub(crate) fn change_member(
        self,
        mut request: ChangeRequest,
        timeout: Duration,
    ) -> Result<(u16, Value), AdminError> {
        request.wait_ms = Some(timeout.as_millis().try_into().unwrap_or(u64::MAX));
        self.commit_change(&format!("member {}", json!(request)), timeout)
    }

    /// As [`AdminClient::change_member`], for any command that changes the member list.
    pub(crate) fn commit_change(
        self,
        line: &str,
        timeout: Duration,
    ) -> Result<(u16, Value), AdminError> {
        let begin = Instant::now();
        let answer = self.accepted(self.ask_leader(line)?)?;
        let ChangeAccepted { number, node, .. } = decode(&answer)?;
        loop {
            let answer = self.ask_leader("members")?;
            match decode::<Members>(&answer).map(|list| list.change) {
                // The leader does not answer a removed node, so that node's own list is the result.
                Err(_) if self.status()?.standing == Standing::Removed => {
                    return Ok((node, self.ask("members")?));
                }
                Err(error) if begin.elapsed() >= timeout => return Err(error),
                Err(_) => {}
                Ok(change) if change.number != number => {
                    let text = "the leader has changed, or has made another change, so the outcome \
                                is unknown; check `quorate members`, and repeat the command if needed";
                    return Err(refused(text));
                }
                Ok(change) => match change.state {
                    ChangeState::Open
                        if begin.elapsed().saturating_sub(REASON_TIMEOUT) < timeout => {}
                    ChangeState::Open => {
                        let text = "the change is not committed yet; check `quorate members`";
                        return Err(AdminError::TimedOut(text.to_owned()));
                    }
                    ChangeState::Done => return Ok((node, answer)),
                    _ => return Err(refused(escape::text(&change.why.unwrap_or_default()))),
                },
            }
            sleep(POLL_INTERVAL);
        }
    }
}

fn refused(why: impl Into<String>) -> AdminError {
    AdminError::Refused(why.into())
}
