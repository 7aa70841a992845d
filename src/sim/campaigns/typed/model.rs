//! What the typed service must do, on the standard library's collections. It reads only the log, and
//! rolls back by keeping a copy.

use std::collections::{BTreeMap, VecDeque};

use zerocopy::FromBytes;

use super::contents::{Contents, Held, digest};
use super::steps::{Command, MapStep, NOTES_MAX, QueueStep, Step};
use super::witness::Call;
use quorate_base::frame::payload::{
    CommandPrefix, GroupSetting, SessionClose, SessionOpen, TermStart, TimerFired, batch_items,
};
use quorate_base::frame::versions::SETTING_SERVICE_VERSION;
use quorate_base::frame::{FrameHeader, Kind};
use quorate_base::types::{Nanos, Sequence, SessionId};
use quorate_machine::service::timers::TIMER_RETRY_NS;
use quorate_machine::service::{CloseReason, Rejection};
use quorate_machine::typed::{MACHINE_ERROR, Message, UNKNOWN_MESSAGE};

/// The results of one entry, and the state after it.
pub(super) struct Expected {
    pub(super) calls: Vec<Call>,
    pub(super) contents: Contents,
    /// The due time of each pending timer.
    pub(super) timers: BTreeMap<u64, u64>,
    /// The numbers of all events and messages so far.
    pub(super) events: u64,
    pub(super) messages: u64,
}

type Table = BTreeMap<u16, Held>;

/// All that a rollback undoes.
#[derive(Clone, Default)]
struct Data {
    total: u64,
    notes: VecDeque<u8>,
    counters: Table,
    names: Table,
    jobs: VecDeque<u64>,
    accounts: Table,
    archive: Table,
    /// By id: the number of the call that has set the timer, and its due time.
    timers: BTreeMap<u64, (u64, u64)>,
    schedules: u64,
    events: Vec<u8>,
    messages: u64,
}

#[derive(Default)]
pub(super) struct Model {
    data: Data,
    version: u32,
    entry: Sequence,
    time_ns: u64,
    /// By open session: its nonce and its last command.
    sessions: BTreeMap<SessionId, (u64, u64)>,
    /// The messages that the current entry publishes if it is rolled back.
    rejections: u64,
}

pub(super) fn read<T: FromBytes>(payload: &[u8]) -> T {
    let Ok((record, _)) = T::read_from_prefix(payload) else { unreachable!("a leader wrote it") };
    record
}

pub(super) fn encoded(message: &impl Message) -> Vec<u8> {
    let mut bytes = Vec::new();
    message.encode(&mut bytes).expect("a vector has room");
    bytes
}

impl Model {
    /// The bytes of the event with this number, counted from 1.
    pub(super) fn event(&self, number: u64) -> Vec<u8> {
        encoded(&vec![self.data.events[number as usize - 1]])
    }

    pub(super) fn is_open(&self, session: SessionId) -> bool {
        self.sessions.contains_key(&session)
    }

    pub(super) fn apply(&mut self, header: &FrameHeader, payload: &[u8]) -> Expected {
        self.entry = header.sequence();
        self.time_ns = self.time_ns.max(header.timestamp().0);
        self.rejections = 0;
        let calls = match header.kind() {
            Some(Kind::TermStart) => self.raise(read::<TermStart>(payload).service_version.get()),
            Some(Kind::GroupSetting) => self.set(&read(payload)),
            Some(Kind::SessionOpen) => self.open(&read(payload)),
            Some(Kind::SessionClose) => self.close(&read(payload)),
            Some(Kind::Timer) => self.fire(&read(payload)),
            Some(kind @ (Kind::Command | Kind::CommandBatch)) => self.request(kind, payload),
            _ => Vec::new(),
        };
        let data = &self.data;
        Expected {
            calls,
            contents: [
                digest([data.total]),
                digest(&data.notes),
                digest(&data.counters),
                digest(&data.names),
                digest(&data.jobs),
                digest(&data.accounts),
                digest(&data.archive),
            ],
            timers: data.timers.iter().map(|(id, (_, due))| (*id, *due)).collect(),
            events: data.events.len() as u64,
            messages: data.messages,
        }
    }

    fn set(&mut self, setting: &GroupSetting) -> Vec<Call> {
        if setting.key.get() != SETTING_SERVICE_VERSION {
            return Vec::new();
        }
        self.raise(setting.value.get() as u32)
    }

    fn raise(&mut self, version: u32) -> Vec<Call> {
        let before = self.version;
        self.version = before.max(version);
        // The first entry states the version, and upgrades nothing.
        if before == 0 || before == self.version {
            return Vec::new();
        }
        self.data.archive.append(&mut self.data.counters);
        self.hook(&[])
    }

    fn open(&mut self, open: &SessionOpen) -> Vec<Call> {
        if self.sessions.values().any(|(nonce, _)| *nonce == open.nonce.get()) {
            return Vec::new();
        }
        let session = SessionId(self.entry.0);
        self.sessions.insert(session, (open.nonce.get(), 0));
        self.hook(&Step::of_open(session))
    }

    fn close(&mut self, close: &SessionClose) -> Vec<Call> {
        let session = SessionId(close.session.get());
        let reason = CloseReason::from_u8(close.reason).expect("a leader has written it");
        match self.sessions.remove(&session) {
            Some(_) => self.hook(&Step::of_close(session, reason)),
            None => Vec::new(),
        }
    }

    fn hook(&mut self, steps: &[Step]) -> Vec<Call> {
        vec![(self.run(steps).0, Vec::new())]
    }

