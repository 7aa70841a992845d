//! The tests play the state machine, and a source whose connections each take their own time.

use std::collections::BTreeSet;

use super::*;
use crate::catch_up::{MatchAnswer, SnapshotRequest};
use quorate_base::link::{MatchQuestion, MatchReply, SnapshotPiece};
use quorate_base::prng::Prng;
use quorate_base::types::{Commit, Leadership};

const SOURCE: NodeId = NodeId(1);
const MS: u64 = Nanos::MILLISECOND;
const PIECES: u64 = 300;

fn piece(index: u64, purpose: Purpose) -> CatchUpRequest {
    let from = Position(index * LANE_PIECE_BYTES);
    CatchUpRequest::Range(RangeRequest {
        number: 7,
        purpose,
        from,
        to: from.plus(LANE_PIECE_BYTES),
    })
}

/// Fetches all pieces over a round trip of 80 ms, and checks their order. `fails` says whether a connection
/// breaks instead of delivering its next answer. Returns the connections that have carried a piece.
fn fetch(purpose: Purpose, mut fails: impl FnMut(usize) -> bool) -> BTreeSet<usize> {
    let mut fetch = ParallelFetch::default();
    let mut random = Prng::new(1);
    let mut now = Nanos(0);
    let mut flying: Vec<(Nanos, usize, RangeRequest)> = Vec::new();
    let mut used = BTreeSet::new();
    let mut window = LANE_PIECES_MAX as u64;
    let mut asked = 0;
    let mut taken = 0;
    while taken < PIECES {
        if asked < PIECES.min(taken + window) {
            fetch.ask(now, SOURCE, piece(asked, purpose));
            asked += 1;
        } else {
            let next = (0..flying.len()).min_by_key(|at| flying[*at].0).expect("it has stalled");
            let (at, index, range) = flying.remove(next);
            now = at;
            if fails(index) {
                flying.retain(|it| it.1 != index);
                fetch.broken(now, SOURCE, index);
            } else {
                let answer = CatchUpAnswer::Bytes {
                    number: range.number,
                    from: range.from,
                    end: range.to,
                    committed: Commit(range.to),
                    bytes: vec![0; range.to.since(range.from) as usize].into(),
                };
                used.extend((range.to > range.from).then_some(index));
                fetch.answered(now, SOURCE, index, answer);
            }
        }
        while let Some(output) = fetch.poll() {
            match output {
                ParallelOutput::Send(_, index, CatchUpRequest::Range(range)) => {
                    let before = flying.iter().filter(|it| it.1 == index).map(|it| it.0).max();
                    let begin = before.unwrap_or_default().max(now.plus(80 * MS));
                    let took_ms = if range.to > range.from { 200 + random.below(400) } else { 0 };
                    flying.push((begin.plus(took_ms * MS), index, range));
                }
                ParallelOutput::Answer(_, CatchUpAnswer::Bytes { from, .. }) => {
                    assert_eq!(from, Position(taken * LANE_PIECE_BYTES));
                    taken += 1;
                }
                ParallelOutput::Tell(CatchUpInput::Window { number: 7, pieces }) => {
                    assert!(pieces <= PIECES_MAX);
                    window = pieces as u64;
                }
                other => panic!("{other:?}"),
            }
        }
    }
    used
}

fn catch_up() -> Purpose {
    Purpose::CatchUp(Leadership::default())
}

#[test]
fn pieces_of_all_connections_come_out_once_and_in_order() {
    assert_eq!(fetch(catch_up(), |_| false).len(), CATCH_UP_CONNECTIONS_MAX);
}

#[test]
fn piece_of_a_broken_connection_is_fetched_on_another() {
    let mut random = Prng::new(2);
    assert!(fetch(catch_up(), |index| index > 0 && random.below(20) == 0).len() > 1);
}

#[test]
fn transfer_ends_although_no_further_connection_opens() {
    assert_eq!(fetch(catch_up(), |index| index > 0), [0].into());
}

#[test]
fn log_sync_uses_one_connection() {
    assert_eq!(fetch(Purpose::LeaderSync, |_| false), [0].into());
}

#[test]
fn repeated_request_replaces_the_unsent_ones_from_its_place_on() {
    let mut route = Route::new(Nanos(0), SOURCE, 7);
    for index in [0, 1, 2, 1] {
        route.queue(piece(index, catch_up()));
    }
    let offsets: Vec<_> = route.slots.iter().map(|slot| offset(&slot.request)).collect();
    assert_eq!(offsets, [0, LANE_PIECE_BYTES]);
}

#[test]
fn new_connection_is_checked_once() {
    let mut route = Route::new(Nanos(0), SOURCE, 7);
    route.width.on_echo(Nanos(0), 80 * MS, true);
    let mut outputs = VecDeque::new();
    for _ in 0..2 {
        route.open_more(Nanos(0), &mut outputs);
        assert_eq!(outputs.len(), 3, "four are open while their number grows");
    }
}

#[test]
fn snapshot_piece_answers_its_own_request_or_one_for_another_snapshot() {
    let request = SnapshotRequest { number: 7, at_most: Position(64), from: 100 };
    let answers = |position, from| {
        let piece = SnapshotPiece { position: Position(position), from, ..Default::default() };
        is_answer_to(&CatchUpAnswer::Part { number: 7, piece }, &CatchUpRequest::Snapshot(request))
    };
    assert!(answers(64, 100));
    assert!(answers(32, 0));
    assert!(!answers(64, 0));
}

#[test]
fn source_that_answers_the_divergence_question_at_once_gets_each_piece_straight_away() {
    let leadership = Leadership::default();
    let end = Position(0);
    let question = MatchQuestion { number: 7, purpose: catch_up(), leadership, end, next: None };
    // The time counts from the first of the two questions.
    for (number, took_ns, is_near) in [(7, NEAR_NS - 1, true), (7, NEAR_NS, false), (6, 1, false)] {
        let mut fetch = ParallelFetch::default();
        fetch.ask(Nanos(0), SOURCE, CatchUpRequest::Match(question));
        fetch.ask(Nanos(1), SOURCE, CatchUpRequest::Match(question));
        let answer = MatchAnswer { number, reply: MatchReply::AskBelow(leadership), end };
        fetch.answered(Nanos(took_ns), SOURCE, 0, CatchUpAnswer::Match(answer));
        while fetch.poll().is_some() {}
        fetch.ask(Nanos(took_ns), SOURCE, piece(0, catch_up()));
        let sent: Vec<_> = core::iter::from_fn(|| fetch.poll()).collect();
        let piece_alone = [ParallelOutput::Send(SOURCE, 0, piece(0, catch_up()))];
        assert_eq!(sent == piece_alone, is_near, "after {took_ns} ns: {sent:?}");
    }
}
