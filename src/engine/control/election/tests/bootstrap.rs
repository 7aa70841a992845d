//! Which nodes may claim to have won the bootstrap election.

use crate::election::Founding;
use crate::election::rig::{Rig, recency, settings};
use crate::election::{ElectionSettings, NodeId, Position, Tail};
use crate::event::Event;
use crate::message::{Message, PreVoteReply, VoterStatus};
use quorate_base::link::Recency;
use quorate_base::types::{Generation, Incarnation, Leadership, Term};

/// Founder 1 is cut off before it receives an entry, and 0 and 2 commit. Node 2 is wiped. Node 1 campaigns with
/// its empty log, gets the wiped node's vote, and restarts. With a vote for itself and an empty log, it resembles
/// a bootstrap winner. If it named node 2 a founder, the two would lose what 0 and 2 committed.
#[test]
fn a_founder_with_an_empty_log_that_voted_for_itself_has_not_won_the_founding() {
    let mut rig = Rig::blank(&[1, 1, 1]);
    let called = |rig: &Rig| rig.nodes[1].settings.standing == VoterStatus::Clean;
    assert!(rig.until(8000, called).is_some());
    rig.partition(&[1], &[0, 2]);
    let led = rig.leaders.clone();
    assert!(rig.until(100, |rig| rig.nodes[2].recency > Recency::default()).is_some());
    assert_eq!(rig.nodes[2].recency, rig.nodes[0].recency, "both have what is committed");
    assert_eq!(rig.nodes[1].recency, Recency::default());

    rig.kill(2);
    let incarnation = Incarnation(5000);
    rig.nodes[2].settings = ElectionSettings { incarnation, seed: 9, ..settings(2, &[1, 1, 1]) };
    rig.nodes[2].recency = Recency::default();
    rig.restart(2);
    rig.cut.clear();
    rig.partition(&[0], &[1, 2]);
    rig.run(500);
    // Node 0 answers one request of node 1, then disappears.
    let said = |rig: &Rig, from: usize, is: &dyn Fn(&Message) -> bool, by: u16, to: u16| {
        rig.sent[from..].iter().any(|(whom, envelope)| {
            (envelope.from, *whom) == (NodeId(by), NodeId(to)) && is(&envelope.message)
        })
    };
    let before = rig.sent.len();
    let asked = |message: &Message| matches!(message, Message::Canvass { .. });
    assert!(rig.until(2000, |rig| said(rig, before, &asked, 1, 0)).is_some());
    rig.cut.clear();
    rig.partition(&[0], &[2]);
    rig.run(3);
    let answered = |message: &Message| matches!(message, Message::Opinion(_));
    assert!(said(&rig, before, &answered, 0, 1));
    rig.kill(0);
    let voted = |rig: &Rig| [1, 2].iter().all(|&n: &usize| votes(rig, n) == Some(NodeId(1)));
    assert!(rig.until(2000, voted).is_some());
    assert!(rig.nodes[1].settings.promised > led[0].0 && rig.leaders == led);

    rig.kill(1);
    rig.restart(1);
    rig.run(4000);
    assert_eq!(rig.nodes[2].settings.standing, VoterStatus::Stateless, "it has forgotten");
    assert_eq!(rig.leaders, led, "nobody leads without the log of node 0");
    rig.restart(0);
    rig.cut.clear();
    assert_eq!(rig.settle(), 0);
    assert!(rig.nodes[0].recency.tail > Tail(Position(64)));
}

/// Node 2 votes at bootstrap, follows, and stores committed entries. It is then wiped, and all bootstrap messages
/// are delivered again, including the one that names it a founder. It must not vote as a clean node.
#[test]
fn replayed_bootstrap_does_not_make_a_wiped_node_a_founder() {
    let mut rig = Rig::blank(&[1, 1, 1]);
    assert_eq!(rig.settle(), 0);
    let to_it = rig.sent.iter().filter(|(to, envelope)| {
        *to == NodeId(2) && matches!(envelope.message, Message::VoteRequest { .. })
    });
    let asked: Vec<_> = to_it.map(|(_, envelope)| *envelope).collect();
    let won = crate::election::Envelope {
        message: Message::Founded,
        ..*asked.last().expect("it was asked")
    };

    rig.kill(2);
    let incarnation = Incarnation(5000);
    rig.nodes[2].settings = ElectionSettings { incarnation, seed: 9, ..settings(2, &[1, 1, 1]) };
    rig.nodes[2].recency = Recency::default();
    rig.partition(&[2], &[0, 1]);
    rig.restart(2);
    for late in asked.into_iter().chain([won]) {
        rig.nodes[2].machine.handle(rig.now, crate::election::Input::Message(late));
        rig.execute(2);
        rig.run(20);
    }
    assert_eq!(rig.nodes[2].settings.standing, VoterStatus::Stateless, "it has forgotten");
    assert_eq!(votes(&rig, 2), None);
}

