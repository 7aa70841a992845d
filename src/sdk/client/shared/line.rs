//! One client's requests, in order: those that wait and those in flight.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Poll, ready};

use super::backlog::Backlog;
use super::carrier::{Carrier, End, LineId, SESSION_ENDED};
use super::json::Decoder;
use super::keyed::{self, KeyGate, Keyed};
use super::operation::{Operation, Responder, Response};
use super::pace::Pace;
use super::patience::Patience;
use super::pending::ClientError;
use super::schema_gate::SchemaGate;
use crate::client::background::nanoseconds;
use crate::client::events::{ClientEvent, EventSender, Observer, Status};
use crate::client::exit;
use crate::client::file::ClientConfig;
use crate::client::session::NO_LEADER;
use crate::client::stop::StopCause;
use quorate_base::frame::keyed::KeyHash;
use quorate_base::types::{ClientSequence, Nanos, SessionId, Timestamp};
use quorate_client::{Answer, ClientState, Obstacle, Outcome, Refusal, Request};
use quorate_io::clock::SystemClock;
use quorate_machine::service::Rejection;
use quorate_machine::typed::UNKNOWN_MESSAGE;

/// How long closing a session waits for the group.
const CLOSE_NS: u64 = Nanos::SECOND;
/// The most senders that may wait for room.
const WAITERS_MAX: usize = 1 << 20;
const NEVER: Nanos = Nanos(u64::MAX);

pub(super) struct Job {
    pub(super) operation: Operation,
    pub(super) is_json: bool,
    /// The only number under which a command may be sent.
    pub(super) number: Option<ClientSequence>,
    /// The idempotency key of a command.
    pub(super) key: Option<KeyHash>,
    pub(super) deadline: Nanos,
    /// The latest time at which a command may enter the log. It is sent even after that, to use up its number.
    pub(super) expires: Option<Timestamp>,
    pub(super) responder: Responder,
}

struct Flight {
    request: Request,
    deadline: Nanos,
    keyed: Option<Keyed>,
    decoder: Option<Decoder>,
    responder: Responder,
}

enum Step {
    Sent(Request, Option<Decoder>),
    Done(Response),
}

/// What is forgotten when a session ends.
#[derive(Default)]
struct Session {
    /// Known once the session is open, or from the ticket that resumes it.
    id: Option<SessionId>,
    observer: Observer,
    gate: SchemaGate,
    key_gate: KeyGate,
    /// Each is sorted by request.
    commands: VecDeque<Flight>,
    queries: VecDeque<Flight>,
    /// The first command after the last one whose reply was delivered.
    resume_at: Option<ClientSequence>,
    /// The number of the last command that was sent.
    last_sent: Option<ClientSequence>,
    /// The size of each sent command without an answer, even if it has timed out.
    unanswered: VecDeque<usize>,
    /// The program has a ticket, so only an explicit request closes the session.
    is_resumable: bool,
    closed_by: Option<Nanos>,
}

impl Session {
    fn flights(&mut self, request: Request) -> &mut VecDeque<Flight> {
        match request {
            Request::Command(_) => &mut self.commands,
            Request::Query(_) => &mut self.queries,
        }
    }

    fn is_idle(&self) -> bool {
        self.commands.is_empty() && self.queries.is_empty()
    }

    /// Whether a command with this outcome was kept from the service, or was undone by the engine.
    /// An expiry or a repeat does not count, because the program has asked for it.
    fn is_refusal(&self, outcome: Outcome) -> bool {
        match outcome {
            Outcome::TooLong => true,
            Outcome::Rejected { code } => {
                code >= Rejection::ENGINE
                    && ![Rejection::EXPIRED.0, Rejection::APPLIED_EARLIER.0].contains(&code)
                    || code == UNKNOWN_MESSAGE.0 && self.gate.is_typed()
            }
            Outcome::Applied | Outcome::Forgotten | Outcome::Unknown => false,
        }
    }
}

