//! When a node's disk counts as low, full or stalled.

/// The thresholds of the disk states.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct DiskSettings {
    /// The disk is low below this many free bytes.
    pub low_bytes: u64,
    /// The disk is full below this many free bytes.
    pub full_bytes: u64,
    /// The disk is stalled after this long without progress on pending writes, ns.
    pub stall_ns: u64,
}
