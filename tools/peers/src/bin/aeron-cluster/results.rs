//! Both systems' figures round by round, as a table and as JSON.

use std::fmt;

use quorate_peers::median;
use serde_json::{Value, json};

use crate::settings::Settings;
use crate::tuning::Tuning;

pub(crate) struct Results {
    /// Why the run is invalid.
    pub(crate) doubts: Vec<String>,
    settings: Value,
    trials: Vec<Value>,
    figures: Vec<Figure>,
}

struct Figure {
    key: &'static str,
    configuration: &'static str,
    /// Quorate's value and Aeron's.
    rounds: Vec<[Option<f64>; 2]>,
}

impl Figure {
    /// The medians of Quorate's values, of Aeron's, and of the ratio within each round.
    fn medians(&self) -> [Option<f64>; 3] {
        let [own, other] = [0, 1].map(|who| median(self.rounds.iter().map(|round| round[who])));
        [own, other, median(self.rounds.iter().map(|&[own, other]| Some(own? / other?)))]
    }
}

impl Results {
    pub(crate) fn new(artifact: &str, settings: &Settings) -> Self {
        let settings = json!({
            "aeron": artifact,
            "rounds": settings.rounds,
            "kills": settings.kills,
            "turn_ms": settings.turn_ms,
            "warm_up_ms": settings.warm_up_ms,
            "aeron_leader_timeout_ms": settings.leader_timeout_ms,
            "deep": settings.deep,
            "sync": settings.sync,
            "namespaces": settings.namespaces,
            "properties": settings.properties,
            "dir": settings.dir.to_string_lossy(),
        });
        Self { doubts: Vec::new(), settings, trials: Vec::new(), figures: Vec::new() }
    }

    pub(crate) fn add_trial(&mut self, tuning: &Tuning, [p50_us, per_second, deep]: [f64; 3]) {
        let Tuning { name, description, .. } = tuning;
        self.trials.push(json!({
            "name": name, "description": description, "p50_us": p50_us, "per_second": per_second,
            "deep_per_second": deep,
        }));
    }

    /// Adds one round of a figure.
    pub(crate) fn add(&mut self, key: &'static str, tuning: &Tuning, own: &Value, other: &Value) {
        let round = [own.as_f64(), other.as_f64()];
        match self.figures.iter_mut().find(|figure| figure.key == key) {
            Some(figure) => figure.rounds.push(round),
            None => {
                self.figures.push(Figure { key, configuration: tuning.name, rounds: vec![round] });
            }
        }
    }

    pub(crate) fn to_json(&self) -> Value {
        let Self { doubts, settings, trials, figures } = self;
        let mut report = json!({
            "valid": doubts.is_empty(), "why": doubts, "settings": settings, "trials": trials,
        });
        for figure in figures {
            let [own, other, ratio] = figure.medians();
            report[figure.key] = json!({
                "quorate": own, "aeron": other, "ratio": ratio,
                "configuration": figure.configuration, "rounds": figure.rounds,
            });
        }
        report
    }
}

impl fmt::Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Quorate and Aeron Cluster: three members, 32-byte commands over UDP")?;
        writeln!(f, "settings: {}", self.settings)?;
        self.trials.iter().try_for_each(|trial| writeln!(f, "trial: {trial}"))?;
        writeln!(f, "{:<16}{:>14}{:>14}{:>14}  configuration", "", "quorate", "aeron", "ratio")?;
        for figure in &self.figures {
            write!(f, "{:<16}", figure.key)?;
            for (value, digits) in figure.medians().into_iter().zip([1, 1, 3]) {
                let text = value.map_or("-".to_owned(), |value| format!("{value:.digits$}"));
                write!(f, "{text:>14}")?;
            }
            writeln!(f, "  {}", figure.configuration)?;
        }
        self.doubts.iter().try_for_each(|why| writeln!(f, "*** INVALID: {why}"))
    }
}
