//! `quorate-log` inspects, exports and repairs the log of a running or stopped node.

mod diff;
mod dissector;
mod events;
mod export;
mod gaps;
mod grep;
mod hash;
mod import;
mod latency;
mod locations;
mod members;
#[cfg(test)]
mod mutated;
mod pattern;
mod pcap;
mod plugin;
mod replay;
mod retention;
mod sbe;
mod slice;
mod stats;
mod tail;
mod terms;
mod tui;
#[cfg(test)]
mod verify_tests;

use core::sync::atomic::Ordering;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use quorate::cli::failure::Failure;
use quorate::runtime::terminal::help::{self, Completions, Groups, Manual};
use quorate_inspect::log::{
    args, decode, decoder, dump, get, ignored, info, list, parallel, parse, pass, peer, problem,
    render, select, snapshots, trace, walk,
};
use quorate_inspect::program::{PARSERS, Parsers};
use quorate_inspect::slow;

const GROUPS: Groups = &[
    ("Read entries", &["dump", "tail", "get", "find", "grep", "tui"]),
    (
        "Summarize",
        &[
            "info",
            "ls",
            "stats",
            "terms",
            "sessions",
            "members",
            "locations",
            "snapshots",
            "schema",
        ],
    ),
    ("Read output streams", &["streams", "messages"]),
    ("Check", &["verify", "diff", "hash", "gaps", "loss", "retention"]),
    ("Diagnose", &["events", "counters", "trace", "slow", "latency", "replay"]),
    ("Copy", &["export", "import", "slice"]),
    ("Repair a stopped node", &["repair", "index", "truncate"]),
    ("Integrate", &["plugin", "completions", "man"]),
];

/// Inspect, export and repair the log of a running or stopped Quorate node
///
/// PATH is a node's data directory, a directory of copied segments, a backup, or a single .qlog file. Reading a directory stops
/// at the last known commit position; --uncommitted reads further. Only `repair`, `index` and `truncate` modify a log, and only
/// with --apply.
///
/// Exit codes: 0 success, 1 finding (such as no match, or logs that differ), 2 usage error, 3 corruption or I/O error.
#[derive(Parser)]
#[command(name = "quorate-log", version, max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    action: Action,
    /// Do not yield the CPU to a running node: faster on a shared CPU, but raises client latency
    #[arg(long, global = true, display_order = 900)]
    hurry: bool,
}

// Building every subcommand takes a millisecond, during which the process would not yet yield to a running node.
#[derive(Subcommand)]
#[command(defer = true)]
enum Action {
    #[command(flatten)]
    Shared(quorate_inspect::log::Action),
    Tail(tail::Args),
    Grep(grep::Args),
    Stats(stats::Args),
    Gaps(gaps::Args),
    Diff(diff::Args),
    Hash(hash::Args),
    Trace(trace::Args),
    Slow(slow::list::Args),
    Latency(latency::Args),
    Terms(terms::Args),
    Members(members::Args),
    Locations(locations::Args),
    Events(events::Args),
    Retention(retention::Args),
    Export(export::Args),
    Import(import::Args),
    Slice(slice::Args),
    Replay(replay::Args),
    Tui(tui::Args),
    Plugin(plugin::Args),
    #[command(after_help = "\
Examples:
  quorate-log completions bash > quorate-log.bash
  quorate-log completions fish")]
    Completions(Completions),
    #[command(after_help = "\
Examples:
  quorate-log man > quorate-log.1
  quorate-log man grep")]
    Man(Manual),
}

/// Must precede the parsing of arguments.
fn offer_parsers() {
    PARSERS.get_or_init(|| Parsers { pattern: pattern::matcher, sbe: sbe::load });
}

fn main() -> ExitCode {
    offer_parsers();
    ExitCode::from(run(help::parse(GROUPS)))
}

/// Runs the subcommand and returns the exit code.
fn run(cli: Cli) -> u8 {
    args::HURRY.store(cli.hurry, Ordering::Relaxed);
    let exit = match cli.action {
        Action::Shared(action) => action.run(),
        Action::Tail(args) => tail::run(&args),
        Action::Grep(args) => grep::run(&args),
        Action::Stats(args) => stats::run(&args),
        Action::Gaps(args) => gaps::run(&args),
        Action::Diff(args) => diff::run(&args),
        Action::Hash(args) => hash::run(&args),
        Action::Trace(args) => trace::run(&args, None, &|| None),
        Action::Slow(args) => slow::list::run(&args, None),
        Action::Latency(args) => latency::run(&args),
        Action::Terms(args) => terms::run(&args),
        Action::Members(args) => members::run(&args),
        Action::Locations(args) => locations::run(&args),
        Action::Events(args) => events::run(&args),
        Action::Retention(args) => retention::run(&args),
        Action::Export(args) => export::run(&args),
        Action::Import(args) => import::run(&args),
        Action::Slice(args) => slice::run(&args),
        Action::Replay(args) => replay::run(&args),
        Action::Tui(args) => tui::run(&args),
        Action::Plugin(args) => plugin::run(&args),
        Action::Completions(args) => Ok(args.run::<Cli>()),
        Action::Man(args) => Ok(args.run::<Cli>(GROUPS)),
    };
    exit.unwrap_or_else(Failure::report)
}

#[cfg(test)]
#[path = "../../tests/support/log_files/mod.rs"]
mod log_files;

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_consistent() {
        super::Cli::command().debug_assert();
    }
}
