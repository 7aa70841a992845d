//! What the unit of a node or an edge must allow for the modules in its drivers file.

use std::path::{Path, PathBuf};

use quorate_admin::terminal::complain;
use quorate_base::text::escape;
use quorate_edge::supervisor::DriverPaths;

use super::directories::{self, FILES_KEY};
use crate::failure::Failure;

/// Checks the paths of a drivers file, and returns the directories that must be writable.
pub(super) fn written(file: Option<&Path>) -> Result<Vec<PathBuf>, Failure> {
    let Some(file) = file else { return Ok(Vec::new()) };
    let paths = DriverPaths::of(file).map_err(|error| Failure::usage(error).at(file))?;
    for path in paths.repository.iter().chain(&paths.read) {
        // The operator's own drop-in may show it.
        if let Err(hidden) = directories::check_visible("a driver's path", path) {
            complain(&format_args!("warning: {hidden}"));
        }
    }
    for path in &paths.written {
        directories::check_own(FILES_KEY, path)?;
        super::units::check_path(FILES_KEY, path)?;
    }
    if let Some(repository) = &paths.repository {
        complain(&format_args!(
            "{} stays read-only; its commits are checked out in the data directory",
            escape::path(repository)
        ));
    }
    Ok(paths.written)
}
