//! The `quorate` command line. Each subcommand has a file with its `Args` and its `run`.

mod admin;
mod cluster;
mod data;
mod demo;
mod edge;
mod failure;
mod flags;
mod security;
#[cfg(feature = "sim")]
mod simulate;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use quorate::runtime::terminal::help::{self, Completions, Groups, Manual};

use self::cluster::{
    config, doctor, init, members, node, readdress, recover, set, status, stop, transfer,
};
use self::data::{backup, events, query, restore, send, snapshot, tail};
use self::edge::{agent, client, guard, location, supervisor};
use self::failure::Exit;
use self::security::{cert, key};

const GROUPS: Groups = &[
    ("Get started", &["demo", "init", "node", "config"]),
    ("Send and read data", &["send", "query", "tail"]),
    ("Monitor", &["status", "members", "events", "doctor"]),
    ("Operate", &["transfer", "step-down", "set", "member", "readdress", "stop"]),
    ("Back up and recover", &["snapshot", "backup", "restore", "recover"]),
    ("Secure", &["key", "cert"]),
    ("Run edge locations", &["location", "edge", "client", "guard"]),
    ("Set up the shell", &["completions", "man"]),
];

/// Run and operate a Quorate group: a cluster of nodes that replicate a state machine
///
/// Exit codes: 0 success, 1 refused or the answer is no, 2 usage or configuration error, 3 failure.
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
    Completions(Completions),
    Man(Manual),
    #[cfg(feature = "sim")]
    Simulate(simulate::Args),
}

/// Runs the subcommand that the command line names.
pub(crate) fn run() -> ExitCode {
    let code = match help::parse::<Cli>(GROUPS).command {
        Command::Init(args) => init::run(&args).exit_code(),
        Command::Demo(args) => demo::run(&args).exit_code(),
        Command::Node(args) => node::run(&args).exit_code(),
        Command::Send(args) => send::run(&args).exit_code(),
        Command::Query(args) => query::run(&args).exit_code(),
        Command::Tail(args) => tail::run(&args).exit_code(),
        Command::Snapshot(args) => snapshot::run(&args).exit_code(),
        Command::Backup(args) => backup::run(&args).exit_code(),
        Command::Restore(args) => restore::run(&args).exit_code(),
        Command::Recover(args) => recover::run(&args).exit_code(),
        Command::Status(args) => status::run(&args).exit_code(),
        Command::Doctor(args) => doctor::run(&args).exit_code(),
        Command::Events(args) => events::run(&args).exit_code(),
        Command::Stop(args) => stop::run(&args).exit_code(),
        Command::Transfer(args) => transfer::run_transfer(&args).exit_code(),
        Command::StepDown(args) => transfer::run_step_down(&args).exit_code(),
        Command::Set(args) => set::run(&args).exit_code(),
        Command::Members(args) => members::run(&args).exit_code(),
        Command::Member(args) => members::run_change(&args).exit_code(),
        Command::Readdress(args) => readdress::run(&args).exit_code(),
        Command::Location(args) => location::run(&args).exit_code(),
        Command::Edge(args) => agent::run(&args).exit_code(),
        Command::Client(args) => client::run(&args).exit_code(),
        Command::Guard(args) => guard::run(&args).exit_code(),
        Command::Crew(args) => supervisor::run(args).exit_code(),
        Command::Key(args) => key::run(&args).exit_code(),
        Command::Cert(args) => cert::run(&args).exit_code(),
        Command::Config(args) => config::run(&args).exit_code(),
        Command::Completions(args) => args.run::<Cli>(),
        Command::Man(args) => args.run::<Cli>(GROUPS),
        #[cfg(feature = "sim")]
        Command::Simulate(args) => simulate::run_campaign(&args).exit_code(),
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