pub(super) struct Line {
    id: LineId,
    config: ClientConfig,
    backlog: Arc<Backlog>,
    events: EventSender,
    queue: VecDeque<Job>,
    /// Spares most searches of `queue` for a query.
    may_hold_query: bool,
    /// The senders that wait for room.
    waiters: VecDeque<Job>,
    /// Why jobs that were on their way to the thread are refused. A stop that a handle has caused is
    /// not noted here, because those jobs precede it.
    stop: Option<StopCause>,
    session: Session,
    pace: Pace,
    /// No request times out before this.
    pub(super) next_deadline: Nanos,
    /// Only a named session has it.
    patience: Option<Patience>,
    /// The program has dropped its last handle.
    pub(super) is_abandoned: bool,
}

impl Line {
    pub(super) fn new(
        id: LineId,
        config: ClientConfig,
        backlog: Arc<Backlog>,
        events: EventSender,
    ) -> Self {
        let patience =
            config.session_name.as_ref().map(|_| Patience::new(nanoseconds(config.timeout)));
        Self {
            id,
            pace: Pace::new(nanoseconds(config.timeout), SystemClock.now()),
            config,
            backlog,
            events,
            queue: VecDeque::new(),
            may_hold_query: false,
            waiters: VecDeque::new(),
            stop: None,
            session: Session::default(),
            next_deadline: if patience.is_some() { Nanos(0) } else { NEVER },
            patience,
            is_abandoned: false,
        }
    }

    pub(super) fn push(&mut self, job: Job) {
        self.next_deadline = self.next_deadline.min(job.deadline);
        self.may_hold_query |= matches!(job.operation, Operation::Query(_));
        if let Operation::TakeOver(ticket) = job.operation {
            (self.config.take_over, self.config.stop_on_expiry) = (Some(ticket), true);
            self.config.strict_order = true;
        }
        if !matches!(job.operation, Operation::Room) {
            self.keep_unless_stopped(job);
        } else if self.waiters.len() < WAITERS_MAX {
            self.waiters.push_back(job);
        } else {
            job.responder.not_sent(format_args!("{WAITERS_MAX} senders already wait for room"));
        }
    }

    fn is_named(&self) -> bool {
        self.patience.is_some()
    }

    #[inline]
    fn note_progress(&mut self) {
        if let Some(patience) = &mut self.patience {
            patience.note_progress();
        }
    }

    /// Whether the result of `operation` is a takeover.
    fn takes_over(&self, operation: &Operation) -> bool {
        matches!(
            (operation, self.is_named()),
            (Operation::TakeOver(_), _) | (Operation::Open, true)
        )
    }

    fn keep_unless_stopped(&mut self, job: Job) {
        match self.stop.filter(|cause| job.operation.is_stopped_by(*cause)) {
            Some(cause) => {
                self.backlog.release(&job.operation);
                job.responder.end(Err(ClientError::Stopped(cause)));
            }
            None => self.queue.push_back(job),
        }
    }

    /// Refuses jobs from now on. Those in the queue are not affected.
    fn refuse_jobs(&mut self, cause: StopCause) {
        self.backlog.stop.raise(cause);
        self.stop = self.backlog.stop.get();
    }

    /// Refuses the queued jobs, and all later ones.
    fn stop(&mut self, cause: StopCause) {
        self.refuse_jobs(cause);
        for job in std::mem::take(&mut self.queue) {
            self.keep_unless_stopped(job);
        }
    }

    /// Notes a command that the service has not decided. Under strict order, no later one is sent.
    fn keep_order(&mut self) {
        if self.backlog.note_unsent() {
            self.stop(StopCause::CommandNotSent);
        }
    }

    fn take_session(&mut self) -> Session {
        self.backlog.settle(self.session.unanswered.iter().sum());
        std::mem::take(&mut self.session)
    }

    /// Whether [`Line::send`] or [`Line::wind_up`] has work left.
    pub(super) fn is_waiting(&self) -> bool {
        !self.queue.is_empty() || !self.waiters.is_empty() || self.is_abandoned
    }

