//! `drive`: an open-loop load on a cluster that is already running, reached through a client file.

pub(crate) mod commands;
pub(crate) mod generator;
pub(crate) mod measured;
pub(crate) mod tally;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate::cli::failure::Failure;
use quorate::client::ClientConfig;
use quorate::limits::PIPELINE_MAX;
use quorate::runtime::config::units;
use quorate::types::Nanos;
use serde_json::{Map, json};

use self::commands::CommandArgs;
use self::generator::Generator;
use self::measured::Measured;
use self::tally::Pace;
use crate::environment::Environment;
use crate::output::Output;
use crate::report::{Validity, heading};
use crate::settings::{RATE_MAX, distinct, seconds, within};

/// Most rates in one run, which keeps all their histograms.
pub(crate) const RATES_MAX: u64 = 32;
/// Most sessions. One thread polls all their sockets.
pub(crate) const SESSIONS_MAX: u64 = 256;

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate-bench drive --client client.toml --rates 1000,10000,100000 --out drive
  quorate-bench drive --client client.toml --rates 5000 --input commands.hex --format hex")]
pub(crate) struct DriveArgs {
    /// Use this file from `quorate config client`
    #[arg(long, value_name = "FILE")]
    client: PathBuf,
    /// Commands per second, measured in this order
    #[arg(long, alias = "rate", value_delimiter = ',', default_values_t = [1_000])]
    rates: Vec<u64>,
    /// Seconds to measure each rate
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    /// Milliseconds of unmeasured load before each measurement
    #[arg(long, default_value_t = 1_000, value_parser = units::milliseconds)]
    warm_up_ms: u64,
    #[command(flatten)]
    commands: CommandArgs,
    /// Number of sessions, which take turns at sending
    #[arg(long, default_value_t = 1)]
    sessions: usize,
    /// Most commands in flight in each session [default: the client file's limit]
    #[arg(long)]
    in_flight: Option<usize>,
    /// End the run when connecting or a command takes longer than this
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = units::seconds)]
    timeout: u64,
    /// Keep the run valid if the service rejects commands
    #[arg(long)]
    allow_rejections: bool,
    /// Use shared memory instead of UDP if the leader is on this host
    #[arg(long)]
    shared_memory: bool,
    /// Send each command at once, even while earlier ones are unanswered
    #[arg(long)]
    no_gather: bool,
    #[command(flatten)]
    output: Output,
}

/// Runs the subcommand. Returns whether the run is valid.
pub(crate) fn run(args: &DriveArgs, stop: &AtomicBool) -> Result<bool, Failure> {
    let (paces, config, commands) = (args.paces()?, args.config()?, args.commands.load(None)?);
    args.output.prepare()?;
    let environment = Environment::read();
    let DriveArgs { sessions, seconds, .. } = *args;
    let bytes = commands.iter().map(Vec::len).sum::<usize>() / commands.len();
    let mut generator = Generator::connect(&config, sessions, commands, stop)?;
    println!("quorate-bench drive: {bytes}-byte commands, open loop, {seconds} s at each rate");
    println!("generator: {}", environment.to_text());
    println!("{}", heading("from the scheduled send, us"));
    let mut all: Vec<Measured> = Vec::new();
    for pace in paces {
        if stop.load(Ordering::Relaxed) || all.last().is_some_and(|one| one.aborted.is_some()) {
            break;
        }
        let measured = generator.measure(pace, stop)?;
        println!("{}", measured.to_text());
        all.push(measured);
    }
    drop(generator);

    let mut validity = Validity::of_build(stop);
    for measured in &all {
        for why in measured.faults(args.allow_rejections) {
            validity.add(format!("{}/s: {why}", measured.tally.pace.rate));
        }
    }
    for rate in &args.rates[all.len()..] {
        validity.add(format!("{rate}/s: not measured"));
    }
    print!("{}", validity.to_text());
    let mut report = Map::from_iter([("verb".to_owned(), json!("drive"))]);
    validity.insert(&mut report);
    report.insert("rates".to_owned(), all.iter().map(Measured::to_json).collect());
    let settings = json!({
        "client": args.client.to_string_lossy(), "seconds": seconds, "warm_up_ms": args.warm_up_ms,
        "payload_bytes": bytes, "sessions": sessions, "timeout_s": args.timeout,
        "in_flight": config.in_flight_max, "gather": config.gathers(),
        "allow_rejections": args.allow_rejections, "shared_memory": args.shared_memory,
    });
    report.insert("settings".to_owned(), settings);
    report.insert("environment".to_owned(), environment.to_json());
    args.output.give(report, &all.iter().map(Measured::recorded).collect::<Vec<_>>())?;
    Ok(validity.is_valid())
}

impl DriveArgs {
    fn paces(&self) -> Result<Vec<Pace>, Failure> {
        within("the number of --rates", self.rates.len() as u64, 1, RATES_MAX)?;
        distinct("--rates", &self.rates)?;
        within("--warm-up-ms", self.warm_up_ms, 0, 60_000)?;
        let warm_up_ns = self.warm_up_ms * Nanos::MILLISECOND;
        let measure_ns = seconds(self.seconds)?.as_nanos() as u64;
        let pace = |&rate| {
            within("--rates", rate, 1, RATE_MAX).map(|()| Pace { rate, warm_up_ns, measure_ns })
        };
        self.rates.iter().map(pace).collect()
    }

    fn config(&self) -> Result<ClientConfig, Failure> {
        within("--sessions", self.sessions as u64, 1, SESSIONS_MAX)?;
        // Histograms end at a minute.
        within("--timeout", self.timeout, 1, 60)?;
        let config = ClientConfig::load(&self.client);
        let mut config = config.map_err(Failure::usage)?;
        "quorate-bench".clone_into(&mut config.name);
        config.timeout = Duration::from_secs(self.timeout);
        config.shared_memory = self.shared_memory;
        if self.no_gather {
            config.set_gather(false);
        }
        if let Some(in_flight) = self.in_flight {
            within("--in-flight", in_flight as u64, 1, PIPELINE_MAX as u64)?;
            config.in_flight_max = in_flight;
        }
        Ok(config)
    }
}
