//! Calls the service for a query. A query cannot change the state, so its panic fails only itself.
//!
//! A client cannot tell a node that is busy with its query from one that has crashed, so it sends the
//! query again. A slow query still runs only once. Its node keeps the answer for the resend, and the
//! other nodes hear of the query from that node's control thread, and reject it.
//!
//! After a slow query the core *rests* from new queries. Meanwhile its clients reconnect and collect
//! their answers, commands advance, and a leader hears its quorum again.

use super::kept::Kept;
use crate::core::{Core, Work};
use crate::settings::CoreSettings;
use quorate_base::link::QueryId;
use quorate_base::types::{Generation, Nanos, Position, Sequence, SessionId, Term};
use quorate_journal::SegmentMemory;
use quorate_machine::service::{Rejection, Reply, Service};
use quorate_machine::session::State;
use quorate_transport::stream::network::Network;

/// After a query that takes this long, its answer is kept and the core rests.
const SLOW_NS: u64 = 2 * Nanos::MILLISECOND;
/// The rest lasts a quarter of the query's time, up to this.
const REST_NS_MAX: u64 = 50 * Nanos::MILLISECOND;
/// The queries of other nodes that are remembered.
const REJECTED_MAX: usize = 16;
/// A reader's repeats of a local read are rejected for this long. Control renews that each second.
const REPEATS_NS: u64 = 2 * Nanos::SECOND;

/// A query as it has arrived.
#[derive(Clone, Copy, Debug)]
pub struct Asked<'a> {
    pub id: QueryId,
    pub request: &'a [u8],
}

/// How a query has run.
#[derive(Clone, Copy, Debug)]
pub struct Ran {
    pub has_panicked: bool,
    pub ns: u64,
}

/// Runs and times a query.
pub type Runner = fn(Asked<'_>, &mut (dyn FnMut() + Send)) -> Ran;

/// The state that an answer reflects.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Seen {
    pub(super) generation: Generation,
    pub(super) term: Term,
    pub(super) applied: Position,
    pub(super) sequence: Sequence,
}

/// An answer, apart from its bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Answered {
    pub(super) result: Result<(), Rejection>,
    pub(super) seen: Seen,
    /// It comes from an earlier run.
    pub(super) is_kept: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Queries {
    /// Without one, as in the simulator, a panic is not caught and no query is slow.
    runner: Option<Runner>,
    pub(crate) panics: u64,
    kept: Kept,
    /// Oldest first, each with the time at which it was last named.
    rejected: Vec<(QueryId, Nanos)>,
    pub(crate) rest_until: Option<Nanos>,
    /// When the last slow query ended, until a leader has heard its quorum again.
    unheard_since: Option<Nanos>,
}

