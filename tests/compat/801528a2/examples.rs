//! Compiles the frozen examples as a library that exports nothing, so that no code is generated or linked.
//!
//! The modules of the exchange import each other through `crate::`, so this root takes the place of
//! its `main.rs`. The examples that are not named here did not change in this release.
#![allow(warnings, clippy::all, clippy::pedantic)] // frozen, so they cannot follow new lints

#[rustfmt::skip]
#[path = "examples/exchange/audit.rs"]
mod audit;
#[rustfmt::skip]
#[path = "examples/exchange/bench.rs"]
mod bench;
#[rustfmt::skip]
#[path = "examples/exchange/capture.rs"]
mod capture;
#[rustfmt::skip]
#[path = "examples/exchange/channel.rs"]
mod channel;
#[rustfmt::skip]
#[path = "examples/exchange/cluster.rs"]
mod cluster;
#[rustfmt::skip]
#[path = "examples/exchange/connection.rs"]
mod connection;
#[rustfmt::skip]
#[path = "examples/credit.rs"]
mod credit;
#[rustfmt::skip]
#[path = "examples/exchange/demo.rs"]
mod demo;
#[rustfmt::skip]
#[path = "examples/exchange/feed.rs"]
mod feed;
#[cfg(feature = "fix")]
#[rustfmt::skip]
#[path = "examples/exchange/fix_bench.rs"]
mod fix_bench;
#[cfg(feature = "fix")]
#[rustfmt::skip]
#[path = "examples/exchange/flood_bench.rs"]
mod flood_bench;
#[rustfmt::skip]
#[path = "examples/exchange/gateway.rs"]
mod gateway;
#[rustfmt::skip]
#[path = "examples/exchange/market/mod.rs"]
mod market;
#[rustfmt::skip]
#[path = "examples/orders.rs"]
mod orders;
#[rustfmt::skip]
#[path = "examples/payments.rs"]
mod payments;
#[rustfmt::skip]
#[path = "examples/payouts.rs"]
mod payouts;
#[cfg(feature = "fix")]
#[rustfmt::skip]
#[path = "examples/router/main.rs"]
mod router;
#[rustfmt::skip]
#[path = "examples/standby_gateway.rs"]
mod standby_gateway;
#[rustfmt::skip]
#[path = "examples/exchange/trader.rs"]
mod trader;

type Failure = Box<dyn std::error::Error + Send + Sync>;
type Result<T = ()> = std::result::Result<T, Failure>;
