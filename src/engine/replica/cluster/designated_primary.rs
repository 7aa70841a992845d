//! Decides from a node's log and state whether it may continue alone as the designated primary.
//!
//! Two voters can agree that one of them may continue without the other. Raft has no equivalent.
//! The agreement (`DesignatedPrimary`) is part of the member list, so changing it needs both voters. Every
//! majority includes the designated primary. That node therefore has every committed entry, and the
//! other node can neither commit nor be elected without it.
//!
//! # Invariants
//!
//! * The permission starts only when its entry is committed.
//! * The permission ends as soon as a list that revokes it is in the log, committed or not.

use quorate_base::frame::Kind;
use quorate_base::frame::members::{MemberList, MemberRole, Solo};
use quorate_base::types::{NodeId, Position};
use quorate_journal::SegmentMemory;
use quorate_journal::hot::HotLog;
use quorate_machine::service::Service;
use quorate_machine::session::State;

/// The member list with which `own` opens a new generation alone: the other voter becomes an observer.
///
/// `state` must have applied the committed log up to `applied`. Returns `None` if there is no
/// agreement, or if it may have been revoked.
#[must_use]
pub fn agreed<M: SegmentMemory, S: Service>(
    log: &HotLog<M>,
    state: &State<S>,
    applied: Position,
    own: NodeId,
) -> Option<MemberList> {
    let pending_settings = log.frames(applied, log.tail().position);
    let lists = pending_settings.filter(|(_, header, _)| header.kind() == Some(Kind::Membership));
    judge(own, state.members().1, lists.map(|(_, _, payload)| MemberList::read(payload)))
}

/// As `agreed`, given the newest list that is known to be committed and the later lists in the log.
#[must_use]
pub fn judge(
    own: NodeId,
    committed: MemberList,
    pending_settings: impl IntoIterator<Item = MemberList>,
) -> Option<MemberList> {
    let (mut newest, mut allowed) = (committed, committed.lets_go_on(own));
    for list in pending_settings {
        allowed &= list.lets_go_on(own);
        newest = list;
    }
    let primary =
        newest.pact().filter(|primary| allowed && primary.alone == own && !primary.parted)?;
    Some(newest.map(|member| {
        let is_other = member.node() == primary.other;
        let parted = member.with(MemberRole::Observer, member.priority).agreed(Solo::Parted);
        if is_other { parted } else { *member }
    }))
}
