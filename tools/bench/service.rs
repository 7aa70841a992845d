//! `service`: a user's service in a temporary cluster with default settings, at its full rate and at fixed rates.

mod longest_cycle;
mod observers;
mod series;
mod turn;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use quorate::cli::failure::Failure;
use quorate::cli::launcher;
use quorate::io::process::cpu::pin_thread;
use quorate::limits::PIPELINE_MAX;
use quorate::service::{ServiceKind, StreamName};
use quorate::typed::Schema;
use quorate::types::Nanos;
use quorate_inspect::codec::Codec;
use serde_json::{Map, json};

use self::series::Comparison;
use self::turn::{Candidate, Offer};
use crate::crowd::{SATURATING, Workload, deep};
use crate::drive::commands::{CommandArgs, Counter, Syntax};
use crate::drive::pattern::Commands;
use crate::drive::{RATES_MAX, SESSIONS_MAX};
use crate::environment::Environment;
use crate::fleet::{Fleet, FleetArgs};
use crate::group::{GroupSettings, program_beside};
use crate::settings::{GroupArgs, RATE_MAX, TurnArgs, change, distinct, within};

/// No cluster takes less time for a command.
const COMMAND_NS_MIN: u64 = 10;

#[derive(Clone, Debug, clap::Args)]
#[command(mut_arg("wait", |arg| arg.hide(true)))]
#[command(mut_arg("rounds", |arg| arg.default_value("1")))]
#[command(mut_arg("seconds", |arg| arg.default_value("30").help("Seconds to measure each load in each round")))]
#[command(mut_arg("warm_up_ms", |arg| arg.default_value("1000")))]
#[command(mut_arg("cpus", |arg| arg.default_value("any").help(
    "CPUs to assign round robin, starting with the client, such as 0,1; `any` disables pinning"
)))]
#[command(mut_arg("transport", |arg| arg.default_value("auto")))]
#[command(mut_arg("durability", |arg| arg.default_value("disk/disk")))]
#[command(mut_arg("program", |arg| arg.help(
    "Path of your node program; a typed service takes lines of text as JSON [default: `quorate` next to this program]"
)))]
#[command(after_help = "\
Examples:
  quorate-bench service --program ./payments --setup accounts.jsonl --input transfers.jsonl
  quorate-bench service --service book --input orders.txt --format book --sessions 1 --rates 10000")]
pub(crate) struct ServiceArgs {
    /// Run this built-in service of `quorate`
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
    /// Send these commands once before each load; they have the format of --input
    #[arg(long, value_name = "FILE", requires = "input")]
    setup: Option<PathBuf>,
    #[command(flatten)]
    commands: CommandArgs,
    /// First number of the counter in --setup and --input, which is the letter n in braces [default: 1]
    #[arg(long, value_name = "NUMBER", requires = "input")]
    first_id: Option<u64>,
    /// Encode this many commands for the full rate, if a counter cannot be filled in during the run
    #[arg(long, value_name = "COMMANDS", default_value_t = 1_000_000)]
    distinct: u64,
    /// Also measure the latency at these numbers of commands per second, sent by one session
    #[arg(long, value_delimiter = ',')]
    rates: Vec<u64>,
    /// Skip the measurement at the full rate
    #[arg(long, requires = "rates")]
    no_full_rate: bool,
    /// Number of sessions at the full rate; only a single session keeps the commands in order
    #[arg(long, default_value_t = SATURATING)]
    sessions: usize,
    /// Most commands in flight in each session [default: 4096 at the full rate, or fewer for large
    /// commands or many sessions; 8192 at a fixed rate]
    #[arg(long)]
    in_flight: Option<usize>,
    /// Read this public stream from the first node during each load
    #[arg(long, value_name = "STREAM", conflicts_with = "host")]
    subscribe: Option<StreamName>,
    /// Also measure the built-in echo service with the same commands, and print the ratios
    #[arg(long, conflicts_with = "against")]
    against_echo: bool,
    /// Also measure this other build of the program, and print the ratios
    #[arg(long, value_name = "PROGRAM")]
    against: Option<PathBuf>,
    /// Go on if the service rejects commands of --input
    #[arg(long)]
    allow_rejections: bool,
    /// Change a setting of the nodes (repeatable)
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = change)]
    changes: Vec<(&'static str, String)>,
    #[command(flatten)]
    turns: TurnArgs,
    #[command(flatten)]
    group: GroupArgs,
    #[command(flatten)]
    fleet: FleetArgs,
}

