//! Moves leadership away from an unhealthy disk, if a follower has a healthier one.

use super::{Election, Mutant, Output, Reason};
use crate::event::{Event, TransferFailure};
use crate::message::Message;
use crate::monitor::disk::DiskState;
use quorate_base::link::{ControlToCore, DurabilityLevel};
use quorate_base::types::Nanos;

/// How often a leader with an unhealthy disk looks for a better follower, ns.
const DISK_TRANSFER_RETRY_NS: u64 = Nanos::SECOND;
/// The wait before the first attempt, ns, because the followers may be about to report the same problem.
/// A stalled disk blocks commands, so it gets the shorter `STEP_DOWN_AFTER_NS`.
const DISK_TRANSFER_AFTER_NS: u64 = 300 * Nanos::MILLISECOND;
const STEP_DOWN_AFTER_NS: u64 = 100 * Nanos::MILLISECOND;

impl Election {
    /// Sets the state of this node's disk. A change is announced at once.
    pub fn set_disk(&mut self, now: Nanos, disk: DiskState) {
        if disk != self.disk {
            let stalled = disk == DiskState::Stalled;
            let after_ns = if stalled { STEP_DOWN_AFTER_NS } else { DISK_TRANSFER_AFTER_NS };
            self.disk = disk;
            (self.announce_at, self.disk_transfer_at) = (now, now.plus(after_ns));
        }
    }

    /// The state of this node's disk.
    #[must_use]
    pub fn disk(&self) -> DiskState {
        self.disk
    }

    /// Whether this node leads, and rejects commands because its disk is full.
    #[must_use]
    pub fn lacks_space(&self) -> bool {
        self.leads() && self.out_of_segments && self.disk == DiskState::Full
    }

    /// Whether the disk is a reason to change leader. A stall is one only if commits wait for the leader's
    /// disk, or the log is out of segments.
    pub(super) fn has_disk_problem(&self) -> bool {
        let waits =
            self.settings.durability.leader == DurabilityLevel::Disk || self.out_of_segments;
        match self.disk {
            _ if self.has(Mutant::StayOnBadDisk) => false,
            DiskState::Good => false,
            DiskState::Low | DiskState::Full => true,
            DiskState::Stalled => waits,
        }
    }

    /// Moves leadership to a follower with a healthier disk. If there is none, this node remains leader.
    pub(super) fn transfer_for_disk(&mut self, now: Nanos) {
        self.disk_transfer_at = now.plus(DISK_TRANSFER_RETRY_NS);
        let own = self.disk;
        let Some(to) = self.best_follower(|index| self.known[index].disk < own) else { return };
        if own == DiskState::Stalled {
            return self.step_down_for_disk(now, to);
        }
        let node = self.settings.members[to].node;
        // An event reports the result. A failed transfer is retried.
        let _ = self.transfer(now, node);
    }

    /// Steps down and asks `to` to campaign at once. A normal transfer writes this node's hard state, which
    /// would block on a stalled disk. Clients wait for one election.
    fn step_down_for_disk(&mut self, now: Nanos, to: usize) {
        let Some(leadership) = self.role() else { return };
        let node = self.settings.members[to].node;
        self.fail_transfer(TransferFailure::LostQuorum);
        self.outputs.push_back(Output::ToCore(ControlToCore::GiveUp));
        self.event(Event::GaveUpLead { to: node });
        self.send(node, leadership, Message::Stand);
        let timeout_ns = self.settings.leader_timeout_ns;
        self.not_before = now.plus(timeout_ns + self.draw(timeout_ns / 2));
        self.start_pre_vote(now, Reason::SteppedDown);
    }
}
