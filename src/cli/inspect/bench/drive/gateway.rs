//! A trader's TCP connection to a gateway. An order is answered by the first report that has its id.

use std::collections::{BTreeSet, VecDeque};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_base::text::escape;
use quorate_base::types::Nanos;
use quorate_client::Outcome;
use quorate_io::clock::SystemClock;

use super::link::{Link, Replies, Reply};
use super::protocol::{Inbound, Key, Protocol};
use crate::bench::tail::Sender;
use crate::failure::Failure;

/// No order is queued while this much waits for the socket. It also bounds an inbound message.
const BUFFER_BYTES: usize = 256 * 1024;
const NAP: Duration = Duration::from_millis(1);

pub(super) struct Gateway {
    /// The trader's, if a credential names it.
    pub(super) identity: Option<String>,
    socket: TcpStream,
    protocol: Box<dyn Protocol>,
    input: Vec<u8>,
    filled: usize,
    output: Vec<u8>,
    wrote_at: Nanos,
    /// The orders from the oldest unanswered one on.
    orders: VecDeque<([Key; 2], Option<Reply>)>,
    /// How many orders have been queued on this connection.
    queued: usize,
    /// Each key of an unanswered order, with the count of the orders before it. A fill usually answers
    /// none, and a search of `orders` for each would slow a run that has already fallen behind.
    unanswered: BTreeSet<(Key, usize)>,
    in_flight_max: usize,
    is_logged_on: bool,
    error: Option<io::Error>,
}

impl Gateway {
    pub(super) fn connect(
        address: &str,
        protocol: Box<dyn Protocol>,
        in_flight_max: usize,
        timeout: Duration,
        stop: &AtomicBool,
    ) -> Result<Self, Failure> {
        let operation = format!("logging on to {}", escape::text(address));
        let mut gateway = Self {
            identity: None,
            socket: dial(address, timeout).map_err(Failure::host(&operation))?,
            protocol,
            input: vec![0; BUFFER_BYTES],
            filled: 0,
            output: Vec::new(),
            wrote_at: SystemClock.now(),
            orders: VecDeque::new(),
            queued: 0,
            unanswered: BTreeSet::new(),
            in_flight_max,
            is_logged_on: false,
            error: None,
        };
        gateway.protocol.log_on(&mut gateway.output);
        gateway
            .wait(timeout.as_nanos() as u64, |it| it.is_logged_on || stop.load(Ordering::Relaxed));
        match gateway.error.take() {
            None if gateway.is_logged_on => Ok(gateway),
            None if stop.load(Ordering::Relaxed) => Err(Failure::interrupted()),
            None => Err(Failure::during(&operation, "no answer within --timeout")),
            Some(error) => Err(Failure::during(&operation, error)
                .hint("check the credential and the protocol; the gateway's events have the reason, and its port must not need TLS")),
        }
    }

    fn wait(&mut self, wait_ns: u64, is_done: impl Fn(&Self) -> bool) {
        let deadline = SystemClock.now().plus(wait_ns);
        while self.error.is_none() && !is_done(self) && SystemClock.now() < deadline {
            self.poll(&mut Replies::default());
            std::thread::sleep(NAP);
        }
    }

    fn exchange(&mut self, replies: &mut Replies) -> io::Result<()> {
        if self.is_logged_on
            && self.output.is_empty()
            && SystemClock.now().since(self.wrote_at) >= Nanos::SECOND
        {
            self.protocol.heartbeat(&mut self.output);
        }
        if !self.output.is_empty()
            && let Some(written) = unless_blocked(self.socket.write(&self.output))?
        {
            self.output.drain(..written);
            self.wrote_at = SystemClock.now();
        }
        if self.filled == BUFFER_BYTES || self.output.len() > 16 * BUFFER_BYTES {
            return Err(io::Error::other(
                "the gateway sends an overlong message, or reads nothing",
            ));
        }
        match unless_blocked(self.socket.read(&mut self.input[self.filled..]))? {
            None => return Ok(()),
            Some(0) => return Err(io::Error::other("the gateway closed the connection")),
            Some(count) => self.filled += count,
        }
        let now = SystemClock.now();
        let mut used = 0;
        while let Some((inbound, bytes)) =
            self.protocol.read(&self.input[used..self.filled], &mut self.output)?
        {
            used += bytes;
            match inbound {
                Inbound::LoggedOn => self.is_logged_on = true,
                Inbound::Report(named, rejection) => self.answer(&named, rejection, now, replies),
                Inbound::Other => {}
            }
        }
        self.input.copy_within(used..self.filled, 0);
        self.filled -= used;
        Ok(())
    }

