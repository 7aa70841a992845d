//! Checks a command's output directory before the command changes the cluster.

use std::io::{self, Write};
use std::path::Path;

/// Fails unless files can be written in `dir`, once any missing directories are. It leaves nothing behind.
pub(crate) fn check_writable(dir: &Path) -> io::Result<()> {
    let dir = std::path::absolute(dir)?;
    let existing = dir.ancestors().find(|path| path.symlink_metadata().is_ok());
    // A full disk may still have room for an empty file.
    tempfile::tempfile_in(existing.unwrap_or(&dir))?.write_all(&[0; 4096])
}
