//! Messages about the member list between the core and the control thread.

use crate::frame::history::Seen;
use crate::frame::members::MemberList;
use crate::types::{Commit, NodeId, Position, Sequence};

/// The member list in force on a node: the newest in its log, committed or not.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ListInForce {
    /// Sequence of the list's entry. 0 if the log has none, so that the configured list is in force.
    pub sequence: Sequence,
    /// End of that entry. 0 if the list was taken from the applied state.
    pub end: Position,
    pub list: MemberList,
}

/// A request to append a new member list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ListRequest {
    /// Sequence of the list that this one replaces. The request is dropped if another list is in force.
    pub after: Sequence,
    pub list: MemberList,
    /// The logs that an operator gives up with this list.
    #[doc(hidden)]
    pub gives_up: Option<Seen>,
}

/// A member's progress and the leader's commit state at one moment, used to check a membership change.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct MemberProgress {
    pub node: NodeId,
    /// End of the leader's term start entry.
    pub term_opened: Position,
    /// The leader's commit position.
    pub commit: Commit,
    /// The node is provisional or stateless, or has reported no progress in this term.
    pub provisional: bool,
    /// The position that the node has acknowledged.
    pub promised: Position,
}
