//! The flags of `quorate restore` that choose a point, and the plan that an operator confirms.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use quorate_base::text::{counted, escape};
use quorate_base::types::{Sequence, Timestamp};
use quorate_io::disk::archive::histories_after;
use quorate_io::disk::read_only::BesideDisk;
use quorate_journal::backup::point::{Entry, Gap, Plan, Source, Target};
use quorate_journal::backup::{Flaw, read_manifest};
use quorate_runtime::terminal::complain;

use crate::failure::Failure;

/// The most files that warnings name.
const FLAWS_SHOWN: usize = 20;

#[derive(clap::Args)]
pub(super) struct PointFlags {
    /// Also read later entries from this archive or data directory (repeatable)
    #[arg(long, value_name = "DIR")]
    archive: Vec<PathBuf>,
    /// Stop after this entry [default: the last committed entry]
    #[arg(long, value_name = "SEQUENCE", value_parser = clap::value_parser!(u64).range(1..))]
    to_entry: Option<u64>,
    /// Stop before the first entry that is later than this time, such as 2026-11-22T09:30:00Z
    #[arg(long, value_name = "TIME", value_parser = time, conflicts_with = "to_entry")]
    to_time: Option<Timestamp>,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(super) yes: bool,
}

impl PointFlags {
    /// `None` asks for the backup as it is.
    pub(super) fn target(&self) -> Option<Target> {
        let entry = self.to_entry.map(|sequence| Target::Entry(Sequence(sequence)));
        let end = (!self.archive.is_empty()).then_some(Target::End);
        entry.or(self.to_time.map(Target::Time)).or(end)
    }

    /// The directories that may continue the backup in `from`.
    pub(super) fn sources(&self, from: &BesideDisk) -> Result<Vec<Source<BesideDisk>>, Failure> {
        // The plan reports a backup without a manifest.
        let (backup, mut sources) = (read_manifest(from).ok(), Vec::new());
        for path in &self.archive {
            let histories = path.read_dir().and_then(|_| match &backup {
                Some(backup) => histories_after(path, backup),
                None => Ok(Vec::new()),
            });
            let histories = histories.map_err(|error| {
                Failure::usage(format_args!("--archive {}: {error}", escape::path(path)))
            })?;
            sources.extend(histories.iter().map(|history| source(history)));
        }
        Ok(sources)
    }
}

pub(super) fn source(path: &Path) -> Source<BesideDisk> {
    Source { name: escape::path(path).into_owned(), disk: BesideDisk::new(path) }
}

/// A time without an offset is refused, because a wrong guess would move the point by hours.
fn time(text: &str) -> Result<Timestamp, String> {
    let time: jiff::Timestamp = text.parse().map_err(|_| {
        "expected a date and time with Z or an offset, such as 2026-11-22T09:30:00Z or \
         2026-11-22T10:30:00.25+01:00"
    })?;
    let nanoseconds = u64::try_from(time.as_nanosecond());
    nanoseconds.map(Timestamp).map_err(|_| "expected a time from 1970 to 2554".to_owned())
}

fn time_text(time: Timestamp) -> String {
    format!("{:.9}", jiff::Timestamp::from_nanosecond(time.0.into()).unwrap_or_default())
}

/// Warns about the files that could not be used.
pub(super) fn warn(flaws: &[Flaw]) {
    for flaw in flaws.iter().take(FLAWS_SHOWN) {
        complain(&format_args!("warning: {flaw}"));
    }
    if flaws.len() > FLAWS_SHOWN {
        complain(&format_args!(
            "warning: and {}",
            counted(flaws.len() - FLAWS_SHOWN, "other file")
        ));
    }
}

/// The error for a target before the oldest state of the backup.
pub(super) fn too_early(backup: &Path, earliest: Sequence) -> Failure {
    let advice = if earliest.0 > 1 { "; use an older backup" } else { "" };
    Failure::refused(format_args!(
        "{}: the earliest point that this backup can restore is entry {earliest}{advice}",
        escape::path(backup)
    ))
}

/// The error for a target after the end of the sources.
pub(super) fn too_late(last: Entry, uncommitted: u64, gap: Option<&Gap>) -> Failure {
    let why = match gap {
        Some(gap) => format!("; {gap}"),
        None if uncommitted > 0 => {
            format!("; no file records the next {} as committed", counted(uncommitted, "entry"))
        }
        None => String::new(),
    };
    let (sequence, time) = (last.sequence, time_text(last.time));
    Failure::refused(format_args!(
        "the sources reach only entry {sequence} of {time}{why}. Add another archive or a node's \
         data directory with --archive, or stop there with --to-entry {sequence}"
    ))
}

pub(super) fn print(
    out: &mut dyn Write,
    plan: &Plan<'_, BesideDisk>,
    backup: &Path,
    directory: &Path,
    as_new_cluster: bool,
) -> io::Result<()> {
    let (contents, log) = (&plan.contents, &plan.log);
    let (kept, last) = (contents.kept, contents.last);
    let mut row = |key: &str, value: String| writeln!(out, "{key:<10} {value}");
    row("directory", escape::path(directory).into_owned())?;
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
    if !contents.skips.is_empty() {
        let records = counted(contents.skips.len(), "later skip record");
        row("appends", format!("{records} for the kept entries"))?;
    }
    if let Some(gap) = &log.gap {
        row("gap", gap.to_string())?;
    }
    if as_new_cluster {
        return writeln!(
            out,
            "\nThe new cluster starts without any later entry. The old cluster is not changed, \
             and its nodes can\nkeep running."
        );
    }
    writeln!(
        out,
        "\nThe cluster loses every later entry, including those that these sources lack. Before you \
         start this\nnode, stop all nodes and move their data directories away. Otherwise they may \
         bring the entries back."
    )
}

pub(super) fn to_json(plan: &Plan<'_, BesideDisk>) -> Value {
    let (contents, log) = (&plan.contents, &plan.log);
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
        "warnings": log.flaws.iter().map(ToString::to_string).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_needs_an_offset() {
        let utc = time("1970-01-01T00:00:01.5Z");
        assert_eq!(utc, Ok(Timestamp(1_500_000_000)));
        assert_eq!(time("1970-01-01 01:00:01.5+01:00"), utc);
        assert_eq!(time(&time_text(Timestamp(7))), Ok(Timestamp(7)));
        for text in ["2026-11-22T09:30:00", "2026-11-22", "09:30", "5m", "1969-12-31T23:59:59Z"] {
            assert!(time(text).is_err(), "{text}");
        }
    }
}
