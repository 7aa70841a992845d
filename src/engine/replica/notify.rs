//! Notifications from the core to the control thread, and wake-ups of the other threads.

use core::mem;

use super::core::{Core, Now};
use quorate_base::limits::MAILBOX_DEPTH;
use quorate_base::link::{CoreEvent, CoreToControl, CoreWakers, TransferNotice};
use quorate_base::types::{Leadership, Nanos};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_transport::stream::datagram::{
    DATAGRAM_VERSION, DatagramError, DatagramHeader, DatagramKind,
};
use quorate_transport::stream::network::Network;

/// Minimum time between two wake-ups of control, ns. A suppressed wake-up follows when it ends.
const WAKE_INTERVAL_NS: u64 = 500 * Nanos::MICROSECOND;
/// Slots of the channel to control that are reserved for essential messages; see `Core::notify_control`.
const ANSWERS_RESERVED: usize = 32;

/// Pending wake-ups, and the conditions that have already been reported to control.
#[derive(Debug)]
#[allow(clippy::struct_excessive_bools)] // the flags are independent
pub(super) struct Notifier {
    wakers: CoreWakers,
    /// Control has a new notification, or the sync thread has new bytes, and has not been woken yet.
    pub(super) wake_control: bool,
    pub(super) wake_sync: bool,
    wake_control_at: Nanos,
    pub(super) out_of_segments: bool,
    /// The last leadership that was reported to control with `LeadershipSeen`.
    leadership_reported: Leadership,
    foreign_version_reported: bool,
    foreign_group_reported: bool,
    /// The log conflicts with the cluster's, and the node has not entered a term since that was found.
    pub(super) diverged: bool,
    /// Control has found that the node's state is no longer the cluster's.
    pub(super) refuses_reads: bool,
}

impl Notifier {
    pub(super) fn new(wakers: CoreWakers) -> Self {
        Self {
            wakers,
            wake_control: false,
            wake_sync: false,
            wake_control_at: Nanos(0),
            out_of_segments: false,
            leadership_reported: Leadership::default(),
            foreign_version_reported: false,
            foreign_group_reported: false,
            diverged: false,
            refuses_reads: false,
        }
    }

    /// When a suppressed wake-up of control is due, if there is one.
    #[inline]
    pub(super) fn pending_wake(&self) -> Option<Nanos> {
        self.wake_control.then_some(self.wake_control_at)
    }

    /// One interval after the earliest time at which control may be woken.
    #[inline]
    pub(super) fn next_wake(&self) -> Nanos {
        self.wake_control_at.plus(WAKE_INTERVAL_NS)
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Sends a notification to control without blocking. Answers, state changes and events that
    /// control must act on may use the reserved slots.
    /// A notification that finds no room is dropped and counted in `facts_lost`.
    pub(super) fn notify_control(&mut self, notice: CoreToControl) {
        self.notifier.diverged = notice.diverged().unwrap_or(self.notifier.diverged);
        let answer = matches!(
            notice,
            CoreToControl::Fenced { .. }
                | CoreToControl::Lane(
                    TransferNotice::Asks(_)
                        | TransferNotice::Stands { .. }
                        | TransferNotice::Refuses { .. }
                )
                | CoreToControl::Entered { .. }
                | CoreToControl::Opened(_)
                | CoreToControl::HandOver { .. }
                | CoreToControl::AwaitsEvents { .. }
                | CoreToControl::Readmit { .. }
                | CoreToControl::Weighed(_)
                | CoreToControl::Control { .. }
                | CoreToControl::GroupStops { .. }
                | CoreToControl::ServiceVersion { .. }
                | CoreToControl::LimitRaised { .. }
                | CoreToControl::Succeeded(_)
                | CoreToControl::HistoryCompared(_)
                | CoreToControl::Inherited(_)
                | CoreToControl::ApplyStopped(_)
                | CoreToControl::Stopped { .. }
                | CoreToControl::Event(
                    CoreEvent::Quorum { present: false } | CoreEvent::DiskFailed
                )
        );
        let room = answer || self.link.to_control.len() < MAILBOX_DEPTH - ANSWERS_RESERVED;
        if !room || self.link.to_control.try_send(notice).is_err() {
            self.counters.facts_lost += 1;
        }
        self.notifier.wake_control = true;
    }

    pub(super) fn event(&mut self, event: CoreEvent) {
        self.notify_control(CoreToControl::Event(event));
    }

    /// Wakes the output store, control (at most every `WAKE_INTERVAL_NS`) and the sync thread, if
    /// they have new work.
    pub(super) fn wake_others(&mut self, now: Now) {
        self.applier.output.announce();
        if self.notifier.wake_control && now.at >= self.notifier.wake_control_at {
            self.notifier.wake_control = false;
            self.notifier.wake_control_at = now.at.plus(WAKE_INTERVAL_NS);
            self.notifier.wakers.control.wake();
        }
        self.wake_sync();
    }

    /// Wakes the sync thread if it has new work.
    #[inline]
    pub(super) fn wake_sync(&mut self) {
        if mem::take(&mut self.notifier.wake_sync) {
            self.notifier.wakers.sync.wake();
        }
    }

    pub(super) fn out_of_segments(&mut self) {
        if !mem::replace(&mut self.notifier.out_of_segments, true) {
            let position = self.log.tail().position;
            self.event(CoreEvent::OutOfSegments { position });
        }
    }

    pub(super) fn refuse_datagram(&mut self, error: DatagramError) {
        match error {
            DatagramError::Version { version } => {
                self.counters.dropped_version += 1;
                if !mem::replace(&mut self.notifier.foreign_version_reported, true) {
                    let spoken = DATAGRAM_VERSION;
                    self.event(CoreEvent::ForeignVersion { version, spoken });
                }
            }
            DatagramError::Group { group } => {
                self.counters.dropped_group += 1;
                if !mem::replace(&mut self.notifier.foreign_group_reported, true) {
                    self.event(CoreEvent::ForeignGroup { group: group.0 });
                }
            }
            _ => self.counters.dropped_garbage += 1,
        }
    }

    /// Drops a datagram of a leadership above the fence. If a leader sent it, notifies control,
    /// which decides whether to follow.
    pub(super) fn newer_leadership(
        &mut self,
        leadership: Leadership,
        kind: DatagramKind,
        header: &DatagramHeader,
    ) {
        self.counters.dropped_stale += 1;
        if let Some(node) = header.node().filter(|_| kind.is_of_leader()) {
            // Once is enough: the leader also announces itself to control until this node follows.
            if mem::replace(&mut self.notifier.leadership_reported, leadership) != leadership {
                self.notify_control(CoreToControl::LeadershipSeen { leadership, node });
            }
        }
    }

    /// Reports the end of a shortage of segments, if one was reported.
    pub(super) fn segment_available(&mut self) {
        if mem::take(&mut self.notifier.out_of_segments) {
            self.event(CoreEvent::SegmentsBack);
        }
    }
}
