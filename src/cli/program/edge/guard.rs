//! `quorate guard`: runs and queries fencing guards, and creates their keys.

use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use quorate_admin::terminal::{complain, with_stdout};
use quorate_base::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS};
use quorate_data::host::signals::stop_on_signals;
use quorate_edge::guard::{GuardKey, GuardOptions, ask_guard, draw_guard_key, run_guard};
use quorate_handoff::{GuardAnswer, GuardQuestion, Token};
use quorate_sdk::config::units;

use super::agent::parse_id;
use crate::cluster::node::end_with;
use crate::failure::{Failure, Outcome};

/// Run or query a fencing guard, which protects a device from a stale owner
#[derive(clap::Subcommand)]
pub(crate) enum Args {
    /// Run a guard, which records the highest token it has seen and rejects lower ones
    Run(RunArgs),
    /// Check a fencing token with guards
    ///
    /// Exit code 0 means that all guards accept the token, 1 that one rejects it, and 3 that one
    /// does not respond. Modules started by Quorate need no arguments: their environment supplies
    /// them.
    Ask(AskArgs),
    /// Generate the cluster's guard key, or derive a location's key from it
    Key(KeyArgs),
}

#[derive(clap::Args)]
pub(crate) struct RunArgs {
    /// Address to listen on; list it in the location's `--guards`
    #[arg(long, value_name = "IP:PORT")]
    listen: SocketAddr,
    /// File that stores the highest token across restarts
    #[arg(long, value_name = "FILE")]
    state: PathBuf,
    /// File with the location's guard key
    #[arg(long, value_name = "FILE")]
    key_file: PathBuf,
    /// Exit when the process with this ID exits
    #[arg(long, value_name = "PID", hide = true)]
    with_parent: Option<u32>,
}

#[derive(clap::Args)]
pub(crate) struct AskArgs {
    /// Addresses of the guards to ask
    #[arg(value_name = "IP:PORT", env = "MODULE_GUARDS", value_delimiter = ',', required = true)]
    guards: Vec<SocketAddr>,
    /// Token to check, as EPOCH.CLAIM.INCARNATION
    #[arg(long, value_name = "TOKEN", conflicts_with = "token_file")]
    token: Option<Token>,
    /// Read the token from this file
    #[arg(long, value_name = "FILE", env = "MODULE_TOKEN_FILE")]
    token_file: Option<PathBuf>,
    /// File with the location's guard key
    #[arg(long, value_name = "FILE", env = "MODULE_GUARD_KEY")]
    key_file: PathBuf,
    /// Timeout for each guard, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 2000,
          value_parser = units::within(units::milliseconds, 1..=60_000))]
    wait_ms: u64,
}

#[derive(clap::Args)]
pub(crate) struct KeyArgs {
    /// File to write; it must not exist
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
    /// Derive the key of this location
    #[arg(long, value_name = "ID", requires = "of")]
    location: Option<String>,
    /// File with the cluster's guard key to derive from
    #[arg(long, value_name = "FILE", requires = "location")]
    of: Option<PathBuf>,
}

pub(crate) fn run(args: &Args) -> Outcome {
    match args {
        Args::Run(args) => serve(args),
        Args::Ask(args) => ask(args),
        Args::Key(args) => key(args),
    }
}

fn serve(args: &RunArgs) -> Outcome {
    let stop = Arc::new(AtomicBool::new(false));
    stop_on_signals(&stop)?;
    end_with(args.with_parent)?;
    let key = GuardKey::read(&args.key_file).map_err(Failure::usage)?;
    if key.location().is_none() {
        let why = "this is the cluster's guard key; derive the location's key with `quorate guard \
             key --of FILE --location ID`";
        return Err(Failure::usage(why));
    }
    let options = GuardOptions { listen: args.listen, state: args.state.clone(), key, stop };
    let tell = |text: &str| {
        // Nobody may listen any more: the guard goes on.
        let _ = writeln!(std::io::stdout(), "{text}");
    };
    run_guard(&options, &tell).map_err(Failure::failed)?;
    Ok(EXIT_DONE)
}

fn ask(args: &AskArgs) -> Outcome {
    let token = match (&args.token, &args.token_file) {
        (Some(token), _) => *token,
        (None, Some(file)) => {
            let named = |why: &dyn core::fmt::Display| format!("{}: {why}", file.display());
            let text = std::fs::read_to_string(file);
            // Without it the location is not this side's any more.
            let text = text.map_err(|error| Failure::refused(named(&error)))?;
            text.trim_end().parse().map_err(|why: &str| Failure::usage(named(&why)))?
        }
        (None, None) => {
            return Err(Failure::usage("no token given; pass --token or --token-file"));
        }
    };
    let key = GuardKey::read(&args.key_file).map_err(Failure::usage)?;
    let patience = Duration::from_millis(args.wait_ms);
    let mut code = EXIT_DONE;
    for guard in &args.guards {
        match ask_guard(*guard, &key, GuardQuestion::Act(token), patience) {
            Ok(GuardAnswer::Passes) => {}
            Ok(GuardAnswer::Refused(refusal)) => {
                let (seen, silent) = (refusal.seen, refusal.silent_ns / 1_000_000);
                complain(&format!("{guard} rejected {token}: it saw {seen} {silent} ms ago"));
                return Ok(EXIT_FINDINGS);
            }
            Err(why) => {
                complain(&format!("{guard}: {why}"));
                code = EXIT_FAILURE;
            }
        }
    }
    Ok(code)
}

fn key(args: &KeyArgs) -> Outcome {
    let to = args.to.display();
    if args.to.exists() {
        return Err(Failure::refused(format!("{to} already exists; nothing was written")));
    }
    let (key, whose) = if let (Some(of), Some(location)) = (&args.of, &args.location) {
        let id = parse_id("location ID", location)?;
        let key = GuardKey::read(of).and_then(|key| key.of(id));
        let text = format!("the edge and guards of location {id:?}");
        (key.map_err(Failure::usage)?, text)
    } else {
        let key = draw_guard_key().map_err(Failure::failed)?;
        (key, "all nodes of the cluster (`edge.guard_key`)".into())
    };
    key.write(&args.to).map_err(Failure::failed)?;
    Ok(with_stdout(|out| {
        writeln!(out, "{to}: guard key for {whose}")?;
        Ok(EXIT_DONE)
    }))
}
