//! The command line: one file for each subcommand, with its `Args` and its `run`, which returns an exit code of
//! [`quorate::error`]. What a subcommand does is the library's; what it reads from the command line and what it prints is
//! decided here.

mod cluster;
mod data;
mod demo;
mod edge;
mod flags;
mod security;
#[cfg(feature = "sim")]
mod simulate;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use self::cluster::{
    config, doctor, init, members, node, readdress, recover, set, status, stop, transfer,
};
use self::data::{backup, events, query, restore, send, snapshot, tail};
use self::edge::{agent, client, guard, location, supervisor};
use self::security::{cert, key};

/// A replicated state machine engine for low-latency, trading-style deployments.
///
/// Exit codes: 0 done, 1 the answer is no, 2 wrong use or configuration, 3 damage or failure.
#[derive(Parser)]
#[command(name = "quorate", version, max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Init(init::Args),
    Demo(demo::Args),
    Node(node::Args),
    Send(send::Args),
    Query(query::Args),
    Snapshot(snapshot::Args),
    Backup(backup::Args),
    Restore(restore::Args),
    Recover(recover::Args),
    Status(status::Args),
    Doctor(doctor::Args),
    Events(events::Args),
    Stop(stop::Args),
    Tail(tail::Args),
    Transfer(transfer::TransferArgs),
    StepDown(transfer::StepDownArgs),
    Set(set::Args),
    Members(members::Args),
    Member(members::ChangeArgs),
    Readdress(readdress::Args),
    Location(location::Args),
    Edge(agent::Args),
    #[command(subcommand)]
    Client(client::Args),
    #[command(subcommand)]
    Guard(guard::Args),
    #[command(hide = true)]
    Crew(supervisor::Args),
    #[command(subcommand)]
    Key(key::Args),
    #[command(subcommand)]
    Cert(cert::Args),
    #[command(subcommand)]
    Config(config::Args),
    #[cfg(feature = "sim")]
    Simulate(simulate::Args),
}

/// Runs the subcommand that the command line names.
pub(crate) fn run() -> ExitCode {
    // A wrong use ends here, with code 2; `--help` and `--version` with 0.
    let code = match Cli::parse().command {
        Command::Init(args) => init::run(&args),
        Command::Demo(args) => demo::run(&args),
        Command::Node(args) => node::run(&args),
        Command::Send(args) => send::run(&args),
        Command::Query(args) => query::run(&args),
        Command::Tail(args) => tail::run(&args),
        Command::Snapshot(args) => snapshot::run(&args),
        Command::Backup(args) => backup::run(&args),
        Command::Restore(args) => restore::run(&args),
        Command::Recover(args) => recover::run(&args),
        Command::Status(args) => status::run(&args),
        Command::Doctor(args) => doctor::run(&args),
        Command::Events(args) => events::run(&args),
        Command::Stop(args) => stop::run(&args),
        Command::Transfer(args) => transfer::run_transfer(&args),
        Command::StepDown(args) => transfer::run_step_down(&args),
        Command::Set(args) => set::run(&args),
        Command::Members(args) => members::run(&args),
        Command::Member(args) => members::run_change(&args),
        Command::Readdress(args) => readdress::run(&args),
        Command::Location(args) => location::run(&args),
        Command::Edge(args) => agent::run(&args),
        Command::Client(args) => client::run(&args),
        Command::Guard(args) => guard::run(&args),
        Command::Crew(args) => supervisor::run(args),
        Command::Key(args) => key::run(&args),
        Command::Cert(args) => cert::run(&args),
        Command::Config(args) => config::run(&args),
        #[cfg(feature = "sim")]
        Command::Simulate(args) => simulate::run_campaign(&args),
    };
    ExitCode::from(code)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_consistent() {
        super::Cli::command().debug_assert();
    }
}
