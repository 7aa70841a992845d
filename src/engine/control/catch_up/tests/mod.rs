//! Tests of the catch-up state machine alone. They play the core, the peers and the clock.

mod review;

use super::*;
use quorate_base::types::{Chain, Generation, Tail, Term};

const SOURCE: NodeId = NodeId(2);
const MS: u64 = Nanos::MILLISECOND;

fn leadership(term: u32) -> Leadership {
    Leadership { generation: Generation { counter: 1, random: 1 }, term: Term(term) }
}

fn new() -> CatchUpMachine {
    CatchUpMachine::new(41, NodeId(0), (0..4).map(NodeId))
}

fn outputs(catch_up: &mut CatchUpMachine) -> Vec<CatchUpOutput> {
    core::iter::from_fn(|| catch_up.poll()).collect()
}

fn core(catch_up: &mut CatchUpMachine, now: Nanos, notice: TransferNotice) -> Vec<CatchUpOutput> {
    catch_up.handle(now, CatchUpInput::Core(notice));
    outputs(catch_up)
}

fn stands(catch_up: &mut CatchUpMachine, now: Nanos, number: u64, tail: u64) -> Vec<CatchUpOutput> {
    let (tail, received) = (Position(tail), Position(tail));
    core(catch_up, now, TransferNotice::Stands { number, tail, received })
}

fn bytes(
    catch_up: &mut CatchUpMachine,
    now: Nanos,
    number: u64,
    at: u64,
    count: u64,
    end: u64,
) -> Vec<CatchUpOutput> {
    let answer = CatchUpAnswer::Bytes {
        number,
        from: Position(at),
        end: Position(end),
        committed: Commit(Position(end)),
        bytes: vec![1; count as usize].into(),
    };
    let from = catch_up.pull.as_ref().map_or(SOURCE, |pull| pull.from);
    catch_up.handle(now, CatchUpInput::Answered { from, answer });
    outputs(catch_up)
}

fn asked(outputs: &[CatchUpOutput]) -> Vec<(u64, u64)> {
    let range = |output: &CatchUpOutput| match output {
        CatchUpOutput::Ask(_, CatchUpRequest::Range(range)) => Some((range.from.0, range.to.0)),
        _ => None,
    };
    outputs.iter().filter_map(range).collect()
}

fn given(outputs: &[CatchUpOutput]) -> Vec<(u64, u64)> {
    let chunk = |output: &CatchUpOutput| match output {
        CatchUpOutput::Chunk(chunk) => Some((chunk.from.0, chunk.bytes.len() as u64)),
        _ => None,
    };
    outputs.iter().filter_map(chunk).collect()
}

/// Plays the divergence search. The source can serve its log up to `end`.
fn match_up(
    catch_up: &mut CatchUpMachine,
    now: Nanos,
    purpose: Purpose,
    tail: u64,
    end: u64,
) -> (u64, NodeId) {
    let orders = outputs(catch_up);
    let Some(CatchUpOutput::ToCore(ControlToCore::TakeOver { number, purpose: emitted, .. })) =
        orders.first()
    else {
        panic!("the core is told first: {orders:?}")
    };
    let number = *number;
    assert_eq!(*emitted, purpose);
    let (leadership, position) = (leadership(2), Position(tail));
    let question = MatchQuestion { number, purpose, leadership, end: position, next: None };
    let asks = core(catch_up, now, TransferNotice::Asks(question));
    let [CatchUpOutput::Ask(source, request)] = asks[..] else { panic!("{asks:?}") };
    assert_eq!(request, CatchUpRequest::Match(question));
    let reply = MatchReply::Agreed { position, chain: Chain(9) };
    let answer = MatchAnswer { number, reply, end: Position(end) };
    for from in [NodeId(99), source, source] {
        catch_up.handle(now, CatchUpInput::Answered { from, answer: CatchUpAnswer::Match(answer) });
    }
    let end = Position(end);
    let emitted = CatchUpOutput::ToCore(ControlToCore::MatchReply { number, reply, end });
    assert_eq!(outputs(catch_up), [emitted], "once, and only of the source");
    (number, source)
}

fn syncing(goal: u64, tail: u64) -> (CatchUpMachine, u64) {
    let mut catch_up = new();
    let recency = Recency { last: leadership(3), tail: Tail(Position(goal)) };
    catch_up.handle(Nanos(0), CatchUpInput::Pull { from: SOURCE, recency });
    let (number, source) =
        match_up(&mut catch_up, Nanos(0), Purpose::LeaderSync, tail, goal + 9999);
    assert_eq!(source, SOURCE);
    (catch_up, number)
}

