//! `failover`: the outage that a constant-rate client sees when the leader is killed, paused or
//! partitioned, or transfers leadership.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use clap::builder::PossibleValuesParser;
use quorate::cli::failure::Failure;
use quorate::io::process::cpu::allowed_cpus;
use quorate::limits::{COMMAND_BYTES_MAX, NODES_MAX};
use quorate::runtime::ConnectOptions;
use quorate::runtime::config::{Idle, TransportKind};
use serde_json::{Map, Value, json};

use crate::agent::protocol::Request;
use crate::distribution::{Distribution, PERCENTILES, Unit, median};
use crate::environment::Environment;
use crate::faults::{FaultInjector, InjectedFault, Kind, settings_of};
use crate::fleet::{Fleet, FleetArgs};
use crate::group::{Group, GroupSettings, program_beside};
use crate::hiccups::Hiccups;
use crate::namespaces;
use crate::output::{Output, Recorded, Round};
use crate::report::{heading, row};
use crate::scratch::Scratch;
use crate::settings::{DURABILITIES, distinct, levels, within};
use crate::watched::{Commands, Counts, Watch, send};
use quorate_io::disk::volatile::temporary_directory_on_disk;

const UNIT: Unit = Unit::Milliseconds;
/// The transport that network faults require.
const UNICAST: &str = "unicast";
/// Number of disk syncs that are timed before the run.
const SYNCS: u8 = 100;

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate-bench failover --kinds kill,transfer,calm
  quorate-bench failover --kinds kill,stop --lag-ms 500
  quorate-bench failover --kinds kill --dir /dev/shm --out kills")]
pub(crate) struct FailoverArgs {
    /// Faults to inject; each round injects all of them in this order
    #[arg(long, value_enum, value_delimiter = ',',
          default_values = ["kill", "pause", "transfer", "calm"])]
    kinds: Vec<Kind>,
    /// Pause the preferred follower from this long before each `kill` and `stop` until the leader is gone
    #[arg(long, value_name = "MS", default_value_t = 0)]
    lag_ms: u64,
    /// Number of rounds
    #[arg(long, default_value_t = 20)]
    rounds: usize,
    /// Number of nodes
    #[arg(long, default_value_t = 3)]
    nodes: usize,
    /// Commands per second
    #[arg(long, default_value_t = 1_000)]
    rate: u64,
    /// Command size in bytes
    #[arg(long, default_value_t = 32)]
    payload: usize,
    /// Transport from the leader to the followers
    #[arg(long, value_parser = PossibleValuesParser::new(TransportKind::NAMES), default_value = "auto")]
    transport: String,
    /// Durability as LEADER/FOLLOWERS; with a single level, followers use `memory`
    #[arg(long, value_parser = DURABILITIES, default_value = "disk")]
    durability: String,
    /// Idle strategy of the nodes' core threads
    #[arg(long, value_parser = PossibleValuesParser::new(Idle::NAMES), default_value = "adaptive")]
    idle: String,
    /// Path of the `quorate` binary [default: next to this program]
    #[arg(long)]
    program: Option<PathBuf>,
    /// Directory for the nodes' temporary data [default: the system's temporary directory]
    #[arg(long)]
    dir: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
    /// Name prefix of the network namespaces that the parent process created
    #[arg(long, hide = true, conflicts_with = "host")]
    hosts: Option<String>,
    #[command(flatten)]
    fleet: FleetArgs,
}

/// Runs the subcommand. Returns whether the run is valid.
pub(crate) fn run(args: &FailoverArgs) -> Result<bool, Failure> {
    if let Some(kind) = args.kinds.iter().find(|kind| kind.cuts())
        && !args.fleet.host.is_empty()
    {
        return Err(Failure::usage(format!(
            "--kinds {} would change the hosts' network settings; run it without --host",
            kind.name()
        )));
    }
    args.fleet.run(args.nodes, args.output.dir(), |fleet, stop| run_on(args, fleet, stop))
}

