//! The answer to the admin command `calls report`.

use serde::{Deserialize, Serialize};

use quorate_base::link::calls::CallReport;

/// What the plan of every recovery that can lose entries says about calls.
pub const HOLD_NOTICE: &str =
    "any calls to other systems; see `calls list`. A log below feature level 7 holds none";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CallAnswer {
    /// `None` until the leader has carried the request out.
    pub report: Option<CallPage>,
}

/// See [`CallReport`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CallPage {
    pub changed: u64,
    pub rejection: Option<u16>,
    pub holding: bool,
    pub held: u64,
    pub timers_due: bool,
    pub calls: Vec<ListedCall>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListedCall {
    pub number: u64,
    pub key: String,
    pub held: bool,
    /// In hexadecimal.
    pub bytes: String,
}

impl From<&CallReport> for CallPage {
    fn from(report: &CallReport) -> Self {
        let calls = report.calls.iter().flatten().map(|(event, held)| ListedCall {
            number: event.number(),
            key: event.key().to_string(),
            held: *held,
            bytes: hex::encode(event.bytes()),
        });
        Self {
            changed: report.changed,
            rejection: report.rejection,
            holding: report.is_holding,
            held: report.held,
            timers_due: report.has_due_timers,
            calls: calls.collect(),
        }
    }
}
