//! The FIX gateway. It keeps nothing beyond a connection.
//! This crate is internal to `quorate`. Its interface is not part of the compatibility promise.
//!
//! The `listener` thread authenticates connections, and one `event_loop` serves them all. A connection
//! sends the counterparty's messages to the leader (`inbound`) in a session with the counterparty's
//! identity, and follows that identity's stream (`outbound`). The sessions share one channel (`uplink`),
//! and the subscriptions share one TCP connection. The `dialler` thread starts the connections to the
//! counterparties that the gateway dials, each of which begins as an `attempt` in the same loop.

#![forbid(unsafe_code)]
#![allow(missing_docs, clippy::missing_errors_doc)] // most items are public only for other crates

mod attempt;
mod changes;
mod commands;
mod config;
mod connection;
mod defaults;
mod destination;
mod detour;
mod dialects;
mod dialler;
mod event_loop;
mod gate;
mod gateway;
mod inbound;
mod link;
mod listener;
mod logon_hook;
mod metrics;
mod outbound;
#[cfg(feature = "main")]
pub mod program;
#[cfg(feature = "main")]
mod quickfix;
mod reach;
mod reader;
mod reload;
mod report;
mod roster;
mod shared;
mod socket;
mod stranger;
#[cfg(feature = "main")]
mod summary;
mod timetable;
mod tls;
mod turn;
mod uplink;
mod waiting_list;
#[cfg(feature = "main")]
mod watch;

use std::time::{Duration, SystemTime};

pub use config::{Counterparty, GatewayConfig};
#[doc(hidden)]
pub use dialects::check_dictionaries;
pub use gateway::Gateway;
pub use quorate_machine::fix::file::GatewayError;
pub use reload::GatewayHandle;

use quorate_base::types::Timestamp;

/// The longest that a thread sleeps before it checks its deadlines.
const TICK: Duration = Duration::from_millis(50);
const TICK_NS: u64 = TICK.as_nanos() as u64;

/// The error is the reason for ending a connection.
type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

fn wall_time() -> Timestamp {
    Timestamp(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos() as u64)
}
