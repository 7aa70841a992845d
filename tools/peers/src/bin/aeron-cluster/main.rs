//! Compares Quorate with Aeron Cluster in alternating rounds: latency, throughput and failover.
//!
//! This program only starts others, so it needs no optimised build.

mod cluster;
#[path = "../../../../bench/hosts.rs"]
#[allow(dead_code)] // no path is cut here
mod hosts;
mod results;
mod settings;
mod tuning;

use std::env;
use std::process::ExitCode;

use quorate_peers::median;
use serde_json::{Value, json};

use cluster::{Cluster, Java};
use results::Results;
use settings::{SESSIONS, Settings};
use tuning::{FAILOVER, Tuning};

/// Commands in flight for the first throughput figure.
const IN_FLIGHT: u64 = 1024;
/// Unmeasured load before each measurement, as in `quorate-bench`.
const LEAD_IN_MS: u64 = 300;
/// Measurements by which each configuration is ranked.
const TRIALS: usize = 3;
/// A cluster with short timeouts can fail to form while its JVMs start.
const FAILOVER_ATTEMPTS: usize = 3;
/// What `--sync` adds to the arguments of `quorate-bench`.
const SYNC: &str = " --durability disk/disk";

/// A closed loop that both systems run.
struct Load {
    in_flight: u64,
    /// Each figure's key in the report, in Quorate's result and in Aeron's. The first ranks the configurations.
    keys: &'static [[&'static str; 3]],
}

impl Load {
    fn all(settings: &Settings) -> [Self; 3] {
        let latencies = &[
            ["p50_us", "p50_us", "p50"],
            ["p99_us", "p99_us", "p99"],
            ["p99_9_us", "p99_9_us", "p99_9"],
        ];
        [
            Self { in_flight: 1, keys: latencies },
            Self { in_flight: IN_FLIGHT, keys: &[["per_second"; 3]] },
            Self {
                in_flight: settings.deep,
                keys: &[["deep_per_second", "per_second", "per_second"]],
            },
        ]
    }

    /// The order for Aeron's client.
    fn order(&self, ms: u64) -> String {
        match self.in_flight {
            1 => format!("latency {ms}"),
            in_flight => format!("throughput {ms} {in_flight}"),
        }
    }

    /// The arguments of `quorate-bench`.
    fn line(&self, settings: &Settings) -> String {
        let sessions = self.in_flight.min(SESSIONS);
        format!(
            "capacity --no-floor --rounds 1 --seconds {} --sessions {sessions} --in-flight {}{}{}",
            settings.turn_ms as f64 / 1e3,
            self.in_flight / sessions,
            if settings.sync { SYNC } else { "" },
            if settings.namespaces { " --namespaces" } else { "" },
        )
    }
}

/// A warm cluster, and the median of its trials under each load.
struct Candidate {
    tuning: &'static Tuning,
    cluster: Cluster,
    medians: [f64; 3],
}

fn main() -> ExitCode {
    match Settings::read(env::args().skip(1)).and_then(|settings| run(&settings)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(why) => {
            eprintln!("aeron-cluster: {why}");
            ExitCode::from(2)
        }
    }
}

/// Prints the comparison. Returns whether it is valid.
fn run(settings: &Settings) -> Result<bool, String> {
    let java = Java::build()?;
    let mut results = Results::new(java.artifact(), settings);
    compare_speed(settings, &java, &mut results)?;
    compare_failover(settings, &java, &mut results)?;
    print!("{results}");
    if settings.json {
        println!("{}", results.to_json());
    }
    Ok(results.doubts.is_empty())
}

