//! `quorate recover` on a running node, through its admin commands.

use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate::runtime::admin::client::decode;
use quorate::runtime::admin::recovery::{Plan, PlanRequest, Progress};
use quorate::runtime::terminal::complain;
use quorate::text::escape;
use serde_json::json;

use crate::cli::admin::Admin;
use crate::cli::failure::Failure;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const PLAN_TIMEOUT: Duration = Duration::from_secs(30);
/// The node replays its log twice before it leads.
const RESULT_TIMEOUT: Duration = Duration::from_secs(600);
const SILENCE_NOTICE: Duration = Duration::from_secs(15);

/// Returns the node's plan, and the token that confirms it.
pub(super) fn plan(node: Admin<'_>, request: &PlanRequest) -> Result<(Plan, String), Failure> {
    await_plan(node, &format!("recover plan {}", json!(request)))
}

/// Repeats an admin command until it is answered with a plan.
pub(super) fn await_plan(node: Admin<'_>, line: &str) -> Result<(Plan, String), Failure> {
    let (begin, mut asked) = (Instant::now(), Ok(node.ask(line)?));
    while begin.elapsed() < PLAN_TIMEOUT {
        // The node does not answer while it restarts to install a peer's snapshot.
        if let Ok(answer) = &asked
            && answer["waits"] != true
        {
            return Ok((decode(answer)?, answer["plan"].as_str().unwrap_or_default().to_owned()));
        }
        sleep(POLL_INTERVAL);
        asked = node.ask(line);
    }
    asked?;
    Err(Failure::refused("the node made no plan in time; nothing was changed"))
}

/// Confirms a plan, waits until the node leads, and returns the new generation.
pub(super) fn confirm(node: Admin<'_>, token: &str) -> Result<String, Failure> {
    node.accepted(node.ask(&format!("recover confirm {token}"))?)?;
    let (begin, mut notice_after) = (Instant::now(), Some(SILENCE_NOTICE));
    while begin.elapsed() < RESULT_TIMEOUT {
        sleep(POLL_INTERVAL);
        // The node does not answer while it restarts.
        let Ok(answer) = node.ask("recover result") else {
            if notice_after.take_if(|after| begin.elapsed() > *after).is_some() {
                complain(&"still waiting: the node is replaying, or has exited; check its events");
            }
            continue;
        };
        match decode::<Progress>(&answer)? {
            Progress::Done { opened } if node.status().is_ok_and(|status| status.quorum) => {
                return Ok(escape::text(&opened).into_owned());
            }
            Progress::Running | Progress::Done { .. } => {}
            Progress::Failed { why } => {
                return Err(Failure::refused(format!("the recovery failed: {why}")));
            }
            Progress::None => {
                let text = "the node's process ended during the recovery; check `quorate events`";
                return Err(Failure::failed(text));
            }
        }
    }
    Err(Failure::failed("the node has not become leader in time; check `quorate events`"))
}
