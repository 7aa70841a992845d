//! The answers to the admin command `locations`.
//!
//! Field names and order are the JSON keys that scripts rely on. Readers ignore unknown keys and
//! default missing ones, so they work with older and newer nodes.
#![allow(missing_docs)] // not in the documented API; most fields are the flags of the same name

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The reply to `locations`: all records, sorted by ID.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LocationList {
    pub locations: Vec<Stored<Location>>,
    pub systems: Vec<Stored<System>>,
    pub modules: Vec<Stored<Module>>,
}

/// The reply to `locations KIND ID`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(bound(deserialize = "T: Deserialize<'de> + Default"))]
pub struct Lookup<T> {
    pub record: Option<Stored<T>>,
    /// Only for a location, and only from the leader.
    pub edge: Option<EdgeStatus>,
    pub refusals: Option<Rejections>,
}

/// A record's fields, and the log entry that last changed them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, bound(deserialize = "T: Deserialize<'de> + Default"))]
pub struct Stored<T> {
    pub kind: String,
    pub id: String,
    #[serde(flatten)]
    pub fields: T,
    pub entry: u64,
    pub since: String,
    pub by: String,
    /// The entry that the change was based on.
    pub after: u64,
    /// The ID of the command that made the change.
    pub order: u64,
    /// Only for a location.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_charge: Option<Ownership>,
}

/// The fields of a record of any kind.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
#[non_exhaustive]
pub enum Fields {
    Removed {
        removed: bool,
    },
    Location(Box<Location>),
    System(System),
    Module(Module),
    Assignment {
        epoch: u64,
        offered: u64,
        owner: String,
        alone: bool,
        incidents: u32,
        profile: String,
    },
    Ledger(Ledger),
    Secret(Secret),
    Clients(Clients),
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Location {
    pub name: String,
    pub description: String,
    pub failover: bool,
    pub held: bool,
    pub profile: String,
    pub neither_has_control: String,
    pub timeout_ms: u32,
    pub window: Option<Window>,
    pub commit: String,
    pub admins: Vec<String>,
    pub guards: Vec<String>,
    pub verifier: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Window {
    pub start: String,
    pub zone: String,
    pub length_s: u32,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct System {
    pub name: String,
    pub description: String,
    pub location: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Module {
    pub system: String,
    pub name: String,
    pub index: u16,
    pub address: String,
    pub driver: String,
    pub stage: String,
    pub stopped: bool,
    pub always: bool,
    #[serde(skip_serializing_if = "Map::is_empty")]
    pub settings: Map<String, Value>,
}

/// The periods in which either side acted alone, oldest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Ledger {
    pub spans: Vec<Span>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Span {
    pub side: String,
    pub token: String,
    pub began: String,
    pub until: String,
    /// `goes_on`, `interrupted` or `ended`.
    pub state: String,
    pub tasks: u32,
}

/// The second secret of a location during a rotation.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Secret {
    pub verifier: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Clients {
    /// The address on which the edge serves clients.
    pub edge: Option<String>,
    pub revoked: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Ownership {
    /// `edge`, `group` or `nobody`.
    pub who: String,
    pub alone: bool,
    pub epoch: u64,
    pub since: String,
    pub by: String,
    pub incidents: u32,
    /// An epoch that the edge has not yet accepted.
    pub offer: Option<u64>,
    pub profile: String,
    pub lease_s: Option<u64>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct EdgeStatus {
    pub connected: bool,
    pub silent_ms: u64,
    /// The cluster's token, while it runs the modules.
    pub group_acts_with: Option<String>,
    pub log: Option<LogProgress>,
}

/// The end of an edge's log copy, and of the leader's log at the same time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LogProgress {
    pub to: u64,
    pub end: u64,
}

/// Connections that a node's edge listener has closed, by reason.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Rejections {
    pub unproven: u64,
    pub garbage: u64,
    pub silent: u64,
    pub crowded: u64,
}
