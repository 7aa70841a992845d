//! Elections among nodes with different or outdated member lists.

use crate::election::Input;
use crate::election::rig::{Rig, Role, leadership, member, recency, settings};
use crate::message::{Envelope, Message, VoterStatus};
use quorate_base::link::Recency;
use quorate_base::types::{Incarnation, Nanos, NodeId};

/// The first node's older log ends with a list without the second node. The second's newer log ends with a list
/// in which the third has no vote. Each needs another node's vote, and only the second can get it.
#[test]
fn candidate_is_answered_by_a_needed_voter_that_does_not_list_it() {
    let mut nodes = [0, 1, 2].map(|node| member(node, &[1, 2, 0], 3));
    nodes[0].members.retain(|member| member.node != NodeId(1));
    nodes[1].members[2].voter = false;
    nodes[2].members[2].voter = false;
    let mut rig = Rig::new(nodes);
    for (node, log) in rig.nodes.iter_mut().zip([(2, 96), (3, 128), (3, 128)]) {
        node.recency = recency(log.0, log.1);
    }
    assert!(rig.until(3000, |rig| rig.leader() == Some(1)).is_some(), "{:?}", rig.leaders);
}

/// The leader has lost the entry that takes the other voter's vote, and that voter has kept it.
#[test]
fn node_copies_the_newer_log_of_a_voter_that_its_own_list_keeps_from_leading() {
    let mut nodes = [0, 1].map(|node| member(node, &[1, 1], 3));
    nodes[1].members[1].voter = false;
    let mut rig = Rig::new(nodes);
    rig.nodes[0].recency = recency(3, 96);
    rig.nodes[1].recency = recency(3, 128);
    assert!(rig.until(20_000, |rig| rig.leader() == Some(0)).is_some(), "{:?}", rig.leaders);
    assert_eq!(rig.nodes[0].pulls, [NodeId(1)]);
}

#[test]
fn node_that_may_no_longer_lead_when_its_own_vote_is_stored_asks_for_no_votes() {
    for (voter, priority, asks) in [(true, 1, true), (false, 1, false), (true, 0, false)] {
        let mut rig = Rig::lived(&[1; 3]);
        rig.nodes[0].machine.handle(rig.now, Input::Tick);
        rig.deliver(0, 1, 1, Message::Lead { founder: None, covers: false });
        let stand =
            Envelope { from: NodeId(1), leadership: leadership(1), message: Message::Stand };
        rig.nodes[0].machine.handle(rig.now, Input::Message(stand));
        let mut members = rig.nodes[0].settings.members.clone();
        members[0].voter = voter;
        members[0].priority = priority;
        rig.nodes[0].machine.set_members(rig.now, &members);
        rig.execute(0);
        let mut sent = rig.sent.iter().map(|(_, sent)| sent.message);
        assert_eq!(sent.any(|message| matches!(message, Message::VoteRequest { .. })), asks);
    }
}

#[test]
fn canvass_of_an_unlisted_node_is_answered() {
    let mut rig = Rig::lived(&[1; 3]);
    let canvass = Message::Canvass { round: 7 };
    assert!(canvass.is_of_candidate(), "the control thread would drop it");
    rig.deliver(0, 3, 1, canvass);
    let mut answers = rig.sent.iter().filter(|(to, _)| *to == NodeId(3));
    assert!(answers.any(|(_, sent)| matches!(sent.message, Message::Opinion(of) if of.round == 7)));
}

#[test]
fn paused_candidate_does_not_win_with_expired_votes() {
    for (pause_ns, leaders) in [(Nanos::MILLISECOND, 1), (60 * Nanos::SECOND, 0)] {
        let mut rig = Rig::lived(&[1; 5]);
        rig.nodes[0].machine.handle(rig.now, Input::Tick);
        rig.deliver(0, 1, 1, Message::Lead { founder: None, covers: false });
        rig.deliver(0, 1, 1, Message::Stand);
        let vote = Message::Vote {
            granted: true,
            instance: rig.nodes[0].settings.instance,
            standing: VoterStatus::Clean,
            incarnation: Incarnation(1),
            least: Recency::default(),
            led: false,
        };
        rig.deliver(0, 2, 2, vote);
        rig.now = rig.now.plus(pause_ns);
        rig.deliver(0, 3, 2, vote);
        assert_eq!(rig.leaders.len(), leaders);
    }
}

#[test]
fn node_without_state_follows_an_unlisted_leader_but_gives_it_no_vote() {
    let mut rig = Rig::new([settings(0, &[1; 3])]);
    rig.nodes[0].machine.handle(rig.now, Input::Tick);
    let (recency, asked) = (recency(4, 640), rig.nodes[0].settings.instance);
    rig.deliver(0, 3, 5, Message::VoteRequest { recency, instance: 9, transfer: false, asked });
    assert_eq!(rig.nodes[0].writes, 0);
    rig.deliver(0, 3, 5, Message::Lead { founder: Some(Incarnation(100)), covers: false });
    assert_eq!(rig.nodes[0].role, Role::Follows(leadership(5), NodeId(3)));
    assert_eq!(rig.nodes[0].machine.standing(), VoterStatus::Stateless, "until it is admitted");
}
