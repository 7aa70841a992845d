//! `quorate set-aside`: empties a stopped node's data directory, and deletes nothing. `restore` does the same.

use std::io::{self, ErrorKind, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::json;

use quorate_base::error::EXIT_FINDINGS;
use quorate_base::text::escape;
use quorate_host::config::Settings;
use quorate_io::disk::files::{DiskError, FileDisk, LOCK_NAME};
use quorate_io::disk::read_only::BesideDisk;
use quorate_io::disk::set_aside::{Successor, next_folder, set_aside};
use quorate_journal::Disk;
use quorate_journal::backup::{RESTORE_MARK, SET_ASIDE_MARK};
use quorate_journal::state::node_state::{NODE_STATE_NAME, NodeState};
use quorate_journal::state::recorded_end::newest_state;
use quorate_runtime::node::recovery::restored_point;
use quorate_runtime::node::recovery::stored_members::is_node_file;

use crate::cluster::recover::ask_operator;
use crate::cluster::stop::{UNLOCK_TIMEOUT, wait_for_unlock};
use crate::failure::{Failure, Outcome, print_line};
use crate::flags::ConfigFlags;

/// How long a node that is exiting may keep its admin socket after it has closed its ports.
const SOCKET_TIMEOUT: Duration = Duration::from_millis(250);

/// Empty a stopped node's data directory, and keep the old data in a folder there
///
/// The node then starts as with a new disk, and copies the data of the other nodes. Run this on the
/// other nodes after `quorate restore`. The command asks for confirmation, and exits with 1 without it.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    config: ConfigFlags,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let settings = args.config.settings()?;
    let directory = &settings.node.data_dir;
    let report = |done: bool, folder: Option<&Path>| {
        let [directory, folder] =
            [Some(directory.as_path()), folder].map(|it| it.map(escape::path));
        print_line(json!({ "done": done, "directory": directory, "set_aside": folder }))
    };
    let Some(old) = OldData::find(&settings)? else {
        let text = format!("{}: there is no data to set aside", escape::path(directory));
        return Ok(if args.json { report(true, None) } else { print_line(text) });
    };
    let row = old.describe(&settings);
    let disk = old.lock.map_err(Failure::failed)?;
    let print = |out: &mut dyn Write| {
        writeln!(out, "{:<10} {}\n{:<10} {row}", "directory", escape::path(directory), "moves")?;
        writeln!(
            out,
            "\nThe node forgets its log and its votes. It needs a restored node, or a cluster that has \
             a quorum\nwithout it. It creates no empty cluster while that folder exists."
        )
    };
    if !ask_operator(args.yes, args.json, "node", &settings.own().name, print)? {
        if args.json {
            report(false, Some(&old.folder));
        }
        return Ok(EXIT_FINDINGS);
    }
    restored_point::forget(directory).map_err(|error| Failure::file(directory, error))?;
    let folder = move_data(&disk, Successor::Nothing)?;
    let text = format!("{}: the old data is in {}", escape::path(directory), escape::path(&folder));
    Ok(if args.json { report(true, Some(&folder)) } else { print_line(text) })
}

/// The files in a node's data directory.
pub(super) struct OldData {
    /// Taken before a plan is made, so that no node changes the data in between. A plan that nobody
    /// confirms does not need it.
    pub(super) lock: Result<FileDisk, DiskError>,
    /// Where the files will go.
    pub(super) folder: PathBuf,
    /// They are only what an interrupted restore has written.
    pub(super) is_partial_restore: bool,
    state: Option<NodeState>,
}

impl OldData {
    /// `None` if the directory is empty or missing. Refuses one that has files of anything but a node.
    pub(super) fn find(settings: &Settings) -> Result<Option<Self>, Failure> {
        let directory = &settings.node.data_dir;
        wait_for_exit(settings);
        let names = match BesideDisk::new(directory).list() {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            names => names.map_err(|error| Failure::file(directory, error))?,
        };
        let has = |wanted: &str| names.iter().any(|name| name == wanted);
        let is_own = is_node_file(settings);
        let is_mark = |name: &str| [RESTORE_MARK, SET_ASIDE_MARK].contains(&name);
        if let Some(name) = names.iter().find(|name| !is_own(name) && !is_mark(name)) {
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
    pub(super) fn describe(&self, settings: &Settings) -> String {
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
    if UnixStream::connect(&settings.node.admin_socket).is_err() {
        wait_for_unlock(&settings.node.data_dir, UNLOCK_TIMEOUT);
    }
}

/// The state of the node that has run on the data in `directory`.
pub(super) fn state_in(directory: &Path) -> Option<NodeState> {
    newest_state(&BesideDisk::new(directory).open(NODE_STATE_NAME).ok()?)
}

pub(super) fn move_data(disk: &FileDisk, successor: Successor) -> Result<PathBuf, Failure> {
    set_aside(disk, successor).map_err(|error: io::Error| {
        Failure::failed(error).hint("no data was deleted; remove the cause, and repeat the command")
    })
}
