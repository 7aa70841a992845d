//! Profiles: what a disconnected edge may do. Both sides agree on the profile as part of an assignment.
//!
//! # Invariants
//!
//! * With a lease, the cluster waits for the lease, the clock drift and a margin before it takes over.

use super::token::{Epoch, Side};
use quorate_base::types::Nanos;

/// The margin between the end of a lease and a failover. A replaced leader may extend the lease for
/// [`FORMER_NS`](super::FORMER_NS) after its successor starts counting, and modules get a second to exit.
const LEASE_SPARE_NS: u64 = 15 * Nanos::SECOND;
/// The two clocks may also differ by one part in this many of the lease.
const LEASE_DRIFT: u64 = 1_000;
const _: () = assert!(LEASE_SPARE_NS > 3 * super::FORMER_NS);

/// What a disconnected edge may do, ordered from the least to the most permissive.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum Profile {
    /// A lease: the edge stops this many seconds after the cluster last heard it. The cluster takes over later.
    Strict(u16),
    /// The edge acts alone if it was the owner.
    Sticky,
    /// The edge acts alone, whoever was the owner.
    #[default]
    Seed,
}

impl Profile {
    /// The names, in the order of their numbers in a location's record.
    pub const NAMES: [&str; 3] = ["seed", "sticky", "strict"];
    const STICKY: u16 = 1;

    /// The profile of a location record, from its index in `NAMES` and its timeout.
    #[must_use]
    pub fn of(number: u8, timeout_ms: u32) -> Self {
        match number {
            0 => Self::Seed,
            1 => Self::Sticky,
            _ => Self::of_lease(timeout_ms / 1000),
        }
    }

    /// A lease lasts at least two seconds, because 0 and 1 encode the other profiles.
    fn of_lease(seconds: u32) -> Self {
        let seconds = u16::try_from(seconds).unwrap_or(u16::MAX);
        Self::Strict(seconds.max(Self::STICKY + 1))
    }

    /// The profile's name, without the lease length.
    #[must_use]
    pub const fn name(self) -> &'static str {
        let [seed, sticky, strict] = Self::NAMES;
        match self {
            Self::Seed => seed,
            Self::Sticky => sticky,
            Self::Strict(_) => strict,
        }
    }

    /// The encoding in an assignment: in the log, on the wire and on the edge's disk.
    #[must_use]
    pub const fn number(self) -> u16 {
        match self {
            Self::Seed => 0,
            Self::Sticky => Self::STICKY,
            Self::Strict(seconds) => seconds,
        }
    }

    /// The inverse of `number`.
    #[must_use]
    pub const fn numbered(number: u16) -> Self {
        match number {
            0 => Self::Seed,
            Self::STICKY => Self::Sticky,
            seconds => Self::Strict(seconds),
        }
    }

    /// Whether a disconnected edge acts alone. `had` means that it was the last assigned owner.
    #[must_use]
    pub const fn acts_alone(self, had: bool) -> bool {
        match self {
            Self::Seed => true,
            Self::Sticky => had,
            Self::Strict(_) => false,
        }
    }

    /// How long the edge may continue after the cluster last heard it. `None` if there is no limit.
    #[must_use]
    pub const fn lease_ns(self) -> Option<u64> {
        match self {
            Self::Strict(seconds) => Some(seconds as u64 * Nanos::SECOND),
            Self::Seed | Self::Sticky => None,
        }
    }

    /// The minimum silence before a failover, by which time the lease has ended. 0 without a lease.
    #[must_use]
    pub const fn silence_ns(self) -> u64 {
        match self.lease_ns() {
            Some(lease) => lease + lease / LEASE_DRIFT + LEASE_SPARE_NS,
            None => 0,
        }
    }

    /// The profile for which the cluster waits longer. It applies while the edge may follow either one.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        if other.silence_ns() > self.silence_ns() { other } else { self }
    }
}

/// An assignment of a location, which both sides persist.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Assignment {
    /// The assignment's number.
    pub epoch: Epoch,
    /// The side that owns the location.
    pub owner: Side,
    /// What the edge may do while disconnected.
    pub profile: Profile,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn profiles_round_trip_and_sort_by_permissiveness() {
        for number in 0..=u16::MAX {
            assert_eq!(Profile::numbered(number).number(), number);
        }
        let all = [Profile::of(2, 0), Profile::of(2, 10_000), Profile::of(2, u32::MAX)];
        assert_eq!(all.map(Profile::number), [2, 10, u16::MAX]);
        let rising = [all[0], all[1], all[2], Profile::of(1, 10_000), Profile::of(0, 10_000)];
        assert!(rising.is_sorted(), "{rising:?}");
    }

    #[test]
    fn the_group_waits_for_longer_than_any_lease() {
        for seconds in [10, 3600, u16::MAX] {
            let profile = Profile::Strict(seconds);
            let lease = profile.lease_ns().expect("it ends");
            assert!(profile.silence_ns() >= lease + lease / LEASE_DRIFT + 10 * Nanos::SECOND);
        }
        assert_eq!((Profile::Seed.silence_ns(), Profile::Sticky.lease_ns()), (0, None));
    }
}