fn behind(catch_up: &mut CatchUpMachine, now: Nanos, lowest: u64) {
    let (leadership, leader) = (leadership(3), NodeId(1));
    let (lowest, tail) = (Position(lowest), Position(0));
    catch_up.handle(
        now,
        CatchUpInput::Core(TransferNotice::Behind { leadership, leader, lowest, tail }),
    );
}

const CATCH_UP: fn() -> Purpose = || Purpose::CatchUp(leadership(3));
const PIECE: u64 = LANE_PIECE_BYTES;

#[test]
fn a_leader_sync_takes_piece_after_piece_and_nothing_beyond_the_goal() {
    let ahead = LANE_PIECES_MAX as u64;
    let goal = (ahead + 2) * PIECE + 960;
    let (mut catch_up, number) = syncing(goal, 320);
    let now = Nanos(MS);
    let first: Vec<_> = (0..ahead).map(|n| (320 + n * PIECE, 320 + (n + 1) * PIECE)).collect();
    assert_eq!(asked(&stands(&mut catch_up, now, number, 320)), first, "a few pieces ahead");
    assert_eq!(bytes(&mut catch_up, now, number - 1, 320, 64, 0), [], "of another take-over");
    let mut tail = 320;
    while tail < goal {
        let count = PIECE.min(goal - tail);
        let emitted = bytes(&mut catch_up, now, number, tail, PIECE, goal + 9999);
        assert_eq!(given(&emitted), [(tail, count)]);
        tail += count;
        let emitted = stands(&mut catch_up, now, number, tail);
        assert!(asked(&emitted).iter().all(|(_, to)| *to <= goal));
        if tail == goal {
            assert_eq!(emitted, [CatchUpOutput::Ended(true)]);
        }
    }
    assert_eq!(catch_up.deadline(), Nanos(u64::MAX));
}

#[test]
fn pieces_wait_for_the_core_in_order_and_never_more_than_were_asked_for() {
    let (mut catch_up, number) = syncing(100 * PIECE, 0);
    let now = Nanos(MS);
    stands(&mut catch_up, now, number, 0);
    let depth = LANE_MAILBOX_DEPTH as u64;
    for n in 0..depth + 2 * LANE_PIECES_MAX as u64 {
        let emitted = given(&bytes(&mut catch_up, now, number, n * PIECE, PIECE, 0));
        assert_eq!(emitted, if n < depth { vec![(n * PIECE, PIECE)] } else { vec![] });
    }
    let Some(Transfer { step: Step::Receiving(receiving), .. }) = &catch_up.pull else {
        panic!("it takes")
    };
    assert!(receiving.waiting.len() <= LANE_PIECES_MAX, "{}", receiving.waiting.len());
    assert_eq!(given(&stands(&mut catch_up, now, number, PIECE)), [(depth * PIECE, PIECE)]);
    // The core has no room. Once it has answered every chunk, the same bytes are offered again after a delay.
    let part =
        TransferNotice::Stands { number, tail: Position(PIECE), received: Position(PIECE + 64) };
    for _ in 0..depth {
        catch_up.handle(now.plus(ROOM_RETRY_NS), CatchUpInput::Tick);
        assert_eq!(given(&outputs(&mut catch_up)), []);
        assert_eq!(given(&core(&mut catch_up, now, part)), []);
    }
    catch_up.handle(now.plus(ROOM_RETRY_NS), CatchUpInput::Tick);
    let again: Vec<_> = (1..=depth).map(|n| (n * PIECE, PIECE)).collect();
    assert_eq!(given(&outputs(&mut catch_up)), again);
}

#[test]
fn missing_bytes_are_requested_again_from_the_gap() {
    let (mut catch_up, number) = syncing(100 * PIECE, 0);
    let now = Nanos(MS);
    stands(&mut catch_up, now, number, 0);
    // Only half a piece is synced. The rest is requested later, and the requests after it are dropped.
    let emitted = bytes(&mut catch_up, now, number, 0, PIECE / 2, 0);
    assert_eq!((given(&emitted), asked(&emitted)), (vec![(0, PIECE / 2)], vec![]));
    assert_eq!(bytes(&mut catch_up, now, number, PIECE, PIECE, 0), []);
    let later = now.plus(RESEND_NS);
    catch_up.handle(later, CatchUpInput::Tick);
    assert_eq!(asked(&outputs(&mut catch_up))[0], (PIECE / 2, PIECE / 2 + PIECE));
    // The connection breaks.
    catch_up.handle(later, CatchUpInput::Broken(NodeId(3)));
    catch_up.handle(later, CatchUpInput::Broken(SOURCE));
    assert_eq!(outputs(&mut catch_up), []);
    let later = later.plus(RESEND_NS);
    catch_up.handle(later, CatchUpInput::Tick);
    assert_eq!(asked(&outputs(&mut catch_up))[0].0, PIECE / 2);
    // No answer arrives. A log sync retries soon.
    catch_up.handle(later.plus(SYNC_TIMEOUTS.silence_ns), CatchUpInput::Tick);
    assert_eq!(asked(&outputs(&mut catch_up))[0].0, PIECE / 2);
    catch_up.handle(later.plus(SYNC_TIMEOUTS.stall_ns), CatchUpInput::Tick);
    assert_eq!(outputs(&mut catch_up), [CatchUpOutput::Ended(false)]);
}

