//! Runs the instrumented program. Code that does not run here is compiled for size, so the training
//! includes what a cluster does rarely, but must do quickly.

use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::AtomicBool;
use std::{fs, thread};

use quorate::cli::failure::Failure;

use super::OptimizeArgs;
use super::cluster::{Cluster, LIGHT_RATE};
use super::load::Load;
use crate::agent::checksum;
use crate::suite::NODES;

/// With these limits, a few seconds of load reach snapshots, retention and the transfer of a snapshot.
pub(super) const SHORT_LOG: [(&str, &str); 3] = [
    ("snapshot.interval_bytes", "32MiB"),
    ("retention.size_bytes", "64MiB"),
    ("retention.member_bytes", "128MiB"),
];
/// The load outlasts the leader timeout and an election, s.
const FAILOVER_SECONDS: f64 = 5.0;
const WAIT_UNTIL_SYNCED: [&str; 3] = ["health", "--synced", "--wait=10m"];

/// Trains `program`, and returns the peak rate that it reached with each load.
pub(super) fn run(
    args: &OptimizeArgs,
    loads: &[Load],
    program: &Path,
    profiles: &Path,
    stop: &AtomicBool,
) -> Result<Vec<f64>, Failure> {
    // A log can be sent to a cluster only once, so each pace gets its own.
    let mut cluster = Cluster::start(args, program, program, &SHORT_LOG, stop)?;
    if args.fix.is_none() && accepts_fix(&cluster) {
        eprintln!("warning: without --fix, the FIX gateway will be slower than in a plain build");
    }
    for load in loads {
        eprintln!("training: {}, one command at a time", load.flag());
        cluster.drive(load, LIGHT_RATE)?;
    }
    eprintln!("training: a failover");
    fail_over(&mut cluster, &loads[0])?;
    finish(cluster, profiles)?;

    let mut cluster = Cluster::start(args, program, program, &SHORT_LOG, stop)?;
    let late = (cluster.leader(None)? + 1) % NODES;
    cluster.stop_node(late)?;
    let mut peaks = Vec::new();
    for load in loads {
        eprintln!("training: {}, up to the peak rate", load.flag());
        peaks.push(cluster.peak(load, 0.0)?);
    }
    eprintln!("training: a catch-up");
    cluster.group.start_node(late)?;
    cluster.administer(late, &WAIT_UNTIL_SYNCED)?;
    eprintln!("training: a snapshot, and a restart from it");
    cluster.administer(late, &["snapshot"])?;
    cluster.stop_node(late)?;
    cluster.group.start_node(late)?;
    cluster.administer(late, &WAIT_UNTIL_SYNCED)?;
    cluster.administer(late, &["replay"])?;
    finish(cluster, profiles)?;
    Ok(peaks)
}

fn accepts_fix(cluster: &Cluster<'_>) -> bool {
    cluster.group.ask(0, "fix list").is_some_and(|answer| answer["sessions"].is_array())
}

/// Pauses the leader under load. Killing it would lose its profile.
fn fail_over(cluster: &mut Cluster<'_>, load: &Load) -> Result<(), Failure> {
    let old = cluster.leader(None)?;
    let mut drive = cluster.driver(load, LIGHT_RATE, FAILOVER_SECONDS);
    drive.stdout(Stdio::null()).stderr(Stdio::null());
    thread::scope(|scope| {
        // The load has been checked already, and its figures mean nothing here.
        scope.spawn(move || drive.status());
        cluster.group.signal(old, "STOP")?;
        let elected = cluster.leader(Some(old));
        cluster.group.signal(old, "CONT")?;
        elected
    })?;
    cluster.administer(old, &WAIT_UNTIL_SYNCED)
}

/// Stops all processes in order, and checks that the nodes have added to the profile.
fn finish(mut cluster: Cluster<'_>, profiles: &Path) -> Result<(), Failure> {
    cluster.stop_gateways()?;
    let leader = cluster.leader(None)?;
    // The program's other subcommands write to the same files, so their existence shows nothing.
    let before = checksums(profiles)?;
    // The leader comes last, so that it waits for no successor.
    (1..=NODES).try_for_each(|step| cluster.stop_node((leader + step) % NODES))?;
    if checksums(profiles)? == before {
        let advice = "A node writes it when `main` returns. LLVM_PROFILE_FILE must not be set.";
        return Err(Failure::file(profiles, "the nodes wrote no profile").hint(advice));
    }
    Ok(())
}

fn checksums(profiles: &Path) -> Result<Vec<String>, Failure> {
    let unreadable = |error| Failure::file(profiles, error);
    let mut all = Vec::new();
    for entry in fs::read_dir(profiles).map_err(unreadable)? {
        all.push(checksum(&entry.map_err(unreadable)?.path())?);
    }
    all.sort();
    Ok(all)
}
