//! Moves a node's data into a folder of its own data directory, and puts a restored log in its place.
//!
//! The data stays on its file system, so the directory may be a mount point. The folders' names begin
//! with a dot, which makes every release and tool ignore them.
//!
//! ```text
//! .set-aside-<n>/              the old data; n counts from 1
//! .set-aside-<n>/.hot-tier/    after a crash, a copy of the segments that were in memory
//! .restoring/                  a restore that is being written beside the old data
//! ```
//!
//! # Invariants
//!
//! * No file of the old data is deleted or overwritten.
//! * While the directory holds only a part of the old or of the restored data, it has a marker, and
//!   no node starts in it.
//! * [`RESTORE_MARK`] lets a restore clear the directory, so it appears only after all old data has
//!   durably left.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::files::{DiskFile, FileDisk, LOCK_NAME};
use super::host_files::is_host_file;
use super::links;
use super::ownership::Owner;
use super::unfinished::UnfinishedPath;
use crate::memory::hot_tier::{HOT_PATH_FILE, list_segments, told_tier};
use quorate_base::text::escape;
use quorate_journal::backup::{RESTORE_MARK, SET_ASIDE_MARK};
use quorate_journal::segment_name;
use quorate_journal::state::node_state::NODE_STATE_NAME;
use quorate_journal::state::recorded_end::newest_state;

const FOLDER_PREFIX: &str = ".set-aside-";
const HOT_COPY: &str = ".hot-tier";
const STAGING: &str = ".restoring";

/// What takes the place of the old data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Successor {
    /// The node starts empty.
    Nothing,
    /// The node does not start until a restore has filled the directory.
    LaterRestore,
    /// The complete restore in the folder from [`staging`].
    StagedRestore,
}

/// The folders that hold the data that was set aside in `directory`, oldest first.
#[must_use]
pub fn folders(directory: &Path) -> Vec<PathBuf> {
    numbers(directory).into_iter().map(|number| folder(directory, number)).collect()
}

/// The folder to which [`set_aside`] will move the data. An interrupted call keeps its folder.
#[must_use]
pub fn next_folder(directory: &Path) -> PathBuf {
    let Some(last) = numbers(directory).pop() else { return folder(directory, 1) };
    let is_unfinished = directory.join(SET_ASIDE_MARK).exists()
        || movable(&folder(directory, last)).is_ok_and(|names| names.is_empty());
    folder(directory, last + u64::from(!is_unfinished))
}

fn folder(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("{FOLDER_PREFIX}{number}"))
}

fn numbers(directory: &Path) -> Vec<u64> {
    let number = |name: OsString| name.to_str()?.strip_prefix(FOLDER_PREFIX)?.parse::<u32>().ok();
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut numbers: Vec<_> =
        entries.filter_map(|entry| number(entry.file_name())).map(u64::from).collect();
    numbers.sort_unstable();
    numbers
}

/// Creates an empty folder in which a restore can be written while the old data is still in place.
///
/// # Errors
/// Any I/O error.
pub fn staging(disk: &FileDisk) -> io::Result<FileDisk> {
    remove_staging(disk)?;
    FileDisk::open_for_node(&disk.directory().join(STAGING)).map_err(io::Error::other)
}

/// Deletes what a failed or interrupted restore has written beside the old data.
///
/// # Errors
/// Any I/O error.
pub fn remove_staging(disk: &FileDisk) -> io::Result<()> {
    let path = disk.directory().join(STAGING);
    match links::remove_dir_all(&path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(during("removing", &path)(error)),
        _ => Ok(()),
    }
}

/// Moves the node's files to [`next_folder`], and returns that folder. Finishes an interrupted call.
///
/// # Errors
/// Any I/O error. The directory is then either unchanged, or marked so that no node starts in it.
pub fn set_aside(disk: &FileDisk, successor: Successor) -> io::Result<PathBuf> {
    set_aside_in_steps(disk, successor, &mut || Ok(()))
}

/// `step` runs before each change, so that a test can stop there.
fn set_aside_in_steps(
    disk: &FileDisk,
    successor: Successor,
    step: &mut dyn FnMut() -> io::Result<()>,
) -> io::Result<PathBuf> {
    let directory = disk.directory();
    let (aside, owner) = (next_folder(directory), Owner::of_node(directory));
    let [mark, restore_mark] = [SET_ASIDE_MARK, RESTORE_MARK].map(|name| directory.join(name));
    if !mark.exists() {
        step()?;
        owner.create_directory(&aside, 0o777).map_err(during("creating", &aside))?;
        // A refusal must come before the marker, which keeps the node from starting.
        links::target(&aside)?;
        copy_hot_tier(directory, &aside, owner)?;
        sync(directory)?;
        step()?;
        owner
            .create(File::options().write(true), &mark, 0o600)
            .map_err(during("creating", &mark))?;
    }
    sync(directory)?;
    move_all(directory, &aside, step)?;
    step()?;
    if successor == Successor::Nothing {
        links::remove_file(&mark).map_err(during("removing", &mark))?;
    } else {
        links::rename(&mark, &restore_mark).map_err(during("renaming", &mark))?;
    }
    sync(directory)?;
    if successor == Successor::StagedRestore {
        move_all(&directory.join(STAGING), directory, step)?;
        step()?;
        links::remove_file(&restore_mark).map_err(during("removing", &restore_mark))?;
        sync(directory)?;
    }
    remove_staging(disk)?;
    Ok(aside)
}

