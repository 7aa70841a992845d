//! Catch-up traffic between simulated nodes. Requests and answers can be late, lost or
//! obsolete on arrival. They travel in the production frames, and a source serves them from its disk.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Acquire;

use super::machine::GROUP;
use super::serving::Wanted;
use crate::check::Violation;
use crate::faults::nemesis::Phase;
use crate::world::wire::Endpoint;
use crate::world::{Event, World};
use quorate_base::link::{LogChunk, MatchReply};
use quorate_base::mutants::Mutant;
use quorate_base::types::{Generation, Nanos, NodeId, Position};
use quorate_control::catch_up::parallel::ParallelOutput;
use quorate_control::catch_up::wire::{self, CatchUpError, CatchUpNodes, ReadingEnd};
use quorate_control::catch_up::{
    CatchUpAnswer, CatchUpInput, CatchUpRequest, MatchAnswer, RangeRequest, Source,
};
use quorate_control::controller::Input;
use quorate_journal::segment::files::{LogFiles, gone_below};
use quorate_replica::RoleState;

/// A `PullStall` fault expires if no log sync data arrives within this time, ns.
const LOG_SYNC_SOON_NS: u64 = 500 * Nanos::MILLISECOND;

/// A catch-up message between two control threads.
#[derive(Clone, Debug)]
pub(crate) enum CatchUpMessage {
    Request(CatchUpRequest),
    Answer(CatchUpAnswer),
    /// A message of a key rotation, and its answer.
    Order {
        number: u64,
        text: String,
    },
    Said {
        number: u64,
        text: String,
    },
    /// A part of a frame has come over a narrow link.
    Arriving,
    /// The connection to the sender broke.
    Broken,
}

impl World {
    /// What `node` writes into its frames, and expects in those that it receives.
    pub(super) fn catch_up_nodes(&self, node: usize) -> CatchUpNodes {
        let generation = match &self.machines[node].process {
            Some(process) => Generation::from_u64(process.shared.words().generation.load(Acquire)),
            // A start-up repair goes by the node state, if it can read that.
            None => self.stored_state(node).map(|it| it.leadership.generation).unwrap_or_default(),
        };
        CatchUpNodes { group: GROUP, own: NodeId(node as u16), generation }
    }

    /// Decodes a frame. One from another generation closes the connection.
    pub(crate) fn frame_arrives(
        &mut self,
        from: usize,
        to: usize,
        index: usize,
        end: ReadingEnd,
        bytes: &[u8],
    ) -> Result<(), Violation> {
        if self.machines[to].is_down() {
            return Ok(());
        }
        let decoded = wire::decode(bytes, end, &self.catch_up_nodes(to));
        let message = match decoded.map(|frame| frame.map(|frame| frame.message)) {
            Ok(Some(wire::CatchUpMessage::Request(request))) => CatchUpMessage::Request(request),
            Ok(Some(wire::CatchUpMessage::Answer(answer))) => CatchUpMessage::Answer(answer),
            Ok(Some(wire::CatchUpMessage::Order { number, text })) => {
                CatchUpMessage::Order { number, text }
            }
            Ok(Some(wire::CatchUpMessage::Said { number, text })) => {
                CatchUpMessage::Said { number, text }
            }
            Err(CatchUpError::Generation(_)) => {
                self.trace
                    .line(self.now, || format!("node {to}: node {from} is of another generation"));
                self.break_connection(from, to, index, end);
                return Ok(());
            }
            other => {
                let text = format!("node {to} reads a frame of node {from} as {other:?}");
                return Err(Violation::new("catch_up_frame", text));
            }
        };
        self.catch_up_arrives(from, to, index, message);
        Ok(())
    }

    /// Tells the requester soon that the connection has broken on which `from` has sent to `to`.
    fn break_connection(&mut self, from: usize, to: usize, index: usize, end: ReadingEnd) {
        const BREAK_NS: u64 = 20 * Nanos::MILLISECOND;
        let at = self.now.plus(self.random.below(BREAK_NS));
        let message = CatchUpMessage::Broken;
        let event = match end {
            ReadingEnd::Source => Event::CatchUp { from: to, to: from, index, message },
            ReadingEnd::Asker => Event::CatchUp { from, to, index, message },
        };
        self.schedule(at, event);
    }

    /// Queues a catch-up message for the node, or drops it if the node is down or the queue full.
    pub(crate) fn catch_up_arrives(
        &mut self,
        from: usize,
        to: usize,
        index: usize,
        message: CatchUpMessage,
    ) {
        const WAITING_MAX: usize = 64;
        let machine = &mut self.machines[to];
        if machine.is_down() || machine.catch_up_inbox.len() >= WAITING_MAX {
            return;
        }
        machine.catch_up_inbox.push_back((from, index, message));
        if machine.repairing.is_some() {
            self.wake_repair(to);
        } else {
            self.wake_soon(to, super::machine::Part::Control);
        }
    }

