//! Every feature meets every other feature and every fault in the campaigns, unless the table of
//! exclusions says why it cannot.

use super::CAMPAIGNS;
use super::tests::parse;
use crate::features::{Feature, reason_against, reason_against_fault};
use crate::{Fault, Plan};

/// These kinds are never drawn. They belong to the features `stories` and `member-changes`.
const PARTS_OF_FEATURES: [Fault; 4] =
    [Fault::OtherFounding, Fault::OldWords, Fault::PullStall, Fault::Members];

/// The plans of the campaigns whose seeds are fixed.
fn plans() -> Vec<Plan> {
    let mut plans = Vec::new();
    let draws_features = |flags: &str| !flags.contains("--edges") && !flags.contains("--typed");
    for campaign in CAMPAIGNS.iter().filter(|it| draws_features(it.flags)) {
        let Some(from) = campaign.from else { continue };
        let overrides = parse(campaign.flags).overrides();
        plans.extend((from..from + campaign.seeds).map(|seed| overrides.plan(seed)));
    }
    plans
}

/// Describes each pair that is missing without a reason, or that occurs in spite of one.
fn wrong_pairs(plans: &[Plan]) -> Vec<String> {
    let mut wrong = Vec::new();
    for (index, &feature) in Feature::ALL.iter().enumerate() {
        let with_it: Vec<_> = plans.iter().filter(|plan| plan.uses(feature)).collect();
        let mut judge = |other: &str, occurs: bool, reason: Option<&str>| match reason {
            None if !occurs => wrong.push(format!("{} never meets {other}", feature.name())),
            Some(why) if occurs => wrong.push(format!("{} meets {other}: {why}", feature.name())),
            _ => {}
        };
        for &other in &Feature::ALL[index + 1..] {
            let occurs = with_it.iter().any(|plan| plan.uses(other));
            judge(other.name(), occurs, reason_against(feature, other));
        }
        for &fault in Fault::KINDS.iter().filter(|fault| !PARTS_OF_FEATURES.contains(fault)) {
            let occurs = with_it.iter().any(|plan| plan.has(fault));
            judge(fault.name(), occurs, reason_against_fault(feature, fault));
        }
    }
    wrong
}

#[test]
fn every_pair_meets_or_has_a_reason() {
    let wrong = wrong_pairs(&plans());
    assert!(wrong.is_empty(), "change a share, a campaign or the exclusions: {wrong:#?}");
}

#[test]
fn missing_pair_is_named() {
    let mut plans = plans();
    plans.retain(|plan| !(plan.uses(Feature::Keys) && plan.stops));
    assert!(wrong_pairs(&plans).contains(&"keys never meets cluster-stop".to_owned()));
}
