//! `quorate edge`: the edge of one location.

use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use quorate::error::{EXIT_DONE, EXIT_FAILURE, EXIT_USAGE};
use quorate::frame::locations::{RecordId, is_id};
use quorate::runtime::terminal::complain;
use quorate::runtime::{EdgeOptions, Endpoint, LogKeeping, run_edge_with_nodes};
use quorate::types::NodeId;

use crate::cli::cluster::node::{OWN_PROGRAM, end_with, stop_on_signals};

/// Runs the edge of a location until it gets SIGTERM or SIGINT, or another one takes its place
///
/// It tells on stdout, a line each, who is in charge as far as it knows.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Id of the location
    #[arg(env = "QUORATE_EDGE")]
    location: String,
    /// Folder for what it must not forget
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// File with the location's secret, from `quorate location create --secret-file`
    #[arg(long, value_name = "FILE")]
    secret_file: PathBuf,
    /// File with the authorities of the group, from `quorate cert trust`
    #[arg(long, value_name = "FILE")]
    trust: PathBuf,
    /// Nodes of the group, each with where it lets edges in (`edge.listen`)
    #[arg(long, value_name = "NODE=HOST:PORT,…", value_delimiter = ',', required = true, value_parser = node)]
    nodes: Vec<(NodeId, Endpoint)>,
    /// File with this host's programs for modules (see docs/EDGE.md); without it none runs, and the edge only tells who is in
    /// charge
    #[arg(long, value_name = "FILE")]
    drivers: Option<PathBuf>,
    /// File with the key of the location's guards, from `quorate guard key`
    #[arg(long, value_name = "FILE")]
    guard_key: Option<PathBuf>,
    /// Where it serves clients of the location (`quorate client`), who are told this address; without it, none
    #[arg(long, value_name = "IP:PORT")]
    clients: Option<SocketAddr>,
    /// How much of the group's log it keeps, the newest, in MiB; 0: nothing
    #[arg(long, value_name = "MIB", default_value_t = 1024)]
    log_mib: u32,
    /// How much of it the edge takes in a second, at most, in KiB
    #[arg(long, value_name = "KIB", default_value = "4096")]
    log_kib_per_second: NonZeroU32,
    /// Ends when this process ends: for programs that start edges
    #[arg(long, value_name = "PID", hide = true)]
    with_parent: Option<u32>,
}

pub(crate) fn node(text: &str) -> Result<(NodeId, Endpoint), String> {
    let (node, address) = text.split_once('=').ok_or("a node is NUMBER=HOST:PORT")?;
    let node = node.parse().map_err(|_| format!("{node:?} is no number of a node"))?;
    let address = address.parse().map_err(|why| format!("{address:?}: {why}"))?;
    Ok((NodeId(node), address))
}

pub(crate) fn run(args: &Args) -> u8 {
    let Some(location) = RecordId::new(&args.location).filter(is_id) else {
        complain(&format!("{:?} is no id of a location", args.location));
        return EXIT_USAGE;
    };
    let stop = Arc::new(AtomicBool::new(false));
    if let Err(code) = stop_on_signals(&stop).and_then(|()| end_with(args.with_parent)) {
        return code;
    }
    let options = EdgeOptions {
        location,
        data_dir: args.data_dir.clone(),
        secret: args.secret_file.clone(),
        trust: args.trust.clone(),
        nodes: Vec::new(),
        program: OWN_PROGRAM.into(),
        drivers: args.drivers.clone(),
        modules: None,
        guard_key: args.guard_key.clone(),
        clients: args.clients,
        log: LogKeeping {
            bytes: u64::from(args.log_mib) << 20,
            bytes_per_second: u64::from(args.log_kib_per_second.get()) << 10,
        },
        stop,
    };
    let mut tell = |text: &str| {
        use std::io::Write;
        // Nobody may listen any more: the edge goes on.
        let _ = writeln!(std::io::stdout(), "{text}");
    };
    match run_edge_with_nodes(&options, args.nodes.clone(), &mut tell) {
        Ok(()) => EXIT_DONE,
        Err(why) => {
            complain(&why);
            EXIT_FAILURE
        }
    }
}
