//! The admin command `member`: checks a change, and gives it to the controller.

use std::net::SocketAddr;

use quorate_admin::members::ChangeAccepted;
use quorate_admin::protocol::{Addresses, Answer, MemberAction, MemberRequest, Refusal, Response};
use quorate_base::frame::members::{ListedMember, MemberList, MemberRole};
use quorate_base::limits::NODES_MAX;
use quorate_base::types::{Nanos, NodeId};
use quorate_control::controller::Controller;
use quorate_control::membership::changes::MembershipChange;
use quorate_control::sites::edit::SiteEdit;
use quorate_sdk::names::Endpoint;

/// The longest time for which the leader keeps a change open.
const WAIT_MS_MAX: u64 = 600_000;

/// Starts the change. The caller learns its result from `members`, by the number in the answer.
pub(crate) fn request(now: Nanos, request: &MemberRequest, controller: &mut Controller) -> Answer {
    let list = controller.members().list();
    let change = change_of(&request.action, list)?;
    let (host, site) = match &request.action {
        MemberAction::Add { at, site, .. } => (dns_name(at)?, *site),
        MemberAction::Move(_, at) => (dns_name(at)?, None),
        MemberAction::Site(_, site) => (None, Some(*site)),
        _ => (None, None),
    };
    if let Some(node) = controller.follower_needed_as_leader(&change) {
        return Err(Refusal::Declined(format!(
            "this change relies on node {node} as leader, but it runs with \
             DELTACONTROL_ALWAYS_SLAVE=YES; restart it without that first"
        )));
    }
    if controller.follower_needed_for_quorum(&change) {
        return Err(Refusal::declined(
            "this node runs with DELTACONTROL_ALWAYS_SLAVE=YES, and the cluster has no vote for \
             another such node; leave it an observer, or restart it without that first",
        ));
    }
    let wait_ns = request.wait_ms.min(WAIT_MS_MAX) * Nanos::MILLISECOND;
    let promotion = controller.promotion(&change);
    let changes = controller.members_mut();
    let number = changes.ask(now, change, wait_ns).map_err(Refusal::declined)?;
    changes.set_host(host);
    changes.set_promotion(promotion);
    if let Some(site) = site {
        changes.set_site_edit(SiteEdit::Assign(change.node(), site));
    }
    Ok(Response::ChangeAccepted(ChangeAccepted::new(number, change.node().0)))
}

/// Refuses a change that would make the nodes of a drill send to another host.
pub(crate) fn check_for_drill(action: &MemberAction) -> Result<(), Refusal> {
    let (MemberAction::Add { at, .. } | MemberAction::Move(_, at)) = action else { return Ok(()) };
    if sockets(at).iter().all(|address| address.ip().is_loopback()) {
        return Ok(());
    }
    Err(Refusal::invalid("the members of a drill need loopback addresses, such as 127.0.0.1:7000"))
}

fn change_of(action: &MemberAction, list: &MemberList) -> Result<MembershipChange, Refusal> {
    Ok(match *action {
        MemberAction::Add { node, ref name, priority, ref at, again, .. } => {
            let node = node.map_or_else(|| unused_id(list), Ok)?;
            let name = name.clone().unwrap_or_else(|| format!("node-{node}"));
            let member =
                ListedMember::new(node, MemberRole::Observer, priority.unwrap_or(1), &name);
            let [data, control, catch_up] = sockets(at);
            MembershipChange::Add { member: member.at(data, control, catch_up), again }
        }
        MemberAction::Move(node, ref at) => MembershipChange::Move { node, to: sockets(at) },
        MemberAction::Promote(node, priority) => MembershipChange::Promote { node, priority },
        MemberAction::Demote(node) => MembershipChange::Demote(node),
        MemberAction::Remove(node) => MembershipChange::Remove(node),
        MemberAction::Priority(node, priority) => MembershipChange::Rank { node, priority },
        MemberAction::Site(node, _) => MembershipChange::Sites(node),
        MemberAction::Solo(node, after_s) => MembershipChange::Solo { node, after_s },
    })
}

fn sockets(at: &Addresses) -> [SocketAddr; 3] {
    [&at.data, &at.control, &at.catch_up].map(Endpoint::address)
}

fn dns_name(at: &Addresses) -> Result<Option<String>, Refusal> {
    let mut hosts = [&at.data, &at.control, &at.catch_up].into_iter().filter_map(Endpoint::host);
    let host = hosts.next();
    if hosts.any(|other| Some(other) != host) {
        let why = "a member has one DNS name: use it, or an IP address, in each address";
        return Err(Refusal::invalid(why));
    }
    Ok(host.map(str::to_owned))
}

/// The lowest id that no node has had.
fn unused_id(list: &MemberList) -> Result<NodeId, Refusal> {
    let mut ids = (0..NODES_MAX as u16).map(NodeId);
    let why = "every node id has been used; choose the id of a removed node and pass --again";
    ids.find(|node| list.find(*node).is_none()).ok_or_else(|| Refusal::invalid(why))
}
