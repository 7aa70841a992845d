//! The program that a node executes when it restarts, and the check that it would come back.
//!
//! The program may be of an older or a newer release. Every release has `config check`, and those
//! since 0.1.4 have `node --describe`, whose JSON may only gain keys. Those since 0.1.5 have `node --verify`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use quorate_base::error::EXIT_USAGE;
use quorate_base::frame::capacity::SERVICE_LIMITS_MAX;
use quorate_base::frame::levels::{LEVEL_5, NEWEST_LEVEL};
use quorate_base::text::escape;
use quorate_host::config::{Settings, Value};
use quorate_io::process::set_alarm;
use quorate_machine::service::Service;
use quorate_runtime::UpgradeState;
use quorate_runtime::admin::protocol::response::RestartCheck;
use quorate_runtime::node::process::{Running, Verdict};
use quorate_runtime::terminal::complain;
use serde::{Deserialize, Serialize};

use super::builds::{Builds, checksum, edition, is_running};
use super::node::OWN_PROGRAM;
use super::start_deadline;
use crate::failure::Failure;
use crate::flags::ConfigFlags;
use crate::install;

/// How long one run of the program may take.
const RUN_TIMEOUT: Duration = Duration::from_secs(20);
/// How long its replay may take.
pub(crate) const REPLAY_TIMEOUT: Duration = Duration::from_secs(3600);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const OUTPUT_BYTES_MAX: usize = 256 * 1024;
/// The most of the program's output that a refusal quotes.
const QUOTED_CHARS_MAX: usize = 1000;

/// What a program would run with a configuration.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Description {
    service: String,
    service_versions: (u32, u32),
    feature_level: u64,
    /// The values of the keys that a restart may not be able to change.
    keys: BTreeMap<String, String>,
    /// The room for each limit.
    room: BTreeMap<String, u64>,
    /// The release has `node --verify`, and keeps a copy of itself once it has served.
    #[serde(default)]
    pub(super) keeps_builds: bool,
}

impl Description {
    pub(super) fn new(settings: &Settings, service: &impl Service) -> Self {
        let own = (0..SERVICE_LIMITS_MAX).filter_map(|index| service.capacity(index));
        let mut room: BTreeMap<_, _> = own.map(|it| (it.name.to_owned(), it.room)).collect();
        for (key, assigned) in settings.effective() {
            if let Some(("group" | "capacity", name)) = key.split_once('.')
                && let Some(Value::Number(number)) = assigned.as_ref().map(|it| &it.value)
            {
                let most = room.entry(name.to_owned()).or_default();
                *most = (*most).max(*number);
            }
        }
        Self {
            service: service.name().to_owned(),
            service_versions: service.versions().into_inner(),
            feature_level: NEWEST_LEVEL,
            keys: fixed_keys(settings),
            room,
            keeps_builds: true,
        }
    }

    /// Fails if a node that started with `keys` could not continue as this description says.
    fn continues(&self, keys: &BTreeMap<String, String>, running: &Running) -> Result<(), String> {
        let status = &running.status;
        if self.service != status.identity.service {
            let (next, own) = (&self.service, &status.identity.service);
            return Err(format!("it runs the service {next:?}, but the cluster runs {own:?}"));
        }
        let (version, (oldest, newest)) = (status.service_version.in_force, self.service_versions);
        if !(oldest..=newest).contains(&version) {
            return Err(format!(
                "it runs service versions {oldest} to {newest}, but version {version} is in force"
            ));
        }
        check_level(self.feature_level, running)?;
        for (key, before) in keys {
            let is_overridden = (key.starts_with("members.") && running.has_logged_members)
                || (key.starts_with("group.durability.")
                    && status.controls.durability.from == "log");
            if let Some(after) = self.keys.get(key).filter(|it| *it != before && !is_overridden) {
                let advice = how_to_change(key, running);
                return Err(format!("{key} has changed from {before} to {after}; {advice}"));
            }
        }
        for limit in &status.capacities {
            if let Some(room) = self.room.get(&limit.name).filter(|room| **room < limit.limit) {
                let (name, limit) = (&limit.name, limit.limit);
                return Err(format!("it has room for {room}, but the limit {name} is {limit}"));
            }
        }
        Ok(())
    }
}

/// The keys on which the members must agree, and those that locate the node's data.
fn fixed_keys(settings: &Settings) -> BTreeMap<String, String> {
    let is_fixed = |key: &str| match key.split_once('.') {
        Some(("group", name)) => !["name", "service"].contains(&name),
        Some(("members", field)) => !field.ends_with("name"),
        _ => ["node.id", "node.data_dir"].contains(&key),
    };
    let fixed = settings.effective().iter().filter(|(key, _)| is_fixed(key));
    fixed.filter_map(|(key, it)| Some((key.clone(), it.as_ref()?.value.to_string()))).collect()
}

