//! Adversarial schedules aimed at this protocol's own safety rules, each with and without its planted bug.

use core::cell::Cell;
use std::rc::Rc;

use zerocopy::IntoBytes;

use super::rules::busy;
use super::stage::Stage;
use super::{Fault, MS, Played, Script};
use crate::check::Violation;
use crate::host::machine::{GROUP, Part};
use crate::world::Event;
use quorate_base::mutants::Mutant;
use quorate_base::types::{Leadership, NodeId, Term};
use quorate_control::message::{Envelope, Message};

/// Node 0 leads, and only node 1 receives its last entries. Node 0 crashes and node 2 is elected. Node 1
/// learns of the new term, but gets none of its log for a while. With `few`, neither does node 3.
fn old_bytes(few: bool, rule: Option<Mutant>) -> Stage {
    let mut script = busy(Script::of(5));
    (script.plan.mutant, script.plan.command_bytes_max) = (rule, 200);
    let script = script.part_off(1000, 0b00011, true, 400).part_off(1005, 0, true, 395);
    let script = script.on(1120, Fault::Crash, (0, 0), 1500);
    let script = script.on(1390, Fault::Lag, (2, 1), 410);
    if few { script.on(1390, Fault::Lag, (2, 3), 410).stage() } else { script.stage() }
}

fn old_tail_counts(rule: Option<Mutant>) -> Result<Played, Violation> {
    let mut stage = old_bytes(true, rule);
    stage.until(1380)?;
    let (old, before) = (stage.seen(1), stage.seen(2));
    assert!(stage.serves(2) && old.tail.position > before.tail.position, "{old:?} {before:?}");
    stage.until(1530)?;
    let (leader, follower) = (stage.seen(2), stage.seen(1));
    assert_eq!(follower.fence, leader.fence, "it has heard of the term");
    assert_eq!(follower.tail, old.tail, "and has its old bytes still");
    assert!(leader.tail.position > old.tail.position, "over the same positions");
    assert_eq!(leader.commit, before.commit, "two of five have that");
    stage.end()
}

#[test]
fn divergent_follower_tail_commits_nothing_and_is_truncated() {
    let played = old_tail_counts(None).unwrap();
    assert_eq!(played.answered(1402, 1530), 0);
    assert!(played.answered(1800, 3000) > 50);
    let cut = played.lines("node 1: Event(Cut {");
    assert!(!cut.is_empty(), "as it enters the term");
}

#[test]
fn planted_acknowledge_unmatched_is_detected() {
    let broken = old_tail_counts(Some(Mutant::AcknowledgeUnmatched)).map(drop).unwrap_err();
    assert_eq!(broken.checker, "committed_on_a_quorum");
}

/// Node 1 receives the commit position before it has found the divergence point.
fn old_bytes_are_applied(rule: Option<Mutant>) -> Result<Played, Violation> {
    let mut stage = old_bytes(false, rule);
    stage.until(1780)?;
    let (old, leader) = (stage.seen(1), stage.seen(2));
    assert!(leader.commit.0 > old.commit.0 && leader.fence == old.fence, "{old:?} {leader:?}");
    for bytes in stage.world.faults.captured[4].data_of(2) {
        stage.arrives(2, 1, &bytes);
    }
    stage.until(1790)?;
    let now = stage.seen(1);
    if rule.is_none() {
        assert_eq!((now.commit, now.applied, now.tail), (old.commit, old.applied, old.tail));
    }
    stage.end()
}

#[test]
fn old_bytes_are_not_applied_when_the_commit_position_is_heard() {
    assert!(old_bytes_are_applied(None).unwrap().answered(1800, 3000) > 50);
}

#[test]
fn planted_commit_unmatched_is_detected() {
    let broken = old_bytes_are_applied(Some(Mutant::CommitUnmatched)).map(drop).unwrap_err();
    assert_eq!(broken.checker, "committed_changed");
}

