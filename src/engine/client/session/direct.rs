//! Takes a forwarded session back to its leader. [`Detour`](crate::detour::Detour) decides when.

use core::net::SocketAddr;

use super::Session;
use crate::ClientState;
use crate::detour::{COPIES, NO_SESSION};
use crate::scout::ask_about_channel;
use quorate_base::types::Nanos;
use quorate_transport::stream::datagram::{ChannelHeader, DatagramHeader, DatagramKind};
use quorate_transport::stream::network::Network;
use quorate_transport::stream::path_mtu::PADDING;

impl Session {
    #[cold]
    pub(super) fn try_direct_path(&mut self, now: Nanos, network: &mut impl Network) {
        // If the client's own link is narrow, the open channel has lowered its size already.
        let usual_bytes = network.path_options().map_or(0, |options| options.datagram_bytes);
        let lowered_by = usual_bytes.saturating_sub(self.end.datagram_bytes());
        let bytes = network.body_bytes(size_of::<ChannelHeader>()).saturating_sub(lowered_by);
        let padding = &PADDING[..bytes.min(PADDING.len())];
        let nodes = self.detour.ask(now, &self.settings.members);
        let nodes = nodes.flat_map(|node| core::iter::repeat_n(node, COPIES as usize));
        ask_about_channel(NO_SESSION, self.end.epoch(), nodes, &self.template, padding, network);
    }

    #[cold]
    pub(super) fn on_direct_answer(
        &mut self,
        now: Nanos,
        from: SocketAddr,
        header: &DatagramHeader,
        kind: DatagramKind,
        body: &[u8],
    ) {
        // A takeover or a close finishes on the channel that it has.
        let may_move = self.state() == ClientState::Open;
        if !may_move || !self.detour.finds_leader(self.scout.leadership(), header, kind, body) {
            return;
        }
        self.detour.end();
        // The node that was asked to forward may have been elected before the hello reached it.
        if from != self.end.peer() {
            self.reconnect_unnoticed(now, Some(from));
        }
    }
}
