//! The answer to the admin command `edges`: what the leader knows about each location's edge.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The locations that have had an edge.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Edges {
    /// One element for each location.
    pub edges: Vec<Edge>,
    /// The edges and location clients that have rejected the leader's certificate in the last 10 seconds.
    pub distrusted_by: Vec<IpAddr>,
    /// The number of modules that keep failing, on the edge or on the leader, for each location that
    /// has reported it. The empty ID stands for the systems without a location.
    pub failing_modules: BTreeMap<String, u16>,
}

/// Describes an element of [`Edges::failing_modules`].
pub fn failing_text(location: &str, failing: u16) -> String {
    if location.is_empty() {
        format!("modules without a location that keep failing: {failing}")
    } else {
        format!("modules of location {location:?} that keep failing: {failing}")
    }
}

/// The edge of one location.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Edge {
    /// The location's ID.
    pub location: String,
    /// Whether the edge is connected to the leader.
    pub connected: bool,
    /// The location's last recorded reload, or 0.
    pub reload_id: u32,
    /// The committed bytes that its copy lacks. `None` if it is disconnected or keeps no copy.
    pub copy_lag_bytes: Option<u64>,
    /// `None` if the edge is disconnected or cannot report.
    pub code: Option<ReportedCode>,
    /// What the edge has reported about its certificate for panels.
    pub certificate_problem: Option<String>,
    /// That problem keeps panels from connecting.
    pub certificate_rejected: bool,
}

/// The code that an edge has reported.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ReportedCode {
    /// The edge has the recorded commit, or needs none.
    pub ready: bool,
    /// The commit from which it would start a module.
    pub checked_out: Option<String>,
    /// The commits from which its modules run.
    pub running: Vec<String>,
    /// The number of modules that cannot start for lack of code.
    pub without_code: u16,
    /// The number of modules that were started before the last reload.
    pub awaiting_reload: u16,
    /// The number of modules that run files from `reload --file`. `None` if the edge does not report it.
    pub edited: Option<u16>,
    /// What needs an operator's attention, if it lasts.
    pub problem: Option<String>,
}