fn run_on(args: &FailoverArgs, fleet: &Fleet, stop: &AtomicBool) -> Result<bool, Failure> {
    let mut args = args.clone();
    if let Some(valid) = among_hosts(&mut args, stop)? {
        return Ok(valid);
    }
    let args = &args;
    let fleet = fleet.or_namespaces(args.hosts.as_deref(), args.nodes)?;
    let settings = GroupSettings { fleet: fleet.clone(), ..args.check()? };
    args.output.prepare()?;
    let environment = Environment::read();
    let syncs: Vec<u64> = fleet.host(0).call(&Request::TimeSyncs(settings.dir.clone()))?;
    let sync = distribution(&syncs);
    let hiccups = Hiccups::watch(&settings.allowed);
    let Measured { troubles, counts } = measure(args, &settings, stop)?;
    let hiccups = hiccups.end();
    let outages = by_kind(args, &troubles);
    let mut hosts = Map::new();
    let mut validity = fleet.finish(&environment, stop, &mut hosts)?;
    counts.reasons().for_each(|why| validity.add(why));

    println!("quorate-bench failover: {}", args.to_text());
    println!("{}", environment.to_text());
    println!("{}", heading("outage, ms"));
    for (kind, each) in &outages {
        println!("{}", row(kind.name(), &distribution(each), UNIT));
    }
    println!("{}", row("one disk sync", &sync, UNIT));
    println!("{}", row("host hiccups", &hiccups, UNIT));
    let ratio = kill_to_transfer(&outages);
    let text = ratio.map_or_else(|| "-".to_owned(), |ratio| format!("{ratio:.1} x"));
    println!("kill / transfer at p50: {text}");
    let to_pause = kill_to_pause(&outages);
    if let Some(ratio) = to_pause {
        println!("kill / pause, median over rounds: {ratio:.2} x");
    }
    print!("{}", validity.to_text());
    let mut report = report(args, &outages, ratio, &counts, &environment);
    report.insert("kill_to_pause".to_owned(), json!({"p50": to_pause}));
    report.insert("troubles".to_owned(), troubles.iter().map(InjectedFault::to_json).collect());
    report.insert("sync_ms".to_owned(), sync.to_json(UNIT));
    report.insert("hiccups_ms".to_owned(), hiccups.to_json(UNIT));
    report.extend(hosts);
    validity.insert(&mut report);
    let each: Vec<_> = troubles.iter().map(|trouble| distribution(&[trouble.outage_ns])).collect();
    args.output.give(report, &recorded(args, &each, &troubles))?;
    Ok(validity.is_valid())
}

/// For network faults, reruns this command in a child process inside a network namespace, so that the
/// host's own network is untouched. Returns whether that run was valid, or `None` if this process
/// must do the run. If namespaces cannot be created, network faults are skipped with a message.
fn among_hosts(args: &mut FailoverArgs, stop: &AtomicBool) -> Result<Option<bool>, Failure> {
    if args.hosts.is_some() {
        UNICAST.clone_into(&mut args.transport);
        return Ok(None);
    }
    if !args.kinds.iter().any(|kind| kind.cuts()) {
        return Ok(None);
    }
    args.check()?;
    if args.transport == "multicast" {
        let what = "network faults need --transport unicast";
        return Err(Failure::usage(what));
    }
    let why = match namespaces::create(args.nodes) {
        Ok(hosts) => return namespaces::rerun(&hosts, stop).map(Some),
        Err(why) => why,
    };
    for kind in args.kinds.iter().filter(|kind| kind.cuts()) {
        println!("{}: skipped, cannot create network namespaces: {why}", kind.name());
    }
    args.kinds.retain(|kind| !kind.cuts());
    Ok(args.kinds.is_empty().then_some(false))
}

