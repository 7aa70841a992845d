//! The low-level client: one session, which its owner polls with a network and a clock.
//! `quorate::Client` is a different type, whose background thread polls this one.
//!
//! # The path of a command
//!
//! Commands that are queued between two polls are packed into one message, a *run*.
//!
//! | Step | File | Function |
//! |---|---|---|
//! | Write the first command as an ordinary message | `session.rs` | `claim`, `put` |
//! | Append each further command to that message | `session.rs` | `continue_run`, `join` |
//! | In a busy client, keep the run open for a moment | `session.rs` | `gathers_until` |
//! | End the run, at the next poll or when it is full | `outbox.rs` | `seal` |
//! | Send it, and keep it until it is answered | `session.rs` | `transmit` |
//! | Replicate and apply it, on the nodes | `src/engine/replica/lib.rs` | see the table there |
//! | Receive the replies | `session.rs` | `on_datagram` |
//! | Pass each reply to the handler | `session/delivery.rs` | `deliver`, `deliver_packed` |

use core::net::SocketAddr;

use super::outbox::Place;
use super::session::Session;
use super::settings::{ClientSettings, ClientSettingsError};
use super::ticket::SessionTicket;
use super::{
    Answer, ClientCounters, ClientState, CloseCause, CommandRange, Obstacle, Refusal, Request,
    Takeover,
};
use quorate_base::types::{ClientSequence, Nanos, SessionId, Timestamp};
use quorate_transport::channel::message::RequestKind;
use quorate_transport::stream::network::Network;

/// The most batches of datagrams that one poll receives.
const BATCHES_MAX: usize = 8;

/// A polled client session over the network `N`. See the [module documentation](crate).
#[derive(Debug)]
pub struct Client<N> {
    pub(super) network: N,
    pub(super) session: Session,
}

