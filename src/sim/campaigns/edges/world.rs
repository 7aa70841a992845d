//! The state and event loop of an edge simulation run.

use std::collections::{BTreeMap, BTreeSet};

use zerocopy::FromZeros;

use super::checks::ACTS_NS;
use super::group::{Node, id_of};
use super::links::{Direction, Item, Link};
use super::modules::Supervised;
use super::nemesis::Fault;
use super::plan::{EdgeFlaw, EdgePlan};
use super::releases::Releases;
use super::sites::Place;
use super::tasks::Tasks;
use crate::host::clock::Clock;
use crate::world::trace::Trace;
use crate::world::{Outcome, Pace};
use crate::{Coverage, Violation};
use quorate_base::frame::locations::{Body, LocationRecord, Ordered, Record, Text};
use quorate_base::prng::Prng;
use quorate_base::types::{Nanos, Timestamp};
use quorate_handoff::{Epoch, LinkId, Token};

/// The number of cluster nodes.
const NODES: usize = 3;
/// The largest clock drift, in parts per million.
const DRIFT_PPM: u64 = 200;
/// The drift of edge clocks with [`EdgeFlaw::ClockSlow`].
const SLOW_PPM: i64 = -666_667;
/// Every location must settle within this time after the faults end, ns.
pub(super) const HEALED_NS: u64 = 15 * Nanos::SECOND;
/// The same with releases, where a takeover for lack of code first waits for the longest timeout.
const CODE_HEALED_NS: u64 = HEALED_NS + 40 * Nanos::SECOND;

/// A scheduled event.
#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    /// Commits the pending record, if this is still the current term.
    Commit(u32),
    /// A node applies what is committed.
    Apply(usize),
    /// The leader of this term has applied all earlier terms.
    Open(u32),
    /// A node learns that it is no longer the leader.
    Deposed(usize),
    /// A node's timer fires.
    Node(usize, Nanos),
    NodeDrives(usize, usize, u64, Option<Token>),
    /// A node's fencing request reaches a guard.
    Ask(usize, usize, usize, Epoch, u64),
    Arrive(LinkId, Direction),
    /// An edge's connection attempt reaches the cluster.
    Knock(usize, u64, u64),
    Fails(usize, u64, u64),
    Hears(usize, u64, LinkId, Item),
    Written(usize, u64),
    EdgeDrives(usize, u64, u64, Option<Token>),
    /// An edge's timer fires.
    Edge(usize, u64, Nanos),
    /// Modules that had reported a stop really stop: those of a node, or with `None` the edge's.
    StopsLate(Option<usize>, usize),
    /// All running modules act on their devices.
    Act,
    /// Advances the releases of code.
    Releases,
    /// Advances the supervised modules.
    Modules,
    /// Advances the operator's tasks.
    Tasks,
    /// Draws a random fault.
    Drawn,
    Fault(Fault),
    /// The faults end.
    Calm,
    /// Checks that every location has settled.
    End,
}

/// The state of a run.
pub(super) struct EdgeWorld {
    pub(super) plan: EdgePlan,
    pub(super) now: Nanos,
    pub(super) random: Prng,
    pub(super) nodes: Vec<Node>,
    pub(super) leader: usize,
    pub(super) term: u32,
    pub(super) generation: u32,
    /// The leader has applied all earlier terms.
    pub(super) opened: bool,
    pub(super) log: Vec<(Record, Timestamp)>,
    pub(super) pending: Option<Record>,
    pub(super) sites: Vec<Place>,
    pub(super) links: BTreeMap<LinkId, Link>,
    /// The connections whose edge must be told at once that it is replaced.
    pub(super) outdated: BTreeSet<LinkId>,
    /// The number of connections opened so far.
    pub(super) linked: u64,
    pub(super) releases: Releases,
    pub(super) supervised: Supervised,
    pub(super) tasks: Tasks,
    pub(super) calm: bool,
    pub(super) violation: Option<Violation>,
    pub(super) trace: Trace,
    pub(super) coverage: Coverage,
    agenda: BTreeMap<(Nanos, u64), Event>,
    scheduled: u64,
    played: u64,
}

/// Runs an edge plan to its end or to the first violation. With `text`, records a readable trace.
#[must_use]
pub fn run_edges(plan: &EdgePlan, text: bool) -> Outcome {
    let mut world = EdgeWorld::new(plan, text);
    world.run_phase(HEALED_NS);
    // Releases come afterwards, so that they change nothing in a seed's first phase.
    if world.violation.is_none() && plan.has_releases() {
        world.plan.faults_s += world.now.0 / Nanos::SECOND;
        world.calm = false;
        world.begin_releases();
        world.run_phase(CODE_HEALED_NS);
    }
    if world.violation.is_none() && plan.has_absence() {
        world.keep_edges_away();
    }
    world.outcome()
}

impl EdgeWorld {
    /// Draws faults until the plan ends them, and checks the result `healed_ns` later.
    fn run_phase(&mut self, healed_ns: u64) {
        let calm_at = Nanos(self.plan.faults_s * Nanos::SECOND);
        let healed_ns = healed_ns + self.stopping_ns();
        self.schedule(self.now, Event::Drawn);
        self.schedule(calm_at, Event::Calm);
        self.schedule(calm_at.plus(healed_ns), Event::End);
        self.run_to(calm_at.plus(healed_ns));
    }

