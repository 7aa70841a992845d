//! Whole clusters of cores on one thread, with a manual clock and a network that loses, duplicates and
//! reorders datagrams.
#![allow(clippy::unwrap_used)] // only tests use this
#![cfg_attr(not(test), allow(dead_code))]

use core::net::{Ipv4Addr, SocketAddr};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use zerocopy::IntoBytes;

use super::core::{Core, Now};
use super::settings::CoreSettings;
use crate::core_parts::{CoreParts, test_settings};
use quorate_base::frame::Kind;
use quorate_base::link::InitialDurability;
use quorate_base::link::{
    AllocatorLink, ControlLink, ControlToCore, CoreToControl, CoreToSync, Durability,
    DurabilityLevel, LogChunk, SegmentReady, Shared, SyncLink, SyncToCore,
};
use quorate_base::prng::Prng;
use quorate_base::types::{
    CutEpoch, Durable, Generation, GroupId, Leadership, Nanos, NodeId, Position, Term, Timestamp,
};
use quorate_journal::HotTier;
use quorate_journal::storage::heap::{HeapHotTier, HeapMemory, HeapView};
use quorate_machine::service::built_in::echo::Echo;
use quorate_transport::channel::loans::Lent;
use quorate_transport::stream::datagram::{DatagramHeader, DatagramKind, FLAG_PADS};
use quorate_transport::stream::network::{Destination, Network, Recipients};

pub const GROUP: GroupId = GroupId(0x67_726f_7570);
pub(crate) const SEGMENT_BYTES: u64 = 64 * 1024;
pub(crate) const WINDOW_BYTES: u64 = 32 * 1024;
pub(crate) const BODY_BYTES: usize = 1024;
const NARROW_BYTES: usize = 600;
pub const STEP_NS: u64 = 20 * Nanos::MICROSECOND;

/// Network faults: probabilities in percent, and delays in nanoseconds.
#[derive(Clone, Copy, Default)]
pub struct Faults {
    pub(crate) loss: u64,
    pub(crate) duplicate: u64,
    pub(crate) reorder_ns: u64,
}

/// The simulated network that all nodes share, for multicast and unicast.
pub struct Wire {
    pub(crate) flying: Vec<(Nanos, u64, SocketAddr, SocketAddr, Vec<u8>)>,
    pub(crate) random: Prng,
    pub(crate) faults: Faults,
    pub(crate) now: Nanos,
    pub sent: u64,
    /// Each data send to the members: log position, memory address and length.
    pub sends: Vec<(Position, usize, usize)>,
    pub cut_off: Vec<SocketAddr>,
    /// Pairs of addresses that are partitioned from each other.
    pub(crate) parted: Vec<[SocketAddr; 2]>,
    /// Addresses whose links drop datagrams of more than [`NARROW_BYTES`].
    pub(crate) narrow: Vec<SocketAddr>,
    /// The source of every datagram sent, delivered or not.
    pub(crate) sent_from: Vec<SocketAddr>,
    /// Mark headers as if datagrams had a MAC.
    pub(crate) keyed: bool,
    /// The most bytes that follow the header of a datagram.
    pub(crate) body_bytes: usize,
    /// Pairs of addresses that are far apart, and the delay in each direction in nanoseconds.
    pub(crate) distant: Vec<([SocketAddr; 2], u64)>,
    /// The most datagrams that one poll returns.
    pub(crate) batch_max: usize,
    pub(crate) fast_at_aegis: Vec<SocketAddr>,
    /// By sender and receiver: whether the last data or status had the flag for AEGIS.
    pub(crate) had_aegis: BTreeMap<[SocketAddr; 2], bool>,
}

impl Wire {
    pub(crate) fn sent_by(&self, node: u16) -> usize {
        self.sent_from.iter().filter(|from| **from == address(node)).count()
    }

    pub(crate) fn send(&mut self, from: SocketAddr, to: SocketAddr, bytes: &[u8]) {
        self.sent_from.push(from);
        let parted = self.parted.iter().any(|pair| pair.contains(&from) && pair.contains(&to));
        let is_narrow = self.narrow.contains(&from) || self.narrow.contains(&to);
        let is_too_large = is_narrow && bytes.len() > NARROW_BYTES;
        if parted || is_too_large || self.cut_off.contains(&from) || self.cut_off.contains(&to) {
            return;
        }
        let copies = if self.random.below(100) < self.faults.duplicate { 2 } else { 1 };
        for _ in 0..copies {
            if self.random.below(100) < self.faults.loss {
                continue;
            }
            let far = self.distant.iter().find(|(pair, _)| [[from, to], [to, from]].contains(pair));
            let distance_ns = far.map_or(0, |(_, delay_ns)| *delay_ns);
            let delay = distance_ns + 10_000 + self.random.below(self.faults.reorder_ns.max(1));
            self.sent += 1;
            self.flying.push((self.now.plus(delay), self.sent, from, to, bytes.to_vec()));
        }
    }

