//! Checks a service against the log that its simulated cluster commits.
//!
//! A *reference* instance only applies the log. Each *variant* applies it too, and differs from the
//! reference in one respect, so a difference in its results shows the kind of mistake.

use core::cell::OnceCell;

use super::difference::{image_of, state_difference};
use super::history::{History, Input, Results};
use super::report::{Cause, Finding, guarded};
use super::{Build, Observed, Setup, Timers};
use crate::limits::REPLY_BYTES_MAX;
use crate::service::{Rejection, Service};
use crate::session::StateLimits;
use quorate_machine::testing::instance::{Instance, copy_state};
use quorate_machine::testing::probe::Probe;
use quorate_machine::testing::step::Action;

/// Variants restart after each of the first entries, and from then on at an interval, because a
/// snapshot's cost grows with the state.
const RESTARTS_AT_FIRST: u64 = 32;
pub(super) const RESTART_INTERVAL: u64 = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Variant {
    /// Rolls each command back, and applies it again.
    RolledBack,
    /// Keeps restarting from its own snapshot.
    Restored,
    /// Runs the old build until the upgrade.
    OldBuild,
    /// Changes between the builds through snapshots, until the upgrade.
    BothBuilds,
}

impl Variant {
    fn finding(self, what: &str) -> Finding {
        let (cause, when) = match self {
            Self::RolledBack => {
                (Cause::Rollback, "when commands are rolled back and applied again")
            }
            Self::Restored => (Cause::Snapshot, "when the service restarts from snapshots"),
            Self::OldBuild => (Cause::Upgrade, "when the old build applies the same log"),
            Self::BothBuilds => (Cause::Upgrade, "when the builds restore each other's snapshots"),
        };
        (cause, format!("{when}, {what}"))
    }
}

pub(super) struct Audit<'a> {
    setup: &'a Setup,
    /// The old build, until the upgrade.
    old: Option<Build>,
    pub(super) reference: Instance,
    variants: Vec<(Variant, Instance)>,
    pub(super) history: History,
    restarts: u64,
    buffer: Vec<u8>,
}

impl<'a> Audit<'a> {
    pub(super) fn new(setup: &'a Setup, seed: u64, limits: StateLimits) -> Self {
        let instance = |probe: Probe| Instance::new(probe, limits);
        let mut rolled_back = (setup.build)();
        rolled_back.tests_rollback = true;
        let mut variants = vec![
            (Variant::RolledBack, instance(rolled_back)),
            (Variant::Restored, instance((setup.build)())),
        ];
        if let Some(old) = &setup.old {
            variants.push((Variant::OldBuild, instance(old())));
            variants.push((Variant::BothBuilds, instance((setup.build)())));
        }
        Self {
            setup,
            old: setup.old.clone(),
            reference: instance((setup.build)()),
            variants,
            history: History { seed, limits, records: Vec::new(), unfinished: None },
            restarts: 0,
            buffer: vec![0; REPLY_BYTES_MAX],
        }
    }

    /// Applies the next entry to all instances, and runs every check.
    pub(super) fn apply(&mut self, input: Input) -> Result<(), Finding> {
        self.history.unfinished = Some(self.reference.preview(&input.frame.0, &input.frame.1));
        let results = Results::of(&mut self.reference, &input, &mut self.buffer);
        let results = results.map_err(|panic| (Cause::Panic, panic))?;
        let (sequence, upgrades) =
            (results.entry.sequence.0, matches!(results.entry.action, Action::Upgraded(_)));
        self.history.unfinished = None;
        self.history.records.push((input, results));
        if upgrades {
            self.old = None;
            self.variants.retain(|(variant, _)| *variant != Variant::OldBuild);
            self.restart_variants()?;
        }
        self.compare_variants()?;
        if sequence <= RESTARTS_AT_FIRST || sequence.is_multiple_of(RESTART_INTERVAL) {
            self.restart_variants()?;
        }
        self.check_rules()
    }

    fn compare_variants(&mut self) -> Result<(), Finding> {
        let (input, expected) = self.history.records.last().expect("an entry was applied");
        for (variant, instance) in &mut self.variants {
            let results = Results::of(instance, input, &mut self.buffer);
            if instance.state.service().rollback_failed {
                let detail = "rolling this entry back does not restore the state hash";
                return Err((Cause::Rollback, detail.to_owned()));
            }
            let results = results.map_err(|panic| variant.finding(&panic))?;
            if let Err(what) = results.compare(expected) {
                let reference = self.reference.service();
                let mut parts = vec![what];
                let form = reference.text_form();
                parts.extend(expected.contrast(&results.text(form), form));
                parts.extend(state_difference(reference, &image_of(instance.service())));
                return Err(variant.finding(&parts.join("; ")));
            }
        }
        Ok(())
    }

    fn restart_variants(&mut self) -> Result<(), Finding> {
        // A typed service's state hash omits the same fields as its snapshot.
        let faults = self.reference.service().faults_in_use().unwrap_or_default();
        if let Some(fault) = faults.incomplete.into_iter().next() {
            let cause = if faults.unordered.contains(&fault) {
                Cause::Nondeterminism
            } else {
                Cause::Snapshot
            };
            return Err((cause, fault));
        }
        self.restarts += 1;
        let new = &self.setup.build;
        let next = self.old.as_ref().filter(|_| self.restarts.is_multiple_of(2)).unwrap_or(new);
        for (variant, instance) in &mut self.variants {
            let result = guarded("the service", || match variant {
                Variant::Restored => reset(instance.restart(new())?, new()),
                Variant::BothBuilds => instance.restart(next()).map(drop),
                Variant::RolledBack | Variant::OldBuild => Ok(()),
            });
            result.flatten().map_err(|what| variant.finding(&what))?;
        }
        Ok(())
    }

    fn check_rules(&self) -> Result<(), Finding> {
        let entry = &self.history.records.last().expect("an entry was applied").1.entry;
        // The event queue empties by itself, and a service may use its own codes to wait.
        if let Action::Timer { id, result: Err(code) } = entry.action
            && code.0 >= Rejection::ENGINE
            && code != Rejection::EVENTS_FULL
        {
            return Err((Cause::Timer, format!("timer {id} is {code}")));
        }
        if let Some((_, code)) = self.reference.state.effects().outbox.dropped {
            return Err((Cause::Hook, format!("a call in this entry's hook was {code}")));
        }
        let text = OnceCell::new();
        for (place, invariant) in &self.setup.invariants {
            let check = |instance: &Instance| {
                let effects = instance.state.effects();
                let timers = Timers { pending: &effects.timers, now: entry.time };
                let observed = Observed { service: instance.service(), entry, text: &text, timers };
                guarded(format_args!("the invariant at {place}"), || invariant(&observed))?
                    .map_err(|more| format!("the invariant at {place} does not hold{more}"))
            };
            check(&self.reference).map_err(|what| {
                let call = entry.call_text(self.reference.service().text_form());
                (Cause::Invariant, format!("after {call}, {what}"))
            })?;
            // An invariant may see a field that the state hash omits.
            for (variant, instance) in &self.variants {
                if matches!(variant, Variant::RolledBack | Variant::Restored) {
                    check(instance).map_err(|what| variant.finding(&what))?;
                }
            }
        }
        Ok(())
    }
}

/// Restores the initial state into a used instance, as a node's snapshot worker does.
fn reset(mut used: Probe, mut initial: Probe) -> Result<(), String> {
    used.set_version(initial.newest);
    initial.set_version(initial.newest);
    copy_state(&initial, &mut used)
        .map_err(|what| format!("{what}, if the instance held another state before"))
}
