//! Selects the features and the kinds of fault of a seed.

use super::{Feature, Features, reason_against, reason_against_fault};
use crate::faults::Fault;
use crate::faults::stories::Story;
use crate::world::plan::Plan;
use quorate_base::mutants::Mutant;

/// The cluster sizes, each as often as it is drawn.
const SIZES: [usize; 11] = [1, 2, 3, 3, 3, 3, 4, 5, 5, 6, 7];
/// The size of a cluster whose sites were asked for.
const NODES_WITH_SITES: usize = 6;

/// What a flag, a test or the search for a planted bug decides in place of the seed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Overrides {
    /// Every run has these. Of two that cannot meet, it has the first.
    pub(crate) with: Vec<Feature>,
    /// No run draws these.
    pub(crate) without: Features,
    pub(crate) nodes: Option<usize>,
    pub(crate) story: Option<Story>,
    /// The only kinds of random fault.
    pub(crate) faults: Option<Vec<Fault>>,
    pub(crate) mutant: Option<Mutant>,
}

impl Overrides {
    pub(crate) fn with(features: &[Feature]) -> Self {
        Self { with: features.to_vec(), ..Self::default() }
    }

    /// Runs that have these features and no other.
    #[cfg(test)]
    pub(crate) fn only(features: &[Feature]) -> Self {
        Self { without: Feature::ALL.iter().copied().collect(), ..Self::with(features) }
    }

    pub(crate) fn nodes(self, nodes: usize) -> Self {
        Self { nodes: Some(nodes), ..self }
    }

    /// The plan of a seed.
    pub(crate) fn plan(&self, seed: u64) -> Plan {
        let mut plan = Plan::without_features(seed);
        plan.mutant = self.mutant;
        let mut drawn = self.draw_features(&plan);
        let has_stories = self.with.iter().chain(&drawn).any(|it| *it == Feature::Stories);
        let stories = match self.story {
            Some(story) => vec![story],
            None if has_stories => plan.draw_stories(),
            None => Vec::new(),
        };
        plan.resize(self.nodes.unwrap_or_else(|| self.draw_size(&plan, stories.first())));
        drawn.retain(|feature| feature.fits(plan.nodes));
        let forced = self.with.iter().copied().chain(self.story.map(|_| Feature::Stories));
        for feature in forced.chain(drawn) {
            if plan.features.iter().all(|other| reason_against(feature, other).is_none()) {
                plan.features = plan.features.iter().chain(feature.with_needs().iter()).collect();
            }
        }
        if plan.uses(Feature::Stories) {
            plan.stories = stories;
        }
        plan.only(&self.faults.clone().unwrap_or_else(|| plan.draw_faults()));
        plan.drop_excluded_faults();
        if plan.has(Fault::Nap) {
            plan.shorten_session_timeout();
        }
        for feature in plan.features.iter() {
            (feature.row().set_up)(&mut plan);
        }
        plan
    }

    /// The features that the seed wants. Their order is drawn too, so that either of two that cannot
    /// meet may win.
    fn draw_features(&self, plan: &Plan) -> Vec<Feature> {
        let is_allowed = |feature: &Feature| {
            let mut needs = feature.with_needs().iter();
            let mut faults = self.faults.iter().flatten();
            needs.all(|need| !self.without.has(need))
                && faults.all(|fault| reason_against_fault(*feature, *fault).is_none())
                && (self.faults.is_none() || *feature != Feature::HostFaults)
        };
        let is_drawn = |feature: &Feature| plan.chance(feature.name(), feature.row().percent);
        let mut drawn: Vec<_> =
            Feature::ALL.iter().copied().filter(is_drawn).filter(is_allowed).collect();
        let bases = self.with.iter().chain(drawn.iter().filter(|it| !it.row().is_variant));
        let bases: Features = bases.flat_map(|base| base.with_needs().iter()).collect();
        drawn.retain(|it| !it.row().is_variant || it.row().needs.iter().all(|it| bases.has(*it)));
        drawn.sort_by_key(|feature| plan.below(&format!("{}-order", feature.name()), u64::MAX));
        drawn
    }

    fn draw_size(&self, plan: &Plan, story: Option<&Story>) -> usize {
        if self.with.contains(&Feature::Sites) {
            return NODES_WITH_SITES;
        }
        let fits = |nodes: &usize| self.with.iter().all(|feature| feature.fits(*nodes));
        let sizes: Vec<_> = SIZES.into_iter().filter(fits).collect();
        let wanted = story.and_then(|story| story.size()).or(self.story.map(|_| 3));
        match wanted.filter(fits) {
            Some(nodes) => nodes,
            None if sizes.is_empty() => 3,
            None => plan.pick("nodes", &sizes),
        }
    }
}

impl Plan {
    /// Half of the runs enable only a few kinds of fault, because some faults mask the effects of others.
    fn draw_faults(&self) -> Vec<Fault> {
        let usual = if self.chance("few-faults", 50) { 25 } else { 100 };
        let percent = |fault: Fault| match fault {
            Fault::OneDoor if self.nodes == 1 => 0,
            Fault::HandOver | Fault::OneDoor => 33,
            Fault::Nap => 25,
            Fault::Ladder => 12,
            _ => usual,
        };
        let is_drawn = |fault: &Fault| self.chance(fault.name(), percent(*fault));
        Fault::KINDS.iter().copied().filter(is_drawn).collect()
    }

    /// Whether one of the run's features cannot meet this fault, not even in a story.
    pub(crate) fn excludes(&self, fault: Fault) -> bool {
        self.features.iter().any(|feature| reason_against_fault(feature, fault).is_some())
    }

    fn drop_excluded_faults(&mut self) {
        let is_kept = |fault: &Fault| self.has(*fault) && !self.excludes(*fault);
        self.only(&Fault::KINDS.iter().copied().filter(is_kept).collect::<Vec<_>>());
    }

    /// The same plan with one more feature, and without those that cannot meet it.
    pub(crate) fn and(mut self, feature: Feature) -> Self {
        for other in self.features.iter() {
            if reason_against(feature, other).is_some() {
                self.leave_out(other);
            }
        }
        for added in feature.with_needs().iter() {
            if !self.uses(added) {
                self.features.add(added);
                (added.row().set_up)(&mut self);
            }
        }
        self.drop_excluded_faults();
        self
    }

    /// Also clears the public field that states the feature. Sizes and timings stay as they were drawn.
    fn leave_out(&mut self, feature: Feature) {
        self.features.remove(feature);
        match feature {
            Feature::FarObservers => self.far = (0, 0),
            Feature::MemberChanges => self.members_change = false,
            Feature::DesignatedPrimary => self.solo = false,
            Feature::QuorumLoss => self.loses_quorum = false,
            Feature::Streams => self.streams = false,
            _ => {}
        }
    }
}
