//! `quorate health`: the answer of `/readyz` or `/healthz` as an exit code.

use std::time::{Duration, Instant};

use quorate_admin::client::AdminError;
use quorate_admin::status::{Health, OutputHistory};
use quorate_admin::terminal::{complain, with_stdout};
use quorate_base::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate_base::text::{counted, escape};
use quorate_data::node::admin::{NodeFlags, Target};
use quorate_sdk::config::units;
use serde_json::json;

use crate::failure::{Failure, Outcome};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long `--synced` waits for the node's trial write.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Check whether a node is ready
///
/// Exits with 0 if the node has a quorum, has caught up, has not diverged and can take snapshots, as /readyz answers.
/// Otherwise prints the reason and exits with 1. It needs no HTTP server.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    node: NodeFlags,
    /// Check only that the node is alive, as /healthz does
    #[arg(long)]
    alive: bool,
    /// Also require full standing, a working disk and no output holes left to fill, as before stopping another node
    #[arg(long, conflicts_with = "alive")]
    synced: bool,
    /// Repeat a failing check for up to this long
    #[arg(long, value_name = "TIME", value_parser = units::seconds)]
    wait: Option<u64>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let target = match args.wait {
        Some(wait) => args.node.target_within(wait)?.0,
        None => args.node.target()?,
    };
    let (began, wait) = (Instant::now(), Duration::from_secs(args.wait.unwrap_or(0)));
    let (health, history) = loop {
        let health = check(&target, args.synced);
        let passes =
            |(health, _): &(Health, _)| if args.alive { health.alive } else { health.ready };
        if health.as_ref().is_ok_and(passes) || began.elapsed() >= wait {
            break health?;
        }
        std::thread::sleep(POLL_INTERVAL);
    };
    if let OutputHistory { missing: missing @ 1.., lost, .. } = history {
        let missing = counted(missing, "output message");
        let lost = if lost > 0 { format!("; no member has {lost} of them") } else { String::new() };
        complain(&format_args!("warning: the node lacks {missing}{lost}"));
    }
    let (passed, word) = if args.alive { (health.alive, "alive") } else { (health.ready, "ready") };
    let line = if args.json {
        escape::json(&json!(health).to_string()).into_owned()
    } else if passed {
        word.to_owned()
    } else {
        format!("not {word}: {}", escape::text(&health.problems.join("; ")))
    };
    let printed = with_stdout(|out| writeln!(out, "{line}").map(|()| EXIT_DONE));
    if !passed && health.alive && !args.json && target.admin().status().is_ok_and(|it| !it.quorum) {
        complain(
            &"`quorate doctor` on its host shows whether the members answer and accept its keys",
        );
    }
    // A closed pipe must not turn a failed check into success.
    Ok(if passed { printed } else { EXIT_FINDINGS })
}

fn check(target: &Target, synced: bool) -> Result<(Health, OutputHistory), Failure> {
    // The admin socket would keep a probe waiting. An HTTP server refuses at once.
    if let Some(health) = target.settings().and_then(|_| target.outage()) {
        return Ok((health, OutputHistory::default()));
    }
    let status = match target.admin().status() {
        Err(error @ AdminError::Unreachable { .. }) => {
            let mut silent = Health::default();
            silent.problems.push(error.to_string());
            return Ok((target.outage().unwrap_or(silent), OutputHistory::default()));
        }
        status => status?,
    };
    let unsynced = status.sync_problems();
    let mut health = status
        .health
        .ok_or_else(|| Failure::failed("the node's version does not report its health"))?;
    if synced {
        let known = health.problems.len();
        let probes = health.ready && unsynced.is_empty();
        health.problems.extend(unsynced);
        health.problems.extend(probes.then(|| probe_disk(target)).flatten());
        health.ready &= health.problems.len() == known;
    }
    Ok((health, status.output_history.unwrap_or_default()))
}

/// Why the node's disk cannot be relied on. An idle disk shows a stall only in a trial write.
fn probe_disk(target: &Target) -> Option<String> {
    match target.admin().probe_disk(PROBE_TIMEOUT) {
        Ok(true) => None,
        Ok(false) => Some(format!(
            "the disk is stalled: a trial write was not synced within {} s",
            PROBE_TIMEOUT.as_secs()
        )),
        Err(error) => Some(error.to_string()),
    }
}
