//! `quorate recover`: a person decides which log goes on, where no quorum can.

use std::io::{self, BufRead, IsTerminal, Write};

use jiff::Timestamp;
use quorate::control::message::Opinion;
use quorate::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS, EXIT_USAGE};
use quorate::io::files::DiskError;
use quorate::io::peer::Peer;
use quorate::link::Recency;
use quorate::runtime::NodeError;
use quorate::runtime::config::Settings;
use quorate::runtime::node::survivor::{Survey, SurvivorError, go_on_alone, survey};
use quorate::runtime::terminal::{complain, with_stdout};
use quorate::service::BuiltIn;
use serde_json::json;

use super::discard as give_up;
use crate::cli::flags::ConfigFlags;

/// Lets a node that does not run go on alone, for a group that has lost its quorum for good: what only the others had is lost
///
/// Says first what there is and what would be lost. Exit code 1: nothing was changed, because another node could go on without
/// this one, has the better log, or because nobody said yes. With --overwrite this log is made the group's even where another
/// one is more recent; with --discard this node gives up what the group has not, and follows it.
#[derive(clap::Args)]
#[allow(clippy::struct_excessive_bools)] // each is a flag of its own
pub(crate) struct Args {
    #[command(flatten)]
    config: ConfigFlags,
    /// This log wins, whatever the others have: they give up what contradicts it (nobody may lead meanwhile)
    #[arg(long, conflicts_with = "discard")]
    overwrite: bool,
    /// This node gives up what it alone has, and follows the group that went on without that
    #[arg(long)]
    discard: bool,
    /// With --discard: its whole log, which it then takes from the group
    #[arg(long, requires = "discard")]
    pub(crate) all: bool,
    /// Does it without asking
    #[arg(long)]
    pub(crate) yes: bool,
    /// One JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

pub(crate) fn run(args: &Args) -> u8 {
    let settings = match args.config.settings() {
        Ok(settings) => settings,
        Err(code) => return code,
    };
    if args.discard {
        return give_up::run(&settings, args);
    }
    let service = || BuiltIn::new(settings.group.service, settings.group.book);
    let found = match survey(&settings, service(), args.overwrite) {
        Ok(found) => found,
        Err(error) => return refuse(&error),
    };
    if !args.json {
        let shown = with_stdout(|out| show(out, &settings, &found).map(|()| EXIT_DONE));
        if shown != EXIT_DONE {
            return shown;
        }
    }
    let opened = if args.yes || (!args.json && confirmed(&settings)) {
        match go_on_alone(&settings, service(), &found, &Peer::own().name()) {
            Ok(generation) => Some(generation),
            Err(error) => return refuse(&error),
        }
    } else {
        complain(&"nothing was changed; --yes does it");
        None
    };
    with_stdout(|out| {
        if args.json {
            let opened = opened.map(|generation| generation.to_string());
            writeln!(out, "{}", object(&found, opened.as_deref()))?;
        } else if let Some(generation) = opened {
            writeln!(out, "generation {generation} is open: start this node now, it leads")?;
        }
        Ok(if opened.is_some() { EXIT_DONE } else { EXIT_FINDINGS })
    })
}

pub(crate) fn refuse(error: &SurvivorError) -> u8 {
    complain(error);
    match error {
        SurvivorError::Node(error) => match &**error {
            NodeError::Disk(DiskError::InUse { .. }) => EXIT_USAGE,
            _ => EXIT_FAILURE,
        },
        _ => EXIT_FINDINGS,
    }
}

fn written(found: &Survey) -> String {
    let time = Timestamp::from_nanosecond(found.written.0.into()).unwrap_or_default();
    format!("{time:.3}")
}

fn show(out: &mut dyn Write, settings: &Settings, found: &Survey) -> io::Result<()> {
    let (node, tail) = (settings.node.id, found.tail);
    let (entry, position, time) = (tail.sequence, tail.position, written(found));
    writeln!(out, "Node {node} would go on alone.\n")?;
    writeln!(out, "kept      its log up to entry {entry} at position {position}, written {time}")?;
    writeln!(out, "committed known up to position {}; the rest of it will be, too", found.commit)?;
    writeln!(
        out,
        "lost      all that the others decided behind entry {entry}: whatever clients were told since {time}, at worst\n"
    )?;
    for (member, said) in &found.members {
        let (name, said) = (member.name(), answer(said.as_ref(), found.recency));
        let said = if member.node() == node { "this node: votes alone, and leads" } else { &said };
        writeln!(out, "node {:<4} {name:<16} {said}", member.node())?;
    }
    writeln!(
        out,
        "\nThe others observe when they come back, until `quorate member promote`. Those that do not answer must be down: whoever \
         runs on without this node makes another history."
    )
}

fn answer(said: Option<&Opinion>, own: Recency) -> String {
    match said {
        Some(said) if said.recency > own => {
            format!("answers; it has MORE, up to position {}: that is given up", said.recency.tail)
        }
        Some(said) => format!("answers; its log ends at position {}", said.recency.tail),
        None => "no answer".to_owned(),
    }
}

/// Asks the person at the terminal, if there is one.
pub(crate) fn confirmed(settings: &Settings) -> bool {
    if !io::stdin().is_terminal() {
        return false;
    }
    let name = &settings.own().name;
    complain(&format_args!("to do it, type the name of this node ({name}):"));
    let mut line = String::new();
    io::stdin().lock().read_line(&mut line).is_ok() && line.trim() == name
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
