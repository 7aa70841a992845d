//! Clients of a location: their files, and what they have modules do without any configuration of the group.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use quorate::edge::Claim;
use quorate::error::{EXIT_DONE, EXIT_FINDINGS, EXIT_USAGE};
use quorate::frame::locations::{RecordId, is_id};
use quorate::runtime::terminal::{complain, with_stdout};
use quorate::runtime::{
    ClientEnd, ClientOptions, Endpoint, LocationClient, make_client_with_nodes,
};
use quorate::types::NodeId;

use super::agent::node;
use super::location::{ModuleFields, set_of};
use super::requests::{Within, exit_code};

/// Seconds of a day.
const DAY_S: u64 = 24 * 3600;

/// Clients of a location, such as a panel in a room: they have its modules do something, at the edge or at the group, whichever
/// is in charge
#[derive(clap::Subcommand)]
pub(crate) enum Args {
    /// Writes the file by which a new client is known, and knows both sides
    New(NewArgs),
    /// Has a module do something, and prints what it says; exit code 1: it was not done, 3: nobody knows
    Exec(ExecArgs),
    /// Has a module be otherwise, also at an edge that is cut off: its group hears of it later. What somebody has changed there
    /// meanwhile holds
    Set(SetArgs),
}

#[derive(clap::Args)]
pub(crate) struct NewArgs {
    /// Id of the location
    location: String,
    /// What the client is called: at most 32 lower-case letters, digits, `-`, `_` and `.`
    #[arg(long)]
    name: String,
    /// File with the location's secret, which vouches for the client
    #[arg(long, value_name = "FILE")]
    secret_file: PathBuf,
    /// File with the authorities of the group, from `quorate cert trust`
    #[arg(long, value_name = "FILE")]
    trust: PathBuf,
    /// Where the edge serves clients (`quorate edge --clients`)
    #[arg(long, value_name = "IP:PORT")]
    edge: SocketAddr,
    /// Nodes of the group, each with where it lets edges in (`edge.listen`)
    #[arg(long, value_name = "NODE=HOST:PORT,…", value_delimiter = ',', required = true, value_parser = node)]
    nodes: Vec<(NodeId, Endpoint)>,
    /// Days that it may ask for
    #[arg(long, value_name = "N", default_value_t = 3650,
          value_parser = clap::value_parser!(u64).range(1..=36500))]
    days: u64,
    /// It may also change modules of the location (`quorate client set`)
    #[arg(long)]
    may_change: bool,
    /// File to write; it must not exist
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
}

#[derive(clap::Args)]
pub(crate) struct ExecArgs {
    /// Id of the module
    module: String,
    /// What it is to do: a word of its own
    method: String,
    /// With what: one line, such as JSON
    #[arg(default_value = "")]
    text: String,
    /// Has whoever is asked ask the other side, where that one is in charge, instead of going there
    #[arg(long)]
    pass_on: bool,
    #[command(flatten)]
    how: How,
}

#[derive(clap::Args)]
pub(crate) struct SetArgs {
    /// Id of the module
    module: String,
    #[command(flatten)]
    fields: ModuleFields,
    #[command(flatten)]
    how: How,
}

#[derive(clap::Args)]
struct How {
    /// File of the client
    #[arg(long, value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    within: Within,
    /// One JSON object, which also says by what right it was done
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &Args) -> u8 {
    match args {
        Args::New(args) => make(args),
        Args::Exec(args) => ask(&args.how, |client, within| {
            client.pass_on(args.pass_on);
            client.exec(&args.module, &args.method, &args.text, within)
        }),
        Args::Set(args) => ask(&args.how, |client, within| {
            client.change(&args.module, &set_of(&args.fields).into(), within)
        }),
    }
}

fn make(args: &NewArgs) -> u8 {
    let [location, name] = [&args.location, &args.name].map(|id| RecordId::new(id).filter(is_id));
    let (Some(location), Some(name)) = (location, name) else {
        complain(&format!("{:?} {:?}: one of them is no id", args.location, args.name));
        return EXIT_USAGE;
    };
    let options = ClientOptions {
        location,
        name,
        lasts: Duration::from_secs(args.days * DAY_S),
        changes: args.may_change,
        secret: args.secret_file.clone(),
        trust: args.trust.clone(),
        edge: args.edge,
        nodes: Vec::new(),
    };
    if let Err(why) = make_client_with_nodes(&options, &args.nodes, &args.to) {
        complain(&why);
        return EXIT_FINDINGS;
    }
    with_stdout(|out| {
        let to = args.to.display();
        writeln!(out, "{to}: client {name} of {location}, for {} days", args.days)?;
        Ok(EXIT_DONE)
    })
}

/// Asks as a client, and prints what came of it.
fn ask(how: &How, wanted: impl FnOnce(&mut LocationClient, Duration) -> ClientEnd) -> u8 {
    let mut client = match LocationClient::open(&how.file) {
        Ok(client) => client,
        Err(why) => {
            complain(&why);
            return EXIT_USAGE;
        }
    };
    let told = wanted(&mut client, how.within.time());
    let code = exit_code(&told.end);
    if how.json {
        return with_stdout(|out| {
            writeln!(out, "{}", told.json())?;
            Ok(code)
        });
    }
    match told.charge.map(|charge| charge.token.claim) {
        Some(Claim::Failover) => {
            complain(&"note: the group acts by itself, for the edge is silent");
        }
        Some(Claim::Autonomous) => {
            complain(&"note: the edge acts by itself, for the group is silent");
        }
        Some(Claim::Granted) | None => {}
    }
    if !told.end.is_done() {
        complain(&told.end);
        return code;
    }
    with_stdout(|out| {
        writeln!(out, "{}", told.end)?;
        Ok(code)
    })
}
