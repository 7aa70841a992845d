//! An operator's requests about calls on their way to the leader's core, and the core's reports.

use crossbeam_channel::{Receiver, Sender, bounded};

use super::ServiceEvent;
use crate::frame::controls::Who;
use crate::frame::held_calls::Decision;
use crate::limits::CALL_RESULT_BYTES_MAX;

/// The most calls in one report.
pub const PAGE: usize = 64;
const REQUESTS_MAX: usize = 4;

#[derive(Clone, Copy, Debug)]
#[allow(clippy::large_enum_variant)] // the core must not free a box
pub enum CallAction {
    /// Lists the unfinished events after this number.
    List {
        after: u64,
    },
    Decide(Decision, Who),
    /// Finishes an event with the first `length` bytes of `command` as its outcome.
    Answer {
        number: u64,
        length: usize,
        command: [u8; CALL_RESULT_BYTES_MAX],
    },
}

#[derive(Clone, Copy, Debug)]
pub struct CallRequest {
    /// The report repeats it.
    pub ticket: u64,
    pub action: CallAction,
}

/// The state after a request's entry was applied.
#[derive(Clone, Copy, Debug)]
pub struct CallReport {
    pub ticket: u64,
    /// How many calls the request has released, dropped or answered.
    pub changed: u64,
    /// The code with which the service has rejected an answer.
    pub rejection: Option<u16>,
    /// New calls are held.
    pub is_holding: bool,
    pub held: u64,
    /// Timers are overdue, and may add further calls.
    pub has_due_timers: bool,
    /// The listed events, and whether each is held.
    pub calls: [Option<(ServiceEvent, bool)>; PAGE],
}

/// Both threads have both ends, which outlast a restart of the node.
#[derive(Clone, Debug)]
pub struct CallChannels {
    requests: (Sender<CallRequest>, Receiver<CallRequest>),
    reports: (Sender<CallReport>, Receiver<CallReport>),
}

impl CallChannels {
    pub(super) fn new() -> Self {
        // Control takes the reports before it sends a request, so each of them finds room.
        Self { requests: bounded(REQUESTS_MAX), reports: bounded(REQUESTS_MAX + 2) }
    }

    /// Returns whether there was room.
    #[must_use]
    pub fn request(&self, request: &CallRequest) -> bool {
        self.requests.0.try_send(*request).is_ok()
    }

    #[inline]
    #[must_use]
    pub fn has_request(&self) -> bool {
        !self.requests.1.is_empty()
    }

    #[must_use]
    pub fn next_request(&self) -> Option<CallRequest> {
        super::mail(&self.requests.1)
    }

    pub fn report(&self, report: &CallReport) {
        let _ = self.reports.0.try_send(*report);
    }

    #[must_use]
    pub fn next_report(&self) -> Option<CallReport> {
        super::mail(&self.reports.1)
    }
}
