//! Scripted edge scenarios: one location, and faults at given times. The checkers run after every step.

use super::nemesis::Fault;
use super::plan::{EdgeFlaw, EdgePlan};
use super::run_edges;
use super::world::EdgeWorld;
use quorate_base::types::Nanos;
use quorate_handoff::{
    Assignment, Claim, Epoch, LeaderReport, LocationRequest, Profile, Side, Site, SiteInput,
    SiteOutput, Situation, Token, next_life,
};

const MS: u64 = Nanos::MILLISECOND;
const UP: [bool; 2] = [true; 2];
const DOWN: [bool; 2] = [false; 2];

/// A run whose faults the test injects.
struct Stage(EdgeWorld);

impl Stage {
    /// A run in which the edge has owned the location for a few seconds.
    fn with(change: impl FnOnce(&mut EdgePlan)) -> Self {
        let mut plan = EdgePlan::calm();
        change(&mut plan);
        let mut stage = Self(EdgeWorld::new(&plan, true));
        stage.wait(5_000);
        assert_eq!(stage.acts(), (Some(Claim::Granted), None), "{}", stage.text());
        stage
    }

    fn new() -> Self {
        Self::with(|_| {})
    }

    /// A run in which the edge has died and the cluster has taken over.
    fn taken() -> Self {
        let mut stage = Self::new();
        stage.strike(Fault::EdgeDies { site: 0, power: true });
        stage.wait(22_000);
        assert_eq!(stage.acts(), (None, Some(Claim::Failover)), "{}", stage.text());
        stage
    }

    fn wait(&mut self, ms: u64) {
        let end = self.0.now.plus(ms * MS);
        self.0.run_to(end);
        assert_eq!(self.0.violation, None, "{}", self.text());
    }

    fn strike(&mut self, fault: Fault) {
        self.0.strike(fault);
        self.0.check();
    }

    /// Starts the edge on a host whose wall clock shows `clock_s` seconds.
    fn start_by_clock(&mut self, clock_s: u64) {
        let place = &mut self.0.sites[0];
        place.starts = (next_life(place.starts << 32, clock_s, 0) >> 32) - 1;
        self.strike(Fault::EdgeStarts(0));
    }

    fn text(&self) -> String {
        format!("at {:?}:\n{}", self.0.now, self.0.trace.text())
    }

    fn edge(&self) -> Option<Token> {
        self.0.sites[0].acts()
    }

    fn group(&self) -> Option<Token> {
        self.0.nodes[self.0.leader].modules.get(&0)?.acts()
    }

    /// The claims with which the edge and the cluster are acting.
    fn acts(&self) -> (Option<Claim>, Option<Claim>) {
        let claim = |token: Option<Token>| token.map(|token| token.claim);
        (claim(self.edge()), claim(self.group()))
    }

    /// Runs until the claims equal `what`. Returns the elapsed time, ms.
    fn until(&mut self, what: (Option<Claim>, Option<Claim>), at_most_ms: u64) -> u64 {
        let begin = self.0.now;
        while self.acts() != what {
            self.wait(10);
            assert!(self.0.now.since(begin) <= at_most_ms * MS, "{what:?}: {}", self.text());
        }
        self.0.now.since(begin) / MS
    }

    fn raised(&self) -> u64 {
        self.0.sites[0].raised
    }
}

const EDGE: (Option<Claim>, Option<Claim>) = (Some(Claim::Granted), None);
const ALONE: (Option<Claim>, Option<Claim>) = (Some(Claim::Autonomous), None);
const GROUP: (Option<Claim>, Option<Claim>) = (None, Some(Claim::Granted));
const TAKEN: (Option<Claim>, Option<Claim>) = (None, Some(Claim::Failover));

#[test]
fn a_new_edge_gets_its_location_and_starts_its_modules_once() {
    let stage = Stage::new();
    assert_eq!(stage.0.sites[0].edge.as_ref().expect("it runs").modules.order, 1);
    assert_eq!(stage.edge().expect("it acts").epoch.0, 2, "one assignment behind the creation");
}

