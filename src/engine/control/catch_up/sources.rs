//! Chooses the source of a catch-up. The peers take turns, and a failure counts only until the round ends.

use core::cmp::Reverse;

use crate::event::CatchUpFailure;
use quorate_base::types::{Nanos, NodeId, Position};

/// A node that has just started needs this long to hear the announcement of every running peer, ns.
const LISTEN_NS: u64 = Nanos::SECOND;
/// A relay that falls silent counts for this long, because it restarts to install a snapshot, ns.
const RELAY_SILENCE_NS: u64 = 3 * Nanos::SECOND;

/// The peers, starting with the next higher node id.
#[derive(Clone, Debug)]
pub(super) struct Sources {
    own: NodeId,
    nodes: Vec<SourceState>,
    listens_since: Option<Nanos>,
}

#[derive(Clone, Debug)]
#[allow(clippy::struct_excessive_bools)] // independent flags
struct SourceState {
    node: NodeId,
    is_silent: bool,
    is_in_other_site: bool,
    has_had_turn: bool,
    /// The end of its synced log, as last announced.
    synced: Position,
    /// When it last said that it fetches for this node's site.
    relayed_at: Option<Nanos>,
    /// In this catch-up: it has the log, but has failed to supply it.
    is_spent: bool,
    /// In this catch-up: the bytes a second at which it was too slow.
    slow_rate: Option<u64>,
    /// The last reported failure, so that it is reported once.
    reported: Option<CatchUpFailure>,
}

impl SourceState {
    fn offers(&self, wanted: Position) -> bool {
        !self.is_silent && !self.is_spent && self.synced >= wanted
    }
}

impl Sources {
    pub(super) fn new(own: NodeId, nodes: impl IntoIterator<Item = NodeId>) -> Self {
        let (after, before): (Vec<_>, Vec<_>) =
            nodes.into_iter().filter(|node| *node != own).partition(|node| *node > own);
        let known = |node| SourceState {
            node,
            is_silent: false,
            is_in_other_site: false,
            has_had_turn: false,
            synced: Position(0),
            relayed_at: None,
            is_spent: false,
            slow_rate: None,
            reported: None,
        };
        let nodes = after.into_iter().chain(before).map(known).collect();
        Self { own, nodes, listens_since: None }
    }

    /// The peers that may be asked. While a neighbour relays, those of other sites may not.
    fn usable(&self) -> impl Iterator<Item = &SourceState> {
        let has_relay = self.nodes.iter().any(|known| known.relayed_at.is_some());
        self.nodes.iter().filter(move |known| !(has_relay && known.is_in_other_site))
    }

    fn get(&mut self, node: NodeId) -> Option<&mut SourceState> {
        self.nodes.iter_mut().find(|known| known.node == node)
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.usable().map(|known| known.node)
    }

    pub(super) fn heard(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.usable().filter(|known| !known.is_silent).map(|known| known.node)
    }

    pub(super) fn note_presence(&mut self, now: Nanos, is_present: impl Fn(NodeId) -> bool) {
        let has_listened = now.since(*self.listens_since.get_or_insert(now)) >= LISTEN_NS;
        for known in &mut self.nodes {
            known.is_silent = has_listened && !is_present(known.node);
            known.relayed_at.take_if(|at| now.since(*at) >= RELAY_SILENCE_NS);
        }
    }

    pub(super) fn note_sites(&mut self, is_in_other_site: impl Fn(NodeId) -> bool) {
        for known in &mut self.nodes {
            known.is_in_other_site = is_in_other_site(known.node);
        }
    }

    pub(super) fn note_synced(&mut self, node: NodeId, position: Position) {
        if let Some(known) = self.get(node) {
            known.synced = position;
        }
    }

    pub(super) fn note_relay(&mut self, node: NodeId, at: Option<Nanos>) {
        if let Some(known) = self.get(node).filter(|known| !known.is_in_other_site) {
            known.relayed_at = at;
        }
    }

    /// `node` has failed to supply the log up to `wanted`.
    pub(super) fn note_failure(&mut self, node: NodeId, wanted: Position) {
        if let Some(known) = self.get(node) {
            known.is_spent |= known.synced >= wanted;
        }
    }

    /// Records that `node` is too slow. Returns whether a peer with the log up to `wanted` may be quicker.
    pub(super) fn note_slow(&mut self, node: NodeId, rate: u64, wanted: Position) -> bool {
        if let Some(known) = self.get(node) {
            known.slow_rate = Some(rate);
        }
        let is_quicker =
            |known: &SourceState| known.slow_rate.is_none_or(|it| it > rate + rate / 2);
        self.usable().any(|known| known.offers(wanted) && is_quicker(known))
    }

    /// Whether a peer of this site has got the log up to `wanted`. It says so once for each.
    pub(super) fn try_neighbour(&mut self, wanted: Position) -> bool {
        let is_fit = |known: &&mut SourceState| {
            !known.is_in_other_site && known.slow_rate.is_none() && known.offers(wanted)
        };
        let Some(known) = self.nodes.iter_mut().find(is_fit) else { return false };
        known.is_spent = true;
        true
    }

    pub(super) fn is_in_other_site(&self, node: NodeId) -> bool {
        self.nodes.iter().any(|known| known.node == node && known.is_in_other_site)
    }

    pub(super) fn is_relay(&self, node: NodeId) -> bool {
        self.nodes.iter().any(|known| known.node == node && known.relayed_at.is_some())
    }

    /// Whether a neighbour has more right to the link than this node, which `relays` or does not.
    pub(super) fn has_prior_relay(&self, relays: bool) -> bool {
        let mut others = self.nodes.iter().filter(|known| known.relayed_at.is_some());
        others.any(|known| !relays || known.node < self.own)
    }

