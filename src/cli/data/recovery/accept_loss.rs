//! `quorate recover`: lets the only voter start again after it has lost synced entries.

use std::io::{self, Write};

use quorate_admin::calls::HOLD_NOTICE;
use quorate_admin::terminal::with_stdout;
use quorate_base::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate_io::net::peer::Peer;
use quorate_journal::recovery::AcceptedLoss;
use quorate_runtime::node::recovery::accept_loss::{accept, plan};
use quorate_sdk::config::Settings;
use quorate_sdk::environment::Host;
use serde_json::json;

use crate::failure::{Failure, Outcome};
use crate::program::Program;
use crate::recovery::confirmation::Confirmation;

pub fn applies(settings: &Settings, program: &dyn Program) -> bool {
    matches!(plan(settings, program.service(&settings.group)), Ok(Some(_)))
}

pub fn run(settings: &Settings, confirmation: Confirmation, program: &dyn Program) -> Outcome {
    let nothing = || {
        Failure::refused(
            "this node lacks no synced entries, so there is no loss to accept; start it",
        )
    };
    let service = || program.service(&settings.group);
    let planned = plan(settings, service())?.ok_or_else(nothing)?;
    let done = confirmation.ask(&settings.own().name, |out| describe(out, &planned))?;
    let loss = if done {
        accept(&Host, settings, Some(service()), &Peer::own().name())?.ok_or_else(nothing)?
    } else {
        planned
    };
    Ok(with_stdout(|out| {
        if confirmation.json {
            let object = json!({
                "evidence": loss.evidence, "entry": loss.last.0, "position": loss.end.0,
                "truncated": loss.truncated, "superseded_segments": loss.superseded_segments,
                "file": loss.kept_at.as_ref().filter(|_| done), "done": done,
            });
            writeln!(out, "{object}")?;
        } else if done {
            writeln!(out, "done; start this node")?;
        }
        Ok(if done { EXIT_DONE } else { EXIT_FINDINGS })
    }))
}

fn describe(out: &mut dyn Write, loss: &AcceptedLoss) -> io::Result<()> {
    let AcceptedLoss { evidence, last, end, superseded_segments, .. } = loss;
    writeln!(out, "found     {evidence}")?;
    writeln!(out, "kept      the state up to entry {last}, position {end}")?;
    if *superseded_segments > 0 {
        writeln!(out, "replaced  the oldest {superseded_segments} segments, by a snapshot")?;
    }
    if !loss.truncated {
        return writeln!(
            out,
            "\nThe state loses no command. The segments are saved in quarantine/."
        );
    }
    writeln!(out, "lost      every later entry; their number is unknown")?;
    writeln!(out, "holds     {HOLD_NOTICE}\n")?;
    writeln!(out, "Clients may have had replies for the lost entries.")?;
    writeln!(out, "What is left of them is saved in quarantine/.")
}
