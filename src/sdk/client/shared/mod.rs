//! A client that threads and async tasks share. A background thread polls its session.
//!
//! A call becomes a *job*. The jobs of one client wait in its *line*, in order. A *carrier* takes
//! them to the cluster: either one session with its own socket, or a gateway for many lines.
//!
//! # The path of a command
//!
//! | Step | Thread | File | Function |
//! |---|---|---|---|
//! | Make a job, and return its `Pending` | caller | `mod.rs` | `Client::execute`, `queue` |
//! | Pass it to the background thread | caller | `driver.rs` | `Link::submit` |
//! | Add it to the client's line | background | `driver.rs` | `Driver::receive` |
//! | Give it to the carrier, which numbers it | background | `line.rs` | `Line::send` |
//! | Send it, and receive the answer | background | `carrier.rs` | `Carrier::poll` |
//! | Find the job that the answer belongs to | background | `line.rs` | `Line::hear` |
//! | Complete the `Pending` | background | `operation.rs` | `Responder::end` |
//!
//! The carrier runs a state machine from `src/engine/client`, where `core.rs` traces the next steps.

mod backlog;
mod carrier;
mod driver;
mod gateway;
mod json;
mod keyed;
mod line;
mod local_reads;
mod operation;
mod pace;
mod patience;
mod pending;
mod room;
mod schema_gate;
mod typed;

use std::marker::PhantomData;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use self::carrier::Direct;
use self::driver::{Link, Thread};
pub use self::gateway::SharedGateway;
use self::line::Job;
use self::local_reads::LocalReads;
pub use self::operation::{Collector, Completion, Operation, Response};
use self::operation::{Recipient, Responder};
pub use self::pending::{ClientError, Pending, yield_until};
use super::background::nanoseconds;
use super::deadline::Expires;
use super::events::ClientEvents;
use super::file::ClientConfig;
use super::stop::StopCause;
use quorate_base::frame::keyed::{KeyHash, NAME_LEASE};
use quorate_base::types::{ClientSequence, NodeId, Timestamp};
use quorate_client::{SessionTicket, Takeover};
use quorate_io::clock::SystemClock;
use quorate_machine::typed::Schema;
use quorate_machine::typed::schema::registry;

/// A session with a group, for blocking and async code.
///
/// `M` is the group's [`Machine`](quorate_machine::typed::Machine). For a service of raw bytes, write `Client`
/// without a parameter.
/// Every call queues its request at once and returns a [`Pending`] result: `.await` it under any
/// runtime, or block with [`wait`](Pending::wait). To pipeline, make several calls before waiting.
/// Commands are applied exactly once, in the order of the calls, through failovers. A loop that may
/// be faster than the cluster should call `send`, which waits for room in the queue.
///
/// ```no_run
/// let client: quorate::Client = quorate::Client::connect("client.toml").wait()?;
/// let (first, second) = (client.execute(b"one"), client.execute(b"two"));
/// println!("{:?} {:?}", first.wait()?, second.wait()?);
/// client.close().wait()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// Clones share the session. A background thread keeps it alive, and closes it when the last clone
/// is dropped. If the group expires the session, the outstanding requests fail and the next request
/// opens a new one: see [`events`](Self::events) and [`ClientConfig::stop_on_expiry`]. For the
/// lowest latency, use a [`PolledClient`](crate::client::polled::PolledClient).
pub struct Client<M = Untyped> {
    link: Arc<Link>,
    reads: Arc<LocalReads>,
    read_node: Option<NodeId>,
    timeout: Duration,
    expires: Option<Expires>,
    is_json: bool,
    /// The only number under which this handle's commands may be sent.
    number: Option<ClientSequence>,
    key: Option<KeyHash>,
    machine: PhantomData<fn(M)>,
}

/// The parameter of a [`Client`] whose messages are raw bytes.
#[derive(Debug)]
pub enum Untyped {}

impl<M> Clone for Client<M> {
    fn clone(&self) -> Self {
        self.with_timeout(self.timeout)
    }
}

impl<M> std::fmt::Debug for Client<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("timeout", &self.timeout).finish_non_exhaustive()
    }
}

