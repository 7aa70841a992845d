//! Calls the service for a query. A query cannot change the state, so its panic fails only itself.
//!
//! A client cannot tell a node that is busy with its query from one that has crashed, so it sends the
//! query again. A slow query still runs only once. Its node keeps the answer for the resend, and the
//! other nodes hear of the query from that node's control thread, and reject it.

use crate::core::Core;
use quorate_base::link::QueryId;
use quorate_base::types::{Generation, Nanos, Position, Sequence, SessionId, Term};
use quorate_journal::SegmentMemory;
use quorate_machine::service::{Rejection, Reply, Service};
use quorate_machine::session::State;
use quorate_stream::transport::network::Network;

/// A query that takes this long is the last one of its duty cycle, and its answer is kept.
const SLOW_NS: u64 = 2 * Nanos::MILLISECOND;
/// The answers that are kept.
const KEPT_MAX: usize = 4;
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

#[derive(Debug)]
struct Kept {
    of: Option<(QueryId, Answered)>,
    reply: Vec<u8>,
}

#[derive(Debug, Default)]
pub(crate) struct Queries {
    /// Without one, as in the simulator, a panic is not caught and no query is slow.
    runner: Option<Runner>,
    pub(crate) panics: u64,
    /// Oldest first.
    kept: Vec<Kept>,
    /// Oldest first, each with the time at which it was last named.
    rejected: Vec<(QueryId, Nanos)>,
    /// The last answer was slow or kept, and must be sent before another query can stall the core.
    pub(super) ends_cycle: bool,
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
        let kept = self.kept_answer(&id, seen.generation, reply);
        self.ends_cycle = kept.is_some();
        if let Some(kept) = kept {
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
            self.ends_cycle = true;
            self.kept.rotate_left(1);
            let Kept { of, reply: bytes } = &mut self.kept[KEPT_MAX - 1];
            *of = Some((id, Answered { is_kept: true, ..fresh(result) }));
            bytes.clear();
            bytes.extend_from_slice(reply.written());
        }
        fresh(result)
    }

    /// The earlier run began after the query was asked, so its answer is as valid as a new one.
    fn kept_answer(
        &self,
        id: &QueryId,
        generation: Generation,
        reply: &mut Reply<'_>,
    ) -> Option<Answered> {
        self.kept.iter().find_map(|kept| {
            let (first, answered) = kept.of.as_ref()?;
            let fits = id.is_resend_of(first) && answered.seen.generation == generation;
            (fits && reply.write(&kept.reply).is_ok()).then_some(*answered)
        })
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
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    pub fn set_query_runner(&mut self, runner: Runner) {
        let bytes = self.clients.scratch.len().max(quorate_base::limits::LOCAL_REPLY_BYTES_MAX);
        let kept = (0..KEPT_MAX).map(|_| Kept { of: None, reply: Vec::with_capacity(bytes) });
        let (kept, rejected) = (kept.collect(), Vec::with_capacity(REJECTED_MAX));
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
