//! Gives a busy channel a larger window, and the largest datagrams that its path carries. A quiet
//! channel would gain nothing, and so is spared the probes and the memory.

use super::ChannelEnd;
use crate::auth::channel_mac::ChannelMac;
use crate::stream::datagram::{ChannelHeader, DatagramHeader, DatagramKind, FLAG_MTU_PROBE};
use crate::stream::network::Network;
use crate::stream::path_mtu::{PADDING, PROBE_INTERVAL_NS};
use quorate_base::limits::{CHANNEL_WINDOW_BYTES_MAX, LANE_WINDOW_BYTES_DEFAULT};
use quorate_base::types::Nanos;

/// A channel may grow each time that it has carried this many bytes, in both directions together.
const STEP_BYTES: u64 = 2 * CHANNEL_WINDOW_BYTES_MAX;

#[derive(Clone, Copy, Debug)]
pub(super) struct Growth {
    /// The receive window while the pool has room.
    pub(super) window_bytes: u64,
    /// `FLAG_PROBES` if the peer has set it, and otherwise 0.
    pub(super) peer_flags: u8,
    /// A probe has arrived since the last status.
    pub(super) is_probed: bool,
    /// The number of carried bytes at which the next step is due.
    step_at: u64,
    probe_at: Nanos,
}

impl Growth {
    pub(super) const fn new(window_bytes: u64) -> Self {
        Self {
            window_bytes,
            peer_flags: 0,
            is_probed: false,
            step_at: STEP_BYTES,
            probe_at: Nanos(0),
        }
    }
}

impl ChannelEnd {
    #[inline(always)]
    fn carried_bytes(&self) -> u64 {
        self.input.consumed().0.wrapping_add(self.sender.next().0)
    }

    #[inline(always)]
    pub(super) fn may_grow(&self) -> bool {
        self.carried_bytes() >= self.growth.step_at
    }

    #[cold]
    pub(super) fn grow(
        &mut self,
        now: Nanos,
        network: &mut impl Network,
        template: &DatagramHeader,
    ) {
        self.growth.step_at = self.carried_bytes() + STEP_BYTES;
        // A window that the program has chosen stays as it is.
        if self.window_bytes == LANE_WINDOW_BYTES_DEFAULT {
            let allowed = network.window_bytes(self.peer);
            self.growth.window_bytes = allowed.clamp(self.window_bytes, CHANNEL_WINDOW_BYTES_MAX);
            self.receiver.set_window_bytes(now, self.growth.window_bytes);
        }
        if self.growth.peer_flags != 0 && now >= self.growth.probe_at {
            self.growth.probe_at = now.plus(PROBE_INTERVAL_NS);
            self.probe_path(network, template);
        }
    }

    fn probe_path(&mut self, network: &mut impl Network, template: &DatagramHeader) {
        let Some(options) = network.path_options() else { return };
        let Some(size) = self.path.probe(options) else { return };
        let body_bytes = if self.mac.is_some() {
            ChannelMac::body_bytes(size)
        } else {
            network.body_bytes(size_of::<ChannelHeader>()) + (size - options.datagram_bytes)
        };
        let header = DatagramHeader {
            kind: DatagramKind::Heartbeat as u8,
            flags: template.flags | FLAG_MTU_PROBE,
            // The probe may overtake data in shared memory, so it announces none.
            position: 0.into(),
            ..*template
        };
        self.send_one(network, size, &header, &PADDING[..body_bytes.min(PADDING.len())]);
    }

    #[cold]
    pub(super) fn on_probe_answered(&mut self) {
        self.path.on_probed();
        self.growth.probe_at = Nanos(0);
    }
}
