//! The divergence search: finds the *match point*, the end of the prefix that two logs share.
//!
//! It runs when a follower enters a leadership, and before a log transfer. Together with the checksum
//! chain, it replaces the `prevLogIndex` and `prevLogTerm` check of `AppendEntries` (Raft §5.3).
//!
//! Two logs that both have entries of one leadership are identical up to the point where the shorter
//! run of those entries ends. So the asker names its newest leadership and the end of that run. If
//! the other log has that leadership too, the match point is the lower of the two ends. Otherwise
//! the answer names that log's next older leadership, and the asker repeats at or below that one.
//!
//! `question`, `answer` and `judge` are the UDP form between follower and leader, and use only the
//! hot log. `lane_question`, `reply` and `judge_reply` are the form for log transfers, in which the
//! segment files can be consulted too.
//!
//! # Invariants
//!
//! * A match requires that both logs have the same checksum chain at the match point.
//! * A leadership that has dropped out of the in-memory term index is never treated as absent.

use zerocopy::little_endian::{U32, U64};

use quorate_base::frame::Predecessor;
use quorate_base::link::{MatchQuestion, MatchReply, Purpose};
use quorate_base::types::{Chain, Generation, Leadership, Position, Term};
use quorate_journal::SegmentMemory;
use quorate_journal::hot::HotLog;
use quorate_journal::hot::terms::TermSpan;
use quorate_transport::stream::datagram::{MatchAnswer, MatchRequest};

/// [`MatchAnswer::agreed`]: ask again, at or below the leadership in the answer.
pub const ASK_LOWER: u8 = 0;
/// [`MatchAnswer::agreed`]: the logs are equal up to the position.
pub const AGREED: u8 = 1;
/// [`MatchAnswer::agreed`]: the leader cannot answer from its hot log, which starts at `position`.
pub const GONE: u8 = 2;

/// The newest leadership at or below `limit` that has entries in this log, and where they end.
fn span_below<M: SegmentMemory>(log: &HotLog<M>, limit: Leadership) -> Span {
    match log.latest_at_or_below(limit) {
        Some(TermSpan { leadership, end, .. }) => Span { leadership, end },
        None => Span::NONE,
    }
}

/// If the log may have entries at or below `limit` that its term index no longer covers, returns the
/// position from which the index is complete.
fn forgotten<M: SegmentMemory>(log: &HotLog<M>, limit: Leadership) -> Option<Position> {
    log.forgot_terms_below().filter(|_| log.latest_at_or_below(limit).is_none())
}

#[derive(Clone, Copy)]
struct Span {
    leadership: Leadership,
    end: Position,
}

impl Span {
    /// The log has no entry at or below the limit.
    const NONE: Self = Self {
        leadership: Leadership { generation: Generation { counter: 0, random: 0 }, term: Term(0) },
        end: Position(0),
    };
}

/// Builds a follower's request: its newest leadership at or below `limit`, and where that ends.
#[must_use]
pub fn question<M: SegmentMemory>(
    log: &HotLog<M>,
    request: u64,
    limit: Leadership,
) -> MatchRequest {
    let span = span_below(log, limit);
    let chain = log.predecessor_at(span.end).map_or(Chain(0), |at| at.chain);
    MatchRequest {
        request: U64::new(request),
        end: U64::new(span.end.0),
        generation: U64::new(span.leadership.generation.to_u64()),
        term: U32::new(span.leadership.term.0),
        chain: U32::new(chain.0),
    }
}

/// The leader's answer to `question`.
#[must_use]
pub fn answer<M: SegmentMemory>(log: &HotLog<M>, question: &MatchRequest) -> MatchAnswer {
    let asked = leadership(question.generation, question.term);
    if let Some(below) = forgotten(log, asked) {
        // The follower must continue by catch-up, which can search the segment files.
        return answered(question, Span::NONE, (GONE, log.hot_base().max(below), Chain(0)));
    }
    let span = span_below(log, asked);
    let same = span.leadership == asked;
    let position = if same { span.end.min(Position(question.end.get())) } else { span.end };
    let finding = match log.predecessor_at(position) {
        Some(at) => (if same { AGREED } else { ASK_LOWER }, position, at.chain),
        // The position has left the hot log, or is not a frame boundary. The hot log cannot decide.
        None => (GONE, log.hot_base(), Chain(0)),
    };
    answered(question, span, finding)
}

fn answered(question: &MatchRequest, span: Span, finding: (u8, Position, Chain)) -> MatchAnswer {
    let (agreed, position, chain) = finding;
    MatchAnswer {
        request: question.request,
        position: U64::new(position.0),
        generation: U64::new(span.leadership.generation.to_u64()),
        term: U32::new(span.leadership.term.0),
        chain: U32::new(chain.0),
        agreed,
        reserved: [0; 7],
    }
}

/// The form of [`question`] for a log transfer, which the control threads carry between the nodes.
#[must_use]
pub fn lane_question<M: SegmentMemory>(
    log: &HotLog<M>,
    number: u64,
    purpose: Purpose,
    limit: Leadership,
) -> MatchQuestion {
    let Span { leadership, end } = span_below(log, limit);
    let next = next_after(log, leadership);
    MatchQuestion { number, purpose, leadership, end, next }
}

