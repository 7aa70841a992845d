//! The file with which `quorate init` lets the nodes that it has configured create their cluster, once.
//!
//! # Invariants
//!
//! * A permit is void in a copy and after a reboot, so neither an image nor a deployment tool can revive it.
//! * A node uses only a permit that it can withdraw, and withdraws it as soon as it knows that the cluster exists.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::error::Origin;
use super::settings::Settings;
use quorate_base::types::GroupId;
use quorate_io::disk::files::boot_id;

const NAME: &str = ".new-cluster";
const BYTES_MAX: u64 = 256;

/// A valid permit.
#[derive(Debug)]
pub struct Permit {
    path: PathBuf,
    file: File,
}

impl Permit {
    /// Lets the nodes whose configuration files are in `folder` create the cluster `group`.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn grant(folder: &Path, group: GroupId) -> io::Result<()> {
        let mut file = File::create(folder.join(NAME))?;
        file.write_all(text(&file, group)?.as_bytes())
    }

    /// The permit beside the file that names the node's cluster, if there is a valid one.
    #[must_use]
    pub fn of(settings: &Settings) -> Option<Self> {
        let Origin::File { path, .. } = &settings.assigned("group.id")?.origin else { return None };
        Self::find(path.parent()?, settings.group.id)
    }

    fn find(folder: &Path, group: GroupId) -> Option<Self> {
        let path = folder.join(NAME);
        let file = File::options().read(true).write(true).open(&path).ok()?;
        let found = io::read_to_string((&file).take(BYTES_MAX)).ok()?;
        (found == text(&file, group).ok()?).then_some(Self { path, file })
    }

    /// Voids the permit. That needs no sync, because a reboot voids it too.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn withdraw(self) -> io::Result<()> {
        self.file.set_len(0)?;
        // Another node may have removed the file, and an empty one does no harm.
        let _ = fs::remove_file(self.path);
        Ok(())
    }
}

fn text(file: &File, group: GroupId) -> io::Result<String> {
    let metadata = file.metadata()?;
    // A file system reuses the number of a deleted file.
    let created =
        metadata.created().ok().and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
    let created_ns = created.unwrap_or_default().as_nanos();
    Ok(format!("{:016x} {} {} {created_ns}\n", group.0, boot_id()?, metadata.ino()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_io::disk::test_directory::TestDirectory;

    const GROUP: GroupId = GroupId(7);

    #[test]
    fn permit_is_valid_for_one_cluster_in_one_place_until_it_is_withdrawn() {
        let own = TestDirectory::new("permit");
        let copy = TestDirectory::new("permit-copy");
        assert!(Permit::find(own.path(), GROUP).is_none());
        Permit::grant(own.path(), GROUP).unwrap();
        fs::copy(own.path().join(NAME), copy.path().join(NAME)).unwrap();
        assert!(Permit::find(copy.path(), GROUP).is_none());
        assert!(Permit::find(own.path(), GroupId(8)).is_none());
        Permit::find(own.path(), GROUP).unwrap().withdraw().unwrap();
        assert!(Permit::find(own.path(), GROUP).is_none());
    }

    #[test]
    fn permit_of_an_earlier_boot_is_void() {
        let own = TestDirectory::new("permit-boot");
        Permit::grant(own.path(), GROUP).unwrap();
        let path = own.path().join(NAME);
        let text = fs::read_to_string(&path).unwrap();
        fs::write(&path, text.replace(&boot_id().unwrap().to_string(), &"0".repeat(32))).unwrap();
        assert!(Permit::find(own.path(), GROUP).is_none());
        fs::write(&path, text).unwrap();
        assert!(Permit::find(own.path(), GROUP).is_some());
    }
}
