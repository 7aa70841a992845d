//! A node that is to be installed: its configuration, the checks of it, and the files that go with it.

use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::net::{IpAddr, UdpSocket};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use quorate_admin::operators::OperatorList;
use quorate_admin::terminal::complain;
use quorate_base::text::{escape, read_to_string};
use quorate_data::host::layout;
use quorate_data::host::planted;
use quorate_data::program::Program;
use quorate_io::disk::links;
use quorate_io::disk::read_only::BesideDisk;
use quorate_journal::state::service_name;
use quorate_machine::service::ServiceKind;
use quorate_runtime::node::check_service;
use quorate_sdk::config::systemd::SystemdSettings;
use quorate_sdk::config::{ConfigBuilder, Settings, Value};

use super::host::{Access, Host};
use super::{CONFIG_DIR, directories, old_data, units};
use crate::cluster::{config_files, delta_control};
use crate::failure::Failure;

pub(super) const FILE_BYTES_MAX: usize = 1 << 20;
/// The keys that name a file, and whether it is a secret, which the node owns and may replace.
const FILE_KEYS: [(&str, bool); 6] = [
    ("keys.file", true),
    ("keys.certificate", true),
    ("http.certificate", true),
    ("access.operators", true),
    ("edge.guard_key", true),
    ("edge.drivers", false),
];

pub(super) struct Node {
    /// The instance name of its units.
    pub(super) name: String,
    /// The installed configuration file.
    pub(super) file: PathBuf,
    /// The file from which this process has read the configuration.
    pub(super) given: PathBuf,
    /// As the installed node reads them.
    pub(super) settings: Settings,
    /// With each file and the data directory where this process finds them.
    pub(super) local: Settings,
    pub(super) systemd: SystemdSettings,
    pub(super) user: String,
    pub(super) group: String,
    /// `DELTACONTROL_ALWAYS_SLAVE`, which the unit passes on.
    pub(super) always_follower: bool,
    /// The directories in which `location reload --file` replaces files.
    pub(super) module_files: Vec<PathBuf>,
    /// The configuration file is the last one.
    copies: Vec<FileCopy>,
}

struct FileCopy {
    from: PathBuf,
    to: PathBuf,
    content: Vec<u8>,
    is_secret: bool,
}

/// The instance name for a configuration file.
pub(super) fn name_of(file: &Path) -> Result<String, Failure> {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let name = name.strip_suffix(".toml").unwrap_or(&name);
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c));
    if name.is_empty() || name.starts_with('-') || !is_plain {
        let rule =
            "the name may have only letters, digits, '_', '.' and '-', and must not start with '-'";
        return Err(Failure::usage(rule).at(file));
    }
    Ok(name.to_owned())
}

/// The configuration files in `/etc/quorate` that have a node's usual name or a unit.
pub(super) fn installed_files(host: &Host) -> Result<Vec<PathBuf>, Failure> {
    let dir = host.path(CONFIG_DIR);
    let entries = match fs::read_dir(&dir).and_then(Iterator::collect::<Result<Vec<_>, _>>) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        entries => entries.map_err(|error| Failure::file(&dir, error))?,
    };
    let is_node = |name: &str| {
        let has_id = name.strip_prefix("node-").is_some_and(|id| id.parse::<u16>().is_ok());
        has_id || name == "node" || units::exists(host, name)
    };
    let mut files: Vec<_> = entries.iter().map(fs::DirEntry::path).collect();
    files.retain(|file| file.extension().is_some_and(|kind| kind == "toml"));
    files.retain(|file| name_of(file).is_ok_and(|name| is_node(&name)));
    files.retain(|file| planted::may_choose_below(&host.path("/"), file));
    files.sort();
    Ok(files)
}

