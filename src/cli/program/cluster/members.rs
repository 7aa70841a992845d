//! `quorate members` and `quorate member`: show and change the member list.

use std::fmt::Display;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Subcommand;
use quorate_admin::members::{Member, Members};
use quorate_admin::protocol::views::Verbatim;
use quorate_admin::protocol::{self, MemberAction, Request};
use quorate_admin::terminal::{complain, with_stdout};
use quorate_base::error::EXIT_DONE;
use quorate_base::frame::members::sites::SiteName;
use quorate_base::limits::{NODES_MAX, SOLO_WAIT_S_DEFAULT, SOLO_WAIT_S_MAX};
use quorate_base::text::escape;
use quorate_base::types::NodeId;
use quorate_data::node::admin::{Admin, NodeFlags};
use quorate_sdk::config::inherit::underived_keys;
use quorate_sdk::config::{ConfigBuilder, joining_file, priority, units};
use quorate_sdk::names::Endpoint;
use serde_json::json;

use super::departing_leader;
use crate::currency::listing;
use crate::destination::check_writable;
use crate::failure::{Failure, Outcome};

/// Show the members of the cluster
///
/// A member that this node has not heard for 3 s is marked UNREACHABLE. Exits with 1 if the list may
/// be outdated, because this node has no leader or is behind.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    node: NodeFlags,
    /// Include removed members
    #[arg(long)]
    all: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// Add, remove or change a member of a running cluster
///
/// Exits with 1 if the change is refused or times out.
#[derive(clap::Args)]
pub(crate) struct ChangeArgs {
    #[command(flatten)]
    node: NodeFlags,
    #[command(subcommand)]
    subcommand: MemberCommand,
    /// Wait this long for the change to commit (a bare number is seconds; capped at 600s)
    #[arg(long, value_name = "TIME", default_value_t = 30, value_parser = units::seconds, global = true)]
    wait: u64,
    /// Print the new member list as one JSON object
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand)]
#[allow(clippy::large_enum_variant)] // a process has only one
enum MemberCommand {
    /// Show the members, as `quorate members` does
    List,
    #[command(flatten)]
    Change(Change),
}

#[derive(Subcommand)]
enum Change {
    /// Add a node as an observer; it catches up when it starts
    Add {
        #[command(flatten)]
        at: Addresses,
        /// Node id [default: the lowest id that was never used]
        #[arg(long)]
        number: Option<u16>,
        /// Node name [default: `node-` and the id]
        #[arg(long)]
        name: Option<String>,
        /// Its site [default: that of a removed member that has no replacement yet, or else the active site]
        #[arg(long, value_name = "NAME", value_parser = super::site::site_name)]
        site: Option<SiteName>,
        /// Allow reusing the id or name of a removed node
        #[arg(long)]
        again: bool,
        /// Write a configuration file for the new node, based on this node's, into this directory
        #[arg(long, value_name = "DIR", value_parser = quorate_data::flags::directory())]
        dir: Option<PathBuf>,
    },
    /// Make an observer a voter, once it has all committed entries
    Promote {
        /// Node id or name
        node: String,
        /// Election priority of the new voter: never, normal, high, highest, or 0 to 255
        #[arg(long, default_value_t = 1, value_parser = priority::parse)]
        priority: u8,
    },
    /// Make a voter an observer
    Demote {
        /// Node id or name
        node: String,
    },
    /// Remove a node from the cluster
    Remove {
        /// Node id or name
        node: String,
    },
    /// Set a node's election priority
    Priority {
        /// Node id or name
        node: String,
        /// never (0), normal (1), high (2), highest (3), or up to 255; a leader set to never hands over
        #[arg(value_parser = priority::parse)]
        priority: u8,
    },
    /// Move an observer to a site
    Site {
        /// Node id or name
        node: String,
        /// The site
        #[arg(value_parser = super::site::site_name)]
        site: SiteName,
    },
    /// Let one of exactly two voters continue alone when the other is unreachable
    Solo {
        /// Node id or name of the designated primary
        node: String,
        /// Grant or revoke the permission
        #[arg(value_parser = ["on", "off"], default_value = "on")]
        may: String,
        /// How long the other voter must be unreachable: whole seconds, 1s to 600s [default: 5s]
        #[arg(long, value_name = "TIME", value_parser = solo_wait)]
        after: Option<u16>,
    },
    /// Change a node's addresses; then start the node at the new ones
    Address {
        /// Node id or name
        node: String,
        #[command(flatten)]
        at: Addresses,
    },
}

