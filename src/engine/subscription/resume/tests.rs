use core::ops::Range;

use super::*;
use crate::client::Follower;
use crate::history::split_session;
use crate::position::{PositionError, StreamPosition};
use crate::server::{Connection, Timeouts};
use crate::soup::PAYLOAD_BYTES_MAX;
use quorate_base::frame::lineage::{Fork, TermRecord};
use quorate_base::types::{Nanos, NodeId, Timestamp};

const TRADES: StreamName = StreamName::public("trades");
const OLD: Generation = Generation { counter: 1, random: 10 };
const NEW: Generation = Generation { counter: 1, random: 46 };
const LOST_TERM: u64 = 99;

/// Message N comes from entry 10 N, and an entry's time equals its sequence.
fn stamp(number: u64) -> Stamp {
    Stamp { sequence: Sequence(10 * number), time: Timestamp(10 * number) }
}

fn term(id: u64, first: u64) -> TermRecord {
    TermRecord { id, first: Sequence(first), time: Timestamp(first), ..TermRecord::default() }
}

#[derive(PartialEq, Eq, Debug)]
enum Answer {
    Accepted,
    Cut(u64),
    NotYet,
}

struct Node {
    view: View,
    missing: Range<u64>,
    standing: Certainty,
}

impl Node {
    /// Term 1 has messages 1 to 40, and term 2 has 41 to 99.
    fn new() -> Self {
        let mut lineage = Lineage::default();
        lineage.add_term(term(1, 1));
        lineage.add_term(term(2, 405));
        let history =
            History { stream: TRADES, generation: OLD, oldest: 1, next: 100, cuts: Vec::new() };
        let view = View {
            history,
            lineage: Arc::new(lineage),
            applied: Sequence(995),
            is_restoring: false,
        };
        Self { view, missing: 0..0, standing: Certainty::Current }
    }

    /// Term 2 began a generation, and knew the entries up to `shared` as committed.
    fn forked(shared: u64) -> Self {
        let (mut node, last_entry, shared) = (Self::new(), Sequence(404), Sequence(shared));
        let fork = Fork { ended: OLD, last_entry, shared, next: NEW, tag: 361, ..Fork::default() };
        Arc::make_mut(&mut node.view.lineage).add_fork(fork);
        (node.view.history.generation, node.view.history.cuts) = (NEW, vec![(OLD, 40)]);
        node
    }

    fn resume(
        &self,
        start: Start,
        claim: Claim,
        fingerprint: Fingerprint,
    ) -> Result<(u64, Fingerprint), NoStart> {
        let stamps = &mut |from| {
            Ok((from..100).find(|at| !self.missing.contains(at)).map(|at| (at, stamp(at))))
        };
        self.view.resume(start, claim, fingerprint, self.standing, stamps)
    }

    fn ask(&self, read: u64, claim: Claim, fingerprint: Fingerprint) -> Answer {
        match self.resume(Start::At(read + 1), claim, fingerprint) {
            Ok(_) => Answer::Accepted,
            Err(NoStart::NotYet(_)) => Answer::NotYet,
            Err(NoStart::Refused(Refusal { reason: Reason::Cut { last, .. }, .. })) => {
                Answer::Cut(last)
            }
            Err(other) => panic!("{other:?}"),
        }
    }

    fn after(&self, read: u64, term: u64) -> Answer {
        self.ask(read, Claim::Generation(OLD), Fingerprint { term, stamp: stamp(read) })
    }

    fn claiming(&self, read: u64, claim: Claim) -> Answer {
        self.ask(read, claim, Fingerprint::default())
    }
}

#[test]
fn fingerprint_finds_a_lost_tail_whether_or_not_the_generation_changed() {
    for node in [Node::new(), Node::forked(404), Node::forked(0)] {
        assert_eq!(node.after(40, 1), Answer::Accepted);
        assert_eq!(node.after(41, 1), Answer::Cut(40));
        assert_eq!(node.after(500, 1), Answer::Cut(40));
        assert_eq!(node.after(99, 2), Answer::Accepted);
    }
}

#[test]
fn missing_messages_change_no_verdict_and_only_lower_a_cut() {
    for (missing, last) in [(1..100, 0), (1..40, 40), (30..60, 29), (41..100, 40), (5..35, 40)] {
        let node = Node { missing: missing.clone(), ..Node::new() };
        assert_eq!([node.after(40, 1), node.after(45, 1)], [Answer::Accepted, Answer::Cut(last)]);
        assert_eq!(Node { missing, ..Node::forked(404) }.after(45, 1), Answer::Cut(40));
    }
}

