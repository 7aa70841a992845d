//! Typed access to the role, leader and leadership that the core publishes in its counters.

use core::sync::atomic::Ordering::{Acquire, Relaxed, Release};

use super::{Durability, DurabilityLevel, SharedWords};
use crate::types::{Generation, Leadership, NodeId, Term};

/// The core's role, numbered as in the counter `role`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CoreRole {
    /// The core neither leads nor follows, or its leadership has ended.
    Idle = 0,
    /// It follows a leader.
    Follower = 1,
    /// It leads.
    Leader = 2,
}

impl CoreRole {
    /// Decodes the counter. An unknown value, from another release's page, is `Idle`.
    #[must_use]
    pub const fn from_counter(value: u64) -> Self {
        match value {
            1 => Self::Follower,
            2 => Self::Leader,
            _ => Self::Idle,
        }
    }
}

impl SharedWords {
    /// The core's current role.
    #[must_use]
    pub fn role(&self) -> CoreRole {
        CoreRole::from_counter(self.role.load(Acquire))
    }

    /// Whether the core leads.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.role() == CoreRole::Leader
    }

    /// The durability level that this node's acknowledgements need in its current role.
    pub fn durability_level(&self) -> Option<DurabilityLevel> {
        let durability = Durability::of_value(self.durability.load(Relaxed));
        durability.map(|of| if self.leads() { of.leader } else { of.follower })
    }

    /// Whether this node's acknowledgements wait for its disk in its current role.
    pub fn waits_for_disk(&self) -> bool {
        self.durability_level() == Some(DurabilityLevel::Disk)
    }

    /// The leader that the core knows. A follower still names one that has fallen silent.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.leader.load(Relaxed).checked_sub(1).map(|node| NodeId(node as u16))
    }

    /// The leadership at which the core is fenced. Its two parts are not read atomically.
    #[must_use]
    pub fn leadership(&self) -> Leadership {
        let generation = Generation::from_u64(self.generation.load(Acquire));
        Leadership { generation, term: Term(self.term.load(Acquire) as u32) }
    }

    /// A thread that sees the new role also sees its leader, and the leadership that was stored before.
    pub fn set_role(&self, role: CoreRole, leader: Option<NodeId>) {
        self.leader.store(leader.map_or(0, |node| u64::from(node.0) + 1), Relaxed);
        self.role.store(role as u64, Release);
    }
}
