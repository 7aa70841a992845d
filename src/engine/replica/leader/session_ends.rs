//! Closes sessions through log entries, so that every node closes them at the same position.

use zerocopy::IntoBytes;
use zerocopy::little_endian::U64;

use crate::core::{Core, Now, Work};
use quorate_base::frame::Kind;
use quorate_base::frame::payload::SessionClose;
use quorate_base::mutants::Mutant;
use quorate_base::types::SessionId;
use quorate_journal::SegmentMemory;
use quorate_machine::service::{CloseReason, Service};
use quorate_transport::stream::network::Network;

/// A new leader expires no session for this many leader timeouts, so that clients can find it.
const GRACE_TIMEOUTS: u64 = 10;

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Appends a session-close entry. No command of the session follows it. Returns whether the
    /// log had room.
    pub(crate) fn append_close(&mut self, now: Now, session: SessionId, why: CloseReason) -> bool {
        let close =
            SessionClose { session: U64::new(session.0), reason: why as u8, reserved: [0; 7] };
        if !self.append_entry(now, Kind::SessionClose, &[close.as_bytes()]) {
            return false;
        }
        match self.clients.channels.find(session) {
            Some(channel) => self.clients.ingress[channel.0 as usize].closing = true,
            None => self.clients.untracked_end = self.log.tail().position,
        }
        true
    }

    /// Closes one session whose client has been silent for too long.
    pub(crate) fn expire_session(&mut self, now: Now) {
        let Work::Leader(leading) = &self.work else { return };
        let timeouts = if self.planted(Mutant::ExpireWithoutGrace) { 0 } else { GRACE_TIMEOUTS };
        let not_before = leading.opened_at.plus(timeouts * self.settings.leader_timeout_ns);
        if let Some(session) = self.state.sessions_mut().silent(now.at, not_before)
            && !self.append_close(now, session, CloseReason::Silent)
        {
            self.state.sessions_mut().hear(session, now.at); // retry after another timeout
        }
    }
}