#[test]
fn lagging_node_copies_from_a_follower_then_rejoins_the_stream() {
    let mut catch_up = new();
    let now = Nanos(MS);
    behind(&mut catch_up, now, 3 * PIECE);
    let (number, source) = match_up(&mut catch_up, now, CATCH_UP(), 0, 2 * PIECE);
    assert_eq!(source, NodeId(2), "not the leader, node 1");
    assert_eq!(asked(&stands(&mut catch_up, now, number, 0)).len(), 2, "so much it has");
    let emitted = bytes(&mut catch_up, now, number, 0, PIECE, 4 * PIECE);
    assert!(
        matches!(emitted[0], CatchUpOutput::Event(Event::CatchUpStarted { .. })),
        "{emitted:?}"
    );
    assert_eq!(asked(&emitted).len(), 2, "it has more by now");
    for n in 1..4 {
        bytes(&mut catch_up, now, number, n * PIECE, PIECE, 4 * PIECE);
        stands(&mut catch_up, now, number, n * PIECE);
    }
    let progress = catch_up.progress(now.plus(1000 * MS)).unwrap();
    assert_eq!((progress.position.0, progress.goal.0), (3 * PIECE, 4 * PIECE));
    assert_eq!(progress.bytes_per_second, 3 * PIECE);
    let emitted = stands(&mut catch_up, now, number, 4 * PIECE);
    assert!(matches!(emitted[0], CatchUpOutput::Event(Event::CaughtUp { .. })), "{emitted:?}");
    assert_eq!(emitted[1..], [CatchUpOutput::ToCore(ControlToCore::Rejoin { number })]);
    assert!(!catch_up.is_behind() && catch_up.deadline() == Nanos(u64::MAX));
}

#[test]
fn catch_up_ends_although_every_answer_names_a_later_end() {
    // The second source has committed much more than it has synced, and serves only what it has synced.
    for unsynced in [0, 3 * LANE_AHEAD_BYTES] {
        let mut catch_up = new();
        let mut now = Nanos(MS);
        let mut synced = 40 * PIECE;
        behind(&mut catch_up, now, 3 * PIECE);
        let (number, _) = match_up(&mut catch_up, now, CATCH_UP(), 0, synced + unsynced);
        let mut pending = VecDeque::from(stands(&mut catch_up, now, number, 0));
        let mut tail = 0;
        while catch_up.is_behind() {
            assert!(synced < 2000 * PIECE, "it is still chasing the end");
            let output = pending.pop_front();
            pending.extend(match output {
                Some(CatchUpOutput::Ask(_, CatchUpRequest::Range(range))) => {
                    synced += PIECE / 2;
                    let count = range.to.0.min(synced).saturating_sub(range.from.0);
                    bytes(&mut catch_up, now, number, range.from.0, count, synced + unsynced)
                }
                Some(CatchUpOutput::Chunk(chunk)) => {
                    tail += chunk.bytes.len() as u64;
                    stands(&mut catch_up, now, number, tail)
                }
                Some(_) => Vec::new(),
                None => {
                    now = now.plus(RESEND_NS);
                    catch_up.handle(now, CatchUpInput::Tick);
                    outputs(&mut catch_up)
                }
            });
        }
        assert!(tail + LANE_AHEAD_BYTES >= synced, "it ended too early");
    }
}

/// Followers that all end at the same position must not keep asking only each other.
#[test]
fn who_gets_nothing_of_followers_that_have_no_more_asks_the_leader() {
    let mut catch_up = new();
    let now = Nanos(MS);
    let mut sources = Vec::new();
    for _ in 0..3 {
        behind(&mut catch_up, now, PIECE);
        let (number, source) = match_up(&mut catch_up, now, CATCH_UP(), PIECE, PIECE);
        let emitted = stands(&mut catch_up, now, number, PIECE);
        assert_eq!(emitted.last(), Some(&CatchUpOutput::ToCore(ControlToCore::Rejoin { number })));
        sources.push(source.0);
    }
    assert_eq!(sources, [2, 3, 1], "node 1 leads");
}