impl Queries {
    /// `state` is borrowed exclusively because the runner may use another thread.
    pub(super) fn answer<S: Service>(
        &mut self,
        state: &mut State<S>,
        (now, seen): (Nanos, Seen),
        asked: Asked<'_>,
        reply: &mut Reply<'_>,
    ) -> Answered {
        let Asked { id, request } = asked;
        let session = SessionId(if id.is_local { 0 } else { id.asker });
        let fresh = |result| Answered { result, seen, is_kept: false };
        let mut query = move |reply: &mut Reply<'_>| {
            let state = &mut *state;
            let result = state.query_as(session, request, reply);
            if result.is_err() && id.is_local {
                reply.truncate(reply.rejection_bytes());
            }
            result
        };
        let Some(run) = self.runner else { return fresh(query(reply)) };
        if let Some(kept) = self.kept.answer(&id, seen.generation, reply) {
            // It must be sent before another query can stall the core.
            self.rest_until = self.rest_until.max(Some(now.plus(1)));
            return kept;
        }
        if self.is_rejected(now, &id) {
            return fresh(Err(Rejection::QUERY_TOO_SLOW));
        }
        let mut result = Ok(());
        let ran = run(asked, &mut || result = query(reply));
        if ran.has_panicked {
            self.panics += 1;
            reply.truncate(0);
            result = Err(Rejection::QUERY_PANICKED);
        }
        if ran.ns >= SLOW_NS {
            let ended = now.plus(ran.ns);
            self.rest_until = Some(ended.plus((ran.ns / 4).min(REST_NS_MAX)));
            self.unheard_since = Some(ended);
            self.kept.keep(ended, id, fresh(result), reply.written());
        }
        fresh(result)
    }

    fn is_rejected(&self, now: Nanos, id: &QueryId) -> bool {
        self.rejected.iter().any(|(first, at)| {
            id.is_resend_of(first) || (id.repeats_local(first) && now.since(*at) < REPEATS_NS)
        })
    }

    pub(crate) fn reject(&mut self, now: Nanos, id: QueryId) {
        self.rejected.retain(|(known, _)| *known != id);
        if self.rejected.len() == REJECTED_MAX {
            self.rejected.remove(0);
        }
        self.rejected.push((id, now));
    }

    /// Ends the rest if it is over. Returns whether no new query may run yet.
    pub(crate) fn rests(&mut self, now: Nanos, work: &Work, settings: &CoreSettings) -> bool {
        self.kept.expire(now);
        self.rest_until.take_if(|until| now >= *until);
        self.unheard_since.take_if(|since| match work {
            Work::Leader(it) => now >= *since && !it.awaits_echo(now, *since, settings),
            _ => true,
        });
        self.rest_until.is_some() || self.unheard_since.is_some()
    }

    /// Whether the query that `id` computes has run already.
    pub(super) fn has_kept_answer(
        &self,
        generation: Generation,
        id: impl FnOnce() -> Option<QueryId>,
    ) -> bool {
        !self.kept.is_empty() && id().is_some_and(|id| self.kept.has(&id, generation))
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    pub fn set_query_runner(&mut self, runner: Runner) {
        let (kept, rejected) = (Kept::new(), Vec::with_capacity(REJECTED_MAX));
        self.serving.queries =
            Queries { runner: Some(runner), kept, rejected, ..Queries::default() };
    }

    pub(super) fn seen(&self) -> Seen {
        Seen {
            generation: self.fence.generation,
            term: self.serving.locals.applied_term,
            applied: self.applied.0,
            sequence: self.state.sequence(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_machine::service::built_in::echo::Echo;
    use quorate_machine::session::StateLimits;

    const FIRST: QueryId = QueryId { asker: 2, number: 1, mark: 0, is_local: true };
    const SECOND: QueryId = QueryId { number: 2, mark: 9, ..FIRST };

    /// The request says what happens to the query.
    fn run(asked: Asked<'_>, query: &mut (dyn FnMut() + Send)) -> Ran {
        query();
        let ns = if asked.request == b"slow" { SLOW_NS } else { SLOW_NS - 1 };
        Ran { has_panicked: asked.request == b"panic", ns }
    }

    fn queries() -> Queries {
        Queries { runner: Some(run), kept: Kept::new(), ..Queries::default() }
    }

    /// The result, whether it comes from an earlier run, and whether it has any bytes.
    fn ask(
        queries: &mut Queries,
        now: u64,
        id: QueryId,
        request: &[u8],
    ) -> (Result<(), Rejection>, bool, bool) {
        let mut state = State::new(Echo::new(), StateLimits::default());
        let mut buffer = [0; 64];
        let mut reply = Reply::new(&mut buffer);
        let when = (Nanos(now), Seen::default());
        let answered = queries.answer(&mut state, when, Asked { id, request }, &mut reply);
        (answered.result, answered.is_kept, !reply.written().is_empty())
    }

    #[test]
    fn only_the_resend_of_a_slow_query_gets_a_kept_answer() {
        let mut queries = queries();
        let generation = Generation::default();
        assert_eq!(ask(&mut queries, 0, SECOND, b"quick"), (Ok(()), false, true));
        assert_eq!(queries.rest_until, None);
        assert_eq!(ask(&mut queries, 0, FIRST, b"slow"), (Ok(()), false, true));
        assert_eq!(queries.rest_until, Some(Nanos(SLOW_NS + SLOW_NS / 4)));

        assert!(queries.has_kept_answer(generation, || Some(FIRST)));
        assert!(!queries.has_kept_answer(generation, || Some(SECOND)));
        assert!(!queries.has_kept_answer(Generation { counter: 9, random: 9 }, || Some(FIRST)));
        assert_eq!(ask(&mut queries, 0, FIRST, b"slow"), (Ok(()), true, true));
        assert_eq!(ask(&mut queries, 0, SECOND, b"quick"), (Ok(()), false, true));
    }

    #[test]
    fn query_that_stalls_another_node_is_rejected_and_its_repeats_are_for_a_while() {
        let mut queries = queries();
        let repeat = QueryId { number: 2, ..FIRST };
        let rejected = (Err(Rejection::QUERY_TOO_SLOW), false, false);
        queries.reject(Nanos(0), FIRST);
        assert_eq!(ask(&mut queries, REPEATS_NS, FIRST, b"quick"), rejected);
        assert_eq!(ask(&mut queries, REPEATS_NS - 1, repeat, b"quick"), rejected);
        assert_eq!(ask(&mut queries, REPEATS_NS, repeat, b"quick"), (Ok(()), false, true));
        assert_eq!(ask(&mut queries, 0, SECOND, b"quick"), (Ok(()), false, true));
    }

    #[test]
    fn query_that_panics_is_counted_and_returns_no_bytes() {
        let mut queries = queries();
        let answer = ask(&mut queries, 0, FIRST, b"panic");
        assert_eq!(answer, (Err(Rejection::QUERY_PANICKED), false, false));
        assert_eq!(queries.panics, 1);
    }
}