fn how_to_change(key: &str, running: &Running) -> String {
    let name = key.strip_prefix("group.").unwrap_or(key);
    if running.status.capacities.iter().any(|limit| limit.name == name) {
        format!("undo that, and set {name} under [capacity] to raise the limit")
    } else if name.starts_with("durability.") {
        "undo that, and run `quorate set durability`".to_owned()
    } else if name.starts_with("members.") {
        "undo that, and use `quorate member`".to_owned()
    } else {
        "a restart cannot change that key while the cluster serves".to_owned()
    }
}

/// Fails if the cluster needs a higher feature level than `supported`.
fn check_level(supported: u64, running: &Running) -> Result<(), String> {
    let needed = running.status.upgrade.as_ref().map_or(0, |upgrade| {
        let is_finalizing = upgrade.state == UpgradeState::Finalizing;
        if is_finalizing { upgrade.newest_level } else { upgrade.feature_level }
    });
    if needed > supported {
        return Err(format!("its release is too old for the cluster's feature level {needed}"));
    }
    Ok(())
}

/// The file at the path from which this process was started, or one of the builds of an installed node.
pub(super) struct NextProgram {
    path: PathBuf,
    config_flags: Vec<OsString>,
    /// The [`fixed_keys`] with which this process was started.
    keys: BTreeMap<String, String>,
    builds: Option<Builds>,
    /// The program that has passed the last check.
    checked: Mutex<Option<Checked>>,
}

/// A program that has passed its check.
pub(super) struct Checked {
    pub(super) path: PathBuf,
    /// See [`Description::keeps_builds`].
    pub(super) keeps_builds: bool,
    pub(super) replay_time: Duration,
}

impl Checked {
    /// Replaces this process. Returns only after a failure.
    pub(super) fn execute(&self, builds: Option<&Builds>) -> Failure {
        // An earlier release would never cancel the alarm.
        if self.keeps_builds && builds.is_some_and(|builds| builds.is_new(&self.path)) {
            return execute(&self.path, start_deadline::patience(self.replay_time));
        }
        execute(&self.path, Duration::ZERO)
    }
}

impl NextProgram {
    /// Keeps the symbolic links in the path, because an upgrade may change where they point.
    pub(super) fn find(
        config: &ConfigFlags,
        settings: &Settings,
        builds: Option<Builds>,
    ) -> io::Result<Self> {
        let name = PathBuf::from(env::args_os().next().unwrap_or_default());
        let candidates = if name.components().count() > 1 {
            vec![name]
        } else {
            let search = env::var_os("PATH").unwrap_or_default();
            env::split_paths(&search).map(|directory| directory.join(&name)).collect()
        };
        let id = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
        let own = id(Path::new(OWN_PROGRAM));
        let found =
            candidates.iter().find(|it| id(it).is_some_and(|it| own.is_none_or(|own| own == it)));
        let path = found.map_or_else(env::current_exe, std::path::absolute)?;
        Ok(Self {
            path,
            config_flags: config.arguments(),
            keys: fixed_keys(settings),
            builds,
            checked: Mutex::default(),
        })
    }

    /// Fails with the reason if the node would not come back from a restart.
    pub(super) fn check(&self, running: &Running) -> Verdict {
        let path = match &self.builds {
            Some(builds) => builds.next(running.rolls_back),
            None => (!running.rolls_back).then_some(&*self.path),
        };
        let path = path.ok_or_else(|| self.how_to_go_back())?;
        self.find_obstacle(path, running).map_err(|why| format!("{}: {why}", escape::path(path)))
    }

    fn how_to_go_back(&self) -> String {
        let copy = self.builds.as_ref().map(|it| install::earlier_release(&it.installed));
        let advice = match copy.filter(|copy| copy.exists()) {
            Some(copy) => format!("put {} in place of the installed program", escape::path(&copy)),
            None => "install that build".to_owned(),
        };
        format!("it has kept no earlier build; {advice}, and restart without --roll-back")
    }

    fn find_obstacle(&self, path: &Path, running: &Running) -> Result<RestartCheck, Failure> {
        let candidate = Candidate { path, config_flags: &self.config_flags };
        let description = candidate.describe()?;
        let fits = match &description {
            Some(next) => next.continues(&self.keys, running),
            None => check_level(LEVEL_5, running),
        };
        fits.map_err(Failure::refused)?;
        let keeps_builds = description.as_ref().is_some_and(|it| it.keeps_builds);
        let same_build = is_running(path);
        let replay_time =
            if same_build { Duration::ZERO } else { candidate.replay(keeps_builds)? };
        *self.checked.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(Checked { path: path.to_owned(), keeps_builds, replay_time });
        Ok(RestartCheck {
            passed: true,
            forwards: description.is_some(),
            same_build,
            running: checksum(Path::new(OWN_PROGRAM)),
            next: checksum(path),
        })
    }

