//! The drivers file, which maps driver names to commands on this host. The log holds only the name,
//! so a location's admins can run only what the host's owner has listed.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use quorate_base::types::Nanos;
use quorate_handoff::Terms;
use quorate_io::net::peer::Peer;

const FILE_BYTES_MAX: u64 = 1024 * 1024;
/// The valid range of the times in a drivers file.
const SECONDS: core::ops::RangeInclusive<u64> = 1..=3600;
/// The write permission bits of the group and of other users.
const OTHERS_WRITE: u32 = 0o022;

/// Why a driver cannot be looked up.
#[derive(Debug, thiserror::Error)]
pub(super) enum DriversError {
    #[error("no drivers file is configured on this host")]
    NoFile,
    #[error("{}: {}", .0.display(), .1)]
    File(PathBuf, #[source] Defect),
}

/// What is wrong with a drivers file.
#[derive(Debug, thiserror::Error)]
pub(super) enum Defect {
    #[error(transparent)]
    Read(#[from] io::Error),
    #[error(
        "the drivers file must be owned by root or this user and writable only by its owner; \
         found mode {mode:04o}, user {user}"
    )]
    Permissions { mode: u32, user: u32 },
    #[error("larger than the limit of {FILE_BYTES_MAX} bytes")]
    TooLarge,
    #[error("{}", .0.to_string().trim_end())]
    Syntax(#[from] Box<toml::de::Error>),
    #[error("driver {name:?}: {fault}")]
    Driver { name: String, fault: String },
    #[error("driver {0:?} is not defined")]
    Undefined(String),
}

/// An optional kind of task that a driver can support.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Capability {
    /// Applies a changed name, index, address or settings without a restart.
    Update,
    /// Clears the module's caches.
    Expire,
    /// Accepts calls from modules of other locations.
    Call,
    /// Cancels a task in progress.
    Cancel,
}

/// The content of a drivers file.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Drivers {
    /// The Git repository that holds the modules' code.
    pub(super) repository: Option<PathBuf>,
    #[serde(flatten)]
    all: BTreeMap<String, Driver>,
}

/// How to run one kind of module.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Driver {
    /// The program's absolute path, and its arguments.
    pub(super) command: Vec<String>,
    /// Additional environment variables.
    #[serde(default)]
    pub(super) environment: BTreeMap<String, String>,
    /// The working directory.
    #[serde(default = "root")]
    pub(super) folder: PathBuf,
    /// A health check command, which exits with 0 while the module is healthy.
    #[serde(default)]
    pub(super) check: Vec<String>,
    /// Whether the module reads tasks from stdin.
    #[serde(default)]
    pub(super) tasks: bool,
    /// The optional tasks that the module supports. For any other, it is restarted or left alone.
    #[serde(default)]
    knows: Vec<Capability>,
    /// The directory whose files a reload may replace remotely.
    #[serde(default)]
    pub(super) files: Option<PathBuf>,
    #[serde(default = "ten")]
    check_every_s: u64,
    #[serde(default = "ten")]
    stop_within_s: u64,
    /// The file's `repository`.
    #[serde(skip)]
    pub(super) repository: Option<PathBuf>,
}

fn root() -> PathBuf {
    "/".into()
}

const fn ten() -> u64 {
    10
}

impl Driver {
    /// Reads the drivers file, and returns the driver of this name.
    pub(super) fn find(file: Option<&Path>, name: &str) -> Result<Self, DriversError> {
        let mut all = Drivers::read(file)?.all;
        let file = file.unwrap_or_else(|| Path::new(""));
        all.remove(name)
            .ok_or_else(|| DriversError::File(file.into(), Defect::Undefined(name.into())))
    }