/// A three-node cluster with its own generation, whose leader crashes at 1 s.
fn history(seed: u64, rule: Option<Mutant>) -> Stage {
    let mut script = busy(Script::of(3));
    (script.plan.seed, script.plan.mutant) = (seed, rule);
    script.plan.chaos_ns = 2600 * MS;
    script.on(1000, Fault::Crash, (0, 0), 1000).stage()
}

/// Delivers another cluster's recent traffic to this one, during and after its election. Both have the
/// same addresses, node ids and terms.
fn another_history(seeds: (u64, u64), rule: Option<Mutant>) -> Result<Played, Violation> {
    let (mut here, mut there) = (history(seeds.0, rule), history(seeds.1, None));
    there.until(1100)?;
    here.until(1100)?;
    assert_ne!(here.seen(1).fence.generation, there.seen(1).fence.generation);
    for round in 1..=12 {
        // The other cluster runs slightly ahead, so its votes exist when this one asks for votes.
        there.until(1130 + 30 * round)?;
        here.until(1100 + 30 * round)?;
        for node in 0..3 {
            let said = &there.world.faults.captured[node];
            for (from, bytes) in said.datagrams() {
                here.arrives(from, node, &bytes);
            }
            for bytes in said.control_datagrams() {
                here.world.schedule(here.world.now, Event::Control { to: node, bytes });
            }
        }
    }
    if rule.is_none() {
        assert_eq!(here.seen(1).fence.term, there.seen(1).fence.term, "equal terms");
    }
    here.end()
}

#[test]
fn two_generations_never_mix_datagrams_votes_or_acknowledgements_even_at_equal_terms() {
    let played = another_history((1, 2), None).unwrap();
    assert_eq!(played.leads().len(), 2, "one died: {:?}", played.leads());
    assert!(played.answered(1500, 2500) > 50);
    assert!(!played.lines("Generation { theirs").is_empty(), "and it is told");
}

#[test]
fn planted_mix_generations_is_detected() {
    let broken = |seeds| another_history(seeds, Some(Mutant::MixGenerations)).map(drop).err();
    let by = [(1, 2), (2, 1)].into_iter().find_map(broken).map(|broken| broken.checker);
    assert!(by.is_some());
}

/// Node 0 syncs the log of node 2. A leader of a newer term announces itself while the data is still
/// queued for node 0's stalled core.
fn late_chunk(rule: Option<Mutant>) -> Result<(Stage, u64), Violation> {
    let mut script = busy(Script::of(3)).priorities(&[1, 2, 0]);
    script.plan.mutant = rule;
    let script = script.on(1000, Fault::Lag, (1, 0), 400).on(1100, Fault::Isolate, (1, 1), 800);
    let mut stage = script.stage();
    stage.until(1100)?;
    stage.until_so(|stage| !stage.process(0).control_link.to_lane.is_empty())?;
    let before = stage.seen(0);
    let (core, until) = (Part::Core as usize, stage.world.now.plus(5 * MS));
    stage.world.machines[0].paused_until[core] = until;
    let leadership = Leadership { term: Term(before.fence.term.0 + 9), ..before.fence };
    let call = Message::Lead { founder: None, covers: false };
    let call = Envelope { from: NodeId(1), leadership, message: call };
    let heard = stage.world.faults.captured[0].control_datagrams();
    let (_, constants) =
        heard.iter().rev().find_map(|bytes| Envelope::decode(bytes, GROUP).ok()).unwrap();
    let bytes: Rc<[u8]> = call.encode(GROUP, &constants).as_bytes().into();
    stage.world.schedule(stage.world.now, Event::Control { to: 0, bytes });
    let most = Cell::new(before.tail.position);
    stage.until_so(|stage| {
        let seen = stage.seen(0);
        most.set(most.get().max(seen.tail.position));
        seen.fence == leadership
    })?;
    stage.until(stage.now_ms() + 2)?;
    Ok((stage, most.get().since(before.tail.position)))
}

