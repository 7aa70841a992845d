//! An OUCH client that survives the loss of its gateway.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::time::Instant;

use quorate::client::Credential;
use quorate::subscribe::soup::Packet;

use crate::Result;
use crate::capture::Capture;
use crate::cluster::{check_patience, retry};
use crate::connection::{Connection, HEARTBEAT, SILENCE};
use crate::market::ouch::{Conditions, Report, Request, Symbol, Terms, Token, UNTIL_CLOSE, code};
use crate::market::wire::{Text, Wire};

/// After a reconnection, this many requests are resent although they were processed. A real trader
/// need not do so; it shows that the exchange ignores duplicates.
const RESENT_NEEDLESSLY: usize = 20;

#[derive(Default)]
pub(crate) struct Trader<'a> {
    user: String,
    password: String,
    /// The first is the current one.
    gateways: Vec<SocketAddr>,
    capture: Option<&'a Capture>,
    link: Option<Link<'a>>,
    session: Vec<u8>,
    pub(crate) requests: Vec<Request>,
    /// Report N of the session is at index N - 1.
    pub(crate) reports: Vec<Report>,
    /// The requests before this index have been written to the current connection.
    written: usize,
    /// The requests before this index are known to have been processed.
    processed: usize,
    /// Orders that were entered, and those of them that were accepted or rejected.
    pub(crate) entered: usize,
    pub(crate) answered: usize,
    pub(crate) reconnections: usize,
    pub(crate) resent: usize,
}

impl<'a> Trader<'a> {
    pub(crate) fn new(
        credential: &Credential,
        gateways: Vec<SocketAddr>,
        capture: Option<&'a Capture>,
    ) -> Self {
        let user = credential.soup_user().to_owned();
        let password = credential.soup_password().to_owned();
        Self { user, password, gateways, capture, ..Self::default() }
    }

    /// Queues a request for the next [`Self::turn`].
    pub(crate) fn send(&mut self, request: Request) {
        self.entered += usize::from(matches!(request, Request::Enter { .. }));
        self.requests.push(request);
    }

    /// Sends the queued requests, and waits briefly for reports. Changes gateway if necessary.
    pub(crate) fn turn(&mut self) -> Result {
        let known = self.reports.len();
        let unsent = &self.requests[self.written..];
        if self.link.as_mut().is_some_and(|link| link.exchange(unsent, &mut self.reports).is_ok()) {
            self.written = self.requests.len();
        } else {
            self.reconnect()?;
        }
        for report in &self.reports[known..] {
            let (Report::Accepted { terms: Terms { token, .. }, .. }
            | Report::Rejected { token, .. }) = report
            else {
                continue;
            };
            // Requests are processed in order, so this answer also covers all earlier ones.
            let index = self.requests[self.processed..].iter().position(|request| match request {
                Request::Enter { terms, .. } => terms.token == *token,
                _ => false,
            });
            self.processed += 1 + index.ok_or_else(|| format!("unexpected {report:?}"))?;
            self.answered += 1;
        }
        Ok(())
    }

    /// Turns until `done` holds.
    pub(crate) fn wait(&mut self, what: &str, done: impl Fn(&Self) -> bool) -> Result {
        let began = Instant::now();
        while !done(self) {
            check_patience(what, began)?;
            self.turn()?;
        }
        Ok(())
    }

    pub(crate) fn log_out(&mut self) -> Result {
        self.link.take().map_or(Ok(()), |mut link| link.send([Packet::Logout]))
    }

    /// Logs in at the next report, and goes back to the requests that may have been lost.
    fn reconnect(&mut self) -> Result {
        if self.link.take().is_some() {
            self.reconnections += 1;
            self.gateways.rotate_left(1);
            self.written = self.processed.saturating_sub(RESENT_NEEDLESSLY);
            self.resent += self.requests.len() - self.written;
        }
        let link =
            retry("a gateway", || self.login().inspect_err(|_| self.gateways.rotate_left(1)));
        self.link = Some(link?);
        Ok(())
    }

