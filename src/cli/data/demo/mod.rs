//! `quorate demo`: runs a cluster on this machine, sends it commands, and verifies the nodes' logs.

mod acknowledged;
mod console;
mod edge;
mod group;
mod kill;
mod load;
mod report;
mod verify;

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use signal_hook::consts::{SIGINT, SIGTERM};

use quorate_admin::terminal::with_stdout;
use quorate_base::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate_base::text::counted;
use quorate_machine::service::ServiceKind;
use quorate_sdk::config::units;

use self::group::Group;
use self::load::Source;
use self::report::Report;
use crate::failure::{Failure, Outcome};

/// Whether the compiler has optimised this program. Otherwise its timings mean nothing.
const IS_OPTIMISED: bool = !cfg!(debug_assertions);
/// The default of `--commands`. A shorter run would end before the cluster reaches its full rate.
const COMMANDS: u64 = if IS_OPTIMISED { 1_000_000 } else { 100_000 };
/// The default of `--rate` with `--kill-leader`. At a fixed rate, an outage is measured from when a command was due.
const KILLING_RATE: u64 = 1000;
/// The default of `--rate` with `--console`.
const CONSOLE_RATE: u64 = 2000;

/// Run a temporary cluster on this machine, send it orders and verify the logs
///
/// Needs no configuration or privileges, and removes its files afterwards.
///
/// Exit code 0 only if all logs agree and no acknowledged command was lost or applied twice.
#[derive(clap::Args, Clone, Debug)]
#[allow(clippy::struct_excessive_bools)] // independent flags
pub struct Args {
    /// Start this many nodes
    #[arg(long, value_name = "N", default_value = "3",
          value_parser = clap::value_parser!(u16).range(1..=7))]
    nodes: u16,
    /// Make the last N nodes non-voting observers
    #[arg(long, value_name = "N", default_value = "0")]
    observers: u16,
    /// Replicate the log over this transport
    #[arg(long, value_name = "KIND", default_value = "auto",
          value_parser = ["auto", "multicast", "unicast"])]
    transport: String,
    /// Run this state machine: book, echo or sequencer
    #[arg(long, value_name = "NAME", default_value = "book")]
    service: ServiceKind,
    /// Read commands from this file, as `quorate send` does; - is standard input [default: generate them]
    #[arg(long, value_name = "FILE")]
    input: Option<PathBuf>,
    /// Generate this many commands [default: 1000000, or 100000 in an unoptimised build; with --kill-leader, until the last kill]
    #[arg(long, value_name = "N")]
    commands: Option<u64>,
    /// Send this many commands per second; 0 is unthrottled [default: 0; with --kill-leader, 1000; with --console, 2000]
    #[arg(long, value_name = "R")]
    rate: Option<u64>,
    /// Kill and restart the leader repeatedly under load, and report each outage
    #[arg(long)]
    kill_leader: bool,
    /// Show edge failover instead: cut a remote location's link, kill its edge, and recover (about a minute)
    #[arg(long, conflicts_with_all = ["kill_leader", "input", "commands", "rate"])]
    edge: bool,
    /// Keep the cluster under load until Ctrl-C, and print the address of its web console
    #[arg(long, conflicts_with_all = ["kill_leader", "input", "commands", "edge"])]
    console: bool,
    /// Kill the leader this many times
    #[arg(long, value_name = "N", default_value = "5", requires = "kill_leader",
          value_parser = clap::value_parser!(u16).range(1..=1000))]
    kills: u16,
    /// Set the size of each generated command (echo and sequencer)
    #[arg(long, value_name = "BYTES", default_value = "32", value_parser = units::size)]
    payload: u64,
    /// Set where entries are stored before they commit; with a single level, followers use memory
    #[arg(long, value_name = "LEADER/FOLLOWERS", default_value = "disk/disk",
          value_parser = ["memory/memory", "disk/memory", "disk/disk", "memory", "disk"])]
    durability: String,
    /// Drop this fraction of the datagrams at every node and at the client, 0 to 1
    #[arg(long, value_name = "FRACTION", default_value = "0", value_parser = fraction)]
    loss: f64,
    /// Duplicate this fraction of the datagrams, 0 to 1
    #[arg(long, value_name = "FRACTION", default_value = "0", value_parser = fraction)]
    duplicate: f64,
    /// Delay each datagram by a random time up to this
    #[arg(long, value_name = "MS", default_value = "0", value_parser = units::milliseconds)]
    reorder_ms: u64,
    /// Keep the nodes' configuration, logs and events in this directory
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
    /// Seed the orders and faults [default: random, and printed]
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Print the report as one JSON object on the last line
    #[arg(long)]
    json: bool,
}

