//! The builds of a node: which one runs next, how it is checked and tried, and the way back.
//!
//! `table` makes the decisions, and `store` has the files that they rest on. The subcommands `node`,
//! `restart` and `install` use this module, and it uses none of them.

pub(crate) mod candidate;
pub(crate) mod description;
pub(crate) mod file;
mod gateway;
pub(crate) mod next_program;
pub(crate) mod offline;
pub(crate) mod report;
pub(crate) mod start_deadline;
pub(crate) mod store;
pub(crate) mod table;
pub(crate) mod trial;

/// The running executable, even after an upgrade has replaced its file.
pub(crate) const OWN_PROGRAM: &str = "/proc/self/exe";