#[test]
fn exhausted_silent_or_incompatible_source_is_replaced() {
    let mut catch_up = new();
    let mut now = Nanos(MS);
    behind(&mut catch_up, now, 3 * PIECE);
    let mut seen = Vec::new();
    for why in [CatchUpFailure::NothingMore, CatchUpFailure::Silent, CatchUpFailure::Refused] {
        let end = if why == CatchUpFailure::NothingMore { 0 } else { 9 * PIECE };
        let (number, source) = match_up(&mut catch_up, now, CATCH_UP(), 0, end);
        seen.push(source.0);
        let emitted = match why {
            CatchUpFailure::Refused => core(
                &mut catch_up,
                now,
                TransferNotice::Refuses { number, why: TransferRefusal::Log },
            ),
            CatchUpFailure::NothingMore => stands(&mut catch_up, now, number, 0),
            CatchUpFailure::Silent => {
                stands(&mut catch_up, now, number, 0);
                now = now.plus(CATCH_UP_TIMEOUTS.stall_ns);
                catch_up.handle(now, CatchUpInput::Tick);
                outputs(&mut catch_up)
            }
            CatchUpFailure::Gone
            | CatchUpFailure::Damaged
            | CatchUpFailure::NoRoom
            | CatchUpFailure::Slow
            | CatchUpFailure::OtherGeneration => {
                unreachable!("not in the list")
            }
        };
        let failed = CatchUpOutput::Event(Event::CatchUpFailed { from: source, why });
        assert!(emitted.contains(&failed), "{emitted:?}");
        now = now.max(catch_up.deadline());
        catch_up.handle(now, CatchUpInput::Tick);
    }
    assert_eq!(seen, [2, 3, 1], "the leader last");
}

/// A log sync from a node whose log begins at 5000.
fn syncing_from_a_short_log() -> (CatchUpMachine, u64) {
    let mut catch_up = new();
    let recency = Recency { last: leadership(2), tail: Tail(Position(9000)) };
    catch_up.handle(Nanos(0), CatchUpInput::Pull { from: SOURCE, recency });
    let number = catch_up.number;
    outputs(&mut catch_up);
    let (leadership, end) = (leadership(2), Position(100));
    let purpose = Purpose::LeaderSync;
    let question = MatchQuestion { number, purpose, leadership, end, next: None };
    core(&mut catch_up, Nanos(0), TransferNotice::Asks(question));
    let reply = MatchReply::Gone(Position(5000));
    let answer = CatchUpAnswer::Match(MatchAnswer { number, reply, end: Position(9000) });
    catch_up.handle(Nanos(0), CatchUpInput::Answered { from: SOURCE, answer });
    assert_eq!(outputs(&mut catch_up), [CatchUpOutput::Resume(number + 1)]);
    (catch_up, number + 1)
}

fn fetched(
    catch_up: &mut CatchUpMachine,
    now: Nanos,
    number: u64,
    what: Fetched,
) -> Vec<CatchUpOutput> {
    catch_up.handle(now, CatchUpInput::Fetched { number, what });
    outputs(catch_up)
}

fn asked_at_most(outputs: &[CatchUpOutput]) -> Option<Position> {
    outputs.iter().find_map(|output| match output {
        CatchUpOutput::Ask(SOURCE, CatchUpRequest::Snapshot(request)) => Some(request.at_most),
        _ => None,
    })
}

const NOTHING: Fetched = Fetched::Part { position: Position(0), total: 0, end: 0 };

#[test]
fn log_sync_fetches_a_snapshot_if_the_log_is_purged() {
    let (mut catch_up, number) = syncing_from_a_short_log();
    let asks = fetched(&mut catch_up, Nanos(0), number, NOTHING);
    assert_eq!(asked_at_most(&asks), Some(Position(u64::MAX)));
    assert_eq!(catch_up.progress(Nanos(MS)), None, "of what is not known yet");
    let part = Fetched::Part { position: Position(6000), total: 300, end: 200 };
    fetched(&mut catch_up, Nanos(MS), number, part);
    assert!(catch_up.progress(Nanos(2 * MS)).is_some_and(|progress| progress.leader_sync));
    let whole = fetched(&mut catch_up, Nanos(2 * MS), number, Fetched::Whole(Position(6000)));
    assert!(whole.contains(&CatchUpOutput::Install(Position(6000))), "{whole:?}");
    // The node's own log turns out to go further, so the log sync ends.
    catch_up.handle(Nanos(3 * MS), CatchUpInput::NotInstalled);
    let emitted = outputs(&mut catch_up);
    assert!(emitted.contains(&CatchUpOutput::Ended(false)));
    assert_eq!(emitted[0], CatchUpOutput::Discard, "a newer one may come next time");
}

