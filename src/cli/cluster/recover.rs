//! `quorate recover`: forces a new cluster from one node after the quorum is lost.

use std::io::{self, BufRead, IsTerminal, Read, Write};

use quorate_base::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate_base::limits::NODES_MAX;
use quorate_base::text::escape;
use quorate_host::config::{Settings, units};
use quorate_io::disk::files::DiskError;
use quorate_io::net::peer::Peer;
use quorate_runtime::NodeError;
use quorate_runtime::admin::protocol::response::OfferedPlan;
use quorate_runtime::admin::protocol::views::Accepted;
use quorate_runtime::admin::protocol::{Request, Route};
use quorate_runtime::admin::recovery::{Plan, PlanRequest, PlannedMember, time_text};
use quorate_runtime::node::survivor::{
    ForcedRecoveryError, Survey, force_stopped, survey_assuming,
};
use quorate_runtime::terminal::{complain, with_stdout};
use serde_json::json;

use super::{delta_control, discard, discard_running, recover_running};
use crate::admin::NodeFlags;
use crate::failure::{Failure, Outcome};
use crate::program::Program;

/// Force a new cluster from this node after permanent quorum loss
///
/// Entries that only the other nodes hold are lost, even if they were acknowledged. The command
/// shows what would be kept and lost, and asks for confirmation. It exits with 1 and changes
/// nothing if the other nodes can form a quorum, if one of them has a newer log, or if you do not
/// confirm. A running node restarts within its process, and then leads or, after `--discard`,
/// follows.
#[derive(clap::Args)]
#[allow(clippy::struct_excessive_bools)] // each is a flag of its own
pub(crate) struct Args {
    #[command(flatten)]
    node: NodeFlags,
    /// Keep this node's log even if another is newer; refused while the cluster has a leader
    #[arg(long, conflicts_with = "discard")]
    overwrite: bool,
    /// On a running node: refuse unless this many voters answer; above 1, they all vote again
    /// [default: 1]
    #[arg(long, value_name = "N", conflicts_with = "discard",
          value_parser = clap::value_parser!(u16).range(1..=NODES_MAX as i64))]
    required_nodes: Option<u16>,
    /// Treat these nodes as down although they cannot be polled or their ports are open
    #[arg(long, value_name = "IDS", conflicts_with = "discard", value_delimiter = ',',
          value_parser = clap::value_parser!(u16).range(..NODES_MAX as i64))]
    assume_down: Vec<u16>,
    /// Instead, discard this node's divergent entries so that it can rejoin the running cluster
    #[arg(long)]
    discard: bool,
    /// With --discard: discard the whole log, and fetch it again from the cluster
    #[arg(long, requires = "discard")]
    pub(crate) all: bool,
    /// Instead, replay the log of a stopped node whose state has diverged
    #[arg(long, conflicts_with_all = ["discard", "overwrite", "required_nodes"])]
    rebuild_state: bool,
    /// Instead, let the only voter start again without the synced entries that it has lost
    #[arg(long, conflicts_with_all = ["discard", "overwrite", "required_nodes", "rebuild_state", "assume_down"])]
    accept_loss: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// On a running node: wait this long for the plan and the result, not counting the confirmation
    #[arg(long, value_name = "TIME", default_value_t = 600, value_parser = units::seconds)]
    wait: u64,
    /// Print one JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

