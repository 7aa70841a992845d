//! Keeps a command that runs as root from being redirected by the node's user.
//!
//! That user can put a symbolic link wherever the node writes. Root follows such a link only to
//! what that user owns, or to a data directory, or to read what that user may read. It follows
//! the links of other users, such as an operator's link to a backup disk.
//! `openat2` can only forbid all links, so a path is resolved here, one component at a time and
//! through descriptors. The operation then uses the last descriptor, so replacing a checked
//! component has no effect.
//!
//! Until [`guard`] is called, every function behaves like that of the standard library.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use rustix::fs::{CWD, Mode, OFlags, openat, readlinkat};

use super::node_users::NodeUsers;
use super::ownership::ROOT;
use crate::net::peer::{Peer, listed_groups};
use quorate_base::text::escape;

const DESCRIPTORS: &str = "/proc/self/fd";
/// The kernel's limit for one path.
const LINKS_MAX: usize = 40;

static GUARD: OnceLock<Guard> = OnceLock::new();

#[derive(Default)]
struct Guard {
    /// The user who has run `sudo`.
    caller: Option<u32>,
    /// The device of `/proc`, whose links only the kernel can follow.
    proc_device: u64,
    node_users: Mutex<NodeUsers>,
}

/// Checks all later paths, if this process is root. A node that runs as root has no other user to
/// distrust, so only the operator's commands call this.
pub fn guard() {
    if Peer::own().user == ROOT
        && let Ok(descriptors) = fs::metadata(DESCRIPTORS)
    {
        let caller = std::env::var("SUDO_UID").ok().and_then(|id| id.parse().ok());
        let node_users = Mutex::new(NodeUsers::installed());
        GUARD.get_or_init(|| Guard { caller, proc_device: descriptors.dev(), node_users });
    }
}

/// Distrusts the user of the node with this data directory from now on, even if its data is gone.
/// The users of installed nodes, and of data that a path leads through, need no such call.
pub fn distrust_node(data_directory: &Path) {
    if let Some(guard) = GUARD.get() {
        // If not even the start of the path can be opened, no later operation reaches the node's files.
        let _ = guard.distrust_node(data_directory);
    }
}

pub(crate) fn is_guarded() -> bool {
    GUARD.get().is_some()
}

/// A checked path, which is valid while this value lives. It is not fit for messages.
#[derive(Debug)]
pub struct Checked {
    path: PathBuf,
    descriptor: Option<File>,
}

impl AsRef<Path> for Checked {
    fn as_ref(&self) -> &Path {
        &self.path
    }
}

/// Checks the way to an existing file or directory.
///
/// # Errors
/// Any I/O error, or `PermissionDenied` for a link that root does not follow.
pub fn target(path: impl AsRef<Path>) -> io::Result<Checked> {
    match GUARD.get() {
        Some(guard) => guard.resolve(path.as_ref()),
        None => Ok(Checked { path: path.as_ref().to_owned(), descriptor: None }),
    }
}

/// Like [`target`], for a file that is only read, such as a secret that root shares with the node's group.
///
/// # Errors
/// As for [`target`].
pub fn source(path: impl AsRef<Path>) -> io::Result<Checked> {
    match GUARD.get() {
        Some(guard) => guard.resolve_with(path.as_ref(), may_read),
        None => target(path),
    }
}

/// Checks the way to a name, for an operation that follows no link of that name: an exclusive
/// creation, a rename or a removal.
///
/// # Errors
/// As for [`target`].
pub fn entry(path: impl AsRef<Path>) -> io::Result<Checked> {
    let path = path.as_ref();
    let (Some(guard), Some(above), Some(name)) = (GUARD.get(), path.parent(), path.file_name())
    else {
        return target(path);
    };
    let mut checked = guard.resolve(above)?;
    checked.path.push(name);
    Ok(checked)
}

/// Like [`fs::canonicalize`].
///
/// # Errors
/// As for [`target`].
pub fn canonicalize(path: impl AsRef<Path>) -> io::Result<PathBuf> {
    let checked = target(path)?;
    if checked.descriptor.is_some() { fs::read_link(&checked) } else { fs::canonicalize(&checked) }
}

/// Like [`File::open`].
///
/// # Errors
/// As for [`target`].
pub fn open(path: impl AsRef<Path>) -> io::Result<File> {
    open_with(File::options().read(true), path)
}

/// Opens an existing file.
pub(crate) fn open_with(options: &OpenOptions, path: impl AsRef<Path>) -> io::Result<File> {
    options.open(target(path)?)
}

/// Like [`fs::rename`].
///
/// # Errors
/// As for [`target`].
pub fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    fs::rename(entry(from)?, entry(to)?)
}

/// Like [`fs::remove_file`].
///
/// # Errors
/// As for [`target`].
pub fn remove_file(path: impl AsRef<Path>) -> io::Result<()> {
    fs::remove_file(entry(path)?)
}

/// Like [`fs::remove_dir_all`].
///
/// # Errors
/// As for [`target`].
pub fn remove_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    fs::remove_dir_all(entry(path)?)
}

