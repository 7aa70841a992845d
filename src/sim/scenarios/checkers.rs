//! Rare but legal histories that the checkers must accept.

use super::stage::Stage;
use super::{Fault, Script};
use crate::check::{Checks, Violation};
use crate::host::machine::Part;
use quorate_base::frame::controls::{GroupControl, Who};
use quorate_base::limits::SEGMENT_HEADER_BYTES;
use quorate_base::link::{ControlToCore, Durability, DurabilityLevel, HardState};
use quorate_base::types::{Generation, Leadership, Nanos, NodeId, Term};
use quorate_control::message::VoterStatus::{self, Clean, Stateless};
use quorate_journal::segment_name;
use quorate_replica::{Observation, RoleState};

const ELECTION: Leadership =
    Leadership { generation: Generation { counter: 1, random: 1 }, term: Term(4) };

fn next_term(leadership: Leadership) -> Leadership {
    Leadership { term: Term(leadership.term.0 + 1), ..leadership }
}

fn vote(leadership: Leadership, candidate: usize) -> HardState {
    HardState {
        leadership,
        vote: Some(NodeId(candidate as u16)),
        may_ack_memory: false,
        admitted: false,
        founding: false,
        readmitted: None,
        copies: false,
        ahead: true,
    }
}

/// Records the durable votes for node 0 of three, then `more`. Returns the checker that objects when node 0 leads.
fn failing_checker(
    votes: &[(usize, VoterStatus)],
    more: impl FnOnce(&mut Checks),
) -> Option<&'static str> {
    let mut stage = Script::of(3).stage();
    stage.world.start(0).unwrap();
    let mut checks = Checks::new(&stage.world.plan);
    for &(node, standing) in votes {
        checks.promised(node, &vote(ELECTION, 0), standing).unwrap();
    }
    more(&mut checks);
    let doing = RoleState::Leads { quorum: true, open: false };
    let leads = Observation { fence: ELECTION, doing, ..stage.seen(0) };
    let process = stage.process(0);
    let checked = checks.core_stepped(Nanos(0), 0, &process.core, &leads, &process.shared);
    checked.err().map(|violation| violation.checker)
}

fn admit(checks: &mut Checks, node: usize, standing: VoterStatus) {
    checks.promised(node, &HardState { admitted: true, ..vote(ELECTION, 0) }, standing).unwrap();
}

#[test]
fn bootstrap_vote_counts_after_the_voter_has_gained_state() {
    let blank = [(0, Stateless), (1, Stateless), (2, Stateless)];
    assert_eq!(failing_checker(&blank, |checks| admit(checks, 1, Clean)), None);
    assert_eq!(
        failing_checker(&[(0, Stateless), (1, Clean), (2, Stateless)], |_| {}),
        Some("elected")
    );
}

#[test]
fn vote_counts_in_a_term_in_which_a_lost_disk_had_voted() {
    for (votes_again, expected) in [(true, None), (false, Some("elected"))] {
        let found = failing_checker(&[(0, Clean)], |checks| {
            checks.promised(1, &vote(ELECTION, 1), Clean).unwrap();
            checks.wiped(1);
            if votes_again {
                checks.promised(1, &vote(ELECTION, 0), Clean).unwrap();
            }
        });
        assert_eq!(found, expected);
    }
}

#[test]
fn resent_vote_counts_with_the_current_voter_status() {
    for (standing, expected) in [(Clean, None), (Stateless, Some("elected"))] {
        let found = failing_checker(&[(0, Clean)], |checks| {
            admit(checks, 1, Stateless);
            checks.votes(1, ELECTION, NodeId(0), ELECTION, standing).unwrap();
        });
        assert_eq!(found, expected);
    }
}

#[test]
fn append_and_fence_in_one_step_is_not_growth_after_the_fence() -> Result<(), Violation> {
    let mut stage = Script::of(3).serving();
    let before = stage.seen(0);
    let value =
        Durability { leader: DurabilityLevel::Disk, follower: DurabilityLevel::Disk }.value();
    let (control, by) = (GroupControl::Durability, Who::default());
    stage.order(0, ControlToCore::Set { control, value, by });
    stage.order(0, ControlToCore::Fence(next_term(before.fence)));
    stage.world.step(0, Part::Core)?;
    let after = stage.seen(0);
    assert!(after.doing == RoleState::Idle && after.tail.position > before.tail.position);
    Ok(())
}