#[test]
fn a_catch_up_chunk_that_comes_after_the_fence_is_refused() {
    let (stage, grown) = late_chunk(None).unwrap();
    assert_eq!(grown, 0, "what was with the core is dropped");
    let played = stage.end().unwrap();
    let fenced = played.lines("node 0: Fenced {");
    assert!(!fenced.is_empty() && played.answered(2200, 4000) > 50);
}

#[test]
fn planted_late_chunk_is_detected() {
    let broken = late_chunk(Some(Mutant::LateChunk)).map(drop).unwrap_err();
    assert_eq!(broken.checker, "fence");
}

/// Pauses the leader's process at 1 s for 600 ms. Commands keep arriving in its sockets.
fn asleep(rule: Option<Mutant>) -> Result<Played, Violation> {
    let mut script = busy(Script::of(3)).on(1000, Fault::Pause, (0, 0), 600);
    if rule.is_some() {
        // Isolate it as well, because a message from the next leader would also end its leadership.
        script = script.on(1050, Fault::Isolate, (0, 0), 700);
    }
    script.plan.mutant = rule;
    let mut stage = script.stage();
    stage.until(1500)?;
    // Old datagrams from a follower are waiting in its socket too.
    for bytes in stage.world.faults.captured[0].data_of(1) {
        stage.arrives(1, 0, &bytes);
    }
    stage.until(1598)?;
    let asleep = stage.seen(0);
    let next = stage.seen(1).fence;
    assert!(next > asleep.fence, "another leads");
    stage.until(1900)?;
    let log = stage.process(0).core.log();
    let own = log.latest_at_or_below(asleep.fence).expect("it led");
    assert_eq!(own.leadership, asleep.fence);
    assert!(own.end <= asleep.tail.position, "nothing that it took in after waking is in its term");
    let leaders = stage.process(1).core.log();
    let end = leaders.latest_at_or_below(asleep.fence).expect("it has that term").end;
    let (own, theirs) = (log.predecessor_at(own.end.min(end)), leaders.predecessor_at(end));
    assert_eq!(own, theirs, "what it has of it is in the new leader's log");
    assert_eq!(stage.seen(0).fence, next);
    stage.end()
}

#[test]
fn resumed_leader_appends_nothing_in_its_old_term() {
    let played = asleep(None).unwrap();
    assert_eq!(played.leads().len(), 2);
    assert!(played.answered(1300, 3000) > 100);
}

#[test]
fn planted_no_check_quorum_is_detected_after_a_pause() {
    let broken = asleep(Some(Mutant::NoCheckQuorum)).map(drop).unwrap_err();
    assert_eq!(broken.checker, "check_quorum");
}

/// A leader is partitioned off with the clients, and restarts during the partition.
fn ex_leader_starts_again() -> Script {
    let script = busy(Script::of(3)).part_off(1000, 0b001, true, 700);
    script.on(1100, Fault::Crash, (0, 0), 300)
}

#[test]
fn restarted_ex_leader_truncates_its_uncommitted_tail_and_follows() {
    let played = ex_leader_starts_again().play();
    let cut = played.lines("node 0: Event(Cut {");
    assert_eq!(cut.len(), 1, "{cut:?}");
    assert!(cut[0].0 >= 1700 && !cut[0].1.contains("entries: 0,"), "{cut:?}");
    assert_eq!(played.leads().len(), 2);
    // No operator is needed: the last phase waits until all logs are equal.
    assert!(played.answered(1800, 4000) > 100);
}

#[test]
fn planted_cut_unsaved_and_cut_untold_are_detected() {
    for rule in [Mutant::CutUnsaved, Mutant::CutUntold] {
        assert_eq!(ex_leader_starts_again().without(rule).noticed(), Some("cut_kept"), "{rule:?}");
    }
}
