//! The FIX gateway beside an installed node. It has a user of its own, which cannot read the node's keys.

use std::fs;
use std::path::{Component, Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use quorate_base::text::escape;

use super::host::{self, Access, Host};
use super::node::{Node, read_at_most};
use super::units;
use crate::failure::{Failure, print_line};

pub(super) const USER: &str = "quorate-fix";
pub(super) const DIR: &str = "/etc/quorate-fix";
const FILE_NAME: &str = "fix.toml";
const ENTRIES_MAX: usize = 4096;
const FILE_BYTES_MAX: usize = 16 << 20;
const BYTES_MAX: usize = 256 << 20;
/// The keys that name a file, in the gateway's file and in its client file.
const PATH_KEYS: [&str; 12] = [
    "client",
    "dictionary",
    "transport_dictionary",
    "certificate",
    "credential",
    "client_certificate",
    "client_authority",
    "server_authority",
    "own_certificate",
    "key_file",
    "trust_file",
    "credential_file",
];
/// A gateway that cannot read its files or bind its port exits within this time.
pub(super) const START_TIME: Duration = Duration::from_secs(1);

pub(super) fn installed_file() -> PathBuf {
    Path::new(DIR).join(FILE_NAME)
}

pub(super) struct GatewayFiles {
    is_wanted: bool,
    /// Paths in the directory, with their content. The gateway file is the last, because a running
    /// gateway reloads when it changes.
    files: Vec<(PathBuf, Vec<u8>)>,
}

impl GatewayFiles {
    /// Reads and checks the files in `dir`, and changes nothing.
    pub(super) fn read(nodes: &[Node], dir: Option<&Path>) -> Result<Self, Failure> {
        let is_wanted = nodes.iter().any(|node| node.systemd.fix_listen.is_some());
        if is_wanted {
            // A program may offer the subcommand in a command line of its own.
            let own = std::env::current_exe().map_err(Failure::host("finding this program"))?;
            host::run(Command::new(own).args(["fix-gateway", "--help"])).map_err(|_| {
                Failure::usage(
                    "systemd.fix.listen is set, but this program has no subcommand `fix-gateway`",
                )
            })?;
        }
        let Some(dir) = dir else { return Ok(Self { is_wanted, files: Vec::new() }) };
        if !is_wanted {
            return Err(Failure::usage(
                "--fix-dir needs systemd.fix.listen in the node's configuration",
            ));
        }
        #[cfg(feature = "fix")]
        quorate_fix_gateway::GatewayConfig::load(dir.join(FILE_NAME))
            .and_then(|config| {
                let mut ports = nodes.iter().filter_map(|node| node.systemd.fix_listen);
                ports.try_for_each(|port| config.check_port(Some(port)))
            })
            .map_err(Failure::usage)?;
        let mut files = read_tree(dir)?;
        check_paths(dir, &files, Path::new(FILE_NAME))?;
        files.sort_by_key(|(name, _)| (name == Path::new(FILE_NAME), name.clone()));
        Ok(Self { is_wanted, files })
    }

    pub(super) fn copy(&self, host: &Host) -> Result<(), Failure> {
        if !self.is_wanted {
            return Ok(());
        }
        host.add_user(USER, "Quorate FIX gateway")?;
        let (dir, access) = (Path::new(DIR), |mode| Access { user: None, group: Some(USER), mode });
        host.create_directory(dir)?;
        host.set_access(&super::directories::resolved(host, dir), access(0o750))?;
        for (name, content) in &self.files {
            let path = dir.join(name);
            if !host.write(&path, content, access(0o640))? {
                host.set_access(&path, access(0o640))?;
            }
        }
        Ok(())
    }
}

/// Refuses a path that would not lead to its file in the copy of `top`. `name` is the gateway's file, or
/// the client file that it names.
fn check_paths(top: &Path, files: &[(PathBuf, Vec<u8>)], name: &Path) -> Result<(), Failure> {
    let content = |name: &Path| Some(&files.iter().find(|(known, _)| known == name)?.1);
    let wrong = |why: String| Failure::usage(why).at(&top.join(name));
    let text = content(name).ok_or_else(|| wrong("the file is missing".to_owned()))?;
    let table = String::from_utf8_lossy(text).parse::<toml::Table>();
    let table = table.map_err(|error| wrong(escape::text(error.message()).into_owned()))?;
    let mut left: Vec<_> = table.iter().collect();
    while let Some((key, value)) = left.pop() {
        if let Some(table) = value.as_table() {
            left.extend(table);
        } else if let Some(array) = value.as_array() {
            left.extend(array.iter().map(|item| (key, item)));
        } else if let Some(path) = value.as_str().filter(|_| PATH_KEYS.contains(&key.as_str())) {
            let found = below(&name.with_file_name("").join(path));
            let Some(found) = found.filter(|found| content(found).is_some()) else {
                let why = format!("{key} is {}, which is not in --fix-dir", escape::quoted(path));
                let advice = "put the file there, and use a relative path; nothing was changed";
                return Err(wrong(why).hint(advice));
            };
            if key == "client" && name == Path::new(FILE_NAME) && found != name {
                check_paths(top, files, &found)?;
            }
        }
    }
    Ok(())
}

/// A relative path without its `.` and `..`. `None` if it leaves the directory in which it starts.
fn below(path: &Path) -> Option<PathBuf> {
    let mut plain = PathBuf::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => plain.push(name),
            Component::CurDir => {}
            Component::ParentDir => plain.pop().then_some(())?,
            Component::RootDir | Component::Prefix(_) => return None,
        }
    }
    Some(plain)
}

