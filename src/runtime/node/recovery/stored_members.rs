//! Reads the member list and judges the files in a data directory, without starting or locking the node.

use crate::node::control::cluster::address_book::{READDRESS_MARKER, configured};
use crate::node::start::open::recovery;
use quorate_admin::members::Member;
use quorate_base::types::Position;
use quorate_io::disk::read_only::BesideDisk;
use quorate_journal::recovery::{RecoveryError, readable_members};
use quorate_sdk::config::Settings;

/// Returns a test for the names of the files that this node can have written.
pub fn is_node_file(settings: &Settings) -> impl Fn(&str) -> bool {
    let settings = recovery(settings);
    move |name| quorate_journal::recovery::is_node_file(name, &settings)
}

/// The current members according to the node's log. Empty if the configured ones still apply.
pub fn stored_members(settings: &Settings) -> Result<Vec<Member>, RecoveryError> {
    let directory = &settings.node.data_dir;
    let mut list =
        readable_members(&BesideDisk::new(directory), &recovery(settings), Position(u64::MAX))?;
    if directory.join(READDRESS_MARKER).exists() {
        list = list.with_addresses_of(&configured(settings));
    }
    Ok(Member::all(&list).filter(|member| !member.is_removed()).collect())
}
