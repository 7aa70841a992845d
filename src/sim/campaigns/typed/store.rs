//! The typed service, in two builds. The second adds a stored field, a collection and a command.

use super::contents::{Contents, Held, digest};
use super::steps::{Command, MapStep, NOTES_MAX, QueueStep, Step};
use quorate_base::limits::EVENT_BYTES_MAX;
use quorate_machine::service::Context;
use quorate_machine::typed::Value;
use quorate_machine::typed::prelude::*;

pub(super) const FEED: TypedStream<u64> = TypedStream::public("feed");

/// Memory that is not stored. Large values make a collection split after dozens of items, and not
/// after thousands.
#[derive(Clone)]
struct Ballast<const BYTES: usize>(#[allow(dead_code)] [u8; BYTES]);

impl<const BYTES: usize> Default for Ballast<BYTES> {
    fn default() -> Self {
        Self([0; BYTES])
    }
}

#[derive(Serialize, Deserialize, Clone)]
struct Job {
    number: u64,
    #[serde(skip)]
    _ballast: Ballast<2048>,
}

impl Job {
    fn new(number: u64) -> Self {
        Self { number, _ballast: Ballast::default() }
    }
}

trait Key: Value {
    fn of(number: u16) -> Self;
    fn number(&self) -> u16;
}

impl Key for u16 {
    fn of(number: u16) -> Self {
        number
    }
    fn number(&self) -> u16 {
        *self
    }
}

/// It sorts as its number does.
impl Key for String {
    fn of(number: u16) -> Self {
        format!("{number:03}")
    }
    fn number(&self) -> u16 {
        self.parse().expect("every key is a number")
    }
}

trait Amount: Value {
    fn new(context: &Context<'_>, amount: u64) -> Self;
    fn add(&mut self, amount: u64);
    fn held(&self) -> Held;
}

impl Amount for u64 {
    fn new(_: &Context<'_>, amount: u64) -> Self {
        amount
    }
    fn add(&mut self, amount: u64) {
        *self += amount;
    }
    fn held(&self) -> Held {
        (*self, None)
    }
}

impl Amount for Vec<u64> {
    fn new(_: &Context<'_>, amount: u64) -> Self {
        vec![amount]
    }
    fn add(&mut self, amount: u64) {
        self.push(amount);
    }
    fn held(&self) -> Held {
        (self.iter().sum(), None)
    }
}

fn entries<'a, K: Key, V: Amount>(entries: impl IntoIterator<Item = (&'a K, &'a V)>) -> u64 {
    digest(entries.into_iter().map(|(key, value)| (key.number(), value.held())))
}

/// Both kinds of map have the same methods, but no trait for them.
macro_rules! map_step {
    ($name:ident, $map:ident) => {
        fn $name<K: Key + Ord + core::hash::Hash, V: Amount>(
            map: &mut $map<K, V>,
            context: &Context<'_>,
            step: MapStep,
        ) -> u64 {
            let amount_of = |value: Option<&V>| digest(value.map(V::held));
            match step {
                MapStep::Insert(key, amount) => map.insert(K::of(key), V::new(context, amount)),
                MapStep::Add(key, amount) => {
                    return map.update_by(&K::of(key), |value| value.add(amount)).is_some().into();
                }
                MapStep::Remove(key) => return amount_of(map.remove_by(&K::of(key)).as_ref()),
                MapStep::Get(key) => {
                    let key = K::of(key);
                    return amount_of(map.get(&key)) ^ u64::from(map.contains_key(&key));
                }
                MapStep::Fill(from, to) => {
                    map.extend((from..to).map(|key| (K::of(key), V::new(context, key.into()))));
                }
                MapStep::Retain(divisor) => {
                    map.retain(|key, _| !key.number().is_multiple_of(divisor))
                }
                MapStep::Page(after, limit) => {
                    return entries(map.page(after.map(K::of).as_ref(), limit.into()));
                }
                MapStep::Sum => {
                    let odd = map.count(|_, value| value.held().0 % 2 == 1);
                    return digest([map.sum(|_, value| value.held().0), odd as i128]);
                }
                MapStep::Drain => {
                    return digest(map.drain().map(|(key, value)| (key.number(), value.held())));
                }
                MapStep::Clear => map.clear(),
            }
            map.len() as u64
        }
    };
}

map_step!(step_map, Map);
map_step!(step_ordered_map, OrderedMap);

fn step_queue(jobs: &mut Queue<Job>, step: QueueStep) -> u64 {
    match step {
        QueueStep::Push(number) => jobs.push_back(Job::new(number)),
        QueueStep::Fill(count) => jobs.extend((0..count).map(Job::new)),
        QueueStep::Pop => return digest(jobs.pop_front().map(|job| job.number)),
        QueueStep::Front => return digest(jobs.front().map(|job| job.number)),
        QueueStep::Retain(divisor) => jobs.retain(|job| !job.number.is_multiple_of(divisor)),
        QueueStep::Drain => return digest(jobs.drain().map(|job| job.number)),
        QueueStep::Clear => jobs.clear(),
    }
    jobs.len() as u64
}

state! {
    /// What both builds have.
    struct Common {
        total: Cell<u64>,
        notes: Cell<Vec<u8>>,
        counters: Map<u16, u64>,
        names: OrderedMap<String, Vec<u64>>,
        jobs: Queue<Job>,
    }
}

impl Common {
    /// Returns the result of each step. The error has the results before [`Step::Fail`].
    fn run<M: Machine<Event = Vec<u8>>>(
        &mut self,
        accounts: &mut Map<u16, impl Amount>,
        cx: &mut Cx<'_, M>,
        steps: &[Step],
    ) -> Result<Vec<u64>, Vec<u64>> {
        let mut results = Vec::new();
        for &step in steps {
            match step {
                Step::SetTotal(total) => self.total.set(total),
                Step::Note(note) => self.notes.update(|notes| {
                    notes.push(note);
                    notes.drain(..notes.len().saturating_sub(NOTES_MAX));
                }),
                Step::Accounts(step) => results.push(step_map(accounts, cx, step)),
                Step::Counters(step) => results.push(step_map(&mut self.counters, cx, step)),
                Step::Names(step) => results.push(step_ordered_map(&mut self.names, cx, step)),
                Step::NameRange(from, to) => {
                    results.push(entries(self.names.range(String::of(from)..String::of(to))));
                }
                Step::NameEnds => {
                    let ends = [self.names.first_key_value(), self.names.last_key_value()];
                    results.push(entries(ends.into_iter().flatten()));
                }
                Step::Jobs(step) => results.push(step_queue(&mut self.jobs, step)),
                Step::Schedule { id, delay_ms } => cx.schedule(id, Duration::from_millis(delay_ms)),
                Step::Cancel(id) => {
                    results.push(digest(cx.scheduled(id).map(|due| due.0)));
                    cx.cancel(id);
                }
                Step::Emit(event) => cx.emit(&vec![event]),
                Step::Publish(message) => {
                    FEED.publish(cx, &message);
                    results.push(cx.last_published(FEED.name()));
                }
                Step::PublishRejection(message) => FEED.publish_rejection(cx, &message),
                Step::Overflow => cx.emit(&vec![0; EVENT_BYTES_MAX]),
                Step::Fail => return Err(results),
            }
        }
        Ok(results)
    }

    fn contents(&self, accounts: u64, archive: u64) -> Contents {
        [
            digest([self.total.get()]),
            digest(self.notes.get()),
            entries(self.counters.iter()),
            entries(self.names.iter()),
            digest(self.jobs.iter().map(|job| job.number)),
            accounts,
            archive,
        ]
    }
}

/// The part of [`Machine`] that both builds share.
macro_rules! shared_rules {
    () => {
        const NAME: &'static str = "store";
        type Reply = Vec<u64>;
        type Error = Vec<u64>;
        type Query = ();
        type Answer = Contents;
        type Event = Vec<u8>;

        fn timer(&mut self, cx: &mut Cx<'_, Self>, id: u64) {
            let _ = self.common.run(&mut self.accounts, cx, &Step::of_timer(id, cx.sequence));
        }
        fn session_opened(&mut self, cx: &mut Cx<'_, Self>) {
            let _ = self.common.run(&mut self.accounts, cx, &Step::of_open(cx.session));
        }
        fn session_closed(&mut self, cx: &mut Cx<'_, Self>, reason: CloseReason) {
            let _ = self.common.run(&mut self.accounts, cx, &Step::of_close(cx.session, reason));
        }
        fn declare(types: &mut Types) {
            FEED.declare(types);
        }
    };
}

pub(super) mod old {
    #[allow(clippy::wildcard_imports)] // the two builds are one module, but for their names
    use super::*;

    #[derive(Serialize, Deserialize, Clone)]
    struct Account {
        amount: u64,
        #[serde(skip)]
        _ballast: Ballast<1024>,
    }

    impl Amount for Account {
        fn new(_: &Context<'_>, amount: u64) -> Self {
            Self { amount, _ballast: Ballast::default() }
        }
        fn add(&mut self, amount: u64) {
            self.amount += amount;
        }
        fn held(&self) -> Held {
            (self.amount, None)
        }
    }

    #[derive(Serialize, Deserialize)]
    pub(in super::super) enum Command {
        Run(Vec<Step>),
    }

    state! {
        pub(in super::super) struct Store {
            common: Common,
            accounts: Map<u16, Account>,
        }
    }

    impl Machine for Store {
        shared_rules!();
        type Command = Command;

        fn apply(&mut self, cx: &mut Cx<'_, Self>, command: Command) -> Result<Vec<u64>, Vec<u64>> {
            let Command::Run(steps) = command;
            self.common.run(&mut self.accounts, cx, &steps)
        }
        fn query(&self, (): ()) -> Contents {
            self.common.contents(entries(self.accounts.iter()), digest::<()>([]))
        }
    }
}

#[derive(Serialize, Deserialize, Clone)]
struct Account {
    amount: u64,
    opened: Since<2, u64>,
    #[serde(skip)]
    _ballast: Ballast<1024>,
}

impl Amount for Account {
    fn new(context: &Context<'_>, amount: u64) -> Self {
        let opened = Since::new(context, context.sequence.0);
        Self { amount, opened, _ballast: Ballast::default() }
    }
    fn add(&mut self, amount: u64) {
        self.amount += amount;
    }
    fn held(&self) -> Held {
        (self.amount, self.opened.get().copied())
    }
}

state! {
    pub(super) struct Store {
        archive: OrderedMap<u16, u64>,
        accounts: Map<u16, Account>,
        common: Common,
    }
}

impl Machine for Store {
    shared_rules!();
    const VERSIONS: RangeInclusive<u32> = 1..=2;
    type Command = Command;

    fn apply(&mut self, cx: &mut Cx<'_, Self>, command: Command) -> Result<Vec<u64>, Vec<u64>> {
        match command {
            Command::Run(steps) => self.common.run(&mut self.accounts, cx, &steps),
            Command::Archive(step) => Ok(vec![step_ordered_map(&mut self.archive, cx, step)]),
        }
    }
    fn query(&self, (): ()) -> Contents {
        self.common.contents(entries(self.accounts.iter()), entries(self.archive.iter()))
    }
    fn introduced_in(command: &Command) -> u32 {
        if matches!(command, Command::Archive(_)) { 2 } else { 1 }
    }
    fn upgrade(&mut self, _: &mut Cx<'_, Self>, _from: u32) {
        self.archive.extend(self.common.counters.drain());
    }
}
