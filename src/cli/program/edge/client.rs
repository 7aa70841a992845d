//! `quorate client`: creates location clients and sends their requests. Needs no node
//! configuration.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use quorate_admin::terminal::{complain, with_stdout};
use quorate_base::error::EXIT_DONE;
use quorate_base::text::escape;
use quorate_base::types::NodeId;
use quorate_edge::api::client::LocationClient;
use quorate_edge::api::client_credentials::{ClientOptions, make_client};
use quorate_edge::api::requests::ClientEnd;
use quorate_handoff::Claim;
use quorate_sdk::names::Endpoint;

use super::agent::{node, parse_id};
use super::location::{ModuleFields, set_of};
use super::requests::{Timeout, exit_code};
use crate::failure::{Failure, Outcome, print_line};

/// Seconds of a day.
const DAY_S: u64 = 24 * 3600;

/// Call an edge location's modules, as a room panel does
///
/// For a client of the cluster's service, use `quorate config client` and `quorate send` instead.
#[derive(clap::Subcommand)]
pub(crate) enum Args {
    /// Create the credentials file for a new client
    New(NewArgs),
    /// Run a module's method on whichever side owns the location, and print the reply
    ///
    /// Exit code 1 means that the request failed or was not executed, and 3 that its outcome is
    /// unknown.
    Exec(ExecArgs),
    /// Change a module's configuration
    ///
    /// If the edge is offline, the change takes effect there and is queued until it reconnects. A
    /// concurrent change in the cluster wins.
    Set(SetArgs),
    /// Print the bearer token with which a browser panel acts as this client
    Token {
        /// Credentials file from `quorate client new`
        #[arg(long, value_name = "FILE")]
        file: PathBuf,
    },
}

#[derive(clap::Args)]
pub(crate) struct NewArgs {
    /// Location ID
    location: String,
    /// Client name: up to 32 lowercase letters, digits, `-`, `_` or `.`
    #[arg(long)]
    name: String,
    /// File with the location's secret, which signs the credentials
    #[arg(long, value_name = "FILE")]
    secret_file: PathBuf,
    /// File with the cluster's CA certificates, from `quorate cert trust`
    #[arg(long, value_name = "FILE")]
    trust: PathBuf,
    /// Address on which the edge serves clients (`quorate edge --clients`)
    #[arg(long, value_name = "IP:PORT")]
    edge: SocketAddr,
    /// Each node's ID and `edge.listen` address
    #[arg(long, value_name = "NODE=HOST:PORT,…", value_delimiter = ',', required = true, value_parser = node)]
    nodes: Vec<(NodeId, Endpoint)>,
    /// Days until the credentials expire
    #[arg(long, value_name = "N", default_value_t = 3650,
          value_parser = clap::value_parser!(u64).range(1..=36500))]
    days: u64,
    /// Also allow the client to change modules (`quorate client set`)
    #[arg(long)]
    may_change: bool,
    /// File to write; it must not exist
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
}

#[derive(clap::Args)]
pub(crate) struct ExecArgs {
    /// Module ID
    module: String,
    /// Method name, as defined by the module
    method: String,
    /// Argument for the method: one line, such as JSON
    #[arg(default_value = "")]
    text: String,
    /// Ask the contacted side to forward the request to the owner instead of redirecting
    #[arg(long)]
    pass_on: bool,
    #[command(flatten)]
    how: ClientFlags,
}

#[derive(clap::Args)]
pub(crate) struct SetArgs {
    /// Module ID
    module: String,
    #[command(flatten)]
    fields: ModuleFields,
    #[command(flatten)]
    how: ClientFlags,
}

#[derive(clap::Args)]
struct ClientFlags {
    /// Credentials file from `quorate client new`
    #[arg(long, value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    within: Timeout,
    /// Print the outcome and the fencing token as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &Args) -> Outcome {
    match args {
        Args::New(args) => make(args),
        Args::Token { file } => {
            Ok(print_line(LocationClient::open(file).map_err(Failure::usage)?.panel_token()))
        }
        Args::Exec(args) => ask(&args.how, |client, within| {
            client.pass_on(args.pass_on);
            client.exec(&args.module, &args.method, &args.text, within)
        }),
        Args::Set(args) => ask(&args.how, |client, within| {
            client.change(&args.module, &set_of(&args.fields).into(), within)
        }),
    }
}

fn make(args: &NewArgs) -> Outcome {
    let location = parse_id("location ID", &args.location)?;
    let name = parse_id("client name", &args.name)?;
    let options = ClientOptions {
        location,
        name,
        lasts: Duration::from_secs(args.days * DAY_S),
        changes: args.may_change,
        secret: args.secret_file.clone(),
        trust: args.trust.clone(),
        edge: args.edge,
        nodes: args.nodes.clone(),
    };
    make_client(&options, &args.to).map_err(Failure::refused)?;
    let (to, days) = (escape::path(&args.to), args.days);
    Ok(with_stdout(|out| {
        writeln!(out, "{to}: credentials for client {name} of {location}, valid for {days} days")?;
        Ok(EXIT_DONE)
    }))
}

/// Sends one request as a client, and prints its outcome.
fn ask(
    flags: &ClientFlags,
    request: impl FnOnce(&mut LocationClient, Duration) -> ClientEnd,
) -> Outcome {
    let mut client = LocationClient::open(&flags.file).map_err(Failure::usage)?;
    let outcome = request(&mut client, flags.within.time());
    let code = exit_code(&outcome.end);
    if flags.json {
        return Ok(with_stdout(|out| {
            writeln!(out, "{}", escape::json(&outcome.json().to_string())).map(|()| code)
        }));
    }
    match outcome.charge.map(|charge| charge.token.claim) {
        Some(Claim::Failover) => {
            complain(&"note: the cluster is acting alone; it cannot reach the edge");
        }
        Some(Claim::Autonomous) => {
            complain(&"note: the edge is acting alone; it cannot reach the cluster");
        }
        Some(Claim::Granted) | None => {}
    }
    let text = outcome.end.to_string();
    if !outcome.end.is_done() {
        return Err(Failure::new(code, escape::text(&text)));
    }
    Ok(with_stdout(|out| writeln!(out, "{}", escape::text(&text)).map(|()| code)))
}
