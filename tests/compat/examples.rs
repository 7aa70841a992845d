//! The examples of each release, which only have to compile. Nothing calls them, so no code is generated for them.
//!
//! The exchange needs a crate root of its own: see `64d6fc3b/exchange.rs`. Each later release has such a root,
//! `COMMIT/examples.rs`, for all of its examples.
#![allow(warnings, clippy::all, clippy::pedantic)] // frozen, so they cannot follow new lints

#[rustfmt::skip]
#[path = "64d6fc3b/examples/counter.rs"]
mod counter;
#[rustfmt::skip]
#[path = "64d6fc3b/examples/ledger/main.rs"]
mod ledger;
#[rustfmt::skip]
#[path = "64d6fc3b/examples/ledger_v2/main.rs"]
mod ledger_v2;
#[rustfmt::skip]
#[path = "64d6fc3b/examples/tokio_client.rs"]
mod tokio_client;
