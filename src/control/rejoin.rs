//! A person opens a generation: whether that may be, and who votes in it.
//!
//! It is for the night on which a quorum is lost for good. The node on which it is done goes on alone with its own log, and
//! what only the others had committed is given up. So it must be the most recent of those that are left, and there must be no
//! quorum that would do without it. What the others do when they come back is decided by their cores.
//!
//! No node's own say ever lowers a quorum: it is a new generation with its own voters that goes on.

use super::changes::members;
use super::election::{Member, can_elect};
use super::message::{Opinion, Standing};
use crate::frame::members::{ListedMember, MemberList, MemberRole, Solo};
use crate::types::{Generation, NodeId, Position, Tail};

/// Why no generation is opened.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OverrideRefusal {
    /// Nobody is named.
    #[error("no node is named")]
    Nobody,
    /// Not on the list.
    #[error("node {0} is not a member")]
    Unknown(NodeId),
    /// Who opens it must be named.
    #[error("node {0} starts the new generation and must be one of its voters")]
    NotNamed(NodeId),
    /// It observes by its configuration, whatever a list says.
    #[error(
        "node {0} is an observer; if it is the only node left, remove `observer` from its configuration first"
    )]
    Observer(NodeId),
    /// It has never been part of the group.
    #[error("node {0} has never been part of the group: it has no data to recover from")]
    Stateless(NodeId),
    /// It is the only voter already.
    #[error("node {0} is already the only voter; start it, and it becomes leader")]
    Alone(NodeId),
    /// This node hears a leader.
    #[error(
        "node {0} is in contact with a leader, so no recovery is needed; start this node, and it rejoins"
    )]
    Led(NodeId),
    /// This node hears a leader, whom the one that is asked cannot follow: it has promised a generation that was never opened.
    #[error(
        "node {0} is in contact with a leader, but this node cannot rejoin because an earlier \
         recovery was interrupted here; empty its data directory and start it to copy everything \
         from the group"
    )]
    Astray(NodeId),
    /// This node is there, and gives no answer.
    #[error(
        "node {0} is reachable but sends no valid answer; check that both nodes have the same \
         keys and the same version of Quorate"
    )]
    Mute(NodeId),
    /// Those who are there, this node among them, can elect a leader.
    #[error(
        "this node and the reachable voters form a quorum; start this node, and they elect a leader"
    )]
    Electable,
    /// This node has the more recent log.
    #[error(
        "node {node} has a more recent log, up to position {tail}; run the recovery there to lose less"
    )]
    Behind {
        /// Which.
        node: NodeId,
        /// Where its log ends.
        tail: Tail,
    },
    /// This node hears a leader, whose group would go on beside another history.
    #[error(
        "node {0} is in contact with a leader, so two groups would run side by side; stop that \
         group first (quorate stop --group)"
    )]
    Leads(NodeId),
    /// Those who are there can elect a leader without this node: the same.
    #[error("the other reachable voters can elect a leader without this node; stop them first")]
    Others,
    /// This node may go on without the one that is asked, and has all that was committed.
    #[error(
        "node {0} is the designated primary and has all committed entries; start it, or pass \
         --overwrite if it is permanently lost"
    )]
    Agreed(NodeId),
    /// Nobody leads: what a node has may be all that is left.
    #[error(
        "no reachable node is in contact with a leader; this node's log may be the only copy, so nothing is discarded"
    )]
    Leaderless,
    /// Nothing says that its log contradicts the group's.
    #[error(
        "no divergence from the group's log is recorded; start this node, and it reports Q-1182 \
         if its log has diverged"
    )]
    NoParting,
}

