//! Limits that rise: at their entry, in snapshots, and with too little room.

use super::*;
use crate::service::built_in::book::command::{LEVELS_FULL, ORDERS_FULL, UNIT_TOO_LARGE};
use crate::service::hash::Fingerprint;
use crate::service::{Book, BookLimits, Capacity, ServiceKind};
use quorate_base::frame::capacity::LimitId;
use quorate_base::frame::levels::{LEVEL_4, LEVEL_5, LEVEL_6, LEVEL_10, LEVEL_11};
use quorate_base::frame::payload::TermStart;
use quorate_base::frame::versions::ApplyStop;

const BOOK: BookLimits =
    BookLimits { orders_max: 2, levels_max: 1, changes_max: 1, session_orders_max: 100 };

fn at_level<S: Service>(level: u64, service: S, sessions: SessionLimits) -> Log<S> {
    let mut log = Log::new(service, sessions);
    let start = TermStart { reserved: (level as u16).into(), ..zerocopy::FromZeros::new_zeroed() };
    log.entry(Kind::TermStart, start.as_bytes());
    log
}

/// Three states with the same limits: one that grows, and two with different room.
fn replicas<S: Service + Clone>(service: &S, sessions: SessionLimits) -> [Log<S>; 3] {
    let mut logs = [(); 3].map(|()| at_level(LEVEL_5, service.clone(), sessions));
    for (log, room) in logs[1..].iter_mut().zip([256, 9000]) {
        log.state.fix_room(64, |name| match name {
            "session_in_flight_max" => Some(256),
            name if name.contains("reply_bytes") => Some(1024 * room),
            _ => Some(room),
        });
    }
    logs
}

fn raise<S: Service>(log: &mut Log<S>, name: &str, value: u64) -> Outcome {
    let is_named = |id: &LimitId| log.state.capacity(*id).is_some_and(|it| it.name == name);
    let entry = LimitId::all().find(is_named).expect(name).entry(value);
    log.entry(Kind::GroupSetting, entry.as_bytes())
}

fn answer<S: Service>(log: &mut Log<S>, who: SessionId, command: &[u8]) -> Answer {
    let next = log.state.sessions().info(who).unwrap().last.0 + 1;
    match log.command(who, next, 0, command) {
        Outcome::Replied { answer, .. } => answer,
        other => panic!("{other:?}"),
    }
}

fn assert_same<S: Service>(logs: &[Log<S>]) {
    for log in logs {
        assert_eq!(log.state.stopped(), None);
        assert_eq!(log.state.state_hash(), logs[0].state.state_hash());
        assert!(log.snapshot() == logs[0].snapshot());
    }
}

#[test]
fn session_limits_rise_at_their_entry_whatever_the_room() {
    let full = Answer::Rejected(Rejection::REPLY_SPACE);
    let mut logs = replicas(&Echo::new(), SMALL);
    for log in &mut logs {
        let [first, second, ..] = [1, 2, 3, 4].map(|nonce| opened(log.open(nonce)));
        assert_eq!(log.open(5), Outcome::SessionsFull { nonce: 5 });
        assert_eq!(answer(log, first, &[1; 6 * 64]), Answer::Applied);
        raise(log, "sessions_max", 5);
        opened(log.open(5));
        assert_eq!(log.open(6), Outcome::SessionsFull { nonce: 6 });

        assert_eq!(answer(log, second, &[2; 5 * 64]), full);
        raise(log, "reply_bytes_total", 1000 * 64);
        assert_eq!(answer(log, second, &[2; 5 * 64]), Answer::Applied);

        assert_eq!(answer(log, first, &[3; 64]), full);
        raise(log, "session_reply_bytes", 500 * 64);
        assert_eq!(answer(log, first, &[3; 64]), Answer::Applied);
        assert_eq!(log.reply(first, 1), Some(vec![1; 6 * 64]));
        assert_eq!(answer(log, first, &[4]), Answer::Applied);
        assert_eq!(log.reply(first, 1), None, "three replies are kept");

        raise(log, "session_in_flight_max", 256);
        (0..400).for_each(|_| assert_eq!(answer(log, first, &[5]), Answer::Applied));
        assert_eq!(log.reply(first, 3), Some(vec![3; 64]), "256 allows a deep pipeline");

        log.state.sessions_mut().measure();
        let used = |id| log.state.capacity(id).unwrap().used;
        let ids = [LimitId::SESSIONS, LimitId::REPLY_BYTES, LimitId::SESSION_REPLY_BYTES];
        assert_eq!(ids.map(used), [5, 407 * 64, 402 * 64].map(Some));
    }
    assert_same(&logs);
}

