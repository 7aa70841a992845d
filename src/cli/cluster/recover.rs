//! `quorate recover`: forces a new cluster from one node after the quorum is lost.

use std::io::{self, BufRead, IsTerminal, Read, Write};

use jiff::Timestamp;
use quorate::control::message::Opinion;
use quorate::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate::io::files::DiskError;
use quorate::io::peer::Peer;
use quorate::link::Recency;
use quorate::runtime::NodeError;
use quorate::runtime::config::{GroupSettings, Settings};
use quorate::runtime::node::survivor::{Survey, SurvivorError, go_on_alone, survey};
use quorate::runtime::terminal::{complain, with_stdout};
use quorate::service::Service;
use quorate::text::escape;
use serde_json::json;

use super::discard;
use crate::cli::failure::{Failure, Outcome};
use crate::cli::flags::ConfigFlags;

/// Force a new cluster from this stopped node after permanent quorum loss
///
/// Entries that only the other nodes hold are lost, even if they were acknowledged. The command
/// shows what would be kept and lost, and asks for confirmation. It exits with 1 and changes
/// nothing if the other nodes can form a quorum, if one of them has a newer log, or if you do not
/// confirm.
#[derive(clap::Args)]
#[allow(clippy::struct_excessive_bools)] // each is a flag of its own
pub(crate) struct Args {
    #[command(flatten)]
    config: ConfigFlags,
    /// Keep this node's log even if another is newer; refused while the group has a leader
    #[arg(long, conflicts_with = "discard")]
    overwrite: bool,
    /// Instead, discard this node's divergent entries so that it can rejoin the running group
    #[arg(long)]
    discard: bool,
    /// With --discard: discard the whole log, and fetch it again from the group
    #[arg(long, requires = "discard")]
    pub(crate) all: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Print one JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

pub(crate) fn run<S: Service>(args: &Args, service: &impl Fn(&GroupSettings) -> S) -> Outcome {
    let settings = args.config.settings()?;
    let service = || service(&settings.group);
    if args.discard {
        return discard::run(&settings, args, service);
    }
    let found = survey(&settings, service(), args.overwrite)?;
    let generation = if confirm(args, &settings, |out| show(out, &settings, &found))? {
        Some(go_on_alone(&settings, service(), &found, &Peer::own().name())?.to_string())
    } else {
        None
    };
    Ok(with_stdout(|out| {
        if args.json {
            writeln!(out, "{}", object(&found, generation.as_deref()))?;
        } else if let Some(generation) = &generation {
            writeln!(
                out,
                "created generation {generation}; start this node, and it becomes leader"
            )?;
        }
        Ok(if generation.is_some() { EXIT_DONE } else { EXIT_FINDINGS })
    }))
}

impl From<SurvivorError> for Failure {
    fn from(error: SurvivorError) -> Self {
        match &error {
            SurvivorError::Node(cause) => match &**cause {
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
    settings: &Settings,
    plan: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> Result<bool, Failure> {
    if !args.json {
        match with_stdout(|out| plan(out).map(|()| EXIT_DONE)) {
            EXIT_DONE => {}
            code => return Err(code.into()),
        }
    }
    let agreed = args.yes || (!args.json && typed_name(&settings.own().name));
    if !agreed {
        complain(&"nothing was changed; add --yes to proceed");
    }
    Ok(agreed)
}

fn typed_name(name: &str) -> bool {
    const LINE_BYTES_MAX: u64 = 4096;
    if !io::stdin().is_terminal() {
        return false;
    }
    complain(&format_args!("to proceed, type the name of this node ({name}):"));
    let mut line = String::new();
    io::stdin().lock().take(LINE_BYTES_MAX).read_line(&mut line).is_ok() && line.trim() == name
}

fn written(found: &Survey) -> String {
    let time = Timestamp::from_nanosecond(found.written.0.into()).unwrap_or_default();
    format!("{time:.3}")
}

fn show(out: &mut dyn Write, settings: &Settings, found: &Survey) -> io::Result<()> {
    let (node, tail) = (settings.node.id, found.tail);
    let (entry, position, time) = (tail.sequence, tail.position, written(found));
    writeln!(out, "Node {node} would form a new cluster alone.\n")?;
    writeln!(out, "kept      its log up to entry {entry} at position {position}, written {time}")?;
    writeln!(
        out,
        "committed up to position {}; the rest of the log will commit too",
        found.commit
    )?;
    writeln!(
        out,
        "lost      entries that other nodes committed after entry {entry}: at worst, everything \
         acknowledged since {time}\n"
    )?;
    for (member, reply) in &found.members {
        let state = if member.node() == node {
            "this node: becomes the only voter and the leader".to_owned()
        } else {
            describe(reply.as_ref(), found.recency)
        };
        writeln!(out, "node {:<4} {:<16} {state}", member.node(), escape::text(member.name()))?;
    }
    writeln!(
        out,
        "\nThe other nodes return as observers until you run `quorate member promote`.\n\
         Make sure that the nodes that do not answer are down. If they still run, the logs diverge."
    )
}

fn describe(reply: Option<&Opinion>, own: Recency) -> String {
    match reply.map(|reply| reply.recency) {
        Some(log) if log > own => {
            format!("answers; its NEWER log, up to position {}, will be overwritten", log.tail)
        }
        Some(log) => format!("answers; its log ends at position {}", log.tail),
        None => "no answer".to_owned(),
    }
}

fn object(found: &Survey, opened: Option<&str>) -> serde_json::Value {
    let members = found.members.iter().map(|(member, said)| {
        let tail = said.map(|said| said.recency.tail.0.0);
        json!({"node": member.node().0, "name": member.name(), "answers": said.is_some(), "tail": tail})
    });
    json!({
        "generation": found.generation.to_string(), "entry": found.tail.sequence.0,
        "position": found.tail.position.0, "written": written(found),
        "commit": found.commit.0.0, "members": members.collect::<Vec<_>>(), "opened": opened,
    })
}
