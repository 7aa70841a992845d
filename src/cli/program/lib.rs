//! The `quorate` command line. Each subcommand has a file with its `Args` and its `run`.
//! This crate is internal to `quorate`. Its interface is not part of the compatibility promise.
//!
//! The release profile does not optimise it, so work for each command or entry belongs in `quorate-data`.

#![forbid(unsafe_code)]

mod builds;
mod cluster;
mod currency;
pub mod custom;
mod destination;
mod drill;
mod edge;
mod fix;
mod install;
mod security;
mod tools;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use quorate_admin::terminal::help::{self, Completions, Groups, Manual};
use quorate_admin::terminal::own_version;
use quorate_data::node::service_events::NewHandler;
use quorate_data::program::Program;
use quorate_data::{
    backup, client::query, client::schema, client::send, demo, program, replay, streams::subscribe,
    streams::tail,
};
use quorate_inspect::codec::Codec;
use quorate_machine::service::Service;
use quorate_machine::testing::probe::Probe;
use quorate_sdk::config::GroupSettings;

pub use quorate_data::{host::launcher, streams::follow};
pub use quorate_inspect::failure;
#[cfg(feature = "sim")]
use quorate_sim::command as simulate;

use self::cluster::{
    calls, config, doctor, events, health, init, members, node, readdress, recover, rejoin,
    restart, set, site, skip, snapshot, status, stop, transfer, upgrade,
};
use self::edge::{agent, client, guard, location, supervisor};
use self::failure::Failure;
use self::security::{cert, identity, key, names, operator, rotate};

const GROUPS: Groups = &[
    (
        "Common commands",
        &[
            "demo",
            "init",
            "bootstrap",
            "node",
            "status",
            "health",
            "doctor",
            "events",
            "send",
            "query",
            "subscribe",
            "stop",
        ],
    ),
    (
        "Configure",
        &["install", "uninstall", "config", "set", "members", "member", "site", "readdress"],
    ),
    ("Maintain", &["restart", "transfer", "step-down", "upgrade", "snapshot", "skip", "fix"]),
    ("Read the log", &["trace", "log", "tail", "replay", "schema"]),
    ("Measure latency", &["slow", "drive", "report"]),
    ("Recover", &["backup", "recover", "rejoin", "calls", "drill"]),
    ("Secure", &["rotate", "key", "cert", "identity", "names", "operator"]),
    ("Run edge locations", &["location", "edge", "client", "guard"]),
    ("Set up the shell", &["completions", "man"]),
];

/// Run and operate a Quorate cluster, whose nodes replicate a state machine
///
/// Exit codes: 0 success, 1 refused or the answer is no, 2 usage or configuration error, 3 failure.
#[derive(Parser)]
#[command(name = program::name(), max_term_width = 100)]
#[command(version = own_version().unwrap_or(env!("CARGO_PKG_VERSION")))]
#[cfg_attr(
    feature = "fix",
    command(subcommands = quorate_fix_gateway::program::offered_subcommand())
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Init(init::Args),
    Install(install::Args),
    Uninstall(install::uninstall::Args),
    #[command(hide = program::is_custom())]
    Demo(demo::Args),
    Node(node::Args),
    Send(send::Args),
    Query(query::Args),
    Snapshot(snapshot::Args),
    Backup(backup::Args),
    Recover(recover::Args),
    Rejoin(rejoin::Args),
    Calls(calls::Args),
    #[command(subcommand)]
    Drill(drill::Args),
    Status(status::Args),
    Health(health::Args),
    Doctor(doctor::Args),
    Events(events::Args),
    Stop(stop::Args),
    Restart(restart::Args),
    Skip(skip::Args),
    Subscribe(subscribe::Args),
    Tail(tail::Args),
    Replay(replay::Args),
    Schema(schema::Args),
    #[command(flatten)]
    Tool(tools::Tool),
    Bootstrap(cluster::bootstrap::Args),
    Transfer(transfer::TransferArgs),
    StepDown(transfer::StepDownArgs),
    Set(set::Args),
    Members(members::Args),
    Member(members::ChangeArgs),
    Site(site::Args),
    Readdress(readdress::Args),
    Upgrade(upgrade::Args),
    Fix(fix::Args),
    Location(location::Args),
    Edge(agent::Args),
    #[command(subcommand)]
    Client(client::Args),
    #[command(subcommand)]
    Guard(guard::Args),
    #[command(hide = true)]
    Crew(supervisor::Args),
    Rotate(rotate::Args),
    #[command(subcommand)]
    Key(key::Args),
    #[command(subcommand)]
    Cert(cert::Args),
    Identity(identity::Args),
    Names(names::Args),
    Operator(operator::Args),
    #[command(subcommand)]
    Config(config::Args),
    Completions(Completions),
    Man(Manual),
    #[cfg(feature = "sim")]
    Simulate(simulate::Args),
}

impl Command {
    /// Servers, clients and `init` write only the files of their own user.
    const fn works_on_a_nodes_files(&self) -> bool {
        let serves = matches!(self, Self::Node(_) | Self::Edge(_) | Self::Guard(_) | Self::Crew(_));
        !serves && !matches!(self, Self::Init(_) | Self::Demo(_) | Self::Send(_) | Self::Client(_))
    }
}

