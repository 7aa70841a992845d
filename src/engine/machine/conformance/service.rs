//! Tests a [`Service`]. Pass [`check`] a constructor and commands that cover the service's
//! behaviour, including some that it rejects.
//!
//! ```
//! use quorate::conformance::service;
//! use quorate::service::Echo;
//! let commands: Vec<Vec<u8>> = (0..40).map(|n| vec![n; usize::from(n)]).collect();
//! let passed = service::check(Echo::new, &commands).expect("the echo conforms");
//! assert_eq!(passed.commands, 40);
//! ```

use super::subject::{Answer, SESSIONS, Subject};
use crate::service::schema::unreadable_types;
use crate::service::{Role, Service};

/// Commands of a batch that is rolled back.
const BATCH: usize = 7;

/// A summary of a successful check. Assert on it to confirm that your commands had an effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Passed {
    /// Commands tested.
    pub commands: usize,
    /// Commands that the service applied.
    pub applied: usize,
    /// Commands that the service rejected.
    pub rejected: usize,
    /// Batches that were rolled back.
    pub batches: usize,
    /// The size of the last snapshot in bytes.
    pub snapshot_bytes: usize,
}

/// A requirement that the service violated. Indexes refer to the commands passed to [`check`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Failure {
    /// Two instances with the same input differ in a reply, the state hash, a timer, an event or a
    /// published message.
    #[error(
        "two instances differ after command {command}: the service is not deterministic; look for \
         a clock, a random number or the order of a HashMap"
    )]
    Differs {
        /// The command's index; the number of commands means the final timers and session closes.
        command: usize,
    },
    /// A rolled-back command changed the state hash or the snapshot, or got a different reply when
    /// applied again.
    #[error("rolling back command {command} does not restore the state")]
    Trace {
        /// Index of the command.
        command: usize,
    },
    /// A rolled-back batch changed the state.
    #[error("rolling back a batch of {count} from command {first} does not restore the state")]
    BatchTrace {
        /// Index of its first command.
        first: usize,
        /// How many commands it had.
        count: usize,
    },
    /// A command changed the snapshot but not the state hash.
    #[error("command {command} changes the snapshot, but not the state hash")]
    BlindHash {
        /// Index of the command.
        command: usize,
    },
    /// A query changed the state, or two instances in the same state answered it differently.
    #[error("command {command}, used as a query, changes the state or gets different answers")]
    Query {
        /// The index of the command that was used as the query.
        command: usize,
    },
    /// A snapshot could not be written or read back.
    #[error("the snapshot after {commands} commands failed: {error}")]
    Snapshot {
        /// The number of commands applied before the snapshot.
        commands: usize,
        /// The error.
        error: String,
    },
    /// A restored instance has a different state hash, snapshot or later behaviour.
    #[error("an instance restored from a snapshot differs after command {command}")]
    Restored {
        /// The number of commands applied when the difference showed.
        command: usize,
    },
    /// A truncated snapshot was restored without an error.
    #[error("a snapshot truncated to {length} bytes was restored without an error")]
    CutSnapshot {
        /// The length of the truncated snapshot in bytes.
        length: usize,
    },
    /// [`Service::role_changed`] changed the replicated state.
    #[error("role_changed changes the replicated state, before command {command}")]
    Role {
        /// The index of the next command.
        command: usize,
    },
    /// A type of a typed service does not survive encoding. The text names it and the cause.
    #[error("{0}")]
    Type(String),
}

/// Checks that replies, state, events, timers and published messages are deterministic, that
/// rollback is complete (also in a batch), that the state hash covers the state, and that a snapshot
/// restores it. The commands come from three sessions: `client-1`, `client-2` and an anonymous one.
///
/// `factory` creates the service in its initial state. Equal states must write identical snapshots,
/// so sort unordered data.
///
/// # Errors
/// The first [`Failure`].
pub fn check<S: Service>(factory: impl Fn() -> S, commands: &[Vec<u8>]) -> Result<Passed, Failure> {
    check_subjects(&factory, Subject::new(factory()), Subject::new(factory()), 0, commands)
}

