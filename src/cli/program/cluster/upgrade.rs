//! `quorate upgrade`: shows the releases in a cluster, and finalizes an upgrade.

use std::io::{self, Write};
use std::time::Duration;

use quorate_admin::deadline::Deadline;
use quorate_admin::session_names::{CHOOSE_EXPIRY, INHERITED_FORGET};
use quorate_admin::terminal::table::print_table;
use quorate_admin::terminal::{complain, with_stdout};
use quorate_admin::upgrade::{UpgradeState, UpgradeStatus};
use quorate_base::error::EXIT_DONE;
use quorate_base::text::{counted, escape};
use quorate_data::node::admin::{Admin, NodeFlags};
use quorate_sdk::config::units;
use serde_json::json;

use crate::failure::Outcome;

/// Show the releases in the cluster, or finalize an upgrade
///
/// Until an upgrade is finalized, every node can go back to the previous release.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    node: NodeFlags,
    #[command(subcommand)]
    action: Action,
    /// Print one JSON object
    #[arg(long, global = true)]
    json: bool,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Show the releases of the members and the edges, and what finalizing will enable
    Status,
    /// Enable the features of the new release; this cannot be undone
    ///
    /// Exits with 1 if a member runs an older release, or if the wait ends first.
    Finalize {
        /// Wait this long for a leader, for all members, and for the result
        #[arg(long, value_name = "TIME", default_value_t = 30, value_parser = units::seconds)]
        wait: u64,
    },
}

pub(crate) fn run(args: &Args) -> Outcome {
    let status = match args.action {
        Action::Status => args.node.target()?.admin().upgrade_status()?,
        Action::Finalize { wait } => {
            let (target, deadline) = args.node.target_within(wait)?;
            // The wait below explains why a node does not answer.
            for change in target.admin().upgrade_status().iter().flat_map(|status| &status.enables)
            {
                complain(&format!("finalizing enables {}", escape::text(change)));
            }
            let status = target.admin().finalize_upgrade(Duration::from_secs(wait))?;
            warn_of_inherited_names(&deadline);
            status
        }
    };
    Ok(with_stdout(|out| {
        match args.action {
            _ if args.json => writeln!(out, "{}", escape::json(&json!(status).to_string()))?,
            Action::Status => print(out, &status)?,
            Action::Finalize { .. } => print_state(out, &status)?,
        }
        Ok(EXIT_DONE)
    }))
}

/// The node may show the setting a moment after the leader has switched. `doctor` repeats the warning.
fn warn_of_inherited_names(deadline: &Deadline) {
    let mut setting = None;
    let mut unowned = 0;
    deadline.poll_at_most(Duration::from_secs(2), Duration::from_millis(10), || {
        let Ok(status) = Admin(deadline).status() else { return false };
        unowned = status.session_names.unowned;
        setting = status.controls.expired_names;
        setting.is_some()
    });
    if setting.is_some_and(|setting| setting.is_inherited()) {
        complain(&format!("warning: {INHERITED_FORGET}; {CHOOSE_EXPIRY}"));
    }
    if unowned > 0 {
        complain(&format!(
            "warning: the owner of {} is unknown; a new credential keeps such a name only once \
             its client has opened it again. See `quorate names list`",
            counted(unowned, "session name")
        ));
    }
}

fn print_state(out: &mut dyn Write, status: &UpgradeStatus) -> io::Result<()> {
    let UpgradeStatus { state, feature_level, newest_level, .. } = status;
    writeln!(out, "upgrade {state}: feature level {feature_level} of {newest_level}")
}

fn print(out: &mut dyn Write, status: &UpgradeStatus) -> io::Result<()> {
    print_state(out, status)?;
    let members = status.members.iter().map(|member| {
        let release = member.release.as_deref().unwrap_or("unknown");
        let reachable = if member.reachable { "yes" } else { "NO" };
        cells([&member.node.to_string(), &member.name, release, reachable])
    });
    table(out, ["NODE", "NAME", "RELEASE", "REACHABLE"], members)?;
    let edges = status.edges.iter().flatten();
    let edges = edges
        .map(|edge| cells([&edge.location, edge.release.as_deref().unwrap_or("not connected")]));
    table(out, ["EDGE", "RELEASE"], edges)?;
    if status.edges.is_none() {
        let node = status.node;
        writeln!(out, "\nThis is the view of node {node}. For the edges, ask an upgraded leader.")?;
    }
    list(out, "Finalizing will enable:", &status.enables)?;
    list(out, "Finalizing has to wait:", &status.blockers)?;
    if status.state == UpgradeState::NotFinalized
        && status.blockers.is_empty()
        && status.edges.is_some()
    {
        writeln!(out, "\nRun `quorate upgrade finalize` when you no longer need to go back.")?;
    }
    Ok(())
}

fn cells<const N: usize>(texts: [&str; N]) -> [String; N] {
    texts.map(|text| escape::text(text).into_owned())
}

/// Prints nothing if there are no rows.
fn table<const N: usize>(
    out: &mut dyn Write,
    headings: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> io::Result<()> {
    let rows: Vec<_> = [cells(headings)].into_iter().chain(rows).collect();
    if rows.len() > 1 {
        writeln!(out)?;
        print_table(out, &rows)?;
    }
    Ok(())
}

fn list(out: &mut dyn Write, heading: &str, items: &[String]) -> io::Result<()> {
    if !items.is_empty() {
        writeln!(out, "\n{heading}")?;
    }
    items.iter().try_for_each(|item| writeln!(out, "  {}", escape::text(item)))
}
