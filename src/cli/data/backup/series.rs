//! `quorate backup --keep`: one node's backups in a directory, which other nodes and clusters may share.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::DateTime;
use quorate_admin::terminal::complain;
use quorate_base::text::escape;
use quorate_base::types::GroupId;
use quorate_io::disk::files::FileDisk;
use quorate_io::disk::links;
use quorate_io::disk::read_only::BesideDisk;
use quorate_journal::backup::read_manifest;
use quorate_sdk::config::Settings;

use crate::failure::Failure;

/// Sorts by time.
const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";
/// The suffix of a backup that is being written or deleted.
const PARTIAL: &str = ".partial";

pub(crate) struct Series<'a> {
    parent: &'a Path,
    prefix: String,
    group: GroupId,
    kept: usize,
}

impl<'a> Series<'a> {
    pub(crate) fn new(parent: &'a Path, settings: &Settings, kept: u32) -> Self {
        let prefix = format!("node-{}-", settings.node.id);
        Self { parent, prefix, group: settings.group.id, kept: kept as usize }
    }

    /// The path of the next backup. Deletes what interrupted backups have left, to make room for it.
    pub(crate) fn next(&self) -> Result<PathBuf, Failure> {
        for path in self.list(PARTIAL)? {
            // A backup that is being written holds the lock.
            if let Ok(_lock) = FileDisk::open_unchanged(&path) {
                links::remove_dir_all(&path).map_err(|error| Failure::file(&path, error))?;
            }
        }
        let now = || format!("{}{}", self.prefix, Timestamp::now().strftime(TIME_FORMAT));
        if self.parent.join(now()).exists() {
            sleep(Duration::from_secs(1));
        }
        Ok(self.parent.join(now()))
    }

    /// The size of the backups that are deleted after the next one.
    pub(crate) fn replaced_bytes(&self) -> u64 {
        let earlier = self.list("").unwrap_or_default();
        let manifests =
            earlier.iter().filter_map(|path| read_manifest(&BesideDisk::new(path)).ok());
        let own = manifests.filter(|manifest| manifest.group == self.group);
        own.rev().skip(self.kept - 1).map(|manifest| manifest.bytes()).sum()
    }

    /// Deletes the oldest backups. `newest` stays, even if the clock has gone back. So does a backup with
    /// a longer log, which is the only copy of its entries if the node has lost its data.
    pub(crate) fn prune(&self, newest: &Path) -> Result<(), Failure> {
        let end = |path: &Path| {
            let manifest = read_manifest(&BesideDisk::new(path)).ok()?;
            (manifest.group == self.group).then_some(manifest.end.sequence)
        };
        let reached = end(newest);
        let earlier =
            self.list("")?.into_iter().filter(|path| path != newest && end(path).is_some());
        let (longer, earlier): (Vec<_>, Vec<_>) = earlier.partition(|path| end(path) > reached);
        for path in &longer {
            complain(&format_args!(
                "warning: keeping {}, because it has more entries than the new backup; this node \
                 has lost data, or was restored",
                escape::path(path)
            ));
        }
        for path in earlier.into_iter().rev().skip(self.kept - 1) {
            let mut partial = path.clone().into_os_string();
            partial.push(PARTIAL);
            let deleted =
                links::rename(&path, &partial).and_then(|()| links::remove_dir_all(&partial));
            deleted.map_err(|error| {
                Failure::file(&path, error)
                    .hint("the new backup is complete, but this old one was not deleted")
            })?;
        }
        Ok(())
    }

    /// The directories whose names are the prefix, a time and `suffix`, oldest first.
    fn list(&self, suffix: &str) -> Result<Vec<PathBuf>, Failure> {
        let is_listed = |entry: &fs::DirEntry| {
            let name = entry.file_name();
            let time =
                name.to_str().and_then(|it| it.strip_prefix(&self.prefix)?.strip_suffix(suffix));
            time.is_some_and(|time| DateTime::strptime(TIME_FORMAT, time).is_ok())
                && entry.file_type().is_ok_and(|kind| kind.is_dir())
        };
        let entries =
            match fs::read_dir(self.parent).and_then(Iterator::collect::<io::Result<Vec<_>>>) {
                Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
                entries => entries.map_err(|error| Failure::file(self.parent, error))?,
            };
        let mut paths: Vec<_> =
            entries.iter().filter(|it| is_listed(it)).map(fs::DirEntry::path).collect();
        paths.sort();
        Ok(paths)
    }
}
