//! Tests of the catch-up state machine alone. They play the core, the peers and the clock.

use super::*;
use crate::types::{Chain, Generation, Tail, Term};

const SOURCE: NodeId = NodeId(2);
const MS: u64 = Nanos::MILLISECOND;

fn leadership(term: u32) -> Leadership {
    Leadership { generation: Generation { counter: 1, random: 1 }, term: Term(term) }
}

fn new() -> Lane {
    Lane::new(41, NodeId(0), (0..4).map(NodeId))
}

fn outputs(lane: &mut Lane) -> Vec<LaneOutput> {
    core::iter::from_fn(|| lane.poll()).collect()
}

fn core(lane: &mut Lane, now: Nanos, fact: LaneFact) -> Vec<LaneOutput> {
    lane.handle(now, LaneInput::Core(fact));
    outputs(lane)
}

fn stands(lane: &mut Lane, now: Nanos, number: u64, tail: u64) -> Vec<LaneOutput> {
    let (tail, received) = (Position(tail), Position(tail));
    core(lane, now, LaneFact::Stands { number, tail, received })
}

fn bytes(
    lane: &mut Lane,
    now: Nanos,
    number: u64,
    at: u64,
    count: u64,
    end: u64,
) -> Vec<LaneOutput> {
    let answer = LaneAnswer::Bytes {
        number,
        from: Position(at),
        end: Position(end),
        committed: Commit(Position(end)),
        bytes: vec![1; count as usize].into(),
    };
    let from = lane.pull.as_ref().map_or(SOURCE, |pull| pull.from);
    lane.handle(now, LaneInput::Answered { from, answer });
    outputs(lane)
}

fn asked(outputs: &[LaneOutput]) -> Vec<(u64, u64)> {
    let range = |output: &LaneOutput| match output {
        LaneOutput::Ask(_, LaneRequest::Range(range)) => Some((range.from.0, range.to.0)),
        _ => None,
    };
    outputs.iter().filter_map(range).collect()
}

fn given(outputs: &[LaneOutput]) -> Vec<(u64, u64)> {
    let chunk = |output: &LaneOutput| match output {
        LaneOutput::Chunk(chunk) => Some((chunk.from.0, chunk.bytes.len() as u64)),
        _ => None,
    };
    outputs.iter().filter_map(chunk).collect()
}

/// Plays the divergence search. The source can serve its log up to `end`.
fn match_up(lane: &mut Lane, now: Nanos, purpose: Purpose, tail: u64, end: u64) -> (u64, NodeId) {
    let orders = outputs(lane);
    let Some(LaneOutput::ToCore(ControlToCore::TakeOver { number, purpose: reported, .. })) =
        orders.first()
    else {
        panic!("the core is told first: {orders:?}")
    };
    let number = *number;
    assert_eq!(*reported, purpose);
    let (leadership, position) = (leadership(2), Position(tail));
    let question = MatchQuestion { number, purpose, leadership, end: position, next: None };
    let asks = core(lane, now, LaneFact::Asks(question));
    let [LaneOutput::Ask(source, request)] = asks[..] else { panic!("{asks:?}") };
    assert_eq!(request, LaneRequest::Match(question));
    let reply = MatchReply::Agreed { position, chain: Chain(9) };
    let answer = MatchAnswer { number, reply, end: Position(end) };
    for from in [NodeId(99), source, source] {
        lane.handle(now, LaneInput::Answered { from, answer: LaneAnswer::Match(answer) });
    }
    let end = Position(end);
    let reported = LaneOutput::ToCore(ControlToCore::MatchReply { number, reply, end });
    assert_eq!(outputs(lane), [reported], "once, and only of the source");
    (number, source)
}

fn syncing(goal: u64, tail: u64) -> (Lane, u64) {
    let mut lane = new();
    let recency = Recency { last: leadership(3), tail: Tail(Position(goal)) };
    lane.handle(Nanos(0), LaneInput::Pull { from: SOURCE, recency });
    let (number, source) = match_up(&mut lane, Nanos(0), Purpose::LeaderSync, tail, goal + 9999);
    assert_eq!(source, SOURCE);
    (lane, number)
}

