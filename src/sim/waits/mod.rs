//! The table of waits: how long clients and members wait in drawn set-ups, in virtual time.
//!
//! A checker bounds a wait only in the situation that it was written for. The table compares every
//! change with the recorded figures in all set-ups, so that a rule which mends one case cannot harm
//! its neighbours unnoticed. `cargo waits` runs it, and `benches/waits` has the figures.

mod admission;
mod catch_up;
mod failover;
mod sites;
mod table;

use crate::faults::{Fault, Strike};
use crate::world::World;
use quorate_base::types::Nanos;

const MS: u64 = Nanos::MILLISECOND;

/// Plays the run until `end`. All safety checkers apply.
fn run_until(world: &mut World, end: Nanos) {
    while world.now < end {
        world.play().unwrap_or_else(|broken| panic!("seed {}: {broken:?}", world.plan.seed));
    }
}

const fn fault(fault: Fault, node: usize, lasts_ns: u64) -> Strike {
    Strike { fault, aimed: false, node, other: node, sides: 0, lasts_ns }
}