#[test]
fn snapshot_deleted_during_a_fetch_is_replaced_by_the_newest() {
    let (mut catch_up, number) = syncing_from_a_short_log();
    let part = Fetched::Part { position: Position(6000), total: 9 * PIECE, end: 200 };
    let asks = fetched(&mut catch_up, Nanos(0), number, part);
    assert_eq!(asked_at_most(&asks), Some(Position(6000)), "that one");
    let emitted = fetched(&mut catch_up, Nanos(MS), number, Fetched::Nothing);
    assert_eq!(emitted, [CatchUpOutput::Discard, CatchUpOutput::Resume(number + 1)]);
    assert_eq!(
        fetched(&mut catch_up, Nanos(MS), number, Fetched::Nothing),
        [],
        "about the old one"
    );
    let asks = fetched(&mut catch_up.clone(), Nanos(MS), number + 1, NOTHING);
    assert_eq!(asked_at_most(&asks), Some(Position(u64::MAX)), "the newest");
    // It retries only once, even if the discard failed.
    for here in [NOTHING, part] {
        let mut catch_up = catch_up.clone();
        fetched(&mut catch_up, Nanos(MS), number + 1, here);
        let emitted = fetched(&mut catch_up, Nanos(2 * MS), number + 1, Fetched::Nothing);
        assert!(emitted.contains(&CatchUpOutput::Ended(false)), "{emitted:?}");
    }
}

#[test]
fn unfit_leftover_snapshot_is_discarded_without_failing_the_source() {
    let part = |position| Fetched::Part { position, total: 300, end: 200 };
    let (below, above) = (Position(4999), Position(7000));
    for here in [part(below), Fetched::Whole(below), part(above), Fetched::Whole(above)] {
        let (mut catch_up, number) = syncing_from_a_short_log();
        let Some(Transfer { step: Step::Fetching(fetch), .. }) = &mut catch_up.pull else {
            panic!()
        };
        fetch.lower(Position(6999));
        let emitted = fetched(&mut catch_up, Nanos(0), number, here);
        assert_eq!(emitted[0], CatchUpOutput::Discard, "{here:?}");
        assert_eq!(asked_at_most(&emitted), Some(Position(6999)), "{here:?}");
        assert_eq!(
            catch_up.gone.of(SOURCE).map(snapshot::Ceiling::at_most),
            Some(Position(u64::MAX))
        );
    }
    // An unfit snapshot that the source itself sent does count against it.
    let (mut catch_up, number) = syncing_from_a_short_log();
    fetched(&mut catch_up, Nanos(0), number, NOTHING);
    let emitted = fetched(&mut catch_up, Nanos(MS), number, Fetched::Whole(below));
    assert!(emitted.starts_with(&[CatchUpOutput::Discard]), "{emitted:?}");
    assert_eq!(catch_up.gone.of(SOURCE).map(snapshot::Ceiling::at_most), Some(Position(4998)));
}

#[test]
fn failed_snapshot_fetch_ends_a_log_sync_and_the_next_asks_for_an_older_one() {
    let failed = |why| CatchUpOutput::Event(Event::CatchUpFailed { from: SOURCE, why });
    for (what, why) in [
        (Fetched::Nothing, CatchUpFailure::NothingMore),
        (Fetched::Damaged(Position(6000)), CatchUpFailure::Damaged),
    ] {
        let (mut catch_up, number) = syncing_from_a_short_log();
        fetched(&mut catch_up, Nanos(0), number, NOTHING);
        let ended = fetched(&mut catch_up, Nanos(MS), number, what);
        let damaged = why == CatchUpFailure::Damaged;
        assert_eq!(ended[usize::from(damaged)..], [failed(why), CatchUpOutput::Ended(false)]);
        assert_eq!(catch_up.deadline(), Nanos(u64::MAX), "nothing is left of it");
        let at_most = catch_up.gone.of(SOURCE).map(snapshot::Ceiling::at_most);
        assert_eq!(at_most, damaged.then_some(Position(5999)));
    }
    // A silent source fails too.
    let (mut catch_up, number) = syncing_from_a_short_log();
    fetched(&mut catch_up, Nanos(0), number, NOTHING);
    catch_up.handle(Nanos(CATCH_UP_TIMEOUTS.stall_ns), CatchUpInput::Tick);
    let ended = [failed(CatchUpFailure::Silent), CatchUpOutput::Ended(false)];
    assert_eq!(outputs(&mut catch_up), ended);
}

