//! A polled client that stays connected while its program is busy.

use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use super::background::{Background, Next, Task, nanoseconds};
use super::deadline::deadline_after;
use super::events::{ClientEvent, ClientEvents, EventSender, Status};
use super::exit::{self, Unread};
use super::file::ClientConfig;
use super::session::{ConnectError, NO_LEADER, UdpClient};
use super::shared::ClientError;
use super::stop::StopCause;
use quorate_base::types::{ClientSequence, Nanos, Sequence};
use quorate_client::{
    Answer, ClientState, CloseCause, GATHER_NS, Outcome, Refusal, Request, SessionTicket, Takeover,
};

/// The longest sleep of a waiting call between two polls.
const SLEEP_NS_MAX: u64 = 100 * Nanos::MILLISECOND;
/// The thread's interval while the client connects or awaits answers.
const BUSY_INTERVAL: Duration = Duration::from_millis(2);
/// How long closing waits for the group.
const CLOSE_NS: u64 = Nanos::SECOND;

/// A session for one thread, which does the work in [`poll`](Self::poll) as a [`UdpClient`] does.
///
/// When the program has not polled for 20 ms, a background thread transmits, reconnects and stores
/// the answers. If a poll has [gathered](ClientConfig::set_gather) commands, the thread takes over
/// after about 1 ms. Dropping the client closes the session, and waits up to 1 s for that.
pub struct PolledClient {
    session: Background<Session>,
    /// Answers that were taken from the session, and are returned one by one.
    answers: Answers,
    events: ClientEvents,
    /// The first command after the last one whose reply the program has received.
    resume_at: Option<ClientSequence>,
    in_flight_max: usize,
    /// The program last saw a client that did not accept requests.
    seemed_closed: bool,
    has_reconnected: bool,
    created: Nanos,
    timeout_ns: u64,
    max_age: Option<Duration>,
    /// Only for a named session.
    name: Option<String>,
}

struct Session {
    host: UdpClient,
    answers: Answers,
    events: EventSender,
    /// The program has yet to read the result of its takeover, so the session is not its to close.
    is_taking_over: bool,
    /// The session timeout that the program asked for.
    asked_timeout_ns: u64,
}

struct Answers {
    queue: VecDeque<Stored>,
    replies: Vec<u8>,
}

struct Stored {
    request: Request,
    outcome: Outcome,
    sequence: Sequence,
    reply: Range<usize>,
    failure: Option<Unread>,
}

impl Answers {
    fn new() -> Self {
        // With a capacity, even an empty reply has a real address, which C callers need.
        Self { queue: VecDeque::new(), replies: Vec::with_capacity(4096) }
    }

    fn store(&mut self, Answer { request, outcome, sequence, reply }: Answer<'_>) {
        let start = self.replies.len();
        self.replies.extend_from_slice(reply);
        let mut failure = None;
        if let Request::Command(_) = request {
            failure = matches!(outcome, Outcome::TooLong | Outcome::Unknown).then(Unread::new);
            exit::ended(1);
        }
        let reply = start..self.replies.len();
        self.queue.push_back(Stored { request, outcome, sequence, reply, failure });
    }
}

impl Session {
    /// Polls once, and waits up to `wait_ns` if there was no work. Returns the amount of work.
    fn poll(&mut self, wait_ns: Option<u64>) -> usize {
        let store = |answer: Answer<'_>| self.answers.store(answer);
        let work = match wait_ns {
            Some(wait_ns) => self.host.turn_within(wait_ns, store),
            None => self.host.poll(store),
        };
        while let Some(event) = self.host.next_event() {
            if let Some(timeout_ns) = self.host.client.session_timeout_ns() {
                exit::warn_if_shortened(self.asked_timeout_ns, timeout_ns);
            }
            self.events.send(event);
        }
        work
    }

    /// Polls once, and then while `waits` holds and time is left.
    fn poll_while(&mut self, timeout_ns: u64, waits: impl Fn(&Self) -> bool) {
        // The program cannot add commands while it waits.
        if timeout_ns >= GATHER_NS {
            self.stop_gathering();
        }
        self.poll(None);
        if timeout_ns == 0 {
            return;
        }
        let (deadline, mut left_ns) = (self.host.now().plus(timeout_ns), timeout_ns);
        while left_ns > 0 && waits(self) && !matches!(self.state(), ClientState::Closed(_)) {
            self.poll(Some(left_ns.min(SLEEP_NS_MAX)));
            left_ns = deadline.since(self.host.now());
        }
    }