#[test]
fn a_short_break_changes_nothing() {
    let mut stage = Stage::new();
    let before = stage.edge();
    for refuses in [true, false] {
        stage.strike(Fault::Path(0, DOWN, refuses));
        stage.wait(2_500);
        stage.strike(Fault::Path(0, UP, false));
        stage.wait(8_000);
        assert_eq!(stage.edge(), before, "{}", stage.text());
    }
    assert_eq!(stage.0.sites[0].edge.as_ref().expect("it runs").modules.order, 1);
}

#[test]
fn edge_acts_alone_after_three_seconds_and_a_failed_redial() {
    for (path, refuses) in
        [(DOWN, true), (DOWN, false), ([true, false], false), ([false, true], false)]
    {
        let mut stage = Stage::new();
        stage.strike(Fault::Path(0, path, refuses));
        let took = stage.until(ALONE, 10_000);
        assert!((2_000..10_000).contains(&took), "{path:?}: {took} ms, {}", stage.text());
        assert!(!refuses || took < 3_600, "{took} ms where attempts fail at once");
    }
}

#[test]
fn the_group_takes_over_when_the_time_out_is_over_and_not_before() {
    let mut stage = Stage::new();
    stage.strike(Fault::EdgeDies { site: 0, power: true });
    let took = stage.until(TAKEN, 30_000);
    assert!((19_000..20_600).contains(&took), "{took} ms");
    let mut stage = Stage::new();
    stage.strike(Fault::EdgeDies { site: 0, power: true });
    stage.wait(18_500);
    stage.strike(Fault::EdgeStarts(0));
    stage.wait(30_000);
    assert_eq!(stage.acts(), EDGE, "it was back in time");
}

const NOBODY: (Option<Claim>, Option<Claim>) = (None, None);
const STRICT: u8 = 2;

#[test]
fn a_strict_edge_has_stopped_before_the_group_takes_over() {
    for (path, refuses) in [(DOWN, true), (DOWN, false), ([true, false], false)] {
        let mut stage = Stage::with(|plan| plan.profile = STRICT);
        stage.strike(Fault::Path(0, path, refuses));
        stage.wait(17_000);
        assert_eq!(stage.acts(), EDGE, "it goes on with what it was given: {}", stage.text());
        stage.until(NOBODY, 4_000);
        stage.wait(10_000);
        assert_eq!(stage.acts(), NOBODY, "{}", stage.text());
        stage.until(TAKEN, 10_000);
        stage.strike(Fault::Path(0, UP, false));
        stage.until(GROUP, 6_000);
        assert_eq!(stage.raised(), 0, "never both: {}", stage.text());
    }
}

#[test]
fn a_strict_edge_goes_on_when_the_link_is_back_before_its_lease_ends_and_after() {
    for cut_ms in [15_000, 25_000] {
        let mut stage = Stage::with(|plan| plan.profile = STRICT);
        let before = stage.edge();
        stage.strike(Fault::Path(0, DOWN, false));
        stage.wait(cut_ms);
        assert_eq!(stage.edge().is_some(), cut_ms < 20_000, "{}", stage.text());
        stage.strike(Fault::Path(0, UP, false));
        stage.until(EDGE, 6_000);
        assert_eq!(stage.edge(), before, "nobody else had it: {}", stage.text());
    }
}

#[test]
fn a_strict_edge_that_starts_again_without_the_group_does_nothing() {
    let mut stage = Stage::with(|plan| plan.profile = STRICT);
    stage.strike(Fault::Path(0, DOWN, false));
    stage.strike(Fault::EdgeDies { site: 0, power: true });
    stage.strike(Fault::EdgeStarts(0));
    stage.wait(30_000);
    assert_eq!(stage.acts(), NOBODY, "{}", stage.text());
    stage.until(TAKEN, 10_000);
}

#[test]
fn paused_strict_edge_that_outlives_its_lease_raises_an_incident() {
    let mut stage = Stage::with(|plan| {
        (plan.profile, plan.guards) = (STRICT, 0);
    });
    stage.strike(Fault::Path(0, DOWN, false));
    stage.strike(Fault::StandsStill(0, 60 * Nanos::SECOND));
    stage.wait(60_000);
    stage.strike(Fault::Path(0, UP, false));
    stage.wait(10_000);
    assert_eq!((stage.acts(), stage.raised()), (GROUP, 1), "{}", stage.text());
}

