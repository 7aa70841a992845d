//! The simplified cluster: one committed log, nodes that apply it at their own pace, and a leader.

use std::collections::BTreeMap;

use super::aimed::Moment;
use super::links::{Direction, Item};
use super::modules::Host;
use super::plan::EdgeFlaw;
use super::world::{EdgeWorld, Event};
use crate::host::clock::Clock;
use quorate_base::frame::locations::{
    AssignmentRecord, Body, Kept, Ordered, Record, RecordId, RecordKind,
};
use quorate_base::types::{Generation, Leadership, Nanos, Sequence, Term, Timestamp};
use quorate_handoff::{Claim, ClusterLocations, Epoch, LinkId, LocationsOutput, Token};
use quorate_machine::session::Locations;

/// Modules of a location, on a node or at the edge.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Modules {
    /// The fencing token of the running modules.
    pub(super) token: Option<Token>,
    /// The number of the last start or stop request.
    pub(super) order: u64,
    /// The token of modules that have reported a stop but are still running.
    pub(super) late: Option<Token>,
}

impl Modules {
    /// The token with which the modules actually act.
    pub(super) fn acts(&self) -> Option<Token> {
        self.token.or(self.late)
    }
}

/// A node of the simplified cluster.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) clock: Clock,
    pub(super) table: Locations,
    applied: usize,
    pub(super) masters: ClusterLocations,
    pub(super) modules: BTreeMap<usize, Modules>,
    pub(super) tick_at: Nanos,
    /// The node is the first leader after a cold start of the whole cluster.
    boots: bool,
}

impl Node {
    pub(super) fn new(clock: Clock) -> Self {
        Self {
            clock,
            table: Locations::default(),
            applied: 0,
            masters: ClusterLocations::default(),
            modules: BTreeMap::new(),
            tick_at: Nanos(u64::MAX),
            boots: false,
        }
    }
}

impl EdgeWorld {
    /// A location's record in the leader's table.
    pub(super) fn kept(&self, site: usize) -> Option<&Kept> {
        self.nodes[self.leader].table.find(RecordKind::Location, &self.sites[site].id)
    }

    /// Appends a record. It is dropped unless `node` is the established leader and none is pending.
    pub(super) fn order(&mut self, node: usize, record: &Record) {
        if node != self.leader || self.pending.is_some() || !self.opened {
            return;
        }
        self.pending = Some(if self.plan.flaw == Some(EdgeFlaw::TellsNothing) {
            without_incidents(record)
        } else {
            *record
        });
        let at = self.now.plus(self.random.below(10 * Nanos::MILLISECOND));
        self.schedule(at, Event::Commit(self.term));
    }

    /// Commits the pending record, and schedules each node to apply it.
    pub(super) fn commit(&mut self) {
        let Some(record) = self.pending.take() else { return };
        if let Some(Body::Assignment(new)) = record.body()
            && let Some(site) = self.sites.iter().position(|site| site.id == record.head().id)
        {
            let before = self.sites[site].incidents;
            let incidents = new.incidents.get();
            self.sites[site].raised += u64::from(incidents.saturating_sub(before));
            self.sites[site].incidents = incidents;
            self.sites[site].epoch = Epoch(new.epoch.get());
            self.aim(Moment::Assigned, site);
        }
        self.log.push((record, Timestamp(self.now.0)));
        for node in 0..self.nodes.len() {
            let lag = if node == self.leader { 2 } else { 400 };
            let at = self.now.plus(self.random.below(lag * Nanos::MILLISECOND));
            self.schedule(at, Event::Apply(node));
        }
    }

    /// Applies all committed records on a node.
    pub(super) fn apply(&mut self, number: usize) {
        let (node, now) = (&mut self.nodes[number], self.now);
        let local = node.clock.local(now);
        for (record, time) in &self.log[node.applied..] {
            node.applied += 1;
            let before = node.table.newest();
            node.table.apply(record, Sequence(node.applied as u64), *time);
            if let Some((place, kept)) = node.table.changed_after(before) {
                node.masters.see(local, place, kept);
            }
        }
        self.follow_node(number);
    }

