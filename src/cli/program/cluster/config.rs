//! `quorate config`: validates a configuration, shows it, or describes all keys.

use std::io::{self, Write};
use std::path::PathBuf;

use quorate_data::flags::ConfigFlags;
use quorate_data::program::{Program, is_custom};
use serde_json::json;

use quorate_admin::terminal::{complain, with_stdout};
use quorate_base::error::{EXIT_DONE, EXIT_FINDINGS, EXIT_USAGE};
use quorate_base::text::escape;
use quorate_sdk::config::{
    ConfigErrors, Rule, SERVICES, Settings, reference_json, reference_markdown, settings_json,
    settings_toml,
};
use quorate_sdk::security::key_file::read_keys;
use quorate_sdk::subscription::capacity::Capacity;

use super::config_files::{self, Findings};
use crate::failure::Outcome;

/// Check or show a configuration, or describe all keys
#[derive(clap::Subcommand)]
pub(crate) enum Args {
    /// Validate a configuration and the files that it names
    ///
    /// Prints each error with its line and key, and exits with 1 if there is one.
    Check(FileArgs),
    /// Print the effective value of every key, and its origin
    Show(FileArgs),
    /// Write all of a client's files, or print its client file
    ///
    /// The client file has the cluster's id and current members. --dir writes it as client.toml,
    /// with a credential or the shared client key, and the certificates that subscribers trust.
    Client(super::client_file::Args),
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

pub(crate) fn run(args: &Args, program: &dyn Program) -> Outcome {
    match args {
        Args::Check(args) => Ok(check(args, program)),
        Args::Show(args) => show(args, program),
        Args::Client(args) => super::client_file::run(args, program),
        Args::Reference { json } => Ok(with_stdout(|out| reference(out, *json))),
    }
}

fn check(args: &FileArgs, program: &dyn Program) -> u8 {
    let result = args.config.load(args.file.as_deref()).map(|it| program.name_service(it));
    let unreadable = |errors: &ConfigErrors| {
        let host = |rule: &Rule| matches!(rule, Rule::Readable { .. } | Rule::NoFile { .. });
        errors.0.iter().any(|error| host(&error.rule))
    };
    let Findings { mut errors, mut warnings } =
        result.as_ref().map(config_files::check).unwrap_or_default();
    if let Ok(settings) = &result
        && let Err(refusal) = settings.admit_service(program.codec(&settings.group).name())
    {
        let is_foreign = !is_custom() && is_plausible_service(settings);
        if is_foreign { &mut warnings } else { &mut errors }.push(refusal.to_string());
    }
    let code = match &result {
        Ok(_) if errors.is_empty() => EXIT_DONE,
        Ok(_) => {
            for error in &errors {
                complain(error);
            }
            return with_stdout(|out| {
                if args.json {
                    writeln!(out, "{}", json!({ "good": false, "errors": errors }))?;
                }
                Ok(EXIT_FINDINGS)
            });
        }
        Err(errors) if unreadable(errors) => EXIT_USAGE,
        Err(_) => EXIT_FINDINGS,
    };
    let shortage =
        result.as_ref().ok().and_then(|settings| Capacity::expected(settings)?.shortage());
    warnings.extend(shortage);
    with_stdout(|out| {
        match &result {
            Ok(_) if args.json => {
                let mut report = json!({ "good": true, "errors": [] });
                if !warnings.is_empty() {
                    report["warnings"] = json!(warnings);
                }
                writeln!(out, "{report}")?;
            }
            Ok(settings) => {
                good(out, settings)?;
                for text in &warnings {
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

/// Whether `group.service` can name the service of another program. The node's data decides. Without
/// data, only a near miss of a built-in name counts as a mistake.
fn is_plausible_service(settings: &Settings) -> bool {
    let name = settings.service_name();
    match quorate_data::node::local_node::stored_service(settings) {
        Some(owner) => owner == name,
        None => SERVICES.iter().all(|built_in| strsim::osa_distance(name, built_in) > 1),
    }
}

fn good(out: &mut dyn Write, settings: &Settings) -> io::Result<()> {
    writeln!(
        out,
        "good: node {} ({}) of {} in cluster {:016x}, service {}, {}",
        settings.node.id,
        settings.own().name,
        settings.members.len(),
        settings.group.id.0,
        escape::text(settings.service_name()),
        settings.transport.kind.name(),
    )?;
    match &settings.keys.file {
        Some(path) => {
            let mode = match read_keys(path, &[]).ok().and_then(|keys| keys.chosen_encryption()) {
                Some(true) => "encrypted and authenticated",
                Some(false) => "authenticated",
                None => "authenticated, and encrypted once the upgrade is finalized,",
            };
            writeln!(out, "datagrams are {mode} with the keys in {}", path.display())?;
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

fn show(args: &FileArgs, program: &dyn Program) -> Outcome {
    let settings = program.name_service(args.config.load(args.file.as_deref())?);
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
