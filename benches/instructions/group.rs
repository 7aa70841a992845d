//! Three cores and a client on one thread: datagrams are copied from one to the other, and time passes with each turn.

use std::cell::RefCell;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use quorate::client::{Client, ClientSettings, ClientState, Gateway, SessionEvent, SessionOptions};
use quorate::journal::output::{OutputRetention, OutputSettings, OutputStore, QueueWakers};
use quorate::journal::storage::memory_disk::MemoryDisk;
use quorate::limits::{
    DATAGRAM_BYTES_DEFAULT, DATAGRAM_HEADER_BYTES, LANE_POOL_BYTES_DEFAULT, SEGMENT_BYTES_DEFAULT,
};
use quorate::link::NoWake;
use quorate::node::{CoreParts, test_settings};
use quorate::replica::waits::{LastCycle, Opening};
use quorate::replica::{CoreSettings, Now};
use quorate::stream::channel::loans::Lent;
use quorate::stream::channel::send::ChannelPath;
use quorate::stream::transport::datagram::{DatagramHeader, FLAG_PADS};
use quorate::stream::transport::network::{Destination, Network};
use quorate::stream::transport::pieces::Pieces;
use quorate::types::{GroupId, Nanos, NodeId, Position, Timestamp};
use zerocopy::IntoBytes;

use crate::counted;
use crate::memory::Memory;
use crate::numbering::{Numbering, STREAM};

const GROUP: GroupId = GroupId(3);
const NODES: u16 = 3;
/// Bytes of a command.
pub(crate) const COMMAND_BYTES: usize = 32;
/// Everybody is served once in this time, ns.
const TURN_NS: u64 = 5 * Nanos::MICROSECOND;
/// Commands that nobody counts: sessions, lanes and round trips are known then.
const WARM_UP: u64 = 256;

/// Whose instructions count.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Party {
    Leader,
    Follower,
    /// The output thread of that follower.
    Output,
    Client,
}

/// What waits for somebody, one behind the other.
#[derive(Default)]
struct Letters {
    from: Vec<SocketAddr>,
    ends: Vec<usize>,
    bytes: Vec<u8>,
}

/// An end of the wire that joins all; the last one is the client's.
struct End {
    own: u16,
    boxes: Rc<RefCell<Vec<Letters>>>,
    batch: Letters,
}

struct Node {
    parts: CoreParts<End, Memory, Numbering>,
    opening: Opening,
}

/// The group, and its client.
pub(crate) struct Group {
    nodes: Vec<Node>,
    /// The output store of the follower that counts, if the service publishes.
    output: Option<OutputStore<MemoryDisk>>,
    client: Client<End>,
    command: Vec<u8>,
    now: Nanos,
}

fn address(end: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, 1 + end))
}

impl End {
    /// Its copies stand for those of the kernel, and are recognised by its name.
    #[inline(never)]
    fn post(&self, to: u16, header: &DatagramHeader, prefix: &[u8], body: Pieces<'_>) {
        let letters = &mut self.boxes.borrow_mut()[usize::from(to)];
        letters.from.push(address(self.own));
        letters.bytes.extend_from_slice(header.as_bytes());
        letters.bytes.extend_from_slice(prefix);
        body.for_each(|piece| letters.bytes.extend_from_slice(piece));
        letters.ends.push(letters.bytes.len());
    }

    fn send_pieces(
        &self,
        to: Destination,
        header: &DatagramHeader,
        prefix: &[u8],
        mut rest: Pieces<'_>,
    ) {
        let mut position = header.position;
        loop {
            let body = rest.split_front(self.body_bytes(prefix.len()));
            let mut one = DatagramHeader { position, ..*header };
            if !rest.is_empty() {
                one.flags &= !FLAG_PADS;
            }
            position += body.len() as u64;
            match to {
                Destination::Members => {
                    let others = (0..NODES).filter(|node| *node != self.own);
                    others.for_each(|node| self.post(node, &one, prefix, body.clone()));
                }
                Destination::Node(node) => self.post(node.0, &one, prefix, body),
                Destination::Address(address) => self.post(address.port() - 1, &one, prefix, body),
            }
            if rest.is_empty() {
                return;
            }
        }
    }
}

