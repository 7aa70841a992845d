use super::costs::Costs;
use super::kinds::{Column, Columns};
use super::pipeline::{Limits, Pipeline};
use super::*;
use quorate_base::frame::keyed::KeyItem;
use quorate_base::types::Position;
use quorate_machine::service::Echo;
use zerocopy::IntoBytes;

const MS: u64 = Nanos::MILLISECOND;
const CANCEL: u64 = 1;
const REPORT: u64 = 2;

/// A controller whose service takes 1 ms on average. Session `n + 1` has channel `n`.
struct Rig {
    admission: Admission,
    applied: Sequence,
    tail: Sequence,
}

impl Rig {
    fn new(sessions: u32) -> Self {
        let mut admission = Admission::new(sessions as usize, Mutants::default());
        for n in 0..sessions {
            admission.on_channel_opened(ChannelIndex(n), SessionId(u64::from(n) + 1));
        }
        (1..=8).for_each(|entry| _ = admission.on_applied(Sequence(entry), MS, &[], true));
        let mut rig = Self { admission, applied: Sequence(8), tail: Sequence(8) };
        rig.cycle();
        rig
    }

    /// A controller that has timed nothing, and sleeps.
    fn asleep() -> Self {
        let admission = Admission::new(1, Mutants::default());
        Self { admission, applied: Sequence(8), tail: Sequence(8) }
    }

    fn cycle(&mut self) {
        self.admission.on_cycle(Nanos(0), self.log());
    }

    fn must_wake(&mut self, kind: u64, depth: u64) -> bool {
        self.admission.must_wake(CommandKind(kind), self.tail, depth)
    }

    /// Wakes the controller to time one command, and lets it fall asleep again.
    fn time(&mut self, kind: u64, ns: u64) {
        self.admission.wake(Nanos(0), self.log(), 1);
        assert_eq!(self.offer(0, &[kind]), Ok(1));
        self.cycle();
        assert!(self.admission.is_active());
        self.apply(ns);
        self.admission.anybody.forget_mean();
        self.cycle();
        assert!(!self.admission.is_active());
    }

    fn log(&self) -> LogView {
        LogView {
            applied: self.applied,
            last: self.tail,
            commit: Position(0),
            tail: Position(0),
            has_commands: true,
        }
    }

    /// Appends as many of these kinds as are allowed.
    fn offer(&mut self, channel: u32, kinds: &[u64]) -> Result<u64, Wait> {
        let kinds = kinds.iter().map(|kind| CommandKind(*kind));
        let count = self.admission.allow(ChannelIndex(channel), self.tail, kinds, false)?;
        self.tail.0 += count;
        self.admission.on_appended(ChannelIndex(channel), count, self.tail);
        Ok(count)
    }

    /// Applies the whole log, in `ns` for each entry.
    fn apply(&mut self, ns: u64) {
        self.applied = self.tail;
        self.admission.settle(self.applied, ns);
    }

    fn join(&mut self, channel: u32) {
        self.admission.on_waiting(ChannelIndex(channel), Wait::OthersFirst);
    }

    /// Gives the next turn, to one command of its session's cost. That session then waits again.
    fn turn(&mut self, costs_ns: &[u64]) -> usize {
        let channel = self.admission.begin_turn(self.tail).unwrap().0 as u32 - 1;
        assert_eq!(self.offer(channel, &[CANCEL]), Ok(1));
        self.admission.end_turn();
        self.apply(costs_ns[channel as usize]);
        self.join(channel);
        channel as usize
    }

    /// Serves sessions that always have a command of their cost. Returns the time that each got.
    fn saturate(&mut self, costs_ns: &[u64], total_ns: u64) -> Vec<u64> {
        let mut used = vec![0; costs_ns.len()];
        (0..costs_ns.len() as u32).for_each(|channel| self.join(channel));
        while used.iter().sum::<u64>() < total_ns {
            let channel = self.turn(costs_ns);
            used[channel] += costs_ns[channel];
        }
        used
    }

    /// Puts commands into the log that pass no rule.
    fn force(&mut self, channel: u32, count: u64) {
        for _ in 0..count {
            self.admission.allowed.clear();
            self.admission.allowed.push(self.admission.columns.find(CommandKind(CANCEL)));
            self.tail = self.tail.next();
            self.admission.on_appended(ChannelIndex(channel), 1, self.tail);
        }
    }

