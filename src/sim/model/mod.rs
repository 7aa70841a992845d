//! The shipped election type, with the shipped node state and commit rule, model-checked within small bounds.
//! `holds` requires a complete search, and `holds_so_far` a fixed number of states. Disabling a rule must produce a violation.
//!
//! `cargo test-sim model:: --nocapture` prints what was explored.

mod edge;
mod edge_cases;
mod explore;
mod generations;
mod group;
mod log;
mod node_state;
mod precedence;
mod rivals;
mod small;
mod solo;
mod sync;
mod verified;

use std::time::Instant;

use explore::{Found, Model, explore, long};
use generations::Histories;
use group::{CoreRules, Group};
use node_state::Writes;
use precedence::{Flaw, Meetings, STOPPED, TWO_SERVE};
use quorate_control::election::{Mutant, Mutants};
use solo::Pair;
use sync::{Before, Sync};
use verified::Verified;

/// A complete search must finish, and a disabled rule must cause a violation, within this many states.
const STATES_MAX: usize = 2_000_000;

fn either<T>(short: T, larger: T) -> T {
    if long() { larger } else { short }
}

/// Every state within the bounds keeps every invariant.
fn holds<M: Model>(name: &str, group: &M) {
    let begin = Instant::now();
    match explore(group, either(STATES_MAX, 40_000_000)) {
        Found::Holds { states, depth } => {
            println!(
                "{name}: holds (complete search), {states} states, depth {depth}, {:?}",
                begin.elapsed()
            );
        }
        found => panic!("{name}: {found:#?}"),
    }
}

/// No invariant breaks in a fixed number of states, or in any state if there are fewer.
fn holds_so_far<M: Model>(name: &str, group: &M) {
    let begin = Instant::now();
    match explore(group, either(30_000, 10_000_000)) {
        Found::Holds { states, depth } => {
            println!(
                "{name}: holds (complete search), {states} states, depth {depth}, {:?}",
                begin.elapsed()
            );
        }
        Found::NotComplete { states, depth } => println!(
            "{name}: no violation found (partial search), {states} states, depth {depth}, {:?}",
            begin.elapsed()
        ),
        found @ Found::Broken { .. } => panic!("{name}: {found:#?}"),
    }
}

/// The rule that was taken out is missed.
fn breaks<M: Model>(name: &str, group: &M, expected: &[&str]) {
    let begin = Instant::now();
    match explore(group, STATES_MAX) {
        Found::Broken { rule, schedule, states } => {
            let steps = schedule.len();
            println!("{name}: broken in {steps} steps, {states} states, {:?}", begin.elapsed());
            assert!(expected.contains(&rule), "{rule}: {schedule:#?}");
        }
        found => panic!("{name}: the search found no violation: {found:?}"),
    }
}

fn without(mutant: Mutant, group: Group) -> Group {
    Group { mutants: Mutants::NONE.with(mutant), ..group }
}

const LACKS: &[&str] = &["a leader lacks a committed entry"];
const TWO_LEADERS: &[&str] = &["two leaders in one term"];
const ANY: &[&str] =
    &["a leader lacks a committed entry", "two leaders in one term", "two committed histories"];

#[test]
fn fence_before_vote() {
    let group = Group { entries: either(2, 3), ..Group::THREE };
    holds("elections: terms 2, log 2 (3)", &group);
}

#[test]
fn fence_before_vote_three_terms() {
    holds_so_far("elections: terms 3, log 2", &Group { terms: 3, ..Group::THREE });
}

#[test]
fn control_looks_at_positions_at_any_time() {
    holds_so_far(
        "elections: glances, terms 2, log 2",
        &Group { samples_core_status: true, ..Group::THREE },
    );
}

#[test]
fn without_its_rule_a_vote_before_the_fence() {
    let group = Group { entries: 3, ..Group::THREE };
    breaks(
        "elections, planted: vote before the fence",
        &without(Mutant::VoteBeforeFence, group),
        LACKS,
    );
}

#[test]
fn without_its_rule_a_vote_on_positions_read_before_the_fence() {
    let group = Group { samples_core_status: true, ..Group::THREE };
    breaks("elections, planted: old positions", &without(Mutant::VoteOnOldPositions, group), LACKS);
}

