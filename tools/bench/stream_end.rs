//! One end of a two-way stream over UDP, built on the `Sender` and `Receiver` that replicate the log.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};

use quorate::cli::failure::Failure;
use quorate::io::net::faults::FaultSettings;
use quorate::io::net::multicast::MulticastSettings;
use quorate::io::net::udp::{Transport, UdpNetwork, UdpSettings};
use quorate::stream::transport::datagram::{
    DatagramHeader, DatagramKind, FLAG_REPAIR, NakRange, StatusBody, parse,
};
use quorate::stream::transport::network::{Destination, Network};
use quorate::stream::{
    DataOutcome, Medium, Receiver, ReceiverOutput, ReceiverSettings, Report, Sender,
    SenderSettings, Transmit,
};
use quorate::types::{GroupId, Leadership, Nanos, NodeId, Position};
use zerocopy::{FromBytes, IntoBytes};

use crate::distribution::Distribution;

/// Buffer size for each direction. It exceeds the bytes that can be in flight.
pub(crate) const BUFFER_BYTES: usize = 4 * 1024 * 1024;
/// The cluster id that both ends use.
const GROUP: GroupId = GroupId(0x7374_7265_616d);
/// The multicast address. A free port is chosen for each pair.
const MULTICAST_GROUP: Ipv4Addr = Ipv4Addr::new(239, 255, 79, 2);

/// Loss and retransmission statistics of one end, or of both.
pub(crate) struct Tally {
    /// Incoming datagrams that were dropped by loss injection.
    pub(crate) lost: u64,
    /// NAKs sent.
    pub(crate) asked: u64,
    /// Ranges retransmitted.
    pub(crate) repaired: u64,
    /// Time from detecting a gap until it was filled.
    pub(crate) repairs: Distribution,
}

impl Tally {
    pub(crate) fn new() -> Self {
        Self { lost: 0, asked: 0, repaired: 0, repairs: Distribution::new() }
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.lost += other.lost;
        self.asked += other.asked;
        self.repaired += other.repaired;
        self.repairs = Distribution::merged(&[&self.repairs, &other.repairs]);
    }
}

/// One end of a pair.
pub(crate) struct End {
    network: UdpNetwork,
    header: DatagramHeader,
    /// The destination of NAKs, heartbeats and statuses.
    other: Destination,
    sender: Sender,
    receiver: Receiver,
    sent: Bytes,
    came: Bytes,
    /// End of the bytes consumed from `came`.
    taken: Position,
    /// The received position in the last status sent.
    last_reported: Position,
    /// The peer's newest send stamp, and when it arrived.
    echo: (Nanos, Nanos),
    holes: Holes,
}

/// Opens two connected ends. Each drops the fraction `loss` of its incoming datagrams.
pub(crate) fn pair(multicast: bool, loss: f64, seed: u64) -> Result<[End; 2], Failure> {
    let free = || {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = socket.local_addr()?;
        Ok((socket, address))
    };
    let taken = [free(), free(), free()].into_iter().collect::<std::io::Result<Vec<_>>>();
    let taken = taken.map_err(Failure::host("binding a socket"))?;
    let addresses: Vec<_> = taken.iter().map(|(_, address)| *address).collect();
    drop(taken);
    let members = vec![(NodeId(0), addresses[0]), (NodeId(1), addresses[1])];
    let group = SocketAddr::from((MULTICAST_GROUP, addresses[2].port()));
    let open = |node: u16| {
        let failed = |what: String| Failure::during("stream", what);
        let mut settings = UdpSettings::node(NodeId(node), members.clone())
            .map_err(|error| failed(error.to_string()))?;
        if multicast {
            settings.transport = Transport::Multicast(MulticastSettings::new(group));
        }
        settings.faults =
            (loss > 0.0).then(|| FaultSettings { loss, seed, ..FaultSettings::default() });
        let network = UdpNetwork::open(&settings).map_err(|error| failed(error.to_string()))?;
        Ok::<_, Failure>(End::new(network, node, multicast))
    };
    Ok([open(0)?, open(1)?])
}

impl End {
    fn new(network: UdpNetwork, node: u16, multicast: bool) -> Self {
        let leadership = Leadership::default();
        let medium = if multicast { Medium::Multicast { receivers: 1 } } else { Medium::Unicast };
        let other = Destination::Node(NodeId(1 - node));
        Self {
            network,
            header: DatagramHeader::new(DatagramKind::Data, GROUP, Some(NodeId(node)), leadership),
            other: if multicast { Destination::Members } else { other },
            sender: Sender::new(
                SenderSettings { multicast, ..SenderSettings::default() },
                Position(0),
            ),
            receiver: Receiver::new(
                ReceiverSettings { medium, seed: u64::from(node), ..ReceiverSettings::default() },
                Position(0),
            ),
            sent: Bytes::new(),
            came: Bytes::new(),
            taken: Position(0),
            last_reported: Position(0),
            echo: (Nanos(0), Nanos(0)),
            holes: Holes::new(),
        }
    }

