//! `quorate crew`: the module supervisor, which a node or an edge starts by itself.

use std::path::PathBuf;

use quorate::error::{EXIT_DONE, EXIT_FAILURE};
use quorate::runtime::terminal::complain;
use quorate::runtime::{CrewOptions, run_crew};

/// Supervise module processes for a node or an edge (internal)
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Directory for token files and module logs
    #[arg(long, value_name = "DIR")]
    folder: PathBuf,
    /// File that maps driver names to commands
    #[arg(long, value_name = "FILE")]
    drivers: Option<PathBuf>,
    /// File with the key for querying guards
    #[arg(long, value_name = "FILE")]
    guard_key: Option<PathBuf>,
}

pub(crate) fn run(args: Args) -> u8 {
    let Args { folder, drivers, guard_key } = args;
    match run_crew(CrewOptions { folder, drivers, guard_key }) {
        Ok(()) => EXIT_DONE,
        Err(why) => {
            complain(&why);
            EXIT_FAILURE
        }
    }
}
