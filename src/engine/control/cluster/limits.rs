//! Decides whether a limit may be raised, from the room that the members have reported.
//!
//! # Invariants
//!
//! * The leader raises a limit only while every member responds, and has reported enough room.
//! * A report counts only for the process that sent it, because the next one may have less room.
//! * A node reports only while it has more room than a limit needs.

use std::sync::Arc;

use zerocopy::{FromBytes, FromZeros};

use crate::admission::GroupConstants;
use crate::message::{Announce, CONTROL_MAGIC, CONTROL_VERSION, ControlDatagram, Message, is_ours};
use quorate_base::frame::capacity::{LimitId, PerLimit, how_to_make_room};
use quorate_base::limits::NODES_MAX;
use quorate_base::link::Usage;
use quorate_base::types::{GroupId, Nanos, NodeId};

const KIND_ROOM: u8 = 28;
/// The time between two reports, ns.
const REPORT_NS: u64 = 100 * Nanos::MILLISECOND;

const _: () = assert!(LimitId::COUNT <= GroupConstants::COUNT);

/// Why a limit is not raised.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LimitRefusal {
    #[error("the limit is {0}, and a limit cannot be lowered")]
    Lower(u64),
    #[error("the highest possible value is {0}")]
    AboveMaximum(u64),
    #[error("it cannot exceed reply_bytes_total, which is {0}; raise that first")]
    AboveTotal(u64),
    #[error("node {0} does not respond; start it or remove it from the cluster")]
    Absent(NodeId),
    #[error("node {node} has room for only {room}; {}", how_to_make_room(.name, *.wanted))]
    NoRoom { node: NodeId, name: &'static str, room: u64, wanted: u64 },
}

/// The room that one process has for each limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RoomReport {
    pub(crate) instance: u64,
    pub(crate) room: PerLimit,
}

impl RoomReport {
    pub(crate) fn encode(&self, group: GroupId, from: NodeId) -> ControlDatagram {
        let mut wire = ControlDatagram::new_zeroed();
        (wire.magic, wire.version) = (CONTROL_MAGIC.into(), CONTROL_VERSION);
        (wire.group, wire.node, wire.kind) = (group.0.into(), from.0.into(), KIND_ROOM);
        wire.instance.set(self.instance);
        for (word, room) in wire.constants.iter_mut().zip(self.room) {
            word.set(room);
        }
        wire
    }

