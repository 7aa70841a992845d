//! The results of calls, and the keys of events.

use super::*;
use quorate_base::frame::capacity::LimitId;
use quorate_base::frame::held_calls::Decision;
use quorate_base::frame::levels::{LEVEL_5, LEVEL_6, LEVEL_7, LEVEL_8};
use quorate_base::frame::payload::TermStart;
use quorate_base::generations;
use quorate_base::link::EventKey;
use quorate_base::types::{Generation, GroupId, NodeId};

/// Emits `emit`, and fails at `no`, `full` and `long`. It counts all other commands.
#[derive(Default)]
struct Caller(u64);

impl Service for Caller {
    fn name(&self) -> &'static str {
        "caller"
    }
    fn apply(
        &mut self,
        cx: &Context<'_>,
        bytes: &[u8],
        _: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        match bytes {
            b"emit" => return cx.emit(bytes).map(drop),
            b"no" => return cx.emit(bytes).and(Err(Rejection(7))),
            b"full" => return cx.emit(bytes).and(Err(Rejection::TIMERS_FULL)),
            b"keyed" => return cx.emit_with_key(77, bytes).map(drop),
            b"timers" => return [3, 1].into_iter().try_for_each(|id| cx.schedule(id, cx.time)),
            b"long" => return Err(Rejection::MESSAGE_TOO_LONG),
            _ => self.0 += 1,
        }
        Ok(())
    }
    /// Emits as many events as the timer's id says.
    fn timer(&mut self, cx: &Context<'_>, id: u64) -> Result<(), Rejection> {
        (0..id).try_for_each(|_| cx.emit(&[id as u8]).map(drop))
    }
    fn begin(&mut self) {}
    fn keep(&mut self) {}
    fn roll_back(&mut self) {}
    fn query(&self, _: &[u8], _: &mut Reply<'_>) -> Result<(), Rejection> {
        Ok(())
    }
    fn snapshot(&self, writer: &mut dyn std::io::Write) -> std::io::Result<()> {
        writer.write_all(&self.0.to_le_bytes())
    }
    fn restore(&mut self, reader: &mut dyn std::io::Read) -> std::io::Result<()> {
        [self.0] = crate::service::image::read_words(reader)?;
        Ok(())
    }
    fn state_hash(&self) -> u64 {
        self.0
    }
}

impl Log<Caller> {
    fn with_events(level: u64, count: u64) -> Self {
        let mut log = Self::new(Caller::default(), SessionLimits::default());
        log.term(1, level);
        log.emit(count);
        log
    }
    fn term(&mut self, generation: u64, level: u64) {
        let start = TermStart {
            generation: generation.into(),
            base: 0.into(),
            service_version: 1.into(),
            leader: 0.into(),
            reserved: (level as u16).into(),
        };
        self.entry(Kind::TermStart, start.as_bytes());
    }
    fn emit(&mut self, count: u64) {
        let who = opened(self.open(self.state.sequence().0));
        (1..=count).for_each(|number| _ = self.command(who, number, number - 1, b"emit"));
    }
    fn result(&mut self, number: u64, command: &[u8]) {
        self.entry(Kind::EventCursor, &[&[0; 8], &number.to_le_bytes(), command].concat());
    }
    fn waiting(&self) -> BTreeMap<u64, EventKey> {
        let (effects, mut after) = (self.state.effects(), 0);
        let events = std::iter::from_fn(|| {
            let (number, key, _) = effects.outbox.event_after(after, GroupId(1))?;
            after = number;
            Some((number, key))
        });
        events.collect()
    }
    fn restored(&self) -> Self {
        let mut other = Self::new(Caller::default(), SessionLimits::default());
        other.state.restore(&mut &self.snapshot()[..]).unwrap();
        other
    }
}

#[test]
fn service_gets_one_result_for_an_event_in_any_order_and_across_a_snapshot() {
    let mut log = Log::with_events(LEVEL_6, 5);
    for number in [4, 2, 4, 0, 6] {
        log.result(number, b"paid");
    }
    let mut log = log.restored();
    assert_eq!(log.waiting().into_keys().collect::<Vec<_>>(), [1, 3, 5]);
    log.result(2, b"paid");
    log.result(1, b"paid");
    assert_eq!((log.state.service().0, log.state.effects().outbox.cursor()), (3, 2));

    let mut log = Log::with_events(LEVEL_5, 1);
    log.result(1, b"paid");
    assert_eq!((log.state.service().0, log.waiting().len()), (0, 1));
}

#[test]
fn result_that_meets_a_limit_leaves_its_event_unfinished() {
    let mut log = Log::with_events(LEVEL_6, 3);
    let before = (log.waiting(), log.state.effects().outbox.state_hash());
    log.result(2, b"full");
    assert_eq!((log.waiting(), log.state.effects().outbox.state_hash()), before);
    log.result(2, b"no");
    log.result(3, b"emit");
    assert_eq!(log.waiting().into_keys().collect::<Vec<_>>(), [1, 4]);
    assert_eq!(log.state.effects().outbox.rejected_results(), Some((2, 2, Rejection(7))));
}

#[test]
fn result_that_can_never_be_applied_finishes_its_event() {
    let mut log = Log::with_events(LEVEL_6, 2);
    log.result(1, b"long");
    assert_eq!(log.waiting().into_keys().collect::<Vec<_>>(), [2]);
    let rejected = log.state.effects().outbox.rejected_results();
    assert_eq!(rejected, Some((1, 1, Rejection::MESSAGE_TOO_LONG)));
}

