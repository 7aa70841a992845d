//! Ends a subcommand on SIGINT and SIGTERM.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use quorate_base::error::EXIT_FAILURE;
use signal_hook::consts::{SIGINT, SIGTERM};

use crate::failure::Failure;

/// Sets `stop` on SIGTERM and SIGINT.
pub fn stop_on_signals(stop: &Arc<AtomicBool>) -> Result<(), Failure> {
    // Not `stop` itself: an admin command sets that too, and the signal after it is still the first.
    let signalled = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        // A second signal ends the process at once, as an operator expects of one that hangs.
        signal_hook::flag::register_conditional_shutdown(
            signal,
            i32::from(EXIT_FAILURE),
            Arc::clone(&signalled),
        )
        .and_then(|_| signal_hook::flag::register(signal, Arc::clone(&signalled)))
        .and_then(|_| signal_hook::flag::register(signal, Arc::clone(stop)))
        .map_err(Failure::host("installing signal handlers"))?;
    }
    Ok(())
}
