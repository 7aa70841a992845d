//! The time after a venue has accepted a mass cancel, from feature level 9.
//!
//! The venue then cancels the orders one by one, and each can trade until its turn. No message marks
//! the end, so a killed session stays connected until the reports have stopped.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::fix::session::dialling::initiator::Initiator;
use crate::service::IdentityName;
use quorate_base::types::Timestamp;

const QUIET_TIME: Duration = Duration::from_secs(5);
const TIME_MAX: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(in crate::fix::session) struct Sweep {
    accepted_at: Timestamp,
    reported_at: Timestamp,
}

impl Sweep {
    fn ends_at(self) -> Timestamp {
        (self.reported_at + QUIET_TIME).min(self.accepted_at + TIME_MAX)
    }
}

impl Initiator {
    pub(in crate::fix::session) fn start_sweep(&mut self, name: IdentityName, now: Timestamp) {
        self.sweeps.insert(name, Sweep { accepted_at: now, reported_at: now });
    }

    /// An ExecutionReport has arrived.
    pub(in crate::fix::session) fn extend_sweep(&mut self, name: IdentityName, now: Timestamp) {
        if self.sweep_ends_at(name, now).is_some() {
            self.sweeps.update(&name, |sweep| sweep.reported_at = now);
        }
    }

    /// A new command inherits a sweep only while its reports still arrive.
    pub(in crate::fix::session) fn forget_finished_sweep(
        &mut self,
        name: IdentityName,
        now: Timestamp,
    ) {
        if self.sweeps.get(&name).is_some_and(|sweep| sweep.ends_at() <= now) {
            self.sweeps.remove(&name);
        }
    }

    /// Returns the sweep unless the service's count of all orders is better evidence.
    fn deciding_sweep(&self, name: IdentityName) -> Option<Sweep> {
        let sweep = *self.sweeps.get(&name)?;
        (!self.is_counted(name) || self.is_unreconciled(name)).then_some(sweep)
    }

    pub(in crate::fix::session) fn is_only_accepted(&self, name: IdentityName) -> bool {
        self.deciding_sweep(name).is_some()
    }

    /// Until when further reports are expected, if that is after `now`.
    pub(in crate::fix::session) fn sweep_ends_at(
        &self,
        name: IdentityName,
        now: Timestamp,
    ) -> Option<Timestamp> {
        self.deciding_sweep(name).map(Sweep::ends_at).filter(|&time| now < time)
    }
}
