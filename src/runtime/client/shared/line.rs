//! One client's requests, in order: those that wait and those in flight.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Poll, ready};

use super::carrier::{Carrier, LineId};
use super::json::Decoder;
use super::operation::{Operation, Responder, Response};
use super::pending::ClientError;
use super::schema_gate::SchemaGate;
use crate::client::{Answer, ClientState, Outcome, Refusal, Request};
use crate::runtime::client::file::ClientConfig;
use crate::typed::Schema;
use crate::types::{ClientSequence, Nanos};

/// How long closing a session waits for the group.
const CLOSE_NS: u64 = Nanos::SECOND;
const NEVER: Nanos = Nanos(u64::MAX);

pub(super) struct Job {
    pub(super) operation: Operation,
    pub(super) is_json: bool,
    pub(super) deadline: Nanos,
    pub(super) responder: Responder,
}

/// What a client's handles share with its thread.
#[derive(Default)]
pub(super) struct Shared {
    pub(super) queued_bytes: AtomicUsize,
    pub(super) schema: OnceLock<&'static Schema>,
}

struct Flight {
    request: Request,
    deadline: Nanos,
    decoder: Option<Decoder>,
    responder: Responder,
}

enum Step {
    Sent(Request, Option<Decoder>),
    Done(Vec<u8>),
}

/// What is forgotten when a session ends.
#[derive(Default)]
struct Session {
    gate: SchemaGate,
    /// Each is sorted by request.
    commands: VecDeque<Flight>,
    queries: VecDeque<Flight>,
    /// The first command after the last one whose reply was delivered.
    resume_at: Option<ClientSequence>,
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
}

pub(super) struct Line {
    id: LineId,
    config: ClientConfig,
    shared: Arc<Shared>,
    queue: VecDeque<Job>,
    session: Session,
    /// No request times out before this.
    next_deadline: Nanos,
    /// The program has dropped its last handle.
    pub(super) is_abandoned: bool,
}

impl Line {
    pub(super) fn new(id: LineId, config: ClientConfig, shared: Arc<Shared>) -> Self {
        let (queue, session) = (VecDeque::new(), Session::default());
        Self { id, config, shared, queue, session, next_deadline: NEVER, is_abandoned: false }
    }

    pub(super) fn push(&mut self, job: Job) {
        self.next_deadline = self.next_deadline.min(job.deadline);
        self.queue.push_back(job);
    }

    /// Whether [`Line::send`] or [`Line::wind_up`] has work left.
    pub(super) fn is_waiting(&self) -> bool {
        !self.queue.is_empty() || self.is_abandoned
    }

    /// Passes jobs to the session, in order, until it takes no more. Returns how many. The commands
    /// of one call travel as packed runs.
    pub(super) fn send(&mut self, carrier: &mut dyn Carrier, now: Nanos) -> usize {
        let waiting = self.queue.len();
        while let Poll::Ready(step) = self.start_first(carrier, now) {
            let Job { deadline, responder, .. } = self.pop();
            match step {
                Ok(Step::Sent(request, decoder)) => {
                    if let Request::Command(number) = request {
                        self.session.resume_at.get_or_insert(number);
                    }
                    let flight = Flight { request, deadline, decoder, responder };
                    self.session.flights(request).push_back(flight);
                }
                Ok(Step::Done(bytes)) => {
                    responder.end(Ok(Response { bytes, ..Response::default() }));
                }
                Err(error) => responder.end(Err(error)),
            }
        }
        waiting - self.queue.len()
    }

