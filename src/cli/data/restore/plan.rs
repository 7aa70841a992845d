//! Prints the plan of a restore, which an operator confirms.

use std::io::{self, Write};
use std::path::Path;

use serde_json::{Value, json};

use quorate_base::frame::members::MemberList;
use quorate_base::text::{counted, escape};
use quorate_io::disk::read_only::BesideDisk;
use quorate_journal::backup::point::{Decision, NewerLog, Plan};
use quorate_runtime::members_json;

use super::point::time_text;

/// The warnings about the chosen point.
pub(crate) fn warnings(plan: &Plan<'_, BesideDisk>) -> impl Iterator<Item = String> {
    let revival = plan.undone.revival.as_ref().map(ToString::to_string);
    revival.into_iter().chain(plan.contents.clock_step.map(|step| step.to_string()))
}

fn describe_members(list: &MemberList) -> String {
    if list.is_empty() {
        return "the members of the configuration".to_owned();
    }
    let nodes = |kind: &str, votes: bool| {
        let members = list.members().filter(|member| member.is_voter() == votes);
        let ids: Vec<_> = members.map(|member| member.node().to_string()).collect();
        (!ids.is_empty()).then(|| format!("{kind} {}", ids.join(", ")))
    };
    let site =
        list.sites().map(|sites| format!("active site {}", escape::text(sites.active().as_str())));
    let parts = [nodes("voters", true), nodes("observers", false), site];
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

/// `moves` says where the old data goes, if there is any.
pub(crate) fn print(
    out: &mut dyn Write,
    plan: &Plan<'_, BesideDisk>,
    backup: &Path,
    directory: &Path,
    moves: Option<String>,
) -> io::Result<()> {
    let (contents, log, undone) = (&plan.contents, &plan.log, &plan.undone);
    let (kept, last) = (contents.kept, contents.last);
    let mut row = |key: &str, value: String| writeln!(out, "{key:<10} {value}");
    row("directory", escape::path(directory).into_owned())?;
    if let Some(moves) = moves {
        row("moves", moves)?;
    }
    row("backup", format!("{}, up to entry {}", escape::path(backup), plan.backup.end.sequence))?;
    for (name, segments) in log.usage() {
        let usage = match segments {
            0 if log.gap.is_none() && log.flaws.is_empty() => "not needed".to_owned(),
            0 => "not used".to_owned(),
            _ => format!("{} used", counted(segments, "segment")),
        };
        row("archive", format!("{name}, {usage}"))?;
    }
    let start = plan.snapshots.last().map_or_else(
        || "the first entry".to_owned(),
        |stamp| format!("the snapshot at entry {}", stamp.before.sequence),
    );
    row("replays", format!("from {start}"))?;
    let (time, generation) = (time_text(kept.time), contents.generation);
    row("keeps", format!("up to entry {} of {time}, in generation {generation}", kept.sequence))?;
    if last.sequence > kept.sequence {
        let entries = counted(last.sequence.0 - kept.sequence.0, "committed entry");
        row(
            "drops",
            format!("{entries}, up to entry {} of {}", last.sequence, time_text(last.time)),
        )?;
    }
    if log.end.sequence > last.sequence {
        let entries = counted(log.end.sequence.0 - last.sequence.0, "entry");
        row("ignores", format!("{entries} that no file records as committed"))?;
    }
    if let Some(NewerLog { source, last, generation, .. }) = &undone.newer_log {
        let (sequence, time) = (last.sequence, time_text(last.time));
        let end = format!("up to entry {sequence} of {time}, in generation {generation}");
        row("drops", format!("the newer log in {source}, {end}"))?;
    }
    let repeated = undone.repeated.iter().map(|it| ("repeats", it));
    let listed = undone.decisions.listed.iter().map(|it| ("undoes", it));
    for (key, Decision { sequence, what, by, .. }) in repeated.chain(listed) {
        let by = if by.is_empty() { String::new() } else { format!(", by {by}") };
        row(key, format!("{what} (entry {sequence}{by})"))?;
    }
    for kind in &undone.decisions.omitted {
        row(
            "undoes",
            format!("further entries of the kind {kind}; `quorate log dump` lists them"),
        )?;
    }
    if undone.decisions.listed.iter().any(|it| it.kind == "revocation") {
        row("hint", "those credentials and rights are valid again".to_owned())?;
    }
    if let Some(members) = &undone.members {
        let then = describe_members(&contents.members.unwrap_or_default().1);
        let now = describe_members(members);
        row("appends", format!("the newest member list ({now}) in place of the point's ({then})"))?;
    }
    if !contents.skips.is_empty() {
        let records = counted(contents.skips.len(), "later skip record");
        row("appends", format!("{records} for the kept entries"))?;
    }
    if let Some(gap) = &log.gap {
        row("gap", gap.to_string())?;
    }
    Ok(())
}

pub(crate) fn to_json(plan: &Plan<'_, BesideDisk>, set_aside: Option<&Path>) -> Value {
    let (contents, log, undone) = (&plan.contents, &plan.log, &plan.undone);
    let flaws = log.flaws.iter().map(ToString::to_string);
    let decision = |decision: &Decision| {
        let Decision { sequence, kind, what, by, .. } = decision;
        json!({ "sequence": sequence.0, "kind": kind, "what": what, "by": by })
    };
    let newer_log = |NewerLog { source, last, generation, .. }: &NewerLog| {
        let generation = generation.to_string();
        json!({ "directory": source, "sequence": last.sequence.0, "generation": generation })
    };
    let archives = log.usage().map(|(name, count)| json!({ "directory": name, "segments": count }));
    json!({
        "backup_sequence": plan.backup.end.sequence.0,
        "archives": archives.collect::<Vec<_>>(),
        "from_snapshot": plan.snapshots.last().map(|stamp| stamp.before.sequence.0),
        "sequence": contents.kept.sequence.0,
        "time": time_text(contents.kept.time),
        "generation": contents.generation.to_string(),
        "dropped": contents.last.sequence.0 - contents.kept.sequence.0,
        "uncommitted": log.end.sequence.0 - contents.last.sequence.0,
        "skip_records": contents.skips.len(),
        "gap": log.gap.as_ref().map(ToString::to_string),
        "warnings": warnings(plan).chain(flaws).collect::<Vec<_>>(),
        "undoes": undone.decisions.listed.iter().map(decision).collect::<Vec<_>>(),
        "repeats": undone.repeated.iter().map(decision).collect::<Vec<_>>(),
        "undoes_more": undone.decisions.omitted,
        "newer_log": undone.newer_log.as_ref().map(newer_log),
        "brings_back_after": undone.revival.as_ref().map(|revival| revival.after.0),
        "members": undone.members.as_ref().map(members_json),
        "set_aside": set_aside.map(escape::path),
    })
}
