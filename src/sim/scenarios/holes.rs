//! Weaknesses known from another system: stale acknowledgements, slow failover and duplicate commands.

use super::rules::busy;
use super::{Fault, MS, Played, Script};
use crate::check::Violation;
use quorate_base::mutants::Mutant;

/// The outage after a leader crash must be shorter than this: 2.5 leader timeouts.
const OUTAGE_MS: u64 = 375;

/// Node 0 leads and only node 1 hears it. Another node leads. Then node 0 leads again, only node 2
/// hears it, and node 1's acknowledgements from the first term are replayed.
fn said_in_an_older_term(rule: Option<Mutant>) -> Result<Played, Violation> {
    let mut script = busy(Script::of(5));
    (script.plan.mutant, script.plan.command_bytes_max) = (rule, 1000);
    let script = script.part_off(1000, 0b00011, true, 240);
    // From then on the clients reach no node, until node 0 leads again.
    let script = script.part_off(1010, 0, true, 310).on(1300, Fault::HandOver, (0, 0), 0);
    let mut stage = script.part_off(1320, 0b00101, true, 300).stage();
    stage.until(1100)?;
    let old = stage.seen(0);
    assert!(old.commit.0 < old.tail.position, "two of five have it");
    let said = stage.world.faults.captured[0].data_of(1);
    stage.until(1320)?;
    stage.until_so(|stage| stage.seen(0).tail.position > old.tail.position)?;
    let now = stage.seen(0);
    assert!(stage.serves(0) && now.fence.term > old.fence.term, "it leads again");
    let (old, new) = (old.tail.position, now.tail.position);
    assert!(now.commit.0 < old && old < new, "{now:?}: over the positions of {old}");
    for bytes in &said {
        stage.arrives(1, 0, bytes);
    }
    stage.until(stage.now_ms() + 10)?;
    assert_eq!(stage.seen(0).commit, now.commit, "that was of another term");
    stage.end()
}

#[test]
fn positions_of_members_in_an_older_term_do_not_count_towards_commit() {
    assert!(said_in_an_older_term(None).unwrap().answered(2100, 4000) > 50);
}

#[test]
fn planted_count_old_acks_is_detected() {
    let broken = said_in_an_older_term(Some(Mutant::CountOldAcks)).map(drop).unwrap_err();
    assert_eq!(broken.checker, "committed_on_a_quorum");
}

#[test]
fn the_winner_of_an_election_does_not_wait_for_the_dead_member() {
    for nodes in [3, 5] {
        // The largest minority crashes.
        let dead = nodes / 2;
        let script = |dead| {
            (0..dead)
                .fold(Script::of(nodes), |s, node| s.on(1000, Fault::Crash, (node, node), 1500))
        };
        let (one, played) = (script(1).play(), script(dead).play());
        let led_after = |played: &Played| played.leads()[1].0 - 1000;
        let (one, most) = (led_after(&one), led_after(&played));
        assert!(most < OUTAGE_MS, "{nodes} nodes, {dead} dead: {most} ms");
        // Further dead nodes add almost no delay.
        assert!(most <= one + 40, "{nodes} nodes: {one} ms with one dead, {most} ms with {dead}");
        assert!(played.answered(1000 + OUTAGE_MS, 2500) > 100, "{nodes} nodes");
    }
}

/// Four leaders crash in turn, with many commands in flight.
fn leaders_gone() -> Script {
    let mut script = busy(Script::of(3));
    (script.plan.think_ns, script.plan.commands) = (MS / 4, 20_000);
    (0..4).fold(script, |script, turn| script.at(800 + 700 * turn, Fault::Crash, 0, 300))
}

/// Whether a command takes effect just before its leader's crash depends on the seed.
fn leaders_gone_by_seed() -> impl Iterator<Item = Script> {
    (0..8).map(|offset| {
        let mut script = leaders_gone();
        script.plan.seed += offset;
        script
    })
}

#[test]
fn a_client_whose_leader_is_gone_reconnects_and_its_unanswered_commands_are_applied_once() {
    let played = leaders_gone_by_seed()
        .map(Script::play)
        .find(|played| played.outcome.coverage.of("duplicate-answered") > 0);
    let played = played.expect("some had taken effect already");
    assert_eq!(played.leads().len(), 5);
    assert_eq!(played.outcome.coverage.of("session-lost"), 0);
    for turn in 0..4 {
        let dies = 800 + 700 * turn;
        for client in 0..3 {
            assert!(
                played.replies_received(client, dies + OUTAGE_MS, dies + 700) > 5,
                "client {client}"
            );
        }
    }
    played.assert_in_order();
}

#[test]
fn planted_apply_twice_and_log_twice_are_detected() {
    // The bug also logs the command twice, and in some runs that is noticed first.
    for (bug, checker) in
        [(Mutant::ApplyTwice, "applied_twice"), (Mutant::LogTwice, "logged_twice")]
    {
        assert!(
            leaders_gone_by_seed().any(|script| script.without(bug).noticed() == Some(checker)),
            "{checker}"
        );
    }
}

/// The longest gap between two replies that overlaps `from..to` (ms), in microseconds.
fn longest_pause(played: &Played, from: u64, to: u64) -> u64 {
    let micros = |line: &String| -> Option<u64> {
        let (seconds, micros) = line.split_whitespace().next()?.split_once('.')?;
        Some(seconds.parse::<u64>().ok()? * 1_000_000 + micros.parse::<u64>().ok()?)
    };
    let reported = played.outcome.lines.iter().filter(|line| line.contains("reported: Placed"));
    let times: Vec<_> = reported.filter_map(micros).collect();
    let pauses = times.windows(2).filter(|pair| pair[1] > from * 1000 && pair[0] < to * 1000);
    pauses.map(|pair| pair[1] - pair[0]).max().expect("there are answers")
}

/// Busy clients and fast disks.
fn eager() -> Script {
    let mut script = busy(Script::of(3));
    (script.plan.think_ns, script.plan.sync_ns) = (MS / 4, MS / 10);
    script.plan.commands = 10_000;
    script
}

#[test]
fn a_planned_hand_over_is_at_least_50_times_shorter_than_a_crash() {
    let (planned, crashes) = ([603, 803, 1003], [1400, 1800, 2200]);
    let script = planned.iter().fold(eager(), |script, &at| script.at(at, Fault::HandOver, 1, 0));
    let script = crashes.iter().fold(script, |script, &at| script.at(at, Fault::Crash, 0, 200));
    let played = script.play();
    assert_eq!(played.leads().len(), 7);
    let median = |turns: [u64; 3]| {
        let mut pauses = turns.map(|at| longest_pause(&played, at, at + 300));
        pauses.sort_unstable();
        pauses[1]
    };
    let (planned, crash) = (median(planned), median(crashes));
    assert!(planned * 50 <= crash, "{planned} and {crash} us");
}
