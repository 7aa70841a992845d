//! A scripted run that a test can pause, to inspect nodes or to deliver messages that no fault produces.

use std::rc::Rc;

use super::{MS, Played, Script};
use crate::check::Violation;
use crate::faults::{Fault, Strike};
use crate::host::machine::{Part, Process};
use crate::world::wire::Endpoint;
use crate::world::{Event, World, play_out};
use quorate_base::link::ControlToCore;
use quorate_base::types::Nanos;
use quorate_replica::{Observation, RoleState};

pub(super) struct Stage {
    pub(super) world: World,
}

impl Script {
    /// Builds the run, without processing any event.
    pub(super) fn stage(&self) -> Stage {
        let mut world = World::new(&self.plan, true);
        world.begin();
        for (at, strike) in &self.strikes {
            world.schedule(Nanos(*at), Event::Strike(*strike));
        }
        Stage { world }
    }

    /// Plays until node 0 leads a settled group. Faults may be injected for `SCRIPT_NS`.
    pub(super) fn serving(&self) -> Stage {
        let mut stage = self.stage();
        stage.until(500).unwrap();
        assert!(stage.serves(0));
        stage
    }
}

impl Stage {
    /// Runs until the time `ms`.
    pub(super) fn until(&mut self, ms: u64) -> Result<(), Violation> {
        while self.world.now.0 < ms * MS {
            self.world.play()?;
        }
        Ok(())
    }

    /// Runs until the condition holds. Panics after one simulated second.
    pub(super) fn until_so(&mut self, so: impl Fn(&Self) -> bool) -> Result<(), Violation> {
        let last = self.world.now.plus(Nanos::SECOND);
        while !so(self) {
            assert!(self.world.now < last, "it does not come to that");
            self.world.play()?;
        }
        Ok(())
    }

    /// Runs to the end.
    pub(super) fn end(self) -> Result<Played, Violation> {
        let outcome = play_out(self.world);
        match &outcome.violation {
            Some((_, broken)) => Err(broken.clone()),
            None => Ok(Played { outcome }),
        }
    }

    /// The simulated time, ms.
    pub(super) fn now_ms(&self) -> u64 {
        self.world.now.0 / MS
    }

    pub(super) fn process(&self, node: usize) -> &Process {
        self.world.machines[node].process.as_ref().expect("it runs")
    }

    /// The current state of a node's core.
    pub(super) fn seen(&self, node: usize) -> Observation {
        self.process(node).core.observe()
    }

    /// Whether a node leads and serves clients.
    pub(super) fn serves(&self, node: usize) -> bool {
        let process = self.world.machines[node].process.as_ref();
        process.is_some_and(|process| {
            matches!(process.core.observe().doing, RoleState::Leads { open: true, .. })
        })
    }

    /// Plays for `ms` milliseconds.
    pub(super) fn run(&mut self, ms: u64) -> Result<(), Violation> {
        self.until(self.now_ms() + ms)
    }

    /// Injects a fault that lasts until the fault phase ends. The meaning of `sides` depends on the fault.
    pub(super) fn inject(&mut self, fault: Fault, node: usize, sides: u64) {
        self.world.strike(&self.lasting(fault, node, sides));
    }

    /// Like [`Stage::inject`], at a later time.
    pub(super) fn inject_at(&mut self, at_ns: u64, fault: Fault, node: usize, sides: u64) {
        self.world.schedule(Nanos(at_ns), Event::Strike(self.lasting(fault, node, sides)));
    }

    /// Disconnects a node until the network is healed. Works in any phase of the run.
    pub(super) fn isolate(&mut self, node: usize) {
        self.world.cut(&self.lasting(Fault::Isolate, node, 0), true);
    }

    fn lasting(&self, fault: Fault, node: usize, sides: u64) -> Strike {
        Strike { fault, aimed: false, node, other: node, sides, lasts_ns: self.world.plan.chaos_ns }
    }

    /// Suspends one thread of a node for `ms` milliseconds.
    pub(super) fn suspend(&mut self, node: usize, thread: Part, ms: u64) {
        self.world.machines[node].paused_until[thread as usize] = self.world.now.plus(ms * MS);
    }

    /// Sends the core of a node a message in place of its control thread.
    pub(super) fn order(&mut self, node: usize, order: ControlToCore) {
        self.process(node).control_link.to_core.try_send(order).unwrap();
        self.world.wake_soon(node, Part::Core);
    }

    /// Delivers a datagram between cores now.
    pub(super) fn arrives(&mut self, from: usize, to: usize, bytes: &Rc<[u8]>) {
        let (from, to) = (Endpoint::Node(from), Endpoint::Node(to));
        let bytes = Rc::clone(bytes);
        self.world.schedule(self.world.now, Event::Arrive { from, to, bytes });
    }
}
