//! In a fifth of the runs, each node publishes the public stream over MoldUDP64 to a receiver of its
//! own. The network loses and repeats datagrams, and other hosts flood the node with requests.
//!
//! # Invariants
//!
//! * `output`: a datagram has the node's messages under their numbers, and exceeds the size limit only
//!   for a single message. An answer has the first requested message, and no more than were requested.
//!   A node that has no holes and can read its files answers each request for messages of its current
//!   session.
//! * `stream_resume`: what a receiver keeps at the end of a session is the start of the node's stream.
//! * `mold_requests`: requests wait within the documented limits, and are answered in order, at the
//!   configured rate.

mod publisher;
mod receiver;
mod requests;

use core::net::SocketAddr;

use self::publisher::Publisher;
use self::receiver::Receiver;
use super::checks::{self, ledger, require};
use super::server::Server;
use super::{Checked, reader};
use crate::check::Violation;
use crate::host::machine::Machine;
use crate::workload::ledger::Ledger;
use crate::world::World;
use crate::world::coverage::Coverage;
use crate::world::plan::Plan;
use quorate_base::prng::Prng;
use quorate_base::types::Nanos;
use quorate_subscription::history::NOT_STARTED;
use quorate_subscription::mold::{self, END_OF_SESSION, Header};
use quorate_subscription::sessions;
use quorate_subscription::soup::SESSION_BYTES;

/// The mean number of turns between two floods.
const FLOOD_TURNS: u64 = 1000;
/// One datagram in this many is lost during the disasters, and another is repeated.
const LOST_EVERY: u64 = 5;

type Session = [u8; SESSION_BYTES];

/// One node's publisher and its receiver.
pub(super) struct MoldFeed {
    node: usize,
    datagram_bytes: usize,
    requests_per_second: u64,
    /// While the node runs.
    publisher: Option<Publisher>,
    receiver: Receiver,
    /// The losses and the floods have ended.
    is_calm: bool,
    random: Prng,
}

impl MoldFeed {
    pub(super) fn all(plan: &Plan) -> Vec<Self> {
        // A long answer counts as many requests, so it would take too long in small datagrams.
        let smallest = if plan.has_long_messages() { 1408 } else { 200 };
        let feed = |node| Self {
            node,
            datagram_bytes: plan.pick("mold-datagram", &[smallest, 1408]),
            requests_per_second: plan.pick("mold-rate", &[1000, 5000]),
            publisher: None,
            receiver: Receiver::default(),
            is_calm: false,
            random: plan.random(&format!("mold-{node}")),
        };
        (0..if plan.chance("mold", 20) { plan.nodes } else { 0 }).map(feed).collect()
    }

    pub(super) const fn settle(&mut self) {
        self.is_calm = true;
    }

    pub(super) fn has_all(&self, world: &World) -> bool {
        self.receiver.read == ledger(&world.machines[self.node])
    }

    pub(super) fn turn(&mut self, world: &mut World, servers: &[Option<Server>]) -> Checked {
        let Some(server) = &servers[self.node] else { return Ok(()) };
        let machine = &mut world.machines[self.node];
        if self.publisher.take_if(|publisher| publisher.life != server.life).is_some() {
            self.receiver.node_restarted();
        }
        let publisher = self.publisher.get_or_insert_with(|| {
            Publisher::new(machine, self.datagram_bytes, self.requests_per_second)
        });
        if server.currency.has_diverged() {
            return Ok(());
        }
        let now = machine.clock.local(world.now);
        let datagrams = publisher.publish(machine, server.currency.stale().is_none(), now);
        if !self.is_calm && self.random.below(FLOOD_TURNS) == 0 {
            for (from, request) in flood(machine, &mut self.random) {
                publisher.requests.push(from, &request)?;
            }
            world.coverage.hit("mold-queue-full", publisher.requests.is_full().into());
        }
        for datagram in datagrams {
            self.deliver(machine, &datagram, &mut world.coverage)?;
        }
        // A round trip is much shorter than a turn, so a receiver that got messages asks again at once.
        loop {
            let before = self.receiver.read.len();
            self.exchange_requests(machine, now, &mut world.coverage)?;
            if self.receiver.read.len() <= before {
                return Ok(());
            }
        }
    }

