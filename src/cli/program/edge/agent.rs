//! `quorate edge`: runs the edge agent of one location.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use quorate_base::error::EXIT_DONE;
use quorate_base::frame::locations::{RecordId, is_id};
use quorate_base::text::escape;
use quorate_base::types::NodeId;
use quorate_data::host::signals::stop_on_signals;
use quorate_edge::agent::{EdgeOptions, LogKeeping, run_plain_edge};
use quorate_monitoring::http::edge::run_edge_with_https;
use quorate_sdk::names::Endpoint;

use crate::builds::OWN_PROGRAM;
use crate::cluster::node::end_with;
use crate::failure::{Failure, Outcome};

/// Run the edge agent of a location
///
/// The edge runs until it receives SIGTERM or SIGINT, or a newer edge of the same location replaces
/// it. It prints one line on stdout for each change of connection or ownership.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Location ID
    #[arg(env = "QUORATE_EDGE")]
    pub(crate) location: String,
    /// Directory for the edge's durable state, module logs and log copy
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: PathBuf,
    /// File with the location's secret, from `quorate location create --secret-file`
    #[arg(long, value_name = "FILE")]
    secret_file: PathBuf,
    /// File with the cluster's CA certificates, from `quorate cert trust`
    #[arg(long, value_name = "FILE")]
    trust: PathBuf,
    /// Each node's ID and `edge.listen` address
    #[arg(long, value_name = "NODE=HOST:PORT,…", value_delimiter = ',', required = true, value_parser = node)]
    nodes: Vec<(NodeId, Endpoint)>,
    /// File that maps driver names to commands; without it, the edge runs no modules and only
    /// reports ownership
    #[arg(long, value_name = "FILE")]
    pub(crate) drivers: Option<PathBuf>,
    /// File with the location's guard key, from `quorate guard key`
    #[arg(long, value_name = "FILE")]
    guard_key: Option<PathBuf>,
    /// Serve location clients (`quorate client`) on this address, which is also advertised to them
    #[arg(long, value_name = "IP:PORT")]
    clients: Option<SocketAddr>,
    /// Serve browser panels over HTTPS on this address
    #[arg(long, value_name = "IP:PORT", requires_all = ["clients", "https_certificate"])]
    https: Option<SocketAddr>,
    /// PEM file with a certificate chain that the panels trust, and its key
    #[arg(long, value_name = "FILE", requires = "https")]
    https_certificate: Option<PathBuf>,
    /// Keep a snapshot and this many MiB of the newest log; 0 disables the copy
    #[arg(long, value_name = "MIB", default_value_t = 1024)]
    log_mib: u32,
    /// Limit the log transfer to this many KiB per second
    #[arg(long, value_name = "KIB", default_value = "4096")]
    log_kib_per_second: NonZeroU32,
    /// Exit with 0 when a newer edge replaces this one, so that a service manager does not restart it
    #[arg(long)]
    stay_replaced: bool,
    /// Exit when the process with this ID exits
    #[arg(long, value_name = "PID", hide = true)]
    with_parent: Option<u32>,
}

impl Args {
    /// The files that the edge reads, each with its flag.
    pub(crate) fn files(&self) -> Vec<(&'static str, &PathBuf)> {
        let all = [
            ("--secret-file", Some(&self.secret_file)),
            ("--trust", Some(&self.trust)),
            ("--drivers", self.drivers.as_ref()),
            ("--guard-key", self.guard_key.as_ref()),
            ("--https-certificate", self.https_certificate.as_ref()),
        ];
        all.into_iter().filter_map(|(flag, path)| Some((flag, path?))).collect()
    }

    /// The flags that name no path.
    pub(crate) fn other_flags(&self) -> Vec<String> {
        let nodes: Vec<_> = self.nodes.iter().map(|(node, at)| format!("{node}={at}")).collect();
        let mut flags = vec![
            format!("--nodes {}", nodes.join(",")),
            format!("--log-mib {}", self.log_mib),
            format!("--log-kib-per-second {}", self.log_kib_per_second),
        ];
        flags.extend(self.clients.map(|at| format!("--clients {at}")));
        flags.extend(self.https.map(|at| format!("--https {at}")));
        flags
    }
}

pub(crate) fn node(text: &str) -> Result<(NodeId, Endpoint), String> {
    let (node, address) =
        text.split_once('=').ok_or("expected NODE=HOST:PORT, such as 0=10.0.0.1:7500")?;
    let node = node.parse().map_err(|_| format!("invalid node ID {node:?}"))?;
    let address = address.parse().map_err(|why| format!("{address:?}: {why}"))?;
    Ok((NodeId(node), address))
}

pub(crate) fn run(args: &Args) -> Outcome {
    let location = parse_id("location ID", &args.location)?;
    let stop = Arc::new(AtomicBool::new(false));
    stop_on_signals(&stop)?;
    end_with(args.with_parent)?;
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
        let _ = writeln!(std::io::stdout(), "{}", escape::text(text));
    };
    let nodes = args.nodes.clone();
    let ended = match args.https.zip(args.https_certificate.as_deref()) {
        Some((address, certificate)) => {
            run_edge_with_https(&options, nodes, address, certificate, &mut tell)
        }
        None => run_plain_edge(&options, nodes, &mut tell),
    };
    match ended {
        Err(error) if args.stay_replaced && error.kind() == ErrorKind::AlreadyExists => {
            tell(&error.to_string());
        }
        ended => ended.map_err(Failure::failed)?,
    }
    Ok(EXIT_DONE)
}

/// Parses an ID given on the command line. `what` names it in the error.
pub(crate) fn parse_id(what: &str, text: &str) -> Result<RecordId, Failure> {
    RecordId::new(text).filter(is_id).ok_or_else(|| {
        let rule = "use 1 to 32 lowercase letters, digits, `-`, `_` or `.`";
        Failure::usage(format!("invalid {what} {}: {rule}", escape::quoted(text)))
    })
}
