//! Gives a node whose data was set aside the members that were added after its file was written.
//!
//! Without them it would ignore a restored node, and could not copy that node's log.
//!
//! # Invariants
//!
//! * Members are only added, so the node never needs fewer votes than by its file.
//! * They count only until the node has copied a member list, or the whole log of its cluster.

use std::path::Path;

use super::open::{Opened, recovery};
use quorate_base::types::Position;
use quorate_io::disk::read_only::BesideDisk;
use quorate_io::disk::set_aside::folders;
use quorate_journal::recovery::readable_members;
use quorate_sdk::config::Settings;

/// `settings`, with the members of the newest list that was set aside, if the node needs those.
pub(super) fn complete(settings: &Settings, opened: &Opened) -> Settings {
    let (log, folders) = (&opened.recovered, folders(&settings.node.data_dir));
    let is_copying = log.stateless || log.last.generation < log.state.leadership.generation;
    // Data that is unreadable, or of another cluster, has no list.
    let list_in = |directory: &Path| {
        let disk = BesideDisk::new(directory);
        let list = readable_members(&disk, &recovery(settings), Position(u64::MAX));
        list.ok().filter(|list| !list.is_empty())
    };
    if is_copying
        && !folders.is_empty()
        && list_in(&settings.node.data_dir).is_none()
        && let Some(list) = folders.iter().rev().find_map(|folder| list_in(folder))
    {
        return settings.with_members_of(&list);
    }
    settings.clone()
}
