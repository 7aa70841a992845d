use super::*;
use quorate_base::types::Sequence;

const MS: u64 = Nanos::MILLISECOND;

/// A leader whose entry N ends at position N, and whose follower 2 is always the late one.
struct Leader {
    waits: Waits,
    opening: Opening,
    /// Collects the windows instead of `waits`, if it is set.
    held: Option<Vec<Window>>,
    progress: Progress,
    leads: bool,
    now: Nanos,
    slow: Vec<SlowBatch>,
}

impl Leader {
    fn new() -> Self {
        let mut progress = Progress::default();
        progress.voters[1] = 3;
        let mut leader = Self {
            waits: Waits::default(),
            opening: Opening::default(),
            held: None,
            progress,
            leads: true,
            now: Nanos(MS),
            slow: Vec::new(),
        };
        leader.quick([0; 3], MS);
        leader
    }

    /// A cycle of `ns` after which these entries are appended, durable and applied. Then it idles.
    fn cycle(
        &mut self,
        [tail, durable, applied]: [u64; 3],
        ns: u64,
        idle_ns: u64,
        (cycle, run_queue_ns): (LastCycle, u64),
    ) {
        let applied_before = self.progress.applied_sequence;
        let cycle =
            LastCycle { began: self.now, ended: self.now.plus(ns), applied_before, ..cycle };
        self.progress = Progress {
            tail: Position(tail),
            tail_sequence: tail,
            durable: Position(durable),
            stored: Position(durable),
            commit: Position(applied),
            applied_sequence: applied,
            ..self.progress
        };
        self.now = cycle.ended.plus(idle_ns);
        if self.opening.is_due(self.now) {
            let progress = self.leads.then_some(self.progress);
            let window = Window { opening: self.opening, cycle, progress };
            match &mut self.held {
                Some(held) => held.push(window),
                None => self.waits.digest(&[window], run_queue_ns, &mut |it| self.slow.push(it)),
            }
            self.opening.advance(&cycle, self.now, applied, self.leads);
        }
    }

    fn quick(&mut self, entries: [u64; 3], idle_ns: u64) {
        self.cycle(entries, 1_000, idle_ns, applying(0, 0, 0));
    }

    /// The first entry, the cause and the milliseconds of each slow batch.
    fn found(&self) -> Vec<(u64, Cause, u64)> {
        self.slow.iter().map(|it| (it.first, it.cause(), it.longest_ns() / MS)).collect()
    }
}

fn applying(entry: u64, ns: u64, run_queue_ns: u64) -> (LastCycle, u64) {
    let slowest = Step { first: Sequence(entry), last: Sequence(entry), ns };
    (LastCycle { slowest, ..LastCycle::default() }, run_queue_ns)
}

#[test]
fn sleep_between_quick_entries_is_no_wait() {
    let mut leader = Leader::new();
    for entry in 1..10 {
        leader.quick([entry, entry - 1, entry - 1], entry * 30_000);
        leader.quick([entry; 3], 900 * MS);
    }
    assert_eq!(leader.found(), []);
}

#[test]
fn wait_is_divided_between_the_disk_and_the_followers() {
    let mut leader = Leader::new();
    leader.quick([1, 0, 0], 30 * MS);
    leader.quick([1, 1, 0], 2 * MS);
    leader.quick([2, 1, 1], 2 * MS);
    leader.quick([2, 2, 1], 50 * MS);
    leader.quick([2, 2, 2], MS);
    assert_eq!(leader.found(), [(1, Cause::Disk, 32), (2, Cause::Followers, 52)]);
    let SlowBatch { durable_ns, quorum_ns, followers, .. } = leader.slow[1];
    assert_eq!((durable_ns / MS, quorum_ns / MS, &followers[..2]), (2, 52, &[3, 0][..]));
}

