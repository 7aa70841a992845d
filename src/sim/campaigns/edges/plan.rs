//! The parameters of an edge simulation run.

use quorate_base::prng::Prng;
use quorate_machine::service::hash::Fingerprint;

/// A planted bug or broken assumption, which proves that the checkers detect it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EdgeFlaw {
    /// Modules report that they have stopped, but stop two seconds later.
    StopsLate,
    /// An edge's disk loses synced writes.
    DiskForgets,
    /// Guards forget their highest token when they restart.
    GuardForgets,
    /// The cluster takes over before an edge can detect that it is disconnected.
    TimeoutShort,
    /// A new leader decides ownership before it has applied the log.
    DecidesEarly,
    /// No incident is recorded when both sides were active.
    TellsNothing,
    /// Edge clocks run at a third of their speed, so leases last too long.
    ClockSlow,
    /// An edge does not restart the modules that have missed a reload.
    MissesReload,
    /// The leader regards every edge as ready.
    AssumesCode,
}

impl EdgeFlaw {
    /// Every flaw, with its name and the checkers that may detect it.
    pub const ALL: &[(Self, &'static str, &'static [&'static str])] = &[
        (Self::StopsLate, "stops-late", &["two_in_charge", "edge_refused"]),
        (Self::DiskForgets, "disk-forgets", &["edge_refused", "one_token", "liveness"]),
        (Self::GuardForgets, "guard-forgets", &["guard_went_back"]),
        (Self::TimeoutShort, "timeout-short", &["edge_refused"]),
        (Self::DecidesEarly, "decides-early", &["off_the_record", "two_in_charge", "edge_refused"]),
        (Self::TellsNothing, "tells-nothing", &["no_incident"]),
        (Self::ClockSlow, "clock-slow", &["strict_double", "edge_refused", "liveness"]),
        (Self::MissesReload, "misses-reload", &["stale_code"]),
        (Self::AssumesCode, "assumes-code", &["given_without_code", "left_without_code"]),
    ];

    /// Looks a flaw up by name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().find(|(_, other, _)| *other == name).map(|(flaw, ..)| *flaw)
    }
}

/// The parameters of one run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EdgePlan {
    /// Seeds all random choices of the run.
    pub seed: u64,
    /// The number of locations, each with an edge.
    pub locations: usize,
    /// The number of guards per location. With 0, the devices accept every action.
    pub guards: usize,
    /// Whether the cluster takes over from a silent edge.
    pub failover: bool,
    /// The failover timeout, ms.
    pub timeout_ms: u32,
    /// What a disconnected edge may do: the profile's number in a location record.
    pub profile: u8,
    /// Whether the cluster, instead of the edge, gets a location that neither side owns.
    pub literal: bool,
    /// The duration of the fault phase, in seconds. With 0, only scripted faults occur.
    pub faults_s: u64,
    /// The planted flaw, if any.
    pub flaw: Option<EdgeFlaw>,
}

impl EdgePlan {
    /// Draws the plan of a seed.
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        let mut random = Prng::new(seed ^ 0x4544_4745);
        Self {
            seed,
            locations: 1 + random.below(2) as usize,
            guards: random.below(3) as usize,
            failover: random.below(8) != 0,
            timeout_ms: 10_000 + random.below(10_000) as u32,
            faults_s: 30 + random.below(90),
            profile: random.below(3) as u8,
            literal: random.below(4) == 0,
            flaw: None,
        }
    }

    /// Whether a phase with releases follows. A flaw of the handoff must be found without it.
    pub(super) fn has_releases(&self) -> bool {
        matches!(self.flaw, None | Some(EdgeFlaw::MissesReload | EdgeFlaw::AssumesCode))
            && self.faults_s > 0
            && self.below("releases", 4) == 0
    }

    /// Whether supervisors run the modules. The planted flaws need the simpler ones.
    pub(super) fn has_supervisors(&self) -> bool {
        self.flaw.is_none() && self.faults_s > 0 && self.below("supervisors", 2) == 0
    }

    /// Whether the edges stay away at the end. Supervised modules would blur the time of the takeover.
    pub(super) fn has_absence(&self) -> bool {
        self.flaw.is_none()
            && self.faults_s > 0
            && !self.has_supervisors()
            && self.below("absence", 2) == 0
    }

    /// Whether some faults wait for a critical moment, and some outages outlast all timeouts.
    pub(super) fn has_aimed_faults(&self) -> bool {
        self.below("aimed-faults", 3) > 0
    }

    /// A number that depends only on the seed and `name`.
    pub(super) fn below(&self, name: &str, bound: u64) -> u64 {
        Prng::new(Fingerprint::new(self.seed).bytes(name.as_bytes()).finish()).below(bound)
    }

    /// A plan with one location, one guard and no random faults.
    #[must_use]
    pub const fn calm() -> Self {
        Self {
            seed: 1,
            locations: 1,
            guards: 1,
            failover: true,
            timeout_ms: 20_000,
            profile: 0,
            literal: false,
            faults_s: 0,
            flaw: None,
        }
    }
}
