//! Tries a new build of an installed node. The build is kept once it has served. If it fails before
//! that, the process goes back to the last one that did.

use std::io;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use quorate_admin::terminal::complain;
use quorate_base::text::escape;
use quorate_data::flags::ConfigFlags;
use quorate_data::node::admin::Admin;
use quorate_journal::space::LogReserve;
use quorate_runtime::node::process::OwnProcess;
use quorate_sdk::config::Settings;

use super::candidate::{Candidate, execute};
use super::file::is_running;
use super::next_program::Checked;
use super::store::Builds;
use super::table::Event;
use crate::failure::Failure;

/// How long a new build must be synced. The members compare their states about once a second.
pub(crate) const TRIAL_TIME: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Executes the installed build if it is due, and passes its check. Otherwise returns why the last new
/// build has failed, if one has.
pub(crate) fn begin(builds: &Builds, config: &ConfigFlags) -> Option<String> {
    let is_allowed = builds.allow_trial();
    if !is_running(&builds.serving) {
        return None;
    }
    // Neither a reboot nor a single crash changes the build, unless the configuration has keys that only the new one may know.
    if (is_allowed || config.settings().is_err())
        && builds.select(Event::Start) == Some(builds.installed.as_path())
    {
        let candidate = Candidate { path: &builds.installed, config_flags: &config.arguments() };
        let passed = candidate.describe().and_then(|_| {
            let replay_time = candidate.replay(true)?;
            builds.leave_for(candidate.path).map_err(Failure::host("recording the trial"))?;
            Ok(Checked { path: candidate.path.to_owned(), replay_time })
        });
        let failure = passed.map_or_else(|failure| failure, |next| next.execute(Some(builds)));
        if builds.reject_installed(&failure.to_string()).is_err() {
            return Some(report(&failure.to_string()));
        }
    }
    builds.take_failure().map(|why| report(&why))
}

fn report(why: &str) -> String {
    let text =
        format!("the new build has failed, so the node runs the last one that served: {why}");
    complain(&format_args!("warning: {text}"));
    text
}

/// Whether this process runs a build that has not served, and has another to go back to.
pub(crate) fn is_open(builds: &Builds) -> bool {
    builds.serving.exists() && !is_running(&builds.serving)
}

/// Starts a thread that keeps the running build once it has served.
pub(crate) fn watch(
    builds: Builds,
    settings: &Settings,
    process: Arc<OwnProcess>,
) -> io::Result<()> {
    let admin_socket = settings.node.admin_socket.clone();
    let data_dir = settings.node.data_dir.clone();
    let reserve = LogReserve::new(settings.group.segment_bytes, settings.disk.full_bytes);
    process.set_on_trial(!is_running(&builds.serving));
    let needed = if is_open(&builds) { TRIAL_TIME } else { Duration::ZERO };
    let keep = move || {
        let mut synced_since: Option<Instant> = None;
        let mut term = None;
        while synced_since.is_none_or(|since| since.elapsed() < needed) {
            thread::sleep(POLL_INTERVAL);
            let status = Admin(&admin_socket).status();
            // The time begins again when the node gets the leadership, so a crash as leader ends the trial too.
            let now = status.as_ref().ok().map(|it| it.term);
            if core::mem::replace(&mut term, now) != now {
                synced_since = None;
            }
            let is_synced = status.is_ok_and(|it| {
                it.sync_problems().is_empty() && it.health.is_some_and(|health| health.ready)
            });
            synced_since = is_synced.then(|| synced_since.unwrap_or_else(Instant::now));
        }
        builds.forbid_trial();
        if process.is_on_trial()
            && let Err(error) = builds.keep_running_build(&data_dir, reserve)
        {
            complain(&format_args!(
                "warning: cannot keep this build as {}, so a reboot may start another: {error}",
                escape::path(&builds.serving)
            ));
        }
        process.set_on_trial(false);
        builds.outlive_crash();
    };
    thread::Builder::new().name("quorate-trial".to_owned()).spawn(keep).map(drop)
}

/// Executes the last build that served. Returns only if that is impossible.
pub(crate) fn go_back(builds: &Builds, why: &str, has_halted: bool) {
    let halt = if has_halted { builds.record_halt() } else { Ok(()) };
    // Without this record, the two builds would execute each other forever.
    match builds.reject_installed(why).and(halt) {
        Ok(()) => complain(&execute(&builds.serving, Duration::ZERO)),
        Err(error) => complain(&format_args!("cannot record that this build has failed: {error}")),
    }
}
