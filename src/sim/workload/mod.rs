//! What the simulated cluster serves: the service, its clients and its readers.

pub(super) mod client;
pub(super) mod counterparties;
mod deadlines;
pub mod guest;
pub(super) mod ledger;
pub(super) mod library;
pub(super) mod load;
pub(super) mod reader;
pub(super) mod requests;
pub(super) mod schema;
pub(super) mod service;