impl<N: Network> Client<N> {
    /// Creates a client. It starts looking for the leader at the first [`Client::poll`].
    ///
    /// # Errors
    /// If the settings are invalid.
    pub fn new(settings: ClientSettings, network: N) -> Result<Self, ClientSettingsError> {
        settings.check()?;
        Ok(Self { network, session: Session::new(settings) })
    }
    /// Creates a client that takes over the session of `ticket`, however old the ticket is.
    /// [`ClientSettings::resume`] is ignored.
    ///
    /// The cluster records the takeover in its log, and applies no command of an earlier client
    /// after it. Poll until the state is [`ClientState::Open`], and then read [`Client::takeover`].
    /// Nothing is resent, and new commands get new numbers.
    ///
    /// If the session has ended, the client closes with [`CloseCause::SessionLost`].
    ///
    /// # Errors
    /// If the settings are invalid.
    pub fn take_over(
        settings: ClientSettings,
        ticket: SessionTicket,
        network: N,
    ) -> Result<Self, ClientSettingsError> {
        let resume = Some(ticket.without_progress());
        let mut client = Self::new(ClientSettings { resume, ..settings }, network)?;
        client.session.protocol.hold.take_over();
        Ok(client)
    }
    /// Creates a client that opens the session `name`, or takes it over from the client that has it,
    /// as [`Client::take_over`] does. Each identity has its own names, and anonymous clients share theirs.
    /// [`ClientSettings::resume`] and [`ClientSettings::name`] are ignored.
    ///
    /// [`Client::close`] ends the session. Dropping the client leaves it open until its timeout.
    ///
    /// # Errors
    /// If the settings are invalid, or the name does not have 1 to 64 bytes.
    pub fn open_session(
        settings: ClientSettings,
        name: &str,
        network: N,
    ) -> Result<Self, ClientSettingsError> {
        super::check_session_name(name)?;
        let settings = ClientSettings { resume: None, name: name.to_owned(), ..settings };
        let mut client = Self::new(settings, network)?;
        client.session.claim_name(name);
        Ok(client)
    }
    /// Returns the result of [`Client::open_session`] or [`Client::take_over`], once the client has been open.
    #[must_use]
    pub fn takeover(&self) -> Option<&Takeover> {
        self.session.protocol.hold.takeover()
    }
    /// Returns whether another client has resumed the session or taken it over. This client has then
    /// closed with [`CloseCause::SessionLost`]. Its unanswered commands may have been applied before
    /// the takeover, but not after it.
    #[must_use]
    pub fn is_replaced(&self) -> bool {
        self.session.protocol.hold.replaced
    }
    /// Returns the first number under which this resumed client sent another command than the one
    /// that the cluster had applied. That command was rejected with
    /// [`COMMAND_MISMATCH`](quorate_machine::service::Rejection::COMMAND_MISMATCH), and every command with an
    /// unused number is now rejected with [`AFTER_MISMATCH`](quorate_machine::service::Rejection::AFTER_MISMATCH).
    #[must_use]
    pub fn mismatch(&self) -> Option<ClientSequence> {
        self.session.protocol.hold.mismatch
    }
    /// Returns, once, the acknowledged commands that a forced recovery, a site take-over or a restore
    /// has discarded. Call it after polling. The session still answers queries, but the cluster
    /// closes it at its next command.
    #[inline]
    pub fn take_lost_commands(&mut self) -> Option<CommandRange> {
        self.session.protocol.losses.lost.take()
    }
    /// Returns, once, the acknowledged commands of a session that the cluster no longer has after a
    /// forced recovery, a site take-over or a restore. The session may have been discarded with all of
    /// them, or may have expired with some or none of them lost. The same is reported if the new
    /// history gives the session to another client.
    #[inline]
    pub fn take_commands_in_doubt(&mut self) -> Option<CommandRange> {
        self.session.protocol.losses.in_doubt.take()
    }
    /// Whether the log has recorded that this client took the session from an earlier one.
    #[doc(hidden)]
    pub fn is_fenced(&self) -> bool {
        self.session.protocol.hold.is_fenced()
    }
    /// Returns whether a takeover has been sent. It may then replace the session's earlier client, even
    /// after this one has given up.
    #[must_use]
    pub fn has_sent_takeover(&self) -> bool {
        self.session.protocol.has_claimed
    }

    /// Whether a named client has closed because a recovery has discarded its commands.
    #[doc(hidden)]
    pub fn has_stopped_at_loss(&self) -> bool {
        self.session.protocol.has_stopped_at_loss()
    }

