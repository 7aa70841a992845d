//! `quorate config`: validates a configuration, shows it, or describes all keys.

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::SystemTime;

use serde_json::json;

use quorate::error::{EXIT_DONE, EXIT_FINDINGS, EXIT_USAGE};
use quorate::runtime::config::{
    ConfigErrors, Rule, Settings, reference_json, reference_markdown, settings_json, settings_toml,
};
use quorate::runtime::subscription::capacity::Capacity;
use quorate::runtime::terminal::{complain, with_stdout};
use quorate::runtime::{ClientConfig, Credentials, read_keys};
use quorate::stream::keys::KeyKind;

use crate::cli::failure::{Outcome, print_line};
use crate::cli::flags::ConfigFlags;

/// Check or show a configuration, or describe all keys
#[derive(clap::Subcommand)]
pub(crate) enum Args {
    /// Validate a configuration, its key file and its certificate
    ///
    /// Prints each error with its line and key, and exits with 1 if there is one.
    Check(FileArgs),
    /// Print the effective value of every key, and its origin
    Show(FileArgs),
    /// Print a client file: the group's id and addresses
    ///
    /// The file expects the output of `key clients` beside it as client.key, readable only by its
    /// owner. With output.tls, subscribers also need the output of `cert trust` as trust.pem.
    Client(ConfigFlags),
    /// Describe every key, with its values and default
    Reference {
        /// Print one JSON object per key
        #[arg(long)]
        json: bool,
    },
}

#[derive(clap::Args)]
pub(crate) struct FileArgs {
    /// Configuration file; same as --config
    #[arg(conflicts_with = "config")]
    file: Option<PathBuf>,
    #[command(flatten)]
    config: ConfigFlags,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &Args) -> Outcome {
    match args {
        Args::Check(args) => Ok(check(args)),
        Args::Show(args) => show(args),
        Args::Client(config) => {
            let settings = config.settings()?;
            let key_file = settings.keys.file.as_ref().map(|_| "client.key");
            Ok(print_line(ClientConfig::of(&settings).to_toml(key_file).trim_end()))
        }
        Args::Reference { json } => Ok(with_stdout(|out| reference(out, *json))),
    }
}

fn check(args: &FileArgs) -> u8 {
    let result = args.config.load(args.file.as_deref());
    let unreadable = |errors: &ConfigErrors| {
        let host = |rule: &Rule| matches!(rule, Rule::Readable { .. } | Rule::NoFile { .. });
        errors.0.iter().any(|error| host(&error.rule))
    };
    let code = match &result {
        Ok(settings) => match keys(settings) {
            Ok(()) => EXIT_DONE,
            Err(error) => {
                complain(&error);
                return with_stdout(|out| {
                    if args.json {
                        writeln!(out, "{}", json!({ "good": false, "errors": [error] }))?;
                    }
                    Ok(EXIT_FINDINGS)
                });
            }
        },
        Err(errors) if unreadable(errors) => EXIT_USAGE,
        Err(_) => EXIT_FINDINGS,
    };
    let shortage =
        result.as_ref().ok().and_then(|settings| Capacity::expected(settings)?.shortage());
    with_stdout(|out| {
        match &result {
            Ok(_) if args.json => {
                let mut report = json!({ "good": true, "errors": [] });
                if let Some(text) = &shortage {
                    report["warnings"] = json!([text]);
                }
                writeln!(out, "{report}")?;
            }
            Ok(settings) => {
                good(out, settings)?;
                if let Some(text) = &shortage {
                    writeln!(out, "warning: {text}")?;
                }
            }
            Err(errors) if args.json => {
                let errors: Vec<_> = errors.0.iter().map(ToString::to_string).collect();
                writeln!(out, "{}", json!({ "good": false, "errors": errors }))?;
            }
            Err(errors) => writeln!(out, "{errors}")?,
        }
        Ok(code)
    })
}

fn good(out: &mut dyn Write, settings: &Settings) -> io::Result<()> {
    writeln!(
        out,
        "good: node {} ({}) of {} in group {:016x}, service {}, {}",
        settings.node.id,
        settings.own().name,
        settings.members.len(),
        settings.group.id.0,
        settings.group.service.name(),
        settings.transport.kind.name(),
    )?;
    match &settings.keys.file {
        Some(path) => {
            writeln!(out, "datagrams are authenticated with the keys in {}", path.display())?;
        }
        None => {
            writeln!(
                out,
                "datagrams are not authenticated: anyone on the network can pose as a node"
            )?;
        }
    }
    match &settings.keys.certificate {
        Some(path) => {
            writeln!(out, "connections use TLS with the certificate in {}", path.display())
        }
        None => writeln!(out, "connections are not encrypted: anyone on the network can read them"),
    }
}

/// Validates the key file and the certificate, if they are configured.
fn keys(settings: &Settings) -> Result<(), String> {
    if let Some(path) = &settings.keys.file {
        read_keys(path, &KeyKind::ALL).map_err(|error| error.to_string())?;
    }
    let credentials = Credentials::configured(settings).map_err(|error| error.to_string())?;
    if let Some((credentials, path)) = credentials.zip(settings.keys.certificate.as_ref()) {
        let checked = credentials.check(SystemTime::now());
        checked.map_err(|why| format!("certificate {}: {why}", path.display()))?;
    }
    Ok(())
}

fn show(args: &FileArgs) -> Outcome {
    let settings = args.config.load(args.file.as_deref())?;
    Ok(with_stdout(|out| {
        if args.json {
            writeln!(out, "{}", settings_json(&settings))?;
        } else {
            write!(out, "{}", settings_toml(&settings))?;
        }
        Ok(EXIT_DONE)
    }))
}

fn reference(out: &mut dyn Write, json: bool) -> io::Result<u8> {
    if json {
        for key in reference_json() {
            writeln!(out, "{key}")?;
        }
    } else {
        write!(out, "{}", reference_markdown())?;
    }
    Ok(EXIT_DONE)
}
