//! Derives the settings of the UDP data network from a node's configuration.

use core::net::{Ipv4Addr, Ipv6Addr};

use crate::config::{MemberSettings, Settings, TransportKind};
use quorate_io::net::interface::InterfaceChoice;
use quorate_io::net::multicast::MulticastSettings;
use quorate_io::net::udp::{Gso, Transport, UdpSettings};

/// The settings to open the network with, and for `auto` the ones that add multicast.
#[must_use]
pub fn udp_settings(
    settings: &Settings,
    kind: TransportKind,
) -> (UdpSettings, Option<UdpSettings>) {
    let bind = settings.bound(settings.own().data);
    let address = |member: &MemberSettings| match member.data {
        resolved if !resolved.ip().is_unspecified() => Some(resolved),
        // The network needs an entry for the node itself, but never sends to it.
        _ if member.id != settings.node.id => None,
        _ if !bind.ip().is_unspecified() => Some(bind),
        _ if bind.is_ipv4() => Some((Ipv4Addr::LOCALHOST, bind.port()).into()),
        _ => Some((Ipv6Addr::LOCALHOST, bind.port()).into()),
    };
    let members = settings.members.iter().filter_map(|m| Some((m.id, address(m)?))).collect();
    let transport = &settings.transport;
    let base = UdpSettings {
        bind,
        datagram_bytes: transport.datagram_bytes,
        socket_buffer_bytes: transport.socket_buffer_bytes,
        busy_poll_us: settings.threads.busy_poll_us,
        gso: if transport.gso { Gso::Auto } else { Gso::Off },
        faults: settings.faults,
        ..UdpSettings::node(settings.node.id, members).expect("a node is on its own list")
    };
    let multicast = transport.group.map(|group| UdpSettings {
        transport: Transport::Multicast(MulticastSettings {
            source_specific: transport.source_specific,
            interface: Some(InterfaceChoice::Address(transport.interface)),
            ttl: transport.ttl,
            ..MulticastSettings::new(group)
        }),
        ..base.clone()
    });
    match (kind, multicast) {
        (TransportKind::Unicast, _) | (_, None) => (base, None),
        (TransportKind::Multicast, Some(multicast)) => (multicast, None),
        (TransportKind::Auto, Some(multicast)) => (base, Some(multicast)),
    }
}
