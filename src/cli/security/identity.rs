//! `quorate identity`: issues, lists and revokes client credentials, and manages their read grants.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate::error::EXIT_DONE;
use quorate::frame::output::OUTPUT_LEVEL;
use quorate::runtime::admin::commands::ALL_STREAMS;
use quorate::runtime::admin::deadline::Deadline;
use quorate::runtime::config::units;
use quorate::runtime::terminal::with_stdout;
use quorate::runtime::write_secret;
use quorate::service::IdentityName;
use quorate::text::escape;
use serde_json::{Value, json};

use crate::cli::admin::{Admin, NodeFlags};
use crate::cli::failure::{Failure, Outcome, print_line};
use crate::cli::flags::directory;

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
    /// Wait this long for the changes to take effect
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = units::seconds)]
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
        /// Replace existing credentials and files; this ends their sessions and keeps their grants
        #[arg(long)]
        replace: bool,
    },
    /// List the identities and their grants, as this node knows them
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
        Action::List { json } => return list(node, *json),
        Action::Issue { .. } if target.settings().is_some_and(|own| own.keys.file.is_none()) => {
            return Err(Failure::usage("keys.file is not set: identities need a group with keys"));
        }
        Action::Issue { names, dir, replace } => {
            let path = |name: &IdentityName| dir.join(format!("{name}.credential"));
            if let Some(taken) = names.iter().map(path).find(|path| !replace && path.exists()) {
                let taken = escape::path(&taken);
                return Err(Failure::refused(format!("{taken} exists; use --replace")));
            }
            std::fs::create_dir_all(dir).map_err(|error| Failure::file(dir, error))?;
            let verb = if *replace { "replace" } else { "issue" };
            apply_all(node, deadline, names, |name| issue(node, verb, *name, &path(name)))
        }
        Action::Revoke { names } => apply_all(node, deadline, names, |name| {
            let done = format!("revoked {name}");
            Pending::send(node, format!("revoke {name}"), name.to_string(), Goal::Revoked, done)
        }),
        Action::Grant(grants) => change_grants(node, deadline, grants, true),
        Action::Withdraw(grants) => change_grants(node, deadline, grants, false),
    };
    changed.map(|()| EXIT_DONE)
}

fn issue(
    node: Admin<'_>,
    verb: &str,
    name: IdentityName,
    path: &std::path::Path,
) -> Result<Pending, Failure> {
    let derived = node.accepted(node.ask(&format!("credential {name}"))?)?;
    let [id, key, file] = ["id", "key", "file"].map(|field| text(&derived[field]));
    let done = format!("issued {name}: {}", escape::path(path));
    let request = format!("{verb} {name} {id} {key}");
    let pending = Pending::send(node, request, name.to_string(), Goal::Issued, done)?;
    write_secret(path, file)
        .map_err(|error| Failure::failed(format!("{error}; issue {name} again with --replace")))?;
    Ok(pending)
}

fn change_grants(
    node: Admin<'_>,
    deadline: &Deadline,
    Grants { reader, owners, all }: &Grants,
    grant: bool,
) -> Result<(), Failure> {
    let owners: Vec<_> = owners.iter().copied().map(Some).chain(all.then_some(None)).collect();
    let (verb, done) = if grant { ("grant", "granted to") } else { ("withdraw", "withdrawn from") };
    apply_all(node, deadline, &owners, |owner| {
        let (owner, stream) = match owner {
            Some(owner) => (owner.as_str(), format!("@{owner}")),
            None => (ALL_STREAMS, "all streams".to_owned()),
        };
        let (subject, done) = (format!("{reader} {owner}"), format!("{stream}: {done} {reader}"));
        Pending::send(node, format!("{verb} {subject}"), subject, Goal::Granted(grant), done)
    })
}

/// Sends one change per distinct item until one is refused. Then waits for those that were accepted,
/// and prints a line for each.
fn apply_all<T: Ord>(
    node: Admin<'_>,
    deadline: &Deadline,
    items: &[T],
    mut send: impl FnMut(&T) -> Result<Pending, Failure>,
) -> Result<(), Failure> {
    wait_for_feature_level(node, deadline)?;
    let (mut accepted, mut seen) = (Vec::new(), BTreeSet::new());
    let mut distinct = items.iter().filter(|item| seen.insert(*item));
    let refusal = distinct.try_for_each(|item| send(item).map(|pending| accepted.push(pending)));
    for pending in accepted {
        pending.wait(node, deadline)?;
        print_line(pending.done);
    }
    refusal
}

