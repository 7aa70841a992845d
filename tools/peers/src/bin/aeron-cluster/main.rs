//! Compares Quorate with Aeron Cluster in alternating rounds: latency, throughput and failover.
//!
//! This program only starts others, so it needs no optimised build.

mod cluster;
mod results;
mod settings;

use std::env;
use std::process::ExitCode;

use quorate_peers::median;
use serde_json::{Value, json};

use cluster::{Cluster, Java, TUNINGS, Tuning};
use results::Results;
use settings::Settings;

/// Commands in flight for throughput. `quorate-bench capacity` has four sessions of 256.
const IN_FLIGHT: u64 = 1024;
/// Unmeasured load before each measurement, as in `quorate-bench`.
const LEAD_IN_MS: u64 = 300;
/// Measurements by which each configuration is ranked.
const TRIALS: usize = 3;
/// A cluster with short timeouts can fail to form while its JVMs start.
const FAILOVER_ATTEMPTS: usize = 3;

/// A warm cluster, and the medians of its trials.
struct Candidate {
    tuning: &'static Tuning,
    cluster: Cluster,
    p50_us: f64,
    per_second: f64,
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

/// Prints the comparison. Returns whether all of Quorate's rounds were valid.
fn run(settings: &Settings) -> Result<bool, String> {
    let java = Java::build(&settings.dir)?;
    let mut results = Results::new(java.artifact(), settings);
    let quickest = compare_speed(settings, &java, &mut results)?;
    compare_failover(settings, &java, quickest, &mut results)?;
    print!("{results}");
    if settings.json {
        println!("{}", results.to_json());
    }
    Ok(results.doubts.is_empty())
}

/// Measures latency and throughput, each with Aeron's best configuration for it. Returns the best for latency.
fn compare_speed(
    settings: &Settings,
    java: &Java,
    results: &mut Results,
) -> Result<&'static Tuning, String> {
    let mut candidates = Vec::new();
    for tuning in TUNINGS.iter().filter(|tuning| settings.tries(tuning)) {
        let candidate = try_out(settings, java, tuning)?;
        let Candidate { p50_us, per_second, .. } = candidate;
        eprintln!("trial {:<10} p50 {p50_us:.0} us, {per_second:.0} commands/s", tuning.name);
        results.add_trial(tuning, p50_us, per_second);
        candidates.push(candidate);
    }
    let best = |cost: fn(&Candidate) -> f64| {
        let best = candidates.iter().min_by(|a, b| cost(a).total_cmp(&cost(b)));
        best.expect("at least one configuration is tried").tuning
    };
    let (quickest, fastest) = (best(|one| one.p50_us), best(|one| -one.per_second));
    candidates.retain(|one| [quickest.name, fastest.name].contains(&one.tuning.name));
    let mut measure = |tuning: &Tuning, orders: &[String]| {
        let chosen = candidates.iter_mut().find(|one| one.tuning.name == tuning.name);
        chosen.expect("the best were kept").cluster.measure(orders)
    };
    let turn = format!("--rounds 1 --seconds {}", settings.turn_ms as f64 / 1e3);
    for round in 1..=settings.rounds {
        eprintln!("latency and throughput, round {round} of {}", settings.rounds);
        let own = quorate(settings, &format!("rtt {turn}"), results)?;
        let other = measure(quickest, &[latency(LEAD_IN_MS), latency(settings.turn_ms)])?;
        for (key, of) in [("p50_us", "p50"), ("p99_us", "p99"), ("p99_9_us", "p99_9")] {
            results.add(key, quickest, &own["commit_us"][of], &other[of]);
        }
        let own = quorate(settings, &format!("capacity --no-floor {turn}"), results)?;
        let other = measure(fastest, &[throughput(LEAD_IN_MS), throughput(settings.turn_ms)])?;
        results.add("per_second", fastest, &own["cases"][0]["per_second"], &other["per_second"]);
    }
    Ok(quickest)
}

/// Starts a cluster, lets the JIT compilers work under both loads, and measures it.
fn try_out(settings: &Settings, java: &Java, tuning: &'static Tuning) -> Result<Candidate, String> {
    let mut cluster = Cluster::start(java, tuning, None)?;
    let quarter = settings.warm_up_ms / 4;
    cluster.measure(&[throughput, latency, throughput, latency].map(|order| order(quarter)))?;
    let mut trials = |order: fn(u64) -> String, key: &str| {
        let trial = |_| cluster.measure(&[order(settings.turn_ms)]);
        let all = (0..TRIALS).map(trial).collect::<Result<Vec<_>, _>>()?;
        median(all.iter().map(|one| one[key].as_f64()))
            .ok_or_else(|| format!("{}: too few replies; raise --seconds", tuning.name))
    };
    let (p50_us, per_second) = (trials(latency, "p50")?, trials(throughput, "per_second")?);
    Ok(Candidate { tuning, cluster, p50_us, per_second })
}

/// Kills the leader of a new cluster of each kind in each round.
fn compare_failover(
    settings: &Settings,
    java: &Java,
    tuning: &Tuning,
    results: &mut Results,
) -> Result<(), String> {
    let attempt = || Cluster::start(java, tuning, Some(settings.leader_timeout_ms))?.fail_over();
    for round in 1..=settings.kills {
        eprintln!("failover, round {round} of {}", settings.kills);
        let own = quorate(settings, "failover --kinds kill --rounds 1", results)?;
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

fn latency(ms: u64) -> String {
    format!("latency {ms}")
}

fn throughput(ms: u64) -> String {
    format!("throughput {ms} {IN_FLIGHT}")
}
