//! The way to a node's admin commands: its Unix socket, or its HTTP server.

use core::fmt::Debug;
use std::io;
use std::panic::RefUnwindSafe;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;

use super::protocol::{Refusal, Reply, Request, Route, codec};
use super::socket::ask_value_within;
use super::status::{Role, Status};

/// How often to poll for an answer that another node gives.
const RELAY_INTERVAL: Duration = Duration::from_millis(2);

/// Carries admin commands to one node.
pub trait AdminChannel: Debug + Send + Sync + RefUnwindSafe {
    /// Sends one request, and returns the node's JSON. Gives up after `limit`, or after the channel's
    /// own timeout if that is shorter.
    fn send_within(&self, request: &Request, route: Route, limit: Duration) -> io::Result<Value>;

    /// As [`AdminChannel::send_within`], with the channel's own timeout.
    fn send(&self, request: &Request, route: Route) -> io::Result<Value> {
        self.send_within(request, route, Duration::MAX)
    }

    /// The socket's path or the server's URL, for messages.
    fn address(&self) -> &Path;

    /// Sends one request, and waits for the answer if it comes from other nodes.
    fn ask(&self, request: &Request, route: Route) -> io::Result<Reply<Value>> {
        Ok(codec::decode(self.await_relay(self.send(request, route)?)?))
    }

    /// Fetches the answer of other nodes, if `answer` announces one. The node limits that wait.
    fn await_relay(&self, answer: Value) -> io::Result<Value> {
        let Some(number) = codec::relay_number(&answer) else { return Ok(answer) };
        loop {
            let answer = self.send(&Request::Relayed(number), Route::Direct)?;
            if !codec::is_waiting(&answer) {
                return Ok(answer);
            }
            std::thread::sleep(RELAY_INTERVAL);
        }
    }

    /// The text of a refusal. If the node does not lead, it says which node does.
    fn explain(&self, refusal: &Refusal) -> String {
        match refusal {
            Refusal::NotLeader => self.name_leader(&refusal.to_string()),
            _ => refusal.to_string(),
        }
    }

    /// Completes `why`, which says that the node does not lead, from the node's status.
    fn name_leader(&self, why: &str) -> String {
        let status = self.ask(&Request::Status, Route::Direct).ok().and_then(Result::ok);
        let status = status.and_then(|status| serde_json::from_value::<Status>(status).ok());
        match status.filter(|status| status.role != Role::Leader).and_then(|status| status.leader) {
            Some(leader) => format!("{why}: node {leader} does"),
            None => why.to_owned(),
        }
    }
}

/// The admin socket at this path.
impl AdminChannel for PathBuf {
    fn send_within(&self, request: &Request, route: Route, limit: Duration) -> io::Result<Value> {
        ask_value_within(self, &route.line(request), limit)
    }

    fn address(&self) -> &Path {
        self
    }
}
