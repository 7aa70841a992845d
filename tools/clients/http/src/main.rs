//! `quorate-http`: an HTTP gateway to a cluster's typed service. It stores nothing.
//!
//! | Module | Job |
//! |---|---|
//! | `server` | Accepts connections, and stops in order |
//! | `routes`, `call` | Turn a request into a checked call, and its result into a response |
//! | `tokens`, `directory`, `identity` | Find the identity of a caller, and hold what it uses |
//! | `sessions` | Applies numbered commands exactly once |
//! | `single` | Sends queries, and commands with an idempotency key |
//! | `load`, `readiness` | Notice an overload or an outage early |
//! | `streams` | Serves streams as server-sent events |
//! | `attempts`, `problem` | Decide what a failure means for the caller |
//! | `schemas` | Converts the service's messages |

#![forbid(unsafe_code)]

mod attempts;
mod body;
mod call;
mod directory;
mod gateway;
mod identity;
mod load;
mod metrics;
mod options;
mod problem;
mod readiness;
mod routes;
mod schemas;
mod server;
mod sessions;
mod single;
mod streams;
mod tokens;

use std::error::Error;
use std::fmt::Display;
use std::io::Write;
use std::process::ExitCode;
use std::sync::{Mutex, MutexGuard, PoisonError};

use clap::Parser;
use quorate_sdk::security::credential::Credential;

use self::options::{Command, TokenOptions};

/// Why the program cannot do what it was started for.
type Fatal = Box<dyn Error>;

fn main() -> ExitCode {
    let result = match Command::parse() {
        Command::Serve(options) => {
            options.exit_if_exposed();
            server::run(*options)
        }
        Command::Token(options) => print_token(&options),
    };
    if let Err(error) = &result {
        report("error", error);
    }
    ExitCode::from(u8::from(result.is_err()))
}

fn print_token(options: &TokenOptions) -> Result<(), Fatal> {
    let credential = Credential::load(&options.credential)?;
    let key = credential.http_token_key();
    let token =
        tokens::own::issue(credential.name(), &key, options.valid_for, options.streams_only);
    Ok(writeln!(std::io::stdout(), "{token}")?)
}

/// Writes a line to standard error. Unlike `eprintln!`, it does not panic if that is closed.
fn report(level: &str, text: impl Display) {
    let _ = writeln!(std::io::stderr(), "quorate-http: {level}: {text}");
}

/// Ignores poisoning, so that a panic in one request does not fail all later ones.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
