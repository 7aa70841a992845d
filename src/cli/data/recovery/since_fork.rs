//! What each side holds since two histories forked. Every plan of `quorate rejoin` begins with it.

use std::io::{self, Write};
use std::time::Duration;

use quorate_admin::deadline::Deadline;
use quorate_admin::forks::NOT_COMPARED;
use quorate_admin::status::Histories;
use quorate_base::text::escape;
use quorate_runtime::node::recovery::discard::plan_rejoin;
use quorate_runtime::node::recovery::peers::Peers;
use quorate_sdk::config::Settings;

use crate::failure::Failure;
use crate::node::admin::Admin;
use crate::program::Program;
use crate::recovery::set_aside::OldData;

/// How long two nodes that have just met get to compare their logs.
const COMPARE_TIME: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The sentences of a running node that has met another history. A node that has just started
/// needs a moment to compare the logs, so this waits for that.
pub fn of_running(node: Admin<'_>, deadline: &Deadline) -> Vec<String> {
    let mut histories = Histories::default();
    let has_compared = || {
        histories = node.status().map(|status| status.histories).unwrap_or_default();
        histories.forks.iter().any(|fork| fork.is_current)
    };
    // Logs below feature level 8 are never compared, and that must not use up `--wait`.
    deadline.excluding(|| deadline.poll_at_most(COMPARE_TIME, POLL_INTERVAL, has_compared));
    // An older release sends only the sentences.
    let sentences = histories.since_fork;
    if sentences.is_empty() { vec![NOT_COMPARED.to_owned()] } else { sentences }
}

/// Compares the data that a backup would replace. `None` if there is none, or it has not forked.
pub fn of_old_data(settings: &Settings, program: &dyn Program) -> Result<Option<String>, Failure> {
    // The restore refuses a directory that is locked.
    let has_run =
        OldData::find(settings)?.is_some_and(|old| old.state.is_some() && old.lock.is_ok());
    if !has_run {
        return Ok(None);
    }
    // Damaged data is the usual reason for a restore, so no failure here may prevent it.
    let peers = Peers::ask(settings, program.codec(&settings.group).name(), None, None);
    let plan = |witness| plan_rejoin(settings, program.service(&settings.group), witness);
    Ok(match peers.and_then(|peers| peers.witness().map(plan).transpose()) {
        Ok(Some(found)) => found.and_then(|it| it.since_fork()),
        Ok(None) => Some(NOT_COMPARED.to_owned()),
        Err(error) => Some(format!("if there was one, {NOT_COMPARED} ({error})")),
    })
}

pub fn show(out: &mut dyn Write, forks: &[String]) -> io::Result<()> {
    forks.iter().try_for_each(|it| writeln!(out, "Since the fork, {}.\n", escape::text(it)))
}
