//! A service under the control of a unit test.

use core::fmt;
use core::time::Duration;

use super::entries::{self, Draft};
use super::instance::Instance;
use super::probe::{Probe, downcast};
use super::step::{Action, Entry, Rejected, Step, decode, decode_all, encode, published};
use crate::service::fix_acceptor::{Operation, Row, Table};
use crate::service::{CloseReason, IdentityName, Published, Rejection, Service, StreamName};
use crate::session::{SessionInfo, StateLimits};
use crate::typed::{Machine, Message};
use quorate_base::frame::Kind;
use quorate_base::frame::capacity::LimitId;
use quorate_base::frame::levels::NEWEST_LEVEL;
use quorate_base::limits::{COMMAND_BYTES_MAX, EVENTS_DEFAULT, RAISED_EVENTS_MAX, REPLY_BYTES_MAX};
use quorate_base::types::{Nanos, SessionId, Timestamp};

/// 2030-01-01 00:00 UTC.
const START: Timestamp = Timestamp(1_893_456_000 * Nanos::SECOND);
/// The most timers that fire at one instant, beyond those that were pending.
const CHAINED_TIMERS_MAX: usize = 100_000;

/// Runs a service in the engine's own state machine, without threads, files or a network.
///
/// It has the rules and the default limits of a new cluster, except that its event queue is
/// [smaller](Self::take_events_raw), so that a test can fill it quickly.
///
/// Time starts at 2030-01-01 00:00 UTC, and passes only in [`advance`](Self::advance). A panic of the
/// service fails the test. So does a message that cannot be decoded, or a hook that overlooks a
/// refused call.
///
/// It records the service's schema when a leader would, but without a log entry. So after
/// [`restart_with`](Self::restart_with), the variants that a new version adds are rejected until
/// [`upgrade`](Self::upgrade).
///
/// ```
/// use quorate::service::Sequencer;
/// use quorate::testing::Harness;
///
/// let mut sequencer = Harness::new(Sequencer::new());
/// let alice = sequencer.open(Some("alice"));
/// sequencer.execute_raw(alice, b"first")?;
/// sequencer.restart()?;
/// sequencer.execute_raw(alice, b"second")?;
/// assert_eq!(sequencer.messages()[1].number, 2);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Harness<S> {
    initial: S,
    instance: Instance,
    now: Timestamp,
    messages: Vec<Published>,
    last: Entry,
}

/// Why a [`Harness`] could not advance, restart or upgrade.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HarnessError {
    /// A timer was rolled back. It is still pending, as it would be in a cluster.
    #[error("timer {id} was {rejection}")]
    TimerRejected {
        /// The id with which it was scheduled.
        id: u64,
        /// The service's code, or the engine limit that it reached.
        rejection: Rejection,
    },
    /// The timer with this id is part of an endless chain of timers without a delay.
    #[error("timer {0} keeps firing while no time passes; schedule it with a delay")]
    TimerLoop(u64),
    /// The service was not restored, for this reason.
    #[error("cannot restart: {0}")]
    Restart(String),
    /// This version is not above the one in force, or the build does not run it.
    #[error("cannot upgrade to version {0}: it must be a later version that the build runs")]
    Version(u32),
}

