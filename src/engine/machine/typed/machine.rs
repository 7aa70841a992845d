//! The typed state machine, and its implementation of [`Service`].

use core::cell::Cell;
use core::marker::PhantomData;
use core::ops::{Deref, RangeInclusive};
use core::time::Duration;
use std::io::{self, ErrorKind, Read, Write};

use super::review::Review;
use super::schema::build::{Build, faults_in_use};
use super::schema::{Types, may_publish, registry, schema};
use super::{Limit, Message, Replicated};
use crate::service::fix_acceptor::FixAcceptor;
use crate::service::output::Output;
use crate::service::schema::{BuildSchema, TypeFaults};
use crate::service::{
    Capacity, CloseReason, Context, IdFields, MessageKind, QueryContext, Rejection, Reply, Service,
    StreamName, TextForm,
};
use quorate_base::frame::capacity::SERVICE_LIMITS_MAX;
use quorate_base::limits::{EVENT_BYTES_MAX, NESTING_MAX};
use quorate_base::types::Timestamp;

/// The rejection code of a [`Machine::Error`]. The reply holds the encoded error.
pub const MACHINE_ERROR: Rejection = Rejection(1);
/// The rejection code of a message that cannot be decoded, or that belongs to a later version.
pub const UNKNOWN_MESSAGE: Rejection = Rejection(2);

/// A deterministic state machine with typed messages. See the [module documentation](super).
///
/// Results may depend only on the state and the arguments: do not use clocks, randomness or I/O.
pub trait Machine: Replicated + Sized {
    /// The service's name. Tools refuse to open its data with another service.
    const NAME: &'static str;
    /// The versions of the rules that this build can run. A new group starts at the last one.
    const VERSIONS: RangeInclusive<u32> = 1..=1;
    /// Up to eight [limits](Limit) that an operator can raise. The log refers to a limit by its
    /// place in this list, so a later build may only append to it.
    const LIMITS: &'static [Limit<Self>] = &[];
    /// Set this if the service relies on arithmetic that wraps. Otherwise a new cluster refuses a
    /// build without `overflow-checks`. Prefer methods such as `wrapping_add`, which work in every build.
    const WRAPS: bool = false;

    /// A request to change the state.
    type Command: Message;
    /// The result of a command that was applied.
    type Reply: Message;
    /// Why a command was rejected. The client receives it.
    type Error: Message;
    /// A read-only request.
    type Query: Message;
    /// The result of a query.
    type Answer: Message;
    /// A notification that the leader delivers to its program; at most 256 bytes when encoded.
    type Event: Message;

    /// Applies a command.
    ///
    /// # Errors
    /// An error rolls back every change, timer, event and message of the command.
    fn apply(
        &mut self,
        cx: &mut Cx<'_, Self>,
        command: Self::Command,
    ) -> Result<Self::Reply, Self::Error>;

    /// Answers a query. Implement either this method or [`Machine::query_with`].
    fn query(&self, _query: Self::Query) -> Self::Answer {
        panic!("the service {} implements neither `query` nor `query_with`", Self::NAME)
    }

    /// Answers a query that depends on its caller or on the log, or that can fail. If you implement
    /// this method, the engine no longer calls [`Machine::query`].
    ///
    /// # Errors
    /// The client receives the error from `try_query` or `query_local`.
    fn query_with(
        &self,
        _cx: &QueryContext<'_>,
        query: Self::Query,
    ) -> Result<Self::Answer, Self::Error> {
        Ok(Machine::query(self, query))
    }

    /// Returns the version that introduced `command`. Under an earlier version the command is
    /// rejected with [`UNKNOWN_MESSAGE`], exactly as an older build would reject it.
    ///
    /// From feature level 5, a command is also rejected if it uses a variant that the schema in the
    /// log does not have yet.
    fn introduced_in(_command: &Self::Command) -> u32 {
        0
    }

