//! `quorate identity`: issues, lists and revokes client credentials, and manages their read grants.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_admin::deadline::Deadline;
use quorate_admin::protocol::response::{
    DerivedCredential, IdentityAccepted, IdentityPage, IdentityRow, IdentityState,
};
use quorate_admin::protocol::views::{Accepted, CounterStatus, Verbatim};
use quorate_admin::protocol::{Owner, Request, Route};
use quorate_admin::terminal::table::print_table;
use quorate_admin::terminal::{complain, with_stdout};
use quorate_base::error::EXIT_DONE;
use quorate_base::text::escape;
use quorate_data::flags::directory;
use quorate_data::node::admin::{Admin, NodeFlags};
use quorate_io::disk::ownership::{self, rename_durably};
use quorate_machine::service::IdentityName;
use quorate_sdk::config::units;
use quorate_sdk::security::credential::Credential;
use serde_json::json;

use super::names::advice::{check_hold, print_next_steps};
use crate::currency::listing;
use crate::failure::{Failure, Outcome, print_line};
use quorate_base::frame::levels::Capability;

const WAIT_S: u64 = 10;
const NO_KEYS: &str = "keys.file is not set: identities need a cluster with keys";
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// A leader without log space or without a quorum drops a change, so it is sent again.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Issue, list and revoke the credentials of clients
///
/// A change is replicated through the log. The command waits until this node has applied it, and
/// exits with 1 if it is refused or times out.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    node: NodeFlags,
    /// Wait this long for each change to take effect
    #[arg(long, value_name = "SECONDS", default_value_t = WAIT_S, value_parser = units::seconds)]
    #[arg(global = true)]
    wait: u64,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Issue a credential for each name, and write it to NAME.credential
    Issue {
        /// Up to 31 lower-case letters, digits, dots, dashes and underscores
        #[arg(required = true, value_name = "NAME")]
        names: Vec<IdentityName>,
        /// Write the files to this directory
        #[arg(long, value_name = "DIRECTORY", default_value = ".", value_parser = directory())]
        dir: PathBuf,
        /// Replace existing credentials and files; this ends their sessions, and keeps their grants and session names
        #[arg(long)]
        replace: bool,
        /// Suspend the old credentials' session names until `quorate names` keeps or ends them; use this after a leak
        #[arg(long, requires = "replace")]
        hold_names: bool,
        /// Let the old credentials' session names start again at 0
        #[arg(long, requires = "replace", conflicts_with = "hold_names")]
        forget_names: bool,
    },
    /// List the identities and their grants; exit with 1 if this node may be outdated
    List {
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Revoke credentials and their grants, and end their sessions and subscriptions
    Revoke {
        /// The identities
        #[arg(required = true, value_name = "NAME")]
        names: Vec<IdentityName>,
        /// Fail if an earlier change has let session names start again at 0; the names are suspended in any case
        #[arg(long)]
        hold_names: bool,
        /// Let the credentials' session names start again at 0, instead of suspending them
        #[arg(long, conflicts_with = "hold_names")]
        forget_names: bool,
    },
    /// Let an identity read the private streams of others, as a drop copy does
    Grant(Grants),
    /// Withdraw a grant, and end the subscriptions that need it
    Withdraw(Grants),
}

#[derive(clap::Args)]
struct Grants {
    /// The identity that reads
    reader: IdentityName,
    /// The identities whose private streams it reads
    #[arg(value_name = "OWNER", required_unless_present = "all", conflicts_with = "all")]
    owners: Vec<IdentityName>,
    /// All private streams, and the committed log
    #[arg(long)]
    all: bool,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let (target, deadline) = args.node.target_within(args.wait)?;
    let node = target.admin();
    let deadline = &*deadline;
    let changed = match &args.action {
        Action::List { json } => return listing(node, || list(node, *json)),
        Action::Issue { .. } if target.settings().is_some_and(|own| own.keys.file.is_none()) => {
            return Err(Failure::usage(NO_KEYS));
        }
        Action::Issue { names, dir, replace, hold_names, forget_names } => {
            let path = |name: &IdentityName| dir.join(format!("{name}.credential"));
            if let Some(taken) = names.iter().map(path).find(|path| !replace && path.exists()) {
                let taken = escape::path(&taken);
                return Err(Failure::refused(format!("{taken} exists; use --replace")));
            }
            if *hold_names {
                // Before any file is written, because a client that restarts would use it at once.
                check_hold(deadline, names, "nothing was changed")?;
            }
            std::fs::create_dir_all(dir).map_err(|error| Failure::file(dir, error))?;
            let how = match (replace, hold_names, forget_names) {
                (false, ..) => Issuing::First,
                (true, true, _) => Issuing::Hold,
                (true, _, true) => Issuing::Forget,
                (true, false, false) => Issuing::Renew,
            };
            apply_all(node, deadline, names, |name| issue(node, deadline, how, *name, &path(name)))
        }
        Action::Revoke { names, hold_names, forget_names } => {
            let request = if *forget_names { Request::Revoke } else { Request::RevokeAndHold };
            apply_all(node, deadline, names, |name| {
                Pending::send(node, request(*name), *name, None, format!("revoked {name}"))
            })?;
            // Afterwards, because nothing may keep a leaked credential valid.
            if *hold_names {
                check_hold(deadline, names, "the revocation is in effect")
            } else {
                Ok(())
            }
        }
        Action::Grant(grants) => change_grants(node, deadline, grants, true),
        Action::Withdraw(grants) => change_grants(node, deadline, grants, false),
    };
    changed.map(|()| EXIT_DONE)
}