#[test]
fn without_its_rule_a_vote_for_an_older_log() {
    breaks("elections, planted: recency", &without(Mutant::VoteForOlderLog, Group::THREE), LACKS);
}

#[test]
fn without_its_rule_old_bytes_after_the_fence() {
    let core = CoreRules { fence: false, ..CoreRules::ALL };
    breaks("elections, planted: old bytes after the fence", &Group { core, ..Group::THREE }, LACKS);
}

#[test]
fn without_its_rule_two_votes_in_one_term() {
    breaks("elections, planted: one vote", &without(Mutant::VoteTwice, Group::THREE), TWO_LEADERS);
}

#[test]
fn without_its_rule_votes_of_another_term_count() {
    let group = Group { terms: 3, ..Group::THREE };
    breaks("elections, planted: old votes", &without(Mutant::CountOldVotes, group), TWO_LEADERS);
}

#[test]
fn votes_survive_the_end_of_a_process() {
    let group = Group { writes: true, process_crashes: 1, entries: 1, ..Group::THREE };
    holds_so_far("votes are durable, terms 2, one crash", &group);
}

#[test]
fn without_its_rule_an_answer_before_the_vote_is_durable() {
    let group = Group { writes: true, process_crashes: 1, entries: 1, ..Group::THREE };
    let group = without(Mutant::AnswerBeforeDurable, group);
    breaks("elections, planted: durable votes", &group, TWO_LEADERS);
}

#[test]
fn memory_acknowledgements_and_machine_crashes() {
    let group = Group { syncs: true, machine_crashes: 2, ..Group::THREE };
    holds_so_far("host crashes: terms 2, log 2, two crashes", &group);
}

#[test]
fn host_crashes_with_three_terms() {
    let group = Group { terms: 3, syncs: true, machine_crashes: 1, ..Group::THREE };
    holds_so_far("host crashes: terms 3, log 2, one crash", &group);
}

#[test]
fn three_terms_after_an_acknowledged_entry_was_lost() {
    let group = Group { terms: 3, syncs: true, forgotten: true, ..Group::THREE };
    holds_so_far("host crashes: one has forgotten, terms 3, log 2", &group);
}

#[test]
fn host_crashes_with_five_nodes() {
    let group = Group { nodes: 5, syncs: true, machine_crashes: 2, ..Group::THREE };
    holds_so_far("host crashes: five nodes, terms 2, log 2, two crashes", &group);
}

#[test]
fn five_nodes_after_an_acknowledged_entry_was_lost() {
    let group = Group { nodes: 5, syncs: true, forgotten: true, ..Group::THREE };
    holds_so_far("host crashes: five nodes, one has forgotten, terms 2, log 2", &group);
}

#[test]
fn without_its_rule_five_nodes_votes_of_those_who_may_have_forgotten_count() {
    let group = Group { nodes: 5, syncs: true, forgotten: true, ..Group::THREE };
    breaks(
        "host crashes, planted: votes, five nodes",
        &without(Mutant::ProvisionalVotesCount, group),
        LACKS,
    );
}

#[test]
fn without_its_rule_votes_of_those_who_may_have_forgotten_count() {
    let group = Group { syncs: true, forgotten: true, ..Group::THREE };
    breaks("host crashes, planted: votes", &without(Mutant::ProvisionalVotesCount, group), LACKS);
}

#[test]
fn after_an_acknowledged_entry_was_lost() {
    let group = Group { syncs: true, forgotten: true, ..Group::THREE };
    holds_so_far("host crashes: one has forgotten, terms 2, log 2", &group);
}

#[test]
fn without_its_rule_readmission_waits_for_nothing() {
    let core = CoreRules { readmission_waits: false, ..CoreRules::ALL };
    let group = Group { syncs: true, forgotten: true, core, ..Group::THREE };
    breaks("host crashes, planted: readmission", &group, LACKS);
}

#[test]
fn a_wiped_disk() {
    let group = Group { syncs: true, wipes: 1, ..Group::THREE };
    holds_so_far("wiped disks: terms 2, log 2, one wipe", &group);
}

#[test]
fn without_its_rule_a_node_without_state_is_a_witness() {
    let group = Group { wipes: 1, ..Group::THREE };
    breaks("wiped disks, planted: witness", &without(Mutant::StatelessIsWitness, group), LACKS);
}

