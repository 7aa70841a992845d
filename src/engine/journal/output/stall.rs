//! Detects a full queue, which stops the core from applying entries. The store's own threads cannot
//! report it, because they may be blocked in a system call.

use std::sync::Arc;

use super::queue::Queue;
use quorate_base::types::Nanos;

/// The queue must be full for this long before it is reported, ns.
const STALL_NS: u64 = Nanos::SECOND;
/// The minimum interval between reports, ns.
const REPEAT_NS: u64 = 60 * Nanos::SECOND;

/// Watches a store's queue from a thread that does not use the store's files.
#[derive(Debug)]
pub struct StallWatch {
    queue: Arc<Queue>,
    /// Every poll from this time on has found the queue full.
    full_since: Option<Nanos>,
    quiet_until: Nanos,
}

impl StallWatch {
    pub(super) fn new(queue: Arc<Queue>) -> Self {
        Self { queue, full_since: None, quiet_until: Nanos(0) }
    }

    /// If a report is due, returns how long the queue has been full, ns.
    pub fn poll(&mut self, now: Nanos) -> Option<u64> {
        self.full_since = self.queue.is_full().then_some(self.full_since.unwrap_or(now));
        let full_ns = now.since(self.full_since?);
        if full_ns < STALL_NS || now < self.quiet_until {
            return None;
        }
        self.quiet_until = now.plus(REPEAT_NS);
        Some(full_ns)
    }
}