    /// The peer whose turn it is. This node's own site comes first, because the link to another may be slow.
    /// The leader follows the other heard peers of its site, because it is the busiest.
    /// Slow peers come next, the quickest first.
    /// Silent peers end the round, because a firewall may block only their control port.
    pub(super) fn next(&self, leader: NodeId) -> Option<NodeId> {
        let rank = |known: &&SourceState| {
            let place = (known.relayed_at.is_none(), known.is_in_other_site, known.node == leader);
            (known.has_had_turn, known.is_silent, known.slow_rate.map(Reverse), place)
        };
        Some(self.usable().min_by_key(rank)?.node)
    }

    /// Records a successful transfer.
    pub(super) fn served(&mut self, node: NodeId) {
        self.start_round();
        for known in &mut self.nodes {
            known.is_spent = false;
            known.slow_rate = None;
            known.reported.take_if(|_| known.node == node);
        }
    }

    /// Ends the turn of `node`. Returns whether to pause: the round is over, or the node has failed
    /// twice in it, as the source of a snapshot can.
    pub(super) fn failed(&mut self, node: NodeId) -> bool {
        let is_repeated =
            self.get(node).is_some_and(|known| core::mem::replace(&mut known.has_had_turn, true));
        let is_over = self.usable().all(|known| known.has_had_turn);
        if is_over {
            self.start_round();
        }
        is_over || is_repeated
    }

    /// Starts a round without the peers that lack the log up to `wanted`.
    pub(super) fn start_round_among(&mut self, wanted: Position) {
        for known in &mut self.nodes {
            known.has_had_turn = known.synced < wanted;
        }
    }

    pub(super) fn start_round(&mut self) {
        for known in &mut self.nodes {
            known.has_had_turn = false;
        }
    }

    /// Records the reason for a failure. Returns whether it differs from this node's previous one.
    pub(super) fn is_new_failure(&mut self, node: NodeId, why: CatchUpFailure) -> bool {
        self.get(node).is_some_and(|known| known.reported.replace(why) != Some(why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sources of one round in which all fail. Node 2 leads.
    fn round(sources: &mut Sources) -> [u16; 3] {
        [false, false, true].map(|pauses| {
            let node = sources.next(NodeId(2)).unwrap();
            assert_eq!(sources.failed(node), pauses);
            node.0
        })
    }

    #[test]
    fn heard_followers_come_first_then_the_leader_then_silent_peers() {
        let mut sources = Sources::new(NodeId(1), (0..4).map(NodeId));
        sources.note_presence(Nanos(0), |node| node.0 == 2);
        assert_eq!(round(&mut sources), [3, 0, 2], "the followers have had no time to speak");
        sources.note_presence(Nanos(LISTEN_NS), |node| node.0 != 3);
        assert_eq!(round(&mut sources), [0, 2, 3]);
        sources.note_presence(Nanos(LISTEN_NS), |_| true);
        assert_eq!(round(&mut sources), [3, 0, 2]);
        assert_eq!(Sources::new(NodeId(0), [NodeId(0)]).next(NodeId(2)), None);
    }

    #[test]
    fn round_after_a_slow_source_skips_the_peers_that_lack_the_log() {
        let mut sources = Sources::new(NodeId(0), (0..4).map(NodeId));
        sources.note_synced(NodeId(1), Position(32));
        sources.note_synced(NodeId(2), Position(64));
        sources.note_synced(NodeId(3), Position(96));
        sources.start_round_among(Position(64));
        assert_eq!(sources.next(NodeId(3)), Some(NodeId(2)));
        assert!(!sources.failed(NodeId(2)));
        assert_eq!(sources.next(NodeId(3)), Some(NodeId(3)));
        assert!(sources.failed(NodeId(3)), "the round is over");
    }

    #[test]
    fn neighbour_that_failed_although_it_had_the_log_is_not_tried_again() {
        let mut sources = Sources::new(NodeId(1), (0..2).map(NodeId));
        sources.note_presence(Nanos(0), |_| true);
        sources.note_failure(NodeId(0), Position(64));
        sources.note_synced(NodeId(0), Position(64));
        assert!(sources.nodes[0].offers(Position(64)), "it lacked the log when it failed");
        sources.note_failure(NodeId(0), Position(64));
        assert!(!sources.try_neighbour(Position(64)));
    }

    #[test]
    fn heard_peers_of_the_own_site_come_first_even_if_one_leads() {
        let mut sources = Sources::new(NodeId(1), (0..4).map(NodeId));
        sources.note_sites(|node| node.0 == 3);
        sources.note_presence(Nanos(0), |_| true);
        assert_eq!(round(&mut sources), [0, 2, 3]);
        sources.note_presence(Nanos(LISTEN_NS), |node| node.0 != 0);
        assert_eq!(round(&mut sources), [2, 3, 0]);
    }

    #[test]
    fn failures_of_an_earlier_catch_up_do_not_change_the_order() {
        let mut sources = Sources::new(NodeId(1), (0..4).map(NodeId));
        for attempt in 0..100 {
            assert_eq!(sources.failed(NodeId(3)), attempt > 0);
        }
        sources.served(NodeId(0));
        assert_eq!(round(&mut sources), [3, 0, 2]);
    }

    #[test]
    fn same_failure_is_reported_once() {
        let mut sources = Sources::new(NodeId(1), (0..3).map(NodeId));
        assert!(sources.is_new_failure(NodeId(0), CatchUpFailure::Silent));
        assert!(!sources.is_new_failure(NodeId(0), CatchUpFailure::Silent));
        assert!(sources.is_new_failure(NodeId(2), CatchUpFailure::Silent));
        assert!(sources.is_new_failure(NodeId(0), CatchUpFailure::Refused));
    }
}
