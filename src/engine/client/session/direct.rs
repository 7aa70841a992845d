//! Takes a forwarded session back to its leader. [`Detour`](crate::detour::Detour) decides when.

use core::net::SocketAddr;

use super::Session;
use crate::ClientState;
use crate::detour::NO_SESSION;
use crate::scout::ask_about_channel;
use quorate_base::types::Nanos;
use quorate_transport::stream::datagram::{DatagramHeader, DatagramKind};
use quorate_transport::stream::network::Network;

impl Session {
    #[cold]
    pub(super) fn try_direct_path(&mut self, now: Nanos, network: &mut impl Network) {
        let nodes = self.detour.ask(now, &self.settings.members);
        ask_about_channel(NO_SESSION, self.end.epoch(), nodes, &self.template, network);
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
