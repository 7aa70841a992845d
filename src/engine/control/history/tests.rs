//! The simulator's model of histories checks the rule. These tests check what carries it.

use core::net::SocketAddr;

use zerocopy::IntoBytes;

use super::meetings::{Meetings, Sign};
use super::stance::{Cue, Stance};
use super::statement::Statement;
use crate::election::{Permit, Right};
use crate::forced_recovery::precedence::Nodes;
use crate::output::Record;
use quorate_base::frame::history::{Compared, Findings, Seen, Summary};
use quorate_base::generations::{Holding, Rivalry, Wait};
use quorate_base::types::{
    Generation, GroupId, Leadership, Nanos, NodeId, Position, Sequence, Timestamp,
};

fn generation(counter: u32) -> Generation {
    Generation { counter, random: 7 }
}

fn wait(counter: u32, end: u64, contests: bool) -> Wait {
    Wait {
        own: Leadership { generation: generation(2), ..Leadership::default() },
        leader: NodeId(0),
        theirs: Holding { generation: generation(counter), end: Position(end), entry: Sequence(0) },
        rivalry: Some(Rivalry { contests, seen: Seen::default() }),
    }
}

/// Its plan is at `first + 4`, and its last command at `first + 7`.
fn summary(first: u64) -> Summary {
    let mut words = first + 1..;
    Summary::from_words(|| words.next().unwrap())
}

#[test]
fn only_the_leader_of_an_earlier_empty_history_ends_the_wait() {
    for (counter, end, speaker, ends) in
        [(1, 0, 0, true), (1, 64, 0, false), (3, 0, 0, false), (1, 0, 1, false)]
    {
        let mut stance = Stance::new(Some(wait(counter, end, false)));
        stance.handle(&Cue::Member(NodeId(speaker)));
        assert_eq!(stance.wait().is_none(), ends);
    }
}

#[test]
fn node_that_has_yielded_stores_that_and_never_contests_again() {
    let mut stance = Stance::new(Some(wait(1, 64, true)));
    assert!(stance.contests() && stance.record(Nanos(1)).is_none());
    for (counter, contests) in [(3, false), (4, true)] {
        stance.handle(&Cue::Wait { wait: wait(counter, 64, contests), until: Nanos(5) });
    }
    let Some(Record::Wait(Some(stored))) = stance.record(Nanos(2)) else { panic!("not stored") };
    assert!(!stored.contests() && stored.seen().generations().eq([1, 3, 4].map(generation)));
    assert_eq!(stance.handle(&Cue::Time(Nanos(u64::MAX))).right, Right::Follow);
    assert_eq!(stance.handle(&Cue::Follows(Nanos(4))).right, Right::Follow);
    assert_eq!(stance.handle(&Cue::Follows(Nanos(5))).right, Right::Campaign);
}

#[test]
fn ended_history_keeps_its_wait_until_the_highest_successor_is_entered() {
    let mut stance = Stance::new(Some(wait(1, 64, false)));
    let successor = generation(4);
    stance.handle(&Cue::End(successor));
    assert_eq!(stance.handle(&Cue::End(generation(3))), Permit { right: Right::Follow, successor });
    assert!(stance.record(Nanos(1)).is_none());
    let entered = Leadership { generation: successor, ..Leadership::default() };
    assert_eq!(stance.handle(&Cue::Promised(entered)).right, Right::Campaign);
    assert!(matches!(stance.record(Nanos(2)), Some(Record::Wait(None))));
}

#[test]
fn statement_crosses_the_wire() {
    let full = Statement {
        log: summary(0),
        entry: Sequence(20),
        end: Position(21),
        about: 22,
        findings: Findings { shared: 23, given_up_until: Some(Timestamp(24)), is_named: true },
        leader: Some(NodeId(0)),
        voters: Nodes(0x8001),
        outvoted: Nodes(6),
        counts: true,
        doubts_plan: true,
        counts_all_commands: true,
        ..Statement::default()
    };
    for statement in [full, Statement { recalls: true, ..Statement::default() }] {
        let wire = statement.encode(GroupId(1), NodeId(3));
        assert_eq!(Statement::decode(wire.as_bytes(), GroupId(1)), Some((NodeId(3), statement)));
        assert_eq!(Statement::decode(wire.as_bytes(), GroupId(2)), None);
    }
}

#[test]
fn discard_needs_a_statement_that_gives_up_the_last_command_of_the_stopped_log() {
    let peer = (NodeId(1), SocketAddr::from(([127, 0, 0, 1], 1)));
    let own = Statement::of_stopped_node(&summary(0));
    let key = own.log.key();
    for (about, until, has_stopped, discards) in
        [(key, 7, true, true), (key, 6, true, false), (key, 7, false, false), (1, 7, true, false)]
    {
        let findings = Findings { given_up_until: Some(Timestamp(until)), ..Findings::default() };
        let theirs = Statement { log: summary(100), about, findings, recalls: true, ..own };
        let mut meetings = Meetings::new(10 * Nanos::SECOND);
        let sign = Sign { is_compatible: true, has_leader: true, lacks_facts: None };
        meetings.meet(Nanos(0), peer, Some(sign));
        meetings.hear_rival(Nanos(0), peer, &theirs);
        assert!(meetings.tick(Nanos(0)).is_some());
        assert!(meetings.tick(Nanos(Nanos::SECOND)).is_none(), "the core has not answered");
        let question = meetings.on_answer(&Compared::Facts(own.log, own.findings)).unwrap();
        meetings.conclude(&question, &own, has_stopped);
        assert_eq!(meetings.may_discard_for(peer.0, theirs.log.generation), discards);
    }
}

#[test]
fn commands_from_before_an_upgrade_are_counted_unless_both_logs_have_them() {
    let upgraded = Statement { log: summary(0), entry: Sequence(2015), ..Statement::default() };
    let number = upgraded.log.last.id.number;
    assert_eq!(upgraded.commands_after(0), 2015);
    assert_eq!(upgraded.commands_after(1), number - 1);
    assert_eq!(Statement { counts_all_commands: true, ..upgraded }.commands_after(0), number);
}