/// After a crash the hot tier may have entries that the disk lacks, and the next start overwrites it.
fn copy_hot_tier(directory: &Path, aside: &Path, owner: Owner) -> io::Result<()> {
    let state = links::open(directory.join(NODE_STATE_NAME)).ok();
    let state = state.and_then(|file| newest_state(&DiskFile::of(file)));
    let has_crashed = state.is_some_and(|state| state.clean_mark.is_none());
    let tier = told_tier(directory).ok().filter(|tier| has_crashed && tier.is_dir());
    let Some(tier) = tier else { return Ok(()) };
    let unfinished = UnfinishedPath::new(aside.join(HOT_COPY));
    let copy = unfinished.path();
    owner.create_directory(copy, 0o777).map_err(during("creating", copy))?;
    for name in
        list_segments(&tier).map_err(during("listing", &tier))?.into_iter().map(segment_name)
    {
        let from = tier.join(&name);
        let copied = links::open(&from).and_then(|mut source| {
            // The node's user chooses this path, and must not get another user's file from root.
            if source.metadata()?.uid()
                != fs::symlink_metadata(directory.join(HOT_PATH_FILE))?.uid()
            {
                return Ok(());
            }
            let mut file = owner.create_temporary(&copy.join(&name), 0o600)?;
            io::copy(&mut source, &mut file)?;
            file.sync_all()
        });
        copied.map_err(during("copying", &from))?;
    }
    sync(copy).map(|()| unfinished.keep())
}

/// The names in a directory that belong to the node's data, sorted.
fn movable(directory: &Path) -> io::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name();
        if name != LOCK_NAME && name != SET_ASIDE_MARK && !is_host_file(&name.to_string_lossy()) {
            names.push(name);
        }
    }
    names.sort_unstable();
    Ok(names)
}

fn move_all(from: &Path, to: &Path, step: &mut dyn FnMut() -> io::Result<()>) -> io::Result<()> {
    for mut name in movable(from).map_err(during("listing", from))? {
        let source = from.join(&name);
        // A node that was started after an interruption writes some files before it gives up.
        while fs::symlink_metadata(to.join(&name)).is_ok() {
            name.push(".later");
        }
        step()?;
        links::rename(&source, to.join(&name)).map_err(during("moving", &source))?;
    }
    sync(to)?;
    sync(from)
}

fn sync(directory: &Path) -> io::Result<()> {
    links::open(directory).and_then(|file| file.sync_all()).map_err(during("syncing", directory))
}

fn during(action: &str, path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    let what = format!("{action} {}", escape::path(path));
    move |error| io::Error::new(error.kind(), format!("{what}: {error}"))
}

#[cfg(test)]
mod tests {
    use quorate_journal::{Disk, DurableFile};

    use super::*;
    use crate::disk::files::list_directory;
    use crate::disk::test_directory::TestDirectory;

    const OLD: [&str; 4] = ["0000000000000000.qlog", "hot.path", "node.state", "snapshots/a"];
    const NEW: [&str; 2] = ["0000000000000000.qlog", "snapshots/b"];

    fn fill(disk: &FileDisk, names: &[&str], text: &str) {
        for name in names {
            disk.create(name).unwrap().write_at(text.as_bytes(), 0).unwrap();
        }
    }

    /// The files of a directory that have this content.
    fn having(directory: &Path, text: &str) -> Vec<String> {
        let has = |name: &String| fs::read_to_string(directory.join(name)).unwrap() == text;
        list_directory(directory).unwrap().into_iter().filter(has).collect()
    }

    #[test]
    fn interruption_at_every_step_loses_nothing_and_leaves_no_part_unmarked() {
        for steps in 0.. {
            let directory = TestDirectory::new("aside");
            let (path, disk) = (directory.path(), FileDisk::open(directory.path()).unwrap());
            fill(&disk, &OLD, "old");
            fill(&disk, &["lost+found/1"], "host");
            fill(&staging(&disk).unwrap(), &NEW, "new");
            let mut left = 0..steps;
            let mut step = || left.next().map(drop).ok_or_else(|| io::Error::other("crash"));
            let is_done = set_aside_in_steps(&disk, Successor::StagedRestore, &mut step).is_ok();
            let (old, new) = (having(path, "old"), having(path, "new"));
            if is_done {
                assert!(old.is_empty() && new == NEW && !path.join(STAGING).exists());
                assert_eq!(disk.list().unwrap().len(), NEW.len() + 1, "and the lock");
            } else if path.join(RESTORE_MARK).exists() {
                assert!(old.is_empty(), "a repeated restore would delete {old:?}");
            } else {
                if path.join(SET_ASIDE_MARK).exists() {
                    let _ = disk.create("hot.path");
                } else {
                    assert!(old == OLD && new.is_empty(), "{steps}");
                }
                set_aside(&disk, Successor::LaterRestore).unwrap();
                assert_eq!(disk.list().unwrap(), [LOCK_NAME, RESTORE_MARK]);
            }
            assert_eq!(folders(path), [path.join(".set-aside-1")]);
            assert_eq!(having(&folders(path)[0], "old"), OLD, "{steps}");
            assert!(path.join("lost+found/1").exists());
            if is_done {
                break;
            }
        }
    }

    #[test]
    fn each_call_gets_its_own_folder() {
        let directory = TestDirectory::new("aside");
        let disk = FileDisk::open(directory.path()).unwrap();
        for round in (0..11).map(|round: u8| round.to_string()) {
            fill(&disk, &OLD, &round);
            let folder = set_aside(&disk, Successor::Nothing).unwrap();
            assert_eq!(folders(directory.path()).last(), Some(&folder));
            assert_eq!(having(&folder, &round), OLD);
            assert_eq!(disk.list().unwrap(), [LOCK_NAME]);
        }
    }
}
