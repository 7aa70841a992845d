//! Subscribers see exactly the published messages, and the checker notices when they do not.

use crate::features::{Feature, Overrides};
use crate::world::plan::Plan;
use crate::{Coverage, run};
use quorate_base::mutants::Mutant;

fn publishing(worlds: usize) -> impl Iterator<Item = Plan> {
    (0..)
        .map(|seed| Overrides::only(&[Feature::Short, Feature::Publishing]).plan(seed))
        .take(worlds)
}

#[test]
fn subscribers_resume_on_other_nodes_through_faults() {
    let mut coverage = Coverage::default();
    for plan in publishing(6) {
        let outcome = run(&plan, false);
        assert!(outcome.violation.is_none(), "{}: {:?}", plan.seed, outcome.violation);
        coverage.add(&outcome.coverage);
    }
    assert!(coverage.of("message-received") > 500, "{coverage:?}");
    assert!(coverage.of("subscriber-resumed") > 20, "{coverage:?}");
}

#[test]
fn the_checker_notices_a_gap_a_repeat_and_an_uncommitted_message() {
    for (mutant, word) in [
        (Mutant::SkipOutput, "gap"),
        (Mutant::RepeatOutput, "repeat"),
        (Mutant::PublishRolledBack, "uncommitted"),
    ] {
        let violation = |plan| run(&Plan { mutant: Some(mutant), ..plan }, false).violation;
        let (_, found) = publishing(20).find_map(violation).expect("it is noticed");
        assert!(found.checker == "output" && found.text.contains(word), "{mutant:?}: {found:?}");
    }
}
