//! Faults and operator actions of the edge simulation.

use super::plan::EdgeFlaw;
use super::world::{EdgeWorld, Event};
use quorate_base::frame::controls::Who;
use quorate_base::frame::locations::{Body, LocationRecord, Ordered, Record};
use quorate_base::types::Nanos;
use quorate_handoff::{Guard, LocationRequest, Side};

/// The names under which a campaign counts the faults and operator actions.
pub const EDGE_FAULTS: &[&str] = &[
    "link-reset",
    "link-dead",
    "link-one-way",
    "election",
    "leader-dies",
    "group-starts",
    "edge-dies",
    "edge-power-off",
    "edge-stands-still",
    "disk-lost",
    "guard-restart",
    "devices-out-of-reach",
    "window",
    "pin",
    "profile",
    "wish",
];

/// The states that a campaign should reach.
pub const EDGE_STATES: &[&str] = &[
    "leader",
    "edge-alone",
    "group-alone",
    "given-back",
    "both-act",
    "group-refused",
    "edge-refused",
    "guard-spoke",
    "absent-edge-replaced",
    "reload-caught-up",
    "window-withheld",
    "module-edited",
    "module-killed",
    "task-answered",
    "task-cancelled",
    "task-outlived-its-leader",
];

/// A fault or operator action. The first `usize` is the index of the location.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fault {
    /// Sets which [directions](super::links::Direction) work, and whether connections are reset.
    Path(usize, [bool; 2], bool),
    /// Holds an election. If true, the previous leader crashes.
    Election(bool),
    /// Restarts all nodes.
    GroupStarts,
    EdgeDies {
        site: usize,
        power: bool,
    },
    EdgeStarts(usize),
    /// The edge loses power and its disk.
    DiskLost(usize),
    StandsStill(usize, u64),
    GuardRestart(usize),
    /// Sets whether the cluster's modules can reach the devices.
    Reach(usize, bool),
    Window(usize, bool),
    Pin(usize, bool),
    /// Sets the location's profile (by number) and timeout (ms).
    Profile(usize, u8, u32),
    Want(usize, LocationRequest),
}

impl EdgeWorld {
    /// Schedules a random fault, its end, and the next draw.
    pub(super) fn draw_fault(&mut self) {
        if self.calm {
            return;
        }
        let site = self.random.below(self.sites.len() as u64) as usize;
        // Most faults are short, but some outlast every timeout.
        let longest = [1, 5, 15, 45][self.random.below(4) as usize];
        let lasts = self.random.below(longest * Nanos::SECOND);
        let kind = EDGE_FAULTS[self.random.below(EDGE_FAULTS.len() as u64) as usize];
        self.inject(kind, site, self.now, lasts);
        self.draw_split(site);
        let next = self.now.plus(self.random.below(6 * Nanos::SECOND));
        self.schedule(next, Event::Drawn);
    }

    /// Schedules a fault of a kind in [`EDGE_FAULTS`], and its end `lasts` ns later.
    pub(super) fn inject(&mut self, kind: &'static str, site: usize, at: Nanos, lasts: u64) {
        let bits = self.random.next_u64();
        self.coverage.hit(kind, 1);
        let back = Fault::Path(site, [true; 2], false);
        let (fault, after) = match kind {
            "link-reset" => (Fault::Path(site, [false; 2], true), Some(back)),
            "link-dead" => (Fault::Path(site, [false; 2], false), Some(back)),
            "link-one-way" => {
                (Fault::Path(site, [bits & 1 == 0, bits & 1 == 1], false), Some(back))
            }
            "election" => (Fault::Election(false), None),
            "leader-dies" => (Fault::Election(true), None),
            "group-starts" => (Fault::GroupStarts, None),
            "edge-dies" => (Fault::EdgeDies { site, power: false }, Some(Fault::EdgeStarts(site))),
            "edge-power-off" => {
                (Fault::EdgeDies { site, power: true }, Some(Fault::EdgeStarts(site)))
            }
            "edge-stands-still" => (Fault::StandsStill(site, lasts), None),
            "disk-lost" if bits.is_multiple_of(4) => {
                (Fault::DiskLost(site), Some(Fault::EdgeStarts(site)))
            }
            "guard-restart" => (Fault::GuardRestart(site), None),
            "devices-out-of-reach" => (Fault::Reach(site, false), Some(Fault::Reach(site, true))),
            "window" => (Fault::Window(site, true), Some(Fault::Window(site, false))),
            "pin" => (Fault::Pin(site, true), Some(Fault::Pin(site, false))),
            "profile" => {
                let timeout_ms = 10_000 + (bits >> 8) as u32 % 20_000;
                (Fault::Profile(site, (bits % 3) as u8, timeout_ms), None)
            }
            _ => {
                let wishes = [
                    LocationRequest::Give(Side::Edge),
                    LocationRequest::Give(Side::Master),
                    LocationRequest::Seen,
                    LocationRequest::Void,
                ];
                (Fault::Want(site, wishes[bits as usize % wishes.len()]), None)
            }
        };
        self.schedule(at, Event::Fault(fault));
        if let Some(after) = after {
            self.schedule(at.plus(lasts), Event::Fault(after));
        }
    }

