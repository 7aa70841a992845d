//! Records in the log which sessions have strict order. The record precedes
//! the first command of the channel whose hello asks for it.

use zerocopy::IntoBytes;

use crate::core::{Core, Now};
use quorate_base::frame::Kind;
use quorate_base::frame::order::strict_order_record;
use quorate_base::types::SessionId;
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_transport::stream::network::Network;

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Appends the record for a strict client's session, unless it has one. Returns false if that is
    /// not possible now.
    pub(super) fn record_strict_order(&mut self, now: Now, session: SessionId) -> bool {
        self.state.sessions().is_strict(session)
            || self.work.may_append(now.at)
                && self.append_entry(
                    now,
                    Kind::GroupSetting,
                    &[strict_order_record(session).as_bytes()],
                )
    }
}