fn behind(lane: &mut Lane, now: Nanos, lowest: u64) {
    let (leadership, leader) = (leadership(3), NodeId(1));
    let (lowest, tail) = (Position(lowest), Position(0));
    lane.handle(now, LaneInput::Core(LaneFact::Behind { leadership, leader, lowest, tail }));
}

const CATCH_UP: fn() -> Purpose = || Purpose::CatchUp(leadership(3));
const PIECE: u64 = LANE_PIECE_BYTES;

#[test]
fn a_leader_sync_takes_piece_after_piece_and_nothing_beyond_the_goal() {
    let ahead = LANE_PIECES_MAX as u64;
    let goal = (ahead + 2) * PIECE + 960;
    let (mut lane, number) = syncing(goal, 320);
    let now = Nanos(MS);
    let first: Vec<_> = (0..ahead).map(|n| (320 + n * PIECE, 320 + (n + 1) * PIECE)).collect();
    assert_eq!(asked(&stands(&mut lane, now, number, 320)), first, "a few pieces ahead");
    assert_eq!(bytes(&mut lane, now, number - 1, 320, 64, 0), [], "of another take-over");
    let mut tail = 320;
    while tail < goal {
        let count = PIECE.min(goal - tail);
        let reported = bytes(&mut lane, now, number, tail, PIECE, goal + 9999);
        assert_eq!(given(&reported), [(tail, count)]);
        tail += count;
        let reported = stands(&mut lane, now, number, tail);
        assert!(asked(&reported).iter().all(|(_, to)| *to <= goal));
        if tail == goal {
            assert_eq!(reported, [LaneOutput::Ended(true)]);
        }
    }
    assert_eq!(lane.deadline(), Nanos(u64::MAX));
}

#[test]
fn pieces_wait_for_the_core_in_order_and_never_more_than_were_asked_for() {
    let (mut lane, number) = syncing(100 * PIECE, 0);
    let now = Nanos(MS);
    stands(&mut lane, now, number, 0);
    let depth = LANE_MAILBOX_DEPTH as u64;
    for n in 0..depth + 2 * LANE_PIECES_MAX as u64 {
        let reported = given(&bytes(&mut lane, now, number, n * PIECE, PIECE, 0));
        assert_eq!(reported, if n < depth { vec![(n * PIECE, PIECE)] } else { vec![] });
    }
    let Some(Transfer { step: Step::Receiving(receiving), .. }) = &lane.pull else {
        panic!("it takes")
    };
    assert!(receiving.waiting.len() <= LANE_PIECES_MAX, "{}", receiving.waiting.len());
    assert_eq!(given(&stands(&mut lane, now, number, PIECE)), [(depth * PIECE, PIECE)]);
    // The core has no room. Once it has answered every chunk, the same bytes are offered again after a delay.
    let part = LaneFact::Stands { number, tail: Position(PIECE), received: Position(PIECE + 64) };
    for _ in 0..depth {
        lane.handle(now.plus(ROOM_RETRY_NS), LaneInput::Tick);
        assert_eq!(given(&outputs(&mut lane)), []);
        assert_eq!(given(&core(&mut lane, now, part)), []);
    }
    lane.handle(now.plus(ROOM_RETRY_NS), LaneInput::Tick);
    let again: Vec<_> = (1..=depth).map(|n| (n * PIECE, PIECE)).collect();
    assert_eq!(given(&outputs(&mut lane)), again);
}

#[test]
fn missing_bytes_are_requested_again_from_the_gap() {
    let (mut lane, number) = syncing(100 * PIECE, 0);
    let now = Nanos(MS);
    stands(&mut lane, now, number, 0);
    // Only half a piece is synced. The rest is requested later, and the requests after it are dropped.
    let reported = bytes(&mut lane, now, number, 0, PIECE / 2, 0);
    assert_eq!((given(&reported), asked(&reported)), (vec![(0, PIECE / 2)], vec![]));
    assert_eq!(bytes(&mut lane, now, number, PIECE, PIECE, 0), []);
    let later = now.plus(RESEND_NS);
    lane.handle(later, LaneInput::Tick);
    assert_eq!(asked(&outputs(&mut lane))[0], (PIECE / 2, PIECE / 2 + PIECE));
    // The connection breaks.
    lane.handle(later, LaneInput::Broken(NodeId(3)));
    lane.handle(later, LaneInput::Broken(SOURCE));
    assert_eq!(outputs(&mut lane), []);
    let later = later.plus(RESEND_NS);
    lane.handle(later, LaneInput::Tick);
    assert_eq!(asked(&outputs(&mut lane))[0].0, PIECE / 2);
    // No answer arrives. A log sync retries soon.
    lane.handle(later.plus(SYNC_TIMEOUTS.silence_ns), LaneInput::Tick);
    assert_eq!(asked(&outputs(&mut lane))[0].0, PIECE / 2);
    lane.handle(later.plus(SYNC_TIMEOUTS.stall_ns), LaneInput::Tick);
    assert_eq!(outputs(&mut lane), [LaneOutput::Ended(false)]);
}

