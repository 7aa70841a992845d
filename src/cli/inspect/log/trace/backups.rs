//! Chooses the backup in which a replay starts.

use std::path::{Path, PathBuf};

use quorate_admin::terminal::complain;
use quorate_base::types::{GroupId, Sequence};
use quorate_io::disk::read_only::BesideDisk;
use quorate_io::log_reader::{LogReader, ReadOptions};
use quorate_journal::backup::read_manifest;
use quorate_journal::snapshot::SnapshotReader;

use super::entry::stamp;

pub(super) struct Backup {
    pub(super) path: PathBuf,
    /// The last entry of its oldest snapshot.
    start: Sequence,
    /// The log begins no later than the backup ends.
    is_continued: bool,
    /// It ends in another history than the log.
    pub(super) diverges: bool,
}

/// The oldest is first.
#[derive(Default)]
pub(super) struct Backups(Vec<Backup>);

impl Backups {
    /// The backups of the cluster of `log` in the directory `path`, or else `path` itself.
    pub(super) fn at(path: &Path, log: &mut LogReader) -> Self {
        let group = log.group();
        let before_log = log.before().sequence;
        let below = path.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
        // `backup --keep` is writing or deleting a partial one.
        let whole = below.filter(|path| path.extension().is_none_or(|it| it != "partial"));
        let mut found: Vec<_> =
            whole.filter_map(|path| Some((start(&path, group)?, path))).collect();
        if found.is_empty() {
            found.push((start(path, group).unwrap_or(Sequence(0)), path.to_owned()));
        }
        found.sort();
        let mut backups: Vec<Backup> = Vec::new();
        for (start, path) in found {
            let end = read_manifest(&BesideDisk::new(&path)).ok().map(|it| it.end.sequence);
            let is_continued = end.is_none_or(|end| end >= before_log);
            let diverges = end.and_then(|end| diverges(&path, end, log)) == Some(true);
            if diverges {
                if backups.iter().any(|older| older.is_continued && !older.diverges) {
                    continue;
                }
                // It may be the only source of a state from before the histories diverge.
                complain(&format_args!(
                    "warning: {} ends in another history than this log, as after a restore; its replay may fail or show undone entries, so prefer an earlier backup",
                    path.display()
                ));
            }
            backups.push(Backup { path, start, is_continued, diverges });
        }
        if !backups.iter().any(|backup| backup.is_continued) {
            complain(&format_args!(
                "warning: no replay starts in {}, because it ends before this log begins with entry {}; add --archive, or name a later backup",
                path.display(),
                before_log.next()
            ));
        }
        Self(backups)
    }

    pub(super) fn newest_first(&self) -> impl Iterator<Item = &Path> {
        self.0.iter().rev().map(|backup| backup.path.as_path())
    }

    /// The backups from which a replay can reach `entry`, nearest first. Without one, the oldest is first.
    pub(super) fn leading_to(&self, entry: Option<Sequence>) -> Vec<&Backup> {
        let continued = self.0.iter().filter(|backup| backup.is_continued);
        match entry {
            Some(entry) => continued.rev().filter(|backup| backup.start < entry).collect(),
            None => continued.collect(),
        }
    }
}

/// Whether the last entry that both have differs. `None` if they do not overlap.
fn diverges(backup: &Path, end: Sequence, log: &mut LogReader) -> Option<bool> {
    // The search for an entry after the log stops at its end.
    let logged = stamp(log, end).or_else(|| {
        let last = log.before().sequence.min(end);
        stamp(log, last)
    })?;
    let mut copy = LogReader::open(backup, ReadOptions::default()).ok()?;
    Some(stamp(&mut copy, logged.sequence)? != logged)
}

fn start(backup: &Path, group: GroupId) -> Option<Sequence> {
    let disk = BesideDisk::new(backup);
    let manifest = read_manifest(&disk).ok().filter(|manifest| manifest.group == group)?;
    let Some(oldest) = manifest.snapshots().min() else { return Some(Sequence(0)) };
    Some(SnapshotReader::open(&disk, group, oldest).ok()?.stamp().before.sequence)
}
