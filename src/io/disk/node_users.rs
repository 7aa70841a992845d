//! Finds out from the owners of files which users run nodes, and so whose links root distrusts.

use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::ownership::ROOT;
use crate::net::peer::user_number;
use quorate_journal::state::node_state::NODE_STATE_NAME;

/// Where `install` puts the nodes' configuration and keys.
pub const CONFIG_DIR: &str = "/etc/quorate";
/// The directory that systemd gives to the user of an installed node.
pub const STATE_DIR: &str = "/var/lib/quorate";
/// The user of an installed node, unless its configuration names another.
pub const DEFAULT_USER: &str = "quorate";
/// The user of an installed edge.
pub const EDGE_USER: &str = "quorate-edge";

const SHARED_WRITE: u32 = libc::S_IWGRP | libc::S_IWOTH;

/// What a command has learnt so far. It only grows, because a host may have several nodes.
#[derive(Default)]
pub(super) struct NodeUsers {
    known: BTreeSet<u32>,
    /// A node has access to its data only through a group, so any user may be its user.
    has_unknown: bool,
    /// The device and inode of [`CONFIG_DIR`], in which every installed node can create names.
    config_dir: Option<(u64, u64)>,
}

impl NodeUsers {
    /// The users of the nodes and edges that `install` has set up on this host.
    pub(super) fn installed() -> Self {
        let accounts = [DEFAULT_USER, EDGE_USER].into_iter().filter_map(user_number);
        let owner = fs::metadata(STATE_DIR).ok().map(|found| found.uid());
        Self {
            known: accounts.chain(owner).collect(),
            has_unknown: false,
            config_dir: fs::metadata(CONFIG_DIR).ok().map(|found| (found.dev(), found.ino())),
        }
    }

    /// Adds the owners of `directory` if it holds a node's data, and returns whether it does.
    pub(super) fn add_if_data(&mut self, directory: &Path) -> bool {
        let Ok(state) = directory.join(NODE_STATE_NAME).symlink_metadata() else { return false };
        // In a shared directory such as `/etc/quorate`, any user could have made that file.
        let Some(found) = directory.metadata().ok().filter(|it| !is_sticky(it)) else {
            return false;
        };
        self.known.extend([found.uid(), state.uid()]);
        self.has_unknown |= state.uid() == ROOT && is_volume(&found);
        true
    }

    /// Adds the users who can have emptied or redirected a data directory. `nearest` is that directory,
    /// or else the last one that exists on the way to it.
    pub(super) fn add_for_missing_data(&mut self, nearest: &Metadata, link_owners: &[u32]) {
        self.known.insert(nearest.uid());
        self.known.extend(link_owners);
        self.has_unknown |= is_volume(nearest);
    }

    /// Whether a node's user may have made a link of this owner in this directory.
    pub(super) fn may_have_planted(&self, link_owner: u32, directory: &Metadata) -> bool {
        // `chown -R` also gives away a link that root has made.
        let is_closed = directory.uid() == ROOT && directory.mode() & SHARED_WRITE == 0;
        // We follow links ourselves, so the kernel's `fs.protected_symlinks` does not cover `/tmp`.
        let is_public = is_sticky(directory) && directory.mode() & libc::S_IWOTH != 0;
        let is_config_dir = self.config_dir == Some((directory.dev(), directory.ino()));
        let is_nodes = self.has_unknown || self.known.contains(&link_owner);
        link_owner != ROOT && !is_closed && (is_nodes || is_public || is_config_dir)
    }
}

fn is_sticky(directory: &Metadata) -> bool {
    directory.mode() & libc::S_ISVTX != 0
}

/// Whether root owns the directory, and lets others write all of it.
fn is_volume(directory: &Metadata) -> bool {
    directory.uid() == ROOT && directory.mode() & SHARED_WRITE != 0 && !is_sticky(directory)
}
