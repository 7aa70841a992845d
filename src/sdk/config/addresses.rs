//! The addresses in the settings: as configured, resolved, and as bound.

use core::net::{IpAddr, Ipv6Addr, SocketAddr};

use super::settings::{MemberSettings, Settings, Values};
use super::value::Value;
use crate::names::{Endpoint, Family, MemberAddresses, Names};
use quorate_base::frame::members::MemberList;
use quorate_base::types::NodeId;

/// The keys of a member's addresses, in the order of [`Settings::endpoints`].
pub(super) const ADDRESS_FIELDS: [&str; 3] = ["data", "control", "catch_up"];

/// The value of an address key.
pub(super) fn endpoint(value: &Value) -> Option<Endpoint> {
    match value {
        Value::Address(address) => Some((*address).into()),
        Value::Text(named) => named.parse().ok(),
        _ => None,
    }
}

impl MemberSettings {
    fn addresses_mut(&mut self) -> [&mut SocketAddr; 3] {
        [&mut self.data, &mut self.control, &mut self.catch_up]
    }
}

impl Values {
    /// The address family, as far as the settings determine it.
    #[doc(hidden)]
    pub fn family(&self) -> Family {
        let members = self.members.iter().flat_map(|member| [member.data, member.control]);
        let known = members.map(|address| address.ip()).find(|ip| !ip.is_unspecified());
        let group = self.transport.group.map(|group| group.ip());
        known.or(self.node.bind).or(group).map_or(Family::Any, Family::of)
    }

    /// The members that have a DNS name.
    #[doc(hidden)]
    pub fn hosts(&self) -> impl Iterator<Item = (NodeId, &str)> {
        self.members.iter().filter_map(|member| Some((member.id, member.host.as_deref()?)))
    }
}

impl Settings {
    /// These settings with the members' DNS names resolved. Looks all names up in parallel and
    /// blocks for at most 5 s. An address whose name does not resolve keeps an unspecified IP.
    #[must_use]
    pub fn resolved(&self) -> Self {
        let mut names = Names::new(self.family(), None);
        names.set_hosts(self.hosts());
        for member in &self.members {
            names.add_peer(member.data.ip());
        }
        names.wait();
        self.located(&names)
    }

    /// The local address to bind for one of this node's advertised addresses.
    #[must_use]
    pub fn bound(&self, advertised: SocketAddr) -> SocketAddr {
        self.node.bind.map_or(advertised, |ip| SocketAddr::new(ip, advertised.port()))
    }

    /// A member's data, control and catch-up address as configured, also after resolution.
    #[must_use]
    pub fn endpoints(&self, member: &MemberSettings) -> [Endpoint; 3] {
        let place = self.members.iter().position(|other| other.id == member.id);
        let [data, control, catch_up] = ADDRESS_FIELDS.map(|field| {
            let key = format!("members.{}.{field}", place?);
            endpoint(self.value(&key)?)
        });
        let control = control.unwrap_or_else(|| member.control.into());
        // A member that is not in the file has no assigned address at all.
        let unassigned = || if data.is_some() { control.clone() } else { member.catch_up.into() };
        let catch_up = catch_up.unwrap_or_else(unassigned);
        [data.unwrap_or_else(|| member.data.into()), control, catch_up]
    }

    /// The data addresses, for a client.
    pub(crate) fn data_addresses(&self) -> MemberAddresses {
        let data = |member: &MemberSettings| {
            let [data, ..] = self.endpoints(member);
            (member.id, data)
        };
        MemberAddresses::new(self.members.iter().map(data).collect(), self.family())
    }

    /// These settings, with the members of `list` that they lack after the configured ones. Those
    /// count as members of the first site, so that a voter among them votes.
    #[doc(hidden)]
    #[must_use]
    pub fn with_members_of(&self, list: &MemberList) -> Self {
        let is_configured = |node| self.members.iter().any(|member| member.id == node);
        let mut settings = self.clone();
        for member in list.members().filter(|member| !is_configured(member.node())) {
            settings.values.members.push(MemberSettings {
                id: member.node(),
                name: member.name().to_owned(),
                host: list.host(member.node()).map(str::to_owned),
                data: member.data.into(),
                control: member.control.into(),
                catch_up: member.catch_up.into(),
                priority: member.priority,
                observer: !member.is_voter(),
                site: self.members[0].site.clone(),
            });
        }
        settings
    }

    /// These settings with the addresses that `names` knows.
    #[doc(hidden)]
    #[must_use]
    pub fn located(&self, names: &Names) -> Self {
        let mut settings = self.clone();
        let values = &mut settings.values;
        for member in &mut values.members {
            let node = member.id;
            member.addresses_mut().into_iter().for_each(|at| *at = names.locate(node, *at));
        }
        // In place of the loopback address of its own name, a node uses the address that it binds.
        let (own, bind) = (values.node.id, values.node.bind.filter(|ip| !ip.is_unspecified()));
        if let Some(ip) = bind.filter(|_| names.answer(own).is_some_and(|ip| ip.is_loopback())) {
            let member = values.members.iter_mut().filter(|it| it.id == own);
            let addresses = member.flat_map(MemberSettings::addresses_mut);
            addresses.filter(|at| !at.ip().is_loopback()).for_each(|at| at.set_ip(ip));
        }
        if values.family() == Family::V6 {
            let all = values.members.iter_mut().flat_map(MemberSettings::addresses_mut);
            for unresolved in all.filter(|address| address.ip().is_unspecified()) {
                unresolved.set_ip(IpAddr::V6(Ipv6Addr::UNSPECIFIED));
            }
        }
        if settings.transport.interface.is_unspecified() {
            settings.values.transport.interface = settings.own().data.ip();
        }
        settings
    }
}