/// Parses `--after`, which needs a unit, into seconds.
fn solo_wait(text: &str) -> Result<u16, String> {
    let whole = units::duration(text).ok().filter(|wait| wait.subsec_nanos() == 0);
    let seconds = whole.and_then(|wait| u16::try_from(wait.as_secs()).ok());
    let seconds = seconds.filter(|seconds| (1..=SOLO_WAIT_S_MAX).contains(seconds));
    seconds.ok_or_else(|| format!("expected whole seconds, 1s to {SOLO_WAIT_S_MAX}s"))
}

#[derive(clap::Args)]
struct Addresses {
    /// UDP address for log replication and clients
    #[arg(long, value_name = "HOST:PORT")]
    data: Endpoint,
    /// UDP address for elections [default: the port after --data]
    #[arg(long, value_name = "HOST:PORT")]
    control: Option<Endpoint>,
    /// TCP address for catch-up [default: same as --control]
    #[arg(long, value_name = "HOST:PORT")]
    catch_up: Option<Endpoint>,
}

impl Addresses {
    fn with_defaults(&self) -> protocol::Addresses {
        let next = self.data.with_port(self.data.address().port().wrapping_add(1));
        let control = self.control.clone().unwrap_or(next);
        let catch_up = self.catch_up.as_ref().unwrap_or(&control).clone();
        protocol::Addresses { data: self.data.clone(), control, catch_up }
    }
}

pub(crate) fn run(args: &Args) -> Outcome {
    show(args.node.target()?.admin(), args.all, args.json)
}

fn show(admin: Admin<'_>, all: bool, json: bool) -> Outcome {
    listing(admin, || {
        let list = admin.ask(&Request::Members)?;
        Ok(with_stdout(|out| print(out, &list, all, json).map(|()| EXIT_DONE)))
    })
}

pub(crate) fn run_change(args: &ChangeArgs) -> Outcome {
    let (target, deadline) = args.node.target_within(args.wait)?;
    let admin = target.admin();
    let change = match &args.subcommand {
        MemberCommand::List => return show(admin, false, args.json),
        MemberCommand::Change(change) => change,
    };
    let before: Members = admin.ask(&Request::Members)?;
    let action = action(change, &before)?;
    if matches!(action, MemberAction::Solo(_, Some(_))) && !admin.status()?.quorum {
        return Err(Failure::refused(
            "this node does not lead and has no quorum, so the other voter cannot agree; to let \
             this node continue alone now, run `quorate recover`",
        ));
    }
    if let MemberAction::Remove(node) | MemberAction::Demote(node) = action {
        departing_leader::hand_over(admin, node.0, &deadline)?;
    }
    if let Change::Add { dir: Some(dir), number, .. } = change {
        check_destination(dir, *number, &before)?;
    }
    // Fetched first, so that a failure leaves the member list unchanged.
    let template = match change {
        Change::Add { dir: Some(dir), .. } if target.settings().is_none() => {
            let text = target.export(&Request::ExportConfiguration)?.unwrap_or_default();
            let layers = ConfigBuilder::new().text(target.address(), &text);
            Some((dir, layers))
        }
        Change::Add { dir: Some(dir), .. } => Some((dir, args.node.config.layers()?)),
        _ => None,
    };
    let (node, list) = admin.change_member(action, deadline.remaining())?;
    let file = template.map(|(dir, like)| write_configuration(&like, dir, NodeId(node), &list));
    let file = file.transpose()?;
    Ok(with_stdout(|out| {
        print(out, &list, false, args.json)?;
        if let Some(file) = file.filter(|_| !args.json) {
            writeln!(out, "{}", file.display())?;
        }
        Ok(EXIT_DONE)
    }))
}

