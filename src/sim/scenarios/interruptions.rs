//! A forced recovery and the discards that follow it, with a crash at every disk operation.

use super::{MS, Script};
use crate::check::Violation;
use crate::faults::interruptions::{INTERRUPTED_STATES, Interrupt, Interruptions};
use crate::world::coverage::Coverage;
use quorate_base::prng::Prng;

/// Node 2 lags and is forced, so nodes 0 and 1 must discard entries. They return in a random order.
fn recover_and_discard(changes: u64) -> Result<Coverage, Violation> {
    let mut script = Script::of(3);
    (script.plan.chaos_ns, script.plan.clients, script.plan.commands) = (3_600_000 * MS, 1, 80);
    let mut stage = script.serving();
    stage.isolate(2);
    stage.run(50)?;
    *stage.world.faults.interruptions.lend() = Interruptions::new(changes);
    stage.world.faults.interruptions.lend().set(Interrupt::After(changes));
    // This varies the order of the returns, and whether a node discards its whole log.
    stage.world.nemesis.random = Prng::new(changes);
    stage.world.lose_all_but(2);
    Ok(stage.end()?.outcome.coverage)
}

#[test]
fn recovery_and_discard_survive_a_crash_at_every_step() {
    let mut total = Coverage::default();
    for changes in 0.. {
        let coverage = recover_and_discard(changes);
        let coverage = coverage.unwrap_or_else(|broken| panic!("change {changes}: {broken:?}"));
        total.add(&coverage);
        if INTERRUPTED_STATES.iter().all(|step| coverage.of(step) == 0) {
            break;
        }
    }
    let counts = INTERRUPTED_STATES.map(|step| (step, total.of(step)));
    assert!(counts.iter().all(|(_, count)| *count > 0), "{counts:?}");
}
