//! `publish`: what output streams cost and deliver. Each round measures throughput with and without
//! a message per command, replay against a TCP copy, and live messages against replies.

mod live;
mod replay;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use quorate::cli::failure::Failure;
use quorate::client::ClientConfig;
use quorate::io::process::cpu::pin_thread;
use quorate::runtime::ask_value;
use quorate::runtime::config::Settings;
use quorate::subscribe::{Start, Subscriber};
use serde_json::{Map, json};

use crate::commit::failed;
use crate::crowd::{Crowd, Script, Workload};
use crate::distribution::{Distribution, PERCENTILES, Unit, median};
use crate::environment::Environment;
use crate::faults::settings_of;
use crate::group::{Group, GroupSettings, output_addresses};
use crate::output::{Recorded, Round, When};
use crate::own_service::{MESSAGE_BYTES, STREAM, command};
use crate::report::figures_text;
use crate::rounds::Plan;
use crate::settings::{GroupArgs, TurnArgs};

/// How long a cluster may take to enable streams, and a reply or message to arrive.
const PATIENCE: Duration = Duration::from_secs(30);
/// The latency series: replies without a subscriber, and messages at two kinds of node.
const LATENCIES: [&str; 3] = ["reply", "live", "follower_live"];

#[derive(Clone, Debug, clap::Args)]
#[command(mut_arg("wait", |arg| arg.hide(true)), mut_arg("seconds", |arg| arg.default_value("0.5")))]
#[command(after_help = "\
Examples:
  quorate-bench publish --dir /dev/shm
  quorate-bench publish --nodes 1 --seconds 2 --json")]
pub(crate) struct PublishArgs {
    #[command(flatten)]
    turns: TurnArgs,
    #[command(flatten)]
    group: GroupArgs,
}

/// The results of one round.
struct Measured {
    /// Commands per second without messages, and with.
    per_second: [f64; 2],
    replay: replay::Times,
    /// In the order of [`LATENCIES`]. A single node has no follower.
    latencies: Vec<(When, Distribution)>,
}

/// Runs the subcommand. Returns whether the run is valid.
pub(crate) fn run(args: &PublishArgs, stop: &AtomicBool) -> Result<bool, Failure> {
    let PublishArgs { turns, group } = args;
    let (plan, cpus) = (turns.plan(0)?, turns.cpus()?);
    let settings = group.settings(turns.nodes, &cpus)?;
    turns.output.prepare()?;
    let environment = Environment::read();
    if let Some(first) = cpus.first() {
        pin_thread(*first).map_err(Failure::failed)?;
    }
    let mut rounds = Vec::new();
    for number in 1..=plan.rounds {
        eprintln!("round {number:>3}");
        let measured = round(&settings, &plan, stop);
        if stop.load(Ordering::Relaxed) {
            break;
        }
        rounds.push(measured?);
    }

    let validity = settings.fleet.validity(&environment, stop);
    let figures = figures(&rounds);
    let load = format!("{}-byte commands, {MESSAGE_BYTES}-byte messages", command(true).len());
    let TurnArgs { nodes, seconds, .. } = turns;
    println!("quorate-bench publish: {nodes} nodes, {load}, {} rounds of {seconds} s", plan.rounds);
    println!("{}\n{}\nmedians over rounds", group.to_text(), environment.to_text());
    print!("{}{}", figures_text(&figures), validity.to_text());

    let mut report = Map::from_iter([("verb".to_owned(), json!("publish"))]);
    validity.insert(&mut report);
    report.extend(figures.map(|(key, value)| (key.to_owned(), json!(value))));
    let mut settings = turns.to_json(&cpus);
    group.insert(&mut settings);
    report.insert("settings".to_owned(), settings.into());
    report.insert("environment".to_owned(), environment.to_json());
    let recorded = |(index, name): (usize, &str)| {
        let all = rounds.iter().filter_map(|round| round.latencies.get(index));
        let rounds = all.map(|(when, distribution)| Round { when: *when, distribution }).collect();
        Recorded { name: name.to_owned(), is_floor: false, unit: Unit::Microseconds, rounds }
    };
    let recorded: Vec<_> = LATENCIES.into_iter().enumerate().map(recorded).collect();
    turns.output.give(report, &recorded)?;
    Ok(validity.is_valid())
}

fn round(settings: &GroupSettings, plan: &Plan, stop: &AtomicBool) -> Result<Measured, Failure> {
    let (silent, _) = Cluster::run(settings, stop, |cluster| cluster.saturate(false, plan, stop))?;
    Cluster::run(settings, stop, |cluster| {
        let (publishing, commands) = cluster.saturate(true, plan, stop)?;
        let leader = cluster.leader()?;
        let subscriber = cluster.subscribe(leader, Start::At(1))?;
        let replay = replay::measure(subscriber, &cluster.nodes[leader], &settings.allowed, stop)?;
        if replay.messages < commands {
            let found = replay.messages;
            return Err(failed(format!("{commands} commands published only {found} messages")));
        }
        let follower = (0..settings.nodes).find(|node| *node != leader);
        let latency = |node: Option<usize>| {
            let subscriber = node.map(|node| cluster.subscribe(node, Start::New)).transpose()?;
            live::measure(&cluster.nodes[0], subscriber, plan, stop)
        };
        let at = [None, Some(leader)].into_iter().chain(follower.map(Some));
        let latencies = at.map(latency).collect::<Result<_, _>>()?;
        Ok(Measured { per_second: [silent, publishing], replay, latencies })
    })
}

