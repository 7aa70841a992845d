//! Subcommands that create, run, inspect and change a group.

mod client_file;
pub(crate) mod config;
mod config_files;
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
mod rebuild;
pub(crate) mod recover;
mod recover_running;
pub(super) mod service_events;
pub(crate) mod set;
mod shell;
pub(crate) mod site;
pub(crate) mod skip;
pub(crate) mod status;
pub(crate) mod stop;
mod systemd;
pub(crate) mod transfer;
pub(crate) mod upgrade;