/// Checks two instances that should be equal after `first` commands.
pub(super) fn check_subjects<S: Service>(
    factory: &impl Fn() -> S,
    mut subject: Subject<S>,
    mut twin: Subject<S>,
    first: usize,
    commands: &[Vec<u8>],
) -> Result<Passed, Failure> {
    let mut passed = Passed { commands: commands.len(), ..Passed::default() };
    let mut restored = None;
    for (index, command) in commands.iter().enumerate() {
        let entry = first + index;
        if index == commands.len() / 2 {
            restored = Some(check_snapshot(factory, &subject, index, &mut passed)?);
        }
        if index % 4 == 0 {
            check_batch(&mut subject, entry, index, &commands[index..])?;
            passed.batches += 1;
            check_role(&mut subject, index)?;
        }
        let before = subject.state(index)?;
        if subject.query(command) != twin.query(command) || subject.hashes()[0] != before.0 {
            return Err(Failure::Query { command: index });
        }
        subject.begin();
        let rolled_back = subject.apply(entry, command);
        subject.undo();
        if subject.state(index)? != before {
            return Err(Failure::Trace { command: index });
        }
        let result = subject.execute(entry, command);
        // Before timers fire: they may change the state, also after a rejected command.
        if result != rolled_back && varies(factory, &mut twin, entry, command, &result) {
            return Err(Failure::Differs { command: index });
        }
        if result != rolled_back || (result.is_err() && subject.state(index)? != before) {
            return Err(Failure::Trace { command: index });
        }
        subject.fire_due(entry);
        let after = subject.state(index)?;
        if after.0 == before.0 && after.1 != before.1 {
            return Err(Failure::BlindHash { command: index });
        }
        if twin.step(entry, command) != result || twin.hashes() != subject.hashes() {
            return Err(Failure::Differs { command: index });
        }
        if let Some(copy) = &mut restored
            && (copy.step(entry, command) != result || copy.hashes() != subject.hashes())
        {
            return Err(Failure::Restored { command: index });
        }
        *(if result.is_ok() { &mut passed.applied } else { &mut passed.rejected }) += 1;
    }
    let end = commands.len();
    let mut copy = check_snapshot(factory, &subject, end, &mut passed)?;
    // The pending timers fire, the sessions close, and the timers of that fire.
    for session in 1..=SESSIONS {
        for one in [&mut subject, &mut twin, &mut copy] {
            one.fire_all(first + end);
            one.close(session, first + end);
            one.fire_all(first + end);
        }
        if subject.hashes() != twin.hashes() {
            return Err(Failure::Differs { command: end });
        }
        if subject.hashes() != copy.hashes() {
            return Err(Failure::Restored { command: end });
        }
    }
    unreadable_types(&subject.service).map_or(Ok(passed), |text| Err(Failure::Type(text)))
}

/// A command got another result after its rollback. Returns whether the result also changes in
/// instances that have rolled nothing back, as it does with a clock.
fn varies<S: Service>(
    factory: &impl Fn() -> S,
    twin: &mut Subject<S>,
    entry: usize,
    command: &[u8],
    second: &Answer,
) -> bool {
    let in_copy = || twin.copy_to(factory(), 0).map(|mut copy| copy.execute(entry, command));
    let (one, other) = (in_copy(), in_copy());
    one != other || twin.execute(entry, command) == *second
}

/// Alternates the subject's role while its twin has none, so that results that depend on it differ.
fn check_role<S: Service>(subject: &mut Subject<S>, index: usize) -> Result<(), Failure> {
    let before = subject.state(index)?;
    let role = if index.is_multiple_of(8) { Role::Leader } else { Role::Follower };
    subject.service.role_changed(role);
    if subject.state(index)? == before { Ok(()) } else { Err(Failure::Role { command: index }) }
}

fn check_batch<S: Service>(
    subject: &mut Subject<S>,
    entry: usize,
    first: usize,
    commands: &[Vec<u8>],
) -> Result<(), Failure> {
    let before = subject.state(first)?;
    let batch = &commands[..commands.len().min(BATCH)];
    subject.begin();
    // The engine stops a batch at the first rejection.
    let _ = batch.iter().try_for_each(|command| subject.apply(entry, command).map(drop));
    subject.undo();
    if subject.state(first)? == before {
        Ok(())
    } else {
        Err(Failure::BatchTrace { first, count: batch.len() })
    }
}

/// Returns a new instance, restored from a snapshot of `subject`.
fn check_snapshot<S: Service>(
    factory: &impl Fn() -> S,
    subject: &Subject<S>,
    commands: usize,
    passed: &mut Passed,
) -> Result<Subject<S>, Failure> {
    let faults = subject.service.faults_in_use().unwrap_or_default();
    if let Some(text) = faults.unreadable.into_iter().chain(faults.incomplete).next() {
        return Err(Failure::Type(text));
    }
    let bytes = subject.snapshot(commands)?;
    passed.snapshot_bytes = bytes.len();
    for length in (0..8).map(|eighth| bytes.len() * eighth / 8) {
        let mut service = factory();
        service.set_version(subject.version());
        if length < bytes.len() && service.restore(&mut &bytes[..length]).is_ok() {
            return Err(Failure::CutSnapshot { length });
        }
    }
    let copy = subject.copy_to(factory(), commands)?;
    if copy.hashes() != subject.hashes() || copy.snapshot(commands)? != bytes {
        return Err(Failure::Restored { command: commands });
    }
    Ok(copy)
}

#[cfg(test)]
mod tests {
    use std::io::{self, Read, Write};

    use super::*;
    use crate::service::{Context, Rejection, Reply, StreamName};
    use quorate_base::types::Timestamp;

