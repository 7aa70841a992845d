//! `optimize`: builds a node program with a profile of its own load, and compares it with the plain build.

mod build_target;
mod cluster;
mod comparison;
mod load;
mod package;
mod preflight;
mod training;

use std::path::PathBuf;

use clap::ArgGroup;
use clap::builder::PossibleValuesParser;
use quorate::cli::failure::Failure;
use quorate::service::IdentityName;
use quorate_sdk::config::SERVICES;

use self::load::Load;
use self::package::{Package, Selection};
use crate::settings::{GroupArgs, change, seconds, within};
use crate::stop_on_signal;

const LOADS: &str = "Loads";

#[derive(Clone, Debug, clap::Args)]
#[command(group = ArgGroup::new("load").args(["input", "replay", "fix", "ouch"]).required(true).multiple(true))]
#[command(mut_arg("program", |arg| arg.hide(true).conflicts_with("load")))]
#[command(mut_arg("transport", |arg| arg.default_value("auto")))]
#[command(mut_arg("durability", |arg| arg.default_value("disk/disk")))]
#[command(after_help = "\
Examples:
  quorate-bench optimize --bin ledger --setup accounts.jsonl --input transfers.jsonl
  quorate-bench optimize --bin venue --fix orders.txt --dictionary FIX44.xml")]
pub(crate) struct OptimizeArgs {
    #[command(flatten)]
    selection: Selection,
    /// Run this built-in service of `quorate`
    #[arg(long, value_name = "NAME", value_parser = PossibleValuesParser::new(SERVICES))]
    service: Option<String>,
    /// Change a setting of the nodes (repeatable)
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = change)]
    changes: Vec<(&'static str, String)>,
    /// Seconds to send each load at each rate
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// Number of rounds in which both builds are measured
    #[arg(long, default_value_t = 3)]
    rounds: u64,
    /// Stop after the training, so that a later run with --keep-profile can add to it
    #[arg(long)]
    train_only: bool,
    /// Add to the profile of the previous run
    #[arg(long)]
    keep_profile: bool,
    #[command(flatten)]
    group: GroupArgs,
    /// Send the commands in this file once to each new cluster, as `send` does
    #[arg(long, value_name = "FILE", help_heading = LOADS)]
    setup: Option<PathBuf>,
    /// Send the commands in this file, and start again at its end, as `drive` does
    #[arg(long, value_name = "FILE", help_heading = LOADS)]
    input: Option<PathBuf>,
    /// Read the lines of --input as the commands' bytes in hexadecimal
    #[arg(long, requires = "input", help_heading = LOADS)]
    hex: bool,
    /// Send --setup and --input with this identity [default: none]
    #[arg(long, value_name = "NAME", help_heading = LOADS)]
    identity: Option<IdentityName>,
    /// Send the commands of this log or slice, with their identities
    #[arg(long, value_name = "PATH", help_heading = LOADS)]
    replay: Option<PathBuf>,
    /// Send only these entries of that log, such as ..1000000
    #[arg(long, value_name = "RANGE", requires = "replay", help_heading = LOADS)]
    sequence: Option<String>,
    /// Send the orders in this file through the FIX gateway, as the identity `alice`
    #[arg(long, value_name = "FILE", requires = "dictionary", help_heading = LOADS)]
    fix: Option<PathBuf>,
    /// Give the FIX gateway this dictionary
    #[arg(long, value_name = "FILE", requires = "fix", help_heading = LOADS)]
    dictionary: Option<PathBuf>,
    /// Give the FIX gateway this FIXT 1.1 dictionary too
    #[arg(long, value_name = "FILE", requires = "fix", help_heading = LOADS)]
    transport_dictionary: Option<PathBuf>,
    /// Log on with this FIX version; FIXT.1.1 means FIX 5.0 SP2
    #[arg(long, value_name = "VERSION", default_value = "FIX.4.4", help_heading = LOADS)]
    #[arg(value_parser = ["FIX.4.2", "FIX.4.4", "FIXT.1.1"])]
    begin_string: String,
    /// Send the orders in this file through the program's subcommand `gateway`, as the identity `trader`
    #[arg(long, value_name = "FILE", help_heading = LOADS)]
    ouch: Option<PathBuf>,
}

/// Runs the subcommand. Returns whether both builds reached the same state.
pub(crate) fn run(args: &OptimizeArgs) -> Result<bool, Failure> {
    seconds(args.seconds)?;
    within("--rounds", args.rounds, 1, 1_000)?;
    // A build takes many minutes, so whatever can fail without one comes first.
    let loads = Load::all(args)?;
    preflight::check(args, &loads)?;
    let package = Package::find(&args.selection)?;
    let stop = &*stop_on_signal()?;

    eprintln!("building with instrumentation");
    let instrumented = package.build_instrumented(args.keep_profile)?;
    let peaks = training::run(args, &loads, &instrumented, &package.profiles(), stop)?;
    if args.train_only {
        println!("profile: {}", package.profiles().display());
        return Ok(true);
    }
    eprintln!("building with the profile");
    let aside = package.scratch()?;
    let guided = package.build_guided(&aside)?;
    eprintln!("building without it");
    let plain = package.build_plain()?;
    let agree = comparison::run(args, &loads, &peaks, [&plain, &guided], stop)?;
    if agree {
        println!("guided program: {}", package.keep(&guided)?.display());
    }
    Ok(agree)
}
