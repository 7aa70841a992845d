//! When a leader announces itself again, and when it campaigns again.

use crate::election::rig::{Rig, Role, leadership, recency};
use crate::event::{Event, TransferFailure};
use crate::message::{Message, PreVoteReply, VoterStatus};
use crate::monitor::disk::DiskState;
use quorate_base::frame::members::DesignatedPrimary;
use quorate_base::link::ControlToCore;
use quorate_base::types::NodeId;

/// Node 0 leads term 2, and all others follow.
fn led(priorities: &[u8]) -> Rig {
    let mut rig = Rig::lived(priorities);
    assert_eq!(rig.settle(), 0);
    rig.run(600);
    rig
}

/// Tells the leader that `node` has persisted term 3.
fn report_newer_term(rig: &mut Rig, node: u16) {
    let pre_vote = PreVoteReply {
        round: 0,
        hears: true,
        seen_leader: true,
        standing: VoterStatus::Clean,
        recency: recency(2, 128),
        disk: DiskState::Good,
    };
    rig.deliver(0, node, 3, Message::Opinion(pre_vote));
}

/// The sender has restarted, or has given up its role for a log sync, whatever it reported before.
#[test]
fn leader_announces_itself_again_to_a_follower_that_canvasses() {
    let mut rig = led(&[1, 1, 0]);
    let announced = |rig: &Rig| {
        let mut sent = rig.sent.iter().filter(|(to, _)| *to == NodeId(2));
        sent.any(|(_, envelope)| matches!(envelope.message, Message::Lead { .. }))
    };
    rig.sent.clear();
    assert_eq!(rig.until(600, announced), None);
    rig.deliver(0, 2, 2, Message::Canvass { round: 1 });
    assert!(rig.until(100, announced).is_some());
}

#[test]
fn votes_reserved_for_a_failed_transfer_do_not_count_as_a_lost_quorum() {
    let mut rig = led(&[1; 3]);
    let to = NodeId(1);
    rig.nodes[0].machine.transfer(rig.now, to).unwrap();
    rig.execute(0);
    let stopped = |rig: &Rig| rig.nodes[0].reported.contains(&ControlToCore::HandOver { to });
    assert!(rig.until(20, stopped).is_some());
    rig.kill(1);
    let failed = Event::TransferFailed { to, why: TransferFailure::TooSlow };
    assert!(rig.until(600, |rig| rig.nodes[0].events.contains(&failed)).is_some());
    report_newer_term(&mut rig, 1);
    report_newer_term(&mut rig, 2);
    rig.run(600);
    assert_eq!(rig.nodes[0].role, Role::Leads(leadership(4)));
}

/// The other nodes may have stopped already, so a new election could not be won.
#[test]
fn leader_does_not_campaign_while_it_stops_the_group() {
    let mut rig = led(&[1; 3]);
    rig.nodes[0].machine.ends_group(true);
    report_newer_term(&mut rig, 2);
    rig.run(600);
    assert_eq!(rig.nodes[0].role, Role::Leads(leadership(2)));
    rig.nodes[0].machine.ends_group(false);
    rig.run(600);
    assert_eq!(rig.nodes[0].role, Role::Leads(leadership(4)));
}

/// After a restart the designated primary may learn that the agreement is committed only when its peer already follows.
#[test]
fn follower_is_told_of_a_solo_agreement_that_the_leader_learns_late() {
    let mut rig = led(&[1; 2]);
    let covered =
        |rig: &Rig| rig.nodes[1].reported.contains(&ControlToCore::Covered(leadership(2)));
    assert!(!covered(&rig));
    let primary = DesignatedPrimary { alone: NodeId(0), other: NodeId(1), parted: true, wait_s: 5 };
    rig.nodes[0].machine.agree(Some(primary), 0);
    assert!(rig.until(100, covered).is_some());
}