    pub(super) fn new(plan: &EdgePlan, text: bool) -> Self {
        let mut random = Prng::new(plan.seed);
        let mut clock = || {
            let drift = random.below(2 * DRIFT_PPM + 1).cast_signed() - DRIFT_PPM.cast_signed();
            Clock::new(random.below(1000 * Nanos::SECOND), drift)
        };
        let nodes = (0..NODES).map(|_| Node::new(clock())).collect();
        let slow = plan.flaw == Some(EdgeFlaw::ClockSlow);
        let edge_clock = |clock| if slow { Clock::new(1, SLOW_PPM) } else { clock };
        let sites =
            (0..plan.locations).map(|n| Place::new(id_of(n), edge_clock(clock()), plan.guards));
        let sites = sites.collect();
        let mut world = Self {
            plan: plan.clone(),
            now: Nanos(0),
            random,
            nodes,
            leader: 0,
            term: 1,
            generation: 1,
            opened: true,
            log: Vec::new(),
            pending: None,
            sites,
            links: BTreeMap::new(),
            outdated: BTreeSet::new(),
            linked: 0,
            releases: Releases::default(),
            supervised: Supervised::default(),
            tasks: Tasks::default(),
            calm: plan.faults_s == 0,
            violation: None,
            trace: Trace::new(text),
            coverage: Coverage::default(),
            agenda: BTreeMap::new(),
            scheduled: 0,
            played: 0,
        };
        for site in 0..plan.locations {
            world.create(site);
        }
        if plan.has_supervisors() {
            world.begin_modules();
            world.schedule(Nanos(0), Event::Tasks);
        }
        world.open();
        (0..plan.locations).for_each(|site| world.start_edge(site));
        world.schedule(Nanos(0), Event::Act);
        world
    }

    fn create(&mut self, site: usize) {
        let mut location = LocationRecord::new_zeroed();
        location.name = Text::new("a place").expect("a short one");
        let short = self.plan.flaw == Some(EdgeFlaw::TimeoutShort);
        location.timeout = if short { 3_500 } else { self.plan.timeout_ms }.into();
        location.failover = self.plan.failover.into();
        (location.profile, location.neither) = (self.plan.profile, self.plan.literal.into());
        for guard in 0..self.plan.guards {
            location.guards[guard] = core::net::SocketAddr::from(([10, 0, 0, 1], 7000)).into();
        }
        let record = Record::new(id_of(site), Ordered::default(), &Body::Location(&location));
        self.log.push((record.expect("a location"), Timestamp(0)));
    }

    /// Schedules `event` for `at`, or for now if `at` has passed.
    pub(super) fn schedule(&mut self, at: Nanos, event: Event) {
        self.scheduled += 1;
        self.agenda.insert((at.max(self.now), self.scheduled), event);
    }

    /// Runs until `end` or the first violation.
    pub(super) fn run_to(&mut self, end: Nanos) {
        while self.violation.is_none()
            && let Some(entry) = self.agenda.first_entry().filter(|entry| entry.key().0 <= end)
        {
            let ((at, number), event) = entry.remove_entry();
            self.now = at;
            self.played += 1;
            self.trace.event(at, [number, self.links.len() as u64, self.log.len() as u64]);
            self.play(event);
            self.check();
        }
        if self.violation.is_none() {
            self.now = end;
        }
    }

    fn play(&mut self, event: Event) {
        match event {
            Event::Commit(term) if term == self.term => self.commit(),
            Event::Open(term) if term == self.term => self.open(),
            Event::Commit(_) | Event::Open(_) => {}
            Event::Apply(node) => self.apply(node),
            Event::Deposed(node) => self.depose(node),
            Event::Node(node, at) => {
                if self.nodes[node].tick_at == at {
                    self.nodes[node].tick_at = Nanos(u64::MAX);
                    self.follow_node(node);
                }
            }
            Event::NodeDrives(node, place, order, token) => {
                self.node_drives(node, place, order, token);
            }
            Event::Ask(node, place, guard, epoch, ns) => self.ask(node, place, guard, epoch, ns),
            Event::Arrive(link, way) => self.arrive(link, way),
            Event::Knock(site, life, attempt) => self.deliver_hello(site, life, attempt),
            Event::Fails(site, life, attempt) => self.fails(site, life, attempt),
            Event::Hears(site, life, link, item) => self.edge_receives(site, life, link, item),
            Event::Written(site, life) => self.written(site, life),
            Event::EdgeDrives(site, life, order, token) => {
                self.edge_drives(site, life, order, token);
            }
            Event::Edge(site, life, at) => self.edge_looks(site, life, at),
            Event::StopsLate(Some(node), place) => {
                if let Some(modules) = self.nodes[node].modules.get_mut(&place) {
                    modules.late = None;
                }
            }
            Event::StopsLate(None, site) => {
                if let Some(edge) = &mut self.sites[site].edge {
                    edge.modules.late = None;
                }
            }
            Event::Act => {
                self.act();
                self.schedule(self.now.plus(ACTS_NS), Event::Act);
            }
            Event::Drawn => self.draw_fault(),
            Event::Fault(fault) => self.strike(fault),
            Event::Calm => self.calm_down(),
            Event::Releases => self.step_releases(),
            Event::Modules => self.step_modules(),
            Event::Tasks => self.step_tasks(),
            Event::End => {
                self.check_healed();
                self.check_code();
                self.check_modules();
            }
        }
    }

    /// Cancels all scheduled faults and fault endings.
    pub(super) fn agenda_without_faults(&mut self) {
        self.agenda.retain(|_, event| !matches!(event, Event::Fault(_) | Event::Drawn));
    }

    fn outcome(self) -> Outcome {
        let now = self.now;
        Outcome {
            violation: self.violation.map(|violation| (now, violation)),
            simulated: now,
            events: self.played,
            commands: 0,
            entries: self.log.len() as u64,
            pace: Pace::default(),
            trace_hash: self.trace.hash(),
            coverage: self.coverage,
            lines: self.trace.into_lines(),
        }
    }
}
