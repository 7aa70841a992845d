//! Combines the members in a client's file with those that the cluster reports.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use super::Endpoint;
use quorate_base::frame::members::MemberList;
use quorate_base::types::NodeId;

type Endpoints = Vec<(NodeId, Endpoint)>;

/// The data address of each current member.
#[must_use]
pub fn data_endpoints(list: &MemberList) -> Endpoints {
    let members = list.members().map(|member| (member.node(), member.data.into()));
    members.map(|(node, at)| (node, Endpoint::new(list.host(node), at))).collect()
}

#[derive(Debug)]
pub struct KnownMembers {
    configured: Endpoints,
    reported: Endpoints,
    /// The address at which each configured member was first reported.
    first_reported: HashMap<NodeId, Endpoint>,
}

impl KnownMembers {
    pub(crate) fn new(configured: Endpoints) -> Self {
        Self { configured, reported: Vec::new(), first_reported: HashMap::new() }
    }

    /// Takes the file's list, if it has been edited.
    pub(crate) fn configure(&mut self, configured: Endpoints) {
        if !configured.is_empty() && configured != self.configured {
            self.configured = configured;
            self.first_reported.clear();
        }
    }

    /// Takes the cluster's list, which must not be empty.
    pub(crate) fn learn(&mut self, reported: Endpoints) {
        for (node, at) in
            reported.iter().filter(|(node, _)| find(&self.configured, *node).is_some())
        {
            self.first_reported.entry(*node).or_insert_with(|| at.clone());
        }
        self.reported = reported;
    }

    /// The configured members that were not seen to leave, and then the others. A configured address
    /// may be that of a proxy, so it stays until the member moves.
    pub(crate) fn current(&self) -> Endpoints {
        let configured = self.configured.iter().filter_map(|(node, at)| {
            let now = find(&self.reported, *node);
            let has_changed = self.first_reported.get(node).is_some_and(|first| Some(first) != now);
            Some((*node, if has_changed { now? } else { at }.clone()))
        });
        let added =
            self.reported.iter().filter(|(node, _)| find(&self.configured, *node).is_none());
        configured.chain(added.cloned()).collect()
    }
}

fn find(endpoints: &Endpoints, node: NodeId) -> Option<&Endpoint> {
    endpoints.iter().find(|(id, _)| *id == node).map(|(_, at)| at)
}

/// A member list that one thread updates and clients read.
#[derive(Debug)]
pub struct LiveMembers(Mutex<Endpoints>);

impl LiveMembers {
    pub(crate) fn new(endpoints: Endpoints) -> Self {
        Self(Mutex::new(endpoints))
    }

    /// Returns whether the list has changed.
    pub(crate) fn set(&self, endpoints: Endpoints) -> bool {
        let mut list = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut *list, endpoints) != *list
    }

    /// The list, if it differs from `known`.
    pub(crate) fn changed_from(&self, known: &[(NodeId, Endpoint)]) -> Option<Endpoints> {
        let list = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        (*list != known).then(|| list.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(members: &[(u16, &str)]) -> Endpoints {
        members.iter().map(|(node, at)| (NodeId(*node), at.parse().unwrap())).collect()
    }

    #[test]
    fn configured_address_stays_until_its_member_moves_or_leaves() {
        let mut known = KnownMembers::new(list(&[(0, "proxy:1"), (1, "b:1"), (5, "f:1")]));
        known.learn(list(&[(0, "a:1"), (1, "b:1"), (2, "c:1")]));
        assert_eq!(known.current(), list(&[(0, "proxy:1"), (1, "b:1"), (5, "f:1"), (2, "c:1")]));
        known.learn(list(&[(0, "moved:1"), (3, "d:1")]));
        assert_eq!(known.current(), list(&[(0, "moved:1"), (5, "f:1"), (3, "d:1")]));
        known.configure(list(&[(0, "proxy:2")]));
        assert_eq!(known.current(), list(&[(0, "proxy:2"), (3, "d:1")]));
    }
}