    /// Handles a node's queued catch-up messages. Range and snapshot requests are served from disk.
    pub(crate) fn receive_catch_up(&mut self, node: usize) -> Result<(), Violation> {
        let messages = core::mem::take(&mut self.machines[node].catch_up_inbox);
        for (from, index, message) in messages {
            let peer = NodeId(from as u16);
            match message {
                CatchUpMessage::Request(CatchUpRequest::Match(question)) => {
                    self.handle_catch_up_input(node, CatchUpInput::Asked { asker: peer, question });
                }
                CatchUpMessage::Request(CatchUpRequest::Range(range)) => {
                    self.process(node).serving.queue(peer, index, Wanted::Range(range));
                }
                CatchUpMessage::Request(CatchUpRequest::Snapshot(request)) => {
                    self.process(node).serving.queue(peer, index, Wanted::Snapshot(request));
                }
                CatchUpMessage::Answer(answer) => {
                    let now = self.now;
                    self.process(node).parallel.answered(now, peer, index, answer);
                    drive_parallel(self, node)?;
                }
                CatchUpMessage::Order { number, text } => {
                    self.operator.keys.lend().receive_key_order(self, node, peer, number, &text)?;
                }
                CatchUpMessage::Said { number, text } => {
                    self.operator
                        .keys
                        .lend()
                        .receive_key_answer(self, node, peer, number, &text)?;
                }
                CatchUpMessage::Arriving => {
                    self.handle_catch_up_input(node, CatchUpInput::Arriving(peer));
                }
                CatchUpMessage::Broken => {
                    let now = self.now;
                    self.process(node).parallel.broken(now, peer, index);
                    if index == 0 {
                        self.handle_catch_up_input(node, CatchUpInput::Broken(peer));
                    }
                    drive_parallel(self, node)?;
                }
            }
        }
        self.serve_queued(node);
        Ok(())
    }

    pub(crate) fn handle_catch_up_input(&mut self, node: usize, input: CatchUpInput) {
        let process = self.process(node);
        process.repairs.lane(process.cycle_at, &input);
        process.handle(Input::CatchUp(input));
    }

    /// Passes fetched log bytes to the core.
    pub(crate) fn pass_chunk(&mut self, node: usize, chunk: LogChunk) {
        let (from, bytes) = (chunk.from, chunk.bytes.len());
        self.trace.line(self.now, || format!("node {node}: {bytes} bytes at {from}"));
        let _ = self.process(node).control_link.to_lane.try_send(chunk);
        self.wake_soon(node, super::machine::Part::Core);
        self.stall_pulling(node);
    }

    /// Arms a stall for the core of the next node that starts a log sync within `LOG_SYNC_SOON_NS`.
    pub(crate) fn stall_next_log_sync(&mut self, lasts_ns: u64) {
        self.nemesis.stalls_pulling = Some((self.now.plus(LOG_SYNC_SOON_NS), lasts_ns));
    }

    /// Applies an armed stall when a core without a role receives log sync data.
    fn stall_pulling(&mut self, node: usize) {
        let without_role = self.process(node).core.observe().doing == RoleState::Idle;
        let armed =
            self.nemesis.stalls_pulling.filter(|_| without_role && self.phase == Phase::Chaos);
        if let Some((before, lasts_ns)) = armed {
            self.nemesis.stalls_pulling = None;
            if self.now < before {
                let core = super::machine::Part::Core as usize;
                self.machines[node].paused_until[core] = self.now.plus(lasts_ns);
            }
        }
    }

    /// Answers a range request from the node's files. An unreadable disk gives an empty answer.
    pub(crate) fn serve(&self, node: usize, source: Source, range: &RangeRequest) -> CatchUpAnswer {
        let (mut to, end) = source.serves(range);
        if self.plan.mutants().has(Mutant::ServeSmallPieces) {
            to = to.min(range.from.plus(2048));
        }
        let machine = &self.machines[node];
        let files = LogFiles::new(&machine.disk, machine.segment_bytes);
        let bytes: Arc<[u8]> = files.piece(range.from, to).unwrap_or_default().into();
        let (number, from) = (range.number, range.from);
        if bytes.is_empty()
            && to > from
            && let Ok(Some(first)) = gone_below(&machine.disk, from)
        {
            return CatchUpAnswer::Gone { number, first };
        }
        CatchUpAnswer::Bytes { number, from, end, committed: source.committed, bytes }
    }

