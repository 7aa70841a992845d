//! The answers to the admin commands `fix list` and `fix show`. The status pages in `docs` describe the keys.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::protocol::Hex;
use quorate_machine::service::IdentityName;
use quorate_machine::service::fix_acceptor::{Ending, OpenCancels, Row};

/// A page of a node's FIX sessions, in the order of their names.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FixPage {
    pub sessions: Vec<FixSession>,
    /// The sessions that follow this page.
    pub more: u64,
    /// The sessions that the node has no room to list.
    pub omitted: u64,
    /// The last entry that the sessions reflect.
    pub entry: u64,
    /// The last entry that the node has applied. `entry` reaches it within a second.
    pub applied: u64,
    /// Why the node may lack committed entries.
    pub stale: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FixSession {
    pub identity: IdentityName,
    pub logged_on: bool,
    pub suspended: Option<Suspension>,
    pub next_inbound: u64,
    pub next_outbound: u64,
    pub backlog: u64,
    pub revision: u64,
    pub last_operation: Option<LastOperation>,
    pub open_cancels: Option<Cancels>,
    #[serde(default)]
    pub unreconciled: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Cancels {
    pub count: u64,
    pub refused: u64,
    pub first_ids: Vec<String>,
    #[serde(default)]
    pub counted_by_service: bool,
    pub undeclared_type: Option<String>,
    #[serde(default)]
    pub only_accepted: bool,
}

impl From<&OpenCancels> for Cancels {
    fn from(open: &OpenCancels) -> Self {
        Self {
            count: open.count,
            refused: open.refused,
            first_ids: open.ids().map(str::to_owned).collect(),
            counted_by_service: open.is_counted_by_service,
            only_accepted: open.is_only_accepted,
            undeclared_type: open
                .undeclared_type
                .map(|padded| String::from_utf8_lossy(&padded).trim_end_matches('\0').to_owned()),
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Suspension {
    pub since: String,
    pub by: String,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct LastOperation {
    pub id: Hex,
    pub ending: Ending,
}

impl From<&Row> for FixSession {
    fn from(row: &Row) -> Self {
        let suspended = row.suspension.map(|(since, by)| {
            let since = jiff::Timestamp::UNIX_EPOCH + Duration::from_nanos(since.0);
            Suspension { since: format!("{since:.0}"), by: by.to_string() }
        });
        let (id, ending) = row.last;
        Self {
            identity: row.party,
            logged_on: row.is_logged_on,
            suspended,
            next_inbound: row.next_inbound,
            next_outbound: row.next_outbound,
            backlog: row.backlog,
            revision: row.revision,
            open_cancels: None,
            unreconciled: false,
            last_operation: (row.revision > 0).then_some(LastOperation { id: Hex(id), ending }),
        }
    }
}
