//! A replicated stock exchange: orders enter by OUCH 4.2 or FIX 4.4, and market data leaves as ITCH 5.0.
//!
//! `market` is the state machine, and `gateway` connects traders to it. The other modules are the
//! demo and the benchmark. See `README.md` in this folder.

// `side` and `size`, or `trade` and `trader`, are the standard terms.
#![allow(clippy::similar_names)]

mod audit;
mod bench;
mod capture;
mod channel;
mod cluster;
mod connection;
mod demo;
mod feed;
#[cfg(feature = "fix")]
mod fix_bench;
#[cfg(feature = "fix")]
mod flood_bench;
mod gateway;
mod market;
mod trader;

use std::process::ExitCode;

use clap::{CommandFactory, Parser};

type Failure = Box<dyn std::error::Error + Send + Sync>;
type Result<T = ()> = std::result::Result<T, Failure>;

/// A replicated exchange with OUCH 4.2 order entry and an ITCH 5.0 feed
#[derive(Parser)]
#[command(name = "exchange", disable_help_subcommand = true)]
#[command(after_help = "`exchange help` lists the subcommands that run and operate the nodes.")]
enum Cli {
    Demo(demo::Args),
    Gateway(gateway::Args),
    #[cfg(feature = "fix")]
    FixGateway(quorate::fix::GatewayArgs),
    Bench(bench::Args),
}

fn main() -> ExitCode {
    cluster::exit_with_parent();
    let first = std::env::args_os().nth(1);
    if first.is_some_and(|first| {
        first != "-h" && first != "--help" && Cli::command().find_subcommand(first).is_none()
    }) {
        return quorate::main(market::Exchange::default);
    }
    let result = match Cli::parse() {
        Cli::Demo(args) => demo::run(&args),
        Cli::Gateway(args) => gateway::run(&args),
        #[cfg(feature = "fix")]
        Cli::FixGateway(args) => args.run::<market::Exchange>().map_err(Into::into),
        Cli::Bench(args) => bench::run(&args),
    };
    if let Err(error) = result {
        eprintln!("error: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