#[test]
fn session_limits_rise_while_a_replay_omits_replies() {
    let mut logs = [(); 2].map(|()| at_level(LEVEL_6, Echo::new(), SMALL));
    let mut hashes = Vec::new();
    for (log, omitted) in logs.iter_mut().zip([0, 2]) {
        let who = opened(log.open(1));
        log.state.sessions_mut().omit_replies(who, ClientSequence(omitted));
        answer(log, who, &[1; 100]);
        answer(log, who, &[2; 100]);
        for (name, value) in [
            ("sessions_max", 9),
            ("reply_bytes_total", 1000 * 64),
            ("session_reply_bytes", 500 * 64),
            ("session_in_flight_max", 256),
        ] {
            raise(log, name, value);
            hashes.push(log.state.state_hash());
        }
        // This releases the omitted replies.
        log.command(who, 3, 2, &[3; 100]);
    }
    assert_eq!(hashes[..4], hashes[4..]);
    assert_same(&logs);
}

#[test]
fn book_limits_rise_at_their_entry_whatever_the_room() {
    let mut logs = replicas(&Book::new(BOOK), SessionLimits::default());
    for log in &mut logs {
        let who = opened(log.open(1));
        let order = |log: &mut Log<Book>, line: &str| {
            let mut command = Vec::new();
            ServiceKind::Book.encode(1, line.as_bytes(), &mut command).unwrap();
            answer(log, who, &command)
        };
        for line in ["new buy 1 @ 5 id 1", "new buy 1 @ 5 id 2"] {
            assert_eq!(order(log, line), Answer::Applied);
        }
        for (line, why, name) in [
            ("new buy 1 @ 5 id 3", ORDERS_FULL, "book.orders_max"),
            ("new buy 1 @ 4 id 4", LEVELS_FULL, "book.levels_max"),
            ("new sell 2 @ 5 id 5", UNIT_TOO_LARGE, "book.changes_max"),
        ] {
            assert_eq!(order(log, line), Answer::Rejected(why));
            raise(log, name, 4);
            assert_eq!(order(log, line), Answer::Applied);
        }
        for line in ["new buy 1 @ 3 id 6", "new buy 1 @ 2 id 7"] {
            assert_eq!(order(log, line), Answer::Applied);
        }
        assert_eq!(order(log, "new buy 1 @ 2 id 8"), Answer::Rejected(ORDERS_FULL));
        assert_eq!(log.state.service().capacity(0).unwrap().used, Some(4));
    }
    assert_same(&logs);
}

#[test]
fn snapshots_from_before_and_after_restore_their_own_limits() {
    let mut log = at_level(LEVEL_5, Book::new(BOOK), SMALL);
    let before = log.snapshot();
    raise(&mut log, "sessions_max", 6);
    raise(&mut log, "book.orders_max", 8);
    for nonce in 1..=6 {
        opened(log.open(nonce));
    }
    let after = log.snapshot();
    assert_eq!([&before[..8], &after[..8]], [b"QSTA\x09\0\0\0", b"QSTA\x0a\0\0\0"]);
    assert!(read_locations(&mut after.as_slice()).is_ok());
    for mut copy in replicas(&Book::new(BOOK), SMALL) {
        for (image, limits) in [(&after, (6, 8)), (&before, (4, 2)), (&after, (6, 8))] {
            copy.state.restore(&mut image.as_slice()).unwrap();
            let orders = copy.state.service().capacity(0).unwrap().limit;
            assert_eq!((copy.state.sessions().limits().sessions_max, orders), limits);
            assert!(copy.snapshot() == *image);
        }
    }
}