#[test]
fn a_sticky_edge_is_in_charge_by_itself_only_if_it_had_the_location() {
    let mut stage = Stage::with(|plan| plan.profile = 1);
    stage.strike(Fault::Path(0, DOWN, false));
    stage.until(ALONE, 10_000);
    stage.strike(Fault::Path(0, UP, false));
    stage.until(EDGE, 6_000);
    stage.strike(Fault::Want(0, LocationRequest::Give(Side::Master)));
    stage.until(GROUP, 1_000);
    stage.strike(Fault::Path(0, DOWN, false));
    stage.wait(60_000);
    assert_eq!(stage.acts(), TAKEN, "it let go of it: {}", stage.text());
}

/// The last ownership rule, with `--neither-has-control master`.
#[test]
fn cluster_gets_an_unowned_location_if_configured() {
    let plan = EdgePlan { literal: true, ..EdgePlan::calm() };
    let mut stage = Stage(EdgeWorld::new(&plan, true));
    stage.until(GROUP, 5_000);
    stage.strike(Fault::Want(0, LocationRequest::Give(Side::Edge)));
    stage.until(EDGE, 1_000);
    stage.strike(Fault::EdgeDies { site: 0, power: false });
    stage.strike(Fault::EdgeStarts(0));
    stage.until(GROUP, 5_000);
}

#[test]
fn another_profile_counts_when_both_sides_have_agreed_to_it() {
    let mut stage = Stage::new();
    let before = stage.edge().expect("it acts").epoch;
    stage.strike(Fault::Profile(0, STRICT, 10_000));
    while stage.edge().is_some_and(|token| token.epoch == before) {
        stage.wait(1);
    }
    assert_eq!(stage.acts(), EDGE, "nothing was stopped for it: {}", stage.text());
    stage.strike(Fault::Path(0, DOWN, false));
    stage.wait(5_000);
    // The edge is disconnected, so it gets no offer for this change.
    stage.strike(Fault::Profile(0, 0, 10_000));
    stage.until(NOBODY, 7_000);
    stage.wait(10_000);
    assert_eq!(stage.acts(), NOBODY, "{}", stage.text());
    stage.until(TAKEN, 10_000);
}

/// The edge has persisted an offer, but its answer is lost. Its newer epoch does not prove an overlap.
#[test]
fn an_agreement_that_never_arrived_is_no_incident() {
    let mut stage = Stage::with(|plan| plan.guards = 0);
    let before = stage.edge().expect("it acts").epoch;
    stage.strike(Fault::Path(0, [true, false], false));
    stage.strike(Fault::Profile(0, STRICT, 10_000));
    stage.wait(1_000);
    assert!(stage.edge().expect("it acts").epoch > before, "{}", stage.text());
    stage.until(NOBODY, 11_000);
    stage.until(TAKEN, 20_000);
    stage.strike(Fault::Path(0, UP, false));
    stage.until(EDGE, 8_000);
    assert_eq!(stage.raised(), 0, "never both: {}", stage.text());
}

/// The offer is in the log, but the edge never receives it and keeps its old lease.
#[test]
fn a_looser_profile_that_an_edge_has_not_heard_of_does_not_shorten_its_lease() {
    for looser in [0, 1] {
        let mut stage = Stage::with(|plan| plan.profile = STRICT);
        stage.strike(Fault::Path(0, DOWN, false));
        // The cluster does not yet know that the link is cut, and makes an offer.
        stage.strike(Fault::Profile(0, looser, 10_000));
        stage.until(NOBODY, 21_000);
        stage.wait(10_000);
        assert_eq!(stage.acts(), NOBODY, "{}", stage.text());
        stage.until(TAKEN, 10_000);
    }
}

#[test]
fn without_failover_takeover_needs_an_operator() {
    let mut stage = Stage::with(|plan| plan.failover = false);
    stage.strike(Fault::EdgeDies { site: 0, power: true });
    stage.wait(3_600_000);
    assert_eq!(stage.acts(), (None, None));
    stage.strike(Fault::Want(0, LocationRequest::Give(Side::Master)));
    stage.until(TAKEN, 1_000);
}

#[test]
fn an_edge_that_is_back_waits_for_the_window() {
    let mut stage = Stage::taken();
    stage.strike(Fault::EdgeStarts(0));
    stage.until(GROUP, 5_000);
    stage.wait(60_000);
    assert_eq!(stage.acts(), GROUP);
    stage.strike(Fault::Window(0, true));
    stage.until(EDGE, 1_000);
    assert_eq!(stage.raised(), 0, "nobody acted beside the other");
}

