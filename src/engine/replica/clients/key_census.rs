//! Finds the sessions whose clients lack the new client key of a rotation.
//!
//! Each housekeeping cycle looks at a few channels, so that the work per cycle is bounded.

// Only the runtime asks for a census.

use core::net::{IpAddr, SocketAddr};
use core::sync::atomic::{AtomicU8, Ordering};
use std::sync::Arc;

use crossbeam_channel::Sender;

use super::Clients;
use crate::core::Work;
use quorate_base::types::SessionId;
use quorate_machine::session::Sessions;
use quorate_transport::channel::table::ChannelIndex;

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

    /// Reports the host of a local read that lacks the new key.
    pub(super) fn note_reader(&self, from: SocketAddr, key_id: u8) {
        let key = self.wanted.load(Ordering::Relaxed);
        if key != 0 && key_id != 0 && key_id != key {
            let _ = self.readers.try_send(from.ip()); // a reader that stays is seen again
        }
    }

    /// Looks at the next few channels, and reports the census after the last one.
    pub(crate) fn step(&mut self, work: &Work, clients: &Clients, sessions: &Sessions) {
        let key = self.wanted.load(Ordering::Relaxed);
        if key == 0 || !matches!(work, Work::Leader(leading) if leading.opened) {
            self.pass.key = 0;
            return;
        }
        let pass = &mut self.pass;
        if pass.key != key {
            *pass = Census { key, ..Census::default() };
            self.next_channel = 0;
        }
        let channels = (self.next_channel as u32..).map(ChannelIndex);
        for (channel, ingress) in
            channels.zip(&clients.ingress[self.next_channel..]).take(STEP_CHANNELS)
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
        self.next_channel += STEP_CHANNELS;
        if self.next_channel >= clients.ingress.len() {
            pass.unconnected += sessions.count().saturating_sub(clients.channels.open_count());
            let _ = self.results.try_send(*pass); // another pass follows
            pass.key = 0;
        }
    }
}
