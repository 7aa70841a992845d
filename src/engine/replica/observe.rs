//! A read-only view of a core, for tests and the simulator's invariant checks.

use super::core::{Core, Work};
use quorate_base::frame::Predecessor;
use quorate_base::link::Durability;
use quorate_base::types::{Applied, Commit, CutEpoch, Durable, Leadership, Position};
use quorate_journal::SegmentMemory;
use quorate_journal::hot::HotLog;
use quorate_machine::service::Service;
use quorate_machine::session::State;
use quorate_transport::stream::network::Network;

/// A core's role and positions at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Observation {
    /// Nothing from an older leadership is accepted or acknowledged. Any role is held in this leadership.
    pub fence: Leadership,
    /// The core's role.
    pub doing: RoleState,
    /// End of the log.
    pub tail: Predecessor,
    /// The known commit position.
    pub commit: Commit,
    /// End of the last applied entry.
    pub applied: Applied,
    /// End of the log that the sync thread has reported as durable.
    pub durable: Durable,
    /// Number of truncations so far.
    pub cut_epoch: CutEpoch,
    /// Where the truncation in progress will end the log.
    pub cutting_at: Option<Position>,
    /// The node may have lost entries that it acknowledged.
    pub provisional: bool,
    /// Unsynced entries may be acknowledged.
    pub may_ack_memory: bool,
    /// The durability policy that this node has applied.
    pub durability: Durability,
}

/// A core's role.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum RoleState {
    /// No role. This includes a log sync.
    Idle,
    Leads {
        /// A majority has echoed a timestamp within the leader timeout.
        quorum: bool,
        /// The term start is applied, so new sessions and queries are served.
        open: bool,
    },
    Follows {
        /// The log is known to be a prefix of the leader's, so the stream is accepted and acknowledged.
        matched: bool,
    },
    /// The core has stopped because of a failure or a shutdown.
    Halted,
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    /// The core's current role and positions.
    #[must_use]
    pub fn observe(&self) -> Observation {
        let doing = match &self.work {
            Work::Idle | Work::LogSync(_) => RoleState::Idle,
            Work::Halted => RoleState::Halted,
            Work::Leader(leading) => {
                RoleState::Leads { quorum: leading.quorum, open: leading.opened }
            }
            Work::Follower(following) => RoleState::Follows { matched: following.is_matched() },
        };
        Observation {
            fence: self.fence,
            doing,
            tail: self.log.tail(),
            commit: self.commit,
            applied: self.applied,
            durable: self.durable,
            cut_epoch: self.as_follower.cut_epoch,
            cutting_at: self.as_follower.truncating_at(),
            provisional: self.provisional,
            may_ack_memory: self.may_ack_memory,
            durability: self.cluster.durability,
        }
    }

    /// The hot log.
    #[must_use]
    pub fn log(&self) -> &HotLog<M> {
        &self.log
    }

    /// The replicated state.
    #[must_use]
    pub fn state(&self) -> &State<S> {
        &self.state
    }
}
