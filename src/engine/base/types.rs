//! Identifiers, log positions and times, each with its own type.

use core::fmt;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        #[repr(transparent)]
        pub struct $name(pub $inner);

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), self.0)
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

number!(/// A Raft term. The first leader has term 1.
    Term(u32));
number!(/// An entry's number, like a Raft log index. The first entry is 1; padding repeats the number.
    Sequence(u64));
number!(/// A byte offset from the start of the log, including what retention has deleted.
    Position(u64));
number!(/// A member's id in its group. It is never reused for another machine.
    NodeId(u16));
number!(/// Increases whenever a node may have lost entries that it acknowledged.
    #[doc(hidden)]
    Incarnation(u32));
number!(/// The random id that a group gets when it is created.
    GroupId(u64));
number!(/// A client session's id: the sequence number of the entry that opened it.
    SessionId(u64));
number!(/// A client's own numbering of its commands, from 1.
    ClientSequence(u64));
number!(/// Running checksum of the log: the CRC-32C of the last frame, which started from the one before.
    #[doc(hidden)]
    Chain(u32));
number!(/// Counts cuts of a log, so that reports about bytes that are gone are recognised.
    #[doc(hidden)]
    CutEpoch(u32));
number!(/// A time on a monotonic clock, in nanoseconds.
    Nanos(u64));
number!(/// Cluster time in nanoseconds since the Unix epoch, as the leader recorded it in an entry.
    ///
    /// You can add or subtract a `Duration`, and subtract two timestamps. With the feature `io`, it
    /// converts to and from the standard library's system time.
    Timestamp(u64));

/// Identifies one history of a group. A forced recovery starts a new generation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct Generation {
    /// Increases with each forced recovery. It is compared first.
    pub counter: u32,
    /// Tells independent generations with the same counter apart. It is random after a bootstrap.
    /// After a forced recovery or a restore it grows with the time.
    pub random: u32,
}

impl Generation {
    /// The generation of a node that has given up a bootstrapped history.
    #[doc(hidden)]
    pub const ABANDONED: Self = Self { counter: 1, random: u32::MAX };

    /// The generation of a node that has given up this one for a history that it cannot join with
    /// its log. It never has a leader.
    #[doc(hidden)]
    #[must_use]
    pub fn abandoned(self) -> Self {
        Self { random: u32::MAX, ..self }.max(Self::ABANDONED)
    }
    #[doc(hidden)]
    #[must_use]
    pub fn is_abandoned(self) -> bool {
        self == self.abandoned()
    }
    /// Whether nodes with empty disks have bootstrapped this generation.
    #[doc(hidden)]
    #[must_use]
    pub fn is_first(self) -> bool {
        self.counter == 1 && !self.is_abandoned()
    }
    /// Whether an operator or a designated primary has forced this generation.
    #[doc(hidden)]
    #[must_use]
    pub fn is_forced(self) -> bool {
        self.counter > 1 && !self.is_abandoned() && !crate::generations::is_restored(self)
    }
    /// Whether a node in `other` can enter this generation. Two bootstrapped ones have no order.
    #[doc(hidden)]
    #[must_use]
    pub fn outranks(self, other: Self) -> bool {
        self.counter > 1 && !self.is_abandoned() && self > other
    }
    /// Returns the encoding used on disk and on the wire.
    #[must_use]
    pub const fn to_u64(self) -> u64 {
        ((self.counter as u64) << 32) | self.random as u64
    }
    /// The inverse of [`Generation::to_u64`].
    #[must_use]
    #[allow(clippy::cast_possible_truncation)] // the two halves are what is wanted
    pub const fn from_u64(word: u64) -> Self {
        Self { counter: (word >> 32) as u32, random: word as u32 }
    }
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:08x}", self.counter, self.random)
    }
}

/// A generation and a term, which together identify one leader. Terms are comparable only within a generation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct Leadership {
    /// The generation in which the election took place.
    pub generation: Generation,
    /// The term within that generation.
    pub term: Term,
}

