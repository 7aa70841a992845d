//! Cleans up after nodes that a script has started.

use std::fs;
use std::path::Path;

/// Frees the shared memory of the nodes whose data directories are below `folder`.
pub(crate) fn remove_below(folder: &Path) {
    if let Ok(paths) = fs::read_to_string(folder.join("hot.path")) {
        let _ = fs::remove_dir_all(paths.lines().next().unwrap_or_default());
    }
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        remove_below(&entry.path());
    }
}
