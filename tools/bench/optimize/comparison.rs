//! Measures the plain and the guided build in alternating rounds, and replays one log with both.

use std::path::Path;
use std::sync::atomic::AtomicBool;

use quorate::cli::failure::Failure;
use quorate::cli::launcher;
use serde_json::Value;

use super::OptimizeArgs;
use super::cluster::{Cluster, LIGHT_RATE};
use super::load::Load;
use crate::distribution::median;
use crate::environment::Environment;
use crate::report::Validity;

const BUILDS: [&str; 2] = ["plain", "guided"];
/// The replay needs the whole log.
pub(super) const WHOLE_LOG: [(&str, &str); 1] = [("retention.size_bytes", "0")];

/// A figure of each of the two builds, round by round.
type Rounds = Vec<[Option<f64>; 2]>;

/// Prints the comparison of the plain and the guided program. `peaks` are the rates that the training
/// reached. Returns whether both programs compute the same state.
pub(super) fn run(
    args: &OptimizeArgs,
    loads: &[Load],
    peaks: &[f64],
    programs: [&Path; 2],
    stop: &AtomicBool,
) -> Result<bool, Failure> {
    let environment = Environment::read();
    let empty: Rounds = vec![[None; 2]; args.rounds as usize];
    let mut latencies = vec![empty.clone(); loads.len()];
    let mut rates = vec![empty; loads.len()];
    let mut states = None;
    // The client is always the plain build, so that only the nodes and the gateways differ.
    let start = |build: usize| Cluster::start(args, programs[build], programs[0], &WHOLE_LOG, stop);
    for round in 0..args.rounds as usize {
        for build in [round % 2, 1 - round % 2] {
            eprintln!("comparing: round {}, {}", round + 1, BUILDS[build]);
            let mut cluster = start(build)?;
            for (load, rounds) in loads.iter().zip(&mut latencies) {
                rounds[round][build] = cluster.drive(load, LIGHT_RATE)?.p50_us;
            }
            drop(cluster);
            let mut cluster = start(build)?;
            for ((load, trained), rounds) in loads.iter().zip(peaks).zip(&mut rates) {
                rounds[round][build] = Some(cluster.peak(load, *trained)?);
            }
            if round == 0 && build == 1 {
                states = Some(replay(cluster, programs)?);
            }
        }
    }

    println!("medians over {} rounds{:>22}{:>10}{:>8}", args.rounds, "plain", "guided", "ratio");
    for ((load, latencies), rates) in loads.iter().zip(&latencies).zip(&rates) {
        println!("{}", row(load, "p50 at a low rate, us", latencies));
        println!("{}", row(load, "peak, per second", rates));
    }
    for why in Validity::of_cpus(&environment).0 {
        println!("These figures are unreliable: {why}.");
    }
    let [plain, guided] = states.expect("there is a first round");
    if plain != guided {
        println!("The builds disagree: the plain one has {plain}, and the guided one {guided}.");
        println!("The service is not deterministic, or was compiled wrongly. No program is kept.");
        return Ok(false);
    }
    println!("both builds replay the log to {plain}");
    Ok(true)
}

fn row(load: &Load, figure: &str, rounds: &Rounds) -> String {
    let cell = |digits: usize, of: &dyn Fn([Option<f64>; 2]) -> Option<f64>| {
        let value = median(rounds.iter().copied().filter_map(of).collect());
        value.map_or_else(|| "-".to_owned(), |value| format!("{value:.digits$}"))
    };
    let plain = cell(0, &|[plain, _]| plain);
    let guided = cell(0, &|[_, guided]| guided);
    let ratio = cell(2, &|[plain, guided]| Some(guided? / plain?));
    let ratios = || rounds.iter().filter_map(|[plain, guided]| Some((*guided)? / (*plain)?));
    let range = ratios().reduce(f64::min).zip(ratios().reduce(f64::max));
    let range =
        range.map(|(least, most)| format!(" ({least:.2} to {most:.2})")).unwrap_or_default();
    format!("{:<10}{figure:<23}{plain:>10}{guided:>10}{ratio:>8}{range}", load.flag())
}

/// The state that each program computes from the log of this cluster.
fn replay(mut cluster: Cluster<'_>, programs: [&Path; 2]) -> Result<[String; 2], Failure> {
    cluster.stop_gateways()?;
    // The log of a stopped node cannot grow between the two replays.
    let leader = cluster.leader(None)?;
    cluster.stop_node(leader)?;
    let state = |build: usize| {
        let name = format!("the replay with the {} build", BUILDS[build]);
        let mut command = launcher::command(programs[build]);
        command.args(["replay", "--from-start", "--json"]).arg(cluster.config(leader));
        let output = launcher::run(&name, &mut command)?;
        let report: Value = serde_json::from_slice(&output).unwrap_or_default();
        let found = report["state_hash"].as_str().zip(report["sequence"].as_u64());
        let (hash, entry) = found.ok_or_else(|| Failure::during(&name, "it printed no hash"))?;
        Ok::<_, Failure>(format!("state {hash} at entry {entry}"))
    };
    Ok([state(0)?, state(1)?])
}
