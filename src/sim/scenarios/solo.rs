//! Two-node clusters in which node 0 is the designated primary.

use super::{Fault, Script};
use crate::check::Violation;

fn pair() -> Script {
    let mut script = Script::of(2);
    script.plan.solo = true;
    script
}

#[test]
fn designated_primary_restarts_alone_and_leads() {
    let script = pair().on(1000, Fault::Crash, (1, 1), 2800);
    let played = script.on(1000, Fault::Crash, (0, 0), 300).play();
    assert_eq!(played.outcome.coverage.of("went-on-alone"), 1);
    assert_eq!(played.answered(1010, 2400), 0, "it waits for the other one");
    assert!(played.answered(2700, 3700) > 20);
}

#[test]
fn designated_primary_continues_alone_until_its_peer_returns() {
    let mut script = pair();
    (script.plan.chaos_ns, script.plan.commands) = (8 * super::Nanos::SECOND, 900);
    let script = script.on(1000, Fault::Crash, (1, 1), 3000).on(6500, Fault::Crash, (1, 1), 700);
    let played = script.play();
    assert_eq!(played.outcome.coverage.of("went-on-alone"), 1);
    // Clients that have been refused for this long back off for up to half a second.
    assert!(played.answered(2600, 4000) > 10, "alone");
    assert!(played.answered(4000, 6500) > 100, "nobody notices that the other one is back");
    assert_eq!(played.answered(6700, 7200), 0, "and it is needed again");
}

#[test]
fn undesignated_node_never_continues_alone() {
    let played = pair().on(1000, Fault::Crash, (0, 0), 2500).play();
    assert_eq!(played.answered(1010, 3500), 0);
    assert_eq!(played.outcome.coverage.of("went-on-alone"), 0);
}

#[test]
fn only_the_designated_primary_leads_in_a_partition() {
    let played = pair().part_off(1000, 0b10, false, 2500).play();
    assert_eq!(played.outcome.coverage.of("went-on-alone"), 1);
    let leads = played.leads();
    let parted = leads.iter().filter(|(at, _)| (1000..3500).contains(at));
    assert!(parted.clone().count() > 0 && parted.clone().all(|(_, node)| *node == 0), "{leads:?}");
    assert!(played.answered(2600, 3500) > 10);
}

#[test]
fn returning_peer_truncates_its_unreplicated_tail_without_an_operator() {
    let mut script = pair().priorities(&[1, 2]);
    (script.plan.think_ns, script.plan.commands) = (2 * super::MS, 2000);
    // Node 1 leads, and its last entries are not replicated.
    let script = script.part_off(960, 0b10, true, 200).on(1000, Fault::Crash, (1, 1), 2000);
    let played = script.play();
    assert_eq!(played.outcome.coverage.of("went-on-alone"), 1);
    let cut = played.lines("node 1: Event(Cut {");
    assert!(cut.len() == 1 && cut[0].0 > 3000, "{cut:?}");
    assert!(played.lines("KeepsLog").is_empty(), "it had agreed to it");
}

#[test]
fn generation_delayed_by_a_full_disk_is_opened_by_the_next_start() -> Result<(), Violation> {
    let mut stage = pair().on(1000, Fault::Crash, (1, 1), 2800).stage();
    stage.until(1900)?;
    stage.until_so(|stage| stage.world.machines[0].process.is_none())?;
    let world = &mut stage.world;
    world.machines[0].disk.set_space(Some(0));
    world.start(0)?;
    assert!(world.machines[0].process.is_none(), "the full disk did not prevent the start");
    world.machines[0].disk.set_space(None);
    assert_eq!(stage.end()?.outcome.coverage.of("went-on-alone"), 1);
    Ok(())
}
