//! Of two voters one may go on without the other, if both have agreed to it beforehand: when it does, and what it is worth to
//! the other one.

use super::{Election, Output, Phase, Reason};
use crate::control::message::{Message, Standing};
use crate::frame::members::Pact;
use crate::link::ControlToCore;
use crate::types::{Leadership, Nanos, NodeId};

/// Nobody goes on alone before so many leader timeouts without a leader: an election takes fewer.
const WAIT_TIMEOUTS_MIN: u64 = 4;

/// What this node knows of the agreement.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Agreement {
    pact: Option<Pact>,
    /// How long the other one must have been gone, ns.
    wait_ns: u64,
    /// It is asked for once in a life: the next one decides, by what stands in its log.
    asked: bool,
}

impl Election {
    /// Two have agreed on this, or on nothing: the list says so. Who may goes on alone when nobody has led for `wait_ns`.
    pub fn agree(&mut self, pact: Option<Pact>, wait_ns: u64) {
        let least_ns = WAIT_TIMEOUTS_MIN * self.settings.leader_timeout_ns;
        (self.solo.pact, self.solo.wait_ns) = (pact, wait_ns.max(least_ns));
    }

    /// Stops to go on alone, if it is time.
    pub(super) fn go_on_alone(&mut self, now: Nanos) {
        let Agreement { pact, wait_ns, asked } = self.solo;
        let may = pact.is_some_and(|pact| pact.alone == self.settings.node && !pact.parted);
        // Who may have forgotten something cannot know that it has all.
        let able = self.standing == Standing::Clean && self.is_electable() && !self.is_outlived();
        let alone = !self.hears(now) && now.since(self.led_at) >= wait_ns;
        if may && able && alone && !asked && !self.is_busy() {
            self.solo.asked = true;
            self.transition(Phase::Waiting { until: Nanos(u64::MAX) }, Reason::ContinuingAlone);
            self.outputs.push_back(Output::GoAlone);
        }
    }

    /// The call to follow. Whoever was gone while this node went on alone, as agreed, hears that nothing it had is missing here
    /// that was committed.
    pub(super) fn lead_call(
        &self,
        to: NodeId,
        founder: Option<crate::types::Incarnation>,
    ) -> Message {
        Message::Lead { founder, covers: self.covers(to) }
    }

    /// Such a one is called until it votes again: it may have followed a call from before the agreement was known as committed.
    pub(super) fn covers(&self, node: NodeId) -> bool {
        let own = self.settings.node;
        self.solo.pact.is_some_and(|pact| pact.parted && pact.alone == own && pact.other == node)
    }

    /// The leader of this leadership says so.
    pub(super) fn covered(&mut self, by: Leadership) {
        self.outputs.push_back(Output::ToCore(ControlToCore::Covered(by)));
    }
}
