//! The target directory of a backup. It has a temporary name until the whole backup is durable.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::files::{DiskError, FileDisk, LOCK_NAME};
use super::links;
use super::ownership::create_directory_like;
use quorate_base::frame::levels::level_of_backup_marker;
use quorate_journal::Disk;
use quorate_journal::backup::{MANIFEST_NAME, SIDE_FILES};
use quorate_journal::output::OUTPUT_FOLDER;
use quorate_journal::output::copy::is_output_file;
use quorate_journal::parse_segment_name;
use quorate_journal::snapshot::{SNAPSHOT_FOLDER, parse_snapshot_name};
use quorate_journal::state::node_state::NODE_STATE_NAME;

/// The suffix of the directory's name while the backup is incomplete.
const PARTIAL_SUFFIX: &str = ".partial";
/// The empty file that marks an unfinished backup, also after it has been copied or renamed.
const UNFINISHED_NAME: &str = "backup.unfinished";

/// Whether `path` holds a backup that is being written or was interrupted.
#[must_use]
pub fn is_unfinished(path: &Path) -> bool {
    // Release 0.1.2 and earlier wrote no marker.
    let has_suffix = |path: PathBuf| path.to_string_lossy().ends_with(PARTIAL_SUFFIX);
    let is_unmarked = path.canonicalize().is_ok_and(has_suffix)
        && path.join(LOCK_NAME).exists()
        && !path.join(NODE_STATE_NAME).exists();
    is_unmarked || path.join(UNFINISHED_NAME).exists()
}

/// A backup directory that is being written. Dropping it before [`BackupFolder::finish`] removes the backup.
#[derive(Debug)]
pub struct BackupFolder {
    path: PathBuf,
    partial: PathBuf,
    disk: FileDisk,
    is_complete: bool,
}

impl Drop for BackupFolder {
    fn drop(&mut self) {
        if !self.is_complete {
            let _ = self.remove(); // otherwise the next backup to this path does it
        }
    }
}

/// Why a backup cannot be written to a directory.
#[derive(Debug, thiserror::Error)]
pub enum BackupFolderError {
    /// The target is a file, or a directory that is not empty.
    #[error("{}: not empty; choose a new or empty directory for the backup", path.display())]
    NotEmpty {
        /// The directory, or the file.
        path: PathBuf,
    },
    /// Another process writes a backup there.
    #[error("{}: another process is writing a backup there", path.display())]
    InUse {
        /// The directory that it writes.
        path: PathBuf,
    },
    /// A system call failed.
    #[error("{}: {error}", path.display())]
    Host {
        /// The file or directory on which it failed.
        path: PathBuf,
        /// The host's error.
        #[source]
        error: io::Error,
    },
}

