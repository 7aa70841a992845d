//! The life of one authenticated connection in the event loop.

use std::time::Duration;

use mio::Token;
use mio::event::Event;

use super::Result;
use super::inbound::Inbound;
use super::link::Link;
use super::outbound::Outbound;
use super::reader::Reader;
use super::socket::Socket;
use super::turn::{Next, Turn};
use super::uplink::Uplink;
use quorate_base::types::Nanos;
use quorate_client::SessionEvent;
use quorate_machine::fix::input::{Received, Request};

/// How long an ended connection waits for its session to close, and for the counterparty to hang up.
const LINGER: Duration = Duration::from_secs(1);

/// A connection on its way into the event loop.
pub(super) struct Arrival {
    pub(super) link: Link,
    /// It is not registered.
    pub(super) socket: Socket,
    /// It may hold messages that followed the Logon.
    pub(super) reader: Reader,
    /// `None` if the gateway dials, and so sends the first Logon.
    pub(super) logon: Option<Received>,
}

pub(super) struct Connection {
    link: Link,
    socket: Socket,
    inbound: Inbound,
    phase: Phase,
}

enum Phase {
    Relaying(Box<Outbound>),
    /// It ended at this time, and its session is closing.
    Closing(Nanos),
    /// Closing the socket with unread input would reset the connection, which can discard the Logout.
    Draining(Nanos),
}

impl Connection {
    /// The events of its socket, its session and its stream have `token`.
    pub(super) fn new(arrival: Arrival, token: Token, turn: &Turn<'_>) -> Self {
        let Arrival { link, socket, reader, logon } = arrival;
        let inbound = Inbound::new(&link, reader, logon, token, turn.now);
        let phase = Phase::Relaying(Box::new(Outbound::new(&link, token, turn)));
        Self { link, socket, inbound, phase }
    }

    pub(super) fn wake(&mut self, event: &Event) {
        self.socket.wake(event);
        if let Phase::Relaying(outbound) = &mut self.phase {
            outbound.wake();
        }
    }

    pub(super) fn take_event(&mut self, event: SessionEvent<'_>, now: Nanos) {
        self.inbound.commands.take_event(&self.link, event, now);
    }

    pub(super) fn change_uplink(&mut self, old: &mut Uplink, new: &mut Uplink) {
        self.inbound.commands.change_uplink(&self.link, old, new);
    }

    /// Does a bounded amount of work, and never blocks. Returns `None` when the connection is over.
    pub(super) fn turn(&mut self, turn: &mut Turn<'_>) -> Option<Next> {
        match self.phase {
            Phase::Relaying(_) => Some(self.relay(turn).unwrap_or_else(|reason| {
                self.link.state.record(reason);
                self.end(turn.now);
                Next::Now
            })),
            Phase::Closing(since) => {
                let commands = &mut self.inbound.commands;
                if commands.close(&self.link, turn.uplink) && turn.elapsed(since) < LINGER {
                    return Some(Next::Later);
                }
                // Its unanswered orders must not reach the cluster long after the disconnection.
                commands.abandon(turn.uplink);
                self.link.report_end();
                self.phase = Phase::Draining(turn.now);
                Some(Next::Now)
            }
            Phase::Draining(since) => {
                self.socket
                    .read(&mut [0; 16 * 1024])
                    .ok()
                    .filter(|_| turn.elapsed(since) < LINGER)?;
                Some(if self.socket.is_readable() { Next::Now } else { Next::Later })
            }
        }
    }

    fn relay(&mut self, turn: &mut Turn<'_>) -> Result<Next> {
        let Self { link, socket, inbound, phase: Phase::Relaying(outbound) } = self else {
            return Ok(Next::Later);
        };
        // The reports come first, because they open the window.
        let next = outbound.turn(link, socket, inbound.commands.session(), turn)?;
        Ok(next.min(inbound.turn(link, socket, outbound.has_started(), turn)?))
    }

    fn end(&mut self, now: Nanos) {
        self.socket.shut_down();
        self.phase = Phase::Closing(now);
        let has_grant = self.link.attempt.as_ref().is_some_and(|attempt| attempt.is_granted());
        if self.inbound.is_opening() {
            self.link.shared.reach.doubt();
        } else if self.link.state.is_accepted || has_grant {
            // This reports the last transmissions. Without it, a reset only causes a needless notice.
            let _ = self.inbound.commands.push(&self.link, Request::Disconnect);
        }
    }
}