    /// Authenticates the session. Call it before the first [`Client::poll`].
    #[doc(hidden)]
    pub fn set_prover(&mut self, prover: quorate_transport::auth::proof::Prover) {
        self.session.protocol.set_prover(Some(prover));
    }
    /// Asks the cluster to apply no command after one that the engine has rejected. They end with
    /// [`AFTER_REJECTION`](quorate_machine::service::Rejection::AFTER_REJECTION) until the session is taken
    /// over. A named session always has it. Call it before the first
    /// [`Client::poll`].
    pub fn require_strict_order(&mut self) {
        self.session.protocol.hold.is_strict = true;
    }
    /// Shares what earlier clients have seen. Call it before the first [`Client::poll`].
    #[doc(hidden)]
    pub fn set_seen_history(&mut self, seen: super::SeenHistory) {
        self.session.seen = seen;
    }
    /// The id in this client's hellos.
    #[doc(hidden)]
    pub fn id(&self) -> u64 {
        self.session.protocol.hold.claimant().id
    }
    /// Returns the state of the connection.
    #[must_use]
    pub fn state(&self) -> ClientState {
        self.session.state()
    }
    /// Returns the session id, once the group has opened the session.
    #[must_use]
    pub fn session(&self) -> Option<SessionId> {
        self.session.protocol.session()
    }
    /// Returns a ticket with which another client can resume this session and resend the commands
    /// that are unanswered now. Keep it secret. Returns `None` before the session opens and after
    /// it is known to have ended.
    #[must_use]
    pub fn ticket(&self) -> Option<SessionTicket> {
        self.session.ticket()
    }
    /// Returns the timeout that the cluster gave the session, in nanoseconds. It can differ from
    /// [`ClientSettings::session_timeout_ns`]. It is `None` until a leader has welcomed the client.
    #[must_use]
    pub fn session_timeout_ns(&self) -> Option<u64> {
        self.session.protocol.timeout_ns
    }
    /// Returns the address of the connected node: the leader, or a follower that forwards to it.
    #[must_use]
    pub fn node(&self) -> Option<SocketAddr> {
        self.session.is_open().then(|| self.session.end.peer())
    }
    /// The number of the current connection, and the term of its leader.
    #[doc(hidden)]
    pub fn channel(&self) -> Option<(u64, quorate_base::types::Leadership)> {
        let session = &self.session;
        Some((session.connection()?, session.scout.leadership()))
    }
    /// Returns since when the reachable nodes have reported no quorum, on the clock passed to
    /// [`Client::poll`].
    #[must_use]
    pub fn no_quorum_since(&self) -> Option<Nanos> {
        self.session.no_quorum
    }
    /// Returns since when the leader has refused commands for lack of space.
    #[must_use]
    pub fn no_space_since(&self) -> Option<Nanos> {
        self.session.no_space
    }
    /// Why the last attempt to open or resume the session was refused; `None` once it succeeds.
    #[must_use]
    pub fn obstacle(&self) -> Option<Obstacle> {
        self.session.protocol.obstacle
    }
    /// The datagram size that the client has fallen back to, if the path to its node drops
    /// larger ones.
    #[must_use]
    pub fn reduced_datagram_bytes(&self) -> Option<usize> {
        let bytes = self.session.end.datagram_bytes();
        (bytes < self.network.path_options()?.datagram_bytes).then_some(bytes)
    }
    /// Replaces the addresses at which the client looks for the leader.
    pub fn set_members(&mut self, members: impl IntoIterator<Item = SocketAddr>) {
        self.session.set_members(members);
    }
    /// Makes a busy client gather commands, so that they travel in fewer and larger runs. It is off by
    /// default, because the program must then poll by [`Client::deadline`], or call [`Client::flush`]
    /// before it stops polling.
    ///
    /// A command is still transmitted at once if nothing is unanswered. Otherwise [`Client::poll`]
    /// holds it back until an answer arrives, the run or the window is full, or
    /// [`GATHER_NS`](super::GATHER_NS) have passed since the last transmission. A query, a batch and
    /// [`Client::close`] end the wait.
    pub fn set_gather(&mut self, enabled: bool) {
        self.session.gather.set_enabled(enabled);
    }
    /// Returns the time until which the queued commands wait for more, if they do. A poll at or after
    /// that time transmits them. See [`Client::set_gather`].
    #[must_use]
    #[inline]
    pub fn gathers_until(&self) -> Option<Nanos> {
        self.session.gathers_until()
    }
    /// The network, to change its settings.
    pub fn network_mut(&mut self) -> &mut N {
        &mut self.network
    }
    /// Returns the number of requests in flight.
    #[must_use]
    pub fn unanswered(&self) -> usize {
        self.session.outbox.unanswered()
    }
    /// Returns the client's counters.
    #[must_use]
    pub fn counters(&self) -> &ClientCounters {
        &self.session.counters
    }
    /// Returns the network.
    #[must_use]
    pub fn network(&self) -> &N {
        &self.network
    }