    /// Lets the receiver ask, and answers as many requests as the rate allows.
    fn exchange_requests(
        &mut self,
        machine: &mut Machine,
        now: Nanos,
        coverage: &mut Coverage,
    ) -> Checked {
        let publisher = self.publisher.as_mut().expect("the node runs");
        let own = SocketAddr::from(([10, 1, 0, 1], 1));
        if let Some(request) = self.receiver.request(machine, &mut self.random)
            && (self.is_calm || self.random.below(LOST_EVERY) > 0)
        {
            publisher.requests.push(own, &request.to_bytes())?;
        }
        let mut answers = Vec::new();
        while let Some((from, request)) = publisher.requests.pop(now)? {
            // A full disk can leave an index file missing, and reads fail until it is rebuilt.
            let Ok(answer) = publisher.answer(machine, &request) else { continue };
            let decoded = answer.as_ref().map(|it| decode(machine, it, self.datagram_bytes));
            let header = decoded.transpose()?.map(|(header, _)| header);
            check_answer(machine, &request, header)?;
            if from == own {
                coverage.hit("mold-gap-filled", header.is_some_and(has_messages).into());
                answers.extend(answer);
            }
        }
        answers.iter().try_for_each(|answer| self.deliver(machine, answer, coverage))
    }

    fn deliver(&mut self, machine: &Machine, datagram: &[u8], coverage: &mut Coverage) -> Checked {
        let (header, commands) = decode(machine, datagram, self.datagram_bytes)?;
        let copies = match self.random.below(LOST_EVERY) {
            0 if !self.is_calm => 0,
            1 => 2,
            _ => 1,
        };
        (0..copies).try_for_each(|_| self.receiver.receive(machine, header, &commands, coverage))
    }
}

const fn has_messages(header: Header) -> bool {
    !matches!(header.count, 0 | END_OF_SESSION)
}

fn current_session(machine: &Machine) -> Session {
    let output = reader(machine);
    sessions::name(Ledger::ALL, output.generation(), &output.lineage().0)
}

/// Requests from few or many hosts. Some are repeated, malformed, or from an unlisted network.
fn flood(machine: &Machine, random: &mut Prng) -> Vec<(SocketAddr, Vec<u8>)> {
    let session = current_session(machine);
    let hosts = [4, 60][random.below(2) as usize];
    let numbers = ledger(machine).len() as u64 + 3;
    let request = |_| {
        let network = if random.below(16) == 0 { 2 } else { 1 };
        let from = SocketAddr::from(([10, network, 1, random.below(hosts) as u8], 1));
        let header =
            Header { session, number: random.below(numbers), count: random.below(4) as u16 };
        let mut bytes = header.to_bytes().to_vec();
        if random.below(16) == 0 {
            bytes.resize(random.below(2 * bytes.len() as u64) as usize, 0);
        }
        (from, bytes)
    };
    (0..400).map(request).collect()
}

/// Checks a datagram against its sender's ledger. Returns its header and the command of each message.
fn decode(
    machine: &Machine,
    datagram: &[u8],
    bytes_max: usize,
) -> Result<(Header, Vec<u64>), Violation> {
    let parts = Header::read(datagram).and_then(|(head, body)| Some((head, mold::messages(body)?)));
    let (header, messages) = parts.ok_or_else(|| {
        Violation::new("output", format!("node {} sends a malformed datagram", machine.node))
    })?;
    let command = |message: &&[u8]| checks::message(machine, Ledger::ALL, message, None);
    let commands = messages.iter().map(command).collect::<Result<Vec<_>, _>>()?;
    let count = if has_messages(header) { usize::from(header.count) } else { 0 };
    let first = (header.number as usize).checked_sub(1);
    let own = first.and_then(|first| ledger(machine).get(first..)).unwrap_or_default();
    let is_right = first.is_some()
        && commands.len() == count
        && own.starts_with(&commands)
        && (count == 1 || datagram.len() <= bytes_max);
    require(is_right, "output", machine, || {
        format!("sends {header:?} with {commands:x?} in {} bytes", datagram.len())
    })?;
    Ok((header, commands))
}

fn check_answer(machine: &Machine, request: &[u8], answer: Option<Header>) -> Checked {
    let (asked, _) = Header::read(request).expect("it was queued");
    let output = reader(machine);
    let is_valid = asked.number > 0 && asked.count > 0;
    let is_current =
        asked.session == current_session(machine) && output.generation() != NOT_STARTED;
    let is_stored = asked.number < output.next(Ledger::ALL) && checks::reports_complete(machine);
    let is_right = match answer {
        None => !(is_valid && is_current && is_stored),
        Some(answer) if !is_valid || answer.session != asked.session => false,
        Some(answer) if answer.count == END_OF_SESSION => {
            !is_current && answer.number <= asked.number
        }
        Some(answer) if answer.count == 0 => !is_stored && answer.number > asked.number,
        Some(answer) => answer.number == asked.number && answer.count <= asked.count,
    };
    require(is_right, "output", machine, || format!("answers {asked:?} with {answer:?}"))
}
