//! Notifications from the core to the control thread, and wake-ups of the other threads.

use core::mem;

use crossbeam_channel::Sender;

use super::counters::Counters;
use quorate_base::frame::Predecessor;
use quorate_base::limits::MAILBOX_DEPTH;
use quorate_base::link::{CoreEvent, CoreToControl, CoreWakers, TransferNotice};
use quorate_base::types::{Leadership, Nanos, Position};
use quorate_transport::stream::datagram::{
    DATAGRAM_VERSION, DatagramError, DatagramHeader, DatagramKind,
};

/// Minimum time between two wake-ups of control, ns. A suppressed wake-up follows when it ends.
const WAKE_INTERVAL_NS: u64 = 500 * Nanos::MICROSECOND;
/// Slots of the channel to control that are reserved for essential messages; see `Notifier::send`.
const ANSWERS_RESERVED: usize = 32;

/// The channel to control, pending wake-ups, and the conditions that have already been reported.
#[derive(Debug)]
#[allow(clippy::struct_excessive_bools)] // the flags are independent
pub(super) struct Notifier {
    to_control: Sender<CoreToControl>,
    dropped: u64,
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
    pub(super) fn new(to_control: Sender<CoreToControl>, wakers: CoreWakers) -> Self {
        Self {
            to_control,
            dropped: 0,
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

    /// Sends a notification to control without blocking. Answers, state changes and events that
    /// control must act on may use the reserved slots.
    /// A notification that finds no room is dropped and counted in [`Self::dropped`].
    pub(super) fn send(&mut self, notice: CoreToControl) {
        self.diverged = notice.diverged().unwrap_or(self.diverged);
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
        let room = answer || self.to_control.len() < MAILBOX_DEPTH - ANSWERS_RESERVED;
        if !room || self.to_control.try_send(notice).is_err() {
            self.dropped += 1;
        }
        self.wake_control = true;
    }

    pub(super) fn event(&mut self, event: CoreEvent) {
        self.send(CoreToControl::Event(event));
    }

    pub(super) fn transfer(&mut self, notice: TransferNotice) {
        self.send(CoreToControl::Lane(notice));
    }

    /// The number of notifications that control has not read yet.
    pub(super) fn backlog(&self) -> usize {
        self.to_control.len()
    }

    /// The number of notifications that found no room.
    #[inline]
    pub(super) fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Wakes control (at most every `WAKE_INTERVAL_NS`) and the sync thread, if they have new work.
    #[inline]
    pub(super) fn wake_others(&mut self, now: Nanos) {
        if self.wake_control && now >= self.wake_control_at {
            self.wake_control = false;
            self.wake_control_at = now.plus(WAKE_INTERVAL_NS);
            self.wakers.control.wake();
        }
        self.wake_sync();
    }

    /// Wakes the sync thread if it has new work.
    #[inline]
    pub(super) fn wake_sync(&mut self) {
        if mem::take(&mut self.wake_sync) {
            self.wakers.sync.wake();
        }
    }

    /// Reports the start of a shortage of segments, with the log ending at `position`.
    pub(super) fn out_of_segments(&mut self, position: Position) {
        if !mem::replace(&mut self.out_of_segments, true) {
            self.event(CoreEvent::OutOfSegments { position });
        }
    }

    /// Reports the end of a shortage of segments, if one was reported.
    pub(super) fn segment_available(&mut self) {
        if mem::take(&mut self.out_of_segments) {
            self.event(CoreEvent::SegmentsBack);
        }
    }

    /// Counts a datagram that cannot be parsed, and reports the first of a foreign version or cluster.
    pub(super) fn refuse_datagram(&mut self, error: DatagramError, counters: &mut Counters) {
        match error {
            DatagramError::Version { version } => {
                counters.dropped_version += 1;
                if !mem::replace(&mut self.foreign_version_reported, true) {
                    let spoken = DATAGRAM_VERSION;
                    self.event(CoreEvent::ForeignVersion { version, spoken });
                }
            }
            DatagramError::Group { group } => {
                counters.dropped_group += 1;
                if !mem::replace(&mut self.foreign_group_reported, true) {
                    self.event(CoreEvent::ForeignGroup { group: group.0 });
                }
            }
            _ => counters.dropped_garbage += 1,
        }
    }

    /// Reports a datagram of a leadership above the fence, if a leader sent it. Control decides
    /// whether to follow.
    pub(super) fn newer_leadership(
        &mut self,
        leadership: Leadership,
        kind: DatagramKind,
        header: &DatagramHeader,
    ) {
        if let Some(node) = header.node().filter(|_| kind.is_of_leader()) {
            // Once is enough: the leader also announces itself to control until this node follows.
            if mem::replace(&mut self.leadership_reported, leadership) != leadership {
                self.send(CoreToControl::LeadershipSeen { leadership, node });
            }
        }
    }

    /// Reports that this node refuses to truncate for a newer generation. An operator has to decide.
    pub(super) fn refuse_truncation(&mut self, at: Predecessor, bound: Position) {
        let Predecessor { position, sequence, .. } = at;
        self.event(CoreEvent::KeepsLog { position, sequence, bound });
    }
}
