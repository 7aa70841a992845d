//! Quorate is a replicated state machine engine for low-latency trading systems.
//!
//! A cluster (*group*) of nodes keeps one ordered log. The leader appends each client command and
//! replicates it by UDP multicast or unicast. Once a majority has stored the command, every node
//! applies it to its copy of your [`Service`].
//!
//! # A typed service
//!
//! This service holds each account to a position limit. Quorate supplies its encoding, rollback and snapshots.
//!
#![cfg_attr(feature = "io", doc = "```")]
#![cfg_attr(not(feature = "io"), doc = "```ignore")]
//! use quorate::typed::prelude::*;
//! use quorate::{Client, Engine, client::ClientConfig};
//!
//! state! {
//!     struct Risk {
//!         positions: Map<u64, u64>,
//!     }
//! }
//!
//! impl Machine for Risk {
//!     const NAME: &'static str = "risk";
//!     type Command = (u64, u32);
//!     type Reply = u64;
//!     type Error = String;
//!     type Query = u64;
//!     type Answer = u64;
//!     type Event = ();
//!
//!     // Runs on every node, once the command has committed.
//!     fn apply(&mut self, _: &mut Cx<'_, Self>, (account, shares): (u64, u32)) -> Result<u64, String> {
//!         let position = self.query(account) + u64::from(shares);
//!         if position > 1_000 {
//!             return Err("over the limit".into());
//!         }
//!         self.positions.insert(account, position);
//!         Ok(position)
//!     }
//!
//!     fn query(&self, account: u64) -> u64 {
//!         self.positions.get(&account).copied().unwrap_or(0)
//!     }
//! }
//!
//! let directory = tempfile::tempdir()?;
//! let engine = Engine::open(directory.path(), Risk::default())?;
//! let client = Client::<Risk>::connect_with(ClientConfig::of(engine.settings())).wait()?;
//! assert_eq!(client.execute(&(7, 600)).wait()?, 600);
//! assert!(client.execute(&(7, 600)).wait().is_err());
//! client.close().wait()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! This [`Engine`] is a single node inside your program. With [`Program`], the same service runs on a cluster.
//!
//! # The types that matter
//!
//! | To | Use | It is |
//! |---|---|---|
//! | Write a service | [`Machine`](typed::Machine) | A state machine with typed commands and replies. Start here. |
//! | | [`Map`](typed::Map) | A replicated collection for a machine's state, with snapshots and rollback. |
//! | | [`Service`] | A state machine on raw bytes, which manages its own state. |
//! | | [`Context`] | A command's session and time, and the service's timers and output. |
//! | | [`Reply`] | The buffer into which a service writes its reply. |
//! | | [`Rejection`] | The code with which a service refuses a command. |
//! | Run a node | [`Program`] | The whole `quorate` command line, with your service. |
//! | | [`Engine`] | A node inside your own program. |
//! | Send commands | [`Client`] | A session for blocking and async code, shared by any number of threads. |
//! | | [`PolledClient`](client::PolledClient) | A session that one thread polls, for the lowest latency. |
//! | | [`ClientConfig`](client::ClientConfig) | The cluster's addresses and a client's credentials and timeouts. |
//! | Read the output | [`Subscriber`](subscribe::Subscriber) | A reader of an output stream, over the network. |
//! | | [`LogReader`](log::LogReader) | A reader of the log in a node's data directory. |
//! | Test a service | [`Harness`](testing::Harness) | A service in a unit test, which controls sessions and time. |
//! | | [`Simulation`] | A whole cluster under seeded faults (feature `sim`). |
//!
#![cfg_attr(feature = "sim", doc = "[`Simulation`]: testing::Simulation")]
#![cfg_attr(not(feature = "sim"), doc = "[`Simulation`]: testing")]
//!
//! The manual in the repository's `docs` directory has tutorials, concepts and operating guides.
//!
//! # Cargo features
//!
//! | feature | default | adds |
//! |---|---|---|
//! | `typed` | yes | The typed service layer alone. |
//! | `client` | yes | `typed`, the clients and the subscribers. A program without a node needs only this. |
//! | `io` | yes | `client`, the engine and the log reader. Embedding needs only this. |
//! | `http` | yes | `io`, and a node's HTTP server: metrics, health probes, remote administration and the web console. |
//! | `main` | yes | `http`, `quorate::main` and [`Program`]. A node program needs only this. |
//! | `cli` | yes | `main`, and the programs `quorate`, `quorate-log` and `quorate-bench`. |
//! | `fix` | yes | `http`, and FIX sessions with their gateway. |
//! | `tracing` | no | Sends every event of a node to the `tracing` crate. |
//! | `sim` | no | `typed`, and the deterministic simulator: `testing::Simulation` and `quorate simulate`. |
//!
//! Without features the crate contains only code that does no I/O.

#[path = "api/client.rs"]
pub mod client;
pub mod conformance;
#[cfg(feature = "fix-sessions")]
#[path = "api/fix.rs"]
pub mod fix;
#[cfg(feature = "io")]
#[doc(hidden)]
#[path = "api/runtime.rs"]
pub mod runtime;
#[cfg(feature = "client")]
#[path = "api/subscribe.rs"]
pub mod subscribe;
#[cfg(feature = "typed")]
pub mod testing;

#[cfg(feature = "io")]
mod api;

#[doc(inline)]
pub use quorate_base::types;
#[doc(inline)]
pub use quorate_machine::service;
#[cfg(feature = "typed")]
#[doc(inline)]
pub use quorate_machine::{state, typed};

// Internals. They are public because the tools and the tests import them.
#[cfg(feature = "io")]
#[doc(hidden)]
pub use quorate_io as io;
#[cfg(feature = "main")]
#[doc(hidden)]
pub use quorate_program as cli;
#[cfg(feature = "sim")]
#[doc(hidden)]
pub use quorate_sim as sim;
#[doc(hidden)]
pub use {
    quorate_assembly as node,
    quorate_base::{error, frame, limits, link, mutants, text},
    quorate_control as control, quorate_handoff as edge, quorate_journal as journal,
    quorate_machine::session,
    quorate_replica as replica, quorate_subscription as subscription, quorate_transport as stream,
};

#[cfg(feature = "io")]
pub use api::{admin, config, environment, events, locations, log, messages};
#[cfg(feature = "main")]
#[doc(inline)]
pub use cli::{custom::Program, main};
#[doc(no_inline)]
pub use client::Outcome;
// The example `exchange` of 0.1.8 imports it from here.
#[cfg(feature = "io")]
#[doc(hidden)]
pub use client::raw::UdpClient;
#[cfg(feature = "io")]
#[doc(inline)]
pub use quorate_io::process::host_process::allow_process_tuning;
#[cfg(feature = "client")]
pub use quorate_sdk::client::shared::Client;
#[cfg(feature = "io")]
pub use runtime::{
    Ended, Engine, EngineBuilder, EngineError, EngineStatus, ExecuteError, Executed, NodeError,
};
#[doc(no_inline)]
pub use service::{
    CloseReason, Context, Fingerprint, QueryContext, Rejection, Reply, Role, Service,
};
#[doc(no_inline)]
pub use types::{Nanos, Sequence, SessionId, Timestamp};

#[cfg(feature = "main")]
inventory::submit! {
    quorate_admin::terminal::Sources {
        commit: option_env!("QUORATE_BUILD_COMMIT"),
        checkout: option_env!("QUORATE_CHECKOUT"),
    }
}
