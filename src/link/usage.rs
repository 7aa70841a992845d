//! How much of each limit is in use. The core writes it, and the control thread reads it.

use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;

use crate::frame::capacity::LimitId;

#[derive(Debug, Default)]
pub(crate) struct Usage([AtomicU64; LimitId::COUNT]);

impl Usage {
    pub(crate) fn set(&self, id: LimitId, used: u64) {
        self.0[id.index()].store(used, Relaxed);
    }

    #[cfg(feature = "io")]
    pub(crate) fn get(&self, id: LimitId) -> u64 {
        self.0[id.index()].load(Relaxed)
    }
}
