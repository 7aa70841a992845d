//! Outgoing connection attempts and their handshakes, to all nodes in parallel or to one edge.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use mio::unix::SourceFd;
use mio::{Interest, Poll, Token};
use rustls::ClientConnection;

use super::connection::{EdgeConnection, protocols};
use quorate_base::types::NodeId;
use quorate_handoff::{EdgeFrame, Instance, Rejected};
use quorate_sdk::environment::catch_up::dial;
use quorate_sdk::environment::tls::{TlsFault, TlsStream};
use quorate_sdk::security::certificates::Trust;

/// The state of a connection attempt.
pub(crate) enum Handshake {
    /// The handshake is in progress.
    Waits,
    /// The peer has accepted the connection. Holds the leader's term or the edge's process
    /// instance.
    In(Instance),
    /// The peer cannot serve this connection now, for example because it is not the leader.
    Elsewhere,
    /// The peer has rejected the credentials: the location is unknown, or the proof is wrong.
    Refused,
    /// The peer's certificate or data is invalid. Holds the cause.
    Doubtful(String),
    /// The peer is unreachable, or closed the connection. Holds the cause.
    Gone(String),
}

pub(crate) struct Attempt {
    /// The node that is dialled. Its ID is also the connection's poll token.
    pub(crate) node: NodeId,
    pub(crate) line: EdgeConnection,
    greeted: bool,
}

impl Attempt {
    /// Fails if the host cannot even try, for example without a route.
    pub(crate) fn begin(
        poll: &Poll,
        node: NodeId,
        to: SocketAddr,
        tls: ClientConnection,
    ) -> io::Result<Self> {
        let line = EdgeConnection::new(TlsStream::new(dial(to, None)?, tls.into(), None));
        let interest = Interest::READABLE | Interest::WRITABLE;
        let (descriptor, token) = (line.descriptor(), Token(usize::from(node.0)));
        poll.registry().register(&mut SourceFd(&descriptor), token, interest)?;
        Ok(Self { node, line, greeted: false })
    }

    /// Dials one node of the cluster.
    pub(crate) fn at_node(
        poll: &Poll,
        trust: &Trust,
        at: (NodeId, SocketAddr),
    ) -> io::Result<Self> {
        let config = Arc::clone(&trust.client);
        let offered = protocols(&trust.authorities);
        let tls = ClientConnection::new_with_alpn(config, trust.name(at.0), offered);
        Self::begin(poll, at.0, at.1, tls.map_err(io::Error::other)?)
    }

    /// Dials each of these nodes, and skips those for which that fails at once.
    pub(crate) fn at_all(poll: &Poll, trust: &Trust, nodes: &[(NodeId, SocketAddr)]) -> Vec<Self> {
        nodes.iter().filter_map(|at| Self::at_node(poll, trust, *at).ok()).collect()
    }

    /// Advances the handshake. `greeting` builds the hello, once TLS has agreed on keys.
    pub(crate) fn step(
        &mut self,
        greeting: impl FnOnce(&EdgeConnection) -> Option<EdgeFrame>,
    ) -> Handshake {
        self.try_step(greeting).unwrap_or_else(|error| {
            // A proxy in front of a node that is down accepts the connection and then closes it.
            let fault = error.get_ref().and_then(|inner| inner.downcast_ref::<TlsFault>());
            match error.kind() {
                _ if fault == Some(&TlsFault::Silent) => {
                    Handshake::Gone("connection closed without an answer".into())
                }
                io::ErrorKind::InvalidData => Handshake::Doubtful(error.to_string()),
                kind => Handshake::Gone(kind.to_string()),
            }
        })
    }

    fn try_step(
        &mut self,
        greeting: impl FnOnce(&EdgeConnection) -> Option<EdgeFrame>,
    ) -> io::Result<Handshake> {
        let heard = self.line.flush().and_then(|()| self.line.hear())?;
        if !self.greeted
            && let Some(greeting) = greeting(&self.line)
        {
            self.greeted = true;
            self.line.say(&greeting)?;
        }
        Ok(match heard {
            None => Handshake::Waits,
            Some(EdgeFrame::Welcome(life)) => Handshake::In(life),
            Some(EdgeFrame::Turned(Rejected::Elsewhere)) => Handshake::Elsewhere,
            Some(EdgeFrame::Turned(Rejected::Refused)) => Handshake::Refused,
            Some(_) => Handshake::Gone("unexpected answer".into()),
        })
    }
}
