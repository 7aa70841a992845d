//! The program that a node executes when it restarts, and the check that it would come back.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;
use std::{env, fs, io};

use quorate_admin::protocol::response::RestartCheck;
use quorate_admin::terminal::complain;
use quorate_base::text::escape;
use quorate_data::flags::ConfigFlags;
use quorate_data::node::admin::Admin;
use quorate_runtime::node::process::{Running, Successor, Task, Verdict};
use quorate_sdk::config::Settings;

use super::candidate::{Candidate, REPLAY_TIMEOUT, execute};
use super::description::fixed_keys;
use super::file::{checksum, is_running, own_checksum};
use super::store::Builds;
use super::table::Event;
use super::{OWN_PROGRAM, gateway, start_deadline};
use crate::failure::Failure;

/// The file at the path from which this process was started, or one of the builds of an installed node.
pub(crate) struct NextProgram {
    path: PathBuf,
    config_flags: Vec<OsString>,
    /// The [`fixed_keys`] with which this process was started.
    keys: BTreeMap<String, String>,
    builds: Option<Builds>,
    admin_socket: PathBuf,
    has_gateway: bool,
    /// The program that has passed the last check.
    checked: Mutex<Option<(Task, Checked)>>,
    /// The program that a roll-back has made the one to start.
    chosen: OnceLock<PathBuf>,
}

/// A program that has passed its check.
pub(super) struct Checked {
    pub(super) path: PathBuf,
    pub(super) replay_time: Duration,
}

impl Checked {
    /// Replaces this process. Returns only after a failure.
    pub(super) fn execute(&self, builds: Option<&Builds>) -> Failure {
        if builds.is_some_and(|builds| builds.is_new(&self.path)) {
            return execute(&self.path, start_deadline::patience(self.replay_time));
        }
        execute(&self.path, Duration::ZERO)
    }
}

impl NextProgram {
    /// Keeps the symbolic links in the path, because an upgrade may change where they point.
    pub(crate) fn find(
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
            admin_socket: settings.node.admin_socket.clone(),
            has_gateway: settings.systemd().fix_listen.is_some(),
            checked: Mutex::default(),
            chosen: OnceLock::new(),
        })
    }

    fn find_obstacle(&self, path: &Path, running: &Running) -> Result<RestartCheck, Failure> {
        let candidate = Candidate { path, config_flags: &self.config_flags };
        candidate.describe()?.continues(&self.keys, running).map_err(Failure::refused)?;
        let same_build = is_running(path);
        let task = running.task;
        if task == Task::KeepResults {
            Admin(&self.admin_socket).snapshot_showing(REPLAY_TIMEOUT, |_| {})?;
        }
        let verifies = task != Task::KeepResults;
        let replay_time = match task {
            _ if same_build => Duration::ZERO,
            Task::Restart => candidate.replay(verifies)?,
            _ => candidate.replay_back(verifies)?,
        };
        // Such a node only has to decline the installed build, which is not worth a restart.
        if let Some(builds) = self.builds.as_ref().filter(|_| same_build && task != Task::Restart) {
            builds.go_back_to(path).map_err(Failure::host("recording the roll-back"))?;
        }
        *self.checked.lock().unwrap_or_else(PoisonError::into_inner) =
            Some((task, Checked { path: path.to_owned(), replay_time }));
        Ok(RestartCheck {
            passed: true,
            forwards: true,
            same_build,
            running: own_checksum(),
            next: if same_build { own_checksum() } else { checksum(path) },
            gateway_restarted: false,
        })
    }

    /// Executes the program that has passed its check. Returns only after a failure.
    pub(crate) fn execute(&self) -> Failure {
        if let Some((path, builds)) = self.chosen.get().zip(self.builds.as_ref()) {
            // The next process must not take this restart for a crash.
            builds.allow_trial();
            return execute(path, Duration::ZERO);
        }
        let checked = self.checked.lock().unwrap_or_else(PoisonError::into_inner).take();
        let checked = checked.map(|(_, checked)| checked);
        let next = checked
            .unwrap_or_else(|| Checked { path: self.path.clone(), replay_time: Duration::ZERO });
        if let Some(builds) = &self.builds
            && let Err(error) = builds.leave_for(&next.path)
        {
            complain(&format_args!("warning: cannot record the change of build: {error}"));
        }
        next.execute(self.builds.as_ref())
    }
}

impl Successor for NextProgram {
    fn check(&self, running: &Running) -> Verdict {
        let event = match running.task {
            Task::Restart => Event::Restart,
            Task::RollBack | Task::KeepResults => Event::RollBack,
            Task::Gateway => {
                let builds = self.builds.as_ref().filter(|_| self.has_gateway);
                let gateway_restarted = builds.map_or(Ok(false), gateway::restart)?;
                return Ok(RestartCheck { gateway_restarted, ..RestartCheck::default() });
            }
        };
        let path = match &self.builds {
            Some(builds) => builds.select(event).ok_or_else(|| builds.how_to_go_back())?,
            None if running.task == Task::Restart => self.path.as_path(),
            None => {
                let why = "it has kept no earlier build, because it is not installed; put that \
                           build back, and restart without --roll-back";
                return Err(why.to_owned());
            }
        };
        self.find_obstacle(path, running).map_err(|why| format!("{}: {why}", escape::path(path)))
    }

    /// A bad build may crash or hang while it stops, so a roll-back is recorded first.
    fn prepare(&self) {
        let checked = self.checked.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((Task::RollBack | Task::KeepResults, next)) = &*checked
            && let Some(builds) = &self.builds
        {
            match builds.go_back_to(&next.path) {
                Ok(path) => _ = self.chosen.set(path.to_owned()),
                Err(error) => {
                    complain(&format_args!("warning: cannot record the roll-back: {error}"));
                }
            }
        }
    }
}
