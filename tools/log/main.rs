//! `quorate-log` inspects, exports and repairs the log of a running or stopped node.

mod args;
mod backup;
mod by_hand;
mod counters;
mod cursor;
mod decode;
mod decoder;
mod diff;
mod dissector;
mod dump;
mod events;
mod export;
mod find;
mod gaps;
mod get;
mod grep;
mod hash;
mod ignored;
mod import;
mod info;
mod latency;
mod list;
mod locations;
mod loss;
mod loss_reports;
mod ls;
mod members;
#[cfg(test)]
mod mutated;
mod parallel;
mod parse;
mod pass;
mod pcap;
mod peer;
mod plugin;
mod problem;
mod render;
mod replay;
mod resume;
mod retention;
mod sbe;
mod schema;
mod select;
mod sessions;
mod slice;
mod snapshots;
mod stats;
mod streams;
mod tail;
mod terms;
mod trace;
mod tui;
mod verify;
mod walk;

use core::sync::atomic::Ordering;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use quorate::cli::failure::Failure;
use quorate::runtime::terminal::help::{self, Completions, Groups, Manual};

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
    ("Diagnose", &["events", "counters", "trace", "latency", "replay"]),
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
    Info(info::Args),
    Ls(ls::Args),
    Dump(dump::Args),
    Tail(tail::Args),
    Get(get::Args),
    Find(find::Args),
    Grep(grep::Args),
    Stats(stats::Args),
    Gaps(gaps::Args),
    Verify(verify::Args),
    Diff(diff::Args),
    Hash(hash::Args),
    Trace(trace::Args),
    Latency(latency::Args),
    Terms(terms::Args),
    Sessions(sessions::Args),
    Members(members::Args),
    Locations(locations::Args),
    Snapshots(snapshots::Args),
    Schema(schema::Args),
    Streams(streams::Streams),
    Messages(streams::Messages),
    Counters(counters::Args),
    Events(events::Args),
    Loss(loss::Args),
    Retention(retention::Args),
    Export(export::Args),
    Import(import::Args),
    Slice(slice::Args),
    Replay(replay::Args),
    Tui(tui::Args),
    Repair(by_hand::Repair),
    Index(by_hand::Index),
    Truncate(by_hand::Truncate),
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

fn main() -> ExitCode {
    ExitCode::from(run(help::parse(GROUPS)))
}

/// Runs the subcommand and returns the exit code.
fn run(cli: Cli) -> u8 {
    args::HURRY.store(cli.hurry, Ordering::Relaxed);
    let exit = match cli.action {
        Action::Info(args) => info::run(&args),
        Action::Ls(args) => ls::run(&args),
        Action::Dump(args) => dump::run(&args),
        Action::Tail(args) => tail::run(&args),
        Action::Get(args) => get::run(&args),
        Action::Find(args) => find::run(&args),
        Action::Grep(args) => grep::run(&args),
        Action::Stats(args) => stats::run(&args),
        Action::Gaps(args) => gaps::run(&args),
        Action::Verify(args) => verify::run(&args),
        Action::Diff(args) => diff::run(&args),
        Action::Hash(args) => hash::run(&args),
        Action::Trace(args) => trace::run(&args),
        Action::Latency(args) => latency::run(&args),
        Action::Terms(args) => terms::run(&args),
        Action::Sessions(args) => sessions::run(&args),
        Action::Members(args) => members::run(&args),
        Action::Locations(args) => locations::run(&args),
        Action::Snapshots(args) => snapshots::run(&args),
        Action::Schema(args) => schema::run(&args),
        Action::Streams(args) => streams::streams(&args),
        Action::Messages(args) => streams::messages(&args),
        Action::Counters(args) => Ok(counters::run(&args)),
        Action::Events(args) => events::run(&args),
        Action::Loss(args) => loss::run(&args),
        Action::Retention(args) => retention::run(&args),
        Action::Export(args) => export::run(&args),
        Action::Import(args) => import::run(&args),
        Action::Slice(args) => slice::run(&args),
        Action::Replay(args) => replay::run(&args),
        Action::Tui(args) => tui::run(&args),
        Action::Repair(args) => by_hand::repair(&args),
        Action::Index(args) => by_hand::index(&args),
        Action::Truncate(args) => by_hand::truncate(&args),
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