    fn state(&self) -> ClientState {
        self.host.client.state()
    }

    fn flush(&mut self) {
        let now = self.host.now();
        self.host.client.flush(now);
    }

    fn is_gathering(&self) -> bool {
        self.host.client.gathers_until().is_some()
    }

    fn stop_gathering(&mut self) {
        if self.is_gathering() {
            self.flush();
        }
    }

    fn end(&mut self, timeout_ns: u64) {
        let now = self.host.now();
        self.host.client.close(now);
        self.poll_while(timeout_ns, |_| true);
        self.give_up();
    }

    fn give_up(&mut self) {
        if !matches!(self.state(), ClientState::Closed(_)) {
            self.stop_gathering();
            self.host.client.give_up(|answer| self.answers.store(answer));
        }
    }
}

impl Task for Session {
    const ABSENCE: Duration = Duration::from_millis(20);

    fn run(&mut self) -> Next {
        self.stop_gathering();
        let work = self.poll(None);
        let is_busy = self.state() == ClientState::Connecting || self.host.client.unanswered() > 0;
        Next::Sleep(match work {
            1.. => Duration::ZERO,
            0 if is_busy => BUSY_INTERVAL,
            0 => Self::ABSENCE,
        })
    }
}

impl PolledClient {
    /// Creates a client, which starts to connect. It waits only for DNS, up to 5 s.
    ///
    /// # Errors
    /// As for [`ClientConfig::polled_client`].
    pub fn new(config: &ClientConfig) -> Result<Self, ConnectError> {
        let host = config.attended_client()?;
        let created = host.now();
        let session = Session {
            host,
            answers: Answers::new(),
            events: EventSender::new(),
            is_taking_over: config.take_over.is_some(),
            asked_timeout_ns: nanoseconds(config.session_timeout),
        };
        let events = session.events.receiver();
        let session = Background::start("quorate-client", session);
        Ok(Self {
            session: session.map_err(ConnectError::Host)?,
            answers: Answers::new(),
            events,
            resume_at: None,
            in_flight_max: config.in_flight_max,
            seemed_closed: false,
            has_reconnected: false,
            created,
            timeout_ns: nanoseconds(config.timeout),
            max_age: config.max_age,
            name: config.session_name.clone(),
        })
    }

    /// Creates a client that opens the session `name` or takes it over, as
    /// [`Client::open_session`](crate::client::shared::Client::open_session) does. Call
    /// [`wait_until_open`](Self::wait_until_open), and then [`takeover`](Self::takeover).
    ///
    /// Dropping the client leaves the session open. Only [`end_session`](Self::end_session) ends it.
    ///
    /// # Errors
    /// As for [`new`](Self::new), or the name does not have 1 to 64 bytes.
    pub fn open_session(config: &ClientConfig, name: &str) -> Result<Self, ConnectError> {
        Self::new(&config.for_session(name)?)
    }

    /// Creates a client that takes over the session of `ticket`, as
    /// [`Client::take_over`](crate::client::shared::Client::take_over) does. Call
    /// [`wait_until_open`](Self::wait_until_open), and then [`takeover`](Self::takeover).
    ///
    /// Until `takeover` has returned a result, dropping the client leaves the session open for another
    /// attempt. Afterwards it closes the session, unless you [`detach`](Self::detach) first.
    ///
    /// # Errors
    /// As for [`new`](Self::new).
    pub fn take_over(config: &ClientConfig, ticket: SessionTicket) -> Result<Self, ConnectError> {
        let mut config = config.clone();
        config.take_over = Some(ticket);
        Self::new(&config)
    }

    /// Returns what the earlier clients had achieved, once a takeover has succeeded.
    #[must_use]
    pub fn takeover(&self) -> Option<Takeover> {
        let mut session = self.session.lock();
        let takeover = session.host.client.takeover().cloned();
        session.is_taking_over &= takeover.is_none();
        takeover
    }

