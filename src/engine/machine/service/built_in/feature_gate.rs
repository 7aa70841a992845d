//! Coordinates a new command form of a built-in service with the releases that the members run.

use core::sync::atomic::{AtomicBool, Ordering};

/// Flags shared by a service and the control thread of its node.
///
/// They are not replicated state. Queries may read them; the result of a command must not depend
/// on them.
#[derive(Debug, Default)]
pub struct FeatureGate {
    open: AtomicBool,
    used: AtomicBool,
}

impl FeatureGate {
    /// The cluster feature level that the gate stands for.
    pub const LEVEL: u64 = quorate_base::frame::levels::SERVICE_LEVEL;

    /// Whether clients may send the new form: every member understands it, or it is in the log.
    pub fn is_open(&self) -> bool {
        self.open.load(Ordering::Relaxed) || self.is_used()
    }

    /// Records whether every member understands the new form.
    pub fn set_open(&self, open: bool) {
        self.open.store(open, Ordering::Relaxed);
    }

    /// Whether this node has applied a command of the new form since it started.
    pub fn is_used(&self) -> bool {
        self.used.load(Ordering::Relaxed)
    }

    pub(crate) fn mark_used(&self) {
        self.used.store(true, Ordering::Relaxed);
    }
}
