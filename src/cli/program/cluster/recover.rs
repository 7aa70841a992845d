//! `quorate recover`: forces a new cluster from one node after the quorum is lost, or from a backup.

use std::num::NonZeroU64;
use std::path::PathBuf;

use quorate_admin::protocol::response::OfferedPlan;
use quorate_admin::protocol::views::Accepted;
use quorate_admin::protocol::{Request, Route};
use quorate_admin::recovery::{Plan, PlanRequest, PlannedMember, silent_majority, time_text};
use quorate_admin::terminal::with_stdout;
use quorate_base::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate_base::limits::NODES_MAX;
use quorate_base::text::escape;
use quorate_data::node::admin::NodeFlags;
use quorate_data::program::Program;
use quorate_data::recovery::accept_loss;
use quorate_data::recovery::confirmation::Confirmation;
use quorate_data::recovery::stopped_node::{force_stopped, survey_with_forks};
use quorate_data::restore::{Job, Purpose, SourceFlags};
use quorate_io::net::peer::Peer;
use quorate_journal::recovery::RecoveryError;
use quorate_runtime::NodeError;
use quorate_runtime::node::recovery::force_new_cluster::{ForcedRecoveryError, Survey};
use quorate_sdk::config::{Settings, units};
use serde_json::json;

use super::{delta_control, recover_running, site};
use crate::failure::{Failure, Outcome};

/// Continue the cluster from this node's log, a backup or a chosen point
///
/// Use this when a majority of the voters or the active site is lost for good, or to undo commands.
/// Entries that only the other nodes hold are lost, even if they were acknowledged. The command asks
/// the members that it can reach, shows what would be kept and lost, and asks for confirmation. It
/// exits with 1 and changes nothing if the cluster can go on without it, or if you do not confirm. A
/// running node restarts within its process, and then leads.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    node: NodeFlags,
    /// Continue from this backup or old data directory; the node must be stopped
    #[arg(long, value_name = "DIR", conflicts_with_all = ["overwrite", "required_nodes", "rebuild_state"])]
    from: Option<PathBuf>,
    #[command(flatten)]
    source: SourceFlags,
    /// Keep this node's log even if another is newer, or serves again when this node starts
    #[arg(long)]
    overwrite: bool,
    /// On a running node: refuse unless this many voters answer; above 1, they all vote again
    /// [default: 1]
    #[arg(long, value_name = "N",
          value_parser = clap::value_parser!(u16).range(1..=NODES_MAX as i64))]
    required_nodes: Option<u16>,
    /// Treat these nodes as down although they cannot be polled or their ports are open
    #[arg(long, value_name = "IDS", value_delimiter = ',',
          value_parser = clap::value_parser!(u16).range(..NODES_MAX as i64))]
    assume_down: Vec<u16>,
    /// Instead, replay the log of a stopped node whose state has diverged
    #[arg(long, conflicts_with_all = ["overwrite", "required_nodes"])]
    rebuild_state: bool,
    /// With --rebuild-state: keep this build's results before this entry, and replay from there
    #[arg(long, value_name = "SEQUENCE", requires = "rebuild_state")]
    from_entry: Option<NonZeroU64>,
    /// On a running node: wait this long for the plan and the result, not counting the confirmation
    #[arg(long, value_name = "TIME", default_value_t = 600, value_parser = units::seconds)]
    wait: u64,
    #[command(flatten)]
    confirmation: Confirmation,
}

