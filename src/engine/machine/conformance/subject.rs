//! A service under test, driven as the engine drives it.

use core::cell::RefCell;

use super::service::Failure;
use crate::service::level_scope::LevelScope;
use crate::service::output::Output;
use crate::service::timers::{TIMER_RETRY_NS, Timer};
use crate::service::{CloseReason, Context, Effects, QueryContext, Rejection, Reply, Service};
use quorate_base::frame::levels::NEWEST_LEVEL;
use quorate_base::limits::REPLY_BYTES_MAX;
use quorate_base::types::{ClientSequence, Generation, Sequence, SessionId, Timestamp};

/// Sessions that the commands are spread over. All but the last have an identity.
pub(super) const SESSIONS: u64 = 3;
/// Timers fired in one step, at most. A periodic timer would never end.
const FIRINGS_MAX: usize = 256;

/// A reply, or a rejection with its payload.
pub(super) type Answer = Result<Vec<u8>, (Rejection, Vec<u8>)>;

pub(super) struct Subject<S> {
    pub(super) service: S,
    version: u32,
    /// Its timers and events. Events count as delivered when their transaction commits.
    effects: RefCell<Effects>,
    output: RefCell<Output>,
    /// A hash of all events delivered so far.
    events: u64,
    /// Cluster time does not go back, also after it has jumped to a timer.
    time: Timestamp,
    buffer: Box<[u8]>,
}

impl<S: Service> Subject<S> {
    /// Starts a service at its newest version.
    pub(super) fn new(service: S) -> Self {
        let version = service.version();
        Self::at(service, version)
    }

    pub(super) fn at(mut service: S, version: u32) -> Self {
        service.set_version(version);
        let buffer = vec![0; REPLY_BYTES_MAX].into_boxed_slice();
        let mut effects = RefCell::<Effects>::default();
        effects.get_mut().timers.use_raised_limits(true);
        effects.get_mut().outbox.use_level(NEWEST_LEVEL);
        let mut output = Output::default();
        output.start(Sequence(1), Generation::default());
        let (output, time) = (RefCell::new(output), Timestamp(0));
        let mut subject = Self { service, version, effects, output, events: 0, time, buffer };
        let _scope = LevelScope::enter(true);
        for session in 1..=SESSIONS {
            let context = subject.context(0, session).with(&subject.effects);
            subject.service.session_opened(&context.publishing(&subject.output));
            subject.output.get_mut().start_entry();
        }
        subject
    }

    /// Restores a snapshot of this subject into `service`, which may be another build.
    pub(super) fn copy_to<T: Service>(
        &self,
        mut service: T,
        commands: usize,
    ) -> Result<Subject<T>, Failure> {
        service.set_version(self.version);
        let read = service.restore(&mut &self.snapshot(commands)?[..]);
        read.map_err(|error| Failure::Snapshot { commands, error: error.to_string() })?;
        let Self { version, events, time, .. } = *self;
        let (effects, buffer) = (self.effects.clone(), self.buffer.clone());
        Ok(Subject { service, version, effects, output: self.output.clone(), events, time, buffer })
    }

    pub(super) fn version(&self) -> u32 {
        self.version
    }

    /// Everything that must be equal on all nodes: the state hash, the timers, the events and the
    /// published messages.
    pub(super) fn hashes(&self) -> [u64; 5] {
        let effects = self.effects.borrow();
        let (timers, outbox) = (effects.timers.state_hash(), effects.outbox.state_hash());
        [self.service.state_hash(), timers, outbox, self.events, self.output.borrow().state_hash()]
    }

    pub(super) fn snapshot(&self, commands: usize) -> Result<Vec<u8>, Failure> {
        let mut bytes = Vec::new();
        let written = self.service.snapshot(&mut bytes);
        written.map_err(|error| Failure::Snapshot { commands, error: error.to_string() })?;
        Ok(bytes)
    }

    /// The service's own state, as its hash and its snapshot.
    pub(super) fn state(&self, commands: usize) -> Result<(u64, Vec<u8>), Failure> {
        Ok((self.service.state_hash(), self.snapshot(commands)?))
    }

    pub(super) fn query(&mut self, request: &[u8]) -> Answer {
        let mut reply = Reply::new(&mut self.buffer);
        let context = QueryContext {
            time: self.time,
            output: Some(&self.output),
            ..QueryContext::alone(self.version)
        };
        let result = self.service.query_with(&context, request, &mut reply);
        result.map(|()| reply.written().to_vec()).map_err(|code| (code, Vec::new()))
    }

    /// Applies a command within the current transaction.
    pub(super) fn apply(&mut self, index: usize, command: &[u8]) -> Answer {
        let context = self
            .context(index, index as u64 % SESSIONS + 1)
            .with(&self.effects)
            .publishing(&self.output);
        let mut reply = Reply::new(&mut self.buffer);
        let _scope = LevelScope::enter(true);
        match self.service.apply(&context, command, &mut reply) {
            Ok(()) => Ok(reply.written().to_vec()),
            Err(code) => Err((code, reply.written()[..reply.rejection_bytes()].to_vec())),
        }
    }