    /// Executes the program that has passed its check. Returns only after a failure.
    pub(super) fn execute(&self) -> Failure {
        let checked = self.checked.lock().unwrap_or_else(PoisonError::into_inner).take();
        let next = checked.unwrap_or_else(|| Checked {
            path: self.path.clone(),
            keeps_builds: true,
            replay_time: Duration::ZERO,
        });
        if let Some(builds) = &self.builds
            && let Err(error) = builds.leave_for(&next.path, next.keeps_builds)
        {
            complain(&format_args!("warning: cannot record the change of build: {error}"));
        }
        next.execute(self.builds.as_ref())
    }
}

/// A program that may take this one's place.
pub(crate) struct Candidate<'a> {
    pub(crate) path: &'a Path,
    pub(crate) config_flags: &'a [OsString],
}

impl Candidate<'_> {
    /// Has it check the configuration. Returns `None` for a release before 0.1.4.
    pub(super) fn describe(&self) -> Result<Option<Description>, Failure> {
        self.require(&["config", "check"], "`config check`", RUN_TIMEOUT)?;
        let (status, output) = self.run(&["node", "--describe"], RUN_TIMEOUT)?;
        if status.code() == Some(EXIT_USAGE.into()) {
            return Ok(None);
        }
        // A program may print lines of its own.
        let next = output.lines().find_map(|line| serde_json::from_str::<Description>(line).ok());
        next.filter(|_| status.success()).map(Some).ok_or_else(|| {
            Failure::refused(format!("it does not describe a node ({status}): {}", quoted(&output)))
        })
    }

    /// Has it replay the node's recent log, and compare the results with the recorded ones. Returns
    /// the time that it took.
    pub(super) fn replay(&self, can_verify: bool) -> Result<Duration, Failure> {
        let begin = Instant::now();
        let subcommand: &[_] = if can_verify { &["node", "--verify"] } else { &["replay"] };
        self.require(subcommand, "its replay of the recent log", REPLAY_TIMEOUT)?;
        Ok(begin.elapsed())
    }

    fn require(&self, subcommand: &[&str], what: &str, timeout: Duration) -> Result<(), Failure> {
        let (status, output) = self.run(subcommand, timeout)?;
        if status.success() {
            return Ok(());
        }
        Err(Failure::refused(format!("{what} failed ({status}): {}", quoted(&output))))
    }

    /// Runs a subcommand with the node's configuration. Returns the end of its stdout and stderr as one text.
    pub(crate) fn run(
        &self,
        subcommand: &[&str],
        timeout: Duration,
    ) -> Result<(ExitStatus, String), Failure> {
        let started = edition(self.path);
        let run = || {
            let (reader, writer) = io::pipe()?;
            let read = thread::Builder::new().spawn(move || {
                let mut bytes = Vec::new();
                // A service may print for each entry that it replays.
                while (&reader).take(OUTPUT_BYTES_MAX as u64).read_to_end(&mut bytes)? > 0 {
                    bytes.drain(..bytes.len().saturating_sub(OUTPUT_BYTES_MAX));
                }
                io::Result::Ok(bytes)
            })?;
            let mut child = Command::new(self.path)
                .args(subcommand)
                .args(self.config_flags)
                .env_remove("NOTIFY_SOCKET")
                .stdin(Stdio::null())
                .stdout(writer.try_clone()?)
                .stderr(writer)
                .spawn()?;
            let deadline = Instant::now() + timeout;
            // A build that hangs must not hold up the check of its replacement.
            while Instant::now() < deadline && edition(self.path) == started {
                if let Some(status) = child.try_wait()?.filter(|_| read.is_finished()) {
                    let bytes = read.join().unwrap_or(Ok(Vec::new()))?;
                    return Ok((status, String::from_utf8_lossy(&bytes).into_owned()));
                }
                thread::sleep(POLL_INTERVAL);
            }
            child.kill().and_then(|()| child.wait())?;
            Err(io::Error::other(format!(
                "it was replaced, or has not ended within {} s",
                timeout.as_secs()
            )))
        };
        run().map_err(|error: io::Error| Failure::refused(format!("cannot run it: {error}")))
    }
}

/// Replaces this process, which keeps its id and its arguments. Returns only after a failure.
/// The program is ended if its start stands still for `patience`, unless that is zero.
pub(super) fn execute(path: &Path, patience: Duration) -> Failure {
    set_alarm(patience);
    let error = Command::new(path).args(env::args_os().skip(1)).exec();
    set_alarm(Duration::ZERO);
    Failure::during("restarting", error).at(path)
}

/// The end of the output, which has the error.
pub(crate) fn quoted(output: &str) -> String {
    let line = output.trim().replace('\n', "; ");
    line.chars().skip(line.chars().count().saturating_sub(QUOTED_CHARS_MAX)).collect()
}
