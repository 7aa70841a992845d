//! The time by which retention measures ages. One wrong wall clock must not delete a node's history.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use quorate_base::types::Timestamp;

/// The control thread's last time that the voters' clocks confirm. Until then 0, so that nothing is old.
#[derive(Clone, Debug, Default)]
pub(crate) struct CheckedTime(Arc<AtomicU64>);

impl CheckedTime {
    pub(crate) fn set(&self, time: Timestamp) {
        self.0.store(time.0, Relaxed);
    }

    pub(crate) fn get(&self) -> Timestamp {
        Timestamp(self.0.load(Relaxed))
    }
}
