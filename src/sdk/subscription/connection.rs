//! A subscriber's socket, and the addresses and secrets with which it reconnects.

use core::fmt;
use std::io::{self, ErrorKind};
use std::os::fd::{AsRawFd, RawFd};
use std::time::Duration;

use mio::{Events, Poll};

use crate::client::background::nanoseconds;
use crate::client::dialer::{DIAL_POLL_NS, Dialed, Dialer, overtaken};
use crate::client::file::{ClientConfig, parse_member};
use crate::client::output_port::{attach, login};
use crate::environment::socket::Socket;
use crate::names::{Endpoint, KnownMembers, MemberAddresses};
use crate::security::certificates::Trust;
use quorate_base::frame::output::StreamName;
use quorate_base::limits::NODES_MAX;
use quorate_base::types::{Nanos, NodeId};
use quorate_subscription::client::{Follower, SubscribeError};
use quorate_subscription::history::Start;
use quorate_subscription::notice::Refusal;

/// How long the first login waits for any DNS name, and for all of them.
const RESOLVE_ANY_NS: u64 = 5 * Nanos::SECOND;
const RESOLVE_ALL_NS: u64 = 300 * Nanos::MILLISECOND;
const RESOLVE_POLL_NS: u64 = 2 * Nanos::MILLISECOND;

pub(super) struct Connection {
    pub(super) follower: Follower,
    config: ClientConfig,
    stream: StreamName,
    known: KnownMembers,
    addresses: MemberAddresses,
    first_turn: Option<Nanos>,
    has_tried: bool,
    trust: Option<Trust>,
    /// The user and the password.
    login: (Vec<u8>, Vec<u8>),
    dialer: Dialer,
    /// The node whose host has yet to accept the connection.
    dialing: Option<NodeId>,
    socket: Option<Box<dyn Socket>>,
    poll: Poll,
    events: Events,
}

impl Connection {
    pub(super) fn new(
        config: &ClientConfig,
        stream: StreamName,
        start: Start,
    ) -> Result<Self, SubscribeError> {
        if config.outputs.is_empty() {
            return Err(invalid(
                "no node has an output address; set output.listen or members.*.output in the \
                 node's configuration, or `outputs` in the client file",
            ));
        }
        let nodes = ids(&config.outputs);
        let mut follower = Follower::new(stream, start, &nodes, nanoseconds(config.timeout));
        follower.ask_for_members();
        Ok(Self {
            follower,
            config: config.clone(),
            stream,
            known: KnownMembers::new(config.outputs.clone()),
            addresses: MemberAddresses::of(config.outputs.clone()),
            first_turn: None,
            has_tried: false,
            login: login(config, stream).map_err(invalid)?,
            trust: config.trust().map_err(invalid)?,
            dialer: Dialer::default(),
            dialing: None,
            socket: None,
            poll: Poll::new().map_err(invalid)?,
            events: Events::with_capacity(1),
        })
    }

    /// Moves to the next message that was already read from the socket.
    #[inline]
    pub(super) fn advance(&mut self) -> Result<bool, SubscribeError> {
        let found = self.follower.advance();
        self.close_if_abandoned();
        found
    }

    /// Connects if necessary, writes, and reads once. Returns whether bytes were read. No complete
    /// packet may be buffered.
    pub(super) fn turn(&mut self, now: Nanos) -> Result<bool, SubscribeError> {
        let outcome = match self.exchange(now) {
            Ok(has_read) => return Ok(has_read),
            Err(error) if error.kind() == ErrorKind::WouldBlock => self.follower.idle(now),
            Err(error) => self.follower.failed(Refusal::unavailable(error.to_string()), now),
        };
        self.close_if_abandoned();
        outcome.map(|()| false)
    }

    pub(super) fn disconnect(&mut self) {
        self.follower.disconnect(Nanos(0));
        (self.dialer, self.dialing, self.socket) = (Dialer::default(), None, None);
    }

    #[inline]
    fn close_if_abandoned(&mut self) {
        if !self.follower.is_connected() {
            (self.dialing, self.socket) = (None, None);
        }
    }

    /// The time until the next turn is due, if the socket stays quiet.
    pub(super) fn patience(&self, now: Nanos) -> Duration {
        let due_ns = self.follower.deadline().since(now);
        let due_ns = if self.dialing.is_some() { due_ns.min(DIAL_POLL_NS) } else { due_ns };
        Duration::from_nanos(if self.has_tried { due_ns } else { RESOLVE_POLL_NS })
    }

    /// Waits for an event of the socket, and clears it.
    pub(super) fn wait(&mut self, timeout: Duration) {
        // Only a signal can make it fail.
        let _ = self.poll.poll(&mut self.events, Some(timeout));
    }

    /// Readable while [`Connection::wait`] would not block.
    pub(super) fn descriptor(&self) -> RawFd {
        self.poll.as_raw_fd()
    }

