//! The context of a log entry, and the timers, events and messages that a service creates through it.

use core::cell::RefCell;
use std::io::{self, Read, Write};

use super::Rejection;
use super::identities::Identities;
use super::outbox::Outbox;
use super::output::{Output, OutputRecorder};
#[cfg(feature = "typed")]
use super::schema::TypeRules;
use super::timers::Timers;
use quorate_base::frame::output::{IdentityName, StreamName};
use quorate_base::types::{ClientSequence, Sequence, SessionId, Timestamp};

/// Timers and events of a service: replicated state that the engine keeps for it.
#[derive(Clone, Debug, Default)]
pub struct Effects {
    /// What is pending.
    pub timers: Timers,
    /// What waits for delivery.
    pub outbox: Outbox,
}

impl Effects {
    /// None yet, with room for so many timers and events (a power of two).
    #[must_use]
    pub fn new(timers_max: usize, events_max: usize) -> Self {
        Self { timers: Timers::new(timers_max), outbox: Outbox::new(events_max) }
    }
    /// A unit begins.
    #[inline]
    pub fn begin(&mut self) {
        self.timers.begin();
        self.outbox.begin();
    }
    /// The unit stands.
    #[inline]
    pub fn keep(&mut self) {
        self.timers.keep();
    }
    /// The unit leaves no trace.
    pub fn roll_back(&mut self) {
        self.timers.roll_back();
        self.outbox.roll_back();
    }
    /// Writes `timers | outbox`.
    ///
    /// # Errors
    /// The writer's.
    pub fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        self.timers.snapshot(writer)?;
        self.outbox.snapshot(writer)
    }
    /// Replaces all of it by what [`Effects::snapshot`] wrote.
    ///
    /// # Errors
    /// The reader's, or `InvalidData`.
    pub fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        self.timers.restore(reader)?;
        self.outbox.restore(reader)
    }
}

/// What a service knows about the entry being applied, and its access to timers, events and
/// output streams.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// The entry's sequence number. It is unique, except that the commands of a batch share one.
    pub sequence: Sequence,
    /// The cluster time that the leader recorded in the entry. It never goes back.
    pub time: Timestamp,
    /// The session that sent the command; 0 for a timer.
    pub session: SessionId,
    /// The client's own number for the command; 0 for a timer.
    pub client_sequence: ClientSequence,
    version: u32,
    identity: Option<IdentityName>,
    identities: Option<&'a Identities>,
    effects: Option<&'a RefCell<Effects>>,
    output: Option<&'a RefCell<Output>>,
}

