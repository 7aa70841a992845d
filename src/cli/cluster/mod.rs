//! Subcommands that create, run, inspect and change a group.

pub(crate) mod config;
pub(crate) mod delta_control;
mod delta_profile;
pub(crate) mod discard;
pub(crate) mod doctor;
mod group_status;
pub(crate) mod health;
pub(crate) mod init;
pub(crate) mod member_file;
pub(crate) mod members;
pub(crate) mod node;
pub(crate) mod readdress;
pub(crate) mod recover;
mod recover_running;
mod service_events;
pub(crate) mod set;
pub(crate) mod skip;
pub(crate) mod status;
pub(crate) mod stop;
mod systemd;
pub(crate) mod transfer;