/// Issues a credential through the local node, and writes it to `path`.
pub(crate) fn issue_one(
    settings: &quorate_sdk::config::Settings,
    name: IdentityName,
    replace: bool,
    path: &std::path::Path,
) -> Result<(), Failure> {
    if settings.keys.file.is_none() {
        return Err(Failure::usage(NO_KEYS));
    }
    let socket = std::sync::Arc::new(settings.node.admin_socket.clone());
    let deadline = Deadline::new(socket, Duration::from_secs(WAIT_S));
    let node = Admin(&deadline);
    wait_for_first_entry(node, &deadline)?;
    let how = if replace { Issuing::Renew } else { Issuing::First };
    issue(node, &deadline, how, name, path)?.wait(node, &deadline).inspect_err(|_| {
        let _ = std::fs::remove_file(path); // a later run must not take it for a valid one
    })?;
    if replace {
        print_next_steps(&deadline, &[name]);
    }
    Ok(())
}

/// What a new credential does with the session names of the one that it replaces.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Issuing {
    /// It replaces none.
    First,
    /// They continue by themselves, or are held where the cluster cannot do that.
    Renew,
    Hold,
    Forget,
}

fn issue(
    node: Admin<'_>,
    deadline: &Deadline,
    how: Issuing,
    name: IdentityName,
    path: &std::path::Path,
) -> Result<Pending, Failure> {
    let renews = how == Issuing::Renew
        && feature_level(node)?.is_some_and(|level| Capability::RenewedNames.is_enabled_at(level));
    let derive = if renews { Request::DeriveRenewal } else { Request::DeriveCredential };
    let request = match how {
        Issuing::First => Request::Issue,
        Issuing::Renew | Issuing::Hold => Request::ReplaceAndHold,
        Issuing::Forget => Request::Replace,
    };
    let DerivedCredential { id, key, file } = node.ask(&derive(name))?;
    let done = format!("issued {name}: {}", escape::path(path));
    // The request ends the old credential, so the new one must be on disk first.
    let fresh = path.with_extension("new");
    let write =
        || ownership::Owner::default().write_replacement(&fresh, path, 0o600, file.as_bytes());
    // The wait is for the cluster. Syncing many files on a busy disk would use it up.
    let written = deadline.excluding(write).map_err(|error| {
        Failure::file(path, error).hint(format_args!("the identity {name} is unchanged"))
    })?;
    let pending = Pending::send(node, request(name, id, key), name, None, done)?;
    written.keep();
    deadline.excluding(|| rename_durably(&fresh, path)).map_err(|error| {
        let fresh = escape::path(&fresh);
        Failure::file(path, error).hint(format_args!("if {fresh} exists, it is the new credential"))
    })?;
    Ok(pending)
}

/// Fails if the cluster no longer accepts the credential from `path`. Warns if that is unknown.
pub(crate) fn check_valid(
    node: Admin<'_>,
    credential: &Credential,
    path: &std::path::Path,
) -> Result<(), Failure> {
    let name = credential.name();
    let path = escape::path(path);
    let unknown = |why: &dyn std::fmt::Display| {
        complain(&format_args!("warning: cannot check that {path} is still valid: {why}"));
    };
    let is_ready = node.status().is_ok_and(|it| it.health.is_some_and(|health| health.ready));
    match node.ask::<IdentityState>(&Request::ShowIdentity(name, None)) {
        Err(error) => unknown(&error),
        Ok(_) if !is_ready => unknown(&"this node is not ready"),
        Ok(shown) if shown.id.is_some_and(|id| id.0 == credential.id()) => {}
        Ok(shown) => {
            let change = if shown.id.is_some() { "replaced" } else { "revoked" };
            let why = format!("{path}: this credential of {name} was {change}");
            return Err(Failure::refused(why).hint(format_args!(
                "to get a new one, run `quorate identity issue {name} --replace` with that --dir"
            )));
        }
    }
    Ok(())
}

fn change_grants(
    node: Admin<'_>,
    deadline: &Deadline,
    Grants { reader, owners, all }: &Grants,
    grant: bool,
) -> Result<(), Failure> {
    let owners: Vec<_> = owners.iter().copied().map(Some).chain(all.then_some(None)).collect();
    apply_all(node, deadline, &owners, |owner| {
        let owner = Owner(*owner);
        let (request, done) = if grant {
            (Request::Grant(*reader, owner), "granted to")
        } else {
            (Request::Withdraw(*reader, owner), "withdrawn from")
        };
        let done = format!("{}: {done} {reader}", owner.streams());
        Pending::send(node, request, *reader, Some(owner), done)
    })
}

