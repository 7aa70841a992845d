//! Durability levels: where a node must hold an entry before it acknowledges it.
//!
//! Raft always syncs an entry first, which is the `disk` level. `replica/leader/quorum.rs` has the commit rule.

use crate::frame::controls::InForce;
use crate::frame::levels::Capability;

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

    /// Whether some role counts on its disk.
    #[must_use]
    pub fn needs_disk(self) -> bool {
        self.leader.max(self.follower) == DurabilityLevel::Disk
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

/// The configured durability, which the first leader records in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct InitialDurability {
    /// The policy of a new cluster.
    pub policy: Durability,
    /// The configuration does not name the followers' level.
    pub is_default: bool,
}

impl InitialDurability {
    /// A policy that an operator has chosen.
    #[must_use]
    pub const fn chosen(policy: Durability) -> Self {
        Self { policy, is_default: false }
    }

    /// The policy with which a log begins at this feature level.
    #[must_use]
    #[inline]
    pub const fn at(self, level: u64) -> Durability {
        if self.is_default && !Capability::DiskByDefault.is_enabled_at(level) {
            Durability { follower: DurabilityLevel::Memory, ..self.policy }
        } else {
            self.policy
        }
    }

    /// Whether finalizing an upgrade from `level` changes the policy. `logged` is the log's newest setting.
    #[must_use]
    pub fn changes_at_finalize(self, level: u64, logged: Option<InForce>) -> bool {
        let before = Durability { follower: DurabilityLevel::Memory, ..self.policy };
        // The first leader records the configured policy in nobody's name.
        let is_unchosen = logged.is_some_and(|set| !set.is_chosen() && set.value == before.value());
        is_unchosen && before != self.policy && !Capability::DiskByDefault.is_enabled_at(level)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::controls::Who;
    use crate::frame::levels::{LEVEL_10, LEVEL_11};

    const DISK: Durability =
        Durability { leader: DurabilityLevel::Disk, follower: DurabilityLevel::Disk };
    const MIXED: Durability = Durability { follower: DurabilityLevel::Memory, ..DISK };
    const DEFAULT: InitialDurability = InitialDurability { policy: DISK, is_default: true };

    #[test]
    fn only_a_policy_with_both_roles_in_memory_needs_no_disk() {
        let followers_only = Durability { leader: DurabilityLevel::Memory, ..DISK };
        let memory = Durability { leader: DurabilityLevel::Memory, ..MIXED };
        let needs = [DISK, MIXED, followers_only, memory].map(Durability::needs_disk);
        assert_eq!(needs, [true, true, true, false]);
    }

    #[test]
    fn only_an_older_log_without_a_choice_has_followers_in_memory() {
        assert_eq!([LEVEL_10, LEVEL_11].map(|level| DEFAULT.at(level)), [MIXED, DISK]);
        assert_eq!(InitialDurability::chosen(DISK).at(LEVEL_10), DISK);
        assert_eq!(InitialDurability::chosen(MIXED).at(LEVEL_11), MIXED);
    }

    #[test]
    fn finalizing_changes_no_policy_that_an_operator_has_chosen() {
        let set = |policy: Durability, by: &[u8]| {
            Some(InForce { value: policy.value(), by: Who::new(by), ..InForce::default() })
        };
        let memory = Durability { leader: DurabilityLevel::Memory, ..MIXED };

        assert!(DEFAULT.changes_at_finalize(LEVEL_10, set(MIXED, b"")));
        assert!(!DEFAULT.changes_at_finalize(LEVEL_10, set(MIXED, b"ann")));
        assert!(!DEFAULT.changes_at_finalize(LEVEL_10, set(memory, b"")));
        assert!(!DEFAULT.changes_at_finalize(LEVEL_11, set(MIXED, b"")));
        assert!(!InitialDurability::chosen(MIXED).changes_at_finalize(LEVEL_10, set(MIXED, b"")));
    }
}
