//! `quorate crew`: the module supervisor, which a node or an edge starts by itself.

use crate::failure::{Failure, Outcome};
use std::path::PathBuf;

use quorate_base::error::EXIT_DONE;
use quorate_edge::supervisor::{SupervisorOptions, run_crew};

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

pub(crate) fn run(args: Args) -> Outcome {
    let Args { folder, drivers, guard_key } = args;
    run_crew(SupervisorOptions { folder, drivers, guard_key }).map_err(Failure::failed)?;
    Ok(EXIT_DONE)
}
