//! What an edge may do while it cannot hear its group, as both sides have agreed to it with an assignment.

use super::token::{Epoch, Side};
use crate::types::Nanos;

/// Behind the end of an edge's lease, before the group takes over, ns: a leader that was replaced may have prolonged it for
/// [`FORMER_NS`](super::FORMER_NS) after its successor began to count, and modules have a second to end.
const LEASE_SPARE_NS: u64 = 15 * Nanos::SECOND;
/// Two clocks may differ by a thousandth of a lease besides.
const LEASE_DRIFT: u64 = 1_000;
const _: () = assert!(LEASE_SPARE_NS > 3 * super::FORMER_NS);

/// What an edge may do by itself. The later ones allow more.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum Profile {
    /// It goes on for so many seconds after the group has last heard it, and stops. The group takes over later than that.
    Strict(u16),
    /// It is in charge by itself if it had the location.
    Sticky,
    /// It is in charge by itself.
    #[default]
    Seed,
}

impl Profile {
    /// The names, in the order of their numbers in a location's record.
    pub const NAMES: [&str; 3] = ["seed", "sticky", "strict"];
    const STICKY: u16 = 1;

    /// As a location's record has it: the number of its name, and the time-out, ms.
    #[must_use]
    pub fn of(number: u8, timeout_ms: u32) -> Self {
        match number {
            0 => Self::Seed,
            1 => Self::Sticky,
            _ => Self::of_lease(timeout_ms / 1000),
        }
    }

    /// A lease is never so short that it would be taken for another number.
    fn of_lease(seconds: u32) -> Self {
        let seconds = u16::try_from(seconds).unwrap_or(u16::MAX);
        Self::Strict(seconds.max(Self::STICKY + 1))
    }

    /// Its name, without how long a lease is.
    #[must_use]
    pub const fn name(self) -> &'static str {
        let [seed, sticky, strict] = Self::NAMES;
        match self {
            Self::Seed => seed,
            Self::Sticky => sticky,
            Self::Strict(_) => strict,
        }
    }

    /// As an assignment has it, in the log, on the link and on the edge's disk.
    #[must_use]
    pub const fn number(self) -> u16 {
        match self {
            Self::Seed => 0,
            Self::Sticky => Self::STICKY,
            Self::Strict(seconds) => seconds,
        }
    }

    /// The one with this number.
    #[must_use]
    pub const fn numbered(number: u16) -> Self {
        match number {
            0 => Self::Seed,
            Self::STICKY => Self::Sticky,
            seconds => Self::Strict(seconds),
        }
    }

    /// Whether an edge that does not hear the group is in charge by itself. `had`: the last assignment was its own.
    #[must_use]
    pub const fn acts_alone(self, had: bool) -> bool {
        match self {
            Self::Seed => true,
            Self::Sticky => had,
            Self::Strict(_) => false,
        }
    }

    /// How long the edge goes on with what it was given after the group has last heard it, ns. None: that does not end.
    #[must_use]
    pub const fn lease_ns(self) -> Option<u64> {
        match self {
            Self::Strict(seconds) => Some(seconds as u64 * Nanos::SECOND),
            Self::Seed | Self::Sticky => None,
        }
    }

    /// How long the edge must be silent at least before the group takes over, ns: by then it has stopped, if it is to.
    #[must_use]
    pub const fn silence_ns(self) -> u64 {
        match self.lease_ns() {
            Some(lease) => lease + lease / LEASE_DRIFT + LEASE_SPARE_NS,
            None => 0,
        }
    }

    /// What the group goes by while the edge may go by this one or by that: the one for which it waits longer.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        if other.silence_ns() > self.silence_ns() { other } else { self }
    }
}

/// What both sides write down.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Assignment {
    /// Its number.
    pub epoch: Epoch,
    /// Who has the location.
    pub owner: Side,
    /// What the edge may do while it cannot hear the group.
    pub profile: Profile,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_is_its_number_and_the_one_that_allows_more_is_higher() {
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
