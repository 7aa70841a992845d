//! Faults that wait for their moment. A handoff takes milliseconds, and random faults are seconds apart.
//! They also end each other's outages before both sides have acted alone.

use super::nemesis::Fault;
use super::world::{EdgeWorld, Event};
use quorate_base::types::Nanos;

/// One random fault in this many begins a split.
const SPLIT_EVERY: u64 = 10;
/// A split lasts between one timeout and this many. A guard fences an edge after the second.
const SPLIT_TIMEOUTS_MAX: u64 = 4;
/// The longest time from a moment to its fault, ns.
const DELAY_NS_MAX: u64 = 30 * Nanos::MILLISECOND;

/// A moment at which a fault is most likely to show a bug.
#[derive(Clone, Copy)]
pub(super) enum Moment {
    /// A step of a handoff is committed, and neither the followers nor the edge know it yet.
    Assigned,
    /// A guard has accepted a higher token than ever before.
    TokenRose,
    /// A guard has refused the cluster, so the edge acts alone.
    ClusterRefused,
}

impl Moment {
    /// The kinds of fault that may follow, and the share of such moments that one follows, in percent.
    const fn faults(self) -> (&'static [&'static str], u64) {
        match self {
            Self::Assigned => (&["election", "leader-dies", "link-reset", "edge-power-off"], 25),
            Self::TokenRose => (&["guard-restart"], 50),
            Self::ClusterRefused => (&["edge-power-off", "edge-stands-still"], 50),
        }
    }
}

impl EdgeWorld {
    /// May inject a fault right after this moment.
    pub(super) fn aim(&mut self, moment: Moment, site: usize) {
        let (kinds, percent) = moment.faults();
        if self.calm || !self.plan.has_aimed_faults() || self.random.below(100) >= percent {
            return;
        }
        let kind = kinds[self.random.below(kinds.len() as u64) as usize];
        let at = self.now.plus(self.random.below(DELAY_NS_MAX));
        let lasts_ns = match moment {
            Moment::ClusterRefused => self.sites[site].split_until.since(self.now),
            Moment::Assigned | Moment::TokenRose => self.random.below(Nanos::SECOND),
        };
        self.inject(kind, site, at, lasts_ns);
    }

    /// May cut a location's path for several timeouts. No other fault's end restores it before.
    pub(super) fn draw_split(&mut self, site: usize) {
        if !self.plan.has_aimed_faults()
            || self.sites[site].split_until > self.now
            || self.random.below(SPLIT_EVERY) > 0
        {
            return;
        }
        let timeout_ns = u64::from(self.plan.timeout_ms) * Nanos::MILLISECOND;
        let lasts_ns = timeout_ns + self.random.below((SPLIT_TIMEOUTS_MAX - 1) * timeout_ns);
        let until = self.now.plus(lasts_ns);
        self.strike(Fault::Path(site, [false; 2], false));
        self.sites[site].split_until = until;
        self.schedule(until, Event::Fault(Fault::Path(site, [true; 2], false)));
    }
}
