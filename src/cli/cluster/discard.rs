//! `quorate recover --discard`: a node gives up what its group has not.

use std::io::{self, Write};

use quorate::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate::io::peer::Peer;
use quorate::runtime::config::Settings;
use quorate::runtime::events::loss_json;
use quorate::runtime::node::giving_up::{Surplus, give_up, look};
use quorate::runtime::terminal::{complain, with_stdout};
use quorate::service::BuiltIn;

use super::recover::{Args, confirmed, refuse};

pub(crate) fn run(settings: &Settings, args: &Args) -> u8 {
    let service = || BuiltIn::new(settings.group.service, settings.group.book);
    let found = match look(settings, service(), args.all) {
        Ok(found) => found,
        Err(error) => return refuse(&error),
    };
    if !args.json {
        let shown = with_stdout(|out| show(out, settings, &found).map(|()| EXIT_DONE));
        if shown != EXIT_DONE {
            return shown;
        }
    }
    let done = args.yes || (!args.json && confirmed(settings));
    if done {
        if let Err(error) = give_up(settings, service(), &found, &Peer::own().name()) {
            return refuse(&error);
        }
    } else {
        complain(&"nothing was changed; --yes does it");
    }
    with_stdout(|out| {
        if args.json {
            let mut object = loss_json(&found.loss);
            object["behind"] = found.at.sequence.0.into();
            object["all"] = found.all.into();
            object["done"] = done.into();
            writeln!(out, "{object}")?;
        } else if done {
            writeln!(out, "done: start this node now, it follows; quarantine/ keeps what it had")?;
        }
        Ok(if done { EXIT_DONE } else { EXIT_FINDINGS })
    })
}

fn show(out: &mut dyn Write, settings: &Settings, found: &Surplus) -> io::Result<()> {
    let (node, entry) = (settings.node.id, found.at.sequence);
    writeln!(out, "The group goes on: node {} hears its leader.\n", found.by)?;
    if found.all {
        writeln!(out, "kept      nothing: node {node} takes everything from the group")?;
    } else {
        writeln!(out, "kept      the log of node {node} up to entry {entry}, which both have")?;
    }
    writeln!(out, "given up  {}\n", found.loss)?;
    writeln!(
        out,
        "What is given up is moved to quarantine/. The node observes, or has no vote, until a leader has admitted it."
    )
}
