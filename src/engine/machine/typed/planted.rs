//! The planted bugs of the collections. A collection gets no settings, so they are in a thread-local
//! variable. Without the simulator that is empty, and every question is a constant `false`.

use core::cell::Cell;

use quorate_base::mutants::{Mutant, Mutants};

thread_local! {
    static PLANTED: Cell<Mutants> = const { Cell::new(Mutants::NONE) };
}

/// Replaces the bugs of all collections on this thread.
pub fn plant(mutants: Mutants) {
    PLANTED.set(mutants);
}

/// Ask it only off the hot path, because the benchmarks are built with the simulator.
#[inline(always)]
pub(super) fn is_planted(mutant: Mutant) -> bool {
    PLANTED.get().has(mutant)
}
