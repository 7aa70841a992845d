//! Chooses the backup in which a replay starts.

use std::path::{Path, PathBuf};

use quorate_base::types::{GroupId, Sequence};
use quorate_io::disk::read_only::BesideDisk;
use quorate_io::log_reader::{LogReader, ReadOptions};
use quorate_journal::backup::read_manifest;
use quorate_journal::snapshot::SnapshotReader;
use quorate_runtime::terminal::complain;

use super::entry::stamp;

/// Each backup with the last entry of its oldest snapshot, oldest first.
#[derive(Default)]
pub(super) struct Backups(Vec<(Sequence, PathBuf)>);

impl Backups {
    /// The backups of the cluster of `log` in the directory `path`, or else `path` itself.
    pub(super) fn at(path: &Path, log: &mut LogReader) -> Self {
        let group = log.group();
        let below = path.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
        // `backup --keep` is writing or deleting a partial one.
        let whole = below.filter(|path| path.extension().is_none_or(|it| it != "partial"));
        let mut found: Vec<_> =
            whole.filter_map(|path| Some((start(&path, group)?, path))).collect();
        if found.is_empty() {
            found.push((Sequence(0), path.to_owned()));
        }
        found.sort();
        let mut has_older = false;
        found.retain(|(_, backup)| {
            if diverges(backup, log) != Some(true) {
                has_older = true;
                return true;
            }
            // It may be the only source of a state from before the histories diverge.
            if !has_older {
                complain(&format_args!(
                    "warning: {} ends in another history than this log, as after a restore; its replay may fail or show undone entries, so prefer an earlier backup",
                    backup.display()
                ));
            }
            !has_older
        });
        Self(found)
    }

    pub(super) fn newest_first(&self) -> impl Iterator<Item = &Path> {
        self.0.iter().rev().map(|(_, path)| path.as_path())
    }

    /// The newest backup that has a state before `entry`, or else the oldest.
    pub(super) fn before(&self, entry: Option<Sequence>) -> Option<&Path> {
        let newest = self.0.iter().rfind(|(start, _)| Some(*start) < entry);
        newest.or(self.0.first()).map(|(_, path)| path.as_path())
    }
}

/// Whether the last entry that both have differs. `None` if they do not overlap.
fn diverges(backup: &Path, log: &mut LogReader) -> Option<bool> {
    let end = read_manifest(&BesideDisk::new(backup)).ok()?.end.sequence;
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