    /// Passes jobs to the session, in order, until it takes no more. Returns how many. The commands
    /// of one call travel as packed runs.
    pub(super) fn send(&mut self, carrier: &mut dyn Carrier, now: Nanos) -> usize {
        let waiting = self.queue.len();
        if self.pace.advance(now) {
            self.backlog.pace_bytes.store(self.pace.bytes(), Relaxed);
        }
        while let Poll::Ready(step) = self.start_next(carrier, now) {
            let job = self.queue.pop_front().expect("a job has started");
            let Job { operation, key, deadline, mut responder, .. } = job;
            if let Ok(Step::Sent(Request::Command(number), _)) = step {
                self.session.unanswered.push_back(self.backlog.dequeue(&operation));
                self.session.resume_at.get_or_insert(number);
                (self.session.last_sent, responder.number) = (Some(number), Some(number));
            } else {
                self.backlog.release(&operation);
            }
            match step {
                Ok(Step::Sent(request, decoder)) => {
                    let is_batch = matches!(operation, Operation::Batch(_));
                    let keyed = key.map(|_| if is_batch { Keyed::Batch } else { Keyed::Command });
                    let flight = Flight { request, deadline, keyed, decoder, responder };
                    self.session.flights(request).push_back(flight);
                }
                Ok(Step::Done(response)) => {
                    self.note_progress();
                    if matches!(operation, Operation::Close | Operation::EndSession)
                        && self.is_named()
                        && self.stop.is_none_or(StopCause::keeps_session)
                    {
                        self.stop(StopCause::Closed);
                    }
                    responder.end(Ok(response));
                }
                Err(error) => {
                    if let Some(cause) = self.note_failure(&operation, carrier) {
                        self.stop(cause);
                    }
                    responder.end(Err(error));
                }
            }
        }
        if !self.waiters.is_empty() && self.backlog.has_drained() {
            self.waiters.drain(..).for_each(|job| job.responder.end(Ok(Response::default())));
        }
        waiting - self.queue.len()
    }

    /// Notes that an operation was not sent. Returns why the later ones must be refused, if they must.
    fn note_failure(
        &mut self,
        operation: &Operation,
        carrier: &mut dyn Carrier,
    ) -> Option<StopCause> {
        if self.takes_over(operation) {
            // The session stays open, for another attempt.
            carrier.abandon(self.id);
            self.take_session();
            return Some(StopCause::TakeoverFailed);
        }
        (operation.is_command() && self.backlog.note_unsent()).then_some(StopCause::CommandNotSent)
    }

    /// Starts the first job, or else a query behind commands that have no room. That job is then the first.
    fn start_next(
        &mut self,
        carrier: &mut dyn Carrier,
        now: Nanos,
    ) -> Poll<Result<Step, ClientError>> {
        let started = self.start_first(carrier, now);
        // Only one query passes at a time, so that queries cannot starve the commands.
        let may_pass = self.may_hold_query
            && self.session.queries.is_empty()
            && !self.session.unanswered.is_empty()
            && self.config.in_flight_max > 1;
        if started.is_ready() || !may_pass {
            return started;
        }
        let index = self.queue.iter().position(|job| !job.operation.is_command());
        let index =
            index.filter(|index| matches!(self.queue[*index].operation, Operation::Query(_)));
        let Some(query) = index.and_then(|index| self.queue.remove(index)) else {
            self.may_hold_query = false;
            return Poll::Pending;
        };
        self.queue.push_front(query);
        self.start_first(carrier, now)
    }

