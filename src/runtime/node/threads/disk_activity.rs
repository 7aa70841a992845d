//! What the sync and segment allocator threads report for the status.

use std::sync::atomic::AtomicU64;
use std::sync::{Mutex, MutexGuard, PoisonError};

#[derive(Debug, Default)]
pub(crate) struct DiskActivity {
    pub(crate) recycled_segments: AtomicU64,
    /// The number of the newest request for a trial write, and of the newest that a sync has answered.
    pub(crate) probes_asked: AtomicU64,
    pub(crate) probes_done: AtomicU64,
    allocation: Mutex<Allocation>,
}

/// What the segment allocator knows about the file system.
#[derive(Debug, Default)]
pub(crate) struct Allocation {
    pub(crate) free_inodes: Option<u64>,
    /// Why the last attempt to allocate a segment failed, even if a later one succeeded.
    pub(crate) error: Option<String>,
}

impl DiskActivity {
    pub(crate) fn allocation(&self) -> MutexGuard<'_, Allocation> {
        self.allocation.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