    /// Called once when a timer set with [`Cx::schedule`] fires.
    fn timer(&mut self, _cx: &mut Cx<'_, Self>, _id: u64) {}

    /// Called when a client session opens.
    fn session_opened(&mut self, _cx: &mut Cx<'_, Self>) {}

    /// Called when a client session closes.
    fn session_closed(&mut self, _cx: &mut Cx<'_, Self>, _reason: CloseReason) {}

    /// Migrates the state from version `from` to `cx.version()`, at the same entry on every node.
    fn upgrade(&mut self, _cx: &mut Cx<'_, Self>, _from: u32) {}

    /// Adds the types of published messages to the [schema](super::Schema), with [`Types::stream`].
    /// All other types are found without it.
    fn declare(_types: &mut Types) {}

    /// Declares the ids by which `trace` follows an order. With `None`, the default, it guesses them.
    /// The declaration is not stored, so it also applies to existing logs.
    #[must_use]
    fn id_fields() -> Option<&'static [IdFields]> {
        None
    }

    /// Returns the text that `subscribe` prints for a published message, usually
    /// `Type::decode(message)?.to_text()`. With `None` it prints the bytes.
    #[must_use]
    fn message_text(_stream: StreamName, _message: &[u8]) -> Option<String> {
        None
    }
}

/// A [`Machine`]'s access to timers, events and output streams. It dereferences to the entry's
/// [`Context`].
///
/// If an engine limit is reached, such as a full event queue, the command is rejected with the
/// engine's code and rolled back, and a timer fires again later. The session and upgrade hooks
/// cannot be rejected. There, check [`Cx::failure`], or the node reports the dropped call (Q-1505).
#[derive(Debug)]
pub struct Cx<'a, M> {
    context: &'a Context<'a>,
    failure: Option<Rejection>,
    /// The service has asked for `failure` since it was set.
    is_noticed: Cell<bool>,
    machine: PhantomData<fn(M)>,
}

impl<'a, M: Machine> Cx<'a, M> {
    fn new(context: &'a Context<'a>) -> Self {
        Self { context, failure: None, is_noticed: Cell::new(false), machine: PhantomData }
    }

    /// Runs a hook, which cannot be rolled back.
    pub(crate) fn hook(
        machine: &mut M,
        context: &'a Context<'a>,
        hook: impl FnOnce(&mut M, &mut Self),
    ) {
        let mut cx = Self::new(context);
        hook(machine, &mut cx);
        let unstorable = machine.review_changes(Review::of::<M>(context)).err();
        Replicated::keep(machine);
        let overlooked = cx.failure.filter(|_| !cx.is_noticed.get());
        if let Some(why) = unstorable.map(|_| Rejection::UNSTORABLE_VALUE).or(overlooked) {
            context.count_dropped(why);
        }
    }

    /// Runs `change` as a transaction. If it meets an engine limit, everything that the entry has
    /// done is rolled back.
    #[cfg(feature = "fix")]
    pub(crate) fn transaction(
        machine: &mut M,
        context: &'a Context<'a>,
        change: impl FnOnce(&mut M, &mut Self),
    ) -> Result<(), Rejection> {
        let mut cx = Self::new(context);
        Replicated::keep(machine);
        change(machine, &mut cx);
        let result = cx.failure.map_or(Ok(()), Err).and_then(|()| {
            let reviewed = machine.review_changes(Review::of::<M>(context));
            reviewed.map_err(|_| Rejection::UNSTORABLE_VALUE)
        });
        if result.is_ok() {
            Replicated::keep(machine);
        } else {
            Replicated::roll_back(machine);
            context.restart_transaction();
        }
        result
    }

    /// Emits an event. See [`Context::emit`].
    pub fn emit(&mut self, event: &M::Event) {
        self.emit_by(event, Context::emit);
    }

    /// Emits an event with an idempotency key of the service's own. See [`Context::emit_with_key`].
    pub fn emit_with_key(&mut self, key: u128, event: &M::Event) {
        self.emit_by(event, |context, bytes| context.emit_with_key(key, bytes));
    }

    fn emit_by(
        &mut self,
        event: &M::Event,
        emit: impl FnOnce(&Context<'a>, &[u8]) -> Result<u64, Rejection>,
    ) {
        let mut buffer = [0; EVENT_BYTES_MAX];
        let mut bytes = Reply::new(&mut buffer);
        let encoded = encode(event, &mut bytes).map_err(|_| Rejection::EVENT_TOO_LONG);
        self.record(encoded.and_then(|()| emit(self.context, bytes.written())));
    }

    /// Publishes a message of at most 32 KiB when encoded. See [`Context::publish`]. Subscribers
    /// read it with [`Message::decode`].
    ///
    /// From feature level 5, a message that is not of the stream's declared type fails with
    /// [`Rejection::WRONG_STREAM_TYPE`]. With a [`TypedStream`](super::TypedStream), that mistake does
    /// not compile.
    pub fn publish(&mut self, stream: StreamName, message: &impl Message) {
        let publish = |()| match self.context.borrow_output() {
            Some(mut output) => output.encode(stream, encoder(message)),
            None => Output::encode_nowhere(encoder(message)),
        };
        self.record(self.check_type(stream, message).and_then(publish));
    }

    /// Publishes a message only if the command is rejected. See [`Context::publish_rejection`].
    pub fn publish_rejection(&mut self, stream: StreamName, message: &impl Message) {
        let publish = |()| match self.context.borrow_output() {
            Some(mut output) => output.encode_rejection(stream, encoder(message)),
            None => Output::encode_nowhere(encoder(message)),
        };
        self.record(self.check_type(stream, message).and_then(publish));
    }

    #[inline]
    fn check_type<T: Message>(&self, stream: StreamName, _: &T) -> Result<(), Rejection> {
        let is_right = may_publish::<M, T>(self.context, stream);
        if is_right { Ok(()) } else { Err(Rejection::WRONG_STREAM_TYPE) }
    }

    /// Schedules [`Machine::timer`] with `id` after `delay`, replacing a pending timer of that id.
    pub fn schedule(&mut self, id: u64, delay: Duration) {
        self.schedule_at(id, self.context.time + delay);
    }

    /// Like [`Cx::schedule`], at the cluster time `due`. A time in the past fires at once.
    pub fn schedule_at(&mut self, id: u64, due: Timestamp) {
        self.record(self.context.schedule(id, due));
    }

    /// Cancels the timer `id`, if it is pending.
    pub fn cancel(&mut self, id: u64) {
        self.record(self.context.cancel(id));
    }

    /// Returns the value of `limit` at this entry. A limit that is not in [`Machine::LIMITS`] always
    /// has its initial value.
    #[must_use]
    pub fn limit(&self, limit: &Limit<M>) -> usize {
        let index = M::LIMITS.iter().position(|listed| listed.name == limit.name);
        let raised = self.context.with_type_rules(|rules| rules.raised.get(index?).copied());
        limit.initial.max(raised.unwrap_or(0) as usize)
    }

    /// Returns the first engine limit that a call on this context ran into.
    #[must_use]
    pub fn failure(&self) -> Option<Rejection> {
        self.is_noticed.set(self.failure.is_some());
        self.failure
    }

    pub(crate) fn record<T>(&mut self, result: Result<T, Rejection>) {
        self.failure = self.failure.or(result.err());
    }
}

impl<'a, M> Deref for Cx<'a, M> {
    type Target = Context<'a>;

    fn deref(&self) -> &Context<'a> {
        self.context
    }
}

#[diagnostic::do_not_recommend]
impl<M: Machine> Service for M {
    fn name(&self) -> &'static str {
        M::NAME
    }
    fn version(&self) -> u32 {
        *M::VERSIONS.end()
    }
    fn versions(&self) -> RangeInclusive<u32> {
        M::VERSIONS
    }
    fn text_form(&self) -> Option<&dyn TextForm> {
        Some(&Text::<M>(PhantomData))
    }
    fn command_kind(&self, start: &[u8]) -> u32 {
        M::Command::kind_of_encoding(start)
    }
    fn capacity(&self, index: usize) -> Option<Capacity> {
        const { assert!(M::LIMITS.len() <= SERVICE_LIMITS_MAX, "a service has at most 8 limits") };
        const { assert!(Limit::have_distinct_names(M::LIMITS), "two limits have the same name") };
        M::LIMITS.get(index).map(|limit| limit.capacity(self))
    }
    fn faults_in_use(&self) -> Option<TypeFaults> {
        Some(faults_in_use(self))
    }
    fn as_fix_acceptor(&mut self) -> Option<&mut dyn FixAcceptor> {
        registry::as_acceptor(self)
    }
    // Commits what a constructor or a hook changed outside a transaction.
    #[inline]
    fn begin(&mut self) {
        Replicated::keep(self);
    }
    #[inline]
    fn keep(&mut self) {
        Replicated::keep(self);
    }
    fn roll_back(&mut self) {
        Replicated::roll_back(self);
    }
    #[inline]
    fn apply(
        &mut self,
        context: &Context<'_>,
        command: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        if !context.schema_admits(command) {
            return Err(UNKNOWN_MESSAGE);
        }
        // A short command cannot nest too deeply. Earlier releases have no limit, and must agree.
        let is_limited = command.len() > NESTING_MAX && context.limits_nesting();
        let command = M::Command::decode_request(command, context.version(), is_limited);
        // No combinators, each of which would copy a large command.
        let Some(command) = command else { return Err(UNKNOWN_MESSAGE) };
        if M::introduced_in(&command).max(command.first_service_version()) > context.version() {
            return Err(UNKNOWN_MESSAGE);
        }
        let mut cx = Cx::new(context);
        match Machine::apply(self, &mut cx, command) {
            Ok(value) => {
                cx.failure.map_or(Ok(()), Err)?;
                match self.review_changes(Review::of::<M>(context)) {
                    Ok(()) => encode_reply(value, reply),
                    Err(unstorable) => Err(unstorable.reject(reply)),
                }
            }
            Err(error) => {
                encode_reply(error, reply)?;
                Err(reply.reject(MACHINE_ERROR))
            }
        }
    }
    fn query(&self, request: &[u8], reply: &mut Reply<'_>) -> Result<(), Rejection> {
        Service::query_with(self, &QueryContext::alone(*M::VERSIONS.end()), request, reply)
    }
    fn query_with(
        &self,
        context: &QueryContext<'_>,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        let query = M::Query::decode_request(request, context.version(), true)
            .filter(|query| query.first_service_version() <= context.version());
        match Machine::query_with(self, context, query.ok_or(UNKNOWN_MESSAGE)?) {
            Ok(answer) => encode_reply(answer, reply),
            Err(error) => {
                encode_reply(error, reply)?;
                Err(reply.reject(MACHINE_ERROR))
            }
        }
    }
    fn timer(&mut self, context: &Context<'_>, id: u64) -> Result<(), Rejection> {
        let mut cx = Cx::new(context);
        Machine::timer(self, &mut cx, id);
        cx.failure.map_or(Ok(()), Err)?;
        self.review_changes(Review::of::<M>(context)).map_err(|_| Rejection::UNSTORABLE_VALUE)
    }
    fn session_opened(&mut self, context: &Context<'_>) {
        Cx::hook(self, context, Machine::session_opened);
    }
    fn session_closed(&mut self, context: &Context<'_>, why: CloseReason) {
        Cx::hook(self, context, |machine, cx| Machine::session_closed(machine, cx, why));
    }
    fn upgrade(&mut self, context: &Context<'_>, from: u32) {
        Cx::hook(self, context, |machine, cx| Machine::upgrade(machine, cx, from));
    }
    fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        Replicated::snapshot(self, writer)
    }
    fn snapshot_collection(&self, name: &str, writer: &mut dyn Write) -> io::Result<()> {
        let found = name.split('.').try_fold(self as &dyn Replicated, Replicated::field_named);
        let unnamed = || io::Error::new(ErrorKind::Unsupported, "it is not a field of `state!`");
        found.ok_or_else(unnamed)?.snapshot(writer)
    }
    fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        Replicated::restore(self, Some(reader))
    }
    fn state_hash(&self) -> u64 {
        Replicated::state_hash(self)
    }
}