    /// The sender and its report. `None` for other kinds, versions and clusters.
    pub(crate) fn decode(bytes: &[u8], group: GroupId) -> Option<(NodeId, Self)> {
        let wire = ControlDatagram::ref_from_bytes(bytes).ok()?;
        (wire.kind == KIND_ROOM && is_ours(bytes, group)).then(|| {
            let room = core::array::from_fn(|index| wire.constants[index].get());
            (NodeId(wire.node.get()), Self { instance: wire.instance.get(), room })
        })
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Peer {
    /// The process instance of its latest announcement.
    instance: u64,
    report: RoomReport,
}

/// A limit as this node knows it.
#[derive(Clone, Copy, Debug)]
pub struct Limit {
    pub id: LimitId,
    pub name: &'static str,
    pub in_force: u64,
    pub room: u64,
    pub is_measured: bool,
}

/// The limits of the engine and the service, and the members' room for them.
#[derive(Debug)]
pub struct Limits {
    own: NodeId,
    pub all: Vec<Limit>,
    pub usage: Arc<Usage>,
    /// By node id, including this node.
    peers: [Peer; NODES_MAX],
    report_at: Nanos,
}

impl Limits {
    #[must_use]
    pub fn new(own: NodeId, instance: u64, all: Vec<Limit>) -> Self {
        let mut report = RoomReport { instance, ..RoomReport::default() };
        for limit in &all {
            report.room[limit.id.index()] = limit.room;
        }
        let mut peers = [Peer::default(); NODES_MAX];
        peers[usize::from(own.0)] = Peer { instance, report };
        Self { own, all, usage: Arc::default(), peers, report_at: Nanos(0) }
    }

    #[must_use]
    pub fn get(&self, id: LimitId) -> Option<&Limit> {
        self.all.iter().find(|limit| limit.id == id)
    }

    pub(crate) fn raised(&mut self, id: LimitId, to: u64) {
        for limit in self.all.iter_mut().filter(|limit| limit.id == id) {
            limit.in_force = limit.in_force.max(to);
        }
    }

    fn other(&mut self, node: NodeId) -> Option<&mut Peer> {
        let is_other = node != self.own;
        self.peers.get_mut(usize::from(node.0)).filter(|_| is_other)
    }

    /// Records which process of `node` runs, if the message names it.
    pub(crate) fn record_instance(&mut self, node: NodeId, message: &Message) {
        if let Message::Announce(Announce { instance, .. }) = *message
            && let Some(peer) = self.other(node)
        {
            peer.instance = instance;
        }
    }

    pub(crate) fn receive(&mut self, node: NodeId, report: &RoomReport) {
        if let Some(peer) = self.other(node) {
            peer.report = *report;
        }
    }

    /// The report to send to the other members now, if one is due.
    pub(crate) fn take_report(&mut self, now: Nanos) -> Option<RoomReport> {
        if now < self.report_at || self.all.iter().all(|limit| limit.room <= limit.in_force) {
            return None;
        }
        self.report_at = now.plus(REPORT_NS);
        Some(self.peers[usize::from(self.own.0)].report)
    }

    /// `members` has every voter and observer, with whether it responds.
    pub(crate) fn allow(
        &self,
        limit: &Limit,
        wanted: u64,
        members: impl IntoIterator<Item = (NodeId, bool)>,
    ) -> Result<(), LimitRefusal> {
        let Limit { id, name, in_force, .. } = *limit;
        let total = self.get(LimitId::REPLY_BYTES).map_or(0, |total| total.in_force);
        if wanted <= in_force {
            return if wanted == in_force { Ok(()) } else { Err(LimitRefusal::Lower(in_force)) };
        } else if wanted > id.maximum() {
            return Err(LimitRefusal::AboveMaximum(id.maximum()));
        } else if id == LimitId::SESSION_REPLY_BYTES && wanted > total {
            return Err(LimitRefusal::AboveTotal(total));
        }
        members.into_iter().try_for_each(|(node, responds)| {
            let peer = self.peers.get(usize::from(node.0));
            let peer = peer.filter(|peer| peer.report.instance == peer.instance);
            let room = peer.map_or(0, |peer| peer.report.room[id.index()]).max(in_force);
            if !responds {
                Err(LimitRefusal::Absent(node))
            } else if room < wanted {
                Err(LimitRefusal::NoRoom { node, name, room, wanted })
            } else {
                Ok(())
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use zerocopy::IntoBytes;

    use super::*;
    use crate::message::VoterStatus;
    use crate::monitor::disk::DiskState;
    use quorate_base::types::Position;

    const OTHER: NodeId = NodeId(1);
    const BOTH: [(NodeId, bool); 2] = [(NodeId(0), true), (OTHER, true)];

    fn limit(id: LimitId, in_force: u64, room: u64) -> Limit {
        Limit { id, name: id.name(), in_force, room, is_measured: true }
    }

    fn announce(instance: u64) -> Message {
        let (standing, holds, disk) = (VoterStatus::Clean, Position(0), DiskState::Good);
        Message::Announce(Announce { standing, instance, holds, disk })
    }

    #[test]
    fn limit_rises_only_if_the_running_process_of_every_member_has_room() {
        let sessions = limit(LimitId::SESSIONS, 10, 40);
        let mut limits = Limits::new(NodeId(0), 1, vec![sessions]);
        let no_room = |node, room, wanted| {
            Err(LimitRefusal::NoRoom { node, name: "sessions_max", room, wanted })
        };
        limits.record_instance(OTHER, &announce(7));
        assert_eq!(limits.allow(&sessions, 20, BOTH), no_room(OTHER, 10, 20));

        let mut other = Limits::new(OTHER, 7, vec![limit(LimitId::SESSIONS, 10, 30)]);
        let wire = other.take_report(Nanos(0)).unwrap().encode(GroupId(5), OTHER);
        assert_eq!(RoomReport::decode(wire.as_bytes(), GroupId(6)), None);
        let (from, report) = RoomReport::decode(wire.as_bytes(), GroupId(5)).unwrap();
        limits.receive(from, &report);
        assert_eq!(limits.allow(&sessions, 30, BOTH), Ok(()));
        assert_eq!(limits.allow(&sessions, 31, BOTH), no_room(OTHER, 30, 31));
        assert_eq!(limits.allow(&sessions, 41, BOTH), no_room(NodeId(0), 40, 41));
        assert_eq!(limits.allow(&sessions, 30, [(OTHER, false)]), Err(LimitRefusal::Absent(OTHER)));

        limits.record_instance(OTHER, &announce(9));
        assert_eq!(limits.allow(&sessions, 30, BOTH), no_room(OTHER, 10, 30));
    }

    #[test]
    fn lower_and_impossible_values_are_refused() {
        let total = limit(LimitId::REPLY_BYTES, 100, 400);
        let each = limit(LimitId::SESSION_REPLY_BYTES, 50, 400);
        let (limits, own) = (Limits::new(NodeId(0), 1, vec![total, each]), [(NodeId(0), true)]);
        assert_eq!(limits.allow(&total, 99, own), Err(LimitRefusal::Lower(100)));
        assert_eq!(limits.allow(&total, 100, [(OTHER, false)]), Ok(()));
        assert_eq!(limits.allow(&total, u64::MAX, own), Err(LimitRefusal::AboveMaximum(16 << 30)));
        assert_eq!(limits.allow(&each, 100, own), Ok(()));
        assert_eq!(limits.allow(&each, 101, own), Err(LimitRefusal::AboveTotal(100)));
    }

    #[test]
    fn node_without_spare_room_sends_no_report() {
        let mut limits = Limits::new(NodeId(0), 1, vec![limit(LimitId::SESSIONS, 10, 40)]);
        assert!(limits.take_report(Nanos(0)).is_some() && limits.take_report(Nanos(1)).is_none());
        limits.raised(LimitId::SESSIONS, 40);
        assert_eq!(limits.take_report(Nanos(REPORT_NS)), None);
    }
}
