//! The subcommands that work on each command or entry, such as `send`, `replay`, `backup` and `demo`,
//! and what they share with the other subcommands. Unlike those, they need optimisation.
//! This crate is internal to `quorate`. Its interface is not part of the compatibility promise.

#![forbid(unsafe_code)]
// Its items are public only for the command line.
#![allow(missing_docs, clippy::missing_errors_doc, clippy::must_use_candidate)]

pub mod accept_loss;
pub mod admin;
pub mod backup;
mod backup_series;
pub mod backup_space;
pub mod build_check;
pub mod confirmation;
mod connection;
pub mod copy_settings;
mod credential;
mod dead_commands;
pub mod demo;
pub mod discard;
mod dump;
pub mod fix_transcript;
pub mod flags;
pub mod follow;
pub mod free_ports;
mod input;
pub mod launcher;
pub mod layout;
pub mod local_node;
pub mod lock;
mod log_end;
mod output;
pub mod planted;
pub mod program;
pub mod query;
pub mod rebuild;
mod remote;
pub mod replay;
pub mod restore;
mod restore_check;
mod restore_plan;
mod restore_point;
pub mod restore_purpose;
pub mod schema;
pub mod send;
pub mod service_events;
mod session_file;
pub mod set_aside;
pub mod signals;
pub mod since_fork;
pub mod stopped_node;
pub mod subscribe;
pub mod tail;
pub mod unanswered;

use quorate_inspect::{codec, failure};