    /// The turns of other sessions before the next one of `channel`.
    fn turns_before(&mut self, channel: usize, costs_ns: &[u64]) -> usize {
        self.join(channel as u32);
        (0..10_000).position(|_| self.turn(costs_ns) == channel).unwrap()
    }
}

#[test]
fn each_wait_has_its_reason() {
    let mut rig = Rig::new(3);
    assert_eq!(rig.offer(0, &[CANCEL; 9]), Ok(4));
    assert_eq!(rig.offer(0, &[CANCEL]), Err(Wait::SlowStart));
    rig.apply(0);
    assert_eq!(rig.offer(0, &[REPORT; 9]), Ok(4));
    assert_eq!(rig.offer(0, &[REPORT]), Err(Wait::KindFull));
    rig.force(1, 20);
    assert_eq!(rig.offer(2, &[CANCEL]), Err(Wait::WindowFull));
    rig.join(2);
    assert_eq!(rig.admission.begin_turn(rig.tail), None);
    rig.apply(MS);
    assert_eq!(rig.offer(0, &[CANCEL]), Err(Wait::OthersFirst));
    assert_eq!(rig.admission.begin_turn(rig.tail), Some(SessionId(3)));
}

#[test]
fn turn_lets_only_its_own_session_pass_a_full_window() {
    let mut rig = Rig::new(3);
    rig.join(0);
    assert_eq!(rig.admission.begin_turn(rig.tail), Some(SessionId(1)));
    rig.force(2, 20);
    assert_eq!(rig.offer(1, &[CANCEL]), Err(Wait::WindowFull));
    assert_eq!(rig.offer(0, &[CANCEL]), Ok(1));
}

#[test]
fn session_whose_kind_is_full_gets_no_turn_until_a_command_is_timed() {
    let mut rig = Rig::new(1);
    rig.force(0, 1);
    rig.admission.on_waiting(ChannelIndex(0), Wait::KindFull);
    assert_eq!(rig.admission.begin_turn(rig.tail), None);
    rig.apply(MS);
    assert_eq!(rig.admission.begin_turn(rig.tail), Some(SessionId(1)));
}

#[test]
fn commands_that_must_leave_their_channel_pass_a_full_window() {
    let mut rig = Rig::new(2);
    rig.force(1, 20);
    let kinds = [CommandKind(CANCEL); 9].into_iter();
    assert_eq!(rig.admission.allow(ChannelIndex(0), rig.tail, kinds, true), Ok(1));
}

#[test]
fn entries_of_the_engine_take_room_and_expiries_take_none() {
    let mut rig = Rig::new(1);
    for _ in 0..20 {
        rig.admission.on_expiry_appended(rig.tail);
        rig.tail = rig.tail.next();
    }
    assert_eq!(rig.offer(0, &[CANCEL]), Ok(1));
    rig.tail.0 += 20;
    assert_eq!(rig.offer(0, &[CANCEL]), Err(Wait::WindowFull));
}

#[test]
fn log_with_more_entries_than_can_be_booked_closes_the_window_until_it_is_applied() {
    let mut rig = Rig::new(1);
    rig.tail.0 += BOOKED_MAX as u64 + 5;
    rig.force(0, 3);
    assert_eq!(rig.admission.booked.len(), BOOKED_MAX);
    assert_eq!(rig.offer(0, &[CANCEL]), Err(Wait::WindowFull));
    rig.apply(MS);
    assert_eq!(rig.offer(0, &[CANCEL; 9]), Ok(4));
}

#[test]
fn busy_sessions_get_equal_time_whatever_their_commands_cost() {
    for costs_ns in [&[MS / 100, MS, 10 * MS][..], &[MS, 50 * MS], &[MS, 50 * MS, 50 * MS]] {
        let sessions = costs_ns.len() as u32;
        let used = Rig::new(sessions).saturate(costs_ns, u64::from(sessions) * 2000 * MS);
        assert!(used.iter().all(|ns| (1900 * MS..2100 * MS).contains(ns)), "{used:?}");
    }
}

#[test]
fn debt_lapses_after_one_round_and_the_time_of_the_last_command() {
    let costs_ns = [&[2 * MS; 40][..], &[300 * MS]].concat();
    let mut rig = Rig::new(41);
    rig.saturate(&costs_ns[..40], 1000 * MS);
    for _ in 0..6 {
        let waited_ms = 2 * rig.turns_before(40, &costs_ns);
        // Sessions that are level go in any order, which may add one command of each.
        assert!(waited_ms <= 40 * 5 + 300 + 40 * 2, "{waited_ms}");
    }
}