#[test]
fn without_its_rule_a_node_without_state_votes_as_if_it_had_some() {
    let group = Group { wipes: 1, ..Group::THREE };
    breaks("wiped disks, planted: votes", &without(Mutant::StatelessVotesCount, group), LACKS);
}

#[test]
fn half_copied_log_begins_no_history() {
    let group = Group { half_copied: true, wipes: 1, process_crashes: 1, ..Group::THREE };
    holds("wiped disks: three new disks in turn, then one wipe and one crash", &group);
    breaks(
        "wiped disks, planted: bootstrap from a copy",
        &without(Mutant::BootstrapFromCopy, group),
        LACKS,
    );
}

#[test]
fn founding_by_every_voter() {
    let group = Group { founding: true, wipes: 1, entries: 1, ..Group::THREE };
    holds_so_far("wiped disks: founding, terms 2, log 1, one wipe", &group);
}

#[test]
fn without_its_rule_founding_by_a_majority() {
    let group = Group { founding: true, wipes: 1, ..Group::THREE };
    let group = without(Mutant::StatelessVotesCount, group);
    breaks("wiped disks, planted: founding by a majority", &group, ANY);
}

/// The first entry of the next term, and one of the old leader's while its successor has the votes kept already.
const HANDS_OVER: Group = Group { hand_overs: 1, entries: 2, ..Group::THREE };

#[test]
fn votes_that_are_kept_for_a_hand_over() {
    holds_so_far("kept votes, terms 2, log 2, one hand-over", &HANDS_OVER);
}

#[test]
fn votes_that_are_kept_survive_the_end_of_a_process() {
    let group = Group { process_crashes: 1, writes: true, ..HANDS_OVER };
    holds_so_far("kept votes, terms 2, log 2, one hand-over, one crash", &group);
}

#[test]
fn without_its_rule_a_kept_vote_is_given_without_a_fence() {
    let group = Group { entries: 3, ..HANDS_OVER };
    breaks(
        "elections, planted: kept votes are decided",
        &without(Mutant::ReservedVoteUndecided, group),
        LACKS,
    );
}

#[test]
fn without_its_rule_a_kept_vote_is_given_away() {
    let group = without(Mutant::ReservedVoteTwice, HANDS_OVER);
    breaks("elections, planted: kept votes are kept", &group, TWO_LEADERS);
}

fn verified_without(mutants: &[Mutant]) -> Verified {
    let mutants = mutants.iter().fold(Mutants::NONE, |planted, mutant| planted.with(*mutant));
    Verified { mutants, ..Verified::THREE }
}

#[test]
fn verified_counts() {
    holds("log matching: terms 3, log 2", &Verified::THREE);
}

#[test]
fn datagrams_that_frames_straddle() {
    let world = Verified { piece: 48, terms: either(2, 3), ..Verified::THREE };
    holds("log matching: half frames, terms 2 (3), log 2", &world);
}

#[test]
fn log_matching_with_five_nodes() {
    let world = Verified { nodes: 5, ..Verified::THREE };
    holds_so_far("log matching: five nodes, terms 3, log 2", &world);
}

#[test]
fn without_its_rule_an_old_log_is_acknowledged() {
    breaks(
        "log matching, planted: an unmatched log is acknowledged",
        &verified_without(&[Mutant::AcknowledgeUnmatched]),
        ANY,
    );
}

#[test]
fn without_its_rule_an_old_log_is_applied() {
    let world = verified_without(&[Mutant::CommitUnmatched]);
    breaks("log matching, planted: apply", &world, &["a node applied what is not committed"]);
}

#[test]
fn without_its_rule_the_match_answer_is_used_twice() {
    let lost =
        ["a leader lacks a committed entry", "two committed histories", "what was applied is cut"];
    breaks("log matching, planted: match twice", &verified_without(&[Mutant::MatchTwice]), &lost);
}

/// A chain proves what stands before a frame, not whose log it is in: an old leader's frame chains to what the new one has.
#[test]
fn without_its_rule_old_ranges_are_kept() {
    let world = verified_without(&[Mutant::KeepOldRanges]);
    breaks("log matching, planted: old ranges", &world, &["a node applied what is not committed"]);
}

#[test]
fn a_datagram_that_is_not_what_was_sent() {
    let world = Verified { spoiled: 1, terms: either(2, 3), ..Verified::THREE };
    holds("log matching: a spoiled datagram, terms 2 (3), log 2", &world);
}

