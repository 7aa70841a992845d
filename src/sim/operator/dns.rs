//! Members that the operator adds or moves get DNS names. `host/addresses.rs` looks them up.
//!
//! # Invariants
//!
//! * `dns_name`: in every member list, exactly the members without an IP address have a name.

use core::net::{Ipv4Addr, SocketAddr};

use crate::check::Violation;
use crate::world::wire::Endpoint;
use quorate_base::frame::members::{ListedMember, MemberList};

pub(crate) fn host_name(node: usize) -> String {
    format!("node-{node}.example")
}

/// The address that is logged beside a name.
pub(crate) fn named_address(node: usize) -> SocketAddr {
    (Ipv4Addr::UNSPECIFIED, Endpoint::Node(node).address().port()).into()
}

pub(crate) fn check_names(list: &MemberList) -> Result<(), Violation> {
    let is_wrong = |member: &&ListedMember| {
        SocketAddr::from(member.data).ip().is_unspecified() != list.host(member.node()).is_some()
    };
    match list.members().find(is_wrong) {
        Some(member) => Err(Violation::new("dns_name", format!("{member:?} is in {list:?}"))),
        None => Ok(()),
    }
}
