//! `quorate rotate status`.

use std::io::{self, Write};

use quorate_admin::rotation::MemberKeys;
use quorate_admin::terminal::table::print_table;
use quorate_admin::terminal::with_stdout;
use quorate_base::error::EXIT_DONE;
use quorate_base::text::escape;
use quorate_base::types::NodeId;
use quorate_transport::auth::rotation::Phase;
use serde_json::json;

use super::survey::Survey;
use crate::failure::print_line;

pub(super) fn print(survey: &Survey, as_json: bool) -> u8 {
    if !as_json {
        return with_stdout(|out| write_text(out, survey).map(|()| EXIT_DONE));
    }
    let members = survey.members.iter().map(|(node, answer)| {
        json!({"node": node.0, "keys": answer.as_ref().ok(), "error": answer.as_ref().err()})
    });
    print_line(escape::json(&json!({"members": members.collect::<Vec<_>>()}).to_string()))
}

fn write_text(out: &mut dyn Write, survey: &Survey) -> io::Result<()> {
    let headings = ["NODE", "PHASE", "GROUP", "CLIENT", "AUTHORITIES", "CERTIFICATE UNTIL"];
    let mut rows = vec![headings.map(str::to_owned)];
    rows.extend(survey.members.iter().map(|(node, answer)| row(*node, answer.as_ref().ok())));
    print_table(out, &rows)?;
    for (node, answer) in &survey.members {
        match answer {
            Err(why) => writeln!(out, "{}", escape::text(why))?,
            Ok(keys) => {
                let all = [&keys.key_file_problem, &keys.certificate_file_problem, &keys.problem];
                for why in all.into_iter().flatten() {
                    writeln!(out, "node {node}: {}", escape::text(why))?;
                }
            }
        }
    }
    if let Some(reminder) = survey.authority_reminder() {
        writeln!(out, "\n{reminder}")?;
    }
    if let Some(exposure) = survey.identity_exposure() {
        writeln!(out, "\nNote: {exposure}.")?;
    }
    let edges = survey.edges_without_authority();
    if !edges.is_empty() {
        writeln!(out, "\nThese are not known to trust the newest authority:")?;
        edges.iter().try_for_each(|edge| writeln!(out, "  {}", escape::text(edge)))?;
    }
    if let Some(mismatch) = survey.key_mismatch() {
        return writeln!(out, "\nThe keys differ: {}.", escape::text(&mismatch));
    }
    if survey.is_aborting() {
        return writeln!(
            out,
            "\nThe rotation is being aborted. Run `quorate rotate abort` to end it."
        );
    }
    if let Some(exposure) = survey.exposure() {
        return writeln!(out, "\nRun `quorate rotate start`, because {exposure}.");
    }
    if !survey.is_rotating() {
        return writeln!(out, "\nNo key rotation is in progress.");
    }
    if !survey.answers().all(|(_, keys)| keys.phase == Some(Phase::Waiting)) {
        return writeln!(out, "\nThe rotation goes on by itself once every member takes part.");
    }
    match survey.old_key_users() {
        None => writeln!(out, "\nNo leader has said yet which sessions use the old client key."),
        Some(users) if users.is_empty() => {
            writeln!(out, "\nNo client uses an old key. Run `quorate rotate finish`.")
        }
        Some(users) => {
            writeln!(out, "\nThese still use an old key:")?;
            users.iter().try_for_each(|user| writeln!(out, "  {}", escape::text(user)))
        }
    }
}

fn row(node: NodeId, keys: Option<&MemberKeys>) -> [String; 6] {
    let Some(keys) = keys else {
        return [node.to_string().as_str(), "unknown", "-", "-", "-", "-"].map(str::to_owned);
    };
    let ids = |ids: &[u8]| ids.iter().map(u8::to_string).collect::<Vec<_>>().join(",");
    [
        node.to_string(),
        keys.phase.map_or("none", Phase::name).to_owned(),
        ids(&keys.group),
        ids(&keys.client),
        keys.certificates.as_ref().map_or(0, |own| own.authorities.len()).to_string(),
        escape::text(keys.certificate_until.as_deref().unwrap_or("-")).into_owned(),
    ]
}