#[test]
fn lagging_node_copies_from_a_follower_then_rejoins_the_stream() {
    let mut lane = new();
    let now = Nanos(MS);
    behind(&mut lane, now, 3 * PIECE);
    let (number, source) = match_up(&mut lane, now, CATCH_UP(), 0, 2 * PIECE);
    assert_eq!(source, NodeId(2), "not the leader, node 1");
    assert_eq!(asked(&stands(&mut lane, now, number, 0)).len(), 2, "so much it has");
    let reported = bytes(&mut lane, now, number, 0, PIECE, 4 * PIECE);
    assert!(matches!(reported[0], LaneOutput::Event(Event::CatchUpStarted { .. })), "{reported:?}");
    assert_eq!(asked(&reported).len(), 2, "it has more by now");
    for n in 1..4 {
        bytes(&mut lane, now, number, n * PIECE, PIECE, 4 * PIECE);
        stands(&mut lane, now, number, n * PIECE);
    }
    let progress = lane.progress(now.plus(1000 * MS)).unwrap();
    assert_eq!((progress.position.0, progress.goal.0), (3 * PIECE, 4 * PIECE));
    assert_eq!(progress.bytes_per_second, 3 * PIECE);
    let reported = stands(&mut lane, now, number, 4 * PIECE);
    assert!(matches!(reported[0], LaneOutput::Event(Event::CaughtUp { .. })), "{reported:?}");
    assert_eq!(reported[1..], [LaneOutput::ToCore(ControlToCore::Rejoin { number })]);
    assert!(!lane.is_behind() && lane.deadline() == Nanos(u64::MAX));
}

/// Followers that all end at the same position must not keep asking only each other.
#[test]
fn who_gets_nothing_of_followers_that_have_no_more_asks_the_leader() {
    let mut lane = new();
    let now = Nanos(MS);
    let mut sources = Vec::new();
    for _ in 0..3 {
        behind(&mut lane, now, PIECE);
        let (number, source) = match_up(&mut lane, now, CATCH_UP(), PIECE, PIECE);
        let reported = stands(&mut lane, now, number, PIECE);
        assert_eq!(reported.last(), Some(&LaneOutput::ToCore(ControlToCore::Rejoin { number })));
        sources.push(source.0);
    }
    assert_eq!(sources, [2, 3, 1], "node 1 leads");
}

#[test]
fn exhausted_silent_or_incompatible_source_is_replaced() {
    let mut lane = new();
    let mut now = Nanos(MS);
    behind(&mut lane, now, 3 * PIECE);
    let mut seen = Vec::new();
    for why in [CatchUpFailure::NothingMore, CatchUpFailure::Silent, CatchUpFailure::Refused] {
        let end = if why == CatchUpFailure::NothingMore { 0 } else { 9 * PIECE };
        let (number, source) = match_up(&mut lane, now, CATCH_UP(), 0, end);
        seen.push(source.0);
        let reported = match why {
            CatchUpFailure::Refused => {
                core(&mut lane, now, LaneFact::Refuses { number, why: LaneRefusal::Log })
            }
            CatchUpFailure::NothingMore => stands(&mut lane, now, number, 0),
            CatchUpFailure::Silent => {
                stands(&mut lane, now, number, 0);
                now = now.plus(CATCH_UP_TIMEOUTS.stall_ns);
                lane.handle(now, LaneInput::Tick);
                outputs(&mut lane)
            }
            CatchUpFailure::Gone
            | CatchUpFailure::Damaged
            | CatchUpFailure::NoRoom
            | CatchUpFailure::OtherGeneration => {
                unreachable!("not in the list")
            }
        };
        let failed = LaneOutput::Event(Event::CatchUpFailed { from: source, why });
        assert!(reported.contains(&failed), "{reported:?}");
        now = now.max(lane.deadline());
        lane.handle(now, LaneInput::Tick);
    }
    assert_eq!(seen, [2, 3, 1], "the leader last");
}

