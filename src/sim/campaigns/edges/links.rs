//! Connections between edges and cluster nodes. Each direction of a path can fail separately.
//!
//! # Invariants
//!
//! * `edge_wire`: the receiver parses each frame as it was sent, and waits for the rest of a partial one.

use std::collections::VecDeque;

use super::world::{EdgeWorld, Event};
use quorate_base::types::Nanos;
use quorate_handoff::{EdgeFrame, HandoffMessage, LinkId};

/// The retransmission delay of a lost packet, ns.
const RESENT_NS: u64 = 200 * Nanos::MILLISECOND;

/// A direction of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Direction {
    ToEdge = 0,
    ToGroup = 1,
}

/// What a connection carries, in order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Item {
    /// The node accepts the connection attempt with this number.
    Welcome(u64),
    Word(HandoffMessage),
    /// The message about code with this index.
    Code(usize),
    /// The request or the answer of a task, with this index.
    Task(usize),
    /// The other end is closed.
    End,
}

/// One connection. Each end can be closed while the other does not know.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) site: usize,
    /// The process instance of the edge.
    pub(super) life: u64,
    pub(super) node: usize,
    /// By [`Direction`]: whether the receiving end is still open.
    pub(super) open: [bool; 2],
    in_flight: [VecDeque<Item>; 2],
}

impl EdgeWorld {
    /// Opens a connection from an edge to a node that believes that it leads.
    pub(super) fn link(&mut self, site: usize, life: u64, node: usize) -> LinkId {
        self.linked += 1;
        let id = LinkId(self.linked);
        let in_flight = Default::default();
        self.links.insert(id, Link { site, life, node, open: [true; 2], in_flight });
        id
    }

    /// Encodes a frame, and parses it as a receiver does that gets it in two pieces.
    pub(super) fn check_wire(&mut self, frame: &EdgeFrame) {
        let mut bytes = Vec::new();
        frame.append(&mut bytes);
        let first_piece = &bytes[..self.now.0 as usize % bytes.len()];
        let parsed = [first_piece, &bytes].map(EdgeFrame::read);
        if parsed != [Ok(None), Ok(Some((frame.clone(), bytes.len())))] {
            self.broken("edge_wire", format!("{frame:?} is parsed as {parsed:?}"));
        }
    }

    /// Queues an item on a connection, and schedules its arrival.
    pub(super) fn send(&mut self, id: LinkId, way: Direction, item: Item) {
        if let Item::Word(word) = item {
            self.check_wire(&EdgeFrame::Word(word));
        }
        let Some(link) = self.links.get_mut(&id) else { return };
        link.in_flight[way as usize].push_back(item);
        let at = self.now.plus(self.random.below(20 * Nanos::MILLISECOND));
        self.schedule(at, Event::Arrive(id, way));
    }

    /// Closes the end that receives direction `hears`. With `says_so`, notifies the other end.
    pub(super) fn close(&mut self, id: LinkId, hears: Direction, says_so: bool) {
        let Some(link) = self.links.get_mut(&id) else { return };
        link.open[hears as usize] = false;
        let other = if hears == Direction::ToEdge { Direction::ToGroup } else { Direction::ToEdge };
        if link.open == [false; 2] {
            self.links.remove(&id);
        } else if says_so {
            self.send(id, other, Item::End);
        }
    }

    /// Delivers the next item on a connection, or retries later if the path is down.
    pub(super) fn arrive(&mut self, id: LinkId, way: Direction) {
        let Some(link) = self.links.get_mut(&id) else { return };
        let (site, node, life) = (link.site, link.node, link.life);
        if !link.open[way as usize] {
            link.in_flight[way as usize].clear();
            return;
        }
        if !self.sites[site].path[way as usize] {
            self.schedule(self.now.plus(RESENT_NS), Event::Arrive(id, way));
            return;
        }
        let Some(item) = link.in_flight[way as usize].pop_front() else { return };
        match way {
            Direction::ToEdge => self.edge_receives(site, life, id, item),
            Direction::ToGroup => self.node_receives(node, id, item),
        }
    }
}
