//! Compares Quorate with Aeron Cluster in alternating rounds: latency, throughput and failover.
//!
//! This program only starts others, so it needs no optimised build.

mod bench;
mod chart;
mod cluster;
mod fleet;
#[path = "../../bench/hosts.rs"]
#[allow(dead_code)] // no path is cut here
mod hosts;
mod jvm;
#[path = "../../bench/agent/link.rs"]
mod link;
mod load;
mod loss;
#[path = "../../bench/agent/protocol.rs"]
mod protocol;
#[path = "../../bench/agent/remote.rs"]
mod remote;
mod results;
mod settings;
#[path = "../../../src/cli/inspect/bench/svg.rs"]
mod svg;
mod trials;
mod tuning;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;
use std::{env, fs};

use serde_json::{Value, json};

use cluster::Cluster;
use jvm::Java;
use load::Load;
use loss::LossyHost;
use results::{Results, Round};
use settings::{Settings, Syncing};
use trials::{Candidate, choose, drop_losers};
use tuning::FAILOVER;

/// Unmeasured load before each measurement, as in `quorate-bench`.
const LEAD_IN_MS: u64 = 300;
/// A cluster with short timeouts can fail to form while its JVMs start.
const FAILOVER_ATTEMPTS: usize = 3;

fn main() -> ExitCode {
    let words: Vec<String> = env::args().skip(1).collect();
    let is_valid = match &words[..] {
        [flag, report] if flag == "--draw" => draw(report).map(|()| true),
        _ => Settings::read(words.into_iter()).and_then(|settings| run(&settings)),
    };
    match is_valid {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(why) => {
            eprintln!("aeron-cluster: {why}");
            ExitCode::from(2)
        }
    }
}

/// Prints the chart of a saved report.
fn draw(path: &str) -> Result<(), String> {
    let text = fs::read(path).map_err(|error| format!("{path}: {error}"))?;
    let report = serde_json::from_slice(&text).map_err(|error| format!("{path}: {error}"))?;
    print!(
        "{}",
        chart::latency(&report).ok_or(format!("{path}: the run did not measure `curve`"))?
    );
    Ok(())
}

/// Prints the comparison. Returns whether it is valid.
fn run(settings: &Settings) -> Result<bool, String> {
    let java = Java::build(settings)?;
    let mut results = Results::new(java.artifact(), settings);
    results.save()?;
    compare_speed(settings, &java, &mut results)?;
    compare_failover(settings, &java, &mut results)?;
    results.lost_percent = settings.lossy.as_ref().map(LossyHost::lost_percent).transpose()?;
    results.is_complete = true;
    print!("{results}");
    if settings.json {
        println!("{}", results.to_json());
    }
    results.save()?;
    Ok(results.doubts.is_empty())
}

/// Measures each load with Aeron's best configuration for it.
fn compare_speed(settings: &Settings, java: &Java, results: &mut Results) -> Result<(), String> {
    let mut candidates = Vec::new();
    for tuning in &settings.tunings {
        eprintln!("trying the configuration {}", tuning.name);
        match Candidate::try_out(settings, java, tuning) {
            Ok(candidate) => {
                results.add_trial(candidate.to_json(&settings.loads));
                candidates.push(candidate);
                drop_losers(&mut candidates, settings);
            }
            Err(why) => results.doubt(format!("configuration {} failed: {why}", tuning.name)),
        }
        results.save()?;
        java.check_hosts()?;
    }
    if candidates.is_empty() {
        return Err("no configuration of Aeron works".to_owned());
    }
    for round in 1..=settings.rounds {
        eprintln!("latency and throughput, round {round} of {}", settings.rounds);
        for &load in &settings.loads {
            compare_load(settings, load, round, &mut candidates, results);
            results.save()?;
            java.check_hosts()?;
        }
    }
    Ok(())
}

/// Adds one round of a load. A measurement that fails leaves a gap, and makes the run invalid.
fn compare_load(
    settings: &Settings,
    load: Load,
    round: u64,
    candidates: &mut [Candidate],
    results: &mut Results,
) {
    let guided = settings.guided.as_deref().map(|program| ("guided_", Some(program)));
    let mut builds: Vec<_> = [("", None)].into_iter().chain(guided).collect();
    // The builds take turns at going first.
    if round.is_multiple_of(2) {
        builds.reverse();
    }
    let run =
        |(prefix, program)| (prefix, quorate(settings, &load.line(settings), program, results));
    let own: Vec<_> = builds.into_iter().map(run).collect();
    let mut measured = BTreeMap::new();
    for (figure, (index, variant)) in choose(candidates, load, settings) {
        let Candidate { tuning, cluster, .. } = &mut candidates[index];
        let client = load.describe(variant);
        let other = measured.entry((index, variant)).or_insert_with(|| {
            let result = cluster.measure(&load.orders(variant, LEAD_IN_MS, load.turn_ms(settings)));
            let mut doubt = |why: &str| results.doubt(format!("Aeron, {}: {why}", figure.key));
            let result = result.inspect_err(|why| doubt(why)).unwrap_or_default();
            if result["complete"] == false {
                doubt("it missed the rate, so its latencies are lower bounds");
            }
            result
        });
        for (prefix, (report, doubts)) in &own {
            let values = [figure.of_quorate(report), figure.of_aeron(other)];
            let doubts = doubts + usize::from(other.is_null() || other["complete"] == false);
            let key = format!("{prefix}{}", figure.key);
            results.add(&key, tuning.name, &client, &Round { values, report, doubts });
        }
    }
}

/// Kills the leader of a new cluster of each kind in each round.
fn compare_failover(settings: &Settings, java: &Java, results: &mut Results) -> Result<(), String> {
    let (tuning, timeout) = (&FAILOVER, Some(settings.leader_timeout_ms));
    let attempt = || Cluster::start(java, settings, tuning, timeout)?.fail_over();
    let sync = if settings.syncing == Syncing::All { " --durability disk/disk" } else { "" };
    let line = format!("failover --kinds kill --rounds 1{sync}");
    for round in 1..=settings.kills {
        eprintln!("failover, round {round} of {}", settings.kills);
        let (own, doubts) = quorate(settings, &line, None, results);
        let mut other = attempt();
        for _ in 1..FAILOVER_ATTEMPTS {
            let Err(why) = &other else { break };
            eprintln!("retrying: {why}");
            other = attempt();
        }
        let other = other.unwrap_or_else(|why| {
            results.doubt(format!("failover round {round}: {why}"));
            json!({})
        });
        let values = [&own["kinds"]["kill"]["each_ms"][0], &other["outage_ms"]].map(Value::as_f64);
        let doubts = doubts + usize::from(values[1].is_none());
        let round = Round { values, report: &own, doubts };
        results.add("outage_ms", tuning.name, "1,000 a second", &round);
        results.save()?;
        java.check_hosts()?;
    }
    Ok(())
}

/// Returns the report of `quorate-bench`, or null if it failed, and the number of its doubts.
fn quorate(
    settings: &Settings,
    line: &str,
    program: Option<&Path>,
    results: &mut Results,
) -> (Value, usize) {
    let mut doubts = Vec::new();
    let report = settings.bench.run(settings, line, program, &mut doubts);
    let report = report.map_err(|why| doubts.push(why)).unwrap_or_default();
    let count = doubts.len();
    doubts.into_iter().for_each(|why| results.doubt(why));
    (report, count)
}
