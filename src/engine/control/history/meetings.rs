//! Exchanges statements with the nodes of other histories. It is idle while there are none.
//!
//! Only the core knows the log, so each statement waits for the core's [`Compared`]. That answer
//! yields this node's own statement, and the two sides for a verdict.
//!
//! # Invariants
//!
//! * The core has at most one question, so a stalled core's mailbox does not fill.
//! * A statement is judged at most once, and only if it is about the log as the core has just seen it.

use core::net::SocketAddr;

use super::rule::may_discard;
use super::statement::Statement;
use crate::election::{Member, can_elect};
use crate::message::{PreVoteReply, VoterStatus};
use crate::monitor::disk::DiskState;
use quorate_base::frame::history::{Compared, HistoryFacts, LastCommand, Seen};
use quorate_base::frame::levels::Capability;
use quorate_base::limits::NODES_MAX;
use quorate_base::link::{ControlToCore, Recency};
use quorate_base::types::{Generation, Nanos, NodeId, Position, Sequence};

/// Time between two statements to one node.
const REPEAT_NS: u64 = 50 * Nanos::MILLISECOND;
/// The nodes of a history need this long to find out that they could elect a leader, and to report it.
pub const EXCHANGE_NS: u64 = 4 * REPEAT_NS;
/// How long a statement counts as its sender's current state.
const CURRENT_NS: u64 = Nanos::SECOND;
/// After this time, the core's answer counts as lost.
const ANSWER_NS: u64 = 60 * Nanos::SECOND;
/// A replaced member and its replacement can have the same id.
const MEETINGS_MAX: usize = 2 * NODES_MAX;

/// A node, and the address from which it sends.
pub(crate) type Peer = (NodeId, SocketAddr);

/// What this node and a node of another history hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Comparison {
    pub node: NodeId,
    pub generation: Generation,
    pub own: LastCommand,
    pub theirs: LastCommand,
    /// This many commands are known to be in both logs.
    pub shared: u64,
    /// At most this many commands are only in this log.
    pub only_own: u64,
    /// At most this many commands are only in the other log.
    pub only_theirs: u64,
    /// A plan in the other log has given up `own`.
    pub is_own_given_up: bool,
    /// A plan in this log has given up `theirs`.
    pub is_theirs_given_up: bool,
}

impl Comparison {
    fn new(own: &Statement, node: NodeId, theirs: &Statement) -> Self {
        let gives_up =
            |one: &Statement, other: &Statement| one.side(other).gives_up(&other.side(one));
        let shared = own.findings.shared.max(theirs.findings.shared);
        Self {
            node,
            generation: theirs.log.generation,
            own: own.log.last,
            theirs: theirs.log.last,
            shared,
            only_own: own.commands_after(shared),
            only_theirs: theirs.commands_after(shared),
            is_own_given_up: gives_up(theirs, own),
            is_theirs_given_up: gives_up(own, theirs),
        }
    }

    /// Whether this log may have commands that the other lacks.
    #[must_use]
    pub const fn has_own_commands(&self) -> bool {
        self.own.id.number > self.shared
    }

    /// Whether the other log has commands that this one lacks, and that no plan has given up.
    pub(crate) const fn is_rival(&self) -> bool {
        self.theirs.id.number > self.shared && !self.is_theirs_given_up
    }

    /// For a stopped node, whose log has these facts and ends with `entry`. `None` unless the statement
    /// of `node` is about that log.
    #[must_use]
    pub fn of_answer(
        facts: &HistoryFacts,
        entry: Sequence,
        founding_level: u64,
        node: NodeId,
        theirs: &Statement,
    ) -> Option<Self> {
        let own = Statement {
            log: facts.summary().filter(|own| own.key() == theirs.about)?,
            entry,
            findings: facts.about(&theirs.log),
            counts_all_commands: Capability::HistoryFacts.is_enabled_at(founding_level),
            ..Statement::default()
        };
        Some(Self::new(&own, node, theirs))
    }
}

