//! Empties a stopped node's data directory for `rejoin` or a restore, and deletes nothing.

use std::io::{self, ErrorKind, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::json;

use quorate_base::error::EXIT_FINDINGS;
use quorate_base::text::escape;
use quorate_io::disk::files::{DiskError, FileDisk, LOCK_NAME};
use quorate_io::disk::links;
use quorate_io::disk::read_only::BesideDisk;
use quorate_io::disk::set_aside::{Successor, next_folder, set_aside};
use quorate_journal::Disk;
use quorate_journal::backup::{RESTORE_MARK, SET_ASIDE_MARK};
use quorate_journal::recovery::RecoveryError;
use quorate_journal::state::node_state::{NODE_STATE_NAME, NodeState};
use quorate_journal::state::recorded_end::newest_state;
use quorate_journal::state::start_notes::request_snapshot;
use quorate_runtime::node::has_diverged;
use quorate_runtime::node::recovery::restored_point;
use quorate_runtime::node::recovery::stored_members::is_node_file;
use quorate_sdk::config::Settings;

use crate::failure::{Failure, Outcome, print_line};
use crate::node::lock::{UNLOCK_TIMEOUT, wait_for_unlock};
use crate::recovery::confirmation::Confirmation;

/// How long a node that is exiting may keep its admin socket after it has closed its ports.
const SOCKET_TIMEOUT: Duration = Duration::from_millis(250);

/// Sets the data of a node whose cluster has a leader aside, if the operator agrees.
pub fn empty(settings: &Settings, confirmation: Confirmation) -> Outcome {
    let directory = &settings.node.data_dir;
    let report = |done: bool, folder: Option<&Path>| {
        let [directory, folder] =
            [Some(directory.as_path()), folder].map(|it| it.map(escape::path));
        print_line(json!({ "done": done, "directory": directory, "set_aside": folder }))
    };
    let Some(old) = OldData::find(settings)? else {
        let text = format!("{}: there is no data to set aside", escape::path(directory));
        return Ok(if confirmation.json { report(true, None) } else { print_line(text) });
    };
    let row = old.describe(settings);
    let disk = old.lock.map_err(Failure::failed)?;
    let print = |out: &mut dyn Write| {
        writeln!(out, "{:<10} {}\n{:<10} {row}", "directory", escape::path(directory), "moves")?;
        writeln!(
            out,
            "\nThe node forgets its log and its votes, and creates no empty cluster while that folder exists.\n\
             The cluster has a leader. Start this node afterwards, and it copies the cluster's log."
        )
    };
    if !confirmation.ask(&settings.own().name, print)? {
        if confirmation.json {
            report(false, Some(&old.folder));
        }
        return Ok(EXIT_FINDINGS);
    }
    restored_point::forget(directory).map_err(|error| Failure::file(directory, error))?;
    let had_diverged = has_diverged(settings);
    let folder = move_data(&disk, Successor::Nothing)?;
    if had_diverged {
        request_snapshot(&disk).map_err(|error| Failure::file(directory, error))?;
    }
    let text = format!("{}: the old data is in {}", escape::path(directory), escape::path(&folder));
    Ok(if confirmation.json { report(true, Some(&folder)) } else { print_line(text) })
}

/// The files in a node's data directory.
pub struct OldData {
    /// Taken before a plan is made, so that no node changes the data in between. A plan that nobody
    /// confirms does not need it.
    pub lock: Result<FileDisk, DiskError>,
    /// Where the files will go.
    pub(crate) folder: PathBuf,
    /// They are only what an interrupted restore has written.
    pub(crate) is_partial_restore: bool,
    pub state: Option<NodeState>,
}

impl OldData {
    /// `None` if the directory is empty or missing. Refuses one that has files of anything but a node.
    pub fn find(settings: &Settings) -> Result<Option<Self>, Failure> {
        let directory = &settings.node.data_dir;
        crate::node::local_node::require_files(settings)?;
        wait_for_exit(settings);
        let names = match BesideDisk::new(directory).list() {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            names => names.map_err(|error| Failure::file(directory, error))?,
        };
        let has = |wanted: &str| names.iter().any(|name| name == wanted);
        let is_own = is_node_file(settings);
        let is_mark = |name: &str| [RESTORE_MARK, SET_ASIDE_MARK].contains(&name);
        if let Some(name) = names.iter().find(|name| !is_own(name) && !is_mark(name)) {
            if name.starts_with(quorate_base::frame::levels::MARKER_PREFIX) {
                let why =
                    "a newer release has written this data; run the command with that release";
                return Err(Failure::usage(why).at(&directory.join(name)));
            }
            if let Some(error) = RecoveryError::of_folder(name, &is_own) {
                return Err(Failure::usage(error).at(directory));
            }
            return Err(Failure::usage(format_args!(
                "the data directory contains {}, which is not a file of a node; check \
                 node.data_dir, or move that file away",
                escape::text(name)
            ))
            .at(directory));
        }
        Ok(names.iter().any(|name| name != LOCK_NAME).then(|| Self {
            lock: FileDisk::open_unchanged(directory),
            folder: next_folder(directory),
            is_partial_restore: has(RESTORE_MARK) && !has(NODE_STATE_NAME),
            state: state_in(directory),
        }))
    }

    /// Says what moves where.
    pub(crate) fn describe(&self, settings: &Settings) -> String {
        let whose = match &self.state {
            Some(state) if state.group != settings.group.id => {
                format!("the data of another cluster, {:016x},", state.group.0)
            }
            Some(state) if state.node != settings.node.id => {
                format!("the data of another node, {},", state.node)
            }
            _ => "the node's data".to_owned(),
        };
        format!("{whose} to {}", escape::path(&self.folder))
    }
}

/// Gives a node that is exiting the time to unlock its data directory.
fn wait_for_exit(settings: &Settings) {
    wait_for_unlock(&settings.node.data_dir, SOCKET_TIMEOUT);
    if links::target(&settings.node.admin_socket).and_then(UnixStream::connect).is_err() {
        wait_for_unlock(&settings.node.data_dir, UNLOCK_TIMEOUT);
    }
}

/// The state of the node that has run on the data in `directory`.
pub fn state_in(directory: &Path) -> Option<NodeState> {
    newest_state(&BesideDisk::new(directory).open(NODE_STATE_NAME).ok()?)
}

pub fn move_data(disk: &FileDisk, successor: Successor) -> Result<PathBuf, Failure> {
    set_aside(disk, successor).map_err(|error: io::Error| {
        Failure::failed(error).hint("no data was deleted; remove the cause, and repeat the command")
    })
}
