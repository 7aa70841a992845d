//! Finds the best way to run Aeron for each figure: a configuration of the members, and a setting of the client.

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::jvm::Java;
use crate::load::{Figure, Load};
use crate::results::median;
use crate::settings::Settings;
use crate::tuning::{Tuning, UNFRAGMENTED};

/// Unmeasured load before each trial.
const LEAD_IN_MS: u64 = 100;
/// How often the warm-up goes through all loads.
const WARM_UP_PASSES: u64 = 2;

/// A warm cluster, and how it did.
pub(crate) struct Candidate {
    pub(crate) tuning: &'static Tuning,
    pub(crate) cluster: Cluster,
    trials: Vec<Trial>,
}

struct Trial {
    load: Load,
    variant: u64,
    /// The median of each of the load's figures.
    medians: Vec<Option<f64>>,
}

/// The index of a candidate, and the variant of the load.
pub(crate) type Choice = (usize, u64);

impl Candidate {
    /// Starts a cluster, lets the JIT compilers work under all loads, and measures it.
    pub(crate) fn try_out(
        settings: &Settings,
        java: &Java,
        tuning: &'static Tuning,
    ) -> Result<Self, String> {
        let variants =
            |&load: &Load| load.variants(settings).into_iter().map(move |variant| (load, variant));
        let all: Vec<_> = settings.loads.iter().flat_map(variants).collect();
        let mut cluster = Cluster::start(java, settings, tuning, None)?;
        let each_ms = (settings.warm_up_ms / WARM_UP_PASSES / all.len() as u64).max(1);
        let warm_up = all.iter().flat_map(|(load, variant)| load.orders(*variant, 0, each_ms));
        let warm_up: Vec<_> = warm_up.collect();
        for _ in 0..WARM_UP_PASSES {
            cluster.measure(&warm_up)?;
        }
        if tuning.merges {
            cluster.pin(settings)?;
        }
        // The passes go through all loads, so that a disturbance spoils only one trial of each.
        let mut results = vec![Vec::new(); all.len()];
        for _ in 0..settings.trials {
            for ((load, variant), results) in all.iter().zip(&mut results) {
                results.push(cluster.measure(&load.orders(
                    *variant,
                    LEAD_IN_MS,
                    settings.trial_ms,
                ))?);
            }
        }
        let trial = |((load, variant), results): ((Load, u64), Vec<Value>)| {
            let figures = load.figures().into_iter();
            let medians =
                figures.map(|figure| median(results.iter().map(|one| figure.of_aeron(one))));
            Trial { load, variant, medians: medians.collect() }
        };
        Ok(Self { tuning, cluster, trials: all.into_iter().zip(results).map(trial).collect() })
    }

    /// The trial with the best value of the load's figure with this index.
    fn best(&self, load: Load, index: usize) -> (f64, &Trial) {
        let figure = &load.figures()[index];
        let trials = self.trials.iter().filter(|trial| trial.load == load);
        let costs = trials.map(|trial| (figure.cost(trial.medians[index]), trial));
        costs.min_by(|a, b| a.0.total_cmp(&b.0)).expect("every load has a variant")
    }

    /// The best value of each figure by which candidates are chosen.
    pub(crate) fn to_json(&self, loads: &[Load]) -> Value {
        let mut object = json!({"name": self.tuning.name, "description": self.tuning.description});
        for &load in loads {
            for (index, figure) in load.figures().into_iter().enumerate() {
                if figure.judge == index {
                    object[figure.key] = json!(self.best(load, index).1.medians[index]);
                }
            }
        }
        object
    }
}

/// The load's figures, each with the way to run Aeron for it.
///
/// On Ethernet's packets each figure appears a second time, for an Aeron that avoids IP fragments. Many networks drop those,
/// and one lost fragment costs a whole datagram.
pub(crate) fn choose(
    candidates: &[Candidate],
    load: Load,
    settings: &Settings,
) -> Vec<(Figure, Choice)> {
    let mut choices = Vec::new();
    for figure in load.figures() {
        let all = candidates.iter().map(|candidate| candidate.best(load, figure.judge)).enumerate();
        let best = all.min_by(|(_, a), (_, b)| a.0.total_cmp(&b.0));
        let (index, (_, trial)) = best.expect("at least one configuration is tried");
        choices.push((figure, (index, trial.variant)));
    }
    let unfragmented = candidates.iter().position(|one| one.tuning.name == UNFRAGMENTED);
    if let Some(index) =
        unfragmented.filter(|_| settings.namespaces || !settings.fleet.hosts.is_empty())
    {
        for mut figure in load.figures() {
            let (_, trial) = candidates[index].best(load, figure.judge);
            figure.key = format!("{UNFRAGMENTED}_{}", figure.key);
            choices.push((figure, (index, trial.variant)));
        }
    }
    choices
}

/// Stops the candidates that no figure uses.
pub(crate) fn drop_losers(candidates: &mut Vec<Candidate>, settings: &Settings) {
    let choices = settings.loads.iter().flat_map(|load| choose(candidates, *load, settings));
    let winners: Vec<_> = choices.map(|(_, (index, _))| candidates[index].tuning.name).collect();
    candidates.retain(|one| winners.contains(&one.tuning.name));
}
