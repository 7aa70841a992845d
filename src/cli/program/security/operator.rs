//! `quorate operator`: issues, lists and revokes the credentials for remote administration.

use std::fmt::Display;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_admin::authorization::Role;
use quorate_admin::operator_file::OperatorFile;
use quorate_admin::operators::{
    LIST_BYTES_MAX, Lacking, Operator, OperatorList, Roster, Spread, hash,
};
use quorate_admin::peers;
use quorate_admin::protocol::{Request, Route};
use quorate_admin::terminal::table::print_table;
use quorate_admin::terminal::with_stdout;
use quorate_base::error::EXIT_DONE;
use quorate_base::text::escape;
use quorate_data::flags::{ConfigFlags, directory};
use quorate_data::node::admin::Admin;
use quorate_io::disk::ownership::Owner;
use quorate_machine::service::IdentityName;
use quorate_runtime::node::recovery::stored_members::stored_members;
use quorate_sdk::config::Settings;
use quorate_sdk::security::key_file::behind_links;
use quorate_sdk::security::key_file::{draw_secret, write_secret};
use serde_json::json;

use crate::destination::check_writable;
use crate::failure::{Failure, Outcome, print_line};

/// The most operators that `issue` adds to a list.
const OPERATORS_MAX: usize = 256;
/// More than one operator's line and fingerprint take in the list.
const ENTRY_BYTES_MAX: usize = 160;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a command waits for the running members to confirm a change.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(15);

/// Issue, list and revoke the credentials of operators
///
/// Operators use them with --remote and in the web console. These commands edit the file
/// access.operators on any node's host. The node passes each change to the other members, even without
/// a quorum.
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
    ///
    /// Exits with 1 if a member lacks the revocation, and so may still admit the operator.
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
    let (name, issued) = match &args.action {
        Action::List { json } => {
            return Ok(print(list.read().map_err(Failure::refused)?.operators(), *json));
        }
        Action::Issue(args) => (args.name, Some(args)),
        Action::Revoke { name } => (*name, None),
    };
    let path = &behind_links(path);
    let lock = lock_directory(path)?;
    let mut roster = list.read().map_err(Failure::refused)?;
    let find = |roster: &Roster| roster.operators().iter().find(|it| it.name == name).cloned();
    let done = if let Some(args) = issued {
        // The credential file is replaced first, and the old one would be lost with the list unchanged.
        check_writable(&path.with_file_name(".")).map_err(|error| Failure::file(path, error))?;
        issue(args, &settings, &mut roster)?
    } else {
        if find(&roster).is_none() {
            drop(lock);
            let (outcome, _) = spread(&settings, path);
            let failure = Failure::refused(format!("{name} is not listed"));
            return Err(failure.hint(format!("as for the last change, {outcome}")));
        }
        roster.set(name, None);
        format!("revoked {name}")
    };
    let (owner, fresh) = (Owner::of_node(&settings.node.data_dir), path.with_extension("new"));
    let written = owner.replace(&fresh, path, 0o600, roster.text().as_bytes());
    written.map_err(|error| Failure::file(path, error))?;
    drop(lock);
    let (outcome, is_lacking) = spread(&settings, path);
    if find(&list.read().map_err(Failure::refused)?) != find(&roster) {
        return Err(Failure::refused(format!(
            "another member has changed {name} at the same time; check `quorate operator list`, and \
             repeat the command"
        )));
    }
    if is_lacking && issued.is_none() {
        let advice = format!("until then, a node that lacks the change may admit {name}");
        return Err(Failure::refused(format!("{done}, but not everywhere: {outcome}")).hint(advice));
    }
    Ok(print_line(format_args!("{done}; {outcome}")))
}

