//! The simulated service: a list of the applied commands, in order.
//!
//! Its replies give the checkers all they need. A command returns its index in the list. A query
//! returns the list's length and last command.

use core::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::sync::Arc;

use crate::campaigns::skipping::{POISON_TEXT, Poison};
use crate::features::Feature;
use crate::workload::counterparties::Counterparties;
use crate::workload::requests::Question;
use crate::workload::schema::Schema;
use crate::world::plan::Plan;
use quorate_base::frame::entry_id::EntryId;
use quorate_base::frame::output::{IdentityName, StreamName};
use quorate_base::limits::{LANE_PIECE_BYTES, MESSAGE_BYTES_MAX};
use quorate_base::types::{Nanos, Timestamp};
use quorate_machine::service::fix_acceptor::FixAcceptor;
use quorate_machine::service::hash::Fingerprint;
use quorate_machine::service::image::{read_start, read_words, write_start, write_words};
use quorate_machine::service::{Context, Rejection, Reply, Service, TextForm};
use quorate_replica::apply::current_entry;

const MAGIC: [u8; 4] = *b"QSIM";
const VERSION: u32 = 2;
/// Commands whose number is a multiple of this change the state and are then refused, to test rollback.
const REFUSED_EVERY: u64 = 13;
/// The rejection code of those commands.
pub(crate) const REFUSED: Rejection = Rejection(13);

/// In a run that publishes, a timer fails in one entry of this many.
const TIMER_FAILS_EVERY: u64 = 5;
/// In a run with long messages, one command in this many has them. A batch has at most one, and it
/// belongs to the private stream that a subscriber of all streams reads.
const LONG_EVERY: u64 = 60;

/// The owners of the private streams. A subscriber has the second. The other names have the first or the
/// last slot in the engine's table of streams, so they collide, and a search wraps around. The hash of a
/// name is part of the state hash, and therefore never changes.
const OWNERS: [&str; 5] = ["s112090", "b", "s50285", "s193821", "s69625"];

/// A pending timer. A timer that precedes another one by this order fires first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Pending {
    due: Timestamp,
    /// The number of applied commands when it was scheduled, or 0 if it comes from a snapshot.
    scheduled_at: usize,
}

/// The service state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ledger {
    entries: Vec<u64>,
    hash: u64,
    before: (usize, u64),
    /// Pending timers, by id.
    pending: BTreeMap<u64, Pending>,
    pending_before: BTreeMap<u64, Pending>,
    /// The latest scheduling of a timer that has fired. The leader knew all earlier ones.
    known_to_leader: usize,
    /// The number of fired timers. `wrong` is the first that fired when not pending, due or next.
    fired: u64,
    wrong: Option<(u64, Timestamp)>,
    /// The events whose result has arrived, and the first that had two.
    results: BTreeSet<u64>,
    answered_twice: Option<u64>,
    /// Whether the service uses timers and events.
    effects: bool,
    /// The events of every command, or 0 if only some commands emit one.
    event_burst: u64,
    /// Whether it publishes each command on [`Ledger::ALL`] and on a private stream.
    publishes: bool,
    has_long_messages: bool,
    /// See [`Ledger::padding`].
    padding_bytes: usize,
    /// The bytes that a snapshot has after the state, in place of a larger one.
    ballast_bytes: usize,
    schema: Option<&'static Schema>,
    counterparties: Option<Counterparties>,
    /// Mixed into the state hash. A nonzero value simulates divergence.
    twist: Arc<AtomicU64>,
    /// The newest version that this build runs, and the one in force. Version 2 hashes commands
    /// differently, and its snapshots have one more word.
    build: u32,
    in_force: u32,
    /// The number of applied commands at the upgrade to version 2.
    inherited: u64,
    poison: Arc<Poison>,
    /// The entry of the poisoned command, once it is applied. The caller turns that into a panic.
    met_poison: Option<EntryId>,
}

impl Ledger {
    /// The public stream of all commands.
    pub(crate) const ALL: StreamName = StreamName::public("all");