#[test]
fn without_its_rule_the_chain_is_not_checked() {
    let world = Verified { spoiled: 1, ..verified_without(&[Mutant::SkipChain]) };
    breaks("log matching, planted: chain", &world, ANY);
}

const VOTES_WITHOUT: &[&str] = &["it votes without what it acknowledged"];

fn writes_without(name: &str, mutant: Mutant) {
    let world = Writes { mutants: Mutants::NONE.with(mutant), ..Writes::ON };
    breaks(name, &world, VOTES_WITHOUT);
}

#[test]
fn every_order_of_writes_and_crashes() {
    holds("node state: four crashes", &Writes::ON);
}

#[test]
fn without_its_rule_the_clean_mark_stays() {
    writes_without("node state, planted: clean mark removed", Mutant::CleanMarkStays);
}

#[test]
fn without_its_rule_a_clean_mark_clears_provisional() {
    writes_without("node state, planted: clean mark keeps provisional", Mutant::CleanMarkClears);
}

#[test]
fn without_its_rule_the_clean_mark_before_the_last_sync() {
    writes_without("node state, planted: sync before clean mark", Mutant::CleanMarkBeforeSync);
}

#[test]
fn without_its_rule_memory_is_promised_before_it_is_allowed() {
    writes_without("node state, planted: allowed before promised", Mutant::PromiseBeforeAllowed);
}

#[test]
fn without_its_rule_memory_is_forbidden_before_a_sync() {
    writes_without("node state, planted: sync before forbidding", Mutant::ForbidBeforeSync);
}

#[test]
fn without_its_rule_provisional_is_forgotten() {
    writes_without("node state, planted: provisional is durable", Mutant::ForgetProvisional);
}

#[test]
fn without_its_rule_readmitted_before_it_holds_what_it_lacked() {
    writes_without("node state, planted: readmission waits", Mutant::ReadmitBeforeSync);
}

const STUCK: &[&str] = &["a majority is alive and talks, and nobody leads"];

#[test]
fn the_log_of_a_node_that_never_leads() {
    holds(
        "log sync: three nodes, terms 2 (3), log 2",
        &Sync { terms: either(2, 3), ..Sync::THREE },
    );
}

#[test]
fn the_log_of_an_observer() {
    let world = Sync { nodes: 4, never: 3, observers: 3, terms: either(2, 3), ..Sync::THREE };
    holds_so_far("log sync: three voters and an observer", &world);
}

#[test]
fn five_nodes_of_which_two_never_lead() {
    holds_so_far("log sync: five nodes", &Sync { nodes: 5, never: 3, observers: 5, ..Sync::THREE });
}

#[test]
fn without_its_rule_priority_before_recency() {
    let mutants = Mutants::NONE.with(Mutant::PriorityBeatsRecency);
    breaks("log sync, planted: recency first", &Sync { mutants, ..Sync::THREE }, STUCK);
    let mutants = mutants.with(Mutant::VoteForOlderLog);
    breaks("log sync, planted: recency first, voters too", &Sync { mutants, ..Sync::THREE }, LACKS);
}

#[test]
fn without_its_rule_no_leader_sync() {
    let mutants = Mutants::NONE.with(Mutant::NoLeaderSync);
    breaks("log sync, planted: leader sync", &Sync { mutants, ..Sync::THREE }, STUCK);
}

/// A take-over that was begun before a leader called, and goes on after it, would cut what was acknowledged to that leader,
/// did it not cut only for a log that is newer than its own when the answer comes. The shipped core ends it besides.
#[test]
fn a_take_over_that_outlives_the_call_of_a_leader_cuts_nothing() {
    let world = Sync { call_ends_take_over: false, ..Sync::THREE };
    holds("log sync: a call does not end a take-over", &world);
}

/// Four nodes of which the first `voters` vote at first.
fn members(voters: usize, terms: u32, entries: u64) -> Sync {
    Sync {
        nodes: 4,
        never: 4,
        observers: voters,
        terms,
        entries,
        changes: true,
        deaths: false,
        ..Sync::THREE
    }
}

fn members_without(mutant: Mutant, world: Sync) -> Sync {
    Sync { mutants: Mutants::NONE.with(mutant), ..world }
}

