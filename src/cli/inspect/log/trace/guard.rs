//! Keeps what the user's service prints, and its panics, from spoiling a trace.

use std::fs::File;
use std::io::BufWriter;
use std::panic;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use serde_json::json;

use quorate_base::error::{EXIT_DONE, EXIT_FAILURE};
use quorate_io::process::take_stdout;

use super::event::Event;
use crate::failure::Failure;

/// The entry that the service is applying, or 0.
pub(super) static APPLYING: AtomicU64 = AtomicU64::new(0);
/// The result of the traced command has been printed.
pub(super) static IS_ANSWERED: AtomicBool = AtomicBool::new(false);

/// Returns the standard output, to which only the trace can write from now on.
pub(super) fn install(as_json: bool) -> Result<BufWriter<Arc<File>>, Failure> {
    let stdout = Arc::new(take_stdout().map_err(Failure::host("duplicating stdout"))?);
    let out = BufWriter::new(Arc::clone(&stdout));
    let previous = panic::take_hook();
    // The hook ends the trace, because a program that aborts on a panic cannot catch it.
    panic::set_hook(Box::new(move |info| {
        let entry = APPLYING.load(Relaxed);
        if entry == 0 {
            return previous(info);
        }
        let panic = info.to_string().replace('\n', " ");
        let text = format!("the trace ends at entry {entry}, on which the service {panic}");
        let event = Event::new("panic", json!({ "sequence": entry, "text": text }));
        let is_done = event.print(&mut &*stdout, as_json).is_ok() && IS_ANSWERED.load(Relaxed);
        std::process::exit(i32::from(if is_done { EXIT_DONE } else { EXIT_FAILURE }));
    }));
    Ok(out)
}