#[test]
fn many_slow_sessions_leave_the_others_half_of_their_share() {
    let costs_ns = [[MS; 10], [100 * MS; 10]].concat();
    let used = Rig::new(20).saturate(&costs_ns, 40_000 * MS);
    assert!(used.iter().all(|ns| *ns >= 950 * MS), "{used:?}");
}

#[test]
fn quiet_session_goes_first_but_only_for_its_credit() {
    let mut rig = Rig::new(3);
    rig.saturate(&[MS, MS], 1000 * MS);
    rig.join(2);
    let first = (0..100).take_while(|_| rig.turn(&[MS; 3]) == 2).count();
    assert!((24..=26).contains(&first), "{first}");
}

#[test]
fn time_that_nobody_else_wanted_is_not_held_against_a_session() {
    let mut rig = Rig::new(2);
    for _ in 0..1000 {
        rig.force(0, 1);
        rig.apply(MS);
        rig.cycle();
    }
    assert_eq!(rig.saturate(&[MS, MS], 20 * MS), [10 * MS, 10 * MS]);
}

#[test]
fn slow_backlog_that_has_entered_at_once_costs_its_session_only_a_few_turns() {
    let mut rig = Rig::new(3);
    rig.saturate(&[MS, MS], 100 * MS);
    rig.force(2, 250);
    rig.apply(5 * MS);
    let turns = rig.turns_before(2, &[MS; 3]);
    assert!((1..30).contains(&turns), "{turns}");
}

#[test]
fn stream_of_new_sessions_does_not_starve_an_old_one() {
    let mut rig = Rig::new(2);
    rig.saturate(&[MS], 100 * MS);
    let is_old_served = (10..20).any(|session| {
        rig.admission.on_channel_opened(ChannelIndex(1), SessionId(session));
        rig.join(1);
        let next = rig.admission.begin_turn(rig.tail);
        rig.force(1, 1);
        rig.apply(MS);
        next == Some(SessionId(1))
    });
    assert!(is_old_served);
}

#[test]
fn very_slow_entry_covers_a_commit_and_leaves_room_for_others() {
    let mut rig = Rig::new(1);
    for _ in 0..2 {
        rig.force(0, 1);
        rig.apply(40 * MS);
    }
    rig.force(0, 1);
    let booked_ms =
        [0, 20, 500].map(|commit_ms| rig.admission.shares.booked_ns(commit_ms * MS) / MS);
    assert_eq!(booked_ms, [10, 30, 40]);
}

#[test]
fn next_session_of_a_channel_inherits_neither_its_place_nor_its_entries() {
    let mut rig = Rig::new(1);
    let mean_ns = rig.admission.limits.mean_ns;
    rig.force(0, 1);
    rig.join(0);
    assert_eq!(rig.admission.work_ns(rig.tail), mean_ns);
    rig.admission.on_channel_opened(ChannelIndex(0), SessionId(9));
    assert_eq!(rig.admission.work_ns(rig.tail), 0);
    assert_eq!(rig.admission.begin_turn(rig.tail), None);
    rig.force(0, 1);
    rig.admission.settle(Sequence(rig.tail.0 - 1), 8 * MS);
    assert_eq!(rig.admission.work_ns(rig.tail), mean_ns);
}

#[test]
fn other_sessions_vouch_for_a_kind_until_the_session_has_its_own_time() {
    let mut rig = Rig::new(2);
    rig.offer(1, &[REPORT]).unwrap();
    rig.offer(0, &[CANCEL; 4]).unwrap();
    rig.apply(0);
    assert_eq!(rig.offer(0, &[REPORT; 6]), Ok(6));
    rig.admission.settle(Sequence(rig.tail.0 - 5), 20 * MS);
    rig.admission.in_turn = Some(SessionId(1));
    assert_eq!(rig.offer(0, &[REPORT]), Err(Wait::KindFull));
}

