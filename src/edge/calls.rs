//! Requests between the two sides: many at once, each with an end that is true.
//!
//! Who asks numbers its requests. Who answers keeps what it said until the other side has it, so a request that is sent again
//! after the link broke is answered and not done again. When who answers has started anew in between, nobody knows whether it
//! was done: the end is then [`End::Unknown`], never a second try.

use std::collections::{BTreeMap, VecDeque};

use crate::types::Nanos;

/// Requests that one side has open at most.
pub const CALLS_MAX: usize = 1024;
/// Requests that the other side remembers: behind one that is slow, many come and go.
const KEPT_MAX: usize = 2 * CALLS_MAX;

/// Number of a request, from 1.
pub type CallId = u64;
/// Which start of a side it is.
pub type Life = u64;

/// A request, as it goes over the link.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Request<T> {
    /// Its number.
    pub id: CallId,
    /// Every request below has ended.
    pub ended_below: CallId,
    /// The life of the other side to which it was sent first.
    pub sent_to: Life,
    /// What is wanted.
    pub body: T,
}

/// An answer, as it goes over the link. None: nobody knows.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Response<R> {
    /// Of the request.
    pub id: CallId,
    /// What came of it.
    pub result: Option<R>,
}

/// How a request ended.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum End<R> {
    /// It was done, and this came of it.
    Answered(R),
    /// It was not done, and will not be: it never left.
    NotSent,
    /// It may have been done, or may still be.
    Unknown,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Open<T> {
    body: T,
    until: Nanos,
    sent_to: Option<Life>,
}

/// The side that asks.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Calls<T> {
    next: CallId,
    open: BTreeMap<CallId, Open<T>>,
    /// The other side's life, while the link is up.
    up: Option<Life>,
    /// To be sent on this link.
    due: VecDeque<CallId>,
}

impl<T: Clone> Default for Calls<T> {
    fn default() -> Self {
        Self { next: 1, open: BTreeMap::new(), up: None, due: VecDeque::new() }
    }
}

impl<T: Clone> Calls<T> {
    /// Wants something, until then. None: too much is open.
    pub fn ask(&mut self, body: T, until: Nanos) -> Option<CallId> {
        if self.open.len() == CALLS_MAX {
            return None;
        }
        let id = self.next;
        self.next += 1;
        self.open.insert(id, Open { body, until, sent_to: None });
        if self.up.is_some() {
            self.due.push_back(id);
        }
        Some(id)
    }

    /// The link is up, to that life of the other side: all that is open goes over it, oldest first.
    pub fn connected(&mut self, life: Life) {
        self.up = Some(life);
        self.due = self.open.keys().copied().collect();
    }

    /// The link broke.
    pub const fn broken(&mut self) {
        self.up = None;
    }

    /// The next request to be sent.
    pub fn send(&mut self) -> Option<Request<T>> {
        let life = self.up?;
        loop {
            let id = self.due.pop_front()?;
            let ended_below = self.open.first_key_value().map_or(self.next, |(first, _)| *first);
            if let Some(open) = self.open.get_mut(&id) {
                let sent_to = *open.sent_to.get_or_insert(life);
                return Some(Request { id, ended_below, sent_to, body: open.body.clone() });
            }
        }
    }

    /// A request is wanted no more. One that has not left ends here. For one that has, `recall` goes out under its number, also
    /// on later links, and the other side answers what came of it.
    pub fn cancel<R>(&mut self, id: CallId, recall: T) -> Option<End<R>> {
        let open = self.open.get_mut(&id)?;
        if open.sent_to.is_none() {
            self.open.remove(&id);
            return Some(End::NotSent);
        }
        open.body = recall;
        if !self.due.contains(&id) {
            self.due.push_back(id);
        }
        None
    }

    /// An answer came. None: its request has ended already.
    pub fn answered<R>(&mut self, response: Response<R>) -> Option<(CallId, End<R>)> {
        self.open.remove(&response.id)?;
        Some((response.id, response.result.map_or(End::Unknown, End::Answered)))
    }

    /// The next request whose time is over.
    pub fn expired<R>(&mut self, now: Nanos) -> Option<(CallId, End<R>)> {
        let late = self.open.iter().find(|(_, open)| open.until <= now);
        let id = *late?.0;
        let open = self.open.remove(&id)?;
        Some((id, if open.sent_to.is_some() { End::Unknown } else { End::NotSent }))
    }

    /// When the next one is over.
    #[must_use]
    pub fn deadline(&self) -> Nanos {
        self.open.values().map(|open| open.until).min().unwrap_or(Nanos(u64::MAX))
    }
}

