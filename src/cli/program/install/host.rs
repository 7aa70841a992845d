//! The host on which `install` works: its files, users and systemd, or only a directory that stands for `/`.

use std::fs::{self, DirBuilder, File, Permissions, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{
    DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown, symlink,
};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::SystemTime;

use quorate_admin::terminal::complain;
use quorate_base::text::escape;
use quorate_io::disk::links;
use quorate_io::net::peer::{Peer, group_number, user_number};

use super::node::{Node, is_same_file};
use crate::failure::{Failure, print_line};

pub(super) const SYSCTL_FILE: &str = "/etc/sysctl.d/60-quorate.conf";

/// The owner and mode of a file. `None` is root.
#[derive(Clone, Copy)]
pub(super) struct Access<'a> {
    pub(super) user: Option<&'a str>,
    pub(super) group: Option<&'a str>,
    pub(super) mode: u32,
}

impl Access<'_> {
    pub(super) const PROGRAM: Self = Self { user: None, group: None, mode: 0o755 };
    pub(super) const PUBLIC: Self = Self { user: None, group: None, mode: 0o644 };
}

pub(super) struct Host {
    /// `None` is this host itself.
    root: Option<PathBuf>,
}

impl Host {
    pub(super) fn new(root: Option<&Path>) -> Result<Self, Failure> {
        if let Some(root) = root {
            let root = std::path::absolute(root).map_err(|error| Failure::file(root, error))?;
            return Ok(Self { root: Some(root) });
        }
        if Peer::own().user != 0 {
            return Err(Failure::usage("run it as root"));
        }
        if !Path::new("/run/systemd/system").is_dir() {
            return Err(Failure::usage("systemd is not running on this host"));
        }
        Ok(Self { root: None })
    }

    pub(super) fn is_live(&self) -> bool {
        self.root.is_none()
    }

    /// Where this process finds an absolute path of the host.
    pub(super) fn path(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        let below = |root: &PathBuf| root.join(path.strip_prefix("/").unwrap_or(path));
        self.root.as_ref().map_or_else(|| path.to_owned(), below)
    }

    /// Keeps a second `install` out until the result is dropped. Creates `directory` for root alone.
    pub(super) fn lock(&self, directory: &Path) -> Result<File, Failure> {
        self.create_directory(directory)?;
        let path = self.path(directory);
        let file = links::open(&path).map_err(|error| Failure::file(&path, error))?;
        match file.try_lock() {
            Ok(()) => Ok(file),
            Err(TryLockError::WouldBlock) => {
                Err(Failure::file(&path, "another `install` is running"))
            }
            Err(TryLockError::Error(error)) => Err(Failure::file(&path, error)),
        }
    }

    /// Creates a missing directory for root alone. Everyone can enter the missing ones above it.
    pub(super) fn create_directory(&self, directory: &Path) -> Result<(), Failure> {
        let path = self.path(directory);
        if path.is_dir() {
            return Ok(());
        }
        let created = create_parents(&path)
            .and_then(|()| DirBuilder::new().mode(0o700).create(links::entry(&path)?));
        created.map_err(|error| Failure::file(&path, error))
    }

    /// Sets the owner and mode of an existing file or directory.
    pub(super) fn set_access(&self, path: &Path, access: Access<'_>) -> Result<(), Failure> {
        let path = self.path(path);
        let set = open_without_link(&path).and_then(|file| self.assign(&file, access));
        set.map_err(|error| Failure::file(&path, error))
    }

    /// Replaces a file atomically and durably, unless it has this content. Returns whether it did.
    pub(super) fn write(
        &self,
        path: &Path,
        content: &[u8],
        access: Access<'_>,
    ) -> Result<bool, Failure> {
        let path = self.path(path);
        if fs::read(&path).is_ok_and(|found| found == content) {
            return Ok(false);
        }
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let part = path.with_file_name(format!(".{name}.part"));
        let replace = || {
            create_parents(&path)?;
            remove_if_present(&part)?;
            let mut file = File::options()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(links::entry(&part)?)?;
            file.write_all(content)?;
            self.assign(&file, access)?;
            file.sync_all()?;
            links::rename(&part, &path)?;
            links::open(path.parent().unwrap_or(&path))?.sync_all()
        };
        replace().map_err(|error| {
            let _ = links::remove_file(&part); // it may never have been made
            Failure::file(&path, error)
        })?;
        print_line(format_args!("wrote {}", escape::path(&path)));
        Ok(true)
    }

    pub(super) fn remove(&self, path: &Path) -> Result<(), Failure> {
        let path = self.path(path);
        if remove_if_present(&path).map_err(|error| Failure::file(&path, error))? {
            print_line(format_args!("removed {}", escape::path(&path)));
        }
        Ok(())
    }

    /// Removes a directory with its content. It follows no link.
    pub(super) fn remove_tree(&self, path: &Path) -> Result<(), Failure> {
        let path = self.path(path);
        if path.symlink_metadata().is_ok() {
            links::remove_dir_all(&path).map_err(|error| Failure::file(&path, error))?;
            print_line(format_args!("removed {}", escape::path(&path)));
        }
        Ok(())
    }

    pub(super) fn touch(&self, path: &Path) -> Result<(), Failure> {
        let path = self.path(path);
        let touched = links::open(&path).and_then(|file| file.set_modified(SystemTime::now()));
        touched.map_err(|error| Failure::file(&path, error))
    }