impl<M> Client<M> {
    /// Returns a handle to the same session whose requests time out after `timeout`.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        let (link, reads) = (Arc::clone(&self.link), Arc::clone(&self.reads));
        Self { link, reads, timeout, ..*self }
    }

    /// Returns a handle to the same session whose commands have this [`ClientConfig::max_age`], or no
    /// deadline for `None`. The age counts from each call, and includes any wait for room.
    #[must_use]
    pub fn with_max_age(&self, max_age: impl Into<Option<Duration>>) -> Self {
        Self { expires: max_age.into().map(Expires::After), ..self.clone() }
    }

    /// As [`with_max_age`](Self::with_max_age), but all commands of the handle have this one deadline,
    /// rounded up to a whole millisecond.
    #[must_use]
    pub fn with_deadline(&self, deadline: Timestamp) -> Self {
        Self { expires: Some(Expires::At(deadline)), ..self.clone() }
    }

    /// Returns a handle to the same session whose local reads go only to `node`.
    #[must_use]
    pub fn reading_from(&self, node: NodeId) -> Self {
        Self { read_node: Some(node), ..self.clone() }
    }

    /// Returns a handle to the same session whose command is sent only if it gets exactly this
    /// number. Otherwise it fails with [`ClientError::NotSent`]. A session's first command has the
    /// number 1. Use it to keep a journal that a standby can compare with the session.
    #[must_use]
    pub fn numbered(&self, number: ClientSequence) -> Self {
        Self { number: Some(number), ..self.clone() }
    }

    /// Returns a handle to the same session whose command or batch has this idempotency key, such as
    /// the id of a payment.
    ///
    /// The cluster keeps the key with the command's result, for a day by default. A repeat gets that result,
    /// from any session of the same identity, and is not applied again. So you can repeat the call after
    /// [`ClientError::Unknown`], or after your program has crashed. Anonymous clients share their keys.
    ///
    /// Another command with the same key is rejected with
    /// [`KEY_REUSED`](quorate_machine::service::Rejection::KEY_REUSED). If a long reply is no longer stored,
    /// the repeat fails with [`ClientError::AppliedEarlier`]. Below feature level 11, the command is not sent.
    ///
    /// ```no_run
    /// # let client: quorate::Client = quorate::Client::connect("client.toml").wait()?;
    /// let payment = client.with_key("payment-4711");
    /// assert_eq!(payment.execute(b"pay").wait()?, payment.execute(b"pay").wait()?);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn with_key(&self, key: impl AsRef<[u8]>) -> Self {
        Self { key: Some(keyed::hash(key.as_ref())), ..self.clone() }
    }

    /// Lets the name of this session end once it has been unused for a key's lifetime. This uses a command's number.
    #[doc(hidden)]
    pub fn lease_name(&self) -> Pending<Response> {
        let lease = Self { key: Some(NAME_LEASE), expires: None, ..self.clone() };
        Pending::new(lease.start(Operation::Batch(Vec::new())), |ended| ended)
    }

    /// Creates a client whose first request opens the session. Never blocks.
    ///
    /// # Errors
    /// Its threads cannot be started.
    pub fn unconnected(config: ClientConfig) -> std::io::Result<Self> {
        let thread = Thread::start(&config, Box::<Direct>::default())?;
        Ok(Self::on(thread, Arc::new(LocalReads::new(config.clone())), config))
    }

    fn on(thread: Arc<Thread>, reads: Arc<LocalReads>, config: ClientConfig) -> Self {
        let timeout = if config.session_name.is_some() { Duration::MAX } else { config.timeout };
        let expires = config.max_age.map(Expires::After);
        let link = Arc::new(Link::new(thread, config));
        let (read_node, number) = (None, None);
        Self {
            link,
            reads,
            read_node,
            timeout,
            expires,
            is_json: false,
            number,
            key: None,
            machine: PhantomData,
        }
    }

    /// Waits for the requests queued so far, and returns a ticket for [`ClientConfig::resume`]. From
    /// then on, dropping the client leaves the session open. Keep the ticket secret.
    pub fn ticket(&self) -> Pending<SessionTicket> {
        self.ticket_from(None)
    }

    /// As [`ticket`](Self::ticket), but the client that resumes gives its first command this number.
    ///
    /// Use it to repeat a command that an earlier client of a [named session](Self::open_session) may
    /// have sent. The cluster compares the two, and the result is the stored reply,
    /// [`ClientError::NumberReused`], or [`ClientError::Unknown`] if the reply is no longer stored.
    /// Set [`ClientConfig::keep_session`] too, or dropping that client ends the session and its name.
    ///
    /// It fails with [`ClientError::NotSent`] if `number` is 0, or is beyond that of [`ticket`](Self::ticket).
    pub fn ticket_at(&self, number: ClientSequence) -> Pending<SessionTicket> {
        self.ticket_from(Some(number))
    }

    fn ticket_from(&self, number: Option<ClientSequence>) -> Pending<SessionTicket> {
        Pending::new(self.with_timeout(Duration::MAX).start(Operation::Ticket), move |ended| {
            let text = ended?.bytes;
            let ticket = String::from_utf8_lossy(&text).parse::<SessionTicket>();
            let ticket = ticket.map_err(|_| ClientError::Undecodable(text))?;
            let next = ticket.next().0;
            match number {
                None => Ok(ticket),
                Some(number) if (1..=next).contains(&number.0) => Ok(ticket.with_next(number)),
                Some(ClientSequence(number)) => Err(ClientError::NotSent(format!(
                    "the session cannot resume at command {number}; expected 1 to {next}"
                ))),
            }
        })
    }

    /// Returns the events of the client's sessions, such as a new leader or an expiry.
    #[must_use]
    pub fn events(&self) -> ClientEvents {
        self.link.events.clone()
    }

    /// Returns why the client has stopped, if it has. That is final, for all its clones.
    #[must_use]
    pub fn stop_cause(&self) -> Option<StopCause> {
        self.link.backlog.stop.get()
    }

    /// Returns the timeout that the cluster gave the latest session. It can differ from
    /// [`ClientConfig::session_timeout`]. It is `None` before a session is open.
    #[must_use]
    pub fn session_timeout(&self) -> Option<Duration> {
        self.link.backlog.session_timeout()
    }

    /// Fetches a typed service's schema from any node, or `None` if the service has none.
    ///
    /// It needs no session and no quorum. A client without the client key logs in at the output
    /// ports with its credential.
    pub fn schema(&self) -> Pending<Option<Schema>> {
        Pending::new(self.start(Operation::Schema), |ended| {
            let answer = ended?.bytes;
            Schema::from_answer(&answer)
                .map_err(|error| ClientError::Incompatible(error.to_string()))
        })
    }

    fn start(&self, operation: Operation) -> oneshot::Receiver<Completion> {
        let (sender, receiver) = oneshot::channel();
        self.queue(operation, Recipient::Pending(sender));
        receiver
    }

    fn queue(&self, operation: Operation, recipient: Recipient) {
        self.queue_waiting_commands(&operation);
        let responder = Responder::new(&operation, recipient);
        let deadline = SystemClock.now().plus(nanoseconds(self.timeout));
        let expires = self.expires.map(Expires::deadline);
        let key = self.key.filter(|_| operation.is_command());
        let mut job = Job {
            operation,
            is_json: self.is_json,
            number: self.number,
            key,
            deadline,
            expires,
            responder,
        };
        if let (Operation::LocalQuery(..) | Operation::Schema, Duration::MAX, Some(timeout)) =
            (&job.operation, self.timeout, self.link.sessionless_timeout)
        {
            job.deadline = SystemClock.now().plus(nanoseconds(timeout));
        }
        match job.operation {
            Operation::LocalQuery(..) => self.reads.submit(job, self.read_node),
            Operation::Schema => self.reads.fetch_schema(job),
            _ => self.link.submit(job),
        }
    }
}