/// The final outputs of a node whose log ends in `own`, when every source reports a purged log.
fn all_gone(own: Leadership, end: u64) -> Vec<CatchUpOutput> {
    let mut catch_up = new();
    let mut now = Nanos(MS);
    behind(&mut catch_up, now, 3 * PIECE);
    let mut emitted = Vec::new();
    for _ in 0..4 {
        let number = catch_up.number;
        emitted.extend(outputs(&mut catch_up));
        if emitted.contains(&CatchUpOutput::Resume(number)) {
            break; // the core takes no part
        }
        let end = Position(end);
        let question =
            |leadership| MatchQuestion { number, purpose: CATCH_UP(), leadership, end, next: None };
        core(&mut catch_up, now, TransferNotice::Asks(question(own)));
        core(&mut catch_up, now, TransferNotice::Asks(question(Leadership::default())));
        let Some(from) = catch_up.pull.as_ref().map(|pull| pull.from) else { break };
        let reply = MatchReply::Gone(Position(5000));
        let answer = CatchUpAnswer::Match(MatchAnswer { number, reply, end: Position(9000) });
        catch_up.handle(now, CatchUpInput::Answered { from, answer });
        emitted.extend(outputs(&mut catch_up));
        now = now.max(catch_up.deadline());
        catch_up.handle(now, CatchUpInput::Tick);
    }
    emitted
}

#[test]
fn no_snapshot_takes_the_place_of_a_log_of_another_generation() {
    let older = Leadership { generation: Generation { counter: 0, random: 5 }, term: Term(3) };
    let resumed =
        |emitted: &[CatchUpOutput]| emitted.iter().any(|o| matches!(o, CatchUpOutput::Resume(_)));
    let why = CatchUpFailure::OtherGeneration;
    let named = |emitted: &[CatchUpOutput]| {
        let of = |output: &CatchUpOutput| match output {
            CatchUpOutput::Event(Event::CatchUpFailed { why: said, .. }) => *said == why,
            _ => false,
        };
        emitted.iter().filter(|o| of(o)).count()
    };
    let emitted = all_gone(older, 100);
    assert!(!resumed(&emitted) && named(&emitted) == 3, "once of each: {emitted:?}");
    // A log of the same generation, or an empty one, may be replaced.
    for (own, end) in [(leadership(2), 100), (older, 0)] {
        let emitted = all_gone(own, end);
        assert!(resumed(&emitted) && named(&emitted) == 0, "{emitted:?}");
    }
    // The same holds for a log sync.
    let mut catch_up = new();
    let recency = Recency { last: leadership(2), tail: Tail(Position(9000)) };
    catch_up.handle(Nanos(0), CatchUpInput::Pull { from: SOURCE, recency });
    let (number, purpose, end) = (catch_up.number, Purpose::LeaderSync, Position(100));
    let question = MatchQuestion { number, purpose, leadership: older, end, next: None };
    core(&mut catch_up, Nanos(0), TransferNotice::Asks(question));
    outputs(&mut catch_up);
    let reply = MatchReply::Gone(Position(5000));
    let answer = CatchUpAnswer::Match(MatchAnswer { number, reply, end: Position(9000) });
    catch_up.handle(Nanos(0), CatchUpInput::Answered { from: SOURCE, answer });
    // There is no leader, so the event must not ask for a discard.
    let why = CatchUpFailure::Refused;
    let failed = CatchUpOutput::Event(Event::CatchUpFailed { from: SOURCE, why });
    assert_eq!(outputs(&mut catch_up), [failed, CatchUpOutput::Ended(false)]);
}

#[test]
fn a_newer_fence_ends_the_snapshot_of_a_leader_sync() {
    let (mut catch_up, number) = syncing_from_a_short_log();
    fetched(&mut catch_up, Nanos(0), number, NOTHING);
    catch_up.handle(Nanos(MS), CatchUpInput::Fenced(leadership(3)));
    assert_eq!(outputs(&mut catch_up), [CatchUpOutput::Ended(false)]);
    assert_eq!(fetched(&mut catch_up, Nanos(MS), number, Fetched::Whole(Position(6000))), []);
}

#[test]
fn a_newer_fence_voids_a_catch_up_and_not_a_leader_sync() {
    let mut catch_up = new();
    let now = Nanos(MS);
    behind(&mut catch_up, now, 3 * PIECE);
    let (number, _) = match_up(&mut catch_up, now, CATCH_UP(), 0, 9 * PIECE);
    catch_up.handle(now, CatchUpInput::Fenced(leadership(3)));
    assert!(catch_up.is_behind(), "of the leadership itself");
    catch_up.handle(now, CatchUpInput::Fenced(leadership(4)));
    assert!(!catch_up.is_behind() && outputs(&mut catch_up).is_empty());
    assert_eq!(stands(&mut catch_up, now, number, 0), []);
    // The core has abandoned the transfer. No event reports that.
    behind(&mut catch_up, now, 3 * PIECE);
    let (number, _) = match_up(&mut catch_up, now, CATCH_UP(), 0, 9 * PIECE);
    let void = TransferNotice::Refuses { number, why: TransferRefusal::Void };
    assert_eq!(core(&mut catch_up, now, void), []);
    assert!(!catch_up.is_behind());
    let (mut catch_up, number) = syncing(9 * PIECE, 0);
    catch_up.handle(now, CatchUpInput::Fenced(leadership(4)));
    assert!(!asked(&stands(&mut catch_up, now, number, 0)).is_empty());
    let refused = TransferNotice::Refuses { number, why: TransferRefusal::Log };
    assert_eq!(core(&mut catch_up, now, refused), [CatchUpOutput::Ended(false)]);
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
    let (mut catch_up, number) = syncing(100 * PIECE, 0);
    stands(&mut catch_up, Nanos(0), number, 0);
    catch_up.handle(Nanos(0), CatchUpInput::Broken(SOURCE));
    let mut now = Nanos(0);
    let mut then_asked = |piece: u64| {
        let mut emitted = bytes(&mut catch_up, now, number, piece * PIECE, PIECE, 0);
        now = now.plus(RESEND_NS);
        catch_up.handle(now, CatchUpInput::Tick);
        emitted.extend(outputs(&mut catch_up));
        asked(&emitted).len()
    };
    assert_eq!([5, 6, 7, 0].map(&mut then_asked), [LANE_PIECES_MAX, 0, 0, 0]);
    assert_eq!(then_asked(2), LANE_PIECES_MAX - 1, "a new gap");
}

