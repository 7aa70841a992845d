//! Chooses the owner and mode of new files, so that a tool run as root does not lock the node's user out.
//!
//! Only a file or directory that this process has just created changes owner, and only through its descriptor. A symbolic
//! link planted in a writable directory therefore cannot redirect the change.

use std::fs::{self, DirBuilder, File, Metadata, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;

use super::allocation::allocate_as_written;
use super::file_system::explain_creation;
use super::links;
use super::unfinished::UnfinishedPath;
use crate::net::peer::Peer;
use quorate_journal::state::node_state::NODE_STATE_NAME;

/// The user id of root.
pub(crate) const ROOT: u32 = 0;
const GROUP_WRITE: u32 = 0o020;
const STICKY: u32 = 0o1000;

/// Who receives the files that this process creates. The default leaves them with the process's own user.
#[derive(Clone, Copy, Debug, Default)]
pub struct Owner(Option<Account>);

#[derive(Clone, Copy, Debug)]
struct Account {
    user: u32,
    group: u32,
    /// The node's user is unknown and has access only through `group`.
    through_group: bool,
}

impl Owner {
    /// The user of the node that runs in `data_directory`: the owner of `node.state`, or else of the directory. Applies only
    /// if this process is root.
    #[must_use]
    pub fn of_node(data_directory: &Path) -> Self {
        if Peer::own().user != ROOT {
            return Self::default();
        }
        let state = fs::symlink_metadata(data_directory.join(NODE_STATE_NAME));
        let Ok(found) = state.or_else(|_| fs::metadata(data_directory)) else {
            return Self::default();
        };
        let through_group =
            found.uid() == ROOT && found.mode() & (GROUP_WRITE | STICKY) == GROUP_WRITE;
        let account = Account { user: found.uid(), group: found.gid(), through_group };
        Self((account.user != ROOT || through_group).then_some(account))
    }

    /// Creates a file for this owner. Fails with `AlreadyExists` if the name is taken.
    pub(crate) fn create(self, options: &OpenOptions, path: &Path, mode: u32) -> io::Result<File> {
        let file = options.clone().create_new(true).mode(mode).open(links::entry(path)?);
        let file = file.map_err(|error| explain_creation(path, error))?;
        allocate_as_written(&file);
        self.assign(&file)?;
        Ok(file)
    }

    /// Opens a file, or creates it for this owner. An existing file keeps its owner and mode.
    pub fn open(self, options: &OpenOptions, path: &Path, mode: u32) -> io::Result<File> {
        match self.create(options, path, mode) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                links::open_with(options, path)
            }
            created => created,
        }
    }

    /// Creates a temporary file for this owner, open for reading and writing. Removes a leftover of the same name.
    pub fn create_temporary(self, path: &Path, mode: u32) -> io::Result<File> {
        match links::remove_file(path) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => self.create(File::options().read(true).write(true), path, mode),
        }
    }

    /// Creates the temporary file that will be renamed to `target`. It takes the owner and mode of `target` if that exists,
    /// but grants other users no more than `mode` does.
    pub(crate) fn create_replacement(
        self,
        temporary: &Path,
        target: &Path,
        mode: u32,
    ) -> io::Result<File> {
        if !target.exists() {
            return self.create_temporary(temporary, mode);
        }
        let replaced = fs::metadata(links::target(target)?)?;
        let file = Self::default().create_temporary(temporary, 0o600)?;
        copy_access(&file, &replaced, 0o770 | mode)?;
        Ok(file)
    }

    /// Replaces `target` with `bytes`, atomically and durably. See `Owner::create_replacement` for its owner and mode.
    pub fn replace(
        self,
        temporary: &Path,
        target: &Path,
        mode: u32,
        bytes: &[u8],
    ) -> io::Result<()> {
        let unfinished = self.write_replacement(temporary, target, mode, bytes)?;
        unfinished.finish(|temporary| rename_durably(temporary, target))
    }

    /// The first half of [`Owner::replace`], which needs the disk space. [`rename_durably`] is the second.
    pub fn write_replacement(
        self,
        temporary: &Path,
        target: &Path,
        mode: u32,
        bytes: &[u8],
    ) -> io::Result<UnfinishedPath> {
        let mut file = self.create_replacement(temporary, target, mode)?;
        let unfinished = UnfinishedPath::new(temporary.to_owned());
        file.write_all(bytes)?;
        file.sync_all()?;
        Ok(unfinished)
    }

    /// Creates a directory for this owner. An existing one is left unchanged.
    pub(crate) fn create_directory(self, path: &Path, mode: u32) -> io::Result<()> {
        if path.is_dir() {
            return Ok(());
        }
        match DirBuilder::new().mode(mode).create(links::entry(path)?) {
            Ok(()) if self.0.is_some() => self.assign(&open_directory(path)?),
            Err(error) if error.kind() != ErrorKind::AlreadyExists => {
                Err(explain_creation(path, error))
            }
            _ => Ok(()),
        }
    }

    fn assign(self, file: &File) -> io::Result<()> {
        let Some(Account { user, group, through_group }) = self.0 else { return Ok(()) };
        if permitted(fchown(file, Some(user), Some(group)))? && through_group {
            let mode = file.metadata()?.mode() & 0o7777;
            permitted(file.set_permissions(Permissions::from_mode(mode | (mode & 0o700) >> 3)))?;
        }
        Ok(())
    }
}

