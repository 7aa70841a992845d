//! Wake-ups between threads.

use std::sync::Arc;

/// Wakes a thread that may be sleeping. This is cheap if it is awake; callers limit the rate.
pub trait Wake: Send + Sync + core::fmt::Debug {
    /// Wakes the thread.
    fn wake(&self);
}

/// A waker that does nothing, for tests and for threads that never sleep.
#[derive(Clone, Copy, Debug)]
pub struct NoWake;

impl Wake for NoWake {
    fn wake(&self) {}
}

/// The threads that the core wakes.
#[derive(Clone, Debug)]
pub struct CoreWakers {
    /// Woken when the control thread has a new notification.
    pub control: Arc<dyn Wake>,
    /// Woken when the sync thread has new log bytes or a truncation request.
    pub sync: Arc<dyn Wake>,
}

#[cfg(feature = "mio")]
impl Wake for mio::Waker {
    fn wake(&self) {
        // This fails only if the eventfd counter is full, and then the poll is already awake.
        let _ = Self::wake(self);
    }
}
