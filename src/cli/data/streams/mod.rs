//! The subcommands that follow the log or an output stream: `tail`, `subscribe` and `events`.

pub(crate) mod dead_commands;
pub mod fix_transcript;
pub mod follow;
pub(crate) mod remote;
pub mod subscribe;
pub mod tail;