/// Renames a file within its directory, and syncs that directory.
pub fn rename_durably(temporary: &Path, target: &Path) -> io::Result<()> {
    links::rename(temporary, target)?;
    let folder = target.parent().filter(|folder| !folder.as_os_str().is_empty());
    File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
}

/// Creates the temporary file that will be renamed to `target`.
///
/// If `target` exists, the file takes its owner, group and mode, as far as this process may set them, but grants other users
/// no more than `mode` does. Otherwise the file gets `mode`, less the umask.
///
/// # Errors
/// Any I/O error from removing a leftover `temporary` or from creating the file.
pub fn create_replacement(temporary: &Path, target: &Path, mode: u32) -> io::Result<File> {
    Owner::default().create_replacement(temporary, target, mode)
}

/// Creates a directory with the owner and mode of `model`. An existing one is left unchanged.
pub(crate) fn create_directory_like(path: &Path, model: &Metadata) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(links::entry(path)?) {
        Ok(()) => copy_access(&open_directory(path)?, model, 0o7777),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(error),
    }
}

fn open_directory(path: &Path) -> io::Result<File> {
    File::options()
        .read(true)
        .custom_flags(libc::O_DIRECTORY | libc::O_NOFOLLOW)
        .open(links::entry(path)?)
}

/// Gives `file` the owner and group of `model`, and those of its mode bits that are in `mask`.
fn copy_access(file: &File, model: &Metadata, mask: u32) -> io::Result<()> {
    let same_group = permitted(fchown(file, None, Some(model.gid())))?;
    // Rights that were meant for one group must not pass to another.
    let mask = if same_group { mask } else { mask & !0o070 };
    permitted(file.set_permissions(Permissions::from_mode(model.mode() & mask)))?;
    permitted(fchown(file, Some(model.uid()), None)).map(drop)
}

/// Returns false if the process lacks the privilege, the id is not mapped, or the file system has no owners.
fn permitted(result: io::Result<()>) -> io::Result<bool> {
    match result.as_ref().map_err(io::Error::kind) {
        Err(ErrorKind::PermissionDenied | ErrorKind::InvalidInput | ErrorKind::Unsupported) => {
            Ok(false)
        }
        _ => result.map(|()| true),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{chown, symlink};

    use super::*;
    use crate::disk::test_directory::TestDirectory;

    fn access(path: &Path) -> (u32, u32, u32) {
        let found = fs::metadata(path).unwrap();
        (found.uid(), found.gid(), found.mode() & 0o777)
    }

    #[test]
    fn replacement_keeps_the_mode_but_never_opens_a_secret_to_others() {
        let directory = TestDirectory::new("replacement");
        let [temporary, target] = ["new", "target"].map(|name| directory.path().join(name));
        fs::write(&target, "").unwrap();
        for (old, requested, new) in
            [(0o640, 0o600, 0o640), (0o644, 0o600, 0o640), (0o664, 0o666, 0o664)]
        {
            fs::set_permissions(&target, Permissions::from_mode(old)).unwrap();
            create_replacement(&temporary, &target, requested).unwrap();
            assert_eq!(access(&temporary).2, new, "{old:o}");
        }
    }

    #[test]
    fn existing_files_and_link_targets_keep_their_owner() {
        let directory = TestDirectory::new("owner-link");
        if Peer::own().user != ROOT || chown(directory.path(), Some(4321), Some(4322)).is_err() {
            return println!("SKIPPED: changing owners needs root");
        }
        let [other, link, new] = ["other", "link", "new"].map(|name| directory.path().join(name));
        fs::write(&other, "kept").unwrap();
        symlink(&other, &link).unwrap();
        let (owner, before) = (Owner::of_node(directory.path()), access(&other));
        owner.open(File::options().append(true), &link, 0o600).unwrap();
        owner.create_temporary(&link, 0o600).unwrap();
        owner.open(File::options().append(true), &new, 0o600).unwrap();
        assert_eq!((access(&other), fs::read(&other).unwrap()), (before, b"kept".to_vec()));
        assert_eq!([access(&link), access(&new)], [(4321, 4322, 0o600); 2]);
    }
}
