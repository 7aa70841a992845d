//! `quorate operator`: issues, lists and revokes the credentials for remote administration.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use quorate_base::error::EXIT_DONE;
use quorate_base::text::escape;
use quorate_host::config::Settings;
use quorate_io::disk::ownership::Owner;
use quorate_machine::service::IdentityName;
use quorate_runtime::admin::authorization::Role;
use quorate_runtime::admin::operator_file::OperatorFile;
use quorate_runtime::admin::operators::{Operator, OperatorList, hash};
use quorate_runtime::terminal::with_stdout;
use quorate_runtime::{Trust, draw_secret, write_secret};
use serde_json::json;

use crate::failure::{Failure, Outcome, print_line};
use crate::flags::{ConfigFlags, directory};

/// The most operators that `issue` adds to a list.
const OPERATORS_MAX: usize = 256;
const LIST_HEADING: &str = "# Quorate operators: name, role and the SHA-256 hash of the secret.";

/// Issue, list and revoke the credentials of operators
///
/// Operators use them with --remote and in the web console. These commands edit the file
/// access.operators, and need no running node. Copy that file to every node after a change; it takes
/// effect at once.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    config: ConfigFlags,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Add an operator, and write the credential to NAME.operator
    Issue(Issue),
    /// List the operators and their roles
    List {
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Remove an operator
    Revoke {
        /// The operator
        name: IdentityName,
    },
}

#[derive(clap::Args)]
struct Issue {
    /// Up to 31 lower-case letters, digits, dots, dashes and underscores
    name: IdentityName,
    /// What the operator may do: view, operate or unsafe
    #[arg(long)]
    role: Role,
    /// Write the credential to this directory
    #[arg(long, value_name = "DIRECTORY", default_value = ".", value_parser = directory())]
    dir: PathBuf,
    /// Replace the operator's credential and role
    #[arg(long)]
    replace: bool,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let settings = args.config.settings()?;
    let list = OperatorList::of(&settings);
    let path = list.path().ok_or_else(|| {
        Failure::usage("neither access.operators nor keys.file is set; set access.operators")
    })?;
    let changes = !matches!(args.action, Action::List { .. });
    let _lock = changes.then(|| lock_directory(path)).transpose()?;
    let mut operators = list.read().map_err(Failure::refused)?;
    let done = match &args.action {
        Action::List { json } => return Ok(print(&operators, *json)),
        Action::Issue(args) => issue(args, &settings, &mut operators)?,
        Action::Revoke { name } => {
            let at = operators.iter().position(|operator| operator.name == *name);
            operators.remove(at.ok_or_else(|| Failure::refused(format!("{name} is not listed")))?);
            format!("revoked {name}")
        }
    };
    let line = |Operator { name, role, hash }: &Operator| format!("{name} {role} {hash}\n");
    let lines: Vec<_> = operators.iter().map(line).collect();
    let (owner, fresh) = (Owner::of_node(&settings.node.data_dir), path.with_extension("new"));
    owner
        .replace(&fresh, path, 0o600, format!("{LIST_HEADING}\n{}", lines.concat()).as_bytes())
        .map_err(|error| Failure::file(path, error))?;
    Ok(print_line(format_args!("{done}; copy {} to every other node", escape::path(path))))
}

/// Keeps a concurrent command from undoing this one's change.
fn lock_directory(list: &Path) -> Result<File, Failure> {
    let parent = list.parent().filter(|parent| !parent.as_os_str().is_empty());
    let parent = parent.unwrap_or(Path::new("."));
    let file = File::open(parent).map_err(|error| Failure::file(parent, error))?;
    match file.try_lock() {
        Err(fs::TryLockError::WouldBlock) => {
            Err(Failure::refused(format!("{} is locked; try again", escape::path(parent))))
        }
        // Some network file systems cannot lock a directory.
        _ => Ok(file),
    }
}

/// Writes the credential file, and adds its operator to `operators`.
fn issue(
    args: &Issue,
    settings: &Settings,
    operators: &mut Vec<Operator>,
) -> Result<String, Failure> {
    let Issue { name, role, .. } = *args;
    let path = args.dir.join(format!("{name}.operator"));
    if !args.replace && operators.iter().any(|operator| operator.name == name) {
        return Err(Failure::refused(format!("{name} already has a credential; use --replace")));
    }
    if !args.replace && path.exists() {
        return Err(Failure::refused(format!("{} exists; use --replace", escape::path(&path))));
    }
    operators.retain(|operator| operator.name != name);
    if operators.len() >= OPERATORS_MAX {
        return Err(Failure::refused(format!("the limit of {OPERATORS_MAX} operators is reached")));
    }
    let certificate = settings.keys.certificate.as_ref();
    let trust = certificate.map(|own| Trust::text_with_members(own, settings)).transpose();
    let trust = trust.map_err(Failure::refused)?.unwrap_or_default();
    let secret = hex::encode(draw_secret().map_err(Failure::failed)?);
    let operator = Operator { name, role, hash: hash(&secret) };
    fs::create_dir_all(&args.dir).map_err(|error| Failure::file(&args.dir, error))?;
    write_secret(&path, &OperatorFile::text(&operator, &secret, &trust))
        .map_err(Failure::failed)?;
    operators.push(operator);
    Ok(format!("issued {name} with the role {role}: {}", escape::path(&path)))
}

fn print(operators: &[Operator], as_json: bool) -> u8 {
    let rows = operators.iter().map(|one| (one.name.as_str(), one.role.to_string()));
    if as_json {
        let rows: Vec<_> = rows.map(|(name, role)| json!({"name": name, "role": role})).collect();
        return print_line(json!({"operators": rows}));
    }
    let width = rows.clone().map(|(name, _)| name.len()).fold("NAME".len(), usize::max);
    with_stdout(|out| {
        writeln!(out, "{:width$}  ROLE", "NAME")?;
        for (name, role) in rows {
            writeln!(out, "{name:width$}  {role}")?;
        }
        Ok(EXIT_DONE)
    })
}
