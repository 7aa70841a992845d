//! The designated primary: one of two voters may continue alone if a committed member list says so.
//!
//! Raft has no such rule. It loses nothing, because every majority of two includes that node.
//!
//! # Invariants
//!
//! * Only the designated node continues alone, and only while it is clean and has no leader.

use super::{Election, Output, Phase, Reason};
use crate::message::{Message, VoterStatus};
use quorate_base::frame::members::DesignatedPrimary;
use quorate_base::link::ControlToCore;
use quorate_base::types::{Leadership, Nanos, NodeId};

/// The shortest wait before continuing alone, in leader timeouts. An election takes less.
const WAIT_TIMEOUTS_MIN: u64 = 4;

/// The designation, as this node knows it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Agreement {
    primary: Option<DesignatedPrimary>,
    /// How long there must have been no leader, ns.
    wait_ns: u64,
    /// This process has requested the restart. The next process decides from its log.
    asked: bool,
}

impl Election {
    /// Sets the designation from the member list. The designated node continues alone after `wait_ns` without a leader.
    pub fn agree(&mut self, primary: Option<DesignatedPrimary>, wait_ns: u64) {
        let least_ns = WAIT_TIMEOUTS_MIN * self.settings.leader_timeout_ns;
        (self.solo.primary, self.solo.wait_ns) = (primary, wait_ns.max(least_ns));
    }

    /// Requests the restart to continue alone, once all conditions hold.
    pub(super) fn continue_as_primary(&mut self, now: Nanos) {
        let Agreement { primary, wait_ns, asked } = self.solo;
        let may =
            primary.is_some_and(|primary| primary.alone == self.settings.node && !primary.parted);
        // A node that is not clean may lack committed entries.
        let able = self.voter_status == VoterStatus::Clean
            && self.is_electable()
            && !self.is_outlived()
            && self.permit.right == super::Right::Campaign;
        let alone = !self.hears(now) && now.since(self.led_at) >= wait_ns;
        if may && able && alone && !asked && !self.is_busy() {
            self.solo.asked = true;
            self.transition(Phase::Waiting { until: Nanos(u64::MAX) }, Reason::ContinuingAlone);
            self.outputs.push_back(Output::GoAlone);
        }
    }

    /// The leader's announcement for `to`. If this node continued alone without `to`, the message vouches
    /// that this node has every committed entry.
    pub(super) fn leader_announcement(
        &self,
        to: NodeId,
        founder: Option<quorate_base::types::Incarnation>,
    ) -> Message {
        Message::Lead { founder, covers: self.covers(to) }
    }

    /// Whether this node continued alone without `node`. Announcements to it repeat until it is a voter
    /// again, because it may have followed one that was sent before the designation was known as committed.
    pub(super) fn covers(&self, node: NodeId) -> bool {
        let own = self.settings.node;
        self.solo
            .primary
            .is_some_and(|primary| primary.parted && primary.alone == own && primary.other == node)
    }

    /// Tells the core that the leader of `by` has every committed entry.
    pub(super) fn covered(&mut self, by: Leadership) {
        self.outputs.push_back(Output::ToCore(ControlToCore::Covered(by)));
    }
}