/// The winner reports its win after each restart, until it enters a newer term.
#[test]
fn bootstrap_winner_remembers_its_win_until_a_newer_term() {
    let mut rig = Rig::blank(&[1, 1, 1]);
    assert!(rig.until(8000, |rig| !rig.leaders.is_empty()).is_some());
    rig.kill(0);
    for _ in 0..2 {
        let before = rig.sent.len();
        rig.restart(0);
        rig.run(5);
        let says =
            |(_, envelope): &(_, crate::election::Envelope)| envelope.message == Message::Founded;
        assert!(rig.sent[before..].iter().any(says));
        rig.kill(0);
    }
    assert!(rig.nodes[0].settings.won_founding && !rig.nodes[1].settings.won_founding);
    rig.restart(0);
    rig.settle();
    rig.partition(&[0], &[1, 2]);
    rig.until(8000, |rig| rig.leaders.len() > 2);
    rig.cut.clear();
    rig.settle();
    rig.run(500);
    assert!(rig.nodes.iter().all(|node| node.settings.standing == VoterStatus::Clean));
    assert!(rig.nodes.iter().all(|node| !node.settings.won_founding), "others have led since");
}

fn votes(rig: &Rig, node: usize) -> Option<NodeId> {
    rig.nodes[node].settings.vote
}

/// The configured list has one voter and one observer. The node cannot know whether voters were added since.
#[test]
fn the_only_voter_that_lost_its_disk_founds_no_second_group_beside_an_observer_of_the_first() {
    let of = |node| {
        let mut settings = settings(node, &[1, 1]);
        settings.members[1].voter = false;
        settings
    };
    let mut rig = Rig::new([0, 1].map(of));
    assert_eq!(rig.settle(), 0);
    rig.run(600);
    let led = rig.leaders.clone();
    rig.kill(0);
    rig.nodes[0].settings = ElectionSettings { incarnation: Incarnation(5000), seed: 9, ..of(0) };
    rig.nodes[0].recency = Recency::default();
    rig.restart(0);
    rig.run(20_000);
    assert_eq!(rig.leaders, led);
    assert!(rig.nodes[0].events.contains(&Event::MayNotLead { stateless: true }), "and says so");
    assert!(rig.nodes[0].events.contains(&Event::VoterKeptData { node: NodeId(1) }));
}

/// Only node 0 has the backup. It wins the bootstrap election, and fails before the others have copied it all.
#[test]
fn founders_elect_no_leader_that_lacks_the_end_of_a_restored_backup() {
    for copied in [Recency::default(), recency(3, 640)] {
        let mut rig = Rig::blank(&[1, 1, 1]);
        rig.nodes[0].recency = recency(3, 6400);
        assert_eq!(rig.settle(), 0);
        (0..3).for_each(|node| rig.kill(node));
        for node in [1, 2] {
            assert_eq!(rig.nodes[node].settings.standing, VoterStatus::Clean);
            rig.nodes[node].recency = copied;
            rig.restart(node);
        }
        rig.run(20_000);
        assert_eq!(rig.leaders.len(), 1);
        rig.restart(0);
        assert_eq!(rig.settle(), 0);
    }
}

/// Only node 0 has the backup, and it has heard an empty voter propose the backup's counter.
#[test]
fn restored_cluster_outranks_its_backup_after_an_empty_voter_has_campaigned() {
    let mut rig = Rig::blank(&[1, 1, 1]);
    rig.nodes[0].recency = recency(3, 6400);
    rig.nodes[0].recency.last.generation.random = 0;
    rig.deliver(0, 1, 1, Message::Canvass { round: 1 });
    assert_eq!(rig.settle(), 0);
    assert_eq!(rig.leaders[0].0.generation.counter, 2);
}