fn fraction(text: &str) -> Result<f64, &'static str> {
    let fraction = text.parse().ok().filter(|fraction| (0.0..=1.0).contains(fraction));
    fraction.ok_or("expected a number from 0 to 1")
}

impl Args {
    fn commands(&self) -> u64 {
        self.commands.unwrap_or(if self.kill_leader { 0 } else { COMMANDS })
    }
    fn rate(&self) -> u64 {
        let default = if self.console { CONSOLE_RATE } else { 0 };
        self.rate.unwrap_or(if self.kill_leader { KILLING_RATE } else { default })
    }
    /// The durability levels of the leader and of the followers.
    fn durability(&self) -> (&str, &str) {
        self.durability.split_once('/').unwrap_or((&self.durability, "memory"))
    }
    fn kills(&self) -> usize {
        if self.kill_leader { self.kills.into() } else { 0 }
    }
}

pub fn run(args: &Args) -> Outcome {
    let seed = args.seed.unwrap_or_else(|| quorate_io::random::random_u64() >> 16);
    // Before the signal handlers, so that Ctrl-C also ends the validation of a long file.
    let source = Source::open(args, seed)?;
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&stop))
            .map_err(|error| Failure::failed(format_args!("cannot handle signals: {error}")))?;
    }
    if args.edge {
        edge::run(args, seed, &stop)
    } else if args.console {
        console::run(args, seed, source, &stop)
    } else {
        demo(args, seed, source, &stop).map(|report| show(args, &report))
    }
}

fn show(args: &Args, report: &Report) -> u8 {
    with_stdout(|out| {
        if args.json {
            report.json(out)?;
        } else {
            report.human(out)?;
            if report.is_good() {
                suggest_next(args, out)?;
            }
        }
        Ok(if report.is_good() { EXIT_DONE } else { EXIT_FINDINGS })
    })
}

/// Ends the report with the next command to try.
fn suggest_next(args: &Args, out: &mut dyn Write) -> io::Result<()> {
    if !IS_OPTIMISED {
        return writeln!(out, "\nNext, get real timings:\n  cargo run --release -- demo");
    }
    let (purpose, flag) = if args.kill_leader {
        ("watch a cluster in its web console", "--console")
    } else {
        ("kill the leader under load", "--kill-leader")
    };
    // After `cargo run`, the program is not in `PATH`.
    let program = std::env::args_os().next().map_or_else(|| "quorate".into(), PathBuf::from);
    let program = program.to_str().filter(|path| path.chars().all(needs_no_quotes));
    writeln!(out, "\nNext, {purpose}:\n  {} demo {flag}", program.unwrap_or("quorate"))
}

fn needs_no_quotes(character: char) -> bool {
    character.is_ascii_alphanumeric() || "/._-".contains(character)
}

fn demo(args: &Args, seed: u64, source: Source, stop: &AtomicBool) -> Result<Report, Failure> {
    let mut group = Group::start(args, seed)?;
    let (nodes, folder) = (counted(args.nodes, "node"), group.folder().display());
    eprintln!("quorate: started {nodes} in {folder}, seed {seed}");
    let mut load = kill::run(args, seed, &mut group, source, stop)?;
    let statuses = group.settle(stop)?;
    group.stop()?;
    eprintln!("quorate: reading the logs of all nodes");
    let verified = verify::verify(&group, &statuses, &mut load)?;
    Ok(Report::new(args, seed, &load, &statuses, verified))
}

/// Ends the demo if a signal has arrived.
fn check(stop: &AtomicBool) -> Result<(), Failure> {
    if stop.load(Ordering::Relaxed) { Err(stopped()) } else { Ok(()) }
}

fn stopped() -> Failure {
    Failure::failed("stopped by a signal; all demo processes have ended")
}
