//! The stream campaign passes, and each of its checkers can fail.

use super::Disaster;
use crate::features::{Feature, Overrides};
use crate::{Plan, run};
use quorate_base::mutants::Mutant;

/// Runs with three nodes in which `disaster` strikes twice.
fn plans(disaster: Disaster) -> impl Iterator<Item = Plan> {
    let plans = (0..).map(|seed| Overrides::only(&[Feature::Streams]).plan(seed));
    plans.filter(move |plan| plan.nodes == 3 && plan.disasters()[..2] == [disaster; 2])
}

#[test]
fn each_stream_checker_notices_a_planted_bug() {
    for (mutant, disaster, checker) in [
        (Mutant::ResumeUnchecked, Disaster::PowerLoss, "stream_resume"),
        (Mutant::TrimUnstoredLog, Disaster::FullDisks, "stream_history"),
        (Mutant::ServeStale, Disaster::CutOff, "stream_current"),
        (Mutant::ServeUnsettledRights, Disaster::Restore, "stream_access"),
    ] {
        let noticed = plans(disaster).take(12).find_map(|plan| {
            let planted = Plan { mutant: Some(mutant), ..plan.clone() };
            Some((run(&planted, false).violation?.1, plan))
        });
        let (found, plan) = noticed.unwrap_or_else(|| panic!("{mutant:?} is not noticed"));
        assert_eq!(found.checker, checker, "{mutant:?}: {found:?}");
        assert_eq!(run(&plan, false).violation, None, "seed {}", plan.seed);
    }
}