    /// Replaces the repository's path with `checkout`, wherever this driver names it.
    pub(super) fn in_checkout(mut self, checkout: &Path) -> Self {
        let Some(repository) = &self.repository else { return self };
        let through_link = |text: &str| {
            let target = fs::canonicalize(text).ok().filter(|_| text.starts_with('/'))?;
            Some(checkout.join(target.strip_prefix(repository.canonicalize().ok()?).ok()?))
        };
        let moved = |text: &str| {
            let replaced =
                replace_path(text, &repository.to_string_lossy(), &checkout.to_string_lossy());
            through_link(text)
                .filter(|_| replaced == text)
                .map_or(replaced, |path| path.display().to_string())
        };
        for text in
            self.command.iter_mut().chain(&mut self.check).chain(self.environment.values_mut())
        {
            *text = moved(text);
        }
        for path in self.files.iter_mut().chain([&mut self.folder]) {
            *path = moved(&path.to_string_lossy()).into();
        }
        self
    }

    pub(super) fn knows(&self, task: Capability) -> bool {
        self.tasks && self.knows.contains(&task)
    }

    pub(super) fn terms(&self) -> Terms {
        let check_ns = if self.check.is_empty() { 0 } else { self.check_every_s * Nanos::SECOND };
        Terms { stop_ns: self.stop_within_s * Nanos::SECOND, check_ns }
    }

    fn fault(&self) -> Option<String> {
        let whole = |command: &[String]| command.first().is_some_and(|path| path.starts_with('/'));
        if !whole(&self.command) || !(self.check.is_empty() || whole(&self.check)) {
            return Some("`command` and `check` must start with an absolute path".into());
        }
        if !self.knows.is_empty() && !self.tasks {
            return Some("`knows` requires `tasks = true`".into());
        }
        let times = [self.check_every_s, self.stop_within_s];
        let late = times.iter().find(|time| !SECONDS.contains(time))?;
        Some(format!(
            "`check_every_s` and `stop_within_s` must be {} to {}, not {late}",
            SECONDS.start(),
            SECONDS.end()
        ))
    }
}

/// Replaces the directory `from` in a text such as `--lib=/a:/b/c`, except as a part of another name.
fn replace_path(text: &str, from: &str, to: &str) -> String {
    let is_name = |c: char| c.is_alphanumeric() || "-_.".contains(c);
    let mut replaced = text.to_owned();
    for (start, _) in text.rmatch_indices(from) {
        let end = start + from.len();
        let word = text[..start].rsplit(|c| !is_name(c) && c != '/').next().unwrap_or_default();
        // A short option, such as `-I`, may stand directly before a path.
        let continues_path =
            word.ends_with(is_name) && (word.contains('/') || !word.starts_with('-'));
        if !continues_path && !text[end..].starts_with(is_name) {
            replaced.replace_range(start..end, to);
        }
    }
    replaced
}

/// The paths in a drivers file to which a service manager must give access.
#[cfg(feature = "main")]
#[derive(Debug, Default)]
pub struct DriverPaths {
    pub repository: Option<PathBuf>,
    /// The programs and working directories.
    pub read: Vec<PathBuf>,
    /// The `files` directories that a checkout may not replace.
    pub written: Vec<PathBuf>,
}

#[cfg(feature = "main")]
impl DriverPaths {
    pub fn of(file: &Path) -> io::Result<Self> {
        let Drivers { repository, all } =
            read(file, fs::metadata(file)?.uid()).map_err(io::Error::other)?;
        let read = all
            .values()
            .flat_map(|it| [PathBuf::from(&it.command[0]), it.folder.clone()])
            .collect();
        let mut written: Vec<_> = all.into_values().filter_map(|driver| driver.files).collect();
        // A checkout links to an untracked directory of the clone.
        written.retain(|path| {
            repository
                .as_ref()
                .is_none_or(|code| !path.starts_with(code) || (path != code && path.exists()))
        });
        written.sort();
        written.dedup();
        Ok(Self { repository, read, written })
    }
}

impl Drivers {
    pub(super) fn use_repository(&self) -> bool {
        self.all.values().any(|driver| driver.clone().in_checkout(Path::new("checkout")) != *driver)
    }

