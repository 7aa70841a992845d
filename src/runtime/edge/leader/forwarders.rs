//! The control thread's calls into the location handler.

use serde_json::Value;

use super::CorePort;
use crate::runtime::environment::Storage;
use crate::runtime::node::control::ControlThread;
use crate::types::{Leadership, Nanos};

impl<E: Storage> ControlThread<E> {
    pub(crate) fn change_location(&mut self, order: &str, who: &str, now: Nanos) -> Value {
        let core =
            CorePort { link: &self.link, waker: &*self.core_waker, leads: self.machine.leads() };
        self.orders.locations.change_location(core, order, who, now)
    }

    pub(crate) fn take_locations(&mut self, now: Nanos) {
        self.orders.locations.take_locations(now, &self.link, &mut self.events);
    }

    pub(crate) fn lead_locations(&mut self, now: Nanos, leadership: Leadership) {
        self.orders.locations.lead_locations(now, leadership, &self.link, &mut self.events);
    }

    pub(crate) fn charge_locations(&mut self, now: Nanos) {
        let core =
            CorePort { link: &self.link, waker: &*self.core_waker, leads: self.machine.leads() };
        let hears_leader = self.machine.hears(now);
        self.orders.locations.charge_locations(now, core, hears_leader, &mut self.events);
    }
}