#[test]
fn failback_in_the_restore_window_stops_the_cluster_side_first() {
    let mut stage = Stage::taken();
    stage.strike(Fault::Window(0, true));
    stage.strike(Fault::EdgeStarts(0));
    let begin = stage.0.now;
    while stage.acts() != EDGE {
        stage.wait(1);
        assert!(stage.edge().is_none() || stage.group().is_none(), "{}", stage.text());
        assert!(stage.0.now.since(begin) < 5_000 * MS, "{}", stage.text());
    }
}

#[test]
fn without_a_restore_window_failback_needs_an_operator() {
    let mut stage = Stage::taken();
    stage.strike(Fault::EdgeStarts(0));
    stage.wait(24 * 3_600_000);
    assert_eq!(stage.acts(), GROUP);
    stage.strike(Fault::Want(0, LocationRequest::Give(Side::Edge)));
    stage.until(EDGE, 1_000);
}

#[test]
fn a_long_partition_ends_with_the_edge_in_charge_and_an_incident() {
    for (guards, reached) in [(1, true), (1, false), (0, true)] {
        let mut stage = Stage::with(|plan| plan.guards = guards);
        stage.strike(Fault::Reach(0, reached));
        stage.strike(Fault::Path(0, DOWN, false));
        stage.wait(40_000);
        // A reachable guard rejects the cluster, which shows that the edge is alive.
        let refused = guards > 0 && reached;
        let expected =
            if refused { ALONE } else { (Some(Claim::Autonomous), Some(Claim::Failover)) };
        assert_eq!(stage.acts(), expected, "{}", stage.text());
        stage.strike(Fault::Reach(0, true));
        stage.strike(Fault::Path(0, UP, false));
        stage.until(EDGE, 6_000);
        assert_eq!(stage.raised(), 1, "{}", stage.text());
        stage.strike(Fault::Want(0, LocationRequest::Seen));
        stage.wait(1_000);
        assert_eq!(stage.0.sites[0].incidents, 0, "a person has looked into it");
    }
}

#[test]
fn an_edge_that_starts_again_during_the_partition_has_a_higher_token() {
    let mut stage = Stage::new();
    stage.strike(Fault::Path(0, DOWN, false));
    stage.until(ALONE, 10_000);
    let before = stage.edge();
    stage.strike(Fault::EdgeDies { site: 0, power: true });
    stage.strike(Fault::EdgeStarts(0));
    stage.until(ALONE, 10_000);
    assert!(stage.edge() > before);
    stage.strike(Fault::Path(0, UP, false));
    stage.until(EDGE, 6_000);
}

#[test]
fn edge_with_an_empty_disk_waits_for_an_assignment() {
    let mut stage = Stage::new();
    stage.strike(Fault::DiskLost(0));
    stage.strike(Fault::Path(0, DOWN, false));
    stage.strike(Fault::EdgeStarts(0));
    stage.wait(15_000);
    assert_eq!(stage.acts(), (None, None));
    stage.strike(Fault::Path(0, UP, false));
    stage.until(EDGE, 6_000);
}

#[test]
fn new_leader_keeps_the_clusters_assignment() {
    for dies in [false, true] {
        let mut stage = Stage::taken();
        let before = stage.group().expect("it acts");
        let entries = stage.0.log.len();
        stage.strike(Fault::Election(dies));
        stage.wait(3_000);
        let after = stage.group().expect("it goes on at once");
        assert_eq!((after.epoch, after.claim), (before.epoch, before.claim), "{}", stage.text());
        assert!(after > before, "its token is the higher one");
        assert_eq!(stage.0.log.len(), entries, "nothing was taken over a second time");
    }
}

#[test]
fn a_group_that_starts_waits_for_its_edges_and_gives_way_to_one_that_comes() {
    for (comes, pinned) in [(true, false), (true, true), (false, false)] {
        let mut stage = Stage::taken();
        stage.strike(Fault::Pin(0, pinned));
        stage.wait(100);
        stage.strike(Fault::GroupStarts);
        stage.wait(4_000);
        assert!(stage.0.nodes.iter().all(|node| node.modules.is_empty()), "{}", stage.text());
        if comes {
            stage.strike(Fault::EdgeStarts(0));
            stage.until(if pinned { GROUP } else { EDGE }, 1_000);
        } else {
            assert!(stage.until(TAKEN, 3_000) >= 2_000, "{}", stage.text());
        }
        assert_eq!(stage.raised(), 0, "{}", stage.text());
    }
}

