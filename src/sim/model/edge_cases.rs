//! Who is in charge of a location: a bounded search of schedules, which may stop before it is complete.

use super::edge::{Bounds, DOUBLE, Flaw, Location};
use super::explore::{Found, explore, long};
use quorate_handoff::{ClusterRules, Profile, Side};

const REFUSED: &str = "an edge that is in charge is refused";

/// The states that a search must check unless it finishes first. Nearly all long searches finish.
fn states_max() -> usize {
    if long() { 20_000_000 } else { 40_000 }
}

const NONE: Bounds =
    Bounds { breaks: 0, elections: 0, restarts: 0, losses: 0, requests: 0, pauses: 0 };
const RULES: ClusterRules =
    ClusterRules { failover: true, neither: Side::Edge, profile: Profile::Seed };
/// By default the master takes over, and devices have a guard.
const SEED: Location =
    Location { rules: RULES, guarded: true, flaw: None, bounds: Bounds { breaks: 2, ..NONE } };

/// No rule breaks in the first `states_max()` states, or in any state if there are fewer.
fn holds(name: &str, location: &Location) {
    match explore(location, states_max()) {
        found @ Found::Broken { .. } => panic!("{name}: {found:#?}"),
        found => println!("{name}: {found:?}"),
    }
}

/// What the machines rely on is not so, and that is missed.
fn breaks(flaw: Flaw, location: &Location, expected: &[&str]) {
    match explore(&Location { flaw: Some(flaw), ..*location }, states_max()) {
        Found::Broken { rule, schedule, states } => {
            println!("{flaw:?}: {rule}, in {} steps, {states} states", schedule.len());
            assert!(expected.contains(&rule), "{rule}: {schedule:#?}");
        }
        found => panic!("{flaw:?}: the search found no violation: {found:?}"),
    }
}

#[test]
fn a_link_that_breaks_twice() {
    holds("with a guard", &SEED);
    holds("without one", &Location { guarded: false, ..SEED });
    holds("an edge that acts alone only in its own epoch", &profile(Profile::Sticky, SEED));
}

fn profile(profile: Profile, location: Location) -> Location {
    Location { rules: ClusterRules { profile, ..location.rules }, ..location }
}

#[test]
fn a_strict_edge_stops_before_the_group_takes_over() {
    let strict = profile(Profile::Strict(60), SEED);
    holds("strict", &strict);
    holds("strict, without a guard", &Location { guarded: false, ..strict });
    let of = |bounds| Location { bounds, ..strict };
    holds("strict, two starts", &of(Bounds { breaks: 1, restarts: 2, ..NONE }));
    holds("strict, two elections", &of(Bounds { breaks: 1, elections: 2, ..NONE }));
    holds("strict, wishes", &of(Bounds { breaks: 1, requests: 2, ..NONE }));
}

#[test]
fn an_edge_that_the_master_never_replaces() {
    let rules = ClusterRules { failover: false, neither: Side::Master, ..RULES };
    holds("no failover", &Location { rules, ..SEED });
}

#[test]
fn windows_and_operators() {
    let bounds = Bounds { breaks: 1, requests: 2, ..NONE };
    holds("wishes", &Location { bounds, ..SEED });
}

#[test]
fn an_edge_that_starts_again_at_any_step() {
    let bounds = Bounds { breaks: 1, restarts: 2, ..NONE };
    holds("two starts", &Location { bounds, ..SEED });
}

#[test]
fn an_edge_that_has_lost_what_it_had_written_down() {
    let bounds = Bounds { breaks: 1, restarts: 1, losses: 1, ..NONE };
    holds("a loss", &Location { bounds, ..SEED });
}

#[test]
fn a_leader_that_is_replaced_at_any_step() {
    let bounds = Bounds { breaks: 1, elections: 2, ..NONE };
    holds("two elections", &Location { bounds, ..SEED });
}

#[test]
fn guards_speak_for_an_edge_that_is_silent_also_when_it_only_stood_still() {
    let bounds = Bounds { breaks: 2, pauses: 1, ..NONE };
    holds("a pause", &Location { bounds, ..SEED });
}

#[test]
fn off_modules_that_have_not_stopped_when_they_say_so() {
    let bounds = Bounds { requests: 1, ..NONE };
    let location = Location { bounds, ..SEED };
    breaks(Flaw::StopsLate, &location, &[REFUSED, "two in charge, and nothing had failed"]);
}

#[test]
fn off_a_disk_that_forgets() {
    let bounds = Bounds { breaks: 1, restarts: 1, ..NONE };
    let location = Location { bounds, ..SEED };
    breaks(Flaw::DiskForgets, &location, &[REFUSED]);
}

#[test]
fn off_a_time_out_that_is_too_short() {
    breaks(Flaw::TimeoutShort, &SEED, &[REFUSED]);
    breaks(Flaw::TimeoutShort, &profile(Profile::Strict(60), SEED), &[REFUSED, DOUBLE]);
}
