//! Spreads the requests of a transfer over several TCP connections to its source, and puts the answers back in order.
//!
//! It sits between the catch-up state machine and the sockets, and looks to the former like one quick connection.
//! Connection 0 is the one that also carries all other frames. `width` decides how many more there are.
//!
//! # Invariants
//!
//! * Answers leave in the order of their requests, and at most [`PIECES_MAX`] of them wait.
//! * A request that a further connection has lost is sent again. The loss of connection 0 loses all requests.
//! * A near source, and the log of a log sync, use connection 0 alone.

#[cfg(test)]
mod tests;
mod width;

use std::collections::VecDeque;

use self::width::{NEAR_NS, Width};
use super::{CatchUpAnswer, CatchUpInput, CatchUpRequest, RangeRequest};
use quorate_base::limits::{CATCH_UP_CONNECTIONS_MAX, LANE_PIECE_BYTES, LANE_PIECES_MAX};
use quorate_base::link::Purpose;
use quorate_base::types::{Nanos, NodeId, Position};

/// The others go on while one connection takes this many times as long for its piece.
const PIECES_PER_CONNECTION: usize = 3;
/// The most pieces that are under way, or wait for an earlier one.
pub const PIECES_MAX: usize = PIECES_PER_CONNECTION * CATCH_UP_CONNECTIONS_MAX;
/// A request after this time without an answer makes every busy connection prove that it has lost nothing, ns.
const SILENCE_NS: u64 = Nanos::SECOND;

/// An action that the caller must carry out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ParallelOutput {
    /// Send a request on the connection with this index, and open it first if necessary.
    Send(NodeId, usize, CatchUpRequest),
    /// Handle this answer, as if it had come on a single connection.
    Answer(NodeId, CatchUpAnswer),
    /// Pass this input to the catch-up state machine.
    Tell(CatchUpInput),
}

/// The requesting side of one node.
#[derive(Clone, Debug, Default)]
pub struct ParallelFetch {
    /// The transfer whose divergence question is open, and when that was first sent.
    question: Option<(u64, Nanos)>,
    /// The transfer whose source has answered that question at once.
    near: Option<u64>,
    route: Option<Route>,
    outputs: VecDeque<ParallelOutput>,
}

/// The connections to one source, and the requests of its latest transfer.
#[derive(Clone, Debug)]
struct Route {
    node: NodeId,
    number: u64,
    slots: VecDeque<Slot>,
    connections: [Connection; CATCH_UP_CONNECTIONS_MAX],
    width: Width,
    /// The pieces that the state machine may request ahead.
    window: usize,
    /// The last id of a slot or an echo.
    last_id: u64,
    heard_at: Nanos,
}

/// A request of the state machine whose answer has not left yet.
#[derive(Clone, Debug)]
struct Slot {
    id: u64,
    request: CatchUpRequest,
    is_sent: bool,
    answer: Option<CatchUpAnswer>,
}

#[derive(Clone, Debug, Default)]
struct Connection {
    has_answered: bool,
    /// The unanswered requests, in order.
    sent: VecDeque<Sent>,
    /// When it last delivered the answer for a slot.
    delivered_at: Nanos,
}

#[derive(Clone, Copy, Debug)]
struct Sent {
    at: Nanos,
    request: CatchUpRequest,
    role: Role,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Role {
    Slot(u64),
    /// A request for no bytes on an idle connection, which measures the round trip.
    Echo {
        /// All other connections were idle too.
        is_alone: bool,
    },
    /// One that only shows that the connection works.
    Check,
}

impl Connection {
    fn pieces(&self) -> usize {
        self.sent.iter().filter(|sent| matches!(sent.role, Role::Slot(_))).count()
    }
}

impl ParallelFetch {
    /// Takes a request of the state machine for a source that accepts several connections.
    pub fn ask(&mut self, now: Nanos, to: NodeId, request: CatchUpRequest) {
        let number = match request {
            CatchUpRequest::Match(question) => {
                let open = self.question.filter(|(number, _)| *number == question.number);
                self.question = open.or(Some((question.number, now)));
                None
            }
            CatchUpRequest::Range(range) if range.purpose == Purpose::LeaderSync => None,
            CatchUpRequest::Range(range) => Some(range.number),
            CatchUpRequest::Snapshot(request) => Some(request.number),
        };
        let Some(number) = number.filter(|number| self.near != Some(*number)) else {
            return self.outputs.push_back(ParallelOutput::Send(to, 0, request));
        };
        self.route.take_if(|route| route.node != to);
        let route = self.route.get_or_insert_with(|| Route::new(now, to, number));
        if route.number != number {
            route.number = number;
            route.window = LANE_PIECES_MAX;
            route.slots.clear();
        }
        route.check_after_silence(now, &mut self.outputs);
        route.queue(request);
        route.advance(now, &mut self.outputs);
    }

