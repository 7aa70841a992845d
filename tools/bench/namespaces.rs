//! Runs a subcommand on simulated hosts, which leaves the machine's own network untouched.

use std::process::Command;
use std::sync::atomic::AtomicBool;

use quorate::cli::failure::Failure;

use crate::children::wait_for_run;
use crate::hosts::{Hosts, OwnedHosts};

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
    wait_for_run(command.spawn().map_err(Failure::host("starting ip"))?, stop)
}
