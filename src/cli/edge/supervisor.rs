//! `quorate crew`: the process in which a node or an edge has the modules of locations. It starts that itself.

use std::path::PathBuf;

use quorate::error::{EXIT_DONE, EXIT_FAILURE};
use quorate::runtime::terminal::complain;
use quorate::runtime::{CrewOptions, run_crew};

/// Runs modules as whoever starts it says on stdin, and ends them all when that ends
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Folder for tokens, and for what modules say
    #[arg(long, value_name = "DIR")]
    folder: PathBuf,
    /// File with this host's programs for modules
    #[arg(long, value_name = "FILE")]
    drivers: Option<PathBuf>,
    /// File with the key by which guards are asked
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
