//! Subcommands that send commands and read, snapshot or back up a node's data.

pub(crate) mod backup;
mod backup_series;
pub(crate) mod build_check;
mod connection;
mod copy_settings;
mod dead_commands;
mod dump;
pub(crate) mod events;
pub(crate) mod input;
pub(crate) mod local_node;
mod log_end;
mod output;
pub(crate) mod query;
mod remote;
pub(crate) mod replay;
pub(crate) mod restore;
pub(crate) mod restore_check;
mod restore_plan;
mod restore_point;
mod restore_purpose;
pub(crate) mod schema;
pub(crate) mod send;
pub(crate) mod session_file;
pub(crate) mod set_aside;
pub(crate) mod snapshot;
pub(crate) mod subscribe;
pub(crate) mod tail;

pub(crate) use quorate_tools::codec;