    /// A sum of the commands' lengths that breaks one rule.
    #[derive(Clone, Copy, PartialEq, Eq)]
    enum Fault {
        None,
        Address,
        Undo,
        UndoInBatch,
        Hash,
        Snapshot,
        Cut,
        /// Correct: a timer is due just after the rejected command.
        EarlyTimer,
        /// Correct: the rejected command publishes a rejection.
        Publishes,
        RandomMessage,
        RandomRejection,
        RandomEvent,
        RandomDueTime,
        RandomLateTimer,
        RoleInState,
    }

    struct Faulty {
        fault: Fault,
        sum: u64,
        before: u64,
        steps: u64,
        salt: u64,
    }

    impl Service for Faulty {
        fn name(&self) -> &'static str {
            "faulty"
        }
        fn begin(&mut self) {
            (self.before, self.steps) = (self.sum, 0);
        }
        fn keep(&mut self) {}
        fn roll_back(&mut self) {
            let keeps =
                self.fault == Fault::Undo || (self.fault == Fault::UndoInBatch && self.steps > 1);
            if !keeps {
                self.sum = self.before;
            }
        }
        fn apply(
            &mut self,
            context: &Context<'_>,
            command: &[u8],
            _: &mut Reply<'_>,
        ) -> Result<(), Rejection> {
            let after = |nanos| Timestamp(context.time.0 + nanos);
            let stream = context.identity().map_or(StreamName::public("all"), StreamName::private);
            match self.fault {
                Fault::Publishes => {
                    context.publish(stream, command)?;
                    context.publish_rejection(stream, b"rejected")?;
                }
                Fault::RandomMessage if stream.is_private() => {
                    context.publish(stream, &self.salt.to_le_bytes())?;
                }
                Fault::RandomRejection => {
                    context.publish_rejection(stream, &self.salt.to_le_bytes())?;
                }
                Fault::Address => self.sum += self.salt,
                Fault::EarlyTimer => context.schedule(1, after(500))?,
                Fault::RandomEvent => drop(context.emit(&self.salt.to_le_bytes())?),
                Fault::RandomDueTime => context.schedule(1, after(1_000_000_000 + self.salt))?,
                Fault::RandomLateTimer => context.schedule(1, after(1_000_000))?,
                _ => {}
            }
            self.sum += command.len() as u64;
            self.steps += 1;
            if command.len() == 5 { Err(Rejection(5)) } else { Ok(()) }
        }
        fn timer(&mut self, _: &Context<'_>, _: u64) -> Result<(), Rejection> {
            self.sum += if self.fault == Fault::RandomLateTimer { self.salt } else { 1 };
            Ok(())
        }
        fn role_changed(&mut self, _: Role) {
            self.sum += u64::from(self.fault == Fault::RoleInState);
        }
        fn query(&self, _: &[u8], _: &mut Reply<'_>) -> Result<(), Rejection> {
            Err(Rejection(1))
        }
        fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
            writer.write_all(&self.sum.to_le_bytes())
        }
        fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
            let mut bytes = [0; 8];
            match reader.read_exact(&mut bytes) {
                Err(_) if self.fault == Fault::Cut => {}
                result => result?,
            }
            self.sum = if self.fault == Fault::Snapshot { 0 } else { u64::from_le_bytes(bytes) };
            Ok(())
        }
        fn state_hash(&self) -> u64 {
            if self.fault == Fault::Hash { 0 } else { self.sum }
        }
    }

    fn judge(fault: Fault) -> Result<Passed, Failure> {
        let made = core::cell::Cell::new(0);
        let factory = || {
            made.set(made.get() + 1);
            Faulty { fault, sum: 0, before: 0, steps: 0, salt: made.get() }
        };
        let commands: Vec<Vec<u8>> = (1..20).map(|n| vec![0; n]).collect();
        check(factory, &commands)
    }

    #[test]
    fn each_rule_that_is_broken_is_named() {
        let passed = judge(Fault::None).expect("nothing is broken");
        assert_eq!((passed.applied, passed.rejected, passed.batches), (18, 1, 5));
        assert_eq!(judge(Fault::EarlyTimer), Ok(passed));
        assert_eq!(judge(Fault::Publishes), Ok(passed));
        let named = [
            (Fault::RandomMessage, Failure::Differs { command: 0 }),
            (Fault::RandomRejection, Failure::Differs { command: 4 }),
            (Fault::Address, Failure::Differs { command: 0 }),
            (Fault::Undo, Failure::BatchTrace { first: 0, count: 7 }),
            (Fault::UndoInBatch, Failure::BatchTrace { first: 0, count: 7 }),
            (Fault::Hash, Failure::BlindHash { command: 0 }),
            (Fault::Snapshot, Failure::Restored { command: 9 }),
            (Fault::Cut, Failure::CutSnapshot { length: 0 }),
            (Fault::RandomEvent, Failure::Differs { command: 0 }),
            (Fault::RandomDueTime, Failure::Differs { command: 0 }),
            (Fault::RandomLateTimer, Failure::Differs { command: 19 }),
            (Fault::RoleInState, Failure::Role { command: 0 }),
        ];
        for (fault, failure) in named {
            assert_eq!(judge(fault), Err(failure));
        }
    }
}
