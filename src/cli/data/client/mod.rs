//! The subcommands that are clients of a cluster: `send`, `query` and `schema`.

pub(crate) mod connection;
pub(crate) mod credential;
pub(crate) mod input;
pub(crate) mod output;
pub mod query;
pub mod schema;
pub mod send;
pub(crate) mod session_file;