#[test]
fn a_log_from_an_old_backup_learns_from_the_edge_or_from_its_guards() {
    let mut stage = Stage::new();
    for side in [Side::Master, Side::Edge] {
        stage.strike(Fault::Want(0, LocationRequest::Give(side)));
        stage.wait(2_000);
    }
    let before = stage.edge().expect("it acts").epoch;
    stage.0.restore_backup(1);
    stage.wait(8_000);
    assert_eq!(stage.acts(), EDGE, "{}", stage.text());
    assert!(stage.edge().expect("it acts").epoch > before, "{}", stage.text());

    stage.strike(Fault::EdgeDies { site: 0, power: true });
    stage.0.restore_backup(1);
    stage.wait(80_000);
    assert_eq!(stage.acts(), TAKEN, "{}", stage.text());
    assert!(stage.group().expect("it acts").epoch > before, "nothing that a guard has seen");
}

#[test]
fn of_two_edges_with_one_name_the_older_one_ends() {
    let mut stage = Stage::new();
    let old = stage.0.sites[0].edge.take().expect("it runs");
    let old_life = old.life;
    stage.0.start_edge(0);
    stage.until(EDGE, 6_000);
    // The leader tells the older edge that it was replaced.
    assert!(stage.0.trace.text().contains("Replaced"), "{}", stage.text());
    let new = stage.0.sites[0].edge.as_ref().expect("it runs").life;
    assert!(new > old_life);
}

#[test]
fn what_a_silent_edge_does_can_be_declared_void() {
    let mut stage = Stage::new();
    stage.strike(Fault::Path(0, DOWN, false));
    stage.until(ALONE, 10_000);
    stage.strike(Fault::Want(0, LocationRequest::Void));
    stage.wait(2_000);
    assert_eq!(stage.acts(), TAKEN, "its guard has refused the edge");
    stage.strike(Fault::Path(0, UP, false));
    stage.until(GROUP, 6_000);
    assert_eq!(stage.raised(), 1);
}

/// The edge host's wall clock is a day fast at one start and a day slow at the next, or the reverse.
/// The clock is used only to order the edge's starts.
#[test]
fn wall_clocks_that_are_wrong_and_step_change_nothing() {
    const DAY: u64 = 86_400;
    for clocks in [[DAY, 3 * DAY], [3 * DAY, DAY]] {
        let mut stage = Stage::new();
        stage.strike(Fault::EdgeDies { site: 0, power: true });
        let took = stage.until(TAKEN, 30_000);
        assert!((19_000..20_600).contains(&took), "{took} ms");
        stage.start_by_clock(clocks[0]);
        stage.until(GROUP, 5_000);
        stage.wait(60_000);
        assert_eq!(stage.acts(), GROUP, "there is no window");
        stage.strike(Fault::Window(0, true));
        stage.until(EDGE, 1_000);
        stage.strike(Fault::Window(0, false));

        stage.strike(Fault::Path(0, DOWN, false));
        stage.until(ALONE, 10_000);
        let before = stage.edge();
        stage.strike(Fault::EdgeDies { site: 0, power: true });
        stage.start_by_clock(clocks[1]);
        stage.until(ALONE, 10_000);
        assert!(stage.edge() > before, "a later start has the higher token");
        stage.wait(20_000);
        stage.strike(Fault::Path(0, UP, false));
        stage.until(EDGE, 6_000);
    }
}

#[test]
fn a_later_start_is_higher_whatever_the_clock_says() {
    let far = u64::from(u32::MAX - 5) << 32;
    assert!(next_life(far, 0, u64::MAX) > far);
    assert!(next_life(0, 1_700_000_000, 0) >= 1_700_000_000 << 32);
}

