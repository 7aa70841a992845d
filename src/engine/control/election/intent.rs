//! The step that follows a fence or a write of the hard state.

use super::Target;
use quorate_base::link::Recency;
use quorate_base::types::{Leadership, Nanos, NodeId, Position};

/// Why the core is fenced or the hard state is written.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Intent {
    /// To decide on a vote. `recency` and `instance` are the candidate's; `granted` is set after the fence.
    Vote {
        candidate: NodeId,
        leadership: Leadership,
        recency: Recency,
        instance: u64,
        granted: bool,
    },
    /// To campaign.
    Campaign { leadership: Leadership, transfer: bool },
    /// To become clean and lead, after a unanimous election.
    Win { leadership: Leadership, founding: bool },
    /// To become clean, because the winner of the bootstrap election names this node a founder.
    Found { leadership: Leadership },
    /// To follow a leader. A `founder` also becomes clean.
    Follow { target: Target, founder: bool },
    /// To be readmitted as a clean voter.
    Readmit { target: Target, since: Nanos, needed: Position },
    /// To enter a generation that supersedes this node's, whether or not its leader is known.
    Leave { leadership: Leadership },
    /// To start a log sync.
    SyncLog { from: NodeId, recency: Recency },
}

impl Intent {
    pub(super) fn leadership(&self) -> Leadership {
        match self {
            Self::Vote { leadership, .. }
            | Self::Campaign { leadership, .. }
            | Self::Found { leadership }
            | Self::Leave { leadership }
            | Self::Win { leadership, .. } => *leadership,
            Self::Follow { target, .. } | Self::Readmit { target, .. } => target.leadership,
            Self::SyncLog { recency, .. } => recency.last,
        }
    }
}