#[inline]
fn encode(message: &impl Message, reply: &mut Reply<'_>) -> Result<(), Rejection> {
    struct Sink<'a, 'b>(&'a mut Reply<'b>);

    impl Write for Sink<'_, '_> {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.write_all(bytes).map(|()| bytes.len())
        }
        #[inline(always)]
        fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
            let place = self.0.extend(bytes.len()).map_err(|_| ErrorKind::WriteZero)?;
            copy(bytes, place);
            Ok(())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    message.encode(Sink(reply)).map_err(|_| Rejection::REPLY_TOO_LONG)
}

/// Copies between slices of one length. For a varint, a call of `memcpy` would cost more than the copy.
#[cfg_attr(not(debug_assertions), inline(always))]
fn copy(from: &[u8], to: &mut [u8]) {
    let length = from.len();
    if (1..4).contains(&length) {
        to[0] = from[0];
        to[length / 2] = from[length / 2];
        to[length - 1] = from[length - 1];
    } else if (4..8).contains(&length) {
        copy_ends::<4>(from, to);
    } else if (8..=16).contains(&length) {
        copy_ends::<8>(from, to);
    } else {
        to.copy_from_slice(from);
    }
}

/// Copies the first and the last `BYTES`, which may overlap.
#[inline(always)]
fn copy_ends<const BYTES: usize>(from: &[u8], to: &mut [u8]) {
    if let Some((from, to)) = from.first_chunk::<BYTES>().zip(to.first_chunk_mut()) {
        *to = *from;
    }
    if let Some((from, to)) = from.last_chunk::<BYTES>().zip(to.last_chunk_mut()) {
        *to = *from;
    }
}