impl<S: Service + Clone + 'static> Harness<S> {
    /// Starts `service`, which must be in its initial state, at its newest version. Panics if a new
    /// cluster would refuse its types.
    #[must_use]
    pub fn new(service: S) -> Self {
        let version = service.version();
        Self::at_version(service, version)
    }

    /// Starts `service` at an older version. Panics if the service does not run `version`.
    #[must_use]
    #[track_caller]
    pub fn at_version(service: S, version: u32) -> Self {
        Self::start(service, version, NEWEST_LEVEL)
    }

    /// Starts `service` under the rules of an older cluster, by which stored logs replay.
    #[cfg(all(test, feature = "fix"))]
    pub(crate) fn at_level(service: S, level: u64) -> Self {
        let version = service.version();
        Self::start(service, version, level)
    }

    #[track_caller]
    pub(crate) fn start(service: S, version: u32, level: u64) -> Self {
        let versions = service.versions();
        assert!(
            versions.contains(&version),
            "the service runs {versions:?}, not version {version}"
        );
        // Users' tests fill the queue by its documented size, so that does not follow the level.
        let limits = StateLimits { events_max: RAISED_EVENTS_MAX, ..StateLimits::default() };
        let mut instance = Instance::new(Probe::new(Box::new(service.clone())), limits);
        let first = entries::bootstrap(version, level);
        let last = instance.apply(&instance.header(&first, START), &first.1);
        if let Some(why) = instance.state.stopped() {
            panic!("{why}");
        }
        instance.state.record_schema_in_place();
        Self { initial: service, instance, now: START, messages: Vec::new(), last }
    }

    /// Returns the service.
    #[must_use]
    pub fn state(&self) -> &S {
        downcast(self.instance.service())
    }

    /// Returns the cluster time of the next entry.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.now
    }

    /// Returns the last entry, with its sequence number and the messages that it published.
    #[must_use]
    pub fn last_step(&self) -> Step<S> {
        Step::new(self.last.clone(), self.state().text_form())
    }

    /// Opens a session, which is anonymous for `None`. It stays open however much time passes.
    /// Panics if the name is invalid, or the limit of sessions or identities is reached.
    #[track_caller]
    pub fn open(&mut self, identity: Option<&str>) -> SessionId {
        let identity = identity.map(identity_name);
        let registry = self.instance.state.identities().registry();
        if let Some(name) = identity.filter(|name| registry.find(*name).is_none()) {
            self.append(&entries::issue(name));
        }
        self.append(&entries::open(self.last.sequence.0, identity));
        self.last.session.expect("the limit of open sessions or of identities is reached")
    }

    /// Closes a session. [`CloseReason::Silent`] is an expiry. Panics if the session is not open.
    #[track_caller]
    pub fn close(&mut self, session: SessionId, reason: CloseReason) {
        self.append(&entries::close(session, reason));
        assert!(self.last.session.is_some(), "session {} is not open", session.0);
    }

    /// Applies an encoded command, and returns the reply.
    ///
    /// # Errors
    /// The command was rolled back or is too long, or the session is not open.
    pub fn execute_raw(&mut self, session: SessionId, command: &[u8]) -> Result<Vec<u8>, Rejected> {
        Ok(self.send(Kind::Command, session, command)?.concat())
    }

    /// Applies all the encoded commands or none, and returns their replies.
    ///
    /// # Errors
    /// As [`execute_raw`](Self::execute_raw).
    pub fn execute_batch_raw(
        &mut self,
        session: SessionId,
        commands: &[impl AsRef<[u8]>],
    ) -> Result<Vec<Vec<u8>>, Rejected> {
        let mut body = Vec::new();
        for command in commands.iter().map(AsRef::as_ref) {
            body.extend((command.len() as u32).to_le_bytes());
            body.extend(command);
        }
        self.send(Kind::CommandBatch, session, &body)
    }

    /// Answers an encoded query, with the identity of `session`.
    ///
    /// # Errors
    /// The query was rejected or is too long, or the session is not open.
    pub fn query_raw(&self, session: SessionId, query: &[u8]) -> Result<Vec<u8>, Rejected> {
        self.admit(session, query)?;
        self.instance.query(session, query, &mut vec![0; REPLY_BYTES_MAX])
    }

    /// Lets time pass, and fires each timer at its due time.
    ///
    /// # Errors
    /// A timer was rejected, or never stops firing. Time then stands at that timer.
    pub fn advance(&mut self, duration: Duration) -> Result<(), HarnessError> {
        self.advance_to(self.now + duration)
    }

    /// Lets time pass until `time`. It never goes back.
    ///
    /// # Errors
    /// As [`advance`](Self::advance).
    pub fn advance_to(&mut self, time: Timestamp) -> Result<(), HarnessError> {
        let (end, mut allowed) = (time.max(self.now), None);
        loop {
            let first = self.instance.state.effects().timers.first();
            let Some(timer) = first.filter(|timer| timer.due <= end) else { break };
            if timer.due > self.now {
                (self.now, allowed) = (timer.due, None);
            }
            let left = allowed.get_or_insert(self.pending_timers() + CHAINED_TIMERS_MAX);
            *left = left.checked_sub(1).ok_or(HarnessError::TimerLoop(timer.id))?;
            self.append(&entries::fire(timer));
            if let Action::Timer { id, result: Err(rejection) } = self.last.action {
                return Err(HarnessError::TimerRejected { id, rejection });
            }
        }
        self.now = end;
        Ok(())
    }

    /// Returns when the timer `id` is due, if it is pending.
    #[must_use]
    pub fn scheduled(&self, id: u64) -> Option<Timestamp> {
        self.instance.state.effects().timers.pending(id).map(|timer| timer.due)
    }

    /// Returns the number of pending timers.
    #[must_use]
    pub fn pending_timers(&self) -> usize {
        self.instance.state.effects().timers.count()
    }

    /// Returns all messages of `stream` so far. Panics if one is not a `T`.
    #[must_use]
    pub fn published<T: Message>(&self, stream: StreamName) -> Vec<T> {
        published(&self.messages, stream)
    }

    /// Returns the encoded messages of all streams so far, in order.
    #[must_use]
    pub fn messages(&self) -> &[Published] {
        &self.messages
    }

    /// Returns and acknowledges the waiting service events. Until then they fill the engine's queue.
    /// A harness has room for 65,536. Once [`Harness::raise_limit`] has raised `events_max`, it has
    /// at least a cluster's 524,288.
    pub fn take_events_raw(&mut self) -> Vec<Vec<u8>> {
        let cursor = self.instance.state.effects().outbox.cursor();
        let events = self.instance.events_after(cursor);
        if !events.is_empty() {
            self.append(&entries::acknowledge_events(cursor + events.len() as u64));
        }
        events
    }

    /// Takes a snapshot, and continues with a new instance that has restored it. Sessions, timers,
    /// events and streams continue.
    ///
    /// # Errors
    /// The snapshot cannot be written or restored, or the state hash changes.
    pub fn restart(&mut self) -> Result<(), HarnessError> {
        let fresh = Probe::new(Box::new(self.initial.clone()));
        self.instance.restart(fresh).map_err(HarnessError::Restart)?;
        self.instance.state.record_schema_in_place();
        Ok(())
    }

    /// Restarts with another build. It runs the version in force until [`upgrade`](Self::upgrade).
    ///
    /// # Errors
    /// As [`restart`](Self::restart), or a node with that build would refuse the data.
    pub fn restart_with<N: Service + Clone + 'static>(
        self,
        build: N,
    ) -> Result<Harness<N>, HarnessError> {
        let Self { instance, now, messages, last, .. } = self;
        let mut next = Harness { initial: build, instance, now, messages, last };
        next.restart().map(|()| next)
    }

    /// Raises the service version, which calls the service's `upgrade`.
    ///
    /// # Errors
    /// [`HarnessError::Version`].
    pub fn upgrade(&mut self, version: u32) -> Result<(), HarnessError> {
        if version <= self.instance.state.service_version() || version > self.initial.version() {
            return Err(HarnessError::Version(version));
        }
        self.append(&entries::raise_version(version));
        self.instance.state.record_schema_in_place();
        Ok(())
    }

    /// Raises a limit of the service or of the engine, as `quorate set` does. A value that is not
    /// higher changes nothing. Panics if there is no such limit, or it cannot have this value.
    #[track_caller]
    pub fn raise_limit(&mut self, name: &str, value: u64) {
        let state = &self.instance.state;
        let is_named = |id: &LimitId| state.capacity(*id).is_some_and(|limit| limit.name == name);
        let Some(id) = LimitId::all().find(is_named) else { panic!("there is no limit {name}") };
        assert!(value <= id.maximum(), "{name} can be at most {}", id.maximum());
        // No cluster can have a queue between the harness's size and the default.
        let value = if id == LimitId::EVENTS { value.max(EVENTS_DEFAULT as u64) } else { value };
        self.append(&entries::raise_limit(id, value));
    }

    /// Switches to a feature level, as `quorate upgrade finalize` does.
    #[doc(hidden)]
    pub fn raise_level(&mut self, level: u64) {
        let generation = self.instance.state.output().generation();
        self.append(&entries::raise_level(level, generation));
    }

    /// Starts a term. That of a recovery also starts a generation, but loses no entry.
    #[doc(hidden)]
    pub fn start_term(&mut self, is_recovery: bool) {
        let generation = self.instance.state.output().generation().to_u64();
        self.append(&entries::start_term(generation + u64::from(is_recovery)));
        self.instance.state.record_schema_in_place();
    }

    /// Applies an operator's entry for a FIX session, and returns that session afterwards.
    #[doc(hidden)]
    pub fn operate_fix_session(&mut self, operation: &Operation) -> Option<Row> {
        self.append(&(Kind::GroupSetting, operation.payload().to_vec()));
        self.fix_session(operation.party)
    }

    /// Returns a FIX session as `fix list` shows it.
    #[doc(hidden)]
    pub fn fix_session(&mut self, party: IdentityName) -> Option<Row> {
        let mut table = Table::default();
        self.instance.state.list_fix_sessions(&mut table);
        table.rows.into_iter().find(|row| row.party == party)
    }

    fn append(&mut self, draft: &Draft) {
        self.last = self.instance.apply(&self.instance.header(draft, self.now), &draft.1);
        if let Some(why) = self.instance.state.stopped() {
            panic!("{why}");
        }
        self.messages.extend_from_slice(&self.last.messages);
        if let Some((_, rejection)) = self.instance.state.effects().outbox.dropped {
            panic!("a call in a hook was {rejection}, and the hook did not check `Cx::failure`");
        }
    }

    /// Makes the checks that a client makes before it sends a request.
    fn admit(&self, session: SessionId, request: &[u8]) -> Result<SessionInfo, Rejected> {
        let bytes = request.len();
        if bytes > COMMAND_BYTES_MAX {
            return Err(Rejected::NotSent(format!(
                "it has {bytes} bytes; the limit is {COMMAND_BYTES_MAX}"
            )));
        }
        let info = self.instance.state.sessions().info(session);
        info.ok_or_else(|| Rejected::NotSent(format!("session {} is not open", session.0)))
    }

    fn send(
        &mut self,
        kind: Kind,
        session: SessionId,
        body: &[u8],
    ) -> Result<Vec<Vec<u8>>, Rejected> {
        self.append(&entries::command(kind, &self.admit(session, body)?, body));
        let Action::Commands { result, .. } = &self.last.action else {
            unreachable!("the next command of an open session is answered")
        };
        result.clone()
    }
}

