//! The thread that accepts connections, and passes those that authenticate to the event loop.
//!
//! Handshakes, the files that a Logon needs and floods of strangers thus delay no order.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use mio::event::Event;
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use rustls::{ServerConfig, ServerConnection};

use super::connection::Arrival;
use super::event_loop::{Inbox, Mail};
use super::roster::Roster;
use super::shared::Shared;
use super::socket::Socket;
use super::stranger::{Progress, Stranger};
use super::tls::read_certificate;
use super::waiting_list::WaitingList;
use super::{Result, TICK};
use quorate_admin::telemetry::event_sink::EventCode;
use quorate_machine::fix::file::GatewayError;

const EVENTS_MAX: usize = 256;
const BACKLOG: i32 = 1024;
/// Counterparties that connect together then finish their handshakes before they can be evicted.
const ACCEPTS_PER_TURN: usize = 8;
const CERTIFICATE_INTERVAL: Duration = Duration::from_secs(5);
const PORT: Token = Token(0);

pub(super) struct Listener<'a> {
    shared: &'a Arc<Shared>,
    inbox: &'a Inbox,
    poll: Poll,
    address: SocketAddr,
    /// It is closed while the gateway is cut off from the cluster.
    port: Option<TcpListener>,
    tls: Option<Arc<ServerConfig>>,
    strangers: WaitingList<Stranger>,
    last_token: Token,
}

impl<'a> Listener<'a> {
    pub(super) fn new(
        shared: &'a Arc<Shared>,
        inbox: &'a Inbox,
        port: TcpListener,
        tls: Option<Arc<ServerConfig>>,
    ) -> io::Result<Self> {
        let poll = Poll::new()?;
        let address = port.local_addr()?;
        let strangers = WaitingList::new();
        let mut listener =
            Self { shared, inbox, poll, address, port: None, tls, strangers, last_token: PORT };
        listener.open(port).map(|()| listener)
    }

    fn open(&mut self, port: TcpListener) -> io::Result<()> {
        self.poll.registry().register(
            &mut SourceFd(&port.as_raw_fd()),
            PORT,
            Interest::READABLE,
        )?;
        self.port = Some(port);
        Ok(())
    }

    pub(super) fn run(mut self, stop: &AtomicBool) {
        let shared = self.shared;
        let mut events = Events::with_capacity(EVENTS_MAX);
        let (mut read_at, mut read_for, mut problem) =
            (Instant::now(), Weak::<Roster>::new(), None);
        while !stop.load(Relaxed) {
            let roster = shared.roster();
            let is_reloaded = !read_for.ptr_eq(&Arc::downgrade(&roster));
            if is_reloaded || read_at.elapsed() >= CERTIFICATE_INTERVAL {
                (read_at, read_for) = (Instant::now(), Arc::downgrade(&roster));
                let found = read_certificate(&roster.config).map(|new| self.tls = new).err();
                let found = found.map(|error| error.to_string());
                if let Some(why) = found.as_ref().filter(|_| found != problem) {
                    let subject = "the previous certificate stays in use";
                    shared.report.event(EventCode::CERTIFICATE_PROBLEM, subject, why);
                }
                problem = found;
            }
            if shared.reach.is_cut_off() {
                self.port = None;
            } else if self.port.is_none()
                && let Err(why) = self.reopen()
            {
                shared.report.refusal(self.address, why);
            }
            let timeout = if self.accept() { Duration::ZERO } else { TICK };
            // Only a signal can make it fail, and that leaves `events` empty.
            let _ = self.poll.poll(&mut events, Some(timeout));
            for event in &events {
                self.serve(event);
            }
            let counterparties = roster.config.counterparties.len();
            while let Some((stranger, limit)) =
                self.strangers.take_expired(counterparties, Instant::now())
            {
                shared.report.refusal(stranger.peer, format_args!("no Logon within {limit:?}"));
            }
        }
        for stranger in self.strangers.connections() {
            shared.report.refusal(stranger.peer, "the gateway is stopping");
        }
    }

    fn reopen(&mut self) -> Result {
        Ok(self.open(listen(self.address)?.0)?)
    }

    /// Returns whether more connections may be waiting.
    fn accept(&mut self) -> bool {
        for _ in 0..ACCEPTS_PER_TURN {
            let Some(port) = &self.port else { return false };
            match port.accept() {
                Ok((tcp, peer)) => {
                    if let Err(why) = self.admit(tcp, peer) {
                        self.shared.report.refusal(peer, why);
                    }
                }
                Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
                Err(error) => {
                    self.shared
                        .report
                        .refusal(self.address, format_args!("cannot accept: {error}"));
                    return false;
                }
            }
        }
        true
    }

    fn admit(&mut self, tcp: TcpStream, peer: SocketAddr) -> Result {
        let counterparties = self.shared.roster().config.counterparties.len();
        if let Some(evicted) = self.strangers.make_room(counterparties) {
            self.shared.report.refusal(evicted.peer, "too many connections have not logged on");
        }
        let tls = self.tls.clone().map(ServerConnection::new).transpose()?;
        let socket = Socket::new(tcp, tls.map(Into::into))?;
        self.last_token.0 += 1;
        socket.register(self.poll.registry(), self.last_token)?;
        self.strangers.add(self.last_token, peer.ip(), Stranger::new(socket, peer), Instant::now());
        Ok(())
    }

    fn serve(&mut self, event: &Event) {
        let Some(stranger) = self.strangers.get_mut(event.token()) else { return };
        stranger.socket.wake(event);
        let progress = stranger.advance(self.shared);
        if matches!(progress, Ok(Progress::Waiting)) {
            return;
        }
        let Some(stranger) = self.strangers.remove(event.token()) else { return };
        match progress {
            Ok(Progress::Waiting | Progress::Probe) => {}
            Ok(Progress::Authenticated(found)) => {
                let Stranger { socket, reader, peer } = stranger;
                let (link, logon) = *found;
                match socket.deregister(self.poll.registry()) {
                    Ok(()) => {
                        self.inbox.send(Mail::Arrival(Box::new(Arrival {
                            link,
                            socket,
                            reader,
                            logon: Some(logon),
                        })));
                    }
                    Err(why) => self.shared.report.refusal(peer, why),
                }
            }
            Err(why) => self.shared.report.refusal(stranger.peer, why),
        }
    }
}

pub(super) fn listen(
    address: SocketAddr,
) -> core::result::Result<(TcpListener, SocketAddr), GatewayError> {
    let bound = TcpListener::bind(address).and_then(|listener| {
        socket2::SockRef::from(&listener).listen(BACKLOG)?;
        listener.set_nonblocking(true)?;
        listener.local_addr().map(|address| (listener, address))
    });
    bound.map_err(|error| GatewayError::new(format!("cannot listen on {address}"), error))
}