    pub(crate) fn arrived(&mut self, to: SocketAddr) -> VecDeque<(SocketAddr, Vec<u8>)> {
        let now = self.now;
        let (mut here, rest): (Vec<_>, Vec<_>) =
            self.flying.drain(..).partition(|(at, _, _, target, _)| *target == to && *at <= now);
        self.flying = rest;
        here.sort_by_key(|(at, number, ..)| (*at, *number));
        self.flying.extend(here.split_off(self.batch_max.min(here.len())));
        here.into_iter().map(|(_, _, from, _, bytes)| (from, bytes)).collect()
    }
}

pub(crate) struct TestNetwork {
    pub(crate) own: SocketAddr,
    pub(crate) members: Vec<(NodeId, SocketAddr)>,
    pub(crate) wire: Rc<RefCell<Wire>>,
    pub(crate) batch: Batch,
}

/// The datagrams of the last poll, after the bytes that are kept from earlier ones.
#[derive(Default)]
pub(crate) struct Batch {
    datagrams: Vec<(SocketAddr, core::ops::Range<usize>)>,
    bytes: Vec<u8>,
}

impl Network for TestNetwork {
    fn poll(&mut self) -> usize {
        self.batch.bytes.clear();
        self.poll_keeping().expect("nothing is kept")
    }
    fn poll_keeping(&mut self) -> Option<usize> {
        let Batch { datagrams, bytes } = &mut self.batch;
        if bytes.len() > 8 * 1024 {
            return None;
        }
        datagrams.clear();
        for (from, datagram) in self.wire.borrow_mut().arrived(self.own) {
            datagrams.push((from, bytes.len()..bytes.len() + datagram.len()));
            bytes.extend_from_slice(&datagram);
        }
        Some(datagrams.len())
    }
    fn lent(&self) -> Lent<'_> {
        Lent::one(&self.batch.bytes)
    }
    fn datagram(&self, index: usize) -> (SocketAddr, &[u8]) {
        let (from, place) = &self.batch.datagrams[index];
        (*from, &self.batch.bytes[place.clone()])
    }
    fn send(&mut self, to: Destination, header: &DatagramHeader, prefix: &[u8], bytes: &[u8]) {
        let mut wire = self.wire.borrow_mut();
        let targets: Vec<_> = match to {
            Destination::Members => {
                if !bytes.is_empty() {
                    let position = Position(header.position.get());
                    wire.sends.push((position, bytes.as_ptr() as usize, bytes.len()));
                }
                let others = self.members.iter().filter(|(_, address)| *address != self.own);
                others.map(|(_, address)| *address).collect()
            }
            Destination::Node(node) => {
                let found = self.members.iter().filter(|(member, _)| *member == node);
                found.map(|(_, address)| *address).collect()
            }
            Destination::Address(address) => vec![address],
        };
        let body = wire.body_bytes - prefix.len();
        let count = bytes.len().div_ceil(body).max(1);
        for piece in 0..count {
            let part = &bytes[piece * body..bytes.len().min((piece + 1) * body)];
            let mut header = *header;
            header.position = (header.position.get() + (piece * body) as u64).into();
            if piece + 1 < count {
                header.flags &= !FLAG_PADS;
            }
            (header.key_id, header.counter) =
                (wire.keyed.into(), (wire.sent_from.len() as u64 + 1).into());
            let datagram = [header.as_bytes(), prefix, part].concat();
            for target in &targets {
                if [DatagramKind::Data as u8, DatagramKind::Status as u8].contains(&header.kind) {
                    wire.had_aegis.insert([self.own, *target], header.has_aegis());
                }
                wire.send(self.own, *target, &datagram);
            }
        }
    }
    fn send_on_path(
        &mut self,
        (to, datagram_bytes): (Recipients<'_>, usize),
        header: &DatagramHeader,
        prefix: &[u8],
        bytes: &[u8],
    ) {
        let usual = self.wire.borrow().body_bytes;
        self.wire.borrow_mut().body_bytes = usual.min(datagram_bytes - size_of::<DatagramHeader>());
        match to {
            Recipients::Destination(to) => self.send(to, header, prefix, bytes),
            Recipients::Group => self.send(Destination::Members, header, prefix, bytes),
            Recipients::Nodes(nodes) => {
                for node in nodes {
                    self.send(Destination::Node(*node), header, prefix, bytes);
                }
            }
        }
        self.wire.borrow_mut().body_bytes = usual;
    }
    fn set_members(&mut self, members: &mut dyn Iterator<Item = (NodeId, SocketAddr)>) {
        self.members = members.collect();
    }
    fn offers_aegis(&self) -> bool {
        self.wire.borrow().fast_at_aegis.contains(&self.own)
    }
    fn body_bytes(&self, prefix: usize) -> usize {
        self.wire.borrow().body_bytes - prefix
    }
}

