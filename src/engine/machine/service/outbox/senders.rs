//! Counts the unfinished events of each sender, so that a leader can share the queue between them.

use crate::service::growing_index::GrowingIndex;
use quorate_base::types::SessionId;

/// Snapshots do not store the senders, so their events count for nobody.
pub(super) const UNKNOWN: SessionId = SessionId(u64::MAX);

#[derive(Clone, Debug)]
pub(super) struct Senders(GrowingIndex);

impl Senders {
    pub(super) fn new(events_max: usize) -> Self {
        let mut senders = Self(GrowingIndex::new());
        senders.reserve(events_max);
        senders
    }

    pub(super) fn reserve(&mut self, events_max: usize) {
        self.0.reserve(events_max);
    }

    pub(super) fn count(&self, sender: SessionId) -> u32 {
        self.0.get(sender.0).unwrap_or(0)
    }

    pub(super) fn add(&mut self, sender: SessionId) {
        if sender != UNKNOWN {
            self.0.set(sender.0, self.count(sender) + 1);
        }
    }

    pub(super) fn remove(&mut self, sender: SessionId) {
        match self.count(sender) {
            0 => {}
            1 => _ = self.0.remove(sender.0),
            count => self.0.set(sender.0, count - 1),
        }
    }
}
