//! Local reads: any node answers a query from its own state, and reports that state's maximum staleness.
//!
//! A node cannot infer staleness from the stream, because a datagram may have been delayed for any
//! time. It uses Raft's `ReadIndex` method instead (Raft thesis §6.4). It notes the time, and asks the
//! leader for its commit position. The leader answers once a majority has echoed a timestamp taken
//! after the request arrived, as for a linearizable query. A leader asks itself in the same way.
//!
//! Everything reported as committed before the noted time is at or below that read index. This holds
//! whatever clocks and networks do, even if the leader has been replaced since. Without new answers,
//! the reported staleness keeps growing.
//!
//! # Invariants
//!
//! * A read index bounds staleness only once the state has applied it.
//! * An answer counts only for the open request, and in the leadership in which that was sent.
//! * A new generation discards the known bound. The node answers nothing until its log has joined it.

use core::net::SocketAddr;

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, IntoBytes};

use super::gateway::Origin;
use super::queries;
use crate::cluster::members::moved;
use crate::core::{Core, Now, Work};
use crate::leader::quorum;
use crate::settings::{CoreSettings, PEERS_MAX};
use quorate_base::frame::crc::crc32c;
use quorate_base::limits::{LOCAL_QUERIES_MAX, LOCAL_QUESTION_BYTES_MAX, LOCAL_REPLY_BYTES_MAX};
use quorate_base::link::QueryId;
use quorate_base::mutants::Mutant;
use quorate_base::types::{Generation, Leadership, Nanos, Position, Sequence, Term};
use quorate_journal::SegmentMemory;
use quorate_journal::hot::HotLog;
use quorate_machine::service::{Rejection, Reply, Service};
use quorate_transport::channel::local_read::{
    ANSWERS_DIAGNOSTICS, ANY_AGE_NS, CommitAnswer, CommitQuestion, LocalAnswerBody, LocalOutcome,
    LocalQueryBody, MEMBERS_QUERY,
};
use quorate_transport::stream::datagram::{DatagramKind, REFUSE_BAD_CREDENTIAL, parse};
use quorate_transport::stream::network::{Destination, Network, Recipients};
use quorate_transport::stream::path_mtu::DATAGRAM_BYTES_SAFE;

/// Longest time that a query waits on this node, ns, whatever its client asks for.
const WAIT_NS_MAX: u64 = 10 * Nanos::SECOND;
/// Maximum queries answered in one duty cycle.
const ANSWERS_MAX: usize = 16;
/// First retry delay of a read index request, ns. It doubles up to the heartbeat interval.
const RETRY_NS: u64 = 2 * Nanos::MILLISECOND;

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
    /// The newest read index that has been applied.
    known: Option<Known>,
    asking: Asking,
    /// Number of the last read index request. Each process instance starts from a different value.
    number: u64,
    /// A query without a staleness bound has arrived. Refresh `known` if it is old, so that the next
    /// answer reports a small staleness.
    curious: bool,
    /// On a leader, by peer: the pending read index requests, including this node's own.
    askers: [Option<Asker>; PEERS_MAX],
    /// The number of entries in `askers`.
    askers_count: usize,
    /// The leadership in which those requests arrived.
    asked_in: Leadership,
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

/// A read index: everything reported as committed before `since` ends at or below `commit`.
#[derive(Clone, Copy, Debug)]
struct Known {
    since: Nanos,
    commit: Position,
    generation: Generation,
}

/// The state of this node's read index request.
#[derive(Clone, Copy, Debug)]
enum Asking {
    No,
    /// Waiting for the leader's answer or, if this node leads, for a majority's echo.
    Leader(Asked),
    /// Answered in this leadership, but the state has not applied the read index yet.
    Answered(Known, Leadership),
}

/// An open read index request.
#[derive(Clone, Copy, Debug)]
struct Asked {
    number: u64,
    leadership: Leadership,
    since: Nanos,
    retry_at: Option<Nanos>,
    retry_ns: u64,
}