/// What an election message shows of its sender, which is at the address that this node expects.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sign {
    /// It has this node's `[group]` settings. Otherwise neither side can follow the other.
    pub(crate) is_compatible: bool,
    pub(crate) has_leader: bool,
    /// Whether its log is too old to have the facts; `None` if the message does not show that.
    pub(crate) lacks_facts: Option<bool>,
}

#[derive(Debug, Default)]
#[allow(clippy::struct_excessive_bools)] // independent facts
struct Meeting {
    since: Nanos,
    heard_at: Nanos,
    ask_at: Nanos,
    is_compatible: bool,
    /// When the peer last reported a leader.
    led_at: Option<Nanos>,
    lacks_facts: bool,
    /// The last statement, and its time.
    said: Option<(Statement, Nanos)>,
    is_unread: bool,
    /// From the last statement that was judged.
    comparison: Option<Comparison>,
    /// That statement counted against this history.
    counts: bool,
    may_discard: bool,
}

/// What the core was asked about.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Question {
    pub(crate) peer: Peer,
    pub(crate) said: Option<Statement>,
    is_unread: bool,
    asked_at: Nanos,
}

#[derive(Debug, Default)]
pub(crate) struct Meetings {
    memory_ns: u64,
    open: Vec<(Peer, Meeting)>,
    question: Option<Question>,
    /// The generation of this node's log, if the core has just found no facts in it.
    without_facts: Option<Generation>,
    /// By node id: the status of a member of this history that is willing to vote, and the time of its statement.
    willing: [Option<(VoterStatus, Nanos)>; NODES_MAX],
    /// By node id: where the log of a member of this history ends, and the time of its statement.
    ends: [Option<(Position, Nanos)>; NODES_MAX],
    tell_members_at: Nanos,
    /// By node id: the last comparison, and the generation of this node's log then. It outlasts the
    /// meeting, and decides nothing.
    last: [Option<(Comparison, Generation)>; NODES_MAX],
}

impl Meetings {
    pub(crate) fn new(memory_ns: u64) -> Self {
        Self { memory_ns, ..Self::default() }
    }

    /// An election message shows that `peer` has another history.
    pub(crate) fn meet(&mut self, now: Nanos, peer: Peer, sign: Option<Sign>) {
        if let Some(meeting) = self.touch(now, peer)
            && let Some(sign) = sign
        {
            meeting.is_compatible = sign.is_compatible;
            meeting.led_at = sign.has_leader.then_some(now).or(meeting.led_at);
            meeting.lacks_facts = sign.lacks_facts.unwrap_or(meeting.lacks_facts);
        }
    }

    /// Takes a statement about another log than this node's.
    pub(crate) fn hear_rival(&mut self, now: Nanos, peer: Peer, statement: &Statement) {
        let Some(meeting) = self.touch(now, peer) else { return };
        let gist = |it: &Statement| (it.log.key(), it.about, it.counts);
        // Only news is answered at once, or two nodes would answer each other without a pause.
        if meeting.said.is_none_or(|(before, _)| gist(&before) != gist(statement)) {
            meeting.ask_at = meeting.ask_at.min(now);
        }
        meeting.said = Some((*statement, now));
        meeting.is_unread = true;
        meeting.led_at = statement.leader.map(|_| now);
        meeting.lacks_facts = false;
    }

    /// Takes the statement of a member whose log is of the same generation.
    pub(crate) fn hear_member(&mut self, now: Nanos, node: NodeId, statement: &Statement) {
        let status = if statement.is_clean { VoterStatus::Clean } else { VoterStatus::Provisional };
        if let Some(willing) = self.willing.get_mut(usize::from(node.0)) {
            *willing = statement.is_willing.then_some((status, now));
        }
        if let Some(end) = self.ends.get_mut(usize::from(node.0)) {
            *end = Some((statement.end, now));
        }
    }