    /// Creates an empty file.
    pub(super) fn mark(&self, path: &Path) -> Result<(), Failure> {
        let path = self.path(path);
        let made = create_parents(&path).and_then(|()| fs::write(&path, ""));
        made.map_err(|error| Failure::file(&path, error))
    }

    /// Gives `program` a second name, unless another program has it.
    pub(super) fn link(&self, name: &Path, program: &Path) -> Result<(), Failure> {
        let link = self.path(name);
        if !link.exists() {
            let target =
                name.parent().and_then(|dir| program.strip_prefix(dir).ok()).unwrap_or(program);
            let made = create_parents(&link)
                .and_then(|()| remove_if_present(&link))
                .and_then(|_| symlink(target, &link));
            made.map_err(|error| Failure::file(&link, error))?;
        } else if !is_same_file(&link, &self.path(program)) {
            complain(&format_args!(
                "warning: {} is another program; run the manual's commands with {}",
                escape::path(name),
                escape::path(program)
            ));
        }
        Ok(())
    }

    fn assign(&self, file: &File, access: Access<'_>) -> io::Result<()> {
        if self.is_live() {
            let id = |name: Option<&str>, find: fn(&str) -> Option<u32>| {
                let unknown =
                    |name| io::Error::other(format!("{name} is not a local user and group"));
                name.map_or(Ok(0), |name| find(name).ok_or_else(|| unknown(name.to_owned())))
            };
            let (user, group) = (id(access.user, user_number)?, id(access.group, group_number)?);
            fchown(file, Some(user), Some(group))?;
        }
        file.set_permissions(Permissions::from_mode(access.mode))
    }

    /// Creates a system user and a group of the same name, unless the user exists.
    pub(super) fn add_user(&self, name: &str, description: &str) -> Result<(), Failure> {
        if !self.is_live() || user_number(name).is_some() {
            return Ok(());
        }
        let line = format!("u {name} - \"{description}\" /var/lib/{name}");
        run(Command::new("systemd-sysusers").args(["--inline", &line]))
    }

    /// Does nothing below another root.
    pub(super) fn systemctl(&self, args: &[&str]) -> Result<(), Failure> {
        if self.is_live() { run(Command::new("systemctl").args(args)) } else { Ok(()) }
    }

    /// Whether a unit is `active`, or `enabled`.
    pub(super) fn is(&self, state: &str, unit: &str) -> bool {
        self.is_live() && self.systemctl(&[&format!("is-{state}"), unit]).is_ok()
    }

    /// Raises the kernel's limits on socket buffers to what the nodes ask for, now and at every boot.
    pub(super) fn raise_socket_buffers(&self, nodes: &[Node]) -> Result<(), Failure> {
        let sizes = nodes.iter().map(|node| node.settings.transport.socket_buffer_bytes);
        let needed = sizes.max().unwrap_or_default();
        let limits = ["rmem_max", "wmem_max"].map(|name| {
            let path = self.path(format!("/proc/sys/net/core/{name}"));
            let now = fs::read_to_string(&path).ok().and_then(|text| text.trim().parse().ok());
            (name, path, now.unwrap_or(0_usize))
        });
        if limits.iter().all(|(_, _, now)| *now >= needed) {
            return Ok(());
        }
        let lines = limits
            .each_ref()
            .map(|(name, _, now)| format!("net.core.{name} = {}\n", needed.max(*now)));
        let text =
            format!("# For transport.socket_buffer_bytes of Quorate's nodes.\n{}", lines.concat());
        self.write(Path::new(SYSCTL_FILE), text.as_bytes(), Access::PUBLIC)?;
        for (name, path, _) in limits.iter().filter(|(_, _, now)| self.is_live() && *now < needed) {
            // A container shares these limits with its host.
            if let Err(error) = fs::write(path, needed.to_string()) {
                complain(&format_args!(
                    "warning: cannot raise net.core.{name} to {needed}: {error}"
                ));
            }
        }
        Ok(())
    }
}

/// Runs a command to its end. A failure has its output.
pub(super) fn run(command: &mut Command) -> Result<(), Failure> {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let words: Vec<_> = words.map(|word| word.to_string_lossy().into_owned()).collect();
    let operation = format!("`{}`", words.join(" "));
    let output = command.stdin(Stdio::null()).output().map_err(Failure::host(&operation))?;
    if output.status.success() {
        return Ok(());
    }
    Err(Failure::during(&operation, String::from_utf8_lossy(&output.stderr).trim()))
}

/// Creates the missing directories above `path` with mode 0755, whatever the umask.
fn create_parents(path: &Path) -> io::Result<()> {
    let Some(parent) = path.parent().filter(|parent| !parent.is_dir()) else { return Ok(()) };
    create_parents(parent)?;
    fs::create_dir(links::entry(parent)?)?;
    open_without_link(parent)?.set_permissions(Permissions::from_mode(0o755))
}

/// The node's user can write to some of these directories, and must not be able to redirect a change of owner.
fn open_without_link(path: &Path) -> io::Result<File> {
    let named = fs::symlink_metadata(path)?;
    let file = (named.is_file() || named.is_dir()).then(|| links::open(path)).transpose()?;
    let is_named = |file: &File| {
        file.metadata().is_ok_and(|it| (it.dev(), it.ino()) == (named.dev(), named.ino()))
    };
    file.filter(is_named)
        .ok_or_else(|| io::Error::other("expected a file or a directory, not a link"))
}

fn remove_if_present(path: &Path) -> io::Result<bool> {
    match links::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        result => result.map(|()| true),
    }
}
