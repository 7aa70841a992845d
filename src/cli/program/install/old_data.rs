//! The data that an uninstalled node leaves behind.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_base::text::escape;
use quorate_data::recovery::set_aside::{OldData, move_data, state_in};
use quorate_io::disk::files::FileDisk;
use quorate_io::disk::links;
use quorate_io::disk::set_aside::{Successor, folders, next_folder};
use quorate_io::memory::hot_tier::{Cleanup, HOT_ID_FILE, free_default_tier, told_tier};
use quorate_journal::backup::SET_ASIDE_MARK;
use quorate_runtime::node::recovery::restored_point;
use quorate_sdk::config::Settings;

use crate::failure::{Failure, print_line};

/// Begins the name of a folder with another cluster's data. Unlike data that was set aside, it does not
/// keep the node from bootstrapping.
const FOLDER_PREFIX: &str = ".other-cluster-";

pub(super) fn is_of_another_cluster(settings: &Settings) -> bool {
    is_foreign(settings, &settings.node.data_dir)
}

fn is_foreign(settings: &Settings, folder: &Path) -> bool {
    state_in(folder).is_some_and(|state| state.group != settings.group.id)
}

/// Moves another cluster's data into a folder, before a node is installed in its directory.
pub(super) fn make_way(settings: &Settings) -> Result<(), Failure> {
    let directory = &settings.node.data_dir;
    if is_of_another_cluster(settings) || directory.join(SET_ASIDE_MARK).exists() {
        set_aside(settings, false)?;
    }
    // A cluster that returns to this host must not bootstrap again beside its own data.
    for folder in other_clusters(directory).into_iter().filter(|it| !is_foreign(settings, it)) {
        rename(
            &folder,
            &next_folder(directory),
            "the node starts empty, and this cluster's earlier data",
        )?;
    }
    for folder in folders(directory).into_iter().filter(|it| is_foreign(settings, it)) {
        rename(&folder, &unused(directory, FOLDER_PREFIX), "the data of another cluster")?;
    }
    Ok(())
}

/// Deletes the node's data, with what it has set aside. The files of the host and of other clusters stay.
pub(super) fn delete(settings: &Settings) -> Result<(), Failure> {
    // No node starts on half of the data, because moving it is marked.
    set_aside(settings, true)?;
    for folder in folders(&settings.node.data_dir) {
        links::remove_dir_all(&folder).map_err(|error| Failure::file(&folder, error))?;
    }
    Ok(())
}

/// Frees the counters that a clean stop leaves in memory. After a crash, the hot tier may have entries
/// that the disk lacks, so it stays.
pub(super) fn free_counters(settings: &Settings) {
    let directory = &settings.node.data_dir;
    if let Ok(tier) = told_tier(directory)
        && let Ok(locked) = FileDisk::open_unchanged(directory)
        && matches!(tier.join(HOT_ID_FILE).try_exists(), Ok(false))
    {
        free_default_tier(&locked, Cleanup::All);
    }
}

fn set_aside(settings: &Settings, drops_hot_tier: bool) -> Result<(), Failure> {
    let Some(old) = OldData::find(settings)? else { return Ok(()) };
    let disk = old.lock.map_err(Failure::failed)?;
    if drops_hot_tier {
        free_default_tier(&disk, Cleanup::All);
    }
    let directory = &settings.node.data_dir;
    restored_point::forget(directory).map_err(|error| Failure::file(directory, error))?;
    move_data(&disk, Successor::Nothing).map(drop)
}

fn other_clusters(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let named =
        entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(FOLDER_PREFIX));
    named.map(|entry| entry.path()).collect()
}

fn rename(from: &Path, to: &Path, what: &str) -> Result<(), Failure> {
    links::rename(from, to).map_err(|error| Failure::file(from, error))?;
    print_line(format_args!("{what} is in {}", escape::path(to)));
    Ok(())
}

/// The first free name in `directory` that consists of `prefix` and a number.
pub(super) fn unused(directory: &Path, prefix: &str) -> PathBuf {
    let mut paths = (1..=u32::MAX).map(|number| directory.join(format!("{prefix}{number}")));
    paths.find(|path| path.symlink_metadata().is_err()).unwrap_or_default()
}