    /// Waits up to `timeout` for the session to open, and returns whether it has.
    ///
    /// # Errors
    /// The credential was refused, the session has ended, or [`ClientConfig::timeout`] has passed
    /// since the client was created. A named session only warns then, and keeps trying.
    pub fn wait_until_open(&mut self, timeout: Duration) -> Result<bool, ConnectError> {
        let mut session = self.session.lock_to_poll();
        let late_at = self.created.plus(self.timeout_ns);
        let deadline = if self.name.is_some() { Nanos(u64::MAX) } else { late_at };
        let wait_ns = nanoseconds(timeout).min(deadline.since(session.host.now()));
        session.poll_while(wait_ns, |session| {
            session.state() != ClientState::Open && session.host.check_credential().is_ok()
        });
        session.stop_gathering();
        session.host.check_credential()?;
        match session.state() {
            ClientState::Open => Ok(true),
            state if matches!(state, ClientState::Closed(_)) || session.host.now() >= deadline => {
                Err(session.host.unconnected(self.timeout_ns))
            }
            _ => {
                if let Some(name) = self.name.as_ref().filter(|_| session.host.now() >= late_at) {
                    let diagnosis = session.host.diagnosis();
                    exit::warn_of_waiting(name, diagnosis.as_deref().unwrap_or(NO_LEADER));
                }
                Ok(false)
            }
        }
    }

    /// See [`UdpClient::diagnosis`].
    #[must_use]
    pub fn diagnosis(&self) -> Option<String> {
        self.session.lock().host.diagnosis()
    }

    /// Replaces [`ClientConfig::max_age`] for the commands and batches that are queued from now on.
    pub fn set_max_age(&mut self, max_age: Option<Duration>) {
        self.max_age = max_age;
    }

    /// Returns the maximum age that the next command gets.
    #[must_use]
    pub fn max_age(&self) -> Option<Duration> {
        self.max_age
    }

    /// Queues a command. The next [`poll`](Self::poll) or [`flush`](Self::flush) transmits it. In a
    /// busy client, a poll that does not wait may [gather](ClientConfig::set_gather) more first.
    ///
    /// # Errors
    /// A [`Refusal`]; nothing was queued.
    pub fn send(&mut self, command: &[u8]) -> Result<Request, Refusal> {
        let deadline = self.max_age.map(deadline_after);
        self.submit(|host| host.client.send_before(command, deadline).map(Request::Command))
    }

    /// Queues commands that are applied atomically, under one number.
    ///
    /// # Errors
    /// A [`Refusal`]; nothing was queued.
    pub fn send_batch(&mut self, commands: &[&[u8]]) -> Result<Request, Refusal> {
        let deadline = self.max_age.map(deadline_after);
        self.submit(|host| host.client.send_batch_before(commands, deadline).map(Request::Command))
    }

    /// Queues a linearizable read. It is not ordered with commands that are in flight.
    ///
    /// # Errors
    /// A [`Refusal`]; nothing was queued.
    pub fn query(&mut self, query: &[u8]) -> Result<Request, Refusal> {
        self.submit(|host| host.client.query(query))
    }

    fn submit(
        &mut self,
        queue: impl Fn(&mut UdpClient) -> Result<Request, Refusal>,
    ) -> Result<Request, Refusal> {
        let mut session = self.session.lock();
        // Bounds the answers that the thread stores for a program that only sends.
        let stored = session.answers.queue.len();
        if stored > 0 && stored + session.host.client.unanswered() >= self.in_flight_max {
            return Err(Refusal::BackPressured);
        }
        let request = queue(&mut session.host);
        self.seemed_closed = session.state() != ClientState::Open;
        let request = request?;
        if let Request::Command(number) = request {
            self.resume_at.get_or_insert(number);
            exit::accepted();
        }
        Ok(request)
    }

    /// Transmits the queued requests now, without receiving.
    pub fn flush(&mut self) {
        self.session.lock().flush();
    }

