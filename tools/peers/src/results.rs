//! Both systems' figures round by round, as a table and as JSON.

use std::path::PathBuf;
use std::{fmt, fs};

use serde_json::{Value, json};

use crate::chart;
use crate::settings::{Settings, Syncing};

pub(crate) struct Results {
    /// Why the run is invalid.
    pub(crate) doubts: Vec<String>,
    /// All rounds have been measured.
    pub(crate) is_complete: bool,
    /// The share of the datagrams that `--loss` has dropped.
    pub(crate) lost_percent: Option<f64>,
    out: Option<PathBuf>,
    settings: Value,
    trials: Vec<Value>,
    figures: Vec<Figure>,
}

struct Figure {
    key: String,
    configuration: &'static str,
    /// How Aeron's client sends.
    client: String,
    /// Quorate's value and Aeron's.
    rounds: Vec<[Option<f64>; 2]>,
    /// One for each round.
    conditions: Vec<Value>,
}

/// One round of a figure.
pub(crate) struct Round<'a> {
    /// Quorate's value and Aeron's.
    pub(crate) values: [Option<f64>; 2],
    /// The report of `quorate-bench`.
    pub(crate) report: &'a Value,
    /// The number of reasons for which either value is invalid.
    pub(crate) doubts: usize,
}

impl Round<'_> {
    fn conditions(&self) -> Value {
        let case = &self.report["cases"][0];
        let bare = case["bare_disk_ratio"].as_f64().zip(case["per_second"].as_f64());
        json!({
            "doubts": self.doubts,
            "stolen_percent": self.report["environment"]["stolen_percent"],
            "bare_disk_per_second": bare.map(|(ratio, own)| ratio * own),
        })
    }
}

impl Figure {
    /// The medians of Quorate's values, of Aeron's, and of the ratio within each round.
    fn medians(&self) -> [Option<f64>; 3] {
        let [own, other] = [0, 1].map(|who| median(self.rounds.iter().map(|round| round[who])));
        [own, other, median(self.ratios())]
    }

    fn ratios(&self) -> impl Iterator<Item = Option<f64>> {
        self.rounds.iter().map(|&[own, other]| Some(own? / other?))
    }

    /// The lowest and the highest ratio of a round.
    fn range(&self) -> [Option<f64>; 2] {
        [f64::min, f64::max].map(|pick| self.ratios().flatten().reduce(pick))
    }
}

impl Results {
    pub(crate) fn new(artifact: &str, settings: &Settings) -> Self {
        let out = settings.out.clone();
        let settings = json!({
            "aeron": artifact,
            "rounds": settings.rounds,
            "kills": settings.kills,
            "turn_ms": settings.turn_ms,
            "warm_up_ms": settings.warm_up_ms,
            "aeron_leader_timeout_ms": settings.leader_timeout_ms,
            "deep": settings.deep,
            "sync": settings.syncing == Syncing::All,
            "durability": settings.syncing.durability(),
            "trials": settings.trials,
            "trial_ms": settings.trial_ms,
            "gather_us": settings.gather_us,
            "namespaces": settings.namespaces,
            "hosts": settings.fleet.hosts.iter().map(ToString::to_string).collect::<Vec<_>>(),
            "node_cpu": settings.fleet.node_cpu,
            "gro": settings.gro,
            "leader_disk": settings.leader_disk,
            "properties": settings.properties,
            "dir": settings.dir.to_string_lossy(),
        });
        Self {
            doubts: Vec::new(),
            is_complete: false,
            lost_percent: None,
            out,
            settings,
            trials: Vec::new(),
            figures: Vec::new(),
        }
    }

    /// Records why the run is invalid.
    pub(crate) fn doubt(&mut self, why: String) {
        eprintln!("invalid: {why}");
        self.doubts.push(why);
    }

    pub(crate) fn add_trial(&mut self, trial: Value) {
        eprintln!("trial: {trial}");
        self.trials.push(trial);
    }

    pub(crate) fn add(
        &mut self,
        key: &str,
        configuration: &'static str,
        client: &str,
        round: &Round<'_>,
    ) {
        eprintln!("{key:<34}{}{}", cell(round.values[0], 1), cell(round.values[1], 1));
        let place = self.figures.iter().position(|figure| figure.key == key).unwrap_or_else(|| {
            self.figures.push(Figure {
                key: key.to_owned(),
                configuration,
                client: client.to_owned(),
                rounds: Vec::new(),
                conditions: Vec::new(),
            });
            self.figures.len() - 1
        });
        self.figures[place].rounds.push(round.values);
        self.figures[place].conditions.push(round.conditions());
    }

    /// Writes the results so far to the directory of `--out`.
    pub(crate) fn save(&self) -> Result<(), String> {
        let Some(dir) = &self.out else { return Ok(()) };
        let report = self.to_json();
        let write = || {
            fs::create_dir_all(dir)?;
            fs::write(dir.join("report.json"), format!("{report:#}\n"))?;
            fs::write(dir.join("report.txt"), self.to_string())?;
            [("latency.svg", chart::latency(&report)), ("sizes.svg", chart::sizes(&report))]
                .into_iter()
                .try_for_each(|(name, svg)| {
                    svg.map_or(Ok(()), |svg| fs::write(dir.join(name), svg))
                })
        };
        write().map_err(|error| format!("--out {}: {error}", dir.display()))
    }

    pub(crate) fn to_json(&self) -> Value {
        let Self { doubts, is_complete, settings, trials, figures, .. } = self;
        let mut report = json!({
            "valid": doubts.is_empty(), "why": doubts, "complete": is_complete,
            "settings": settings, "trials": trials, "lost_percent": self.lost_percent,
        });
        for figure in figures {
            let [own, other, ratio] = figure.medians();
            report[&figure.key] = json!({
                "quorate": own, "aeron": other, "ratio": ratio, "ratio_range": figure.range(),
                "configuration": figure.configuration, "client": figure.client,
                "rounds": figure.rounds, "conditions": figure.conditions,
            });
        }
        report
    }
}

impl fmt::Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Quorate and Aeron Cluster: three members over UDP")?;
        writeln!(f, "settings: {}", self.settings)?;
        self.trials.iter().try_for_each(|trial| writeln!(f, "trial: {trial}"))?;
        if let Some(percent) = self.lost_percent {
            writeln!(f, "lost: {percent:.3} % of the datagrams")?;
        }
        let headings = ["quorate", "aeron", "ratio", "lowest", "highest"];
        let headings = headings.map(|heading| format!("{heading:>14}")).concat();
        writeln!(f, "{:<34}{headings}  configuration", "")?;
        for figure in &self.figures {
            write!(f, "{:<34}", figure.key)?;
            let values = figure.medians().into_iter().chain(figure.range());
            for (value, digits) in values.zip([1, 1, 3, 3, 3]) {
                f.write_str(&cell(value, digits))?;
            }
            writeln!(f, "  {}, {}", figure.configuration, figure.client)?;
        }
        self.doubts.iter().try_for_each(|why| writeln!(f, "*** INVALID: {why}"))
    }
}

fn cell(value: Option<f64>, digits: usize) -> String {
    format!("{:>14}", value.map_or("-".to_owned(), |value| format!("{value:.digits$}")))
}

/// The median of the values that are present.
pub(crate) fn median(values: impl Iterator<Item = Option<f64>>) -> Option<f64> {
    let mut values: Vec<f64> = values.flatten().collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied()
}