/// The list that opens a generation by a person's act on node `own`: the named survivors vote, and a majority of those is its
/// quorum; everybody else is an observer until promoted through the log.
///
/// # Errors
/// Why none is opened.
pub fn survivors(
    members: &[Member],
    own: NodeId,
    named: &[NodeId],
) -> Result<Vec<Member>, OverrideRefusal> {
    if named.is_empty() {
        return Err(OverrideRefusal::Nobody);
    }
    if !named.contains(&own) {
        return Err(OverrideRefusal::NotNamed(own));
    }
    let unknown = named.iter().find(|node| members.iter().all(|member| member.node != **node));
    if let Some(node) = unknown {
        return Err(OverrideRefusal::Unknown(*node));
    }
    let list = members.iter().map(|member| {
        let voter = named.contains(&member.node);
        Member { voter, priority: if voter { member.priority.max(1) } else { 0 }, ..*member }
    });
    Ok(list.collect())
}

/// The same as it stands in the log, with this node as the only survivor.
///
/// # Errors
/// It is not on the list.
pub fn alone(list: &MemberList, own: NodeId) -> Result<MemberList, OverrideRefusal> {
    let survivors = survivors(&members(list), own, &[own])?;
    let record = |record: &ListedMember| {
        let member = survivors.iter().find(|member| member.node == record.node());
        member.map_or(*record, |member| {
            let role = if member.voter { MemberRole::Voter } else { MemberRole::Observer };
            record.with(role, member.priority)
        })
    };
    // What two had agreed on ends with it: the others may have more than this one.
    let record = |member: &ListedMember| record(member).agreed(Solo::No);
    Ok(list.map(record))
}

/// What the word of a node is worth when a person asks whether it may go on alone. Nobody admits an observer: what it has of the
/// log is all the same the group's.
#[must_use]
pub fn as_survivor(standing: Standing, tail: Position) -> Standing {
    let observed = standing == Standing::Stateless && tail > Position(0);
    if observed { Standing::Provisional } else { standing }
}

/// Whether the log of node `own` may be made the group's, whatever the others have: a person has decided that. Two groups must
/// not come of it: nobody leads, and nobody can without it.
///
/// # Errors
/// Who goes on, or could.
pub fn may_overwrite(
    list: &MemberList,
    (node, standing): (NodeId, Standing),
    said: &[(NodeId, Opinion)],
) -> Result<(), OverrideRefusal> {
    if standing == Standing::Stateless {
        return Err(OverrideRefusal::Stateless(node));
    }
    if let Some((led, _)) = said.iter().find(|(_, opinion)| opinion.hears) {
        return Err(OverrideRefusal::Leads(*led));
    }
    let members = members(list);
    let of = |member: &Member| said.iter().find(|(from, _)| *from == member.node);
    let opinions: Vec<_> = members.iter().map(|member| of(member).map(|(_, said)| *said)).collect();
    if can_elect(&members, &opinions) { Err(OverrideRefusal::Others) } else { Ok(()) }
}

/// Whether a node may give up what it has: there is a group that goes on without that. Returns who says so.
///
/// # Errors
/// Nobody does.
pub fn may_give_up(said: &[(NodeId, Opinion)]) -> Result<NodeId, OverrideRefusal> {
    let led = said.iter().find(|(_, opinion)| opinion.hears);
    led.map(|(node, _)| *node).ok_or(OverrideRefusal::Leaderless)
}

/// Whether the group needs that node `own` goes on alone. `said` is what the others say who are there. `astray`: a generation was
/// to be opened on it before, and that was cut short, so that it takes part in no other one.
///
/// # Errors
/// Who could go on without it, or has the better log.
pub fn is_needed(
    list: &MemberList,
    own: (NodeId, Opinion),
    said: &[(NodeId, Opinion)],
    astray: bool,
) -> Result<(), OverrideRefusal> {
    let (node, opinion) = own;
    if opinion.standing == Standing::Stateless {
        return Err(OverrideRefusal::Stateless(node));
    }
    let members = members(list);
    if members.iter().all(|member| !member.voter || member.node == node) {
        return Err(OverrideRefusal::Alone(node));
    }
    if let Some((led, _)) = said.iter().find(|(_, opinion)| opinion.hears) {
        let why = if astray { OverrideRefusal::Astray } else { OverrideRefusal::Led };
        return Err(why(*led));
    }
    if let Some(pact) = list.pact().filter(|pact| pact.other == node) {
        return Err(OverrideRefusal::Agreed(pact.alone));
    }
    let all = || said.iter().chain((!astray).then_some(&own));
    let of = |member: &Member| all().find(|(from, _)| *from == member.node).map(|(_, said)| *said);
    let opinions: Vec<_> = members.iter().map(of).collect();
    if can_elect(&members, &opinions) {
        return Err(if astray { OverrideRefusal::Others } else { OverrideRefusal::Electable });
    }
    match said.iter().max_by_key(|(_, opinion)| opinion.recency) {
        Some((node, best)) if best.recency > opinion.recency => {
            Err(OverrideRefusal::Behind { node: *node, tail: best.recency.tail })
        }
        _ => Ok(()),
    }
}

