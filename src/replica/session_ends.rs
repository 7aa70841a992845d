//! Sessions end through the log, so that they end on every node.

use zerocopy::IntoBytes;
use zerocopy::little_endian::U64;

use super::core::{Core, Now, Work};
use crate::frame::Kind;
use crate::frame::payload::SessionClose;
use crate::journal::SegmentMemory;
use crate::service::{CloseReason, Service};
use crate::stream::network::Network;
use crate::types::SessionId;

/// A new leader gives every client so many leader timeouts to find it.
const GRACE_TIMEOUTS: u64 = 10;

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Whether there was room for the entry.
    pub(super) fn append_close(&mut self, now: Now, session: SessionId, why: CloseReason) -> bool {
        let close =
            SessionClose { session: U64::new(session.0), reason: why as u8, reserved: [0; 7] };
        self.append_entry(now, Kind::SessionClose, &[close.as_bytes()])
    }

    /// Closes one session whose client has been silent for too long.
    pub(super) fn expire_session(&mut self, now: Now) {
        let Work::Leader(leading) = &self.work else { return };
        let not_before = leading.opened_at.plus(GRACE_TIMEOUTS * self.settings.leader_timeout_ns);
        if let Some(session) = self.state.sessions_mut().silent(now.at, not_before)
            && !self.append_close(now, session, CloseReason::Silent)
        {
            self.state.sessions_mut().hear(session, now.at); // tried again when it falls silent again
        }
    }
}
