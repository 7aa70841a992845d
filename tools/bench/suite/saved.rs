//! `suite.json`: the hosts and the results of a suite, from which the table is written.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::steps::Step;

pub(super) const SUITE_FILE: &str = "suite.json";
pub(super) const VERSION: u32 = 1;
/// The keys of a run that are kept. Its histograms and paths stay in its own directory.
const KEPT: [&str; 8] =
    ["cases", "paths", "kinds", "commit_us", "stages_us", "settings", "environment", "hosts"];

#[derive(Serialize, Deserialize)]
pub(super) struct Saved {
    pub(super) version: u32,
    pub(super) conditions: Conditions,
    /// The CRC-32C of each program, by its name.
    pub(super) checksums: BTreeMap<String, String>,
    /// The host of each node, or the one host of everything.
    pub(super) nodes: Vec<Machine>,
    /// The client's host, if the nodes are elsewhere.
    pub(super) client: Option<Machine>,
    /// Absent in a file of release 0.1.6.
    pub(super) network: Option<Network>,
    pub(super) runs: BTreeMap<Step, Measured>,
}

/// Median round trips of a datagram without Quorate, each on the slowest path of its kind.
#[derive(Serialize, Deserialize)]
pub(super) struct Network {
    /// From the client to a node's host.
    pub(super) client_us: f64,
    /// Between the hosts of two nodes, unless they share one.
    pub(super) nodes_us: Option<f64>,
    /// The reasons why they include waits for a CPU.
    pub(super) why: Vec<String>,
}

/// The options that all runs of a table must share.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Conditions {
    pub(super) hosts: Vec<String>,
    pub(super) dir: String,
    pub(super) idle: String,
    pub(super) node_cpu: Option<usize>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Machine {
    pub(super) name: String,
    pub(super) environment: Value,
    /// The file system of `--dir`, if the host runs a node.
    pub(super) file_system: Option<String>,
    pub(super) doctor: String,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Measured {
    /// The reasons why the run is invalid.
    pub(super) why: Vec<String>,
    /// Null until the run has ended.
    result: Value,
}

impl Saved {
    /// Takes the runs of an earlier attempt, unless that measured something else.
    pub(super) fn continue_from(&mut self, earlier: Self) -> Result<(), String> {
        if earlier.conditions != self.conditions {
            let conditions = serde_json::json!(earlier.conditions);
            return Err(format!("--resume needs the options of the saved runs: {conditions}"));
        }
        if !earlier.machines().map(Machine::hardware).eq(self.machines().map(Machine::hardware)) {
            return Err(
                "the saved runs had other CPUs or another kernel; choose another --out".to_owned()
            );
        }
        for (name, checksum) in earlier.checksums {
            if *self.checksums.entry(name.clone()).or_insert_with(|| checksum.clone()) != checksum {
                return Err(format!(
                    "the saved runs had another build of {name}; choose another --out"
                ));
            }
        }
        self.runs = earlier.runs;
        Ok(())
    }

    pub(super) fn machines(&self) -> impl Iterator<Item = &Machine> {
        self.nodes.iter().chain(&self.client)
    }
}

impl Machine {
    /// Why this host's figures would not be those of a disk.
    pub(super) fn lacks_disk(&self) -> Option<String> {
        let kind = self.file_system.as_deref().filter(|kind| ["tmpfs", "ramfs"].contains(kind))?;
        Some(format!("host {}: --dir is on {kind}, and not on a disk", self.name))
    }

    pub(super) fn hardware(&self) -> String {
        let text = |key: &str| self.environment[key].as_str().unwrap_or("unknown");
        let kind = if self.environment["virtual"] == true { "virtual CPUs" } else { "CPUs" };
        format!("{} {kind} ({}, Linux {})", self.environment["cores"], text("cpu"), text("kernel"))
    }
}

impl Measured {
    pub(super) fn missing() -> Self {
        Self { why: vec!["the suite ended before this run did".to_owned()], result: Value::Null }
    }

    /// `result` is what a step has saved.
    pub(super) fn of_run(mut result: Map<String, Value>) -> serde_json::Result<Self> {
        let why = serde_json::from_value(result.get("why").cloned().unwrap_or_default())?;
        result.retain(|key, _| KEPT.contains(&key.as_str()));
        Ok(Self { why, result: result.into() })
    }

    pub(super) fn is_valid(&self) -> bool {
        self.why.is_empty()
    }

    /// The run's `--durability`, once it has ended.
    pub(super) fn durability(&self) -> Option<&str> {
        self.result["settings"]["durability"].as_str()
    }

    /// The only way to a run's figures. An error is the text that stands in their place.
    pub(super) fn figures(&self) -> Result<&Value, &'static str> {
        match &self.result {
            Value::Null => Err("not measured"),
            result if self.is_valid() => Ok(result),
            _ => Err("invalid"),
        }
    }
}
