//! Ends the delivery of service events when this node stops or no longer leads.
//!
//! The core does the latter too, but it may be stalled while the program's threads run.

use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::link::EventSender;
use quorate_base::types::Nanos;

pub(crate) struct EventGate {
    outlet: Option<EventSender>,
    leads: bool,
    /// Once the node is stopping: the end of its wait for the consumer.
    until: Option<Nanos>,
}

impl EventGate {
    pub(crate) fn new(outlet: Option<EventSender>) -> Self {
        if let Some(outlet) = &outlet {
            outlet.set_closed(false);
        }
        Self { outlet, leads: false, until: None }
    }

    pub(crate) fn set_leads(&mut self, leads: bool) {
        if std::mem::replace(&mut self.leads, leads)
            && !leads
            && let Some(outlet) = &self.outlet
        {
            outlet.end_term();
        }
    }

    pub(crate) const fn is_closed(&self) -> bool {
        self.until.is_some()
    }

    /// Delivers no more events. Returns whether those under way are finished, or their time is up.
    pub(crate) fn close(&mut self, now: Nanos, events: &mut EventSink) -> bool {
        let Some(outlet) = &self.outlet else { return true };
        outlet.set_closed(true);
        let grace_ns = outlet.grace_ns();
        let until = *self.until.get_or_insert(now.plus(grace_ns));
        if !self.leads || grace_ns == 0 || outlet.is_idle() {
            return true;
        }
        if now >= until {
            events.events_interrupted(grace_ns / Nanos::MILLISECOND);
            outlet.end_grace();
        }
        now >= until
    }
}
