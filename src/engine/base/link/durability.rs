//! Durability levels: where a node must hold an entry before it acknowledges it.
//!
//! Raft always syncs an entry first, which is the `disk` level. `replica/leader/quorum.rs` has the commit rule.

/// A durability level: where a node holds an entry before its copy counts towards commit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u8)]
pub enum DurabilityLevel {
    /// In the hot tier: survives a crash of the process.
    Memory = 0,
    /// Synced to the disk: survives a power loss.
    Disk = 1,
}

/// The durability policy: one level for the leader, and one for its followers.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Durability {
    pub leader: DurabilityLevel,
    pub follower: DurabilityLevel,
}

impl core::fmt::Display for Durability {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "leader {}, followers {}", self.leader.name(), self.follower.name())
    }
}

impl Durability {
    /// The encoding in log entries and in the shared page: `leader | follower << 8`.
    #[must_use]
    pub const fn value(self) -> u64 {
        self.leader as u64 | (self.follower as u64) << 8
    }

    /// Decodes `value`. Returns `None` if it has an unknown level.
    #[must_use]
    pub const fn of_value(value: u64) -> Option<Self> {
        let (leader, follower) =
            (DurabilityLevel::of(value & 0xFF), DurabilityLevel::of(value >> 8));
        match (leader, follower) {
            (Some(leader), Some(follower)) => Some(Self { leader, follower }),
            _ => None,
        }
    }

    /// The higher of the two levels for each role. The leader uses this while the policy changes.
    #[must_use]
    pub fn stricter(self, other: Self) -> Self {
        Self { leader: self.leader.max(other.leader), follower: self.follower.max(other.follower) }
    }
}

impl DurabilityLevel {
    const fn of(number: u64) -> Option<Self> {
        match number {
            0 => Some(Self::Memory),
            1 => Some(Self::Disk),
            _ => None,
        }
    }

    /// Parses `memory` or `disk`.
    #[must_use]
    pub fn of_name(name: &str) -> Option<Self> {
        [Self::Memory, Self::Disk].into_iter().find(|level| level.name() == name)
    }

    /// The level's name in the configuration.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Disk => "disk",
        }
    }
}