pub(crate) fn run(args: &Args, program: &dyn Program) -> Outcome {
    let (target, deadline) = args.node.target_within(args.wait)?;
    let confirmation = args.confirmation;
    if let Some(from) = &args.from {
        let settings = target.local_settings("--from")?;
        check_may_lead(args, settings)?;
        let purpose = Purpose::Recover { down: &args.assume_down };
        return Job { settings, program, from, source: &args.source, confirmation, purpose }.run();
    }
    if args.rebuild_state {
        let settings = target.local_settings("--rebuild-state")?;
        return quorate_data::recovery::rebuild::run(
            settings,
            program,
            args.from_entry,
            confirmation,
        );
    }
    let runs = target.runs(&deadline)?;
    let node = target.admin();
    let agree = |plan: &Plan| confirmation.ask(&plan.name, |out| write!(out, "{plan}"));
    if runs {
        if target.settings().is_none() {
            // An unreachable remote node is reported at once.
            let _members = node.reply::<Accepted>(&Request::Members, Route::Direct)?;
        }
        let sites = site::Caller { node, deadline: &deadline, json: confirmation.json };
        if !args.overwrite && args.required_nodes.is_none() && sites.is_at_standby_site() {
            return sites.take_over(&args.assume_down, confirmation.yes);
        }
        let request = PlanRequest {
            required: args.required_nodes,
            overwrite: args.overwrite,
            down: args.assume_down.clone(),
        };
        let OfferedPlan { plan, token, .. } =
            recover_running::plan(node, &Request::PlanRecovery(request), &deadline)?;
        let agreed = deadline.excluding(|| agree(&plan))?;
        let opened =
            agreed.then(|| recover_running::confirm(node, &token, &deadline)).transpose()?;
        return Ok(report(args, &plan, opened.as_deref(), "this node is the leader"));
    }
    if args.required_nodes > Some(1) {
        return Err(Failure::usage(
            "--required-nodes above 1 needs a running node; start it first",
        ));
    }
    let settings = target.local_settings("recovering a stopped node")?;
    quorate_data::node::local_node::require_files(settings)?;

    check_may_lead(args, settings)?;
    let service = || program.service(&settings.group);
    let surveyed = survey_with_forks(settings, service(), args.overwrite, &args.assume_down);
    let (found, since_fork) = match surveyed {
        Err(error) if lacks_synced_entries(&error) && accept_loss::applies(settings, program) => {
            return accept_loss::run(settings, confirmation, program);
        }
        found => found?,
    };
    let plan = plan_of(settings, &found, since_fork);
    let force = || force_stopped(settings, service(), &found, &Peer::own().name(), args.overwrite);
    let opened = agree(&plan)?.then(force).transpose()?.map(|generation| generation.to_string());
    Ok(report(args, &plan, opened.as_deref(), "start this node, and it becomes leader"))
}

fn check_may_lead(args: &Args, settings: &Settings) -> Result<(), Failure> {
    let is_installed_so = args
        .node
        .config
        .file(None)
        .is_ok_and(|file| quorate_data::host::layout::is_always_follower(&file));
    if is_installed_so || delta_control::load(settings).map_err(Failure::usage)?.always_follower {
        return Err(Failure::refused(
            "DELTACONTROL_ALWAYS_SLAVE=YES keeps this node from leading, so it cannot become the \
             only voter; remove that setting first",
        ));
    }
    Ok(())
}

/// Whether the node does not start because it lacks synced entries.
fn lacks_synced_entries(error: &ForcedRecoveryError) -> bool {
    let ForcedRecoveryError::Node(cause) = error else { return false };
    matches!(
        **cause,
        NodeError::Recovery {
            error: RecoveryError::SyncedEntriesLost { .. } | RecoveryError::Damage { .. },
            ..
        }
    )
}

/// Prints the result. `opened` is the new generation, if the operator has agreed.
fn report(args: &Args, plan: &Plan, opened: Option<&str>, next: &str) -> u8 {
    with_stdout(|out| {
        if args.confirmation.json {
            let mut object = json!(plan);
            object["opened"] = json!(opened);
            writeln!(out, "{}", escape::json(&object.to_string()))?;
        } else if let Some(generation) = opened {
            writeln!(out, "created generation {generation}; {next}")?;
        }
        Ok(if opened.is_some() { EXIT_DONE } else { EXIT_FINDINGS })
    })
}

fn plan_of(settings: &Settings, found: &Survey, since_fork: Vec<String>) -> Plan {
    let members = found.members.iter();
    let members = members.map(|(member, reply)| PlannedMember::new(member, *reply, found.recency));
    let is_silent = |node| {
        node != settings.node.id
            && found.members.iter().any(|(it, reply)| it.node() == node && reply.is_none())
    };
    Plan {
        silent_majority: silent_majority(found.members.iter().map(|(it, _)| it), is_silent),
        node: settings.node.id.0,
        name: settings.own().name.clone(),
        generation: found.generation.to_string(),
        entry: found.tail.sequence.0,
        position: found.tail.position.0,
        written: time_text(found.written),
        commit: found.commit.0.0,
        members: members.collect(),
        since_fork,
    }
}