/// One node: a real core, with the test standing in for the other threads.
pub struct Node {
    pub(crate) core: Core<TestNetwork, HeapMemory, Echo>,
    pub(crate) control: ControlLink,
    pub(crate) sync: SyncLink<HeapView>,
    pub(crate) allocator: AllocatorLink<HeapMemory, HeapView>,
    pub(crate) shared: Shared,
    pub(crate) tier: HeapHotTier,
    pub(crate) next_segment: Position,
    pub facts: Vec<CoreToControl>,
    /// The sync thread makes no progress.
    pub stalled: bool,
    /// How far its wall clock is ahead of the monotonic clock.
    pub(crate) wall_ahead_ns: u64,
}

/// A simulated cluster.
pub struct World {
    pub nodes: Vec<Node>,
    pub wire: Rc<RefCell<Wire>>,
    pub now: Nanos,
}

#[must_use]
pub fn address(node: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, 1000 + node))
}

#[must_use]
pub fn leadership(term: u32) -> Leadership {
    Leadership { generation: Generation { counter: 1, random: 5 }, term: Term(term) }
}

pub(crate) fn settings(node: u16, nodes: u16) -> CoreSettings {
    CoreSettings {
        segment_bytes: SEGMENT_BYTES,
        window_bytes: WINDOW_BYTES,
        command_bytes_max: 8192,
        durability: InitialDurability::chosen(Durability {
            leader: DurabilityLevel::Disk,
            follower: DurabilityLevel::Memory,
        }),
        multicast: true,
        hash_interval: 16,
        in_flight_max: 64,
        session_timeout_ns: (Nanos::SECOND, 10 * Nanos::SECOND),
        ..test_settings(GROUP, NodeId(node), (0..nodes).map(address))
    }
}

impl World {
    pub(crate) fn new(nodes: u16, faults: Faults, seed: u64) -> Self {
        Self::of((0..nodes).map(|node| settings(node, nodes)).collect(), faults, seed)
    }

    /// Builds a cluster from these settings, which must use [`GROUP`] and each node's [`address`].
    #[must_use]
    pub fn of(nodes: Vec<CoreSettings>, faults: Faults, seed: u64) -> Self {
        let wire = Rc::new(RefCell::new(Wire {
            flying: Vec::new(),
            random: Prng::new(seed),
            faults,
            now: Nanos(1),
            sent: 0,
            sends: Vec::new(),
            cut_off: Vec::new(),
            parted: Vec::new(),
            narrow: Vec::new(),
            sent_from: Vec::new(),
            keyed: false,
            body_bytes: BODY_BYTES,
            distant: Vec::new(),
            batch_max: usize::MAX,
            fast_at_aegis: Vec::new(),
            had_aegis: BTreeMap::new(),
        }));
        let nodes = nodes.into_iter().map(|settings| Node::new(settings, &wire)).collect();
        Self { nodes, wire, now: Nanos(1) }
    }

    /// Advances virtual time until `done` holds, for at most `steps` steps. Returns whether it held.
    pub fn run(&mut self, steps: usize, mut done: impl FnMut(&mut Self) -> bool) -> bool {
        for _ in 0..steps {
            self.now = self.now.plus(STEP_NS);
            self.wire.borrow_mut().now = self.now;
            for node in &mut self.nodes {
                node.step(self.now);
            }
            if done(self) {
                return true;
            }
        }
        false
    }

    /// Node 0 leads `term`, the others follow it.
    pub fn lead(&mut self, term: u32) {
        self.led_by(0, term);
    }

