//! The runs of the suite, and the command line of each.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::exchange::EXCHANGE;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Step {
    MemoryLatency,
    MemoryRate,
    Stages,
    Exchange,
    DiskLatency,
    DiskExchange,
    Failover,
    /// It comes last, because a disk can be slow for a while afterwards.
    DiskRate,
}

impl Step {
    pub(super) const ALL: [Self; 8] = [
        Self::MemoryLatency,
        Self::MemoryRate,
        Self::Stages,
        Self::Exchange,
        Self::DiskLatency,
        Self::DiskExchange,
        Self::Failover,
        Self::DiskRate,
    ];

    /// Its key in `suite.json`, and the name of its directory.
    pub(super) fn name(self) -> String {
        serde_json::json!(self).as_str().unwrap_or_default().to_owned()
    }

    pub(super) const fn title(self) -> &'static str {
        match self {
            Self::MemoryLatency => "One command at a time, in memory",
            Self::MemoryRate => "The full rate, in memory",
            Self::Stages => "Stages of a command, at 10,000 a second",
            Self::Exchange => "OUCH and FIX orders, in memory",
            Self::DiskLatency => "One command at a time, on disk",
            Self::DiskExchange => "OUCH and FIX orders, on disk",
            Self::Failover => "Failover",
            Self::DiskRate => "The full rate, on disk",
        }
    }

    pub(super) const fn needs_disk(self) -> bool {
        matches!(self, Self::DiskLatency | Self::DiskExchange | Self::DiskRate | Self::Failover)
    }

    pub(super) const fn sends_orders(self) -> bool {
        matches!(self, Self::Exchange | Self::DiskExchange)
    }

    /// The subcommand and its load. `length` is that of a round at the full rate.
    pub(super) fn line(self, rounds: u64, length: Duration) -> String {
        let long = length.as_secs_f64();
        let short = (long * 2.0 / 5.0).max(0.05);
        let capacity = format!("capacity --no-floor --credential --payloads 288 --rounds {rounds}");
        let load = match self {
            Self::MemoryLatency | Self::DiskLatency => {
                format!("{capacity} --sessions 1 --in-flight 1 --seconds {short}")
            }
            Self::MemoryRate | Self::DiskRate => {
                // Segments are reused only after two snapshots, hence the long warm-up.
                let warm_up = (length.as_millis() * 8 / 5).min(60_000);
                format!(
                    "{capacity} --in-flight 1024 --retain 256 --warm-up-ms {warm_up} --seconds {long}"
                )
            }
            Self::Stages => {
                format!(
                    "rtt --payload 288 --rate 10000 --rounds {rounds} --seconds {}",
                    (long / 5.0).max(0.05)
                )
            }
            Self::Exchange | Self::DiskExchange => {
                let orders = (length.as_millis() * u128::from(rounds)).clamp(100, 100_000);
                format!("{EXCHANGE} --orders {orders}")
            }
            Self::Failover => {
                format!("failover --kinds kill,pause --transport unicast --rounds {rounds}")
            }
        };
        let level = if self.needs_disk() { "disk" } else { "memory" };
        format!("{load} --durability {level}/{level}")
    }
}
