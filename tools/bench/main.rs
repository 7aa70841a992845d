//! `quorate-bench`: measures Quorate next to baselines taken on the same machine in the same run.

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use quorate::cli::failure::{Failure, Outcome};
use quorate::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate::runtime::terminal::help::{self, Completions, Groups, Manual};
use quorate_inspect::bench::{
    distribution, drive, environment, output, page, run_file, stop_on_signal,
};

/// This and `println!` shadow the standard macros, which panic on a closed pipe (`| head`). A run must
/// still stop its processes and write its files.
macro_rules! print {
    ($($text:tt)*) => { quorate_inspect::bench::show(&format!($($text)*)) };
}
macro_rules! println {
    ($($text:tt)*) => { print!("{}\n", format_args!($($text)*)) };
}

mod agent;
mod append;
mod bare;
mod batched;
mod bootstrap;
mod capacity;
mod children;
mod clock;
mod commit;
mod compare;
mod costs;
mod crowd;
mod doctor;
mod exchange;
mod failover;
mod faults;
mod fleet;
mod flood;
mod floor;
mod foreign_traffic;
mod gateways;
mod group;
mod hiccups;
mod host;
mod hosts;
mod jitter;
mod journal;
mod load;
mod namespaces;
mod optimize;
mod overload;
mod own_service;
mod paths;
mod ping_pong;
mod publish;
mod record;
mod report;
mod round_trip;
mod rounds;
mod schedule;
mod scratch;
mod service;
mod settings;
mod shared_memory;
mod soak;
mod stages;
mod stream_end;
mod subject;
mod suite;
mod sustain;
mod sweep;
mod tag;
mod uses;
mod waiting;
mod watched;

use capacity::CapacityArgs;
use children::ChildArgs;
use clock::ClockArgs;
use compare::CompareArgs;
use doctor::DoctorArgs;
use drive::DriveArgs;
use failover::FailoverArgs;
use flood::FloodArgs;
use jitter::JitterArgs;
use journal::JournalArgs;
use optimize::OptimizeArgs;
use overload::OverloadArgs;
use page::ReportArgs;
use ping_pong::StreamArgs;
use publish::PublishArgs;
use service::ServiceArgs;
use settings::{LoadArgs, RttArgs};
use soak::SoakArgs;
use suite::SuiteArgs;
use sustain::SustainArgs;
use sweep::SweepArgs;
use tag::TagArgs;

const GROUPS: Groups = &[
    ("Check the host", &["doctor", "jitter", "clock", "floor"]),
    (
        "Measure a cluster",
        &[
            "suite", "rtt", "sweep", "capacity", "sustain", "overload", "publish", "failover",
            "soak",
        ],
    ),
    ("Measure your service or deployment", &["service", "drive", "optimize"]),
    ("Measure a component", &["stream", "flood", "journal", "tag"]),
    ("Analyse saved runs", &["compare", "report"]),
    ("Shell and manual", &["completions", "man"]),
];