/// The links that one path has led through.
#[derive(Default)]
struct Followed {
    owners: Vec<u32>,
    /// Each link that has not led to its owner's files yet.
    doubtful: Vec<(Metadata, PathBuf)>,
}

impl Guard {
    fn node_users(&self) -> MutexGuard<'_, NodeUsers> {
        self.node_users.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn distrust_node(&self, data_directory: &Path) -> io::Result<()> {
        let mut at = start_of(data_directory)?;
        let mut followed = Followed::default();
        let mut exists = true;
        for name in data_directory {
            let Ok(next) = self.step(at.try_clone()?, name, &mut followed) else {
                exists = false;
                break;
            };
            at = next;
        }
        let mut users = self.node_users();
        if !(exists && users.add_if_data(&name_of(&at))) {
            users.add_for_missing_data(&at.metadata()?, &followed.owners);
        }
        Ok(())
    }

    fn resolve(&self, path: &Path) -> io::Result<Checked> {
        self.resolve_with(path, |_, _| false)
    }

    /// `is_harmless` gets a doubtful link, and the file at the end of the path.
    fn resolve_with(
        &self,
        path: &Path,
        is_harmless: fn(&Metadata, &Metadata) -> bool,
    ) -> io::Result<Checked> {
        let mut at = start_of(path)?;
        let mut followed = Followed::default();
        for name in path {
            at = self.step(at, name, &mut followed)?;
            if !followed.doubtful.is_empty() {
                let owner = at.metadata()?.uid();
                let is_data = self.node_users().add_if_data(&name_of(&at));
                followed.doubtful.retain(|(link, _)| link.uid() != owner && !is_data);
            }
        }
        let end = at.metadata()?;
        followed.doubtful.retain(|(link, _)| !is_harmless(link, &end));
        if let Some((found, link)) = followed.doubtful.first() {
            let user = found.uid();
            let why = format!(
                "root does not follow the link {}, because it belongs to user {user} and leads to \
                 another user's files; remove it, or run `chown -h root` on it if you made it",
                escape::path(link)
            );
            return Err(io::Error::new(ErrorKind::PermissionDenied, why));
        }
        Ok(Checked { path: name_of(&at), descriptor: Some(at) })
    }

    fn step(&self, directory: File, name: &OsStr, followed: &mut Followed) -> io::Result<File> {
        // A command without a configuration learns the node's user here, before it meets a link
        // in the data directory or in the hot tier that the directory names.
        self.node_users().add_if_data(&name_of(&directory));
        let next = locate(Some(&directory), name, OFlags::NOFOLLOW)?;
        let found = next.metadata()?;
        if !found.is_symlink() {
            return Ok(next);
        }
        if found.dev() == self.proc_device {
            return locate(Some(&directory), name, OFlags::empty());
        }
        followed.owners.push(found.uid());
        if followed.owners.len() > LINKS_MAX {
            return Err(io::Error::from_raw_os_error(libc::ELOOP));
        }
        if Some(found.uid()) != self.caller
            && self.node_users().may_have_planted(found.uid(), &directory.metadata()?)
        {
            followed.doubtful.push((found, fs::read_link(name_of(&next))?));
        }
        let content = link_content(&next)?;
        content.iter().try_fold(directory, |at, name| self.step(at, name, followed))
    }
}

fn start_of(path: &Path) -> io::Result<File> {
    locate(None, OsStr::new(if path.is_absolute() { "/" } else { "." }), OFlags::empty())
}

/// Whether the mode of `file` lets the owner of `link` read it.
fn may_read(link: &Metadata, file: &Metadata) -> bool {
    let is_member = link.gid() == file.gid() || listed_groups(link.uid()).contains(&file.gid());
    let readers = if is_member { libc::S_IRGRP } else { libc::S_IROTH };
    file.is_file() && file.mode() & readers != 0
}

fn name_of(file: &File) -> PathBuf {
    Path::new(DESCRIPTORS).join(file.as_raw_fd().to_string())
}

/// A descriptor that refers to `name` without opening it.
fn locate(directory: Option<&File>, name: &OsStr, flags: OFlags) -> io::Result<File> {
    let directory = directory.map_or(CWD, File::as_fd);
    let flags = flags | OFlags::PATH | OFlags::CLOEXEC;
    let attempt = |kind| openat(directory, name, flags | kind, Mode::empty());
    // Only a request for a directory triggers an automount.
    Ok(attempt(OFlags::DIRECTORY).or_else(|_| attempt(OFlags::empty()))?.into())
}

