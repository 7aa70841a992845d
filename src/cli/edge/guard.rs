//! `quorate guard …`: what stands before a device and lets only the side pass that is in charge, and how it is asked.

use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use quorate::edge::{GuardAnswer, GuardQuestion, Token};
use quorate::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS, EXIT_USAGE};
use quorate::frame::locations::{RecordId, is_id};
use quorate::runtime::terminal::{complain, with_stdout};
use quorate::runtime::{GuardKey, GuardOptions, ask_guard, draw_guard_key, run_guard};

use crate::cli::cluster::node::{end_with, stop_on_signals};

/// Stands before the devices of a location, and lets only the side pass that is in charge of it
#[derive(clap::Subcommand)]
pub(crate) enum Args {
    /// Runs a guard until it gets SIGTERM or SIGINT: it remembers the highest token that came, and refuses lower ones
    Run(RunArgs),
    /// Asks guards whether a token may pass; exit code 0: all say yes, 1: one refuses, 3: one does not answer
    ///
    /// Modules that Quorate runs need no flags: their environment says what to ask, and whom.
    Ask(AskArgs),
    /// Writes a file with a key: of all locations, for the nodes of a group; or, made of that, of one, for its edge and guards
    Key(KeyArgs),
}

#[derive(clap::Args)]
pub(crate) struct RunArgs {
    /// Where it is asked; the location names it in `--guards`
    #[arg(long, value_name = "IP:PORT")]
    listen: SocketAddr,
    /// File for what it must not forget
    #[arg(long, value_name = "FILE")]
    state: PathBuf,
    /// File with the key of its location
    #[arg(long, value_name = "FILE")]
    key_file: PathBuf,
    /// Ends when this process ends: for programs that start guards
    #[arg(long, value_name = "PID", hide = true)]
    with_parent: Option<u32>,
}

#[derive(clap::Args)]
pub(crate) struct AskArgs {
    /// The guards
    #[arg(value_name = "IP:PORT", env = "MODULE_GUARDS", value_delimiter = ',', required = true)]
    guards: Vec<SocketAddr>,
    /// The token
    #[arg(long, value_name = "TOKEN", conflicts_with = "token_file")]
    token: Option<Token>,
    /// File with the token that holds now
    #[arg(long, value_name = "FILE", env = "MODULE_TOKEN_FILE")]
    token_file: Option<PathBuf>,
    /// File with the key of the location
    #[arg(long, value_name = "FILE", env = "MODULE_GUARD_KEY")]
    key_file: PathBuf,
    /// How long to wait for an answer, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 2000,
          value_parser = clap::value_parser!(u64).range(1..=60_000))]
    wait_ms: u64,
}

#[derive(clap::Args)]
pub(crate) struct KeyArgs {
    /// File to write; it must not exist
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
    /// The location whose key it is to be
    #[arg(long, value_name = "ID", requires = "of")]
    location: Option<String>,
    /// File with the key of all locations
    #[arg(long, value_name = "FILE", requires = "location")]
    of: Option<PathBuf>,
}

pub(crate) fn run(args: &Args) -> u8 {
    let done = match args {
        Args::Run(args) => serve(args),
        Args::Ask(args) => ask(args),
        Args::Key(args) => key(args),
    };
    done.unwrap_or_else(|(code, why)| {
        complain(&why);
        code
    })
}

/// An exit code, and why.
type Failure = (u8, String);

fn serve(args: &RunArgs) -> Result<u8, Failure> {
    let stop = Arc::new(AtomicBool::new(false));
    if let Err(code) = stop_on_signals(&stop).and_then(|()| end_with(args.with_parent)) {
        return Ok(code);
    }
    let key = GuardKey::read(&args.key_file).map_err(|why| (EXIT_USAGE, why))?;
    if key.location().is_none() {
        let why = "this key is of all locations: a guard has that of its own (`quorate guard key`)";
        return Err((EXIT_USAGE, why.into()));
    }
    let options = GuardOptions { listen: args.listen, state: args.state.clone(), key, stop };
    let tell = |text: &str| {
        // Nobody may listen any more: the guard goes on.
        let _ = writeln!(std::io::stdout(), "{text}");
    };
    run_guard(&options, &tell).map_err(|why| (EXIT_FAILURE, why))?;
    Ok(EXIT_DONE)
}

fn ask(args: &AskArgs) -> Result<u8, Failure> {
    let token = match (&args.token, &args.token_file) {
        (Some(token), _) => *token,
        (None, Some(file)) => {
            let named = |why: &dyn core::fmt::Display| format!("{}: {why}", file.display());
            let text = std::fs::read_to_string(file);
            // Without it the location is not this side's any more.
            let text = text.map_err(|error| (EXIT_FINDINGS, named(&error)))?;
            text.trim_end().parse().map_err(|why: &str| (EXIT_USAGE, named(&why)))?
        }
        (None, None) => return Err((EXIT_USAGE, "which token? See --token".into())),
    };
    let key = GuardKey::read(&args.key_file).map_err(|why| (EXIT_USAGE, why))?;
    let patience = Duration::from_millis(args.wait_ms);
    let mut code = EXIT_DONE;
    for guard in &args.guards {
        match ask_guard(*guard, &key, GuardQuestion::Act(token), patience) {
            Ok(GuardAnswer::Passes) => {}
            Ok(GuardAnswer::Refused(refusal)) => {
                let (seen, silent) = (refusal.seen, refusal.silent_ns / 1_000_000);
                complain(&format!("{guard} refuses {token}: it has seen {seen}, {silent} ms ago"));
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

fn key(args: &KeyArgs) -> Result<u8, Failure> {
    let to = args.to.display();
    if args.to.exists() {
        return Err((EXIT_FINDINGS, format!("{to}: exists already; nothing was written")));
    }
    let (key, whose) = if let (Some(of), Some(location)) = (&args.of, &args.location) {
        let id = RecordId::new(location).filter(is_id);
        let id = id.ok_or_else(|| (EXIT_USAGE, format!("{location:?} is no id of a location")))?;
        let key = GuardKey::read(of).and_then(|key| key.of(id));
        let text = format!("the edge of location {id:?}, and its guards");
        (key.map_err(|why| (EXIT_USAGE, why))?, text)
    } else {
        let key = draw_guard_key().map_err(|error| (EXIT_FAILURE, error.to_string()))?;
        (key, "all nodes of the group (`edge.guard_key`)".into())
    };
    key.write(&args.to).map_err(|why| (EXIT_FAILURE, why))?;
    Ok(with_stdout(|out| {
        writeln!(out, "{to}: for {whose}")?;
        Ok(EXIT_DONE)
    }))
}