/// Prints `list` as a table, or with `json` as the node sent it.
fn print(out: &mut dyn Write, list: &Verbatim<Members>, all: bool, json: bool) -> io::Result<()> {
    if json {
        return writeln!(out, "{}", escape::json(&json!(list).to_string()));
    }
    writeln!(out, "NODE  ROLE      PRIORITY  DATA                   NAME")?;
    for located in list.members.iter().filter(|located| all || !located.member.is_removed()) {
        let member = &located.member;
        let is_silent = located.reachable == Some(false) && !member.is_removed();
        let state = if is_silent { "  UNREACHABLE" } else { "" };
        let Member { node, priority, .. } = member;
        let role = member.role.as_deref().unwrap_or("-");
        let (data, name) = (escape::text(&member.data), escape::text(&member.name));
        let solo = member.solo_wait_s.map(|s| format!("  may continue alone after {s} s"));
        let solo = solo.unwrap_or_default();
        let site = member.site.as_ref().map(|site| format!("  site {}", escape::text(site)));
        let site = site.unwrap_or_default();
        writeln!(
            out,
            "{node:>4}  {role:<8}  {priority:>8}  {data:<21}  {name}{site}{state}{solo}"
        )?;
    }
    Ok(())
}

fn action(change: &Change, list: &Members) -> Result<MemberAction, Failure> {
    let id = |given: &str| {
        let named = list.members.iter().find(|located| located.member.name == given);
        let id = named.map(|located| located.member.node).or_else(|| given.parse().ok());
        let unknown = || Failure::refused(format!("no member is named {}", escape::quoted(given)));
        id.map(NodeId).ok_or_else(unknown)
    };
    Ok(match change {
        Change::Add { at, number, name, again, site, .. } => MemberAction::Add {
            node: number.map(NodeId),
            name: name.clone(),
            priority: None,
            site: *site,
            at: at.with_defaults(),
            again: *again,
        },
        Change::Promote { node, priority } => MemberAction::Promote(id(node)?, *priority),
        Change::Site { node, site } => MemberAction::Site(id(node)?, *site),
        Change::Demote { node } => MemberAction::Demote(id(node)?),
        Change::Remove { node } => MemberAction::Remove(id(node)?),
        Change::Priority { node, priority } => MemberAction::Priority(id(node)?, *priority),
        Change::Solo { node, may, after } => {
            let after_s = (may == "on").then_some(after.unwrap_or(SOLO_WAIT_S_DEFAULT));
            MemberAction::Solo(id(node)?, after_s)
        }
        Change::Address { node, at } => MemberAction::Move(id(node)?, at.with_defaults()),
    })
}

fn configuration_path(dir: &Path, node: u16) -> PathBuf {
    dir.join(format!("node-{node}.toml"))
}

/// Fails if the file of the node that is about to be added could not be written.
fn check_destination(dir: &Path, number: Option<u16>, list: &Members) -> Result<(), Failure> {
    let refused = |why: &dyn Display| Failure::usage(format!("{why}; no node was added"));
    check_writable(dir).map_err(|error| refused(&error).at(dir))?;
    let is_unused = |node: &u16| list.members.iter().all(|it| it.member.node != *node);
    // The leader refuses an id that is in use, which explains more than that node's file.
    let is_free = |node: &u16| {
        list.members.iter().all(|it| it.member.node != *node || it.member.is_removed())
    };
    let node = number.or_else(|| (0..NODES_MAX as u16).find(is_unused)).filter(is_free);
    let path = node.map(|node| configuration_path(dir, node));
    let taken = path.filter(|path| path.symlink_metadata().is_ok());
    taken.map_or(Ok(()), |path| Err(refused(&"this file exists").at(&path)))
}

/// Writes the configuration file of a node that has just been added.
fn write_configuration(
    like: &ConfigBuilder,
    dir: &Path,
    node: NodeId,
    members: &Members,
) -> Result<PathBuf, Failure> {
    let failed = |path: &Path, error: io::Error| {
        let path = escape::path(path);
        Failure::usage(format!("node {node} was added, but {path} cannot be written: {error}"))
    };
    let dir = std::path::absolute(dir).map_err(|error| failed(dir, error))?;
    let text = joining_file(like.clone(), &dir, node, &json!(members))?;
    fs::create_dir_all(&dir).map_err(|error| failed(&dir, error))?;
    let path = configuration_path(&dir, node.0);
    let file = OpenOptions::new().write(true).create_new(true).open(&path);
    file.and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(|error| failed(&path, error))?;
    for key in underived_keys(like, &ConfigBuilder::new().text(&path, &text)) {
        complain(&format_args!("warning: set {key} for the new host in {}", escape::path(&path)));
    }
    Ok(path)
}