    /// Bytes written here whose echo has not been consumed yet.
    pub(crate) fn under_way(&self) -> usize {
        self.sender.tail().since(self.taken) as usize
    }

    /// Bytes written here that the peer has not acknowledged.
    pub(crate) fn unacknowledged(&self) -> usize {
        self.sender.tail().since(self.sender.acknowledged()) as usize
    }

    /// Appends bytes to the outgoing stream.
    pub(crate) fn write(&mut self, bytes: &[u8]) {
        let tail = self.sender.tail();
        self.sent.put(tail, bytes);
        self.sender.set_tail(tail.plus(bytes.len() as u64));
    }

    /// Copies the next `length` bytes to `to`. Returns false if they have not all arrived.
    pub(crate) fn take(&mut self, length: usize, to: &mut [u8]) -> bool {
        let end = self.taken.plus(length as u64);
        let whole = end <= self.receiver.received().position();
        if whole {
            self.came.get(self.taken, &mut to[..length]);
            self.taken = end;
        }
        whole
    }

    /// Echoes the received bytes, and returns their number.
    pub(crate) fn send_back(&mut self, scratch: &mut [u8]) -> usize {
        let ready = self.receiver.received().position().since(self.taken) as usize;
        let length = ready.min(scratch.len());
        if length > 0 && self.take(length, scratch) {
            self.write(&scratch[..length]);
        }
        length
    }

    /// Processes one batch of incoming datagrams, and returns their number.
    pub(crate) fn receive(&mut self, now: Nanos) -> usize {
        let count = self.network.poll();
        for index in 0..count {
            let Self { network, sender, receiver, came, holes, .. } = self;
            let (_, bytes) = network.datagram(index);
            let Ok((header, kind, body)) = parse(bytes, GROUP) else { continue };
            if header.stamp() > self.echo.0 {
                self.echo = (header.stamp(), now);
            }
            match kind {
                DatagramKind::Data => {
                    let from = header.position();
                    let to = from.plus(body.len() as u64);
                    let repair = header.flags & FLAG_REPAIR != 0;
                    let outcome = receiver.on_data(now, from, to, repair, |start, end| {
                        came.put(
                            start,
                            &body[start.since(from) as usize..end.since(from) as usize],
                        );
                        holes.filled(now, start, end);
                    });
                    if matches!(outcome, DataOutcome::Placed { .. }) {
                        holes.reached(now, from, to);
                    }
                }
                DatagramKind::Heartbeat => {
                    let tail = header.position().min(receiver.window_end());
                    receiver.on_tail(now, header.position());
                    holes.reached(now, tail, tail);
                    self.last_reported = Position(0); // the last status may have been lost
                }
                DatagramKind::Nak => {
                    if let Ok(ranges) = <[NakRange]>::ref_from_bytes(body) {
                        sender.on_nak(now, 0, ranges);
                    }
                }
                DatagramKind::Status => {
                    if let Ok((status, _)) = StatusBody::read_from_prefix(body) {
                        sender.on_status(now, 0, &Report::from(&status));
                        sender.set_lowest(sender.acknowledged());
                    }
                }
                _ => {}
            }
        }
        count
    }

    /// Sends what is due.
    pub(crate) fn send(&mut self, now: Nanos) {
        self.header.stamp = now.0.into();
        while let Some(transmit) = self.sender.poll(now) {
            let (from, to, flags) = match transmit {
                Transmit::Fresh { from, to } => (from, to, 0),
                Transmit::Repair { from, to, .. } => (from, to, FLAG_REPAIR),
                Transmit::Heartbeat { tail } => {
                    self.send_control(DatagramKind::Heartbeat, tail, &[]);
                    continue;
                }
            };
            let mut header =
                DatagramHeader { kind: DatagramKind::Data as u8, flags, ..self.header };
            let mut at = from;
            while at < to {
                let bytes = self.sent.piece(at, to);
                header.position = at.0.into();
                self.network.send(Destination::Members, &header, &[], bytes);
                at = at.plus(bytes.len() as u64);
            }
        }
        while let Some(ReceiverOutput::Nak(ranges)) = self.receiver.poll(now) {
            let header = DatagramHeader { kind: DatagramKind::Nak as u8, ..self.header };
            self.network.send(self.other, &header, &[], ranges.as_bytes());
        }
        let received = self.receiver.received().position();
        if self.last_reported != received {
            self.last_reported = received;
            let status = StatusBody {
                received: received.0.into(),
                verified: received.0.into(),
                durable: 0.into(),
                promised: received.0.into(),
                window_end: self.receiver.window_end().0.into(),
                echo: self.echo.0.0.into(),
                held: now.since(self.echo.1).into(),
                flags: 0.into(),
                reserved: 0.into(),
            };
            self.send_control(DatagramKind::Status, received, status.as_bytes());
        }
    }