impl Network for End {
    fn poll(&mut self) -> usize {
        self.batch.from.clear();
        self.batch.ends.clear();
        self.batch.bytes.clear();
        std::mem::swap(&mut self.batch, &mut self.boxes.borrow_mut()[usize::from(self.own)]);
        self.batch.ends.len()
    }
    fn datagram(&self, index: usize) -> (SocketAddr, &[u8]) {
        let start = index.checked_sub(1).map_or(0, |before| self.batch.ends[before]);
        (self.batch.from[index], &self.batch.bytes[start..self.batch.ends[index]])
    }
    fn lent(&self) -> Lent<'_> {
        Lent::one(&self.batch.bytes)
    }
    /// Each poll takes all that has arrived.
    fn poll_keeping(&mut self) -> Option<usize> {
        self.boxes.borrow()[usize::from(self.own)].ends.is_empty().then_some(0)
    }
    fn send(&mut self, to: Destination, header: &DatagramHeader, prefix: &[u8], bytes: &[u8]) {
        self.send_pieces(to, header, prefix, Pieces::one(bytes));
    }
    fn send_on_channel(
        &mut self,
        path: &mut ChannelPath<'_>,
        header: &DatagramHeader,
        bytes: Pieces<'_>,
        _: &mut [u8],
    ) {
        self.send_pieces(Destination::Address(path.peer), header, path.channel.as_bytes(), bytes);
    }
    fn body_bytes(&self, prefix: usize) -> usize {
        DATAGRAM_BYTES_DEFAULT - DATAGRAM_HEADER_BYTES - prefix
    }
}

impl Group {
    /// Node 0 leads, and the client is welcome.
    pub(crate) fn start() -> Self {
        Self::new(&Numbering::default())
    }

    /// The same with a service that publishes each command.
    pub(crate) fn publishing() -> Self {
        Self::new(&Numbering::new(true))
    }

    pub(crate) fn new(service: &Numbering) -> Self {
        let (mut nodes, settings, end) = cluster(service, |settings| settings);
        let client = Client::new(settings, end);
        let output = service.publishes.then(|| {
            let settings = OutputSettings::new(GROUP, OutputRetention::default());
            let wakers = QueueWakers { core: Arc::new(NoWake), writer: Arc::new(NoWake) };
            let log = (SEGMENT_BYTES_DEFAULT, Position(0));
            let opened = OutputStore::open(&MemoryDisk::new(), settings, wakers, log);
            let (store, producer, _) = opened.expect("the disk is empty");
            nodes[1].parts.publish_to(producer);
            store
        });
        let client = client.expect("the defaults are good");
        let mut group =
            Self { nodes, output, client, command: vec![7; COMMAND_BYTES], now: Nanos(1) };
        while group.client.state() != ClientState::Open {
            group.turn(None);
            assert!(group.now < Nanos(Nanos::SECOND), "the client is not let in");
        }
        group
    }

    pub(crate) fn with_commands_of(self, bytes: usize) -> Self {
        Self { command: vec![7; bytes], ..self }
    }

    /// Makes the leader log each command in a frame of its own. The client still sends runs.
    pub(crate) fn without_packing(mut self) -> Self {
        self.nodes[0].parts.core.set_pack_runs(false);
        self
    }

    /// Sends `commands`, `batch` at a time, each batch when the one before is answered; what `party` does for them counts.
    pub(crate) fn run(&mut self, commands: u64, batch: u64, party: Party) {
        self.send(WARM_UP, batch, None);
        self.send(commands, batch, Some(party));
        if let Some(store) = &mut self.output {
            count_if(party == Party::Output, || store.writer.flush(self.now));
            let stored = store.reader().next(STREAM) - 1;
            // The follower has not yet heard that the last batch is committed.
            assert!(stored + batch >= WARM_UP + commands, "only {stored} messages are stored");
        }
    }

    /// The same, without any before that do not count.
    pub(crate) fn send(&mut self, commands: u64, batch: u64, party: Option<Party>) {
        assert!(commands.is_multiple_of(batch), "whole batches");
        for _ in 0..commands / batch {
            for _ in 0..batch {
                let take = || self.client.send(&self.command).expect("it is open");
                count_if(party == Some(Party::Client), take);
            }
            let mut answers = 0;
            while answers < batch {
                answers += self.turn(party);
            }
        }
    }

