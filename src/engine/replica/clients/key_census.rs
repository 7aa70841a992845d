//! Finds the sessions whose clients lack the new client key of a rotation.
//!
//! Each housekeeping cycle looks at a few channels, so that the work per cycle is bounded.

// Only the runtime asks for a census.

use core::net::{IpAddr, SocketAddr};
use core::sync::atomic::{AtomicU8, Ordering};
use std::sync::Arc;

use crossbeam_channel::Sender;

use crate::core::{Core, Work};
use quorate_base::types::SessionId;
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_transport::channel::table::ChannelIndex;
use quorate_transport::stream::network::Network;

/// The channels that one step looks at.
const STEP_CHANNELS: usize = 256;
/// The sessions that a census names. Further ones are only counted.
pub const NAMED_MAX: usize = 32;

/// The result of one pass over the leader's channels.
#[derive(Clone, Copy, Debug, Default)]
pub struct Census {
    /// The id of the new client key.
    pub key: u8,
    /// The number of sessions whose hello had another key.
    pub found: usize,
    pub named: [Option<(SessionId, SocketAddr)>; NAMED_MAX],
    /// The number of sessions whose client or gateway has no connection to this leader.
    pub unconnected: usize,
}

/// The core's connection to the control thread's rotation handler.
#[derive(Debug)]
pub struct KeyCensus {
    /// The id of the new client key, or 0 while no census is wanted.
    wanted: Arc<AtomicU8>,
    results: Sender<Census>,
    /// The hosts of local reads with another key. Idle clients ask for the members that way.
    readers: Sender<IpAddr>,
    pass: Census,
    next_channel: usize,
}

impl KeyCensus {
    pub fn new(wanted: Arc<AtomicU8>, results: Sender<Census>, readers: Sender<IpAddr>) -> Self {
        Self { wanted, results, readers, pass: Census::default(), next_channel: 0 }
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    pub(super) fn note_reader_key(&self, from: SocketAddr, key_id: u8) {
        let link = self.serving.identities.link.as_ref();
        let Some(census) = link.and_then(|link| link.census.as_deref()) else { return };
        let key = census.wanted.load(Ordering::Relaxed);
        if key != 0 && key_id != 0 && key_id != key {
            let _ = census.readers.try_send(from.ip()); // a reader that stays is seen again
        }
    }

    pub(crate) fn take_key_census(&mut self) {
        let link = self.serving.identities.link.as_mut();
        let Some(census) = link.and_then(|link| link.census.as_deref_mut()) else { return };
        let key = census.wanted.load(Ordering::Relaxed);
        if key == 0 || !matches!(&self.work, Work::Leader(leading) if leading.opened) {
            census.pass.key = 0;
            return;
        }
        let (pass, clients) = (&mut census.pass, &self.clients);
        if pass.key != key {
            (*pass, census.next_channel) = (Census { key, ..Census::default() }, 0);
        }
        let channels = (census.next_channel as u32..).map(ChannelIndex);
        for (channel, ingress) in
            channels.zip(&clients.ingress[census.next_channel..]).take(STEP_CHANNELS)
        {
            let has_other_key = ingress.key_id != 0 && ingress.key_id != key;
            if has_other_key && clients.channels.find(ingress.session) == Some(channel) {
                if let Some(row) = pass.named.get_mut(pass.found) {
                    *row = Some((ingress.session, clients.channels.sending_end(channel).peer()));
                }
                pass.found += 1;
            }
            // Only the gateway's own hello had a key, and the gateway may return with the old one.
            pass.unconnected += usize::from(clients.channels.has_lost_gateway(channel));
        }
        census.next_channel += STEP_CHANNELS;
        if census.next_channel >= clients.ingress.len() {
            let sessions = self.state.sessions().count();
            pass.unconnected += sessions.saturating_sub(clients.channels.open_count());
            let _ = census.results.try_send(*pass); // another pass follows
            pass.key = 0;
        }
    }
}