impl BackupFolder {
    /// Begins a backup in `path`, which must be absent or an empty directory. Removes the files of
    /// an earlier backup that was interrupted.
    ///
    /// # Errors
    /// [`BackupFolderError`].
    pub fn begin(path: &Path) -> Result<Self, BackupFolderError> {
        let path = std::path::absolute(path).map_err(host(path))?;
        match fs::read_dir(&path).map(|mut entries| entries.next().is_none()) {
            Ok(true) => {}
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) if error.kind() != ErrorKind::NotADirectory => {
                return Err(host(&path)(error));
            }
            _ => return Err(BackupFolderError::NotEmpty { path }),
        }
        let mut name = path.file_name().map_or_else(OsString::new, OsString::from);
        name.push(PARTIAL_SUFFIX);
        let partial = path.with_file_name(name);
        if let Ok(replaced) = fs::symlink_metadata(&path) {
            check_replaceable(&path, &replaced).map_err(host(&path))?;
            create_directory_like(&partial, &replaced)
                .map_err(with_advice)
                .map_err(host(&partial))?;
        }
        let disk = FileDisk::open(&partial).map_err(|error| match error {
            DiskError::InUse { directory: path, .. } => BackupFolderError::InUse { path },
            DiskError::Host { path, error } => BackupFolderError::Host { path, error },
        })?;
        let left = disk.list().map_err(host(&partial))?;
        let stays = |name: &str| name == LOCK_NAME || name == UNFINISHED_NAME;
        let left: Vec<_> = left.iter().filter(|name| !stays(name)).collect();
        if let Some(other) = left.iter().find(|name| !is_of_a_backup(name)) {
            return Err(BackupFolderError::NotEmpty { path: partial.join(other) });
        }
        let folder = Self { path, partial, disk, is_complete: false };
        let Self { partial, disk, .. } = &folder;
        let marker = partial.join(UNFINISHED_NAME);
        if !marker.exists() {
            disk.create(UNFINISHED_NAME)
                .and_then(|_| disk.sync_directory())
                .map_err(host(&marker))?;
        }
        for name in left {
            disk.remove(name).map_err(host(&partial.join(name)))?;
        }
        Ok(folder)
    }

    /// The disk to which the backup's files are written.
    #[must_use]
    pub fn disk(&self) -> &FileDisk {
        &self.disk
    }

    /// Renames the directory to its final name. Call it once all files are durable.
    ///
    /// # Errors
    /// Any I/O error. Unless the rename has succeeded, the directory keeps its temporary name.
    pub fn finish(mut self) -> Result<(), BackupFolderError> {
        self.is_complete = true;
        let Self { path, partial, disk, .. } = &self;
        disk.remove(UNFINISHED_NAME).map_err(host(&partial.join(UNFINISHED_NAME)))?;
        links::rename(partial, path).map_err(host(partial))?;
        // Unlock only after the rename, because another backup would clear an unlocked `.partial`
        // directory.
        let lock = path.join(LOCK_NAME);
        links::remove_file(&lock).map_err(host(&lock))?;
        for directory in [Some(path.as_path()), path.parent()].into_iter().flatten() {
            File::open(directory)
                .and_then(|directory| directory.sync_all())
                .map_err(host(directory))?;
        }
        Ok(())
    }

    /// Removes only what a backup writes, because the directory may have existed before. The marker goes after the data.
    fn remove(&self) -> io::Result<()> {
        let names = self.disk.list()?;
        let own = names.iter().map(String::as_str).filter(|name| is_of_a_backup(name));
        for name in own.chain(SIDE_FILES.iter().copied()).chain([UNFINISHED_NAME, LOCK_NAME]) {
            match self.disk.remove(name) {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        for folder in [SNAPSHOT_FOLDER, OUTPUT_FOLDER] {
            // It may be absent, and the last step fails if it stays.
            let _ = fs::remove_dir(links::entry(self.partial.join(folder))?);
        }
        fs::remove_dir(links::entry(&self.partial)?)
    }
}

/// Refuses a target that the final rename could not replace, before anything is written beside it.
fn check_replaceable(path: &Path, found: &fs::Metadata) -> io::Result<()> {
    let parent = fs::metadata(path.parent().unwrap_or(path))?;
    if found.is_dir() && found.dev() == parent.dev() {
        return Ok(());
    }
    Err(io::Error::other(
        "a backup cannot replace a mount point or a symbolic link; name a new directory inside it",
    ))
}

fn with_advice(error: io::Error) -> io::Error {
    if error.kind() != ErrorKind::PermissionDenied {
        return error;
    }
    let advice = "a backup is written beside its target and then renamed, so name a new directory \
                  inside one that this user can write";
    io::Error::new(error.kind(), format!("{error}; {advice}"))
}

fn is_of_a_backup(name: &str) -> bool {
    let bare = name.strip_suffix(".new").unwrap_or(name);
    bare == MANIFEST_NAME
        || level_of_backup_marker(bare).is_some()
        || parse_segment_name(bare).is_some()
        || parse_snapshot_name(bare).is_some()
        || is_output_file(bare)
}

fn host(path: &Path) -> impl FnOnce(io::Error) -> BackupFolderError + use<> {
    let path = path.to_owned();
    move |error| BackupFolderError::Host { path, error }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::test_directory::TestDirectory;

    #[test]
    fn it_has_its_name_only_when_it_is_whole() {
        let directory = TestDirectory::new("backup-folder");
        let path = directory.path().join("monday");
        for empty in [false, true] {
            if empty {
                fs::create_dir(&path).unwrap();
            }
            let folder = BackupFolder::begin(&path).unwrap();
            let again = BackupFolder::begin(&path).unwrap_err();
            assert!(matches!(again, BackupFolderError::InUse { .. }), "{again}");
            folder.disk().create(MANIFEST_NAME).unwrap();
            assert_eq!(path.exists(), empty);
            folder.finish().unwrap();
            let names: Vec<_> = fs::read_dir(&path).unwrap().map(Result::unwrap).collect();
            assert_eq!(names.len(), 1, "{names:?}");
            fs::remove_dir_all(&path).unwrap();
        }
        assert!(!directory.path().join("monday.partial").exists());
    }

    #[test]
    fn target_that_cannot_be_replaced_is_refused_before_anything_is_written() {
        let directory = TestDirectory::new("backup-link");
        let [empty, link] = ["empty", "link"].map(|name| directory.path().join(name));
        fs::create_dir(&empty).unwrap();
        std::os::unix::fs::symlink(&empty, &link).unwrap();
        let refused = BackupFolder::begin(&link).unwrap_err();
        assert!(refused.to_string().contains("name a new directory inside it"), "{refused}");
        assert!(!directory.path().join("link.partial").exists());
        BackupFolder::begin(&link.join("monday")).unwrap().finish().unwrap();
        assert!(empty.join("monday").is_dir());
    }

    #[test]
    fn backup_that_is_not_finished_leaves_nothing() {
        let directory = TestDirectory::new("backup-dropped");
        let folder = BackupFolder::begin(&directory.path().join("monday")).unwrap();
        for name in ["0000000000000000.qlog", "snapshots/0000000000000040.qsnap", SIDE_FILES[0]] {
            folder.disk().create(name).unwrap();
        }
        drop(folder);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
    }

    #[test]
    fn what_was_cut_short_is_cleared_and_what_is_not_ours_is_not() {
        let directory = TestDirectory::new("backup-left");
        let path = directory.path().join("monday");
        let killed = FileDisk::open(&directory.path().join("monday.partial")).unwrap();
        killed.create("0000000000000000.qlog").unwrap();
        killed.create("snapshots/0000000000000040.qsnap").unwrap();
        drop(killed);
        let folder = BackupFolder::begin(&path).unwrap();
        let mut names = folder.disk().list().unwrap();
        names.sort();
        assert_eq!(names, [UNFINISHED_NAME, LOCK_NAME]);
        folder.disk().create("letters").unwrap();
        drop(folder);
        let refused = BackupFolder::begin(&path).unwrap_err();
        assert!(refused.to_string().contains("letters"), "{refused}");
        fs::create_dir(&path).unwrap();
        fs::write(path.join("anything"), "").unwrap();
        let refused = BackupFolder::begin(&path).unwrap_err();
        assert!(matches!(refused, BackupFolderError::NotEmpty { .. }), "{refused}");
        let file = path.join("anything");
        let refused = BackupFolder::begin(&file).unwrap_err();
        assert!(matches!(refused, BackupFolderError::NotEmpty { .. }), "{refused}");
    }
}
