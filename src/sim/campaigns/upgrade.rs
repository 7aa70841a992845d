//! A service upgrade amid the faults: each node restarts with a build that runs versions 1 and 2,
//! and leaders ask for version 2 until it is in force. Nodes also record replay hashes, which must
//! never raise a false alarm. The old build reports feature level 9, so these runs also
//! switch levels in the middle of the log, and finalize the upgrade (`finalize.rs`).
//!
//! The restart times come from a separate random generator.

use crate::check::Violation;
use crate::features::Feature;
use crate::world::World;
use crate::world::plan::Plan;
use quorate_base::frame::controls::Who;
use quorate_base::link::ControlToCore;
use quorate_base::mutants::Mutant;
use quorate_base::prng::Prng;
use quorate_base::types::{Nanos, NodeId};

/// The newest version of the new build. The old build runs only version 1.
pub(crate) const NEW_VERSION: u32 = 2;
/// The pause between a leader's attempts to raise the version, ns.
const ASK_NS: u64 = 50 * Nanos::MILLISECOND;

/// The states that a campaign with upgrades must reach.
#[doc(hidden)]
pub const UPGRADE_STATES: &[&str] = &[
    "build-replaced",
    "version-refused",
    "version-raised",
    "level-switch-requested",
    "upgrade-finalized",
    "finalizing-leader-stopped",
    "release-rolled-back",
    "started-after-upgrade",
    "hashes-recorded",
];

impl Plan {
    /// The same plan with a service upgrade.
    #[doc(hidden)]
    #[must_use]
    pub fn with_upgrade(self) -> Self {
        self.and(Feature::Upgrade)
    }

    /// When `node` gets the new build: in the first two thirds of the faults.
    fn new_build_at(&self, node: usize) -> Nanos {
        let mut random = Prng::new(self.seed ^ 0x5550_4752 ^ (node as u64) << 40);
        Nanos(self.chaos_ns / 6 + random.below(self.chaos_ns / 2 + 1))
    }
}

impl World {
    /// Whether `node` is to get the new build now. The cluster bootstraps first: a leader with the
    /// new build would bootstrap at version 2, which the other nodes cannot run.
    fn needs_new_build(&self, node: usize) -> bool {
        let (old, (_, committed)) =
            (self.machines[node].build != NEW_VERSION, self.checks.totals());
        self.plan.upgrade && old && committed > 0 && self.now >= self.plan.new_build_at(node)
    }

    /// Chooses the build with which `node` starts now.
    pub(crate) fn choose_build(&mut self, node: usize) {
        if self.needs_new_build(node) {
            self.machines[node].build = NEW_VERSION;
            self.coverage.hit("build-replaced", 1);
        }
        let is_rolled_back = self.machines[node].finalizing.is_rolled_back();
        self.coverage.hit("release-rolled-back", is_rolled_back.into());
    }

    /// Records replay hashes, and performs the operator's next upgrade step on `node`.
    pub(crate) fn upgrade_service(&mut self, node: usize) -> Result<(), Violation> {
        if !self.plan.upgrade {
            return Ok(());
        }
        self.record_hashes(node);
        let process = self.process(node);
        if let Some(why) =
            process.core.state().stopped().or(process.worker.as_ref().and_then(|w| w.stopped))
        {
            return Err(Violation::service_stopped(node, why));
        }
        let in_chaos = self.now.0 < self.plan.chaos_ns;
        // A node that was added after the switch is excluded until it is upgraded.
        let must = in_chaos
            || self.coverage.of("level-switch-requested") > 0
            || self.is_release_too_old(node);
        if must && self.needs_new_build(node) {
            self.stop(node);
        } else if in_chaos {
            self.ask_for_new_version(node);
        }
        Ok(())
    }

    pub(crate) fn record_hashes(&mut self, node: usize) {
        let process = self.process(node);
        let Some(recorder) = &mut process.recorder else { return };
        if let Some(checkpoint) =
            process.worker.as_mut().and_then(|w| w.snapshotter.take_checkpoint())
        {
            recorder.add_snapshot(&checkpoint);
        }
        // A failed write only leaves a longer unchecked tail.
        let written = recorder.poll().unwrap_or(false);
        if let Some(worker) = &mut process.worker {
            worker.snapshotter.expect(recorder.checkpoints());
        }
        self.coverage.hit("hashes-recorded", written.into());
    }

    fn ask_for_new_version(&mut self, node: usize) {
        let (now, unasked) = (self.now, self.plan.mutants().has(Mutant::UpgradeUnasked));
        let version = self.plan.guest.as_ref().map_or(NEW_VERSION, |guest| guest.version);
        let builds: Vec<_> = self.machines.iter().map(|machine| machine.build).collect();
        let process = self.process(node);
        let in_force = process.core.state().service_version();
        let list = process.controller.members().list();
        // A node that may join later cannot report yet, so the operator upgrades it first.
        let ready = |(spare, build)| {
            build == NEW_VERSION || list.members().any(|member| member.node() == NodeId(spare))
        };
        let due = process.controller.election().leads()
            && in_force < version
            && now >= process.ask_version_at;
        if !due || !(0..).zip(builds).all(ready) {
            return;
        }
        process.ask_version_at = now.plus(ASK_NS);
        let by = Who::default();
        if unasked {
            let _ =
                process.control_link.to_core.try_send(ControlToCore::RaiseVersion { version, by });
        } else if process.controller.raise_version(version, by).is_err() {
            self.coverage.hit("version-refused", 1);
        }
    }
}

#[cfg(test)]
#[cfg(feature = "slow-tests")]
mod tests {
    use super::*;
    use crate::features::Overrides;
    use crate::world::coverage::Coverage;
    use crate::world::run;

    #[test]
    fn short_worlds_with_an_upgrade_keep_every_invariant() {
        let mut coverage = Coverage::default();
        for seed in 0..40 {
            let outcome = run(&Plan::draw_short(seed, None).with_upgrade(), false);
            assert_eq!(outcome.violation, None, "seed {seed}");
            coverage.add(&outcome.coverage);
        }
        for state in UPGRADE_STATES {
            assert!(coverage.of(state) > 0, "{state}");
        }
    }

    #[test]
    fn planted_upgrade_bugs_are_noticed() {
        for mutant in [
            Mutant::UpgradeUnasked,
            Mutant::NewestRules,
            Mutant::FinalizeUnasked,
            Mutant::FinalizeUnmarked,
        ] {
            let noticed = (0..40).find_map(|seed| {
                let search = Overrides::with(&[Feature::Short]).nodes(3).searching(mutant);
                run(&search.plan(seed), false).violation
            });
            let (_, violation) = noticed.unwrap_or_else(|| panic!("{mutant:?} is not noticed"));
            let (.., checkers) = Mutant::ALL.iter().find(|(known, ..)| *known == mutant).unwrap();
            assert!(checkers.contains(&violation.checker), "{mutant:?}: {violation:?}");
        }
    }
}