    /// An empty ledger, whose state hash diverges once `twist` is nonzero.
    pub(crate) fn of(plan: &Plan, twist: Arc<AtomicU64>, build: u32) -> Self {
        let effects = plan.uses(Feature::Effects);
        let publishes = plan.uses(Feature::Publishing);
        let padding_bytes = plan.load.padding_bytes;
        let is_large = plan.uses(Feature::LargeSnapshots);
        let pieces = if is_large { plan.pick("snapshot-pieces", &[1, 2, 5]) } else { 0 };
        Self {
            effects,
            event_burst: plan.load.event_burst,
            publishes,
            has_long_messages: plan.has_long_messages(),
            padding_bytes,
            ballast_bytes: pieces * LANE_PIECE_BYTES as usize,
            schema: plan.uses(Feature::Schema).then(|| Schema::of_build(build)),
            counterparties: plan.uses(Feature::FixSessions).then(Counterparties::default),
            twist,
            build,
            in_force: build,
            ..Self::default()
        }
    }

    /// The same ledger in a build that has a defect.
    pub(crate) fn poisoned(self, poison: &Arc<Poison>) -> Self {
        Self { poison: Arc::clone(poison), ..self }
    }

    pub(crate) const fn counterparties(&self) -> Option<&Counterparties> {
        self.counterparties.as_ref()
    }

    pub(crate) const fn met_poison(&self) -> Option<EntryId> {
        self.met_poison
    }

    /// The private stream of the command with this number.
    pub(crate) fn private(number: u64) -> StreamName {
        let owner = OWNERS[(number % OWNERS.len() as u64) as usize];
        StreamName::private(IdentityName::parse(owner.as_bytes()).expect("a valid name"))
    }

    /// Encodes a command's index and number, with padding whose length depends on the number.
    fn message(place: usize, number: u64, may_be_long: bool) -> Vec<u8> {
        let mut message = [(place as u64).to_le_bytes(), number.to_le_bytes()].concat();
        let is_long = may_be_long && number % LONG_EVERY == 1;
        let usual = message.len() + (number % 61) as usize;
        message.resize(if is_long { MESSAGE_BYTES_MAX } else { usual }, number as u8);
        message
    }

    /// Decodes the index and number of a message, if all its bytes are right.
    pub(crate) fn parse_message(message: &[u8]) -> Option<(usize, u64)> {
        let (place, number) = (Self::number(message)? as usize, Self::number(message.get(8..)?)?);
        let is_long = message.len() == MESSAGE_BYTES_MAX;
        (message == Self::message(place, number, is_long)).then_some((place, number))
    }

    /// The applied commands, in order.
    pub(crate) fn entries(&self) -> &[u64] {
        &self.entries
    }

    /// The first timer that fired when it was not pending, due or next, and the time.
    pub(crate) fn wrong(&self) -> Option<(u64, Timestamp)> {
        self.wrong
    }

    /// The number of fired timers.
    pub(crate) fn fired(&self) -> u64 {
        self.fired
    }

    pub(crate) fn pending_timers(&self) -> u64 {
        self.pending.len() as u64
    }

    /// The bytes that follow the place in the reply to a command: fewer than `bound`, and often none.
    pub(crate) fn padding(number: u64, bound: usize) -> usize {
        let hash = Fingerprint::new(number).finish() as usize;
        if hash.is_multiple_of(4) { 0 } else { (hash >> 8) % bound.max(1) }
    }

    /// The number of results of calls.
    pub(crate) fn results(&self) -> u64 {
        self.results.len() as u64
    }

    pub(crate) const fn answered_twice(&self) -> Option<u64> {
        self.answered_twice
    }

