//! The directories to which an installed node writes, and how its unit gets each of them.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use quorate_admin::terminal::complain;
use quorate_base::text::escape;
use quorate_data::host::layout::STATE_DIR;
use quorate_io::disk::links;
use quorate_io::net::peer::user_number;
use quorate_sdk::config::ConfigBuilder;

use super::host::{Access, Host};
use super::node::{self, Node};
use super::{CONFIG_DIR, units};
use crate::failure::Failure;

pub(super) const FILES_KEY: &str = "a driver's `files`";
/// The unit hides these, or gives the node empty ones.
const HIDDEN: [&str; 5] = ["/home", "/root", "/run/user", "/tmp", "/var/tmp"];
/// The node must not get one of these as a whole.
const SHARED: [&str; 10] =
    ["/", "/etc", "/mnt", "/opt", "/run", "/srv", "/usr", "/var", "/var/lib", "/var/backups"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// The node does not start until its file system is mounted.
    Always,
    /// The node serves without it, and reports that it cannot write there.
    Archive,
    /// It is on a memory file system, so every start creates it.
    Memory,
    /// Only the backup's unit writes there.
    Backups,
}

pub(super) struct Directory<'a> {
    key: &'static str,
    pub(super) path: &'a Path,
    pub(super) need: Need,
}

impl Directory<'_> {
    /// Whether the template unit lets the node create and write it.
    pub(super) fn is_provided(&self) -> bool {
        [STATE_DIR, "/dev/shm"].iter().any(|above| self.path.starts_with(above))
    }
}

pub(super) fn of(node: &Node) -> Vec<Directory<'_>> {
    let (own, data) = (&node.settings.node, &*node.settings.node.data_dir);
    let is_apart = |path: &&Path| !path.starts_with(data);
    let socket = own.admin_socket.parent().filter(is_apart);
    let socket_need =
        if socket.is_some_and(|it| it.starts_with("/run")) { Need::Memory } else { Need::Always };
    let all = [
        ("node.data_dir", Some(data), Need::Always),
        ("node.hot_dir", own.hot_dir.as_deref().filter(is_apart), Need::Memory),
        ("node.admin_socket", socket, socket_need),
        ("retention.archive_dir", node.settings.retention.archive.as_deref(), Need::Archive),
        ("systemd.backup.dir", node.systemd.backup.as_ref().map(|it| &*it.dir), Need::Backups),
    ];
    all.into_iter()
        .filter_map(|(key, path, need)| Some(Directory { key, path: path?, need }))
        .chain(node.module_files.iter().map(|path| Directory {
            key: FILES_KEY,
            path,
            need: Need::Always,
        }))
        .collect()
}

pub(super) fn check_visible(key: &str, path: &Path) -> Result<(), Failure> {
    match HIDDEN.iter().find(|hidden| path.starts_with(hidden)) {
        Some(hidden) => Err(Failure::usage(format_args!(
            "{key} is {}, but the unit hides {hidden} from the node; choose another place",
            escape::path(path)
        ))),
        None => Ok(()),
    }
}

/// Refuses a directory that a unit cannot have for itself.
pub(super) fn check_own(key: &str, path: &Path) -> Result<(), Failure> {
    let wrong = |why: &str| Failure::usage(format_args!("{key} is {}; {why}", escape::path(path)));
    check_visible(key, path)?;
    if path.is_relative()
        || path.starts_with(CONFIG_DIR)
        || path.components().any(|part| part == Component::ParentDir)
    {
        return Err(wrong(&format!(
            "set it to an absolute path, such as {STATE_DIR} or a directory on a disk of its own"
        )));
    }
    if SHARED.iter().any(|shared| path == Path::new(shared)) {
        return Err(wrong("the node needs a directory of its own"));
    }
    Ok(())
}

pub(super) fn check(node: &Node) -> Result<(), Failure> {
    for directory in of(node) {
        let Directory { key, path, need } = directory;
        check_own(key, path)?;
        if need == Need::Backups && path.starts_with(&node.settings.node.data_dir) {
            return Err(Failure::usage(format_args!(
                "{key} is {}; backups must be outside the data directory",
                escape::path(path)
            )));
        }
        if !directory.is_provided() || need == Need::Backups {
            units::check_path(key, path)?;
        }
    }
    Ok(())
}