    /// Elects a random node, possibly the same one. With `dies`, the previous leader crashes first.
    pub(super) fn elect(&mut self, dies: bool) {
        let before = self.leader;
        self.leader = self.random.below(self.nodes.len() as u64) as usize;
        (self.term, self.opened) = (self.term + 1, false);
        // The pending record either survives in the new leader's log or is lost.
        if self.random.below(2) == 0 {
            self.commit();
        }
        self.pending = None;
        // A node that has missed the end of its own term learns of it before it campaigns again.
        if self.leader != before && self.nodes[self.leader].masters.leads() {
            self.nodes[self.leader].masters.resign();
            self.follow_node(self.leader);
        }
        if dies {
            self.restart(before);
        }
        let at = self.now.plus(self.random.below(1500 * Nanos::MILLISECOND));
        self.schedule(at, Event::Deposed(before));
        let at = self.now.plus(self.random.below(500 * Nanos::MILLISECOND));
        self.schedule(at, Event::Open(self.term));
        if self.plan.flaw == Some(EdgeFlaw::DecidesEarly) {
            self.lead();
        }
    }

    /// Restarts all nodes.
    pub(super) fn restart_group(&mut self) {
        for node in 0..self.nodes.len() {
            self.restart(node);
        }
        self.elect(false);
        self.nodes[self.leader].boots = true;
    }

    /// Crashes and restarts a node, without notifying its edges.
    fn restart(&mut self, node: usize) {
        self.nodes[node] = Node::new(self.nodes[node].clock);
        self.supervised.crash(|host| host.node == Some(node));
        let those = self.links.iter().filter(|(_, link)| link.node == node);
        let those: Vec<LinkId> = those.map(|(id, _)| *id).collect();
        for id in those {
            self.close(id, Direction::ToGroup, false);
        }
        self.apply(node);
    }

    /// Lets the new leader apply all earlier terms and start making decisions.
    pub(super) fn open(&mut self) {
        self.apply(self.leader);
        self.opened = true;
        if !self.nodes[self.leader].masters.leads()
            || self.plan.flaw != Some(EdgeFlaw::DecidesEarly)
        {
            self.lead();
        }
    }

    fn lead(&mut self) {
        let (generation, term) =
            (Generation { counter: self.generation, random: 0 }, Term(self.term));
        let node = &mut self.nodes[self.leader];
        let local = node.clock.local(self.now);
        node.masters.lead(Leadership { generation, term });
        node.masters.see_all(local, node.table.placed(), core::mem::take(&mut node.boots));
        for (place, site) in self.sites.iter().enumerate() {
            node.masters.window(local, place, site.window);
        }
        self.coverage.hit("leader", 1);
        self.follow_node(self.leader);
    }

    /// Restores all nodes from a backup of the first `entries` records, in a new generation.
    #[cfg(test)]
    pub(super) fn restore_backup(&mut self, entries: usize) {
        self.log.truncate(entries);
        (self.pending, self.opened) = (None, false);
        for node in 0..self.nodes.len() {
            self.nodes[node] = Node::new(self.nodes[node].clock);
            let those = self.links.iter().filter(|(_, link)| link.node == node);
            let those: Vec<LinkId> = those.map(|(id, _)| *id).collect();
            for id in those {
                self.close(id, Direction::ToGroup, true);
            }
        }
        (self.generation, self.term) = (self.generation + 1, self.term + 1);
        for site in &mut self.sites {
            site.incidents = 0;
        }
        self.open();
    }

    /// Lets a node learn that it is no longer the leader.
    pub(super) fn depose(&mut self, node: usize) {
        if node != self.leader {
            self.nodes[node].masters.resign();
            self.follow_node(node);
        }
    }

    /// Delivers an item from an edge to a node.
    pub(super) fn node_receives(&mut self, number: usize, id: LinkId, item: Item) {
        let node = &mut self.nodes[number];
        let local = node.clock.local(self.now);
        match item {
            Item::Word(word) => node.masters.hear(local, id, word),
            Item::End => {
                node.masters.broken(local, id);
                self.close(id, Direction::ToGroup, false);
            }
            Item::Code(index) => self.node_receives_code(number, id, index),
            Item::Task(index) => self.node_receives_task(id, index),
            Item::Welcome(_) => {}
        }
        self.follow_node(number);
    }