    /// Depending on the command's number: schedules a timer, moves or cancels one, or emits an event.
    fn use_effects(&mut self, context: &Context<'_>, number: u64) -> Result<(), Rejection> {
        let after = Nanos::MILLISECOND * (1 + number * 7 % 300);
        let due = Timestamp(context.time.0 + after);
        let timer = Pending { due, scheduled_at: self.entries.len() };
        for _ in 0..self.event_burst {
            context.emit(&number.to_le_bytes())?;
        }
        let last = self.pending.last_key_value().map(|(id, _)| *id);
        match (number % 4, last) {
            (0, _) => {
                context.schedule(number, due)?;
                self.pending.insert(number, timer);
            }
            (1, Some(id)) => {
                context.schedule(id, due)?;
                self.pending.insert(id, timer);
            }
            (2, Some(id)) => {
                context.cancel(id)?;
                self.pending.remove(&id);
            }
            _ if self.event_burst > 0 => {}
            _ => {
                context.emit(&number.to_le_bytes())?;
            }
        }
        Ok(())
    }

    /// Whether the leader has passed over a timer that precedes `fired`. It cannot know one whose command
    /// it has not applied yet. The engine postpones a timer that fails, which then has another due time.
    fn is_out_of_turn(&self, context: &Context<'_>, fired: Pending) -> bool {
        self.pending.iter().any(|(id, other)| {
            *other < fired
                && other.scheduled_at < self.known_to_leader
                && context.scheduled(*id) == Some(other.due)
        })
    }

    /// Whether the command with this number is one that the service refuses.
    pub(crate) fn refuses(number: u64) -> bool {
        (number & 0xFFFF_FFFF).is_multiple_of(REFUSED_EVERY)
    }

    /// The number of a command, in its first bytes.
    pub(crate) fn number(command: &[u8]) -> Option<u64> {
        command.first_chunk().map(|bytes| u64::from_le_bytes(*bytes))
    }
}