    /// Reads this host's file.
    pub(super) fn read(file: Option<&Path>) -> Result<Self, DriversError> {
        let file = file.ok_or(DriversError::NoFile)?;
        read(file, Peer::own().user).map_err(|why| DriversError::File(file.into(), why))
    }
}

/// Validates a drivers file. Root may be checking it for the user who owns it.
#[cfg(feature = "main")]
pub fn check_drivers(file: &Path) -> Result<(), String> {
    let user = match Peer::own().user {
        0 => fs::metadata(file).map_or(0, |found| found.uid()),
        user => user,
    };
    read(file, user).map(drop).map_err(|why| DriversError::File(file.into(), why).to_string())
}

/// Parses a drivers file, after checking that only its owner can have written it.
fn read(file: &Path, user: u32) -> Result<Drivers, Defect> {
    let found = fs::metadata(file)?;
    let mode = found.mode() & 0o7777;
    if mode & OTHERS_WRITE != 0 || ![0, user].contains(&found.uid()) {
        return Err(Defect::Permissions { mode, user: found.uid() });
    }
    if found.len() > FILE_BYTES_MAX {
        return Err(Defect::TooLarge);
    }
    let text = fs::read_to_string(file)?;
    let mut drivers: Drivers = toml::from_str(&text).map_err(Box::new)?;
    // Without a final slash, so that it is found in the drivers' paths.
    let repository = drivers.repository.take().map(std::path::absolute).transpose()?;
    drivers.repository = repository.map(|path| path.components().collect());
    for (name, driver) in &mut drivers.all {
        driver.repository.clone_from(&drivers.repository);
        if let Some(fault) = driver.fault() {
            return Err(Defect::Driver { name: name.clone(), fault });
        }
    }
    Ok(drivers)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use quorate_io::disk::test_directory::TestDirectory;

    #[test]
    fn a_driver_is_what_the_owner_of_the_host_wrote_and_nobody_else() {
        let folder = TestDirectory::new("drivers");
        let file = folder.path().join("drivers.toml");
        let write = |text: &str, mode: u32| {
            fs::write(&file, text).expect("a folder of this test");
            fs::set_permissions(&file, fs::Permissions::from_mode(mode)).expect("it is ours");
        };
        let text = "[screen]\ncommand = [\"/bin/cat\", \"-u\"]\nstop_within_s = 3\n";
        write(text, 0o644);
        let screen = Driver::find(Some(&file), "screen").expect("it is there");
        assert_eq!(screen.command, ["/bin/cat", "-u"]);
        assert_eq!(screen.terms(), Terms { stop_ns: 3 * Nanos::SECOND, check_ns: 0 });
        let why = |name: &str| Driver::find(Some(&file), name).expect_err("refused").to_string();
        assert!(why("lamp").contains("driver \"lamp\" is not defined"));
        write(text, 0o664);
        assert!(why("screen").contains("mode 0664"), "{}", why("screen"));
        for (text, fault) in [
            ("[screen]\ncommand = [\"cat\"]", "absolute path"),
            ("[screen]\ncommand = []", "absolute path"),
            ("[screen]\ncommand = [\"/bin/cat\"]\nstop_within_s = 0", "not 0"),
            ("[screen]\ncommand = [\"/bin/cat\"]\ncolour = 1", "colour"),
            ("[screen]", "command"),
            ("[screen]\ncommand = [\"/bin/cat\"]\nknows = [\"update\"]", "requires `tasks = true`"),
            ("[screen]\ncommand = [\"/bin/cat\"]\nknows = [\"dance\"]", "dance"),
        ] {
            write(text, 0o600);
            assert!(why("screen").contains(fault), "{text}: {}", why("screen"));
        }
    }

    #[test]
    fn only_whole_paths_move_into_the_checkout() {
        assert_eq!(
            replace_path("cd /code; x -I/code --lib=/code/a:/code", "/code", "/c"),
            "cd /c; x -I/c --lib=/c/a:/c"
        );
        let others = "/code2 /code.d/a /usr/code ./code";
        assert_eq!(replace_path(others, "/code", "/c"), others);
    }
}
