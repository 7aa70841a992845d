use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use quorate::testing::{Cause, Rng, Simulation};

use super::venue::{Command, FEED, Report, Venue};
use crate::{first, second};

#[test]
fn runs_reach_every_fault_and_every_client() {
    let replies = Rc::new(RefCell::new(BTreeSet::new()));
    let seen = Rc::clone(&replies);
    let summary = Simulation::new(Venue::default)
        .workload(|rng| Command::Place(rng.range(0..10) * 20))
        .step_invariant(move |_, step| {
            seen.borrow_mut().extend(step.result().unwrap_or_default());
            step.result().is_ok() || step.published::<Report>(FEED) == [Report::Refused]
        })
        .run(0..6)
        .unwrap();
    assert_eq!(Vec::from_iter(replies.take()), ["", "alice", "bob"]);
    let it = &summary;
    let counts = [
        it.rejected,
        it.timers,
        it.messages,
        it.expired_sessions,
        it.crashes,
        it.partitions,
        it.snapshots,
        it.snapshot_transfers,
    ];
    assert!(it.applied > 1000 && !counts.contains(&0), "{summary:?}");
}

#[test]
fn cluster_upgrades_from_an_old_build_or_an_old_version() {
    use second::Command::{Freeze, Hold, Open, Transfer};
    let simulation = Simulation::new(second::Ledger::default).workload(|rng| {
        let (account, amount) = (rng.range(0..20), rng.range(0..50));
        match rng.range(0..30) {
            0 => Freeze { account },
            1..10 => Open { account, balance: 500 },
            10..20 => Hold { account, amount, millis: 500 },
            _ => Transfer { from: account, to: rng.range(0..20), amount },
        }
    });
    assert!(simulation.run([1, 3]).unwrap().upgrades > 0);
    assert!(simulation.upgrade_from(first::Ledger::default).run([0, 2]).unwrap().upgrades > 0);
}

#[test]
fn timer_that_fails_an_hour_later_is_found() {
    let failure = Simulation::new(Venue::default)
        .workload(|_| Command::Announce(40_000))
        .run([0])
        .unwrap_err();
    assert_eq!(failure.cause, Cause::Timer, "{failure}");
}

#[test]
fn longest_commands_and_long_replies_pass() {
    let echo = |rng: &mut Rng| Command::Echo("x".repeat(if rng.one_in(20) { 7997 } else { 1 }));
    Simulation::new(Venue::default).workload(echo).run([0]).unwrap();
}

#[test]
fn useless_workload_fails() {
    let venue = || Simulation::new(Venue::default);
    for (simulation, detail) in [
        (venue(), "no workload"),
        (venue().workload(|_| Command::Place(0)), "no command took effect"),
        (venue().workload(|_| Command::Echo("x".repeat(7998))), "8001 bytes"),
    ] {
        let failure = simulation.run([0]).unwrap_err();
        assert!(failure.cause == Cause::Workload && failure.detail.contains(detail), "{failure}");
    }
}

#[test]
fn random_ranges_include_exactly_their_bounds() {
    let mut rng = Rng::new(1);
    let drawn: BTreeSet<_> =
        (0..100).flat_map(|_| [rng.range(3..5), rng.range(7..=8), rng.range(u64::MAX..)]).collect();
    assert_eq!(Vec::from_iter(drawn), [3, 4, 7, 8, u64::MAX]);
    assert_ne!(rng.range(..), rng.range(..));
}
