//! The threads of a node, and the `Engine` that embeds them.
//! This crate is internal to `quorate`. Its interface is not part of the compatibility promise.

#![forbid(unsafe_code)]
#![allow(missing_docs, clippy::missing_errors_doc)] // most items are public only for other crates

pub mod calls;
pub mod engine;
pub mod erased;
pub mod messages;
pub mod node;
pub(crate) mod subscription;

pub use engine::{
    Engine, EngineBuilder, EngineError, EngineStatus, ExecuteError, Executed, MemberChange,
    SnapshotInfo,
};
pub use node::control::cluster::membership::members_json;
pub use node::control::{Ended, SourceError};
pub use node::{Node, NodeError, NodeOptions, state_limits};
