//! Local reads: any node answers a query from its own state, and reports that state's maximum staleness.
//!
//! The queries wait here until `read_index.rs` has found a bound on the staleness that they accept.

use core::net::SocketAddr;

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, IntoBytes};

use super::gateway::Origin;
use super::queries::{self, Seen};
use super::read_index::{Askers, Known, ReadIndex};
use crate::core::{Core, Now, Work};
use crate::settings::CoreSettings;
use quorate_base::frame::crc::crc32c;
use quorate_base::limits::{LOCAL_QUERIES_MAX, LOCAL_QUESTION_BYTES_MAX, LOCAL_REPLY_BYTES_MAX};
use quorate_base::link::QueryId;
use quorate_base::mutants::Mutant;
use quorate_base::types::{Nanos, Position, Sequence, Term};
use quorate_journal::SegmentMemory;
use quorate_journal::hot::HotLog;
use quorate_machine::service::{Rejection, Reply, Service};
use quorate_transport::channel::local_read::{
    ANSWERS_DIAGNOSTICS, ANY_AGE_NS, LocalAnswerBody, LocalOutcome, LocalQueryBody, MEMBERS_QUERY,
};
use quorate_transport::stream::datagram::{DatagramKind, REFUSE_BAD_CREDENTIAL, parse};
use quorate_transport::stream::network::{Destination, Network, Recipients};
use quorate_transport::stream::path_mtu::DATAGRAM_BYTES_SAFE;

/// Longest time that a query waits on this node, ns, whatever its client asks for.
const WAIT_NS_MAX: u64 = 10 * Nanos::SECOND;
/// Maximum queries answered in one duty cycle.
const ANSWERS_MAX: usize = 16;

/// Pending local queries, and the known bound on the state's staleness.
#[derive(Debug)]
pub(crate) struct Locals {
    waiting: Vec<Waiting>,
    /// A query has arrived since the last `cycle_begins`.
    came: bool,
    /// Free slots in `questions`.
    free: Vec<usize>,
    questions: Box<[u8]>,
    reply: Box<[u8]>,
    pub(crate) read_index: ReadIndex,
    pub(crate) askers: Askers,
    /// A query without a staleness bound has arrived. The read index is refreshed if it is old, so that
    /// the next answer reports a small staleness.
    curious: bool,
    /// Term of the last entry applied.
    pub(crate) applied_term: Term,
}

/// A local query that has not been answered yet.
#[derive(Clone, Copy, Debug)]
struct Waiting {
    from: SocketAddr,
    nonce: U64,
    number: U64,
    within_ns: u64,
    at_least: Sequence,
    /// A time after its arrival. `None` during the duty cycle that received it.
    since: Option<Nanos>,
    until: Nanos,
    place: usize,
    length: usize,
}

/// What happens to a query on arrival.
enum Taken {
    Waits,
    Garbage,
    Refused(LocalQueryBody, LocalOutcome),
    Members(LocalQueryBody),
}

impl Waiting {
    /// Whether `known` meets the staleness bound of this query, which arrived before `since`.
    fn is_satisfied(&self, since: Nanos, known: Option<Known>) -> bool {
        let oldest = Nanos(since.0.saturating_sub(self.within_ns));
        self.within_ns == ANY_AGE_NS || known.is_some_and(|known| known.since >= oldest)
    }
}

impl Locals {
    pub(crate) fn new<M: SegmentMemory>(
        settings: &CoreSettings,
        log: &HotLog<M>,
        applied: Position,
    ) -> Self {
        // The term index may start above `applied` if the oldest segments have been deleted.
        let below = log.terms().iter().take_while(|start| start.base < applied);
        let last = below.last().map(|start| start.leadership.term);
        let hot = log.predecessor_at(applied).map(|before| before.term);
        Self {
            waiting: Vec::with_capacity(LOCAL_QUERIES_MAX),
            came: false,
            free: (0..LOCAL_QUERIES_MAX).rev().collect(),
            questions: vec![0; LOCAL_QUERIES_MAX * LOCAL_QUESTION_BYTES_MAX].into_boxed_slice(),
            reply: vec![0; LOCAL_REPLY_BYTES_MAX].into_boxed_slice(),
            read_index: ReadIndex::new(settings.seed),
            askers: Askers::default(),
            curious: false,
            applied_term: hot.or(last).unwrap_or(Term(0)),
        }
    }

