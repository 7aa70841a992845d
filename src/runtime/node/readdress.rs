//! Moves a stopped node to the member addresses in its configuration file.

use super::{NodeError, host};
use crate::io::files::HostDisk;
use crate::runtime::address_book::{READDRESS_MARKER, write_marker};
use crate::runtime::config::Settings;

/// Makes the node use the configuration's member addresses instead of the logged ones from its
/// next start. The first leader then logs them, which ends the override. No entry is changed.
///
/// `edit` runs first, while the data directory is locked, and may rewrite the configuration file.
///
/// # Errors
/// The node is running, its data directory is missing or not writable, or `edit` failed.
pub fn readdress(
    settings: &Settings,
    edit: impl FnOnce() -> std::io::Result<()>,
) -> Result<(), NodeError> {
    let directory = &settings.node.data_dir;
    directory.read_dir().map_err(host("opening node.data_dir"))?;
    let _lock = HostDisk::open(directory).map_err(NodeError::Disk)?;
    edit().map_err(host("rewriting the configuration file"))?;
    write_marker(directory, READDRESS_MARKER).map_err(host("writing to node.data_dir"))
}
