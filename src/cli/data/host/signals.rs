//! Ends a subcommand on SIGINT and SIGTERM.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::{fs, io};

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

/// Delays SIGINT and SIGTERM while it lives, so that unfinished files can be removed. When it is dropped, a signal
/// that has arrived ends the process as usual. A second signal does so at once.
pub(crate) struct DelayedSignals {
    is_immediate: Arc<AtomicBool>,
    /// The number of the signal that has arrived, or 0.
    arrived: Arc<AtomicUsize>,
}

impl DelayedSignals {
    pub(crate) fn begin() -> Result<Self, Failure> {
        use signal_hook::flag::{register, register_conditional_default, register_usize};
        let delayed = Self { is_immediate: Arc::default(), arrived: Arc::default() };
        // A shell starts its background jobs with SIGINT ignored, and they must stay immune.
        for signal in [SIGINT, SIGTERM].into_iter().filter(|&signal| !is_ignored(signal)) {
            register_conditional_default(signal, Arc::clone(&delayed.is_immediate))
                .and_then(|_| register(signal, Arc::clone(&delayed.is_immediate)))
                .and_then(|_| {
                    register_usize(
                        signal,
                        Arc::clone(&delayed.arrived),
                        signal.unsigned_abs() as usize,
                    )
                })
                .map_err(Failure::host("installing signal handlers"))?;
        }
        Ok(delayed)
    }

    /// Fails once a signal has arrived.
    pub(crate) fn check(&self) -> io::Result<()> {
        match self.arrived.load(Ordering::SeqCst) {
            0 => Ok(()),
            _ => Err(io::Error::other("stopped by a signal")),
        }
    }
}

impl Drop for DelayedSignals {
    fn drop(&mut self) {
        self.is_immediate.store(true, Ordering::SeqCst);
        if let Ok(signal @ 1..) = i32::try_from(self.arrived.load(Ordering::SeqCst)) {
            let _ = signal_hook::low_level::emulate_default_handler(signal); // it does not return
        }
    }
}

fn is_ignored(signal: i32) -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| (mask >> (signal - 1)) & 1 == 1)
}
