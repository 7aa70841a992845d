//! Where `install` puts the parts of a node, for it and for the subcommands that look for them.

use std::fs;
use std::path::{Path, PathBuf};

pub use quorate_io::disk::node_users::{CONFIG_DIR, DEFAULT_USER, EDGE_USER, STATE_DIR};

pub const UNIT_DIR: &str = "/etc/systemd/system";
pub const ALWAYS_FOLLOWER: &str = "Environment=DELTACONTROL_ALWAYS_SLAVE=YES";

pub fn drop_in(name: &str) -> PathBuf {
    Path::new(UNIT_DIR).join(format!("quorate@{name}.service.d/10-install.conf"))
}

/// One of these exists if a node of this name was installed or enabled.
pub fn signs_of_unit(name: &str) -> [PathBuf; 2] {
    let enabled =
        Path::new(UNIT_DIR).join(format!("multi-user.target.wants/quorate@{name}.service"));
    [drop_in(name), enabled]
}

/// Where a node keeps the builds that have served. Every release's unit can write there, and a node
/// whose data is in the same directory ignores a name with a dot.
pub fn builds(name: &str) -> PathBuf {
    Path::new(STATE_DIR).join(format!(".builds-{name}"))
}

/// Exists from the staging of a build until the next boot.
pub fn staged_mark(name: &str) -> PathBuf {
    format!("/run/quorate-staged-{name}").into()
}

/// A connection to it makes systemd restart the node's FIX gateway.
pub fn gateway_socket(name: &str) -> PathBuf {
    format!("/run/quorate-fix-restart-{name}").into()
}

/// Where `install` keeps the program that it has replaced.
pub fn replaced(program: &Path) -> PathBuf {
    let mut path = program.as_os_str().to_owned();
    path.push(".previous");
    path.into()
}

/// The last value of a key in a unit file.
pub fn unit_value(file: &Path, key: &str) -> Option<String> {
    let text = fs::read_to_string(file).ok()?;
    let mut values =
        text.lines().filter_map(|line| line.trim().strip_prefix(key)?.strip_prefix('='));
    values.next_back().map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
}

/// The program that `install` has given to the node of this drop-in.
pub fn program_in(drop_in: &Path) -> Option<PathBuf> {
    let command = unit_value(drop_in, "ExecStart")?;
    Some(command.strip_prefix('"')?.split('"').next()?.into())
}

pub fn forbids_leading(drop_in: &Path) -> bool {
    fs::read_to_string(drop_in).is_ok_and(|text| text.lines().any(|line| line == ALWAYS_FOLLOWER))
}

/// Whether `file` configures an installed node whose unit keeps it from leading.
pub fn is_always_follower(file: &Path) -> bool {
    file.canonicalize().is_ok_and(|file| file.starts_with(CONFIG_DIR))
        && name_of(file).is_some_and(|name| forbids_leading(&drop_in(name)))
}

/// The instance name of the units for a configuration file.
pub fn name_of(file: &Path) -> Option<&str> {
    file.file_name()?.to_str()?.strip_suffix(".toml")
}