pub(crate) fn run(args: &Args, program: &dyn Program) -> Outcome {
    let (target, deadline) = args.node.target_within(args.wait)?;
    if args.rebuild_state {
        return super::rebuild::run(target.local_settings("--rebuild-state")?, args);
    }
    if args.accept_loss {
        return super::accept_loss::run(target.local_settings("--accept-loss")?, args, program);
    }
    let runs = target.runs(&deadline)?;
    if args.discard {
        let settings = target.local_settings("--discard")?;
        if let Some(found) = discard_running::surplus(target.admin(), &deadline)? {
            return discard_running::run(target.admin(), (settings, args), found, &deadline);
        }
        return discard::run(settings, args, || program.service(&settings.group));
    }
    let node = target.admin();
    let agree = |plan: &Plan| confirm(args, &plan.name, |out| write!(out, "{plan}"));
    if runs {
        if target.settings().is_none() {
            // An unreachable remote node is reported at once.
            let _members = node.reply::<Accepted>(&Request::Members, Route::Direct)?;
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
    if delta_control::load(settings).map_err(Failure::usage)?.always_follower {
        return Err(Failure::refused(
            "DELTACONTROL_ALWAYS_SLAVE=YES keeps this node from leading, so it cannot become the \
             only voter; remove that setting first",
        ));
    }
    let service = || program.service(&settings.group);
    let found = survey_assuming(settings, service(), args.overwrite, &args.assume_down)?;
    let plan = plan_of(settings, &found);
    let force = || force_stopped(settings, service(), &found, &Peer::own().name(), args.overwrite);
    let opened = agree(&plan)?.then(force).transpose()?.map(|generation| generation.to_string());
    Ok(report(args, &plan, opened.as_deref(), "start this node, and it becomes leader"))
}

/// Prints the result. `opened` is the new generation, if the operator has agreed.
fn report(args: &Args, plan: &Plan, opened: Option<&str>, next: &str) -> u8 {
    with_stdout(|out| {
        if args.json {
            let mut object = json!(plan);
            object["opened"] = json!(opened);
            writeln!(out, "{}", escape::json(&object.to_string()))?;
        } else if let Some(generation) = opened {
            writeln!(out, "created generation {generation}; {next}")?;
        }
        Ok(if opened.is_some() { EXIT_DONE } else { EXIT_FINDINGS })
    })
}

impl From<ForcedRecoveryError> for Failure {
    fn from(error: ForcedRecoveryError) -> Self {
        match &error {
            ForcedRecoveryError::Node(cause) => match &**cause {
                NodeError::Disk(DiskError::InUse { .. }) => Self::usage(error),
                _ => Self::failed(error),
            },
            _ => Self::refused(error),
        }
    }
}

/// Prints the plan and returns whether the operator agrees, by `--yes` or at the terminal.
pub(super) fn confirm(
    args: &Args,
    node_name: &str,
    plan: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> Result<bool, Failure> {
    ask_operator(args.yes, args.json, "node", node_name, plan)
}

/// As [`confirm`], with the name of any `kind` of thing.
pub(crate) fn ask_operator(
    yes: bool,
    json: bool,
    kind: &str,
    name: &str,
    plan: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> Result<bool, Failure> {
    if !json {
        match with_stdout(|out| plan(out).map(|()| EXIT_DONE)) {
            EXIT_DONE => {}
            code => return Err(Failure::new(code, "nothing was changed")),
        }
    }
    let agreed = yes || (!json && typed_name(kind, name));
    if !agreed {
        complain(&"nothing was changed; add --yes to proceed");
    }
    Ok(agreed)
}

fn typed_name(kind: &str, name: &str) -> bool {
    const LINE_BYTES_MAX: u64 = 4096;
    if !io::stdin().is_terminal() {
        return false;
    }
    complain(&format_args!("to proceed, type the name of this {kind} ({name}):"));
    let mut line = String::new();
    io::stdin().lock().take(LINE_BYTES_MAX).read_line(&mut line).is_ok() && line.trim() == name
}

fn plan_of(settings: &Settings, found: &Survey) -> Plan {
    let members = found.members.iter();
    let members = members.map(|(member, reply)| PlannedMember::new(member, *reply, found.recency));
    Plan {
        node: settings.node.id.0,
        name: settings.own().name.clone(),
        generation: found.generation.to_string(),
        entry: found.tail.sequence.0,
        position: found.tail.position.0,
        written: time_text(found.written),
        commit: found.commit.0.0,
        members: members.collect(),
    }
}