/// Crashes the edge or the leader, or cuts the link, at each moment of a handoff.
#[test]
fn handoff_survives_a_fault_at_each_step() {
    for after_ms in (0..1_000).step_by(7) {
        for fault in [
            Fault::EdgeDies { site: 0, power: true },
            Fault::EdgeDies { site: 0, power: false },
            Fault::Election(true),
            Fault::Election(false),
            Fault::Path(0, DOWN, true),
        ] {
            let mut stage = Stage::taken();
            stage.strike(Fault::EdgeStarts(0));
            stage.until(GROUP, 5_000);
            stage.strike(Fault::Want(0, LocationRequest::Give(Side::Edge)));
            stage.wait(after_ms);
            stage.strike(fault);
            stage.wait(3_000);
            stage.strike(Fault::Path(0, UP, false));
            stage.strike(Fault::EdgeStarts(0));
            stage.wait(10_000);
            assert!([EDGE, GROUP].contains(&stage.acts()), "{after_ms} ms: {}", stage.text());
        }
    }
}

#[test]
fn a_hand_over_that_the_window_began_goes_on_when_it_closes() {
    let mut stage = Stage::taken();
    stage.strike(Fault::EdgeStarts(0));
    stage.until(GROUP, 5_000);
    stage.strike(Fault::Window(0, true));
    stage.wait(1);
    stage.strike(Fault::Window(0, false));
    stage.until(EDGE, 2_000);
}

#[test]
fn guards_fence_an_edge_that_acted_alone_and_died() {
    let mut stage = Stage::new();
    stage.strike(Fault::Path(0, DOWN, false));
    stage.until(ALONE, 10_000);
    let before = stage.edge().expect("it acts");
    stage.wait(2_000);
    stage.strike(Fault::EdgeDies { site: 0, power: true });
    stage.wait(60_000);
    assert_eq!(stage.acts(), TAKEN, "{}", stage.text());
    assert!(stage.group().expect("it acts").epoch > before.epoch);
    stage.strike(Fault::EdgeStarts(0));
    stage.wait(10_000);
    assert_eq!(stage.acts(), TAKEN, "the guard refuses the edge that is back");
    stage.strike(Fault::Path(0, UP, false));
    stage.until(GROUP, 6_000);
}

/// The last 200 trace lines of a seed.
fn trace_tail(seed: u64) -> String {
    let lines = run_edges(&EdgePlan::draw(seed), true).lines;
    lines[lines.len().saturating_sub(200)..].join("\n")
}

/// An edge can accept an old offer after the group has taken over again. The group waited for that only if the offer had a lease.
#[test]
fn late_acceptance_of_an_offer_is_an_incident_unless_it_had_a_lease() {
    for (profile, incident) in [(Profile::Seed, true), (Profile::Strict(20), false)] {
        let offer = Assignment { epoch: Epoch(4), owner: Side::Edge, profile };
        let mut site = Site::new(1, Some(offer.into()));
        site.handle(SiteInput::Linked);
        let greeting = core::iter::from_fn(|| site.poll()).find_map(|output| match output {
            SiteOutput::Greet(hello) => Some(hello),
            _ => None,
        });
        let group = LeaderReport {
            epoch: Epoch(3),
            master_holds: true,
            master_loads: false,
            window_open: false,
            pinned: false,
            neither: Side::Edge,
        };
        let situation = Situation { edge: greeting.unwrap(), group };
        assert_eq!(situation.is_double(offer.epoch), incident, "{profile:?}");
    }
}

/// `quorate simulate --edges` runs larger campaigns.
#[test]
fn random_runs_pass_and_are_deterministic() {
    for seed in 0..400 {
        let outcome = run_edges(&EdgePlan::draw(seed), false);
        assert_eq!(outcome.violation, None, "seed {seed}: {}", trace_tail(seed));
        if seed < 20 {
            let again = run_edges(&EdgePlan::draw(seed), true);
            assert_eq!(outcome.trace_hash, again.trace_hash, "seed {seed}");
        }
    }
}

#[test]
fn every_planted_flaw_is_detected() {
    for (flaw, name, checkers) in EdgeFlaw::ALL {
        let found = (0..2_000).find_map(|seed| {
            let plan = EdgePlan { flaw: Some(*flaw), ..EdgePlan::draw(seed) };
            run_edges(&plan, false).violation
        });
        let (_, found) = found.unwrap_or_else(|| panic!("{name}: nobody missed it"));
        assert!(checkers.contains(&found.checker), "{name}: {found:?}");
    }
}