/// The node's configuration is from the time when it was the only member.
#[test]
fn empty_sole_voter_that_has_seen_a_leader_founds_no_second_group() {
    let mut rig = Rig::new([0, 1].map(|node| settings(node, &[1, 1])));
    rig.settle();
    let led = rig.leaders.clone();
    (0..2).for_each(|node| rig.kill(node));
    rig.nodes[0].settings = settings(0, &[1]);
    rig.nodes[0].recency = Recency::default();
    rig.restart(0);
    rig.deliver(0, 1, 1, Message::Lead { founder: None, covers: false });
    rig.run(20_000);
    assert_eq!(rig.leaders, led);
}

#[test]
fn stateless_voters_name_the_voter_whose_data_prevents_an_election() {
    let mut rig = Rig::blank(&[1, 1, 1]);
    rig.settle();
    (0..3).for_each(|node| rig.kill(node));
    for node in [0, 1] {
        rig.nodes[node].settings = settings(node as u16, &[1, 1, 1]);
        rig.nodes[node].recency = Recency::default();
        rig.restart(node);
    }
    rig.run(5_000);
    rig.restart(2);
    rig.run(5_000);
    let texts = rig.nodes[0].events.iter().map(ToString::to_string);
    let named: Vec<_> = texts.filter(|text| text.contains("has kept its data")).collect();
    assert!(named.len() == 1 && named[0].starts_with("Q-1112 node 2 "), "{named:?}");
}

/// Node 0 has lost its disk, and with it the only whole copy of the backup.
#[test]
fn founders_with_half_of_a_backup_win_no_election_with_the_vote_of_an_empty_node() {
    let mut rig = Rig::blank(&[1, 1, 1]);
    rig.nodes[0].recency = recency(3, 6400);
    assert_eq!(rig.settle(), 0);
    (0..3).for_each(|node| rig.kill(node));
    rig.nodes[0].settings = settings(0, &[1, 1, 1]);
    for (node, log) in
        [Recency::default(), recency(3, 640), recency(3, 640)].into_iter().enumerate()
    {
        rig.nodes[node].recency = log;
        rig.restart(node);
    }
    rig.run(20_000);
    assert_eq!(rig.leaders.len(), 1);
}

/// Release 0.1.4 stored only the term of the leader that a stateless node followed.
#[test]
fn log_that_an_older_release_has_half_copied_begins_no_history() {
    let mut rig = Rig::blank(&[1, 1, 1]);
    rig.kill(1);
    rig.nodes[1].recency = recency(3, 640);
    rig.nodes[1].settings.promised = rig.nodes[1].recency.last;
    rig.restart(1);
    rig.run(20_000);
    assert_eq!(rig.leaders, []);
}

#[test]
fn one_voter_that_knows_of_the_cluster_prevents_an_empty_one() {
    for (voters, node) in [(1, 0), (3, 0), (3, 2)] {
        let mut rig = Rig::blank(&vec![1; voters]);
        rig.nodes[node].machine.raise_founding(Founding::Forbidden);
        rig.run(8000);
        assert_eq!(rig.leaders, [], "node {node} of {voters}");
    }
}

#[test]
fn empty_voters_create_a_cluster_only_when_asked() {
    for voters in [1, 3] {
        let mut rig = Rig::blank(&vec![1; voters]);
        for node in &mut rig.nodes {
            node.machine.settings.founding = Founding::NotAsked;
        }
        rig.run(8000);
        assert_eq!(rig.leaders, [], "{voters} voters");
        rig.nodes[voters - 1].machine.raise_founding(Founding::Asked);
        assert_eq!(rig.settle(), voters - 1);
        assert!(rig.nodes.iter().all(|node| node.machine.founding() == Founding::Forbidden));
    }
}

#[test]
fn voters_elect_a_restored_log_without_being_asked() {
    let mut rig = Rig::blank(&[1, 1, 1]);
    rig.nodes[2].recency = recency(3, 640);
    for node in &mut rig.nodes {
        node.machine.settings.founding = Founding::NotAsked;
    }
    assert_eq!(rig.settle(), 2);
}

#[test]
fn generation_that_has_had_a_leader_is_no_proposal_for_a_bootstrap() {
    let rig = Rig::blank(&[1, 1, 1]);
    let node = &rig.nodes[0].machine;
    let first = Generation { counter: 1, random: 5 };
    let forced = Generation { counter: 3, random: 1 };
    for (generation, hears, proposes) in
        [(first, false, true), (first, true, false), (forced, false, false)]
    {
        let reply = PreVoteReply { hears, ..node.own_pre_vote_response(rig.now, 0) };
        let leadership = Leadership { generation, term: Term(3) };
        assert_eq!(node.is_proposal(leadership, Message::Opinion(reply)), proposes);
    }
}
