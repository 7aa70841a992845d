//! `quorate rejoin`: makes a stopped or diverged node follow the cluster, and gives up as little of its
//! log as the node knows to be safe.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use quorate_admin::protocol::Request;
use quorate_admin::recovery::SurplusState;
use quorate_admin::terminal::complain;
use quorate_base::frame::members::sites::SiteName;
use quorate_data::node::admin::NodeFlags;
use quorate_data::program::Program;
use quorate_data::recovery::confirmation::Confirmation;
use quorate_data::recovery::discard;
use quorate_data::recovery::set_aside::{self, OldData};
use quorate_data::recovery::since_fork;
use quorate_data::recovery::stopped_node::plan_rejoin;
use quorate_data::restore::purpose::NO_LEADER;
use quorate_data::restore::{Job, Purpose, SourceFlags};
use quorate_journal::recovery::RecoveryError;
use quorate_runtime::NodeError;
use quorate_runtime::node::recovery::force_new_cluster::ForcedRecoveryError;
use quorate_runtime::node::recovery::peers::Peers;
use quorate_sdk::config::{Settings, units};
use serde_json::json;

use super::{discard_running, site};
use crate::failure::{Failure, Outcome, print_line};

/// How long a node that has just started gets to hear a leader, and to compare its log.
const COMPARE_TIME: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Make a stopped or diverged node follow the cluster
///
/// The node gives up the entries that the leader lacks, even acknowledged ones, or its whole log if
/// it cannot tell which those are. It keeps a copy of them. The command shows its plan and asks for
/// confirmation. It exits with 1 and changes nothing if the cluster has no leader, or if you do not
/// confirm. A running node restarts within its process.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    node: NodeFlags,
    /// Give the stopped node this backup, so that it fetches only the later entries
    #[arg(long, value_name = "DIR")]
    from: Option<PathBuf>,
    /// On a node of the active site: make all members of this site rejoin
    #[arg(long, value_name = "NAME", value_parser = site::site_name, conflicts_with = "from")]
    site: Option<SiteName>,
    /// On a running node: wait this long for the result, not counting the confirmation
    #[arg(long, value_name = "TIME", default_value_t = 600, value_parser = units::seconds)]
    wait: u64,
    #[command(flatten)]
    confirmation: Confirmation,
}

pub(crate) fn run(args: &Args, program: &dyn Program) -> Outcome {
    let (target, deadline) = args.node.target_within(args.wait)?;
    let confirmation = args.confirmation;
    let node = target.admin();
    if let Some(name) = args.site {
        let sites = site::Caller { node, deadline: &deadline, json: confirmation.json };
        return sites.rejoin(name, confirmation.yes);
    }
    if let Some(from) = &args.from {
        let settings = target.local_settings("--from")?;
        let source = &SourceFlags::default();
        let fork = since_fork::of_old_data(settings, program)?;
        let purpose = Purpose::Rejoin { forks: fork.as_slice() };
        return Job { settings, program, from, source, confirmation, purpose }.run();
    }
    if !target.runs(&deadline)? {
        return rejoin_stopped(target.local_settings("a stopped node")?, confirmation, program);
    }
    if target.settings().is_none() {
        // An unreachable remote node, or a missing role, is reported at once.
        node.ask::<SurplusState>(&Request::Surplus)?;
    }
    deadline.poll_at_most(COMPARE_TIME, POLL_INTERVAL, || {
        let is_apart = node.ask(&Request::Surplus).is_ok_and(|it: SurplusState| it.is_apart);
        is_apart || node.status().is_ok_and(|status| status.health.is_some_and(|it| it.ready))
    });
    if let Some(found) = discard_running::surplus(node, &deadline)? {
        return discard_running::run(node, confirmation, found, &deadline);
    }
    node.ask::<SurplusState>(&Request::Surplus)?;
    let status = node.status()?;
    match status.histories.problem() {
        Some(split) => {
            Err(Failure::refused(split).hint("run `quorate stop --cluster` on this side first"))
        }
        None if status.quorum => Ok(unchanged(confirmation, "this node follows the cluster")),
        None => Err(Failure::refused(NO_LEADER)),
    }
}

fn rejoin_stopped(
    settings: &Settings,
    confirmation: Confirmation,
    program: &dyn Program,
) -> Outcome {
    let start = || unchanged(confirmation, "start this node, and it follows the cluster");
    let Some(old) = OldData::find(settings)? else { return Ok(start()) };
    let has_run = old.state.is_some();
    drop(old.lock.map_err(Failure::failed)?);
    let peers = Peers::ask(settings, program.codec(&settings.group).name(), None, None)?;
    let witness = peers.witness().ok_or_else(|| Failure::refused(NO_LEADER))?;
    match has_run.then(|| plan_rejoin(settings, program.service(&settings.group), witness)) {
        Some(Ok(None)) => return Ok(start()),
        Some(Ok(Some(plan))) => return discard::run(settings, confirmation, program, &plan),
        Some(Err(error)) if !is_about_data(&error) => return Err(error.into()),
        Some(Err(error)) => complain(&format_args!("the node's data cannot be used: {error}")),
        None => {}
    }
    set_aside::empty(settings, confirmation)
}

/// Whether an empty data directory removes the cause. It does not help a wrong program or a failing host.
fn is_about_data(error: &ForcedRecoveryError) -> bool {
    let ForcedRecoveryError::Node(cause) = error else { return true };
    match &**cause {
        NodeError::Recovery { error, .. } => !matches!(error, RecoveryError::Io { .. }),
        NodeError::Host { error, .. } => error.kind() == ErrorKind::InvalidData,
        NodeError::NodeState(_) | NodeError::Replay { .. } | NodeError::StateDiverged { .. } => {
            true
        }
        _ => false,
    }
}

fn unchanged(confirmation: Confirmation, next: &str) -> u8 {
    if confirmation.json {
        print_line(json!({"all": false, "done": true}))
    } else {
        print_line(format_args!("nothing needs to be discarded; {next}"))
    }
}
