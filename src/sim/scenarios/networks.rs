//! Networks without multicast or with a small MTU, at the default timeouts.

use super::{Fault, Played, Script};
use crate::world::odd_network::{Multicast, OddNetwork};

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
