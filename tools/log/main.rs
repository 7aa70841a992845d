//! `quorate-log`: looks into the log of a node, live or dead, and never writes to it.
//!
//! Every verb takes a node's data directory, a directory of copied segments, one segment file, or a file of `quarantine/`.
//! What cannot be read is said exactly (file, offset, position, the rule that is broken), and the rest is decoded.

mod about;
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
mod select;
mod sessions;
mod slice;
mod snapshots;
mod stats;
mod tail;
mod terms;
mod trace;
mod tui;
mod verify;
mod walk;

use core::sync::atomic::Ordering;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

/// Looks into the log of a node, live or dead. Only `repair`, `index` and `truncate` write to it, with --apply.
///
/// PATH is a node's data directory, a directory of copied segments, a backup, one segment file (.qlog), or a file of
/// quarantine/. On a directory, reading stops at the commit position as far as it is known; --uncommitted reads on.
///
/// Exit codes: 0 done, 1 findings, 2 wrong use, 3 damage or failure.
#[derive(Parser)]
#[command(name = "quorate-log", version, max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
    /// Do not give way to a node that runs: much faster on a CPU shared with it, at its clients' cost
    #[arg(long, global = true, display_order = 900)]
    hurry: bool,
}

// The flags of all verbs take a millisecond to build, before it is known whether a node is to be given way to.
#[derive(Subcommand)]
#[command(defer = true)]
enum Verb {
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
    Completions(about::Completions),
    Man(about::Manual),
}

fn main() -> ExitCode {
    // Help, and what is said of a mistake, speak of all verbs.
    let cli = Cli::try_parse().or_else(|_| Cli::from_arg_matches(&whole_command().get_matches()));
    ExitCode::from(run(cli.unwrap_or_else(|error| error.exit())))
}

/// The command line with the flags and texts of all verbs.
fn whole_command() -> clap::Command {
    let mut command = Cli::command();
    command.build();
    command
}

/// Does what was asked; returns the exit code.
fn run(cli: Cli) -> u8 {
    args::HURRY.store(cli.hurry, Ordering::Relaxed);
    match cli.verb {
        Verb::Info(args) => info::run(&args),
        Verb::Ls(args) => ls::run(&args),
        Verb::Dump(args) => dump::run(&args),
        Verb::Tail(args) => tail::run(&args),
        Verb::Get(args) => get::run(&args),
        Verb::Find(args) => find::run(&args),
        Verb::Grep(args) => grep::run(&args),
        Verb::Stats(args) => stats::run(&args),
        Verb::Gaps(args) => gaps::run(&args),
        Verb::Verify(args) => verify::run(&args),
        Verb::Diff(args) => diff::run(&args),
        Verb::Hash(args) => hash::run(&args),
        Verb::Trace(args) => trace::run(&args),
        Verb::Latency(args) => latency::run(&args),
        Verb::Terms(args) => terms::run(&args),
        Verb::Sessions(args) => sessions::run(&args),
        Verb::Members(args) => members::run(&args),
        Verb::Locations(args) => locations::run(&args),
        Verb::Snapshots(args) => snapshots::run(&args),
        Verb::Counters(args) => counters::run(&args),
        Verb::Events(args) => events::run(&args),
        Verb::Loss(args) => loss::run(&args),
        Verb::Retention(args) => retention::run(&args),
        Verb::Export(args) => export::run(&args),
        Verb::Import(args) => import::run(&args),
        Verb::Slice(args) => slice::run(&args),
        Verb::Replay(args) => replay::run(&args),
        Verb::Tui(args) => tui::run(&args),
        Verb::Repair(args) => by_hand::repair(&args),
        Verb::Index(args) => by_hand::index(&args),
        Verb::Truncate(args) => by_hand::truncate(&args),
        Verb::Plugin(args) => plugin::run(&args),
        Verb::Completions(args) => about::completions(&args, whole_command()),
        Verb::Man(args) => about::manual(&args, &whole_command()),
    }
}

#[cfg(test)]
#[path = "../../tests/support/log_files/mod.rs"]
mod log_files;

#[cfg(test)]
mod tests {
    use super::CommandFactory;

    #[test]
    fn the_command_line_is_consistent() {
        super::Cli::command().debug_assert();
    }
}
