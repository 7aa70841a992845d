//! Outgoing connection attempts and their handshakes, to all nodes in parallel or to one edge.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use mio::unix::SourceFd;
use mio::{Interest, Poll, Token};
use rustls::ClientConnection;

use super::connection::EdgeConnection;
use crate::edge::{EdgeFrame, Life, Turned};
use crate::runtime::environment::lane::dial;
use crate::runtime::environment::tls::TlsStream;
use crate::runtime::security::certificates::Trust;
use crate::types::NodeId;

/// What has come of one so far.
pub(crate) enum Handshake {
    /// Nothing.
    Waits,
    /// It is let in, by who is in that life.
    In(Life),
    /// Not by this one now.
    Elsewhere,
    /// It never will be: there is no such location, or the proof is wrong.
    Refused,
    /// Its certificate is not good, or it says what cannot be: why.
    Doubtful(String),
    /// The connection is of no use.
    Gone,
}

/// One attempt.
pub(crate) struct Attempt {
    /// At which node; its number is that of the connection in the poll too.
    pub(crate) node: NodeId,
    pub(crate) line: EdgeConnection,
    greeted: bool,
}

impl Attempt {
    /// None: the host cannot even try.
    pub(crate) fn begin(
        poll: &Poll,
        (node, to): (NodeId, SocketAddr),
        tls: ClientConnection,
    ) -> Option<Self> {
        let line = EdgeConnection::new(TlsStream::new(dial(to, None).ok()?, tls.into(), None));
        let interest = Interest::READABLE | Interest::WRITABLE;
        let (descriptor, token) = (line.descriptor(), Token(usize::from(node.0)));
        poll.registry().register(&mut SourceFd(&descriptor), token, interest).ok()?;
        Some(Self { node, line, greeted: false })
    }

    /// One at each of these nodes.
    pub(crate) fn at_all(poll: &Poll, trust: &Trust, nodes: &[(NodeId, SocketAddr)]) -> Vec<Self> {
        let attempts = nodes.iter().filter_map(|at| {
            let tls = ClientConnection::new(Arc::clone(&trust.client), trust.name(at.0)).ok()?;
            Self::begin(poll, *at, tls)
        });
        attempts.collect()
    }

    /// Goes on with it. `greeting` says who dials, once the connection has keys.
    pub(crate) fn step(
        &mut self,
        greeting: impl FnOnce(&EdgeConnection) -> Option<EdgeFrame>,
    ) -> Handshake {
        self.try_step(greeting).unwrap_or_else(|error| match error.kind() {
            io::ErrorKind::InvalidData => Handshake::Doubtful(error.to_string()),
            _ => Handshake::Gone,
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
            Some(EdgeFrame::Turned(Turned::Elsewhere)) => Handshake::Elsewhere,
            Some(EdgeFrame::Turned(Turned::Refused)) => Handshake::Refused,
            Some(_) => Handshake::Gone,
        })
    }
}