#[test]
fn late_leader_may_lack_what_a_newer_term_committed() -> Result<(), Violation> {
    let mut stage = Script::of(3).serving();
    stage.inject(Fault::HandOver, 1, 0);
    stage.until_so(|stage| stage.process(1).controller.election().leads())?;
    // Node 1 has won, but its core does not read the result until the others have elected another leader.
    stage.suspend(1, Part::Core, 900);
    stage.isolate(1);
    stage.until_so(|stage| matches!(stage.seen(1).doing, RoleState::Leads { .. }))?;
    let (late, current) = (stage.seen(1), stage.seen(0));
    assert!(current.fence > late.fence && current.commit.0 > late.tail.position);
    stage.end().map(drop)
}

#[test]
fn acknowledgement_in_flight_counts_after_two_disk_losses() -> Result<(), Violation> {
    let mut stage = Script::of(3).serving();
    stage.isolate(2);
    stage.run(20)?;
    stage.until_so(|stage| {
        let (leader, follower) = (stage.seen(0), stage.seen(1));
        follower.tail == leader.tail && follower.tail.position > leader.commit.0
    })?;
    let acknowledged = stage.seen(1).tail.position;
    stage.suspend(0, Part::Core, 20);
    stage.run(10)?;
    stage.world.wipe(1);
    stage.world.wipe(1);
    assert!(stage.seen(0).commit.0 < acknowledged);
    stage.until_so(|stage| stage.seen(0).commit.0 >= acknowledged)
}

/// Until the next seal is written, corruption of the last durable frame looks like a torn write.
#[test]
fn provisional_node_may_lose_a_corrupt_frame_that_looks_torn() -> Result<(), Violation> {
    let mut stage = Script::of(3).serving();
    let before = stage.seen(1).durable;
    stage.until_so(|stage| stage.seen(1).durable > before)?;
    let durable = stage.seen(1).durable.0;
    let (frame, ..) = stage.process(1).core.log().frames(before.0, durable).last().unwrap();
    let world = &mut stage.world;
    let base = frame.segment_base(world.plan.segment_bytes);
    let offset = SEGMENT_HEADER_BYTES as u64 + frame.since(base) + 8;
    world.power_off(1, 0);
    world.machines[1].disk.rot(&segment_name(base), offset, |bytes| bytes[0] ^= 1);
    world.nemesis.blank |= 1 << 1;
    world.start(1)?;
    assert_eq!(stage.seen(1).tail.position, frame);
    stage.end().map(drop)
}

impl Stage {
    /// Makes `voters[0]` the leader of `leadership`. The control threads must be suspended.
    fn elect(&mut self, leadership: Leadership, voters: [usize; 3]) -> Result<(), Violation> {
        for node in voters {
            self.order(node, ControlToCore::Fence(leadership));
            self.world.checks.promised(node, &vote(leadership, voters[0]), Clean)?;
        }
        self.order(voters[0], ControlToCore::Lead(leadership));
        self.until_so(|stage| stage.seen(voters[0]).tail.term == leadership.term)
    }

    fn follow(&mut self, node: usize, leadership: Leadership, leader: u16) {
        self.order(node, ControlToCore::Fence(leadership));
        self.order(node, ControlToCore::Follow { leadership, leader: NodeId(leader) });
    }

    /// Replaces any partition by one that separates the nodes in the bit set `side`, and all clients, from the rest.
    fn repartition(&mut self, side: u64) {
        self.world.paths.heal();
        self.inject(Fault::Partition, 0, side | 0xFF << 32);
    }
}

#[test]
fn follower_of_a_stale_leader_may_truncate_what_a_newer_term_committed() -> Result<(), Violation> {
    let mut stage = Script::of(5).serving();
    (0..5).for_each(|node| stage.suspend(node, Part::Control, 10_000));
    let older = next_term(stage.seen(0).fence);
    let newest = next_term(older);
    // Only nodes 0 and 1 receive the next entries.
    stage.repartition(0b00011);
    stage.run(40)?;
    let entry = stage.seen(1).tail;
    assert!(entry.position > stage.seen(4).tail.position);
    stage.elect(older, [4, 2, 3])?;
    stage.repartition(0b01101);
    stage.elect(newest, [0, 2, 3])?;
    stage.follow(2, newest, 0);
    stage.follow(3, newest, 0);
    stage.until_so(|stage| stage.seen(0).commit.0 > entry.position)?;
    stage.follow(1, older, 4);
    stage.until_so(|stage| stage.seen(1).tail.term == older.term)
}
