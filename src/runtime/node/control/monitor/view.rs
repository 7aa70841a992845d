//! A node's view of its group: whether there is a quorum, who leads, and since when.

use std::sync::atomic::Ordering::Relaxed;
use std::time::SystemTime;

use jiff::Timestamp;

use quorate_admin::status::Elections;
use quorate_base::link::{CoreToControl, SharedWords};
use quorate_base::types::{Leadership, Nanos, NodeId};
use quorate_control::controller::Controller;
use quorate_control::event::Event;
use quorate_control::monitor::view::View;

/// The last sampled view.
#[derive(Debug)]
pub(crate) struct ClusterView {
    seen: View,
    /// When the view last changed, by the wall clock.
    since: Timestamp,
    /// The result of the last leadership transfer from this node.
    last_transfer: Option<String>,
    /// The target of a transfer when the election's events were last read. The status shows the
    /// transfer until `last_transfer` has its result.
    pub(crate) handing_to: Option<NodeId>,
    /// Why the node does not follow, while its log contradicts the group's.
    divergence: Option<Event>,
    /// The newest term that `elections.terms` includes.
    counted_term: Option<Leadership>,
    /// The generation and term of the last leader that `elections.leaders` includes.
    counted_leader: (u64, u64),
    elections: Elections,
}

impl ClusterView {
    pub(crate) fn new(now: Nanos) -> Self {
        let seen = View::new(now);
        Self {
            seen,
            since: wall(),
            last_transfer: None,
            handing_to: None,
            divergence: None,
            counted_term: None,
            counted_leader: (0, 0),
            elections: Elections::default(),
        }
    }

    /// Keeps the result of a leadership transfer, which its caller reads from the status.
    pub(crate) fn note(&mut self, event: &Event) {
        if matches!(event, Event::Transferred { .. } | Event::TransferFailed { .. }) {
            self.last_transfer = Some(event.to_string());
        }
    }

    /// Tracks whether the log has diverged.
    pub(crate) fn on_core(&mut self, notification: &CoreToControl) {
        match (notification.diverged(), notification) {
            (Some(true), CoreToControl::Event(event)) => {
                self.divergence = Event::of_core(*event).into_iter().flatten().next();
            }
            (Some(false), _) => self.divergence = None,
            _ => {}
        }
    }

    /// The event that reported the divergence, while it lasts.
    pub(crate) fn divergence(&self) -> Option<&Event> {
        self.divergence.as_ref()
    }

    /// Follows the controller's view, and counts elections.
    pub(crate) fn follow(&mut self, words: &SharedWords, controller: &Controller) {
        let seen = *controller.view();
        if seen != self.seen {
            (self.seen, self.since) = (seen, wall());
        }
        let (promised, led) =
            (controller.election().promised(), (words.generation.load(Relaxed), seen.term()));
        if self.counted_term.replace(promised).is_some_and(|before| before != promised) {
            self.elections.terms += 1;
        }
        if seen.leader().is_some() && core::mem::replace(&mut self.counted_leader, led) != led {
            self.elections.leaders += 1;
        }
    }

    /// Whether this node leads and hears a quorum, or hears such a leader.
    pub(crate) fn quorum(&self) -> bool {
        self.seen.quorum()
    }

    pub(crate) fn elections(&self) -> Elections {
        self.elections.clone()
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.seen.leader()
    }

    /// When the quorum or the leader last changed, by the wall clock.
    pub(crate) fn since(&self) -> Timestamp {
        self.since
    }

    pub(crate) fn last_transfer(&self) -> Option<&str> {
        self.last_transfer.as_deref()
    }

    /// The time since the view last changed.
    pub(crate) fn lasts_ms(&self, now: Nanos) -> u64 {
        self.seen.age_ns(now) / Nanos::MILLISECOND
    }
}

fn wall() -> Timestamp {
    Timestamp::try_from(SystemTime::now()).unwrap_or_default()
}