#[test]
fn one_cheap_command_does_not_make_a_new_session_cheap() {
    let mut costs = Costs::default();
    costs.assume(2 * MS);
    costs.note(1, 0);
    costs.assume(9 * MS);
    assert_eq!(costs.entry_ns() / MS, 1);
    costs.note(1000, 0);
    assert_eq!(costs.entry_ns(), Nanos::MICROSECOND);
    costs.note(1, 2 * MS);
    assert_eq!(costs.entry_ns(), 2 * MS);
}

#[test]
fn session_that_mixes_slow_and_cheap_commands_stays_near_its_mean() {
    let mut costs = Costs::default();
    for entry in 0..1000 {
        costs.note(1, if entry % 10 == 0 { 2 * MS } else { 0 });
        assert!(entry < 10 || (MS / 10..=MS / 4).contains(&costs.entry_ns()), "{costs:?}");
    }
}

#[test]
fn one_long_gap_between_slow_commands_does_not_make_a_session_cheap() {
    let mut costs = Costs::default();
    for gap in [9, 9, 9, 9, 9, 9, 9, 9, 99] {
        costs.note(gap, 0);
        costs.note(1, 10 * MS);
    }
    assert!(costs.entry_ns() > MS / 3, "{costs:?}");
    costs.note(1000, 0);
    assert_eq!(costs.entry_ns(), Nanos::MICROSECOND);
}

#[test]
fn very_slow_entry_is_believed_when_it_recurs_and_is_soon_forgotten() {
    let mut costs = Costs::default();
    assert_eq!([(); 2].map(|()| costs.note(1, 900 * MS)), [10 * MS, 900 * MS]);
    assert_eq!(costs.entry_ns(), 900 * MS);
    costs.note(20, 0);
    assert!(costs.entry_ns() < MS, "{costs:?}");
}

#[test]
fn one_preempted_command_does_not_make_its_kind_slow() {
    let mut costs = Costs::default();
    let mut cost_after = |ns| {
        costs.note_kind(Column(1), ns);
        costs.kind_ns(Column(1)).unwrap()
    };
    assert_eq!([0, 50 * MS].map(&mut cost_after), [1000, 4000]);
    assert_eq!([50 * MS; 7].map(cost_after)[6], 50 * MS);
}

#[test]
fn one_quick_command_does_not_make_its_kind_cheap() {
    let mut costs = Costs::default();
    let cost_after = |ns| {
        costs.note_kind(Column(1), ns);
        costs.kind_ns(Column(1)).unwrap()
    };
    assert_eq!([32 * MS, 0, 0, 32 * MS].map(cost_after), [32 * MS, 8 * MS, 2 * MS, 8 * MS]);
}

#[test]
fn sample_wakes_the_controller_only_if_a_pipeline_of_its_kind_could_fill_the_window() {
    let mut rig = Rig::asleep();
    assert_eq!([9, 10].map(|depth| rig.must_wake(CANCEL, depth)), [false, true]);
    rig.time(CANCEL, 24 * Nanos::MICROSECOND);
    assert!(!rig.must_wake(CANCEL, 8192));
    rig.time(REPORT, 25 * Nanos::MICROSECOND);
    assert_eq!([399, 400].map(|depth| rig.must_wake(REPORT, depth)), [false, true]);
}

#[test]
fn first_samples_meet_every_place_of_runs_that_follow_each_other() {
    for count in [1, 2, 10, 256] {
        let places = (0..500).map(|run| first_sample(Sequence(run * count), count));
        let places: std::collections::BTreeSet<_> = places.collect();
        assert!(places.iter().copied().eq(0..count.min(31)), "{count}: {places:?}");
    }
}

#[test]
fn entries_before_a_suspect_take_no_room() {
    let mut rig = Rig::asleep();
    rig.tail.0 += 5000;
    rig.admission.wake(Nanos(0), rig.log(), 1);
    assert!(rig.admission.booked.is_empty());
    assert_eq!(rig.offer(0, &[REPORT; 9]), Ok(4));
}

#[test]
fn quick_kind_is_timed_anew_once_its_own_sample_has_been_slow() {
    let mut rig = Rig::asleep();
    rig.time(REPORT, 0);
    assert!(!rig.must_wake(REPORT, 250));
    let sample = rig.tail.next();
    let mut after_step = |entry, us| {
        let step = Step { first: entry, last: entry, ns: us * Nanos::MICROSECOND };
        rig.admission.on_applied(entry, step.ns, &[step], true);
        rig.must_wake(REPORT, 250)
    };
    assert!(!after_step(sample.next(), 900));
    assert!(!after_step(sample, 49));
    assert!(after_step(sample, 50));
    rig.admission.wake(Nanos(0), rig.log(), 1);
    assert_eq!(rig.offer(0, &[REPORT; 9]), Ok(4));
}

