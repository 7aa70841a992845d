//! Forced recovery: whether an operator may open a new generation, and which nodes vote in it.
//!
//! It is for the permanent loss of a quorum, for which Raft has no procedure. The chosen node continues with
//! its own log, and entries that only other nodes held are lost. The core of each returning node decides what
//! happens to that node's log.
//!
//! # Invariants
//!
//! * A quorum is never lowered within a generation. A new generation continues, with its own voters.
//! * A recovery is refused if a reachable node has a leader or a newer log, or the reachable nodes can elect one.
//! * An overwrite ignores the logs, but is refused if the other reachable nodes have or can elect a leader.

use crate::election::{Member, can_elect, can_elect_with_log};
use crate::membership::changes::members;
use crate::message::{PreVoteReply, VoterStatus};
use crate::sites::edit::taken_over;
use quorate_base::frame::members::{ListedMember, MemberList, MemberRole, Solo};
use quorate_base::types::{Generation, NodeId, Position, Tail};

/// Why a forced recovery, overwrite or discard is refused.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OverrideRefusal {
    /// The list of survivors is empty.
    #[error("no node is named")]
    Nobody,
    /// A named node is not a member.
    #[error("node {0} is not a member")]
    Unknown(NodeId),
    /// The recovering node is not among the survivors.
    #[error("node {0} starts the new generation and must be one of its voters")]
    NotNamed(NodeId),
    /// The node has never been part of the cluster.
    #[error("node {0} has never been part of the cluster: it has no data to recover from")]
    Stateless(NodeId),
    /// The node is already the only voter.
    #[error("node {0} is already the only voter; start it, and it becomes leader")]
    Alone(NodeId),
    /// The named peer has a leader.
    #[error(
        "node {0} is in contact with a leader, so no recovery is needed; start this node, and it rejoins"
    )]
    Led(NodeId),
    /// The named peer has a leader that this node cannot follow.
    #[error(
        "node {0} is in contact with a leader that this node cannot follow. If that leader has the \
         real history, run `quorate rejoin` here. Otherwise stop its nodes first"
    )]
    Astray(NodeId),
    /// The named peer is reachable but sends no valid response.
    #[error(
        "node {0} is reachable but sends no valid answer; check that both nodes have the same \
         keys and the same version of Quorate, and that no recovery is running there"
    )]
    Mute(NodeId),
    /// The reachable nodes, including this one, can elect a leader.
    #[error(
        "this node and the reachable voters form a quorum; start this node, and they elect a leader"
    )]
    Electable,
    /// A peer has a newer log.
    #[error(
        "node {node} has a more recent log, up to position {tail}; run the recovery there to lose less"
    )]
    Behind {
        /// The peer.
        node: NodeId,
        /// The end of its log.
        tail: Tail,
    },
    /// The named peer has a leader, so an overwrite would create a second cluster.
    #[error(
        "node {0} is in contact with a leader, so two clusters would run side by side; stop that \
         cluster first (quorate stop --cluster)"
    )]
    Leads(NodeId),
    /// The other reachable nodes can elect a leader, which would create a second cluster.
    #[error("the other reachable voters can elect a leader without this node; stop them first")]
    Others,
    /// The named peer is the designated primary and has every committed entry.
    #[error(
        "node {0} is the designated primary and has all committed entries; start it, or pass \
         --overwrite if it is permanently lost"
    )]
    Agreed(NodeId),
    /// No reachable node has a leader, so this node's log may be the only copy.
    #[error(
        "no reachable node is in contact with a leader; this node's log may be the only copy, so nothing is discarded"
    )]
    Leaderless,
    /// No divergence from the cluster's log is recorded.
    #[error(
        "no divergence from the cluster's log is recorded; start this node, and it reports Q-1182 \
         if its log has diverged"
    )]
    NoParting,
    /// The named peer sends nothing, but its catch-up port is open.
    #[error(
        "node {0} does not answer, but its catch-up port is open: it may hang, have other keys, or \
         be behind a firewall for UDP. Stop it or, if it is certainly down, pass --assume-down {0}"
    )]
    Listening(NodeId),
}

/// The member list of a generation that is forced on `own`. The `named` survivors are its voters. All other
/// members are observers until they are promoted.
///
/// # Errors
/// `named` is empty, lacks `own`, or has a node that is not a member.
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

