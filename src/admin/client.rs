//! Admin operations that send a command and wait for its result. The command line and the embedded
//! engine share them.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::channel::AdminChannel;
use super::members::{ChangeAccepted, ChangeState, Members};
use super::protocol::response::{Queued, Transferring};
use super::protocol::views::{Accepted, SettingsStatus, Verbatim};
use super::protocol::{MemberAction, MemberRequest, Refusal, Reply, Request, Route, Setting};
use super::status::{Capacity, Snapshot, SnapshotProgress, Status, VoterStatus};
use quorate_base::frame::versions::SERVICE_VERSION_NAME;
use quorate_base::text::escape;
use quorate_base::types::NodeId;

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The leader times out a member change itself, and its reason is worth this much extra time.
const REASON_TIMEOUT: Duration = Duration::from_secs(1);
/// Short, because the duration of a transfer is reported.
const TRANSFER_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Polling the leader may cross the network, so it happens less often.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A leader without log space or without a quorum drops a `set`, so it is sent again.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// How long a member that has just started may take to report its room to the leader.
const ROOM_REPORT_TIMEOUT: Duration = Duration::from_secs(2);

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
    #[doc(hidden)]
    #[must_use]
    pub fn is_not_running(&self) -> bool {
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

/// Reads a response as the type that its request gets.
pub fn decode<T: DeserializeOwned>(response: &Value) -> Result<T, AdminError> {
    T::deserialize(response).map_err(|error| AdminError::Answer(error.to_string()))
}

/// A client of one node.
#[derive(Clone, Copy)]
pub struct AdminClient<'a>(pub &'a dyn AdminChannel);