    /// Applies a command in a transaction of its own.
    pub(super) fn execute(&mut self, index: usize, command: &[u8]) -> Answer {
        self.begin();
        let result = self.apply(index, command);
        self.end(result.is_ok());
        result
    }

    /// Executes a command, and fires the timers that are then due.
    pub(super) fn step(&mut self, index: usize, command: &[u8]) -> Answer {
        let result = self.execute(index, command);
        self.fire_due(index);
        result
    }

    pub(super) fn begin(&mut self) {
        self.service.begin();
        self.effects.get_mut().begin();
    }

    /// Rolls back a transaction that other instances do not run, so it publishes no rejection.
    pub(super) fn undo(&mut self) {
        self.output.get_mut().forget_rejections();
        self.end(false);
    }

    fn end(&mut self, commits: bool) {
        let effects = self.effects.get_mut();
        if commits {
            self.service.keep();
            effects.keep();
            self.events = crate::service::hash::mix(self.events, effects.outbox.state_hash());
            effects.outbox.delivered(u64::MAX);
        } else {
            self.service.roll_back();
            effects.roll_back();
            self.output.get_mut().roll_back();
        }
        self.output.get_mut().start_entry();
    }

    pub(super) fn fire_due(&mut self, index: usize) {
        self.fire_until(index, self.context(index, 0).time);
    }

    /// Advances the time to each pending timer in turn, however far away it is.
    pub(super) fn fire_all(&mut self, index: usize) {
        self.fire_until(index, Timestamp(u64::MAX / 2));
    }

    fn fire_until(&mut self, index: usize, end: Timestamp) {
        let _scope = LevelScope::enter(true);
        for _ in 0..FIRINGS_MAX {
            let first = self.effects.get_mut().timers.first();
            let Some(Timer { id, due, .. }) = first.filter(|timer| timer.due <= end) else {
                return;
            };
            self.time = self.time.max(due);
            let context = self.context(index, 0);
            self.begin();
            assert_eq!(self.effects.get_mut().timers.cancel(id), Ok(true));
            let fired =
                self.service.timer(&context.with(&self.effects).publishing(&self.output), id);
            self.end(fired.is_ok());
            if fired.is_err() {
                let again = Timestamp(context.time.0 + TIMER_RETRY_NS);
                assert_eq!(self.effects.get_mut().timers.schedule(id, again), Ok(()));
            }
        }
    }

    pub(super) fn close(&mut self, session: u64, index: usize) {
        let context = self.context(index, session).with(&self.effects).publishing(&self.output);
        let _scope = LevelScope::enter(true);
        self.service.session_closed(&context, CloseReason::Silent);
        self.output.get_mut().start_entry();
    }

    /// Moves to the service's newest version.
    pub(super) fn upgrade(&mut self, index: usize) {
        let from = core::mem::replace(&mut self.version, self.service.version());
        self.service.set_version(self.version);
        let context = self.context(index, 0).with(&self.effects).publishing(&self.output);
        let _scope = LevelScope::enter(true);
        self.service.upgrade(&context, from);
        self.output.get_mut().start_entry();
    }

    fn context(&self, index: usize, session: u64) -> Context<'static> {
        let number = index as u64 + 1;
        let time = self.time.max(Timestamp(index as u64 * 1000));
        let context =
            Context::alone(Sequence(number), time, SessionId(session), ClientSequence(number))
                .with_version(self.version);
        if !(1..SESSIONS).contains(&session) {
            return context;
        }
        context.with_identity(format!("client-{session}").parse().expect("a valid name"))
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, Read, Write};

    use super::*;
    use quorate_base::limits::EVENTS_DEFAULT;

    /// Emits one event for each byte of a command.
    struct Emitter;

    impl Service for Emitter {
        fn name(&self) -> &'static str {
            "emitter"
        }
        fn begin(&mut self) {}
        fn keep(&mut self) {}
        fn roll_back(&mut self) {}
        fn apply(
            &mut self,
            context: &Context<'_>,
            command: &[u8],
            _: &mut Reply<'_>,
        ) -> Result<(), Rejection> {
            command.chunks(1).try_for_each(|event| context.emit(event).map(drop))
        }
        fn query(&self, _: &[u8], _: &mut Reply<'_>) -> Result<(), Rejection> {
            Ok(())
        }
        fn snapshot(&self, _: &mut dyn Write) -> io::Result<()> {
            Ok(())
        }
        fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
            Ok(())
        }
        fn state_hash(&self) -> u64 {
            0
        }
    }

    #[test]
    fn command_may_emit_as_many_events_as_in_a_new_cluster() {
        let (mut subject, command) = (Subject::new(Emitter), vec![0; EVENTS_DEFAULT + 1]);
        assert_eq!(subject.execute(0, &command[1..]), Ok(Vec::new()));
        assert_eq!(subject.execute(1, &command), Err((Rejection::EVENTS_FULL, Vec::new())));
    }
}
