//! Records in the log which sessions have strict order, from feature level 6 on. The record precedes
//! the first command of the channel whose hello asks for it.

use zerocopy::IntoBytes;

use crate::core::{Core, Now};
use quorate_base::frame::Kind;
use quorate_base::frame::levels::Capability;
use quorate_base::frame::order::strict_order_record;
use quorate_base::types::SessionId;
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_transport::channel::table::ChannelIndex;
use quorate_transport::stream::network::Network;

/// The most channels that one call of [`Core::record_earlier_orders`] looks at.
const CHANNELS_MAX: usize = 256;

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Appends the record for a strict client's session, unless it has one. Returns false if that is
    /// not possible now.
    pub(super) fn record_strict_order(&mut self, now: Now, session: SessionId) -> bool {
        if !Capability::StrictOrder.is_enabled_at(self.state.feature_level()) {
            self.clients.unrecorded_from = Some(ChannelIndex(0));
            return true;
        }
        self.state.sessions().is_strict(session)
            || self.may_append(now)
                && self.append_entry(
                    now,
                    Kind::GroupSetting,
                    &[strict_order_record(session).as_bytes()],
                )
    }

    /// After the switch to level 6, appends the records for the channels that were open before it.
    pub(super) fn record_earlier_orders(&mut self, now: Now) {
        for _ in 0..CHANNELS_MAX {
            let is_due = Capability::StrictOrder.is_enabled_at(self.state.feature_level());
            let Some(from) = self.clients.unrecorded_from.filter(|_| is_due) else { return };
            let channel = self.clients.channels.open_from(from);
            if let Some(ingress) = channel.map(|it| self.clients.ingress[it.0 as usize])
                && ingress.claimant.is_strict
                && !self.record_strict_order(now, ingress.session)
            {
                return;
            }
            self.clients.unrecorded_from = channel.map(|it| ChannelIndex(it.0 + 1));
        }
    }
}
