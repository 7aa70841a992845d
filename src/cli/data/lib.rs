//! The subcommands that work on each command or entry, such as `send`, `replay`, `backup` and `demo`,
//! and what they share with the other subcommands. Unlike those, they need optimisation.
//! This crate is internal to `quorate`. Its interface is not part of the compatibility promise.

#![forbid(unsafe_code)]
// Its items are public only for the command line.
#![allow(missing_docs, clippy::missing_errors_doc, clippy::must_use_candidate)]

pub mod backup;
pub mod client;
pub mod demo;
pub mod flags;
pub mod host;
pub mod node;
pub mod program;
pub mod recovery;
pub mod replay;
pub mod restore;
pub mod streams;

use quorate_inspect::{codec, failure};