/// The list to log for a generation in which `own` is the only voter.
///
/// # Errors
/// `own` is not a member.
pub fn alone(list: &MemberList, own: NodeId) -> Result<MemberList, OverrideRefusal> {
    let survivors = survivors(&members(list), own, &[own])?;
    let record = |record: &ListedMember| {
        let member = survivors.iter().find(|member| member.node == record.node());
        member.map_or(*record, |member| {
            let role = if member.voter { MemberRole::Voter } else { MemberRole::Observer };
            record.with(role, member.priority)
        })
    };
    // A forced recovery ends any designation, because other nodes may have entries that this one lacks.
    let record = |member: &ListedMember| record(member).agreed(Solo::No);
    Ok(taken_over(list, &list.map(record), own))
}

/// A node's voter status for a forced recovery. An observer is never admitted and so stays stateless, but
/// its log is the cluster's. A stateless node with a log therefore counts as provisional.
#[must_use]
pub fn as_survivor(standing: VoterStatus, tail: Position) -> VoterStatus {
    let observed = standing == VoterStatus::Stateless && tail > Position(0);
    if observed { VoterStatus::Provisional } else { standing }
}

/// Checks that this node's log may overwrite the others', whatever they contain. To avoid two clusters, no
/// reachable peer may have a leader or be able to elect one. `said` has the peers' pre-vote responses.
///
/// # Errors
/// This node is stateless, or the peers have or can elect a leader.
pub fn may_overwrite(
    list: &MemberList,
    (node, standing): (NodeId, VoterStatus),
    said: &[(NodeId, PreVoteReply)],
) -> Result<(), OverrideRefusal> {
    if standing == VoterStatus::Stateless {
        return Err(OverrideRefusal::Stateless(node));
    }
    if let Some((led, _)) = said.iter().find(|(_, pre_vote)| pre_vote.hears) {
        return Err(OverrideRefusal::Leads(*led));
    }
    let members = members(list);
    let of = |member: &Member| said.iter().find(|(from, _)| *from == member.node);
    let opinions: Vec<_> = members.iter().map(|member| of(member).map(|(_, said)| *said)).collect();
    if can_elect(&members, &opinions) { Err(OverrideRefusal::Others) } else { Ok(()) }
}

/// Checks that the cluster needs a forced recovery on `own`. `said` has the pre-vote responses of the reachable
/// peers. `astray` means that this node takes part in no election until an operator acts.
///
/// # Errors
/// The cluster can continue without a recovery, or another node is better suited to it.
pub fn is_needed(
    list: &MemberList,
    own: (NodeId, PreVoteReply),
    said: &[(NodeId, PreVoteReply)],
    astray: bool,
) -> Result<(), OverrideRefusal> {
    let (node, pre_vote) = own;
    if pre_vote.standing == VoterStatus::Stateless {
        return Err(OverrideRefusal::Stateless(node));
    }
    let members = members(list);
    if !astray && members.iter().all(|member| !member.voter || member.node == node) {
        return Err(OverrideRefusal::Alone(node));
    }
    if let Some((led, _)) = said.iter().find(|(_, pre_vote)| pre_vote.hears) {
        let why = if astray { OverrideRefusal::Astray } else { OverrideRefusal::Led };
        return Err(why(*led));
    }
    let standing = |peer| said.iter().find(|(from, _)| *from == peer).map(|(_, it)| it.standing);
    if let Some(primary) = awaited_primary(list, node, standing) {
        return Err(OverrideRefusal::Agreed(primary));
    }
    let all = || said.iter().chain((!astray).then_some(&own));
    let of = |member: &Member| all().find(|(from, _)| *from == member.node).map(|(_, said)| *said);
    let opinions: Vec<_> = members.iter().map(of).collect();
    let has_log = pre_vote.recency.tail.0 > Position(0);
    let is_electable = if has_log { can_elect_with_log } else { can_elect };
    if is_electable(&members, &opinions) {
        return Err(if astray { OverrideRefusal::Others } else { OverrideRefusal::Electable });
    }
    match said.iter().max_by_key(|(_, pre_vote)| pre_vote.recency) {
        Some((node, best)) if best.recency > pre_vote.recency => {
            Err(OverrideRefusal::Behind { node: *node, tail: best.recency.tail })
        }
        _ => Ok(()),
    }
}

