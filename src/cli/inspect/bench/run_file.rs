//! `run.json`: the saved report of a run, with everything that `compare` and `report` need.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::tail::Sample;
use crate::failure::Failure;

/// The file's name in the run's directory.
pub const RUN_FILE: &str = "run.json";
/// The key of the maximum among the percentiles.
pub const LONGEST: &str = "max";

/// The fields that are read back.
#[derive(Debug, Deserialize)]
pub struct Run {
    /// The reasons why the run is invalid. Empty if it is valid.
    pub why: Vec<String>,
    /// By series name.
    pub rounds: BTreeMap<String, Rounds>,
    /// For a sweep: the results at each rate.
    #[serde(default)]
    pub ladder: Vec<Rung>,
    /// The injected faults.
    #[serde(default)]
    pub troubles: Vec<FaultRecord>,
    /// For a throughput run: the rate per second, by series name.
    #[serde(default)]
    pub throughput: Map<String, Value>,
    /// For `drive`: its slowest commands over time.
    #[serde(default)]
    pub tail: Vec<Sample>,
    /// The command line.
    #[serde(default)]
    pub command: Vec<String>,
    /// For a cluster: per-stage latencies, by subject.
    #[serde(default)]
    pub stages_us: Map<String, Value>,
    #[serde(default)]
    pub settings: Map<String, Value>,
    #[serde(default)]
    pub environment: Map<String, Value>,
}

/// The result of one subject at one rate of a sweep.
#[derive(Debug, Deserialize)]
pub struct Rung {
    /// The key in `Run::rounds`.
    pub name: String,
    pub subject: String,
    pub payload_bytes: u64,
    pub rate_per_second: f64,
    /// Whether the subject sustained the rate. If not, its latencies are meaningless.
    pub keeps_up: bool,
    /// Latency by percentile; `None` where there were too few samples.
    pub us: BTreeMap<String, Option<f64>>,
}

/// All rounds of one measured series.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Rounds {
    /// Whether this is a baseline, which shows what the machine can do.
    pub is_floor: bool,
    /// The display unit's name, and the recorded nanoseconds per unit.
    pub unit: (String, f64),
    /// Start of each round, in Unix seconds.
    pub begin_s: Vec<f64>,
    /// By percentile: one value per round, or `None` where it had too few samples.
    pub ns: BTreeMap<String, Vec<Option<u64>>>,
    /// Duration of each round, in seconds.
    #[serde(default)]
    pub lasted_s: Vec<f64>,
    /// Per round, the sample count of each non-empty step (see [`crate::bench::distribution::STEPS`]).
    #[serde(default)]
    pub spread: Vec<Vec<(u32, u64)>>,
    /// The percentiles that `report` shows, over all rounds. An `.hgrm` file has no exact row for some.
    #[serde(default)]
    pub overall_ns: BTreeMap<String, u64>,
}

/// The record of one injected fault.
#[derive(Debug, Deserialize)]
pub struct FaultRecord {
    pub kind: String,
    /// Injection time, in Unix seconds.
    pub begin_s: f64,
    /// Start and end of the client's outage, relative to the injection.
    pub silence_ms: [f64; 2],
    /// Observed events and their times, relative to the injection.
    pub marks_ms: Vec<(String, f64)>,
}

impl Run {
    /// Reads and validates the file.
    pub fn read(file: &Path) -> Result<Self, Failure> {
        let wrong = |why: String| Failure::usage(format!("{}: {why}", file.display()));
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
