//! The simulator itself: it repeats, it finds nothing where nothing is wrong, and it hits what it is meant to hit.

use super::*;
use crate::types::Nanos;

#[test]
fn a_seed_plays_the_same_run_again() {
    let short = (0..4).map(|seed| Plan::draw_short(seed, None));
    for plan in short.chain([Plan::draw(0, None)]) {
        let (first, second) = (run(&plan, false), run(&plan, true));
        assert_eq!(first.trace_hash, second.trace_hash);
        assert_eq!((first.events, first.commands), (second.events, second.commands));
    }
}

/// The only node that may lead has lost its memory, and the two that have the log may not lead: it takes their log over, and
/// stands by all votes.
#[test]
fn seed_1011_the_log_of_nodes_that_never_lead_is_taken_over_by_the_one_that_may() {
    let outcome = run(&Plan::draw(1011, None), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
    assert!(outcome.coverage.of("leader-sync") > 0);
}

/// A file rotted on one node when all others had let go what it held: nobody gave the bytes, and it stayed damaged for ever.
#[test]
fn seed_120_what_all_others_have_let_go_keeps_nobody_damaged() {
    let outcome = run(&Plan::draw(120, None), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
}

/// A quiet world of three voters and two observers, and what became of it with the observers `far` away.
fn with_observers(far: (u64, u64)) -> Outcome {
    let ordinary = |plan: &Plan| plan.stories.is_empty() && plan.chaos_ns < 20 * Nanos::SECOND;
    let plan = (0..100).map(|seed| Plan::draw(seed, Some(5))).find(ordinary);
    let mut plan = plan.expect("half of them are");
    plan.observers = vec![false, false, false, true, true];
    plan.only(&[]);
    (plan.look_ns, plan.segment_bytes, plan.window_bytes) = (0, 256 * 1024, 256 * 1024);
    plan.command_bytes_max = 64;
    plan.priorities = vec![1; 5];
    plan.far = far;
    (plan.loss, plan.duplicate, plan.corrupt, plan.detour) = (0, 0, 0, (0, 1));
    (plan.delay_ns, plan.sync_ns, plan.think_ns) =
        ((50_000, 50_000), 100_000, 3 * Nanos::MILLISECOND);
    (plan.chaos_ns, plan.fault_gap_ns) = (5 * Nanos::SECOND, 1_000 * Nanos::SECOND);
    run(&plan, false)
}

/// Also g100_.
#[test]
fn two_observers_behind_80_ms_and_1_per_cent_loss_slow_nobody_and_stay_close() {
    let near = with_observers((0, 0));
    let far = with_observers((80 * Nanos::MILLISECOND, 10_000));
    for outcome in [&near, &far] {
        assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
        assert!(outcome.coverage.of("observer-follows") > 0);
        assert!(outcome.pace.answers > 1000, "{outcome:?}");
    }
    // Clients wait as long as without the distance, to within a tenth, at the mean and at the worst.
    let mean = |outcome: &Outcome| outcome.pace.waited_ns / outcome.pace.answers;
    assert!(mean(&far) <= mean(&near) * 11 / 10, "{} and {} ns", mean(&far), mean(&near));
    assert!(far.pace.longest_wait_ns <= near.pace.longest_wait_ns * 11 / 10 + Nanos::MILLISECOND);
    // One way, and for what was lost one more there and back: never as long as three of those.
    let way = 80 * Nanos::MILLISECOND;
    assert!(near.pace.observer_lag_ns < way / 2, "{}", near.pace.observer_lag_ns);
    assert!(
        far.pace.observer_lag_ns >= way && far.pace.observer_lag_ns < 7 * way,
        "{}",
        far.pace.observer_lag_ns
    );
}

/// A follower took more from the files of its leader than the leader's stream had sent: what it said of itself was held for a
/// lie, and the stream stood still.
#[test]
fn seed_1000088_who_caught_up_beyond_what_was_streamed_is_believed() {
    let plan = Plan { retention_bytes: 0, ..Plan::draw(1_000_088, None) };
    let outcome = run(&plan, false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
    assert!(outcome.coverage.of("caught-up") > 0);
}

/// A piece ended inside the padding of a segment: its frame needs no body, so that the log ended above the bytes that had come.
#[test]
fn seed_1000119_a_piece_that_ends_inside_padding_is_taken() {
    let outcome = run(&Plan::draw(1_000_119, None), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
}

/// A node that was behind asked three others first that were cut off, and waited as long for each as for one that is slow: the
/// quorum that needed it waited too.
#[test]
fn seed_7002233_sources_that_are_gone_cost_little() {
    let outcome = run(&Plan::draw(7_002_233, None), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
    assert!(outcome.coverage.of("caught-up") > 0);
}

/// A core was told to lead, or of another durability, and of a fence in one turn: it appended the one, and then was fenced. The
/// checker took that for growth after the fence.
#[test]
fn seeds_212_and_77129_what_is_appended_before_a_fence_in_the_same_step_is_no_growth() {
    for seed in [212, 77_129] {
        let outcome = run(&Plan::draw(seed, None), false);
        assert!(outcome.violation.is_none(), "{seed}: {:?}", outcome.violation);
    }
}

/// A node that had left lacked what the others committed since, and rightly: the checker asked all nodes for it.
#[test]
fn seeds_208_and_234_who_has_left_need_not_hold_what_came_since() {
    for seed in [208, 234] {
        let outcome = run(&Plan::draw(seed, None), false);
        assert!(outcome.violation.is_none(), "{seed}: {:?}", outcome.violation);
        assert!(outcome.coverage.of("member-removed") > 0);
    }
}

/// What a wiped node had been told at the founding came once more: it took all others for blank, and stood in a generation of
/// its own.
#[test]
fn seed_140_opinions_of_the_founding_that_come_again_make_nobody_stand() {
    let outcome = run(&Plan::draw(140, None), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
    assert!(outcome.coverage.of("replay") > 0);
}

/// The power of a node failed 1.4 ms after it had been counted into the quorum that is healed first: it had been struck in the
/// last moment of the chaos.
#[test]
fn seed_5000841_who_is_about_to_lose_its_power_is_not_counted_into_the_healed_quorum() {
    let outcome = run(&Plan::draw(5_000_841, None), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
    assert!(outcome.coverage.of("power-loss") > 0);
}

/// The last frame that was durable rotted before a seal said that it was, and then the power failed.
#[test]
fn seed_5000523_rot_that_looks_torn_leaves_a_node_that_says_it_may_have_forgotten() {
    let outcome = run(&Plan::draw(5_000_523, None), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
    assert!(outcome.coverage.of("rot") > 0);
}

/// A node that was behind stood before padding whose term start it did not have, and counted it as committed.
#[test]
fn seed_7001092_padding_joins_with_the_term_start_behind_it() {
    let outcome = run(&Plan::draw(7_001_092, None), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
}

/// It had given up its role to take a log over, and its leader, which it still had, did not know.
#[test]
fn seed_123_one_that_took_over_a_log_for_nothing_follows_again() {
    // Since heartbeats are fewer, seed 123 shows it no more; in the world of seed 3 a log is taken over.
    let outcomes = [123, 3].map(|seed| run(&Plan::draw(seed, None), false));
    for outcome in &outcomes {
        assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
    }
    assert!(outcomes[1].coverage.of("pull") > 0);
}

/// A node was started anew, and a word of its earlier life came late: the leader held it for a follower, and never called it.
#[test]
fn seed_1000476_a_late_word_of_an_earlier_life_does_not_keep_a_node_out() {
    let outcome = run(&Plan::draw(1_000_476, None), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
}

/// A node with the higher priority heard its leader late: control saw a restarted node ahead of it, and took over that one's log
/// when its core had long acknowledged more.
#[test]
fn seed_20002832_what_was_acknowledged_since_the_canvass_is_not_cut() {
    let outcome = run(&Plan::draw(20_002_832, None), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
}

/// The log rotted below the one snapshot that a node had been given: it was thrown away for that, and no other could be taken.
#[test]
fn seed_20000048_a_snapshot_outlasts_damage_to_the_log_below_it() {
    let outcome = run(&Plan::draw(20_000_048, None), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
}

/// A sync that was to fail had not come yet when the faults ended: a node of the quorum that was healed failed 6 ms later.
#[test]
fn seed_20005578_no_sync_fails_when_the_faults_are_over() {
    let outcome = run(&Plan::draw(20_005_578, None), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
}

/// Votes for term 7 came when term 8 had committed: whoever leads late in an older term need not have that.
#[test]
fn seed_20021687_a_leader_that_is_elected_late_lacks_only_what_newer_terms_committed() {
    let outcome = run(&Plan::draw(20_021_687, None), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
}

/// A leader without a quorum turned two commands away, and logged the three behind them before its term was open: refused when
/// they were applied, they were held for logged when they came again, and their client waited for ever.
#[test]
fn seed_20025396_what_was_logged_too_early_is_taken_when_it_comes_again() {
    let outcome = run(&Plan::draw(20_025_396, None), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
}

/// A node that had not heard of term 5 followed the leader of term 4, and cut what it had of term 3 for it. The others had
/// committed that in term 5, without it. The checker took that for a loss.
#[test]
fn short_seed_3036_who_follows_an_older_leader_may_cut_what_a_newer_one_committed_without_it() {
    let (think_ns, heartbeat_ns) = (3 * Nanos::MILLISECOND, 10 * Nanos::MILLISECOND);
    let plan = Plan { think_ns, heartbeat_ns, ..Plan::draw_short(3036, None) };
    let outcome = run(&plan, false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
    assert!(outcome.coverage.of("cut") > 0);
}

/// All followers stood where the leader's memory of earlier terms ended, and took nothing from each other for ever.
#[test]
fn short_seeds_1000144_and_1002680_who_gets_nothing_of_the_others_asks_the_leader() {
    for seed in [1_000_144, 1_002_680] {
        let outcome = run(&Plan::draw_short(seed, None), false);
        assert!(outcome.violation.is_none(), "{seed}: {:?}", outcome.violation);
    }
}

/// One of two was about to go on alone when its disk was full: what it opened stood in its memory, and its next start found it.
#[test]
fn seed_908_of_two_a_generation_that_a_full_disk_held_up_is_opened_by_the_next_start() {
    let outcome = run(&Plan::draw(908, Some(2)), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
    assert!(outcome.coverage.of("went-on-alone") > 0);
}

/// A leader was about to take a node off the list when another one took over, and gave a third no vote. The only one that could
/// be elected needed the vote of the first, on whose list it was not: nobody told it whether it would get it.
#[test]
fn short_seed_1797808450851_two_lists_that_are_not_committed_leave_a_way_on() {
    let outcome = run(&Plan::draw_short(1_797_808_450_851, None), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
    assert!(outcome.coverage.of("member-removed") > 0, "{:?}", outcome.coverage);
}

/// The leader's state had rotted, unseen, and it found out while it ended the group: the others had the last entry and ended, or
/// all but one did. Who is left waits for them, and a person ends it.
#[test]
fn short_seeds_1797900001759_and_1797910002280_a_leader_halts_while_it_ends_the_group() {
    for seed in [1_797_900_001_759, 1_797_910_002_280] {
        let outcome = run(&Plan::draw_short(seed, None), false);
        assert!(outcome.violation.is_none(), "{seed}: {:?}", outcome.violation);
        assert!(outcome.coverage.of("group-stopped") > 0);
    }
}

/// A location was taken off the log in the moment in which the leader's control took charge of it.
#[test]
fn short_seed_1797900010570_a_location_is_removed_while_its_leader_takes_charge() {
    let outcome = run(&Plan::draw_short(1_797_900_010_570, None), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
    assert!(outcome.coverage.of("location-taken") > 0);
}

/// A node lost its disk twice within a millisecond, and what it had said before committed an entry then.
#[test]
fn short_seed_1797821736388_what_was_held_before_a_disk_was_lost_twice_counts() {
    let plan = Plan { loses_quorum: true, ..Plan::draw_short(1_797_821_736_388, None) };
    let outcome = run(&plan, false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
}

/// A node that had been removed led once more, without a quorum. Its timers wait for ever, and the group's do not.
#[test]
fn short_seed_500002494_a_node_that_was_removed_holds_nobody_up() {
    let plan = Plan { loses_quorum: true, ..Plan::draw_short(500_002_494, None) };
    let outcome = run(&plan, false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
}

/// All founded a group, and one of them had been started anew when the core of its leader was told so.
#[test]
fn short_seed_500003310_who_votes_without_state_and_then_has_some_founded_the_group() {
    let plan = Plan { loses_quorum: true, ..Plan::draw_short(500_003_310, None) };
    let outcome = run(&plan, false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
}

/// A hand-over had failed, for which all had kept their votes. Their leader took them for gone, and did nothing for the group any
/// more; but its core led on, and so nobody else was elected. A node that was started again belonged to nobody for ever.
#[test]
fn short_seed_600003206_who_keeps_a_vote_for_a_hand_over_that_fails_has_not_left() {
    let outcome = run(&Plan::draw_short(600_003_206, None), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
}

/// The leader heard of a newer term while it ended the group, and stood again. The others had ended by then.
#[test]
fn short_seed_600022960_a_leader_leads_to_the_end_of_its_group() {
    let outcome = run(&Plan::draw_short(600_022_960, None), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
    assert!(outcome.coverage.of("group-stopped") > 0);
}

/// Of two, one had gone on alone. The other heard its stream before its call, and kept its own log for ever.
#[test]
fn short_seed_900065990_a_log_is_not_kept_for_a_call_that_came_late() {
    let outcome = run(&Plan::draw_short(900_065_990, None), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
    assert!(outcome.coverage.of("cut") > 0);
}

/// A node cut its log, acknowledged an entry behind the cut from memory, and halted. The seal of the cut rotted.
#[test]
fn short_seed_800017854_a_cut_is_not_done_twice() {
    let outcome = run(&Plan::draw_short(800_017_854, None), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
    assert!(outcome.coverage.of("cut") > 0);
}

/// The most recent log was a provisional node's, which left it to the two others. The better of those went by a list without
/// the third, so it needed the vote of the first.
#[test]
fn short_seed_1000047887_a_provisional_node_stands_where_the_clean_ones_cannot_win() {
    holds(1_000_047_887);
}

/// The world's own mistake: it let one copy of a node state rot when a power loss had torn the other.
#[test]
fn short_seed_1000170359_one_copy_of_a_node_state_stays_good() {
    holds(1_000_170_359);
}

/// The checker's own mistake: a node had stood in a term, lost its disk, and was admitted again below that term.
#[test]
fn short_seed_1000183153_a_vote_counts_in_a_term_that_a_lost_disk_had_stood_in() {
    holds(1_000_183_153);
}

/// The world's own mistake: it took for undisturbed the end of a group from which a node was still cut off.
#[test]
fn short_seed_1000242739_a_node_in_a_newer_term_misses_the_end_of_its_group() {
    holds(1_000_242_739);
}

/// The checker's own mistake: a founder was admitted between giving its vote and saying it again.
#[test]
fn short_seed_1000439489_a_vote_is_worth_what_its_node_is_when_it_is_said() {
    holds(1_000_439_489);
}

/// Who went on alone started again, and called the other before it knew the agreement as committed: that one kept its log.
#[test]
fn short_seed_1000753504_an_agreement_that_is_known_late_is_told_all_the_same() {
    holds(1_000_753_504);
}

/// Nobody may lead then, and nobody did; the checker took the group for a new one.
#[test]
fn short_seed_1000915637_the_one_voter_that_was_left_is_wiped_and_a_person_is_needed() {
    holds(1_000_915_637);
}

/// Control had waited for its disk through five changes of members, and did not take them any more once it was to stop.
#[test]
fn short_seed_1000938594_a_node_stops_although_member_lists_wait() {
    holds(1_000_938_594);
}

/// The checker's own mistake: it waited for the repair of a node when all others had been removed.
#[test]
fn seed_6000007481_the_last_member_of_a_group_is_repaired_by_nobody() {
    let outcome = run(&Plan::draw(6_000_007_481, None), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
    assert!(outcome.coverage.of("member-removed") > 1);
}

fn holds(short_seed: u64) {
    let outcome = run(&Plan::draw_short(short_seed, None), false);
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
}