#[test]
fn uncommitted_tail_of_a_survivor_is_not_shared() {
    let mut node = Node::forked(375);
    assert_eq!(node.after(38, LOST_TERM), Answer::Cut(37));
    for claim in [Claim::Generation(OLD), Claim::Tag(*b"1a"), Claim::Unstated] {
        assert_eq!(node.claiming(37, claim), Answer::Accepted);
        assert_eq!(node.claiming(38, claim), Answer::Cut(37));
    }
    node.view.history.stream = StreamName::LOG;
    assert_eq!(node.claiming(380, Claim::Generation(OLD)), Answer::Cut(375));
}

#[test]
fn node_that_restores_messages_answers_like_its_peers_or_not_at_all() {
    let (whole, claim) = (Node::forked(403), Claim::Generation(OLD));
    assert_eq!(
        [40, 41].map(|read| whole.claiming(read, claim)),
        [Answer::Accepted, Answer::Cut(40)]
    );
    for (missing, can_tell) in [(1..100, false), (1..41, false), (1..40, true), (41..100, true)] {
        let mut node = Node { missing, ..Node::forked(403) };
        node.view.is_restoring = true;
        for read in [40, 41] {
            if can_tell {
                assert_eq!(node.claiming(read, claim), whole.claiming(read, claim));
                continue;
            }
            let answer = node.resume(Start::At(read + 1), claim, Fingerprint::default());
            let Err(NoStart::Refused(refusal)) = answer else { panic!("{answer:?}") };
            assert_eq!(refusal.reason, Refusal::unavailable("").reason);
        }
    }
}

#[test]
fn subscriber_that_retention_has_overtaken_is_too_old_unless_it_has_diverged() {
    // No message is lost, but the survivor did not know its last entries as committed.
    let mut node = Node { missing: 1..60, ..Node::forked(403) };
    node.view.history.oldest = 60;
    for claim in [Claim::Generation(OLD), Claim::Tag(*b"1a"), Claim::Unstated] {
        for read in [1, 20, 40] {
            let answer = node.resume(Start::At(read + 1), claim, Fingerprint::default());
            assert_eq!(answer, Err(Refusal::too_old(60).into()), "after {read}");
        }
        assert_eq!(node.claiming(41, claim), Answer::Cut(0));
    }
    let unknown =
        Fingerprint { term: LOST_TERM, stamp: Stamp { sequence: Sequence(404), ..stamp(40) } };
    assert_eq!(node.ask(40, Claim::Generation(OLD), unknown), Answer::Cut(0));
    let stamps = &mut |from: u64| Ok(Some((from.max(60), stamp(from.max(60)))));
    assert_eq!(node.view.last_requestable(OLD, stamps).unwrap(), 40);
}

#[test]
fn node_that_may_lag_reports_no_cut() {
    let settled = Node { standing: Certainty::Settled, ..Node::new() };
    assert_eq!([settled.after(100, 2), settled.after(100, 3)], [Answer::NotYet, Answer::NotYet]);
    assert_eq!(Node { standing: Certainty::Stale, ..Node::new() }.after(41, 1), Answer::NotYet);
    let later = Claim::Generation(Generation { counter: 3, random: 0 });
    assert_eq!(Node::new().claiming(5, later), Answer::NotYet);
    assert_eq!(settled.claiming(5, later), Answer::Cut(0));
}

#[test]
fn subscriber_of_a_superseding_generation_is_neither_served_nor_cut_except_after_a_restore() {
    let own = Generation { counter: 2, random: 50 };
    let mut node = Node { standing: Certainty::Settled, ..Node::new() };
    Arc::make_mut(&mut node.view.lineage).add_term(TermRecord { generation: own, ..term(3, 900) });
    node.view.history.generation = own;
    let after = |read, counter, random| {
        let claim = Claim::Generation(Generation { counter, random });
        node.ask(read, claim, Fingerprint { term: LOST_TERM, stamp: stamp(read) })
    };
    assert_eq!([after(95, 3, 0), after(95, 2, 51)], [Answer::NotYet, Answer::NotYet]);
    assert_eq!(after(95, 2, 49), Answer::Cut(0), "the subscriber's history has lost");
    assert_eq!(after(80, 3, 0), Answer::Cut(0), "this history began after that message");
    assert_eq!(after(95, 2, u32::MAX), Answer::Cut(0), "a power loss started that generation");
    let later = Claim::Generation(Generation { counter: 3, random: 60 });
    assert_eq!(node.claiming(36, later), Answer::Cut(0), "this history may be a restored one");
}