impl<M: 'static> Client<M> {
    /// Reads a client file and opens a session. See [`ClientConfig`].
    pub fn connect(path: impl AsRef<Path>) -> Pending<Self> {
        match ClientConfig::load(path) {
            Ok(config) => Self::connect_with(config),
            Err(error) => Pending::failed(ClientError::File(error)),
        }
    }

    /// Opens a session. Fails with [`ClientError::Incompatible`] if the types of `M` differ from the
    /// cluster's. For a machine that `state!` did not declare, the first request fails instead.
    pub fn connect_with(config: ClientConfig) -> Pending<Self> {
        match Self::unconnected(config) {
            Ok(client) => client.open(),
            Err(error) => Pending::failed(ClientError::NotSent(error.to_string())),
        }
    }

    /// Opens the session `name`, of 1 to 64 bytes, or takes it over from the client that has it. Each
    /// identity has its own names, and anonymous clients share theirs.
    ///
    /// The cluster applies no command of an earlier client from then on. The result says how far those
    /// clients got, and the next command gets the number after [`Takeover::last_applied`].
    ///
    /// The client has [`ClientConfig::strict_order`] and [`ClientConfig::stop_on_expiry`] set. It waits
    /// out an outage of the cluster: this call and the requests have no deadline, unless you use
    /// [`with_timeout`](Self::with_timeout). It warns on standard error after [`ClientConfig::timeout`].
    /// Dropping the result gives the attempt up, but the earlier client may already be replaced.
    ///
    /// Closing or dropping the client leaves the session open for the next one, until
    /// [`ClientConfig::session_timeout`]. Only [`end_session`](Self::end_session) ends it.
    #[allow(clippy::needless_pass_by_value)] // as in the other calls that make a client
    pub fn open_session(config: ClientConfig, name: &str) -> Pending<(Self, Takeover)> {
        let config = config.for_session(name).map_err(|error| error.to_string());
        match config.and_then(|config| Self::unconnected(config).map_err(|it| it.to_string())) {
            Ok(client) => client.claim(Operation::Open),
            Err(error) => Pending::failed(ClientError::NotSent(error)),
        }
    }

    /// Takes over the session of `ticket` from the client that has it now. Any ticket of the session
    /// will do, however old. `config` must have the credential that opened the session.
    ///
    /// The cluster records the takeover in its log, and applies no command of an earlier client after
    /// it. The result says how far those clients got. Nothing is resent: the next command gets the
    /// number after [`Takeover::last_applied`]. The new client has [`ClientConfig::strict_order`] and
    /// [`ClientConfig::stop_on_expiry`] set, and dropping it leaves the session open.
    ///
    /// It fails with [`StopCause::SessionExpired`] if the session has ended. After [`ClientError::Unknown`] or
    /// [`ClientError::Incompatible`], the earlier client may already be replaced. It is safe to try again.
    pub fn take_over(config: ClientConfig, ticket: SessionTicket) -> Pending<(Self, Takeover)> {
        match Self::unconnected(config) {
            Ok(client) => client.claim(Operation::TakeOver(ticket)),
            Err(error) => Pending::failed(ClientError::NotSent(error.to_string())),
        }
    }

    fn open(self) -> Pending<Self> {
        Pending::new(self.begin(Operation::Open), move |ended| ended.map(|_| self))
    }

    fn claim(self, operation: Operation) -> Pending<(Self, Takeover)> {
        Pending::new(self.begin(operation), move |ended| {
            Ok((self, *ended?.takeover.ok_or(ClientError::Unknown)?))
        })
    }

    /// Starts the first request, which also compares the types of `M` with the cluster's.
    fn begin(&self, operation: Operation) -> oneshot::Receiver<Completion> {
        if let Some(schema) = registry::find::<M>() {
            self.link.require(|| schema);
        }
        self.start(operation)
    }

    /// Waits for the requests queued so far, and closes the session. A clone that is used
    /// afterwards opens a new session.
    ///
    /// A [named session](Self::open_session) stays open instead, and all clones stop. Its requests end
    /// once none has been answered for [`ClientConfig::timeout`].
    pub fn close(self) -> Pending<()> {
        Pending::new(self.start(Operation::Close), |ended| ended.map(drop))
    }

    /// As [`close`](Self::close), but also ends a named session. The service sees the session close,
    /// and the name's next session starts with command 1.
    ///
    /// For a named session, it succeeds only once the cluster has applied the end. It fails if the client
    /// was replaced or the session has expired, and with [`ClientError::Unknown`] after a timeout.
    pub fn end_session(self) -> Pending<()> {
        Pending::new(self.start(Operation::EndSession), |ended| ended.map(drop))
    }
}