/// A cluster of the benchmark's own service, in which every node serves subscribers.
struct Cluster {
    nodes: Vec<Settings>,
}

impl Cluster {
    /// Starts a cluster for the duration of `work`.
    fn run<T>(
        settings: &GroupSettings,
        stop: &AtomicBool,
        work: impl FnOnce(&Self) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let this = std::env::current_exe().map_err(Failure::host("finding this program"))?;
        let group = Group::start(&GroupSettings {
            node_program: Some(this),
            also: vec![("snapshot.interval_bytes", "0".to_owned())],
            each: vec![output_addresses(settings.nodes)?],
            ..settings.clone()
        })?;
        group.wait_until_ready(stop)?;
        let result = work(&Self { nodes: settings_of(&group, settings.nodes)? });
        group.check()?; // a node's exit explains more than the client's timeout
        result
    }

    /// Returns the commands per second at full rate, and their number.
    fn saturate(
        &self,
        publishes: bool,
        plan: &Plan,
        stop: &AtomicBool,
    ) -> Result<(f64, u64), Failure> {
        let command = command(publishes).to_vec();
        let mut crowd =
            Crowd::open(&self.nodes[0], Workload::saturating(command.len()), None, stop)?;
        crowd.script = Script::echoed(command);
        crowd.send_for(plan.warm_up_ns, stop)?;
        let begin = Instant::now();
        let commands = crowd.send_for(plan.measure_ns, stop)?.count();
        let per_second = commands as f64 / begin.elapsed().as_secs_f64();
        crowd.drain(stop)?;
        Ok((per_second, commands))
    }

    fn leader(&self) -> Result<usize, Failure> {
        let leads = |node: &Settings| {
            let status = ask_value(&node.node.admin_socket, "status");
            status.is_ok_and(|status| status["role"] == "leader")
        };
        self.nodes.iter().position(leads).ok_or_else(|| failed("no node leads".to_owned()))
    }

    /// A subscriber that knows only this node's address.
    fn subscribe(&self, node: usize, start: Start) -> Result<Subscriber, Failure> {
        Subscriber::new(&ClientConfig::of(&self.nodes[node]), STREAM, start)
            .map_err(|error| failed(error.to_string()))
    }
}

/// Ends a wait that began at `begin` after [`PATIENCE`], or on a signal.
fn check(begin: Instant, what: &str, stop: &AtomicBool) -> Result<(), Failure> {
    if stop.load(Ordering::Relaxed) {
        return Err(Failure::interrupted());
    }
    if begin.elapsed() > PATIENCE {
        return Err(failed(format!("timed out waiting for {what}")));
    }
    Ok(())
}

/// Runs `work`, and returns when that was.
fn timed<T>(work: impl FnOnce() -> Result<T, Failure>) -> Result<(When, T), Failure> {
    let (begin, clock) = (SystemTime::now(), Instant::now());
    let result = work()?;
    Ok((When { begin, lasted: clock.elapsed() }, result))
}

fn figures(rounds: &[Measured]) -> [(&'static str, Option<f64>); 12] {
    let of = |figure: &dyn Fn(&Measured) -> Option<f64>| {
        median(rounds.iter().filter_map(figure).collect())
    };
    let p50 = |round: &Measured, index: usize| {
        Some(round.latencies.get(index)?.1.at_ns(&PERCENTILES[0])? as f64 / 1e3)
    };
    let megabytes = |round: &Measured| round.replay.file_bytes as f64 / 1e6;
    [
        ("silent_per_second", of(&|round| Some(round.per_second[0]))),
        ("publishing_per_second", of(&|round| Some(round.per_second[1]))),
        ("publishing_to_silent", of(&|round| Some(round.per_second[1] / round.per_second[0]))),
        ("reply_p50_us", of(&|round| p50(round, 0))),
        ("live_p50_us", of(&|round| p50(round, 1))),
        ("live_to_reply", of(&|round| Some(p50(round, 1)? / p50(round, 0)?))),
        ("follower_live_p50_us", of(&|round| p50(round, 2))),
        ("follower_live_to_reply", of(&|round| Some(p50(round, 2)? / p50(round, 0)?))),
        (
            "replay_per_second",
            of(&|round| Some(round.replay.messages as f64 / round.replay.replay_s)),
        ),
        ("replay_file_mb_per_second", of(&|round| Some(megabytes(round) / round.replay.replay_s))),
        ("copy_file_mb_per_second", of(&|round| Some(megabytes(round) / round.replay.copy_s))),
        ("replay_to_copy", of(&|round| Some(round.replay.copy_s / round.replay.replay_s))),
    ]
}