/// Has the node pass the list to the members, and says how far it has come. The flag is set if a
/// member may lack the list.
fn spread(settings: &Settings, path: &Path) -> (String, bool) {
    let copy = |why: &dyn Display| {
        let advice = format!(
            "copy {} to every other node, because {}",
            escape::path(path),
            escape::text(&why.to_string())
        );
        (advice, has_other_members(settings))
    };
    let begin = Instant::now();
    let lacking = loop {
        let node = Admin(&settings.node.admin_socket);
        let lacking = match node.reply::<Spread>(&Request::SpreadOperators, Route::Direct) {
            Ok(Ok(Spread { obstacle: None, lacking })) => lacking,
            Ok(Ok(Spread { obstacle: Some(why), .. })) => return copy(&why),
            Ok(Err(refusal)) => return copy(&refusal),
            Err(error) if error.is_not_running() => {
                let outcome = "the other members get the change once this node runs, or when you repeat the command on the host of a running one";
                return (outcome.to_owned(), has_other_members(settings));
            }
            Err(error) => return copy(&error),
        };
        let is_under_way = lacking.iter().any(|it| it.reachable && it.problem.is_none());
        if !is_under_way || begin.elapsed() >= SPREAD_TIMEOUT {
            break lacking;
        }
        sleep(POLL_INTERVAL);
    };
    let describe = |Lacking { node, reachable, problem }: &Lacking| match problem {
        _ if !reachable => format!("node {node} is down, and gets the change when it returns"),
        Some(why) => format!("WARNING: node {node} cannot store the change: {}", escape::text(why)),
        None => format!("WARNING: node {node} has not confirmed the change; run `quorate doctor`"),
    };
    let lines: Vec<_> = lacking.iter().map(describe).collect();
    if lines.is_empty() {
        return ("every member has the change".to_owned(), false);
    }
    (lines.join("; "), true)
}

/// A log that cannot be read may list some.
fn has_other_members(settings: &Settings) -> bool {
    match stored_members(settings) {
        Ok(members) if !members.is_empty() => members.len() > 1,
        Err(_) if settings.node.data_dir.exists() => true,
        _ => settings.members.len() > 1,
    }
}

/// Keeps a node or a concurrent command from undoing this one's change.
fn lock_directory(list: &Path) -> Result<File, Failure> {
    let parent = list.parent().filter(|parent| !parent.as_os_str().is_empty());
    let parent = parent.unwrap_or(Path::new("."));
    let (file, begin) =
        (File::open(parent).map_err(|error| Failure::file(parent, error))?, Instant::now());
    // Other errors do not count, because some network file systems cannot lock a directory.
    while matches!(file.try_lock(), Err(fs::TryLockError::WouldBlock)) {
        if begin.elapsed() >= LOCK_TIMEOUT {
            return Err(Failure::refused(format!("{} is locked; try again", escape::path(parent))));
        }
        sleep(POLL_INTERVAL);
    }
    Ok(file)
}

/// Writes the credential file, and adds its operator to `roster`.
fn issue(args: &Issue, settings: &Settings, roster: &mut Roster) -> Result<String, Failure> {
    let Issue { name, role, .. } = *args;
    let path = args.dir.join(format!("{name}.operator"));
    if !args.replace && roster.operators().iter().any(|operator| operator.name == name) {
        return Err(Failure::refused(format!("{name} already has a credential; use --replace")));
    }
    if !args.replace && path.exists() {
        return Err(Failure::refused(format!("{} exists; use --replace", escape::path(&path))));
    }
    if roster.text().len() + ENTRY_BYTES_MAX > LIST_BYTES_MAX {
        return Err(Failure::refused(format!(
            "the list has reached {LIST_BYTES_MAX} bytes with its revocations; stop all nodes, delete \
             their lists, and issue the operators again"
        )));
    }
    if roster.operators().iter().filter(|operator| operator.name != name).count() >= OPERATORS_MAX {
        return Err(Failure::refused(format!("the limit of {OPERATORS_MAX} operators is reached")));
    }
    let certificate = settings.keys.certificate.as_ref();
    let trust = certificate.map(|own| peers::trust_text(own, settings)).transpose();
    let trust = trust.map_err(Failure::refused)?.unwrap_or_default();
    let secret = hex::encode(draw_secret().map_err(Failure::failed)?);
    let operator = Operator { name, role, hash: hash(&secret) };
    fs::create_dir_all(&args.dir).map_err(|error| Failure::file(&args.dir, error))?;
    write_secret(&path, &OperatorFile::text(&operator, &secret, &trust))
        .map_err(Failure::failed)?;
    roster.set(name, Some(operator));
    Ok(format!("issued {name} with the role {role}: {}", escape::path(&path)))
}

fn print(operators: &[Operator], as_json: bool) -> u8 {
    let rows = operators.iter().map(|one| (one.name.as_str(), one.role.to_string()));
    if as_json {
        let rows: Vec<_> = rows.map(|(name, role)| json!({"name": name, "role": role})).collect();
        return print_line(json!({"operators": rows}));
    }
    let mut table = vec![["NAME", "ROLE"].map(str::to_owned)];
    table.extend(rows.map(|(name, role)| [name.to_owned(), role]));
    with_stdout(|out| print_table(out, &table).map(|()| EXIT_DONE))
}