impl AdminClient<'_> {
    /// Returns the node's response. Ask for a [`Verbatim`] to keep all its keys, or for [`Accepted`] to ignore it.
    pub fn ask<T: DeserializeOwned>(self, request: &Request) -> Result<T, AdminError> {
        self.accept(self.reply(request, Route::Direct)?)
    }

    /// As [`AdminClient::ask`], and the node forwards the request to the leader.
    pub fn ask_leader<T: DeserializeOwned>(self, request: &Request) -> Result<T, AdminError> {
        self.accept(self.reply(request, Route::Leader)?)
    }

    /// For a caller that handles refusals itself. It fails if the node cannot be reached, or if its response is not a `T`.
    pub fn reply<T: DeserializeOwned>(
        self,
        request: &Request,
        route: Route,
    ) -> Result<Reply<T>, AdminError> {
        let unreachable =
            |error| AdminError::Unreachable { socket: self.0.address().to_owned(), error };
        match self.0.ask(request, route).map_err(unreachable)? {
            Ok(response) => decode(&response).map(Ok),
            Err(refusal) => Ok(Err(refusal)),
        }
    }

    /// Turns a refusal into an error.
    pub fn accept<T>(self, reply: Reply<T>) -> Result<T, AdminError> {
        reply.map_err(|refusal| refused(escape::text(&self.0.explain(&refusal))))
    }

    /// The leader's response, or `None` if there is no leader to give one.
    pub fn try_leader<T: DeserializeOwned>(
        self,
        request: &Request,
    ) -> Result<Option<T>, AdminError> {
        match self.reply(request, Route::Leader) {
            Err(AdminError::Answer(_)) => Ok(None),
            reply => reply.map(Result::ok),
        }
    }

    pub fn status(self) -> Result<Status, AdminError> {
        self.ask(&Request::Status)
    }

    /// Has the node write to its log's disk, and returns whether that was synced within `timeout`.
    #[cfg(feature = "main")]
    pub fn probe_disk(self, timeout: Duration) -> Result<bool, AdminError> {
        let begin = Instant::now();
        let Queued { request } = self.ask(&Request::ProbeDisk)?;
        while self.status()?.disk.probed < request {
            if begin.elapsed() >= timeout {
                return Ok(false);
            }
            sleep(POLL_INTERVAL);
        }
        Ok(true)
    }

    /// Requests a snapshot, and waits until it is on disk.
    pub fn snapshot(self, timeout: Duration) -> Result<Snapshot, AdminError> {
        self.snapshot_showing(timeout, |_| {})
    }

    /// As [`Admin::snapshot`], and passes the node's progress to `show` meanwhile.
    #[doc(hidden)]
    pub fn snapshot_showing(
        self,
        timeout: Duration,
        mut show: impl FnMut(&SnapshotProgress),
    ) -> Result<Snapshot, AdminError> {
        let begin = Instant::now();
        let Queued { request } = self.ask(&Request::Snapshot)?;
        loop {
            let snapshots = match self.status() {
                // The node has taken the request, and a large snapshot can keep its host busy.
                Err(AdminError::Unreachable { error, .. })
                    if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
                        && begin.elapsed() < timeout =>
                {
                    sleep(POLL_INTERVAL);
                    continue;
                }
                status => status?.snapshot,
            };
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
            snapshots.progress.iter().for_each(&mut show);
            sleep((begin.elapsed() / 20).clamp(POLL_INTERVAL, 20 * POLL_INTERVAL));
        }
    }

    /// Transfers leadership to `to`, or from this node to the best candidate. Returns the new
    /// leader once this node knows it.
    pub fn transfer(self, to: Option<u16>, timeout: Duration) -> Result<u16, AdminError> {
        let begin = Instant::now();
        let Transferring { handing_to: to } = match to {
            Some(node) => self.ask_leader(&Request::Transfer(NodeId(node)))?,
            None => self.ask(&Request::StepDown)?,
        };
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
            let Some(seen) = self.try_leader::<Status>(&Request::Status)? else { continue };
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

    /// Changes a setting, waits until this node has applied it, and returns the node's settings.
    pub fn set(self, setting: Setting, timeout: Duration) -> Result<SettingsStatus, AdminError> {
        let (name, wanted) = (setting.control.name(), setting.control.text(setting.value));
        let done = |status: &SettingsStatus| {
            status.settings().any(|(found, setting)| found == name && setting.value == wanted)
        };
        self.repeat_until(&Request::Set(setting), &format!("{name} is not {wanted}"), timeout, done)
    }

    /// As [`AdminClient::set`], for the service version.
    pub fn set_service_version(
        self,
        version: u32,
        timeout: Duration,
    ) -> Result<SettingsStatus, AdminError> {
        let done = |status: &SettingsStatus| {
            status.service_version.as_ref().is_some_and(|found| found.in_force == version)
        };
        let pending = format!("{SERVICE_VERSION_NAME} is not {version}");
        self.repeat_until(&Request::SetServiceVersion(version), &pending, timeout, done)
    }

    /// Raises a limit, and waits until this node has applied the change. `name` may be the key in `[group]`.
    pub fn raise_limit(
        self,
        name: &str,
        value: u64,
        timeout: Duration,
    ) -> Result<Capacity, AdminError> {
        let name = name.strip_prefix("group.").unwrap_or(name);
        if name.is_empty() || name.contains(|it: char| it.is_whitespace() || it.is_control()) {
            return Err(refused(format!("{} is not the name of a limit", escape::quoted(name))));
        }
        let (request, begin) = (Request::RaiseLimit(name.to_owned(), value), Instant::now());
        let mut send_at = begin;
        loop {
            if Instant::now() >= send_at {
                send_at = Instant::now() + RETRY_INTERVAL;
                match self.reply(&request, Route::Leader)? {
                    Err(Refusal::Declined(_)) if begin.elapsed() < ROOM_REPORT_TIMEOUT => {
                        sleep(RETRY_INTERVAL);
                        continue;
                    }
                    // An election is under way, and repeating the request does no harm.
                    Err(Refusal::NoQuorum | Refusal::NoAnswer(_)) if begin.elapsed() < timeout => {
                        sleep(RETRY_INTERVAL);
                        continue;
                    }
                    reply => self.accept::<Accepted>(reply).map(drop)?,
                }
            }
            let mut all = self.status()?.capacities.into_iter();
            if let Some(raised) = all.find(|it| it.name == name && it.limit >= value) {
                return Ok(raised);
            }
            if begin.elapsed() >= timeout {
                return Err(AdminError::TimedOut(format!(
                    "{name} is not {value} yet: this node lags, or the leader has no quorum or no \
                     log space; check `quorate status` and try again"
                )));
            }
            sleep(POLL_INTERVAL);
        }
    }

    /// Sends a request to the leader until this node's status is `done`. `pending` starts the error after a timeout.
    fn repeat_until(
        self,
        request: &Request,
        pending: &str,
        timeout: Duration,
        done: impl Fn(&SettingsStatus) -> bool,
    ) -> Result<SettingsStatus, AdminError> {
        let begin = Instant::now();
        let mut send_at = begin;
        loop {
            if Instant::now() >= send_at {
                send_at = Instant::now() + RETRY_INTERVAL;
                self.ask_leader::<Accepted>(request)?;
            }
            let status = self.ask(&Request::Status)?;
            if done(&status) {
                return Ok(status);
            }
            if begin.elapsed() >= timeout {
                return Err(AdminError::TimedOut(format!(
                    "{pending} yet: the leader has no quorum or no log space; check \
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
    pub fn change_member(
        self,
        action: MemberAction,
        timeout: Duration,
    ) -> Result<(u16, Verbatim<Members>), AdminError> {
        let wait_ms = timeout.as_millis().try_into().unwrap_or(u64::MAX);
        self.commit_change(&Request::Member(Box::new(MemberRequest { action, wait_ms })), timeout)
    }

    /// Sends a request that changes the member list, and polls the leader until the change has ended.
    /// Returns the id of the member concerned, and the new list.
    pub fn commit_change(
        self,
        request: &Request,
        timeout: Duration,
    ) -> Result<(u16, Verbatim<Members>), AdminError> {
        let begin = Instant::now();
        let ChangeAccepted { number, node, .. } = self.ask_leader(request)?;
        loop {
            let reply = self.reply::<Verbatim<Members>>(&Request::Members, Route::Leader)?;
            match self.accept(reply) {
                // The leader does not answer a removed node, so that node's own list is the result.
                Err(_) if self.status()?.standing == VoterStatus::Removed => {
                    return Ok((node, self.ask(&Request::Members)?));
                }
                Err(error) if begin.elapsed() >= timeout => return Err(error),
                Err(_) => {}
                Ok(list) if list.change.number != number => {
                    let text = "the leader has changed, or has made another change, so the outcome \
                                is unknown; check `quorate members`, and repeat the command if needed";
                    return Err(refused(text));
                }
                Ok(list) => match list.change.state {
                    ChangeState::Open
                        if begin.elapsed().saturating_sub(REASON_TIMEOUT) < timeout => {}
                    ChangeState::Open => {
                        let text = "the change is not committed yet; check `quorate members`";
                        return Err(AdminError::TimedOut(text.to_owned()));
                    }
                    ChangeState::Done => return Ok((node, list)),
                    _ => {
                        let why = list.change.why.as_deref().unwrap_or_default();
                        return Err(refused(escape::text(why)));
                    }
                },
            }
            sleep(POLL_INTERVAL);
        }
    }
}

fn refused(why: impl Into<String>) -> AdminError {
    AdminError::Refused(why.into())
}
