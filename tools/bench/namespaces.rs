//! Runs a subcommand on simulated hosts, which leaves the machine's own network untouched.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use quorate::cli::failure::Failure;

use crate::hosts::{Hosts, OwnedHosts};

/// How often to check whether the child process has exited.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// Creates a namespace for each node and one for the client.
pub(crate) fn create(nodes: usize) -> Result<OwnedHosts, String> {
    OwnedHosts::create(format!("quorate-bench-{}", std::process::id()), nodes)
}

/// Repeats this command line in the client's namespace, adding `--hosts`. Returns whether that run was valid.
pub(crate) fn rerun(hosts: &Hosts, stop: &AtomicBool) -> Result<bool, Failure> {
    let this = std::env::current_exe().map_err(Failure::host("finding this program"))?;
    let mut command = Command::new("ip");
    command
        .args(["netns", "exec", &hosts.name(hosts.client())])
        .arg(this)
        .args(std::env::args_os().skip(1));
    command.args(["--hosts", hosts.prefix()]);
    let mut child = command.spawn().map_err(Failure::host("starting ip"))?;
    let mut signalled = false;
    loop {
        if let Some(status) = child.try_wait().map_err(Failure::host("waiting for a child"))? {
            return match status.code() {
                Some(0) => Ok(true),
                Some(1) => Ok(false),
                _ => Err(Failure::during("the run", status)),
            };
        }
        if stop.load(Ordering::Relaxed) && !std::mem::replace(&mut signalled, true) {
            let id = child.id().to_string();
            let kill = Command::new("kill").args(["-TERM", &id]).status();
            kill.map_err(Failure::host("starting kill"))?;
        }
        thread::sleep(LOOK_EVERY);
    }
}