#[test]
fn state_with_too_little_room_stops_at_the_entry_and_refuses_the_snapshot() {
    let [mut large, mut small] = [8, 5].map(|room| {
        let mut log = at_level(LEVEL_5, Echo::new(), SMALL);
        log.state.fix_room(64, |name| (name == "sessions_max").then_some(room));
        log
    });
    raise(&mut large, "sessions_max", 6);
    raise(&mut small, "sessions_max", 6);
    let why = ApplyStop::Room { name: "sessions_max", limit: 6, room: 5, entry: Sequence(2) };
    assert_eq!((large.state.stopped(), small.state.stopped()), (None, Some(why)));
    assert!(why.to_string().ends_with("restart it with capacity.sessions_max = 6 or more"));
    let refused = small.state.restore(&mut large.snapshot().as_slice()).unwrap_err();
    assert_eq!(refused.get_ref().unwrap().downcast_ref(), Some(&why));
}

#[test]
fn lower_impossible_and_premature_entries_change_no_limit() {
    let sessions_max = |log: &Log<Echo>| log.state.sessions().limits().sessions_max;
    let mut log = at_level(LEVEL_4, Echo::new(), SMALL);
    raise(&mut log, "sessions_max", 6);
    assert_eq!(sessions_max(&log), 4);
    let mut log = at_level(LEVEL_5, Echo::new(), SMALL);
    for (value, limit) in [(2, 4), (6, 6), (5, 6)] {
        assert_eq!(raise(&mut log, "sessions_max", value), Outcome::None);
        assert_eq!(sessions_max(&log), limit);
    }
    assert_eq!(raise(&mut log, "sessions_max", u64::MAX), Outcome::Malformed);
    let of_service = LimitId::all().find(|id| id.of_service().is_some()).unwrap();
    log.entry(Kind::GroupSetting, of_service.entry(9).as_bytes());
    assert!(matches!(log.state.stopped(), Some(ApplyStop::Room { room: 0, .. })));
}

/// Each command schedules one more timer. Its own limits have the names of two of the engine's.
#[derive(Clone)]
struct Scheduler;

impl Service for Scheduler {
    fn name(&self) -> &'static str {
        "scheduler"
    }
    fn capacity(&self, index: usize) -> Option<Capacity> {
        ["names_max", "events_max"].get(index).map(|&name| Capacity::new(name, 3, 3))
    }
    fn begin(&mut self) {}
    fn keep(&mut self) {}
    fn roll_back(&mut self) {}
    fn apply(&mut self, cx: &Context<'_>, _: &[u8], _: &mut Reply<'_>) -> Result<(), Rejection> {
        cx.schedule(cx.sequence.0, Timestamp(u64::MAX))
    }
    fn query(&self, _: &[u8], _: &mut Reply<'_>) -> Result<(), Rejection> {
        Ok(())
    }
    fn snapshot(&self, _: &mut dyn std::io::Write) -> std::io::Result<()> {
        Ok(())
    }
    fn restore(&mut self, _: &mut dyn std::io::Read) -> std::io::Result<()> {
        Ok(())
    }
    fn state_hash(&self) -> u64 {
        0
    }
}

