//! A simulated location: its edge agent with disk and modules, its path to the cluster, and its guards.

use super::group::Modules;
use super::links::{Direction, Item};
use super::modules::Host;
use super::plan::EdgeFlaw;
use super::world::{EdgeWorld, Event};
use crate::host::clock::Clock;
use quorate_base::frame::locations::RecordId;
use quorate_base::types::Nanos;
use quorate_handoff::{
    Agent, AgentOutput, Claim, EdgeTasks, Epoch, Guard, LinkId, SILENCE_NS, SiteRecord, Token,
};

/// A location.
#[derive(Debug)]
#[allow(clippy::struct_excessive_bools)] // the flags are independent
pub(super) struct Place {
    pub(super) id: RecordId,
    pub(super) clock: Clock,
    /// The edge's persisted state.
    pub(super) disk: Option<SiteRecord>,
    pub(super) starts: u64,
    pub(super) edge: Option<Edge>,
    /// The edge's host is paused until this time.
    pub(super) stands_until: Nanos,
    /// By [`Direction`]: whether packets get through.
    pub(super) path: [bool; 2],
    /// The path stays down until this time, whatever other faults end.
    pub(super) split_until: Nanos,
    /// While the path is down, connection attempts fail at once instead of timing out.
    pub(super) refuses: bool,
    /// Whether the cluster's modules can reach the devices.
    pub(super) reached: bool,
    pub(super) guards: Vec<Gate>,
    pub(super) window: bool,
    /// The epoch of the last committed assignment.
    pub(super) epoch: Epoch,
    /// The incident count in the log. `raised` is the total over the whole run.
    pub(super) incidents: u32,
    pub(super) raised: u64,
    /// The value of `raised` when both sides last agreed.
    pub(super) raised_before: u64,
    /// Both sides have acted since they last agreed.
    pub(super) double: bool,
    /// Since then, the edge was paused, voided or fenced at a guard, which excuses an overlap. `forgot`
    /// means that it may have lost the record of its actions.
    pub(super) excused: bool,
    pub(super) forgot: bool,
}

/// A fencing guard in front of some devices.
#[derive(Debug)]
pub(super) struct Gate {
    pub(super) guard: Guard,
    /// The guard's persisted highest token.
    pub(super) disk: Option<Token>,
    /// The highest token that it has ever accepted.
    pub(super) passed: Option<Token>,
}

/// The edge's process.
#[derive(Debug)]
pub(super) struct Edge {
    pub(super) life: u64,
    pub(super) agent: Agent,
    pub(super) tasks: EdgeTasks,
    pub(super) link: Option<LinkId>,
    attempt: u64,
    pub(super) modules: Modules,
    pub(super) writing: Option<SiteRecord>,
    tick_at: Nanos,
}

impl Place {
    pub(super) fn new(id: RecordId, clock: Clock, guards: usize) -> Self {
        let gate =
            |_| Gate { guard: Guard::new(clock.local(Nanos(0)), None), disk: None, passed: None };
        Self {
            id,
            clock,
            disk: None,
            starts: 0,
            edge: None,
            stands_until: Nanos(0),
            path: [true; 2],
            split_until: Nanos(0),
            refuses: false,
            reached: true,
            guards: (0..guards).map(gate).collect(),
            window: false,
            epoch: Epoch::default(),
            incidents: 0,
            raised: 0,
            raised_before: 0,
            double: false,
            excused: false,
            forgot: false,
        }
    }

    /// The token with which the edge's modules act.
    pub(super) fn acts(&self) -> Option<Token> {
        self.edge.as_ref().and_then(|edge| edge.modules.acts())
    }

    /// Whether both sides have agreed on a lease: the edge stops before the cluster takes over.
    pub(super) fn is_leased(&self) -> bool {
        let agreed = self.edge.as_ref().map(|edge| edge.agent.site().record());
        agreed.is_some_and(|by| by.epoch == self.epoch && by.profile.lease_ns().is_some())
    }
}

impl EdgeWorld {
    /// Starts a location's edge, unless it is running.
    pub(super) fn start_edge(&mut self, site: usize) {
        let drawn = self.random.next_u64() >> 32;
        let place = &mut self.sites[site];
        if place.edge.is_some() {
            return;
        }
        place.starts += 1;
        let life = place.starts << 32 | drawn;
        let agent = Agent::new(place.clock.local(self.now), life, place.disk);
        place.edge = Some(Edge {
            life,
            agent,
            tasks: EdgeTasks::new(life),
            link: None,
            attempt: 0,
            modules: Modules::default(),
            writing: None,
            tick_at: Nanos(u64::MAX),
        });
        self.trace.line(self.now, || format!("edge {site} starts, its {life:x}th life"));
        self.follow_edge(site);
    }

