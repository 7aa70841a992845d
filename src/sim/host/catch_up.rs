//! Catch-up traffic between simulated nodes. Requests and answers can be late, lost or
//! obsolete on arrival. A source serves them from its disk.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Acquire;

use super::machine::GROUP;
use crate::faults::nemesis::Phase;
use crate::world::wire::Endpoint;
use crate::world::{Event, World};
use quorate_base::link::{LogChunk, MatchReply};
use quorate_base::types::{Nanos, NodeId, Position};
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
    /// The connection to the sender broke.
    Broken,
}

impl World {
    /// Queues a catch-up message for the node, or drops it if the node is down or the queue full.
    pub(crate) fn catch_up_arrives(&mut self, from: usize, to: usize, message: CatchUpMessage) {
        const WAITING_MAX: usize = 64;
        let machine = &mut self.machines[to];
        if machine.is_down() || machine.catch_up_inbox.len() >= WAITING_MAX {
            return;
        }
        machine.catch_up_inbox.push_back((from, message));
        if machine.repairing.is_some() {
            self.wake_repair(to);
        } else {
            self.wake_soon(to, super::machine::Part::Control);
        }
    }

    /// Handles a node's queued catch-up messages. Range and snapshot requests are served from disk.
    pub(crate) fn receive_catch_up(&mut self, node: usize) {
        let messages = core::mem::take(&mut self.machines[node].catch_up_inbox);
        for (from, message) in messages {
            let peer = NodeId(from as u16);
            match message {
                CatchUpMessage::Request(CatchUpRequest::Match(question)) => {
                    self.handle_catch_up_input(node, CatchUpInput::Asked { asker: peer, question });
                }
                CatchUpMessage::Request(CatchUpRequest::Range(range)) => {
                    let source = Source::of(self.process(node).shared.words());
                    let answer = self.serve(node, source, &range);
                    self.send_catch_up(node, peer, &CatchUpMessage::Answer(answer));
                }
                CatchUpMessage::Request(CatchUpRequest::Snapshot(request)) => {
                    let answer = self.serve_snapshot(node, &request);
                    self.send_catch_up(node, peer, &CatchUpMessage::Answer(answer));
                }
                CatchUpMessage::Answer(CatchUpAnswer::Part { number, piece })
                    if !self.process(node).repairs.has_asked(number) =>
                {
                    self.take_snapshot(node, number, &piece);
                }
                CatchUpMessage::Answer(mut answer) => {
                    if let CatchUpAnswer::Match(answer) = &mut answer {
                        answer.reply = self.own(node, answer.reply);
                    }
                    self.handle_catch_up_input(node, CatchUpInput::Answered { from: peer, answer });
                }
                CatchUpMessage::Broken => {
                    self.handle_catch_up_input(node, CatchUpInput::Broken(peer));
                }
            }
        }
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
        let (to, end) = source.serves(range);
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

    /// Sends a catch-up message. Half of the losses also report a broken connection to the requester.
    pub(crate) fn send_catch_up(&mut self, from: usize, to: NodeId, message: &CatchUpMessage) {
        const BREAK_NS: u64 = 20 * Nanos::MILLISECOND;
        if self.paths.blocks_catch_up {
            return;
        }
        let to = usize::from(to.0);
        let ends = (Endpoint::Node(from), Endpoint::Node(to));
        let deliveries = self.paths.draw_deliveries(&mut self.random, &self.plan, ends, true);
        let (asker, source) =
            if matches!(message, CatchUpMessage::Request(_)) { (from, to) } else { (to, from) };
        if deliveries.iter().all(Option::is_none) && self.random.below(2) == 0 {
            let at = self.now.plus(self.random.below(BREAK_NS));
            let message = CatchUpMessage::Broken;
            self.schedule(at, Event::CatchUp { from: source, to: asker, message });
        }
        for delivery in deliveries.into_iter().flatten() {
            let message = message.clone();
            self.schedule(self.now.plus(delivery.after_ns), Event::CatchUp { from, to, message });
        }
    }
}