impl Node {
    /// Reads and checks a node's files, and changes nothing.
    pub(super) fn load(host: &Host, given: &Path, program: &dyn Program) -> Result<Self, Failure> {
        let name = name_of(given)?;
        let given = given.with_file_name(format!("{name}.toml"));
        let file = Path::new(CONFIG_DIR).join(format!("{name}.toml"));
        let content = read(&given).map_err(|failure| {
            if host.path(&file).exists() { failure.hint(update_advice(&file)) } else { failure }
        })?;
        let text = read_to_string(&content[..], FILE_BYTES_MAX);
        let text = text.map_err(|error| Failure::usage(error).at(&given))?;
        // The unit does not get this process's environment. Errors name the file that was given.
        let mut staged = ConfigBuilder::new().text(&given, &text);
        staged.clone().check()?;
        let layers = ConfigBuilder::new().text(&file, &text);
        let settings = layers.clone().check()?;
        links::distrust_node(&host.path(&settings.node.data_dir));
        if settings.group.drill.is_some() {
            return Err(Failure::usage("a drill cannot be installed").at(&given));
        }

        let is_repeated = read(&host.path(&file)).is_ok_and(|installed| installed == content);
        let (mut copies, operators) = (Vec::new(), OperatorList::of(&settings));
        for (key, is_secret) in FILE_KEYS {
            let to = match layers.get(key).map(|it| &it.value) {
                Some(Value::Path(to)) => to.as_path(),
                _ if key == "access.operators" => match operators.path() {
                    Some(beside_keys) => beside_keys,
                    None => continue,
                },
                _ => continue,
            };
            directories::check_visible(key, to).map_err(|failure| failure.at(&given))?;
            let beside = to.strip_prefix(CONFIG_DIR).ok().map(|rest| given.with_file_name(rest));
            let from = beside.filter(|from| from.exists());
            let from = from
                .filter(|from| !(is_repeated && is_secret && is_superseded(from, &host.path(to))));
            staged =
                staged.set(key, &from.clone().unwrap_or_else(|| host.path(to)).to_string_lossy());
            if let Some(from) = from {
                copies.push(FileCopy { content: read(&from)?, from, to: to.to_owned(), is_secret });
            }
        }
        copies.push(FileCopy { from: given.clone(), to: file.clone(), content, is_secret: false });

        let systemd = settings.systemd();
        let (user, group) = units::account(host, systemd.user.as_deref());
        let always_follower = always_follower(host, &name, &settings)?;
        let local = localised(host, &settings, staged)
            .map_err(|failure| failure.hint("nothing was changed"))?;
        let module_files = super::modules::written(local.edge.drivers.as_deref())
            .map_err(|failure| failure.hint("nothing was changed"))?;
        let mut node = Self {
            name,
            file,
            given,
            settings,
            local,
            systemd,
            user,
            group,
            always_follower,
            module_files,
            copies,
        };
        node.check(host, program).map_err(|failure| failure.hint("nothing was changed"))?;
        node.copies.retain(|copy| !is_same_file(&copy.from, &host.path(&copy.to)));
        Ok(node)
    }

    fn check_data(&self, program: &dyn Program) -> Result<(), Failure> {
        program.admit(&self.local)?;
        let data = &self.local.node.data_dir;
        let service = program.codec(&self.local.group).name();
        check_service(&BesideDisk::new(data), &self.local, service).map_err(Failure::usage)?;
        // A start lets any program claim an empty log, but this one would also replace the installed program.
        let owner = service_name::recorded(&BesideDisk::new(data));
        if let Some(owner) = owner.filter(|it| it != service && it.parse::<ServiceKind>().is_err())
        {
            let owner = escape::quoted(&owner);
            let why = format!("the node runs service {owner}; use the program of that service");
            return Err(Failure::usage(why).at(data));
        }
        Ok(())
    }

    fn check(&self, host: &Host, program: &dyn Program) -> Result<(), Failure> {
        if !host.path(&self.file).exists() && old_data::is_of_another_cluster(&self.local) {
            self.local.admit_service(program.codec(&self.local.group).name())?;
        } else {
            self.check_data(program)?;
        }
        let errors = config_files::check(&self.local).errors;
        if !errors.is_empty() {
            return Err(Failure::usage(errors.join("\n")));
        }
        directories::check(self)?;
        units::check_schedule(self)?;
        check_addresses(&self.settings)?;
        if host.is_live() && !host.path(&self.file).exists() {
            check_is_own(&self.settings)?;
        }
        for copy in &self.copies {
            let path = host.path(&copy.to);
            if path.exists() && read(&path)? != copy.content {
                let failure = Failure::usage(format_args!(
                    "{} exists with other content",
                    escape::path(&path)
                ));
                return Err(failure.hint(update_advice(&self.file)));
            }
        }
        Ok(())
    }

    pub(super) fn unit(&self) -> String {
        format!("quorate@{}", self.name)
    }

    /// Whether other users need the configuration file and the admin socket.
    pub(super) fn admits_others(&self) -> bool {
        self.settings.access.names_somebody()
    }

    pub(super) fn copy_files(&self, host: &Host) -> Result<(), Failure> {
        let (user, group) = (Some(&*self.user), Some(&*self.group));
        // The node owns its keys, so that it can replace them. The sticky bit keeps it from replacing root's files.
        let directory = Path::new(CONFIG_DIR);
        if !self.copies.is_empty() {
            let mode = directories::mode(host, directory)? | 0o1770;
            host.set_access(
                &directories::resolved(host, directory),
                Access { user: None, group, mode },
            )?;
        }
        for copy in &self.copies {
            let (user, mode) = if copy.is_secret { (user, 0o600) } else { (None, 0o640) };
            let access = Access { user, group, mode };
            if !host.write(&copy.to, &copy.content, access)? {
                host.set_access(&directories::resolved(host, &copy.to), access)?;
            }
        }
        if self.admits_others() {
            // The configuration holds no secret, and a node refuses a key file that others can read.
            directories::allow(host, directory, 0o005)?;
            directories::allow(host, &self.file, 0o004)?;
        }
        Ok(())
    }

    pub(super) fn delete_originals(&self) -> Result<(), Failure> {
        // Two keys may name the same file.
        for FileCopy { from, .. } in self.copies.iter().filter(|copy| copy.from.exists()) {
            fs::remove_file(from).map_err(|error| Failure::file(from, error))?;
        }
        Ok(())
    }
}