    /// Completes a peer's divergence reply from the part of the node's own log that is only on disk.
    fn own(&mut self, node: usize, reply: MatchReply) -> MatchReply {
        let words = self.process(node).shared.words();
        let word = |word: &AtomicU64| Position(word.load(Acquire));
        let known = (word(&words.hot_base), word(&words.durable));
        let machine = &self.machines[node];
        LogFiles::new(&machine.disk, machine.segment_bytes).own(GROUP, known, reply)
    }

    /// Completes the node's answer from the part of its log that is only on disk, and sends it.
    pub(crate) fn answer_divergence_query(&mut self, node: usize, to: NodeId, answer: MatchAnswer) {
        let machine = &self.machines[node];
        let files = LogFiles::new(&machine.disk, machine.segment_bytes);
        let answer = MatchAnswer { reply: files.filed(GROUP, answer.reply), ..answer };
        self.send_catch_up(node, to, &CatchUpMessage::Answer(CatchUpAnswer::Match(answer)));
    }

    /// Sends a catch-up message on the requester's first connection.
    pub(crate) fn send_catch_up(&mut self, from: usize, to: NodeId, message: &CatchUpMessage) {
        send_on_connection(self, from, to, 0, message);
    }
}

/// Sends a request of a transfer to a node that accepts several connections.
pub(crate) fn ask_in_parallel(
    world: &mut World,
    node: usize,
    to: NodeId,
    request: CatchUpRequest,
) -> Result<(), Violation> {
    let now = world.now;
    world.process(node).parallel.ask(now, to, request);
    drive_parallel(world, node)
}

fn drive_parallel(world: &mut World, node: usize) -> Result<(), Violation> {
    while let Some(output) = world.process(node).parallel.poll() {
        match output {
            ParallelOutput::Send(to, index, request) => {
                send_on_connection(world, node, to, index, &CatchUpMessage::Request(request));
            }
            ParallelOutput::Answer(_, CatchUpAnswer::Part { number, piece })
                if !world.process(node).repairs.has_asked(number) =>
            {
                world.take_snapshot(node, number, &piece)?;
            }
            ParallelOutput::Answer(from, mut answer) => {
                if let CatchUpAnswer::Match(answer) = &mut answer {
                    answer.reply = world.own(node, answer.reply);
                }
                world.handle_catch_up_input(node, CatchUpInput::Answered { from, answer });
            }
            ParallelOutput::Tell(input) => world.handle_catch_up_input(node, input),
        }
    }
    Ok(())
}

/// Sends a catch-up message on the connection with this index.
/// Half of the losses also report a broken connection to the requester.
pub(crate) fn send_on_connection(
    world: &mut World,
    from: usize,
    to: NodeId,
    index: usize,
    message: &CatchUpMessage,
) {
    if world.paths.blocks_catch_up {
        return;
    }
    let (end, message) = match message.clone() {
        CatchUpMessage::Request(it) => (ReadingEnd::Source, wire::CatchUpMessage::Request(it)),
        CatchUpMessage::Answer(it) => (ReadingEnd::Asker, wire::CatchUpMessage::Answer(it)),
        CatchUpMessage::Order { number, text } => {
            (ReadingEnd::Source, wire::CatchUpMessage::Order { number, text })
        }
        CatchUpMessage::Said { number, text } => {
            (ReadingEnd::Asker, wire::CatchUpMessage::Said { number, text })
        }
        CatchUpMessage::Arriving | CatchUpMessage::Broken => unreachable!("no node sends it"),
    };
    let mut bytes = Vec::new();
    wire::encode(&mut bytes, &message, to, &world.catch_up_nodes(from));
    let bytes: Rc<[u8]> = bytes.into();
    let to = usize::from(to.0);
    let ends = (Endpoint::Node(from), Endpoint::Node(to));
    let deliveries = world.paths.draw_deliveries(&mut world.random, &world.plan, ends, true);
    if deliveries.iter().all(Option::is_none) && world.random.below(2) == 0 {
        world.break_connection(from, to, index, end);
    }
    for delivery in deliveries.into_iter().flatten() {
        let at = world.paths.order_frame(&world.plan, from, to, world.now.plus(delivery.after_ns));
        let passage = world.paths.narrow.queue_frame(at, (from, to), index, bytes.len());
        for at in passage.parts() {
            world.schedule(
                at,
                Event::CatchUp { from, to, index, message: CatchUpMessage::Arriving },
            );
        }
        world
            .schedule(passage.end, Event::Frame { from, to, index, end, bytes: Rc::clone(&bytes) });
    }
}
