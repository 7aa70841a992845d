//! Counts the entries that a data structure moves or visits, so that a test can bound one step.

use core::cell::Cell;

thread_local! {
    static WORK: Cell<usize> = const { Cell::new(0) };
}

pub(crate) fn add(entries: usize) {
    WORK.set(WORK.get() + entries);
}

pub(crate) fn of(step: impl FnOnce()) -> usize {
    WORK.set(0);
    step();
    WORK.get()
}
