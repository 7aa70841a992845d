//! The checkers of the edge simulation.
//!
//! # Invariants
//!
//! * `guard_went_back`: a guard never accepts a lower fencing token than it has accepted before.
//! * `one_token`: no two processes act at a location with the same token.
//! * `off_the_record`: the leader starts modules only with an assignment that is in the log.
//! * `strict_double`: under an agreed lease, the edge and the cluster never both act.
//! * `edge_refused`: the cluster never acts with a higher token than an active edge.
//! * `two_in_charge`: once the sides are connected and agree, only the owner acts.
//! * `no_incident`: if both sides acted, an incident is raised, unless the edge lost its record.
//! * `edge_replaced`: a node tells an edge that it is replaced exactly if a later instance of that edge
//!   is connected to it at the same time.
//! * `liveness`: after the faults, each location settles on one active owner.
//!
//! `strict_double` and `edge_refused` exempt an edge that was paused, voided, or fenced at a guard.

use super::aimed::Moment;
use super::links::{Direction, Item};
use super::sites::Gate;
use super::world::EdgeWorld;
use crate::Violation;
use quorate_base::frame::locations::Body;
use quorate_base::types::Nanos;
use quorate_handoff::{Claim, ClusterRecord, HandoffMessage, LinkId, Side, Token};

/// The interval between the modules' device actions, ns.
pub(super) const ACTS_NS: u64 = 200 * Nanos::MILLISECOND;

impl EdgeWorld {
    pub(super) fn broken(&mut self, checker: &'static str, text: String) {
        self.violation.get_or_insert(Violation::new(checker, text));
    }

    /// Checks that the log has the assignment with which the leader starts modules.
    pub(super) fn on_record(&mut self, number: usize, place: usize, token: Option<Token>) {
        let (Some(token), Some(site)) = (token, self.sites.get(place)) else { return };
        let kept = self.log.iter().rev().filter(|(record, _)| record.head().id == site.id);
        let said = kept.filter_map(|(record, _)| match record.body() {
            Some(Body::Assignment(said)) => Some(ClusterRecord::from(said)),
            _ => None,
        });
        let newest = said.into_iter().next();
        let holds = newest.is_some_and(|said| {
            said.epoch == token.epoch && (said.alone || said.owner == Some(Side::Master))
        });
        if number == self.leader && !holds {
            let text = format!(
                "node {number} starts modules with token {token}, but the log has {newest:?}"
            );
            self.broken("off_the_record", text);
        }
    }

    /// Notes which connections are outdated, now that a node has accepted the connection `new`.
    pub(super) fn note_connection(&mut self, new: LinkId) {
        let own = &self.links[&new];
        let rivals = self.links.iter().filter(|(_, link)| {
            (link.site, link.node) == (own.site, own.node) && link.open[Direction::ToGroup as usize]
        });
        let latest = rivals.clone().map(|(_, link)| link.life).max();
        self.outdated.extend(rivals.filter(|(_, link)| Some(link.life) < latest).map(|(id, _)| id));
    }

    /// Checks a message that a node sends to an edge.
    pub(super) fn check_message(&mut self, link: LinkId, message: HandoffMessage) {
        if message == HandoffMessage::Replaced && !self.outdated.remove(&link) {
            let text = format!("the edge on {link:?} is told that it is replaced, but is not");
            self.broken("edge_replaced", text);
        }
    }

    /// Lets every running module act on its devices, subject to the guards.
    pub(super) fn act(&mut self) {
        for place in 0..self.sites.len() {
            let mut passed = [false; 2];
            for node in 0..self.nodes.len() {
                let modules = self.nodes[node].modules.get(&place).copied().unwrap_or_default();
                let Some(token) = modules.acts().filter(|_| self.sites[place].reached) else {
                    continue;
                };
                if let Some(seen) = self.touch(place, token) {
                    let local = self.nodes[node].clock.local(self.now);
                    self.nodes[node].masters.refused(local, place, token, seen);
                    self.coverage.hit("group-refused", 1);
                    self.aim(Moment::ClusterRefused, place);
                    self.follow_node(node);
                } else {
                    passed[0] |= node == self.leader;
                }
            }
            let stands = self.sites[place].stands_until > self.now;
            if let Some(token) = self.sites[place].acts().filter(|_| !stands) {
                if self.touch(place, token).is_none() {
                    passed[1] = true;
                } else if let Some(edge) = &mut self.sites[place].edge {
                    edge.agent.refused(token);
                    self.coverage.hit("edge-refused", 1);
                    self.follow_edge(place);
                }
            }
            let site = &mut self.sites[place];
            if passed == [true; 2] && !core::mem::replace(&mut site.double, true) {
                self.coverage.hit("both-act", 1);
            }
        }
    }

    /// Presents `token` to a location's guards. If any rejects it, returns the highest token they saw.
    fn touch(&mut self, place: usize, token: Token) -> Option<Token> {
        let site = &mut self.sites[place];
        let local = site.clock.local(self.now);
        let mut back = None;
        let mut refused = None;
        let mut has_risen = false;
        for Gate { guard, disk, passed } in &mut site.guards {
            match guard.admit(local, token) {
                Ok(_) => {
                    *disk = guard.highest();
                    back = back.or(passed.filter(|before| token < *before));
                    has_risen |= *passed < Some(token);
                    *passed = (*passed).max(Some(token));
                }
                Err(refusal) => refused = refused.max(Some(refusal.seen)),
            }
        }
        if has_risen {
            self.aim(Moment::TokenRose, place);
        }
        if let Some(before) = back {
            let text = format!("a guard of location {place} accepted token {token} after {before}");
            self.broken("guard_went_back", text);
        }
        refused
    }

