//! The members that lost their vote in a forced recovery. From feature level 4 the member list marks
//! them until they are promoted or removed. A list with sites has this in its site record.

use quorate_base::frame::members::{ListedMember, MemberList, MemberRole, Solo};

fn should_vote(member: &ListedMember) -> bool {
    let marks = ListedMember::REJOINS | ListedMember::FORMER_VOTER;
    let is_marked = member.solo & marks != 0 || member.solo() == Solo::Parted;
    member.is_voter() || (member.role() == Some(MemberRole::Observer) && is_marked)
}

/// Marks the former voters in `after`, the list that a forced recovery makes of `before`.
#[must_use]
pub fn mark(before: &MemberList, after: &MemberList) -> MemberList {
    after.map(|member| match before.find(member.node()) {
        Some(old) if should_vote(old) && !should_vote(member) && after.sites().is_none() => {
            let solo = member.solo | ListedMember::FORMER_VOTER;
            ListedMember { priority: old.priority, solo, ..*member }
        }
        _ => *member,
    })
}

/// `list` as it would be with the former voters promoted.
#[must_use]
pub fn restored(list: &MemberList) -> MemberList {
    list.map(|member| {
        if should_vote(member) { member.with(MemberRole::Voter, member.priority) } else { *member }
    })
}