#[test]
fn key_survives_an_upgrade_and_a_restore_and_a_reused_number_gets_another() {
    let mut log = Log::with_events(LEVEL_5, 1);
    let old = log.restored().waiting()[&1];
    log.term(1, LEVEL_6);
    log.emit(1);
    let (mut same, mut recovered) = (log.restored(), log.restored());
    recovered.term(2, LEVEL_6);
    for log in [&mut log, &mut same, &mut recovered] {
        log.emit(1);
    }
    let (keys, others) = (log.waiting(), recovered.waiting());
    assert_eq!(keys, same.waiting());
    assert_eq!([others[&1], others[&2]], [old, keys[&2]]);
    assert_ne!(others[&3], keys[&3]);
}

fn second_generation(random: u32) -> u64 {
    Generation { counter: 2, random }.to_u64()
}

#[test]
fn calls_after_a_restore_are_held_until_an_operator_decides() {
    let held = |log: &Log<Caller>| -> Vec<u64> {
        log.waiting().into_keys().filter(|it| log.state.effects().outbox.is_held(*it)).collect()
    };
    let mut log = Log::with_events(LEVEL_7, 2);
    log.term(second_generation(generations::restored(Timestamp(0), 5)), 0);
    log.emit(2);
    let who = opened(log.open(99));
    log.command(who, 1, 0, b"keyed");
    log.command(who, 2, 0, b"no");
    let mut log = log.restored();
    assert_eq!(held(&log), [1, 2, 3, 4]);
    assert_eq!(log.waiting()[&5].to_u128(), 77);
    for decision in [Decision::Release { first: 2, last: 2 }, Decision::Drop { first: 2, last: 3 }]
    {
        log.entry(Kind::GroupSetting, decision.record().as_bytes());
    }
    log.result(1, b"paid");
    log.emit(1);
    assert_eq!(held(&log.restored()), [4, 6]);
    log.entry(Kind::GroupSetting, Decision::EndHold.record().as_bytes());
    log.emit(1);
    assert_eq!(log.restored().waiting().into_keys().collect::<Vec<_>>(), [2, 4, 5, 6, 7]);
    assert_eq!(log.state.effects().outbox.held(), 0);
}

#[test]
fn failover_designated_primary_and_lower_level_hold_nothing() {
    for (level, generation) in [
        (LEVEL_7, 1),
        (LEVEL_7, second_generation(generations::automatic(NodeId(0), 5))),
        (LEVEL_6, second_generation(generations::restored(Timestamp(0), 5))),
    ] {
        let mut log = Log::with_events(level, 1);
        log.term(generation, 0);
        assert!(!log.state.effects().outbox.is_holding(), "{level} {generation}");
    }
}

#[test]
fn timer_that_finds_the_queue_full_keeps_its_time_and_its_turn() {
    let limits = StateLimits { events_max: 4, ..StateLimits::default() };
    let mut log = Log::new(Caller::default(), SessionLimits::default());
    log.state = State::new(Caller::default(), limits);
    log.term(1, LEVEL_7);
    log.emit(3);
    let who = opened(log.open(99));
    log.command(who, 1, 0, b"timers");
    let timers = [3, 1].map(|id| log.state.effects().timers.pending(id).unwrap());
    let fire = |log: &mut Log<Caller>| {
        timers.map(|timer| {
            let image = log.snapshot();
            log.state.restore(&mut &image[..]).unwrap();
            log.entry(Kind::Timer, [timer.id, timer.schedule].map(u64::to_le_bytes).as_flattened())
        })
    };
    assert_eq!(fire(&mut log), [Outcome::None; 2]);
    assert_eq!(log.state.effects().timers.first(), Some(timers[0]));
    assert!(log.state.timer_awaits_room(timers[0]));
    (1..=3).for_each(|number| log.result(number, b"paid"));
    assert!(!log.state.timer_awaits_room(timers[0]));
    assert_eq!(fire(&mut log), [Outcome::TimerFired; 2]);
}

#[test]
fn limit_on_events_rises_from_level_8_and_is_in_snapshots() {
    let limits = StateLimits { sessions: SMALL, events_max: 2, ..StateLimits::default() };
    for (level, expected) in [(LEVEL_7, 2), (LEVEL_8, 3)] {
        let mut log = Log { state: State::new(Caller::default(), limits), time: 1000 };
        log.term(1, level);
        log.entry(Kind::GroupSetting, LimitId::EVENTS.entry(3).as_bytes());
        log.emit(4);
        let image = log.snapshot();
        let mut copy = State::new(Caller::default(), limits);
        copy.restore(&mut &image[..]).unwrap();
        let events = copy.capacity(LimitId::EVENTS).unwrap();
        assert_eq!((events.limit, events.used), (expected, Some(expected)));
        assert_eq!(copy.state_hash(), log.state.state_hash());

        let mut small = State::new(Caller::default(), limits);
        small.fix_room(64, |_| None);
        let refusal = small.restore(&mut &image[..]).err().map(|error| error.to_string());
        let names_key = refusal.map(|text| text.ends_with("capacity.events_max = 3 or more"));
        assert_eq!(names_key, (level == LEVEL_8).then_some(true));
    }
}
