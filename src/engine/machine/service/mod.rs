//! The [`Service`] trait: your deterministic state machine, which every node runs.
//!
//! [`Echo`], [`Sequencer`] and [`Book`] are built in. Test your own service with
//! [`conformance::service`](crate::conformance::service).
//!
#![doc = include_str!("guide.md")]

#[doc(hidden)]
pub mod built_in;
mod capacity;
#[doc(hidden)]
pub mod describe;
#[doc(hidden)]
pub mod effects;
#[doc(hidden)]
pub mod fix_acceptor;
pub(crate) mod growing_index;
#[doc(hidden)]
pub mod hash;
#[doc(hidden)]
pub mod identities;
#[doc(hidden)]
pub mod image;
#[doc(hidden)]
pub mod index;
pub(crate) mod level_scope;
#[doc(hidden)]
pub mod line;
#[doc(hidden)]
pub mod outbox;
#[doc(hidden)]
pub mod output;
mod query;
#[doc(hidden)]
pub mod schema;
mod text_form;
#[doc(hidden)]
pub mod timers;
#[cfg(test)]
pub(crate) mod work;

use core::ops::RangeInclusive;

pub use built_in::book::{Book, BookLimits};
pub use built_in::echo::Echo;
pub use built_in::sequencer::Sequencer;
#[doc(hidden)]
pub use built_in::{BuiltIn, ServiceKind};
pub use capacity::Capacity;
pub use effects::Context;
#[doc(hidden)]
pub use effects::Effects;
pub use hash::Fingerprint;
pub use image::{read_words, write_words};
pub use output::{OutputRecorder, Published};
pub use query::QueryContext;
pub use text_form::{IdFields, MessageKind, TextForm};
pub use timers::TIMER_RETRY_NS;

pub use quorate_base::frame::output::{IdentityName, NameError, StreamName};
pub use quorate_base::frame::payload::batch_items;

/// The number of a command's first bytes that [`Service::command_kind`] gets.
pub const COMMAND_START_BYTES: usize = 128;

