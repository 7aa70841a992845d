//! Tests of the simulator's determinism, and of remote observers.

use super::*;
use quorate_base::types::Nanos;

#[test]
fn same_seed_produces_the_same_run() {
    let short = (0..4).map(|seed| Plan::draw_short(seed, None));
    for plan in short.chain([Plan::draw(0, None)]) {
        let (first, second) = (run(&plan, false), run(&plan, true));
        assert_eq!(first.trace_hash, second.trace_hash);
        assert_eq!((first.events, first.commands), (second.events, second.commands));
    }
}

#[test]
fn wiring_error_in_the_constants_is_found() {
    let mut plan = Plan::fixed(0, 3);
    assert!(run(&plan, false).violation.is_none());
    plan.mutant = Some(quorate_base::mutants::Mutant::OwnMemberFirst);
    let (_, violation) = run(&plan, false).violation.expect("the nodes refuse each other");
    assert_eq!(violation.checker, "liveness");
}

/// Runs three voters and two observers without faults. `far` is the observers' extra delay and loss.
fn with_observers(far: (u64, u64)) -> Outcome {
    let mut plan = Plan::fixed(0, 5);
    plan.observers = vec![false, false, false, true, true];
    plan.far = far;
    plan.commands = 1200;
    (plan.delay_ns, plan.sync_ns, plan.think_ns) =
        ((50_000, 50_000), 100_000, 3 * Nanos::MILLISECOND);
    (plan.chaos_ns, plan.fault_gap_ns) = (5 * Nanos::SECOND, 1_000 * Nanos::SECOND);
    run(&plan, false)
}

#[test]
fn remote_observers_do_not_slow_clients_and_lag_little() {
    let near = with_observers((0, 0));
    let far = with_observers((80 * Nanos::MILLISECOND, 10_000));
    for outcome in [&near, &far] {
        assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
        assert!(outcome.coverage.of("observer-follows") > 0);
        assert!(outcome.pace.answers > 1000, "{outcome:?}");
    }
    // Mean and worst client latency stay within a tenth of those with nearby observers.
    let mean = |outcome: &Outcome| outcome.pace.waited_ns / outcome.pace.answers;
    assert!(mean(&far) <= mean(&near) * 11 / 10, "{} and {} ns", mean(&far), mean(&near));
    assert!(far.pace.longest_wait_ns <= near.pace.longest_wait_ns * 11 / 10 + Nanos::MILLISECOND);
    // The lag is one one-way delay plus a round trip per retransmission, and below three of those.
    let way = 80 * Nanos::MILLISECOND;
    assert!(near.pace.observer_lag_ns < way / 2, "{}", near.pace.observer_lag_ns);
    assert!(
        far.pace.observer_lag_ns >= way && far.pace.observer_lag_ns < 7 * way,
        "{}",
        far.pace.observer_lag_ns
    );
}
