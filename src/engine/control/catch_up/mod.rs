//! Catch-up: a node copies another node's log over TCP, piece by piece.
//!
//! The receiver drives the transfer and the source keeps no state for it. Lost pieces are requested again, and
//! an interrupted transfer resumes at the end of the receiver's log. First the two cores find the divergence
//! point ([`quorate_base::link::MatchQuestion`]). Then the receiver requests the bytes after it, a few pieces ahead. The
//! source reads them from its synced files, and the receiver's core accepts those that continue its checksum chain.
//!
//! A transfer has one of two purposes:
//!
//! * A log sync before an election. It ends at the position that the source reported in the pre-vote.
//! * The catch-up of a follower that needs entries that its leader no longer holds in memory. Unlike in Raft
//!   (§5.3, §7), any node can be the source. The peers that are heard take turns, those of the own site and followers first.
//!   The node then returns to the leader's stream.
//!
//! A follower that is far behind takes these steps:
//!
//! 1. Its core learns that the leader's memory lacks its next entry, and leaves the stream (`replica/follower`).
//! 2. `sources` chooses a peer, `protocol` answers for that peer, and `pace` limits the rate. `parallel` opens
//!    further connections to a distant peer, and `review` leaves a peer for a better one.
//! 3. The core appends each piece (`replica/follower/transfer.rs`), and returns to the stream at the end.
//! 4. If the peers have deleted that part of the log, `snapshot` fetches a snapshot instead.
//! 5. The node then restarts, installs it (`journal/snapshot/incoming.rs`), and copies the log after it.
//!
//! # Invariants
//!
//! * At most one transfer runs at a time. Answers for another transfer number are ignored.
//! * A catch-up gets only committed entries, unless its source is the leader that it follows.
//! * No timeout of a transfer expires while bytes arrive from its source. After a silence, a catch-up
//!   sends a probe, and repeats its requests only if the probe's answer overtakes theirs.
//! * A fence cancels a catch-up for an older leadership.

#[doc(hidden)]
pub mod outage;
#[doc(hidden)]
pub mod pace;
#[doc(hidden)]
pub mod parallel;
mod protocol;
pub mod rates;
mod review;
mod snapshot;
mod sources;
#[cfg(test)]
mod tests;
pub mod wire;

use std::collections::VecDeque;
use std::sync::Arc;

pub use self::protocol::{
    CatchUpAnswer, CatchUpRequest, MatchAnswer, RangeRequest, SnapshotRequest, Source,
};
use self::review::Review;
pub use self::snapshot::Fetched;
use self::snapshot::{Fetch, GoneSources};
use self::sources::Sources;
use crate::event::{CatchUpFailure, Event};
use quorate_base::frame::members::{ListedMember, MemberList};
use quorate_base::limits::{
    LANE_AHEAD_BYTES, LANE_MAILBOX_DEPTH, LANE_PIECE_BYTES, LANE_PIECES_MAX, WINDOW_BYTES_DEFAULT,
};
use quorate_base::link::{
    ControlToCore, LogChunk, MatchQuestion, MatchReply, Purpose, Recency, TransferNotice,
    TransferRefusal,
};
use quorate_base::types::{Commit, Leadership, Nanos, NodeId, Position};

/// Delay before a request is repeated after an empty answer or a broken connection, ns.
const RESEND_NS: u64 = 10 * Nanos::MILLISECOND;
/// Delay before a piece for which the core had no room is offered again, ns.
const ROOM_RETRY_NS: u64 = Nanos::MILLISECOND;
/// Delay before the next source of a round is tried, ns.
const NEXT_SOURCE_NS: u64 = 10 * Nanos::MILLISECOND;
/// The first and the longest pause between two rounds, ns. A quorum may be waiting for this node.
const PAUSE_MIN_NS: u64 = 100 * Nanos::MILLISECOND;
const PAUSE_MAX_NS: u64 = Nanos::SECOND;
/// The time between two questions to a relay that has nothing more yet, ns.
const RELAY_POLL_NS: u64 = 100 * Nanos::MILLISECOND;
/// The longest log sync, ns. Copied entries stay, and the next attempt continues after them.
const SYNC_NS: u64 = 5 * Nanos::SECOND;

/// The stall timeout while the source runs and its connection stands, ns. On a distant link with
/// losses, TCP itself can pause for several seconds.
pub const RETRANSMISSION_NS: u64 = 8 * Nanos::SECOND;

/// The timeouts of a transfer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::struct_field_names)] // the suffix is the unit
struct Timeouts {
    /// After this time without a byte, a request is repeated or a probe is sent, ns.
    silence_ns: u64,
    /// The timeout of the divergence search with a source that may not be running, ns.
    answer_ns: u64,
    /// A transfer without progress for this long fails, ns.
    stall_ns: u64,
}

/// Short, because the cluster has no leader meanwhile.
const SYNC_TIMEOUTS: Timeouts = Timeouts {
    silence_ns: 50 * Nanos::MILLISECOND,
    answer_ns: 300 * Nanos::MILLISECOND,
    stall_ns: 300 * Nanos::MILLISECOND,
};
/// Long, because the cluster continues without this node and sources limit their rate.
const CATCH_UP_TIMEOUTS: Timeouts = Timeouts {
    silence_ns: Nanos::SECOND,
    answer_ns: 500 * Nanos::MILLISECOND,
    stall_ns: 3 * Nanos::SECOND,
};