/// The oldest leadership after `leadership` in this log's term index.
#[must_use]
pub fn next_after<M: SegmentMemory>(log: &HotLog<M>, leadership: Leadership) -> Option<Leadership> {
    log.terms().iter().map(|start| start.leadership).find(|next| *next > leadership)
}

/// The source's answer to a question of a log transfer.
#[must_use]
pub fn reply<M: SegmentMemory>(log: &HotLog<M>, question: &MatchQuestion) -> MatchReply {
    if let Some(next) = question.next.filter(|next| span_below(log, *next).leadership == *next) {
        return MatchReply::AskBelow(next);
    }
    if let Some(below) = forgotten(log, question.leadership) {
        let &MatchQuestion { leadership, end, next, .. } = question;
        return MatchReply::Older { leadership, end, next, below };
    }
    let Span { leadership, end } = span_below(log, question.leadership);
    if leadership != question.leadership {
        return MatchReply::AskBelow(leadership);
    }
    let position = end.min(question.end);
    match log.predecessor_at(position) {
        Some(at) => MatchReply::Agreed { position, chain: at.chain },
        None if position < log.hot_base() => MatchReply::Filed(position),
        None => MatchReply::Unknown,
    }
}

fn leadership(generation: U64, term: U32) -> Leadership {
    Leadership { generation: Generation::from_u64(generation.get()), term: Term(term.get()) }
}

/// The asker's conclusion from one answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// Ask again, with this limit.
    AskBelow(Leadership),
    /// Ask again about this leadership and its end, which only this node's segment files record.
    AskFiled(Leadership, Predecessor),
    /// The logs are equal up to here. `truncation_rule::judge` decides whether the rest may be truncated.
    Match(Predecessor),
    /// The hot logs cannot settle the search, so the follower needs a catch-up. The position is the
    /// start of the leader's hot log, or this node's tail if its own hot log is too short.
    Gone(Position),
    /// The logs have the same leadership at this position but different checksums: one is corrupt.
    Contradiction {
        position: Position,
        /// This log's checksum chain at `position`.
        own: Chain,
        /// The other log's checksum chain at `position`.
        leaders: Chain,
    },
    /// The answer is invalid, or cannot be checked against this log.
    Nonsense,
}

/// Judges the leader's answer against the follower's own log.
#[must_use]
pub fn judge<M: SegmentMemory>(log: &HotLog<M>, answer: &MatchAnswer) -> Verdict {
    let position = Position(answer.position.get());
    let leaders = Chain(answer.chain.get());
    match answer.agreed {
        // Only the segment files have the checksum at that position, so the catch-up searches again.
        AGREED if position < log.hot_base() => Verdict::Gone(log.tail().position),
        // A restore can end a term inside a frame of this log. The catch-up reports that.
        AGREED if position < log.tail().position && log.predecessor_at(position).is_none() => {
            Verdict::Gone(log.tail().position)
        }
        AGREED => agreed(log, position, leaders),
        ASK_LOWER => match below(log, leadership(answer.generation, answer.term)) {
            Verdict::Nonsense => Verdict::Gone(log.tail().position),
            verdict => verdict,
        },
        GONE => Verdict::Gone(position),
        _ => Verdict::Nonsense,
    }
}

/// Judges a log transfer source's reply against this node's log.
#[must_use]
pub fn judge_reply<M: SegmentMemory>(log: &HotLog<M>, reply: MatchReply) -> Verdict {
    match reply {
        MatchReply::Agreed { position, chain } => agreed(log, position, chain),
        MatchReply::AskBelow(limit) => below(log, limit),
        MatchReply::AgreedFiled { own, chain } => confirmed(own, chain),
        MatchReply::AskFiled { limit, last, own } => {
            forgotten(log, limit).map_or(Verdict::AskBelow(limit), |_| Verdict::AskFiled(last, own))
        }
        MatchReply::Filed(_)
        | MatchReply::Older { .. }
        | MatchReply::BelowOwn
        | MatchReply::Gone(_)
        | MatchReply::Unknown => Verdict::Nonsense,
    }
}

/// Continues the search at `limit`, unless the term index no longer reaches back that far. The next
/// question would then claim that the log has no such entries, and cause a wrong truncation.
fn below<M: SegmentMemory>(log: &HotLog<M>, limit: Leadership) -> Verdict {
    forgotten(log, limit).map_or(Verdict::AskBelow(limit), |_| Verdict::Nonsense)
}

fn agreed<M: SegmentMemory>(log: &HotLog<M>, position: Position, leaders: Chain) -> Verdict {
    log.predecessor_at(position).map_or(Verdict::Nonsense, |own| confirmed(own, leaders))
}

fn confirmed(own: Predecessor, leaders: Chain) -> Verdict {
    if own.chain == leaders {
        Verdict::Match(own)
    } else {
        Verdict::Contradiction { position: own.position, own: own.chain, leaders }
    }
}