/// What to do with a request that came.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Verdict<R> {
    /// Do it; then [`Served::done`].
    Do,
    /// It is being done: its answer comes.
    Wait,
    /// This is the answer.
    Say(Response<R>),
    /// It breaks the protocol: it has ended.
    Void,
}

/// The side that answers, for one life of the side that asks.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Served<R> {
    life: Life,
    /// By request: what was answered, or that it is being done.
    kept: BTreeMap<CallId, Option<R>>,
    ended_below: CallId,
    /// The highest one that was forgotten before it had ended: up to there, what is not kept may have been done.
    forgotten: CallId,
}

impl<R: Clone> Served<R> {
    /// Which start of the side that answers it is.
    #[must_use]
    pub const fn new(life: Life) -> Self {
        Self { life, kept: BTreeMap::new(), ended_below: 1, forgotten: 0 }
    }

    /// A request came.
    pub fn take<T>(&mut self, request: &Request<T>) -> Verdict<R> {
        if request.ended_below > self.ended_below {
            self.ended_below = request.ended_below;
            self.kept = self.kept.split_off(&request.ended_below);
        }
        let id = request.id;
        match self.kept.get(&id) {
            Some(Some(result)) => Verdict::Say(Response { id, result: Some(result.clone()) }),
            Some(None) => Verdict::Wait,
            None if id < self.ended_below => Verdict::Void,
            // Another life of this side had it: it may have done it.
            None if request.sent_to != self.life => Verdict::Say(Response { id, result: None }),
            None if id <= self.forgotten => Verdict::Say(Response { id, result: None }),
            None => {
                self.make_room();
                self.kept.insert(id, None);
                Verdict::Do
            }
        }
    }

    /// Forgets the oldest answer, which has most likely arrived, or else the oldest request that may have ended.
    fn make_room(&mut self) {
        if self.kept.len() < KEPT_MAX {
            return;
        }
        let mut later = self.kept.range(self.ended_below.saturating_add(1)..);
        let oldest = later.clone().find(|(_, result)| result.is_some()).or_else(|| later.next());
        if let Some((&id, _)) = oldest {
            self.forget(id);
        }
    }

    fn forget(&mut self, id: CallId) {
        self.kept.remove(&id);
        self.forgotten = self.forgotten.max(id);
    }

    /// A request was done. Returns the answer, unless nobody waits for it any more.
    pub fn done(&mut self, id: CallId, result: R) -> Option<Response<R>> {
        if let Some(kept) = self.kept.get_mut(&id) {
            *kept = Some(result.clone());
        }
        (id >= self.ended_below).then_some(Response { id, result: Some(result) })
    }

