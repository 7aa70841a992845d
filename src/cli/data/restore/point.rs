//! The flags of `quorate recover --from` that choose a point and its sources.

use std::path::{Path, PathBuf};

use quorate_admin::terminal::complain;
use quorate_base::text::{counted, escape};
use quorate_base::types::{Sequence, Timestamp};
use quorate_io::disk::archive::histories_after;
use quorate_io::disk::read_only::BesideDisk;
use quorate_io::disk::set_aside::folders;
use quorate_journal::backup::point::{Entry, Gap, Source, Target};
use quorate_journal::backup::{Flaw, Manifest};
use quorate_journal::state::node_state::NODE_STATE_NAME;

use crate::failure::Failure;
use crate::recovery::set_aside::state_in;

/// The most files that warnings name.
const FLAWS_SHOWN: usize = 20;

#[derive(clap::Args, Clone, Default)]
pub(crate) struct PointFlags {
    /// Also read later entries from this archive or another node's data directory (repeatable)
    #[arg(long, requires = "from", value_name = "DIR")]
    pub(crate) archive: Vec<PathBuf>,
    /// Stop after this entry [default: the end of the sources]
    #[arg(long, requires = "from", value_name = "SEQUENCE", value_parser = clap::value_parser!(u64).range(1..))]
    to_entry: Option<u64>,
    /// Stop before the first entry that is later than this time, such as 2026-11-22T09:30:00Z
    #[arg(long, requires = "from", value_name = "TIME", value_parser = time, conflicts_with = "to_entry")]
    to_time: Option<Timestamp>,
}

impl PointFlags {
    /// `None` asks for the backup as it is. A recovery keeps all that may have been acknowledged.
    pub(crate) fn target(&self, recovers: bool) -> Option<Target> {
        let entry = self.to_entry.map(|sequence| Target::Entry(Sequence(sequence)));
        let end =
            (!self.archive.is_empty()).then_some(if recovers { Target::Tail } else { Target::End });
        entry.or(self.to_time.map(Target::Time)).or(end)
    }

    /// Whether the operator has named the last entry or its time.
    pub(crate) fn names_a_point(&self) -> bool {
        self.to_entry.is_some() || self.to_time.is_some()
    }

    /// The directories that supply entries after `backup`, and those that only show what the restore undoes.
    ///
    /// The data on which the node last ran supplies entries, unless the operator has chosen a history
    /// by naming a data directory. Without `has_old_data`, the restore clears `data_dir`.
    pub(crate) fn sources(
        &self,
        data_dir: &Path,
        has_old_data: bool,
        backup: Option<&Manifest>,
    ) -> Result<[Vec<Source<BesideDisk>>; 2], Failure> {
        let is_same = |one: &Path, other: &Path| {
            one.canonicalize().is_ok_and(|one| other.canonicalize().is_ok_and(|other| one == other))
        };
        let group = backup.map(|backup| backup.group);
        let has_run = |path: &Path| path.join(NODE_STATE_NAME).exists();
        let mut named = self.archive.clone();
        named.retain(|path| has_old_data || !is_same(path, data_dir));
        let mut own = folders(data_dir);
        own.extend(has_old_data.then(|| data_dir.to_owned()));
        let last_run = own.into_iter().rfind(|path| has_run(path));
        let last_run =
            last_run.filter(|path| state_in(path).is_none_or(|it| Some(it.group) == group));
        let mut witnesses = Vec::new();
        if named.iter().any(|path| has_run(path)) {
            witnesses.extend(last_run);
        } else {
            named.extend(last_run);
        }
        witnesses.extend((has_old_data && !has_run(data_dir)).then(|| data_dir.to_owned()));
        witnesses.retain(|path| !named.iter().any(|named| is_same(named, path)));
        let mut sources = Vec::new();
        for path in &named {
            // The plan reports a backup without a manifest.
            let histories = path.read_dir().and_then(|_| match backup {
                Some(backup) => histories_after(path, backup),
                None => Ok(Vec::new()),
            });
            let histories = histories.map_err(|error| {
                Failure::usage(format_args!("--archive {}: {error}", escape::path(path)))
            })?;
            sources.extend(histories.iter().map(|history| source(history)));
        }
        Ok([sources, witnesses.iter().map(|path| source(path)).collect()])
    }
}

fn source(path: &Path) -> Source<BesideDisk> {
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

pub(crate) fn time_text(time: Timestamp) -> String {
    format!("{:.9}", jiff::Timestamp::from_nanosecond(time.0.into()).unwrap_or_default())
}

/// Warns about the files that could not be used.
pub(crate) fn warn(flaws: &[Flaw]) {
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
pub(crate) fn too_early(backup: &Path, earliest: Sequence) -> Failure {
    let advice = if earliest.0 > 1 { "; use an older backup" } else { "" };
    Failure::refused(format_args!(
        "{}: the earliest point that this backup can restore is entry {earliest}{advice}",
        escape::path(backup)
    ))
}

/// The error for a target after the end of the sources.
pub(crate) fn too_late(last: Entry, uncommitted: u64, gap: Option<&Gap>) -> Failure {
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
