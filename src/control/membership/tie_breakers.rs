//! The votes of the nodes that never lead (`DELTACONTROL_ALWAYS_SLAVE`).
//!
//! Such nodes may all be lost together, so they vote only while the other voters are a majority
//! without any of them. The leader demotes the rest, marks them as spare, and promotes them again
//! when there is room or the mode is gone. Each step is an ordinary single-server change.

use super::changes::MembershipChange;
use quorate_base::frame::members::{ListedMember, MemberList};
use quorate_base::types::NodeId;

/// By how many the voters that may lead outnumber those that never do.
fn margin(list: &MemberList, never_leads: impl Fn(NodeId) -> bool) -> i32 {
    let voters = list.members().filter(|member| member.is_voter());
    voters.map(|member| if never_leads(member.node()) { -1 } else { 1 }).sum()
}

/// Whether one more node that never leads may vote.
pub(crate) fn has_room(list: &MemberList, never_leads: impl Fn(NodeId) -> bool) -> bool {
    margin(list, never_leads) > 1
}

/// The change that the leader makes next. `mode` says whether a node never leads, if that is known.
pub fn next_change(
    list: &MemberList,
    mode: impl Fn(NodeId) -> Option<bool>,
    is_present: impl Fn(NodeId) -> bool,
) -> Option<MembershipChange> {
    let never_leads = |node| mode(node) == Some(true);
    let voters = || list.members().filter(|member| member.is_voter()).map(ListedMember::node);
    if margin(list, never_leads) < 1 {
        // An absent one goes first, or the others could fall short of a majority.
        let surplus =
            voters().filter(|node| never_leads(*node)).max_by_key(|node| !is_present(*node));
        return surplus.map(MembershipChange::Demote);
    }
    let may_vote = |member: &&ListedMember| {
        let node = member.node();
        member.solo & ListedMember::SPARE != 0
            && is_present(node)
            && list.sites().is_none_or(|sites| !sites.is_standby(node))
            && mode(node).is_some_and(|never| !never || has_room(list, never_leads))
    };
    // A voter that has not been heard may never lead either.
    let spare =
        list.members().find(may_vote).filter(|_| voters().all(|node| mode(node).is_some()))?;
    Some(MembershipChange::Promote { node: spare.node(), priority: spare.priority })
}
