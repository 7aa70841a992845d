//! Moves a stopped node to the member addresses in its configuration file.

use crate::node::control::cluster::address_book::{READDRESS_MARKER, write_marker};
use crate::node::start::open::recovery;
use crate::node::{NodeError, host};
use quorate_base::frame::members::ListedMember;
use quorate_base::types::Position;
use quorate_io::disk::files::FileDisk;
use quorate_journal::recovery::readable_members;
use quorate_sdk::config::Settings;

/// Makes the node use the configuration's member addresses instead of the logged ones from its
/// next start. The first leader then logs them, which ends the override. No entry is changed.
///
/// `edit` runs first, while the data directory is locked, and may rewrite the configuration file.
///
/// # Errors
/// The node is running, its data directory is missing or not writable, the configuration lacks a
/// member that the log has, or `edit` failed.
pub fn readdress(
    settings: &Settings,
    edit: impl FnOnce() -> std::io::Result<()>,
) -> Result<(), NodeError> {
    let directory = &settings.node.data_dir;
    directory.read_dir().map_err(host("opening node.data_dir"))?;
    let disk = FileDisk::open(directory).map_err(NodeError::Disk)?;
    check_members(settings, &disk)?;
    edit().map_err(host("rewriting the configuration file"))?;
    write_marker(directory, READDRESS_MARKER).map_err(host("writing to node.data_dir"))
}

/// Not generic, so that reading the log is optimised whichever crate calls it.
fn check_members(settings: &Settings, disk: &FileDisk) -> Result<(), NodeError> {
    let directory = &settings.node.data_dir;
    let logged = readable_members(disk, &recovery(settings), Position(u64::MAX))
        .map_err(|error| NodeError::Recovery { directory: directory.clone(), error })?;
    let configured = |node| settings.members.iter().any(|member| member.id == node);
    if let Some(node) = logged.members().map(ListedMember::node).find(|node| !configured(*node)) {
        let why = format!(
            "the log has node {node}, which the configuration file lacks; add it to [[members]], \
             or it would keep its old address"
        );
        return Err(host("comparing the members")(std::io::Error::other(why)));
    }
    Ok(())
}