    /// Where a member's log ends, if it has just stated that the log is of this node's generation.
    pub(crate) fn end_of_member(&self, now: Nanos, node: NodeId) -> Option<Position> {
        let stated = *self.ends.get(usize::from(node.0))?;
        let (end, at) = stated?;
        (now.since(at) <= CURRENT_NS).then_some(end)
    }

    /// Whether the members that are willing to vote could elect a leader.
    pub(crate) fn could_elect(&self, now: Nanos, members: &[Member]) -> bool {
        let reply = |member: &Member| {
            let (standing, at) = (*self.willing.get(usize::from(member.node.0))?)?;
            (now.since(at) <= CURRENT_NS).then_some(PreVoteReply {
                round: 0,
                hears: false,
                seen_leader: true,
                standing,
                recency: Recency::default(),
                disk: DiskState::Good,
            })
        };
        can_elect(members, &members.iter().map(reply).collect::<Vec<_>>())
    }

    /// Returns the next question for the core, if one is due.
    pub(crate) fn tick(&mut self, now: Nanos) -> Option<ControlToCore> {
        self.open.retain(|(_, it)| now.since(it.heard_at) <= self.memory_ns);
        if self.open.is_empty() {
            self.without_facts = None;
        }
        if self.question.is_some_and(|it| now.since(it.asked_at) < ANSWER_NS) {
            return None;
        }
        let due = self.open.iter_mut().filter(|(_, it)| it.ask_at <= now);
        let (peer, meeting) = due.min_by_key(|(_, it)| it.ask_at)?;
        meeting.ask_at = now.plus(REPEAT_NS);
        let said = meeting.said.map(|(statement, _)| statement);
        let is_unread = meeting.is_compatible && core::mem::take(&mut meeting.is_unread);
        self.question = Some(Question { peer: *peer, said, is_unread, asked_at: now });
        Some(ControlToCore::CompareHistory(said.map(|it| it.log).unwrap_or_default()))
    }

    /// Returns the question that the core has answered.
    pub(crate) fn on_answer(&mut self, answer: &Compared) -> Option<Question> {
        self.without_facts = match answer {
            Compared::NoFacts(generation) => Some(*generation),
            Compared::Facts(..) => None,
        };
        self.question.take()
    }

    /// Returns the peer's statement if it needs a verdict. `has_stopped`: this node's log cannot grow.
    pub(crate) fn conclude(
        &mut self,
        question: &Question,
        own: &Statement,
        has_stopped: bool,
    ) -> Option<Statement> {
        let theirs = question.said.filter(|it| question.is_unread && it.about == own.log.key())?;
        let (_, meeting) = self.open.iter_mut().find(|(peer, _)| *peer == question.peer)?;
        meeting.counts = theirs.counts;
        meeting.may_discard = has_stopped && may_discard(&own.side(&theirs), &theirs.side(own));
        meeting.comparison = Some(Comparison::new(own, question.peer.0, &theirs));
        if let Some(last) = self.last.get_mut(usize::from(question.peer.0.0)) {
            *last = meeting.comparison.map(|it| (it, own.log.generation));
        }
        Some(theirs)
    }

    /// Whether it is time to tell the members of this history that this node is willing to vote.
    pub(crate) fn tells_members(&mut self, now: Nanos) -> bool {
        let is_due = now >= self.tell_members_at;
        if is_due {
            self.tell_members_at = now.plus(REPEAT_NS);
        }
        is_due
    }

    pub(crate) const fn without_facts(&self) -> Option<Generation> {
        self.without_facts
    }

    /// Whether the older rule decides between this node and `node`.
    pub(crate) fn lacks_facts(&self, node: NodeId) -> bool {
        self.without_facts.is_some() || self.with(node).any(|it| it.lacks_facts)
    }

