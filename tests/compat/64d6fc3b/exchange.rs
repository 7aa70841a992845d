//! Compiles the frozen exchange as a library that exports nothing, so that no code is generated or linked.
//!
//! Its modules import each other through `crate::`, so this root declares the same names as its `main.rs`.
#![allow(warnings, clippy::all, clippy::pedantic)] // frozen, so it cannot follow new lints

#[rustfmt::skip]
#[path = "examples/exchange/audit.rs"]
mod audit;
#[rustfmt::skip]
#[path = "examples/exchange/capture.rs"]
mod capture;
#[rustfmt::skip]
#[path = "examples/exchange/cluster.rs"]
mod cluster;
#[rustfmt::skip]
#[path = "examples/exchange/connection.rs"]
mod connection;
#[rustfmt::skip]
#[path = "examples/exchange/feed.rs"]
mod feed;
#[rustfmt::skip]
#[path = "examples/exchange/gateway.rs"]
mod gateway;
#[rustfmt::skip]
#[path = "examples/exchange/market/mod.rs"]
mod market;
#[rustfmt::skip]
#[path = "examples/exchange/main.rs"]
mod program;
#[rustfmt::skip]
#[path = "examples/exchange/trader.rs"]
mod trader;

type Failure = Box<dyn std::error::Error + Send + Sync>;
type Result<T = ()> = std::result::Result<T, Failure>;
