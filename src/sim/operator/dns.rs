//! Members that the operator adds or moves get DNS names. During the faults, lookups often fail.
//!
//! # Invariants
//!
//! * `dns_name`: in every member list, exactly the members without an IP address have a name.

use core::net::{Ipv4Addr, SocketAddr};

use crate::check::Violation;
use crate::faults::nemesis::Phase;
use crate::features::Feature;
use crate::host::machine::Part;
use crate::world::World;
use crate::world::wire::Endpoint;
use quorate_base::frame::members::{ListedMember, MemberList};
use quorate_base::limits::NODES_MAX;
use quorate_base::link::ControlToCore;
use quorate_base::types::{Nanos, NodeId};
use quorate_control::controller::Input;

/// A host's lookups fail in one of three periods of this length, ns.
const PERIOD_NS: u64 = 300 * Nanos::MILLISECOND;

/// What one process has looked up.
#[derive(Default)]
pub(crate) struct Resolver {
    /// Bit mask of the members whose names have resolved. A later failure keeps the address.
    resolved: u32,
    /// The list that the controller has, if any member has a name.
    located: Option<MemberList>,
    /// By node: the address that the core uses in place of the logged one.
    overrides: [Option<SocketAddr>; NODES_MAX],
}

pub(crate) fn host_name(node: usize) -> String {
    format!("node-{node}.example")
}

/// The address that is logged beside a name.
pub(crate) fn named_address(node: usize) -> SocketAddr {
    (Ipv4Addr::UNSPECIFIED, Endpoint::Node(node).address().port()).into()
}

impl World {
    /// Gives the controller and the core the addresses of the named members, as the runtime does.
    pub(crate) fn resolve_names(&mut self, node: usize) -> Result<(), Violation> {
        if !self.plan.uses(Feature::DnsNames) {
            return Ok(());
        }
        let period = self.now.0 * self.plan.pace / PERIOD_NS + node as u64;
        let is_up = self.phase != Phase::Chaos || !period.is_multiple_of(3);
        let process = self.machines[node].process.as_mut().expect("it runs");
        let logged = *process.controller.members().list();
        check_names(&logged)?;
        let list = process.controller.members().addressed();
        let named: u32 = list.hosts().map(|(member, _)| 1 << member.0).sum();
        let resolver = &mut process.resolver;
        resolver.resolved = named & if is_up { u32::MAX } else { resolver.resolved | 1 << node };
        let located = list.map(|member| {
            let other = usize::from(member.node().0);
            let data = Endpoint::Node(other).address();
            let is_known = resolver.resolved >> other & 1 == 1;
            if is_known { member.at(data, self.plan.control_address(other), data) } else { *member }
        });
        let data = |list: &MemberList, other| list.find(other).map(|it| SocketAddr::from(it.data));
        let mut is_told = false;
        for (other, known) in (0..).map(NodeId).zip(&mut resolver.overrides) {
            let address = data(&located, other).filter(|it| Some(*it) != data(&logged, other));
            let order = ControlToCore::Locate { node: other, address };
            if *known != address && process.control_link.to_core.try_send(order).is_ok() {
                *known = address;
                is_told = true;
            }
        }
        if resolver.located.replace(located) != Some(located) {
            process.handle(Input::Addresses(&located));
        }
        if is_told {
            self.coverage.hit("name-resolved", 1);
            self.wake_soon(node, Part::Core);
        }
        Ok(())
    }
}

impl Resolver {
    /// The controller has been given a list without the addresses of names.
    pub(crate) const fn forget_list(&mut self) {
        self.located = None;
    }
}

fn check_names(list: &MemberList) -> Result<(), Violation> {
    let is_wrong = |member: &&ListedMember| {
        SocketAddr::from(member.data).ip().is_unspecified() != list.host(member.node()).is_some()
    };
    match list.members().find(is_wrong) {
        Some(member) => Err(Violation::new("dns_name", format!("{member:?} is in {list:?}"))),
        None => Ok(()),
    }
}
