//! The members' addresses as a client or an edge knows them.

use core::net::SocketAddr;
use core::time::Duration;
use std::sync::Arc;

use super::{Endpoint, Family, LiveMembers, Names};
use quorate_base::types::{Nanos, NodeId};

/// One address for each member, some of them DNS names.
#[derive(Debug)]
pub struct MemberAddresses {
    endpoints: Vec<(NodeId, Endpoint)>,
    names: Names,
    live: Option<Arc<LiveMembers>>,
}

impl MemberAddresses {
    /// No name is resolved yet.
    #[must_use]
    pub fn new(endpoints: Vec<(NodeId, Endpoint)>, family: Family) -> Self {
        let names = Names::new(family, None);
        let mut addresses = Self { endpoints: Vec::new(), names, live: None };
        addresses.replace(endpoints);
        addresses
    }

    /// As [`MemberAddresses::new`], with the family of the first IP address.
    pub(crate) fn of(endpoints: Vec<(NodeId, Endpoint)>) -> Self {
        let literal = endpoints.iter().find(|(_, at)| at.host().is_none());
        let family = literal.map_or(Family::Any, |(_, at)| Family::of(at.address().ip()));
        Self::new(endpoints, family)
    }

    /// Addresses that [`MemberAddresses::refresh`] keeps equal to `live`.
    pub(crate) fn following(live: Arc<LiveMembers>) -> Self {
        let addresses = Self::of(live.changed_from(&[]).unwrap_or_default());
        Self { live: Some(live), ..addresses }
    }

    /// Takes other members. A name that stays keeps its address.
    pub(crate) fn replace(&mut self, endpoints: Vec<(NodeId, Endpoint)>) {
        self.names.set_hosts(endpoints.iter().filter_map(|(node, at)| Some((*node, at.host()?))));
        for (_, at) in &endpoints {
            self.names.add_peer(at.address().ip());
        }
        self.endpoints = endpoints;
    }

    /// Whether the addresses can change: by DNS, or with the member list.
    pub(crate) fn has_names(&self) -> bool {
        !self.names.entries.is_empty() || self.live.is_some()
    }

    pub(crate) fn is_resolving(&self) -> bool {
        !self.names.in_flight.is_empty()
    }

    /// Looks the names up again in the background, at most once a second. Call it while the
    /// members are silent. Returns whether an address has changed.
    pub fn refresh(&mut self, now: Nanos) -> bool {
        let changed = self.live.as_ref().and_then(|live| live.changed_from(&self.endpoints));
        let has_changed = changed.map(|endpoints| self.replace(endpoints)).is_some();
        !self.names.poll(now).is_empty() || has_changed
    }

    /// As [`MemberAddresses::refresh`], but waits for the lookups; see [`Names::wait`].
    pub fn wait_at_most(&mut self, limit: Duration) {
        self.names.wait_at_most(limit);
    }

    /// The members whose addresses are known.
    #[must_use]
    pub fn located(&self) -> Vec<(NodeId, SocketAddr)> {
        let all = self.endpoints.iter();
        let all = all.map(|(node, at)| (*node, self.names.locate(*node, at.address())));
        all.filter(|(_, address)| !address.ip().is_unspecified()).collect()
    }

    /// Describes the names whose last lookup failed, if there are any.
    #[must_use]
    pub fn failures(&self) -> Option<String> {
        let failure = |(host, why)| format!("cannot resolve {host}: {why}");
        let all: Vec<_> = self.names.failures().map(failure).collect();
        (!all.is_empty()).then(|| all.join("; "))
    }
}
