//! Captures datagrams and delivers them again much later, as a network may. Only keys protect against
//! the replay of a client's datagrams, so only runs with keys have that.

use std::collections::VecDeque;
use std::rc::Rc;

use crate::features::Feature;
use crate::world::plan::Plan;
use crate::world::wire::Endpoint;
use crate::world::{Event, World};
use quorate_base::prng::Prng;
use quorate_base::types::{Leadership, Nanos};
use quorate_transport::stream::datagram::{DatagramKind, FLAG_LANE, parse};

/// The most control datagrams, and the most data datagrams, that are kept per node.
const KEPT_MAX: usize = 512;
/// The most datagrams of each kind that one fault replays.
const BURST_MAX: usize = 48;

/// How many leaderships' acknowledgements are kept per node. `ACKNOWLEDGEMENTS_MAX` are kept for each.
const LEADERSHIPS_MAX: usize = 4;
const ACKNOWLEDGEMENTS_MAX: usize = 128;

/// Data datagrams, each with its sender.
type Datagrams = VecDeque<(usize, Rc<[u8]>)>;

/// The most recent datagrams sent to one node, oldest first.
#[derive(Default)]
pub(crate) struct Captured {
    has_clients: bool,
    /// Hellos are kept apart, because the clients' other datagrams would soon displace them.
    hellos: Datagrams,
    of_clients: Datagrams,
    control: VecDeque<Rc<[u8]>>,
    data: Datagrams,
    /// The most recent status messages that the node received as leader, by leadership.
    leaderships: VecDeque<(Leadership, Datagrams)>,
}

impl Captured {
    pub(super) fn new(plan: &Plan) -> Self {
        let has_clients = plan.uses(Feature::Keys) && plan.chance("replayed-clients", 40);
        Self { has_clients, ..Self::default() }
    }

    /// Captures a datagram for the core.
    pub(crate) fn arrives(&mut self, from: Endpoint, bytes: &Rc<[u8]>) {
        match from {
            Endpoint::Node(node) => self.data(node, bytes),
            Endpoint::Client(client) if self.has_clients => self.client(client, bytes),
            Endpoint::Client(_) => {}
        }
    }

    fn client(&mut self, from: usize, bytes: &Rc<[u8]>) {
        let Ok((_, kind, _)) = parse(bytes, crate::host::machine::GROUP) else { return };
        let kept =
            if kind == DatagramKind::Hello { &mut self.hellos } else { &mut self.of_clients };
        if kept.len() == KEPT_MAX {
            kept.pop_front();
        }
        kept.push_back((from, Rc::clone(bytes)));
    }

    pub(crate) fn control(&mut self, bytes: &Rc<[u8]>) {
        if self.control.len() == KEPT_MAX {
            self.control.pop_front();
        }
        self.control.push_back(Rc::clone(bytes));
    }

    /// The data datagrams from `from`, oldest first.
    #[cfg(test)]
    pub(crate) fn data_of(&self, from: usize) -> Vec<Rc<[u8]>> {
        let own = self.data.iter().filter(|(sender, _)| *sender == from);
        own.map(|(_, bytes)| Rc::clone(bytes)).collect()
    }

    /// All data datagrams with their senders, oldest first.
    #[cfg(test)]
    pub(crate) fn datagrams(&self) -> Vec<(usize, Rc<[u8]>)> {
        self.data.iter().cloned().collect()
    }

    /// The control datagrams, oldest first.
    #[cfg(test)]
    pub(crate) fn control_datagrams(&self) -> Vec<Rc<[u8]>> {
        self.control.iter().cloned().collect()
    }

    /// Captures a datagram between cores. Skips heartbeats, which are frequent and carry little.
    fn data(&mut self, from: usize, bytes: &Rc<[u8]>) {
        let Ok((header, kind, _)) = parse(bytes, crate::host::machine::GROUP) else { return };
        if kind == DatagramKind::Heartbeat {
            return;
        }
        if kind == DatagramKind::Status && header.flags & FLAG_LANE == 0 {
            self.capture_acknowledgement(header.leadership(), from, bytes);
        }
        if self.data.len() == KEPT_MAX {
            self.data.pop_front();
        }
        self.data.push_back((from, Rc::clone(bytes)));
    }

    fn capture_acknowledgement(&mut self, of: Leadership, from: usize, bytes: &Rc<[u8]>) {
        if self.leaderships.iter().all(|(known, _)| *known < of) {
            self.leaderships.push_back((of, VecDeque::new()));
            let old = self.leaderships.len().saturating_sub(LEADERSHIPS_MAX);
            self.leaderships.drain(..old);
        }
        let Some((_, acknowledgements)) =
            self.leaderships.iter_mut().find(|(known, _)| *known == of)
        else {
            return; // a replayed status of an older leadership that is not kept
        };
        if acknowledgements.len() == ACKNOWLEDGEMENTS_MAX {
            acknowledgements.pop_front();
        }
        acknowledgements.push_back((from, Rc::clone(bytes)));
    }
}

impl World {
    /// Redelivers a random window of the datagrams sent to `node`, in their original order.
    pub(crate) fn replay(&mut self, node: usize, draw: u64) {
        let captured = &self.faults.captured[node];
        let window = |kept: usize, draw: u64| {
            let first = draw as usize % kept.max(1);
            first..kept.min(first + BURST_MAX)
        };
        let control = window(captured.control.len(), draw);
        let data = window(captured.data.len(), draw >> 20);
        let control: Vec<_> = captured.control.range(control).cloned().collect();
        let data: Vec<_> = captured.data.range(data).cloned().collect();
        let mut random = Prng::new(draw);
        let of_clients: Vec<_> = [&captured.hellos, &captured.of_clients]
            .into_iter()
            .flat_map(|kept| kept.range(window(kept.len(), random.next_u64())).cloned())
            .collect();
        let mut after = 0;
        for (from, bytes) in of_clients {
            after += random.below(Nanos::MILLISECOND);
            let from = Endpoint::Client(from);
            let event = Event::Arrive { from, to: Endpoint::Node(node), bytes };
            self.schedule(self.now.plus(after), event);
            self.coverage.hit("client-replayed", 1);
        }
        after = 0;
        for bytes in control {
            after += self.random.below(100_000);
            let event = Event::Control { to: node, bytes };
            self.schedule(self.now.plus(after), event);
        }
        after = 0;
        for (from, bytes) in data {
            after += self.random.below(Nanos::MILLISECOND / 10);
            let (from, to) = (Endpoint::Node(from), Endpoint::Node(node));
            self.schedule(self.now.plus(after), Event::Arrive { from, to, bytes });
        }
    }

    /// Redelivers the status messages that `node` received as leader of older terms.
    pub(crate) fn replay_old_acknowledgements(&mut self, node: usize) {
        let Some(process) = &self.machines[node].process else { return };
        let fence = process.core.observe().fence;
        let leaderships =
            self.faults.captured[node].leaderships.iter().filter(|(of, _)| *of < fence);
        let acknowledgements: Vec<_> = leaderships
            .flat_map(|(_, acknowledgements)| acknowledgements.iter().cloned())
            .collect();
        let mut after = 0;
        for (from, bytes) in acknowledgements {
            after += self.random.below(20_000);
            let (from, to) = (Endpoint::Node(from), Endpoint::Node(node));
            self.schedule(self.now.plus(after), Event::Arrive { from, to, bytes });
        }
    }
}