    fn id(&self, waiting: &Waiting) -> QueryId {
        let question =
            &self.questions[waiting.place * LOCAL_QUESTION_BYTES_MAX..][..waiting.length];
        let (asker, number) = (waiting.nonce.get(), waiting.number.get());
        QueryId { asker, number, mark: crc32c(0, question).into(), is_local: true }
    }

    /// Copies a query out of the receive ring and queues it.
    fn take(&mut self, now: Nanos, from: SocketAddr, bytes: &[u8]) -> Taken {
        let Ok((body, question)) = LocalQueryBody::read_from_prefix(bytes) else {
            return Taken::Garbage;
        };
        if question.len() > LOCAL_QUESTION_BYTES_MAX {
            return Taken::Refused(body, LocalOutcome::TooLong);
        }
        if body.at_least.get() == u64::MAX && question == MEMBERS_QUERY {
            return Taken::Members(body);
        }
        let until = now.plus(body.wait.get().min(WAIT_NS_MAX));
        let (nonce, number) = (body.nonce, body.number);
        let same = |known: &&mut Waiting| {
            known.from == from && known.nonce == nonce && known.number == number
        };
        if let Some(known) = self.waiting.iter_mut().find(same) {
            // A resent query extends its wait, up to `WAIT_NS_MAX` in total.
            known.until = known.since.map_or(until, |since| until.min(since.plus(WAIT_NS_MAX)));
            return Taken::Waits;
        }
        let Some(place) = self.free.pop() else {
            return Taken::Refused(body, LocalOutcome::BackPressure);
        };
        let start = place * LOCAL_QUESTION_BYTES_MAX;
        let length = question.len();
        self.questions[start..start + length].copy_from_slice(question);
        let (within_ns, at_least) = (body.within.get(), Sequence(body.at_least.get()));
        self.curious |= within_ns == ANY_AGE_NS;
        self.waiting.push(Waiting {
            from,
            nonce,
            number,
            within_ns,
            at_least,
            since: None,
            until,
            place,
            length,
        });
        self.came = true;
        Taken::Waits
    }

    /// Sets the arrival time of the queries that the previous duty cycle received.
    ///
    /// That cycle read its clock before it polled the network. If the thread stalled in between, using
    /// that reading would understate the staleness.
    pub(crate) fn cycle_begins(&mut self, now: Nanos) {
        if core::mem::take(&mut self.came) {
            for waiting in self.waiting.iter_mut().filter(|waiting| waiting.since.is_none()) {
                waiting.since = Some(now);
            }
        }
    }

    /// The next retry of the read index request, or the next query timeout.
    pub(crate) fn deadline(&self) -> Option<Nanos> {
        let retry = self.read_index.retry_at();
        // A query that has just arrived is due in the next cycle.
        let due = |waiting: &Waiting| waiting.since.map_or(Nanos(0), |_| waiting.until);
        self.waiting.iter().map(due).chain(retry).min()
    }

    /// Whether there is no pending query, refresh or read index request.
    fn is_quiet(&self) -> bool {
        self.waiting.is_empty() && !self.curious && self.read_index.is_idle()
    }

    /// Whether a query needs a newer read index than the known one. A refresh is asked for only once.
    pub(super) fn take_need(&mut self, now: Nanos, young_ns: u64) -> bool {
        let known = self.read_index.known();
        let old = known.is_none_or(|known| now.since(known.since) >= young_ns);
        (core::mem::take(&mut self.curious) && old)
            || self.waiting.iter().any(|waiting| {
                waiting.since.is_some_and(|since| !waiting.is_satisfied(since, known))
            })
    }

