//! The members' addresses as a client or an edge knows them.

use core::net::SocketAddr;
use core::time::Duration;

use super::{Endpoint, Family, Names};
use crate::types::{Nanos, NodeId};

/// One address for each member, some of them DNS names.
#[derive(Debug)]
pub(crate) struct MemberAddresses {
    endpoints: Vec<(NodeId, Endpoint)>,
    names: Names,
}

impl MemberAddresses {
    /// No name is resolved yet.
    pub(crate) fn new(endpoints: Vec<(NodeId, Endpoint)>, family: Family) -> Self {
        let mut names = Names::new(family, None);
        names.set_hosts(endpoints.iter().filter_map(|(node, at)| Some((*node, at.host()?))));
        Self { endpoints, names }
    }

    /// Whether any member is known by name.
    pub(crate) fn has_names(&self) -> bool {
        !self.names.entries.is_empty()
    }

    /// Looks the names up again in the background, at most once a second. Call it while the
    /// members are silent. Returns whether an address has changed.
    pub(crate) fn refresh(&mut self, now: Nanos) -> bool {
        !self.names.poll(now).is_empty()
    }

    /// As [`MemberAddresses::refresh`], but waits for the lookups; see [`Names::wait`].
    pub(crate) fn wait_at_most(&mut self, limit: Duration) {
        self.names.wait_at_most(limit);
    }

    /// The members whose addresses are known.
    pub(crate) fn located(&self) -> Vec<(NodeId, SocketAddr)> {
        let all = self.endpoints.iter();
        let all = all.map(|(node, at)| (*node, self.names.locate(*node, at.address())));
        all.filter(|(_, address)| !address.ip().is_unspecified()).collect()
    }

    /// Describes the names whose last lookup failed, if there are any.
    pub(crate) fn failures(&self) -> Option<String> {
        let failure = |(host, why)| format!("cannot resolve {host}: {why}");
        let all: Vec<_> = self.names.failures().map(failure).collect();
        (!all.is_empty()).then(|| all.join("; "))
    }
}
