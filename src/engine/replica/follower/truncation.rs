//! The core's half of log truncation (a *cut*), which removes a conflicting suffix (Raft §5.3).
//!
//! `entering.rs` and `transfer_state.rs` decide whether to truncate. This file carries it out:
//!
//! 1. The core freezes the log, raises the cut epoch and sends `CoreToSync::Cut`.
//! 2. The sync thread saves the suffix in `quarantine/`, records the truncation and truncates the
//!    segment files (`journal/sync/mod.rs`).
//! 3. On `SyncToCore::CutDone` the core truncates the hot log, and resumes the stream or transfer.
//!
//! # Invariants
//!
//! * Applied entries are never truncated.
//! * At most one truncation is in progress. Meanwhile the core does not append, verify or apply
//!   entries, and requests from control wait (`Core::step`, `Core::receive_messages`).
//! * The files are truncated before the hot log, from which the sync thread reads the suffix.
//! * A durability report from an earlier cut epoch is ignored (`Core::on_sync`).

use core::sync::atomic::Ordering::Release;

use crossbeam_channel::Sender;

use super::FollowerPart;
use crate::core::{Core, Now, Work};
use crate::notify::Notifier;
use quorate_base::frame::Predecessor;
use quorate_base::link::{CoreEvent, CoreToSync, Shared};
use quorate_base::mutants::Mutant;
use quorate_base::types::{Applied, CutEpoch, Durable, Position};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_transport::stream::network::Network;

/// A truncation in progress.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Truncation {
    /// The new end of the log.
    at: Predecessor,
    /// The end of the log before the truncation.
    end: Position,
    /// The request has been sent to the sync thread.
    asked: bool,
}

impl Truncation {
    pub(crate) fn new(at: Predecessor, end: Position) -> Self {
        Self { at, end, asked: false }
    }

    /// Where the log will end after the truncation.
    pub(crate) fn position(&self) -> Position {
        self.at.position
    }
}

impl FollowerPart {
    /// Sends the truncation request to the sync thread. Called every duty cycle until the channel
    /// has room for it.
    #[inline]
    pub(crate) fn continue_truncation(
        &mut self,
        applied: Applied,
        to_sync: &Sender<CoreToSync>,
        shared: &Shared,
        notifier: &mut Notifier,
    ) {
        let Some(truncation) = &mut self.truncation else { return };
        if truncation.asked {
            return;
        }
        if to_sync.is_full() {
            return;
        }
        assert!(applied.0 <= truncation.at.position, "what was applied is never cut here");
        truncation.asked = true;
        self.cut_epoch = CutEpoch(self.cut_epoch.0 + 1);
        // Store the epoch before the lowered tail. The sync thread uses `verified` only while the
        // shared epoch equals its own.
        let words = shared.words();
        words.cut_epoch.store(u64::from(self.cut_epoch.0), Release);
        words.verified.store(truncation.at.position.0, Release);
        let request =
            CoreToSync::Cut { at: truncation.at, end: truncation.end, epoch: self.cut_epoch };
        assert!(to_sync.try_send(request).is_ok(), "only the core sends, and there was room");
        notifier.wake_sync = true;
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Reports a truncation at `at` and starts it. The caller has applied the
    /// truncation rule.
    pub(super) fn start_truncation(&mut self, at: Predecessor) {
        let (from, end) = (at, self.log.tail());
        if self.settings.mutants.asserts() {
            assert!(!matches!(self.work, Work::Leader(_)), "a leader never truncates its log");
            assert!(!self.as_follower.is_truncating(), "one truncation runs at a time");
            assert!(at.position >= self.commit.0, "committed entries are never truncated");
            assert!(at.position < end.position, "a truncation removes something");
        }
        let promised_bytes =
            self.acked_position(self.cluster.durability.follower).0.saturating_sub(at.position.0);
        if !self.planted(Mutant::CutUntold) {
            self.notifier.event(CoreEvent::Cut {
                from: from.position,
                to: end.position,
                entries: end.sequence.0 - from.sequence.0,
                promised_bytes,
            });
        }
        self.as_follower.truncation = Some(Truncation::new(at, end.position));
        self.as_follower.continue_truncation(
            self.applied,
            &self.link.to_sync,
            &self.shared,
            &mut self.notifier,
        );
    }

    /// Truncates the hot log, now that the sync thread has saved the suffix and truncated the files.
    pub(crate) fn finish_truncation(&mut self, epoch: CutEpoch, now: Now) {
        let Some(truncation) = self.as_follower.truncation.take_if(|truncation| truncation.asked)
        else {
            return;
        };
        assert_eq!(epoch, self.as_follower.cut_epoch, "one cut at a time");
        if self.settings.mutants.asserts() {
            assert_eq!(self.log.tail().position, truncation.end, "the saved suffix is complete");
        }
        self.log.cut(truncation.at).expect("the match point is a frame's end in the hot log");
        self.stages.cut();
        self.durable = Durable(self.durable.0.min(truncation.at.position));
        self.as_follower.unsure_to = self.as_follower.unsure_to.min(truncation.at.position);
        self.share_positions();
        // The suffix may have held the newest member list.
        self.find_list();
        if let Work::Follower(following) = &mut self.work
            && !following.is_behind()
        {
            following.enter_stream(
                now.at,
                &mut self.as_follower.receiver,
                &self.log,
                self.settings.mutants,
                &mut self.notifier,
            );
        } else if let Some(taking) = self.work.taking() {
            taking.resume_after_truncation(&self.log, &mut self.notifier);
        }
    }
}