    /// Takes any answer that has arrived. Those that it does not await pass through.
    pub fn answered(&mut self, now: Nanos, from: NodeId, index: usize, answer: CatchUpAnswer) {
        if let CatchUpAnswer::Match(answer) = &answer
            && let Some((number, at)) = self.question.take_if(|it| it.0 == answer.number)
            && now.since(at) < NEAR_NS
        {
            self.near = Some(number);
        }
        if let Some(route) = self.route.as_mut().filter(|route| route.node == from)
            && let Some(place) = route.place_of(index, &answer)
        {
            route.take(now, index, place, answer);
            route.advance(now, &mut self.outputs);
        } else if index == 0 {
            self.outputs.push_back(ParallelOutput::Answer(from, answer));
        }
    }

    /// A connection has ended, or could not be opened. For connection 0, also tell the state machine.
    pub fn broken(&mut self, now: Nanos, node: NodeId, index: usize) {
        let Some(route) = self.route.as_mut().filter(|route| route.node == node) else { return };
        if index == 0 {
            self.route = None;
            return;
        }
        let lost = core::mem::take(&mut route.connections[index]).sent;
        if !lost.is_empty() {
            route.width.on_failure(now);
        }
        for sent in lost {
            route.repeat(sent.role);
        }
        route.advance(now, &mut self.outputs);
    }

    /// The next output, if any.
    pub fn poll(&mut self) -> Option<ParallelOutput> {
        self.outputs.pop_front()
    }
}

impl Route {
    fn new(now: Nanos, node: NodeId, number: u64) -> Self {
        let mut connections: [Connection; CATCH_UP_CONNECTIONS_MAX] = Default::default();
        connections[0].has_answered = true;
        Self {
            node,
            number,
            slots: VecDeque::new(),
            connections,
            width: Width::new(now),
            window: LANE_PIECES_MAX,
            last_id: 0,
            heard_at: now,
        }
    }

    fn queue(&mut self, request: CatchUpRequest) {
        // The state machine goes back only when it has given up its later requests.
        self.slots.retain(|slot| slot.is_sent || offset(&slot.request) < offset(&request));
        if self.slots.len() < 2 * PIECES_MAX {
            self.last_id += 1;
            self.slots.push_back(Slot { id: self.last_id, request, is_sent: false, answer: None });
        }
    }

    fn check_after_silence(&mut self, now: Nanos, outputs: &mut VecDeque<ParallelOutput>) {
        if now.since(self.heard_at) < SILENCE_NS {
            return;
        }
        self.heard_at = now;
        for index in 0..self.connections.len() {
            if !self.connections[index].sent.is_empty() {
                self.connections[index].sent.retain(|sent| sent.role != Role::Check);
                self.send_empty(now, index, Role::Check, outputs);
            }
        }
    }

    /// The place of the request that `answer` answers, among those that the connection has sent.
    fn place_of(&self, index: usize, answer: &CatchUpAnswer) -> Option<usize> {
        self.connections[index].sent.iter().position(|sent| is_answer_to(answer, &sent.request))
    }

    fn take(&mut self, now: Nanos, index: usize, place: usize, answer: CatchUpAnswer) {
        self.heard_at = now;
        let connection = &mut self.connections[index];
        connection.has_answered = true;
        let mut overtaken: Vec<_> = connection.sent.drain(..=place).collect();
        let Some(sent) = overtaken.pop() else { return };
        match sent.role {
            Role::Check => {}
            Role::Echo { is_alone } => self.width.on_echo(now, now.since(sent.at), is_alone),
            Role::Slot(id) => {
                let began = core::mem::replace(&mut connection.delivered_at, now).max(sent.at);
                if answer.payload_bytes() as u64 == LANE_PIECE_BYTES {
                    self.width.on_piece(now, now.since(began));
                }
                if let Some(slot) = self.slots.iter_mut().find(|slot| slot.id == id) {
                    slot.answer = Some(answer);
                }
            }
        }
        for sent in overtaken {
            self.repeat(sent.role);
        }
    }