#[test]
fn lost_or_duplicate_snapshot_piece_repeats_the_window_once() {
    const PIECES: u64 = 200;
    for times in [0, 2] {
        let (mut catch_up, number) = syncing_from_a_short_log();
        let part = |end| Fetched::Part { position: Position(6000), total: PIECES * PIECE, end };
        let mut under_way = VecDeque::from(fetched(&mut catch_up, Nanos(0), number, part(0)));
        let (mut end, mut sent) = (0, 0);
        while let Some(output) = under_way.pop_front() {
            let CatchUpOutput::Ask(_, CatchUpRequest::Snapshot(request)) = output else { continue };
            sent += 1;
            assert!(sent <= PIECES + 2 * LANE_PIECES_MAX as u64, "{sent} for {}", end / PIECE);
            for _ in 0..if [20, 100].contains(&sent) { times } else { 1 } {
                end += if request.from == end { PIECE } else { 0 };
                under_way.extend(fetched(&mut catch_up, Nanos(0), number, part(end)));
            }
        }
        assert_eq!(end, PIECES * PIECE, "without waiting for a silence");
    }
}

#[test]
fn full_local_log_is_not_reported_as_a_silent_source() {
    let mut catch_up = new();
    behind(&mut catch_up, Nanos(0), 3 * PIECE);
    let (number, from) = match_up(&mut catch_up, Nanos(0), CATCH_UP(), 0, 9 * PIECE);
    stands(&mut catch_up, Nanos(0), number, 0);
    bytes(&mut catch_up, Nanos(0), number, 0, PIECE, 9 * PIECE);
    catch_up.handle(Nanos(CATCH_UP_TIMEOUTS.stall_ns), CatchUpInput::Tick);
    let failed = Event::CatchUpFailed { from, why: CatchUpFailure::NoRoom };
    assert_eq!(outputs(&mut catch_up), [CatchUpOutput::Event(failed)]);
}

#[test]
fn slow_source_is_awaited_unless_it_is_absent_or_its_connection_breaks() {
    for (is_present, breaks, waits) in
        [(true, false, true), (false, false, false), (true, true, false)]
    {
        let mut catch_up = new();
        behind(&mut catch_up, Nanos(0), PIECE);
        let question = MatchQuestion {
            number: catch_up.number,
            purpose: CATCH_UP(),
            leadership: leadership(2),
            end: Position(64),
            next: None,
        };
        core(&mut catch_up, Nanos(0), TransferNotice::Asks(question));
        catch_up.note_presence(Nanos(0), |_| is_present);
        if breaks {
            catch_up.handle(Nanos(MS), CatchUpInput::Broken(SOURCE));
        }
        catch_up.handle(Nanos(2000 * MS), CatchUpInput::Tick);
        assert_eq!(catch_up.pull.is_some(), waits, "{is_present} {breaks}");
    }
}

#[test]
fn log_sync_waits_longer_after_each_timeout_until_there_is_a_leader() {
    let mut catch_up = new();
    let recency = Recency { last: leadership(3), tail: Tail(Position(PIECE)) };
    let mut now = Nanos(0);
    for expected_ms in [300, 600, 1200, 2400, 3000] {
        catch_up.handle(now, CatchUpInput::Pull { from: SOURCE, recency });
        assert_eq!(catch_up.deadline().since(now), expected_ms * MS);
        now = catch_up.deadline();
        catch_up.handle(now, CatchUpInput::Tick);
    }
    catch_up.note_leader();
    catch_up.handle(now, CatchUpInput::Pull { from: SOURCE, recency });
    assert_eq!(catch_up.deadline().since(now), 300 * MS);
}