    fn start_first(
        &mut self,
        carrier: &mut dyn Carrier,
        now: Nanos,
    ) -> Poll<Result<Step, ClientError>> {
        match self.queue.front().map(|job| &job.operation) {
            None => return Poll::Pending,
            Some(Operation::Close | Operation::EndSession | Operation::Ticket)
                if !self.session.is_idle() =>
            {
                return Poll::Pending;
            }
            Some(Operation::EndSession) if self.is_named() => return self.end_named(carrier),
            Some(Operation::Close | Operation::EndSession) => {
                if self.is_named() {
                    carrier.abandon(self.id);
                }
                self.queue[0].deadline = NEVER; // `CLOSE_NS` applies from here
                return self.close(carrier, now).map(|()| Ok(Step::Done(Response::default())));
            }
            Some(Operation::Ticket) => return Poll::Ready(self.ticket(carrier)),
            Some(_) => ready!(self.open(carrier)),
        }
        if self.must_await_answers() {
            return Poll::Pending;
        }
        self.check_number(carrier)?;
        if self.queue[0].key.is_some() && !ready!(self.session.key_gate.has_keys(carrier, self.id))
        {
            self.queue[0].responder.obstacle = Some(Obstacle::NeedsUpgrade);
            let reason = "idempotency keys need feature level 11; run `quorate upgrade finalize`";
            return Poll::Ready(Err(ClientError::NotSent(reason.to_owned())));
        }
        let (id, job, gate) = (self.id, &self.queue[0], &mut self.session.gate);
        if let Some(own) = self.backlog.schema.get() {
            ready!(gate.compare(carrier, id, own))?;
        }
        let (mut encoded, mut decoder) = (None, None);
        if job.is_json && !matches!(job.operation, Operation::Open | Operation::TakeOver(_)) {
            (encoded, decoder) = Some(ready!(gate.encode(carrier, id, &job.operation))?).unzip();
        }
        let sent = match encoded.as_ref().unwrap_or(&job.operation) {
            operation if job.key.is_some() => {
                let key = job.key.unwrap_or_default();
                keyed::send(carrier, id, operation, key, job.expires).map(Request::Command)
            }
            Operation::Command(bytes) => carrier.send(id, bytes, job.expires).map(Request::Command),
            Operation::Batch(commands) => {
                let commands: Vec<_> = commands.iter().map(Vec::as_slice).collect();
                carrier.send_batch(id, &commands, job.expires).map(Request::Command)
            }
            Operation::Query(bytes) => carrier.query(id, bytes),
            operation if self.takes_over(operation) => {
                (self.config.take_over, self.session.is_resumable) = (None, true);
                let takeover = carrier.takeover(id).cloned().map(Box::new);
                return Poll::Ready(Ok(Step::Done(Response { takeover, ..Response::default() })));
            }
            _ => return Poll::Ready(Ok(Step::Done(Response::default()))),
        };
        match sent {
            Ok(request) => Poll::Ready(Ok(Step::Sent(request, decoder))),
            Err(refusal @ Refusal::TooLong { .. }) => {
                self.queue[0].responder.refusal = Some(refusal);
                Poll::Ready(Err(ClientError::NotSent(refusal.to_string())))
            }
            Err(_) => Poll::Pending,
        }
    }

    /// Whether the first job is a command beyond a strict client's own `in_flight_max`. Below feature
    /// level 6, that bounds how many commands can pass one that the engine rejects.
    fn must_await_answers(&self) -> bool {
        self.session.unanswered.len() >= self.config.in_flight_max.max(1)
            && self.backlog.is_strict.load(Relaxed)
            && self.queue[0].operation.is_command()
    }

    /// Fails if the first job is a command that must have another number than the next one.
    fn check_number(&self, carrier: &dyn Carrier) -> Result<(), ClientError> {
        let job = &self.queue[0];
        let Some(wanted) = job.number.filter(|_| job.operation.is_command()) else { return Ok(()) };
        let next = match self.session.last_sent {
            Some(last) => last.0 + 1,
            None => carrier.ticket(self.id).map_or(1, |ticket| ticket.next().0),
        };
        if wanted.0 == next {
            return Ok(());
        }
        let wanted = wanted.0;
        Err(ClientError::NotSent(format!("it is numbered {wanted}, but the next number is {next}")))
    }

