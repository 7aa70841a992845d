//! Cores that must follow a newer generation, which started from a shorter log than theirs.

use super::local_reads::{ask, reader};
use super::transfer::behind;
use super::{Faults, World, address, leadership};
use quorate_base::frame::Kind;
use quorate_base::frame::members::{ListedMember, MemberList, MemberRole, Solo};
use quorate_base::link::{ControlToCore, CoreEvent, CoreToControl, MatchReply, Purpose};
use quorate_base::types::{Chain, Generation, Leadership, NodeId, Position, Term, Timestamp};
use quorate_client::{ReadConsistency, ReadOutcome};
use quorate_machine::service::Rejection;

/// The first leadership of a generation that a forced recovery opened.
fn newer() -> Leadership {
    let Generation { counter, random } = leadership(1).generation;
    Leadership { generation: Generation { counter: counter + 1, random }, term: Term(9) }
}

impl World {
    /// Node 1 opens a new generation, and node 0 is told to follow it.
    fn open_generation(&mut self) {
        let leadership = newer();
        self.cut_off(&[2]);
        for node in &self.nodes[..2] {
            node.order(ControlToCore::Fence(leadership));
        }
        self.nodes[1].order(ControlToCore::Lead(leadership));
        self.nodes[0].order(ControlToCore::Follow { leadership, leader: NodeId(1) });
    }

    fn keeps(&self, node: usize) -> Option<CoreEvent> {
        self.nodes[node].facts.iter().find_map(|notice| match notice {
            CoreToControl::Event(event @ CoreEvent::KeepsLog { .. }) => Some(*event),
            _ => None,
        })
    }
}

/// Node 0 leads, and has entries that nobody else has.
fn alone() -> World {
    let mut world = World::new(3, Faults { loss: 0, duplicate: 0, reorder_ns: 0 }, 1);
    assert_eq!(world.elect(1, &[0, 1, 2]), 0);
    assert!(world.run(20_000, |world| world.all_applied() && world.tail(0).sequence.0 > 0));
    world.append_at(0, 5, 500);
    assert!(world.run(20_000, |world| world.all_applied() && world.tail(0).sequence.0 > 5));
    world.cut_off(&[1, 2]);
    world.append_at(0, 3, 100);
    world
}

#[test]
fn committed_entries_are_not_truncated_for_a_newer_generation() {
    let mut world = behind();
    let (tail, common) = (world.tail(0), world.tail(1));
    let committed = world.nodes[0].core.commit.0;
    assert!(committed > common.position);
    world.open_generation();
    assert!(world.run(20_000, |world| world.keeps(0).is_some()));
    let (position, sequence, bound) = (common.position, common.sequence, committed);
    assert_eq!(world.keeps(0), Some(CoreEvent::KeepsLog { position, sequence, bound }));
    world.run(2000, |_| false);
    assert_eq!((world.tail(0), world.cuts(0)), (tail, 0));
}

#[test]
fn uncommitted_entries_are_truncated_for_a_newer_generation() {
    let mut world = alone();
    world.open_generation();
    assert!(world.run(20_000, |world| world.tail(0) == world.tail(1)));
    assert_eq!((world.keeps(0), world.cuts(0)), (None, 1));
}

#[test]
fn node_with_an_unknown_commit_position_keeps_its_whole_log() {
    let mut world = alone();
    let tail = world.tail(0);
    // As after a crash and restart.
    world.nodes[0].core.as_follower.unsure_to = tail.position;
    world.open_generation();
    assert!(world.run(20_000, |world| world.keeps(0).is_some()));
    assert_eq!((world.tail(0), world.cuts(0)), (tail, 0));
}

#[test]
fn log_is_matched_again_when_the_solo_announcement_arrives_after_the_stream() {
    let mut world = World::new(2, Faults::default(), 1);
    world.lead(1);
    let member = |node| {
        let at = address(node);
        ListedMember::new(NodeId(node), MemberRole::Voter, 1, &format!("node-{node}"))
            .at(at, at, at)
    };
    let list = MemberList::of([member(0), member(1).agreed(Solo::May)]).unwrap();
    assert_eq!(list.pact().map(|primary| primary.alone), Some(NodeId(1)));
    assert!(world.run(20_000, |world| world.all_applied() && world.tail(0).sequence.0 > 0));
    let (core, time) = (&mut world.nodes[0].core, Timestamp(world.now.0));
    core.log.append(Kind::Membership, Term(1), time, &[list.payload()]).unwrap();
    core.appended();
    assert!(world.run(20_000, |world| world.all_applied()));
    world.cut_off(&[1]);
    world.append_at(0, 3, 100);
    // As after a crash: node 0 does not know how much of its log was committed.
    world.nodes[0].core.as_follower.unsure_to = world.tail(0).position;
    world.open_generation();
    assert!(world.run(20_000, |world| world.keeps(0).is_some()));
    world.nodes[0].order(ControlToCore::Covered(newer()));
    assert!(world.run(20_000, |world| world.tail(0) == world.tail(1)));
    assert_eq!(world.cuts(0), 1);
}

/// Node 0 syncs from a log of a newer generation, which diverges from its own below the hot log.
fn parts_below_memory(chain: impl Fn(Chain) -> Chain) -> World {
    let mut world = behind();
    let own = world.tail(1); // node 0 has more, and knows that it is committed
    let (number, last, purpose) = (3, newer(), Purpose::LeaderSync);
    world.nodes[0].order(ControlToCore::Fence(last));
    world.nodes[0].order(ControlToCore::TakeOver { number, last, purpose });
    let reply = MatchReply::AgreedFiled { own, chain: chain(own.chain) };
    world.nodes[0].order(ControlToCore::MatchReply { number, reply, end: Position(u64::MAX) });
    world.run(100, |_| false);
    world
}

#[test]
fn log_that_diverges_below_the_hot_log_is_kept() {
    let world = parts_below_memory(|chain| chain);
    let (at, bound) = (world.tail(1), world.nodes[0].core.commit.0);
    let (position, sequence) = (at.position, at.sequence);
    assert_eq!(world.keeps(0), Some(CoreEvent::KeepsLog { position, sequence, bound }));
    let world = parts_below_memory(|chain| Chain(chain.0 ^ 1));
    let diverged =
        |f: &CoreToControl| matches!(f, CoreToControl::Event(CoreEvent::Diverged { .. }));
    assert!(world.keeps(0).is_none() && world.nodes[0].facts.iter().any(diverged));
}

#[test]
fn a_diverged_node_refuses_queries_until_it_enters_a_term() {
    let kept = parts_below_memory(|chain| chain);
    let contradicted = parts_below_memory(|chain| Chain(chain.0 ^ 1));
    for mut world in [kept, contradicted] {
        world.cut_off(&[]);
        let mut reader = reader(&world);
        let (outcome, _, reply) = ask(&mut world, &mut reader, 0, ReadConsistency::default());
        assert_eq!(outcome, ReadOutcome::Rejected { code: Rejection::DIVERGED.0 });
        assert!(reply.is_empty());
        world.nodes[0].order(ControlToCore::Lead(newer()));
        assert_eq!(
            ask(&mut world, &mut reader, 0, ReadConsistency::default()).0,
            ReadOutcome::Answered
        );
    }
}