    /// Nobody will ever know what came of a request. Returns the answer, now and whenever it is asked again.
    pub fn lost(&mut self, id: CallId) -> Response<R> {
        self.forget(id);
        Response { id, result: None }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::edge::random::Random;

    /// Two sides and a link in order that breaks; the side that answers starts again now and then.
    struct World {
        random: Random,
        calls: Calls<u64>,
        served: Served<u64>,
        life: Life,
        up: bool,
        there: VecDeque<Request<u64>>,
        back: VecDeque<Response<u64>>,
        /// Being done.
        working: Vec<(CallId, u64)>,
        /// How often what was wanted was done.
        done: BTreeMap<u64, u64>,
        ends: BTreeMap<CallId, End<u64>>,
    }

    impl World {
        fn new(seed: u64) -> Self {
            Self {
                random: Random(seed * 2 + 1),
                calls: Calls::default(),
                served: Served::new(1),
                life: 1,
                up: false,
                there: VecDeque::new(),
                back: VecDeque::new(),
                working: Vec::new(),
                done: BTreeMap::new(),
                ends: BTreeMap::new(),
            }
        }

        fn cut(&mut self) {
            self.up = false;
            self.there.clear();
            self.back.clear();
            self.calls.broken();
        }

        fn end(&mut self, ended: Option<(CallId, End<u64>)>) {
            if let Some((id, end)) = ended {
                assert!(self.ends.insert(id, end).is_none(), "{id} ends once");
            }
        }

        fn step(&mut self, now: Nanos, calm: bool) {
            match self.random.below(if calm { 12 } else { 16 }) {
                0..=2 => {
                    let sent = self.calls.send();
                    self.there.extend(sent);
                }
                3..=5 => {
                    let Some(request) = self.there.pop_front() else { return };
                    match self.served.take(&request) {
                        Verdict::Do => self.working.push((request.id, request.body)),
                        Verdict::Say(response) => self.back.push_back(response),
                        Verdict::Wait | Verdict::Void => {}
                    }
                }
                6..=8 if !self.working.is_empty() => {
                    let at = self.random.below(self.working.len() as u64) as usize;
                    let (id, body) = self.working.swap_remove(at);
                    *self.done.entry(body).or_default() += 1;
                    let answer = self.served.done(id, body * 7);
                    self.back.extend(answer.filter(|_| self.up));
                }
                9 | 10 => {
                    let ended = self.back.pop_front().and_then(|said| self.calls.answered(said));
                    self.end(ended);
                }
                11 if !self.up => {
                    self.up = true;
                    self.calls.connected(self.life);
                }
                12 => self.cut(),
                13 if self.random.below(8) == 0 => {
                    // What it was doing is lost, or was done just before.
                    self.cut();
                    self.life += 1;
                    self.served = Served::new(self.life);
                    for (_, body) in std::mem::take(&mut self.working) {
                        *self.done.entry(body).or_default() += self.random.below(2);
                    }
                }
                _ => {
                    let ended = self.calls.expired(now);
                    self.end(ended);
                }
            }
        }
    }

    #[test]
    fn each_of_a_thousand_requests_ends_once_and_truly_and_none_is_done_twice() {
        let mut seen = [0; 3];
        for seed in 0..8 {
            let mut world = World::new(seed);
            let mut asked = 0;
            let mut now = 0;
            while world.ends.len() < 1000 {
                now += 1;
                if asked < 1000 && world.random.below(2) == 0 {
                    let until = Nanos(now + 200 + world.random.below(40_000));
                    asked += u64::from(world.calls.ask(asked, until).is_some());
                }
                world.step(Nanos(now), asked == 1000 && now % 4000 > 2000);
                assert!(now < 1_000_000, "seed {seed}: {} have ended", world.ends.len());
            }
            assert!(world.done.values().all(|times| *times <= 1), "seed {seed}");
            for (id, end) in &world.ends {
                let body = id - 1;
                let times = world.done.get(&body).copied().unwrap_or(0);
                match end {
                    End::Answered(result) => assert_eq!((*result, times), (body * 7, 1)),
                    End::NotSent => assert_eq!(times, 0, "seed {seed}"),
                    End::Unknown => {}
                }
                seen[match end {
                    End::Answered(_) => 0,
                    End::NotSent => 1,
                    End::Unknown => 2,
                }] += 1;
            }
        }
        assert!(seen.iter().all(|count| *count > 100), "{seen:?}");
    }

    #[test]
    fn so_many_are_open_and_no_more() {
        let mut calls = Calls::default();
        let ids: Vec<_> = (0..CALLS_MAX as u64).map(|n| calls.ask(n, Nanos(n + 5))).collect();
        assert!(ids.iter().all(Option::is_some) && calls.ask(0, Nanos(9)).is_none());
        assert_eq!((calls.send(), calls.deadline()), (None, Nanos(5)));
        assert_eq!(calls.expired::<u64>(Nanos(5)), Some((1, End::NotSent)));
        assert!(calls.ask(0, Nanos(9)).is_some(), "there is room again");
    }

    #[test]
    fn one_slow_request_and_many_without_an_answer_hold_up_no_others() {
        for answers in [true, false] {
            let (mut calls, mut served) = (Calls::default(), Served::new(1));
            calls.connected(1);
            calls.ask(0, Nanos(u64::MAX));
            assert_eq!(served.take(&calls.send().expect("the slow one")), Verdict::Do);
            let mut first = None;
            for number in 1..5 * CALLS_MAX as u64 {
                calls.ask(number, Nanos(number));
                let request = calls.send().expect("the next one");
                assert_eq!(served.take(&request), Verdict::Do, "request {number}");
                if answers {
                    calls.answered(served.done(request.id, 7).expect("it is waited for"));
                } else {
                    calls.expired::<u64>(Nanos(number));
                }
                first.get_or_insert(request);
            }
            let again = served.take(&first.expect("there was one"));
            assert_eq!(again, Verdict::Say(Response { id: 2, result: None }), "never twice");
            assert_eq!(served.done(1, 9), Some(Response { id: 1, result: Some(9) }));
        }
    }

    #[test]
    fn what_is_cancelled_is_never_sent_again() {
        let mut calls = Calls::default();
        calls.connected(1);
        calls.ask("lost on its way", Nanos(9));
        assert!(calls.send().is_some());
        calls.broken();
        calls.ask("waits", Nanos(9));
        assert_eq!(calls.cancel::<()>(1, "recall"), None, "the other side may have it");
        assert_eq!(calls.cancel::<()>(2, "recall"), Some(End::NotSent));
        calls.connected(1);
        let sent = core::iter::from_fn(|| calls.send()).map(|request| (request.id, request.body));
        assert_eq!(sent.collect::<Vec<_>>(), [(1, "recall")]);
    }
}