/// A new or just upgraded group reaches the level of identities a moment after it has a leader.
/// After the deadline, the leader's refusal gives the reason.
fn wait_for_feature_level(node: Admin<'_>, deadline: &Deadline) -> Result<(), Failure> {
    loop {
        let level = node.ask("status")?["words"]["feature_level"].as_u64();
        if level.is_none_or(|level| level >= OUTPUT_LEVEL) || deadline.has_passed() {
            return Ok(());
        }
        sleep(10 * POLL_INTERVAL);
    }
}

enum Goal {
    Issued,
    Revoked,
    Granted(bool),
}

/// A change that the leader has accepted.
struct Pending {
    command: String,
    /// The argument of `identities show`.
    subject: String,
    goal: Goal,
    /// The leader's answer.
    accepted: Value,
    /// The line to print.
    done: String,
}

impl Pending {
    #[allow(clippy::needless_pass_by_value)] // all callers format it
    fn send(
        node: Admin<'_>,
        request: String,
        subject: String,
        goal: Goal,
        done: String,
    ) -> Result<Self, Failure> {
        let command = format!("identity {request}");
        let accepted = node.accepted(node.ask_leader(&command)?)?;
        Ok(Self { command, subject, goal, accepted, done })
    }

    fn wait(&self, node: Admin<'_>, deadline: &Deadline) -> Result<(), Failure> {
        let (begin, mut retry_at) = (Instant::now(), RETRY_INTERVAL);
        let mut cause = "the leader has no quorum or no log space".to_owned();
        loop {
            let shown = node.accepted(node.ask(&format!("identities show {}", self.subject))?)?;
            // A node that is behind the leader may show the goal from before an earlier change.
            let current = shown["changed"].as_u64() >= self.accepted["changed"].as_u64();
            let reached = match self.goal {
                Goal::Issued => shown["id"] == self.accepted["id"],
                Goal::Revoked => shown["id"] != self.accepted["id"],
                Goal::Granted(granted) => shown["granted"] == granted,
            };
            if current && reached {
                return Ok(());
            }
            if deadline.has_passed() {
                return Err(Failure::refused(format!(
                    "`{}` has not taken effect yet: {cause}; check `quorate identity list`",
                    self.command
                )));
            }
            if begin.elapsed() >= retry_at {
                retry_at = begin.elapsed() + RETRY_INTERVAL;
                // The leader also refuses a change that it has applied before this node.
                if let Some(why) = node.ask_leader(&self.command)?["error"].as_str() {
                    cause = escape::text(why).into_owned();
                }
            }
            sleep(POLL_INTERVAL);
        }
    }
}

fn list(node: Admin<'_>, as_json: bool) -> Outcome {
    let mut rows: Vec<Value> = Vec::new();
    loop {
        let after = rows.last().map_or("", |row| text(&row["name"]));
        let mut page = node.accepted(node.ask(&format!("identities list {after}"))?)?;
        rows.append(page["identities"].as_array_mut().unwrap_or(&mut Vec::new()));
        if page["more"] != true {
            break;
        }
    }
    if as_json {
        return Ok(print_line(json!({"identities": rows})));
    }
    let width = rows.iter().map(|row| text(&row["name"]).len()).fold("NAME".len(), usize::max);
    Ok(with_stdout(|out| {
        writeln!(out, "{:width$}  SOUP USER  KEY      ISSUED                READS", "NAME")?;
        for row in &rows {
            let [name, user, issued] = ["name", "soup_user", "issued"].map(|key| text(&row[key]));
            let key = row["key"].as_u64().map_or("missing".to_owned(), |key| key.to_string());
            let reads: Vec<_> = row["reads"].as_array().into_iter().flatten().map(text).collect();
            let line = format!("{name:width$}  {user:9}  {key:7}  {issued}  {}", reads.join(" "));
            writeln!(out, "{}", escape::text(line.trim_end()))?;
        }
        Ok(EXIT_DONE)
    }))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