    /// `leader` leads `term`, the others follow it.
    pub(crate) fn led_by(&mut self, leader: u16, term: u32) {
        for node in &mut self.nodes {
            node.order(ControlToCore::Fence(leadership(term)));
            node.order(ControlToCore::MayAckMemory(true));
        }
        let leadership = leadership(term);
        for (number, node) in (0..).zip(&self.nodes) {
            node.order(if number == leader {
                ControlToCore::Lead(leadership)
            } else {
                ControlToCore::Follow { leadership, leader: NodeId(leader) }
            });
        }
    }

    /// Appends entries at the leader as if clients had sent them.
    pub fn append(&mut self, count: u64, bytes: usize) {
        let time = Timestamp(self.now.0);
        let core = &mut self.nodes[0].core;
        for number in 0..count {
            let payload = vec![number as u8; bytes];
            let term = core.fence.term;
            if core.log.append(Kind::GroupSetting, term, time, &[&payload]).is_ok() {
                core.appended();
            }
        }
    }

    /// The leader's commit position.
    #[must_use]
    pub fn commit(&self) -> Position {
        self.nodes[0].core.commit.0
    }

    /// Memory that a core has for its clients' traffic.
    #[must_use]
    pub fn client_pool_bytes(&self) -> usize {
        self.nodes[0].core.clients.pool_bytes()
    }

    #[must_use]
    pub fn all_applied(&self) -> bool {
        self.all_at(0)
    }

    /// Whether every node has applied the whole log of `leader`.
    pub(crate) fn all_at(&self, leader: u16) -> bool {
        let tail = self.nodes[usize::from(leader)].core.log.tail().position;
        self.nodes.iter().all(|node| node.core.applied.0 == tail)
    }

    pub(crate) fn assert_equal_logs(&self) {
        let first = &self.nodes[0].core;
        for node in &self.nodes[1..] {
            assert_eq!(node.core.log.tail(), first.log.tail());
            assert_eq!(node.core.state.state_hash(), first.state.state_hash());
        }
    }
}

impl Node {
    pub(crate) fn new(settings: CoreSettings, wire: &Rc<RefCell<Wire>>) -> Self {
        let own = address(settings.identity.node.0);
        let members = settings.peers.iter().map(|peer| (peer.node, peer.address)).collect();
        let network = TestNetwork { own, members, wire: Rc::clone(wire), batch: Batch::default() };
        let tier = HeapHotTier::new(settings.segment_bytes, 1);
        let CoreParts { core, control, sync, allocator, shared } =
            CoreParts::empty(settings, Echo::new(), network, None);
        let facts = Vec::new();
        let next_segment = Position(0);
        Self {
            core,
            control,
            sync,
            allocator,
            shared,
            tier,
            next_segment,
            facts,
            stalled: false,
            wall_ahead_ns: 0,
        }
    }

    pub(crate) fn give(&self, chunk: LogChunk) {
        self.control.to_lane.try_send(chunk).expect("room in the mailbox");
    }

    pub(crate) fn order(&self, order: ControlToCore) {
        self.control.to_core.try_send(order).expect("room in the mailbox");
    }

    pub(crate) fn step(&mut self, now: Nanos) {
        self.core.step(Now { at: now, time: Timestamp(now.0 + self.wall_ahead_ns) });
        self.facts.extend(self.control.from_core.try_iter());
        let segment_bytes = self.core.log.segment_bytes();
        if self.core.log.end_of_room().0 < self.core.log.tail().position.0 + 2 * segment_bytes {
            let base = self.next_segment;
            self.tier.create(base).unwrap();
            self.tier.populate(base, 0, 4096 + segment_bytes).unwrap();
            let (memory, _) = self.tier.open(base).unwrap();
            self.allocator.to_core.try_send(SegmentReady { base, memory }).unwrap();
            self.next_segment = base.plus(segment_bytes);
        }
        self.allocator.from_core.try_iter().for_each(drop);
        if self.stalled {
            return;
        }
        let words = self.shared.words();
        let load =
            |word: &std::sync::atomic::AtomicU64| word.load(std::sync::atomic::Ordering::Acquire);
        for CoreToSync::Cut { epoch, .. } in self.sync.from_core.try_iter() {
            self.sync.to_core.try_send(SyncToCore::CutDone { epoch }).unwrap();
        }
        let durable = Durable(Position(load(&words.verified)));
        let epoch = CutEpoch(load(&words.cut_epoch) as u32);
        let _ = self.sync.to_core.try_send(SyncToCore::Durable { epoch, durable });
    }
}