/// An input to the catch-up state machine.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CatchUpInput {
    /// Time passed.
    Tick,
    /// Start a log sync: make this node's log equal to that of `from`.
    Pull {
        /// The source.
        from: NodeId,
        /// The source's last log position.
        recency: Recency,
    },
    /// A notification from the core thread.
    Core(TransferNotice),
    /// The core was fenced at this leadership.
    Fenced(Leadership),
    /// A peer searches for the divergence point. Requests for bytes go to the file reader instead.
    Asked {
        /// The peer.
        asker: NodeId,
        /// Its step of the search.
        question: MatchQuestion,
    },
    /// A peer answers a request.
    Answered {
        /// The peer.
        from: NodeId,
        /// Its answer.
        answer: CatchUpAnswer,
    },
    /// A part of an answer has come from this node. On a slow link, a whole piece takes seconds.
    Arriving(NodeId),
    /// The connection to this node failed, so its outstanding requests are lost.
    Broken(NodeId),
    /// The transfer has more connections, which need more requests.
    Window {
        /// The transfer number.
        number: u64,
        /// How many pieces it may request ahead.
        pieces: usize,
    },
    /// The result of storing a snapshot piece, or of looking for a partial snapshot.
    Fetched {
        /// The transfer number.
        number: u64,
        /// The result.
        what: Fetched,
    },
    /// The snapshot is not installed, because this node's log already goes further.
    NotInstalled,
}

/// An action that the caller must carry out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CatchUpOutput {
    /// Send a request to the core.
    ToCore(ControlToCore),
    /// Pass log bytes to the core. Outstanding chunks always fit its mailbox, so a full one means that the core is gone.
    Chunk(LogChunk),
    /// Send a request to a peer. It is repeated if lost.
    Ask(NodeId, CatchUpRequest),
    /// Send an answer to a peer. If it is lost, the peer asks again.
    Answer(NodeId, MatchAnswer),
    /// The log sync has ended. True if the log now ends where the source's did.
    Ended(bool),
    /// Report any partial snapshot on disk with [`CatchUpInput::Fetched`], under this transfer number.
    Resume(u64),
    /// Delete the received snapshot. If that fails, it is reported and discarded again later.
    Discard,
    /// The snapshot at this position is complete: restart from it, or pass in [`CatchUpInput::NotInstalled`].
    Install(Position),
    /// Report an event to the operator.
    Event(Event),
}

/// The progress of a transfer, for status output.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Progress {
    /// The source.
    pub from: NodeId,
    /// True for a log sync, false for a follower's catch-up.
    pub leader_sync: bool,
    /// The end of the copied log.
    pub position: Position,
    /// The expected end. It can rise as the source's log grows.
    pub goal: Position,
    /// The position of the snapshot being fetched, if any. `position` and `goal` are then offsets in it.
    pub snapshot: Option<Position>,
    /// The mean rate so far.
    pub bytes_per_second: u64,
}

/// The catch-up state machine of one node. It runs one transfer at a time and relays peers' divergence searches.
#[derive(Clone, Debug)]
pub struct CatchUpMachine {
    /// The number of the latest transfer.
    number: u64,
    pull: Option<Transfer>,
    /// The core's report that it has fallen behind, until a catch-up resolves it.
    behind: Option<Behind>,
    sources: Sources,
    gone: GoneSources,
    review: Review,
    /// As of the last review.
    leader_commit: Position,
    /// How far beyond its log a follower accepts the leader's stream.
    stream_window_bytes: u64,
    /// The leader is asked for a snapshot before any peer is asked for its log.
    wants_snapshot: bool,
    /// The stall timeout of the next log sync, ns. It doubles after each timeout, so that a slow host succeeds.
    sync_stall_ns: u64,
    /// Keeps chunks alive until the core has answered, so that the core thread never frees them.
    held: VecDeque<Arc<[u8]>>,
    /// The bytes of log and snapshots that all transfers have gained.
    gained_bytes: u64,
    /// When a part of the log or of a snapshot was last arriving.
    copied_at: Option<Nanos>,
    outputs: VecDeque<CatchUpOutput>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Behind {
    leadership: Leadership,
    leader: NodeId,
    lowest: Position,
    retry_at: Nanos,
    /// The pause after the current round, ns. It doubles with each round.
    pause_ns: u64,
}

/// A transfer in progress.
#[derive(Clone, Debug)]
struct Transfer {
    from: NodeId,
    purpose: Purpose,
    /// The leaderships of the source's last entry and of this node's. `own` is `None` if the log is empty or unreported.
    last: Leadership,
    own: Option<Leadership>,
    timeouts: Timeouts,
    /// The end position: fixed for a log sync, otherwise following the source's until that is near.
    goal: Position,
    step: Step,
    /// When the divergence question is sent or resent.
    ask_at: Nanos,
    /// When the transfer last made progress.
    moved: Nanos,
    until: Nanos,
    since: Nanos,
    /// The position at which copying began.
    began: Option<Position>,
    reported: bool,
    /// The source's control thread is heard, so a late answer means only that a host is slow.
    is_present: bool,
    /// The connection to the source has failed.
    has_broken: bool,
}

impl Transfer {
    /// When the transfer fails unless it makes progress.
    fn timeout_at(&self) -> Nanos {
        let is_connected = self.is_present && !self.has_broken;
        let is_catch_up = self.purpose != Purpose::LeaderSync;
        let patience_ns = match &self.step {
            Step::Match(_) if !is_connected => self.timeouts.answer_ns,
            Step::Receiving(Receiving { probe: Some(_), .. }) if is_connected => RETRANSMISSION_NS,
            Step::Fetching(_) if is_connected && is_catch_up => RETRANSMISSION_NS,
            Step::Match(_) | Step::Core | Step::Receiving(_) | Step::Fetching(_) => {
                self.timeouts.stall_ns
            }
        };
        self.moved.plus(patience_ns).min(self.until)
    }

