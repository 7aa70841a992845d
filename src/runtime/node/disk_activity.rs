//! What the sync and segment allocator threads report for the status.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64};

#[derive(Debug, Default)]
pub(crate) struct DiskActivity {
    /// Whether `io_uring` is enabled and works.
    pub(crate) io_uring: AtomicBool,
    /// Why it is not used.
    pub(crate) fallback: OnceLock<String>,
    pub(crate) io_uring_batches: AtomicU64,
    pub(crate) recycled_segments: AtomicU64,
}
