//! `drive`: an open-loop load on a cluster or a gateway that is already running.

mod args;
pub mod commands;
mod fix_session;
mod gateway;
pub mod generator;
mod lineage;
mod link;
pub mod measured;
mod numbers;
mod ouch_session;
pub mod pattern;
mod protocol;
mod recording;
mod setup;
pub mod tally;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::{Map, json};

pub use self::args::DriveArgs;
pub use self::lineage::{drill_id, drill_name};
use self::measured::Measured;
use self::setup::Cluster;
pub use self::setup::replayed_identities;
use super::environment::Environment;
use super::report::{Validity, heading};
use super::{show, tail};
use crate::failure::Failure;
use crate::log::coverage::LateStart;
use crate::program::spelled;

/// Within this time, a leader has written its slow batches to its files.
const RECORDING_TIME: Duration = Duration::from_millis(250);
/// Most rates in one run, which keeps all their histograms.
pub const RATES_MAX: u64 = 32;
/// Most sessions. One thread polls all their sockets.
pub const SESSIONS_MAX: u64 = 256;

/// Runs the subcommand. Returns whether the run is valid.
pub fn run(args: &DriveArgs, stop: &AtomicBool) -> Result<bool, Failure> {
    args.check()?;
    let cluster = Cluster::of(args)?;
    args.output.prepare()?;
    let (mut generator, tallies, late_start) = setup::connect(args, cluster.as_ref(), stop)?;
    let environment = Environment::read();
    let rates: Vec<_> = tallies.iter().map(|tally| tally.pace.rate).collect();
    let seconds = (tallies[0].pace.measure_ns / 1_000_000) as f64 / 1e3;
    let sessions = generator.links.len();
    let bytes = generator.commands.mean_bytes();
    let pace = if args.replay.is_some() { "of a recording" } else { "at each rate" };
    show(&spelled(&format!(
        "quorate-bench drive: {bytes}-byte commands, open loop, {seconds} s {pace}\n"
    )));
    show(&format!("generator: {}\n", environment.to_text()));
    show(&format!("{}\n", heading("from the scheduled send, us")));
    let mut all: Vec<Measured> = Vec::new();
    for tally in tallies {
        if stop.load(Ordering::Relaxed) || all.last().is_some_and(|one| one.aborted.is_some()) {
            break;
        }
        let measured = generator.run(tally, stop)?;
        show(&format!("{}\n", measured.to_text()));
        all.push(measured);
    }
    drop(generator);

    let mut validity = Validity::of_build(stop);
    for measured in &all {
        for why in measured.faults(args.allow_rejections) {
            validity.add(format!("{}/s: {why}", measured.tally.pace.rate));
        }
    }
    for rate in &rates[all.len()..] {
        validity.add(format!("{rate}/s: not measured"));
    }
    let config = cluster.as_ref().map(|cluster| &cluster.config);
    let directory = cluster.as_ref().map(|cluster| &*cluster.directory);
    let mut samples: Vec<_> = all.iter().flat_map(Measured::samples).collect();
    std::thread::sleep(RECORDING_TIME);
    tail::explain(&mut samples, &args.recorders, directory, config.map(|config| config.group))?;
    show(&tail::to_text(&samples));
    show(&validity.to_text());

    let mut report = Map::from_iter([("verb".to_owned(), json!("drive"))]);
    validity.insert(&mut report);
    report.insert("rates".to_owned(), all.iter().map(Measured::to_json).collect());
    let settings = json!({
        "client": args.client.as_ref().map(|path| path.to_string_lossy()), "seconds": seconds,
        "warm_up_ms": args.warm_up_ms(), "payload_bytes": bytes, "sessions": sessions,
        "timeout_s": args.timeout, "max_age_ms": args.max_age,
        "in_flight": config.map(|it| it.in_flight_max),
        "gather": config.map(quorate_sdk::client::file::ClientConfig::gathers),
        "allow_rejections": args.allow_rejections, "shared_memory": args.shared_memory,
    });
    report.insert("settings".to_owned(), settings);
    report.insert("environment".to_owned(), environment.to_json());
    report.insert("log_begins".to_owned(), json!(late_start.map(LateStart::to_json)));
    report.insert("tail".to_owned(), json!(samples));
    args.output.give(report, &all.iter().map(Measured::recorded).collect::<Vec<_>>())?;
    Ok(validity.is_valid())
}