    fn open(&mut self, carrier: &mut dyn Carrier) -> Poll<()> {
        match carrier.state(self.id) {
            Some(ClientState::Open) => {
                // Only now, so that commands are never resent in a new session.
                self.config.resume = None;
                return Poll::Ready(());
            }
            Some(_) => {}
            None => {
                let ticket = self.config.take_over.or(self.config.resume);
                self.session.id = ticket.map(|ticket| ticket.session());
                if let Err(error) = carrier.open(self.id, &self.config) {
                    self.end_session(&End::Other(error.to_string(), None));
                }
            }
        }
        Poll::Pending
    }

    fn ticket(&mut self, carrier: &dyn Carrier) -> Result<Step, ClientError> {
        let ticket = carrier.ticket(self.id);
        let ticket = ticket.ok_or_else(|| ClientError::NotSent("no session is open".to_owned()))?;
        self.session.is_resumable = true;
        let ticket =
            self.session.resume_at.map_or(ticket, |next| ticket.with_next(next.min(ticket.next())));
        Ok(Step::Done(Response { bytes: ticket.to_string().into_bytes(), ..Response::default() }))
    }

    fn close(&mut self, carrier: &mut dyn Carrier, now: Nanos) -> Poll<()> {
        let deadline = *self.session.closed_by.get_or_insert_with(|| {
            carrier.close(self.id);
            now.plus(CLOSE_NS)
        });
        if carrier.state(self.id).is_some() && now < deadline {
            return Poll::Pending;
        }
        carrier.abandon(self.id);
        // A command of the next session would pass one that has timed out in this one.
        if !self.take_session().unanswered.is_empty() {
            self.keep_order();
        }
        Poll::Ready(())
    }

    /// Ends a named session, and waits until the cluster has applied that.
    fn end_named(&mut self, carrier: &mut dyn Carrier) -> Poll<Result<Step, ClientError>> {
        // The session may belong to another client now. If it has expired, its name remains.
        if let Some(cause) = self.stop.filter(|cause| !cause.keeps_session()) {
            return Poll::Ready(Err(ClientError::Stopped(cause)));
        }
        if self.session.closed_by.replace(NEVER).is_none() {
            carrier.close(self.id);
        }
        if carrier.state(self.id).is_some() {
            return Poll::Pending;
        }
        self.take_session();
        Poll::Ready(Ok(Step::Done(Response::default())))
    }

    /// Ends the session of an abandoned client after its requests. Returns whether that is done.
    pub(super) fn wind_up(&mut self, carrier: &mut dyn Carrier, now: Nanos) -> bool {
        if self.is_abandoned
            && self.is_named()
            && self.queue.len() == 1
            && self.queue[0].operation == Operation::Open
        {
            // Otherwise it would replace the session's client whenever the cluster returns.
            for job in self.queue.drain(..) {
                self.backlog.release(&job.operation);
                job.responder.not_sent("the program has given up");
            }
        }
        if !self.is_abandoned || !self.queue.is_empty() || !self.session.is_idle() {
            return false;
        }
        let is_kept = self.session.is_resumable || self.config.keep_session;
        if is_kept || self.config.resume.is_some() || self.is_named() {
            carrier.abandon(self.id);
        }
        self.close(carrier, now).is_ready()
    }

    /// Reports the session's events. Returns whether it has yet to attach to the carrier's channel.
    pub(super) fn observe(&mut self, carrier: &dyn Carrier) -> bool {
        let status = carrier.status(self.id);
        self.report(status);
        if let Status::Attached(session, _) = status {
            self.session.id = Some(session);
            if let Some(timeout_ns) = carrier.session_timeout_ns(self.id) {
                self.backlog.session_timeout_ns.store(timeout_ns, Relaxed);
                exit::warn_if_shortened(nanoseconds(self.config.session_timeout), timeout_ns);
            }
            return false;
        }
        carrier.state(self.id).is_some()
    }

