//! `quorate recover` on a running node, through its admin commands.

use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_admin::client::AdminError;
use quorate_admin::deadline::Deadline;
use quorate_admin::protocol::Request;
use quorate_admin::protocol::response::OfferedPlan;
use quorate_admin::protocol::views::{Accepted, Awaited};
use quorate_admin::recovery::Progress;
use quorate_admin::terminal::complain;
use quorate_base::text::escape;
use quorate_data::node::admin::Admin;

use crate::failure::Failure;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const PLAN_TIMEOUT: Duration = Duration::from_secs(30);
const AFTER_A_CRASH: &str = "A node that has died finishes or undoes the recovery when it starts \
                             again. Repeat the command if `quorate status` then shows no leader";
const SILENCE_NOTICE: Duration = Duration::from_secs(15);

/// Repeats a request until the node answers with its plan. The caller has seen that the node runs.
pub(super) fn plan(
    node: Admin<'_>,
    request: &Request,
    deadline: &Deadline,
) -> Result<OfferedPlan, Failure> {
    let begin = Instant::now();
    loop {
        let silence = match node.ask(request) {
            Ok(Awaited(Some(plan))) => return Ok(plan),
            Ok(Awaited(None)) => None,
            // The node does not answer while it restarts to install a snapshot or join a generation.
            Err(error @ AdminError::Unreachable { .. }) => Some(error),
            Err(error) => return Err(error.into()),
        };
        if begin.elapsed() >= PLAN_TIMEOUT || deadline.has_passed() {
            let late = || Failure::refused("the node made no plan in time; nothing was changed");
            return Err(silence.map_or_else(late, Failure::from));
        }
        sleep(POLL_INTERVAL);
    }
}

/// Confirms a plan, waits until the node leads, and returns the new generation.
pub(super) fn confirm(
    node: Admin<'_>,
    token: &str,
    deadline: &Deadline,
) -> Result<String, Failure> {
    node.ask::<Accepted>(&Request::ConfirmRecovery(token.to_owned()))?;
    let (begin, mut notice_after) = (Instant::now(), Some(SILENCE_NOTICE));
    while !deadline.has_passed() {
        sleep(POLL_INTERVAL);
        // The node does not answer while it restarts.
        let progress = node.ask::<Progress>(&Request::RecoveryResult);
        if let Err(AdminError::Unreachable { .. }) = progress {
            if notice_after.take_if(|after| begin.elapsed() > *after).is_some() {
                complain(&"still waiting: the node is replaying, or has exited; check its events");
            }
            continue;
        }
        match progress? {
            Progress::Done { opened } if node.status().is_ok_and(|status| status.quorum) => {
                return Ok(escape::text(&opened).into_owned());
            }
            Progress::Running | Progress::Done { .. } => {}
            Progress::Failed { why } => {
                return Err(Failure::refused(format!("the recovery failed: {why}")));
            }
            Progress::None => {
                let text = format!("the node's process ended during the recovery. {AFTER_A_CRASH}");
                return Err(Failure::failed(text));
            }
        }
    }
    Err(Failure::failed(format!(
        "the node has not become leader in time. If it still runs, the recovery continues; check \
         `quorate events`. {AFTER_A_CRASH}"
    )))
}