/// A state with a limit of one timer. Without `room`, it grows.
fn one_timer(level: u64, room: Option<u64>) -> Log<Scheduler> {
    let limits = StateLimits { sessions: SMALL, timers_max: 1, ..StateLimits::default() };
    let mut log = Log { state: State::new(Scheduler, limits), time: 1000 };
    let start = TermStart { reserved: (level as u16).into(), ..zerocopy::FromZeros::new_zeroed() };
    log.entry(Kind::TermStart, start.as_bytes());
    if room.is_some() {
        log.state.fix_room(64, |name| room.filter(|_| name == "timers_max"));
    }
    log
}

#[test]
fn limit_on_timers_rises_at_its_entry_and_is_in_snapshots() {
    let full = Answer::Rejected(Rejection::TIMERS_FULL);
    let (mut logs, mut before) =
        ([None, Some(2), Some(90)].map(|it| one_timer(LEVEL_6, it)), vec![]);
    for log in &mut logs {
        let who = opened(log.open(1));
        assert_eq!([(); 2].map(|()| answer(log, who, b"")), [Answer::Applied, full]);
        before = log.snapshot();
        raise(log, "timers_max", 2);
        assert_eq!([(); 2].map(|()| answer(log, who, b"")), [Answer::Applied, full]);
    }
    assert_same(&logs);
    let (after, mut copy) = (logs[0].snapshot(), one_timer(LEVEL_6, None));
    for (image, count) in [(&after, 2), (&before, 1), (&after, 2)] {
        copy.state.restore(&mut image.as_slice()).unwrap();
        let timers = copy.state.capacity(LimitId::TIMERS).unwrap();
        assert_eq!((timers.limit, timers.used), (count, Some(count)));
        assert!(copy.snapshot() == *image);
    }
    let refused = one_timer(LEVEL_6, Some(1)).state.restore(&mut after.as_slice()).unwrap_err();
    assert!(refused.to_string().ends_with("capacity.timers_max = 2 or more"), "{refused}");
}

#[test]
fn limit_on_timers_waits_for_level_6_and_leaves_earlier_hashes_alone() {
    let mut log = one_timer(LEVEL_5, None);
    raise(&mut log, "timers_max", 2);
    assert_eq!(log.state.capacity(LimitId::TIMERS).unwrap().limit, 1);
    raise(&mut log, "sessions_max", 6);
    let of_level_5 = [6, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let hash = of_level_5.into_iter().fold(Fingerprint::new(0x11A1), Fingerprint::word).finish();
    assert_eq!(log.state.limits_hash(), hash | 1);
}

#[test]
fn service_keeps_its_own_limits_names_max_and_events_max() {
    for (own, alias) in [("names_max", "engine.names_max"), ("events_max", "engine.events_max")] {
        let mut state = one_timer(LEVEL_6, None).state;
        state.fix_room(64, |name| (name == own).then_some(600_000));
        let all = LimitId::all().filter_map(|id| state.capacity(id));
        let named: Vec<_> =
            all.map(|it| (it.name, it.room)).filter(|it| it.0.ends_with(own)).collect();
        assert_eq!(named, [(own, 3), (alias, 600_000)]);
    }
}

#[test]
fn only_an_empty_batch_that_confirms_the_last_reply_releases_it_and_only_from_level_11() {
    let resent = batch(&[b"one"]);
    for (level, received, bytes, is_released) in [
        (LEVEL_11, 1, &[][..], true),
        (LEVEL_10, 1, &[], false),
        (LEVEL_11, 0, &[], false),
        (LEVEL_11, 1, &resent, false),
    ] {
        let mut log = at_level(level, Echo::new(), SMALL);
        let who = opened(log.open(1));
        log.command(who, 1, 0, b"one");
        let outcome = log.send(Kind::CommandBatch, who, 1, received, bytes);
        let case = format!("level {level}, received {received}, {} bytes", bytes.len());
        assert_eq!(log.reply(who, 1).is_none(), is_released, "{case}");
        assert_eq!(outcome == Outcome::None, is_released, "{case}");
        assert_eq!(log.state.service().seen().count, 1, "{case}");
    }
}