    pub(super) fn strike(&mut self, fault: Fault) {
        self.trace.line(self.now, || format!("FAULT {fault:?}"));
        match fault {
            Fault::Path(site, ..) if self.sites[site].split_until > self.now => {}
            Fault::Path(site, path, refuses) => self.set_path(site, path, refuses),
            Fault::Election(dies) => self.elect(dies),
            Fault::GroupStarts => self.restart_group(),
            Fault::EdgeDies { site, power } => self.kill_edge(site, power),
            Fault::EdgeStarts(site) => self.start_edge(site),
            Fault::DiskLost(site) => {
                self.kill_edge(site, true);
                let place = &mut self.sites[site];
                (place.disk, place.forgot) = (None, true);
            }
            Fault::StandsStill(site, ns) => {
                // During the fault phase, a pause must not outlast that phase.
                let end = Nanos(self.plan.faults_s * Nanos::SECOND).max(self.now);
                let until = self.now.plus(ns);
                let until = if self.calm { until } else { until.min(end) };
                let place = &mut self.sites[site];
                (place.stands_until, place.excused) = (place.stands_until.max(until), true);
            }
            Fault::GuardRestart(site) => {
                let forgets = self.plan.flaw == Some(EdgeFlaw::GuardForgets);
                let place = &mut self.sites[site];
                let local = place.clock.local(self.now);
                for gate in &mut place.guards {
                    gate.guard = Guard::new(local, gate.disk.filter(|_| !forgets));
                }
            }
            Fault::Reach(site, reached) => self.sites[site].reached = reached,
            Fault::Window(site, open) => {
                self.sites[site].window = open;
                for node in 0..self.nodes.len() {
                    let local = self.nodes[node].clock.local(self.now);
                    self.nodes[node].masters.window(local, site, open);
                    self.follow_node(node);
                }
            }
            Fault::Pin(site, held) => self.edit(site, |location| location.held = held.into()),
            Fault::Profile(site, profile, timeout_ms) => self.edit(site, |location| {
                (location.profile, location.timeout) = (profile, timeout_ms.into());
            }),
            Fault::Want(site, request) => {
                let node = &mut self.nodes[self.leader];
                let local = node.clock.local(self.now);
                let id = self.sites[site].id;
                let taken = node.masters.want(local, &id, request, Who::new(b"ann"));
                if taken.is_ok() && request == LocationRequest::Void {
                    self.sites[site].excused = true;
                }
                self.follow_node(self.leader);
            }
        }
    }

    /// Edits a location as an operator would. Like any request, the edit may be dropped.
    pub(super) fn edit(&mut self, site: usize, change: impl FnOnce(&mut LocationRecord)) {
        let Some(kept) = self.kept(site).copied() else { return };
        let Some(Body::Location(location)) = kept.record.body() else { return };
        let mut location = *location;
        change(&mut location);
        let ordered = Ordered { after: kept.sequence, order: 1, by: Who::new(b"ann") };
        if let Ok(record) = Record::new(self.sites[site].id, ordered, &Body::Location(&location)) {
            self.order(self.leader, &record);
        }
    }

    /// Ends all faults, and starts any edge that is down.
    pub(super) fn calm_down(&mut self) {
        self.calm = true;
        self.agenda_without_faults();
        for site in 0..self.sites.len() {
            self.set_path(site, [true; 2], false);
            self.sites[site].reached = true;
            self.sites[site].split_until = Nanos(0);
            self.start_edge(site);
            self.follow_edge(site);
        }
    }
}
