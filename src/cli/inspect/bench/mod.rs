//! Driving a running cluster, and reporting on a run. `tools/bench` has the other subcommands of `quorate-bench`.

pub mod distribution;
pub mod drive;
pub mod environment;
pub mod limits;
pub mod output;
pub mod page;
pub mod percentiles;
pub mod pictures;
pub mod report;
pub mod run_file;
pub mod svg;
pub mod tail;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use signal_hook::consts::{SIGINT, SIGTERM};

use quorate_admin::terminal::with_stdout;
use quorate_base::text::escape;

use crate::failure::Failure;

/// Prints lines of text. Unlike `print!`, it survives a closed pipe, so that a run still writes its files.
pub fn show(text: &str) {
    // Reports repeat names from run files, which may come from anywhere.
    let lines: Vec<_> = text.split('\n').map(escape::text).collect();
    with_stdout(|out| out.write_all(lines.join("\n").as_bytes()).map(|()| 0));
}

/// Returns a flag that SIGINT and SIGTERM set. The run then stops, and cleans up its processes.
pub fn stop_on_signal() -> Result<Arc<AtomicBool>, Failure> {
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&stop))
            .map_err(Failure::host("installing signal handlers"))?;
    }
    Ok(stop)
}
