//! The typed campaign: a service on the typed library replaces the ledger, and a model says what it
//! must do. Equal state hashes would show only that all nodes make the same mistake.
//!
//! Most runs have a guest's random faults, and half of those an upgrade. The others follow the script
//! in `reelection.rs`. `checks.rs` lists the invariants.

mod checks;
mod contents;
mod model;
mod reelection;
mod steps;
mod store;
mod witness;

use crossbeam_channel::{Receiver, unbounded};

use self::checks::Audit;
use self::model::encoded;
use self::steps::Command;
use self::witness::{Report, Witness};
use crate::check::Violation;
use crate::faults::nemesis::Phase;
use crate::workload::guest::{Build, Cluster, Frame, Guest};
use crate::world::plan::Plan;
use crate::world::{Outcome, play_out};
use quorate_base::mutants::Mutant;
use quorate_base::prng::Prng;
use quorate_machine::typed::planted;

/// The states that a typed campaign must reach.
pub(crate) const TYPED_STATES: &[&str] = &[
    "typed-error",
    "typed-limit-met",
    "typed-batch-rolled-back",
    "typed-timer-fired",
    "typed-timer-failed",
    "typed-timer-outdated",
    "typed-command-too-new",
    "typed-upgraded",
    "typed-restored",
    "snapshot-installed",
    "started-after-upgrade",
    "close-lost-with-term",
    "close-kept-from-term",
];

/// One request in this many is a batch.
const BATCH_EVERY: u64 = 10;
const CLIENTS: usize = 3;

type Checked = Result<(), Violation>;

fn require(holds: bool, checker: &'static str, text: impl FnOnce() -> String) -> Checked {
    if holds { Ok(()) } else { Err(Violation::new(checker, text())) }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct TypedPlan {
    pub(crate) seed: u64,
    pub(crate) mutant: Option<Mutant>,
}

impl TypedPlan {
    /// Whether a planted bug is searched for in this campaign.
    pub(crate) const fn shows(mutant: Mutant) -> bool {
        matches!(
            mutant,
            Mutant::RollBackWithoutCleared
                | Mutant::RollBackQueueAtBack
                | Mutant::RestoreDropsLastKey
                | Mutant::PageRepeatsKey
                | Mutant::KeepClosingMarks
                | Mutant::ExpireWithoutGrace
                | Mutant::OverlookUnappliedClose
        )
    }

    pub(crate) fn run(self, text: bool) -> Outcome {
        let draws = Plan::without_features(self.seed);
        let is_scripted = draws.chance("reelection", 25);
        let has_upgrade = !is_scripted && draws.chance("typed-upgrade", 50);
        let (to_new, reports) = unbounded();
        let to_old = to_new.clone();
        let new: Build = Box::new(move || Box::new(Witness::<store::Store>::new(to_new.clone())));
        let old: Build =
            Box::new(move || Box::new(Witness::<store::old::Store>::new(to_old.clone())));
        let guest = Guest::new(new, has_upgrade.then_some(old), vec![None; CLIENTS]);
        let mut plan = Plan { mutant: self.mutant, ..guest.plan(self.seed) };
        if is_scripted {
            reelection::set_up(&mut plan);
        }
        planted::plant(plan.mutants());
        let mut campaign = Campaign {
            cluster: Cluster::of(&plan, text),
            audit: Audit::default(),
            reports,
            random: plan.random("typed-commands"),
        };
        let result = if is_scripted { reelection::play(&mut campaign) } else { campaign.finish() };
        let mut world = campaign.cluster.world;
        if let Err(broken) = &result {
            world.trace.line(world.now, || format!("{}: {}", broken.checker, broken.text));
        }
        world.phase = Phase::Over;
        let violation = result.err().map(|broken| (world.now, broken));
        Outcome { violation, ..play_out(world) }
    }
}

struct Campaign {
    cluster: Cluster,
    audit: Audit,
    reports: Receiver<Report>,
    random: Prng,
}

impl Campaign {
    fn finish(&mut self) -> Checked {
        while !self.cluster.is_over() {
            self.step()?;
        }
        Ok(())
    }

    /// Processes one event, and returns the entries that it has applied for the first time.
    fn step(&mut self) -> Result<Vec<Frame>, Violation> {
        while let Some(client) = self.cluster.idle_client() {
            let random = &mut self.random;
            let count = if random.below(BATCH_EVERY) == 0 { 2 + random.below(3) } else { 1 };
            let request = (0..count).map(|_| encoded(&Command::draw(random))).collect();
            self.cluster.submit(client, request);
        }
        // The model goes first, because it explains a failure better than the cluster can.
        let stepped = self.cluster.step();
        let entries: Vec<_> = core::iter::from_fn(|| self.cluster.next_entry()).collect();
        let coverage = &mut self.cluster.world.coverage;
        for (header, payload) in &entries {
            self.audit.follow(header, payload, coverage);
        }
        self.audit.reports(self.reports.try_iter(), coverage)?;
        while let Some((node, ..)) = self.cluster.next_state() {
            self.audit.node(node, self.cluster.world.process(node).core.state())?;
        }
        stepped.map(|()| entries)
    }
}
