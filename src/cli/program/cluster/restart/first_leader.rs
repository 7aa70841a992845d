//! Has a new build lead on one node before a second node takes it.

use std::cmp::Reverse;
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_admin::group::{GroupStatus, MemberRow};
use quorate_admin::protocol::response::RestartCheck;
use quorate_admin::protocol::views::Accepted;
use quorate_admin::protocol::{Refusal, Request, Route};
use quorate_admin::status::{Role, Status};
use quorate_base::text::escape;
use quorate_base::types::NodeId;

use super::rows::{build, instance, may_lead, row, unsynced};
use super::{POLL_INTERVAL, Restart, SETTLE_TIMEOUT};
use crate::builds::trial::TRIAL_TIME;
use crate::failure::Failure;

/// Long enough for the unit's watchdog to end a build that hangs.
const LEAD_TIMEOUT: Duration = Duration::from_secs(60);
const TRANSFER_INTERVAL: Duration = Duration::from_secs(1);

/// The node of `left` on which the new build is to lead. `None` if no build changes.
pub(super) fn choose(
    table: &GroupStatus,
    checks: &[(u16, RestartCheck)],
    left: &[u16],
) -> Option<u16> {
    let changing = || checks.iter().map(|(_, check)| check).filter(|check| !check.same_build);
    let rank = |(node, check): &(u16, RestartCheck)| {
        let row = row(table, *node).ok()?;
        // After an interrupted command, that node may run the new build without having led.
        let has_it = check.same_build && changing().any(|other| other.next == check.running);
        let leads = table.leader == Some(*node);
        let fits = left.contains(node) && may_lead(row);
        let key = (!has_it, leads != has_it, Reverse(row.priority), *node == table.node);
        (fits && (has_it || !check.same_build)).then_some((key, *node))
    };
    checks.iter().filter_map(rank).min().map(|(_, node)| node)
}

impl Restart<'_> {
    /// Tests the process that `tested` describes. After a failure, the node goes back if it can.
    /// Returns false if the node may not lead.
    pub(super) fn prove(&self, tested: &MemberRow) -> Result<bool, Failure> {
        let node = tested.node;
        let mut has_led = false;
        let why = match self.lead(tested, &mut has_led) {
            Ok(true) => {
                self.say(&format!("node {node} has led with the new build"));
                return Ok(true);
            }
            Ok(false) => return Ok(false),
            Err(why) => why,
        };
        let why = escape::text(&why);
        let mut failure =
            Failure::refused(format!("the new build has failed as leader on node {node}: {why}"));
        if has_led {
            failure =
                failure.hint("it has led, so clients may have received its replies; check them");
        }
        // A build that has not served yet is replaced when its unit starts again.
        let now = self.answering(node);
        let is_back = |now: MemberRow| match build(&now).zip(build(tested)) {
            Some((running, new)) => running != new,
            None => now.restart.as_ref().is_some_and(|it| it.failure.is_some()),
        };
        if now.is_some_and(is_back) {
            return Err(failure.hint(format_args!("node {node} runs the previous build again")));
        }
        Err(match self.take_back(node) {
            Ok(_) => failure.hint(format_args!("node {node} has gone back to the previous build")),
            Err(setback) => failure.hint(Failure::from(setback)).hint(format_args!(
                "to take node {node} back, run `quorate restart --roll-back` on its host"
            )),
        })
    }

    /// Waits until the node has committed an entry as leader, and is still synced some time later.
    /// With automatic takeover, it may have lost the leadership by then.
    fn lead(&self, tested: &MemberRow, has_led: &mut bool) -> Result<bool, String> {
        let timeout = Duration::from_secs(self.args.wait).clamp(SETTLE_TIMEOUT, LEAD_TIMEOUT);
        let begin = Instant::now();
        let mut transfer_at = begin;
        let mut committed_at: Option<Instant> = None;
        let mut why = "it has committed nothing".to_owned();
        while begin.elapsed() < timeout {
            sleep(POLL_INTERVAL);
            let has_lasted = committed_at.is_some_and(|at| at.elapsed() >= TRIAL_TIME);
            let Ok(table) = self.table() else {
                "the node that you asked does not answer".clone_into(&mut why);
                continue;
            };
            let now = row(&table, tested.node).map_err(Failure::into_message)?;
            *has_led |= table.leader == Some(now.node);
            if let Some(failure) = now.restart.as_ref().and_then(|it| it.failure.clone()) {
                return Err(failure);
            }
            if instance(now).is_some() && instance(now) != instance(tested) {
                return Err("its process has ended; see its events and its journal".to_owned());
            }
            if let Some(problem) = unsynced(now) {
                why = problem;
            } else if committed_at.is_some() {
                if has_lasted && now.restart.as_ref().is_some_and(|it| !it.on_trial) {
                    return Ok(true);
                }
            } else if now.role == Some(Role::Leader) {
                committed_at = self.has_committed(now.node).then(Instant::now);
            } else if Instant::now() >= transfer_at {
                transfer_at = Instant::now() + TRANSFER_INTERVAL;
                let request = Request::Transfer(NodeId(now.node));
                why = match self.target.admin().reply::<Accepted>(&request, Route::Leader) {
                    Ok(Err(Refusal::AlwaysFollows(_))) => {
                        return Ok(false);
                    }
                    Ok(Err(refusal)) => refusal.to_string(),
                    _ => "it has not taken the leadership".to_owned(),
                };
            }
        }
        Err(why)
    }

    /// Whether the leader `node` applies all that it has now, which includes the start of its term.
    fn has_committed(&self, node: u16) -> bool {
        let ask = || {
            let status = self.target.admin().try_leader::<Status>(&Request::Status).ok()??;
            (status.identity.node == node && status.quorum).then_some(status.positions)
        };
        let Some(first) = ask() else { return false };
        let begin = Instant::now();
        while let Some(now) = ask().filter(|_| begin.elapsed() < SETTLE_TIMEOUT) {
            if now.applied >= first.tail {
                return true;
            }
            sleep(POLL_INTERVAL);
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::super::rows::tests::{checks, table};
    use super::*;

    #[test]
    fn new_build_leads_where_it_is_or_else_on_the_preferred_follower() {
        let first = |priorities, builds| choose(&table(priorities), &checks(builds), &[0, 1, 2]);
        assert_eq!(first([3, 1, 2], [(1, 2); 3]), Some(2));
        assert_eq!(first([3, 0, 0], [(1, 2); 3]), Some(0));
        assert_eq!(first([3, 1, 2], [(1, 1); 3]), None);
        assert_eq!(first([3, 1, 2], [(1, 2), (2, 2), (1, 2)]), Some(1), "interrupted");
        assert_eq!(first([3, 1, 2], [(2, 2), (2, 2), (1, 2)]), Some(0), "it leads already");
        assert_eq!(first([3, 1, 2], [(1, 2), (1, 2), (1, 1)]), Some(1), "declined on node 2");
    }
}