/// A log sync from a node whose log begins at 5000.
fn syncing_from_a_short_log() -> (Lane, u64) {
    let mut lane = new();
    let recency = Recency { last: leadership(2), tail: Tail(Position(9000)) };
    lane.handle(Nanos(0), LaneInput::Pull { from: SOURCE, recency });
    let number = lane.number;
    outputs(&mut lane);
    let (leadership, end) = (leadership(2), Position(100));
    let purpose = Purpose::LeaderSync;
    let question = MatchQuestion { number, purpose, leadership, end, next: None };
    core(&mut lane, Nanos(0), LaneFact::Asks(question));
    let reply = MatchReply::Gone(Position(5000));
    let answer = LaneAnswer::Match(MatchAnswer { number, reply, end: Position(9000) });
    lane.handle(Nanos(0), LaneInput::Answered { from: SOURCE, answer });
    assert_eq!(outputs(&mut lane), [LaneOutput::Resume(number + 1)]);
    (lane, number + 1)
}

fn fetched(lane: &mut Lane, now: Nanos, number: u64, what: Fetched) -> Vec<LaneOutput> {
    lane.handle(now, LaneInput::Fetched { number, what });
    outputs(lane)
}

fn asked_at_most(outputs: &[LaneOutput]) -> Option<Position> {
    outputs.iter().find_map(|output| match output {
        LaneOutput::Ask(SOURCE, LaneRequest::Snapshot(request)) => Some(request.at_most),
        _ => None,
    })
}

const NOTHING: Fetched = Fetched::Part { position: Position(0), total: 0, end: 0 };

#[test]
fn log_sync_fetches_a_snapshot_if_the_log_is_purged() {
    let (mut lane, number) = syncing_from_a_short_log();
    let asks = fetched(&mut lane, Nanos(0), number, NOTHING);
    assert_eq!(asked_at_most(&asks), Some(Position(u64::MAX)));
    assert_eq!(lane.progress(Nanos(MS)), None, "of what is not known yet");
    let part = Fetched::Part { position: Position(6000), total: 300, end: 200 };
    fetched(&mut lane, Nanos(MS), number, part);
    assert!(lane.progress(Nanos(2 * MS)).is_some_and(|progress| progress.leader_sync));
    let whole = fetched(&mut lane, Nanos(2 * MS), number, Fetched::Whole(Position(6000)));
    assert!(whole.contains(&LaneOutput::Install(Position(6000))), "{whole:?}");
    // The node's own log turns out to go further, so the log sync ends.
    lane.handle(Nanos(3 * MS), LaneInput::NotInstalled);
    let reported = outputs(&mut lane);
    assert!(reported.contains(&LaneOutput::Ended(false)));
    assert_eq!(reported[0], LaneOutput::Discard, "a newer one may come next time");
}

#[test]
fn snapshot_deleted_during_a_fetch_is_replaced_by_the_newest() {
    let (mut lane, number) = syncing_from_a_short_log();
    let part = Fetched::Part { position: Position(6000), total: 9 * PIECE, end: 200 };
    let asks = fetched(&mut lane, Nanos(0), number, part);
    assert_eq!(asked_at_most(&asks), Some(Position(6000)), "that one");
    let reported = fetched(&mut lane, Nanos(MS), number, Fetched::Nothing);
    assert_eq!(reported, [LaneOutput::Discard, LaneOutput::Resume(number + 1)]);
    assert_eq!(fetched(&mut lane, Nanos(MS), number, Fetched::Nothing), [], "about the old one");
    let asks = fetched(&mut lane.clone(), Nanos(MS), number + 1, NOTHING);
    assert_eq!(asked_at_most(&asks), Some(Position(u64::MAX)), "the newest");
    // It retries only once, even if the discard failed.
    for here in [NOTHING, part] {
        let mut lane = lane.clone();
        fetched(&mut lane, Nanos(MS), number + 1, here);
        let reported = fetched(&mut lane, Nanos(2 * MS), number + 1, Fetched::Nothing);
        assert!(reported.contains(&LaneOutput::Ended(false)), "{reported:?}");
    }
}