    fn repeat(&mut self, lost: Role) {
        if let Some(slot) = self.slots.iter_mut().find(|slot| Role::Slot(slot.id) == lost) {
            slot.is_sent = false;
        }
    }

    /// Releases the answers that are next in order, and sends the requests for which a connection is free.
    fn advance(&mut self, now: Nanos, outputs: &mut VecDeque<ParallelOutput>) {
        while let Some(answer) = self.slots.front_mut().and_then(|slot| slot.answer.take()) {
            self.slots.pop_front();
            outputs.push_back(ParallelOutput::Answer(self.node, answer));
        }
        let pieces = PIECES_PER_CONNECTION * self.width.connections();
        if pieces > self.window {
            self.window = pieces;
            let input = CatchUpInput::Window { number: self.number, pieces };
            outputs.push_back(ParallelOutput::Tell(input));
        }
        while let Some(place) = self.slots.iter().take(PIECES_MAX).position(|slot| !slot.is_sent) {
            let Some(index) = self.free_connection() else { return self.open_more(now, outputs) };
            if self.connections[index].sent.is_empty() && !self.width.is_near() {
                let is_alone = self.connections.iter().all(|it| it.pieces() == 0);
                self.send_empty(now, index, Role::Echo { is_alone }, outputs);
            }
            let slot = &mut self.slots[place];
            slot.is_sent = true;
            let sent = Sent { at: now, request: slot.request, role: Role::Slot(slot.id) };
            self.send(index, sent, outputs);
        }
    }

    fn free_connection(&self) -> Option<usize> {
        let used = self.connections[..self.width.connections()].iter().enumerate();
        let open = used.filter(|(_, connection)| connection.has_answered);
        // Several connections cover each other's pauses. A single one needs its next request in advance.
        let depth = match open.clone().count() {
            _ if self.width.is_near() => LANE_PIECES_MAX,
            1 if !self.width.needs_pause() => 2,
            _ => 1,
        };
        open.filter(|(_, connection)| connection.pieces() < depth).map(|(index, _)| index).next()
    }

    /// A connection gets no piece before it has answered, so one that cannot be opened delays nothing.
    fn open_more(&mut self, now: Nanos, outputs: &mut VecDeque<ParallelOutput>) {
        for index in 1..self.width.opened(now) {
            let connection = &self.connections[index];
            if !connection.has_answered && connection.sent.is_empty() {
                self.send_empty(now, index, Role::Check, outputs);
            }
        }
    }

    fn send_empty(
        &mut self,
        now: Nanos,
        index: usize,
        role: Role,
        outputs: &mut VecDeque<ParallelOutput>,
    ) {
        self.last_id += 1;
        let at = Position(self.last_id);
        // Under another number, so that the state machine ignores an answer that passes through.
        let range =
            RangeRequest { number: !self.number, purpose: Purpose::Repair, from: at, to: at };
        self.send(index, Sent { at: now, request: CatchUpRequest::Range(range), role }, outputs);
    }

    fn send(&mut self, index: usize, sent: Sent, outputs: &mut VecDeque<ParallelOutput>) {
        self.connections[index].sent.push_back(sent);
        outputs.push_back(ParallelOutput::Send(self.node, index, sent.request));
    }
}

const fn offset(request: &CatchUpRequest) -> u64 {
    match request {
        CatchUpRequest::Match(_) => 0,
        CatchUpRequest::Range(range) => range.from.0,
        CatchUpRequest::Snapshot(request) => request.from,
    }
}

fn is_answer_to(answer: &CatchUpAnswer, request: &CatchUpRequest) -> bool {
    match (request, answer) {
        (CatchUpRequest::Range(range), CatchUpAnswer::Bytes { number, from, .. }) => {
            range.number == *number && range.from == *from
        }
        (CatchUpRequest::Range(range), CatchUpAnswer::Gone { number, .. }) => {
            range.number == *number
        }
        // A source that lacks the requested snapshot answers with the start of another.
        (CatchUpRequest::Snapshot(request), CatchUpAnswer::Part { number, piece }) => {
            request.number == *number
                && (piece.from == request.from || piece.position != request.at_most)
        }
        _ => false,
    }
}