#[test]
fn from_three_voters() {
    holds_so_far("membership: from three voters, terms 3, log 3", &members(3, 3, 3));
}

#[test]
fn from_four_voters() {
    holds_so_far("membership: from four voters, terms 3, log 3", &members(4, 3, 3));
}

#[test]
fn somebody_leads_after_a_death() {
    let world = Sync { deaths: true, ..members(3, 2, 3) };
    holds_so_far("membership: from three voters, terms 2, log 3, one death", &world);
}

/// A machine goes down, and what its node promised last is lost: it may have been an entry of the change.
fn members_who_forget(voters: usize, terms: u32, entries: u64) -> Sync {
    Sync { forgets: 1, ..members(voters, terms, entries) }
}

#[test]
fn a_node_may_have_forgotten_inside_a_change() {
    let name = "membership: from three voters, one forgets, terms 2 (3), log 3";
    holds_so_far(name, &members_who_forget(3, either(2, 3), 3));
    let name = "membership: from four voters, one forgets, terms 2 (3), log 3";
    holds_so_far(name, &members_who_forget(4, either(2, 3), 3));
}

/// A leader makes three voters of four, and commits that with one of the others, which then forgets it.
const FORGOTTEN: &[Before] = &[
    Before::Receives { node: 1, term: 1, upto: 1 },
    Before::Receives { node: 2, term: 1, upto: 1 },
    Before::Commits { leader: 0 },
    Before::Changes { leader: 0, other: 3 },
    Before::Receives { node: 1, term: 1, upto: 2 },
    Before::Commits { leader: 0 },
    Before::Forgets { node: 1 },
];

#[test]
fn after_a_node_forgot_a_committed_change() {
    let world = Sync { before: FORGOTTEN, ..members(4, 2, 3) };
    holds_so_far("membership: a committed change was forgotten, terms 2, log 3", &world);
}

#[test]
fn without_its_rule_votes_of_who_forgot_a_committed_change_count() {
    let world = Sync { before: FORGOTTEN, ..members(4, 2, 3) };
    let world = members_without(Mutant::ProvisionalVotesCount, world);
    breaks("membership, planted: votes of who forgot (after 7 steps)", &world, ANY);
}

#[test]
fn without_its_rule_a_change_before_an_own_entry_is_committed() {
    let before =
        &[Before::Changes { leader: 0, other: 1 }, Before::Elected { node: 1, heard: 0b1110 }];
    let world = Sync { before, ..members(4, 3, 3) };
    let world = members_without(Mutant::ChangeBeforeOwnCommit, world);
    breaks("membership, planted: own-term commit first (after 2 steps)", &world, ANY);
}

#[test]
fn without_its_rule_several_changes_at_a_time() {
    let before = &[
        Before::Receives { node: 1, term: 1, upto: 1 },
        Before::Receives { node: 2, term: 1, upto: 1 },
        Before::Commits { leader: 0 },
        Before::Changes { leader: 0, other: 1 },
        Before::Changes { leader: 0, other: 1 },
    ];
    let world = members_without(Mutant::ManyChanges, Sync { before, ..members(4, 2, 4) });
    breaks("membership, planted: one at a time (after 5 steps)", &world, ANY);
}

/// A leader's change is cut by the next leader, which commits an entry of its own.
const CUT_LIST: &[Before] = &[
    Before::Receives { node: 1, term: 1, upto: 1 },
    Before::Receives { node: 2, term: 1, upto: 1 },
    Before::Commits { leader: 0 },
    Before::Changes { leader: 0, other: 1 },
    Before::Elected { node: 1, heard: 0b1110 },
    Before::Receives { node: 0, term: 2, upto: 2 },
    Before::Receives { node: 2, term: 2, upto: 2 },
    Before::Commits { leader: 1 },
];

#[test]
fn after_a_list_was_cut() {
    let world = Sync { before: CUT_LIST, ..members(4, 3, 3) };
    holds_so_far("membership: a list was cut, terms 3, log 3", &world);
}

#[test]
fn without_its_rule_a_list_that_was_cut_goes_on_holding() {
    let world = Sync { before: CUT_LIST, ..members(4, 3, 3) };
    let world = members_without(Mutant::KeepCutList, world);
    breaks("membership, planted: reverted when cut (after 8 steps)", &world, ANY);
}