/// The generation after `before`: the number drawn at its opening tells two of them apart that were opened apart.
#[must_use]
pub fn next_generation(before: Generation, random: u32) -> Generation {
    Generation { counter: before.counter + 1, random }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::disk::DiskState;
    use crate::control::election::rig::recency;

    fn list(voters: u16) -> MemberList {
        let role = |n| if n < voters { MemberRole::Voter } else { MemberRole::Observer };
        let member = |n| ListedMember::new(NodeId(n), role(n), 1, "");
        MemberList::of((0..3).map(member)).unwrap()
    }

    #[test]
    fn the_named_survivors_vote_and_nobody_else() {
        let all = members(&list(3));
        let named = survivors(&all, NodeId(1), &[NodeId(1)]).unwrap();
        let voters: Vec<_> = named.iter().map(|member| member.voter).collect();
        assert_eq!(voters, [false, true, false]);
        let others = survivors(&all, NodeId(1), &[NodeId(0)]);
        assert_eq!(others, Err(OverrideRefusal::NotNamed(NodeId(1))));
        let unknown = survivors(&all, NodeId(1), &[NodeId(1), NodeId(7)]);
        assert_eq!(unknown, Err(OverrideRefusal::Unknown(NodeId(7))));
        // An observer may be all that is left.
        let listed = alone(&list(1), NodeId(2)).unwrap();
        let roles: Vec<_> = listed.all().filter_map(ListedMember::role).collect();
        assert_eq!(roles, [MemberRole::Observer, MemberRole::Observer, MemberRole::Voter]);
        assert_eq!(listed.find(NodeId(2)).unwrap().priority, 1);
    }

    /// What comes of it on node 0, whose log ends at 64 in term 2.
    fn judged(voters: u16, standing: Standing, said: &[(u16, Opinion)]) -> Option<OverrideRefusal> {
        judged_astray(voters, standing, said, false)
    }

    fn judged_astray(
        voters: u16,
        standing: Standing,
        said: &[(u16, Opinion)],
        astray: bool,
    ) -> Option<OverrideRefusal> {
        let said: Vec<_> = said.iter().map(|(node, said)| (NodeId(*node), *said)).collect();
        is_needed(&list(voters), (NodeId(0), opinion(standing, 2, 64)), &said, astray).err()
    }

    fn opinion(standing: Standing, term: u32, tail: u64) -> Opinion {
        let (hears, seen_leader, disk) = (false, true, DiskState::Good);
        Opinion { round: 1, hears, seen_leader, standing, recency: recency(term, tail), disk }
    }

    #[test]
    fn a_generation_is_opened_only_where_nobody_else_could_go_on() {
        let (clean, lost) = (Standing::Clean, Standing::Provisional);
        assert_eq!(judged(3, clean, &[]), None);
        let other = (1, opinion(clean, 2, 32));
        assert_eq!(judged(3, clean, &[other]), Some(OverrideRefusal::Electable));
        assert_eq!(judged(3, lost, &[other]), None, "one of them forgot");
        let all = [other, (2, opinion(lost, 2, 32))];
        assert_eq!(judged(3, lost, &all), Some(OverrideRefusal::Electable), "but all are there");
        assert_eq!(
            judged(2, clean, &[(2, opinion(clean, 2, 32))]),
            None,
            "an observer is no voter"
        );
        let led = Opinion { hears: true, ..opinion(lost, 2, 32) };
        assert_eq!(judged(3, clean, &[(2, led)]), Some(OverrideRefusal::Led(NodeId(2))));
        assert_eq!(judged(1, clean, &[]), Some(OverrideRefusal::Alone(NodeId(0))));
        let blank = Some(OverrideRefusal::Stateless(NodeId(0)));
        assert_eq!(judged(3, Standing::Stateless, &[]), blank);
    }

    #[test]
    fn the_other_one_of_two_goes_on_only_over_the_one_that_may() {
        let two = list(2);
        let may = two.all().map(|member| {
            let may = if member.node() == NodeId(1) { Solo::May } else { Solo::No };
            member.agreed(may)
        });
        let two = MemberList::of(may).unwrap();
        let own = (NodeId(0), opinion(Standing::Clean, 2, 64));
        assert_eq!(is_needed(&two, own, &[], false), Err(OverrideRefusal::Agreed(NodeId(1))));
        assert_eq!(may_overwrite(&two, (own.0, own.1.standing), &[]), Ok(()));
        assert_eq!(alone(&two, NodeId(0)).unwrap().pact(), None, "and the agreement ends");
        assert_eq!(is_needed(&two, (NodeId(1), own.1), &[], false), Ok(()));
    }

    #[test]
    fn what_was_cut_short_is_done_again_where_the_others_cannot_go_on_without_it() {
        let clean = Standing::Clean;
        let judged = |said: &[(u16, Opinion)]| judged_astray(3, clean, said, true);
        let other = (1, opinion(clean, 2, 32));
        assert_eq!(judged(&[]), None);
        assert_eq!(
            judged(&[other]),
            None,
            "the two are of different generations: nobody is elected"
        );
        let third = (2, opinion(clean, 2, 32));
        assert_eq!(judged(&[other, third]), Some(OverrideRefusal::Others));
        let led = (1, Opinion { hears: true, ..other.1 });
        assert_eq!(judged(&[led, third]), Some(OverrideRefusal::Astray(NodeId(1))));
    }

    #[test]
    fn a_log_overwrites_the_others_only_where_nobody_goes_on_with_another() {
        let judged = |said: &[(u16, Opinion)]| {
            let said: Vec<_> = said.iter().map(|(node, said)| (NodeId(*node), *said)).collect();
            may_overwrite(&list(3), (NodeId(0), Standing::Clean), &said).err()
        };
        let newer = (1, opinion(Standing::Clean, 9, 640));
        assert_eq!(judged(&[newer]), None, "whatever it has");
        let other = (2, opinion(Standing::Clean, 2, 64));
        assert_eq!(judged(&[newer, other]), Some(OverrideRefusal::Others));
        let led = Opinion { hears: true, ..newer.1 };
        assert_eq!(judged(&[(1, led)]), Some(OverrideRefusal::Leads(NodeId(1))));
        let blank = may_overwrite(&list(3), (NodeId(0), Standing::Stateless), &[]);
        assert_eq!(blank, Err(OverrideRefusal::Stateless(NodeId(0))));
    }

    #[test]
    fn what_a_node_has_is_given_up_only_for_a_group_that_goes_on() {
        let lone = (NodeId(1), opinion(Standing::Clean, 9, 640));
        assert_eq!(may_give_up(&[lone]), Err(OverrideRefusal::Leaderless));
        let led = (NodeId(2), Opinion { hears: true, ..lone.1 });
        assert_eq!(may_give_up(&[lone, led]), Ok(NodeId(2)));
    }

    #[test]
    fn the_most_recent_log_that_is_left_goes_on() {
        let (lost, blank) = (Standing::Provisional, Standing::Stateless);
        for (term, tail) in [(2, 96), (3, 32)] {
            let told =
                judged(3, lost, &[(1, opinion(blank, 1, 99)), (2, opinion(lost, term, tail))]);
            let tail = recency(term, tail).tail;
            assert_eq!(told, Some(OverrideRefusal::Behind { node: NodeId(2), tail }));
        }
        assert_eq!(judged(3, lost, &[(2, opinion(lost, 2, 64))]), None, "as recent as this one");
    }
}
