//! The command line of a gateway.

use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;

use clap::{Command, CommandFactory, Parser};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use super::listener::cannot_start;
use super::watch::{Edition, Watcher};
use super::{Gateway, GatewayError};
use crate::telemetry::event_sink::Severity;
use crate::terminal::journal_prefix;
use quorate_base::types::NodeId;
use quorate_machine::fix::Application;

const SUBCOMMAND: &str = "fix-gateway";

/// Whether the program has called [`gateway_main`]. It is global because clap builds the help
/// without arguments.
static IS_OFFERED: AtomicBool = AtomicBool::new(false);

/// Accept FIX sessions, and print the listening addresses
#[derive(Parser, Debug)]
pub struct GatewayArgs {
    /// Gateway file, which names the cluster, the dictionary and the counterparties
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// IP address and TCP port for counterparties
    #[arg(long, value_name = "ADDRESS")]
    listen: SocketAddr,
    /// Serve /metrics over HTTP on this IP address and port
    #[arg(long, value_name = "ADDRESS")]
    metrics: Option<SocketAddr>,
    /// Read outbound messages from this node while it is up
    #[arg(long, value_name = "ID")]
    node: Option<u16>,
}

impl GatewayArgs {
    /// Runs a gateway for the service `A` until SIGINT or SIGTERM. It reloads the gateway file on
    /// SIGHUP, and when the file has changed.
    ///
    /// # Errors
    /// The gateway cannot start.
    pub fn run<A: Application>(&self) -> Result<(), GatewayError> {
        let (stop, hangup) = (Arc::<AtomicBool>::default(), Arc::<AtomicBool>::default());
        signal_hook::flag::register(SIGHUP, Arc::clone(&hangup)).map_err(cannot_start)?;
        let (current, mut config) = Edition::load(&self.config)?;
        (config.metrics, config.node) = (self.metrics, self.node.map(NodeId));
        let gateway = Gateway::bind::<A>(self.listen, config)?;
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register(signal, Arc::clone(&stop)).map_err(cannot_start)?;
        }
        for address in [gateway.address()].into_iter().chain(gateway.metrics_address()) {
            // A gateway also works with a closed stdout.
            let _ = writeln!(std::io::stdout(), "{address}");
        }
        let watcher = Watcher { path: &self.config, gateway: gateway.handle(), current };
        thread::scope(|scope| {
            let thread = thread::Builder::new().name("fix-watch".to_owned());
            thread.spawn_scoped(scope, || watcher.run(&hangup, &stop)).map_err(cannot_start)?;
            let served = gateway.run(&stop);
            stop.store(true, Relaxed);
            served
        })
    }
}

/// Runs a gateway if the program's first argument is `fix-gateway`, and returns its exit code.
/// Otherwise, a later call of `quorate::main` lists that subcommand in its help.
#[must_use]
pub fn gateway_main<A: Application>() -> Option<ExitCode> {
    IS_OFFERED.store(true, Relaxed);
    std::env::args_os().nth(1).filter(|first| first == SUBCOMMAND)?;
    let Err(error) = GatewayArgs::parse_from(std::env::args_os().skip(1)).run::<A>() else {
        return Some(ExitCode::SUCCESS);
    };
    let _ = writeln!(std::io::stderr(), "{}error: {error}", journal_prefix(Severity::Error));
    Some(ExitCode::FAILURE)
}

/// The subcommand for help, completions and manual pages, if the program has it.
pub fn offered_subcommand() -> Option<Command> {
    IS_OFFERED.load(Relaxed).then(|| GatewayArgs::command().name(SUBCOMMAND))
}