#[test]
fn pause_between_rounds_stays_short_and_ends_with_its_catch_up() {
    let mut catch_up = new();
    let mut now = Nanos(0);
    for _ in 0..2 {
        behind(&mut catch_up, now, PIECE);
        for expected_ms in [100, 200, 400, 800, 1000, 1000].into_iter().flat_map(|ms| [10, 10, ms])
        {
            catch_up.fail(now, CatchUpFailure::Silent);
            assert_eq!(catch_up.deadline().since(now), expected_ms * MS);
            now = catch_up.deadline();
            catch_up.handle(now, CatchUpInput::Tick);
        }
        catch_up.handle(now, CatchUpInput::Fenced(leadership(4)));
    }
}

#[test]
fn wanted_snapshot_is_given_up_only_if_the_leader_has_none() {
    let mut catch_up = new();
    catch_up.set_wants_snapshot(true);
    let mut now = Nanos(0);
    behind(&mut catch_up, now, 0);
    // The first two attempts get no answer.
    let number = catch_up.number + 2;
    while catch_up.number < number {
        now = catch_up.deadline();
        catch_up.handle(now, CatchUpInput::Tick);
    }
    assert!(outputs(&mut catch_up).iter().all(|it| !matches!(it, CatchUpOutput::ToCore(_))));
    let asks = fetched(&mut catch_up, now, number, NOTHING);
    assert!(matches!(asks[..], [CatchUpOutput::Ask(NodeId(1), CatchUpRequest::Snapshot(_))]));
    let next = fetched(&mut catch_up, now, number, Fetched::Nothing);
    assert!(matches!(next[..], [CatchUpOutput::ToCore(ControlToCore::TakeOver { .. })]));
}

#[test]
fn piece_that_arrives_slowly_is_not_requested_again() {
    let mut catch_up = new();
    behind(&mut catch_up, Nanos(0), 3 * PIECE);
    let (number, from) = match_up(&mut catch_up, Nanos(0), CATCH_UP(), 0, 9 * PIECE);
    stands(&mut catch_up, Nanos(0), number, 0);
    for step in 1..=60 {
        catch_up.handle(Nanos(step * 500 * MS), CatchUpInput::Arriving(from));
        assert_eq!(outputs(&mut catch_up), []);
        assert!(catch_up.is_copying(Nanos(step * 500 * MS)));
    }
    let emitted = bytes(&mut catch_up, Nanos(30_000 * MS), number, 0, PIECE, 9 * PIECE);
    assert_eq!(given(&emitted), [(0, PIECE)]);
}

#[test]
fn log_is_requested_again_only_if_a_probe_overtakes_it() {
    for (answered, repeated) in [(2, vec![]), (1, vec![(PIECE, 2 * PIECE)])] {
        let mut catch_up = new();
        behind(&mut catch_up, Nanos(0), PIECE);
        let (number, _) = match_up(&mut catch_up, Nanos(0), CATCH_UP(), 0, 2 * PIECE);
        stands(&mut catch_up, Nanos(0), number, 0);
        catch_up.note_presence(Nanos(0), |_| true);
        let now = Nanos(RETRANSMISSION_NS - 1);
        for at in [CATCH_UP_TIMEOUTS.silence_ns, now.0] {
            catch_up.handle(Nanos(at), CatchUpInput::Tick);
            assert_eq!(asked(&outputs(&mut catch_up)), [(2 * PIECE, 2 * PIECE)]);
        }
        for piece in 0..answered {
            bytes(&mut catch_up, now, number, piece * PIECE, PIECE, 2 * PIECE);
            stands(&mut catch_up, now, number, PIECE);
        }
        assert_eq!(asked(&bytes(&mut catch_up, now, number, 2 * PIECE, 0, 2 * PIECE)), repeated);
    }
}

#[test]
fn snapshot_is_requested_again_only_if_a_probe_overtakes_it() {
    let window = LANE_PIECES_MAX as u64;
    for (answered, repeated) in [(window, 0), (1, LANE_PIECES_MAX)] {
        let (mut catch_up, number) = syncing_from_a_short_log();
        let part = |end| Fetched::Part { position: Position(6000), total: 99 * PIECE, end };
        fetched(&mut catch_up, Nanos(0), number, part(0));
        let now = Nanos(CATCH_UP_TIMEOUTS.silence_ns);
        catch_up.handle(now, CatchUpInput::Tick);
        assert_eq!(outputs(&mut catch_up).len(), 1);
        for piece in 1..=answered {
            fetched(&mut catch_up, now, number, part(piece * PIECE));
        }
        assert_eq!(fetched(&mut catch_up, now, number, part(answered * PIECE)).len(), repeated);
    }
}