impl fmt::Display for Leadership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.generation, self.term)
    }
}

impl Position {
    /// Returns the position `bytes` later. A log cannot overflow it before 16 EiB.
    #[inline]
    #[must_use]
    pub const fn plus(self, bytes: u64) -> Self {
        Self(self.0 + bytes)
    }
    /// Bytes from `earlier` to `self`.
    #[inline]
    #[must_use]
    pub const fn since(self, earlier: Self) -> u64 {
        self.0 - earlier.0
    }
    /// Start of the segment of `segment_bytes` (a power of two) that holds this position.
    #[inline]
    #[must_use]
    pub const fn segment_base(self, segment_bytes: u64) -> Self {
        Self(self.0 & !(segment_bytes - 1))
    }
}

impl Nanos {
    /// One microsecond.
    pub const MICROSECOND: u64 = 1_000;
    /// One millisecond.
    pub const MILLISECOND: u64 = 1_000_000;
    /// One second.
    pub const SECOND: u64 = 1_000_000_000;

    /// Returns the time `nanoseconds` later, saturating at the maximum.
    #[inline]
    #[must_use]
    pub const fn plus(self, nanoseconds: u64) -> Self {
        Self(self.0.saturating_add(nanoseconds))
    }
    /// Nanoseconds since `earlier`, 0 if that is later.
    #[inline]
    #[must_use]
    pub const fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl core::ops::Add<core::time::Duration> for Timestamp {
    type Output = Self;

    /// Saturates at the maximum.
    fn add(self, duration: core::time::Duration) -> Self {
        Self(self.0.saturating_add(duration.as_nanos().try_into().unwrap_or(u64::MAX)))
    }
}

impl core::ops::Sub<core::time::Duration> for Timestamp {
    type Output = Self;

    /// Saturates at the Unix epoch.
    fn sub(self, duration: core::time::Duration) -> Self {
        Self(self.0.saturating_sub(duration.as_nanos().try_into().unwrap_or(u64::MAX)))
    }
}

impl core::ops::Sub for Timestamp {
    type Output = core::time::Duration;

    /// The time since `earlier`, or zero if that is later.
    fn sub(self, earlier: Self) -> core::time::Duration {
        core::time::Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Sequence {
    /// The entry after this one.
    #[inline]
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

macro_rules! position_kind {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[doc(hidden)]
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
        #[repr(transparent)]
        pub struct $name(pub Position);

        impl $name {
            /// The bare position, where positions of different kinds must be compared.
            #[must_use]
            pub const fn position(self) -> Position {
                self.0
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

position_kind!(/// End of the contiguous bytes that arrived: for flow control only.
    Received);
position_kind!(/// End of the last frame whose chain reaches back to this leader's log: counts for commit, apply and repair.
    Verified);
position_kind!(/// End of what the sync thread made durable on this node.
    Durable);
position_kind!(/// End of what the group has decided.
    Commit);
position_kind!(/// End of what the service has been given.
    Applied);
position_kind!(/// End of the last whole frame of a node's own chain, whoever led: elections compare it.
    Tail);

/// Advances a `SplitMix64` state and returns its next output.
#[doc(hidden)]
pub fn split_mix(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mixed = (*state ^ (*state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generation_round_trips_and_orders_by_counter() {
        let a = Generation { counter: 1, random: u32::MAX };
        let b = Generation { counter: 2, random: 0 };
        assert!(a < b && a.to_u64() < b.to_u64());
        assert_eq!(Generation::from_u64(a.to_u64()), a);
    }

    #[test]
    fn segment_base_is_the_start_of_the_segment() {
        assert_eq!(Position(0x2_0040).segment_base(0x1_0000), Position(0x2_0000));
        assert_eq!(Position(0x2_0000).segment_base(0x1_0000), Position(0x2_0000));
    }
}
