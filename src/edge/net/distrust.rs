//! Remembers the edges and location clients that have rejected this node's certificate. They hang up
//! before they name their location, so only their addresses are known.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate_base::types::Nanos;

const PEERS_MAX: usize = 16;
/// An edge tries again at least twice in this time.
const REMEMBERED_NS: u64 = 10 * Nanos::SECOND;

#[derive(Debug, Default)]
pub(crate) struct Distrust(Mutex<BTreeMap<IpAddr, Nanos>>);

impl Distrust {
    pub(super) fn record(&self, now: Nanos, peer: IpAddr) {
        let mut peers = self.recent(now);
        if peers.len() < PEERS_MAX {
            peers.insert(peer, now.plus(REMEMBERED_NS));
        }
    }

    pub(crate) fn peers(&self, now: Nanos) -> Vec<IpAddr> {
        self.recent(now).keys().copied().collect()
    }

    fn recent(&self, now: Nanos) -> MutexGuard<'_, BTreeMap<IpAddr, Nanos>> {
        let mut peers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        peers.retain(|_, until| now < *until);
        peers
    }
}
