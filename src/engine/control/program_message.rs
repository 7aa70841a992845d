//! A message between the programs on two nodes, and the limit on their rate.

use zerocopy::{FromBytes, FromZeros, IntoBytes};

use crate::message::{CONTROL_MAGIC, CONTROL_VERSION, ControlDatagram, is_ours};
use quorate_base::types::{GroupId, Nanos, NodeId};

/// The most bytes of an encoded message.
pub const MESSAGE_BYTES_MAX: usize = 1024;
/// The most messages that a node sends in a second, on average.
pub const MESSAGES_PER_SECOND: u64 = 200;
/// The most messages that a node sends at once.
pub const BURST: usize = 32;

const KIND_PROGRAM: u8 = 40;
/// Ends the datagram. In a cluster without keys, the end of a payload could otherwise pass for a MAC.
const PADDING: [u8; 24] = [0; 24];

/// The datagram, without its MAC.
#[must_use]
pub fn encode(group: GroupId, from: NodeId, to: NodeId, payload: &[u8]) -> Vec<u8> {
    let head = ControlDatagram {
        magic: CONTROL_MAGIC.into(),
        version: CONTROL_VERSION,
        kind: KIND_PROGRAM,
        node: from.0.into(),
        group: group.0.into(),
        first: u64::from(to.0).into(),
        ..ControlDatagram::new_zeroed()
    };
    [head.as_bytes(), payload, &PADDING].concat()
}

/// The sender and the payload. `None` for other kinds, clusters and receivers.
#[must_use]
pub fn decode(bytes: &[u8], group: GroupId, own: NodeId) -> Option<(NodeId, &[u8])> {
    let (head, rest) = ControlDatagram::ref_from_prefix(bytes).ok()?;
    let payload = rest.strip_suffix(&PADDING).filter(|it| it.len() <= MESSAGE_BYTES_MAX)?;
    (head.kind == KIND_PROGRAM && head.first.get() == u64::from(own.0) && is_ours(bytes, group))
        .then_some((NodeId(head.node.get()), payload))
}

/// A token bucket.
#[derive(Debug, Default)]
pub struct RateLimit {
    full_at: Nanos,
}

impl RateLimit {
    /// Counts a message if it may be sent now.
    pub fn admit(&mut self, now: Nanos) -> bool {
        const COST_NS: u64 = Nanos::SECOND / MESSAGES_PER_SECOND;
        let full_at = self.full_at.max(now).plus(COST_NS);
        let fits = full_at.since(now) <= BURST as u64 * COST_NS;
        if fits {
            self.full_at = full_at;
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_gets_one_burst_and_then_the_rate() {
        let mut limit = RateLimit::default();
        let admitted = (0..=10_000).filter(|step| limit.admit(Nanos(step * 100_000))).count();
        assert_eq!(admitted, BURST + MESSAGES_PER_SECOND as usize);
    }

    #[test]
    fn message_is_read_only_by_its_receiver() {
        let bytes = encode(GroupId(7), NodeId(1), NodeId(2), b"hello");
        assert_eq!(decode(&bytes, GroupId(7), NodeId(2)), Some((NodeId(1), &b"hello"[..])));
        assert_eq!(decode(&bytes, GroupId(7), NodeId(0)), None);
        assert_eq!(decode(&bytes, GroupId(8), NodeId(2)), None);
    }
}