    fn fire(&mut self, fired: &TimerFired) -> Vec<Call> {
        let id = fired.id.get();
        let is_meant = |(schedule, due): &(u64, u64)| {
            *schedule == fired.schedule.get() && *due <= self.time_ns
        };
        if !self.data.timers.get(&id).is_some_and(is_meant) {
            return Vec::new();
        }
        let before = self.data.clone();
        self.data.timers.remove(&id);
        let calls = self.hook(&Step::of_timer(id, self.entry));
        if calls[0].0.is_err() {
            self.roll_back(before);
            self.schedule(id, TIMER_RETRY_NS);
        }
        calls
    }

    fn request(&mut self, kind: Kind, payload: &[u8]) -> Vec<Call> {
        let (prefix, body) = CommandPrefix::read_from_prefix(payload).expect("a leader's entry");
        match self.sessions.get_mut(&SessionId(prefix.session.get())) {
            Some((_, last)) if *last + 1 == prefix.client_sequence.get() => *last += 1,
            _ => return Vec::new(),
        }
        let commands =
            if kind == Kind::Command { vec![body] } else { batch_items(body).flatten().collect() };
        let before = self.data.clone();
        let mut calls = Vec::new();
        for command in commands {
            let call = self.command(&Command::decode(command).expect("a client has encoded it"));
            let has_failed = call.0.is_err();
            calls.push(call);
            if has_failed {
                self.roll_back(before);
                break;
            }
        }
        calls
    }

    fn roll_back(&mut self, before: Data) {
        self.data = before;
        self.data.messages += self.rejections;
    }

    fn command(&mut self, command: &Command) -> Call {
        match command {
            Command::Run(steps) => self.run(steps),
            Command::Archive(_) if self.version < 2 => (Err(UNKNOWN_MESSAGE), Vec::new()),
            Command::Archive(step) => {
                (Ok(()), encoded(&vec![step_table(&mut self.data.archive, *step, None)]))
            }
        }
    }

    fn schedule(&mut self, id: u64, delay_ns: u64) {
        self.data.schedules += 1;
        self.data.timers.insert(id, (self.data.schedules, self.time_ns + delay_ns));
    }

    fn run(&mut self, steps: &[Step]) -> Call {
        let opened = (self.version >= 2).then_some(self.entry.0);
        let mut results = Vec::new();
        let mut has_overflowed = false;
        for &step in steps {
            let data = &mut self.data;
            match step {
                Step::SetTotal(total) => data.total = total,
                Step::Note(note) => {
                    if data.notes.len() == NOTES_MAX {
                        data.notes.pop_front();
                    }
                    data.notes.push_back(note);
                }
                Step::Accounts(step) => results.push(step_table(&mut data.accounts, step, opened)),
                Step::Counters(step) => results.push(step_table(&mut data.counters, step, None)),
                Step::Names(step) => results.push(step_table(&mut data.names, step, None)),
                Step::NameRange(from, to) => {
                    let names = data.names.iter().filter(|(key, _)| (from..to).contains(key));
                    results.push(digest(names));
                }
                Step::NameEnds => {
                    results
                        .push(digest(data.names.iter().take(1).chain(data.names.last_key_value())));
                }
                Step::Jobs(step) => results.push(step_queue(&mut data.jobs, step)),
                Step::Schedule { id, delay_ms } => self.schedule(id, delay_ms * Nanos::MILLISECOND),
                Step::Cancel(id) => results.push(digest(data.timers.remove(&id).map(|it| it.1))),
                Step::Emit(event) => data.events.push(event),
                Step::Publish(_) => {
                    data.messages += 1;
                    results.push(data.messages);
                }
                Step::PublishRejection(_) => self.rejections += 1,
                Step::Overflow => has_overflowed = true,
                Step::Fail => return (Err(MACHINE_ERROR), encoded(&results)),
            }
        }
        if has_overflowed {
            return (Err(Rejection::EVENT_TOO_LONG), Vec::new());
        }
        (Ok(()), encoded(&results))
    }
}

/// New values get `opened`.
fn step_table(table: &mut Table, step: MapStep, opened: Option<u64>) -> u64 {
    match step {
        MapStep::Insert(key, amount) => _ = table.insert(key, (amount, opened)),
        MapStep::Add(key, amount) => {
            return table.get_mut(&key).map(|held| held.0 += amount).is_some().into();
        }
        MapStep::Remove(key) => return digest(table.remove(&key)),
        MapStep::Get(key) => return digest(table.get(&key)) ^ u64::from(table.contains_key(&key)),
        MapStep::Fill(from, to) => table.extend((from..to).map(|key| (key, (key.into(), opened)))),
        MapStep::Retain(divisor) => table.retain(|key, _| !key.is_multiple_of(divisor)),
        MapStep::Page(after, limit) => {
            return digest(table.iter().filter(|(key, _)| Some(**key) > after).take(limit.into()));
        }
        MapStep::Sum => {
            let amounts = || table.values().map(|held| i128::from(held.0));
            return digest([amounts().sum::<i128>(), amounts().map(|amount| amount % 2).sum()]);
        }
        MapStep::Drain => return digest(core::mem::take(table)),
        MapStep::Clear => table.clear(),
    }
    table.len() as u64
}

fn step_queue(jobs: &mut VecDeque<u64>, step: QueueStep) -> u64 {
    match step {
        QueueStep::Push(number) => jobs.push_back(number),
        QueueStep::Fill(count) => jobs.extend(0..count),
        QueueStep::Pop => return digest(jobs.pop_front()),
        QueueStep::Front => return digest(jobs.front()),
        QueueStep::Retain(divisor) => jobs.retain(|number| !number.is_multiple_of(divisor)),
        QueueStep::Drain => return digest(core::mem::take(jobs)),
        QueueStep::Clear => jobs.clear(),
    }
    jobs.len() as u64
}