    fn send_control(&mut self, kind: DatagramKind, position: Position, body: &[u8]) {
        let position = position.0.into();
        let header = DatagramHeader { kind: kind as u8, position, ..self.header };
        self.network.send(self.other, &header, &[], body);
    }

    /// This end's final statistics.
    pub(crate) fn tally(self) -> Tally {
        Tally {
            lost: self.network.counters().faults.lost,
            asked: self.receiver.counters().naks,
            repaired: self.sender.counters().repairs,
            repairs: self.holes.repairs,
        }
    }
}

/// A ring buffer with the newest bytes of a stream.
struct Bytes(Box<[u8]>);

impl Bytes {
    fn new() -> Self {
        Self(vec![0; BUFFER_BYTES].into_boxed_slice())
    }

    fn put(&mut self, at: Position, bytes: &[u8]) {
        let start = at.0 as usize % BUFFER_BYTES;
        let (here, rest) = bytes.split_at(bytes.len().min(BUFFER_BYTES - start));
        self.0[start..start + here.len()].copy_from_slice(here);
        self.0[..rest.len()].copy_from_slice(rest);
    }

    fn get(&self, mut at: Position, mut to: &mut [u8]) {
        while !to.is_empty() {
            let piece = self.piece(at, at.plus(to.len() as u64));
            let (here, rest) = to.split_at_mut(piece.len());
            here.copy_from_slice(piece);
            (at, to) = (at.plus(piece.len() as u64), rest);
        }
    }

    /// The longest contiguous prefix of `from..to`.
    fn piece(&self, from: Position, to: Position) -> &[u8] {
        let start = from.0 as usize % BUFFER_BYTES;
        let end = (start + to.since(from) as usize).min(BUFFER_BYTES);
        &self.0[start..end]
    }
}

/// Tracks gaps in the incoming stream, to time their repair.
struct Holes {
    /// End of the highest byte that is known to exist.
    highest: Position,
    /// For each gap: start, end, bytes still missing, and detection time.
    open: Vec<(Position, Position, u64, Nanos)>,
    repairs: Distribution,
}

impl Holes {
    fn new() -> Self {
        Self { highest: Position(0), open: Vec::new(), repairs: Distribution::new() }
    }

    /// Records the arrival of `from..to`. Opens a gap if it starts after `highest`.
    fn reached(&mut self, now: Nanos, from: Position, to: Position) {
        if from > self.highest {
            self.open.push((self.highest, from, from.since(self.highest), now));
        }
        self.highest = self.highest.max(to);
    }

    fn filled(&mut self, now: Nanos, start: Position, end: Position) {
        for (from, to, missing, seen) in &mut self.open {
            let (first, last) = (start.max(*from), end.min(*to));
            if first < last {
                *missing -= last.since(first);
                if *missing == 0 {
                    self.repairs.record_ns(now.since(*seen));
                }
            }
        }
        self.open.retain(|(_, _, missing, _)| *missing > 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hole_lasts_from_when_it_is_seen_until_its_last_byte_is_there() {
        let at = Position;
        let mut holes = Holes::new();
        holes.reached(Nanos(5), at(0), at(100));
        holes.reached(Nanos(10), at(300), at(400));
        holes.reached(Nanos(20), at(500), at(500));
        holes.filled(Nanos(30), at(100), at(200));
        assert_eq!(holes.repairs.count(), 0);
        holes.filled(Nanos(50), at(200), at(300));
        holes.filled(Nanos(90), at(400), at(500));
        assert_eq!((holes.repairs.count(), holes.open.len()), (2, 0));
        assert_eq!(holes.repairs.max_ns(), Some(70), "40 and 70");
    }

    #[test]
    fn bytes_come_back_whole_across_the_end_of_the_buffer() {
        let (mut bytes, mut back) = (Bytes::new(), [0; 10]);
        let at = Position(3 * BUFFER_BYTES as u64 - 4);
        bytes.put(at, b"0123456789");
        bytes.get(at, &mut back);
        assert_eq!(&back, b"0123456789");
        assert_eq!(bytes.piece(at, at.plus(10)), b"0123");
    }
}