    /// Whether the divergence search is still running between logs of different generations.
    fn meets_another_generation(&self) -> bool {
        let other = self.own.is_some_and(|own| own.generation != self.last.generation);
        other && matches!(self.step, Step::Match(_))
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Step {
    /// Waits for this node's core.
    Core,
    /// Asks the source for the divergence point.
    Match(MatchQuestion),
    /// Requests log bytes and passes them to the core.
    Receiving(Receiving),
    /// Fetches a snapshot, because the needed log is purged.
    Fetching(Fetch),
}

/// The transfer window: the core has the bytes below `received`, those below `next` have arrived, and those
/// below `asked` are requested.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Receiving {
    tail: Position,
    received: Position,
    /// Pieces passed to the core, in order.
    given: VecDeque<Piece>,
    /// How many of those the core has not answered.
    unanswered: usize,
    /// When to offer them again, after the core had no room.
    again: Option<Nanos>,
    /// Pieces that have arrived but are not passed to the core yet, in order.
    waiting: VecDeque<Piece>,
    next: Position,
    asked: Position,
    /// The ends of the outstanding requests, in order.
    asks: VecDeque<Position>,
    /// No piece has arrived in order since `clear_requests`. Pieces after a gap answer the old requests and are ignored.
    recovers: bool,
    /// No request is sent before this time, after an empty answer or a broken connection.
    hold_until: Nanos,
    /// When the outstanding requests may be lost.
    lost_at: Nanos,
    /// The position of the last request for no bytes. Its answer follows those of all earlier requests.
    probe: Option<Position>,
    /// The transfer has come close to the end of the source's files, so its goal stays as it is.
    is_finishing: bool,
    /// Nothing more is requested, because another source is to be tried.
    is_leaving: bool,
    /// The most pieces that are requested ahead of the core.
    window: usize,
    /// When the transfer set out for its present goal, and how long it took to reach the previous one.
    lap_at: Nanos,
    last_lap_ns: u64,
    /// At the goal: when to ask the source where its log ends now.
    ask_end_at: Option<Nanos>,
}

impl Receiving {
    fn new(now: Nanos, tail: Position, received: Position) -> Self {
        Self {
            tail,
            received,
            given: VecDeque::new(),
            unanswered: 0,
            again: None,
            waiting: VecDeque::new(),
            next: received,
            asked: received,
            asks: VecDeque::new(),
            recovers: false,
            hold_until: now,
            lost_at: now,
            probe: None,
            is_finishing: false,
            is_leaving: false,
            window: LANE_PIECES_MAX,
            lap_at: now,
            last_lap_ns: u64::MAX,
            ask_end_at: None,
        }
    }

    /// Whether the core has taken every piece that has arrived.
    fn is_idle(&self) -> bool {
        self.given.is_empty() && self.waiting.is_empty()
    }

    /// At the goal: whether the copy goes on to the source's new end. The stream is slow to fill a gap that exceeds
    /// its window, so the copy goes on while the node `is_far` behind and the laps get shorter.
    fn takes_another_lap(&mut self, now: Nanos, follows_relay: bool, is_far: bool) -> bool {
        let lap_ns = now.since(self.lap_at);
        let before_ns = core::mem::replace(&mut self.last_lap_ns, lap_ns);
        self.ask_end_at = if follows_relay {
            Some(now.plus(RELAY_POLL_NS))
        } else {
            (is_far && lap_ns < before_ns).then_some(now)
        };
        self.ask_end_at.is_some()
    }

    /// A request for no bytes, after all others.
    fn probe(&mut self, number: u64, purpose: Purpose) -> CatchUpRequest {
        self.probe = Some(self.asked);
        CatchUpRequest::Range(RangeRequest { number, purpose, from: self.asked, to: self.asked })
    }

    /// Treats the outstanding requests as lost, and repeats them from time `at`.
    fn clear_requests(&mut self, at: Nanos) {
        self.asked = self.next;
        self.asks.clear();
        self.probe = None;
        self.recovers = true;
        self.hold_until = at;
    }

    /// The position up to which bytes may be requested now.
    fn limit(&self, goal: Position) -> Position {
        if self.is_leaving {
            return self.asked;
        }
        goal.min(self.received.plus(self.window as u64 * LANE_PIECE_BYTES))
    }

