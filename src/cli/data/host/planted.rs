//! Recognises a configuration file that the node's user may have left in `/etc/quorate`.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use quorate_admin::terminal::complain;
use quorate_base::text::escape;
use quorate_io::net::peer::Peer;

use crate::host::layout::{CONFIG_DIR, name_of, signs_of_unit};

const STICKY: u32 = 0o1000;

/// Whether a search on this host may choose `file`.
pub(crate) fn may_choose(file: &Path) -> bool {
    may_choose_below(Path::new("/"), file)
}

/// Whether a search may choose `file`. Warns once about a file that it may not.
pub fn may_choose_below(root: &Path, file: &Path) -> bool {
    static REPORTED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
    let place = |path: &Path| root.join(path.strip_prefix("/").unwrap_or(path));
    let Ok(directory) = place(Path::new(CONFIG_DIR)).canonicalize() else { return true };
    // `install` shares the directory in this way. Any other, such as a container's volume, is its owner's alone.
    let is_shared = directory.metadata().is_ok_and(|it| it.uid() == 0 && it.mode() & STICKY != 0);
    let is_inside = file.parent().and_then(|above| above.canonicalize().ok()) == Some(directory);
    if Peer::own().user != 0 || !is_shared || !is_inside {
        return true;
    }
    let Ok(found) = file.symlink_metadata() else { return false };
    let mut signs = name_of(file).into_iter().flat_map(signs_of_unit);
    if found.uid() == 0 || signs.any(|sign| place(&sign).symlink_metadata().is_ok()) {
        return true;
    }
    if REPORTED.lock().is_ok_and(|mut reported| reported.insert(file.to_owned())) {
        complain(&format_args!(
            "warning: ignoring {}, which belongs to user {} and has no unit; remove it, or run \
             `chown -h root` on it if you wrote it",
            escape::path(file),
            found.uid()
        ));
    }
    false
}