    /// Reports acknowledged commands that are lost. A later command must not pass them.
    pub(super) fn report_loss(&mut self, event: ClientEvent) {
        let cause = match event {
            ClientEvent::CommandsLost(_) if self.is_named() => Some(StopCause::CommandsLost),
            ClientEvent::CommandsLost(_) => {
                self.backlog.is_strict.load(Relaxed).then_some(StopCause::CommandNotSent)
            }
            _ => None,
        };
        // Whoever sees the stop or a failed request must find the event, and the other way round.
        self.events
            .send_with(event, || cause.into_iter().for_each(|it| self.backlog.stop.raise(it)));
        if let Some(cause) = cause {
            self.stop(cause);
        }
    }

    fn report(&mut self, status: Status) {
        while let Some(event) = self.session.observer.next(status) {
            self.events.send(event);
        }
    }

    /// Completes the job that `answer` belongs to, unless that has timed out.
    pub(super) fn hear(&mut self, answer: &Answer<'_>) {
        self.session.gate.hear(answer);
        self.session.key_gate.hear(answer);
        self.note_progress();
        if answer.outcome == Outcome::Unknown {
            return; // the session is ending, and `end_session` knows why
        }
        let result = Response::of(answer.outcome, answer.sequence, answer.reply.to_vec());
        if matches!(result, Err(ClientError::NumberReused)) {
            self.stop(StopCause::NumberReused);
        }
        if let Request::Command(_) = answer.request {
            if self.session.is_refusal(answer.outcome) {
                self.keep_order();
            }
            let bytes = self.session.unanswered.pop_front().unwrap_or(0);
            self.pace.count_answer(bytes);
            self.backlog.pace_bytes.store(self.pace.bytes(), Relaxed);
            self.backlog.settle(bytes);
        }
        let flights = self.session.flights(answer.request);
        let index = match flights.front() {
            Some(first) if first.request == answer.request => Ok(0),
            _ => flights.binary_search_by_key(&answer.request, |flight| flight.request),
        };
        let Some(flight) = index.ok().and_then(|index| flights.remove(index)) else { return };
        if let (Request::Command(number), Outcome::Applied | Outcome::Rejected { .. }) =
            (answer.request, answer.outcome)
        {
            self.session.resume_at = Some(ClientSequence(number.0 + 1));
        }
        let result = match flight.keyed {
            Some(keyed) => keyed.unpack(result),
            None => result,
        };
        let mut is_stale = false;
        flight.responder.end(match &flight.decoder {
            Some(decoder) => decoder.decode(result, &mut is_stale),
            None => result,
        });
        if is_stale {
            self.session.gate.forget_schema();
        }
    }

    /// Unless the client asked for the end, fails the queue too: its commands may depend on those
    /// whose outcome is now unknown.
    pub(super) fn end_session(&mut self, end: &End) {
        let is_replaced = matches!(end, End::Replaced);
        let misses_name = matches!(end, End::Expired) && self.is_named();
        if self.session.closed_by.is_some() && !is_replaced && !misses_name {
            return;
        }
        let loses_commands = !self.session.unanswered.is_empty()
            || self.queue.iter().any(|job| job.operation.is_command());
        let breaks_order = loses_commands && self.backlog.note_unsent();
        let (event, cause, reason) = match end {
            End::Expired => {
                let stops = self.config.stop_on_expiry || breaks_order;
                let event = self.session.id.map(ClientEvent::SessionExpired);
                (event, stops.then_some(StopCause::SessionExpired), SESSION_ENDED)
            }
            End::Replaced => (
                self.session.id.map(ClientEvent::Replaced),
                Some(StopCause::Replaced),
                SESSION_ENDED,
            ),
            // A named client must not open its name again, because another may have it by now.
            End::Other(reason, _) if self.is_named() && self.session.id.is_some() => {
                (None, Some(StopCause::SessionExpired), reason.as_str())
            }
            End::Other(reason, _) => (None, None, reason.as_str()),
        };
        // Whoever sees the event or a failed request must also see that the client has stopped.
        if let Some(cause) = cause {
            self.refuse_jobs(cause);
        }
        if let Some(event) = event {
            self.report(Status::Lost(event));
        }
        let Session { commands, queries, .. } = self.take_session();
        for flight in commands.into_iter().chain(queries) {
            let error = if is_replaced { ClientError::Replaced } else { ClientError::Unknown };
            flight.responder.end(Err(error));
        }
        if let Some(cause) = cause {
            return self.stop(cause);
        }
        if self.config.take_over.is_some() || self.is_named() {
            self.refuse_jobs(StopCause::TakeoverFailed);
        } else if breaks_order {
            self.refuse_jobs(StopCause::CommandNotSent);
        }
        let obstacle = if let End::Other(_, obstacle) = end { *obstacle } else { None };
        for job in self.queue.drain(..) {
            self.backlog.release(&job.operation);
            job.responder.with_obstacle(obstacle).not_sent(reason);
        }
    }

