//! The heartbeat and handoff messages between a connected edge and the leader.

use super::negotiation::{Hello, LeaderReport};
use super::profile::Assignment;
use super::token::Epoch;

/// Identifies one authenticated connection from an edge.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LinkId(pub u64);

/// A heartbeat or handoff message.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum HandoffMessage {
    /// A heartbeat. The edge sends its clock in nanoseconds. The leader echoes the last such value, or 0.
    Beat(u64),
    /// From the edge: its state.
    Greet(Hello),
    /// From the leader, in reply to `Greet`: its inputs to the ownership decision.
    Facts(LeaderReport),
    /// From the leader: the proposed assignment.
    Offer(Assignment),
    /// From the edge: the assignment with this epoch is persisted.
    Agree(Epoch),
    /// From the leader: a newer edge instance serves this location, so this one must exit.
    Replaced,
}
