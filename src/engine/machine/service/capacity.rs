//! A limit of a service that an operator can raise while the cluster runs.

/// The state of one limit, as [`Service::capacity`](super::Service::capacity) returns it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Capacity {
    /// The name in `quorate set`, the status and the metrics, such as `accounts_max`. It must have no
    /// white space, and differ from the names of the engine's limits and settings.
    pub name: &'static str,
    /// The limit in force, which is the same on every node at the same entry.
    pub limit: u64,
    /// The highest limit for which this instance has memory. It may differ between nodes, so the
    /// results of commands must not depend on it.
    pub room: u64,
    /// How much of the limit is in use. It is `None` for a limit on a single command.
    pub used: Option<u64>,
}

impl Capacity {
    /// Describes a limit whose use is not measured.
    #[must_use]
    pub const fn new(name: &'static str, limit: u64, room: u64) -> Self {
        Self { name, limit, room, used: None }
    }

    /// Adds how much of the limit is in use.
    #[must_use]
    pub const fn with_used(self, used: u64) -> Self {
        Self { used: Some(used), ..self }
    }
}