impl FailoverArgs {
    fn check(&self) -> Result<GroupSettings, Failure> {
        distinct("--kinds", &self.kinds.iter().map(|kind| kind.name()).collect::<Vec<_>>())?;
        within("--lag-ms", self.lag_ms, 0, 60_000)?;
        within("--rounds", self.rounds as u64, 1, 1_000)?;
        within("--nodes", self.nodes as u64, 3, NODES_MAX as u64)?;
        within("--rate", self.rate, 1, 1_000_000)?;
        within("--payload", self.payload as u64, 0, COMMAND_BYTES_MAX as u64)?;
        Ok(GroupSettings {
            program: self.program.clone().map_or_else(program_beside, Ok)?,
            node_program: None,
            service: Some("echo".to_owned()),
            dir: self.dir.clone().unwrap_or_else(temporary_directory_on_disk),
            nodes: self.nodes,
            fleet: Fleet::here(),
            transport: self.transport.clone(),
            encrypt: None,
            durability: levels(&self.durability),
            idle: self.idle.clone(),
            allowed: allowed_cpus(),
            cpus: Vec::new(),
            also: Vec::new(),
            each: Vec::new(),
        })
    }

    fn to_text(&self) -> String {
        let Self { nodes, payload, rate, rounds, transport, idle, lag_ms, .. } = self;
        let durability = levels(&self.durability).join("/");
        format!(
            "{nodes} nodes, {payload}-byte commands, open loop at {rate}/s, {rounds} \
             rounds; transport {transport}, durability {durability}, idle {idle}, lag {lag_ms} ms"
        )
    }
}

/// Times small synced writes. An election waits for several in a row, to persist terms and votes.
pub(crate) fn time_syncs(dir: &Path) -> Result<Vec<u64>, Failure> {
    let scratch = Scratch::new(dir)?;
    let file =
        File::create(scratch.path().join("block")).map_err(Failure::host("creating a file"))?;
    let mut each_ns = Vec::new();
    for number in 0..SYNCS {
        let begin = Instant::now();
        file.write_all_at(&[number; 512], 0).map_err(Failure::host("writing a file"))?;
        file.sync_data().map_err(Failure::host("syncing a file"))?;
        each_ns.push(begin.elapsed().as_nanos() as u64);
    }
    Ok(each_ns)
}

/// The results of a run.
struct Measured {
    troubles: Vec<InjectedFault>,
    counts: Counts,
}

/// Injects each kind of fault in each round. If stopped, returns the results so far.
fn measure(
    args: &FailoverArgs,
    settings: &GroupSettings,
    stop: &AtomicBool,
) -> Result<Measured, Failure> {
    let group = Group::start(settings)?;
    let nodes = settings_of(&group, args.nodes)?;
    let mut options = ConnectOptions::of(&nodes[0], "quorate-bench");
    options.faults = None;
    let commands = Commands { rate: args.rate, bytes: args.payload };
    let watch = &Watch::default();
    thread::scope(|scope| {
        // Nodes die with the thread that started them, so the client gets the spawned thread.
        let client = scope.spawn(move || send(options, commands, watch, stop, &mut |_, _| {}));
        let client_ended = || client.is_finished();
        let mut maker = FaultInjector::new(group, &nodes, watch, stop, &client_ended);
        maker.lag = Duration::from_millis(args.lag_ms);
        let mut troubles = Vec::new();
        let made = make_all(args, &mut maker, &mut troubles);
        watch.end();
        let sent = client.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        match (sent, made) {
            // Ctrl-C also reaches the nodes, so any error after it is only a consequence.
            _ if stop.load(Ordering::Relaxed) && troubles.is_empty() => Err(Failure::interrupted()),
            (sent, _) if stop.load(Ordering::Relaxed) => {
                Ok(Measured { troubles, counts: sent.unwrap_or_default() })
            }
            (Ok(counts), Ok(())) => Ok(Measured { troubles, counts }),
            // The client stopped because commands were lost or duplicated: that is the result.
            (Ok(counts), Err(_)) if counts.wrong.is_some() => Ok(Measured { troubles, counts }),
            (Err(failure), _) | (_, Err(failure)) => Err(failure),
        }
    })
}

fn make_all(
    args: &FailoverArgs,
    maker: &mut FaultInjector<'_>,
    troubles: &mut Vec<InjectedFault>,
) -> Result<(), Failure> {
    for round in 1..=args.rounds {
        for kind in &args.kinds {
            let trouble = maker.make(*kind)?;
            let text = UNIT.to_text(Some(trouble.outage_ns));
            eprintln!("round {round:>3}  {:<10} {text:>8} ms", kind.name());
            troubles.push(trouble);
        }
    }
    Ok(())
}