    /// Ends the requests that have timed out. Returns a time before which no other does.
    pub(super) fn expire(&mut self, carrier: &mut dyn Carrier, now: Nanos) -> Nanos {
        if now < self.next_deadline {
            return self.next_deadline;
        }
        let diagnosis = carrier.diagnosis(self.id);
        let obstacle = carrier.obstacle(self.id);
        let cause = diagnosis.as_deref().unwrap_or(match carrier.state(self.id) {
            Some(ClientState::Open) => "earlier requests are unanswered",
            _ => NO_LEADER,
        });
        let next_check = self.check_patience(now, cause);
        self.session.commands.retain(|flight| now < flight.deadline);
        self.session.queries.retain(|flight| now < flight.deadline);
        // A stop applies only to the jobs after the one that causes it.
        let earlier_stop = self.stop.take();
        for job in std::mem::take(&mut self.queue) {
            if now < job.deadline {
                self.keep_unless_stopped(job);
                continue;
            }
            self.backlog.release(&job.operation);
            if job.operation == Operation::EndSession && self.session.closed_by == Some(NEVER) {
                carrier.abandon(self.id);
                self.take_session();
                self.refuse_jobs(StopCause::Closed);
                job.responder.end(Err(ClientError::Unknown));
                continue;
            }
            let is_sent = self.takes_over(&job.operation) && carrier.has_sent_takeover(self.id);
            if let Some(cause) = self.note_failure(&job.operation, carrier) {
                self.refuse_jobs(cause);
            }
            let responder = job.responder.with_obstacle(obstacle);
            if is_sent {
                responder.end(Err(ClientError::Unknown));
            } else {
                responder.not_sent(format_args!("timed out: {cause}"));
            }
        }
        self.stop = self.stop.or(earlier_stop);
        for job in std::mem::take(&mut self.waiters) {
            if now < job.deadline {
                self.waiters.push_back(job);
            } else {
                job.responder.not_sent(format_args!("timed out waiting for room: {cause}"));
            }
        }
        let flights = self.session.commands.iter().chain(&self.session.queries);
        let deadlines = self.queue.iter().chain(&self.waiters).map(|job| job.deadline);
        self.next_deadline =
            deadlines.chain(flights.map(|flight| flight.deadline)).fold(next_check, Nanos::min);
        self.next_deadline
    }

    /// If a named session's requests make no progress, warns. If the program has closed or dropped the
    /// client, lets those requests time out instead. Returns when to check again.
    fn check_patience(&mut self, now: Nanos, cause: &str) -> Nanos {
        let (Some(patience), Some(name)) = (&mut self.patience, &self.config.session_name) else {
            return NEVER;
        };
        if patience.check(now, !self.queue.is_empty() || !self.session.is_idle()) {
            let close = self.queue.iter().position(|job| job.operation == Operation::Close);
            if let Some(earlier) = close.or(self.is_abandoned.then_some(self.queue.len())) {
                let Session { commands, queries, .. } = &mut self.session;
                commands.iter_mut().chain(queries).for_each(|flight| flight.deadline = now);
                self.queue.range_mut(..earlier).for_each(|job| job.deadline = now);
            } else {
                exit::warn_of_waiting(name, cause);
            }
        }
        patience.next_check(now)
    }
}
