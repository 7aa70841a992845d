//! `overload --mixed`: what sessions that ask for little get beside others that ask for much. Each load
//! runs in a new cluster for each delay of the followers.

use std::iter;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::builder::PossibleValuesParser;
use quorate::cli::failure::Failure;
use quorate::runtime::config::units;
use serde_json::{Map, Value, json};

use super::loads::{LOADS, MixedLoad};
use super::senders::{self, Served};
use super::sessions::{POLL, pause};
use super::{OverloadArgs, client_config};
use crate::distribution::{PERCENTILES, Unit, median};
use crate::environment::Environment;
use crate::group::{Group, GroupSettings};
use crate::output::{Recorded, Round};
use crate::rounds::Plan;
use crate::settings::{distinct, within};

/// A node sends nothing while it applies a batch of slow commands, which must not cause an election.
const LEADER_TIMEOUT_MS: u64 = 1_000;
const DELAY_MS_MAX: u64 = 100;
/// How long node 0 may take to become the leader.
const PATIENCE: Duration = Duration::from_secs(30);
/// The key of each figure, and its decimal places in the table.
const FIGURES: [(&str, usize); 5] =
    [("asked", 0), ("answered", 0), ("p50_ms", 1), ("p99_ms", 1), ("service_use", 2)];

#[derive(Clone, Debug, clap::Args)]
pub(super) struct MixedArgs {
    /// Measure light sessions beside heavy ones instead, in these loads or in all; the defaults
    /// are then `--seconds 6 --timeout 2`
    #[arg(long, value_name = "LOADS", num_args = 0..=1, value_delimiter = ',')]
    #[arg(value_parser = PossibleValuesParser::new(LOADS.iter().map(|load| load.name)))]
    #[arg(conflicts_with_all = ["command_us", "max_age"])]
    mixed: Option<Vec<String>>,
    /// Run each mixed load with each of these round-trip times to the followers
    #[arg(long, value_name = "MILLISECONDS", default_value = "0,20", value_delimiter = ',')]
    #[arg(value_parser = units::milliseconds, requires = "mixed")]
    follower_delays: Vec<u64>,
}

/// The rounds of one load with one delay.
pub(super) struct Series {
    load: &'static MixedLoad,
    delay_ms: u64,
    rounds: Vec<Served>,
}

impl MixedArgs {
    /// The series to measure, which are none without `--mixed`.
    pub(super) fn series(&self, nodes: usize) -> Result<Vec<Series>, Failure> {
        let Some(names) = &self.mixed else { return Ok(Vec::new()) };
        distinct("--follower-delays", &self.follower_delays)?;
        for &delay_ms in &self.follower_delays {
            within("--follower-delays", delay_ms, 0, DELAY_MS_MAX)?;
            if delay_ms > 0 && nodes == 1 {
                let text = "--nodes 1 has no follower to delay; pass --follower-delays 0";
                return Err(Failure::usage(text));
            }
        }
        let mut series = Vec::new();
        for load in &LOADS {
            if names.is_empty() || names.iter().any(|name| name == load.name) {
                let of = |&delay_ms: &u64| Series { load, delay_ms, rounds: Vec::new() };
                series.extend(self.follower_delays.iter().map(of));
            }
        }
        Ok(series)
    }
}

impl Series {
    fn name(&self) -> String {
        format!("{}_{}ms", self.load.name, self.delay_ms)
    }

    /// The values of [`FIGURES`]: total counts, and medians over the rounds.
    fn figures(&self) -> [Option<f64>; FIGURES.len()] {
        let total = |count: fn(&Served) -> u64| self.rounds.iter().map(count).sum::<u64>() as f64;
        let of = |figure: &dyn Fn(&Served) -> Option<f64>| {
            median(self.rounds.iter().map(figure).collect::<Option<_>>()?)
        };
        [
            Some(total(|it| it.asked)),
            Some(total(|it| it.answered)),
            of(&|it| Some(it.latencies.at_ns(&PERCENTILES[0])? as f64 / 1e6)),
            of(&|it| Some(it.latencies.at_ns(&PERCENTILES[2])? as f64 / 1e6)),
            of(&|it| Some(it.service_ns as f64 / it.when.lasted.as_nanos() as f64)),
        ]
    }