/// Runs the subcommand. Returns whether the run is valid.
pub(crate) fn run(args: &ServiceArgs) -> Result<bool, Failure> {
    args.fleet
        .run(args.turns.nodes, args.turns.output.dir(), |fleet, stop| run_on(args, fleet, stop))
}

fn run_on(args: &ServiceArgs, fleet: &Fleet, stop: &AtomicBool) -> Result<bool, Failure> {
    let ServiceArgs { turns, group, .. } = args;
    let (plan, cpus) = (turns.plan(0)?, turns.cpus()?);
    let settings = GroupSettings {
        service: args.service.clone(),
        fleet: fleet.clone(),
        also: args.changes.clone(),
        ..group.settings(turns.nodes, &cpus)?
    };
    let schema = schema_of(&settings.program)?;
    let codec = schema.clone().map_or(Codec::BuiltIn(ServiceKind::Echo), Codec::json);
    let syntax = &mut || Ok(Syntax::Service(codec));
    let counter = &mut Counter {
        next: args.first_id.unwrap_or(1),
        is_asked_for: args.first_id.is_some(),
        commands: 0,
        commands_max: 0,
        sessions: 1,
        stop,
    };
    let setup = args.setup.as_ref().map(|path| args.commands.load_lines(path, syntax, counter));
    let setup = setup.transpose()?.unwrap_or_default().into_list();
    let first_id = counter.next;
    let length_ns = plan.warm_up_ns + plan.measure_ns;
    counter.commands = args.commands_wanted(length_ns)?;
    let at_full_rate = if args.no_full_rate { 0 } else { length_ns / COMMAND_NS_MIN };
    counter.commands_max = counter.commands.max(at_full_rate);
    let commands = args.commands.load(syntax, counter)?;
    let has_counter = counter.next != first_id;
    let bytes = commands.mean_bytes();
    let offers = args.offers(bytes)?;
    let program = settings.program.to_string_lossy().into_owned();
    let candidates =
        args.candidates(settings, schema.as_ref(), codec, &setup, &commands, has_counter)?;
    turns.output.prepare()?;
    let environment = Environment::read();
    if let Some(first) = cpus.first() {
        pin_thread(*first).map_err(Failure::failed)?;
    }

    let mut all: Vec<_> =
        offers.into_iter().map(|offer| Comparison::new(offer, &candidates)).collect();
    let measured = (0..plan.rounds).try_for_each(|round| {
        all.iter_mut().try_for_each(|comparison| comparison.add_round(round, &plan, stop))
    });
    if !stop.load(Ordering::Relaxed) {
        measured?;
    }

    let mut hosts = Map::new();
    let mut validity = fleet.finish(&environment, stop, &mut hosts)?;
    for why in all.iter().flat_map(Comparison::faults) {
        validity.add(why);
    }
    let TurnArgs { nodes, rounds, seconds, .. } = turns;
    println!("quorate-bench service: {program}, {nodes} nodes, {bytes}-byte commands");
    println!("{}\n{}", group.to_text(), environment.to_text());
    println!("medians over {rounds} rounds of {seconds} s\n{}", series::heading());
    for comparison in &all {
        print!("{}", comparison.to_text());
    }
    for comparison in &all {
        print!("{}", comparison.cycles_to_text());
    }
    print!("{}", validity.to_text());

    let mut report = Map::from_iter([("verb".to_owned(), json!("service"))]);
    report.extend(hosts);
    validity.insert(&mut report);
    report.insert("loads".to_owned(), all.iter().map(Comparison::to_json).collect());
    let mut settings = turns.to_json(&cpus);
    group.insert(&mut settings);
    let changes: Vec<_> =
        args.changes.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let own = [
        ("program", json!(program)),
        ("service", json!(args.service)),
        ("payload_bytes", json!(bytes)),
        ("sessions", json!(args.sessions)),
        ("subscribe", json!(args.subscribe.as_ref().map(StreamName::as_str))),
        ("set", json!(changes)),
    ];
    settings.extend(own.map(|(key, value)| (key.to_owned(), value)));
    report.insert("settings".to_owned(), settings.into());
    report.insert("environment".to_owned(), environment.to_json());
    turns.output.give(report, &all.iter().flat_map(Comparison::recorded).collect::<Vec<_>>())?;
    Ok(validity.is_valid())
}

