//! Networks without multicast or with a small MTU, at the default timeouts.

use super::{Fault, MS, Played, Script};
use crate::check::Violation;
use crate::host::machine::Part;
use crate::world::odd_network::{Multicast, OddNetwork};
use crate::world::paths::Traffic;

fn on(multicast: [Multicast; 3], mtu: [usize; 3]) -> Script {
    let mut script = Script::of(3);
    let network = OddNetwork { multicast: multicast.into(), mtu: mtu.into() };
    (script.plan.multicast, script.plan.odd_network) = (false, Some(network));
    (script.plan.command_bytes_max, script.plan.commands) = (3_000, 150);
    script.plan.think_ns *= 3;
    script
}

/// The run has the drops that it is about, and one leader from start to end.
fn assert_undisturbed(played: &Played, drops: &str) {
    assert!(played.outcome.coverage.of(drops) > 0);
    assert_eq!(played.leads().len(), 1, "{:?}", played.leads());
}

#[test]
fn a_group_without_multicast_keeps_its_leader() {
    let played = on([Multicast::Never; 3], [usize::MAX; 3]).play();
    assert_undisturbed(&played, "multicast-not-delivered");
    assert!(played.answered(0, 1_000) > 0);
}

#[test]
fn multicast_that_stops_for_all_members_causes_no_election() {
    let played = on([Multicast::Intermittent; 3], [usize::MAX; 3]).play();
    assert_undisturbed(&played, "multicast-not-delivered");
    assert!(played.answered(1_700, 2_900) > 0);
}

#[test]
fn a_small_mtu_on_every_path_causes_no_election() {
    for mtu in [1_372, 600] {
        assert_undisturbed(&on([Multicast::Always; 3], [mtu; 3]).play(), "too-large-for-path");
    }
}

#[test]
fn a_new_leader_finds_out_about_the_paths_again() {
    let multicast = [Multicast::Always, Multicast::Always, Multicast::Never];
    let played =
        on(multicast, [usize::MAX, usize::MAX, 1_372]).at(1_000, Fault::Crash, 0, 1_500).play();
    assert!(played.answered(1_600, 2_400) > 0);
}

#[test]
fn a_small_mtu_is_found_for_a_member_that_has_lost_its_log() {
    // Single small commands fit the path; the repairs for a whole log do not.
    let mut script = on([Multicast::Always; 3], [usize::MAX, usize::MAX, 1_372]);
    (script.plan.command_bytes_max, script.plan.in_flight) = (16, 1);
    assert_undisturbed(&script.at(1_500, Fault::Wipe, 2, 5).play(), "too-large-for-path");
}

#[test]
fn member_with_many_gaps_asks_for_them_over_a_small_mtu() -> Result<(), Violation> {
    let mut script = on([Multicast::Always; 3], [usize::MAX, usize::MAX, 600]);
    script.plan.command_bytes_max = 16;
    script.plan.think_ns = 10 * MS;
    script.plan.commands = 400;
    let mut stage = script.serving();
    // Every second command is too large for the path, and the leader cannot learn that yet.
    stage.world.paths.cut(2, 0, Traffic::Data, true);
    stage.world.plan.command_bytes_max = 1_000;
    stage.run(700)?;
    // After this pause, the requests for all gaps are due at once.
    stage.suspend(2, Part::Core, 120);
    stage.run(200)?;
    let goal = stage.seen(0).tail.position;
    assert!(stage.seen(2).tail.position.plus(50_000) < goal);
    stage.world.paths.heal();
    stage.run(1_000)?;
    assert!(stage.seen(2).tail.position >= goal, "{:?}", stage.seen(2));
    Ok(())
}

#[test]
fn a_distant_member_finds_a_small_mtu_although_its_gaps_leave_the_memory() -> Result<(), Violation>
{
    let mut script = on([Multicast::Never; 3], [usize::MAX, usize::MAX, 600]);
    let plan = &mut script.plan;
    plan.observers[2] = true;
    plan.far = (80 * MS, 0);
    // The memory holds about a second of this load, which is less than ten round trips.
    plan.set_up_small_memory();
    plan.clients = 1;
    plan.command_bytes_max = 1_600;
    plan.think_ns = 10 * MS;
    plan.commands = u64::MAX / 2;
    plan.chaos_ns = 60_000 * MS;
    let mut stage = script.stage();
    stage.until(15_000)?;
    let catch_ups = stage.world.coverage.of("caught-up");
    assert!(catch_ups > 0, "the path was known before the first gap left the memory");
    let goal = stage.seen(0).tail.position;
    stage.run(5_000)?;
    assert_eq!(stage.world.coverage.of("caught-up"), catch_ups, "the stream does not arrive");
    assert!(stage.seen(2).tail.position > goal, "{:?}", stage.seen(2));
    Ok(())
}