/// Like [`encode`], and measures a message that does not fit, for the client's error.
#[inline]
fn encode_reply(message: impl Message, reply: &mut Reply<'_>) -> Result<(), Rejection> {
    struct Size(usize);

    impl Write for Size {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0 += bytes.len();
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    // Without references as arguments, so that the message and the reply can stay in registers.
    #[cold]
    #[inline(never)]
    #[allow(clippy::needless_pass_by_value)]
    fn measure(message: impl Message) -> usize {
        let mut size = Size(0);
        let _ = message.encode(&mut size); // the size so far is a lower bound
        size.0
    }

    encode(&message, reply).map_err(|_| {
        reply.truncate(0);
        reply.overflow(measure(message))
    })
}

/// Returns a function that encodes a published message into a buffer, and returns its length.
#[inline]
fn encoder(message: &impl Message) -> impl FnOnce(&mut [u8]) -> Result<usize, Rejection> {
    move |buffer| {
        let mut bytes = Reply::new(buffer);
        encode(message, &mut bytes).map_err(|_| Rejection::MESSAGE_TOO_LONG)?;
        Ok(bytes.length())
    }
}

/// The text form of a machine's messages.
struct Text<M>(PhantomData<fn(M)>);

impl<M: Machine> TextForm for Text<M> {
    fn parse(&self, kind: MessageKind, line: &str) -> Result<Vec<u8>, String> {
        let schema = schema::<M>();
        match kind {
            MessageKind::Command => schema.encode_request(&M::Command::from_text(line)?),
            _ => schema.encode_request(&M::Query::from_text(line)?),
        }
    }

    fn id_fields(&self) -> Option<&'static [IdFields]> {
        M::id_fields()
    }

    fn has_own_command_text(&self) -> bool {
        let mut types = Types::default();
        M::declare(&mut types);
        types.has_own_text::<M::Command>()
    }

    fn schema(&self) -> Option<&'static dyn BuildSchema> {
        Some(Build::of::<M>())
    }

    fn describe(&self, kind: MessageKind, message: &[u8]) -> Option<String> {
        if let Some(json) = Build::of::<M>().json_of(kind, message) {
            return Some(json);
        }
        match kind {
            MessageKind::Command => M::Command::decode_request(message, u32::MAX, true)?.to_text(),
            MessageKind::Reply => M::Reply::decode(message)?.to_text(),
            MessageKind::Query => M::Query::decode(message)?.to_text(),
            MessageKind::Answer => M::Answer::decode(message)?.to_text(),
            MessageKind::Event => M::Event::decode(message)?.to_text(),
            MessageKind::Rejection(MACHINE_ERROR) => M::Error::decode(message)?.to_text(),
            MessageKind::Rejection(UNKNOWN_MESSAGE) => {
                Some("the message cannot be decoded, or needs a later service version".to_owned())
            }
            MessageKind::Rejection(_) => None,
        }
    }

    fn message_text(&self, stream: StreamName, message: &[u8]) -> Option<String> {
        M::message_text(stream, message)
    }
}