impl ServiceArgs {
    /// The most commands that a load of `length_ns` needs. Each load has a new cluster, so they share their ids.
    fn commands_wanted(&self, length_ns: u64) -> Result<u64, Failure> {
        self.rates.iter().try_for_each(|rate| within("--rates", *rate, 1, RATE_MAX))?;
        let fixed =
            self.rates.iter().map(|rate| rate.saturating_mul(length_ns).div_ceil(Nanos::SECOND));
        Ok(fixed.fold(if self.no_full_rate { 0 } else { self.distinct }, u64::max))
    }

    /// The loads, for commands of `payload` bytes on average.
    fn offers(&self, payload: usize) -> Result<Vec<Offer>, Failure> {
        within("the number of --rates", self.rates.len() as u64, 0, RATES_MAX)?;
        distinct("--rates", &self.rates)?;
        within("--sessions", self.sessions as u64, 1, SESSIONS_MAX)?;
        if let Some(in_flight) = self.in_flight {
            within("--in-flight", in_flight as u64, 1, PIPELINE_MAX as u64)?;
        }
        let full = Offer::Full(Workload {
            payload,
            sessions: self.sessions,
            active: self.sessions,
            in_flight: self.in_flight.unwrap_or_else(|| deep(payload.max(1), self.sessions)),
            gateway: false,
        });
        let in_flight = self.in_flight.unwrap_or(PIPELINE_MAX);
        let fixed = self.rates.iter().map(|&rate| Offer::Fixed { rate, in_flight });
        Ok((!self.no_full_rate).then_some(full).into_iter().chain(fixed).collect())
    }

    /// The service, and its baseline if it has one.
    fn candidates<'a>(
        &self,
        settings: GroupSettings,
        schema: Option<&'a Schema>,
        codec: Codec,
        setup: &'a [Vec<u8>],
        commands: &'a Commands,
        has_counter: bool,
    ) -> Result<Vec<Candidate<'a>>, Failure> {
        let own = Candidate {
            name: "service",
            settings,
            schema,
            codec,
            setup,
            commands,
            has_counter,
            stream: self.subscribe,
            allows_rejections: self.allow_rejections,
        };
        let mut baseline = Candidate { name: "baseline", ..own.clone() };
        if let Some(program) = &self.against {
            baseline.settings.program.clone_from(program);
        } else if self.against_echo {
            baseline.settings.program = program_beside()?;
            baseline.settings.service = Some("echo".to_owned());
            baseline.setup = &[];
            baseline.stream = None;
        } else {
            return Ok(vec![own]);
        }
        Ok(vec![own, baseline])
    }
}

/// The schema of the program's own service, if that is typed.
fn schema_of(program: &Path) -> Result<Option<Schema>, Failure> {
    // A program without a service of its own would ask a cluster. The empty client file names none.
    let output = launcher::command(program).args(["schema", "--client", "/dev/null"]).output();
    let output = output.map_err(|error| Failure::usage(error).at(program))?;
    let schema = output.status.success().then(|| Schema::from_json(&output.stdout));
    schema.transpose().map_err(|error| Failure::usage(error).at(program))
}
