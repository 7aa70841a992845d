//! A cluster whose standby site can take over without the newest entries.

use core::ops::Deref;

use crate::testing::Harness;
use crate::typed::Machine;
use quorate_base::frame::levels::LEVEL_5;

type Entry<M> = Box<dyn Fn(&mut Harness<M>)>;

pub(super) struct Lossy<M> {
    harness: Harness<M>,
    log: Vec<Entry<M>>,
    /// The entries that no take-over loses.
    replicated: usize,
}

impl<M: Machine + Clone + Default + 'static> Lossy<M> {
    pub(super) fn new() -> Self {
        Self { harness: Harness::at_level(M::default(), LEVEL_5), log: Vec::new(), replicated: 0 }
    }

    pub(super) fn apply<T>(&mut self, entry: impl Fn(&mut Harness<M>) -> T + 'static) -> T {
        let result = entry(&mut self.harness);
        self.log.push(Box::new(move |harness| drop(entry(harness))));
        result
    }

    pub(super) fn replicate(&mut self) {
        self.replicated = self.log.len();
    }

    pub(super) fn take_over(&mut self, lost: usize) {
        let now = self.harness.now();
        self.log.truncate(self.log.len().saturating_sub(lost).max(self.replicated));
        self.harness = Harness::at_level(M::default(), LEVEL_5);
        self.log.iter().for_each(|entry| entry(&mut self.harness));
        self.apply(move |harness| harness.advance_to(now).unwrap());
        self.apply(|harness| harness.start_term(true));
        self.replicate();
    }
}

impl<M> Deref for Lossy<M> {
    type Target = Harness<M>;

    fn deref(&self) -> &Harness<M> {
        &self.harness
    }
}