fn link_content(link: &File) -> io::Result<PathBuf> {
    let content = readlinkat(link, c"", Vec::new())?;
    Ok(OsString::from_vec(content.into_bytes()).into())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{DirBuilderExt, PermissionsExt, lchown, symlink};

    use super::*;
    use crate::disk::test_directory::TestDirectory;
    use quorate_journal::state::node_state::NODE_STATE_NAME;

    const USER: u32 = 4321;
    const OPERATOR: u32 = 4400;

    /// The user's directories `own` and `roots/disk`, and root's `roots` and `data`. Each has a file.
    fn host() -> Option<TestDirectory> {
        let top = TestDirectory::new("links");
        for (name, owner) in [("own", USER), ("roots", ROOT), ("roots/disk", USER), ("data", ROOT)]
        {
            let directory = top.path().join(name);
            fs::DirBuilder::new().mode(0o755).create(&directory).unwrap();
            fs::write(directory.join("file"), name).unwrap();
            if lchown(&directory, Some(owner), None).is_err() {
                println!("SKIPPED: changing owners needs root");
                return None;
            }
        }
        fs::write(top.path().join("data").join(NODE_STATE_NAME), "").unwrap();
        Some(top)
    }

    fn link(path: &Path, content: &str, owner: u32) {
        symlink(content, path).unwrap();
        lchown(path, Some(owner), None).unwrap();
    }

    /// Knows that the node has `own` as its data directory.
    fn guard_of_node(top: &TestDirectory) -> Guard {
        let guard = Guard::default();
        guard.distrust_node(&top.path().join("own")).unwrap();
        guard
    }

    fn directory(path: &Path, owner: u32, mode: u32) {
        fs::create_dir(path).unwrap();
        lchown(path, Some(owner), None).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    #[test]
    fn users_link_leads_only_to_that_users_files_or_to_a_data_directory() {
        let Some(top) = host() else { return };
        for (name, content, owner, path, is_followed) in [
            ("own/a", "../roots/file", USER, "own/a", false),
            ("own/b", "../roots", USER, "own/b/file", false),
            ("own/c", "b", ROOT, "own/c/file", false),
            ("own/d", "../own/../roots/file", USER, "own/d", false),
            ("own/e", "../data/file", USER, "own/e", false),
            ("own/f", "f", ROOT, "own/f", false),
            ("own/g", "../roots", ROOT, "own/g/file", true),
            ("own/h", "../roots", USER, "own/h/disk/file", true),
            ("own/i", "../data", USER, "own/i/file", true),
            ("roots/j", "file", USER, "roots/j", true),
        ] {
            link(&top.path().join(name), content, owner);
            let read = guard_of_node(&top).resolve(&top.path().join(path)).and_then(fs::read);
            assert_eq!(read.is_ok(), is_followed, "{path}: {read:?}");
        }
    }

    #[test]
    fn link_of_the_caller_of_sudo_is_followed() {
        let Some(top) = host() else { return };
        let path = top.path().join("own/link");
        link(&path, "../roots", USER);
        assert!(Guard { caller: Some(USER), ..guard_of_node(&top) }.resolve(&path).is_ok());
    }

    #[test]
    fn operators_link_is_followed_except_in_a_public_directory() {
        let Some(top) = host() else { return };
        for (name, owner, mode, is_followed) in [
            ("home", OPERATOR, 0o755, true),
            ("team", ROOT, 0o2775, true),
            ("sticky", ROOT, 0o3775, true),
            ("tmp", ROOT, 0o1777, false),
        ] {
            directory(&top.path().join(name), owner, mode);
            let path = top.path().join(name).join("link");
            link(&path, "../roots", OPERATOR);
            for guard in [Guard::default(), guard_of_node(&top)] {
                assert_eq!(guard.resolve(&path).is_ok(), is_followed, "{name}");
            }
        }
    }

    #[test]
    fn data_on_the_way_shows_the_nodes_user_and_not_the_owner_of_a_link_to_it() {
        let Some(top) = host() else { return };
        let at = |name| top.path().join(name);
        fs::write(at("own").join(NODE_STATE_NAME), "").unwrap();
        link(&at("own/lock"), "../roots/file", USER);
        link(&at("roots/disk/hot"), "../file", USER);
        directory(&at("home"), OPERATOR, 0o755);
        link(&at("home/node"), "../own", OPERATOR);
        link(&at("home/backups"), "../roots", OPERATOR);
        let configured = Guard::default();
        configured.distrust_node(&at("home/node")).unwrap();
        for guard in [Guard::default(), configured] {
            assert!(guard.resolve(&at("home/node/lock")).is_err());
            assert!(guard.resolve(&at("roots/disk/hot")).is_err());
            assert!(guard.resolve(&at("home/backups")).is_ok());
        }
    }

    #[test]
    fn user_who_has_removed_or_redirected_the_data_is_still_distrusted() {
        let Some(top) = host() else { return };
        let at = |name| top.path().join(name);
        link(&at("own/redirected"), "../roots", USER);
        directory(&at("volume"), ROOT, 0o2775);
        for data in ["own/removed", "own/redirected", "volume"] {
            let guard = Guard::default();
            // An earlier node of the same host must not hide this one.
            guard.distrust_node(&at("data")).unwrap();
            guard.distrust_node(&at(data)).unwrap();
            assert!(guard.resolve(&at("own/redirected")).is_err(), "{data}");
        }
    }

    #[test]
    fn link_that_appears_after_the_check_has_no_effect() {
        let Some(top) = host() else { return };
        let path = top.path().join("own/file");
        let checked = Guard::default().resolve(&path).unwrap();
        fs::remove_file(&path).unwrap();
        link(&path, "../roots/file", USER);
        assert_eq!(fs::read_to_string(checked).unwrap(), "own");
    }
}