impl Service for Ledger {
    fn name(&self) -> &'static str {
        "ledger"
    }
    fn version(&self) -> u32 {
        self.build
    }
    fn versions(&self) -> core::ops::RangeInclusive<u32> {
        1..=self.build
    }
    fn text_form(&self) -> Option<&dyn TextForm> {
        self.schema.map(|schema| schema as &dyn TextForm)
    }
    fn as_fix_acceptor(&mut self) -> Option<&mut dyn FixAcceptor> {
        self.counterparties.as_mut().map(|it| it as &mut dyn FixAcceptor)
    }
    fn set_version(&mut self, version: u32) {
        self.in_force = version;
    }
    fn upgrade(&mut self, context: &Context<'_>, _from: u32) {
        self.inherited = self.entries.len() as u64;
        self.hash = Fingerprint::new(self.hash).word(context.sequence.0).finish();
    }
    fn begin(&mut self) {
        self.before = (self.entries.len(), self.hash);
        self.pending_before.clone_from(&self.pending);
    }
    fn keep(&mut self) {
        self.begin();
    }
    fn roll_back(&mut self) {
        let (length, hash) = self.before;
        self.entries.truncate(length);
        self.hash = hash;
        self.pending.clone_from(&self.pending_before);
    }
    fn apply(
        &mut self,
        context: &Context<'_>,
        command: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        let number = Self::number(command).ok_or(REFUSED)?;
        // The result of a call has no session, and is the number of its event.
        if self.effects && context.session.0 == 0 {
            if !self.results.insert(number) {
                self.answered_twice.get_or_insert(number);
            }
            self.hash = Fingerprint::new(self.hash).word(number).finish();
            return Ok(());
        }
        crate::faults::slow_commands::spend(number);
        if self.poison.is(self.entries.len(), number) {
            if self.poison.unwinds() {
                // Nothing of this may remain.
                self.entries.push(number);
                let _ = context.publish(Self::ALL, b"before a panic");
                self.poison.note_unwinding(current_entry::get());
                std::panic::resume_unwind(Box::new(POISON_TEXT));
            }
            self.met_poison = current_entry::get();
        }
        reply.write(&(self.entries.len() as u64).to_le_bytes())?;
        reply.write(&vec![number as u8; Self::padding(number, self.padding_bytes)])?;
        if self.publishes {
            let message = Self::message(self.entries.len(), number, self.has_long_messages);
            context.publish(Self::ALL, &message)?;
            context.publish(Self::private(number), &message)?;
        }
        self.entries.push(number);
        let hashed = if context.version() > 1 { !number } else { number };
        self.hash = Fingerprint::new(self.hash).word(hashed).finish();
        if self.effects {
            self.use_effects(context, number)?;
        }
        if Self::refuses(number) { Err(REFUSED) } else { Ok(()) }
    }
    /// Emits an event, and records a violation unless the timer is pending, due and next.
    fn timer(&mut self, context: &Context<'_>, id: u64) -> Result<(), Rejection> {
        context.emit(&id.to_le_bytes())?;
        if self.publishes && context.sequence.0.is_multiple_of(TIMER_FAILS_EVERY) {
            // It is no message of a command, so a subscriber that gets it reports that.
            context.publish(Self::ALL, b"failed timer")?;
            return Err(REFUSED);
        }
        let timer = self.pending.remove(&id);
        self.known_to_leader = self.known_to_leader.max(timer.map_or(0, |it| it.scheduled_at));
        if timer.is_none_or(|it| it.due > context.time || self.is_out_of_turn(context, it)) {
            self.wrong = self.wrong.or(Some((id, context.time)));
        }
        self.fired += 1;
        self.hash = Fingerprint::new(self.hash).word(id).word(context.time.0).finish();
        Ok(())
    }
    fn query(&self, request: &[u8], reply: &mut Reply<'_>) -> Result<(), Rejection> {
        reply.write(&(self.entries.len() as u64).to_le_bytes())?;
        reply.write(&vec![self.entries.len() as u8; Question::decode(request).padding])?;
        reply.write(&self.entries.last().copied().unwrap_or(0).to_le_bytes())
    }
    fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        write_start(writer, MAGIC, VERSION)?;
        if self.in_force > 1 {
            write_words(writer, &[self.inherited])?;
        }
        write_words(writer, &[self.entries.len() as u64, self.hash])?;
        write_words(writer, &self.entries)?;
        if self.effects {
            write_words(writer, &[self.results()])?;
            self.results.iter().try_for_each(|number| write_words(writer, &[*number]))?;
        }
        write_words(writer, &[self.fired, self.pending.len() as u64])?;
        self.pending.iter().try_for_each(|(id, it)| write_words(writer, &[*id, it.due.0]))?;
        self.counterparties.iter().try_for_each(|it| it.write(writer))?;
        writer.write_all(&vec![self.hash as u8; self.ballast_bytes])
    }
    fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        read_start(reader, MAGIC, VERSION)?;
        let [inherited] = if self.in_force > 1 { read_words(reader)? } else { [0] };
        let [count, hash] = read_words(reader)?;
        let mut entries = Vec::new();
        for _ in 0..count {
            let [number] = read_words(reader)?;
            entries.push(number);
        }
        let [result_count] = if self.effects { read_words(reader)? } else { [0] };
        let results = (0..result_count).map(|_| read_words(reader).map(|[number]| number));
        let results = results.collect::<io::Result<_>>()?;
        let [fired, pending_count] = read_words(reader)?;
        let mut pending = BTreeMap::new();
        for _ in 0..pending_count {
            let [id, due] = read_words(reader)?;
            pending.insert(id, Pending { due: Timestamp(due), scheduled_at: 0 });
        }
        self.counterparties.iter_mut().try_for_each(|it| it.read(reader))?;
        let mut ballast = vec![0; self.ballast_bytes];
        reader.read_exact(&mut ballast)?;
        let before = core::mem::take(self);
        *self = Self { entries, hash, pending, fired, wrong: None, results, inherited, ..before };
        self.known_to_leader = 0;
        self.begin();
        Ok(())
    }
    fn state_hash(&self) -> u64 {
        let fix_calls = self.counterparties.as_ref().map_or(0, |it| it.calls);
        Fingerprint::new(self.hash ^ fix_calls ^ self.inherited ^ self.twist.load(Relaxed))
            .word(self.entries.len() as u64)
            .finish()
    }
}
