//! The commands of the typed service. Each is a list of steps, and each step is one call of the library.

use quorate_base::prng::Prng;
use quorate_base::types::{Sequence, SessionId};
use quorate_machine::service::CloseReason;
use quorate_machine::typed::prelude::{Deserialize, Serialize};

/// The number of different keys. A map with half of them has several parts.
const KEYS: u64 = 240;
/// The number of different timers that commands set.
const TIMERS: u64 = 6;
/// A timer fails in one entry of this many.
const TIMER_FAILS_EVERY: u64 = 3;

#[derive(Serialize, Deserialize, Clone, Copy, Debug)]
pub(super) enum MapStep {
    Insert(u16, u64),
    Add(u16, u64),
    Remove(u16),
    Get(u16),
    /// Inserts the keys from the first number up to the second.
    Fill(u16, u16),
    /// Removes the keys that are multiples of this.
    Retain(u16),
    Page(Option<u16>, u8),
    Sum,
    Drain,
    Clear,
}

#[derive(Serialize, Deserialize, Clone, Copy, Debug)]
pub(super) enum QueueStep {
    Push(u64),
    /// Pushes the numbers below this.
    Fill(u64),
    Pop,
    Front,
    /// Removes the multiples of this.
    Retain(u64),
    Drain,
    Clear,
}

#[derive(Serialize, Deserialize, Clone, Copy, Debug)]
pub(super) enum Step {
    SetTotal(u64),
    /// Appends a note, and drops the oldest if there are more than [`NOTES_MAX`].
    Note(u8),
    Accounts(MapStep),
    Counters(MapStep),
    Names(MapStep),
    /// Reads the names from the first key up to the second, which may be lower.
    NameRange(u16, u16),
    NameEnds,
    Jobs(QueueStep),
    Schedule {
        id: u64,
        delay_ms: u64,
    },
    Cancel(u64),
    Emit(u8),
    Publish(u64),
    PublishRejection(u64),
    /// Emits an event that is too long. The engine rolls the transaction back at its end.
    Overflow,
    /// Returns an error.
    Fail,
}

pub(super) const NOTES_MAX: usize = 8;

/// The command of version 2. Version 1 has only the first variant.
#[derive(Serialize, Deserialize, Clone, Debug)]
pub(super) enum Command {
    Run(Vec<Step>),
    Archive(MapStep),
}

impl Command {
    pub(super) fn draw(random: &mut Prng) -> Self {
        if random.below(10) == 0 {
            return Self::Archive(MapStep::draw(random.below(KEYS) as u16, random));
        }
        // Steps often meet in one key or one collection, which the undo log treats specially.
        let key = random.below(KEYS) as u16;
        let favourite = random.below(Step::KINDS);
        let mut steps = Vec::new();
        for _ in 0..=random.below(8) {
            let kind = if random.below(2) == 0 { favourite } else { random.below(Step::KINDS) };
            steps.push(Step::draw(kind, key, random));
        }
        match random.below(16) {
            0..3 => steps.push(Step::Fail),
            3 => steps.insert(random.below(steps.len() as u64) as usize, Step::Overflow),
            _ => {}
        }
        Self::Run(steps)
    }
}

impl Step {
    const KINDS: u64 = 20;

    fn draw(kind: u64, key: u16, random: &mut Prng) -> Self {
        let key = if random.below(2) == 0 { key } else { random.below(KEYS) as u16 };
        match kind {
            0..4 => Self::Accounts(MapStep::draw(key, random)),
            4..6 => Self::Counters(MapStep::draw(key, random)),
            6..9 => Self::Names(MapStep::draw(key, random)),
            9..12 => Self::Jobs(QueueStep::draw(random)),
            12 => Self::SetTotal(random.below(4)),
            13 => Self::Note(random.next_u64() as u8),
            14 if random.below(3) == 0 => Self::NameEnds,
            14 => Self::NameRange(key, random.below(KEYS) as u16),
            15 => Self::Schedule { id: random.below(TIMERS), delay_ms: random.below(40) },
            16 => Self::Cancel(random.below(TIMERS)),
            17 => Self::Emit(random.next_u64() as u8),
            18 => Self::Publish(random.below(1000)),
            _ => Self::PublishRejection(random.below(1000)),
        }
    }

    /// What a timer does. It may fail after it has changed the state, published and emitted.
    pub(super) fn of_timer(id: u64, entry: Sequence) -> Vec<Self> {
        let mut steps = vec![
            Self::Jobs(QueueStep::Push(id)),
            Self::Accounts(MapStep::Add(id as u16, 1)),
            Self::Publish(id),
            Self::Emit(id as u8),
        ];
        if id == 0 {
            steps.push(Self::Schedule { id: TIMERS, delay_ms: 5 });
        }
        if entry.0.is_multiple_of(TIMER_FAILS_EVERY) {
            steps.push(Self::Overflow);
        }
        steps
    }

    pub(super) fn of_open(session: SessionId) -> Vec<Self> {
        vec![Self::Counters(MapStep::Insert((session.0 % KEYS) as u16, session.0))]
    }

    pub(super) fn of_close(session: SessionId, reason: CloseReason) -> Vec<Self> {
        vec![Self::Jobs(QueueStep::Push(session.0)), Self::Emit(reason as u8), Self::Publish(0)]
    }
}

impl MapStep {
    fn draw(key: u16, random: &mut Prng) -> Self {
        match random.below(64) {
            0..16 => Self::Insert(key, random.below(1000)),
            16..32 => Self::Add(key, random.below(1000)),
            32..44 => Self::Remove(key),
            44..49 => Self::Get(key),
            49..54 => Self::Fill(key, (key + random.below(60) as u16).min(KEYS as u16)),
            54 | 55 => Self::Retain(1 + random.below(5) as u16),
            56 => Self::Page(None, random.below(8) as u8),
            57..61 => Self::Page(Some(key), random.below(8) as u8),
            61 => Self::Sum,
            62 => Self::Drain,
            _ => Self::Clear,
        }
    }
}

impl QueueStep {
    fn draw(random: &mut Prng) -> Self {
        match random.below(32) {
            0..9 => Self::Push(random.below(1000)),
            9..12 => Self::Fill(random.below(24)),
            12..26 => Self::Pop,
            26..28 => Self::Front,
            28 | 29 => Self::Retain(1 + random.below(4)),
            30 => Self::Drain,
            _ => Self::Clear,
        }
    }
}
