//! Two voters have agreed that one of them may go on without the other: whether that holds for a node that does not run.
//!
//! The agreement is a mark in the member list, so both have it in their logs before it is worth anything, and it is changed like
//! anything else there: with the other's consent. Permission counts from when it is committed, its end from when it stands in
//! the log. So whatever the other one believes, nothing is ever decided without the node that goes on alone: it has all that
//! was committed, and the other one can neither lead nor go on.

use crate::frame::Kind;
use crate::frame::members::{MemberList, MemberRole, Solo};
use crate::journal::SegmentMemory;
use crate::journal::hot::HotLog;
use crate::service::Service;
use crate::session::State;
use crate::types::{NodeId, Position};

/// The list with which node `own` opens a generation to go on alone. `state` was given what lies below `applied`, all of it
/// committed. None: that is not agreed, or may not be any more.
#[must_use]
pub fn agreed<M: SegmentMemory, S: Service>(
    log: &HotLog<M>,
    state: &State<S>,
    applied: Position,
    own: NodeId,
) -> Option<MemberList> {
    let coming = log.frames(applied, log.tail().position);
    let lists = coming.filter(|(_, header, _)| header.kind() == Some(Kind::Membership));
    judge(own, state.members().1, lists.map(|(_, _, payload)| MemberList::read(payload)))
}

/// The same by the newest list that is known as committed, and those behind it in the log.
#[must_use]
pub fn judge(
    own: NodeId,
    committed: MemberList,
    coming: impl IntoIterator<Item = MemberList>,
) -> Option<MemberList> {
    let (mut newest, mut allowed) = (committed, committed.lets_go_on(own));
    for list in coming {
        allowed &= list.lets_go_on(own);
        newest = list;
    }
    let pact = newest.pact().filter(|pact| allowed && pact.alone == own && !pact.parted)?;
    Some(newest.map(|member| {
        let is_other = member.node() == pact.other;
        let parted = member.with(MemberRole::Observer, member.priority).agreed(Solo::Parted);
        if is_other { parted } else { *member }
    }))
}