    fn start_first(
        &mut self,
        carrier: &mut dyn Carrier,
        now: Nanos,
    ) -> Poll<Result<Step, ClientError>> {
        match self.queue.front().map(|job| &job.operation) {
            None => return Poll::Pending,
            Some(Operation::Close | Operation::Ticket) if !self.session.is_idle() => {
                return Poll::Pending;
            }
            Some(Operation::Close) => {
                self.queue[0].deadline = NEVER; // `CLOSE_NS` applies from here
                return self.close(carrier, now).map(|()| Ok(Step::Done(Vec::new())));
            }
            Some(Operation::Ticket) => return Poll::Ready(self.ticket(carrier)),
            Some(_) => ready!(self.open(carrier)),
        }
        let (id, job, gate) = (self.id, &self.queue[0], &mut self.session.gate);
        if let Some(own) = self.shared.schema.get() {
            ready!(gate.compare((carrier, id), own))?;
        }
        let (mut encoded, mut decoder) = (None, None);
        if job.is_json && job.operation != Operation::Open {
            (encoded, decoder) = Some(ready!(gate.encode((carrier, id), &job.operation))?).unzip();
        }
        let sent = match encoded.as_ref().unwrap_or(&job.operation) {
            Operation::Command(bytes) => carrier.send(id, bytes).map(Request::Command),
            Operation::Batch(commands) => {
                let commands: Vec<_> = commands.iter().map(Vec::as_slice).collect();
                carrier.send_batch(id, &commands).map(Request::Command)
            }
            Operation::Query(bytes) => carrier.query(id, bytes),
            _ => return Poll::Ready(Ok(Step::Done(Vec::new()))),
        };
        match sent {
            Ok(request) => Poll::Ready(Ok(Step::Sent(request, decoder))),
            Err(refusal @ Refusal::TooLong { .. }) => {
                Poll::Ready(Err(ClientError::NotSent(refusal.to_string())))
            }
            Err(_) => Poll::Pending,
        }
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
                if let Err(error) = carrier.open(self.id, &self.config) {
                    self.end_session(&error.to_string());
                }
            }
        }
        Poll::Pending
    }

    fn ticket(&mut self, carrier: &dyn Carrier) -> Result<Step, ClientError> {
        let ticket = carrier.ticket(self.id);
        let ticket = ticket.ok_or_else(|| ClientError::NotSent("no session is open".to_owned()))?;
        self.session.is_resumable = true;
        let ticket = self.session.resume_at.map_or(ticket, |next| ticket.with_next(next));
        Ok(Step::Done(ticket.to_string().into_bytes()))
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
        self.session = Session::default();
        Poll::Ready(())
    }

    /// Ends the session of an abandoned client after its requests. Returns whether that is done.
    pub(super) fn wind_up(&mut self, carrier: &mut dyn Carrier, now: Nanos) -> bool {
        if !self.is_abandoned || !self.queue.is_empty() || !self.session.is_idle() {
            return false;
        }
        if self.session.is_resumable || self.config.resume.is_some() {
            carrier.abandon(self.id);
        }
        self.close(carrier, now).is_ready()
    }

    pub(super) fn hear(&mut self, answer: &Answer<'_>) {
        self.session.gate.hear(answer);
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
        let result = Response::of(answer.outcome, answer.sequence, answer.reply.to_vec());
        flight.responder.end(match &flight.decoder {
            Some(decoder) => decoder.decode(result),
            None => result,
        });
    }

    /// Unless the client asked for the end, fails the queue too: its commands may depend on those
    /// whose outcome is now unknown.
    pub(super) fn end_session(&mut self, reason: &str) {
        if self.session.closed_by.is_none() {
            self.session = Session::default();
            while !self.queue.is_empty() {
                self.pop().responder.not_sent(reason);
            }
        }
    }

    /// Ends the requests that have timed out. Returns a time before which no other does.
    pub(super) fn expire(&mut self, carrier: &dyn Carrier, now: Nanos) -> Nanos {
        if now < self.next_deadline {
            return self.next_deadline;
        }
        self.session.commands.retain(|flight| now < flight.deadline);
        self.session.queries.retain(|flight| now < flight.deadline);
        let diagnosis = carrier.diagnosis(self.id);
        let cause = diagnosis.as_deref().unwrap_or(match carrier.state(self.id) {
            Some(ClientState::Open) => "earlier requests are unanswered",
            _ => "no leader answered; check that the nodes are running",
        });
        for _ in 0..self.queue.len() {
            if now < self.queue[0].deadline {
                self.queue.rotate_left(1);
            } else {
                self.pop().responder.not_sent(format_args!("timed out: {cause}"));
            }
        }
        let flights = self.session.commands.iter().chain(&self.session.queries);
        let deadlines = self.queue.iter().map(|job| job.deadline);
        self.next_deadline =
            deadlines.chain(flights.map(|flight| flight.deadline)).min().unwrap_or(NEVER);
        self.next_deadline
    }

    fn pop(&mut self) -> Job {
        let job = self.queue.pop_front().expect("the caller has seen the job");
        self.shared.queued_bytes.fetch_sub(job.operation.bytes(), Ordering::Relaxed);
        job
    }
}
