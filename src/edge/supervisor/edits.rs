//! Records which files `reload --file` has replaced in a checkout, so that the edit can be shown and undone.
//!
//! # Invariants
//!
//! * A file is listed before it is replaced.
//! * No module starts from a checkout between the withdrawal of its edits and their undoing.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

use super::repository::ignore_missing;

/// Lists the replaced files, one on each line, relative to the checkout.
const EDITED: &str = ".quorate-edited";
/// That list, until the files have been restored.
const WITHDRAWN: &str = ".quorate-withdrawn";

pub(super) fn exist(checkout: &Path) -> bool {
    checkout.join(EDITED).exists()
}

pub(super) fn are_withdrawn(checkout: &Path) -> bool {
    checkout.join(WITHDRAWN).exists()
}

/// Lists these files of `folder`, unless a link leads that out of the checkout.
pub(super) fn record<'a>(
    checkout: &Path,
    folder: &Path,
    names: impl Iterator<Item = &'a str>,
) -> io::Result<()> {
    let folder = folder.canonicalize()?;
    let Ok(inside) = folder.strip_prefix(checkout.canonicalize()?) else { return Ok(()) };
    let mut listed = read(&checkout.join(EDITED))?;
    listed.extend(names.map(|name| inside.join(name).display().to_string()));
    let new = checkout.join(EDITED).with_extension("new");
    fs::write(&new, Vec::from_iter(listed).join("\n"))?;
    File::open(&new)?.sync_all()?;
    fs::rename(new, checkout.join(EDITED))?;
    File::open(checkout)?.sync_all()
}

/// Marks the edits for [`undo`]. Returns whether there were any.
pub(super) fn withdraw(checkout: &Path) -> io::Result<bool> {
    if !exist(checkout) {
        return Ok(false);
    }
    fs::rename(checkout.join(EDITED), checkout.join(WITHDRAWN))?;
    File::open(checkout)?.sync_all().map(|()| true)
}

/// Calls `restore`, which writes the commit's files. Git would leave the files that an edit has added.
pub(super) fn undo<E: From<io::Error>>(
    checkout: &Path,
    restore: impl FnOnce() -> Result<(), E>,
) -> Result<(), E> {
    for name in read(&checkout.join(WITHDRAWN))? {
        ignore_missing(fs::remove_file(checkout.join(name)))?;
    }
    restore()?;
    Ok(ignore_missing(fs::remove_file(checkout.join(WITHDRAWN)))?)
}

fn read(list: &Path) -> io::Result<BTreeSet<String>> {
    match fs::read_to_string(list) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(BTreeSet::new()),
        text => Ok(text?.lines().map(str::to_owned).collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn undo_deletes_added_files_but_none_outside_the_checkout() {
        let checkout = tempfile::tempdir().unwrap();
        let checkout = checkout.path();
        let clone = tempfile::tempdir().unwrap();
        fs::create_dir(checkout.join("own")).unwrap();
        std::os::unix::fs::symlink(&clone, checkout.join("linked")).unwrap();
        for folder in ["own", "linked"].map(|name| checkout.join(name)) {
            record(checkout, &folder, ["added"].into_iter()).unwrap();
            fs::write(folder.join("added"), "").unwrap();
        }
        assert!(withdraw(checkout).unwrap());
        undo(checkout, || Err(io::Error::other("Git has failed"))).unwrap_err();
        assert!(are_withdrawn(checkout));
        undo(checkout, || io::Result::Ok(())).unwrap();
        assert!(!are_withdrawn(checkout) && !exist(checkout));
        assert!(!checkout.join("own/added").exists() && clone.path().join("added").exists());
    }
}