/// Measures each load with Aeron's best configuration for it.
fn compare_speed(settings: &Settings, java: &Java, results: &mut Results) -> Result<(), String> {
    let mut candidates = Vec::new();
    for tuning in &settings.tunings {
        let candidate = match try_out(settings, java, tuning) {
            Ok(candidate) => candidate,
            Err(why) => {
                results.doubts.push(format!("configuration {} failed: {why}", tuning.name));
                continue;
            }
        };
        let [p50, rate, deep] = candidate.medians;
        eprintln!("trial {:<16} p50 {p50:.0} us, {rate:.0} and {deep:.0} commands/s", tuning.name);
        results.add_trial(tuning, candidate.medians);
        candidates.push(candidate);
        let winners = best(&candidates).map(|index| candidates[index].tuning.name);
        candidates.retain(|one| winners.contains(&one.tuning.name));
    }
    if candidates.is_empty() {
        return Err(results.doubts.join("\n"));
    }
    for round in 1..=settings.rounds {
        eprintln!("latency and throughput, round {round} of {}", settings.rounds);
        for (load, index) in Load::all(settings).iter().zip(best(&candidates)) {
            let Candidate { tuning, cluster, .. } = &mut candidates[index];
            let own = quorate(settings, &load.line(settings), results)?;
            let other =
                cluster.measure(&[LEAD_IN_MS, settings.turn_ms].map(|ms| load.order(ms)))?;
            for [key, own_key, other_key] in load.keys {
                results.add(key, tuning, &own["cases"][0][own_key], &other[other_key]);
            }
        }
    }
    Ok(())
}

/// The indexes of the candidates with the lowest latency, and with the highest throughput at each depth.
fn best(candidates: &[Candidate]) -> [usize; 3] {
    [(0, 1.0), (1, -1.0), (2, -1.0)].map(|(load, sign): (usize, f64)| {
        let cost = |index: &usize| sign * candidates[*index].medians[load];
        let best = (0..candidates.len()).min_by(|a, b| cost(a).total_cmp(&cost(b)));
        best.expect("at least one configuration is tried")
    })
}

/// Starts a cluster, lets the JIT compilers work under all loads, and measures it.
fn try_out(settings: &Settings, java: &Java, tuning: &'static Tuning) -> Result<Candidate, String> {
    let (mut cluster, loads) = (Cluster::start(java, settings, tuning, None)?, Load::all(settings));
    for _ in 0..2 {
        cluster.measure(&loads.each_ref().map(|load| load.order(settings.warm_up_ms / 6)))?;
    }
    if tuning.merges {
        cluster.pin()?;
    }
    let mut medians = [0.0; 3];
    for (load, figure) in loads.iter().zip(&mut medians) {
        let [.., key] = load.keys[0];
        let trial = |_| cluster.measure(&[load.order(settings.turn_ms)]);
        let all = (0..TRIALS).map(trial).collect::<Result<Vec<_>, _>>()?;
        // Only a latency can be missing, if there were too few replies. It then ranks last.
        *figure = median(all.iter().map(|one| one[key].as_f64())).unwrap_or(f64::INFINITY);
    }
    Ok(Candidate { tuning, cluster, medians })
}

/// Kills the leader of a new cluster of each kind in each round.
fn compare_failover(settings: &Settings, java: &Java, results: &mut Results) -> Result<(), String> {
    let (tuning, timeout) = (&FAILOVER, Some(settings.leader_timeout_ms));
    let attempt = || Cluster::start(java, settings, tuning, timeout)?.fail_over();
    let line = format!("failover --kinds kill --rounds 1{}", if settings.sync { SYNC } else { "" });
    for round in 1..=settings.kills {
        eprintln!("failover, round {round} of {}", settings.kills);
        let own = quorate(settings, &line, results)?;
        let mut other = attempt();
        for _ in 1..FAILOVER_ATTEMPTS {
            let Err(why) = &other else { break };
            eprintln!("retrying: {why}");
            other = attempt();
        }
        let other = other.unwrap_or_else(|why| {
            results.doubts.push(format!("failover round {round}: {why}"));
            json!({})
        });
        results.add("outage_ms", tuning, &own["kinds"]["kill"]["each_ms"][0], &other["outage_ms"]);
    }
    Ok(())
}

fn quorate(settings: &Settings, line: &str, results: &mut Results) -> Result<Value, String> {
    settings.bench.run_in(Some(&settings.dir), line, &mut results.doubts)
}