/// Refuses a data directory that overlaps with that of another node of this host.
pub(super) fn check_apart(host: &Host, nodes: &[Node]) -> Result<(), Failure> {
    let mut all: Vec<_> =
        nodes.iter().map(|it| (it.name.clone(), it.settings.node.data_dir.clone())).collect();
    for file in node::installed_files(host)? {
        let name = node::name_of(&file)?;
        if units::exists(host, &name) && nodes.iter().all(|node| node.name != name) {
            let text = String::from_utf8_lossy(&node::read(&file)?).into_owned();
            let installed = Path::new(CONFIG_DIR).join(format!("{name}.toml"));
            // A node whose file is invalid does not run.
            let settings = ConfigBuilder::new().text(&installed, &text).check().ok();
            all.extend(settings.map(|it| (name, it.node.data_dir.clone())));
        }
    }
    for node in nodes {
        let own = resolved(host, &node.settings.node.data_dir);
        for (name, dir) in all.iter().filter(|(name, _)| *name != node.name) {
            let other = resolved(host, dir);
            if own.starts_with(&other) || other.starts_with(&own) {
                let (own, other) = (escape::path(&own), escape::path(&other));
                let why =
                    format!("node.data_dir of {} is {own}, and {name} uses {other}", node.name);
                return Err(Failure::usage(why).hint(format!(
                    "give each node a directory of its own, or run `uninstall {name}` if \
                     that node is gone; nothing was changed"
                )));
            }
        }
    }
    Ok(())
}

/// Creates the directories, and gives an empty one, such as a new disk's mount point, to the node's user.
pub(super) fn create(host: &Host, node: &Node) -> Result<(), Failure> {
    let access = Access { user: Some(&node.user), group: Some(&node.group), mode: 0o750 };
    let all = of(node);
    let state = Path::new(STATE_DIR);
    let lasting =
        all.iter().filter(|it| it.need != Need::Memory && it.path != Path::new("/dev/shm"));
    for path in std::iter::once(state).chain(lasting.map(|it| it.path)) {
        host.create_directory(path)?;
        let real = host.path(resolved(host, path));
        let failed = |error| Failure::file(&real, error);
        let owner = real.metadata().map_err(failed)?.uid();
        let mut entries = fs::read_dir(&real).map_err(failed)?;
        let is_empty =
            entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found"));
        let is_foreign = host.is_live() && Some(owner) != user_number(&node.user);
        // A file server may refuse root, and only the archive and the backups can be on one.
        let may_be_remote = all.iter().any(|it| it.path == path && it.need != Need::Always);
        if is_empty && (!host.is_live() || (is_foreign && owner == 0)) {
            match host.set_access(&resolved(host, path), access) {
                Err(failure) if may_be_remote => complain(&format_args!("warning: {failure}")),
                result => result?,
            }
        } else if !path.starts_with(state) {
            warn_if_foreign(host, path, &node.user);
        }
    }
    if node.admits_others() {
        open_socket(host, node, &all)?;
    }
    Ok(())
}

pub(super) fn warn_if_foreign(host: &Host, path: &Path, user: &str) {
    let owner = path.metadata().ok().map(|found| found.uid());
    if let Some(owner) = owner.filter(|_| host.is_live() && owner != user_number(user)) {
        let path = escape::path(path);
        complain(&format_args!(
            "warning: {path} belongs to user {owner}; make sure that {user} can write there"
        ));
    }
}

/// Lets everyone reach the admin socket, which checks its callers. The node's files stay unreadable.
fn open_socket(host: &Host, node: &Node, all: &[Directory<'_>]) -> Result<(), Failure> {
    let is_own =
        |path: &&Path| path.starts_with(STATE_DIR) || all.iter().any(|it| it.path == *path);
    let data = &node.settings.node.data_dir;
    // Only these files are created readable, unless the unit sets a umask.
    for name in ["events.jsonl", "events.1.jsonl"] {
        if host.path(data.join(name)).is_file() {
            let access = Access { user: Some(&node.user), group: Some(&node.group), mode: 0o640 };
            host.set_access(&data.join(name), access)?;
        }
    }
    let above = node.settings.node.admin_socket.ancestors().skip(1).filter(is_own);
    above.filter(|path| host.path(path).is_dir()).try_for_each(|path| allow(host, path, 0o001))
}

/// Follows a link that root has made, such as one to another disk.
pub(super) fn resolved(host: &Host, path: &Path) -> PathBuf {
    let is_roots = host.is_live() && path.symlink_metadata().is_ok_and(|link| link.uid() == 0);
    is_roots.then(|| links::canonicalize(path).ok()).flatten().unwrap_or_else(|| path.to_owned())
}

pub(super) fn mode(host: &Host, path: &Path) -> Result<u32, Failure> {
    let path = host.path(path);
    path.metadata().map(|found| found.mode() & 0o7777).map_err(|error| Failure::file(&path, error))
}

/// Adds permission bits, and keeps the owner.
pub(super) fn allow(host: &Host, path: &Path, bits: u32) -> Result<(), Failure> {
    let real = host.path(path);
    let found = real.metadata().map_err(|error| Failure::file(&real, error))?;
    if found.mode() & bits == bits {
        return Ok(());
    }
    let (user, group) = (found.uid().to_string(), found.gid().to_string());
    let mode = mode(host, path)? | bits;
    host.set_access(&resolved(host, path), Access { user: Some(&user), group: Some(&group), mode })
}
