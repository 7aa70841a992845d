//! Asserts the invariants of `replica` after every duty cycle, in tests and in the simulator.
//!
//! Each one follows from this node's own steps, whatever its peers and clients send. Rare steps, such
//! as a truncation, have their assertions in place, and those run in every build.

use super::core::{Core, Work};
use super::observe::{Observation, RoleState};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_transport::stream::network::Network;

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// Checks the duty cycle that began at `before`.
    pub(super) fn assert_cycle(&self, before: &Observation) {
        let tail = self.log.tail();
        assert!(self.log.is_terminated(), "no stale bytes can be taken for the next frame");
        assert!(self.fence >= before.fence, "the fence never decreases");
        assert!(self.commit >= before.commit, "the commit position never decreases");
        assert!(self.applied >= before.applied, "no entry is applied twice");
        assert!(self.applied.0 <= self.commit.0, "only committed entries are applied");
        assert!(self.commit.0 <= tail.position, "the commit position is within the log");
        assert!(self.durable.0 <= tail.position, "the durable position is within the log");
        assert!(self.state.sequence() <= tail.sequence, "the state is not ahead of the log");
        assert!(self.list().end <= tail.position, "a truncated member list is not in force");
        assert!(before.provisional || !self.provisional, "only a start makes a node provisional");
        let own = self.settings.identity.node;
        assert!(self.settings.index_of(own).is_some(), "a node is among its own peers");

        let truncating_at = self.as_follower.truncating_at();
        if before.cutting_at.is_none() {
            assert!(tail.position >= before.tail.position, "only a truncation shortens the log");
            assert!(self.durable >= before.durable, "only a truncation lowers `durable`");
        } else if truncating_at == before.cutting_at {
            assert_eq!(tail, before.tail, "the log is frozen during a truncation");
            assert_eq!(self.applied, before.applied, "applying waits for a truncation");
            assert_eq!(self.fence, before.fence, "control's requests wait for a truncation");
        }
        assert!(truncating_at.is_none_or(|at| at >= self.commit.0), "committed entries stay");

        match &self.work {
            Work::Leader(leading) => self.assert_leader(leading, before.commit),
            Work::Follower(following) => self.assert_follower(following, before.commit),
            Work::Idle | Work::LogSync(_) | Work::Halted => {}
        }
        if before.doing == RoleState::Halted {
            assert!(matches!(self.work, Work::Halted), "a halted core takes no role");
        }
    }
}