#[derive(Parser)]
#[command(
    name = "quorate-bench",
    version,
    about = "Measure Quorate's latency, throughput and failover time against baselines"
)]
#[command(max_term_width = 100, args_override_self = true)]
struct Arguments {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Check whether this host is tuned for low latency, and suggest fixes
    Doctor(DoctorArgs),
    /// Measure how long the host stalls a spinning thread
    Jitter(JitterArgs),
    /// Measure the cost of reading the clock and the skew between CPUs
    Clock(ClockArgs),
    /// Measure the baselines alone: raw UDP and a forwarding-only quorum
    #[command(after_help = "\
Examples:
  quorate-bench floor --rate 10000
  quorate-bench floor --nodes 5 --json | tail -n 1")]
    Floor(LoadArgs),
    /// Measure latency, throughput and failover here or on three hosts, and write one report
    Suite(SuiteArgs),
    /// Measure a cluster's commit latency against the baselines
    Rtt(RttArgs),
    /// Measure latency at increasing rates until the cluster saturates
    Sweep(SweepArgs),
    /// Measure peak throughput against the batched baseline, and the CPU cost of each command
    Capacity(CapacityArgs),
    /// Measure a long run at full rate, with snapshots and retention, against short runs
    Sustain(SustainArgs),
    /// Measure a calm session beside others that offer three times the service's capacity
    Overload(OverloadArgs),
    /// Measure output streams: the cost of publishing, live latency and replay speed
    Publish(PublishArgs),
    /// Measure your own service in a temporary cluster with default settings
    ///
    /// Each load runs in a new cluster: first the full rate, then each of `--rates`.
    Service(ServiceArgs),
    Drive(Box<DriveArgs>),
    /// Build your node program with a profile of its own load, and compare it with the plain build
    ///
    /// Run it in the program's package. It needs cargo-pgo and llvm-profdata, trains on temporary clusters, and writes the
    /// program to target/guided. Exits with 1 if the two builds compute different states.
    Optimize(Box<OptimizeArgs>),
    /// Measure round trips over the replication transport, with optional loss
    Stream(StreamArgs),
    /// Measure one-way throughput of the replication transport
    Flood(FloodArgs),
    /// Measure client outages while the leader fails or hands over
    Failover(FailoverArgs),
    /// Run a cluster under load and faults for hours, checking for leaks
    Soak(SoakArgs),
    /// Measure log appends against a bare copy and checksum
    Journal(JournalArgs),
    /// Measure the cost of authenticating a datagram
    Tag(TagArgs),
    /// Test whether two saved runs differ significantly
    Compare(CompareArgs),
    Report(ReportArgs),
    #[command(after_help = "\
Examples:
  quorate-bench completions bash
  quorate-bench completions zsh")]
    Completions(Completions),
    #[command(after_help = "\
Examples:
  quorate-bench man
  quorate-bench man rtt")]
    Man(Manual),
    #[command(name = floor::ECHO, hide = true)]
    Echo(ChildArgs),
    #[command(name = floor::FORWARD, hide = true)]
    Forward(ChildArgs),
    #[command(name = batched::NODE, hide = true)]
    Batched(batched::NodeArgs),
    #[command(name = agent::BECOME, hide = true)]
    Become(agent::BecomeArgs),
    #[command(name = agent::protocol::AGENT, hide = true)]
    Agent {
        /// Clean up and exit after this many seconds without a heartbeat
        timeout_s: u64,
    },
    #[command(name = exchange::EXCHANGE, hide = true)]
    Exchange(exchange::ExchangeArgs),
}

fn main() -> ExitCode {
    // `publish` and `overload` start this program as their nodes.
    if std::env::args_os().nth(1).is_some_and(|word| word == "node") {
        return quorate::main(own_service::OwnService::default);
    }
    ExitCode::from(run(&help::parse::<Arguments>(GROUPS).verb).unwrap_or_else(Failure::report))
}

/// Runs a subcommand and returns the exit code.
fn run(verb: &Verb) -> Outcome {
    let is_valid = match verb {
        Verb::Completions(args) => return Ok(args.run::<Arguments>()),
        Verb::Man(args) => return Ok(args.run::<Arguments>(GROUPS)),
        Verb::Doctor(args) => Ok(doctor::run(args)),
        Verb::Jitter(args) => jitter::run(args, &*stop_on_signal()?),
        Verb::Clock(args) => clock::run(args, &*stop_on_signal()?),
        Verb::Floor(args) => round_trip::floor(args, &*stop_on_signal()?),
        Verb::Rtt(args) => round_trip::rtt(args),
        Verb::Sweep(args) => sweep::run(args, &*stop_on_signal()?),
        Verb::Stream(args) => ping_pong::run(args, &*stop_on_signal()?),
        Verb::Flood(args) => flood::run(args, &*stop_on_signal()?),
        Verb::Capacity(args) => capacity::run(args),
        Verb::Sustain(args) => sustain::run(args, &*stop_on_signal()?),
        Verb::Overload(args) => overload::run(args, &*stop_on_signal()?),
        Verb::Publish(args) => publish::run(args, &*stop_on_signal()?),
        Verb::Service(args) => service::run(args),
        Verb::Drive(args) => drive::run(args, &*stop_on_signal()?),
        Verb::Optimize(args) => optimize::run(args),
        Verb::Failover(args) => failover::run(args),
        Verb::Soak(args) => soak::run(args, &*stop_on_signal()?),
        Verb::Journal(args) => journal::run(args, &*stop_on_signal()?),
        Verb::Tag(args) => tag::run(args, &*stop_on_signal()?),
        Verb::Suite(args) => suite::run(args, &*stop_on_signal()?),
        Verb::Exchange(args) => exchange::run(args),
        Verb::Agent { timeout_s } => agent::serve(*timeout_s),
        Verb::Compare(args) => compare::run(args),
        Verb::Report(args) => page::run(args),
        Verb::Echo(args) => floor::run_echo(args).map(|()| true),
        Verb::Forward(args) => floor::run_forward(args).map(|()| true),
        Verb::Batched(args) => batched::run_node(args).map(|()| true),
        Verb::Become(args) => Err(agent::run_become(args)),
    }?;
    Ok(if is_valid { EXIT_DONE } else { EXIT_FINDINGS })
}
