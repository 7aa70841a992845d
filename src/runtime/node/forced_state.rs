//! What the control thread and the restart loop share about forced generations. It outlives the
//! restarts within a process, but not the process: a crash cancels an order that has not begun.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::control::forced_recovery::online::{Conflict, Request};
use crate::runtime::admin::recovery::Progress;
use crate::types::{Generation, NodeId, Position};

/// The file that records a use of the start-up overwrite.
pub(crate) const OVERWRITE_MARKER: &str = "startup-overwrite-used";

/// Work on the log of the stopped node, before its next start.
#[derive(Clone, Debug)]
pub(crate) enum Order {
    /// An operator has confirmed a plan for the log that ends at `tail`.
    Recover { by: String, request: Request, tail: Position },
    /// The start-up overwrite, whose use is already recorded.
    Overwrite,
    /// The generation led by `leader` overwrites this node's log.
    Discard { leader: NodeId, conflict: Conflict },
}

#[derive(Debug, Default)]
#[allow(clippy::struct_excessive_bools)] // independent facts
pub(crate) struct ForcedState {
    /// `DELTACONTROL_ALWAYS_SLAVE`.
    pub(crate) always_follower: bool,
    /// `DELTACONTROL_SLAVE_STARTUPOVERWRITE`.
    pub(crate) overwrite_requested: bool,
    /// The first start has evaluated those two.
    pub(crate) started: bool,
    /// The start-up overwrite may still act.
    pub(crate) armed: bool,
    /// A restart loop carries out orders.
    pub(crate) supervised: bool,
    pub(crate) order: Option<Order>,
    pub(crate) progress: Progress,
    /// The last generation for which a discard was ordered. A failure must not repeat forever.
    pub(crate) discarded_for: Option<Generation>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct SharedForced(Arc<Mutex<ForcedState>>);

impl SharedForced {
    pub(crate) fn lock(&self) -> MutexGuard<'_, ForcedState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
