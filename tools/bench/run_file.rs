//! `run.json`: the report of a run with all that later comparisons and pictures need.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::failure::Failure;

/// Its name in the folder of the run.
pub(crate) const RUN_FILE: &str = "run.json";
/// What stands for the longest duration among the percentiles.
pub(crate) const LONGEST: &str = "max";

/// What is read of it.
#[derive(Debug, Deserialize)]
pub(crate) struct Run {
    /// Why it must not be believed; empty: it may.
    pub(crate) why: Vec<String>,
    /// By name of what was measured.
    pub(crate) rounds: BTreeMap<String, Rounds>,
    /// Of a sweep: what was measured at each rate.
    #[serde(default)]
    pub(crate) ladder: Vec<Rung>,
    /// Of a group that was troubled.
    #[serde(default)]
    pub(crate) troubles: Vec<Told>,
    /// Of a run that measures how much goes through: so many a second, by what was measured.
    #[serde(default)]
    pub(crate) throughput: Map<String, Value>,
    /// The command line.
    #[serde(default)]
    pub(crate) command: Vec<String>,
    /// Of a group: how long each part of a command's life took, by who was measured.
    #[serde(default)]
    pub(crate) stages_us: Map<String, Value>,
    #[serde(default)]
    pub(crate) settings: Map<String, Value>,
    #[serde(default)]
    pub(crate) environment: Map<String, Value>,
}

/// One subject at one rate.
#[derive(Debug, Deserialize)]
pub(crate) struct Rung {
    /// Among the rounds.
    pub(crate) name: String,
    pub(crate) subject: String,
    pub(crate) payload_bytes: u64,
    pub(crate) rate_per_second: f64,
    /// Otherwise its latencies mean nothing.
    pub(crate) keeps_up: bool,
    /// By percentile, where there were samples enough.
    pub(crate) us: BTreeMap<String, Option<f64>>,
}

/// All rounds of one thing that was measured.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Rounds {
    /// It is measured for comparison, and says what the machine can do.
    pub(crate) is_floor: bool,
    /// The unit to show its durations in, and how many of the nanoseconds below make one of it.
    pub(crate) unit: (String, f64),
    /// When each began, in seconds since 1970.
    pub(crate) begin_s: Vec<f64>,
    /// By percentile: one value for each round, or nothing where it had too few samples.
    pub(crate) ns: BTreeMap<String, Vec<Option<u64>>>,
    /// How long each lasted, in seconds.
    #[serde(default)]
    pub(crate) lasted_s: Vec<f64>,
    /// How many samples each had in which step of [`crate::distribution::STEPS`], those without any left out.
    #[serde(default)]
    pub(crate) spread: Vec<Vec<(u32, u64)>>,
}

/// A trouble that a group was put in.
#[derive(Debug, Deserialize)]
pub(crate) struct Told {
    pub(crate) kind: String,
    /// In seconds since 1970.
    pub(crate) begin_s: f64,
    /// From when to when a client had no answer, after that.
    pub(crate) silence_ms: [f64; 2],
    /// What happened when, after that.
    pub(crate) marks_ms: Vec<(String, f64)>,
}

impl Run {
    /// Reads the file, and says what is wrong with it.
    pub(crate) fn read(file: &Path) -> Result<Self, Failure> {
        let wrong = |why: String| Failure::Usage(format!("{}: {why}", file.display()));
        let text = fs::read_to_string(file).map_err(|error| wrong(error.to_string()))?;
        let run: Self = serde_json::from_str(&text).map_err(|error| wrong(error.to_string()))?;
        let uneven = run.rounds.iter().find(|(_, rounds)| !rounds.is_even());
        match uneven {
            Some((name, _)) => Err(wrong(format!("rounds.{name}: lists of different lengths"))),
            None => Ok(run),
        }
    }
}

impl Rounds {
    fn is_even(&self) -> bool {
        let rounds = self.begin_s.len();
        // Runs of earlier versions have no spread.
        let spread = self.spread.len();
        self.ns.values().all(|values| values.len() == rounds)
            && spread == self.lasted_s.len()
            && (spread == rounds || spread == 0)
    }
}