    /// When the next timer fires.
    fn deadline(&self, goal: Position) -> Nanos {
        let never = Nanos(u64::MAX);
        let again = self.again.unwrap_or(never);
        let ask = if self.asked < self.limit(goal) { self.hold_until } else { never };
        let lost = if self.asks.is_empty() { never } else { self.lost_at };
        again.min(ask).min(lost).min(self.ask_end_at.unwrap_or(never))
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Piece {
    from: Position,
    bytes: Arc<[u8]>,
    committed: Commit,
}

impl Piece {
    fn end(&self) -> Position {
        self.from.plus(self.bytes.len() as u64)
    }
}

impl CatchUpMachine {
    /// Creates the state machine of `own` in a cluster of `nodes`. Transfer numbers follow `first`, which must
    /// differ between process instances.
    #[must_use]
    pub fn new(first: u64, own: NodeId, nodes: impl IntoIterator<Item = NodeId>) -> Self {
        Self {
            number: first,
            pull: None,
            behind: None,
            sources: Sources::new(own, nodes),
            gone: GoneSources::default(),
            review: Review::default(),
            leader_commit: Position(0),
            stream_window_bytes: WINDOW_BYTES_DEFAULT,
            wants_snapshot: false,
            sync_stall_ns: SYNC_TIMEOUTS.stall_ns,
            held: VecDeque::new(),
            gained_bytes: 0,
            copied_at: None,
            outputs: VecDeque::new(),
        }
    }

    /// Replaces the set of nodes, and forgets their failures.
    pub fn set_members(&mut self, own: NodeId, list: &MemberList) {
        self.sources = Sources::new(own, list.members().map(ListedMember::node));
        self.gone = GoneSources::default();
        if let Some(sites) = list.sites() {
            self.sources.note_sites(|node| sites.of(node) != sites.of(own));
        }
    }

    pub(crate) const fn set_stream_window(&mut self, bytes: u64) {
        self.stream_window_bytes = bytes;
    }

    /// The cluster has a leader again, so the timeouts of earlier log syncs no longer count.
    pub(crate) fn note_leader(&mut self) {
        self.sync_stall_ns = SYNC_TIMEOUTS.stall_ns;
    }

    /// Notes which peers are known to run.
    pub(crate) fn note_presence(&mut self, now: Nanos, is_present: impl Fn(NodeId) -> bool) {
        self.sources.note_presence(now, &is_present);
        if let Some(pull) = &mut self.pull {
            pull.is_present = is_present(pull.from);
        }
    }

    /// Handles one input. Drain [`CatchUpMachine::poll`] afterwards.
    pub fn handle(&mut self, now: Nanos, input: CatchUpInput) {
        match input {
            CatchUpInput::Tick => {}
            CatchUpInput::Pull { from, recency } => self.start_sync(now, from, recency),
            CatchUpInput::Core(notice) => self.on_core(now, notice),
            CatchUpInput::Fenced(leadership) => self.on_fenced(leadership),
            CatchUpInput::Asked { asker, question } => {
                let order = ControlToCore::MatchQuestion { asker, question };
                self.outputs.push_back(CatchUpOutput::ToCore(order));
            }
            CatchUpInput::Answered { from, answer } => self.on_answer(now, from, answer),
            CatchUpInput::Arriving(node) => self.on_arriving(now, node),
            CatchUpInput::Broken(node) => self.on_broken(now, node),
            CatchUpInput::Window { number, pieces } => self.on_window(number, pieces),
            CatchUpInput::Fetched { number, what } => self.on_fetched(now, number, what),
            CatchUpInput::NotInstalled => self.not_installed(now),
        }
        self.advance(now);
    }

    /// The next output, if any.
    pub fn poll(&mut self) -> Option<CatchUpOutput> {
        self.outputs.pop_front()
    }

    /// When to tick again.
    #[must_use]
    pub fn deadline(&self) -> Nanos {
        let never = Nanos(u64::MAX);
        let Some(pull) = &self.pull else {
            return self.behind.map_or(never, |behind| behind.retry_at);
        };
        let given_up = pull.timeout_at();
        let next = match &pull.step {
            Step::Core => never,
            Step::Match(_) => pull.ask_at,
            Step::Receiving(receiving) => receiving.deadline(pull.goal),
            Step::Fetching(fetch) => fetch.deadline(),
        };
        given_up.min(next)
    }

    /// The progress of the current transfer, once it copies data.
    #[must_use]
    pub fn progress(&self, now: Nanos) -> Option<Progress> {
        let pull = self.pull.as_ref()?;
        if let Step::Fetching(fetch) = &pull.step {
            let leader_sync = pull.purpose == Purpose::LeaderSync;
            let progress = fetch.progress(now, pull.from, pull.since)?;
            return Some(Progress { leader_sync, ..progress });
        }
        let Step::Receiving(receiving) = &pull.step else { return None };
        let taken = receiving.tail.0.saturating_sub(pull.began?.0);
        let passed = now.since(pull.since).max(1);
        Some(Progress {
            from: pull.from,
            leader_sync: pull.purpose == Purpose::LeaderSync,
            position: receiving.tail,
            goal: pull.goal,
            snapshot: None,
            bytes_per_second: (u128::from(taken) * u128::from(Nanos::SECOND) / u128::from(passed))
                as u64,
        })
    }

    /// Whether this node needs entries that its leader no longer holds in memory.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        self.behind.is_some()
    }

    /// Whether the current transfer receives data, even if no piece of it is complete yet.
    #[must_use]
    pub fn is_copying(&self, now: Nanos) -> bool {
        let is_recent = |at| now.since(at) < CATCH_UP_TIMEOUTS.stall_ns;
        self.pull.is_some() && self.copied_at.is_some_and(is_recent)
    }

    pub(crate) const fn gained_bytes(&self) -> u64 {
        self.gained_bytes
    }

    fn start_sync(&mut self, now: Nanos, from: NodeId, recency: Recency) {
        self.behind = None;
        let until = now.plus(SYNC_NS);
        self.start(now, from, Purpose::LeaderSync, recency.last, until);
        if let Some(pull) = &mut self.pull {
            pull.goal = recency.tail.0;
        }
    }

    fn start(
        &mut self,
        now: Nanos,
        from: NodeId,
        purpose: Purpose,
        last: Leadership,
        until: Nanos,
    ) {
        self.number = self.number.wrapping_add(1);
        let sync = purpose == Purpose::LeaderSync;
        self.pull = Some(Transfer {
            from,
            purpose,
            last,
            own: None,
            timeouts: if sync {
                Timeouts { stall_ns: self.sync_stall_ns, ..SYNC_TIMEOUTS }
            } else {
                CATCH_UP_TIMEOUTS
            },
            goal: Position(0),
            step: Step::Core,
            ask_at: now,
            moved: now,
            until,
            since: now,
            began: None,
            reported: false,
            is_present: false,
            has_broken: false,
        });
        let order = ControlToCore::TakeOver { number: self.number, last, purpose };
        self.outputs.push_back(CatchUpOutput::ToCore(order));
    }

    fn on_core(&mut self, now: Nanos, notice: TransferNotice) {
        match notice {
            TransferNotice::Behind { leadership, leader, lowest, tail } => {
                self.wants_snapshot &= tail == Position(0);
                self.on_fell_behind(now, leadership, leader, lowest);
            }
            TransferNotice::Answers { asker, number, reply, end } => {
                let answer = MatchAnswer { number, reply, end };
                self.outputs.push_back(CatchUpOutput::Answer(asker, answer));
            }
            TransferNotice::Asks(question) if question.number == self.number => {
                if let Some(pull) = &mut self.pull {
                    // Only the first question names this log's last leadership. Later ones name older ones.
                    let own = Some(question.leadership).filter(|_| question.end > Position(0));
                    pull.own = pull.own.or(own);
                    (pull.step, pull.ask_at, pull.moved) = (Step::Match(question), now, now);
                }
            }
            TransferNotice::Stands { number, tail, received } if number == self.number => {
                self.on_core_progress(now, tail, received);
            }
            TransferNotice::Refuses { number, why } if number == self.number => {
                if why == TransferRefusal::Void {
                    self.behind = None; // the core reports again if it is still behind
                }
                self.fail(now, CatchUpFailure::Refused);
            }
            TransferNotice::Asks(_)
            | TransferNotice::Stands { .. }
            | TransferNotice::Refuses { .. } => {}
        }
    }

    fn on_fell_behind(
        &mut self,
        now: Nanos,
        leadership: Leadership,
        leader: NodeId,
        lowest: Position,
    ) {
        self.gone.are_of(leadership.generation);
        let catching_up = self.pull.as_ref().map(|pull| pull.purpose);
        let known = self.behind.filter(|behind| behind.leadership == leadership);
        let retry_at = known.map_or(now, |behind| behind.retry_at);
        let pause_ns = known.map_or(PAUSE_MIN_NS, |behind| behind.pause_ns);
        self.behind = Some(Behind { leadership, leader, lowest, retry_at, pause_ns });
        if catching_up != Some(Purpose::CatchUp(leadership)) {
            self.pull = None; // the core has abandoned that transfer
        }
    }

    /// Cancels the work of leaderships older than `fence`.
    fn on_fenced(&mut self, fence: Leadership) {
        self.behind = self.behind.filter(|behind| behind.leadership >= fence);
        let old = |pull: &mut Transfer| matches!(pull.purpose, Purpose::CatchUp(of) if of < fence);
        self.pull.take_if(old);
        // The core ends a log sync that it takes part in. It takes no part in a snapshot fetch.
        let snapshot = |pull: &mut Transfer| {
            pull.purpose == Purpose::LeaderSync && matches!(pull.step, Step::Fetching(_))
        };
        if self.pull.take_if(snapshot).is_some() {
            self.outputs.push_back(CatchUpOutput::Ended(false));
        }
    }

    /// The core reports that its log matches the source's up to `tail`, and that it has the bytes up to `received`.
    fn on_core_progress(&mut self, now: Nanos, tail: Position, received: Position) {
        let Some(pull) = &mut self.pull else { return };
        if !matches!(pull.step, Step::Receiving(_)) {
            pull.step = Step::Receiving(Receiving::new(now, tail, received));
            (pull.since, pull.moved) = (now, now);
            pull.began = Some(tail);
        }
        let Step::Receiving(receiving) = &mut pull.step else { return };
        if received > receiving.received {
            pull.moved = now;
        }
        (receiving.tail, receiving.received) = (tail, received);
        receiving.unanswered = receiving.unanswered.saturating_sub(1);
        while receiving.given.front().is_some_and(|piece| piece.end() <= received) {
            receiving.given.pop_front();
        }
        if receiving.unanswered == 0 && !receiving.given.is_empty() {
            receiving.again = Some(now.plus(ROOM_RETRY_NS));
        }
        self.continue_transfer(now);
    }

    /// Ends a complete transfer, or passes the next pieces to the core.
    fn continue_transfer(&mut self, now: Nanos) {
        let Some(pull) = &mut self.pull else { return };
        let Step::Receiving(receiving) = &mut pull.step else { return };
        if receiving.is_idle() && receiving.tail >= pull.goal && receiving.ask_end_at.is_none() {
            let whole = receiving.tail == pull.goal;
            if pull.purpose == Purpose::LeaderSync {
                return self.end_sync(whole);
            }
            // A cluster that needs this node for its quorum commits nothing more, so that node is close too.
            let is_close = self.leader_commit <= receiving.tail.plus(self.stream_window_bytes / 2);
            let follows_relay = whole && self.sources.is_relay(pull.from);
            let has_copied = pull.began < Some(receiving.tail);
            if !receiving.takes_another_lap(now, follows_relay, has_copied && !is_close) {
                return self.caught_up(now);
            }
        }
        while receiving.given.len() < LANE_MAILBOX_DEPTH
            && receiving.again.is_none()
            && let Some(piece) = receiving.waiting.pop_front()
        {
            self.outputs.push_back(CatchUpOutput::Chunk(chunk(self.number, &piece)));
            receiving.unanswered += 1;
            self.held.push_back(Arc::clone(&piece.bytes));
            receiving.given.push_back(piece);
        }
        // Release the chunks that the core has answered.
        let kept = receiving.given.len().max(receiving.unanswered);
        while self.held.len() > kept {
            self.held.pop_front();
        }
    }

    /// This node has everything that the source can serve.
    fn caught_up(&mut self, now: Nanos) {
        let (Some(pull), Some(behind)) = (&self.pull, self.behind) else { return };
        let Step::Receiving(receiving) = &pull.step else { return };
        if receiving.tail < behind.lowest {
            return self.fail(now, CatchUpFailure::NothingMore);
        }
        let bytes =
            receiving.tail.0.saturating_sub(pull.began.map_or(receiving.tail.0, |began| began.0));
        let (from, position) = (pull.from, receiving.tail);
        let passed_ms = now.since(pull.since) / Nanos::MILLISECOND;
        self.outputs.push_back(CatchUpOutput::Event(Event::CaughtUp {
            from,
            position,
            bytes,
            passed_ms,
        }));
        let order = ControlToCore::Rejoin { number: self.number };
        self.outputs.push_back(CatchUpOutput::ToCore(order));
        if bytes == 0 {
            self.sources.failed(from); // if still behind, try another source, the leader last
        } else {
            self.sources.served(from);
        }
        self.gone = GoneSources::default();
        (self.pull, self.behind) = (None, None); // the core reports again if it is still behind
    }

    fn on_answer(&mut self, now: Nanos, from: NodeId, answer: CatchUpAnswer) {
        let own = self.number;
        let Some(pull) = self.pull.as_mut().filter(|pull| pull.from == from) else { return };
        match answer {
            CatchUpAnswer::Match(MatchAnswer {
                number, reply: MatchReply::Gone(first), ..
            })
            | CatchUpAnswer::Gone { number, first }
                if number == own =>
            {
                self.on_gone(now, from, first);
            }
            CatchUpAnswer::Match(MatchAnswer { number, reply, end }) if number == own => {
                if !matches!(pull.step, Step::Match(_)) {
                    return; // a late answer
                }
                if reply == MatchReply::BelowOwn && pull.meets_another_generation() {
                    return self.fail(now, CatchUpFailure::OtherGeneration);
                }
                pull.step = Step::Core;
                pull.moved = now;
                if pull.purpose != Purpose::LeaderSync {
                    pull.goal = end;
                }
                let order = ControlToCore::MatchReply { number, reply, end };
                self.outputs.push_back(CatchUpOutput::ToCore(order));
            }
            CatchUpAnswer::Bytes { number, from, end, committed, bytes } if number == own => {
                self.on_bytes(now, from, end, committed, bytes);
            }
            CatchUpAnswer::Match(_)
            | CatchUpAnswer::Bytes { .. }
            | CatchUpAnswer::Gone { .. }
            | CatchUpAnswer::Part { .. } => {}
        }
    }

    fn on_bytes(
        &mut self,
        now: Nanos,
        from: Position,
        end: Position,
        committed: Commit,
        mut bytes: Arc<[u8]>,
    ) {
        let Some(pull) = &mut self.pull else { return };
        let Step::Receiving(receiving) = &mut pull.step else { return };
        if bytes.is_empty() && receiving.probe == Some(from) {
            if receiving.ask_end_at.take().is_some() {
                if end <= pull.goal {
                    receiving.last_lap_ns = 0; // the source has no more
                }
                pull.goal = pull.goal.max(end);
                pull.moved = now;
                receiving.lap_at = now;
                receiving.is_finishing = false;
                receiving.clear_requests(now);
                return self.continue_transfer(now);
            }
            // If the answers before it have come, the silence was only TCP's own pause.
            if receiving.next < from {
                receiving.clear_requests(now);
            }
            return;
        }
        if pull.purpose == Purpose::LeaderSync {
            let wanted = pull.goal.0.saturating_sub(from.0);
            if wanted < bytes.len() as u64 {
                bytes = bytes[..wanted as usize].into();
            }
        } else {
            // Under load every answer names a later end, so a goal that always followed it would never be reached.
            // The leader's stream supplies the last part, provided that it starts below the goal.
            let is_short = receiving
                .asks
                .front()
                .is_some_and(|to| from == receiving.next && from.plus(bytes.len() as u64) < *to);
            receiving.is_finishing |= is_short || end <= from.plus(LANE_AHEAD_BYTES);
            if !receiving.is_finishing
                || self.behind.is_some_and(|behind| pull.goal < behind.lowest)
            {
                pull.goal = pull.goal.max(end);
            }
        }
        let next = from == receiving.next;
        if !next || bytes.is_empty() || receiving.waiting.len() >= receiving.window {
            // The piece is late, after a gap, or empty. Request the missing bytes again after a delay.
            if next || (from > receiving.next && !receiving.recovers) {
                receiving.clear_requests(now.plus(RESEND_NS));
            }
            return self.continue_transfer(now);
        }
        self.gained_bytes += bytes.len() as u64;
        let piece = Piece { from, bytes, committed };
        (receiving.next, receiving.recovers) = (piece.end(), false);
        receiving.lost_at = now.plus(pull.timeouts.silence_ns);
        if receiving.asks.pop_front().is_some_and(|to| to > receiving.next) {
            receiving.clear_requests(now.plus(RESEND_NS)); // the source sent less than requested
        }
        receiving.asked = receiving.asked.max(receiving.next);
        receiving.waiting.push_back(piece);
        if !core::mem::replace(&mut pull.reported, true) && pull.purpose != Purpose::LeaderSync {
            let (from, position, goal) = (pull.from, receiving.tail, pull.goal);
            let event = Event::CatchUpStarted { from, position, goal };
            self.outputs.push_back(CatchUpOutput::Event(event));
        }
        self.continue_transfer(now);
    }

    /// The bytes may answer an earlier transfer, and then this one's answers are queued behind them.
    fn on_arriving(&mut self, now: Nanos, node: NodeId) {
        let Some(pull) = self.pull.as_mut().filter(|pull| pull.from == node) else { return };
        let silent_at = now.plus(pull.timeouts.silence_ns);
        match &mut pull.step {
            Step::Core => return,
            Step::Match(_) => pull.ask_at = silent_at,
            Step::Receiving(receiving) => receiving.lost_at = silent_at,
            Step::Fetching(fetch) => fetch.lost_at = silent_at,
        }
        if !matches!(pull.step, Step::Match(_)) {
            self.copied_at = Some(now);
        }
        pull.moved = now;
        pull.has_broken = false;
    }

    fn on_window(&mut self, number: u64, pieces: usize) {
        match self.pull.as_mut().filter(|_| number == self.number).map(|pull| &mut pull.step) {
            Some(Step::Receiving(receiving)) => receiving.window = receiving.window.max(pieces),
            Some(Step::Fetching(fetch)) => fetch.window = fetch.window.max(pieces),
            Some(Step::Core | Step::Match(_)) | None => {}
        }
    }

    fn on_broken(&mut self, now: Nanos, node: NodeId) {
        let Some(pull) = self.pull.as_mut().filter(|pull| pull.from == node) else { return };
        let at = now.plus(RESEND_NS);
        pull.ask_at = at;
        pull.has_broken = true;
        match &mut pull.step {
            Step::Receiving(receiving) => receiving.clear_requests(at),
            Step::Fetching(fetch) => fetch.clear_requests(at),
            Step::Core | Step::Match(_) => {}
        }
    }

    /// Starts a catch-up, sends due requests, and fails a transfer that has timed out.
    fn advance(&mut self, now: Nanos) {
        self.catch_up(now);
        let number = self.number;
        let Some(pull) = &mut self.pull else { return };
        if now >= pull.timeout_at() {
            let has_come =
                matches!(&pull.step, Step::Receiving(receiving) if !receiving.given.is_empty());
            let why = if has_come { CatchUpFailure::NoRoom } else { CatchUpFailure::Silent };
            return self.fail(now, why);
        }
        let (from, silence_ns) = (pull.from, pull.timeouts.silence_ns);
        match &mut pull.step {
            Step::Core => {}
            Step::Fetching(fetch) => {
                while let Some(request) = fetch.ask(now, number, silence_ns) {
                    self.outputs
                        .push_back(CatchUpOutput::Ask(from, CatchUpRequest::Snapshot(request)));
                }
            }
            Step::Match(question) => {
                if now >= pull.ask_at {
                    pull.ask_at = now.plus(silence_ns);
                    let request = CatchUpRequest::Match(*question);
                    self.outputs.push_back(CatchUpOutput::Ask(from, request));
                }
            }
            Step::Receiving(receiving) => {
                if receiving.again.is_some_and(|at| now >= at) {
                    receiving.again = None;
                    receiving.unanswered = receiving.given.len();
                    for piece in &receiving.given {
                        self.outputs.push_back(CatchUpOutput::Chunk(chunk(number, piece)));
                    }
                }
                if !receiving.asks.is_empty() && now >= receiving.lost_at {
                    // A log sync has no time for the probe's round trip.
                    if pull.purpose == Purpose::LeaderSync {
                        receiving.clear_requests(now);
                    } else {
                        let probe = receiving.probe(number, pull.purpose);
                        self.outputs.push_back(CatchUpOutput::Ask(from, probe));
                        receiving.lost_at = now.plus(silence_ns);
                    }
                }
                if receiving.ask_end_at.is_some_and(|at| now >= at) {
                    let probe = receiving.probe(number, pull.purpose);
                    self.outputs.push_back(CatchUpOutput::Ask(from, probe));
                    receiving.ask_end_at = Some(now.plus(silence_ns));
                }
                let limit = receiving.limit(pull.goal);
                while now >= receiving.hold_until && receiving.asked < limit {
                    let to = receiving.asked.plus(LANE_PIECE_BYTES).min(pull.goal);
                    let (purpose, first) = (pull.purpose, receiving.asked);
                    let range = RangeRequest { number, purpose, from: first, to };
                    self.outputs.push_back(CatchUpOutput::Ask(from, CatchUpRequest::Range(range)));
                    if receiving.asks.is_empty() {
                        receiving.lost_at = now.plus(silence_ns);
                    }
                    receiving.asks.push_back(to);
                    receiving.asked = to;
                }
            }
        }
    }

    /// Starts a transfer from the next source if this node is behind.
    fn catch_up(&mut self, now: Nanos) {
        let Some(Behind { leadership, leader, retry_at, .. }) = self.behind else { return };
        if self.pull.is_some() || now < retry_at {
            return;
        }
        let purpose = Purpose::CatchUp(leadership);
        if let Some(ceiling) = self.snapshot_source(leader) {
            return self.fetch(now, purpose, ceiling);
        }
        let Some(from) = self.sources.next(leader) else { return };
        self.start(now, from, purpose, leadership, Nanos(u64::MAX));
    }

    fn fail(&mut self, now: Nanos, why: CatchUpFailure) {
        let Some(pull) = self.pull.take() else { return };
        if pull.purpose == Purpose::LeaderSync {
            return self.fail_sync(&pull, why);
        }
        let Some(behind) = &mut self.behind else { return };
        if why == CatchUpFailure::NothingMore && core::mem::take(&mut self.wants_snapshot) {
            // A leader without a snapshot has computed its own state from the whole log.
            self.gone = GoneSources::default();
            return;
        }
        self.gone.failed(pull.from, matches!(pull.step, Step::Fetching(_)), why);
        self.sources.note_failure(pull.from, behind.lowest);
        if self.sources.failed(pull.from) {
            behind.retry_at = now.plus(behind.pause_ns);
            behind.pause_ns = (2 * behind.pause_ns).min(PAUSE_MAX_NS);
        } else {
            behind.retry_at = now.plus(NEXT_SOURCE_NS);
        }
        if self.sources.is_new_failure(pull.from, why) || pull.reported {
            let from = pull.from;
            self.outputs.push_back(CatchUpOutput::Event(Event::CatchUpFailed { from, why }));
        }
    }

    fn fail_sync(&mut self, pull: &Transfer, why: CatchUpFailure) {
        if matches!(why, CatchUpFailure::Silent | CatchUpFailure::NoRoom) && !pull.has_broken {
            self.sync_stall_ns = (2 * self.sync_stall_ns).min(CATCH_UP_TIMEOUTS.stall_ns);
        }
        let other = why == CatchUpFailure::OtherGeneration;
        // That reason asks for a discard, which is refused while the cluster has no leader.
        let why = if other { CatchUpFailure::Refused } else { why };
        if other || matches!(pull.step, Step::Fetching(_)) {
            if why == CatchUpFailure::NothingMore {
                self.gone.forget(pull.from);
            }
            if self.sources.is_new_failure(pull.from, why) {
                let from = pull.from;
                self.outputs.push_back(CatchUpOutput::Event(Event::CatchUpFailed { from, why }));
            }
        }
        self.outputs.push_back(CatchUpOutput::Ended(false));
    }

    fn end_sync(&mut self, whole: bool) {
        self.sync_stall_ns = SYNC_TIMEOUTS.stall_ns;
        self.pull = None;
        self.outputs.push_back(CatchUpOutput::Ended(whole));
    }
}

fn chunk(number: u64, piece: &Piece) -> LogChunk {
    let Piece { from, ref bytes, committed } = *piece;
    LogChunk { number, from, bytes: Arc::clone(bytes), committed }
}