    fn answer(
        &mut self,
        named: &[Key],
        rejection: Option<String>,
        now: Nanos,
        replies: &mut Replies,
    ) {
        let oldest_with = |key: &Key| {
            let (found, number) = self.unanswered.range((key.clone(), 0)..).next()?;
            (found == key).then_some(*number)
        };
        let Some(number) = named.iter().filter_map(oldest_with).min() else { return };
        let first = self.queued - self.orders.len();
        let (keys, reply) = &mut self.orders[number - first];
        for key in keys.clone() {
            self.unanswered.remove(&(key, number));
        }
        let outcome =
            if rejection.is_some() { Outcome::Rejected { code: 0 } } else { Outcome::Applied };
        *reply = Some(Reply { at: Some(now), ..outcome.into() });
        replies.first_rejection = replies.first_rejection.take().or(rejection);
        while let Some((_, Some(reply))) = self.orders.front() {
            replies.all.push(*reply);
            self.orders.pop_front();
        }
    }
}

fn dial(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let none = Err(ErrorKind::NotFound.into());
    let attempt =
        |last: io::Result<_>, to| last.or_else(|_| TcpStream::connect_timeout(&to, timeout));
    let socket = address.to_socket_addrs()?.fold(none, attempt)?;
    socket.set_nodelay(true)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

fn unless_blocked(result: io::Result<usize>) -> io::Result<Option<usize>> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}

impl Link for Gateway {
    fn sender(&self) -> Option<Sender> {
        self.identity.clone().map(Sender::Identity)
    }

    fn send(&mut self, order: &[u8], _: bool, _: Nanos) -> Result<bool, Failure> {
        let has_room = self.orders.len() < self.in_flight_max && self.output.len() < BUFFER_BYTES;
        if has_room {
            let keys = self.protocol.order(order, &mut self.output);
            self.unanswered.extend(keys.clone().map(|key| (key, self.queued)));
            self.orders.push_back((keys, None));
            self.queued += 1;
        }
        Ok(has_room)
    }

    /// The poll that follows writes the orders.
    fn flush(&mut self, _: Nanos) -> bool {
        true
    }

    fn poll(&mut self, replies: &mut Replies) {
        if self.error.is_none() {
            self.error = self.exchange(replies).err();
        }
    }

    fn abandon(&mut self, replies: &mut Replies) {
        self.unanswered.clear();
        let unanswered = Reply::from(Outcome::Unknown);
        replies.all.extend(self.orders.drain(..).map(|(_, reply)| reply.unwrap_or(unanswered)));
    }

    fn ended(&self) -> Option<String> {
        self.error.as_ref().map(ToString::to_string)
    }

    fn obstacle(&self) -> Option<String> {
        let ([Key::Id(id), _], _) = self.orders.front()? else { return None };
        let id = escape::quoted(id.trim_ascii());
        Some(format!(
            "no report names {id}; a venue may ignore a repeated id, or the cancel of a finished order"
        ))
    }

    fn channels(&self) -> u64 {
        1
    }

    fn close(&mut self, wait_ns: u64) {
        if std::mem::take(&mut self.is_logged_on) {
            self.protocol.log_out(&mut self.output);
        }
        self.wait(wait_ns, |_| false);
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::net::TcpListener;

    use super::super::fix_session::FixSession;
    use super::super::generator::Generator;
    use super::super::tally::Pace;
    use super::*;

    #[test]
    fn answers_behind_an_unanswered_order_count_when_the_run_is_aborted() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let venue = std::thread::spawn(move || {
            let (socket, _) = listener.accept().unwrap();
            let send = |body: &str| {
                write!(&socket, "8=FIX.4.4\x019={}\x01{body}10=000\x01", body.len()).unwrap();
            };
            send("35=A\x01");
            let mut fields = BufReader::new(&socket).split(1).map(Result::unwrap);
            assert!(fields.any(|field| field == b"11=2"));
            send("35=8\x0111=2\x01");
            send("35=5\x01");
            socket
        });
        let session = FixSession {
            begin_string: "FIX.4.4".into(),
            sender: "A".into(),
            target: "B".into(),
            password: None,
            number: 0,
        };
        let stop = AtomicBool::new(false);
        let timeout = Duration::from_secs(50);
        let gateway = Gateway::connect(&address, Box::new(session), 9, timeout, &stop).unwrap();
        let orders = vec![b"35=D\x0111=1\x01".to_vec(), b"35=D\x0111=2\x01".to_vec()];
        let mut generator = Generator::new(orders, timeout);
        generator.links.push(Box::new(gateway));
        let pace = Pace { rate: 1_000, warm_up_ns: 0, measure_ns: 2 * Nanos::MILLISECOND };
        let counts = generator.measure(pace, &stop).unwrap().tally.counts;
        assert_eq!([counts.applied, counts.unanswered, counts.unsent], [1, 1, 0]);
        venue.join().unwrap();
    }
}
