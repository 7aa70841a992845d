//! The command line of a gateway.

use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;

use clap::{Command, CommandFactory, Parser, Subcommand};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use super::gateway::cannot_start;
use super::quickfix::{Conversion, convert};
use super::roster::Roster;
use super::summary::summary;
use super::tls::read_certificate;
use super::watch::{Edition, Watcher};
use super::{Gateway, GatewayConfig, GatewayError, wall_time};
use quorate_admin::telemetry::event_sink::Severity;
use quorate_admin::terminal::journal_prefix;
use quorate_base::text::escape;
use quorate_base::types::NodeId;
use quorate_machine::fix::Application;
use quorate_machine::fix::file::read;

const SUBCOMMAND: &str = "fix-gateway";

/// Whether the program has called [`gateway_main`]. It is global because clap builds the help
/// without arguments.
static IS_OFFERED: AtomicBool = AtomicBool::new(false);

/// Accept or dial FIX sessions, and print the listening addresses
#[derive(Parser, Debug)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct GatewayArgs {
    /// Gateway file, which names the cluster, the dictionary and the counterparties
    #[arg(long, value_name = "FILE", required = true)]
    config: Option<PathBuf>,
    /// IP address and TCP port for counterparties, unless the gateway dials them all
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<SocketAddr>,
    /// Serve /metrics and /health over HTTP on this IP address and port
    #[arg(long, value_name = "ADDRESS")]
    metrics: Option<SocketAddr>,
    /// Read outbound messages from this node while it is up
    #[arg(long, value_name = "ID")]
    node: Option<u16>,
    /// Sleep while idle (shared), or poll on a CPU that the gateway has to itself (dedicated)
    #[arg(long, value_name = "KIND", default_value = "shared", value_parser = ["shared", "dedicated"])]
    placement: String,
    #[command(subcommand)]
    tool: Option<Tool>,
}

#[derive(Subcommand, Debug)]
enum Tool {
    /// Check a gateway file and the files that it names, and print each counterparty's next periods
    Check {
        /// Gateway file
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
    },
    /// Print a gateway file for the sessions in a QuickFIX settings file
    Convert {
        /// Settings of QuickFIX, QuickFIX/J or QuickFIX/Go
        #[arg(value_name = "FILE")]
        settings: PathBuf,
    },
}

impl Tool {
    fn run(&self) -> Result<(), GatewayError> {
        let (text, prefix, remarks) = match self {
            Self::Check { config } => {
                let roster = Roster::new(GatewayConfig::load(config)?, None)?;
                read_certificate(&roster.config).map_err(|why| GatewayError::new("TLS", why))?;
                let mut lines = summary(&roster, wall_time());
                lines.push(format!("{} is valid\n", escape::path(config)));
                (lines.join("\n"), "warning", roster.config.warnings())
            }
            Self::Convert { settings } => {
                let text = read(settings, quorate_base::text::read_to_string)?;
                let Conversion { file, notes } =
                    convert(&text).map_err(|why| GatewayError::new(escape::path(settings), why))?;
                (file, "note", notes.into_iter().collect())
            }
        };
        for remark in remarks {
            let _ = writeln!(std::io::stderr(), "{prefix}: {}", escape::text(&remark));
        }
        let mut stdout = std::io::stdout();
        let written = stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush());
        written.map_err(|why| GatewayError::new("cannot write to stdout", why))
    }
}

impl GatewayArgs {
    /// Runs a gateway for the service `A` until SIGINT or SIGTERM. It reloads the gateway file on
    /// SIGHUP, and when the file has changed. The subcommands `check` and `convert` return at once.
    ///
    /// # Errors
    /// The gateway cannot start, or a subcommand has failed.
    pub fn run<A: Application>(&self) -> Result<(), GatewayError> {
        if let Some(tool) = &self.tool {
            return tool.run();
        }
        let path =
            self.config.as_ref().ok_or_else(|| GatewayError::new("--config", "it is missing"))?;
        let (stop, hangup) = (Arc::<AtomicBool>::default(), Arc::<AtomicBool>::default());
        signal_hook::flag::register(SIGHUP, Arc::clone(&hangup)).map_err(cannot_start)?;
        quorate_io::process::host_process::allow_process_tuning();
        let (current, mut config) = Edition::load(path)?;
        (config.metrics, config.node) = (self.metrics, self.node.map(NodeId));
        let mut gateway = Gateway::new::<A>(self.listen, config)?;
        gateway.set_dedicated(self.placement == "dedicated");
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register(signal, Arc::clone(&stop)).map_err(cannot_start)?;
        }
        for address in
            self.listen.map(|_| gateway.address()).into_iter().chain(gateway.metrics_address())
        {
            // A gateway also works with a closed stdout.
            let _ = writeln!(std::io::stdout(), "{address}");
        }
        let watcher = Watcher { path, gateway: gateway.handle(), current };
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