#[test]
fn unfit_leftover_snapshot_is_discarded_without_failing_the_source() {
    let part = |position| Fetched::Part { position, total: 300, end: 200 };
    let (below, above) = (Position(4999), Position(7000));
    for here in [part(below), Fetched::Whole(below), part(above), Fetched::Whole(above)] {
        let (mut lane, number) = syncing_from_a_short_log();
        let Some(Transfer { step: Step::Fetching(fetch), .. }) = &mut lane.pull else { panic!() };
        fetch.lower(Position(6999));
        let reported = fetched(&mut lane, Nanos(0), number, here);
        assert_eq!(reported[0], LaneOutput::Discard, "{here:?}");
        assert_eq!(asked_at_most(&reported), Some(Position(6999)), "{here:?}");
        assert_eq!(lane.gone.of(SOURCE).map(snapshot::Ceiling::at_most), Some(Position(u64::MAX)));
    }
    // An unfit snapshot that the source itself sent does count against it.
    let (mut lane, number) = syncing_from_a_short_log();
    fetched(&mut lane, Nanos(0), number, NOTHING);
    let reported = fetched(&mut lane, Nanos(MS), number, Fetched::Whole(below));
    assert!(reported.starts_with(&[LaneOutput::Discard]), "{reported:?}");
    assert_eq!(lane.gone.of(SOURCE).map(snapshot::Ceiling::at_most), Some(Position(4998)));
}

#[test]
fn failed_snapshot_fetch_ends_a_log_sync_and_the_next_asks_for_an_older_one() {
    let failed = |why| LaneOutput::Event(Event::CatchUpFailed { from: SOURCE, why });
    for (what, why) in [
        (Fetched::Nothing, CatchUpFailure::NothingMore),
        (Fetched::Damaged(Position(6000)), CatchUpFailure::Damaged),
    ] {
        let (mut lane, number) = syncing_from_a_short_log();
        fetched(&mut lane, Nanos(0), number, NOTHING);
        let ended = fetched(&mut lane, Nanos(MS), number, what);
        let damaged = why == CatchUpFailure::Damaged;
        assert_eq!(ended[usize::from(damaged)..], [failed(why), LaneOutput::Ended(false)]);
        assert_eq!(lane.deadline(), Nanos(u64::MAX), "nothing is left of it");
        let at_most = lane.gone.of(SOURCE).map(snapshot::Ceiling::at_most);
        assert_eq!(at_most, damaged.then_some(Position(5999)));
    }
    // A silent source fails too.
    let (mut lane, number) = syncing_from_a_short_log();
    fetched(&mut lane, Nanos(0), number, NOTHING);
    lane.handle(Nanos(CATCH_UP_TIMEOUTS.stall_ns), LaneInput::Tick);
    let ended = [failed(CatchUpFailure::Silent), LaneOutput::Ended(false)];
    assert_eq!(outputs(&mut lane), ended);
}

/// The final outputs of a node whose log ends in `own`, when every source reports a purged log.
fn all_gone(own: Leadership, end: u64) -> Vec<LaneOutput> {
    let mut lane = new();
    let mut now = Nanos(MS);
    behind(&mut lane, now, 3 * PIECE);
    let mut reported = Vec::new();
    for _ in 0..4 {
        let number = lane.number;
        reported.extend(outputs(&mut lane));
        if reported.contains(&LaneOutput::Resume(number)) {
            break; // the core takes no part
        }
        let end = Position(end);
        let question =
            |leadership| MatchQuestion { number, purpose: CATCH_UP(), leadership, end, next: None };
        core(&mut lane, now, LaneFact::Asks(question(own)));
        core(&mut lane, now, LaneFact::Asks(question(Leadership::default())));
        let Some(from) = lane.pull.as_ref().map(|pull| pull.from) else { break };
        let reply = MatchReply::Gone(Position(5000));
        let answer = LaneAnswer::Match(MatchAnswer { number, reply, end: Position(9000) });
        lane.handle(now, LaneInput::Answered { from, answer });
        reported.extend(outputs(&mut lane));
        now = now.max(lane.deadline());
        lane.handle(now, LaneInput::Tick);
    }
    reported
}

