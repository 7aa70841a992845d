//! The network paths: which are cut, and the loss, delay and duplication on the open ones.

use super::narrow::NarrowLink;
use super::plan::{MILLION, Plan};
use super::wire::Endpoint;
use quorate_base::prng::Prng;
use quorate_base::types::Nanos;

/// The number of active cuts on a path between two nodes, for each kind of traffic.
#[derive(Clone, Copy, Default)]
struct Cuts {
    data: u32,
    control: u32,
}

/// All paths of a run. Cuts are counted, because faults overlap.
pub(crate) struct Paths {
    nodes: usize,
    between: Vec<Cuts>,
    /// The number of active cuts between each client and each node.
    clients: Vec<u32>,
    /// A firewall drops all catch-up traffic, and nothing else. No seed sets it.
    pub(crate) blocks_catch_up: bool,
    pub(crate) narrow: NarrowLink,
    /// When the last catch-up frame from each node arrives at each other node.
    last_frames: Vec<Nanos>,
    calm: bool,
}

/// Which traffic a cut is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Traffic {
    Data,
    Control,
    Both,
}

impl Paths {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self {
            nodes: plan.nodes,
            between: vec![Cuts::default(); plan.nodes * plan.nodes],
            clients: vec![0; (plan.clients + plan.askers) * plan.nodes],
            blocks_catch_up: false,
            narrow: NarrowLink::new(plan),
            last_frames: vec![Nanos(0); plan.nodes * plan.nodes],
            calm: false,
        }
    }

    /// Restores all paths, and ends random loss, duplication, corruption and detours.
    pub(crate) fn heal(&mut self) {
        self.between.fill(Cuts::default());
        self.clients.fill(0);
        self.blocks_catch_up = false;
        self.calm = true;
    }

    /// When a catch-up frame arrives, if its own delay ends `at`. As on TCP it overtakes no other frame, except
    /// in a run with detours, which tests the state machines against any order.
    pub(crate) fn order_frame(&mut self, plan: &Plan, from: usize, to: usize, at: Nanos) -> Nanos {
        if plan.detour.0 > 0 {
            return at;
        }
        let last = &mut self.last_frames[from * self.nodes + to];
        *last = at.max(last.plus(1));
        *last
    }

    /// Cuts the path from one node to another, or undoes one cut.
    pub(crate) fn cut(&mut self, from: usize, to: usize, traffic: Traffic, cut: bool) {
        let way = &mut self.between[from * self.nodes + to];
        let count = |count: &mut u32| {
            *count = if cut { *count + 1 } else { count.saturating_sub(1) };
        };
        if traffic != Traffic::Control {
            count(&mut way.data);
        }
        if traffic != Traffic::Data {
            count(&mut way.control);
        }
    }

    /// Cuts the path between a client and a node, or undoes one cut.
    pub(crate) fn cut_client(&mut self, client: usize, node: usize, cut: bool) {
        let way = &mut self.clients[client * self.nodes + node];
        *way = if cut { *way + 1 } else { way.saturating_sub(1) };
    }

    fn is_open(&self, from: Endpoint, to: Endpoint, control: bool) -> bool {
        match (from, to) {
            (Endpoint::Node(from), Endpoint::Node(to)) => {
                let way = self.between[from * self.nodes + to];
                (if control { way.control } else { way.data }) == 0
            }
            (Endpoint::Client(client), Endpoint::Node(node))
            | (Endpoint::Node(node), Endpoint::Client(client)) => {
                self.clients[client * self.nodes + node] == 0
            }
            (Endpoint::Client(_), Endpoint::Client(_)) => false,
        }
    }

    /// Draws the delivery of a datagram: zero, one or two copies, each delayed and possibly corrupted.
    pub(crate) fn draw_deliveries(
        &self,
        random: &mut Prng,
        plan: &Plan,
        (from, to): (Endpoint, Endpoint),
        control: bool,
    ) -> [Option<Delivery>; 2] {
        let mut deliveries = [None; 2];
        if !self.is_open(from, to, control) {
            return deliveries;
        }
        let chance = |random: &mut Prng, chance: u64| {
            !self.calm && chance > 0 && random.below(MILLION) < chance
        };
        let is_far = |end| matches!(end, Endpoint::Node(node) if plan.observers[node]);
        let far = if is_far(from) || is_far(to) { plan.far } else { (0, 0) };
        let copies = 1 + usize::from(chance(random, plan.duplicate));
        for delivery in &mut deliveries[..copies] {
            // The loss and delay of remote observers persist after the faults end.
            if chance(random, plan.loss) || (far.1 > 0 && random.below(MILLION) < far.1) {
                continue;
            }
            let (least, more) = plan.delay_ns;
            let detour =
                if chance(random, plan.detour.0) { random.below(plan.detour.1) } else { 0 };
            let corrupt = chance(random, plan.corrupt);
            let after_ns =
                least + random.below(more) + detour + far.0 + plan.site_link_ns(from, to);
            *delivery = Some(Delivery { after_ns, corrupt });
        }
        deliveries
    }
}

/// How one copy of a datagram is delivered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Delivery {
    pub(crate) after_ns: u64,
    pub(crate) corrupt: bool,
}