impl Client {
    /// Sends a command. The result is the service's reply.
    pub fn execute(&self, command: &[u8]) -> Pending<Vec<u8>> {
        Pending::new(self.start(Operation::Command(command.to_vec())), |ended| Ok(ended?.bytes))
    }

    /// Like `execute`, but first blocks until the queue has room, at most for the client's timeout.
    ///
    /// Under strict order the command has its place from this call on: a later command of any
    /// thread or task first queues this one.
    pub fn send(&self, command: &[u8]) -> Pending<Vec<u8>> {
        Pending::new(self.start_with_room(command.to_vec()), |ended| Ok(ended?.bytes))
    }

    /// Like `send`, for async code. The future ends when the command is queued. If it is dropped
    /// before that, the command is not sent, unless a later one has queued it under strict order.
    #[allow(clippy::async_yields_async)] // the caller awaits the reply separately, to pipeline
    pub fn send_async(&self, command: &[u8]) -> impl Future<Output = Pending<Vec<u8>>> {
        let queued = self.start_with_room_async(command.to_vec());
        async move { Pending::new(queued.await, |ended| Ok(ended?.bytes)) }
    }

    /// Sends a read-only query to the leader. It is not ordered with unanswered commands.
    pub fn query(&self, query: &[u8]) -> Pending<Vec<u8>> {
        Pending::new(self.start(Operation::Query(query.to_vec())), |ended| Ok(ended?.bytes))
    }

    /// Queues any request, such as a batch or a local read.
    pub fn request(&self, operation: Operation) -> Pending<Response> {
        Pending::new(self.start(operation), |ended| ended)
    }

    /// Queues a request, whose result goes to `collector` with `token`.
    pub fn submit(&self, operation: Operation, collector: Arc<dyn Collector>, token: u64) {
        self.queue(operation, Recipient::Collector(collector, token));
    }

    /// Returns a handle to the same session that converts by a typed service's schema. Its requests,
    /// its replies and the payloads of [`MACHINE_ERROR`](quorate_machine::typed::MACHINE_ERROR) are JSON. The reply
    /// to a batch is an array.
    #[must_use]
    pub fn with_json(&self) -> Self {
        Self { is_json: true, ..self.clone() }
    }
}
