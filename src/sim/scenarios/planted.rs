//! Rules that matter in only one order of events. A story produces that order, and a checker must
//! detect the planted bug.

use crate::faults::stories::Story;
use crate::features::Overrides;
use crate::run;
use quorate_base::mutants::Mutant;

/// The number of seeds to try.
const WORLDS: u64 = 60;

/// Asserts that `checker` detects `mutant` in some seed, and that this seed passes without the bug.
fn decides(story: Story, mutant: Mutant, checker: &str) {
    decides_from(0, story, mutant, checker);
}

/// Like `decides`, but starts at the seed `first`, shortly before the first known to fail.
fn decides_from(first: u64, story: Story, mutant: Mutant, checker: &str) {
    let search = Overrides { story: Some(story), ..Overrides::only(&[]) }.searching(mutant);
    for seed in first..first + WORLDS {
        let mut plan = search.plan(seed);
        // Another checker may notice a consequence of the bug first.
        if run(&plan, false).violation.is_none_or(|(_, violation)| violation.checker != checker) {
            continue;
        }
        plan.mutant = None;
        let outcome = run(&plan, false);
        assert!(outcome.violation.is_none(), "{seed}: {:?}", outcome.violation);
        return;
    }
    panic!("{mutant:?} shows in none of {WORLDS} worlds");
}

#[test]
fn acknowledgements_of_an_older_term_commit_nothing() {
    decides_from(50, Story::Returning, Mutant::CountOldAcks, "committed_on_a_quorum");
}

#[test]
fn node_from_another_bootstrap_is_excluded() {
    decides(Story::Foundling, Mutant::MixGenerations, "one_generation");
}

#[test]
fn log_sync_data_queued_after_a_fence_is_dropped() {
    decides(Story::Heir, Mutant::LateChunk, "fence");
}

#[test]
fn out_of_order_data_of_the_previous_leader_is_discarded() {
    decides_from(2, Story::Riddled, Mutant::KeepOldRanges, "committed_on_a_quorum");
}

#[test]
fn deposed_leader_answers_no_stale_query() {
    decides_from(3, Story::Usurped, Mutant::AnswerWithoutQuorum, "linearizable");
}