type Outages = Vec<(Kind, Vec<u64>)>;

fn by_kind(args: &FailoverArgs, troubles: &[InjectedFault]) -> Outages {
    let of = |kind| {
        let each = troubles.iter().filter(|trouble| trouble.kind == kind);
        (kind, each.map(|trouble| trouble.outage_ns).collect())
    };
    args.kinds.iter().copied().map(of).collect()
}

/// The series for the run's files. Each outage is one round.
fn recorded<'a>(
    args: &FailoverArgs,
    each: &'a [Distribution],
    troubles: &[InjectedFault],
) -> Vec<Recorded<'a>> {
    let of_kind = |kind: &Kind| {
        let rounds = each.iter().zip(troubles).filter(|(_, trouble)| trouble.kind == *kind);
        let rounds = rounds.map(|(distribution, of)| Round { when: of.when, distribution });
        let (name, is_floor) = (kind.name().to_owned(), *kind == Kind::Calm);
        Recorded { name, is_floor, unit: UNIT, rounds: rounds.collect() }
    };
    args.kinds.iter().map(of_kind).collect()
}

fn distribution(each_ns: &[u64]) -> Distribution {
    let mut distribution = Distribution::new();
    for ns in each_ns {
        distribution.record_ns(*ns);
    }
    distribution
}

fn of_kind(outages: &Outages, kind: Kind) -> Option<Distribution> {
    outages.iter().find(|(of, _)| *of == kind).map(|(_, each)| distribution(each))
}

/// The median outage after a kill, divided by the median outage of a leadership transfer.
fn kill_to_transfer(outages: &Outages) -> Option<f64> {
    let [p50, ..] = &PERCENTILES;
    let [kill, transfer] =
        [Kind::Kill, Kind::Transfer].map(|kind| of_kind(outages, kind)?.at_ns(p50));
    Some(kill? as f64 / transfer?.max(1) as f64)
}

/// The outage after a crash, divided by the outage after a stall in the same round.
fn kill_to_pause(outages: &Outages) -> Option<f64> {
    let [kill, pause] =
        [Kind::Kill, Kind::Pause].map(|kind| outages.iter().find(|(of, _)| *of == kind));
    let rounds = kill?.1.iter().zip(&pause?.1);
    median(rounds.map(|(kill, pause)| *kill as f64 / (*pause).max(1) as f64).collect())
}

fn report(
    args: &FailoverArgs,
    outages: &Outages,
    ratio: Option<f64>,
    counts: &Counts,
    environment: &Environment,
) -> Map<String, Value> {
    let mut report = Map::new();
    report.insert("verb".to_owned(), json!("failover"));
    let first = outages.first().map_or(Kind::Kill, |(kind, _)| *kind);
    let shown = of_kind(outages, Kind::Kill).or_else(|| of_kind(outages, first));
    let shown = shown.unwrap_or_default();
    report.insert("outages_ms".to_owned(), shown.to_json(UNIT));
    let kinds = outages.iter().map(|(kind, each)| {
        let mut one = Map::new();
        one.insert("outages_ms".to_owned(), distribution(each).to_json(UNIT));
        let each = each.iter().map(|ns| UNIT.to_json(Some(*ns)));
        one.insert("each_ms".to_owned(), each.collect());
        (kind.name().to_owned(), Value::Object(one))
    });
    report.insert("kinds".to_owned(), Value::Object(kinds.collect()));
    let ratio = ratio.map(|ratio| (ratio * 10.0).round() / 10.0);
    report.insert("kill_to_transfer".to_owned(), json!({"p50": ratio}));
    report.insert("counts".to_owned(), counts.to_json());
    report.insert(
        "settings".to_owned(),
        json!({
            "nodes": args.nodes, "payload_bytes": args.payload, "rate": args.rate,
            "rounds": args.rounds, "transport": args.transport,
            "durability": args.durability, "idle": args.idle, "lag_ms": args.lag_ms,
        }),
    );
    report.insert("environment".to_owned(), environment.to_json());
    report
}