#[test]
fn no_snapshot_takes_the_place_of_a_log_of_another_generation() {
    let older = Leadership { generation: Generation { counter: 0, random: 5 }, term: Term(3) };
    let resumed =
        |reported: &[LaneOutput]| reported.iter().any(|o| matches!(o, LaneOutput::Resume(_)));
    let why = CatchUpFailure::OtherGeneration;
    let named = |reported: &[LaneOutput]| {
        let of = |o: &LaneOutput| matches!(o, LaneOutput::Event(Event::CatchUpFailed { why: said, .. }) if *said == why);
        reported.iter().filter(|o| of(o)).count()
    };
    let reported = all_gone(older, 100);
    assert!(!resumed(&reported) && named(&reported) == 3, "once of each: {reported:?}");
    // A log of the same generation, or an empty one, may be replaced.
    for (own, end) in [(leadership(2), 100), (older, 0)] {
        let reported = all_gone(own, end);
        assert!(resumed(&reported) && named(&reported) == 0, "{reported:?}");
    }
    // The same holds for a log sync.
    let mut lane = new();
    let recency = Recency { last: leadership(2), tail: Tail(Position(9000)) };
    lane.handle(Nanos(0), LaneInput::Pull { from: SOURCE, recency });
    let (number, purpose, end) = (lane.number, Purpose::LeaderSync, Position(100));
    let question = MatchQuestion { number, purpose, leadership: older, end, next: None };
    core(&mut lane, Nanos(0), LaneFact::Asks(question));
    outputs(&mut lane);
    let reply = MatchReply::Gone(Position(5000));
    let answer = LaneAnswer::Match(MatchAnswer { number, reply, end: Position(9000) });
    lane.handle(Nanos(0), LaneInput::Answered { from: SOURCE, answer });
    // There is no leader, so the event must not ask for a discard.
    let why = CatchUpFailure::Refused;
    let failed = LaneOutput::Event(Event::CatchUpFailed { from: SOURCE, why });
    assert_eq!(outputs(&mut lane), [failed, LaneOutput::Ended(false)]);
}

#[test]
fn a_newer_fence_ends_the_snapshot_of_a_leader_sync() {
    let (mut lane, number) = syncing_from_a_short_log();
    fetched(&mut lane, Nanos(0), number, NOTHING);
    lane.handle(Nanos(MS), LaneInput::Fenced(leadership(3)));
    assert_eq!(outputs(&mut lane), [LaneOutput::Ended(false)]);
    assert_eq!(fetched(&mut lane, Nanos(MS), number, Fetched::Whole(Position(6000))), []);
}

#[test]
fn a_newer_fence_voids_a_catch_up_and_not_a_leader_sync() {
    let mut lane = new();
    let now = Nanos(MS);
    behind(&mut lane, now, 3 * PIECE);
    let (number, _) = match_up(&mut lane, now, CATCH_UP(), 0, 9 * PIECE);
    lane.handle(now, LaneInput::Fenced(leadership(3)));
    assert!(lane.is_behind(), "of the leadership itself");
    lane.handle(now, LaneInput::Fenced(leadership(4)));
    assert!(!lane.is_behind() && outputs(&mut lane).is_empty());
    assert_eq!(stands(&mut lane, now, number, 0), []);
    // The core has abandoned the transfer. No event reports that.
    behind(&mut lane, now, 3 * PIECE);
    let (number, _) = match_up(&mut lane, now, CATCH_UP(), 0, 9 * PIECE);
    let void = LaneFact::Refuses { number, why: LaneRefusal::Void };
    assert_eq!(core(&mut lane, now, void), []);
    assert!(!lane.is_behind());
    let (mut lane, number) = syncing(9 * PIECE, 0);
    lane.handle(now, LaneInput::Fenced(leadership(4)));
    assert!(!asked(&stands(&mut lane, now, number, 0)).is_empty());
    let refused = LaneFact::Refuses { number, why: LaneRefusal::Log };
    assert_eq!(core(&mut lane, now, refused), [LaneOutput::Ended(false)]);
}