    /// Whether there has been a verdict about the history of `node`, and that history counts.
    pub(crate) fn is_judged(&self, node: NodeId) -> bool {
        self.with(node).any(|it| it.counts)
    }

    pub(crate) fn may_discard_for(&self, node: NodeId, generation: Generation) -> bool {
        self.with(node).any(|meeting| {
            meeting.may_discard && meeting.comparison.is_some_and(|it| it.generation == generation)
        })
    }

    /// The nodes whose history may count, and has had no verdict yet.
    pub(crate) fn unjudged(&self, now: Nanos) -> impl Iterator<Item = NodeId> {
        let is_pending = move |((node, _), it): &&(Peer, Meeting)| {
            let has_leader = it.led_at.is_some_and(|at| now.since(at) <= self.memory_ns);
            let may_count =
                now.since(it.since) < EXCHANGE_NS || (has_leader && it.comparison.is_none());
            may_count && it.is_compatible && !it.counts && !self.lacks_facts(*node)
        };
        self.open.iter().filter(is_pending).map(|((node, _), _)| *node)
    }

    /// The nodes of other histories that have a leader, or are about to elect one.
    pub(crate) fn healthy(&self, now: Nanos) -> impl Iterator<Item = NodeId> {
        self.current(now).filter(|(_, said, _)| said.is_healthy()).map(|(node, ..)| node)
    }

    /// What a plan knows of the logs of the nodes that pass the filter.
    pub(crate) fn seen(&self, passes: impl Fn(NodeId) -> bool) -> Seen {
        let meetings = self.open.iter().filter(|((node, _), it)| it.is_compatible && passes(*node));
        let said = meetings.filter_map(|(_, it)| it.said);
        said.fold(Seen::default(), |seen, (statement, _)| seen.with_log(&statement.log))
    }

    /// For each other generation, the comparison with the node that has the most commands.
    pub(crate) fn comparisons(&self, now: Nanos) -> Vec<Comparison> {
        longest_of_each(self.current(now).filter_map(|(.., it)| it.comparison))
    }

    /// The same for the nodes that a log of generation `own` has ever been compared with.
    pub(crate) fn last_comparisons(&self, own: Generation) -> Vec<Comparison> {
        let of_this_log = self.last.iter().flatten().filter(|(_, then)| *then == own);
        longest_of_each(of_this_log.map(|(comparison, _)| *comparison))
    }

    fn current(&self, now: Nanos) -> impl Iterator<Item = (NodeId, Statement, &Meeting)> {
        self.open.iter().filter_map(move |((node, _), meeting)| {
            let (said, at) = meeting.said?;
            (meeting.is_compatible && now.since(at) <= CURRENT_NS).then_some((*node, said, meeting))
        })
    }

    fn with(&self, node: NodeId) -> impl Iterator<Item = &Meeting> {
        self.open.iter().filter(move |((it, _), _)| *it == node).map(|(_, meeting)| meeting)
    }

    fn touch(&mut self, now: Nanos, peer: Peer) -> Option<&mut Meeting> {
        if self.open.iter().all(|(it, _)| *it != peer) {
            // Senders that are not accepted must not crowd out a member.
            if self.open.len() == MEETINGS_MAX {
                let unaccepted = self.open.iter().position(|(_, it)| !it.is_compatible)?;
                self.open.remove(unaccepted);
            }
            self.open.push((peer, Meeting { since: now, ask_at: now, ..Meeting::default() }));
        }
        let (_, meeting) = self.open.iter_mut().find(|(it, _)| *it == peer)?;
        meeting.heard_at = now;
        Some(meeting)
    }
}

fn longest_of_each(comparisons: impl Iterator<Item = Comparison>) -> Vec<Comparison> {
    let mut all: Vec<_> = comparisons.collect();
    all.sort_by_key(|it| (it.generation, core::cmp::Reverse(it.theirs.id.number), it.node));
    all.dedup_by_key(|it| it.generation);
    all
}
