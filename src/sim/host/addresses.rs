//! Drives a node's [`Addresses`], with a simulated resolver and marker file. During the faults,
//! lookups often fail.

use core::net::{IpAddr, SocketAddr};

use super::machine::{Part, Process};
use crate::check::Violation;
use crate::faults::nemesis::Phase;
use crate::features::Feature;
use crate::operator::dns::check_names;
use crate::world::World;
use crate::world::wire::Endpoint;
use quorate_assembly::addresses::{Addresses, ReaddressStep};
use quorate_base::limits::NODES_MAX;
use quorate_base::link::ControlToCore;
use quorate_base::types::{Nanos, NodeId};
use quorate_control::controller::Input;

/// A host's lookups fail in one of three periods of this length, ns.
const PERIOD_NS: u64 = 300 * Nanos::MILLISECOND;

pub(crate) struct AddressBook {
    pub(super) addresses: Addresses,
    /// By node: what its name has resolved to. A later failure keeps the address.
    answers: [Option<IpAddr>; NODES_MAX],
    /// The messages for which the core's channel has had no room. The runtime waits in that case.
    unsent: Vec<ControlToCore>,
}

impl AddressBook {
    pub(super) const fn new(addresses: Addresses) -> Self {
        Self { addresses, answers: [None; NODES_MAX], unsent: Vec::new() }
    }
}

impl Process {
    /// Passes the members' current addresses to the controller, and queues them for the core.
    pub(super) fn update_addresses(&mut self) {
        let AddressBook { addresses, answers, unsent } = &mut self.address_book;
        let resolve = |node: NodeId, at: SocketAddr| match answers[usize::from(node.0)] {
            Some(ip) if at.ip().is_unspecified() => SocketAddr::new(ip, at.port()),
            _ => at,
        };
        let messages = addresses.update(self.controller.members(), resolve);
        unsent.extend(messages.into_iter().map(on_data_network));
        self.controller.handle(self.cycle_at, Input::Addresses(addresses.located()));
    }
}

/// A move changes only a node's control address, which its name then resolves to. The data network
/// keeps one address for each node.
fn on_data_network(message: ControlToCore) -> ControlToCore {
    match message {
        ControlToCore::Locate { node, address: Some(at) } if !at.ip().is_unspecified() => {
            ControlToCore::Locate { node, address: Some(Endpoint::at(at).address()) }
        }
        other => other,
    }
}

/// Follows DNS and a `quorate readdress`, and brings the core up to date.
pub(super) fn follow(world: &mut World, node: usize) -> Result<(), Violation> {
    let mut has_moved = world.plan.uses(Feature::DnsNames) && look_up_names(world, node)?;
    let Process { address_book, controller, shared, control_link, .. } = world.process(node);
    if address_book.unsent.is_empty() {
        match address_book.addresses.follow_readdress(controller, shared.words(), control_link) {
            Some(ReaddressStep::Send(message)) => address_book.unsent.push(message),
            Some(ReaddressStep::End(_)) => {
                world.machines[node].has_readdress_marker = false;
                world.coverage.hit("readdressed", 1);
                has_moved = true;
            }
            None => {}
        }
    }
    let process = world.process(node);
    if has_moved {
        process.update_addresses();
    }
    let unsent = &mut process.address_book.unsent;
    let to_core = &process.control_link.to_core;
    let sent = unsent.iter().take_while(|message| to_core.try_send(**message).is_ok()).count();
    unsent.drain(..sent);
    if sent > 0 {
        world.wake_soon(node, Part::Core);
    }
    Ok(())
}

/// Returns whether an answer has changed. A node always knows its own name.
fn look_up_names(world: &mut World, node: usize) -> Result<bool, Violation> {
    let period = world.now.0 * world.plan.pace / PERIOD_NS + node as u64;
    let is_up = world.phase != Phase::Chaos || !period.is_multiple_of(3);
    let process = world.machines[node].process.as_mut().expect("it runs");
    check_names(process.controller.members().list())?;
    let known = process.address_book.answers;
    let mut answers = [None; NODES_MAX];
    for (named, _) in process.controller.members().addressed().hosts() {
        let named = usize::from(named.0);
        let answer = (is_up || named == node).then(|| world.plan.control_address(named).ip());
        answers[named] = answer.or(known[named]);
        world.coverage.hit("name-resolved", (answers[named] != known[named]).into());
    }
    process.address_book.answers = answers;
    Ok(answers != known)
}