fn limits_at(ms: u64) -> Limits {
    Limits::new(Nanos(ms * MS), 100 * MS, 10 * MS)
}

/// Passes `count` commands through the log together, while more wait. Returns the room after them.
fn pass(pipeline: &mut Pipeline, at_ms: u64, count: usize) -> u64 {
    let columns = core::iter::repeat_n(Column(0), count);
    pipeline.note_booked(columns.clone(), limits_at(at_ms));
    pipeline.note_timed(columns, true, limits_at(at_ms));
    pipeline.start_room(limits_at(at_ms))
}

#[test]
fn slow_start_grows_with_a_timed_pipeline_and_not_with_single_commands() {
    let mut pipeline = Pipeline::default();
    assert!((0..500).all(|ms| pass(&mut pipeline, ms, 1) == 4));
    assert_eq!([4, 36].map(|count| pass(&mut pipeline, 500, count)), [36, 420]);
    pipeline.note_timed(core::iter::empty(), false, limits_at(500));
    assert_eq!(pipeline.start_room(limits_at(500)), 70);
}

#[test]
fn slow_start_lasts_only_while_the_session_uses_its_depth() {
    let mut pipeline = Pipeline::default();
    pass(&mut pipeline, 0, 36);
    assert!((1..10).all(|step| pass(&mut pipeline, 900 * step, 18) == 420));
    assert_eq!([9000, 9200].map(|ms| pass(&mut pipeline, ms, 1)), [420, 4]);
}

#[test]
fn timed_kind_may_fill_a_little_more_than_the_window() {
    let mut pipeline = Pipeline::default();
    pass(&mut pipeline, 0, 36);
    let room = |ns| pipeline.room([Column(1); 200].into_iter(), |_| Some(ns), limits_at(0));
    assert_eq!([1000, 5 * MS, 500 * MS].map(room), [Ok(200), Ok(26), Ok(4)]);
}

#[test]
fn new_kinds_that_prove_cheap_make_room_for_the_next_one() {
    let mut pipeline = Pipeline::default();
    pass(&mut pipeline, 0, 36);
    let room_after = |ns| {
        pipeline.note_new_kinds(1, ns);
        pipeline.room([Column(1); 200].into_iter(), |_| None, limits_at(0)).unwrap()
    };
    assert_eq!([0, 0, 0, 0, 5 * MS].map(room_after), [4, 16, 64, 100, 4]);
}

#[test]
fn kinds_that_differ_in_any_byte_get_columns_of_their_own() {
    let mut columns = Columns::default();
    let kinds =
        || (0..5).flat_map(|byte| (1..=12).map(move |value| CommandKind(value << (8 * byte))));
    let found: Vec<_> = kinds().map(|kind| columns.find(kind).0).collect();
    assert_eq!(found.iter().collect::<std::collections::BTreeSet<_>>().len(), 60);
    (0..1000).for_each(|kind| _ = columns.find(CommandKind(kind)));
    assert!(kinds().map(|kind| columns.find(kind).0).eq(found));
}

fn batch_kind(items: &[&[u8]]) -> CommandKind {
    let framed = items.iter().map(|item| [&(item.len() as u32).to_le_bytes(), *item].concat());
    let batch = framed.collect::<Vec<_>>().concat();
    CommandKind::of_batch(&Echo::new(), &batch[..batch.len().min(CommandKind::BYTES)], batch.len())
}

#[test]
fn batches_differ_by_their_first_command_and_their_size() {
    let kind = |variant, count| batch_kind(&vec![&[variant, 0][..]; count]);
    assert_eq!(kind(1, 100), kind(1, 150));
    assert_ne!(kind(1, 100), kind(2, 100));
    assert_ne!(kind(1, 100), kind(1, 2));
}

#[test]
fn keyed_command_has_the_kind_of_the_plain_one() {
    let key = KeyItem::new([7; 16], 0);
    for command in [&[][..], &[3], &[3; 500]] {
        assert_eq!(batch_kind(&[command, key.as_bytes()]), CommandKind::of(&Echo::new(), command));
    }
}