    fn login(&mut self) -> Result<Link<'a>> {
        let mut link = Link::connect(self.gateways[0], self.capture)?;
        let (user, password) = (self.user.as_bytes(), self.password.as_bytes());
        let wanted = self.reports.len() as u64 + 1;
        link.send([Packet::Login { user, password, session: &self.session, next: wanted }])?;
        loop {
            match link.packet()? {
                Some(Packet::Accepted { session, next }) if next == wanted => {
                    self.session = session.to_vec();
                    return Ok(link);
                }
                Some(packet) => return Err(unexpected(packet).into()),
                None => link.fill()?,
            }
        }
    }
}

fn unexpected(packet: Packet<'_>) -> String {
    match packet {
        Packet::Debug(text) => format!("the gateway says: {}", text.escape_ascii()),
        _ => format!("unexpected packet {packet:?}"),
    }
}

/// One connection to a gateway.
struct Link<'a> {
    connection: Connection,
    local: SocketAddr,
    peer: SocketAddr,
    capture: Option<&'a Capture>,
    sent_at: Instant,
    heard_at: Instant,
}

impl<'a> Link<'a> {
    fn connect(peer: SocketAddr, capture: Option<&'a Capture>) -> Result<Self> {
        let connection = Connection::new(TcpStream::connect_timeout(&peer, SILENCE)?)?;
        let (local, now) = (connection.socket.local_addr()?, Instant::now());
        Ok(Self { connection, local, peer, capture, sent_at: now, heard_at: now })
    }

    fn exchange(&mut self, requests: &[Request], reports: &mut Vec<Report>) -> Result {
        if !requests.is_empty() {
            let encoded: Vec<_> = requests.iter().map(Wire::to_vec).collect();
            self.send(encoded.iter().map(|bytes| Packet::Unsequenced(bytes)))?;
        } else if self.sent_at.elapsed() >= HEARTBEAT {
            self.send([Packet::ClientHeartbeat])?;
        }
        let known = reports.len();
        self.take_reports(reports)?;
        if reports.len() == known {
            self.fill()?;
            self.take_reports(reports)?;
        }
        Ok(())
    }

    fn take_reports(&mut self, reports: &mut Vec<Report>) -> Result {
        while let Some(packet) = self.packet()? {
            match packet {
                Packet::Sequenced(bytes) => {
                    reports.push(Report::parse(bytes).ok_or("a report is malformed")?);
                }
                Packet::ServerHeartbeat => {}
                _ => return Err(unexpected(packet).into()),
            }
        }
        Ok(())
    }

    fn send<'p>(&mut self, packets: impl IntoIterator<Item = Packet<'p>>) -> Result {
        let mut bytes = Vec::new();
        for packet in packets {
            let start = bytes.len();
            packet.append(&mut bytes);
            if let Some(capture) = self.capture {
                capture.tcp(self.local, self.peer, &bytes[start..]);
            }
        }
        self.sent_at = Instant::now();
        Ok(self.connection.socket.write_all(&bytes)?)
    }

    fn packet(&mut self) -> Result<Option<Packet<'_>>> {
        let Some((packet, bytes)) = self.connection.packet()? else { return Ok(None) };
        self.heard_at = Instant::now();
        if let Some(capture) = self.capture {
            capture.tcp(self.peer, self.local, bytes);
        }
        Ok(Some(packet))
    }

    fn fill(&mut self) -> Result {
        if self.heard_at.elapsed() > SILENCE {
            return Err("the gateway is silent".into());
        }
        Ok(self.connection.fill()?)
    }
}

pub(crate) fn token(number: usize) -> Token {
    Token::new(&format!("T{number:013}")).expect("fewer than 10^13 orders")
}

/// The terms of an anonymous day order.
pub(crate) fn terms(token: Token, symbol: &str, buy: bool, shares: u32, price: u32) -> Terms {
    Terms {
        token,
        side: code(if buy { b'B' } else { b'S' }),
        shares,
        symbol: Symbol::new(symbol).expect("a valid symbol"),
        price,
        time_in_force: UNTIL_CLOSE,
        firm: Text(*b"DEMO"),
        display: code(b'Y'),
    }
}

pub(crate) fn enter(terms: Terms) -> Request {
    let (capacity, no) = (code(b'P'), code(b'N'));
    let conditions = Conditions { capacity, sweep: no, minimum: 0, cross: no };
    Request::Enter { terms, conditions, customer: Some(b'N') }
}