/// A deterministic state machine. Every node applies committed commands to its own copy, in log
/// order, on the core thread.
///
/// The results may depend only on the service's state and the arguments. Do not use clocks,
/// randomness, memory addresses, I/O or the iteration order of a `HashMap`. For low latency,
/// allocate only in the constructor and in [`Service::restore`].
///
/// The engine wraps each command, batch and timer in a transaction: it calls
/// [`begin`](Self::begin), and then [`keep`](Self::keep) or [`roll_back`](Self::roll_back).
pub trait Service: Send {
    /// Returns the name by which tools choose a decoder for the commands.
    fn name(&self) -> &'static str;
    /// Returns the newest version of the service's rules that this build implements. A new group
    /// starts at this version.
    fn version(&self) -> u32 {
        1
    }
    /// Returns every version of the rules that this build can run. It must end at
    /// [`Service::version`].
    ///
    /// The version in force is recorded in the log, and [`Context::version`] returns it. A node
    /// stops if its build cannot run that version.
    fn versions(&self) -> RangeInclusive<u32> {
        self.version()..=self.version()
    }
    /// Reports the version in force: before the first command, before [`Service::restore`], and
    /// before [`Service::upgrade`]. Store it if the snapshot format, the state hash or a query
    /// depends on the version.
    fn set_version(&mut self, _version: u32) {}
    /// Migrates the state from version `from` to [`Context::version`], at the same log entry on
    /// every node. The state hash may change here.
    fn upgrade(&mut self, _context: &Context<'_>, _from: u32) {}
    /// Returns how `send`, `query` and `tail` write this service's messages as text. By default
    /// they treat messages as opaque bytes. A wrapper of a typed service must forward this method,
    /// which also provides the schema.
    fn text_form(&self) -> Option<&dyn TextForm> {
        None
    }
    /// Returns a number that is the same for commands of a similar cost. By default it is the
    /// command's first byte. A typed service names its kinds by itself, and a wrapper of one should
    /// forward this method.
    ///
    /// The leader estimates a command's cost from earlier ones of its kind. It
    /// tells about a hundred kinds apart. The result only decides how soon a command enters the log.
    ///
    /// `start` always has [`COMMAND_START_BYTES`] bytes: those of the command, and then zeros. They
    /// are not validated. The leader calls this on the core thread, so it must be quick and never panic.
    fn command_kind(&self, start: &[u8]) -> u32 {
        start.first().map_or(0, |byte| u32::from(*byte))
    }
    /// Starts a transaction: one command, one batch or one timer.
    fn begin(&mut self);
    /// Commits the transaction that [`Service::begin`] started.
    fn keep(&mut self);
    /// Undoes every change since [`Service::begin`], including changes to the state hash.
    fn roll_back(&mut self);
    /// Applies one command and writes its reply.
    ///
    /// # Errors
    /// Return a [`Rejection`] to make the engine roll the transaction back and send the code to the
    /// client.
    fn apply(
        &mut self,
        context: &Context<'_>,
        command: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection>;
    /// Answers a read-only query.
    ///
    /// # Errors
    /// Return a [`Rejection`] to send its code to the client.
    fn query(&self, request: &[u8], reply: &mut Reply<'_>) -> Result<(), Rejection>;
    /// Answers a query with its context. The engine calls this method, which by default calls
    /// [`Service::query`]. A panic fails only the query, with [`Rejection::QUERY_PANICKED`].
    ///
    /// # Errors
    /// As [`Service::query`].
    fn query_with(
        &self,
        _context: &QueryContext<'_>,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        self.query(request, reply)
    }
    /// Called on every node when a client session opens.
    fn session_opened(&mut self, _context: &Context<'_>) {}
    /// Called on every node when a client session closes, for example to cancel its orders. The
    /// core thread does nothing else meanwhile, so limit how much one session can own.
    fn session_closed(&mut self, _context: &Context<'_>, _why: CloseReason) {}
    /// Called when a timer set with [`Context::schedule`] fires: once, at the same log entry on
    /// every node, in its own transaction.
    ///
    /// # Errors
    /// A [`Rejection`] rolls the transaction back. The timer fires again after [`TIMER_RETRY_NS`];
    /// if it keeps failing, nodes report Q-1501. From feature level 7, a timer that fails with
    /// [`Rejection::EVENTS_FULL`] keeps its place instead, and fires when the queue has room.
    fn timer(&mut self, _context: &Context<'_>, _id: u64) -> Result<(), Rejection> {
        Ok(())
    }
    /// Called when this node becomes the leader or a follower. The call is local to the node, so it
    /// must not change replicated state.
    fn role_changed(&mut self, _role: Role) {}
    /// Writes the whole state in a form that [`Service::restore`] reads.
    ///
    /// # Errors
    /// Return the writer's errors.
    fn snapshot(&self, writer: &mut dyn std::io::Write) -> std::io::Result<()>;
    /// Replaces the state with one that [`Service::snapshot`] wrote.
    ///
    /// # Errors
    /// Return the reader's errors, and `InvalidData` if the bytes are not a valid snapshot.
    fn restore(&mut self, reader: &mut dyn std::io::Read) -> std::io::Result<()>;
    /// Returns a hash of the state, which nodes compare to detect divergence.
    ///
    /// It is called every few hundred entries, so maintain it incrementally; see [`Fingerprint`].
    fn state_hash(&self) -> u64;
    /// Describes the limit with this index, if the service has one. A service can have up to eight
    /// limits, with the indexes 0 to 7, that an operator can raise with `quorate set`.
    ///
    /// The log refers to a limit by its index. So every build must keep each limit's index, and
    /// the value that it has in a new instance. The core thread calls this ten times a second.
    ///
    /// A typed service lists its limits in `Machine::LIMITS` instead.
    fn capacity(&self, _index: usize) -> Option<Capacity> {
        None
    }
    /// Sets a limit to a value that is at most its [`Capacity::room`].
    ///
    /// The engine calls this at the entry that raises the limit, on every node and outside a
    /// transaction. It also calls it before [`Service::restore`] with the snapshot's limit, and only
    /// then can the value be lower. The engine stores the limit, so a snapshot need not hold it.
    fn set_limit(&mut self, _index: usize, _limit: u64) {}
    /// Allocates room for a limit without changing the limit or the state. A node calls this when it
    /// starts, and tools call it when a log needs more room. The core thread never does.
    ///
    /// A service that allocates all its room in its constructor need not implement it.
    fn reserve(&mut self, _index: usize, _room: u64) {}
    /// Of a typed service: the faults of the types that its state holds now.
    #[doc(hidden)]
    fn faults_in_use(&self) -> Option<schema::TypeFaults> {
        None
    }
    /// Of a typed service: writes the collection `name`, even if it is empty.
    #[doc(hidden)]
    #[allow(clippy::missing_errors_doc)]
    fn snapshot_collection(
        &self,
        _name: &str,
        _writer: &mut dyn std::io::Write,
    ) -> std::io::Result<()> {
        Err(std::io::Error::other("a raw `Service` holds it"))
    }
    /// Of a typed service that accepts FIX sessions: the operators' access to them.
    #[doc(hidden)]
    fn as_fix_acceptor(&mut self) -> Option<&mut dyn fix_acceptor::FixAcceptor> {
        None
    }
}

/// A node's role in the current term.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Role {
    /// Accepts commands and appends them to the log.
    Leader,
    /// Replicates the leader's log.
    Follower,
}

/// Why a client session closed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(u8)]
pub enum CloseReason {
    /// The client closed it.
    Asked = 1,
    /// The client was silent for the session timeout.
    Silent = 2,
    /// An operator closed it.
    Operator = 3,
    /// The client violated the protocol.
    Protocol = 4,
    /// A forced recovery discarded commands that had been acknowledged to this client, so its
    /// sequence numbers cannot continue.
    GivenUp = 5,
}

impl CloseReason {
    /// Returns the reason that is stored as `number`, if there is one.
    #[must_use]
    pub const fn from_u8(number: u8) -> Option<Self> {
        Some(match number {
            1 => Self::Asked,
            2 => Self::Silent,
            3 => Self::Operator,
            4 => Self::Protocol,
            5 => Self::GivenUp,
            _ => return None,
        })
    }
}

/// The error code of a rejected command or query. Services choose codes below
/// [`Rejection::ENGINE`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[error("rejected with code {}{}", .0, self.engine_text().map_or(String::new(), |text| format!(": {text}")))]
pub struct Rejection(pub u16);

impl core::fmt::Debug for Rejection {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self.engine_text() {
            Some(text) => write!(f, "Rejection({}: {text})", self.0),
            None => write!(f, "Rejection({})", self.0),
        }
    }
}

/// Formats nanoseconds since 1970 without the date.
fn time_of_day(ns: u64) -> String {
    let millis = ns / 1_000_000;
    let seconds = millis / 1000;
    let minutes = seconds / 60;
    let hours = minutes / 60;
    format!("{:02}:{:02}:{:02}.{:03} UTC", hours % 24, minutes % 60, seconds % 60, millis % 1000)
}

impl Rejection {
    /// The first code that is reserved for the engine.
    pub const ENGINE: u16 = 0xFF00;
    /// The lengths inside a batch do not add up to its size.
    pub const MALFORMED_BATCH: Self = Self(0xFF01);
    /// The reply exceeds the size limit. The payload, if any, is the size and the limit, as two
    /// little-endian `u64`s.
    pub const REPLY_TOO_LONG: Self = Self(0xFF02);
    /// The space for stored replies (`group.reply_bytes_total`) is full.
    pub const REPLY_SPACE: Self = Self(0xFF03);

    /// The maximum number of timers is pending.
    pub const TIMERS_FULL: Self = Self(0xFF04);
    /// The transaction changed more timers than the engine can roll back.
    pub const UNIT_TIMERS_FULL: Self = Self(0xFF05);
    /// The queue of unacknowledged service events is full.
    pub const EVENTS_FULL: Self = Self(0xFF06);
    /// The service event exceeds the size limit.
    pub const EVENT_TOO_LONG: Self = Self(0xFF07);
    /// The node refuses local queries because its log has diverged from the group's.
    pub const DIVERGED: Self = Self(0xFF08);
    /// The cluster has skipped the command, because the service panicked on it. It has changed nothing.
    pub const SKIPPED: Self = Self(0xFF09);
    /// The service panicked on the query.
    pub const QUERY_PANICKED: Self = Self(0xFF0A);
    /// The query has stalled another node for so long that its client turned to this one.
    pub const QUERY_TOO_SLOW: Self = Self(0xFF0B);
    /// The service did not see the command, because this client's commands keep making it panic. Send
    /// it again later.
    pub const TOO_MANY_PANICS: Self = Self(0xFF0C);
    /// The published message exceeds 32 KiB.
    pub const MESSAGE_TOO_LONG: Self = Self(0xFF10);
    /// The transaction has published too much.
    pub const OUTPUT_FULL: Self = Self(0xFF11);
    /// The message would start a new stream, and the maximum number of streams exists.
    pub const STREAMS_FULL: Self = Self(0xFF12);
    /// The service published to [`StreamName::LOG`] or [`StreamName::ALL`].
    pub const STREAM_RESERVED: Self = Self(0xFF13);
    /// A typed service published a message of another type than it has declared for the stream.
    pub const WRONG_STREAM_TYPE: Self = Self(0xFF14);
    /// A typed service stored a value that a snapshot would not restore. The payload, if any, is the
    /// name of the collection.
    pub const UNSTORABLE_VALUE: Self = Self(0xFF15);
    /// A resumed client sent this command under a number that another command has used. This
    /// command was not applied.
    pub const COMMAND_MISMATCH: Self = Self(0xFF20);
    /// The command was not applied, because an earlier one of the same client ended with
    /// [`Rejection::COMMAND_MISMATCH`]. Take the session over to continue it.
    pub const AFTER_MISMATCH: Self = Self(0xFF21);
    /// The service did not see the command, because its session has strict order, and the engine has
    /// rejected an earlier one. Take the session over to continue it.
    pub const AFTER_REJECTION: Self = Self(0xFF22);
    /// The command had missed its deadline when the leader took it, and is never applied. It has used
    /// its number, and does not stop a session with strict order. The payload, if any, is the deadline
    /// and the cluster's time, as two little-endian `u64`s in nanoseconds since 1970.
    pub const EXPIRED: Self = Self(0xFF23);
    /// The client has used this idempotency key for another command. This one was not applied.
    pub const KEY_REUSED: Self = Self(0xFF24);
    /// The command has a new idempotency key, for which the cluster has no room. Send it again later.
    pub const KEYS_FULL: Self = Self(0xFF25);
    /// An earlier command with this idempotency key was applied, and its reply is no longer stored.
    /// The payload is that command's sequence number, as a little-endian `u64`.
    #[doc(hidden)]
    pub const APPLIED_EARLIER: Self = Self(0xFF26);

    /// Explains the rejection to a user who may not know the service's codes. `payload` is the reply
    /// that came with it, or empty.
    #[must_use]
    pub fn explain(self, payload: &[u8]) -> String {
        // A client cannot tell whether the service is typed, so these texts say that they assume it.
        let typed = match self.0 {
            1 => Some("for a typed service, this is its own error, which the reply holds"),
            2 => Some(
                "for a typed service, this means that it cannot decode the request, or that the \
                 request needs a later service version (see `quorate set service-version`)",
            ),
            _ => None,
        };
        let details = self.details(payload);
        let text = details.as_deref().or(self.engine_text()).or(typed);
        format!(
            "rejected with code {}: {}",
            self.0,
            text.unwrap_or("the service defines this code")
        )
    }

    /// Describes an engine code whose payload has details, such as the size of a reply.
    #[must_use]
    pub fn details(self, mut payload: &[u8]) -> Option<String> {
        if self == Self::UNSTORABLE_VALUE && !payload.is_empty() {
            let name = quorate_base::text::escape::quoted(str::from_utf8(payload).ok()?);
            return Some(format!(
                "the service stored a value in {name} that its type does not read back; look in \
                 the type for a skipped variant, #[serde(skip_serializing_if)], or a conversion \
                 that rejects or changes the value"
            ));
        }
        if self == Self::EXPIRED {
            let [deadline, time] = read_words(&mut payload).ok()?;
            let late = core::time::Duration::from_nanos(time.saturating_sub(deadline));
            return Some(format!(
                "the command expired and was not applied: its deadline was {}, and the leader took \
                 it {late:.1?} later, at {}",
                time_of_day(deadline),
                time_of_day(time)
            ));
        }
        let [bytes, limit] =
            read_words(&mut payload).ok().filter(|_| self == Self::REPLY_TOO_LONG)?;
        Some(format!("the reply needs at least {bytes} bytes; the size limit is {limit}"))
    }

    /// Describes an engine code. Returns `None` for other codes.
    #[must_use]
    pub const fn engine_text(self) -> Option<&'static str> {
        match self {
            Self::MALFORMED_BATCH => Some("the lengths in the batch do not add up"),
            Self::REPLY_TOO_LONG => Some("the reply exceeds the size limit"),
            Self::DIVERGED => {
                Some("this node's log has diverged from the cluster's; ask another node")
            }
            Self::SKIPPED => Some("the service panicked on the command, so the cluster skipped it"),
            Self::TOO_MANY_PANICS => {
                Some("this client's commands keep making the service panic; try again later")
            }
            Self::QUERY_PANICKED => {
                Some("the service panicked on the query; see the node's event Q-1500")
            }
            Self::QUERY_TOO_SLOW => Some(
                "the query has stalled a node (Q-1506), and is not run on another; run it as a \
                 report, with `replay --query`",
            ),
            Self::EXPIRED => Some("the command expired and was not applied"),
            Self::KEY_REUSED => Some("this idempotency key was used for another command"),
            Self::KEYS_FULL => Some(
                "the cluster has no room for another idempotency key of this identity; raise \
                 idempotency_keys_max",
            ),
            Self::APPLIED_EARLIER => {
                Some("the command was applied earlier, and its reply is no longer stored")
            }
            Self::REPLY_SPACE => Some("the space for stored replies is full"),
            Self::TIMERS_FULL => Some("too many timers are pending"),
            Self::UNIT_TIMERS_FULL => Some("the transaction changes too many timers"),
            Self::EVENTS_FULL => Some("the queue of service events is full"),
            Self::EVENT_TOO_LONG => Some("the event is too long"),
            Self::MESSAGE_TOO_LONG => Some("a published message is too long"),
            Self::OUTPUT_FULL => Some("the transaction publishes too much"),
            Self::STREAMS_FULL => Some("too many output streams exist"),
            Self::STREAM_RESERVED => Some("a service cannot publish to the stream `log`"),
            Self::WRONG_STREAM_TYPE => {
                Some("the service published a message that is not of the stream's declared type")
            }
            Self::UNSTORABLE_VALUE => {
                Some("the service stored a value that its type does not read back")
            }
            Self::COMMAND_MISMATCH => Some(
                "the session has already used this command's number for another command; take the \
                 session over instead of resuming it",
            ),
            Self::AFTER_REJECTION => Some(
                "the session has strict order, and the engine has rejected an earlier command; take \
                 the session over to continue",
            ),
            Self::AFTER_MISMATCH => Some(
                "an earlier command of this client reused the number of another command; take the \
                 session over to continue",
            ),
            _ => None,
        }
    }
}

/// The fixed-size buffer into which a service writes its reply.
#[derive(Debug)]
pub struct Reply<'a> {
    buffer: &'a mut [u8],
    length: usize,
    /// How many of the first bytes are the payload of a rejection.
    rejection_bytes: usize,
    /// By how many bytes the last failed write exceeded the buffer.
    excess: usize,
}

impl<'a> Reply<'a> {
    /// Creates an empty reply in `buffer`, for calling a service in tests.
    #[must_use]
    pub fn new(buffer: &'a mut [u8]) -> Self {
        Self { buffer, length: 0, rejection_bytes: 0, excess: 0 }
    }
    /// Appends `length` zeros and returns them to be filled in place.
    ///
    /// # Errors
    /// [`Rejection::REPLY_TOO_LONG`] if they do not fit.
    #[inline]
    pub fn claim(&mut self, length: usize) -> Result<&mut [u8], Rejection> {
        // What the buffer held before differs between nodes, and a service may leave padding unwritten.
        let place = self.extend(length)?;
        place.fill(0);
        Ok(place)
    }
    #[inline]
    pub(crate) fn extend(&mut self, length: usize) -> Result<&mut [u8], Rejection> {
        let end = self.length.checked_add(length).filter(|&end| end <= self.buffer.len());
        let Some(end) = end else { return Err(self.overflow(length)) };
        let start = core::mem::replace(&mut self.length, end);
        Ok(&mut self.buffer[start..end])
    }
    /// Appends `bytes`.
    ///
    /// # Errors
    /// [`Rejection::REPLY_TOO_LONG`] if they do not fit.
    #[inline(always)]
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), Rejection> {
        self.extend(bytes.len())?.copy_from_slice(bytes);
        Ok(())
    }
    /// Appends what `write` writes, preceded by its length as a little-endian `u32`.
    ///
    /// # Errors
    /// The error of `write`, or [`Rejection::REPLY_TOO_LONG`] if the length does not fit.
    pub fn nested(
        &mut self,
        write: impl FnOnce(&mut Reply<'_>) -> Result<(), Rejection>,
    ) -> Result<(), Rejection> {
        let start = self.length;
        let front = self.extend(size_of::<u32>())?.len();
        let mut inner = Reply::new(&mut self.buffer[start + front..]);
        if let Err(rejection) = write(&mut inner) {
            let bytes = inner.rejection_bytes();
            self.excess = inner.excess;
            if bytes > 0 {
                self.buffer.copy_within(start + front..start + front + bytes, 0);
                (self.length, self.rejection_bytes) = (bytes, bytes);
            }
            return Err(rejection);
        }
        let length = inner.length;
        let word = u32::try_from(length).map_err(|_| Rejection::REPLY_TOO_LONG)?;
        self.buffer[start..start + front].copy_from_slice(&word.to_le_bytes());
        self.length += length;
        Ok(())
    }
    /// Makes the bytes written so far the payload of `rejection`, and returns it for
    /// [`Service::apply`] to return. Otherwise the engine discards the reply of a rejected command.
    pub fn reject(&mut self, rejection: Rejection) -> Rejection {
        self.rejection_bytes = self.length;
        rejection
    }
    /// Records that `more` bytes do not fit.
    #[inline]
    pub(crate) fn overflow(&mut self, more: usize) -> Rejection {
        self.excess = self.length.saturating_add(more).saturating_sub(self.buffer.len());
        Rejection::REPLY_TOO_LONG
    }
    /// After an overflow, makes the size and the limit the payload of `rejection`.
    #[inline(always)]
    pub(crate) fn add_details(&mut self, rejection: Rejection) {
        if rejection == Rejection::REPLY_TOO_LONG && self.excess > 0 && self.rejection_bytes == 0 {
            let limit = self.buffer.len() as u64;
            let sizes = [limit.saturating_add(self.excess as u64), limit].map(u64::to_le_bytes);
            self.length = 0;
            let _ = self.write(sizes.as_flattened()); // in a tiny buffer, the code stands alone
            self.rejection_bytes = self.length;
        }
    }
    #[inline(always)]
    pub(crate) fn length(&self) -> usize {
        self.length
    }
    #[inline]
    #[doc(hidden)]
    #[must_use]
    pub fn rejection_bytes(&self) -> usize {
        self.rejection_bytes.min(self.length)
    }
    /// Returns the bytes written so far.
    #[must_use]
    #[inline]
    pub fn written(&self) -> &[u8] {
        &self.buffer[..self.length]
    }
    /// Shortens the reply to at most `length` bytes.
    #[inline]
    pub fn truncate(&mut self, length: usize) {
        self.length = self.length.min(length);
    }
}
