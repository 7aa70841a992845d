//! Publishes the connected clients of older releases, for `quorate upgrade status`.
//!
//! Each housekeeping cycle looks at a few channels, so that the work per cycle is bounded.

use core::net::IpAddr;
use core::sync::atomic::Ordering::{Relaxed, Release};

use crate::core::Core;
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_transport::channel::table::ChannelIndex;
use quorate_transport::stream::network::Network;

/// The channels that one step looks at.
const STEP_CHANNELS: usize = 256;

/// The progress of a pass over all channels.
#[derive(Debug, Default)]
pub(crate) struct OldClients {
    next_channel: usize,
    found: usize,
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    pub(crate) fn publish_old_clients(&mut self) {
        let (pass, clients, words) =
            (&mut self.cluster.old_clients, &self.clients, self.shared.words());
        let channels = (pass.next_channel as u32..).map(ChannelIndex);
        for (channel, ingress) in
            channels.zip(&clients.ingress[pass.next_channel..]).take(STEP_CHANNELS)
        {
            let may_be_old = ingress.session.0 != 0 && ingress.claimant.is_old();
            if !may_be_old || clients.channels.find(ingress.session) != Some(channel) {
                continue;
            }
            if let Some(row) = words.old_clients.get(pass.found) {
                let peer = clients.channels.sending_end(channel).peer();
                let ip = match peer.ip() {
                    IpAddr::V4(ip) => ip.to_ipv6_mapped().to_bits(),
                    IpAddr::V6(ip) => ip.to_bits(),
                };
                row.ip_high.store((ip >> 64) as u64, Relaxed);
                row.ip_low.store(ip as u64, Relaxed);
                row.port.store(peer.port().into(), Relaxed);
                row.session.store(ingress.session.0, Release);
            }
            pass.found += 1;
        }
        pass.next_channel += STEP_CHANNELS;
        if pass.next_channel >= clients.ingress.len() {
            let OldClients { found, .. } = core::mem::take(pass);
            words.old_clients.iter().skip(found).for_each(|row| row.session.store(0, Relaxed));
            words.old_client_count.store(found as u64, Relaxed);
        }
    }
}
