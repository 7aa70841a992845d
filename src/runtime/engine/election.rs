//! Lets an engine's admin operations wait for an election, as its commands and queries do.

use std::io;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::{Engine, EngineStatus};
use quorate_admin::channel::AdminChannel;
use quorate_admin::protocol::{Refusal, Reply, Request, Route};
use quorate_machine::service::Role;
use quorate_sdk::environment::Environment;

/// How long an operation waits for a leader, or for the first entry.
pub(super) const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The node audits each refused request, so it is not repeated often.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The node's admin socket. Until the deadline, it repeats a request for which there was no leader.
#[derive(Debug)]
pub(super) struct PatientSocket<'a> {
    socket: &'a PathBuf,
    deadline: Instant,
}

impl AdminChannel for PatientSocket<'_> {
    fn send_within(&self, request: &Request, route: Route, limit: Duration) -> io::Result<Value> {
        self.socket.send_within(request, route, limit)
    }

    fn address(&self) -> &Path {
        self.socket
    }

    fn ask(&self, request: &Request, route: Route) -> io::Result<Reply<Value>> {
        loop {
            match self.socket.ask(request, route)? {
                // No node has run the request.
                Err(Refusal::NoQuorum) if Instant::now() < self.deadline => sleep(RETRY_INTERVAL),
                reply => return Ok(reply),
            }
        }
    }
}

impl<E: Environment> Engine<E> {
    /// Waits until this node follows a leader, or leads with a quorum. After `timeout` it returns the
    /// socket all the same, and the node's refusal says what is wrong.
    pub(super) fn await_leader(&self, timeout: Duration) -> PatientSocket<'_> {
        let deadline = Instant::now() + timeout;
        self.wait_until(deadline, |status| {
            let follows = status.role == Some(Role::Follower) && status.leader.is_some();
            follows || (status.quorum && status.applied_sequence.0 > 0)
        });
        PatientSocket { socket: &self.settings.node.admin_socket, deadline }
    }

    /// Waits until the node has a state of which it can take a snapshot. That needs no leader later.
    pub(super) fn await_first_entry(&self) {
        self.wait_until(Instant::now() + ELECTION_TIMEOUT, |status| {
            status.applied_sequence.0 > 0 && status.durable.0 > 0
        });
    }

    fn wait_until(&self, deadline: Instant, is_ready: impl Fn(&EngineStatus) -> bool) {
        while !is_ready(&self.status()) && !self.is_ended() && Instant::now() < deadline {
            sleep(POLL_INTERVAL);
        }
    }
}
