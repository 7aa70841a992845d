//! `quorate drill`: runs an isolated copy of a cluster on this host, for rehearsals.
//!
//! `start` backs up the source, writes the files of a new cluster (`layout`, `files`), restores the
//! backup into one voter as a new cluster, and starts the nodes (`nodes`). That restore
//! erases the member lists in the copied log, so the nodes never learn the real addresses.
//!
//! The files have the key `group.drill`, so the isolation also holds for a node that an operator
//! starts: the configuration then ignores the environment and refuses any way out, and `node` records
//! the service's events instead of handling them. `directory` explains how `end` finds the processes.

mod directory;
mod files;
mod layout;
mod nodes;
mod report;
mod room;
pub(crate) mod start;

use std::path::PathBuf;

use quorate_base::text::escape;
use quorate_data::program::Program;
use quorate_data::{flags, restore};

pub(crate) use self::directory::Membership;
use crate::failure::{Outcome, print_line};

/// Start or end a drill: an isolated copy of the cluster on this host, for rehearsals
#[derive(clap::Subcommand)]
pub(crate) enum Args {
    /// Start a copy of a node's data or of a backup, as a new cluster on loopback
    ///
    /// The copy has the cluster's settings, members and sites, but its own id and keys. It has no
    /// archive, multicast or edges, and runs no event handler. Its nodes keep running in the
    /// background. Exits with 1 if the host lacks the disk space or memory.
    Start(Box<start::Args>),
    /// Kill all processes of a drill, and delete its directory
    ///
    /// Exits with 2 and changes nothing if the directory is not a drill.
    End(DirFlag),
    // A step of `start`, which runs it as a process of the drill.
    #[command(hide = true)]
    Restore(Box<restore::DrillArgs>),
}

#[derive(clap::Args)]
pub(crate) struct DirFlag {
    /// Directory of the drill
    #[arg(long, value_name = "DIR", default_value = "drill", value_parser = flags::directory())]
    dir: PathBuf,
}

pub(crate) fn run(args: &Args, program: &dyn Program) -> Outcome {
    match args {
        Args::Start(args) => start::run(args, program),
        Args::Restore(args) => restore::for_drill(args, program),
        Args::End(DirFlag { dir }) => {
            let killed = directory::end(dir)?;
            let noun = if killed == 1 { "process" } else { "processes" };
            let dir = escape::path(dir);
            Ok(print_line(format_args!("{dir}: stopped {killed} {noun}, and deleted the drill")))
        }
    }
}
