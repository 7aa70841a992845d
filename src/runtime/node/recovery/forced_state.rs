//! What the control thread and the restart loop share about forced generations. It outlives the
//! restarts within a process, but not the process: a crash cancels an order that has not begun.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_admin::recovery::Progress;
use quorate_control::forced_recovery::online::Order;
use quorate_control::forced_recovery::overwrite::Modes;

/// The file that records a use of the start-up overwrite.
pub(crate) const OVERWRITE_MARKER: &str = "startup-overwrite-used";

#[derive(Debug, Default)]
pub struct ForcedState {
    pub modes: Modes,
    /// `DELTACONTROL_SLAVE_STARTUPOVERWRITE`.
    pub overwrite_requested: bool,
    /// The first start has evaluated the environment variables.
    pub(crate) started: bool,
    pub(crate) order: Option<Order>,
    /// The members that the last plan assumes to be down.
    pub(crate) assumed_down: Vec<u16>,
    pub(crate) progress: Progress,
}

#[derive(Clone, Debug, Default)]
pub struct SharedForced(Arc<Mutex<ForcedState>>);

impl SharedForced {
    pub fn lock(&self) -> MutexGuard<'_, ForcedState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
