//! The answers to the admin commands `fix list` and `fix show`. `docs/reference/status.md` describes the keys.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::protocol::Hex;
use crate::service::IdentityName;
use crate::service::fix_acceptor::{Ending, Row};

/// The refusal of every operation below feature level 5.
pub(crate) const NOT_FINALIZED: &str = "operating a FIX session needs a finalized upgrade \
                                        (feature level 5); run `quorate upgrade finalize`";

/// A page of a node's FIX sessions, in the order of their names.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FixPage {
    pub(crate) sessions: Vec<FixSession>,
    /// The sessions that follow this page.
    pub(crate) more: u64,
    /// The sessions that the node has no room to list.
    pub(crate) omitted: u64,
    /// The last entry that the sessions reflect.
    pub(crate) entry: u64,
    /// The last entry that the node has applied. `entry` reaches it within a second.
    pub(crate) applied: u64,
    /// Why the node may lack committed entries.
    pub(crate) stale: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FixSession {
    pub(crate) identity: IdentityName,
    pub(crate) logged_on: bool,
    pub(crate) suspended: Option<Suspension>,
    pub(crate) next_inbound: u64,
    pub(crate) next_outbound: u64,
    pub(crate) backlog: u64,
    pub(crate) revision: u64,
    pub(crate) last_operation: Option<LastOperation>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Suspension {
    pub(crate) since: String,
    pub(crate) by: String,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct LastOperation {
    pub(crate) id: Hex,
    pub(crate) ending: Ending,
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
            last_operation: (row.revision > 0).then_some(LastOperation { id: Hex(id), ending }),
        }
    }
}
