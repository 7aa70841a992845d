//! Networks in which some members get no multicast, and some paths drop large datagrams.
//!
//! These are properties of the network, not faults: they last to the end of the run, when the
//! cluster must still serve.

use super::plan::Plan;
use super::wire::Endpoint;
use crate::features::Feature;
use quorate_base::types::Nanos;
use quorate_transport::stream::datagram::{DatagramHeader, FLAG_LANE, FLAG_MULTICAST};
use zerocopy::FromBytes;

/// How long intermittent multicast works, and then how long it does not, in nanoseconds.
const MULTICAST_PHASE_NS: u64 = 1_500 * Nanos::MILLISECOND;

/// Whether multicast reaches a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Multicast {
    Always,
    Never,
    Intermittent,
}

/// The multicast reception and MTU of each node's link.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OddNetwork {
    pub(crate) multicast: Vec<Multicast>,
    /// Largest datagram that the link carries, in bytes.
    pub(crate) mtu: Vec<usize>,
}

impl Plan {
    /// The same plan with `transport.kind = auto`, on a network that is drawn from the seed.
    #[must_use]
    pub fn on_odd_network(self) -> Self {
        self.and(Feature::OddNetwork)
    }

    pub(crate) fn set_up_odd_network(&mut self) {
        let mut random = self.random("odd-links");
        let mut pick = || random.below(3) as usize;
        let kinds = [Multicast::Always, Multicast::Never, Multicast::Intermittent];
        let multicast = (0..self.nodes).map(|_| kinds[pick()]).collect();
        // Answers to local reads have a fixed size of at most 1,200 bytes.
        let smallest = if self.askers > 0 { 1_250 } else { 600 };
        let mtu = (0..self.nodes).map(|_| [usize::MAX, 1_372, smallest][pick()]).collect();
        (self.multicast, self.odd_network) = (false, Some(OddNetwork { multicast, mtu }));
        if self.command_bytes_max < 2_000 && self.chance("fragmented-commands", 50) {
            (self.command_bytes_max, self.commands) = (2_000, self.commands.div_ceil(4));
        }
    }
}

impl OddNetwork {
    /// Why the network drops this datagram, if it does: a name for the run's coverage.
    pub(crate) fn drops(
        &self,
        now: Nanos,
        ends: [Endpoint; 2],
        bytes: &[u8],
    ) -> Option<&'static str> {
        let node = |end| if let Endpoint::Node(node) = end { Some(node) } else { None };
        if ends.into_iter().filter_map(node).any(|node| bytes.len() > self.mtu[node]) {
            return Some("too-large-for-path");
        }
        let (header, _) = DatagramHeader::ref_from_prefix(bytes).ok()?;
        let reaches = match self.multicast[node(ends[1])?] {
            Multicast::Always => true,
            Multicast::Never => false,
            Multicast::Intermittent => (now.0 / MULTICAST_PHASE_NS).is_multiple_of(2),
        };
        // On a client channel the flag has another meaning.
        let is_multicast = header.flags & (FLAG_MULTICAST | FLAG_LANE) == FLAG_MULTICAST;
        (is_multicast && !reaches).then_some("multicast-not-delivered")
    }
}