impl<M: Machine + Clone> Harness<M> {
    /// Applies a command, and returns the reply.
    ///
    /// # Errors
    /// The command was rolled back or is too long, or the session is not open.
    pub fn execute(
        &mut self,
        session: SessionId,
        command: &M::Command,
    ) -> Result<M::Reply, Rejected<M::Error>> {
        self.execute_raw(session, &encode(command))
            .map(|reply| decode(&reply))
            .map_err(Rejected::typed)
    }

    /// Applies all the commands or none, and returns their replies.
    ///
    /// # Errors
    /// As [`execute`](Self::execute).
    pub fn execute_batch(
        &mut self,
        session: SessionId,
        commands: &[M::Command],
    ) -> Result<Vec<M::Reply>, Rejected<M::Error>> {
        let commands: Vec<_> = commands.iter().map(encode).collect();
        self.execute_batch_raw(session, &commands)
            .map(|replies| decode_all(&replies))
            .map_err(Rejected::typed)
    }

    /// Answers a query, with the identity of `session`.
    ///
    /// # Errors
    /// The query was rejected or is too long, or the session is not open.
    pub fn query(
        &self,
        session: SessionId,
        query: &M::Query,
    ) -> Result<M::Answer, Rejected<M::Error>> {
        self.query_raw(session, &encode(query))
            .map(|answer| decode(&answer))
            .map_err(Rejected::typed)
    }

    /// Returns and acknowledges the waiting service events. Until then they fill the engine's queue.
    /// A harness has room for 65,536. Once [`Harness::raise_limit`] has raised `events_max`, it has
    /// at least a cluster's 524,288.
    pub fn take_events(&mut self) -> Vec<M::Event> {
        decode_all(&self.take_events_raw())
    }
}

impl<S> fmt::Debug for Harness<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Harness")
            .field("now", &self.now)
            .field("last", &self.last)
            .finish_non_exhaustive()
    }
}

#[must_use]
pub fn identity_name(name: &str) -> IdentityName {
    IdentityName::parse(name.as_bytes())
        .unwrap_or_else(|error| panic!("invalid identity {name:?}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::Sequencer;

    #[test]
    fn harness_starts_at_the_newest_level() {
        let harness = Harness::new(Sequencer::new());
        let level = harness.instance.state.founding_level();
        assert_eq!(level, NEWEST_LEVEL);
    }
}
