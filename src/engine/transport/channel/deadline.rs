//! The message that gives a deadline to the request after it. It needs feature level 8.
//!
//! ```text
//! header only: flags = commands - 1 | the first command's number | the deadline, ns since 1970
//! ```
//!
//! The request itself is unchanged, so it has the same size limit and is appended in the same way.

use super::message::RequestHeader;
use quorate_base::types::{ClientSequence, Timestamp};

/// [`RequestHeader::kind`] of the message.
pub const REQUEST_DEADLINE: u8 = 10;

/// The latest time, on the leader's clock, at which some consecutive commands may enter the log. The
/// default covers none.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Deadline {
    pub time: Timestamp,
    first: u64,
    /// The number after that of the last command.
    end: u64,
}

impl Deadline {
    /// The message that precedes `request`, which is a command, a batch or a run.
    #[must_use]
    pub fn message(request: &RequestHeader, time: Timestamp) -> RequestHeader {
        RequestHeader {
            length: (size_of::<RequestHeader>() as u32).into(),
            kind: REQUEST_DEADLINE,
            reserved: 0.into(),
            received_through: time.0.into(),
            ..*request
        }
    }

    #[must_use]
    pub fn read(message: &RequestHeader) -> Self {
        let first = message.client_sequence.get();
        let end = first.saturating_add(message.run_commands());
        Self { time: Timestamp(message.received_through.get()), first, end }
    }

    #[inline(always)]
    #[must_use]
    pub fn covers(&self, command: ClientSequence) -> bool {
        command.0 < self.end && command.0 >= self.first
    }

    /// Whether `time` is too late for this command.
    #[inline(always)]
    #[must_use]
    pub fn is_missed(&self, command: ClientSequence, time: Timestamp) -> bool {
        self.covers(command) && time > self.time
    }

    /// Whether it may cover any command.
    #[inline(always)]
    #[must_use]
    pub fn is_set(&self) -> bool {
        self.end != 0
    }
}