#[test]
fn slow_command_is_blamed_for_later_entries_and_not_for_earlier_ones() {
    let mut leader = Leader::new();
    leader.quick([2, 2, 0], MS / 5);
    leader.quick([2, 2, 1], 0);
    leader.cycle([2; 3], 80 * MS, 0, applying(2, 80 * MS, 50 * MS));
    // The followers now apply the slow entry.
    leader.quick([3, 3, 2], 10 * MS);
    leader.quick([4, 4, 2], 70 * MS);
    leader.quick([4; 3], MS);
    let command = Cause::Command;
    assert_eq!(leader.found(), [(2, command, 80), (3, command, 160), (4, command, 70)]);
    assert!(leader.slow.iter().all(|it| it.slow_entries == [2, 2]));
    assert_eq!(leader.slow[1].measured_ns() / MS, 80, "its time in the socket is only a bound");
}

#[test]
fn cpu_is_blamed_only_if_nothing_else_was_missing() {
    let mut leader = Leader::new();
    leader.cycle([1; 3], 9 * MS, 50 * MS, applying(1, 9 * MS, 9 * MS));
    leader.quick([2, 1, 1], 20 * MS);
    leader.cycle([2; 3], 1_000, 50 * MS, applying(2, 0, 19 * MS));
    for _ in 0..20 {
        leader.cycle([3, 2, 2], 5 * MS, 0, applying(0, 0, 5 * MS));
    }
    leader.quick([3; 3], MS);
    assert_eq!(leader.found(), [(1, Cause::Cpu, 9), (2, Cause::Cpu, 20), (3, Cause::Disk, 100)]);
}

#[test]
fn lost_leadership_and_the_election_are_both_recorded() {
    let mut leader = Leader::new();
    leader.quick([1, 1, 0], 150 * MS);
    leader.quick([1, 1, 0], MS / 5);
    leader.leads = false;
    leader.quick([1, 1, 0], 400 * MS);
    leader.leads = true;
    leader.quick([2, 1, 0], 3 * MS);
    leader.quick([2; 3], MS);
    assert_eq!(leader.found(), [(1, Cause::Followers, 150), (1, Cause::Election, 403)]);
    assert_eq!(leader.slow[0].applied_ns, SlowBatch::UNREACHED);
}

#[test]
fn long_wait_under_load_keeps_every_entry_in_few_batches() {
    let mut leader = Leader::new();
    for entry in 1..=20_000 {
        leader.quick([entry, entry - 1, 0], MS / 5);
    }
    leader.quick([20_000; 3], MS);
    assert!(leader.slow.len() < BATCHES_MAX);
    leader.slow.dedup_by(|next, kept| kept.absorb(next));
    assert_eq!((leader.found(), leader.slow[0].last), (vec![(1, Cause::Followers, 4020)], 20_000));
}

#[test]
fn wait_for_a_cpu_goes_to_the_longest_pause_and_not_to_a_command_that_ran() {
    let mut leader = Leader::new();
    leader.held = Some(Vec::new());
    let running = LastCycle { ran_ns: 20 * MS, ..applying(1, 20 * MS, 0).0 };
    leader.cycle([1; 3], 20 * MS, MS, (running, 0));
    leader.quick([2, 1, 1], 3 * MS);
    leader.quick([2; 3], MS);
    leader.cycle([3; 3], 9 * MS, MS, applying(3, 9 * MS, 0));
    leader.waits.digest(&leader.held.take().unwrap(), 9 * MS, &mut |it| leader.slow.push(it));
    assert_eq!(leader.found(), [(1, Cause::Command, 20), (2, Cause::Disk, 3), (3, Cause::Cpu, 9)]);
}

#[test]
fn lost_windows_are_counted_and_invent_no_wait() {
    let mut leader = Leader::new();
    leader.quick([1, 0, 0], MS / 5);
    leader.held = Some(Vec::new());
    leader.quick([1; 3], 500 * MS);
    leader.held = None;
    leader.quick([2; 3], MS);
    assert_eq!((leader.found(), leader.waits.missed), (vec![], 1));
}

#[test]
fn cycle_that_is_full_of_quick_entries_is_a_backlog() {
    let mut leader = Leader::new();
    leader.cycle([30; 3], 9 * MS, MS, applying(7, MS / 3, MS));
    assert_eq!(leader.found(), [(1, Cause::Backlog, 9)]);
}