    /// Kills an edge. After a power loss its connection goes silent; otherwise the host closes it.
    pub(super) fn kill_edge(&mut self, site: usize, power: bool) {
        let written = self.random.below(2) == 0;
        let place = &mut self.sites[site];
        let Some(edge) = place.edge.take() else { return };
        if let Some(record) = edge.writing.filter(|_| written)
            && self.plan.flaw != Some(EdgeFlaw::DiskForgets)
        {
            place.disk = Some(record);
        }
        // Unless it has persisted that it acted alone, nothing records what it did since its assignment.
        place.forgot |= place.disk.is_none_or(|record| !record.alone);
        if let Some(link) = edge.link {
            self.close(link, Direction::ToEdge, !power);
        }
        self.supervised.crash(|host| host == Host { site, node: None });
        self.trace.line(self.now, || format!("edge {site} dies"));
    }

    /// Returns the edge if it is still instance `life`. If the host is paused, postpones `event` instead.
    fn edge_now(&mut self, site: usize, life: u64, event: Event) -> Option<&mut Edge> {
        let until = self.sites[site].stands_until;
        if until > self.now {
            self.schedule(until, event);
            return None;
        }
        self.sites[site].edge.as_mut().filter(|edge| edge.life == life)
    }

    /// Delivers a connection attempt to the cluster.
    pub(super) fn deliver_hello(&mut self, site: usize, life: u64, attempt: u64) {
        let Place { path, refuses, edge, .. } = &self.sites[site];
        if edge.as_ref().is_none_or(|edge| (edge.life, edge.attempt) != (life, attempt)) {
            return;
        }
        if *path != [true; 2] {
            let (at, event) = if *refuses {
                (self.now, Event::Fails(site, life, attempt))
            } else {
                (self.now.plus(Nanos::SECOND), Event::Knock(site, life, attempt))
            };
            self.schedule(at, event);
            return;
        }
        let leads = |node: &usize| self.nodes[*node].masters.leads();
        let leaders: Vec<usize> = (0..self.nodes.len()).filter(leads).collect();
        let link = (!leaders.is_empty()).then(|| {
            let node = leaders[self.random.below(leaders.len() as u64) as usize];
            (node, self.link(site, life, node))
        });
        if let Some((number, id)) = link {
            let place = self.sites[site].id;
            let node = &mut self.nodes[number];
            let local = node.clock.local(self.now);
            if node.masters.connected(local, &place, id, life) {
                self.note_connection(id);
                self.send(id, Direction::ToEdge, Item::Welcome(attempt));
                self.tell_record(id);
                self.follow_node(number);
                return;
            }
            self.links.remove(&id);
        }
        self.schedule(self.now, Event::Fails(site, life, attempt));
    }

    /// Handles a connection attempt that failed or timed out.
    pub(super) fn fails(&mut self, site: usize, life: u64, attempt: u64) {
        let random = self.random.next_u64();
        let local = self.sites[site].clock.local(self.now);
        let Some(edge) = self.edge_now(site, life, Event::Fails(site, life, attempt)) else {
            return;
        };
        if edge.attempt == attempt && edge.link.is_none() {
            edge.attempt += 1;
            edge.agent.closed(local, random);
            self.follow_edge(site);
        }
    }

    /// Delivers an item from a node to an edge.
    pub(super) fn edge_receives(&mut self, site: usize, life: u64, id: LinkId, item: Item) {
        let random = self.random.next_u64();
        let local = self.sites[site].clock.local(self.now);
        let Some(edge) = self.edge_now(site, life, Event::Hears(site, life, id, item)) else {
            return;
        };
        match item {
            Item::Welcome(attempt) if edge.attempt == attempt && edge.link.is_none() => {
                edge.link = Some(id);
                edge.attempt += 1;
                edge.agent.connected(local);
                edge.tasks.connected();
            }
            // The edge has abandoned that attempt.
            Item::Welcome(_) => self.close(id, Direction::ToEdge, true),
            Item::Word(word) if edge.link == Some(id) => edge.agent.hear(local, word),
            Item::Code(index) if edge.link == Some(id) => self.edge_receives_code(site, index),
            Item::Task(index) if edge.link == Some(id) => {
                self.edge_receives_task(site, index);
            }
            Item::End if edge.link == Some(id) => {
                edge.link = None;
                edge.agent.closed(local, random);
                self.close(id, Direction::ToEdge, false);
            }
            _ => {}
        }
        self.follow_edge(site);
    }

    /// Completes the edge's disk write.
    pub(super) fn written(&mut self, site: usize, life: u64) {
        let keeps = self.plan.flaw != Some(EdgeFlaw::DiskForgets);
        let local = self.sites[site].clock.local(self.now);
        let Some(edge) = self.edge_now(site, life, Event::Written(site, life)) else { return };
        let record = edge.writing.take();
        edge.agent.written(local);
        let place = &mut self.sites[site];
        if keeps || place.disk.is_none() {
            place.disk = record;
        }
        self.follow_edge(site);
    }

