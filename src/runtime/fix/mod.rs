//! The FIX gateway. It keeps nothing beyond a connection.
//!
//! Each connection has a thread that sends the counterparty's messages to the leader (`inbound`),
//! under the counterparty's identity. A second thread follows that identity's stream (`outbound`).

mod changes;
mod config;
mod connection;
mod detour;
mod dialects;
mod gate;
mod inbound;
mod listener;
mod metrics;
mod outbound;
#[cfg(feature = "main")]
pub mod program;
mod reach;
mod reader;
mod reload;
mod report;
mod roster;
mod socket;
mod timetable;
mod tls;
#[cfg(feature = "main")]
mod watch;

use std::time::{Duration, SystemTime};

pub use config::{Counterparty, GatewayConfig};
pub use listener::Gateway;
pub use quorate_machine::fix::file::GatewayError;
pub use reload::GatewayHandle;

use quorate_base::types::Timestamp;

/// The longest that a thread sleeps before it checks its deadlines.
const TICK: Duration = Duration::from_millis(50);

/// The error is the reason for ending a connection.
type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

fn wall_time() -> Timestamp {
    Timestamp(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos() as u64)
}
