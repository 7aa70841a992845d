//! A node's view of its group: whether there is a quorum, who leads, and since when.

use std::sync::atomic::Ordering::Relaxed;
use std::time::SystemTime;

use jiff::Timestamp;

use crate::control::controller::Controller;
use crate::control::event::Event;
use crate::control::monitor::view::View;
use crate::link::{CoreToControl, SharedWords};
use crate::runtime::admin::status::Elections;
use crate::types::{Leadership, Nanos, NodeId};

/// The last sampled view.
#[derive(Debug)]
pub(crate) struct ClusterView {
    seen: View,
    /// When that began, by the wall clock.
    since: Timestamp,
    /// How the last hand-over by this node ended, in words.
    last_transfer: Option<String>,
    /// The target of a transfer when the election's events were last read. The status shows the
    /// transfer until `last_transfer` has its result.
    pub(super) handing_to: Option<NodeId>,
    /// Why the node does not follow, while its log contradicts the group's.
    divergence: Option<Event>,
    /// The newest term that the node has promised, and the generation and term in which it last saw a leader.
    counted: (Option<Leadership>, (u64, u64)),
    elections: Elections,
}

impl ClusterView {
    /// Before anything was seen.
    pub(crate) fn new(now: Nanos) -> Self {
        let seen = View::new(now);
        Self {
            seen,
            since: wall(),
            last_transfer: None,
            handing_to: None,
            divergence: None,
            counted: (None, (0, 0)),
            elections: Elections::default(),
        }
    }

    /// Keeps how a hand-over ended, for whoever ordered it.
    pub(crate) fn note(&mut self, event: &Event) {
        if matches!(event, Event::Transferred { .. } | Event::TransferFailed { .. }) {
            self.last_transfer = Some(event.to_string());
        }
    }

    /// Tracks whether the log has diverged.
    pub(crate) fn on_core(&mut self, fact: &CoreToControl) {
        match (fact.diverged(), fact) {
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
    pub(crate) fn look(&mut self, words: &SharedWords, controller: &Controller) {
        let seen = *controller.view();
        if seen != self.seen {
            (self.seen, self.since) = (seen, wall());
        }
        let (promised, led) =
            (controller.election().promised(), (words.generation.load(Relaxed), seen.term()));
        if self.counted.0.replace(promised).is_some_and(|before| before != promised) {
            self.elections.terms += 1;
        }
        if seen.leader().is_some() && core::mem::replace(&mut self.counted.1, led) != led {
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

    /// Since when both have been so, by the wall clock.
    pub(crate) fn since(&self) -> Timestamp {
        self.since
    }

    /// How the last hand-over by this node ended.
    pub(crate) fn last_transfer(&self) -> Option<&str> {
        self.last_transfer.as_deref()
    }

    /// For how long, ms.
    pub(crate) fn lasts_ms(&self, now: Nanos) -> u64 {
        self.seen.age_ns(now) / Nanos::MILLISECOND
    }
}

fn wall() -> Timestamp {
    Timestamp::try_from(SystemTime::now()).unwrap_or_default()
}
