//! The leader cannot be removed or demoted, so another node must take over first. That interrupts
//! the clients, so it happens only if the change can follow.

use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_admin::deadline::Deadline;
use quorate_admin::members::{LocatedMember, Members};
use quorate_admin::protocol::views::Accepted;
use quorate_admin::protocol::{Request, Route};
use quorate_admin::terminal::complain;
use quorate_base::frame::members::MemberRole;
use quorate_base::text::escape;
use quorate_data::node::admin::Admin;

use crate::failure::Failure;

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long to wait for a new leader.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);

/// If `node` leads, transfers its leadership.
pub(super) fn hand_over(admin: Admin<'_>, node: u16, deadline: &Deadline) -> Result<(), Failure> {
    let status = admin.status()?;
    if status.leader != Some(node) {
        return Ok(());
    }
    // Without an answer from the leader, its refusal to step down gives the reason.
    if let Some(list) = admin.try_leader(&Request::Members)? {
        check_remaining_voters(&list, node)?;
    }
    if status.keys.certificate_until.is_none() {
        return Err(Failure::refused(format!(
            "node {node} leads, and without keys.certificate this node cannot pass the change to \
             the next leader; nothing was changed"
        ))
        .hint(format_args!(
            "run `quorate step-down` on node {node}, and then repeat this command on the new leader"
        )));
    }
    if let Err(refusal) = admin.reply::<Accepted>(&Request::StepDown, Route::Leader)? {
        let why = escape::text(&refusal.to_string()).into_owned();
        return Err(Failure::refused(format!("node {node} leads and cannot step down: {why}")));
    }
    let start = Instant::now();
    let timeout = TRANSFER_TIMEOUT.min(deadline.remaining());
    while start.elapsed() < timeout {
        if let Some(next) = admin.status()?.leader.filter(|leader| *leader != node) {
            complain(&format!("transferred leadership from node {node} to node {next}"));
            return Ok(());
        }
        sleep(POLL_INTERVAL);
    }
    Err(Failure::refused(format!("node {node} leads, and no other node took over")))
}

/// Fails if the next leader would refuse to do without the vote of `node`.
fn check_remaining_voters(list: &Members, node: u16) -> Result<(), Failure> {
    if list.members.iter().any(|it| it.member.node == node && it.member.solo) {
        return Err(Failure::refused(format!(
            "node {node} is the designated primary; run `quorate member solo {node} off` first"
        )));
    }
    let remains = |it: &&LocatedMember| {
        it.member.node != node && it.member.role.as_deref() == Some(MemberRole::Voter.name())
    };
    let voters: Vec<_> = list.members.iter().filter(remains).collect();
    if voters.is_empty() {
        return Err(Failure::refused(format!("node {node} leads, and is the only voter")));
    }
    let live = voters.iter().filter(|it| it.reachable != Some(false)).count();
    let needed = voters.len() / 2 + 1;
    if live < needed {
        return Err(Failure::refused(format!(
            "the change would lose the quorum: {live} of the new voters respond, and {needed} are needed"
        )));
    }
    Ok(())
}