    fn recorded(&self) -> Recorded<'_> {
        let rounds =
            self.rounds.iter().map(|it| Round { when: it.when, distribution: &it.latencies });
        Recorded {
            name: self.name(),
            is_floor: false,
            unit: Unit::Microseconds,
            rounds: rounds.collect(),
        }
    }
}

/// Measures and reports `series`. Returns whether the run is valid.
pub(super) fn run(
    args: &OverloadArgs,
    mut series: Vec<Series>,
    plan: &Plan,
    mut cluster: GroupSettings,
    stop: &AtomicBool,
) -> Result<bool, Failure> {
    cluster.also.push(("timing.leader_timeout_ms", LEADER_TIMEOUT_MS.to_string()));
    // A delay on the leader would also delay the clients, so only node 0 may lead.
    for follower in 1..cluster.nodes {
        let key: &str = format!("members.{follower}.priority").leak();
        cluster.also.push((key, "0".to_owned()));
    }
    let environment = Environment::read();
    let mut elections = Vec::new();
    'rounds: for number in 1..=plan.rounds {
        for one in &mut series {
            eprintln!("round {number:>3}: {}", one.name());
            let measured = measure(args, one, plan, &cluster, stop);
            if stop.load(Ordering::Relaxed) {
                break 'rounds;
            }
            let (served, has_kept_leader) = measured?;
            one.rounds.push(served);
            if !has_kept_leader {
                elections.push(format!("{}: an election disturbed round {number}", one.name()));
            }
        }
    }

    let mut validity = cluster.fleet.validity(&environment, stop);
    validity.0.extend(elections);
    println!(
        "quorate-bench overload: {} nodes, mixed loads for {} s each",
        cluster.nodes, args.turns.seconds
    );
    println!("{}\n{}", args.group.to_text(), environment.to_text());
    println!("the light sessions: total counts, and medians over rounds");
    println!("{:<24}{}", "load", FIGURES.map(|(key, _)| format!("{key:>12}")).concat());
    let mut loads = Map::new();
    for one in &series {
        let mut entry = Map::new();
        let mut cells = Vec::new();
        for ((key, digits), value) in FIGURES.into_iter().zip(one.figures()) {
            let text = value.map_or("-".to_owned(), |value| format!("{value:.digits$}"));
            cells.push(format!("{text:>12}"));
            entry.insert(key.to_owned(), json!(value));
        }
        println!("{:<24}{}", one.name(), cells.concat());
        loads.insert(one.name(), entry.into());
    }
    let report = Map::from_iter([
        ("verb".to_owned(), json!("overload")),
        ("mixed".to_owned(), Value::Object(loads)),
    ]);
    let recorded: Vec<_> = series.iter().map(Series::recorded).collect();
    args.finish(report, &[], &recorded, &validity, &environment)
}

/// Runs one round in a new cluster. Also returns whether node 0 led it throughout.
fn measure(
    args: &OverloadArgs,
    series: &Series,
    plan: &Plan,
    cluster: &GroupSettings,
    stop: &AtomicBool,
) -> Result<(Served, bool), Failure> {
    let mut cluster = cluster.clone();
    let delays_ms = iter::once(0).chain(iter::repeat(series.delay_ms)).take(cluster.nodes);
    cluster.each.push(("faults.delay_ms", delays_ms.map(|ms| ms.to_string()).collect()));
    let nodes = Group::start(&cluster)?;
    let term = wait_for_first_node(&nodes, stop)?;
    let served = senders::measure(series.load, plan, &client_config(&nodes, args.timeout)?, stop);
    nodes.check()?; // a node's exit explains more than the client's timeout
    Ok((served?, term_of_first_node(&nodes) == Some(term)))
}

/// The term in which node 0 leads, if it does  and has applied an entry.
fn term_of_first_node(nodes: &Group) -> Option<u64> {
    let status = nodes.ask(0, "status")?;
    let has_applied = status["words"]["applied_sequence"].as_u64() >= Some(1);
    status["term"].as_u64().filter(|_| status["role"] == "leader" && has_applied)
}

fn wait_for_first_node(nodes: &Group, stop: &AtomicBool) -> Result<u64, Failure> {
    let begin = Instant::now();
    while begin.elapsed() < PATIENCE {
        nodes.check()?;
        if let Some(term) = term_of_first_node(nodes) {
            return Ok(term);
        }
        pause(POLL, stop)?;
    }
    let why = format!("node 0 did not lead within {PATIENCE:?}");
    Err(Failure::during("quorate node", why))
}