/// `layers` with the data directory of `settings` where this process finds it.
pub(super) fn localised(
    host: &Host,
    settings: &Settings,
    layers: ConfigBuilder,
) -> Result<Settings, Failure> {
    let data = host.path(&settings.node.data_dir);
    let mut layers = layers.set("node.data_dir", &data.to_string_lossy());
    if !host.is_live() {
        // Below another root, the default path of the socket could be too long.
        layers = layers.set("node.admin_socket", "/unused");
    }
    Ok(layers.check()?)
}

/// A later `install` keeps the mode, unless its environment states another.
fn always_follower(host: &Host, name: &str, settings: &Settings) -> Result<bool, Failure> {
    let modes = delta_control::load(settings).map_err(Failure::usage)?;
    if modes.overwrite {
        complain(
            &"warning: the unit does not get DELTACONTROL_SLAVE_STARTUPOVERWRITE, which is for one start",
        );
    }
    let before = layout::forbids_leading(&host.path(layout::drop_in(name)));
    let now = if delta_control::states_always_follower() { modes.always_follower } else { before };
    if now || before {
        let verb = if now { "gets" } else { "no longer gets" };
        complain(&format_args!("quorate@{name} {verb} DELTACONTROL_ALWAYS_SLAVE=YES"));
    }
    Ok(now)
}

/// Whether an installed secret has changed, as in a rotation. The original must not replace it.
fn is_superseded(original: &Path, installed: &Path) -> bool {
    let differs = read(installed).is_ok_and(|now| read(original).is_ok_and(|then| then != now));
    if differs {
        complain(&format_args!(
            "warning: the node keeps {}, which differs from {}",
            escape::path(installed),
            escape::path(original)
        ));
    }
    differs
}

fn update_advice(installed: &Path) -> String {
    format!(
        "to update an installed node, edit {}, and run `install` without a file; to replace it, first run `uninstall`",
        installed.display()
    )
}

/// Reads a small regular file.
pub(super) fn read_at_most(path: &Path, bytes_max: usize) -> Result<Vec<u8>, Failure> {
    let unreadable = |error| Failure::usage(error).at(path);
    let checked = links::source(path).map_err(unreadable)?;
    let found = fs::metadata(&checked).map_err(unreadable)?;
    if !found.is_file() || found.len() > bytes_max as u64 {
        return Err(
            Failure::usage(format_args!("expected a file of at most {bytes_max} bytes")).at(path)
        );
    }
    let mut content = Vec::new();
    let read =
        File::open(&checked).and_then(|file| file.take(bytes_max as u64).read_to_end(&mut content));
    read.map_err(unreadable)?;
    Ok(content)
}

pub(super) fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    read_at_most(path, FILE_BYTES_MAX)
}

pub(super) fn is_same_file(one: &Path, other: &Path) -> bool {
    let id = |path: &Path| path.metadata().ok().map(|found| (found.dev(), found.ino()));
    id(one).is_some() && id(one) == id(other)
}

/// A node replaces the loopback address of its own name, but takes a literal address as it is.
fn check_addresses(settings: &Settings) -> Result<(), Failure> {
    let addresses = settings.members.iter().filter(|it| it.host.is_none()).map(|it| it.data.ip());
    let (loopback, remote): (Vec<_>, Vec<_>) = addresses.partition(IpAddr::is_loopback);
    match loopback.first().zip(remote.first()) {
        Some((loopback, remote)) if settings.node.bind.is_none() => Err(Failure::usage(
            format_args!("a member has the address {loopback}, which {remote} cannot reach"),
        )),
        _ => Ok(()),
    }
}

/// Refuses the file of another host's node.
fn check_is_own(settings: &Settings) -> Result<(), Failure> {
    let address = settings.bound(settings.own().data).ip();
    match UdpSocket::bind((address, 0)) {
        Err(error) if error.kind() == ErrorKind::AddrNotAvailable => {
            let failure =
                Failure::usage(format_args!("this host does not have the address {address}"));
            Err(failure.hint("install each node's file on its own host; behind NAT, set node.bind"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_of_another_host_is_refused_until_node_bind_is_set() {
        let node = |host: &str| {
            let text = format!(
                "group.id = '3fbba3e328182547'\nnode = {{ id = 0, data_dir = '/data' }}\n\
                 [[members]]\nid = 0\ndata = '{host}:7000'\ncontrol = '{host}:7001'"
            );
            ConfigBuilder::new().text(Path::new("node.toml"), &text)
        };
        let check = |layers: ConfigBuilder| check_is_own(&layers.check().unwrap());
        assert!(check(node("127.0.0.1")).is_ok());
        assert!(check(node("db.example.test")).is_ok(), "a name that is not resolved yet");
        assert!(check(node("203.0.113.77")).unwrap_err().to_string().contains("set node.bind"));
        assert!(check(node("203.0.113.77").set("node.bind", "0.0.0.0")).is_ok());
    }
}