    fn exchange(&mut self, now: Nanos) -> io::Result<bool> {
        if let Some(list) = self.follower.take_members() {
            learn(&self.config, &mut self.known, &list);
        }
        if !self.follower.is_connected() && now >= self.follower.deadline() {
            if self.has_tried {
                self.reload();
            } else if self.awaits_names(now) {
                return Ok(false);
            }
            self.has_tried = true;
            self.dialing = self.follower.connect(&self.login.0, &self.login.1, now);
        }
        self.dialer.expire(now);
        if let Some(node) = self.dialing {
            self.socket = Some(self.connect(node, now)?);
            self.dialing = None;
        }
        self.send(now)?;
        let Some(socket) = &mut self.socket else { return Ok(false) };
        match socket.read(self.follower.space())? {
            0 => return Err(io::Error::other("the node closed the connection")),
            count => self.follower.received(count, now),
        }
        Ok(true)
    }

    /// Writes the login or a heartbeat, if one is due.
    pub(super) fn send(&mut self, now: Nanos) -> io::Result<()> {
        let pending = self.follower.pending(now);
        let Some(socket) = self.socket.as_mut().filter(|_| !pending.is_empty()) else {
            return Ok(());
        };
        match socket.write(pending) {
            Ok(count) => self.follower.wrote(count),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn awaits_names(&mut self, now: Nanos) -> bool {
        self.addresses.refresh(now);
        let waited_ns = now.since(*self.first_turn.get_or_insert(now));
        let limit_ns =
            if self.addresses.located().is_empty() { RESOLVE_ANY_NS } else { RESOLVE_ALL_NS };
        self.addresses.is_resolving() && waited_ns < limit_ns
    }

    /// Reads the files again. One that is unusable may be half written, so its last content stays.
    fn reload(&mut self) {
        if let Some(file) = self.config.reread() {
            self.known.configure(file.outputs);
        }
        if let Ok(trust) = self.config.trust() {
            self.trust = trust;
        }
        if let Ok(login) = login(&self.config, self.stream) {
            self.login = login;
        }
        let outputs = self.known.current();
        self.follower.set_nodes(&ids(&outputs));
        self.addresses.replace(outputs);
    }

    /// Fails with `WouldBlock` until the node's host has accepted the connection.
    fn connect(&mut self, node: NodeId, now: Nanos) -> io::Result<Box<dyn Socket>> {
        self.addresses.refresh(now);
        let nodes = self.addresses.located();
        let found = nodes.iter().find(|&&(id, _)| id == node);
        let &(_, address) = found.ok_or_else(|| {
            let why = self.addresses.failures();
            io::Error::other(why.unwrap_or_else(|| "its DNS name is not resolved yet".to_owned()))
        })?;
        match self.dialer.poll(address, &nodes, self.poll.registry(), now)? {
            Dialed::Open(tcp) => attach(node, tcp, self.trust.as_ref(), self.poll.registry()),
            Dialed::Pending => Err(ErrorKind::WouldBlock.into()),
            Dialed::Overtaken => Err(overtaken()),
        }
    }
}

/// Takes a node's list of output addresses. A member whose output the client file leaves out
/// stays unused, as long as one that it names remains.
pub(super) fn learn(config: &ClientConfig, known: &mut KnownMembers, list: &str) {
    let words = list.split(' ').take(NODES_MAX);
    let mut reported: Vec<_> = words.filter_map(|word| parse_member(word).ok()).collect();
    let (members, outputs) = (ids(&config.members), ids(&config.outputs));
    if reported.iter().any(|(node, _)| outputs.contains(node)) {
        reported.retain(|(node, _)| outputs.contains(node) || !members.contains(node));
    }
    if !reported.is_empty() {
        known.learn(reported);
    }
}

pub(super) fn ids(endpoints: &[(NodeId, Endpoint)]) -> Vec<NodeId> {
    endpoints.iter().map(|&(node, _)| node).collect()
}

pub(super) fn invalid(error: impl fmt::Display) -> SubscribeError {
    SubscribeError::Invalid(error.to_string())
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;
    use crate::client::dialer::HEAD_START_NS;
    use crate::client::dialer::tests::{PATIENCE, live_host, lost_host};

    #[test]
    fn lost_site_at_the_front_of_the_list_costs_half_a_second() {
        let hosts = [lost_host(), lost_host(), lost_host(), live_host()];
        let nodes: Vec<_> = (0..)
            .zip(&hosts)
            .map(|(id, host)| format!("{id}={}", host.local_addr().unwrap()))
            .collect();
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = format!("group = '5f1c0a7be2d94c63'\nmembers = {nodes:?}\noutputs = {nodes:?}");
        std::fs::write(&file, text).unwrap();
        let config = ClientConfig::load(&file).unwrap();
        let mut connection = Connection::new(&config, StreamName::public("a"), Start::New).unwrap();

        // The subscriber's clock stands still while the test waits.
        let began = Instant::now();
        for (now_ns, dialing) in [(0, Some(0)), (HEAD_START_NS, Some(1)), (2 * HEAD_START_NS, None)]
        {
            while connection.dialing != dialing.map(NodeId)
                || connection.socket.is_some() == dialing.is_some()
            {
                assert!(began.elapsed() < PATIENCE, "at {now_ns}");
                connection.turn(Nanos(now_ns)).unwrap();
                connection.wait(Duration::from_millis(1));
            }
        }
    }
}