impl<'a> Context<'a> {
    /// Creates a context for calling a service without an engine, as in a unit test. Scheduling a
    /// timer or emitting an event fails. Published messages are discarded, unless you call
    /// [`Context::with_output`].
    #[must_use]
    pub fn alone(
        sequence: Sequence,
        time: Timestamp,
        session: SessionId,
        client_sequence: ClientSequence,
    ) -> Self {
        Self {
            sequence,
            time,
            session,
            client_sequence,
            version: 1,
            identity: None,
            identities: None,
            effects: None,
            output: None,
        }
    }
    /// Sets the version that [`Context::version`] returns, for a unit test. It is 1 otherwise.
    #[must_use]
    pub fn with_version(self, version: u32) -> Self {
        Self { version, ..self }
    }
    /// Returns the version of the service's rules that is in force at this entry.
    #[must_use]
    pub fn version(&self) -> u32 {
        self.version
    }
    /// Sets the name that [`Context::identity`] returns, for a unit test.
    #[must_use]
    pub fn with_identity(self, identity: IdentityName) -> Self {
        Self { identity: Some(identity), ..self }
    }
    #[inline]
    pub(crate) fn identifying(self, identities: &'a Identities) -> Self {
        Self { identities: Some(identities), ..self }
    }
    /// Returns the authenticated name of the session's client, in commands and session callbacks.
    /// Returns `None` for a client without a credential, and in timers and upgrades.
    #[must_use]
    pub fn identity(&self) -> Option<IdentityName> {
        self.identity.or_else(|| Some(self.identities?.of_session(self.session)?.0))
    }
    /// Attaches the engine's timers and event queue.
    #[doc(hidden)]
    #[must_use]
    pub fn with(self, effects: &'a RefCell<Effects>) -> Self {
        Self { effects: Some(effects), ..self }
    }
    /// Makes `recorder` collect the published messages, for a unit test.
    #[must_use]
    pub fn with_output(self, recorder: &'a OutputRecorder) -> Self {
        self.publishing(&recorder.0)
    }
    #[inline]
    pub(crate) fn publishing(self, output: &'a RefCell<Output>) -> Self {
        Self { output: Some(output), ..self }
    }
    /// Appends a message of up to 32 KiB to an output stream. The message is part of the
    /// transaction: a rollback discards it and frees its number.
    ///
    /// Messages are covered by the state hash, so changing what a service publishes needs a new
    /// [`Service::version`](super::Service::version). Until an upgraded cluster has reached feature
    /// level 3, the call does nothing and succeeds.
    ///
    /// # Errors
    /// [`Rejection::MESSAGE_TOO_LONG`], [`Rejection::OUTPUT_FULL`], [`Rejection::STREAMS_FULL`] or
    /// [`Rejection::STREAM_RESERVED`].
    #[inline(always)]
    pub fn publish(&self, stream: StreamName, message: &[u8]) -> Result<(), Rejection> {
        let Some(output) = self.output else { return Ok(()) };
        output.borrow_mut().publish(stream, message)
    }
    /// Like [`Context::publish`], but the message is published only if the transaction is rolled
    /// back. Call it before returning a [`Rejection`]. Session callbacks and upgrades are never
    /// rolled back.
    ///
    /// # Errors
    /// As [`Context::publish`]. A transaction may have 64 such messages, of 64 KiB in total.
    pub fn publish_rejection(&self, stream: StreamName, message: &[u8]) -> Result<(), Rejection> {
        self.output.map_or(Ok(()), |output| output.borrow_mut().publish_rejection(stream, message))
    }
    /// Borrows the output streams, which a context without an engine may lack.
    #[cfg(feature = "typed")]
    #[inline(always)]
    pub(crate) fn borrow_output(&self) -> Option<core::cell::RefMut<'_, Output>> {
        self.output.map(RefCell::borrow_mut)
    }
    /// Discards the timers, events and messages of a command so far, so that it can be applied again.
    #[cfg(feature = "typed")]
    #[doc(hidden)]
    pub fn restart_transaction(&self) {
        if let (Some(effects), Some(output)) = (self.effects, self.output) {
            let (mut effects, mut output) = (effects.borrow_mut(), output.borrow_mut());
            effects.roll_back();
            effects.begin();
            output.forget_rejections();
            output.roll_back();
        }
    }
    /// Whether the rules of feature level 4 apply, as they do without an engine.
    #[cfg(feature = "typed")]
    pub(crate) fn limits_nesting(&self) -> bool {
        self.effects.is_none_or(|effects| effects.borrow().timers.are_raised)
    }
    /// Whether a typed service checks its values and streams: from feature level 5, and without an
    /// engine.
    #[cfg(feature = "typed")]
    pub(crate) fn enforces_types(&self) -> bool {
        self.effects.is_none_or(|effects| !effects.borrow().outbox.type_rules.are_relaxed)
    }
    /// Whether the schema that the log has recorded has every variant that `command` uses.
    #[cfg(feature = "typed")]
    #[inline]
    pub(crate) fn schema_admits(&self, command: &[u8]) -> bool {
        self.effects.is_none_or(|effects| {
            let limits = &effects.borrow().outbox.type_rules.limits;
            limits.as_ref().is_none_or(|limits| limits.admits(self.version, command))
        })
    }
    /// Calls `check` with the rules for a typed service at this entry.
    #[cfg(feature = "typed")]
    #[inline]
    pub(crate) fn with_type_rules<R>(&self, check: impl FnOnce(&TypeRules) -> R) -> R {
        match self.effects {
            Some(effects) => check(&effects.borrow().outbox.type_rules),
            None => check(&TypeRules::default()),
        }
    }
    /// Counts a hook that has overlooked a refused call.
    #[cfg(feature = "typed")]
    pub(crate) fn count_dropped(&self, why: Rejection) {
        if let Some(effects) = self.effects {
            let dropped = &mut effects.borrow_mut().outbox.dropped;
            *dropped = Some((dropped.map_or(1, |(count, _)| count + 1), why));
        }
    }
    /// Whether the cluster's feature level has this capability.
    #[cfg(feature = "fix")]
    pub(crate) fn has(&self, capability: quorate_base::frame::levels::Capability) -> bool {
        self.effects.is_some_and(|it| capability.is_enabled_at(it.borrow().outbox.level))
    }
    /// Changes whenever committed messages may have been lost.
    #[cfg(feature = "fix")]
    pub(crate) fn stream_generation(&self) -> u64 {
        self.output.map_or(0, |output| output.borrow().generation().to_u64())
    }
    /// How much of its limit on output the entry has used, in bytes.
    #[cfg(feature = "fix")]
    pub(crate) fn published_bytes(&self) -> usize {
        self.output.map_or(0, |output| output.borrow().entry_bytes())
    }
    /// A generation that has ended, if there is one.
    #[cfg(feature = "fix")]
    pub(crate) fn earlier_stream_generation(&self) -> Option<u64> {
        self.output?.borrow().cuts().next().map(|cut| cut.generation.to_u64())
    }
    /// Returns whether the cluster may ever have lost committed entries, in a restore, a forced
    /// recovery or a power loss. A counter in the state may then repeat values that clients have seen,
    /// so derive further ids from [`Context::time`].
    #[must_use]
    pub fn follows_recovery(&self) -> bool {
        self.output.is_some_and(|output| output.borrow().cuts().next().is_some())
    }
    /// False if publishing to `stream` would fail with [`Rejection::STREAMS_FULL`].
    pub(super) fn has_room_for(&self, stream: StreamName) -> bool {
        self.output.is_none_or(|output| output.borrow().has_room_for(stream))
    }
    /// Returns the number of the stream's last message, including those of this transaction, or 0.
    /// Put it into a reply to tell the client where to subscribe.
    #[must_use]
    pub fn last_published(&self, stream: StreamName) -> u64 {
        self.output.map_or(0, |output| output.borrow().last(stream))
    }
    /// Schedules a call of [`Service::timer`](super::Service::timer) with `id` at cluster time
    /// `due` or soon after. A pending timer with the same id is rescheduled. Timers survive
    /// failovers and restarts.
    ///
    /// # Errors
    /// [`Rejection::TIMERS_FULL`] or [`Rejection::UNIT_TIMERS_FULL`].
    pub fn schedule(&self, id: u64, due: Timestamp) -> Result<(), Rejection> {
        let effects = self.effects.ok_or(Rejection::TIMERS_FULL)?;
        effects.borrow_mut().timers.schedule(id, due)
    }
    /// Cancels the timer `id`, and returns whether it was pending.
    ///
    /// # Errors
    /// [`Rejection::UNIT_TIMERS_FULL`].
    pub fn cancel(&self, id: u64) -> Result<bool, Rejection> {
        self.effects.map_or(Ok(false), |effects| effects.borrow_mut().timers.cancel(id))
    }
    /// Returns when the timer `id` is due, if it is pending.
    #[must_use]
    pub fn scheduled(&self, id: u64) -> Option<Timestamp> {
        self.effects?.borrow().timers.pending(id).map(|timer| timer.due)
    }
    /// Queues an event for the program that embeds the leader, and returns the event's number.
    /// Events are delivered in order and at least once.
    ///
    /// # Errors
    /// [`Rejection::EVENTS_FULL`] or [`Rejection::EVENT_TOO_LONG`].
    pub fn emit(&self, event: &[u8]) -> Result<u64, Rejection> {
        let effects = self.effects.ok_or(Rejection::EVENTS_FULL)?;
        effects.borrow_mut().outbox.emit_from(self.session, None, event)
    }

    /// Like [`Context::emit`], with `key` as the event's idempotency key. Its call is not held after
    /// a recovery, so the key must name the same action in every history. An id that the client has
    /// chosen does, and a counter in the state does not.
    ///
    /// Below feature level 7, the event gets an ordinary key instead.
    ///
    /// # Errors
    /// As [`Context::emit`].
    pub fn emit_with_key(&self, key: u128, event: &[u8]) -> Result<u64, Rejection> {
        let effects = self.effects.ok_or(Rejection::EVENTS_FULL)?;
        effects.borrow_mut().outbox.emit_from(self.session, Some(key), event)
    }
}