    /// Returns the next answer. If none is stored, transmits and receives for up to `timeout`; zero
    /// never blocks. Returns `None` early if the client has reconnected and accepts requests again.
    ///
    /// # Errors
    /// The session has ended, and all answers have been returned.
    pub fn poll(&mut self, timeout: Duration) -> Result<Option<Answer<'_>>, CloseCause> {
        if self.answers.queue.is_empty() {
            self.receive(nanoseconds(timeout))?;
        }
        let Some(stored) = self.answers.queue.pop_front() else { return Ok(None) };
        let Stored { request, outcome, sequence, reply, failure } = stored;
        failure.inspect(Unread::mark_read);
        if let (Request::Command(number), Outcome::Applied | Outcome::Rejected { .. }) =
            (request, outcome)
        {
            self.resume_at = Some(ClientSequence(number.0 + 1));
        }
        Ok(Some(Answer { request, outcome, sequence, reply: &self.answers.replies[reply] }))
    }

    fn receive(&mut self, timeout_ns: u64) -> Result<(), CloseCause> {
        let mut session = self.session.lock_to_poll();
        let was_open = !self.seemed_closed;
        session.poll_while(timeout_ns, |session| {
            session.answers.queue.is_empty() && (was_open || session.state() != ClientState::Open)
        });
        if session.is_gathering() {
            self.session.stand_by();
        }
        self.seemed_closed = session.state() != ClientState::Open;
        self.has_reconnected = !was_open && !self.seemed_closed;
        self.answers.replies.clear();
        std::mem::swap(&mut self.answers, &mut session.answers);
        match session.state() {
            ClientState::Closed(cause) if self.answers.queue.is_empty() => Err(cause),
            _ => Ok(()),
        }
    }

    /// Returns whether the last [`poll`](Self::poll) without an answer found the client reconnected.
    #[must_use]
    pub fn has_reconnected(&self) -> bool {
        self.has_reconnected
    }

    /// Returns the state of the connection.
    #[must_use]
    pub fn state(&self) -> ClientState {
        self.session.lock().state()
    }

    /// Returns the events of the session. They arrive whether or not the program polls.
    #[must_use]
    pub fn events(&self) -> ClientEvents {
        self.events.clone()
    }

    /// Returns why no further command will be applied, unless the program ended the client itself.
    /// A `PolledClient` never opens a second session.
    #[must_use]
    pub fn stop_cause(&self) -> Option<StopCause> {
        let session = self.session.lock();
        match Status::of(&session.host.client) {
            Status::Lost(ClientEvent::Replaced(_)) => Some(StopCause::Replaced),
            Status::Lost(_) => Some(StopCause::SessionExpired),
            _ if session.host.client.has_stopped_at_loss() => Some(StopCause::CommandsLost),
            _ if session.state() == ClientState::Closed(CloseCause::TooLong) => {
                Some(StopCause::CommandNotSent)
            }
            _ => session.host.client.mismatch().map(|_| StopCause::NumberReused),
        }
    }

    /// Returns a ticket for [`ClientConfig::resume`], unless the session has ended or never opened.
    #[must_use]
    pub fn ticket(&self) -> Option<SessionTicket> {
        let ticket = self.session.lock().host.client.ticket()?;
        Some(self.resume_at.map_or(ticket, |next| ticket.with_next(next.min(ticket.next()))))
    }

    /// Ends the client but not its session, which a [`ticket`](Self::ticket) can then resume.
    /// Unanswered requests end as [`Outcome::Unknown`].
    pub fn detach(&mut self) {
        let mut session = self.session.lock();
        session.give_up();
        let stored = session.answers.queue.iter();
        stored.filter_map(|answer| answer.failure.as_ref()).for_each(Unread::mark_read);
    }

    /// Ends the session, also a named one, after the outstanding answers.
    ///
    /// # Errors
    /// The client has stopped, or the cluster has not confirmed the end of a named session within
    /// [`ClientConfig::timeout`]. The session may then still be open.
    pub fn end_session(&mut self) -> Result<(), ClientError> {
        let mut session = self.session.lock_to_poll();
        session.end(if self.name.is_some() { self.timeout_ns } else { CLOSE_NS });
        match session.state() {
            _ if session.host.client.is_replaced() => {
                Err(ClientError::Stopped(StopCause::Replaced))
            }
            ClientState::Closed(CloseCause::SessionLost) if self.name.is_some() => {
                Err(ClientError::Stopped(StopCause::SessionExpired))
            }
            ClientState::Closed(CloseCause::Asked | CloseCause::SessionLost) => Ok(()),
            _ => Err(ClientError::Unknown),
        }
    }
}

impl Drop for PolledClient {
    fn drop(&mut self) {
        let mut session = self.session.lock_to_poll();
        if self.name.is_some() {
            session.poll_while(CLOSE_NS, |session| session.host.client.unanswered() > 0);
        } else if !session.is_taking_over {
            session.end(CLOSE_NS);
        }
        session.give_up();
        session.answers.queue.clear();
    }
}

impl fmt::Debug for PolledClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PolledClient").field("state", &self.state()).finish_non_exhaustive()
    }
}
