//! Failures known from other systems, involving quorums, priorities and late votes.

use std::rc::Rc;

use super::rules::busy;
use super::{Fault, MS, Played, Script, Strike};
use crate::check::Violation;
use crate::host::machine::GROUP;
use crate::world::Event;
use quorate_base::mutants::Mutant;
use quorate_control::message::{Envelope, Message, VoterStatus};

/// The outage after a leader crash must be shorter than this: 2.5 leader timeouts.
const OUTAGE_MS: u64 = 375;

/// Partitions off the leader with all clients, starting at 1 s.
fn alone_with_its_clients() -> Script {
    busy(Script::of(3)).part(1000, 0b001, 1500)
}

#[test]
fn a_leader_that_loses_its_quorum_acknowledges_nothing_from_then_on_and_another_leads() {
    let played = alone_with_its_clients().play();
    assert!(played.answered(900, 1000) > 10, "they were at work");
    // Allow 2 ms for replies to commands that committed before the partition.
    assert_eq!(played.answered(1002, 2500), 0, "nobody holds what it takes in now");
    let lost = played.lines("Quorum { present: false }")[0].0;
    assert!((1100..1250).contains(&lost), "and it says so: {lost}");
    assert_eq!(played.leads().len(), 2, "the others have one of their own");
    assert!(played.answered(2500, 4000) > 50, "whom the clients find when they can");
}

#[test]
fn planted_commit_alone_and_no_check_quorum_are_detected() {
    let noticed = |rule| alone_with_its_clients().without(rule).noticed();
    assert_eq!(noticed(Mutant::CommitAlone), Some("committed_on_a_quorum"));
    assert_eq!(noticed(Mutant::NoCheckQuorum), Some("check_quorum"));
}

#[test]
fn priorities_1_1_0_elect_somebody_whoever_dies() {
    for priorities in [[1, 1, 0], [1, 0, 1], [0, 1, 1]] {
        for dies in 0..3 {
            let script = Script::of(3).priorities(&priorities);
            let played = script.on(1000, Fault::Crash, (dies, dies), 1000).play();
            let leads = played.leads();
            assert!(leads.iter().all(|(_, node)| priorities[*node] > 0), "{leads:?}");
            let led = leads[0].1 == dies;
            assert_eq!(leads.len(), 1 + usize::from(led), "{priorities:?}, {dies} dies: {leads:?}");
            if led {
                assert!(leads[1].0 < 1000 + OUTAGE_MS, "{priorities:?}, {dies} dies: {leads:?}");
            }
            assert!(played.answered(1000 + OUTAGE_MS, 2000) > 30, "{priorities:?}, {dies} dies");
        }
    }
}

/// Node 1, which has the highest priority, was leader once and is now a follower. It campaigns again
/// while cut off, and the votes of its earlier election are replayed to it.
fn old_votes(rule: Option<Mutant>) -> Result<Played, Violation> {
    let mut script = Script::of(3).priorities(&[1, 3, 1]);
    script.plan.mutant = rule;
    let script = script.on(800, Fault::Isolate, (1, 1), 300).at(1400, Fault::Crash, 0, 300);
    let script = script.on(2000, Fault::Isolate, (1, 1), 300).at(2700, Fault::Crash, 0, 900);
    let mut stage = script.stage();
    stage.until(1950)?;
    assert!(stage.serves(1));
    let control_datagrams = stage.world.faults.captured[1].control_datagrams();
    let is_vote = |bytes: &Rc<[u8]>| {
        let datagram = Envelope::decode(bytes, GROUP).map(|(datagram, _)| datagram.message);
        matches!(datagram, Ok(Message::Vote { granted: true, standing: VoterStatus::Clean, .. }))
    };
    let votes: Vec<_> = control_datagrams.into_iter().filter(is_vote).collect();
    assert!(!votes.is_empty(), "by these it was elected");
    stage.until(2690)?;
    let before = stage.seen(1).fence;
    stage.until_so(|stage| stage.seen(1).fence > before)?;
    let (fault, lasts_ns) = (Fault::ControlCut, 200 * MS);
    let alone = Strike { fault, aimed: false, node: 1, other: 1, sides: 0, lasts_ns };
    stage.world.strike(&alone);
    for _ in 0..8 {
        for bytes in &votes {
            let bytes = Rc::clone(bytes);
            stage.world.schedule(stage.world.now, Event::Control { to: 1, bytes });
        }
        stage.until(stage.now_ms() + 10)?;
        assert!(!stage.serves(1), "nobody voted for it in this term");
    }
    stage.end()
}

#[test]
fn votes_of_an_older_election_never_count_in_a_newer_one() {
    let played = old_votes(None).unwrap();
    assert_eq!(played.leads().len(), 5, "{:?}", played.leads());
}

#[test]
fn planted_count_old_votes_is_detected() {
    let broken = old_votes(Some(Mutant::CountOldVotes)).map(drop).unwrap_err();
    assert_eq!(broken.checker, "elected");
}