    /// Completes a request to start or stop a node's modules.
    pub(super) fn node_drives(
        &mut self,
        number: usize,
        place: usize,
        order: u64,
        token: Option<Token>,
    ) {
        let node = &mut self.nodes[number];
        let Some(modules) = node.modules.get_mut(&place).filter(|modules| modules.order == order)
        else {
            return;
        };
        let late = self.plan.flaw == Some(EdgeFlaw::StopsLate) && token.is_none();
        if late {
            modules.late = modules.token;
        }
        modules.token = token;
        let local = node.clock.local(self.now);
        node.masters.drives(local, place, token);
        if late {
            self.schedule(self.now.plus(2 * Nanos::SECOND), Event::StopsLate(Some(number), place));
        }
        self.follow_node(number);
    }

    /// Ticks a node's ownership state machine, and executes its outputs.
    pub(super) fn follow_node(&mut self, number: usize) {
        let local = self.nodes[number].clock.local(self.now);
        self.nodes[number].masters.tick(local);
        while let Some(output) = self.nodes[number].masters.poll() {
            self.trace.line(self.now, || format!("node {number}: {}", describe_output(&output)));
            match output {
                LocationsOutput::Log(record) => self.order(number, &record),
                LocationsOutput::Say(link, word) => {
                    self.check_message(link, word);
                    self.send(link, Direction::ToEdge, Item::Word(word));
                }
                LocationsOutput::Close(link) => self.close(link, Direction::ToGroup, true),
                LocationsOutput::Decided(..) => {}
                LocationsOutput::Drive(place, token) => {
                    self.on_record(number, place, token);
                    let alone = token.is_some_and(|token| token.claim == Claim::Failover);
                    self.coverage.hit("group-alone", alone.into());
                    let at = self.now.plus(self.random.below(300 * Nanos::MILLISECOND));
                    let modules = self.nodes[number].modules.entry(place).or_default();
                    modules.order += 1;
                    let order = modules.order;
                    if self.supervised.is_used() {
                        let hurry = token.is_none() && !self.nodes[number].masters.leads();
                        self.drive_modules(Host { site: place, node: Some(number) }, token, hurry);
                    } else {
                        self.schedule(at, Event::NodeDrives(number, place, order, token));
                    }
                }
                LocationsOutput::AskGuards(place, epoch, silence_ns) => {
                    for guard in 0..self.sites[place].guards.len() {
                        let at = self.now.plus(self.random.below(100 * Nanos::MILLISECOND));
                        self.schedule(at, Event::Ask(number, place, guard, epoch, silence_ns));
                    }
                }
            }
        }
        let node = &mut self.nodes[number];
        let at = node.clock.world(node.masters.deadline()).max(self.now.plus(Nanos::MILLISECOND));
        if at != node.tick_at {
            node.tick_at = at;
            self.schedule(at, Event::Node(number, at));
        }
    }
}

/// A copy of `record` with an incident count of zero.
fn without_incidents(record: &Record) -> Record {
    let Some(Body::Assignment(said)) = record.body() else { return *record };
    let (head, said) = (record.head(), AssignmentRecord { incidents: 0.into(), ..*said });
    let after = Sequence(head.after.get());
    let ordered = Ordered { after, order: head.order.get(), by: record.by() };
    Record::new(head.id, ordered, &Body::Assignment(&said)).expect("it was one")
}

/// Formats an output for the trace.
fn describe_output(output: &LocationsOutput) -> String {
    match output {
        LocationsOutput::Log(record) => {
            format!("orders {:?} {:?}", record.head().id, record.body())
        }
        other => format!("{other:?}"),
    }
}

/// The record id of a location.
pub(super) fn id_of(site: usize) -> RecordId {
    RecordId::new(&format!("place-{site}")).expect("a short one")
}