/// Runs the whole `quorate` command line with your service, and returns the exit code.
///
/// `factory` creates the service in its initial state. The subcommand `node` runs it, handles
/// signals, and restarts the node for a snapshot install or a solo takeover. `recover` and `replay`
/// apply the log to it, and `send`, `query` and `tail` use its [`Service::text_form`]. `init` writes
/// the service's name to `group.service`, and `install` deploys the program. To handle service events, use
/// [`Program`](crate::custom::Program).
///
/// ```no_run
/// # use quorate::service::Echo as Ledger;
/// fn main() -> std::process::ExitCode {
///     quorate::main(Ledger::new)
/// }
/// ```
#[must_use = "return it from `main`"]
pub fn main<S: Service + Clone + 'static>(factory: impl Fn() -> S) -> ExitCode {
    custom::Program::new(factory).main()
}

/// Like [`main`], for the service that `group.service` selects. It is generic so that only the
/// `quorate` program compiles a node for the built-in services.
#[must_use]
pub fn built_in_main<S: Service + Clone + 'static>(
    factory: impl Fn(&GroupSettings) -> S,
) -> ExitCode {
    run(&factory, None, None, &|| None)
}

/// Runs the subcommand that the command line names. `new_service` needs no configuration.
fn run(
    program: &dyn Program,
    handler: Option<NewHandler>,
    messages: Option<node::MessageThread>,
    new_service: &dyn Fn() -> Option<Probe>,
) -> ExitCode {
    quorate_io::process::host_process::allow_process_tuning();
    quorate_inspect::program::NAME.get_or_init(program::name);
    let own_service = || new_service().map(Codec::custom);
    let command = help::parse::<Cli>(GROUPS).command;
    if command.works_on_a_nodes_files() {
        quorate_io::disk::links::guard();
    }
    let outcome = match command {
        Command::Init(args) => init::run(&args, own_service().map(Codec::name)),
        Command::Install(args) => install::run(&args, program),
        Command::Uninstall(args) => install::uninstall::run(&args),
        Command::Demo(_) if program::is_custom() => {
            Err(Failure::usage("`demo` needs the built-in services; run `quorate demo`"))
        }
        Command::Demo(args) => demo::run(&args),
        Command::Node(args) => node::run(&args, program, handler, messages),
        Command::Send(args) => send::run(&args, program),
        Command::Query(args) => query::run(args, program),
        Command::Subscribe(args) => subscribe::run(&args, program),
        Command::Tool(tool) => tools::run(&tool, new_service),
        Command::Tail(args) => tail::run(&args, program),
        Command::Replay(args) => replay::run(&args, program),
        Command::Schema(args) => schema::run(&args, own_service()),
        Command::Snapshot(args) => snapshot::run(&args),
        Command::Backup(args) => backup::run(&args, program),
        Command::Rejoin(args) => rejoin::run(&args, program),
        Command::Recover(args) => recover::run(&args, program),
        Command::Drill(args) => drill::run(&args, program),
        Command::Status(args) => status::run(&args),
        Command::Health(args) => health::run(&args),
        Command::Doctor(args) => doctor::run(&args),
        Command::Events(args) => events::run(&args),
        Command::Skip(args) => skip::run(&args),
        Command::Stop(args) => stop::run(&args),
        Command::Restart(args) => restart::run(&args),
        Command::Bootstrap(args) => cluster::bootstrap::run(&args),
        Command::Transfer(args) => transfer::run_transfer(&args),
        Command::StepDown(args) => transfer::run_step_down(&args),
        Command::Set(args) => set::run(&args),
        Command::Members(args) => members::run(&args),
        Command::Member(args) => members::run_change(&args),
        Command::Site(args) => site::run(&args),
        Command::Readdress(args) => readdress::run(&args),
        Command::Upgrade(args) => upgrade::run(&args),
        Command::Calls(args) => calls::run(&args, own_service()),
        Command::Fix(args) => fix::run(&args, own_service()),
        Command::Location(args) => location::run(&args),
        Command::Edge(args) => agent::run(&args),
        Command::Client(args) => client::run(&args),
        Command::Guard(args) => guard::run(&args),
        Command::Crew(args) => supervisor::run(args),
        Command::Rotate(args) => rotate::run(&args),
        Command::Key(args) => key::run(&args),
        Command::Identity(args) => identity::run(&args),
        Command::Names(args) => names::run(&args),
        Command::Operator(args) => operator::run(&args),
        Command::Cert(args) => cert::run(&args),
        Command::Config(args) => config::run(&args, program),
        Command::Completions(args) => Ok(args.run::<Cli>()),
        Command::Man(args) => Ok(args.run::<Cli>(GROUPS)),
        #[cfg(feature = "sim")]
        Command::Simulate(args) => Ok(simulate::run_campaign(&args)),
    };
    ExitCode::from(outcome.unwrap_or_else(Failure::report))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_consistent() {
        super::Cli::command().debug_assert();
    }
}