#[test]
fn unknown_term_is_cut_once_the_log_or_the_clock_has_passed_it() {
    assert_eq!(Node::new().after(50, LOST_TERM), Answer::Cut(0));
    let stamp = Stamp { time: Timestamp(404), ..stamp(500) };
    let early = Fingerprint { term: LOST_TERM, stamp };
    assert_eq!(Node::new().ask(500, Claim::Generation(OLD), early), Answer::Cut(0));
}

#[test]
fn forgotten_term_is_judged_by_its_generation() {
    let mut node = Node::forked(404);
    for id in 1000..1000 + TERMS_KEPT as u64 {
        Arc::make_mut(&mut node.view.lineage).add_term(term(id, id));
    }
    assert_eq!([node.after(40, 1), node.after(41, 1)], [Answer::Accepted, Answer::Cut(40)]);
}

#[test]
fn subscriber_that_has_read_nothing_gets_a_fingerprint() {
    for (missing, entry) in [(0..0, 990), (1..100, 995)] {
        let node = Node { missing, ..Node::new() };
        let (next, given) =
            node.resume(Start::New, Claim::Unstated, Fingerprint::default()).unwrap();
        assert_eq!((next, given.term, given.stamp.sequence.0), (100, 2, entry));
    }
}

#[test]
fn session_name_changes_at_a_fork_and_is_no_streams_name() {
    let mut node = Node::forked(404);
    assert_eq!([Node::new().view.session(), node.view.session()], [*b"trades::1a", *b"trades::a1"]);
    node.view.history.stream = "@trader0".parse().unwrap();
    assert_eq!(&node.view.session(), b"+trader0a1");
    let (name, claim) = split_session(&node.view.session());
    assert_eq!((&name[..], node.claiming(99, claim)), (&b"@trader0"[..], Answer::Accepted));
}

fn position() -> StreamPosition {
    let fingerprint = Fingerprint { term: 1, stamp: stamp(7) };
    StreamPosition { stream: TRADES, number: 7, generation: OLD, fingerprint }
}

#[test]
fn position_survives_as_text_and_any_edit_is_refused() {
    let text = position().to_string();
    let fields = "000000010000000a000000000000000100000000000000460000000000000046";
    assert_eq!(text[..text.len() - 8], format!("trades:7:{fields}"));
    assert_eq!(format!("\u{feff}{text}\r\n").parse(), Ok(position()));
    for at in 0..text.len() {
        assert_eq!(text[..at].parse::<StreamPosition>(), Err(PositionError::Form));
        let other = if &text[at..=at] == "3" { "5" } else { "3" };
        assert!([&text[..at], other, &text[at + 1..]].concat().parse::<StreamPosition>().is_err());
    }
}

#[test]
fn follower_carries_the_fingerprint_of_any_message_to_the_next_node() {
    let (now, timeouts) = (Nanos(0), Timeouts { login_ns: 1, silence_ns: 1 });
    let mut follower = Follower::new(TRADES, Start::New, &[NodeId(0), NodeId(1)], u64::MAX);
    follower.resume(&position());
    let mut expected = position().fingerprint;
    let fits = PAYLOAD_BYTES_MAX - Fingerprint::BYTES;
    for (length, number) in [0, 30, fits, fits + 1, 3 * fits].into_iter().zip(8..) {
        let (mut server, message) = (Connection::new(timeouts, now), vec![7; length]);
        follower.connect(b"-", b"", now).unwrap();
        server.receive(follower.pending(now), now);
        assert_eq!(server.fingerprint(), expected);
        server.confirm_fingerprint(expected);
        server.accept(&Node::new().view.history, number, now);
        expected = Fingerprint { term: 1, stamp: stamp(number) };
        server.push_with(expected, &message);
        let sent = server.pending();
        follower.space()[..sent.len()].copy_from_slice(sent);
        follower.received(sent.len(), now);
        assert!(follower.advance().unwrap() && follower.message() == (number, &message[..]));
        follower.failed(Refusal::unavailable("closed"), now).unwrap();
    }
}
