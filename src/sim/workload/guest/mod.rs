//! Runs in which a user's service, the *guest*, replaces the ledger.
//!
//! The log, leadership and event checkers run as usual. `testing::Simulation` supplies the commands
//! and checks the service's results.

mod cluster;
mod requests;

use core::fmt;
use core::panic::AssertUnwindSafe;
use std::sync::Arc;

pub use self::cluster::{Cluster, Frame};
pub use self::requests::COMMAND_BYTES_MAX;
pub(crate) use self::requests::{Requests, unpadded};
use crate::campaigns::upgrade::NEW_VERSION;
use crate::faults::Fault;
use crate::features::{Feature, Overrides};
use crate::workload::load::Load;
use crate::world::plan::Plan;
use quorate_base::types::Nanos;
use quorate_machine::service::{IdentityName, Service};

/// The duration of the fault phase, ns. It leaves time for sessions to expire.
const CHAOS_NS: u64 = 3 * Nanos::SECOND;
/// The mean time between two requests of all clients together, ns.
const REQUEST_GAP_NS: u64 = 5 * Nanos::MILLISECOND;
/// The faults that change what a service sees, or how a node rebuilds its state.
const FAULTS: [Fault; 11] = [
    Fault::Crash,
    Fault::PowerLoss,
    Fault::Restart,
    Fault::Wipe,
    Fault::Pause,
    Fault::Partition,
    Fault::Isolate,
    Fault::OneWay,
    Fault::ClockStep,
    Fault::ClientDies,
    Fault::HandOver,
];

/// The features that a guest's runs draw. The others need the ledger, or are not about the service.
const FEATURES: [Feature; 3] = [Feature::Keys, Feature::CrashHints, Feature::Bursts];

/// Creates a service in its initial state.
pub type Build = Box<dyn Fn() -> Box<dyn Service> + Send + Sync>;

/// A user's service and its clients.
#[derive(Clone)]
pub struct Guest {
    /// The new build, and in a run with an upgrade the old one.
    builds: Arc<AssertUnwindSafe<(Build, Option<Build>)>>,
    /// The newest version of the new build.
    pub(crate) version: u32,
    /// The identity of each client.
    pub(crate) clients: Vec<Option<IdentityName>>,
}

impl Guest {
    #[must_use]
    pub fn new(new: Build, old: Option<Build>, clients: Vec<Option<IdentityName>>) -> Self {
        Self { version: new().version(), builds: Arc::new(AssertUnwindSafe((new, old))), clients }
    }

    pub(crate) fn instance(&self, build: u32) -> Box<dyn Service> {
        let (new, old) = &self.builds.0;
        old.as_ref().filter(|_| build < NEW_VERSION).unwrap_or(new)()
    }

    /// The timing of a short run, with frequent snapshots and the shortest session timeout.
    pub(crate) fn plan(self, seed: u64) -> Plan {
        let clients = self.clients.len();
        let nodes = Plan::without_features(seed).pick("nodes", &[3, 3, 3, 3, 5]);
        let mut overrides = Overrides::with(&[Feature::Short, Feature::Effects]).nodes(nodes);
        overrides.without =
            Feature::ALL.iter().copied().filter(|it| !FEATURES.contains(it)).collect();
        let drawn = overrides.plan(seed);
        let mut plan = Plan {
            clients,
            commands: u32::MAX.into(),
            think_ns: REQUEST_GAP_NS * clients as u64,
            in_flight: 4,
            load: Load::default(),
            command_bytes_max: requests::PADDING_BYTES_MAX,
            loss: drawn.loss.min(20_000),
            session_timeout_ns: Nanos::SECOND,
            chaos_ns: CHAOS_NS,
            fault_gap_ns: 200 * Nanos::MILLISECOND,
            hand_over_gap_ns: 2 * Nanos::SECOND,
            retention_bytes: 32 * 1024,
            upgrade: self.builds.0.1.is_some(),
            guest: Some(self),
            ..drawn
        };
        plan.only(&FAULTS);
        plan
    }
}

impl PartialEq for Guest {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.builds, &other.builds)
    }
}

impl Eq for Guest {}

impl fmt::Debug for Guest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Guest").field("clients", &self.clients).finish_non_exhaustive()
    }
}