    /// Everybody does what there is to do, once: the client, then the leader, then those that follow. Returns how many
    /// answers came.
    fn turn(&mut self, party: Option<Party>) -> u64 {
        let (now, mut answers) = (self.now, 0);
        count_if(party == Some(Party::Client), || self.client.poll(now, |_| answers += 1));
        step(&mut self.nodes, now, party);
        if let Some(store) = self.output.as_mut().filter(|store| store.writer.has_mail()) {
            count_if(party == Some(Party::Output), || store.writer.step(now, Timestamp(now.0)));
        }
        self.now = now.plus(TURN_NS);
        answers
    }
}

/// Sends `commands` through a gateway, one in each of `sessions` at a time. What `party` does for them counts.
pub(crate) fn through_gateway(
    service: &Numbering,
    command: &[u8],
    commands: u64,
    sessions: u64,
    party: Party,
) {
    assert!(commands.is_multiple_of(sessions), "whole rounds");
    let (mut nodes, settings, end) = cluster(service, |settings| CoreSettings {
        lanes_max: sessions as usize + 1,
        lane_pool_bytes: LANE_POOL_BYTES_DEFAULT,
        ..settings
    });
    let mut gateway = Gateway::new(settings, end).expect("the defaults are good");
    let open = |_| gateway.open(SessionOptions::default()).expect("the name is empty");
    let keys: Vec<_> = (0..sessions).map(open).collect();
    let mut now = Nanos(1);
    // Round 0 opens the sessions, and round 1 warms them up.
    for round in 0..commands / sessions + 2 {
        let party = (round > 1).then_some(party);
        for key in keys.iter().filter(|_| round > 0) {
            let send = || gateway.send(*key, command).expect("it is open");
            count_if(party == Some(Party::Client), send);
        }
        let mut events = 0;
        while events < sessions {
            let count = |_, event: SessionEvent<'_>| {
                events +=
                    u64::from(matches!(event, SessionEvent::Opened(_) | SessionEvent::Answer(_)));
            };
            count_if(party == Some(Party::Client), || gateway.poll(now, count));
            step(&mut nodes, now, party);
            now = now.plus(TURN_NS);
            assert!(now < Nanos(Nanos::SECOND), "the gateway is not served");
        }
    }
}

/// Three nodes of which node 0 leads, and the settings and the end of their client.
fn cluster(
    service: &Numbering,
    adjust: impl Fn(CoreSettings) -> CoreSettings,
) -> (Vec<Node>, ClientSettings, End) {
    let ends = usize::from(NODES) + 1;
    let boxes = Rc::new(RefCell::new((0..ends).map(|_| Letters::default()).collect()));
    let end = |own| End { own, boxes: Rc::clone(&boxes), batch: Letters::default() };
    let node = |node| {
        let settings = adjust(test_settings(GROUP, NodeId(node), (0..NODES).map(address)));
        // Nothing waits for a disk, and one segment is enough.
        let parts = CoreParts::empty(settings, service.clone(), end(node), Some(Memory::new()));
        parts.bootstrap(NodeId(node), NodeId(0));
        Node { parts, opening: Opening::default() }
    };
    let members = (0..NODES).map(address).collect();
    ((0..NODES).map(node).collect(), ClientSettings::new(GROUP, members, 7), end(NODES))
}

/// Runs one duty cycle of each node.
fn step(nodes: &mut [Node], now: Nanos, party: Option<Party>) {
    for (number, Node { parts, opening }) in nodes.iter_mut().enumerate() {
        // One follower counts: the other does the same.
        let counts = match party {
            Some(Party::Leader) => number == 0,
            Some(Party::Follower) => number == 1,
            Some(Party::Output | Party::Client) | None => false,
        };
        let applied_before = parts.shared.words().applied_sequence.load(Relaxed);
        let next = now.plus(TURN_NS);
        count_if(counts, || {
            parts.core.step(Now { at: now, time: Timestamp(now.0) });
            if opening.is_due(next) {
                let cycle =
                    LastCycle { began: now, ended: now, applied_before, ..LastCycle::default() };
                parts.core.end_window(opening, &cycle, next, |window| {
                    std::hint::black_box(window);
                });
            }
        });
        parts.control.from_core.try_iter().for_each(drop);
    }
}

fn count_if<T>(counts: bool, work: impl FnOnce() -> T) -> T {
    if counts { counted(work) } else { work() }
}