    /// Checks the invariants after a step.
    pub(super) fn check(&mut self) {
        if let Some(link) = self.outdated.first() {
            let text = format!("the edge on {link:?} is replaced, but was not told so");
            self.broken("edge_replaced", text);
        }
        for place in 0..self.sites.len() {
            let edge = self.sites[place].acts();
            let group: Vec<(usize, Token)> = (0..self.nodes.len())
                .filter_map(|node| Some((node, self.nodes[node].modules.get(&place)?.acts()?)))
                .collect();
            let mut all: Vec<Token> = group.iter().map(|(_, token)| *token).chain(edge).collect();
            all.sort_unstable();
            if let Some([token, _]) = all.windows(2).find(|pair| pair[0] == pair[1]) {
                let text =
                    format!("two processes are active at location {place} with token {token}");
                self.broken("one_token", text);
            }
            if let (Some(edge), Some((node, token))) = (edge, group.first())
                && self.sites[place].is_leased()
                && !self.sites[place].excused
            {
                let text = format!(
                    "strict location {place} is active on node {node} with token {token} and on the edge with {edge}"
                );
                self.broken("strict_double", text);
            }
            if let Some(edge) = edge
                && let Some((node, token)) = group.iter().find(|(_, token)| *token > edge)
                && !self.sites[place].excused
            {
                let text = format!(
                    "node {node} is active at location {place} with token {token}, which fences the active edge with {edge}"
                );
                self.broken("edge_refused", text);
            }
            self.check_settled(place, edge, &group);
        }
    }

    /// Once both sides are connected and agree, checks that only the owner acts and that any overlap
    /// has raised an incident.
    fn check_settled(&mut self, place: usize, edge: Option<Token>, group: &[(usize, Token)]) {
        if !self.opened {
            return; // the new leader may still have the state of an earlier term
        }
        let (leader, site) = (self.leader, &self.sites[place]);
        let node = &self.nodes[leader];
        let live = node.masters.sight(node.clock.local(self.now), &site.id);
        let link = site.edge.as_ref().and_then(|edge| edge.link);
        let link = link.and_then(|id| self.links.get(&id));
        let both = link.is_some_and(|link| link.node == leader && link.open == [true; 2]);
        let Some(owner) = live.and_then(|live| live.settled).filter(|_| both) else { return };
        let own = group.iter().find(|(node, _)| *node == leader);
        let other = match owner {
            Side::Edge => own.map(|(_, token)| *token),
            Side::Master => edge,
        };
        if let Some(token) = other {
            let text = format!(
                "{owner:?} owns location {place}, but the other side is active with token {token}"
            );
            self.broken("two_in_charge", text);
        }
        let now = self.now;
        let site = &mut self.sites[place];
        let lacks_incident = site.double && site.raised == site.raised_before && !site.forgot;
        (site.double, site.raised_before) = (false, site.raised);
        let changes = site
            .edge
            .as_ref()
            .is_some_and(|edge| edge.agent.site().drives() != edge.agent.site().token());
        (site.excused, site.forgot) = (site.excused && (changes || site.stands_until > now), false);
        if lacks_incident {
            self.broken(
                "no_incident",
                format!("both sides were active at location {place}, but no incident was raised"),
            );
        }
    }

    /// Checks at the end that each location has one active side, with a token that no guard rejects.
    pub(super) fn check_healed(&mut self) {
        for place in 0..self.sites.len() {
            let node = &self.nodes[self.leader];
            let site = &self.sites[place];
            let local = node.clock.local(self.now);
            let settled = node.masters.sight(local, &site.id).and_then(|live| live.settled);
            let group = node.modules.get(&place).and_then(|modules| modules.token);
            let acts = match settled {
                Some(Side::Edge) => site.acts().filter(|_| group.is_none()),
                Some(Side::Master) => group.filter(|_| site.acts().is_none()),
                None => None,
            };
            let seen = site.guards.iter().filter_map(|gate| gate.guard.highest()).max();
            let right =
                acts.is_some_and(|token| token.claim == Claim::Granted && Some(token) >= seen);
            let incidents = site.incidents;
            if !right {
                let text = format!(
                    "location {place} did not settle after the faults: owner {settled:?}, edge {:?}, group {group:?}, guards {seen:?}, {incidents} incidents",
                    site.acts()
                );
                self.broken("liveness", text);
            }
        }
    }

    /// Sets which directions of a location's path work. With `refuses`, a failure resets connections.
    pub(super) fn set_path(&mut self, site: usize, path: [bool; 2], refuses: bool) {
        let place = &mut self.sites[site];
        (place.path, place.refuses) = (path, refuses);
        if refuses && path != [true; 2] {
            let those = self.links.iter().filter(|(_, link)| link.site == site);
            let those: Vec<_> = those.map(|(id, link)| (*id, link.node, link.life)).collect();
            for (id, node, life) in those {
                self.edge_receives(site, life, id, Item::End);
                self.node_receives(node, id, Item::End);
                self.close(id, Direction::ToEdge, false);
            }
        }
    }
}