#[test]
fn only_the_leader_serves_uncommitted_entries_to_a_catch_up() {
    let source = Source {
        leads: Some(leadership(3)),
        committed: Commit(Position(1000)),
        durable: Position(5000),
    };
    let follower = Source { leads: None, ..source };
    let range = |purpose, from| RangeRequest {
        number: 1,
        purpose,
        from: Position(from),
        to: Position(u64::MAX),
    };
    let served = |source: &Source, purpose, from| {
        let (to, end) = source.serves(&range(purpose, from));
        (to.0, end.0)
    };
    assert_eq!(served(&follower, CATCH_UP(), 64), (1000, 1000));
    assert_eq!(served(&source, CATCH_UP(), 64), (5000, 5000), "as its stream would");
    assert_eq!(served(&source, Purpose::CatchUp(leadership(2)), 64), (1000, 1000));
    assert_eq!(served(&follower, Purpose::LeaderSync, 64), (5000, 5000));
    assert_eq!(served(&follower, CATCH_UP(), 4096), (4096, 1000), "nothing");
    let slow = Source { durable: Position(700), ..follower };
    assert_eq!(served(&slow, CATCH_UP(), 64), (700, 1000), "what is on its disk");
    let long = Source { durable: Position(9 * PIECE), ..source };
    assert_eq!(served(&long, Purpose::LeaderSync, 64).0, 64 + PIECE);
    assert_eq!(served(&long, Purpose::LeaderSync, u64::MAX), (u64::MAX, 9 * PIECE));
}

#[test]
fn late_answers_after_a_break_cause_no_third_request() {
    let (mut lane, number) = syncing(100 * PIECE, 0);
    stands(&mut lane, Nanos(0), number, 0);
    lane.handle(Nanos(0), LaneInput::Broken(SOURCE));
    let mut now = Nanos(0);
    let mut then_asked = |piece: u64| {
        let mut reported = bytes(&mut lane, now, number, piece * PIECE, PIECE, 0);
        now = now.plus(RESEND_NS);
        lane.handle(now, LaneInput::Tick);
        reported.extend(outputs(&mut lane));
        asked(&reported).len()
    };
    assert_eq!([5, 6, 7, 0].map(&mut then_asked), [LANE_PIECES_MAX, 0, 0, 0]);
    assert_eq!(then_asked(2), LANE_PIECES_MAX - 1, "a new gap");
}

#[test]
fn lost_or_duplicate_snapshot_piece_repeats_the_window_once() {
    const PIECES: u64 = 200;
    for times in [0, 2] {
        let (mut lane, number) = syncing_from_a_short_log();
        let part = |end| Fetched::Part { position: Position(6000), total: PIECES * PIECE, end };
        let mut under_way = VecDeque::from(fetched(&mut lane, Nanos(0), number, part(0)));
        let (mut end, mut sent) = (0, 0);
        while let Some(output) = under_way.pop_front() {
            let LaneOutput::Ask(_, LaneRequest::Snapshot(request)) = output else { continue };
            sent += 1;
            assert!(sent <= PIECES + 2 * LANE_PIECES_MAX as u64, "{sent} for {}", end / PIECE);
            for _ in 0..if [20, 100].contains(&sent) { times } else { 1 } {
                end += if request.from == end { PIECE } else { 0 };
                under_way.extend(fetched(&mut lane, Nanos(0), number, part(end)));
            }
        }
        assert_eq!(end, PIECES * PIECE, "without waiting for a silence");
    }
}

#[test]
fn full_local_log_is_not_reported_as_a_silent_source() {
    let mut lane = new();
    behind(&mut lane, Nanos(0), 3 * PIECE);
    let (number, from) = match_up(&mut lane, Nanos(0), CATCH_UP(), 0, 9 * PIECE);
    stands(&mut lane, Nanos(0), number, 0);
    bytes(&mut lane, Nanos(0), number, 0, PIECE, 9 * PIECE);
    lane.handle(Nanos(CATCH_UP_TIMEOUTS.stall_ns), LaneInput::Tick);
    let failed = Event::CatchUpFailed { from, why: CatchUpFailure::NoRoom };
    assert_eq!(outputs(&mut lane), [LaneOutput::Event(failed)]);
}