/// The designated primary, if it may have committed entries that `own` lacks. One that answers as
/// stateless has lost them. `standing` has what a peer has answered.
pub(crate) fn awaited_primary(
    list: &MemberList,
    own: NodeId,
    standing: impl Fn(NodeId) -> Option<VoterStatus>,
) -> Option<NodeId> {
    let primary = list.pact().filter(|primary| primary.other == own)?.alone;
    (standing(primary) != Some(VoterStatus::Stateless)).then_some(primary)
}

/// The answers that count for a recovery which ends a contest. The operator chooses against the
/// other history, so its logs are no reason to recover elsewhere.
#[must_use]
pub fn without_contestants(
    said: &[(NodeId, PreVoteReply)],
    own: &PreVoteReply,
    contests: bool,
) -> Vec<(NodeId, PreVoteReply)> {
    let counts = |(_, it): &(NodeId, PreVoteReply)| {
        !contests || it.hears || it.recency.last.generation == own.recency.last.generation
    };
    said.iter().copied().filter(counts).collect()
}

/// The generation after `before`. `random` distinguishes generations that were opened independently.
#[must_use]
pub fn next_generation(before: Generation, random: u32) -> Generation {
    Generation { counter: before.counter.saturating_add(1), random }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::election::rig::recency;
    use crate::monitor::disk::DiskState;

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
        // The only survivor may be an observer.
        let listed = alone(&list(1), NodeId(2)).unwrap();
        let roles: Vec<_> = listed.all().filter_map(ListedMember::role).collect();
        assert_eq!(roles, [MemberRole::Observer, MemberRole::Observer, MemberRole::Voter]);
        assert_eq!(listed.find(NodeId(2)).unwrap().priority, 1);
    }

    /// The refusal on node 0, whose log ends at 64 in term 2.
    fn judged(
        voters: u16,
        standing: VoterStatus,
        said: &[(u16, PreVoteReply)],
    ) -> Option<OverrideRefusal> {
        judged_astray(voters, standing, said, false)
    }

    fn judged_astray(
        voters: u16,
        standing: VoterStatus,
        said: &[(u16, PreVoteReply)],
        astray: bool,
    ) -> Option<OverrideRefusal> {
        let said: Vec<_> = said.iter().map(|(node, said)| (NodeId(*node), *said)).collect();
        is_needed(&list(voters), (NodeId(0), pre_vote(standing, 2, 64)), &said, astray).err()
    }

    fn pre_vote(standing: VoterStatus, term: u32, tail: u64) -> PreVoteReply {
        let (hears, seen_leader, disk) = (false, true, DiskState::Good);
        PreVoteReply { round: 1, hears, seen_leader, standing, recency: recency(term, tail), disk }
    }

    #[test]
    fn a_generation_is_opened_only_where_nobody_else_could_go_on() {
        let (clean, lost) = (VoterStatus::Clean, VoterStatus::Provisional);
        assert_eq!(judged(3, clean, &[]), None);
        let other = (1, pre_vote(clean, 2, 32));
        assert_eq!(judged(3, clean, &[other]), Some(OverrideRefusal::Electable));
        assert_eq!(judged(3, lost, &[other]), None, "one of them forgot");
        let all = [other, (2, pre_vote(lost, 2, 32))];
        assert_eq!(judged(3, lost, &all), Some(OverrideRefusal::Electable), "but all are there");
        assert_eq!(
            judged(2, clean, &[(2, pre_vote(clean, 2, 32))]),
            None,
            "an observer is no voter"
        );
        let led = PreVoteReply { hears: true, ..pre_vote(lost, 2, 32) };
        assert_eq!(judged(3, clean, &[(2, led)]), Some(OverrideRefusal::Led(NodeId(2))));
        assert_eq!(judged(1, clean, &[]), Some(OverrideRefusal::Alone(NodeId(0))));
        let blank = Some(OverrideRefusal::Stateless(NodeId(0)));
        assert_eq!(judged(3, VoterStatus::Stateless, &[]), blank);
    }

    #[test]
    fn observer_recovers_if_the_only_voter_has_discarded_its_log() {
        let lost = VoterStatus::Provisional;
        let judged = |voter| {
            is_needed(&list(1), (NodeId(1), pre_vote(lost, 2, 64)), &[(NodeId(0), voter)], false)
        };
        assert_eq!(judged(pre_vote(lost, 2, 64)), Err(OverrideRefusal::Electable));
        assert_eq!(judged(pre_vote(lost, 0, 0)), Ok(()));
    }

    #[test]
    fn majority_without_a_log_does_not_prevent_a_recovery() {
        let empty = pre_vote(VoterStatus::Clean, 0, 0);
        let blank = pre_vote(VoterStatus::Stateless, 0, 0);
        let said = [(1, blank), (2, empty), (3, empty), (4, empty)].map(|(n, it)| (NodeId(n), it));
        let voter = |node| ListedMember::new(NodeId(node), MemberRole::Voter, 1, "");
        let five = MemberList::of((0..5).map(voter)).unwrap();
        let own = (NodeId(0), pre_vote(VoterStatus::Provisional, 2, 64));
        assert_eq!(is_needed(&five, own, &said, false), Ok(()));
    }

    #[test]
    fn peer_of_a_designated_primary_needs_an_overwrite() {
        let two = list(2);
        let may = two.all().map(|member| {
            let may = if member.node() == NodeId(1) { Solo::May } else { Solo::No };
            member.agreed(may)
        });
        let two = MemberList::of(may).unwrap();
        let own = (NodeId(0), pre_vote(VoterStatus::Clean, 2, 64));
        assert_eq!(is_needed(&two, own, &[], false), Err(OverrideRefusal::Agreed(NodeId(1))));
        assert_eq!(may_overwrite(&two, (own.0, own.1.standing), &[]), Ok(()));
        assert_eq!(alone(&two, NodeId(0)).unwrap().pact(), None, "and the agreement ends");
        assert_eq!(is_needed(&two, (NodeId(1), own.1), &[], false), Ok(()));
    }

    #[test]
    fn interrupted_recovery_is_repeated_only_if_peers_have_no_quorum() {
        let clean = VoterStatus::Clean;
        let judged = |said: &[(u16, PreVoteReply)]| judged_astray(3, clean, said, true);
        let other = (1, pre_vote(clean, 2, 32));
        assert_eq!(judged(&[]), None);
        assert_eq!(
            judged(&[other]),
            None,
            "the two are of different generations: nobody is elected"
        );
        let third = (2, pre_vote(clean, 2, 32));
        assert_eq!(judged(&[other, third]), Some(OverrideRefusal::Others));
        let led = (1, PreVoteReply { hears: true, ..other.1 });
        assert_eq!(judged(&[led, third]), Some(OverrideRefusal::Astray(NodeId(1))));
    }

    #[test]
    fn overwrite_is_refused_if_peers_have_or_can_elect_a_leader() {
        let judged = |said: &[(u16, PreVoteReply)]| {
            let said: Vec<_> = said.iter().map(|(node, said)| (NodeId(*node), *said)).collect();
            may_overwrite(&list(3), (NodeId(0), VoterStatus::Clean), &said).err()
        };
        let newer = (1, pre_vote(VoterStatus::Clean, 9, 640));
        assert_eq!(judged(&[newer]), None, "whatever it has");
        let other = (2, pre_vote(VoterStatus::Clean, 2, 64));
        assert_eq!(judged(&[newer, other]), Some(OverrideRefusal::Others));
        let led = PreVoteReply { hears: true, ..newer.1 };
        assert_eq!(judged(&[(1, led)]), Some(OverrideRefusal::Leads(NodeId(1))));
        let blank = may_overwrite(&list(3), (NodeId(0), VoterStatus::Stateless), &[]);
        assert_eq!(blank, Err(OverrideRefusal::Stateless(NodeId(0))));
    }

    #[test]
    fn recovery_is_refused_if_a_peer_has_a_newer_log() {
        let (lost, blank) = (VoterStatus::Provisional, VoterStatus::Stateless);
        for (term, tail) in [(2, 96), (3, 32)] {
            let told =
                judged(3, lost, &[(1, pre_vote(blank, 1, 99)), (2, pre_vote(lost, term, tail))]);
            let tail = recency(term, tail).tail;
            assert_eq!(told, Some(OverrideRefusal::Behind { node: NodeId(2), tail }));
        }
        assert_eq!(judged(3, lost, &[(2, pre_vote(lost, 2, 64))]), None, "as recent as this one");
    }
}
