//! Keeps a node waiting for an operator after it has found another history serving.
//!
//! That history's silence does not end the wait, because a restart or a broken link looks the same
//! as an operator who has stopped it.

use crate::output::Record;
use quorate_base::generations::Wait;
use quorate_base::types::{Leadership, Nanos};

const STORE_AGAIN_NS: u64 = 10 * Nanos::SECOND;

#[derive(Debug)]
pub(crate) struct Waiting {
    wait: Option<Wait>,
    /// A leader of the node's own history ends the wait only from this time on.
    until: Nanos,
    /// The leadership in the stored wait.
    stored: Option<Leadership>,
    store_at: Nanos,
}

impl Waiting {
    pub(crate) fn new(wait: Option<Wait>) -> Self {
        Self { wait, until: Nanos(0), stored: wait.map(|it| it.own), store_at: Nanos(0) }
    }

    pub(crate) const fn get(&self) -> Option<Wait> {
        self.wait
    }

    pub(crate) const fn begin(&mut self, wait: Wait, until: Nanos) {
        self.wait = Some(wait);
        self.until = until;
    }

    /// Ends a wait that no longer applies. Returns the record to store, if any.
    pub(crate) fn tick(&mut self, now: Nanos, own: Leadership, follows: bool) -> Option<Record> {
        let applies =
            |wait: &Wait| wait.own.generation == own.generation && !(follows && now >= self.until);
        self.wait = self.wait.filter(applies).map(|wait| Wait { own, ..wait });
        (self.wait.map(|wait| wait.own) != self.stored && now >= self.store_at).then(|| {
            self.store_at = now.plus(STORE_AGAIN_NS);
            Record::Wait(self.wait)
        })
    }

    pub(crate) fn on_stored(&mut self, wait: Option<Wait>) {
        self.stored = wait.map(|wait| wait.own);
        self.store_at = Nanos(0);
    }
}
