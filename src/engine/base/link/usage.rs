//! How much of each limit is in use. The core writes it, and the control thread reads it.

use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;

use crate::frame::capacity::LimitId;

#[derive(Debug, Default)]
pub struct Usage([AtomicU64; LimitId::COUNT]);

impl Usage {
    pub fn set(&self, id: LimitId, used: u64) {
        self.0[id.index()].store(used, Relaxed);
    }

    pub fn get(&self, id: LimitId) -> u64 {
        self.0[id.index()].load(Relaxed)
    }
}