const CUT_WITHOUT: &[&str] = &["what it told clients is committed was cut without a refusal"];
const TWO_HISTORIES: &[&str] = &["two committed histories in one generation"];

#[test]
fn two_overrides_and_a_restart() {
    holds_so_far("forced recovery: two overrides, a restart, terms 2, log 2", &Histories::ON);
}

#[test]
fn one_override() {
    let world = Histories { overrides: 1, restarts: either(0, 1), ..Histories::ON };
    holds("forced recovery: one override, no restart (one), terms 2, log 2", &world);
}

#[test]
fn without_its_rule_nobody_refuses() {
    let mutants = Mutants::NONE.with(Mutant::NeverRefuse);
    breaks(
        "forced recovery, planted: refuse",
        &Histories { mutants, ..Histories::ON },
        CUT_WITHOUT,
    );
}

#[test]
fn without_its_rule_after_a_restart_only_what_is_known_is_answered_for() {
    let mutants = Mutants::NONE.with(Mutant::KnownCommitOnly);
    breaks(
        "forced recovery, planted: bound after a restart",
        &Histories { mutants, ..Histories::ON },
        CUT_WITHOUT,
    );
}

#[test]
fn without_its_rule_generations_are_told_apart_by_their_number_alone() {
    let world = Histories { random: false, entries: 3, restarts: 0, ..Histories::ON };
    breaks("forced recovery, planted: a random number for each generation", &world, TWO_HISTORIES);
}

#[test]
fn without_its_rule_a_nodes_own_say_lowers_the_quorum() {
    let world = Histories { opens: false, entries: 3, ..Histories::ON };
    breaks("forced recovery, planted: an override opens a generation", &world, TWO_HISTORIES);
}

#[test]
fn without_its_rule_who_is_not_named_votes_at_once() {
    let world =
        Histories { observers: false, entries: 3, overrides: 1, restarts: 0, ..Histories::ON };
    breaks("forced recovery, planted: who is not named observes", &world, TWO_HISTORIES);
}

#[test]
fn any_history_starts_beside_a_cluster_that_serves() {
    for world in Meetings::pairs(None).chain(Meetings::triples(either(1, 3))) {
        holds(&format!("two histories: {}", world.name()), &world);
    }
}

#[test]
fn without_its_rules_a_cluster_stops_or_two_histories_serve() {
    for (flaw, expected) in [
        (Flaw::HighestGenerationWins, STOPPED),
        (Flaw::LeaderlessSpeaks, STOPPED),
        (Flaw::RemovedSpeaks, STOPPED),
        (Flaw::AlwaysForced, STOPPED),
        (Flaw::ForcedAgainstVoters, STOPPED),
        (Flaw::RestoreReplaces, STOPPED),
        (Flaw::LeaderServes, STOPPED),
        (Flaw::NothingIsReplaced, TWO_SERVE),
        (Flaw::NoVoters, TWO_SERVE),
        (Flaw::WaitIsForgotten, TWO_SERVE),
    ] {
        let found =
            Meetings::pairs(Some(flaw)).find_map(|world| match explore(&world, STATES_MAX) {
                Found::Broken { rule, schedule, .. } if rule == expected => {
                    Some((world.name(), schedule))
                }
                _ => None,
            });
        let (name, schedule) = found.unwrap_or_else(|| panic!("{flaw:?} is not noticed"));
        println!("two histories, planted: {flaw:?}: {name}: {schedule:?}");
    }
}

const TWO: &[&str] = &["two committed histories"];

#[test]
fn one_of_two_goes_on_alone() {
    holds("two voters: log 7", &Pair::ON);
}

#[test]
fn one_of_two_goes_on_alone_and_forgets_what_it_knew_of_commits() {
    let world = Pair { restarts: 1, entries: 6, ..Pair::ON };
    holds("two voters: one restart, log 6", &world);
}

#[test]
fn without_its_rule_the_end_of_an_agreement_counts_when_it_is_committed() {
    let world = Pair { ends_at_once: false, ..Pair::ON };
    breaks("two voters, planted: its end counts at once", &world, TWO);
}

#[test]
fn without_its_rule_who_may_go_on_alone_loses_its_vote() {
    let world = Pair { keeps_the_pact: false, ..Pair::ON };
    breaks("two voters, planted: nobody takes its vote", &world, TWO);
}
