//! Keys whose value is one of a few names.

use quorate_base::link::DurabilityLevel;

macro_rules! words {
    ($(#[$doc:meta])* $type:ident { $($(#[$about:meta])* $variant:ident = $word:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
        pub enum $type { $($(#[$about])* $variant,)* }

        impl $type {
            /// The names of all variants, as written in a configuration.
            pub const NAMES: &'static [&'static str] = &[$($word),*];
            /// The name of this variant in a configuration.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $word,)* }
            }
            /// The variant with this name.
            #[must_use]
            pub fn from_name(name: &str) -> Option<Self> {
                match name { $($word => Some(Self::$variant),)* _ => None }
            }
        }
    };
}

words!(/// How the leader replicates the log: `transport.kind`.
TransportKind {
    /// Multicast to each member that confirms receiving it, and unicast to the others.
    Auto = "auto",
    /// One multicast datagram for all followers, with no fallback.
    Multicast = "multicast",
    /// One datagram per follower.
    Unicast = "unicast",
});
words!(/// The core thread's idle strategy: `threads.idle`.
Idle {
    /// Spins or yields while there is traffic, parks after silence.
    Adaptive = "adaptive",
    /// Busy-waits.
    Spin = "spin",
    /// Yields the CPU between polls.
    Yield = "yield",
    /// Spins, then yields, then sleeps longer and longer.
    Backoff = "backoff",
    /// Sleeps until input arrives.
    Park = "park",
});
words!(/// The core thread's scheduling policy: `threads.scheduling`.
Scheduling {
    /// The default time-sharing policy.
    Normal = "normal",
    /// Real-time scheduling (`SCHED_FIFO`).
    Fifo = "fifo",
});
words!(/// A durability level, as named in `group.durability`.
RungName {
    /// Stored in a memory-mapped segment.
    Memory = "memory",
    /// Synced to disk.
    Disk = "disk",
});

impl From<RungName> for DurabilityLevel {
    fn from(name: RungName) -> Self {
        match name {
            RungName::Memory => Self::Memory,
            RungName::Disk => Self::Disk,
        }
    }
}