fn read_tree(top: &Path) -> Result<Vec<(PathBuf, Vec<u8>)>, Failure> {
    let (mut files, mut left, mut entries, mut bytes) = (Vec::new(), vec![PathBuf::new()], 0, 0);
    while let Some(folder) = left.pop() {
        let path = top.join(&folder);
        let unreadable = |error| Failure::usage(error).at(&path);
        for entry in fs::read_dir(&path).map_err(unreadable)? {
            let entry = entry.map_err(unreadable)?;
            let name = folder.join(entry.file_name());
            entries += 1;
            if entry.file_type().map_err(unreadable)?.is_dir() {
                left.push(name);
            } else {
                let content = read_at_most(&entry.path(), FILE_BYTES_MAX)?;
                bytes += content.len();
                files.push((name, content));
            }
            if entries > ENTRIES_MAX || bytes > BYTES_MAX {
                let why = "too many files, or too large ones; the directory must have only the gateway's files";
                return Err(Failure::usage(why).at(top));
            }
        }
    }
    Ok(files)
}

/// Enables the gateway once it has its files. One that an operator has stopped starts only if `is_asked`.
pub(super) fn start(host: &Host, node: &Node, is_asked: bool) -> Result<(), Failure> {
    if node.systemd.fix_listen.is_none() {
        return Ok(());
    }
    host.systemctl(&["enable", "--now", &units::restart_socket_unit(&node.name)])?;
    let unit = units::gateway_unit(&node.name);
    if !host.path(installed_file()).exists() {
        print_line(format_args!("{unit} has no files yet; give them to `install --fix-dir`"));
    } else if host.is("active", &unit) {
        host.systemctl(&["enable", &unit])?;
        print_line(format_args!(
            "{unit} keeps its build and its keys until you restart it, as `restart --gateways` does"
        ));
    } else if is_asked || !host.is("enabled", &unit) {
        host.systemctl(&["enable", &unit])?;
        host.systemctl(&["restart", &unit])?;
        sleep(START_TIME);
        if !host.is("active", &unit) {
            return Err(Failure::failed(format_args!(
                "the gateway did not start; see: journalctl -u {unit}"
            )));
        }
        print_line(format_args!("{unit} is running"));
    }
    Ok(())
}
