//! Chooses how modules run: in a supervisor process, or as threads of this process.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::embedded::EmbeddedSupervisor;
use super::{
    OwnModules, SupervisorHandle, SupervisorMonitor, SupervisorOptions, SupervisorProgram,
};
use quorate_base::link::Wake;

/// The supervisor's loop. It needs its own thread, and returns when its parent has ended.
pub type SupervisorRunner = Box<dyn FnOnce() + Send>;

/// Creates a supervisor. `program` is the path of `quorate`, and `modules` are the embedded
/// modules. Returns `None` if this host has neither modules nor a guard key.
pub fn open_supervisor(
    (program, modules): (Option<PathBuf>, Option<OwnModules>),
    options: SupervisorOptions,
    owner: &Arc<dyn Wake>,
    ended: &Arc<AtomicBool>,
) -> io::Result<Option<(SupervisorRunner, SupervisorHandle)>> {
    let (owner, ended) = (Arc::clone(owner), Arc::clone(ended));
    match (modules, program) {
        (Some(_), _) if options.drivers.is_some() => {
            Err(io::Error::other("embedded modules and a drivers file cannot be combined"))
        }
        (Some(modules), _) => {
            let (supervisor, link) =
                EmbeddedSupervisor::open(modules, options.guard_key.as_deref(), owner, ended)?;
            Ok(Some((Box::new(|| supervisor.run()), link)))
        }
        (None, Some(program)) if options.drivers.is_some() || options.guard_key.is_some() => {
            let (runner, link) =
                SupervisorMonitor::open(SupervisorProgram { program, options }, owner, ended)?;
            Ok(Some((Box::new(|| runner.run()), link)))
        }
        (None, _) => Ok(None),
    }
}