    /// The fixed part of an answer: the applied position and the maximum staleness.
    fn answer_body(
        &self,
        now: Nanos,
        nonce: U64,
        number: U64,
        outcome: LocalOutcome,
        seen: Seen,
        work: &Work,
    ) -> LocalAnswerBody {
        let heard = match work {
            Work::Leader(leading) if !leading.over => Some(0),
            Work::Follower(following) => following.leader_silence_ns(now),
            _ => None,
        };
        let lag = self.read_index.known().map_or(ANY_AGE_NS, |known| now.since(known.since));
        LocalAnswerBody {
            nonce,
            number,
            outcome: outcome as u8,
            reserved: ANSWERS_DIAGNOSTICS,
            code: U16::new(0),
            length: U32::new(0),
            term: U32::new(seen.term.0),
            reserved_term: U32::new(0),
            applied: U64::new(seen.applied.0),
            sequence: U64::new(seen.sequence.0),
            lag: U64::new(lag),
            heard: U64::new(heard.unwrap_or(ANY_AGE_NS)),
        }
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Handles the local query in datagram `index` of the current batch.
    pub(crate) fn on_local_query(&mut self, index: usize, now: Now) {
        let (from, bytes) = self.network.datagram(index);
        let Ok((header, _, body)) = parse(bytes, self.settings.group) else { return };
        let registry = self.state.identities().registry();
        match self.network.credential_of(from) {
            None => {
                if let Some(census) = self.serving.identities.census() {
                    census.note_reader(from, header.key_id);
                }
            }
            Some(id) if self.serving.identities.may_read(registry, id) => {}
            // The reader asks again, because this node may not have applied a new credential yet.
            Some(_) => {
                self.counters.local_refusals += 1;
                return self.refuse_claim(
                    now,
                    Origin::Address(from),
                    0,
                    REFUSE_BAD_CREDENTIAL,
                    0,
                    0,
                );
            }
        }
        match self.serving.locals.take(now.at, from, body) {
            Taken::Waits => {}
            Taken::Garbage => self.counters.dropped_garbage += 1,
            Taken::Refused(body, why) => self.refuse_local(now, from, &body, why),
            Taken::Members(body) => self.answer_members(now, from, &body),
        }
    }

    fn answer_members(&mut self, now: Now, from: SocketAddr, body: &LocalQueryBody) {
        let mut answer = self.serving.locals.answer_body(
            now.at,
            body.nonce,
            body.number,
            LocalOutcome::Answered,
            self.seen(),
            &self.work,
        );
        let header = self.header(DatagramKind::LocalAnswer, now);
        // The header would pass an old list off as that of the new generation.
        let list = if self.is_superseded() { &[][..] } else { self.state.members().1.payload() };
        (answer.lag, answer.length) = (U64::new(ANY_AGE_NS), U32::new(list.len() as u32));
        let path = (Recipients::Destination(Destination::Address(from)), DATAGRAM_BYTES_SAFE);
        self.network.send_on_path(path, &header, answer.as_bytes(), list);
    }

    /// Refuses a query on arrival.
    fn refuse_local(
        &mut self,
        now: Now,
        from: SocketAddr,
        body: &LocalQueryBody,
        why: LocalOutcome,
    ) {
        self.counters.local_refusals += 1;
        let mut answer = self.serving.locals.answer_body(
            now.at,
            body.nonce,
            body.number,
            why,
            self.seen(),
            &self.work,
        );
        answer.lag = U64::new(ANY_AGE_NS); // unknown: it arrived after `now` was read
        let header = self.header(DatagramKind::LocalAnswer, now);
        self.send(Destination::Address(from), &header, answer.as_bytes());
    }

    /// Advances read index requests, and answers the queries that are ready. Returns the amount of work.
    #[inline(always)]
    pub(crate) fn serve_locals(&mut self, now: Now) -> usize {
        if self.serving.locals.askers.is_empty() && self.serving.locals.is_quiet() {
            0
        } else {
            self.serve_waiting(now)
        }
    }

    #[inline(never)]
    fn serve_waiting(&mut self, now: Now) -> usize {
        self.confirm_askers(now);
        if self.serving.locals.is_quiet() {
            return 0;
        }
        // A new request counts as work: a single voter has its answer in the next cycle, so the thread
        // must not idle.
        let asked = self.request_commit_position(now);
        let (mut at, mut done) = (0, 0);
        while done < ANSWERS_MAX
            && let Some(&waiting) = self.serving.locals.waiting.get(at)
        {
            let Some(outcome) = self.local_outcome(now, &waiting) else {
                at += 1;
                continue;
            };
            if outcome == LocalOutcome::Answered
                && self.serving.queries.rests(now.at, &self.work, &self.settings)
                && !self.serving.queries.has_kept_answer(self.fence.generation, || {
                    Some(self.serving.locals.id(&waiting))
                })
            {
                at += 1;
                continue;
            }
            self.serving.locals.waiting.remove(at);
            self.serving.locals.free.push(waiting.place);
            self.answer_local(now, &waiting, outcome);
            done += 1;
        }
        done + usize::from(asked)
    }

    /// The outcome of a query, or `None` if it must keep waiting.
    fn local_outcome(&self, now: Now, waiting: &Waiting) -> Option<LocalOutcome> {
        let since = waiting.since?;
        if matches!(self.work, Work::Halted) {
            return Some(LocalOutcome::Stopping);
        }
        if self.notifier.diverged {
            return Some(LocalOutcome::Rejected);
        }
        let is_outside = self.notifier.refuses_reads || self.is_superseded();
        if is_outside && !self.planted(Mutant::ReadSuperseded) {
            // The node may be about to join the new generation.
            return (now.at >= waiting.until).then_some(LocalOutcome::Rejected);
        }
        let is_applied =
            self.state.sequence() >= waiting.at_least || self.planted(Mutant::IgnoreDemand);
        if is_applied && waiting.is_satisfied(since, self.serving.locals.read_index.known()) {
            return Some(LocalOutcome::Answered);
        }
        let why = if is_applied { LocalOutcome::TooStale } else { LocalOutcome::Behind };
        (now.at >= waiting.until).then_some(why)
    }

    fn answer_local(&mut self, now: Now, waiting: &Waiting, outcome: LocalOutcome) {
        let (start, at) = (waiting.place * LOCAL_QUESTION_BYTES_MAX, (now.at, self.seen()));
        let id = self.serving.locals.id(waiting);
        let Locals { questions, reply, .. } = &mut self.serving.locals;
        let question = &questions[start..start + waiting.length];
        let mut reply = Reply::new(reply);
        let (mut outcome, mut code, mut earlier) = (outcome, 0, None);
        if outcome == LocalOutcome::Answered {
            self.counters.local_answers += 1;
            let query = queries::Asked { id, request: question };
            let answered = self.serving.queries.answer(&mut self.state, at, query, &mut reply);
            if let Err(rejection) = answered.result {
                (outcome, code) = (LocalOutcome::Rejected, rejection.0);
            }
            earlier = answered.is_kept.then_some(answered.seen);
        } else {
            self.counters.local_refusals += 1;
            if outcome == LocalOutcome::Rejected {
                code = Rejection::DIVERGED.0;
            }
        }
        let length = reply.written().len();
        let mut answer = self.serving.locals.answer_body(
            now.at,
            waiting.nonce,
            waiting.number,
            outcome,
            self.seen(),
            &self.work,
        );
        (answer.code, answer.length) = (U16::new(code), U32::new(length as u32));
        if let Some(seen) = earlier {
            (answer.term, answer.lag) = (U32::new(seen.term.0), U64::new(ANY_AGE_NS));
            (answer.applied, answer.sequence) =
                (U64::new(seen.applied.0), U64::new(seen.sequence.0));
        }
        let mut header = self.header(DatagramKind::LocalAnswer, now);
        if let Work::Follower(following) = &self.work {
            header.commit = U64::new(self.commit.0.max(following.leader_commit()).0);
        }
        let to = Destination::Address(waiting.from);
        // A local read has no session in which a small path MTU could be detected.
        let path = (Recipients::Destination(to), DATAGRAM_BYTES_SAFE);
        self.network.send_on_path(
            path,
            &header,
            answer.as_bytes(),
            &self.serving.locals.reply[..length],
        );
    }
}
