//! Concurrent requests between the edge and the cluster, executed at most once.
//!
//! The caller numbers its requests and resends the open ones after a reconnect. The callee caches its
//! replies, so it answers a resent request without executing it again. This resembles Raft's client
//! sessions (dissertation §6.3), but the cache is only in memory.
//!
//! # Invariants
//!
//! * A request is executed at most once. If the callee has restarted or evicted the request, the
//!   outcome is [`End::Unknown`].
//! * Each request has at most one outcome, and `NotSent` means that it was never transmitted.

use std::collections::{BTreeMap, VecDeque};

use quorate_base::types::Nanos;

/// The most requests that one side can have open.
pub const CALLS_MAX: usize = 1024;
/// The most requests that the callee caches. Many can complete while one slow request stays open.
const KEPT_MAX: usize = 2 * CALLS_MAX;

/// The number of a request, starting at 1.
pub type CallId = u64;
/// Identifies one instance of a side: a start of the edge, or a leadership of the cluster.
pub type Instance = u64;

/// A request as it is sent.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Request<T> {
    /// Its number.
    pub id: CallId,
    /// All requests with lower ids have ended.
    pub ended_below: CallId,
    /// The callee instance to which the request was first sent.
    pub sent_to: Instance,
    /// The operation to execute.
    pub body: T,
}

/// A reply as it is sent.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Response<R> {
    /// The id of the request.
    pub id: CallId,
    /// The result, or `None` if the outcome is unknown.
    pub result: Option<R>,
}

/// The outcome of a request.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum End<R> {
    /// It was executed, with this result.
    Answered(R),
    /// It was never sent, so it was not and will not be executed.
    NotSent,
    /// It may have been executed, or may still be.
    Unknown,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Open<T> {
    body: T,
    until: Nanos,
    sent_to: Option<Instance>,
}

/// The caller's state.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Calls<T> {
    next: CallId,
    open: BTreeMap<CallId, Open<T>>,
    /// The callee's instance, while the connection is up.
    up: Option<Instance>,
    /// Requests still to be sent on the current connection.
    due: VecDeque<CallId>,
}

impl<T: Clone> Default for Calls<T> {
    fn default() -> Self {
        Self { next: 1, open: BTreeMap::new(), up: None, due: VecDeque::new() }
    }
}

impl<T: Clone> Calls<T> {
    /// Queues a request that expires at `until`. `None` if too many are open.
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

    /// Records a connection to callee instance `life`, and queues all open requests, oldest first.
    pub fn connected(&mut self, life: Instance) {
        self.up = Some(life);
        self.due = self.open.keys().copied().collect();
    }

    /// Records that the connection was lost.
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

    /// Cancels a request. One that was never sent ends at once. Otherwise `recall` replaces its body under
    /// the same id, also on later connections, and the callee reports the outcome.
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

    /// Handles a reply. `None` if its request has already ended.
    pub fn answered<R>(&mut self, response: Response<R>) -> Option<(CallId, End<R>)> {
        self.open.remove(&response.id)?;
        Some((response.id, response.result.map_or(End::Unknown, End::Answered)))
    }

    /// Ends and returns the next request that has timed out.
    pub fn expired<R>(&mut self, now: Nanos) -> Option<(CallId, End<R>)> {
        let late = self.open.iter().find(|(_, open)| open.until <= now);
        let id = *late?.0;
        let open = self.open.remove(&id)?;
        Some((id, if open.sent_to.is_some() { End::Unknown } else { End::NotSent }))
    }

    /// When the next request times out.
    #[must_use]
    pub fn deadline(&self) -> Nanos {
        self.open.values().map(|open| open.until).min().unwrap_or(Nanos(u64::MAX))
    }
}

/// What the callee must do with a received request.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Verdict<R> {
    /// Execute it, then call [`Served::done`].
    Do,
    /// It is already executing. The reply follows when it finishes.
    Wait,
    /// Send this reply without executing anything.
    Say(Response<R>),
    /// Protocol violation: the caller has already declared this request ended.
    Void,
}

/// The callee's state for one instance of the caller.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Served<R> {
    life: Instance,
    /// The cached result of each request, or `None` while it is executing.
    kept: BTreeMap<CallId, Option<R>>,
    ended_below: CallId,
    /// The highest id evicted from `kept`. An uncached request up to this id may have been executed.
    forgotten: CallId,
}

impl<R: Clone> Served<R> {
    /// An empty cache for callee instance `life`.
    #[must_use]
    pub const fn new(life: Instance) -> Self {
        Self { life, kept: BTreeMap::new(), ended_below: 1, forgotten: 0 }
    }

    /// Decides what to do with a received request.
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
            // It was first sent to another instance of this side, which may have executed it.
            None if request.sent_to != self.life => Verdict::Say(Response { id, result: None }),
            None if id <= self.forgotten => Verdict::Say(Response { id, result: None }),
            None => {
                self.make_room();
                self.kept.insert(id, None);
                Verdict::Do
            }
        }
    }

    /// If the cache is full, evicts the oldest reply, which has most likely arrived, or else the oldest
    /// executing request that the caller may have given up on.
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

    /// Records a result. Returns the reply, unless the caller has already ended the request.
    pub fn done(&mut self, id: CallId, result: R) -> Option<Response<R>> {
        if let Some(kept) = self.kept.get_mut(&id) {
            *kept = Some(result.clone());
        }
        (id >= self.ended_below).then_some(Response { id, result: Some(result) })
    }

    /// Records that the outcome will never be known. Returns the reply, which resends also get.
    pub fn lost(&mut self, id: CallId) -> Response<R> {
        self.forget(id);
        Response { id, result: None }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::random::Random;

    /// Two sides and an ordered connection that can break. The callee sometimes restarts.
    struct World {
        random: Random,
        calls: Calls<u64>,
        served: Served<u64>,
        life: Instance,
        up: bool,
        there: VecDeque<Request<u64>>,
        back: VecDeque<Response<u64>>,
        /// Requests that are executing.
        working: Vec<(CallId, u64)>,
        /// How many times each request body was executed.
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

        fn disconnect(&mut self) {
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
                12 => self.disconnect(),
                13 if self.random.below(8) == 0 => {
                    // Each executing request either finished just before the restart or is lost.
                    self.disconnect();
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
    fn requests_run_at_most_once_and_report_a_correct_outcome() {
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
    fn open_requests_are_limited() {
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
    fn cancelled_request_is_not_resent() {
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
