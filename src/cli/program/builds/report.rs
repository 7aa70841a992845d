//! Gives the node's status its builds, because the control thread must not read programs.

use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use quorate_admin::status::Build;
use quorate_admin::terminal::own_version;
use quorate_runtime::node::process::OwnProcess;

use super::file::{checksum, checksum_text, edition, own_checksum};
use super::store::Builds;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// An unoptimised program takes half a second for its checksum, which a test's nodes should not pay.
const UNOPTIMISED_DELAY: Duration = Duration::from_secs(30);

/// Reports the running build. For an installed node, a thread then follows the installed one.
pub(crate) fn start(builds: Option<Builds>, process: Arc<OwnProcess>) -> io::Result<()> {
    let mut build = Build::default();
    build.version = own_version().map(str::to_owned);
    let thread = thread::Builder::new().name("quorate-builds".to_owned());
    if cfg!(debug_assertions) && builds.is_none() {
        process.set_build(build.clone());
        let report_later = move || {
            thread::sleep(UNOPTIMISED_DELAY);
            build.running = own_checksum().map(checksum_text);
            process.set_build(build);
        };
        return thread.spawn(report_later).map(drop);
    }
    build.running = own_checksum().map(checksum_text);
    process.set_build(build.clone());
    let Some(builds) = builds else { return Ok(()) };
    let follow = move || {
        let mut seen = None;
        loop {
            let is_declined = builds.is_declined();
            let now = Some((edition(&builds.installed), is_declined));
            if now != seen {
                let installed = checksum(&builds.installed).map(checksum_text);
                let other = installed.filter(|it| Some(it) != build.running.as_ref());
                build.staged = other.clone().filter(|_| !is_declined);
                build.declined = other.filter(|_| is_declined);
                process.set_build(build.clone());
                seen = now;
            }
            thread::sleep(POLL_INTERVAL);
        }
    };
    thread.spawn(follow).map(drop)
}