/// A read index request that the leader answers once a majority has echoed `since`.
#[derive(Clone, Copy, Debug)]
struct Asker {
    number: u64,
    since: Nanos,
    commit: Position,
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
    /// Moves per-peer state after a change of the member list. Peer `n` had index `from[n]`.
    pub(crate) fn relist(&mut self, from: &[Option<usize>]) {
        moved(&mut self.askers, from, None);
        self.askers_count = self.askers.iter().flatten().count();
    }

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
            known: None,
            asking: Asking::No,
            number: settings.seed >> 1,
            curious: false,
            askers: [None; PEERS_MAX],
            askers_count: 0,
            asked_in: Leadership::default(),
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
        let retry = match self.asking {
            Asking::Leader(asked) => asked.retry_at,
            Asking::No | Asking::Answered(..) => None,
        };
        // A query that has just arrived is due in the next cycle.
        let due = |waiting: &Waiting| waiting.since.map_or(Nanos(0), |_| waiting.until);
        self.waiting.iter().map(due).chain(retry).min()
    }

    /// Whether there is no pending query, refresh or read index request.
    fn is_quiet(&self) -> bool {
        self.waiting.is_empty() && !self.curious && matches!(self.asking, Asking::No)
    }

    /// Whether a query needs a newer read index than the known one.
    fn needs_commit_position(&self, now: Nanos, young_ns: u64) -> bool {
        let old = self.known.is_none_or(|known| now.since(known.since) >= young_ns);
        (self.curious && old)
            || self.waiting.iter().any(|waiting| {
                waiting.since.is_some_and(|since| !waiting.is_satisfied(since, self.known))
            })
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Handles the local query in datagram `index` of the current batch.
    pub(crate) fn on_local_query(&mut self, index: usize, now: Now) {
        let (from, bytes) = self.network.datagram(index);
        let Ok((header, _, body)) = parse(bytes, self.settings.group) else { return };
        let registry = self.state.identities().registry();
        match self.network.credential_of(from) {
            None => self.note_reader_key(from, header.key_id),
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
        let mut answer = self.local_answer(now, body.nonce, body.number, LocalOutcome::Answered);
        let header = self.header(DatagramKind::LocalAnswer, now);
        // The header would pass an old list off as that of the new generation.
        let list = if self.is_superseded() { &[][..] } else { self.state.members().1.payload() };
        (answer.lag, answer.length) = (U64::new(ANY_AGE_NS), U32::new(list.len() as u32));
        let path = (Recipients::Destination(Destination::Address(from)), DATAGRAM_BYTES_SAFE);
        self.network.send_on_path(path, &header, answer.as_bytes(), list);
    }

    /// Parses the body of datagram `index` of the current batch. Counts it as garbage if it is too short.
    fn body_of<B: FromBytes>(&mut self, index: usize) -> Option<B> {
        let (_, bytes) = self.network.datagram(index);
        let parsed = parse(bytes, self.settings.group).ok();
        let body = parsed.and_then(|(_, _, body)| B::read_from_prefix(body).ok());
        self.counters.dropped_garbage += u64::from(body.is_none());
        body.map(|(body, _)| body)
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
        let mut answer = self.local_answer(now, body.nonce, body.number, why);
        answer.lag = U64::new(ANY_AGE_NS); // unknown: it arrived after `now` was read
        let header = self.header(DatagramKind::LocalAnswer, now);
        self.send(Destination::Address(from), &header, answer.as_bytes());
    }

    /// Advances read index requests, and answers the queries that are ready. Returns the amount of work.
    #[inline(always)]
    pub(crate) fn serve_locals(&mut self, now: Now) -> usize {
        if self.serving.locals.askers_count == 0 && self.serving.locals.is_quiet() {
            0
        } else {
            self.serve_waiting(now)
        }
    }

    #[inline(never)]
    fn serve_waiting(&mut self, now: Now) -> usize {
        self.confirm(now);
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
                && self.rests_from_queries(now)
                && !self.has_kept_answer(|| Some(self.serving.locals.id(&waiting)))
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
        if is_applied && waiting.is_satisfied(since, self.serving.locals.known) {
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
        let mut answer = self.local_answer(now, waiting.nonce, waiting.number, outcome);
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

    /// The fixed part of an answer: the applied position and the maximum staleness.
    fn local_answer(
        &self,
        now: Now,
        nonce: U64,
        number: U64,
        outcome: LocalOutcome,
    ) -> LocalAnswerBody {
        let heard = match &self.work {
            Work::Leader(leading) if !leading.over => Some(0),
            Work::Follower(following) => following.leader_silence_ns(now.at),
            _ => None,
        };
        let lag = self.serving.locals.known.map_or(ANY_AGE_NS, |known| now.at.since(known.since));
        LocalAnswerBody {
            nonce,
            number,
            outcome: outcome as u8,
            reserved: ANSWERS_DIAGNOSTICS,
            code: U16::new(0),
            length: U32::new(0),
            term: U32::new(self.serving.locals.applied_term.0),
            reserved_term: U32::new(0),
            applied: U64::new(self.applied.0.0),
            sequence: U64::new(self.state.sequence().0),
            lag: U64::new(lag),
            heard: U64::new(heard.unwrap_or(ANY_AGE_NS)),
        }
    }

    /// Sends or resends the read index request, and adopts the answer once the state has applied it.
    /// Returns whether a new request was started.
    fn request_commit_position(&mut self, now: Now) -> bool {
        let generation = self.fence.generation;
        if self.serving.locals.known.is_some_and(|known| known.generation != generation) {
            // A new generation is another history, in which the old read index means nothing.
            self.serving.locals.known = None;
        }
        match self.serving.locals.asking {
            // Check this first: positions of different generations cannot be compared.
            Asking::Answered(known, _) if known.generation != generation => {
                self.serving.locals.asking = Asking::No;
            }
            Asking::Answered(known, leadership) => {
                let applied = self.applied.0 >= known.commit;
                if applied || self.planted(Mutant::FreshUnapplied) {
                    self.serving.locals.known = Some(known);
                    self.serving.locals.asking = Asking::No;
                } else if leadership != self.fence {
                    // The new leader's log may end below that read index, and never reach it.
                    self.serving.locals.asking = Asking::No;
                }
            }
            Asking::Leader(asked) if asked.leadership != self.fence || self.leader().is_none() => {
                self.serving.locals.asking = Asking::No; // that leader will not answer
            }
            Asking::Leader(asked) if asked.retry_at.is_some_and(|at| now.at >= at) => {
                self.ask_leader(now, asked);
            }
            Asking::Leader(_) | Asking::No => {}
        }
        if self.planted(Mutant::FreshOnHearing) {
            self.adopt_leader_commit(now);
        }
        if !matches!(self.serving.locals.asking, Asking::No) {
            return false;
        }
        let wants = self.serving.locals.needs_commit_position(now.at, self.settings.heartbeat_ns);
        self.serving.locals.curious = false;
        if wants {
            self.ask(now);
        }
        wants && matches!(self.serving.locals.asking, Asking::Leader(_))
    }

    /// Planted bug: takes the leader's last message as proof that the state is fresh.
    fn adopt_leader_commit(&mut self, now: Now) {
        let Work::Follower(following) = &self.work else { return };
        let Some(heard_ns) = following.leader_silence_ns(now.at) else { return };
        let since = Nanos(now.at.0 - heard_ns);
        let generation = self.fence.generation;
        self.serving.locals.known = Some(Known { since, commit: self.applied.0, generation });
    }

    /// Starts a read index request, if there is a leader.
    fn ask(&mut self, now: Now) {
        self.serving.locals.number += 1;
        let (number, leadership) = (self.serving.locals.number, self.fence);
        let asked = Asked { number, leadership, since: now.at, retry_at: None, retry_ns: RETRY_NS };
        match &self.work {
            Work::Leader(_) => {
                if self.note_asker(now, self.settings.own_index(), number) {
                    self.serving.locals.asking = Asking::Leader(asked);
                }
            }
            Work::Follower(_) => self.ask_leader(now, asked),
            Work::Idle | Work::LogSync(_) | Work::Halted => {}
        }
    }

    /// Sends the request to the leader, and schedules its retry.
    fn ask_leader(&mut self, now: Now, mut asked: Asked) {
        let Some(leader) = self.leader() else { return };
        asked.retry_at = Some(now.at.plus(asked.retry_ns));
        asked.retry_ns = (asked.retry_ns * 2).min(self.settings.heartbeat_ns.max(RETRY_NS));
        self.serving.locals.asking = Asking::Leader(asked);
        let question = CommitQuestion { number: U64::new(asked.number) };
        let header = self.header(DatagramKind::CommitQuestion, now);
        self.send(Destination::Node(leader), &header, question.as_bytes());
    }

    /// Handles a follower's read index request.
    pub(crate) fn on_commit_question(&mut self, index: usize, now: Now, peer: usize) {
        if let Some(question) = self.body_of::<CommitQuestion>(index) {
            self.note_asker(now, peer, question.number.get());
        }
    }

    /// Records a read index request, to be answered once a majority has echoed a timestamp taken from
    /// now on. Returns false if this node cannot answer it.
    fn note_asker(&mut self, now: Now, peer: usize, number: u64) -> bool {
        let Work::Leader(leading) = &self.work else { return false };
        if leading.over || leading.term_opened == Position(u64::MAX) {
            return false; // the requester retries
        }
        let commit = leading.read_index(self.commit);
        if self.serving.locals.asked_in != self.fence {
            // A read index from an earlier leadership is not valid in this one.
            self.serving.locals.askers = [None; PEERS_MAX];
            self.serving.locals.askers_count = 0;
            self.serving.locals.asked_in = self.fence;
        }
        let slot = &mut self.serving.locals.askers[peer];
        if slot.is_none_or(|asker| asker.number != number) {
            self.serving.locals.askers_count += usize::from(slot.is_none());
            *slot = Some(Asker { number, since: now.at, commit });
            self.as_leader.sender.speak_now();
        }
        true
    }

    /// Answers the read index requests for which a majority has confirmed this leader.
    fn confirm(&mut self, now: Now) {
        if self.serving.locals.askers_count == 0 || self.serving.locals.asked_in != self.fence {
            return;
        }
        let (own, nodes) = (self.settings.own_index(), self.settings.peers.len());
        for peer in 0..nodes {
            let Some(asker) = self.serving.locals.askers[peer] else { continue };
            let Work::Leader(leading) = &self.work else { return };
            if leading.over {
                return;
            }
            let heard =
                quorum::quorum_heard(leading.others(nodes), self.settings.voters(), asker.since);
            if !heard && !self.planted(Mutant::ConfirmWithoutQuorum) {
                continue;
            }
            self.serving.locals.askers[peer] = None;
            self.serving.locals.askers_count -= 1;
            if peer == own {
                self.answered(asker.number, asker.commit);
            } else {
                let (number, commit) = (U64::new(asker.number), U64::new(asker.commit.0));
                let header = self.header(DatagramKind::CommitAnswer, now);
                let to = Destination::Node(self.settings.peers[peer].node);
                self.send(to, &header, CommitAnswer { number, commit }.as_bytes());
            }
        }
    }

    /// Handles the leader's answer to a read index request.
    pub(crate) fn on_commit_answer(&mut self, index: usize, peer: usize) {
        let Some(answer) = self.body_of::<CommitAnswer>(index) else { return };
        if Some(self.settings.peers[peer].node) == self.leader() {
            self.answered(answer.number.get(), Position(answer.commit.get()));
        }
    }

    /// Records the read index `commit`, if `to` is the number of the open request.
    fn answered(&mut self, to: u64, commit: Position) {
        let Asking::Leader(asked) = self.serving.locals.asking else { return };
        if asked.number == to && asked.leadership == self.fence {
            let (since, generation) = (asked.since, self.fence.generation);
            let known = Known { since, commit, generation };
            self.serving.locals.asking = Asking::Answered(known, asked.leadership);
        }
    }
}
