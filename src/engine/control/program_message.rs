//! A message between two nodes that the controller does not read, and the limit on the rate of programs' messages.

use zerocopy::{FromBytes, FromZeros, IntoBytes};

use crate::message::{CONTROL_MAGIC, CONTROL_VERSION, ControlDatagram, is_ours};
use quorate_base::types::{GroupId, Nanos, NodeId};

/// The most bytes of an encoded message.
pub const MESSAGE_BYTES_MAX: usize = 1024;
/// The most messages that a node sends in a second, on average.
pub const MESSAGES_PER_SECOND: u64 = 200;
/// The most messages that a node sends at once.
pub const BURST: usize = 32;

/// Whom a message is for. Its number is the kind of the datagram.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Topic {
    /// The program that runs the node.
    Program = 40,
    /// The output server, which learns how far readers have come. From feature level 11.
    Readers = 52,
}
/// Ends the datagram. In a cluster without keys, the end of a payload could otherwise pass for a MAC.
const PADDING: [u8; 24] = [0; 24];

/// The datagram, without its MAC.
#[must_use]
pub fn encode(group: GroupId, from: NodeId, to: NodeId, topic: Topic, payload: &[u8]) -> Vec<u8> {
    let head = ControlDatagram {
        magic: CONTROL_MAGIC.into(),
        version: CONTROL_VERSION,
        kind: topic as u8,
        node: from.0.into(),
        group: group.0.into(),
        first: u64::from(to.0).into(),
        ..ControlDatagram::new_zeroed()
    };
    [head.as_bytes(), payload, &PADDING].concat()
}

/// The sender, the topic and the payload. `None` for other kinds, clusters and receivers.
#[must_use]
pub fn decode(bytes: &[u8], group: GroupId, own: NodeId) -> Option<(NodeId, Topic, &[u8])> {
    let (head, rest) = ControlDatagram::ref_from_prefix(bytes).ok()?;
    let payload = rest.strip_suffix(&PADDING).filter(|it| it.len() <= MESSAGE_BYTES_MAX)?;
    let topic =
        [Topic::Program, Topic::Readers].into_iter().find(|topic| *topic as u8 == head.kind)?;
    (head.first.get() == u64::from(own.0) && is_ours(bytes, group)).then_some((
        NodeId(head.node.get()),
        topic,
        payload,
    ))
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
        let bytes = encode(GroupId(7), NodeId(1), NodeId(2), Topic::Program, b"hello");
        assert_eq!(
            decode(&bytes, GroupId(7), NodeId(2)),
            Some((NodeId(1), Topic::Program, &b"hello"[..]))
        );
        assert_eq!(decode(&bytes, GroupId(7), NodeId(0)), None);
        assert_eq!(decode(&bytes, GroupId(8), NodeId(2)), None);
    }
}