/// Sends one change per distinct item until one is refused. Then waits for those that were accepted,
/// and prints a line for each. The deadline applies to each step, so that a list can have any length.
fn apply_all<T: Ord>(
    node: Admin<'_>,
    deadline: &Deadline,
    items: &[T],
    mut send: impl FnMut(&T) -> Result<Pending, Failure>,
) -> Result<(), Failure> {
    wait_for_first_entry(node, deadline)?;
    let (mut accepted, mut seen) = (Vec::new(), BTreeSet::new());
    let mut distinct = items.iter().filter(|item| seen.insert(*item));
    let refusal = distinct.try_for_each(|item| {
        accepted.push(send(item)?);
        deadline.renew();
        Ok(())
    });
    let mut retired = Vec::new();
    for pending in accepted {
        deadline.renew();
        pending.wait(node, deadline)?;
        retired.extend(pending.retires());
        print_line(pending.done);
    }
    if !retired.is_empty() {
        print_next_steps(deadline, &retired);
    }
    refusal
}

/// A new cluster may still be electing its first leader, whose first entry sets the feature level.
/// After the deadline, the leader's refusal gives the reason.
fn wait_for_first_entry(node: Admin<'_>, deadline: &Deadline) -> Result<(), Failure> {
    loop {
        if feature_level(node)?.is_none_or(|level| level > 0) || deadline.has_passed() {
            return Ok(());
        }
        sleep(10 * POLL_INTERVAL);
    }
}

fn feature_level(node: Admin<'_>) -> Result<Option<u64>, Failure> {
    let status = node.reply::<CounterStatus>(&Request::Status, Route::Direct)?;
    Ok(status.unwrap_or_default().counters.feature_level)
}

/// A change that the leader has accepted.
struct Pending {
    change: Request,
    /// The request that shows whether the change has taken effect.
    show: Request,
    accepted: IdentityAccepted,
    /// The first retry counts from here, so that the pauses of many dropped changes do not add up.
    sent: Instant,
    /// The line to print.
    done: String,
}

impl Pending {
    fn send(
        node: Admin<'_>,
        change: Request,
        name: IdentityName,
        owner: Option<Owner>,
        done: String,
    ) -> Result<Self, Failure> {
        let accepted = node.ask_leader(&change)?;
        Ok(Self {
            change,
            show: Request::ShowIdentity(name, owner),
            accepted,
            sent: Instant::now(),
            done,
        })
    }

    /// The identity, if the change can end its credential.
    fn retires(&self) -> Option<IdentityName> {
        match self.change {
            Request::Replace(name, ..)
            | Request::ReplaceAndHold(name, ..)
            | Request::Revoke(name)
            | Request::RevokeAndHold(name) => Some(name),
            _ => None,
        }
    }

    fn wait(&self, node: Admin<'_>, deadline: &Deadline) -> Result<(), Failure> {
        let mut retry_at = self.sent + RETRY_INTERVAL;
        let mut cause = "the leader has no quorum or no log space".to_owned();
        loop {
            let shown: IdentityState = node.ask(&self.show)?;
            // A node that is behind the leader may show the goal from before an earlier change.
            let current = shown.changed >= self.accepted.changed;
            let reached = match self.change {
                Request::Revoke(_) | Request::RevokeAndHold(_) => {
                    shown.id != Some(self.accepted.id)
                }
                Request::Grant(..) => shown.granted == Some(true),
                Request::Withdraw(..) => shown.granted == Some(false),
                _ => shown.id == Some(self.accepted.id),
            };
            if current && reached {
                return Ok(());
            }
            if deadline.has_passed() {
                return Err(Failure::refused(format!(
                    "`{}` has not taken effect yet: {cause}; check `quorate identity list`",
                    self.change
                )));
            }
            if Instant::now() >= retry_at {
                retry_at = Instant::now() + RETRY_INTERVAL;
                // The leader also refuses a change that it has applied before this node.
                if let Err(refusal) = node.reply::<Accepted>(&self.change, Route::Leader)? {
                    cause = escape::text(&refusal.to_string()).into_owned();
                }
            }
            sleep(POLL_INTERVAL);
        }
    }
}

fn list(node: Admin<'_>, as_json: bool) -> Outcome {
    let mut rows: Vec<Verbatim<IdentityRow>> = Vec::new();
    loop {
        let after = rows.last().and_then(|row| row.name.parse().ok());
        let page: IdentityPage = node.ask(&Request::ListIdentities(after))?;
        rows.extend(page.identities);
        if !page.more {
            break;
        }
    }
    if as_json {
        return Ok(print_line(json!({"identities": rows})));
    }
    let mut table = vec![["NAME", "SOUP USER", "KEY", "ISSUED", "READS"].map(str::to_owned)];
    for row in &rows {
        let IdentityRow { name, soup_user, issued, reads, .. } = &**row;
        let key = row.key.map_or("missing".to_owned(), |key| key.to_string());
        let cells = [name, soup_user, &key, issued, &reads.join(" ")];
        table.push(cells.map(|cell| escape::text(cell).into_owned()));
    }
    Ok(with_stdout(|out| print_table(out, &table).map(|()| EXIT_DONE)))
}