    /// Completes a request to start or stop the edge's modules.
    pub(super) fn edge_drives(&mut self, site: usize, life: u64, order: u64, token: Option<Token>) {
        let late = self.plan.flaw == Some(EdgeFlaw::StopsLate) && token.is_none();
        let event = Event::EdgeDrives(site, life, order, token);
        let Some(edge) = self.edge_now(site, life, event) else { return };
        if edge.modules.order != order {
            return;
        }
        if late {
            edge.modules.late = edge.modules.token;
        }
        edge.modules.token = token;
        edge.agent.drives(token);
        if late {
            self.schedule(self.now.plus(2 * Nanos::SECOND), Event::StopsLate(None, site));
        }
        self.follow_edge(site);
    }

    /// Ticks the edge agent, and executes its outputs.
    pub(super) fn follow_edge(&mut self, site: usize) {
        let (now, clock) = (self.now, self.sites[site].clock);
        let Some(edge) = &mut self.sites[site].edge else { return };
        let life = edge.life;
        edge.agent.tick(clock.local(now));
        while let Some(edge) = &mut self.sites[site].edge
            && let Some(output) = edge.agent.poll()
        {
            self.trace.line(now, || format!("edge {site}: {output:?}"));
            match output {
                AgentOutput::Dial => {
                    let attempt = edge.attempt;
                    let at = now.plus(self.random.below(50 * Nanos::MILLISECOND));
                    self.schedule(at, Event::Knock(site, life, attempt));
                    self.schedule(now.plus(SILENCE_NS), Event::Fails(site, life, attempt));
                }
                AgentOutput::Say(word) => {
                    if let Some(link) = edge.link {
                        self.send(link, Direction::ToGroup, Item::Word(word));
                    }
                }
                AgentOutput::Close => {
                    if let Some(link) = edge.link.take() {
                        self.close(link, Direction::ToEdge, true);
                    }
                }
                AgentOutput::Write(record) => {
                    edge.writing = Some(record);
                    let slow = if self.random.below(20) == 0 { 500 } else { 20 };
                    let at = now.plus(self.random.below(slow * Nanos::MILLISECOND));
                    self.schedule(at, Event::Written(site, life));
                }
                AgentOutput::Drive(token) => {
                    let claim = token.map(|token| token.claim);
                    self.coverage.hit("edge-alone", (claim == Some(Claim::Autonomous)).into());
                    self.coverage.hit("given-back", (claim == Some(Claim::Granted)).into());
                    edge.modules.order += 1;
                    let order = edge.modules.order;
                    let at = now.plus(self.random.below(300 * Nanos::MILLISECOND));
                    if self.supervised.is_used() {
                        let hurry = token.is_none() && !edge.agent.is_linked();
                        self.drive_modules(Host { site, node: None }, token, hurry);
                    } else {
                        self.schedule(at, Event::EdgeDrives(site, life, order, token));
                    }
                }
                AgentOutput::Decided(_) => {}
                AgentOutput::Differs => {
                    self.broken(
                        "one_table",
                        format!("both ends of place {site} decide differently"),
                    );
                }
                AgentOutput::End => self.kill_edge(site, false),
            }
        }
        let Some(edge) = &mut self.sites[site].edge else { return };
        let at = clock.world(edge.agent.deadline()).max(now.plus(Nanos::MILLISECOND));
        if at != edge.tick_at {
            edge.tick_at = at;
            self.schedule(at, Event::Edge(site, life, at));
        }
    }

    /// Handles the edge's timer, unless it has been rescheduled.
    pub(super) fn edge_looks(&mut self, site: usize, life: u64, at: Nanos) {
        if let Some(edge) = self.edge_now(site, life, Event::Edge(site, life, at))
            && edge.tick_at == at
        {
            edge.tick_at = Nanos(u64::MAX);
            self.follow_edge(site);
        }
    }

    /// Delivers a node's request that a guard fence an edge which has been silent for `ns`.
    pub(super) fn ask(&mut self, node: usize, place: usize, guard: usize, epoch: Epoch, ns: u64) {
        let site = &mut self.sites[place];
        let local = site.clock.local(self.now);
        let Some(gate) = site.guards.get_mut(guard).filter(|_| site.reached) else { return };
        if gate.guard.speak(local, epoch, ns).is_ok() {
            gate.disk = gate.guard.highest();
            site.excused = true;
            self.coverage.hit("guard-spoke", 1);
            let node_now = self.nodes[node].clock.local(self.now);
            self.nodes[node].masters.spoke(node_now, place, guard, epoch);
            self.follow_node(node);
        }
    }
}
