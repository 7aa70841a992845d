//! Decides what a node encrypts while the members' key files differ, so that a running group
//! changes its mode without losing contact.
//!
//! A node whose key file turns encryption on encrypts to the members at once, and they follow. It
//! starts to refuse plain datagrams when no running member sends any.

use quorate_base::limits::NODES_MAX;
use quorate_base::types::{Nanos, NodeId};
use quorate_transport::auth::keys::Encryption;

/// How long a member's last datagram counts, in nanoseconds. Members announce twice a second.
const HEARD_NS: u64 = 3 * Nanos::SECOND;

/// What an authentic control datagram shows about its sender.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum PeerMode {
    Plain,
    /// It encrypts because another member does.
    Following,
    /// Its key file turns encryption on.
    Configured,
}

#[derive(Debug)]
pub(super) struct EncryptionSwitch {
    /// This node's key file turns encryption on.
    pub(super) configured: bool,
    mode: Encryption,
    heard: [Option<(Nanos, PeerMode)>; NODES_MAX],
}

impl EncryptionSwitch {
    /// A node that starts with encryption on never accepts a plain datagram.
    pub(super) fn new(mode: Encryption) -> Self {
        Self { configured: mode == Encryption::Required, mode, heard: [None; NODES_MAX] }
    }

    pub(super) const fn mode(&self) -> Encryption {
        self.mode
    }

    pub(super) fn hear(&mut self, now: Nanos, node: NodeId, mode: PeerMode) {
        if let Some(heard) = self.heard.get_mut(usize::from(node.0)) {
            *heard = Some((now, mode));
        }
    }

    /// Returns whether the mode has changed. `supported`: every member's release can decrypt.
    pub(super) fn update(&mut self, now: Nanos, supported: bool) -> bool {
        let any = |wanted| {
            let mut heard = self.heard.iter().flatten();
            heard.any(|&(at, mode)| mode == wanted && now.since(at) < HEARD_NS)
        };
        let mode =
            if self.configured && (self.mode == Encryption::Required || !any(PeerMode::Plain)) {
                Encryption::Required
            } else if self.configured || (supported && any(PeerMode::Configured)) {
                Encryption::BetweenNodes
            } else {
                Encryption::Off
            };
        core::mem::replace(&mut self.mode, mode) != mode
    }
}

#[cfg(test)]
mod tests {
    use super::Encryption::{BetweenNodes, Off, Required};
    use super::*;

    /// Lets one node announce. Fails if a receiver would refuse the datagram.
    fn announce(nodes: &mut [EncryptionSwitch; 3], from: usize) {
        nodes[from].update(Nanos(0), true);
        let mode = match (nodes[from].mode, nodes[from].configured) {
            (Off, _) => PeerMode::Plain,
            (_, false) => PeerMode::Following,
            (_, true) => PeerMode::Configured,
        };
        for (_, node) in nodes.iter_mut().enumerate().filter(|(to, _)| *to != from) {
            assert!(mode != PeerMode::Plain || node.mode != Required, "node {from} is cut off");
            node.hear(Nanos(0), NodeId(from as u16), mode);
            node.update(Nanos(0), true);
        }
    }

    #[test]
    fn no_member_is_cut_off_in_any_order_of_reloads() {
        for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            for announcements in 0..5 {
                let mut nodes = [Off; 3].map(EncryptionSwitch::new);
                for (configured, before, after) in [(true, Off, Required), (false, Required, Off)] {
                    (0..3).for_each(|from| announce(&mut nodes, from));
                    assert!(nodes.iter().all(|node| node.mode == before));
                    for reloaded in order {
                        nodes[reloaded].configured = configured;
                        nodes[reloaded].update(Nanos(0), true);
                        (0..announcements).for_each(|turn| announce(&mut nodes, turn % 3));
                    }
                    (0..6).for_each(|turn| announce(&mut nodes, turn % 3));
                    assert!(nodes.iter().all(|node| node.mode == after));
                }
            }
        }
    }

    #[test]
    fn dead_member_does_not_delay_the_switch_and_cannot_undo_it() {
        let mut node = EncryptionSwitch::new(Off);
        node.hear(Nanos(0), NodeId(1), PeerMode::Plain);
        node.configured = true;
        assert!(node.update(Nanos(1), true) && node.mode == BetweenNodes);
        assert!(node.update(Nanos(HEARD_NS), true) && node.mode == Required);
        node.hear(Nanos(HEARD_NS), NodeId(1), PeerMode::Plain);
        assert!(!node.update(Nanos(HEARD_NS), true));
    }

    #[test]
    fn node_does_not_follow_while_an_older_release_may_be_a_member() {
        let mut node = EncryptionSwitch::new(Off);
        node.hear(Nanos(0), NodeId(1), PeerMode::Configured);
        assert!(!node.update(Nanos(0), false));
        assert!(node.update(Nanos(0), true) && node.mode == BetweenNodes);
    }
}