    /// Reserves `bytes` bytes in the send buffer, so that a command can be written without a copy.
    /// Send it with [`Claim::commit`].
    ///
    /// # Errors
    /// A [`Refusal`]; nothing was reserved.
    #[inline(always)]
    pub fn try_claim(&mut self, bytes: usize) -> Result<Claim<'_>, Refusal> {
        self.session.claim(bytes, RequestKind::Command)
    }
    /// Queues a command and returns its client sequence number. The next [`Client::poll`] or
    /// [`Client::flush`] transmits it, unless the poll [gathers](Client::set_gather) commands.
    ///
    /// # Errors
    /// A [`Refusal`]; nothing was queued.
    #[inline]
    pub fn send(&mut self, command: &[u8]) -> Result<ClientSequence, Refusal> {
        let Some(place) = self.session.room_in_run(command.len()) else {
            return self.send_first(command);
        };
        self.session.outbox.payload_mut(place).copy_from_slice(command);
        Ok(self.session.join(place))
    }
    #[inline(never)]
    fn send_first(&mut self, command: &[u8]) -> Result<ClientSequence, Refusal> {
        let mut claim = self.try_claim(command.len())?;
        claim.copy_from_slice(command);
        Ok(claim.commit())
    }
    /// Queues several commands under one sequence number. They are applied atomically.
    ///
    /// # Errors
    /// A [`Refusal`]; nothing was queued.
    pub fn send_batch(&mut self, commands: &[&[u8]]) -> Result<ClientSequence, Refusal> {
        self.send_batch_before(commands, None)
    }
    /// As [`Client::send`], for a command that may enter the log only until `deadline`, by the leader's
    /// clock. A later one ends with [`EXPIRED`](quorate_machine::service::Rejection::EXPIRED), and is never applied.
    /// Only consecutive commands with equal deadlines share a run.
    ///
    /// # Errors
    /// A [`Refusal`]; nothing was queued.
    #[inline]
    pub fn send_before(
        &mut self,
        command: &[u8],
        deadline: Option<Timestamp>,
    ) -> Result<ClientSequence, Refusal> {
        match deadline {
            Some(deadline) => self.session.send_before(command, deadline),
            None => self.send(command),
        }
    }
    /// As [`Client::send_batch`], with a deadline as in [`Client::send_before`].
    ///
    /// # Errors
    /// A [`Refusal`]; nothing was queued.
    pub fn send_batch_before(
        &mut self,
        commands: &[&[u8]],
        deadline: Option<Timestamp>,
    ) -> Result<ClientSequence, Refusal> {
        let bytes = commands.iter().map(|command| size_of::<u32>() + command.len()).sum();
        if let Some(deadline) = deadline {
            let write = |payload: &mut [u8]| write_batch(payload, commands);
            return self.session.put_before(RequestKind::Batch, bytes, deadline, write);
        }
        let mut claim = self.session.claim(bytes, RequestKind::Batch)?;
        write_batch(&mut claim, commands);
        Ok(claim.commit())
    }
    /// Queues a read-only query. Its answer is not ordered with the answers to commands.
    ///
    /// # Errors
    /// A [`Refusal`]; nothing was queued.
    pub fn query(&mut self, question: &[u8]) -> Result<Request, Refusal> {
        let mut claim = self.session.claim(question.len(), RequestKind::Query)?;
        claim.copy_from_slice(question);
        Ok(claim.put())
    }

    /// Receives datagrams, passes each answer to `handler`, and transmits what is due. Commands are
    /// answered in the order sent. Never blocks.
    ///
    /// `now` is a monotonic time. Returns the amount of work done; 0 means idle.
    pub fn poll(&mut self, now: Nanos, mut handler: impl FnMut(Answer<'_>)) -> usize {
        if self.session.outbox.has_run() && self.gathers_until().is_none_or(|until| until <= now) {
            self.session.seal();
        }
        let work = self.receive(now, |session| session.deliver(now, &mut handler));
        // An answer or the loss of the channel would have sealed the run.
        if self.session.outbox.has_run() {
            return work;
        }
        work + self.session.tick(now, &mut self.network, &mut handler)
    }
    /// Receives datagrams, and calls `deliver` after each batch. Returns their number.
    #[inline(always)]
    pub(super) fn receive(&mut self, now: Nanos, mut deliver: impl FnMut(&mut Session)) -> usize {
        let mut work = 0;
        for _ in 0..BATCHES_MAX {
            let count = self.network.poll();
            for index in 0..count {
                let (from, bytes) = self.network.datagram(index);
                let ask = self.session.on_datagram(now, from, bytes);
                if let Some(ask) = ask {
                    self.session.say_hello(ask, &mut self.network);
                }
            }
            work += count;
            deliver(&mut self.session);
            if count == 0 {
                break;
            }
        }
        work
    }
    /// Transmits what is due, including gathered commands, without receiving.
    pub fn flush(&mut self, now: Nanos) {
        self.session.seal();
        self.session.transmit(now, &mut self.network);
    }
    /// Returns when gathered commands, a retransmission or a keep-alive are next due. Poll by then, or
    /// when a datagram arrives. 0 means now.
    #[must_use]
    pub fn deadline(&self) -> Nanos {
        self.session.deadline()
    }
    /// The first deadline that is worth staying awake for. The others may be missed by a late wake-up.
    #[doc(hidden)]
    #[must_use]
    pub fn sharp_deadline(&self) -> Nanos {
        self.session.sharp_deadline()
    }

    /// Stops accepting requests, and closes the session once all are answered. Keep polling until
    /// [`ClientState::Closed`]. A named session reaches that state only once the cluster has applied
    /// the close.
    pub fn close(&mut self, now: Nanos) {
        self.session.seal();
        self.session.closing.get_or_insert(now);
    }
    /// Makes [`Client::close`] wait until the cluster has applied the close, also without a name.
    #[doc(hidden)]
    pub fn confirm_close(&mut self) {
        self.session.wants_confirmation = true;
    }
    /// Ends every unanswered request as [`Outcome::Unknown`](super::Outcome::Unknown) and closes
    /// the client. The group keeps the session until it expires; until then another client can
    /// resume it with [`Client::ticket`].
    pub fn give_up(&mut self, mut handler: impl FnMut(Answer<'_>)) {
        self.session.seal();
        self.session.end_with(CloseCause::GaveUp, &mut handler);
    }
}

/// Writes each command after its length.
fn write_batch(mut rest: &mut [u8], commands: &[&[u8]]) {
    for command in commands {
        // The session has refused a command whose length does not fit into a `u32`.
        let length = (command.len() as u32).to_le_bytes();
        for part in [&length[..], command] {
            let (now, behind) = rest.split_at_mut(part.len());
            now.copy_from_slice(part);
            rest = behind;
        }
    }
}

/// Reserved space for one command; it dereferences to the bytes. Dropping it without
/// [`Claim::commit`] sends nothing.
#[derive(Debug)]
pub struct Claim<'a> {
    session: &'a mut Session,
    place: Place,
    /// `None` for a command that joins a run.
    kind: Option<RequestKind>,
}

impl<'a> Claim<'a> {
    pub(super) fn new(session: &'a mut Session, place: Place, kind: Option<RequestKind>) -> Self {
        Self { session, place, kind }
    }
    /// Assigns the command its sequence number. The next [`Client::poll`] or [`Client::flush`]
    /// transmits it.
    #[allow(clippy::must_use_candidate)] // the number is needed only by those who keep track
    #[inline]
    pub fn commit(self) -> ClientSequence {
        match self.put() {
            Request::Command(sequence) => sequence,
            Request::Query(_) => unreachable!("queries are put, not committed"),
        }
    }
    #[inline]
    fn put(self) -> Request {
        let Self { session, place, kind } = self;
        match kind {
            Some(kind) => session.put(place, kind),
            None => Request::Command(session.join(place)),
        }
    }
}

impl core::ops::Deref for Claim<'_> {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        self.session.outbox.payload(self.place)
    }
}
impl core::ops::DerefMut for Claim<'_> {
    #[inline]
    fn deref_mut(&mut self) -> &mut [u8] {
        self.session.outbox.payload_mut(self.place)
    }
}
